//! Sends the same misbehaving servers through a native check and through `/probe`.

mod records;
mod tls;

use std::io::{Read, Write};
use std::time::Duration;

use model::CheckResult;
use net::Resolver;
use net::resolver::fake::FakeDns;
use testkit::fixtures::{block_on, closed_port, ok, read_request, respond_with, route, serve};

use super::{ProbeRequest, modules, probe};
use crate::dialogue::Step;
use crate::dns::{Dns, Transport};
use crate::grpc::{self, Grpc};
use crate::http::BodyRule;
use crate::icmp::Icmp;
use crate::tcp::Tcp;
use crate::tests::servers::{Target, get, gzip, parsed, run_probe};
use crate::{Probe, Shared};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The metrics and the log of `/probe`.
pub(super) fn exporter(module: &str, target: &str) -> String {
    exporter_with(Resolver::default(), module, target)
}

pub(super) fn exporter_with(names: Resolver, module: &str, target: &str) -> String {
    let shared = Shared {
        names,
        ..Shared::new()
    };
    let modules = modules::parse("m.yml", format!("modules: {{ m: {module} }}")).unwrap();
    let mut request = ProbeRequest::new(&modules, "m", target, &[]).unwrap();
    request.timeout = TIMEOUT;
    let found = block_on(probe(&request, &shared));
    found.metrics + &found.log.join("\n")
}

/// Asserts that both front ends have the `expected` result.
#[track_caller]
fn agree(native: Probe, module: &str, target: &str, expected: bool) {
    let outcome = run_probe(native, TIMEOUT);
    let output = exporter(module, target);
    let passed = outcome.result == CheckResult::Passed;
    let results = (passed, output.contains("\nprobe_success 1"));
    assert_eq!(results, (expected, expected), "{outcome:?}\n{output}");
}

#[test]
fn proxies_receive_the_host_name() {
    let (sender, requests) = std::sync::mpsc::channel();
    let proxy = serve(move |mut stream| {
        let mut bytes = [0; 1_024];
        let mut length = stream.read(&mut bytes).unwrap();
        if bytes[0] == 5 {
            stream.write_all(&[5, 0]).unwrap();
            length = stream.read(&mut bytes).unwrap();
        }
        sender
            .send(bytes[..length].escape_ascii().to_string())
            .unwrap();
    });
    let known = FakeDns::with_records(&[("shop.test.", &["127.0.0.2"])]);
    let unknown = FakeDns::with_records(&[]);
    for (scheme, url, expected) in [
        ("http", "http://shop.test/a", "GET http://shop.test/a "),
        ("http", "https://shop.test/", "CONNECT shop.test:443 "),
        (
            "socks5",
            "http://shop.test/",
            r"\x05\x01\x00\x03\tshop.test\x00P",
        ),
    ] {
        let proxy = format!("'{scheme}://{proxy}'");
        let shared = Shared {
            names: unknown.names(),
            ..Shared::new()
        };
        let probe = parsed(&format!("http: {{ url: '{url}', proxy: {proxy} }}"));
        Target::of(probe, shared).check();
        let module = |skips: bool| {
            let keys = format!("proxy_url: {proxy}, skip_resolve_phase_with_proxy: {skips}");
            format!("{{ prober: http, http: {{ {keys} }} }}")
        };
        exporter_with(known.names(), &module(false), url);
        exporter_with(unknown.names(), &module(true), url);
        // The exporter's own lookup fails before anything is sent.
        exporter_with(unknown.names(), &module(false), url);
        let requests: Vec<String> = requests.try_iter().collect();
        let is_expected = |request: &String| request.starts_with(expected);
        assert!(
            requests.len() == 3 && requests.iter().all(is_expected),
            "{requests:?}"
        );
    }
}

#[test]
fn a_websocket_handshake_may_list_several_connection_tokens() {
    for (connection, expected) in [("keep-alive, Upgrade", true), ("keep-alive", false)] {
        let address = route(move |request| {
            let key = request
                .lines()
                .find_map(|it| it.strip_prefix("Sec-WebSocket-Key: "));
            let accept = tungstenite::handshake::derive_accept_key(key.unwrap().as_bytes());
            format!(
                "HTTP/1.1 101 OK\r\nUpgrade: WebSocket\r\nConnection: {connection}\r\n\
                 Sec-WebSocket-Accept: {accept}\r\n\r\n"
            )
        });
        let url = format!("ws://{address}/");
        agree(
            parsed(&format!("websocket: '{url}'")),
            "{ prober: websocket }",
            &url,
            expected,
        );
    }
}

