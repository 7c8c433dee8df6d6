//! Two nodes of one cluster.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::Ordering::Relaxed;

use base::Way;
use roundsman_transport::{DATAGRAM_MAX, Keyring, OpenError, PACKET_MAX, Reason, Transport};
use testkit::wait_until;

use crate::fixtures::{Peer, key, pair, ring, settings};

#[test]
fn two_nodes_exchange_messages_with_and_without_a_key() {
    let keys = ring(&[&key()]);
    for ring in [keys, Keyring::plain()] {
        let (alice, bob) = (Peer::open("prod", ring.clone()), Peer::open("prod", ring));
        for way in [Way::Datagram, Way::Stream] {
            for (one, other) in [(&alice, &bob), (&bob, &alice)] {
                one.send(other.address(), way, "hello");
                other.wait_for_arrival(one.address(), way, "hello");
            }
        }
        assert_eq!((alice.inbox().len(), bob.inbox().len()), (2, 2));
        for way in [Way::Datagram, Way::Stream] {
            let (out, came) = (alice.traffic.of(way), bob.traffic.of(way));
            assert_eq!(came.messages_in.get(), 1);
            assert_eq!(out.bytes_out.get(), came.bytes_in.get());
            assert!(out.bytes_out.get() > 30);
        }
    }
}

#[test]
fn the_first_datagrams_to_a_new_peer_and_after_a_restart_arrive_once() {
    let keys = ring(&[&key()]);
    let alice = Peer::open("", keys.clone());
    let bob = Peer::open("", keys.clone());
    alice.send(bob.address(), Way::Datagram, "1");
    alice.send(bob.address(), Way::Datagram, "2");
    bob.wait_for_count(2);
    let address = bob.address();
    drop(bob);
    let bob = Peer::at(&address.to_string(), "", keys);
    alice.send(address, Way::Datagram, "3");
    alice.send(address, Way::Datagram, "4");
    bob.wait_for_count(2);
    let mut texts = bob.texts();
    texts.sort();
    assert_eq!(texts, ["3", "4"]);
    // The second datagram may have been sent after the resend request for the first.
    let drops = bob.drops(Way::Datagram);
    assert!(matches!(drops[..], [(Reason::Session, 1 | 2)]), "{drops:?}");
    // Further datagrams need no resend.
    alice.send(address, Way::Datagram, "5");
    bob.send(alice.address(), Way::Datagram, "6");
    wait_until("no detour", || {
        bob.inbox().len() == 3 && alice.inbox().len() == 1
    });
    assert_eq!(bob.drops(Way::Datagram), drops);
    assert_eq!(alice.dropped_in_all(Way::Datagram), 0);
}

#[test]
fn a_node_may_send_to_itself() {
    let alice = Peer::open("", ring(&[&key()]));
    alice.send(alice.address(), Way::Datagram, "me");
    alice.wait_for(&["me"]);
    alice.send(alice.address(), Way::Stream, "again");
    alice.wait_for(&["me", "again"]);
}

#[test]
fn the_longest_datagram_fits_and_a_longer_one_is_dropped_by_the_sender() {
    let (alice, bob) = pair();
    alice.send(bob.address(), Way::Datagram, &"x".repeat(DATAGRAM_MAX));
    bob.wait_for_count(1);
    assert_eq!(bob.inbox()[0].bytes.len(), DATAGRAM_MAX);
    alice.send(bob.address(), Way::Datagram, &"x".repeat(DATAGRAM_MAX + 1));
    assert_eq!(alice.drops(Way::Datagram), [(Reason::Oversized, 1)]);
    let raw = UdpSocket::bind("127.0.0.1:0").expect("a port");
    alice.send(
        raw.local_addr().expect("bound"),
        Way::Datagram,
        &"x".repeat(DATAGRAM_MAX),
    );
    let len = raw.recv(&mut [0; 2_000]).expect("it arrives");
    assert_eq!(len, PACKET_MAX);
}

#[test]
fn a_full_queue_drops_datagrams_and_makes_streams_wait() {
    let (alice, bob) = pair();
    alice.send(bob.address(), Way::Datagram, "met");
    bob.wait_for(&["met"]);
    bob.is_full.store(true, Relaxed);
    for nth in 0..10 {
        alice.send(bob.address(), Way::Stream, &nth.to_string());
        alice.send(bob.address(), Way::Datagram, "lost");
    }
    bob.wait_for_drops(Way::Datagram, &[Reason::Queue], 10);
    assert_eq!(bob.inbox().len(), 1);
    bob.is_full.store(false, Relaxed);
    bob.wait_for(&["met", "0", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    assert_eq!(bob.drops(Way::Stream), []);
}

#[test]
fn a_node_on_a_wildcard_address_is_identified_by_its_source_address() {
    let keys = ring(&[&key()]);
    let bob = Peer::open("", keys.clone());
    for everywhere in ["0.0.0.0:0", "[::]:0"] {
        // A wildcard address requires a key, and the machine may lack IPv6.
        if everywhere.starts_with('[') && UdpSocket::bind("[::1]:0").is_err() {
            continue;
        }
        let alice = Peer::at(everywhere, "", keys.clone());
        let address = SocketAddr::from(([127, 0, 0, 1], alice.address().port()));
        for way in [Way::Datagram, Way::Stream] {
            alice.send(bob.address(), way, "out");
            bob.wait_for_arrival(address, way, "out");
            bob.send(address, way, "back");
            alice.wait_for_arrival(bob.address(), way, "back");
        }
    }
}

#[test]
fn a_non_loopback_address_requires_a_key_at_startup_and_on_rekey() {
    for open in ["0.0.0.0:0", "[::]:0", "192.0.2.1:0"] {
        let refused = Transport::open(settings(open, Keyring::plain()), Err);
        let error = refused.expect_err("it is open").to_string();
        assert!(error.contains(open) && error.contains("keygen"), "{error}");
    }
    let transport = Transport::open(settings("0.0.0.0:0", ring(&[&key()])), Err);
    let transport = transport.expect("it has a key");
    let refused = transport.rekey(Keyring::plain());
    assert!(matches!(refused, Err(OpenError::KeyRequired(_))));
}

#[test]
fn a_bind_error_names_the_address() {
    let alice = Peer::open("", ring(&[&key()]));
    let settings = settings(&alice.address().to_string(), Keyring::plain());
    let error = Transport::open(settings, Err)
        .expect_err("taken")
        .to_string();
    assert!(error.contains(&alice.address().to_string()), "{error}");
}

#[test]
fn closing_flushes_queued_stream_messages() {
    let (alice, bob) = pair();
    for _ in 0..3 {
        alice.send(bob.address(), Way::Stream, &"farewell ".repeat(50_000));
    }
    alice.transport.close(std::time::Duration::from_secs(20));
    bob.wait_for_count(3);
}
