//! Tests invalid certificates and session resumption.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use model::{CheckResult, Outcome, Reason};
use net::tls::options::{Tls, TlsVersion};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{HandshakeKind, ServerConfig, ServerConnection, StreamOwned};
use tempfile::NamedTempFile;

use crate::http::Http;
use crate::tcp::Tcp;
use crate::tests::servers::{
    assert_failed, assert_passed, ok, prepared, read_request, route, run_http, run_prepared,
    run_probe, serve,
};
use crate::{Probe, Shared};

/// A private authority, an intermediate under it, and the file that a target trusts.
pub(crate) struct Authority {
    root: Issuer<'static, KeyPair>,
    middle: Issuer<'static, KeyPair>,
    middle_der: CertificateDer<'static>,
    file: NamedTempFile,
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["shop.test".to_owned(), "127.0.0.1".to_owned()])
        .expect("the names are good");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl Authority {
    pub(crate) fn new() -> Self {
        Self::called("Test Root")
    }

    fn called(name: &str) -> Self {
        let mut params = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let root = Issuer::new(params, key);
        let mut params = named("Test Middle");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let middle_der = params.signed_by(&key, &root).unwrap().der().clone();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), pem).unwrap();
        Self {
            root,
            middle: Issuer::new(params, key),
            middle_der,
            file,
        }
    }

    pub(crate) fn tls(&self) -> Tls {
        Tls {
            ca_file: Some(self.file.path().to_str().unwrap().into()),
            ..Tls::default()
        }
    }

    /// A good leaf under the root, changed as the test wants it.
    pub(crate) fn leaf(
        &self,
        change: impl FnOnce(&mut CertificateParams),
    ) -> (Vec<CertificateDer<'static>>, KeyPair) {
        let mut params = named("shop");
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.root).unwrap();
        (vec![cert.der().clone()], key)
    }
}

pub(crate) fn server(chain: Vec<CertificateDer<'static>>, key: &KeyPair) -> Arc<ServerConfig> {
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    Arc::new(config)
}

/// A TLS server that returns 200 and counts resumed handshakes.
pub(crate) fn serve_tls(config: Arc<ServerConfig>) -> (SocketAddr, Arc<AtomicUsize>) {
    let resumed = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&resumed);
    let address = serve(move |stream| {
        let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        read_request(&mut stream);
        if stream.conn.handshake_kind() == Some(HandshakeKind::Resumed) {
            count.fetch_add(1, Ordering::SeqCst);
        }
        let _ = stream.write_all(ok("secret").as_bytes());
        let _ = stream.flush();
        let _ = stream.read(&mut [0; 16]);
    });
    (address, resumed)
}

fn https(address: SocketAddr, tls: Tls) -> Http {
    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = tls;
    http
}

fn ask_with(chain: Vec<CertificateDer<'static>>, key: &KeyPair, tls: Tls) -> Outcome {
    run_http(https(serve_tls(server(chain, key)).0, tls))
}

const DAY: Duration = Duration::from_hours(24);

/// A server that requires a client certificate from the same CA.
fn curious(authority: &Authority) -> SocketAddr {
    let mut roots = rustls::RootCertStore::empty();
    let pem = std::fs::read(authority.file.path()).unwrap();
    let root = <CertificateDer as rustls::pki_types::pem::PemObject>::from_pem_slice(&pem).unwrap();
    roots.add(root).unwrap();
    let provider = Arc::new(ring::default_provider());
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let (chain, key) = authority.leaf(|_| {});
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(chain, key)
        .unwrap();
    serve_tls(Arc::new(config)).0
}

#[test]
fn a_server_that_wants_to_know_who_asks_is_told() {
    let authority = Authority::new();
    let address = curious(&authority);
    let refused = run_http(https(address, authority.tls()));
    assert_failed(&refused, Reason::TlsHandshake, "certificate");
    let mut params = named("checker");
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().unwrap();
    let cert = params.signed_by(&key, &authority.root).unwrap();
    // Both in one file, as some tools save them.
    let both = NamedTempFile::new().unwrap();
    std::fs::write(both.path(), cert.pem() + &key.serialize_pem()).unwrap();
    let path: Box<str> = both.path().to_str().unwrap().into();
    let mut tls = authority.tls();
    tls.client = Some(Box::new((path.clone(), path)));
    assert_passed(&run_http(https(address, tls)));
}

