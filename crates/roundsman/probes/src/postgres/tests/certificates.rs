//! Certificates that psql accepts and browsers do not.

use std::io::Write;
use std::net::SocketAddr;

use model::Reason;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{Ssl, SslContext, SslMethod, SslVerifyMode, SslVersion};
use openssl::x509::extension::{BasicConstraints, SubjectAlternativeName};
use openssl::x509::{X509, X509Name};
use testkit::fixtures::{
    self, Authority, TempFile, as_end_entity, limit_to_domain, params_for, serve,
};

use super::{check, fatal, read};
use crate::tests::servers::reason;

/// What a check that has completed the handshake ends with.
const ACCEPTED: Reason = Reason::LoginFailed;

struct Identity {
    certificate: X509,
    key: PKey<Private>,
    file: TempFile,
}

/// A root, or with an issuer a leaf. A leaf without an alternative name has version 1, and so has
/// a root named `old`. The key of `p521` is on that curve.
fn identity(name: &str, alternative: Option<&str>, issuer: Option<&Identity>) -> Identity {
    let curve = match name {
        "p521" => Nid::SECP521R1,
        _ => Nid::X9_62_PRIME256V1,
    };
    let group = EcGroup::from_curve_name(curve).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    let mut subject = X509Name::builder().unwrap();
    subject.append_entry_by_text("CN", name).unwrap();
    let (subject, mut builder) = (subject.build(), X509::builder().unwrap());
    builder.set_subject_name(&subject).unwrap();
    let by = issuer.map_or(&*subject, |it| it.certificate.subject_name());
    builder.set_issuer_name(by).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder
        .set_not_before(&Asn1Time::from_unix(0).unwrap())
        .unwrap();
    builder
        .set_not_after(&Asn1Time::days_from_now(9).unwrap())
        .unwrap();
    let context = builder.x509v3_context(None, None);
    let extension = match (alternative, issuer) {
        (Some(name), _) => Some(SubjectAlternativeName::new().dns(name).build(&context)),
        (None, None) if name != "old" => Some(BasicConstraints::new().critical().ca().build()),
        (None, _) => None,
    };
    if let Some(extension) = extension {
        builder.set_version(2).unwrap();
        builder.append_extension(extension.unwrap()).unwrap();
    }
    let signer = issuer.map_or(&key, |it| &it.key);
    builder.sign(signer, MessageDigest::sha256()).unwrap();
    let certificate = builder.build();
    let pem = [certificate.to_pem(), key.private_key_to_pem_pkcs8()];
    let file = TempFile::new(pem.map(Result::unwrap).concat());
    Identity {
        certificate,
        key,
        file,
    }
}

/// A server that rejects the login after the handshake. With `clients`, it requires a certificate.
fn server(own: &Identity, newest: SslVersion, clients: Option<&Identity>) -> SocketAddr {
    let mut context = SslContext::builder(SslMethod::tls_server()).unwrap();
    context.set_certificate(&own.certificate).unwrap();
    context.set_private_key(&own.key).unwrap();
    context.set_max_proto_version(Some(newest)).unwrap();
    if let Some(root) = clients {
        let store = context.cert_store_mut();
        store.add_cert(root.certificate.clone()).unwrap();
        context.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    }
    let context = context.build();
    serve(move |mut stream| {
        read(&mut stream);
        let _ = stream.write_all(b"S");
        if let Ok(mut stream) = Ssl::new(&context).unwrap().accept(stream) {
            let _ = stream.ssl_read(&mut [0; 1_024]);
            let _ = stream.write_all(&fatal("28000", "unknown user"));
        }
    })
}

fn result(address: SocketAddr, sslmode: &str, root: &Identity, more: &str) -> Reason {
    let tls = format!("{{ ca_file: '{}', {more} }}", root.file.path());
    let url = format!("postgres://u@{address}/d?sslmode={sslmode}");
    reason(&check(&format!("{{ url: '{url}', tls: {tls} }}")))
}

