//! Tests valid and invalid certificates.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use model::{CheckResult, Outcome, Reason};
use net::tls::options::{Tls, TlsVersion};
use testkit::fixtures::{
    Authority, Identity, TempFile, as_authority, as_client, ok, params, read_request, respond_with,
    response, serve, serve_https, serve_tls,
};

use crate::http::Http;
use crate::tcp::Tcp;
use crate::tests::servers::{
    Target, assert_failed, assert_passed, get, run_http, run_tcp, trusting,
};
use crate::{Probe, Shared};

const DAY: Duration = Duration::from_hours(24);

pub(super) fn https(address: SocketAddr, tls: Tls) -> Http {
    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = tls;
    http
}

fn check(identity: &Identity, tls: Tls) -> Outcome {
    run_http(https(serve_https(identity.config()), tls))
}

#[test]
fn a_server_that_wants_to_know_who_asks_is_told() {
    let authority = Authority::default();
    let config = authority
        .leaf(|_| {})
        .config_with(rustls::DEFAULT_VERSIONS, Some(&authority));
    let address = serve_https(config);
    let refused = run_http(https(address, trusting(&authority)));
    assert_failed(&refused, Reason::TlsHandshake, "certificate");
    let client = authority.leaf(as_client);
    let (file, mut tls) = (TempFile::new(client.bundle()), trusting(&authority));
    tls.client = Some(Box::new((file.path().into(), file.path().into())));
    assert_passed(&run_http(https(address, tls)));
}

#[test]
fn a_server_that_speaks_only_an_old_version_fails_where_a_newer_is_expected() {
    let authority = Authority::default();
    let identity = authority.leaf(|_| {});
    let address = serve_https(identity.config_with(&[&rustls::version::TLS12], None));
    let mut tls = trusting(&authority);
    tls.min_version = Some(TlsVersion::V1_2);
    assert_passed(&run_http(https(address, tls.clone())));
    tls.min_version = Some(TlsVersion::V1_3);
    let old = run_http(https(address, tls));
    assert_failed(
        &old,
        Reason::TlsHandshake,
        "chose TLS 1.2, expected at least TLS 1.3",
    );
}

#[test]
fn a_good_certificate_passes_and_its_end_is_known() {
    let authority = Authority::default();
    let identity =
        authority.leaf(|params| params.not_after = (SystemTime::now() + 30 * DAY).into());
    let outcome = check(&identity, trusting(&authority));
    assert_passed(&outcome);
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap();
    let left = outcome.cert_expiry.unwrap().0 - i64::try_from(now.as_millis()).unwrap();
    assert!((29..=30).contains(&(left / 86_400_000)), "{left} ms");
}

#[test]
fn the_time_of_a_certificate_counts() {
    let authority = Authority::default();
    let now = SystemTime::now();
    let identity = authority.leaf(|params| {
        params.not_before = (now - 20 * DAY).into();
        params.not_after = (now - 10 * DAY).into();
    });
    let outcome = check(&identity, trusting(&authority));
    assert_failed(&outcome, Reason::CertExpired, "CN=shop expired on 2");
    assert!(outcome.cert_expiry.is_some());
    let identity = authority.leaf(|params| params.not_before = (now + 5 * DAY).into());
    let outcome = check(&identity, trusting(&authority));
    assert_failed(
        &outcome,
        Reason::CertNotYetValid,
        "CN=shop is not valid before 2",
    );
    let identity = authority.leaf(|params| params.not_after = (now + 5 * DAY).into());
    let mut http = https(serve_https(identity.config()), trusting(&authority));
    http.expect.cert_valid_for = Some(7 * DAY);
    let outcome = run_http(http.clone());
    assert_failed(
        &outcome,
        Reason::CertExpiresSoon,
        "expected at least 7d more",
    );
    http.expect.cert_valid_for = Some(3 * DAY);
    assert_passed(&run_http(http));
}

#[test]
fn the_name_of_a_certificate_counts() {
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    let mut tls = trusting(&authority);
    tls.server_name = Some("other.test".into());
    let outcome = run_http(https(address, tls.clone()));
    assert_failed(&outcome, Reason::CertWrongHost, "for shop.test, 127.0.0.1");
    tls.server_name = Some("shop.test".into());
    assert_passed(&run_http(https(address, tls)));
}

