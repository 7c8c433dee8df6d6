//! A relay between two nodes that can record, delay and modify datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use base::Way;

use crate::fixtures::Peer;

/// Each node addresses the relay as if it were the other node.
pub(crate) struct Relay {
    socket: UdpSocket,
    ends: [SocketAddr; 2],
}

impl Relay {
    pub(crate) fn between(one: SocketAddr, other: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let timeout = Some(Duration::from_secs(30));
        socket.set_read_timeout(timeout).expect("a timeout");
        Self {
            socket,
            ends: [one, other],
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.socket.local_addr().expect("it is bound")
    }

    /// Receives the next datagram without forwarding it.
    pub(crate) fn hold(&self) -> (SocketAddr, Vec<u8>) {
        let mut buffer = [0; 2_048];
        let (len, from) = self.socket.recv_from(&mut buffer).expect("a datagram");
        (from, buffer[..len].to_vec())
    }

    /// Forwards the next datagram and returns it.
    pub(crate) fn pass(&self) -> Vec<u8> {
        let (from, bytes) = self.hold();
        let [one, other] = self.ends;
        self.give(if from == one { other } else { one }, &bytes);
        bytes
    }

    pub(crate) fn give(&self, to: SocketAddr, bytes: &[u8]) {
        self.socket.send_to(bytes, to).expect("sent");
    }
}

/// Returns a relay through which `alice` has sent her first datagram, `met`, to `bob`.
pub(crate) fn introduce(alice: &Peer, bob: &Peer) -> Relay {
    let relay = Relay::between(alice.address(), bob.address());
    alice.send(relay.address(), Way::Datagram, "met");
    for _ in ["message", "resend request", "resent message"] {
        relay.pass();
    }
    bob.wait_for(&["met"]);
    relay
}
