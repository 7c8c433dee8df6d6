//! Opens, monitors and closes the two-way connections to a peer.
//!
//! Either end may dial. An end that needs a connection also requests one by datagram, because it
//! may be unable to dial. Both ends send a frame at least every [`KEEPALIVE`], which keeps NAT
//! mappings alive and reveals a dead connection within about a second.

use std::net::SocketAddr;

use base::{Duration, Time};

use crate::message::Message;
use crate::peer::{Peer, Rtt};
use crate::{CONNECTIONS_MAX, Connection, Output, Router};

const KEEPALIVE: Duration = Duration::from_millis(500);
/// The interval between round-trip measurements on a busy connection.
const MEASURE: Duration = Duration::from_secs(3);
/// How overdue a frame may be before its connection counts as stale and a new one is dialed.
const GRACE: Duration = Duration::from_millis(300);
/// A connection that is silent for this long is closed.
const DEAD: Duration = Duration::from_secs(10);
/// How long a connection is kept, or dialed again, after the last sign that it is needed.
const LINGER: Duration = Duration::from_secs(10);
/// The delay after a failed dial doubles from the first value to the second.
const BACKOFF: [Duration; 2] = [Duration::from_millis(125), Duration::from_secs(2)];
/// The interval between attempts to dial a peer that is already reachable by another route.
const REDIAL: Duration = Duration::from_secs(60);
/// The interval between datagrams that ask a peer to connect to this node, when dialing it fails.
const REQUEST: Duration = Duration::from_secs(1);
/// If the old process at a cluster address responds this long after a new one appeared there, both are
/// running. The two then share the address by mistake, and the new process is not a restart of the old one.
const OVERLAP: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Tcp {
    /// The open connections to the peer, oldest first.
    open: Vec<Open>,
    pub(crate) rtt: Rtt,
    /// The last attempt to connect to the peer failed.
    pub(crate) is_undialable: bool,
    /// Until when a connection is wanted, because the peer has asked for one or a relayed message needs it.
    wanted_until: Time,
    relaying_until: Time,
    /// Whether the last connection that went silent did so soon after it opened. That suggests a path that
    /// drops large packets.
    has_stalled_early: bool,
    is_dialing: bool,
    dial_at: Time,
    request_at: Time,
    backoff: Duration,
    /// The random id of the process that responded to the last UDP probe, and when that probe was sent.
    pub(crate) responder: Option<(u64, Time)>,
}

#[derive(Debug)]
pub(crate) struct Open {
    connection: Connection,
    instance: u64,
    is_dialed: bool,
    /// Whether the node at the other end advertises a different address than the one that was dialed.
    is_alias: bool,
    is_stale: bool,
    opened: Time,
    last_received: Time,
    sent: Time,
    ping_at: Time,
}

impl Tcp {
    /// Returns the oldest working connection to a node that advertises the peer's address. Choosing the
    /// oldest ensures that a second node which later claims the same address receives no messages.
    pub(crate) fn verified(&self) -> Option<Connection> {
        let open = self.open.iter().find(|it| !it.is_stale && !it.is_alias);
        open.map(|open| open.connection)
    }

    /// The newest connection to the peer itself, even if it has gone silent.
    pub(crate) fn last_verified(&self) -> Option<Connection> {
        let open = self.open.iter().rfind(|open| !open.is_alias);
        open.map(|open| open.connection)
    }

    /// A working connection, which may lead to another node that listens at the peer's address.
    pub(crate) fn healthy(&self) -> Option<Connection> {
        let open = self.open.iter().find(|open| !open.is_stale);
        self.verified().or(open.map(|open| open.connection))
    }

    /// Whether a working connection proves that the peer can be dialed.
    pub(crate) fn has_dialed(&self) -> bool {
        !self.is_undialable
            && self
                .open
                .iter()
                .any(|open| open.is_dialed && !open.is_stale && !open.is_alias)
    }

    /// The best open connection, even one that has gone silent or leads to a different node.
    pub(crate) fn any(&self) -> Option<Connection> {
        let newest = self.open.last().map(|open| open.connection);
        self.verified().or(self.last_verified()).or(newest)
    }

    pub(crate) fn is_active(&self, now: Time) -> bool {
        !self.open.is_empty() || now < self.wanted_until
    }

