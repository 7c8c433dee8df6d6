//! The OpenSSL fallback, against OpenSSL servers in this process.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, SystemTime};

use model::{CheckResult, Outcome, Reason};
use net::http_client::{HttpClient, HttpRequest, Route};
use net::tls::options::{Tls, TlsVersion};
use openssl::bn::BigNum;
use openssl::dh::Dh;
use openssl::pkey::PKey;
use openssl::ssl::{
    Ssl, SslContext, SslContextBuilder, SslOptions, SslStream, SslVerifyMode, SslVersion,
};
use openssl::x509::X509;
use testkit::fixtures::{
    Authority, CertificateParams, Identity, TempFile, block_on, ok, params, read_request, serve,
};

use crate::blackbox::{Exporter, ProbeRequest, modules};
use crate::dns::{Dns, Transport};
use crate::grpc::Grpc;
use crate::grpc::tests::serve_recording;
use crate::http::Http;
use crate::tcp::{StartTls, Tcp};
use crate::tests::servers::{
    Target, assert_failed, assert_passed, openssl_server, run_http, run_probe, run_tcp, trusting,
};
use crate::tests::worker::Crew;
use crate::{Probe, Shared};

const CBC: &str = "ECDHE-ECDSA-AES128-SHA";
const TIMEOUT: Duration = Duration::from_secs(10);

/// A server that supports only TLS 1.2 with one CBC suite.
fn legacy(ca: &Authority, change: impl FnOnce(&mut CertificateParams)) -> SslContextBuilder {
    let mut server = openssl_server(&ca.leaf(change));
    server
        .set_max_proto_version(Some(SslVersion::TLS1_2))
        .unwrap();
    server.set_cipher_list(CBC).unwrap();
    server
}

fn limited_to(ca: &Authority, version: SslVersion) -> SslContextBuilder {
    let mut server = legacy(ca, |_| {});
    server.set_max_proto_version(Some(version)).unwrap();
    server
}

fn accept(context: &SslContext, stream: TcpStream) -> Option<SslStream<TcpStream>> {
    Ssl::new(context).unwrap().accept(stream).ok()
}

fn respond(context: &SslContext, stream: TcpStream) {
    let Some(mut stream) = accept(context, stream) else {
        return;
    };
    while !read_request(&mut stream).is_empty() && stream.write_all(ok("hi").as_bytes()).is_ok() {}
}

/// Returns the address and the number of connections so far.
fn https(server: SslContextBuilder) -> (SocketAddr, Arc<AtomicUsize>) {
    let (context, connections) = (server.build(), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&connections);
    let address = serve(move |stream| {
        count.fetch_add(1, SeqCst);
        respond(&context, stream);
    });
    (address, connections)
}

fn get(address: SocketAddr, ca: &Authority, min_version: Option<TlsVersion>) -> Http {
    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = trusting(ca);
    http.tls.min_version = min_version;
    http
}