#[test]
fn a_server_that_speaks_only_an_old_version_fails_where_a_newer_is_expected() {
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let (address, _) = serve_tls(Arc::new(config));
    let mut tls = authority.tls();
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
    let authority = Authority::new();
    let (chain, key) =
        authority.leaf(|params| params.not_after = (SystemTime::now() + 30 * DAY).into());
    let outcome = ask_with(chain, &key, authority.tls());
    assert_passed(&outcome);
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap();
    let left = outcome.cert_expiry.unwrap().0 - i64::try_from(now.as_millis()).unwrap();
    assert!((29..=30).contains(&(left / 86_400_000)), "{left} ms");
}

#[test]
fn the_time_of_a_certificate_counts() {
    let authority = Authority::new();
    let now = SystemTime::now();
    let (chain, key) = authority.leaf(|params| {
        params.not_before = (now - 20 * DAY).into();
        params.not_after = (now - 10 * DAY).into();
    });
    let outcome = ask_with(chain, &key, authority.tls());
    assert_failed(&outcome, Reason::CertExpired, "CN=shop expired on 2");
    assert!(outcome.cert_expiry.is_some());
    let (chain, key) = authority.leaf(|params| params.not_before = (now + 5 * DAY).into());
    let outcome = ask_with(chain, &key, authority.tls());
    assert_failed(
        &outcome,
        Reason::CertNotYetValid,
        "CN=shop is not valid before 2",
    );
    let (chain, key) = authority.leaf(|params| params.not_after = (now + 5 * DAY).into());
    let mut http = https(serve_tls(server(chain, &key)).0, authority.tls());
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
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, _) = serve_tls(server(chain, &key));
    let mut tls = authority.tls();
    tls.server_name = Some("other.test".into());
    let outcome = run_http(https(address, tls.clone()));
    assert_failed(&outcome, Reason::CertWrongHost, "for shop.test, 127.0.0.1");
    tls.server_name = Some("shop.test".into());
    assert_passed(&run_http(https(address, tls)));
}

#[test]
fn an_unknown_authority_is_told_from_a_missing_intermediate() {
    let (trusted, strange) = (Authority::new(), Authority::called("Strange Root"));
    let key = KeyPair::generate().unwrap();
    let alone = named("lonely").self_signed(&key).unwrap();
    let outcome = ask_with(vec![alone.der().clone()], &key, trusted.tls());
    assert_failed(&outcome, Reason::CertUntrusted, "CN=lonely is self-signed");
    let under_middle = named("shop").signed_by(&key, &strange.middle).unwrap();
    let chain = vec![under_middle.der().clone(), strange.middle_der.clone()];
    let outcome = ask_with(chain, &key, trusted.tls());
    assert_failed(
        &outcome,
        Reason::CertUntrusted,
        "the chain ends at CN=Strange Root",
    );
    let leaf = named("shop").signed_by(&key, &trusted.middle).unwrap();
    let outcome = ask_with(vec![leaf.der().clone()], &key, trusted.tls());
    assert_failed(
        &outcome,
        Reason::CertIncompleteChain,
        "did not send the certificate of the issuer CN=Test Middle",
    );
    let chain = vec![leaf.der().clone(), trusted.middle_der.clone()];
    assert_passed(&ask_with(chain, &key, trusted.tls()));
}

#[test]
fn an_authority_made_anew_under_its_old_name_is_untrusted() {
    let (old, new) = (Authority::new(), Authority::new());
    let (chain, key) = new.leaf(|_| {});
    let outcome = ask_with(chain, &key, old.tls());
    assert_failed(
        &outcome,
        Reason::CertUntrusted,
        "the trusted CA named CN=Test Root",
    );
}

