//! The `websocket` probe against real servers on loopback.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use model::{Outcome, Phase, Reason};
use serde_json::json;
use testkit::fixtures::{Authority, closed_port, ok, respond_with, serve, serve_tls};
use tungstenite::handshake::server::{Request, Response};
use tungstenite::{Message, WebSocket};

use crate::Probe;
use crate::tests::servers::{
    Target, assert_failed, assert_passed, assert_stored, parse_request, run_probe, trusting,
};

fn check(address: SocketAddr, keys: &str) -> Outcome {
    let keys = format!("websocket: {{ url: 'ws://{address}/feed?v=1', {keys} }}");
    Target::new(&keys).check_within(Duration::from_secs(2))
}

fn accepting(script: fn(WebSocket<TcpStream>)) -> SocketAddr {
    serve(move |stream| script(tungstenite::accept(stream).unwrap()))
}

/// Sends a greeting and a ping, and echoes the first message once the pong has arrived.
fn echo(mut session: WebSocket<impl Read + Write>) {
    let _ = session.send(Message::text("welcome"));
    let _ = session.send(Message::Ping("p".into()));
    let (mut text, mut has_pong) = (None, false);
    while let Ok(message) = session.read() {
        has_pong |= message.is_pong();
        text = text.or(message.is_text().then_some(message));
        if let Some(text) = text.take_if(|_| has_pong) {
            let _ = session.send(text);
        }
    }
}

#[test]
fn a_handshake_passes_and_other_messages_before_the_expected_one_are_skipped() {
    let address = accepting(echo);
    assert_passed(&check(address, ""));
    assert_passed(&check(address, "expect: ^welcome$"));
    assert_passed(&check(address, "send: status?, expect: '^status\\?$'"));
    let silent = check(address, "send: other, expect: status");
    let detail = "no match of status; received \"other\"";
    assert_failed(&silent, Reason::Timeout(Phase::Transfer), detail);
}

#[test]
fn the_handshake_carries_the_path_headers_and_credentials_and_no_outcome_shows_them() {
    let address = serve(|stream| {
        let mut seen = String::new();
        let record = |request: &Request, response: Response| {
            let header = |name| request.headers()[name].to_str().unwrap();
            let (origin, auth) = (header("origin"), header("authorization"));
            seen = format!("{} {origin} {auth} {}", request.uri(), header("host"));
            Ok(response)
        };
        let mut session = tungstenite::accept_hdr(stream, record).unwrap();
        let _ = session.send(Message::text(seen));
        while session.read().is_ok() {}
    });
    let keys = "headers: { Origin: 'https://a' }, auth: { bearer: { token: hunter2hunter2 } }";
    let seen = format!("^/feed.v=1 https://a Bearer hunter2hunter2 {address}$");
    assert_passed(&check(address, &format!("{keys}, expect: '{seen}'")));
    let detail = check(address, &format!("{keys}, expect: zzz")).detail;
    let detail = detail.unwrap();
    assert!(detail.contains("https://a") && !detail.contains("hunter2"));
}

#[test]
fn each_kind_of_failure_has_its_reason() {
    const UPGRADE: &str = "HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                           Sec-WebSocket-Accept: AAAA\r\n\r\n";
    let closing = accepting(|mut session| {
        let _ = session.close(None);
        while session.read().is_ok() {}
    });
    let huge = accepting(|mut session| drop(session.send(Message::binary(vec![b'x'; 2 << 20]))));
    for (address, reason, detail) in [
        (closed_port(), Reason::Refused, ""),
        (respond_with(ok("hi")), Reason::Status(200), "expected 101"),
        (respond_with("SSH-2.0\r\n"), Reason::NotHttp, "handshake"),
        (respond_with(""), Reason::ClosedEarly, "closed"),
        (respond_with(UPGRADE), Reason::Unexpected, "Accept"),
        (accepting(drop), Reason::ClosedEarly, "closed"),
        (closing, Reason::Unexpected, "before a match of x"),
        (huge, Reason::TooLarge, "1048576"),
    ] {
        assert_failed(&check(address, "expect: x"), reason, detail);
    }
}

#[test]
fn endless_messages_end_at_the_timeout() {
    let address = accepting(|mut session| while session.send(Message::text("tick")).is_ok() {});
    let outcome = check(address, "expect: tock");
    assert_failed(&outcome, Reason::Timeout(Phase::Transfer), "tick");
}

#[test]
fn wss_verifies_the_certificate() {
    let authority = Authority::default();
    let address = serve_tls(authority.leaf(|_| {}).config(), |stream| {
        if let Ok(session) = tungstenite::accept(stream) {
            echo(session);
        }
    });
    let mut probe = super::WebSocket::open(&format!("wss://{address}/"));
    let run = |probe| run_probe(Probe::WebSocket(Box::new(probe)), Duration::from_secs(5));
    assert_failed(&run(probe.clone()), Reason::CertUntrusted, "");
    probe.handshake.tls = trusting(&authority);
    let outcome = run(probe);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn settings_that_would_have_no_effect_are_errors() {
    for (settings, error) in [
        ("'http://a/'", "must start with ws:// or wss://"),
        ("'ws:///a'", "no host"),
        ("{ send: a }", "'url'"),
        ("{ url: 'ws://a', cert_valid_for: 1d }", "require a wss://"),
        ("{ url: 'ws://a', headers: { upgrade: h2c } }", "pgrade"),
        ("{ url: 'ws://a', expect: '(' }", "regex"),
        ("{ url: 'ws://a', method: POST }", "'method'"),
    ] {
        let message = parse_request(&format!("websocket: {settings}")).unwrap_err();
        assert!(message.contains(error), "{settings}: {message}");
    }
}

#[test]
fn the_json_form_reads_back_and_the_stored_form_never_changes() {
    const STORED: &str = "013601097773733a2f2f612f620203474554030906416363657074017805010a0608060680c0\
                          8e87cd1107048080800508030201630b0103040470696e670504706f6e67";
    let settings = json!({
        "url": "wss://a/b", "headers": { "Accept": "x" }, "send": "ping", "expect": "pong",
        "cert_valid_for": "7d", "tls": { "server_name": "c" }, "ip": "ipv4",
    });
    assert_stored("websocket", &settings, 418, STORED);
}