#[track_caller]
fn assert_fallback(outcome: &Outcome, version: &str) {
    assert_passed(outcome);
    assert_eq!(&*outcome.tls_fallback.as_ref().unwrap().version, version);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn tls_1_0_and_1_1_require_an_explicit_minimum() {
    let ca = Authority::default();
    let (v1_0, _) = https(limited_to(&ca, SslVersion::TLS1));
    let (v1_1, _) = https(limited_to(&ca, SslVersion::TLS1_1));
    let check = |address, min| run_http(get(address, &ca, min));
    for (address, min) in [
        (v1_0, None),
        (v1_1, None),
        (v1_0, Some(TlsVersion::V1_1)),
        (v1_1, Some(TlsVersion::V1_2)),
    ] {
        assert_failed(
            &check(address, min),
            Reason::TlsHandshake,
            "'tls.min_version'",
        );
    }
    assert_fallback(&check(v1_0, Some(TlsVersion::V1_0)), "TLS 1.0");
    assert_fallback(&check(v1_1, Some(TlsVersion::V1_1)), "TLS 1.1");
}

#[test]
#[ignore = "needs the vendored OpenSSL: `cargo xtask campaign --only vendored-tls`"]
fn a_server_that_requires_a_post_quantum_key_exchange_is_reachable() {
    let ca = Authority::default();
    let mut server = openssl_server(&ca.leaf(|_| {}));
    server.set_groups_list("X25519MLKEM768").unwrap();
    let (address, _) = https(server);
    for min in [None, Some(TlsVersion::V1_3)] {
        assert_fallback(&run_http(get(address, &ca, min)), "TLS 1.3");
    }
}

#[test]
fn an_explicit_minimum_of_1_2_rejects_legacy_cipher_suites() {
    let ca = Authority::default();
    let (address, _) = https(legacy(&ca, |_| {}));
    let check = |min| run_http(get(address, &ca, min));
    let cipher = "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA";
    assert_eq!(&*check(None).tls_fallback.unwrap().cipher, cipher);
    assert_failed(&check(Some(TlsVersion::V1_2)), Reason::TlsHandshake, cipher);
    assert_failed(
        &check(Some(TlsVersion::V1_3)),
        Reason::TlsHandshake,
        "at least TLS 1.3",
    );
}

#[test]
fn certificate_errors_are_the_same_with_both_libraries_and_end_the_check() {
    let ca = Authority::default();
    type Case<'a> = (Reason, &'a Authority, fn(&mut CertificateParams));
    let cases: [Case<'_>; 3] = [
        (Reason::CertUntrusted, &Authority::default(), |_| {}),
        (Reason::CertWrongHost, &ca, |leaf| {
            leaf.subject_alt_names.truncate(1)
        }),
        (Reason::CertExpired, &ca, |leaf| {
            leaf.not_after = (SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30)).into();
        }),
    ];
    for (reason, issuer, change) in cases {
        let mut modern = legacy(issuer, change);
        modern.set_max_proto_version(None).unwrap();
        let [modern, old] = [(modern, 1), (legacy(issuer, change), 2)].map(|(server, attempts)| {
            let (address, connections) = https(server);
            let outcome = run_http(get(address, &ca, None));
            assert_eq!(connections.load(SeqCst), attempts);
            (outcome.result, outcome.detail, outcome.cert_expiry)
        });
        assert_eq!(old.0, CheckResult::Failed(reason));
        assert_eq!(old, modern);
    }
}

#[test]
fn the_fallback_ends_with_an_upgrade_and_one_rejection_causes_no_downgrade() {
    let ca = Authority::default();
    let (old, new) = (
        legacy(&ca, |_| {}).build(),
        limited_to(&ca, SslVersion::TLS1_3).build(),
    );
    let connections = AtomicUsize::new(0);
    let address = serve(move |stream| {
        // Both attempts of the first check, and the first attempt of the third.
        let is_old = matches!(connections.fetch_add(1, SeqCst), 0 | 1 | 3);
        respond(if is_old { &old } else { &new }, stream);
    });
    let target = Target::of(Probe::Http(get(address, &ca, None).into()), Shared::new());
    for expected in [Some("TLS 1.2"), None, Some("TLS 1.3"), None] {
        let outcome = target.check();
        assert_passed(&outcome);
        assert_eq!(
            outcome.tls_fallback.as_ref().map(|tls| &*tls.version),
            expected
        );
    }
}

#[test]
fn every_kind_of_rejection_leads_to_the_fallback() {
    let ca = Authority::default();
    let alert = |code| vec![21, 3, 1, 0, 2, 2, code];
    // Without a response, unread input turns the close into a reset.
    let rejections = [40, 47, 50, 70, 71, 80].map(|code| (4_096, alert(code)));
    for (read, response) in rejections.into_iter().chain([(4_096, vec![]), (1, vec![])]) {
        let context = legacy(&ca, |_| {}).build();
        let address = serve(move |mut stream| {
            let mut hello = [0; 4_096];
            let size = stream.peek(&mut hello).unwrap();
            // Rejects every client that offers TLS 1.3 and 1.2 in `supported_versions`.
            if hello[..size].windows(5).any(|it| it == [4, 3, 4, 3, 3]) {
                let _ = stream.read(&mut hello[..read]);
                let _ = stream.write_all(&response);
            } else {
                respond(&context, stream);
            }
        });
        assert_fallback(&run_http(get(address, &ca, None)), "TLS 1.2");
    }
}