#[test]
fn http_results_agree() {
    let redirect =
        |to: &str| format!("HTTP/1.1 302 Found\r\nSet-Cookie: a=1\r\nLocation: {to}\r\n\r\n");
    let chain = |length: usize| {
        route(move |request| match request.split(' ').nth(1).unwrap() {
            path if path.len() > length => ok("ready"),
            path => redirect(&format!("{path}x")),
        })
    };
    let needs_cookie = route(move |request| {
        if request.contains("Cookie: a=1") {
            ok("ready")
        } else {
            redirect("/")
        }
    });
    let rejects_cookie = route(|request| ok(if request.contains("a=1") { "" } else { "ready" }));
    let other_host = format!("http://localhost:{}/", rejects_cookie.port());
    let head = |rest: &str| respond_with(format!("HTTP/1.1 200 OK\r\n{rest}"));
    for (address, expected) in [
        (head("\r\nready"), true),
        (head("\r\nstarting"), false),
        (head("Content-Le"), false),
        (head("Content-Length: 9\r\n\r\nready"), false),
        (
            head("Content-Length: 5\r\nContent-Length: 6\r\n\r\nready"),
            false,
        ),
        (
            head("Transfer-Encoding: chunked\r\n\r\n5\r\nready\r\nzz"),
            false,
        ),
        (
            respond_with(format!("HTTP/1.1 103 Hints\r\n\r\n{}", ok("ready"))),
            true,
        ),
        (respond_with("HTTP/1.1 503 Busy\r\n\r\nready"), false),
        (respond_with("SSH-2.0-ready\r\n"), false),
        (respond_with(""), false),
        (closed_port(), false),
        (chain(10), true),
        (chain(11), false),
        (needs_cookie, true),
        (respond_with(redirect(&other_host)), true),
        (respond_with(redirect("/")), false),
        (respond_with(redirect("ftp://127.0.0.1/")), false),
    ] {
        let mut http = get(address);
        http.expect.body = [BodyRule::Matches("ready".into())].into();
        let module = "{ prober: http, http: { fail_if_body_not_matches_regexp: [ready] } }";
        agree(
            Probe::Http(http.into()),
            module,
            &address.to_string(),
            expected,
        );
    }
}

#[test]
fn dialogue_results_agree() {
    let long = "x".repeat(200_000) + "220\n";
    for (greeting, expected) in [
        ("220 ready\r\n", true),
        ("banner\n220 ready\n", true),
        ("220 without a line ending", true),
        ("554 busy\r\n", false),
        ("", false),
        (&long, false),
    ] {
        let greeting = greeting.to_owned();
        let target = serve(move |mut it| drop(it.write_all(greeting.as_bytes()))).to_string();
        let mut tcp = Tcp::connect(&target);
        tcp.dialogue = [Step::Expect("220".into())].into();
        let module = "{ prober: tcp, tcp: { query_response: [{ expect: '220' }] } }";
        agree(Probe::Tcp(tcp.into()), module, &target, expected);
    }
}

#[test]
fn dns_results_agree() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1"])]);
    let garbage = serve(|mut it| drop(it.write_all(b"\0\x02no"))).to_string();
    for (server, name, transport, expected) in [
        (net.server().to_string(), "shop.test", Transport::Udp, true),
        (net.server().to_string(), "shop.test", Transport::Tcp, true),
        (net.server().to_string(), "gone.test", Transport::Udp, false),
        (garbage, "shop.test", Transport::Tcp, false),
    ] {
        let mut dns = Dns::query(name);
        (dns.server, dns.transport) = (Some(server.as_str().into()), transport);
        let protocol = format!("{transport:?}").to_lowercase();
        let keys = format!("query_name: {name}, query_type: A, transport_protocol: {protocol}");
        let module = format!("{{ prober: dns, dns: {{ {keys} }} }}");
        agree(Probe::Dns(dns.into()), &module, &server, expected);
    }
}

#[test]
fn grpc_results_agree() {
    for (address, expected) in [
        (grpc::tests::serve(|_| (0, Some(1))), true),
        (grpc::tests::serve(|_| (0, Some(2))), false),
        (grpc::tests::serve(|_| (12, None)), false),
        (respond_with(ok("hello")), false),
    ] {
        let target = address.to_string();
        agree(
            Probe::Grpc(Grpc::check(&target).into()),
            "{ prober: grpc }",
            &target,
            expected,
        );
    }
}

#[test]
fn icmp_results_agree() {
    if !testkit::enter_network() {
        return;
    }
    // The namespace has no route to the last address.
    for (target, expected) in [("127.0.0.1", true), ("::1", true), ("192.0.2.1", false)] {
        let module = "{ prober: icmp, icmp: { payload_size: 1001, ttl: 9 } }";
        agree(
            Probe::Icmp(Icmp::ping(target).into()),
            module,
            target,
            expected,
        );
    }
}

/// The deliberate differences, which are parameters of the engine.
#[test]
fn only_the_exporter_reads_whole_bodies_and_sends_captured_groups() {
    let large = respond_with(ok(&"x".repeat(200_000))).to_string();
    let output = exporter("{ prober: http }", &large);
    assert!(
        output.contains("\nprobe_http_uncompressed_body_length 200000\n"),
        "{output}"
    );
    let output = exporter("{ prober: http, http: { body_size_limit: 1KB } }", &large);
    for line in ["probe_success 0", "status_code 200", "body_length 1024"] {
        assert!(output.contains(&format!("{line}\n")), "{output}");
    }
    let compressed = respond_with([&b"HTTP/1.1 200 OK\r\n\r\n"[..], &gzip([b'x'; 5_000])].concat());
    let module = "{ prober: http, http: { compression: gzip, body_size_limit: 1KB } }";
    let output = exporter(module, &compressed.to_string());
    assert!(
        output.contains("body_length 1024\n") && output.contains("probe_success 0"),
        "{output}"
    );
    let echo = serve(|mut stream| {
        stream.write_all(b"id 7\r\nid 42\r\n").unwrap();
        let request = read_request(&mut stream);
        // The last line ends with a bare CR.
        drop(stream.write_all(request.replace("\n\r\n", "").as_bytes()));
    });
    let steps = r#"[{ expect: 'id (.)$' }, { expect: 'id (..)$', send: "got ${1}\r\n\r" }, { expect: '^got 42$' }]"#;
    let module = format!("{{ prober: tcp, tcp: {{ query_response: {steps} }} }}");
    let output = exporter(&module, &echo.to_string());
    assert!(output.contains("\nprobe_success 1"), "{output}");
}
