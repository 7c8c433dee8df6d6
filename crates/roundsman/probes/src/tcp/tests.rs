//! Dialogues over TCP.

mod starttls;

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;

use model::Reason;
use testkit::fixtures::{closed_port, serve};

use super::Tcp;
use crate::tests::servers::{Target, assert_failed, assert_passed, prepared};

fn target(address: SocketAddr, steps: &str) -> Target {
    Target::new(&format!(
        "tcp: {{ address: '{address}', dialogue: [{steps}] }}"
    ))
}

fn converse(greeting: &'static str, steps: &str) -> model::Outcome {
    let address = serve(move |mut stream| {
        let _ = stream.write_all(greeting.as_bytes());
        let mut line = String::new();
        let _ = BufReader::new(&stream).read_line(&mut line);
        let _ = stream.write_all(format!("250 you said {line}").as_bytes());
    });
    target(address, steps).check()
}

#[test]
fn connecting_is_enough_without_a_dialogue() {
    assert_passed(&converse("", ""));
    let address = closed_port();
    let refused = target(address, "").check();
    assert_failed(&refused, Reason::Refused, &address.to_string());
}

#[test]
fn a_dialogue_goes_line_by_line() {
    let steps = r#"{ expect: ^220 }, { expect: '^221 .*ready$' },
        { send: "EHLO ${NOT_SET:-me}\r\n" }, { expect: '^250 you said EHLO me' }"#;
    assert_passed(&converse("220 hello there\r\n221 we are ready\r\n", steps));
}

#[test]
fn a_pattern_that_matches_empty_input_waits_for_a_line() {
    let steps = r#"{ expect: '.*' }, { send: "hi\n" }, { expect: '^250 you said hi$' }"#;
    assert_passed(&converse("220 ready\r\n", steps));
    let silent = target(serve(drop), "{ expect: '.*' }");
    assert_failed(&silent.check(), Reason::Unexpected, "no further data");
}

#[test]
fn a_line_in_pieces_is_one_line() {
    let address = serve(|mut stream| {
        for piece in ["220 he", "llo\r\n250 fine", "\r\n"] {
            let _ = stream.write_all(piece.as_bytes());
            std::thread::sleep(std::time::Duration::from_millis(30));
        }
    });
    let target = target(address, "{ expect: ^220 }, { expect: '.*' }, { expect: x }");
    // The rest of the first line must not match the second pattern.
    assert_failed(&target.check(), Reason::Unexpected, "no further data");
}

#[test]
fn an_unexpected_reply_is_quoted() {
    let steps = r#"{ send: "hi\n" }, { expect: ^500 }"#;
    let outcome = converse("", steps);
    assert_failed(
        &outcome,
        Reason::Unexpected,
        r#"received "250 you said hi\n""#,
    );
}

#[test]
fn an_endless_reply_is_too_large() {
    let address = serve(|mut stream| while stream.write_all(&[b'x'; 8_192]).is_ok() {});
    let target = target(address, "{ expect: y }");
    assert_failed(&target.check(), Reason::TooLarge, "64 KiB");
}

#[test]
fn an_address_has_a_port() {
    for address in ["localhost", "::1:80", "[x]:80", "a:0", "a:99999", "a b:1"] {
        let probe = crate::Probe::Tcp(Box::new(Tcp::connect(address)));
        let shared = crate::Shared::new();
        assert!(prepared(probe, &shared).is_err(), "{address}");
    }
}

/// For example, Redis when it requires a password.
#[test]
fn a_timeout_quotes_the_unmatched_reply() {
    let address = serve(|mut stream| {
        let _ = stream.write_all(b"-NOAUTH Authentication required.\r\n");
        std::thread::sleep(std::time::Duration::from_secs(5));
    });
    let target = target(address, "{ expect: PONG }");
    let outcome = target.check_within(std::time::Duration::from_millis(300));
    let detail = outcome.detail.unwrap_or_default();
    assert!(
        detail.contains("no match of PONG; received \"-NOAUTH"),
        "{detail}"
    );
}

#[test]
fn a_binary_step_continues_right_after_the_previous_match() {
    let address = serve(|mut stream| drop(stream.write_all(b"\xff\x01\x80\x02")));
    let check = |steps| target(address, steps).check();
    assert_passed(&check(
        r"{ expect_hex: ff 01 }, { expect: '(?s-u)^\x80' }, { expect_hex: '02' }",
    ));
    let repeated = check("{ expect_hex: ff 01 }, { expect_hex: ff }");
    assert_failed(&repeated, Reason::Unexpected, r"\x80\x02");
}