#[test]
fn an_unknown_authority_is_told_from_a_missing_intermediate() {
    let (trusted, strange) = (Authority::default(), Authority::new("Strange Root", None));
    let outcome = check(&Identity::new(&params("lonely"), None), trusting(&trusted));
    assert_failed(&outcome, Reason::CertUntrusted, "CN=lonely is self-signed");
    let middle = Authority::new("Test Middle", Some(&strange));
    let mut leaf = middle.leaf(|_| {});
    leaf.chain.push(middle.der);
    let detail = "the chain ends at CN=Strange Root";
    assert_failed(
        &check(&leaf, trusting(&trusted)),
        Reason::CertUntrusted,
        detail,
    );
    let middle = Authority::new("Test Middle", Some(&trusted));
    let mut leaf = middle.leaf(|_| {});
    let outcome = check(&leaf, trusting(&trusted));
    let detail = "did not send the certificate of the issuer CN=Test Middle";
    assert_failed(&outcome, Reason::CertIncompleteChain, detail);
    leaf.chain.push(middle.der);
    assert_passed(&check(&leaf, trusting(&trusted)));
}

#[test]
fn an_authority_made_anew_under_its_old_name_is_untrusted() {
    let (old, new) = (Authority::default(), Authority::default());
    let identity = new.leaf(|_| {});
    let outcome = check(&identity, trusting(&old));
    assert_failed(
        &outcome,
        Reason::CertUntrusted,
        "the trusted CA named CN=Test Root",
    );
}

#[test]
fn a_self_made_certificate_passes_once_it_is_trusted_itself() {
    let identity = Identity::self_signed_authority("self", &["shop.test", "127.0.0.1"]);
    let address = serve_https(identity.config());
    let outcome = run_http(https(address, trusting(&Authority::default())));
    assert_failed(&outcome, Reason::CertUntrusted, "CN=self is self-signed");
    let file = TempFile::new(&identity.pem);
    let mut tls = Tls {
        ca_file: Some(file.path().into()),
        ..Tls::default()
    };
    assert_passed(&run_http(https(address, tls.clone())));
    tls.server_name = Some("other.test".into());
    assert_failed(
        &run_http(https(address, tls)),
        Reason::CertWrongHost,
        "shop.test",
    );
}

#[test]
fn without_verification_every_certificate_is_taken() {
    let mut params = params("old");
    params.not_after = (SystemTime::now() - DAY).into();
    let tls = Tls {
        verify: false,
        ..Tls::default()
    };
    let outcome = check(&Identity::new(&params, None), tls);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn a_peer_that_speaks_no_tls_fails_the_handshake() {
    let plain = serve(move |mut stream| {
        let _ = stream.read(&mut [0; 4_096]);
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    });
    let outcome = run_http(https(plain, Tls::default()));
    assert_failed(&outcome, Reason::TlsHandshake, "response is not TLS");
    let closing = serve(drop);
    let outcome = run_http(https(closing, Tls::default()));
    assert!(
        matches!(
            outcome.result,
            CheckResult::Failed(Reason::TlsHandshake | Reason::Reset)
        ),
        "{outcome:?}"
    );
}

#[test]
fn only_the_verified_path_counts_whatever_else_is_sent() {
    let (authority, old) = (Authority::default(), Authority::new("Old Root", None));
    let mut identity = authority.leaf(|_| {});
    // A copy of the trusted root that is cross-signed by an older one and expired yesterday.
    let mut params = params("Test Root");
    as_authority(&mut params);
    params.not_after = (SystemTime::now() - DAY).into();
    let crossed = params
        .signed_by(authority.issuer.key(), &old.issuer)
        .unwrap();
    identity.chain.push(crossed.der().clone());
    let mut http = https(serve_https(identity.config()), trusting(&authority));
    http.expect.cert_valid_for = Some(14 * DAY);
    assert_passed(&run_http(http));
}

#[test]
fn the_lifetime_is_that_of_the_certificate_that_expires_first() {
    let now = SystemTime::now();
    let root = Authority::default();
    for (issuer_days_left, lifetime_days) in [(50, 6), (5, 105), (2, 102)] {
        let mut issuer = params("Test Middle");
        issuer.not_before = (now - 100 * DAY).into();
        issuer.not_after = (now + issuer_days_left * DAY).into();
        let issuer = Authority::from_params(issuer, Some(&root));
        let mut identity = issuer.leaf(|params| {
            params.not_before = (now - DAY).into();
            params.not_after = (now + 5 * DAY).into();
        });
        identity.chain.push(issuer.der);

        let http = https(serve_https(identity.config()), trusting(&root));
        let target = Target::of(Probe::Http(Box::new(http)), Shared::new());
        assert_eq!(target.check().cert_lifetime, Some(lifetime_days * DAY));
    }
}

#[test]
fn a_servers_certificate_may_also_be_marked_as_an_authority() {
    let authority = Authority::default();
    let identity = authority.leaf(as_authority);
    assert_passed(&check(&identity, trusting(&authority)));
    let middle = Authority::new("Test Middle", Some(&authority));
    let mut below = middle.leaf(as_authority);
    below.chain.push(middle.der);
    assert_passed(&check(&below, trusting(&authority)));
    // Another authority of the same name has not signed it.
    let outcome = check(&identity, trusting(&Authority::default()));
    assert_failed(
        &outcome,
        Reason::CertUntrusted,
        "does not match the trusted CA named CN=Test Root",
    );
    let late = authority.leaf(|params| {
        as_authority(params);
        params.not_after = (SystemTime::now() - DAY).into();
    });
    assert_failed(
        &check(&late, trusting(&authority)),
        Reason::CertExpired,
        "CN=shop",
    );
}

#[test]
fn a_target_that_expects_a_certificate_fails_where_there_is_none() {
    let mut http = get(respond_with(ok("hi")));
    http.expect.cert_valid_for = Some(14 * DAY);
    assert_failed(&run_http(http), Reason::CertInvalid, "http:// has none");
}

#[test]
fn the_server_hears_that_http_will_be_spoken() {
    let authority = Authority::default();
    let mut config = authority.leaf(|_| {}).config();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"xmpp-client".to_vec()];
    let address = serve_tls(config, |mut stream| {
        read_request(&mut stream);
        if stream.conn.alpn_protocol() == Some(b"http/1.1") {
            let _ = stream.write_all(ok("").as_bytes());
        }
        let _ = stream.read(&mut [0; 16]);
    });
    assert_passed(&run_http(https(address, trusting(&authority))));
}