    /// Whether a connection is open or being dialed, in which case the peer's state must not be evicted.
    pub(crate) fn is_pinned(&self) -> bool {
        self.is_dialing || !self.open.is_empty()
    }

    pub(crate) fn want(&mut self, now: Time) {
        self.wanted_until = now + LINGER;
    }

    pub(crate) fn want_for_relay(&mut self, now: Time) {
        self.want(now);
        self.relaying_until = now + LINGER * 6;
    }

    fn find(&mut self, connection: Connection) -> Option<&mut Open> {
        self.open.iter_mut().find(|it| it.connection == connection)
    }
}

impl Router {
    pub(crate) fn write(&mut self, peer: &mut Peer, connection: Connection, bytes: Vec<u8>) {
        if let Some(open) = peer.tcp.find(connection) {
            open.sent = self.now;
        }
        self.outputs.push_back(Output::Frame(connection, bytes));
    }

    /// Records which node responded at the address `to`. Returns whether that node is the peer.
    pub(crate) fn identify(
        &mut self,
        peer: &mut Peer,
        to: SocketAddr,
        (address, instance): (SocketAddr, u64),
    ) -> bool {
        let is_peer = instance != self.instance && crate::is_same(address, to);
        peer.listener = (!is_peer).then_some(address);
        if is_peer {
            self.close_if(peer, |open| open.is_alias);
        } else {
            peer.tcp.responder = None;
        }
        is_peer
    }

    pub(crate) fn opened(
        &mut self,
        peer: &mut Peer,
        connection: Connection,
        (address, instance): (SocketAddr, u64),
        is_dialed: bool,
    ) {
        let now = self.now;
        if is_dialed {
            self.dial_ended(peer, false);
        }

        let is_alias = is_dialed && !self.identify(peer, connection.peer, (address, instance));
        if instance == self.instance {
            peer.tcp.dial_at = now + REDIAL;
            return self.outputs.push_back(Output::Close(connection));
        }
        if connection.peer == self.address && !is_dialed {
            return self.reject(peer, connection);
        }

        // A node dials again only to replace its connection, so close any older one that the same end dialed.
        self.close_if(peer, |open| {
            open.is_dialed == is_dialed && (is_dialed || open.instance == instance)
        });

        self.connections += 1;
        peer.tcp.open.push(Open {
            connection,
            instance,
            is_dialed,
            is_alias,
            is_stale: false,
            opened: now,
            last_received: now,
            sent: now,
            ping_at: now,
        });

        self.topology += 1;
        self.retry_udp(connection.peer, peer);
    }

    pub(crate) fn dial_ended(&mut self, peer: &mut Peer, has_failed: bool) {
        let tcp = &mut peer.tcp;
        self.connections -= usize::from(std::mem::take(&mut tcp.is_dialing));
        tcp.is_undialable = has_failed && !peer.is_untracked;
        tcp.backoff = (tcp.backoff * 2).clamp(BACKOFF[0], BACKOFF[1]);
        tcp.dial_at = self.now + tcp.backoff;
    }

    pub(crate) fn closed(&mut self, peer: &mut Peer, connection: Connection) {
        self.close_if(peer, |open| open.connection == connection);
    }

    pub(crate) fn close_if(&mut self, peer: &mut Peer, condition: impl Fn(&Open) -> bool) {
        for open in peer.tcp.open.extract_if(.., |open| condition(open)) {
            self.connections -= 1;
            self.outputs.push_back(Output::Close(open.connection));
        }
    }

    /// Records that bytes arrived on `connection`, which shows that the connection is alive.
    pub(crate) fn progressed(&mut self, peer: &mut Peer, connection: Connection) {
        let now = self.now;
        let Some(open) = peer.tcp.find(connection) else {
            return;
        };
        (open.last_received, open.is_stale) = (now, false);
        if now.since(open.opened) > BACKOFF[1] {
            peer.tcp.backoff = Duration::ZERO;
        }
    }