#[test]
fn a_self_made_certificate_passes_once_it_is_trusted_itself() {
    let mut params = named("self");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let cert = params.self_signed(&key).unwrap();
    let (address, _) = serve_tls(server(vec![cert.der().clone()], &key));
    let outcome = run_http(https(address, Authority::new().tls()));
    assert_failed(&outcome, Reason::CertUntrusted, "CN=self is self-signed");
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), cert.pem()).unwrap();
    let mut tls = Tls {
        ca_file: Some(file.path().to_str().unwrap().into()),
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
    let key = KeyPair::generate().unwrap();
    let mut params = named("old");
    params.not_after = (SystemTime::now() - DAY).into();
    let cert = params.self_signed(&key).unwrap();
    let tls = Tls {
        verify: false,
        ..Tls::default()
    };
    let outcome = ask_with(vec![cert.der().clone()], &key, tls);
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
    let (authority, old) = (Authority::new(), Authority::called("Old Root"));
    let (mut chain, key) = authority.leaf(|_| {});
    // A copy of the trusted root that is cross-signed by an older one and expired yesterday.
    let mut params = named("Test Root");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = (SystemTime::now() - DAY).into();
    let crossed = params.signed_by(authority.root.key(), &old.root).unwrap();
    chain.push(crossed.der().clone());
    let mut http = https(serve_tls(server(chain, &key)).0, authority.tls());
    http.expect.cert_valid_for = Some(14 * DAY);
    assert_passed(&run_http(http));
}

#[test]
fn a_servers_certificate_may_also_be_marked_as_an_authority() {
    let authority = Authority::new();
    let mark = |params: &mut CertificateParams| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    };
    let (chain, key) = authority.leaf(mark);
    assert_passed(&ask_with(chain.clone(), &key, authority.tls()));
    let mut params = named("shop");
    mark(&mut params);
    let below = params.signed_by(&key, &authority.middle).unwrap();
    let long = vec![below.der().clone(), authority.middle_der.clone()];
    assert_passed(&ask_with(long, &key, authority.tls()));
    // Another authority of the same name has not signed it.
    let outcome = ask_with(chain, &key, Authority::new().tls());
    assert_failed(
        &outcome,
        Reason::CertUntrusted,
        "does not match the trusted CA named CN=Test Root",
    );
    let (late, key) = authority.leaf(|params| {
        mark(params);
        params.not_after = (SystemTime::now() - DAY).into();
    });
    assert_failed(
        &ask_with(late, &key, authority.tls()),
        Reason::CertExpired,
        "CN=shop",
    );
}

#[test]
fn a_target_that_expects_a_certificate_fails_where_there_is_none() {
    let mut http = crate::tests::servers::get(crate::tests::servers::respond_with(ok("hi")));
    http.expect.cert_valid_for = Some(14 * DAY);
    assert_failed(&run_http(http), Reason::CertInvalid, "http:// has none");
}

#[test]
fn the_server_hears_that_http_will_be_spoken() {
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let mut config = ServerConfig::clone(&server(chain, &key));
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"xmpp-client".to_vec()];
    let config = Arc::new(config);
    let address = serve(move |stream| {
        let connection = ServerConnection::new(Arc::clone(&config)).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        read_request(&mut stream);
        if stream.conn.alpn_protocol() == Some(b"http/1.1") {
            let _ = stream.write_all(ok("").as_bytes());
        }
        let _ = stream.read(&mut [0; 16]);
    });
    assert_passed(&run_http(https(address, authority.tls())));
}