#[test]
fn a_certificate_that_has_passed_fails_once_it_has_expired() {
    let authority = Authority::default();
    // A machine that stalls until the end of one certificate gets another.
    let (address, end) = std::iter::repeat_with(|| {
        let end = SystemTime::now() + Duration::from_secs(3);
        let identity = authority.leaf(|params| params.not_after = end.into());
        (serve_https(identity.config()), end)
    })
    .take(10)
    .find(|(it, _)| run_http(https(*it, trusting(&authority))).result == CheckResult::Passed)
    .expect("a valid certificate passes");
    let left = end.duration_since(SystemTime::now()).unwrap_or_default();
    std::thread::sleep(left + Duration::from_secs(2));
    let outcome = run_http(https(address, trusting(&authority)));
    assert_failed(&outcome, Reason::CertExpired, "CN=shop expired on 2");
}

#[test]
fn a_certificate_that_has_passed_fails_for_another_name_or_authority() {
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    assert_passed(&run_http(https(address, trusting(&authority))));

    let mut tls = trusting(&authority);
    tls.server_name = Some("other.test".into());
    assert_failed(&run_http(https(address, tls)), Reason::CertWrongHost, "");
    // The successor has the same name, so only its key tells them apart.
    let successor = Authority::default();
    let outcome = run_http(https(address, trusting(&successor)));
    assert_failed(&outcome, Reason::CertUntrusted, "");
}

#[test]
fn a_certificate_that_has_passed_does_not_vouch_for_its_replacement() {
    let authority = Authority::default();
    let mut identity = authority.leaf(|_| {});
    assert_passed(&check(&identity, trusting(&authority)));

    let foreign = Authority::default().leaf(|_| {});
    let outcome = check(&foreign, trusting(&authority));
    assert_failed(&outcome, Reason::CertUntrusted, "");
    // The same text with a damaged signature.
    let mut damaged = identity.chain[0].to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    identity.chain[0] = damaged.into();
    let outcome = check(&identity, trusting(&authority));
    assert_failed(&outcome, Reason::CertUntrusted, "");
}

#[test]
fn a_redirect_may_lead_from_http_to_https() {
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    let plain = respond_with(response(
        302,
        &format!("Location: https://{address}/\r\n"),
        "",
    ));
    let mut http = Http::get(&format!("http://{plain}/"));
    http.tls = trusting(&authority);
    let outcome = run_http(http);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn tcp_over_tls_talks_and_judges_the_certificate() {
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    let mut tcp = Tcp::connect(&address.to_string());
    tcp.tls = Some(trusting(&authority));
    tcp.dialogue = [
        crate::dialogue::Step::Send("GET / HTTP/1.0\r\n\r\n".into()),
        crate::dialogue::Step::Expect("^secret".into()),
    ]
    .into();
    assert_passed(&run_tcp(tcp.clone()));
    let other = Authority::default();
    tcp.tls = Some(trusting(&other));
    assert_failed(&run_tcp(tcp), Reason::CertUntrusted, "");
}

#[test]
fn a_stored_server_name_that_ends_in_a_hexadecimal_number_is_named_as_invalid() {
    let mut http = Http::get("https://shop.test/");
    http.tls.server_name = Some("db.0xa1".into());
    let definition = crate::tests::servers::define(Probe::Http(Box::new(http)));

    let prepared = crate::prepare(&definition, net::guard::Trust::File, &Shared::new());

    assert!(matches!(prepared, Err(it) if it.0[0].contains("invalid TLS server name")));
}
