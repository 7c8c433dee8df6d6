//! UDP checks with delivered, lost and refused datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use model::{CheckResult, Outcome, Phase, Reason};
use testkit::fixtures::serve_udp;

use crate::tests::servers::{Target, assert_failed, assert_passed, parsed, run_resolving};

/// Echoes datagrams, except for the first `lost`.
fn echo(lost: usize) -> SocketAddr {
    let mut count = 0;
    serve_udp("127.0.0.1:0", move |datagram| {
        count += 1;
        (count > lost).then(|| datagram.to_vec())
    })
}

fn converse(address: SocketAddr, steps: &str, timeout: Duration) -> Outcome {
    let keys = format!("udp: {{ address: '{address}', dialogue: [{steps}] }}");
    Target::new(&keys).check_within(timeout)
}

const SHORT: Duration = Duration::from_millis(600);
const LONG: Duration = Duration::from_secs(10);

#[test]
fn a_matching_reply_passes() {
    let steps = "{ send_hex: ff 00 61 }, { expect: a$ }, { send: again }, { expect: ^again$ }";
    assert_passed(&converse(echo(0), steps, LONG));
}

#[test]
fn a_lost_datagram_is_sent_again() {
    let steps = "{ send: ping }, { expect: ping }";
    assert_passed(&converse(echo(1), steps, Duration::from_secs(3)));
}

#[test]
fn timeout_mismatch_and_refusal_have_different_reasons() {
    let steps = "{ send: ping }, { expect: pong }";
    let other = converse(echo(0), steps, SHORT);
    assert_failed(&other, Reason::Unexpected, "\"ping\"");
    let silent = converse(echo(99), steps, SHORT);
    assert_failed(&silent, Reason::Timeout(Phase::Processing), "");
    let nobody = UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let nobody = nobody.expect("a free port");
    assert_failed(&converse(nobody, steps, LONG), Reason::Refused, "");
    let unanswered = converse(nobody, "{ send: ping }", LONG);
    assert_failed(&unanswered, Reason::Refused, "");
    assert_passed(&converse(echo(99), "{ send: ping }", LONG));
}

#[test]
fn expect_hex_matches_bytes_and_a_mismatch_shows_them() {
    let steps = |expected: &str| format!("{{ send_hex: ff 0a 80 }}, {{ expect_hex: {expected} }}");
    assert_passed(&converse(echo(0), &steps("ff 0a"), LONG));
    let mismatch = converse(echo(0), &steps("c3 bf"), SHORT);
    assert_failed(&mismatch, Reason::Unexpected, r"\xff\n\x80");
}

#[test]
fn the_next_address_is_tried_unless_one_has_responded() {
    // The namespace keeps the same port free at every address.
    if !testkit::enter_network() {
        return;
    }
    let _silent = UdpSocket::bind("127.0.0.3:7").expect("a free port");
    for (address, reply) in [
        ("127.0.0.4:7", "pong"),
        ("[::1]:7", "pong"),
        ("127.0.0.5:7", "busy"),
    ] {
        serve_udp(address, move |_| Some(reply.into()));
    }
    let check = |addresses: &[&str], seconds| {
        let probe =
            parsed("udp: { address: 'game.test:7', dialogue: [{ send: ping }, { expect: pong }] }");
        run_resolving(probe, "game.test.", addresses, Duration::from_secs(seconds))
    };
    for (addresses, seconds, note) in [
        (["127.0.0.2", "127.0.0.4"], 10, "refused: 127.0.0.2:7"),
        (["127.0.0.2", "::1"], 10, "refused: 127.0.0.2:7"),
        (["127.0.0.3", "127.0.0.4"], 3, "no response from 127.0.0.3"),
    ] {
        let outcome = check(&addresses, seconds);
        assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
        assert_eq!(outcome.address, addresses[1].parse().ok());
        assert_eq!(outcome.detail.as_deref(), Some(note));
    }
    assert_failed(
        &check(&["127.0.0.5", "127.0.0.4"], 2),
        Reason::Unexpected,
        "busy",
    );
    assert_failed(
        &check(&["127.0.0.2", "127.0.0.6"], 10),
        Reason::Refused,
        "127.0.0.6",
    );
}
