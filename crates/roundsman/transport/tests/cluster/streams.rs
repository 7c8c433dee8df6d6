//! Streams from valid peers, and from clients with wrong keys or malformed frames.

use std::net::{Shutdown, TcpListener};

use base::{Rng, Way};
use roundsman_transport::{Frame, Keyring, MESSAGE_MAX, Reason, Seal};
use testkit::wait_until;

use crate::fixtures::{Client, Peer, key, pair, ring};

#[test]
fn long_messages_arrive_whole_and_in_order_on_one_connection() {
    let (alice, bob) = pair();
    for letter in ["a", "b", "c"] {
        alice.send(bob.address(), Way::Stream, &letter.repeat(MESSAGE_MAX));
        alice.send(bob.address(), Way::Stream, letter);
    }
    bob.wait_for_count(6);
    for (pair, letter) in bob.texts().chunks(2).zip(["a", "b", "c"]) {
        assert!(pair[0].len() == MESSAGE_MAX && pair[0].starts_with(letter));
        assert_eq!(pair[1], letter);
    }
    assert_eq!(alice.dropped_in_all(Way::Stream), 0);
    alice.send(bob.address(), Way::Stream, &"x".repeat(MESSAGE_MAX + 1));
    assert_eq!(alice.drops(Way::Stream), [(Reason::Oversized, 1)]);
}

#[test]
fn the_next_message_reconnects_to_a_restarted_peer() {
    let keys = ring(&[&key()]);
    let (alice, bob) = (Peer::open("", keys.clone()), Peer::open("", keys.clone()));
    let address = bob.address();
    alice.send(address, Way::Stream, "1");
    bob.wait_for(&["1"]);
    drop(bob);
    wait_until("the peer is unreachable", || {
        alice.send(address, Way::Stream, "2");
        alice.dropped(Way::Stream, Reason::Unreachable) > 0
    });
    let bob = Peer::at(&address.to_string(), "", keys);
    wait_until("messages arrive again", || {
        alice.send(address, Way::Stream, "3");
        std::thread::sleep(std::time::Duration::from_millis(10));
        bob.texts().contains(&"3".to_owned())
    });
}

#[test]
fn a_sender_that_outlives_its_transport_drops_messages() {
    let (alice, bob) = pair();
    let sender = alice.transport.sender();
    drop(alice.transport);
    sender.send(bob.address(), Way::Stream, b"hello".to_vec());
    let count = |reason| alice.traffic.of(Way::Stream).dropped(reason).get();
    wait_until("dropped", || count(Reason::Unreachable) == 1);
    assert_eq!(bob.inbox().len(), 0);
}

#[test]
fn the_queue_for_a_peer_is_bounded() {
    let alice = Peer::open("", ring(&[&key()]));
    // This listener accepts connections but never sends a greeting.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let to = silent.local_addr().expect("bound");
    for _ in 0..10 {
        alice.send(to, Way::Stream, &"x".repeat(MESSAGE_MAX));
    }
    assert_eq!(
        alice.drops(Way::Stream),
        [(Reason::Queue, 6)],
        "4 MiB may wait"
    );
    assert_eq!(alice.transport.backlog().outgoing, 4 << 20);
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let to = other.local_addr().expect("bound");
    for _ in 0..100 {
        alice.send(to, Way::Stream, "x");
    }
    // Not one has left the queue yet: the listener has to greet first.
    assert_eq!(
        alice.dropped(Way::Stream, Reason::Queue),
        6 + 36,
        "64 may wait"
    );
    alice.wait_for_drops(Way::Stream, &[Reason::Unreachable], 4 + 64);
    wait_until("nothing waits any more", || {
        alice.transport.backlog().outgoing == 0
    });
}

#[test]
fn wrong_keys_missing_keys_and_wrong_labels_are_distinguished_on_streams() {
    let ours = key();
    let node = Peer::open("prod", ring(&[&ours]));
    for (label, keyring, reason) in [
        ("test", ring(&[&ours]), Reason::Label),
        ("prod", Keyring::plain(), Reason::Key),
    ] {
        let outsider = Peer::open(label, keyring);
        outsider.send(node.address(), Way::Stream, "hello");
        node.wait_for_drops(Way::Stream, &[reason], 1);
    }
    let outsider = Peer::open("prod", ring(&[&key()]));
    outsider.send(node.address(), Way::Stream, "hello");
    node.wait_for_drops(Way::Stream, &[Reason::Key, Reason::Seal], 2);
    assert_eq!(node.inbox().len(), 0);
}