#[test]
fn small_dh_groups_and_sha1_are_supported_but_anonymous_and_null_suites_are_not() {
    let key = PKey::from_rsa(openssl::rsa::Rsa::generate(1_024).unwrap()).unwrap();
    let mut certificate = X509::builder().unwrap();
    let now = openssl::asn1::Asn1Time::days_from_now(0).unwrap();
    certificate.set_not_before(&now).unwrap();
    certificate.set_not_after(&now).unwrap();
    certificate.set_pubkey(&key).unwrap();
    certificate
        .sign(&key, openssl::hash::MessageDigest::sha1())
        .unwrap();
    let (certificate, ca) = (certificate.build(), Authority::default());
    let check = |ciphers| {
        let mut server = legacy(&ca, |_| {});
        server.set_certificate(&certificate).unwrap();
        server.set_private_key(&key).unwrap();
        server.set_cipher_list(ciphers).unwrap();
        server.set_sigalgs_list("RSA+SHA1").unwrap();
        // SSL_OP_NO_EXTENDED_MASTER_SECRET
        server.set_options(SslOptions::from_bits_retain(1));
        let (prime, generator) = (BigNum::get_rfc2409_prime_1024(), BigNum::from_u32(2));
        server
            .set_tmp_dh(&Dh::from_pqg(prime.unwrap(), None, generator.unwrap()).unwrap())
            .unwrap();
        let mut http = Http::get(&format!("https://{}/", https(server).0));
        http.tls.verify = false;
        run_http(http)
    };
    assert_fallback(&check("ECDHE-RSA-AES128-SHA"), "TLS 1.2");
    // A system library may have no DHE suites. Releases and the campaign use the vendored one.
    if option_env!("OPENSSL_NO_VENDOR").is_none() {
        for suite in ["DHE-RSA-AES128-SHA", "DHE-RSA-AES256-GCM-SHA384"] {
            assert_fallback(&check(suite), "TLS 1.2");
        }
    }
    assert_failed(&check("aNULL:eNULL"), Reason::TlsHandshake, "cipher suites");
}

#[test]
fn the_client_certificate_is_sent() {
    let ca = Authority::default();
    let client = Identity::new(&params("client"), None);
    let file = TempFile::new(client.bundle());
    let mut server = legacy(&ca, |_| {});
    server
        .cert_store_mut()
        .add_cert(X509::from_der(&client.chain[0]).unwrap())
        .unwrap();
    server.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    let mut http = get(https(server).0, &ca, None);
    assert_failed(
        &run_http(http.clone()),
        Reason::TlsHandshake,
        "client certificate",
    );
    http.tls.client = Some(Box::new((file.path().into(), file.path().into())));
    assert_fallback(&run_http(http), "TLS 1.2");
}

#[test]
fn proxies_and_reused_connections_work() {
    let ca = Authority::default();
    let (address, connections) = https(legacy(&ca, |_| {}));
    let mut http = get(address, &ca, None);
    http.keep_alive = true;
    let crew = Crew::of(1);
    let job = crew.job(1, http);
    for _ in 0..3 {
        assert_fallback(&crew.run(vec![job.clone()])[0].outcome, "TLS 1.2");
    }
    assert_eq!(connections.load(SeqCst), 2);
    for (scheme, proxy) in [
        ("http", super::proxy::proxy()),
        ("socks5", super::proxy::socks()),
    ] {
        let mut http = get(address, &ca, None);
        http.proxy = Some(format!("{scheme}://me:pw@{proxy}").into());
        assert_fallback(&run_http(http), "TLS 1.2");
    }
}

fn pop3(server: SslContextBuilder) -> SocketAddr {
    let context = server.build();
    serve(move |mut stream| {
        stream.write_all(b"+OK ready\r\n").unwrap();
        let _ = stream.read(&mut [0; 16]);
        stream.write_all(b"+OK begin\r\n").unwrap();
        let _ = accept(&context, stream).map(|mut stream| stream.read(&mut [0; 16]));
    })
}

#[test]
fn starttls_and_dns_over_tls_work() {
    let ca = Authority::default();
    let mut tcp = Tcp::connect(&pop3(legacy(&ca, |_| {})).to_string());
    (tcp.tls, tcp.starttls) = (Some(trusting(&ca)), Some(StartTls::Pop3));
    assert_fallback(&run_tcp(tcp), "TLS 1.2");

    let context = legacy(&ca, |_| {}).build();
    let server = serve(move |stream| {
        let Some(mut stream) = accept(&context, stream) else {
            return;
        };
        let mut message = [0; 512];
        let size = stream.read(&mut message).unwrap();
        // The flags after the length and the ID turn the query into an empty response.
        message[4] |= 0x80;
        stream.write_all(&message[..size]).unwrap();
    });
    let mut dns = Dns::query("a.example");
    (dns.server, dns.transport) = (Some(server.to_string().into()), Transport::Tls);
    (dns.tls, dns.absent) = (trusting(&ca), true);
    assert_fallback(&run_probe(Probe::Dns(dns.into()), TIMEOUT), "TLS 1.2");
}

#[test]
fn http2_and_grpc_work() {
    let ca = Authority::default();
    let server = Some(legacy(&ca, |_| {}));
    let (address, _) = serve_recording("127.0.0.1:0", server, |_| (0, Some(1)));
    let mut http = get(address, &ca, None);
    http.http2 = true;
    assert_fallback(&run_http(http), "TLS 1.2");
    let mut grpc = Grpc::check(&address.to_string());
    grpc.tls = Some(trusting(&ca));
    assert_fallback(&run_probe(Probe::Grpc(grpc.into()), TIMEOUT), "TLS 1.2");
}

