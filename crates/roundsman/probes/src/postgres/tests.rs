//! The `postgres` probe's settings, and its checks of servers that misbehave.

mod certificates;
mod server;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use model::{Outcome, Phase, Reason};
use serde_json::json;
use testkit::fixtures::{closed_port, serve};

use crate::safe_address;
use crate::target::target_to_json;
use crate::tests::servers::{Target, assert_failed, assert_stored, parse_request};

const LOGGED_IN: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";

fn parse(settings: &str) -> Result<model::Definition, String> {
    parse_request(&format!("postgres: {settings}"))
}

fn check_within(settings: &str, timeout: Duration) -> Outcome {
    Target::new(&format!("postgres: {settings}")).check_within(timeout)
}

fn check(settings: &str) -> Outcome {
    check_within(settings, Duration::from_secs(30))
}

fn url(address: SocketAddr, sslmode: &str) -> String {
    format!("'postgres://u:hunter2hunter2@{address}/d?sslmode={sslmode}'")
}

fn read(stream: &mut TcpStream) -> Vec<u8> {
    let mut buffer = [0; 1024];
    let count = stream.read(&mut buffer).unwrap_or(0);
    buffer[..count].to_vec()
}

/// An ErrorResponse message.
fn fatal(sqlstate: &str, message: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0C{sqlstate}\0M{message}\0\0");
    let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
    [&b"E"[..], &length, fields.as_bytes()].concat()
}

/// A server that sends each response after a request, and then closes.
fn scripted(responses: &[&[u8]]) -> SocketAddr {
    let responses = Vec::from_iter(responses.iter().map(|it| it.to_vec()));
    serve(move |mut stream| {
        for response in &responses {
            read(&mut stream);
            let _ = stream.write_all(response);
        }
    })
}

#[test]
fn each_kind_of_broken_server_has_its_reason() {
    const FORK: &[u8] = b"Ecould not fork new process";
    const HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\r\n";
    let endless = serve(|mut stream| {
        read(&mut stream);
        let _ = stream.write_all(LOGGED_IN);
        read(&mut stream);
        let _ = stream.write_all(b"D\x7f\0\0\0");
        while stream.write_all(&[0; 4096]).is_ok() {}
    });
    for (address, sslmode, reason, detail) in [
        (scripted(&[b""]), "prefer", Reason::ClosedEarly, "closed"),
        (scripted(&[b""]), "disable", Reason::ClosedEarly, "closed"),
        (
            scripted(&[HTTP]),
            "prefer",
            Reason::Unexpected,
            "not a PostgreSQL",
        ),
        (
            scripted(&[HTTP]),
            "disable",
            Reason::Unexpected,
            "not a PostgreSQL",
        ),
        (
            scripted(&[b"SSH-2.0\r\n"]),
            "prefer",
            Reason::Unexpected,
            "SSH",
        ),
        (
            scripted(&[b"R\0\0\0\0"]),
            "disable",
            Reason::Unexpected,
            "length",
        ),
        (
            scripted(&[FORK]),
            "prefer",
            Reason::NotServing,
            "could not fork",
        ),
        (
            scripted(&[b"N"]),
            "require",
            Reason::TlsHandshake,
            "does not support TLS",
        ),
        (
            scripted(&[b"N", LOGGED_IN, b""]),
            "prefer",
            Reason::ClosedEarly,
            "closed",
        ),
        (endless, "disable", Reason::TooLarge, "256 KiB"),
        (closed_port(), "prefer", Reason::Refused, ""),
    ] {
        assert_failed(&check(&url(address, sslmode)), reason, detail);
    }
}

#[test]
fn a_full_pooler_is_not_a_failed_login() {
    for (message, expected) in [
        (
            "no more connections allowed (max_client_conn)",
            Reason::NotServing,
        ),
        ("password authentication failed", Reason::LoginFailed),
    ] {
        let address = scripted(&[&fatal("08P01", message)]);
        assert_failed(&check(&url(address, "disable")), expected, message);
    }
}