/// A node, and the seal for building frames that it accepts.
struct Fixture {
    node: Peer,
    seal: Seal,
}

impl Fixture {
    fn new() -> Self {
        let key = key();
        Self {
            node: Peer::open("prod", ring(&[&key])),
            seal: Seal::new("prod", ring(&[&key])),
        }
    }

    fn connect(&self) -> (Client, Vec<u8>) {
        let mut client = Client::connect(self.node.address());
        let mut bytes = client.hello(&self.seal, 9);
        bytes.extend(client.frame(&self.seal, &Frame::Message(b"hello")));
        (client, bytes)
    }
}

#[test]
fn a_truncated_stream_is_dropped_and_a_complete_one_is_accepted() {
    let fixture = Fixture::new();
    let (client, bytes) = fixture.connect();
    client.send_last(&bytes);
    fixture.node.wait_for(&["hello"]);
    assert_eq!(fixture.node.drops(Way::Stream), []);
    let hello = 4 + usize::from(bytes[3]);
    for len in 0..bytes.len() {
        let before = fixture.node.dropped(Way::Stream, Reason::Truncated);
        let (client, bytes) = fixture.connect();
        client.send_last(&bytes[..len]);
        // Closing after a complete hello is not an error.
        let expected = before + u64::from(len != hello);
        fixture
            .node
            .wait_for_drops(Way::Stream, &[Reason::Truncated], expected);
    }
    assert_eq!(fixture.node.texts(), ["hello"]);
}

#[test]
fn a_stream_with_any_byte_changed_is_closed_and_counted_once() {
    let fixture = Fixture::new();
    let (_, bytes) = fixture.connect();
    let total = || fixture.node.dropped_in_all(Way::Stream);
    wait_until("the first has hung up", || total() == 1);
    for at in 0..bytes.len() {
        let before = total();
        let (client, mut bytes) = fixture.connect();
        bytes[at] ^= 1 << (at % 8);
        client.send_last(&bytes);
        wait_until(&format!("byte {at}"), || total() == before + 1);
    }
    assert_eq!(fixture.node.inbox().len(), 0);
    let reasons: Vec<Reason> = fixture
        .node
        .drops(Way::Stream)
        .iter()
        .map(|d| d.0)
        .collect();
    for reason in [
        Reason::Version,
        Reason::Label,
        Reason::Key,
        Reason::Seal,
        Reason::Oversized,
    ] {
        assert!(reasons.contains(&reason), "{reason:?} in {reasons:?}");
    }
}

#[test]
fn out_of_order_and_malformed_frames_end_the_stream() {
    let fixture = Fixture::new();
    let count = |reason| fixture.node.dropped(Way::Stream, reason);
    // A message in place of the hello; a second hello; a frame left out.
    let mut client = Client::connect(fixture.node.address());
    let message = client.frame(&fixture.seal, &Frame::Message(b"hello"));
    client.send_last(&message);
    wait_until("no hello", || count(Reason::Malformed) == 1);
    let mut client = Client::connect(fixture.node.address());
    let mut bytes = client.hello(&fixture.seal, 9);
    bytes.extend(client.hello(&fixture.seal, 9));
    client.send_last(&bytes);
    wait_until("two hellos", || count(Reason::Malformed) == 2);
    let mut client = Client::connect(fixture.node.address());
    let mut bytes = client.hello(&fixture.seal, 9);
    let _left_out = client.position.step();
    bytes.extend(client.frame(&fixture.seal, &Frame::Message(b"third")));
    client.send_last(&bytes);
    wait_until("one left out", || count(Reason::Seal) == 1);
    assert_eq!(fixture.node.inbox().len(), 0);
}

#[test]
fn random_bytes_are_rejected() {
    let fixture = Fixture::new();
    let mut rng = Rng::new(3);
    for nth in 0..300 {
        let len = rng.below(400);
        let bytes: Vec<u8> = (0..len)
            .map(|_| u8::try_from(rng.below(256)).expect("a byte"))
            .collect();
        Client::connect(fixture.node.address()).send_last(&bytes);
        wait_until("counted", || {
            fixture.node.dropped_in_all(Way::Stream) == nth + 1
        });
    }
    assert_eq!(fixture.node.inbox().len(), 0);
    // A client of another protocol receives only the 17-byte greeting.
    let mut http = Client::connect(fixture.node.address());
    http.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut answer = Vec::new();
    let _ = std::io::Read::read_to_end(&mut http.stream, &mut answer);
    assert!(answer.is_empty());
    let _ = http.stream.shutdown(Shutdown::Both);
}
