//! Key rotation while nodes exchange messages.

use base::Way;
use roundsman_transport::Reason;
use testkit::wait_until;

use crate::fixtures::{Peer, key, ring};

/// Datagrams and stream messages both ways, all of which must arrive.
fn exchange(alice: &Peer, bob: &Peer) {
    let before = (alice.inbox().len(), bob.inbox().len());
    for _ in 0..25 {
        for way in [Way::Datagram, Way::Stream] {
            alice.send(bob.address(), way, "a");
            bob.send(alice.address(), way, "b");
        }
    }
    wait_until("nothing is lost", || {
        alice.inbox().len() == before.0 + 50 && bob.inbox().len() == before.1 + 50
    });
}

#[test]
fn keys_are_rotated_without_losing_a_packet() {
    let (old, new) = (key(), key());
    let (alice, bob) = (Peer::open("", ring(&[&old])), Peer::open("", ring(&[&old])));
    // Make first contact beforehand, because its datagrams are sent twice.
    alice.send(bob.address(), Way::Datagram, "met");
    bob.wait_for_count(1);
    bob.send(alice.address(), Way::Datagram, "met");
    alice.wait_for_count(1);
    let drops = |peer: &Peer| [peer.drops(Way::Datagram), peer.drops(Way::Stream)];
    let before = [drops(&alice), drops(&bob)];
    exchange(&alice, &bob);
    for step in [[&*old, &*new].as_slice(), &[&new, &old], &[&new]] {
        for peer in [&alice, &bob] {
            peer.transport.rekey(ring(step)).expect("it has a key");
            exchange(&alice, &bob);
        }
    }
    assert_eq!([drops(&alice), drops(&bob)], before);
    let late = Peer::open("", ring(&[&old]));
    late.send(bob.address(), Way::Datagram, "old");
    bob.wait_for_drops(Way::Datagram, &[Reason::Key, Reason::Seal], 1);
}

#[test]
fn removing_a_key_ends_its_streams_immediately() {
    let (old, new) = (key(), key());
    let (alice, bob) = (Peer::open("", ring(&[&old])), Peer::open("", ring(&[&old])));
    alice.send(bob.address(), Way::Stream, "1");
    bob.wait_for(&["1"]);
    bob.transport.rekey(ring(&[&new])).expect("it has a key");
    alice.send(bob.address(), Way::Stream, "2");
    bob.wait_for_drops(Way::Stream, &[Reason::Key, Reason::Seal], 1);
    alice.transport.rekey(ring(&[&new])).expect("it has a key");
    wait_until("messages arrive again", || {
        alice.send(bob.address(), Way::Stream, "3");
        std::thread::sleep(std::time::Duration::from_millis(20));
        bob.texts().contains(&"3".to_owned())
    });
    assert!(!bob.texts().contains(&"2".to_owned()));
}
