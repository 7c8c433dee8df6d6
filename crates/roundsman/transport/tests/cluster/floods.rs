//! Resource use stays bounded with more clients than the limits allow.

use base::Way;
use roundsman_transport::{
    AUTHENTICATED_MAX, FRAMES_MAX, Frame, MESSAGE_MAX, Reason, Seal, UNAUTHENTICATED_PER_IP,
};
use testkit::wait_until;

use crate::fixtures::{Client, Peer, key, ring};

fn node() -> (Peer, Peer, Seal) {
    let key = key();
    (
        Peer::open("", ring(&[&key])),
        Peer::open("", ring(&[&key])),
        Seal::new("", ring(&[&key])),
    )
}

#[test]
fn silent_clients_evict_each_other_but_not_peers() {
    let (node, friend, _) = node();
    let mut silent = Vec::new();
    for nth in 0..300_u64 {
        silent.push(Client::connect(node.address()));
        // All but the newest connections have been closed.
        let over = (nth + 1).saturating_sub(UNAUTHENTICATED_PER_IP as u64);
        wait_until("the oldest are evicted", || {
            let gone = node.dropped(Way::Stream, Reason::Crowded)
                + node.dropped(Way::Stream, Reason::Slow);
            gone >= over
        });
        if nth % 50 == 0 {
            friend.send(node.address(), Way::Stream, "through");
            wait_until("a peer's message arrives", || {
                node.inbox().len() as u64 == nth / 50 + 1
            });
        }
    }
    wait_until("the rest time out", || {
        let drops = node.drops(Way::Stream);
        drops.iter().map(|d| d.1).sum::<u64>() == 300
            && drops
                .iter()
                .all(|d| matches!(d.0, Reason::Crowded | Reason::Slow))
    });
}

#[test]
fn a_huge_length_costs_nothing_before_and_after_a_hello() {
    let (node, friend, seal) = node();
    for nth in 1..=200 {
        let mut client = Client::connect(node.address());
        let mut bytes = Vec::new();
        let len = if nth % 2 == 0 {
            bytes = client.hello(&seal, u16::try_from(nth).expect("a port"));
            u32::try_from(MESSAGE_MAX).expect("a MiB") + 1_000
        } else {
            1_000
        };
        bytes.extend(len.to_be_bytes());
        bytes.extend([1; 100]);
        client.send_last(&bytes);
        node.wait_for_drops(Way::Stream, &[Reason::Oversized], nth);
    }
    assert_eq!(node.dropped_in_all(Way::Stream), 200);
    friend.send(node.address(), Way::Stream, "through");
    node.wait_for(&["through"]);
}

#[test]
fn peers_that_stall_in_long_frames_share_a_bounded_buffer_and_are_disconnected() {
    let (node, friend, seal) = node();
    let frame = u32::try_from(MESSAGE_MAX).expect("a MiB").to_be_bytes();
    let mut hellos = 0;
    let stalled: Vec<Client> = (1..=60)
        .map(|nth| {
            let mut client = Client::connect(node.address());
            let bytes = client.hello(&seal, nth);
            client.send(&bytes);
            hellos += bytes.len() as u64;
            wait_until("the connection is authenticated", || {
                node.traffic.of(Way::Stream).bytes_in.get() == hellos
            });
            client.send(&frame);
            client
        })
        .collect();
    // 32 connections get their MiB and the others wait. Datagrams are not delayed.
    wait_until("the buffer is full", || {
        node.transport.backlog().incoming == FRAMES_MAX
    });
    friend.send(node.address(), Way::Datagram, "datagram");
    node.wait_for(&["datagram"]);
    node.wait_for_drops(Way::Stream, &[Reason::Slow], 60);
    friend.send(node.address(), Way::Stream, "stream");
    node.wait_for(&["datagram", "stream"]);
    wait_until("the buffer is free", || {
        node.transport.backlog().incoming == 0
    });
    drop(stalled);
}

#[test]
fn authenticated_connections_are_bounded() {
    let (node, _, seal) = node();
    let mut inbound = Vec::new();
    let over = 20;
    for nth in 1..=AUTHENTICATED_MAX + over {
        let mut client = Client::connect(node.address());
        let mut bytes = client.hello(&seal, u16::try_from(nth).expect("a port"));
        bytes.extend(client.frame(&seal, &Frame::Message(b"in")));
        client.send(&bytes);
        let expected = nth.min(AUTHENTICATED_MAX);
        wait_until("accepted or rejected", || {
            let out = node.dropped(Way::Stream, Reason::Crowded);
            node.inbox().len() == expected && out as usize == nth - expected
        });
        inbound.push(client);
    }
    drop(inbound);
    wait_until("connections are accepted again", || {
        let mut client = Client::connect(node.address());
        let mut bytes = client.hello(&seal, 1);
        bytes.extend(client.frame(&seal, &Frame::Message(b"in")));
        client.send_last(&bytes);
        node.inbox().len() > AUTHENTICATED_MAX
    });
}
