//! Transports with a router, where UDP or inbound connections do not work.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use base::Way;
use roundsman_transport::{
    DATAGRAM_MAX, DuplexHello, Frame, Keyring, Position, Reason, Route, Seal,
};
use testkit::wait_until;

use crate::fixtures::{Client, Peer, key, ring};

/// An address at which datagrams are ignored and connections are closed, like a private one.
fn unreachable() -> (SocketAddr, UdpSocket) {
    loop {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        if let Ok(socket) = UdpSocket::bind(address) {
            std::thread::spawn(move || listener.incoming().for_each(drop));
            return (address, socket);
        }
    }
}

/// A node that its peers cannot reach at its cluster address.
fn hidden(address: SocketAddr, keys: &Keyring) -> Peer {
    let peer = Peer::routed("127.0.0.1:0", keys);
    peer.transport.advertise(address);
    peer
}

/// Sends datagrams, as membership does, until `holds`.
fn ping_until(what: &str, pairs: &[(&Peer, SocketAddr)], holds: impl Fn() -> bool) {
    wait_until(what, || {
        for (from, to) in pairs {
            from.send(*to, Way::Datagram, "ping");
        }
        std::thread::sleep(Duration::from_millis(20));
        holds()
    });
}

fn has_route(from: &Peer, to: SocketAddr, route: Route) -> bool {
    let link = from.traffic.link(to);
    link.is_some_and(|link| link.route == route && link.rtt.is_some())
}

/// Messages of both kinds arrive with their sender and kind.
fn assert_delivery(from: (&Peer, SocketAddr), to: (&Peer, SocketAddr)) {
    for (way, len) in [(Way::Datagram, DATAGRAM_MAX), (Way::Stream, 5_000)] {
        wait_until("the message arrives", || {
            // A stalled process may lose its route, and with it a message.
            from.0.send(to.1, way, &"x".repeat(len));
            std::thread::sleep(Duration::from_millis(20));
            let mut inbox = to.0.inbox().into_iter();
            inbox.any(|it| (it.from, it.way, it.bytes.len()) == (from.1, way, len))
        });
    }
}

#[test]
fn nodes_that_only_connect_outwards_reach_the_hub_and_each_other() {
    let keys = ring(&[&key()]);
    let hub = Peer::routed("127.0.0.1:0", &keys);
    let ((left_at, _left), (right_at, _right)) = (unreachable(), unreachable());
    let (left, right) = (hidden(left_at, &keys), hidden(right_at, &keys));
    let hub_at = hub.address();
    let to_hub = [(&left, hub_at), (&right, hub_at), (&hub, left_at)];
    let across = [(&left, right_at), (&right, left_at)];
    ping_until("all links work", &[&to_hub[..], &across].concat(), || {
        let relay = Route::Relay(hub_at);
        to_hub.iter().all(|it| has_route(it.0, it.1, Route::Tcp))
            && across.iter().all(|it| has_route(it.0, it.1, relay))
    });
    assert_delivery((&left, left_at), (&hub, hub_at));
    assert_delivery((&hub, hub_at), (&left, left_at));
    assert_delivery((&left, left_at), (&right, right_at));
    assert_eq!(left.transport.rejected_by(), None);
}

#[test]
fn a_hub_that_is_dialed_at_an_alias_has_a_direct_link_and_relays_under_its_cluster_address() {
    let keys = ring(&[&key()]);
    let addresses = [unreachable(), unreachable(), unreachable()];
    let [hub_at, left_at, right_at] = addresses.each_ref().map(|it| it.0);
    let [hub, left, right] = [hub_at, left_at, right_at].map(|at| hidden(at, &keys));
    let pairs = [
        (&left, hub.address()),
        (&right, hub.address()),
        (&left, hub_at),
        (&left, right_at),
    ];
    ping_until("both links work", &pairs, || {
        has_route(&left, hub_at, Route::Tcp) && has_route(&left, right_at, Route::Relay(hub_at))
    });
    assert_delivery((&left, left_at), (&hub, hub.address()));
    assert_delivery((&left, left_at), (&hub, hub_at));
}

#[test]
fn a_link_returns_to_udp_when_datagrams_arrive_again() {
    let keys = ring(&[&key()]);
    let (hub, (at, _socket)) = (Peer::routed("127.0.0.1:0", &keys), unreachable());
    let node = hidden(at, &keys);
    let pairs = [(&node, hub.address())];
    ping_until("TCP", &pairs, || {
        has_route(&node, hub.address(), Route::Tcp)
    });
    node.transport.advertise(node.address());
    ping_until("UDP", &pairs, || {
        has_route(&node, hub.address(), Route::Udp)
    });
}

#[test]
fn one_of_two_nodes_with_the_same_address_is_rejected() {
    let keys = ring(&[&key()]);
    let (hub, (at, _socket)) = (Peer::routed("127.0.0.1:0", &keys), unreachable());
    let (first, second) = (hidden(at, &keys), hidden(at, &keys));
    let pairs = [(&first, hub.address()), (&second, hub.address())];
    ping_until("a rejection", &pairs, || {
        let rejected_by = first
            .transport
            .rejected_by()
            .or(second.transport.rejected_by());
        rejected_by == Some(hub.address())
    });
}

#[test]
fn the_frames_of_a_listener_are_valid_only_in_their_connection_and_direction() {
    let keys = ring(&[&key()]);
    let (node, seal) = (Peer::routed("127.0.0.1:0", &keys), Seal::new("", keys));
    let (at, _socket) = unreachable();
    let mut client = Client::connect(node.address());
    let (hello, other) = (DuplexHello::fresh(at, 7), DuplexHello::fresh(at, 7));
    let bytes = client.frame(&seal, &Frame::DuplexHello(hello));
    client.send(&bytes);
    let mut prefix = [0; 4];
    client.stream.read_exact(&mut prefix).expect("a response");
    let mut response = vec![0; u32::from_be_bytes(prefix) as usize];
    client.stream.read_exact(&mut response).expect("a response");
    let opens = |hello| {
        let context = Position::returning(hello).step();
        seal.open(&context, &mut response.clone()).is_ok()
    };
    assert!(opens(&hello) && !opens(&other));
    let reflected = [&prefix[..], &response].concat();
    client.stream.write_all(&reflected).expect("it is open");
    node.wait_for_drops(Way::Stream, &[Reason::Seal], 1);
}