#[test]
fn a_silent_server_times_out() {
    let address = serve(|mut stream| while !read(&mut stream).is_empty() {});
    let outcome = check_within(&url(address, "disable"), Duration::from_secs(1));
    assert_failed(&outcome, Reason::Timeout(Phase::Processing), "after 1s");
}

#[test]
fn a_password_that_the_server_echoes_is_hidden() {
    let address = serve(|mut stream| {
        read(&mut stream);
        let _ = stream.write_all(b"R\0\0\0\x08\0\0\0\x03");
        let password = String::from_utf8(read(&mut stream).split_off(5)).unwrap();
        let message = format!("wrong: {}", password.trim_end_matches('\0'));
        let _ = stream.write_all(&fatal("28P01", &message));
    });
    let keys = format!("{{ address: '{address}', user: u, password: hunter2, sslmode: disable }}");
    for settings in [url(address, "disable"), keys] {
        let detail = "wrong: *** (SQLSTATE 28P01)";
        assert_failed(&check(&settings), Reason::LoginFailed, detail);
    }
}

#[test]
fn no_display_of_a_target_contains_its_password() {
    for settings in [
        "'postgres://u:hunter2@a/d'",
        "'postgres://u:hunter2@x@a/d'",
        "'postgresql://u@a/d?password=hunter2'",
        "{ url: 'postgres://u@a', password: hunter2 }",
    ] {
        let target = parse(settings).unwrap();
        let shown = format!(
            "{} {}",
            target_to_json(&target),
            safe_address(&target.probe)
        );
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn invalid_and_contradictory_settings_are_errors_without_the_password() {
    for (settings, error) in [
        ("'mysql://u:hunter2@a/'", "must start with postgres://"),
        ("'postgres://a/d'", "a user is required"),
        ("'postgres://u:12/hunter2@a/d'", "percent-encode"),
        ("'postgres://u:hunter2#@a/d'", "percent-encode"),
        ("'postgres://u@a,b/d'", "host lists"),
        ("'postgres://***@a/d'", "placeholder"),
        ("'postgres://u@a?sslmode=hunter2'", "'sslmode' must be"),
        ("'postgres://u@a?sslrootcert=x'", "parameter 'sslrootcert'"),
        (
            "'postgres://u@a?password=x&hunter2'",
            "unsupported URL parameter",
        ),
        ("{ user: u }", "exactly one of 'url' and 'address'"),
        (
            "{ url: 'postgres://u:hunter2@a', password: x }",
            "specified twice",
        ),
        (
            "{ url: 'postgres://u@a/d', database: e }",
            "'database' is specified twice",
        ),
        (
            "{ url: 'postgres://u@a?sslmode=prefer', tls: true }",
            "require TLS",
        ),
        (
            "{ url: 'postgres://u@a', sslmode: verify-ca, tls: { verify: false } }",
            "contradicts",
        ),
        ("{ url: 'postgres://u@a', tls: false }", "sslmode: disable"),
        ("{ url: 'postgres://u@a', query: ' ' }", "must not be empty"),
        (
            "{ url: 'postgres://u@a', expect: { rows: 0, value: x } }",
            "require a row",
        ),
    ] {
        let message = parse(settings).unwrap_err();
        assert!(message.contains(error), "{settings}: {message}");
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn the_json_form_reads_back_and_the_stored_form_never_changes() {
    const STORED: &str = "0103613a3102017503016404017105017606016d0801020901040a01030b000c060004247b507d\
                          0d030201630e0680c08e87cd11";
    let settings = json!({
        "address": "a:1", "user": "u", "password": "${P}", "database": "d", "query": "q",
        "sslmode": "verify-full", "tls": { "server_name": "c" }, "cert_valid_for": "7d",
        "expect": { "value": "v", "matches": "m", "min_rows": 2 }, "ip": "ipv4",
    });
    assert_stored("postgres", &settings, 430, STORED);
}

#[test]
fn a_password_at_the_end_of_a_shortened_message_is_redacted() {
    let message = "x".repeat(192) + "hunter2hunter2";
    let address = scripted(&[&fatal("28P01", &message)]);
    let outcome = check(&url(address, "disable"));
    assert_failed(&outcome, Reason::LoginFailed, "x***… (SQLSTATE 28P01)");
}
