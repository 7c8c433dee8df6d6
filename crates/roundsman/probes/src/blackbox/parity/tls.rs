//! Client certificates and server names, for native checks and `/probe`.

use std::io::{Read, Write};
use std::net::SocketAddr;

use model::Reason;
use testkit::fixtures::{Authority, TempFile, serve_tls};

use super::{TIMEOUT, agree, exporter};
use crate::Probe;
use crate::grpc::tests::serve_recording;
use crate::tests::servers::{assert_failed, openssl_server, parsed, run_probe};

/// A client certificate, as the settings of a native check and of a module.
fn client(authority: &Authority) -> (String, String, TempFile) {
    let pem = authority.leaf(|_| {}).bundle();
    let file = TempFile::new(&pem);
    let native = format!("verify: false, cert_file: {file}, key_file: {file}");
    let module =
        format!("tls_config: {{ insecure_skip_verify: true, cert: {pem:?}, key: {pem:?} }}");
    (native, module, file)
}

/// A TLS 1.3 server that requires a client certificate from `authority`.
fn demanding(authority: &Authority, tickets: usize, alpn: &str, has_starttls: bool) -> SocketAddr {
    let identity = authority.leaf(|_| {});
    let mut config = identity.config_with(&[&rustls::version::TLS13], Some(authority));
    config.send_tls13_tickets = tickets;
    config.alpn_protocols = vec![alpn.into()];
    serve_tls(config, move |mut stream| {
        if has_starttls {
            stream.sock.read_exact(&mut [0; 8]).unwrap();
            stream.sock.write_all(b"S").unwrap();
        }
        while stream.read(&mut [0; 100]).is_ok_and(|count| count > 0) {}
    })
}

#[test]
fn a_client_certificate_that_is_rejected_after_the_handshake_fails_every_probe() {
    let authority = Authority::default();
    let (tls, inline, _file) = client(&Authority::default());
    // The exporter appends a line break, which completes the eight bytes.
    let upgrade = "query_response: [{ send: '1234567' }, { expect_bytes: S, starttls: true }], TLS";
    for (keys, section, alpn) in [
        (
            "tcp: { address: 'AT', tls: { TLS } }",
            "tls: true, TLS",
            "h2",
        ),
        (
            "tcp: { address: 'AT', tls: { TLS }, dialogue: [{ send: a }] }",
            "tls: true, query_response: [{ send: a }], TLS",
            "h2",
        ),
        ("tls: { address: 'AT', TLS }", "tls: true, TLS", "h2"),
        (
            "tls: { address: 'AT', starttls: postgres, TLS }",
            upgrade,
            "h2",
        ),
        (
            "grpc: { address: 'AT', tls: { TLS } }",
            "tls: true, TLS",
            "h2",
        ),
        (
            "http: { url: 'https://AT', tls: { TLS } }",
            "TLS",
            "http/1.1",
        ),
        (
            "http: { url: 'https://AT', http2: true, tls: { TLS } }",
            "TLS",
            "h2",
        ),
        (
            "websocket: { url: 'wss://AT', tls: { TLS } }",
            "http_config: { TLS }",
            "http/1.1",
        ),
    ] {
        let (prober, scheme) = match keys.split_once(':').unwrap().0 {
            "http" => ("http", "https://"),
            "websocket" => ("websocket", "wss://"),
            "grpc" => ("grpc", ""),
            _ => ("tcp", ""),
        };
        let address = demanding(&authority, 2, alpn, section == upgrade).to_string();
        let outcome = run_probe(
            parsed(&keys.replace("AT", &address).replace("TLS", &tls)),
            TIMEOUT,
        );
        assert_failed(&outcome, Reason::TlsHandshake, "");
        let module = format!(
            "{{ prober: {prober}, {prober}: {{ {} }} }}",
            section.replace("TLS", &inline)
        );
        let output = exporter(&module, &format!("{scheme}{address}"));
        let detail = outcome.detail.unwrap();
        assert!(
            output.contains("\nprobe_success 0") && output.contains(&*detail),
            "{output}"
        );
    }
}

#[test]
fn an_accepted_client_certificate_passes_with_or_without_a_session_ticket() {
    let authority = Authority::default();
    let (tls, inline, _file) = client(&authority);
    let module = format!("{{ prober: tcp, tcp: {{ tls: true, {inline} }} }}");
    for tickets in [0, 2] {
        let address = demanding(&authority, tickets, "h2", false).to_string();
        agree(
            parsed(&format!("tls: {{ address: '{address}', {tls} }}")),
            &module,
            &address,
            true,
        );
    }
}

#[test]
fn the_grpc_authority_is_the_server_name_and_the_default_port_is_443() {
    if !testkit::enter_network() {
        return;
    }
    let authority = Authority::default();
    let server = openssl_server(&authority.leaf(|_| {}));
    let (_, requests) = serve_recording("127.0.0.1:443", Some(server), |_| (0, Some(1)));
    let ca = &authority.file;
    let tls = format!("{{ ca_file: {ca}, server_name: shop.test }}");
    let probe = parsed(&format!("grpc: {{ address: 127.0.0.1, tls: {tls} }}"));
    assert_eq!(probe.spec().tag(), 440);
    let module = format!("{{ prober: grpc, grpc: {{ tls: true, tls_config: {tls} }} }}");
    agree(probe, &module, "127.0.0.1", true);
    let authorities: Vec<String> = requests.try_iter().map(|request| request.0).collect();
    assert_eq!(authorities, ["shop.test", "shop.test"]);
    assert!(Probe::from_url("grpcs://shop.test").is_ok());
}
