//! UDP checks with delivered, lost and refused datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

use model::{CheckResult, Outcome, Phase, Reason};
use net::options::Family;
use net::resolver::fake::FakeDns;

use super::Udp;
use crate::dialogue::Step;
use crate::tests::servers::{assert_failed, assert_passed, prepared, run_prepared, run_probe};
use crate::{Probe, Shared};

/// Echoes datagrams, except for the first `lost`.
fn echo(lost: usize) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    thread::spawn(move || {
        let mut room = [0; 100];
        for count in 0.. {
            let Ok((length, from)) = socket.recv_from(&mut room) else {
                return;
            };
            if count >= lost {
                let _ = socket.send_to(&room[..length], from);
            }
        }
    });
    address
}

fn converse(address: SocketAddr, steps: &[Step], timeout: Duration) -> Outcome {
    let udp = Udp {
        address: address.to_string().into(),
        dialogue: steps.into(),
        family: Family::Any,
    };
    run_probe(Probe::Udp(Box::new(udp)), timeout)
}

const LONG: Duration = Duration::from_secs(10);

#[test]
fn a_matching_reply_passes() {
    let steps = [
        Step::Bytes([0xff, 0, b'a'].into()),
        Step::Expect("a$".into()),
        Step::Send("again".into()),
        Step::Expect("^again$".into()),
    ];
    assert_passed(&converse(echo(0), &steps, LONG));
}

#[test]
fn a_lost_datagram_is_sent_again() {
    let steps = [Step::Send("ping".into()), Step::Expect("ping".into())];
    assert_passed(&converse(echo(1), &steps, Duration::from_secs(3)));
}

#[test]
fn timeout_mismatch_and_refusal_have_different_reasons() {
    let steps = [Step::Send("ping".into()), Step::Expect("pong".into())];
    let other = converse(echo(0), &steps, Duration::from_millis(600));
    assert_failed(&other, Reason::Unexpected, "\"ping\"");
    let silent = converse(echo(99), &steps, Duration::from_millis(600));
    assert_failed(&silent, Reason::Timeout(Phase::Processing), "");
    let nobody = UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let nobody = nobody.expect("a free port");
    assert_failed(&converse(nobody, &steps, LONG), Reason::Refused, "");
    let unanswered = converse(nobody, &steps[..1], LONG);
    assert_failed(&unanswered, Reason::Refused, "");
    assert_passed(&converse(echo(99), &steps[..1], LONG));
}

fn parsed(keys: &str) -> Probe {
    Probe::of(&crate::target::parse_target("t", keys, &|_| None).expect("the target is valid"))
}

#[test]
fn expect_hex_matches_bytes_and_a_mismatch_shows_them() {
    let check = |expected: &str| {
        let steps = format!("[{{ send_hex: ff 0a 80 }}, {{ expect_hex: {expected} }}]");
        let probe = parsed(&format!(
            "udp: {{ address: '{}', dialogue: {steps} }}",
            echo(0)
        ));
        run_probe(
            probe,
            if expected == "ff 0a" {
                LONG
            } else {
                Duration::from_millis(600)
            },
        )
    };
    assert_passed(&check("ff 0a"));
    assert_failed(&check("c3 bf"), Reason::Unexpected, r"\xff\n\x80");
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
        let socket = UdpSocket::bind(address).expect("a free port");
        thread::spawn(move || {
            while let Ok((_, peer)) = socket.recv_from(&mut [0; 100]) {
                let _ = socket.send_to(reply.as_bytes(), peer);
            }
        });
    }
    let check = |addresses: &[&str], seconds| {
        let dns = FakeDns::with_records(&[("game.test.", addresses)]);
        let shared = Shared {
            names: dns.names(),
            ..Shared::new()
        };
        let probe =
            parsed("udp: { address: 'game.test:7', dialogue: [{ send: ping }, { expect: pong }] }");
        let prepared = prepared(probe, &shared).expect("the target is valid");
        run_prepared(&prepared, &shared, Duration::from_secs(seconds))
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
