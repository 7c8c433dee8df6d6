//! UDP checks with delivered, lost and refused datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

use health::{Outcome, Phase, Reason};
use net::options::Family;

use super::Udp;
use crate::Probe;
use crate::dialogue::Step;
use crate::tests::servers::{assert_failed, assert_passed, run_probe};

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