#[test]
fn a_wrong_certificate_after_a_renewal_shows_within_ten_checks() {
    let authority = Authority::new();
    let (right, key) = authority.leaf(|_| {});
    let first = server(right, &key);
    let mut params = CertificateParams::new(vec!["other.test".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    let wrong = params.signed_by(&key, &authority.root).unwrap();
    let mut second = ServerConfig::clone(&server(vec![wrong.der().clone()], &key));
    second.session_storage = Arc::clone(&first.session_storage);
    let second = Arc::new(second);
    let served = Arc::new(AtomicUsize::new(0));
    let address = serve(move |stream| {
        let is_first = served.fetch_add(1, Ordering::SeqCst) == 0;
        let config = if is_first { &first } else { &second };
        let connection = ServerConnection::new(Arc::clone(config)).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        read_request(&mut stream);
        let _ = stream.write_all(ok("").as_bytes());
        let _ = stream.read(&mut [0; 16]);
    });
    let shared = Shared::new();
    let probe = Probe::Http(Box::new(https(address, authority.tls())));
    let prepared = prepared(probe, &shared).unwrap();
    let ask = || run_prepared(&prepared, &shared, Duration::from_secs(10));
    assert_passed(&ask());
    let seen = (1..=10).find(|_| ask().result != CheckResult::Passed);
    assert!(seen.is_some(), "a resumed session hides it");
}

#[test]
fn sessions_are_resumed_and_still_tell_the_certificates_end() {
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, resumed) = serve_tls(server(chain, &key));
    let shared = Shared::new();
    let probe = Probe::Http(Box::new(https(address, authority.tls())));
    let prepared = prepared(probe, &shared).unwrap();
    for _ in 0..6 {
        let outcome = run_prepared(&prepared, &shared, Duration::from_secs(10));
        assert_passed(&outcome);
        assert!(outcome.cert_expiry.is_some());
    }
    assert_eq!(resumed.load(Ordering::SeqCst), 5);
}

#[test]
fn a_resumed_session_never_fails_a_renewed_certificate() {
    let authority = Authority::new();
    let end = |left: Duration| {
        authority.leaf(move |params| params.not_after = (SystemTime::now() + left).into())
    };
    let ((old, old_key), (new, new_key)) = (end(5 * DAY), end(50 * DAY));
    let first = server(old, &old_key);
    let mut second = ServerConfig::clone(&server(new, &new_key));
    second.session_storage = Arc::clone(&first.session_storage);
    let second = Arc::new(second);
    let served = Arc::new(AtomicUsize::new(0));
    let address = serve(move |stream| {
        let is_first = served.fetch_add(1, Ordering::SeqCst) == 0;
        let config = if is_first { &first } else { &second };
        let connection = ServerConnection::new(Arc::clone(config)).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        read_request(&mut stream);
        let _ = stream.write_all(ok("").as_bytes());
        let _ = stream.read(&mut [0; 16]);
    });
    let shared = Shared::new();
    let ask = |valid_for| {
        let mut http = https(address, authority.tls());
        http.expect.cert_valid_for = valid_for;
        let prepared = prepared(Probe::Http(Box::new(http)), &shared).unwrap();
        let outcome = run_prepared(&prepared, &shared, Duration::from_secs(10));
        (outcome, prepared)
    };
    let (outcome, _kept) = ask(None);
    assert_passed(&outcome);
    // The ticket of the first handshake carries a chain with 5 days left; the server has 50.
    let (outcome, _kept) = ask(Some(20 * DAY));
    assert_passed(&outcome);
}

#[test]
fn a_redirect_may_lead_from_http_to_https() {
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, _) = serve_tls(server(chain, &key));
    let plain = route(move |_| {
        format!("HTTP/1.1 302 Found\r\nLocation: https://{address}/\r\nContent-Length: 0\r\n\r\n")
    });
    let mut http = Http::get(&format!("http://{plain}/"));
    http.tls = authority.tls();
    let outcome = run_http(http);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn tcp_over_tls_talks_and_judges_the_certificate() {
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, _) = serve_tls(server(chain, &key));
    let mut tcp = Tcp::connect(&address.to_string());
    tcp.tls = Some(authority.tls());
    tcp.dialogue = [
        crate::dialogue::Step::Send("GET / HTTP/1.0\r\n\r\n".into()),
        crate::dialogue::Step::Expect("^secret".into()),
    ]
    .into();
    let ask_it = |tcp: &Tcp| run_probe(Probe::Tcp(Box::new(tcp.clone())), Duration::from_secs(10));
    assert_passed(&ask_it(&tcp));
    let other = Authority::new();
    tcp.tls = Some(other.tls());
    assert_failed(&ask_it(&tcp), Reason::CertUntrusted, "");
}
