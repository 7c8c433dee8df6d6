//! Datagrams that are corrupted or come from outside the cluster.

use std::net::{SocketAddr, UdpSocket};

use base::{Rng, Way};
use roundsman_transport::{Keyring, PACKET_MAX, Reason};
use testkit::wait_until;

use crate::fixtures::{Peer, key, pair, ring};
use crate::relay::{Relay, introduce};

/// A raw socket that paces its datagrams so that the receiver keeps up.
struct RawSender<'a> {
    socket: UdpSocket,
    at: &'a Peer,
    sent: u64,
}

impl<'a> RawSender<'a> {
    fn at(at: &'a Peer) -> Self {
        Self {
            socket: UdpSocket::bind("127.0.0.1:0").expect("a port"),
            sent: at.dropped_in_all(Way::Datagram),
            at,
        }
    }

    /// Sends a datagram that must be dropped.
    fn send(&mut self, bytes: &[u8]) {
        self.socket.send_to(bytes, self.at.address()).expect("sent");
        self.sent += 1;
        if self.sent.is_multiple_of(32) {
            self.settle();
        }
    }

    fn settle(&self) {
        wait_until("every datagram is counted", || {
            self.at.dropped_in_all(Way::Datagram) == self.sent
        });
    }
}

#[test]
fn wrong_keys_missing_keys_and_wrong_labels_are_distinguished_and_dropped() {
    let ours = key();
    let node = Peer::open("prod", ring(&[&ours]));
    let send = |peer: &Peer| {
        for _ in 0..5 {
            peer.send(node.address(), Way::Datagram, "hello");
        }
    };
    send(&Peer::open("test", ring(&[&ours])));
    wait_until("label", || {
        node.drops(Way::Datagram) == [(Reason::Label, 5)]
    });
    send(&Peer::open("test", Keyring::plain()));
    wait_until("label", || {
        node.drops(Way::Datagram) == [(Reason::Label, 10)]
    });
    send(&Peer::open("prod", Keyring::plain()));
    node.wait_for_drops(Way::Datagram, &[Reason::Key], 5);
    send(&Peer::open("prod", ring(&[&key()])));
    // One key in 255 has the same hint as ours, and fails authentication instead.
    node.wait_for_drops(Way::Datagram, &[Reason::Key, Reason::Seal], 10);
    let plain = Peer::open("prod", Keyring::plain());
    let sealed = Peer::open("prod", ring(&[&ours]));
    sealed.send(plain.address(), Way::Datagram, "hello");
    wait_until("key", || plain.drops(Way::Datagram) == [(Reason::Key, 1)]);
    assert_eq!((node.inbox().len(), plain.inbox().len()), (0, 0));
}

/// Returns the nodes and a valid datagram that Bob has not received yet.
fn in_flight(keyring: &Keyring) -> (Peer, Peer, Relay, Vec<u8>) {
    let alice = Peer::open("prod", keyring.clone());
    let bob = Peer::open("prod", keyring.clone());
    let relay = introduce(&alice, &bob);
    alice.send(relay.address(), Way::Datagram, "hello");
    let (_, packet) = relay.hold();
    (alice, bob, relay, packet)
}

#[test]
fn a_truncated_or_corrupted_datagram_is_dropped_and_an_intact_one_is_accepted() {
    for keyring in [ring(&[&key()]), Keyring::plain()] {
        let (_alice, bob, relay, packet) = in_flight(&keyring);
        let mut sender = RawSender::at(&bob);
        for len in 0..packet.len() {
            sender.send(&packet[..len]);
        }
        sender.settle();
        let count = |reason| bob.dropped(Way::Datagram, reason);
        let short = if keyring.is_plain() { 14 } else { 46 };
        assert_eq!(count(Reason::Truncated), short);
        assert_eq!(count(Reason::Seal), packet.len() as u64 - short);
        let before = count(Reason::Seal);
        for bit in 0..packet.len() * 8 {
            let mut wrong = packet.clone();
            wrong[bit / 8] ^= 1 << (bit % 8);
            sender.send(&wrong);
        }
        sender.settle();
        assert_eq!(count(Reason::Version), 8);
        assert_eq!(count(Reason::Key), 8);
        assert_eq!(count(Reason::Label), 32);
        assert_eq!(count(Reason::Seal) - before, packet.len() as u64 * 8 - 48);
        let longer = [&packet[..], b"x"].concat();
        sender.send(&longer);
        sender.settle();
        assert_eq!(bob.texts(), ["met"]);
        relay.give(bob.address(), &packet);
        bob.wait_for(&["met", "hello"]);
        assert_eq!(count(Reason::Session) + count(Reason::Truncated), 1 + short);
        assert_eq!(count(Reason::Replay) + count(Reason::Malformed), 0);
    }
}

#[test]
fn oversized_and_random_datagrams_are_dropped() {
    let node = Peer::open("prod", ring(&[&key()]));
    let mut sender = RawSender::at(&node);
    let mut rng = Rng::new(7);
    let mut random = |len: usize| -> Vec<u8> {
        let byte = |_| u8::try_from(rng.below(256)).expect("a byte");
        (0..len).map(byte).collect()
    };
    for len in [PACKET_MAX + 1, 1_500, 9_000, 65_507] {
        sender.send(&random(len));
    }
    sender.settle();
    assert_eq!(node.drops(Way::Datagram), [(Reason::Oversized, 4)]);
    for nth in 0..3_000 {
        let mut bytes = random(nth % (PACKET_MAX + 1));
        if nth % 3 == 0 && !bytes.is_empty() {
            bytes[0] = 1;
        }
        sender.send(&bytes);
    }
    sender.settle();
    assert_eq!(node.inbox().len(), 0);
    assert_eq!(node.dropped(Way::Datagram, Reason::Replay), 0);
    assert!(node.dropped(Way::Datagram, Reason::Version) > 1_000);
    assert!(node.dropped(Way::Datagram, Reason::Label) > 500);
}

#[test]
fn a_newer_version_is_counted_and_does_not_affect_other_traffic() {
    let (alice, bob) = pair();
    let mut sender = RawSender::at(&bob);
    for version in 2..=255 {
        sender.send(&[version; 100]);
    }
    sender.settle();
    assert_eq!(bob.drops(Way::Datagram), [(Reason::Version, 254)]);
    alice.send(bob.address(), Way::Datagram, "hello");
    bob.wait_for(&["hello"]);
}

#[test]
fn a_datagram_that_the_kernel_refuses_is_counted() {
    let alice = Peer::open("", ring(&[&key()]));
    // An IPv4 socket cannot reach an IPv6 address.
    let to: SocketAddr = "[::1]:9".parse().expect("an address");
    alice.send(to, Way::Datagram, "hello");
    assert_eq!(alice.drops(Way::Datagram), [(Reason::Unreachable, 1)]);
}