    /// Handles a pong, and rejects one process if two live processes share the peer's address. Only a pong
    /// proves that a process is alive, because the kernel may retransmit other frames after an exit.
    pub(crate) fn on_pong(&mut self, peer: &mut Peer, connection: Connection, sent: Time) {
        peer.tcp.rtt.add(self.now.since(sent));
        let Some(open) = peer.tcp.find(connection).filter(|it| !it.is_alias) else {
            return;
        };
        let instance = open.instance;
        let opened = open.opened;
        let is_dialed = open.is_dialed;

        let overlaps = |other: u64, since: Time| {
            other != instance && since > opened && sent.since(since) > OVERLAP
        };
        let mut others = peer.tcp.open.iter().filter(|it| !it.is_alias);
        let newer = others.find(|it| !it.is_stale && overlaps(it.instance, it.opened));
        // Of two processes with one address, keep the one that this node reached by dialing it.
        let loser = match newer {
            Some(newer) if !newer.is_dialed => Some(newer.connection),
            Some(_) => Some(connection),
            None => {
                let responder = peer.tcp.responder.filter(|&(it, at)| overlaps(it, at));
                responder.filter(|_| !is_dialed).map(|_| connection)
            }
        };

        if let Some(loser) = loser {
            self.reject(peer, loser);
        }
    }

    fn reject(&mut self, peer: &mut Peer, connection: Connection) {
        self.write(peer, connection, Message::Reject.encode());
        self.outputs.push_back(Output::Duplicate(connection.peer));
        match peer.tcp.find(connection) {
            Some(_) => self.closed(peer, connection),
            None => self.outputs.push_back(Output::Close(connection)),
        }
    }

    pub(crate) fn tick_tcp(&mut self, to: SocketAddr, peer: &mut Peer) {
        let now = self.now;
        let is_needed = peer.needs_fallback(now) || now < peer.tcp.relaying_until;
        if is_needed && peer.tcp.healthy().is_some() {
            peer.tcp.want(now);
        }
        let is_wanted = is_needed || now < peer.tcp.wanted_until || peer.udp.is_likely_failing();

        // A connection with `is_alias` leads to a node that advertises another address, but its frames are
        // attributed to the peer. Close such a connection as soon as there is a route to the peer itself.
        let is_found = peer.fallback().is_some();
        self.close_if(peer, |open| {
            let is_unused = !is_wanted && open.is_dialed && now.since(open.opened) > LINGER;
            is_unused || open.is_alias && is_found || now.since(open.last_received) > DEAD
        });

        let limit = KEEPALIVE + GRACE + peer.tcp.rtt.timeout();
        for open in &mut peer.tcp.open {
            open.is_stale = now.since(open.last_received) > limit;
            if open.is_stale {
                peer.tcp.has_stalled_early = open.last_received.since(open.opened) < LINGER;
            }
            if now.since(open.sent) >= KEEPALIVE || now >= open.ping_at {
                (open.sent, open.ping_at) = (now, now + MEASURE);
                let ping = Message::Ping(now, is_needed).encode();
                self.outputs.push_back(Output::Frame(open.connection, ping));
            }
        }

        if is_wanted && !peer.is_untracked {
            self.dial(to, peer);
        }
        let is_missing = is_needed && peer.tcp.is_undialable && peer.tcp.healthy().is_none();
        if is_missing && now >= peer.tcp.request_at {
            peer.tcp.request_at = now + REQUEST;
            self.probe(to, 0, true);
        }
    }

    fn dial(&mut self, to: SocketAddr, peer: &mut Peer) {
        let is_shadowed = peer.listener.is_some() && peer.fallback().is_some();
        let now = self.now;
        let tcp = &mut peer.tcp;
        let due = match tcp.healthy() {
            None if is_shadowed => tcp.dial_at + REDIAL,
            None => tcp.dial_at,
            // A connection works, but the last dial failed. Dial again occasionally: a successful dial shows
            // that one-way TCP connections to the peer work again.
            Some(_) if tcp.is_undialable && !peer.udp.has_failed => tcp.dial_at + REDIAL,
            Some(_) => return,
        };
        if tcp.is_dialing || now < due || self.connections >= CONNECTIONS_MAX {
            return;
        }
        tcp.is_dialing = true;
        self.connections += 1;
        let is_narrow = peer.udp.is_narrow || tcp.has_stalled_early;
        self.outputs.push_back(Output::Dial { to, is_narrow });
    }
}
