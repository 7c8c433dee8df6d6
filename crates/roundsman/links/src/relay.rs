//! Finds and monitors a relay: a node that has connections to both ends.
//!
//! A relay forwards only on its own connections, so a message takes at most two hops and cannot
//! loop. Each hop is authenticated like any other frame.

use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};

use base::{Duration, Time, Way};

use crate::message::Message;
use crate::peer::{Peer, Rtt};
use crate::{Output, Router};

/// Each search for a relay asks up to this many connected peers, and up to this many unconnected ones.
const CANDIDATES: usize = 4;
/// The interval between searches for a relay: [for the first [`QUICK_SEARCHES`] searches, for later ones].
const SEARCH: [Duration; 2] = [Duration::from_millis(400), Duration::from_secs(10)];
const QUICK_SEARCHES: u8 = 8;
/// The interval between pings through a relay that is in use.
const PING: Duration = Duration::from_secs(1);
/// Added to the timeout of a ping through a relay, to allow for retransmissions on either hop.
const GRACE: Duration = Duration::from_secs(1);
/// How long a relay that has timed out may still be used if there is no other route.
const STALE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Relay {
    pub(crate) via: Option<SocketAddr>,
    /// The relay that timed out last, and until when it may be used.
    pub(crate) stale: Option<(SocketAddr, Time)>,
    pub(crate) rtt: Rtt,
    pinged: Time,
    /// The relay times out unless it returns the response to a ping by this time.
    expires: Option<Time>,
    searches: u8,
    searched: Time,
    /// How many connections had been opened at the last search. See [`Router::topology`].
    topology: u64,
    /// The connected peer (index 0) and the unconnected peer (index 1) that were last asked to relay. The
    /// next search continues after them.
    cursors: [Option<SocketAddr>; 2],
}

fn carries_datagram(frame: &[u8]) -> bool {
    let Some(Message::Forward(_, inner) | Message::Forwarded(_, inner)) = Message::decode(frame)
    else {
        return false;
    };
    matches!(
        Message::decode(inner),
        Some(Message::Data(Way::Datagram, _))
    )
}

impl Router {
    /// Sends an encoded message to `to` through `via`.
    pub(crate) fn forward(&mut self, via: SocketAddr, to: SocketAddr, inner: &[u8]) {
        self.send_connected(via, Message::Forward(to, inner).encode());
    }

    /// Sends a frame to a peer, opening a connection first if necessary.
    fn send_connected(&mut self, to: SocketAddr, frame: Vec<u8>) {
        self.with_peer(to, |router, peer| {
            peer.tcp.want_for_relay(router.now);
            match peer.tcp.any() {
                Some(connection) => router.write(peer, connection, frame),
                // No connection is open yet. Drop a relayed datagram instead of queueing it, because some
                // datagrams contain a time relative to their sending, which a delay would make wrong.
                None if carries_datagram(&frame) => {}
                None => router.hold(to, crate::Held::Frame(frame)),
            }
        });
    }

    /// Sends a `Find` or `Offer` message on a working connection to `to`, or as a datagram if there is none.
    fn signal(&mut self, to: SocketAddr, message: Message<'_>) {
        let connection = self.peers.get(&to).and_then(|peer| peer.tcp.healthy());
        self.outputs.push_back(match connection {
            Some(connection) => Output::Frame(connection, message.encode()),
            None => Output::Control(to, message.encode()),
        });
    }

    /// Handles `from`'s search for a relay to `target`. This node offers to relay if it is connected to
    /// `target`. It also offers if it is `target` itself, reached at another address. If it cannot offer, it
    /// tries to connect to `target`, to be ready for the next request.
    pub(crate) fn relay_requested(&mut self, from: SocketAddr, target: SocketAddr) {
        let peer = self.peers.get(&target);
        if target == self.address || peer.is_some_and(|peer| peer.tcp.verified().is_some()) {
            self.signal(from, Message::Offer(self.address, target));
        } else if peer.is_some_and(|peer| is_candidate(peer) && peer.is_direct()) {
            self.with_peer(target, |router, peer| peer.tcp.want(router.now));
        }
    }

    pub(crate) fn relay_offered(&mut self, via: SocketAddr, target: SocketAddr) {
        self.with_peer(target, |router, peer| {
            if via != target && peer.fallback().is_none() && peer.needs_relay(router.now) {
                peer.relay.via = Some(via);
                (peer.relay.rtt, peer.relay.expires) = (Rtt::default(), None);
            }
        });
    }

