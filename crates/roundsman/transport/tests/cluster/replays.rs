//! Recorded traffic cannot be replayed.

use base::Way;
use roundsman_transport::Reason;
use testkit::wait_until;

use crate::fixtures::{Client, Peer, key, pair, ring};
use crate::relay::{Relay, introduce};

/// Alice and Bob after their first exchange through a relay.
fn met() -> (Peer, Peer, Relay, String) {
    let key = key();
    let (alice, bob) = (Peer::open("", ring(&[&key])), Peer::open("", ring(&[&key])));
    let relay = introduce(&alice, &bob);
    (alice, bob, relay, key)
}

/// Sends `count` datagrams through the relay, and returns them.
fn record(sender: &Peer, relay: &Relay, count: usize) -> Vec<Vec<u8>> {
    let one = |nth: usize| {
        sender.send(relay.address(), Way::Datagram, &nth.to_string());
        relay.pass()
    };
    (0..count).map(one).collect()
}

#[test]
fn a_replayed_datagram_is_dropped_regardless_of_its_source() {
    let (alice, bob, relay, _) = met();
    let recorded = record(&alice, &relay, 50);
    bob.wait_for_count(51);
    let elsewhere = Relay::between(alice.address(), bob.address());
    for bytes in &recorded {
        relay.give(bob.address(), bytes);
        elsewhere.give(bob.address(), bytes);
    }
    bob.wait_for_drops(Way::Datagram, &[Reason::Replay], 100);
    assert_eq!(bob.inbox().len(), 51);
    assert_eq!(
        bob.drops(Way::Datagram),
        [(Reason::Session, 1), (Reason::Replay, 100)]
    );
}

#[test]
fn a_recording_is_rejected_after_a_restart_and_by_other_nodes() {
    let (alice, bob, relay, key) = met();
    let recorded = record(&alice, &relay, 20);
    bob.wait_for_count(21);
    let address = bob.address();
    drop(bob);
    let bob = Peer::at(&address.to_string(), "", ring(&[&key]));
    let carol = Peer::open("", ring(&[&key]));
    for node in [&bob, &carol] {
        for bytes in &recorded {
            relay.give(node.address(), bytes);
        }
        node.wait_for_drops(Way::Datagram, &[Reason::Session], 20);
        assert_eq!(node.inbox().len(), 0);
    }
    // Alice's new messages arrive even though all these resend requests are lost.
    for _ in 0..40 {
        relay.hold();
    }
    alice.send(relay.address(), Way::Datagram, "now");
    for _ in ["message", "resend request", "resent message"] {
        relay.pass();
    }
    bob.wait_for(&["now"]);
}

#[test]
fn a_delayed_datagram_is_accepted_once_unless_it_is_outside_the_window() {
    let (alice, bob, relay, _) = met();
    alice.send(relay.address(), Way::Datagram, "soon");
    let (_, soon) = relay.hold();
    alice.send(relay.address(), Way::Datagram, "late");
    let (_, late) = relay.hold();
    for nth in 0..500 {
        alice.send(relay.address(), Way::Datagram, "x");
        relay.pass();
        bob.wait_for_count(2 + nth);
    }
    relay.give(bob.address(), &soon);
    wait_until("it counts", || bob.texts().contains(&"soon".to_owned()));
    for nth in 0..600 {
        alice.send(relay.address(), Way::Datagram, "x");
        relay.pass();
        bob.wait_for_count(503 + nth);
    }
    relay.give(bob.address(), &late);
    bob.wait_for_drops(Way::Datagram, &[Reason::Replay], 1);
    assert!(!bob.texts().contains(&"late".to_owned()));
}

#[test]
fn a_recorded_stream_opens_on_no_other_connection() {
    use std::io::{Read, Write};
    let (alice, bob) = pair();
    let between = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    alice.send(between.local_addr().expect("bound"), Way::Stream, "hello");
    // Relay Bob's greeting to Alice and her frames to him, and record the frames.
    let (mut to_alice, _) = between.accept().expect("Alice connects");
    let mut to_bob = std::net::TcpStream::connect(bob.address()).expect("he listens");
    let mut greeting = [0; 17];
    to_bob.read_exact(&mut greeting).expect("a greeting");
    to_alice.write_all(&greeting).expect("she listens");
    let mut recorded = Vec::new();
    while bob.inbox().is_empty() {
        let mut buffer = [0; 2_000];
        let len = to_alice.read(&mut buffer).expect("Alice sends");
        recorded.extend_from_slice(&buffer[..len]);
        to_bob.write_all(&buffer[..len]).expect("he listens");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert_eq!(bob.inbox()[0].from, alice.address());
    // The same frame again on the same connection, and everything again on others.
    let hello = 4 + usize::from(recorded[3]);
    to_bob.write_all(&recorded[hello..]).expect("he listens");
    bob.wait_for_drops(Way::Stream, &[Reason::Seal], 1);
    for nth in 1..=10 {
        Client::connect(bob.address()).send_last(&recorded);
        bob.wait_for_drops(Way::Stream, &[Reason::Seal], 1 + nth);
    }
    assert_eq!(bob.texts(), ["hello"]);
}