#[test]
fn names_are_verified_as_libpq_does() {
    let (root, other) = (identity("root", None, None), identity("other", None, None));
    let wrong = Reason::CertWrongHost;
    for (common, alternative, sslmode, more, expected) in [
        ("project:orders", None, "verify-ca", "", ACCEPTED),
        ("db", Some("db.test"), "verify-ca", "", ACCEPTED),
        (
            "db",
            Some("db.test"),
            "verify-ca",
            "server_name: a.test",
            wrong,
        ),
        ("project:orders", None, "verify-full", "", wrong),
        ("127.0.0.1", None, "verify-full", "", ACCEPTED),
        ("127.0.0.1", Some("db.test"), "verify-full", "", ACCEPTED),
        (
            "*.db.test",
            None,
            "verify-full",
            "server_name: a.db.test",
            ACCEPTED,
        ),
        (
            "*.db.test",
            None,
            "verify-full",
            "server_name: a.b.db.test",
            wrong,
        ),
        (
            "a.test",
            Some("db.test"),
            "verify-full",
            "server_name: a.test",
            wrong,
        ),
    ] {
        let leaf = identity(common, alternative, Some(&root));
        for newest in [SslVersion::TLS1_2, SslVersion::TLS1_3] {
            let address = server(&leaf, newest, None);
            let found = result(address, sslmode, &root, more);
            assert_eq!(found, expected, "{common} {alternative:?} {sslmode} {more}");
            let found = result(address, sslmode, &other, more);
            assert!(
                found.code().starts_with("certificate_"),
                "{common}: {found:?}"
            );
        }
    }
}

#[test]
fn a_version_1_certificate_needs_the_signature_of_the_root() {
    let (root, namesake) = (identity("root", None, None), identity("root", None, None));
    let forged = identity("127.0.0.1", None, Some(&namesake));
    let address = server(&forged, SslVersion::TLS1_3, None);
    let found = result(address, "verify-ca", &root, "");
    assert!(found.code().starts_with("certificate_"), "{found:?}");
}

#[test]
fn the_common_name_does_not_escape_the_name_constraints_of_a_ca() {
    let load = |pem: &str, key: Vec<u8>| Identity {
        certificate: X509::from_pem(pem.as_bytes()).unwrap(),
        key: PKey::private_key_from_der(&key).unwrap(),
        file: TempFile::new(pem),
    };
    for (is_constrained, is_accepted) in [(false, true), (true, false)] {
        let mut params = params_for("root", &[]);
        if is_constrained {
            limit_to_domain(&mut params, "dev.test");
        }
        let authority = Authority::from_params(params, None);
        let root = load(&authority.pem, authority.issuer.key().serialize_der());
        let mut params = params_for("db.prod.test", &[]);
        as_end_entity(&mut params);
        let leaf = fixtures::Identity::new(&params, Some(&authority));
        let leaf = load(&leaf.pem, leaf.key.serialize_der());
        let address = server(&leaf, SslVersion::TLS1_3, None);
        let found = result(address, "verify-full", &root, "server_name: db.prod.test");
        assert_eq!(found == ACCEPTED, is_accepted, "{found:?}");
    }
}

#[test]
fn a_version_1_client_certificate_is_sent() {
    let root = identity("root", None, None);
    let [own, client] = ["127.0.0.1", "monitor"].map(|name| identity(name, None, Some(&root)));
    let address = server(&own, SslVersion::TLS1_2, Some(&root));
    let path = client.file.path();
    let files = format!("cert_file: '{path}', key_file: '{path}'");
    assert_eq!(result(address, "verify-full", &root, &files), ACCEPTED);
    assert_ne!(result(address, "verify-full", &root, ""), ACCEPTED);
}

#[test]
fn a_version_1_certificate_may_be_a_root_but_no_intermediate() {
    let root = identity("old", None, None);
    let leaf = identity("127.0.0.1", None, Some(&root));
    let address = server(&leaf, SslVersion::TLS1_3, None);
    assert_eq!(result(address, "verify-full", &root, ""), ACCEPTED);
    let namesake = identity("old", None, None);
    assert_ne!(result(address, "verify-full", &namesake, ""), ACCEPTED);
    let below = identity("db", None, Some(&leaf));
    let address = server(&below, SslVersion::TLS1_3, None);
    assert_ne!(result(address, "verify-ca", &leaf, ""), ACCEPTED);
}

#[test]
fn a_client_key_on_p521_is_used() {
    let root = identity("root", None, None);
    let [own, client] = ["127.0.0.1", "p521"].map(|name| identity(name, None, Some(&root)));
    let path = client.file.path();
    let files = format!("cert_file: '{path}', key_file: '{path}'");
    let address = server(&own, SslVersion::TLS1_3, Some(&root));
    assert_eq!(result(address, "verify-full", &root, &files), ACCEPTED);
}