    pub(crate) fn forward_requested(&mut self, from: SocketAddr, to: SocketAddr, inner: &[u8]) {
        if to == self.address {
            return self.relayed(None, from, inner);
        }
        if self.peers.contains_key(&to) {
            self.send_connected(to, Message::Forwarded(from, inner).encode());
        }
    }

    /// Handles a message that `from` sent through the relay `via`. `via` is `None` if `from` used
    /// this node as its relay without knowing that it is also the destination.
    pub(crate) fn relayed(&mut self, via: Option<SocketAddr>, from: SocketAddr, inner: &[u8]) {
        let now = self.now;
        let message = Message::decode(inner);
        match (message, via) {
            (Some(Message::Data(way, bytes)), _) => {
                self.outputs
                    .push_back(Output::Deliver(from, way, bytes.to_vec()));
            }
            (Some(Message::Ping(sent, _)), Some(via)) => {
                self.forward(via, from, &Message::Pong(sent).encode());
            }
            (Some(Message::Ping(sent, _)), None) => {
                let pong = Message::Pong(sent).encode();
                self.send_connected(from, Message::Forwarded(self.address, &pong).encode());
            }
            _ => {}
        }

        let Some(via) = via.filter(|&via| via != from && from != self.address) else {
            return;
        };
        self.with_peer(from, |router, peer| {
            if peer.fallback().is_none() {
                (peer.relay.via, peer.relay.rtt) = (Some(via), Rtt::default());
                router.verify_udp(from, peer);
            }
            if let (Some(Message::Pong(sent)), true) = (message, peer.relay.via == Some(via)) {
                peer.relay.rtt.add(now.since(sent));
                (peer.relay.expires, peer.relay.searches) = (None, 0);
            }
        });
    }

    pub(crate) fn tick_relay(&mut self, to: SocketAddr, peer: &mut Peer) {
        let now = self.now;
        let is_needed = peer.needs_relay(now);
        let is_direct = peer.is_direct() && !peer.udp.is_testing();
        let relay = &mut peer.relay;
        let has_expired = relay.expires.is_some_and(|due| now >= due);

        if has_expired {
            relay.stale = relay.via.map(|via| (via, now + STALE));
        }
        if is_direct || has_expired || peer.tcp.verified().is_some() {
            (relay.via, relay.expires) = (None, None);
        }

        if !is_needed {
            return;
        }
        let Some(via) = relay.via else {
            return self.search(to, relay);
        };

        if now.since(relay.pinged) >= PING {
            relay.pinged = now;
            // The first ping may have to wait for a connection to the relay.
            let grace = GRACE * if relay.rtt.get().is_some() { 1 } else { 3 };
            relay
                .expires
                .get_or_insert(now + grace + relay.rtt.timeout());
            self.forward(via, to, &Message::Ping(now, false).encode());
        }
    }

    fn search(&mut self, target: SocketAddr, relay: &mut Relay) {
        // A connection opened since the last search may lead to a relay, so search frequently again.
        if std::mem::replace(&mut relay.topology, self.topology) != self.topology {
            relay.searches = relay.searches.min(QUICK_SEARCHES / 2);
        }

        let interval = SEARCH[usize::from(relay.searches >= QUICK_SEARCHES)];
        if self.now.since(relay.searched) < interval {
            return;
        }

        (relay.searched, relay.searches) = (self.now, relay.searches.saturating_add(1));
        for (cursor, is_connected) in relay.cursors.iter_mut().zip([true, false]) {
            let start = cursor.unwrap_or(target);
            let after = self.peers.range((Excluded(start), Unbounded));
            let candidates: Vec<SocketAddr> = after
                .chain(self.peers.range(..=start))
                .filter(|(_, peer)| match peer.tcp.healthy() {
                    Some(_) => is_connected,
                    None => !is_connected && is_candidate(peer),
                })
                .map(|(&address, _)| address)
                .take(CANDIDATES)
                .collect();
            *cursor = candidates.last().copied();
            for candidate in candidates {
                self.signal(candidate, Message::Find(self.address, target));
            }
        }
    }
}

/// Whether a peer can be asked to relay: it is reachable by UDP.
fn is_candidate(peer: &Peer) -> bool {
    !peer.udp.has_failed && peer.udp.last_received.is_some()
}
