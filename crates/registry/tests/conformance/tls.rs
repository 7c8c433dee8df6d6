//! etcd behind TLS, as most people run it: common kinds of certificates, and the errors for wrong ones.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use registry::{Error, Refusal, Tls, open, open_with};
use tempfile::TempDir;

use crate::fixture::{Server, etcd, free_port, until_ready};
use crate::steps::{put, read, text, written};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(params, key).expect("an authority")
}

/// Certificates and keys as files.
struct Folder(TempDir);

impl Folder {
    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// `NAME.pem` and `NAME.key`.
    fn issue(&self, by: &Authority, name: &str, hosts: &[&str], purpose: ExtendedKeyUsagePurpose) {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![purpose];
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, by).expect("a certificate");
        fs::write(self.path(&format!("{name}.pem")), cert.pem()).expect("a file");
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem()).expect("a file");
    }

    fn tls(&self, cacert: &str, own: Option<&str>) -> Tls {
        Tls {
            cacert: Some(self.path(cacert)),
            cert: own.map(|own| self.path(&format!("{own}.pem"))),
            key: own.map(|own| self.path(&format!("{own}.key"))),
        }
    }
}

/// One server with users, which requires client certificates.
async fn serve(files: &Folder, data: &Path) -> Result<(Server, u16), String> {
    let port = free_port();
    let plain = etcd(port, "http", data, &[])?;
    until_ready(&*open(&format!("etcd://127.0.0.1:{port}")).expect("an address")).await;
    // While the server runs without TLS, test a client that uses TLS.
    let error = refused(
        &format!("etcds://localhost:{port}"),
        &files.tls("ca.pem", None),
    )
    .await;
    assert!(error.contains("use etcd:// or http://"), "{error}");
    let server = [format!("http://127.0.0.1:{port}")];
    let mut root = etcd_client::Client::connect(server, None)
        .await
        .expect("a client");
    root.user_add("root", "secret", None).await.expect("a user");
    root.role_add("root").await.expect("a role");
    root.user_grant_role("root", "root").await.expect("a grant");
    root.auth_enable().await.expect("users");
    plain.stop().await;
    let file = |name: &str| files.path(name).display().to_string();
    let options = [
        format!("--cert-file={}", file("server.pem")),
        format!("--key-file={}", file("server.key")),
        format!("--trusted-ca-file={}", file("ca.pem")),
        "--client-cert-auth".to_owned(),
    ];
    Ok((etcd(port, "https", data, &options)?, port))
}

async fn request(url: &str, tls: &Tls) -> Result<(), Error> {
    let registry = open_with(url, tls).expect("an address");
    registry.identity().await.map(drop)
}