/// The metrics that `/probe` returns for a module with these keys.
pub(super) fn scrape(module: &str, target: &str) -> String {
    let modules = modules::parse("modules.yml", format!("modules: {{m: {{{module}}}}}")).unwrap();
    let request = ProbeRequest::new(&modules, "m", target, &[]).unwrap();
    block_on(Exporter::default().probe(request))
        .unwrap()
        .metrics
}

#[test]
fn the_probe_endpoint_uses_the_fallback_and_honors_version_limits() {
    let ca = Authority::default();
    let probe = |address, dialogue: &str, limits: &str| {
        let file = &ca.file;
        let tcp = format!("{{{dialogue}, tls_config: {{ca_file: '{file}', {limits}}}}}");
        scrape(
            &format!("prober: tcp, tcp: {tcp}"),
            &SocketAddr::to_string(&address),
        )
    };
    let starttls = "query_response: [{expect: ready, send: STLS}, {expect: begin, starttls: true}]";
    let metrics = probe(pop3(legacy(&ca, |_| {})), starttls, "min_version: TLS12");
    for expected in [
        "probe_success 1",
        "probe_tls_version_info{version=\"TLS 1.2\"} 1",
        "probe_tls_cipher_info{cipher=\"TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA\"} 1",
        "\nprobe_ssl_earliest_cert_expiry ",
    ] {
        assert!(metrics.contains(expected), "{expected}: {metrics}");
    }
    for (newest, limits, expected) in [
        (SslVersion::TLS1, "", "probe_success 0"),
        (SslVersion::TLS1, "min_version: TLS10", "TLS 1.0"),
        (SslVersion::TLS1_2, "min_version: TLS13", "probe_success 0"),
        (SslVersion::TLS1_3, "", "TLS_AES_"),
        (SslVersion::TLS1_3, "max_version: TLS12", "TLS 1.2"),
        (SslVersion::TLS1_3, "max_version: TLS11", "probe_success 0"),
        (
            SslVersion::TLS1_3,
            "min_version: TLS10, max_version: TLS11",
            "TLS 1.1",
        ),
    ] {
        let metrics = probe(https(limited_to(&ca, newest)).0, "tls: true", limits);
        assert!(metrics.contains(expected), "{limits}: {metrics}");
    }
}

#[test]
fn the_client_for_notifications_enforces_the_minimum_version() {
    let ca = Authority::default();
    let mut server = legacy(&ca, |_| {});
    server.set_cipher_list("ECDHE+AESGCM").unwrap();
    let (address, _) = https(server);
    let fetch = |min_version| {
        let request = HttpRequest {
            method: hyper::Method::GET,
            url: format!("https://{address}/").parse().unwrap(),
            headers: Vec::new(),
            kind: "",
            body: Vec::new(),
            route: Route {
                tls: Some(Tls {
                    min_version,
                    ..trusting(&ca)
                }),
                ..Route::default()
            },
        };
        block_on(HttpClient::new().fetch(&request, 100))
    };
    assert_eq!(fetch(Some(TlsVersion::V1_2)).unwrap().1, b"hi");
    assert!(
        fetch(Some(TlsVersion::V1_3))
            .unwrap_err()
            .contains("at least TLS 1.3")
    );
}

#[test]
fn text_from_a_server_never_counts_as_a_renegotiation() {
    let text = "the server requested a TLS renegotiation";
    assert!(net::trace::ProbeError::new(Reason::TlsHandshake, text).is_renegotiation());
    assert!(!net::trace::ProbeError::new(Reason::JsonMismatch, text).is_renegotiation());
}

#[test]
fn a_malformed_list_of_certificate_timestamps_is_rejected() {
    let ca = Authority::default();
    let timestamps_oid = [1, 3, 6, 1, 4, 1, 11_129, 2, 4, 2];
    let extension = rcgen::CustomExtension::from_oid_content(&timestamps_oid, vec![5, 0]);
    // A rustls server cannot load this certificate.
    let server = openssl_server(&ca.leaf(|params| params.custom_extensions.push(extension)));
    let (address, _) = https(server);
    let mut http = Http::get(&format!("https://{address}/"));
    http.tls = trusting(&ca);

    assert_failed(
        &run_http(http.clone()),
        Reason::CertInvalid,
        "verify: false",
    );
    http.tls.verify = false;
    assert_passed(&run_http(http));
}
