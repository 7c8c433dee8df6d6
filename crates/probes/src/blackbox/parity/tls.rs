//! Client certificates and server names, for native checks and `/probe`.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use model::Reason;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::{TIMEOUT, agree, exporter, native};
use crate::Probe;
use crate::grpc::tests::serve_recording;
use crate::http::tests::secure::{Authority, server};
use crate::tests::servers::{assert_failed, run_probe, serve};

/// A client certificate with its key: the PEM text, and a file that contains it.
fn identity(authority: &Authority) -> (String, tempfile::NamedTempFile) {
    let (chain, key) = authority.leaf(|_| {});
    let certificate = net::to_base64(&chain[0]);
    let key = key.serialize_pem();
    let pem =
        format!("-----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n{key}");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(pem.as_bytes()).unwrap();
    (pem, file)
}

/// A TLS 1.3 server that requires a client certificate from `authority`.
fn demanding(authority: &Authority, tickets: usize, alpn: &str, has_starttls: bool) -> SocketAddr {
    let mut roots = RootCertStore::empty();
    let root = CertificateDer::from_pem_file(&*authority.tls().ca_file.unwrap());
    roots.add(root.unwrap()).unwrap();
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let (chain, key) = authority.leaf(|_| {});
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(chain, PrivateKeyDer::try_from(key.serialize_der()).unwrap())
        .unwrap();
    config.send_tls13_tickets = tickets;
    config.alpn_protocols = vec![alpn.into()];
    let config = Arc::new(config);
    serve(move |mut stream| {
        if has_starttls {
            stream.read_exact(&mut [0; 8]).unwrap();
            stream.write_all(b"S").unwrap();
        }
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
        while stream.read(&mut [0; 100]).is_ok_and(|count| count > 0) {}
    })
}

#[test]
fn a_client_certificate_that_is_rejected_after_the_handshake_fails_every_probe() {
    let authority = Authority::new();
    let (pem, file) = identity(&Authority::new());
    let tls = format!(
        "verify: false, cert_file: {0}, key_file: {0}",
        file.path().display()
    );
    let inline =
        format!("tls_config: {{ insecure_skip_verify: true, cert: {pem:?}, key: {pem:?} }}");
    // The exporter appends a line break, which completes the eight bytes.
    let upgrade = "query_response: [{ send: '1234567' }, { expect_bytes: S, starttls: true }], TLS";
    for (keys, prober, section, scheme, alpn) in [
        (
            "tcp: { address: 'AT', tls: { TLS } }",
            "tcp",
            "tls: true, TLS",
            "",
            "h2",
        ),
        (
            "tcp: { address: 'AT', tls: { TLS }, dialogue: [{ send: a }] }",
            "tcp",
            "tls: true, query_response: [{ send: a }], TLS",
            "",
            "h2",
        ),
        (
            "tls: { address: 'AT', TLS }",
            "tcp",
            "tls: true, TLS",
            "",
            "h2",
        ),
        (
            "tls: { address: 'AT', starttls: postgres, TLS }",
            "tcp",
            upgrade,
            "",
            "h2",
        ),
        (
            "grpc: { address: 'AT', tls: { TLS } }",
            "grpc",
            "tls: true, TLS",
            "",
            "h2",
        ),
        (
            "http: { url: 'https://AT', tls: { TLS } }",
            "http",
            "TLS",
            "https://",
            "http/1.1",
        ),
        (
            "http: { url: 'https://AT', http2: true, tls: { TLS } }",
            "http",
            "TLS",
            "https://",
            "h2",
        ),
        (
            "websocket: { url: 'wss://AT', tls: { TLS } }",
            "websocket",
            "http_config: { TLS }",
            "wss://",
            "http/1.1",
        ),
    ] {
        let address = demanding(&authority, 2, alpn, section == upgrade).to_string();
        let outcome = run_probe(
            native(&keys.replace("AT", &address).replace("TLS", &tls)),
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
    let authority = Authority::new();
    let (pem, file) = identity(&authority);
    let tls = format!(
        "verify: false, cert_file: {0}, key_file: {0}",
        file.path().display()
    );
    let inline = format!("insecure_skip_verify: true, cert: {pem:?}, key: {pem:?}");
    let module = format!("{{ prober: tcp, tcp: {{ tls: true, tls_config: {{ {inline} }} }} }}");
    for tickets in [0, 2] {
        let address = demanding(&authority, tickets, "h2", false).to_string();
        agree(
            native(&format!("tls: {{ address: '{address}', {tls} }}")),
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
    let (backend, requests) = serve_recording(|_| (0, Some(1)));
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let mut config = Arc::unwrap_or_clone(server(chain, &key));
    config.alpn_protocols = vec![b"h2".to_vec()];
    let listener = std::net::TcpListener::bind("127.0.0.1:443").unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = ServerConnection::new(config.clone().into()).unwrap();
            relay(
                StreamOwned::new(connection, stream),
                TcpStream::connect(backend).unwrap(),
            );
        }
    });
    let ca = authority.tls().ca_file.unwrap();
    let tls = format!("{{ ca_file: {ca}, server_name: shop.test }}");
    let probe = native(&format!("grpc: {{ address: 127.0.0.1, tls: {tls} }}"));
    assert_eq!(probe.spec().tag(), 440);
    let module = format!("{{ prober: grpc, grpc: {{ tls: true, tls_config: {tls} }} }}");
    agree(probe, &module, "127.0.0.1", true);
    let authorities: Vec<String> = requests.try_iter().map(|request| request.0).collect();
    assert_eq!(authorities, ["shop.test", "shop.test"]);
    assert!(Probe::from_url("grpcs://shop.test").is_ok());
}

/// Copies in both directions until the client closes.
fn relay(mut client: StreamOwned<ServerConnection, TcpStream>, mut backend: TcpStream) {
    fn copy(from: &mut impl Read, to: &mut impl Write) -> bool {
        let mut buffer = [0; 4_096];
        match from.read(&mut buffer) {
            Ok(count) => count > 0 && to.write_all(&buffer[..count]).is_ok(),
            Err(error) => error.kind() == std::io::ErrorKind::WouldBlock,
        }
    }
    client.conn.complete_io(&mut client.sock).unwrap();
    for socket in [&client.sock, &backend] {
        socket
            .set_read_timeout(Some(std::time::Duration::from_millis(5)))
            .unwrap();
    }
    while copy(&mut client, &mut backend) && copy(&mut backend, &mut client) {}
}