/// Returns the error message of a request that must fail.
async fn refused(url: &str, tls: &Tls) -> String {
    match request(url, tls).await {
        Err(Error::Refused(Refusal::Handshake(why))) => why,
        other => panic!("{url} with {tls:?}: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_used_over_tls_and_certificate_errors_are_explained() {
    let files = Folder(TempDir::new().expect("a folder"));
    let (ours, theirs) = (authority("Ours"), authority("Theirs"));
    fs::write(files.path("ca.pem"), ours.pem()).expect("a file");
    fs::write(files.path("other-ca.pem"), theirs.pem()).expect("a file");
    let client = ExtendedKeyUsagePurpose::ClientAuth;
    let server = ExtendedKeyUsagePurpose::ServerAuth;
    files.issue(&ours, "server", &["localhost"], server);
    files.issue(&ours, "me", &[], client.clone());
    files.issue(&theirs, "stranger", &[], client);
    let data = TempDir::new().expect("a folder");
    let (_server, port) = match serve(&files, data.path()).await {
        Ok(served) => served,
        Err(why) => return testkit::skip(&why),
    };
    let (mine, user) = (
        files.tls("ca.pem", Some("me")),
        format!("root:secret@localhost:{port}"),
    );
    let registry = open_with(&format!("https://{user}"), &mine).expect("an address");
    until_ready(&*registry).await;
    written(&*registry, vec![put("tls/a", "sealed")]).await;
    assert_eq!(text(&read(&*registry, "tls/").await.1[0]), "sealed");
    let error = request(&format!("etcds://localhost:{port}"), &mine).await;
    assert!(
        matches!(error, Err(Error::Refused(Refusal::Denied(_)))),
        "{error:?}"
    );

    let address = format!("etcds://{user}");
    let (elsewhere, plain) = (
        format!("etcds://root:secret@127.0.0.1:{port}"),
        format!("etcd://{user}"),
    );
    let (foreign, anonymous, stranger) = (
        files.tls("other-ca.pem", Some("me")),
        files.tls("ca.pem", None),
        files.tls("ca.pem", Some("stranger")),
    );
    let none = Tls::default();
    let error = tokio::join!(
        refused(&address, &foreign),
        refused(&elsewhere, &mine),
        refused(&plain, &none),
        refused(&address, &anonymous),
        refused(&address, &stranger),
    );
    let wanted = [
        (error.0, r#"issued by "CN=Ours", but no CA"#),
        (error.1, "is valid for localhost, not for 127.0.0.1"),
        (error.2, "use etcds:// or https://"),
        (
            error.3,
            "requires a client certificate; specify cert and key",
        ),
        (error.4, "stranger.pem"),
    ];
    for (error, why) in wanted {
        assert!(error.contains(why), "{error:?} does not mention {why:?}");
    }

    // A certificate that is renewed under its old name is used without a restart.
    let waiting = open_with(&address, &stranger).expect("an address");
    assert!(waiting.identity().await.is_err());
    for end in ["pem", "key"] {
        let (new, old) = (format!("me.{end}"), format!("stranger.{end}"));
        fs::copy(files.path(&new), files.path(&old)).expect("a copy");
    }
    waiting.identity().await.expect("an answer");

    // etcd reads its files for each connection, too.
    files.issue(&ours, "server", &[], ExtendedKeyUsagePurpose::ServerAuth);
    let error = refused(&address, &mine).await;
    assert!(
        error.contains("issue one with a subjectAltName for localhost"),
        "{error}"
    );
}

/// As `openssl req -x509` makes it: marked as an authority, and signed by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_self_signed_server_certificate_can_be_trusted_directly() {
    let files = Folder(TempDir::new().expect("a folder"));
    let mut params = CertificateParams::new(["localhost".to_owned()]).expect("names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let own = params.self_signed(&key).expect("a certificate");
    let another = authority("Another");
    for (name, text) in [
        ("own.pem", own.pem()),
        ("own.key", key.serialize_pem()),
        ("other.pem", another.pem()),
    ] {
        fs::write(files.path(name), text).expect("a file");
    }
    let port = free_port();
    let options = ["cert-file=own.pem", "key-file=own.key"].map(|option| {
        let (name, file) = option.split_once('=').expect("two parts");
        format!("--{name}={}", files.path(file).display())
    });
    let data = TempDir::new().expect("a folder");
    let _server = match etcd(port, "https", data.path(), &options) {
        Ok(server) => server,
        Err(why) => return testkit::skip(&why),
    };
    let trusted = files.tls("own.pem", None);
    let address = format!("etcds://localhost:{port}");
    until_ready(&*open_with(&address, &trusted).expect("an address")).await;
    let elsewhere = format!("etcds://127.0.0.1:{port}");
    let other = files.tls("other.pem", None);
    let error = tokio::join!(refused(&elsewhere, &trusted), refused(&address, &other));
    assert!(
        error
            .0
            .contains("is valid for localhost, not for 127.0.0.1"),
        "{}",
        error.0
    );
    assert!(
        error.1.contains("set cacert to that certificate"),
        "{}",
        error.1
    );
}

#[test]
fn unusable_tls_files_are_reported_immediately() {
    let files = Folder(TempDir::new().expect("a folder"));
    let ours = authority("Ours");
    fs::write(files.path("ca.pem"), ours.pem()).expect("a file");
    for name in ["a", "b"] {
        files.issue(&ours, name, &[], ExtendedKeyUsagePurpose::ClientAuth);
    }
    let file = |name: &str| Some(files.path(name));
    let good = files.tls("ca.pem", Some("a"));
    let cases = [
        (
            Tls {
                cacert: file("none.pem"),
                ..good.clone()
            },
            "none.pem: No such file",
        ),
        (
            Tls {
                cacert: file("a.key"),
                ..good.clone()
            },
            "a.key contains no certificate",
        ),
        (
            Tls {
                key: file("b.key"),
                ..good.clone()
            },
            "b.key does not match the certificate in",
        ),
        (
            Tls {
                key: file("a.pem"),
                ..good.clone()
            },
            "contains no usable private key; convert it",
        ),
        (
            Tls {
                key: None,
                ..good.clone()
            },
            "requires a private key",
        ),
    ];
    for (tls, why) in cases {
        let error = open_with("etcds://localhost:1", &tls).err();
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(why), "{error:?} does not mention {why:?}");
    }
    assert!(open_with("etcds://localhost:1", &good).is_ok());
}
