//! Chooses how each message reaches a peer: by UDP, on a two-way TCP connection, or through a relay.
//!
//! A pure state machine between the node and the sockets. `udp.rs` detects failures, `tcp.rs`
//! manages connections and `relay.rs` finds relays. `docs/internals/wire.md` specifies the protocol,
//! and the simulator tests it with whole nodes. Start reading at [`Router::handle`].

mod io;
mod message;
mod peer;
mod relay;
mod tcp;
mod udp;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use base::{Duration, Time, Way};

pub use io::{Connection, Input, Link, Output, Route};
pub use message::{Echo, Message, OVERHEAD_MAX};
use peer::{Budget, Peer, RETENTION};

/// The maximum number of peers whose routes are tracked. Further peers get no TCP or relay fallback.
const PEERS_MAX: usize = 8_192;
/// No connection is dialed while this many are open or being dialed.
pub const CONNECTIONS_MAX: usize = 192;
/// Limits on the number, total size and age of the messages that wait for a route, across all peers.
const HELD_MAX: usize = 256;
const HELD_BYTES: usize = 8 << 20;
const HELD_TIMEOUT: Duration = Duration::from_secs(3);
/// The resolution of all timers. The router needs no ticks while UDP works for all peers.
const TICK: Duration = Duration::from_millis(50);

/// Chooses the route (UDP, TCP or a relay) from this node to each of its peers.
#[derive(Debug)]
pub struct Router {
    address: SocketAddr,
    instance: u64,
    now: Time,
    peers: BTreeMap<SocketAddr, Box<Peer>>,
    /// The peers that have a running timer.
    active: BTreeSet<SocketAddr>,
    tick_at: Time,
    /// Connections that are open or being dialed.
    connections: usize,
    /// The number of connections opened so far. When it changes, searches for a relay are repeated sooner.
    topology: u64,
    /// Until this time, UDP probes are not rate-limited, because UDP to some peer has recently failed.
    unbudgeted_until: Time,
    small_probes: Budget,
    large_probes: Budget,
    /// Messages that wait for a route, with their peer and expiry, oldest first.
    held: VecDeque<(SocketAddr, Time, Held)>,
    outputs: VecDeque<Output>,
}

#[derive(Debug)]
enum Held {
    /// A message sent with `Way::Stream`. It may take any route.
    Stream(Vec<u8>),
    /// A frame to or from a relay, which needs a connection.
    Frame(Vec<u8>),
}

impl Held {
    const fn len(&self) -> usize {
        let (Self::Stream(bytes) | Self::Frame(bytes)) = self;
        bytes.len()
    }
}

impl Router {
    /// Creates the router of the node with this cluster address. `instance` is a random id for this process.
    #[must_use]
    pub const fn new(address: SocketAddr, instance: u64) -> Self {
        Self {
            address,
            instance,
            now: Time::ZERO,
            peers: BTreeMap::new(),
            active: BTreeSet::new(),
            tick_at: Time::ZERO,
            connections: 0,
            topology: 0,
            unbudgeted_until: Time::ZERO,
            small_probes: Budget::one_per(Duration::from_secs(10)),
            large_probes: Budget::one_per(Duration::from_secs(1)),
            held: VecDeque::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Handles one input. Call [`Self::poll`] until it returns `None` afterwards.
    pub fn handle(&mut self, now: Time, input: Input) {
        self.now = now;
        match input {
            Input::Send(to, way, bytes) => self.send(to, way, bytes),
            Input::Heard(from) => self.with_peer(from, |_, peer| peer.udp.on_datagram(now)),
            Input::Control(source, bytes) => self.control(source, &bytes),
            Input::StreamFailed(to, bytes) => self.with_peer(to, |router, peer| {
                if peer.is_untracked {
                    return router.outputs.push_back(Output::Unreachable(to));
                }
                (peer.tcp.is_undialable, peer.used) = (true, now);
                if !router.divert(to, peer, Way::Stream, &bytes) {
                    router.hold(to, Held::Stream(bytes));
                }
            }),
            Input::Opened {
                connection,
                instance,
                address,
                is_dialed,
            } => self.with_peer(connection.peer, |router, peer| {
                router.opened(peer, connection, (address, instance), is_dialed);
            }),
            Input::DialFailed(to) => self.with_peer(to, |it, peer| it.dial_ended(peer, true)),
            Input::Frame(connection, bytes) => self.frame(connection, &bytes),
            Input::Progress(connection) => {
                self.with_peer(connection.peer, |it, peer| it.progressed(peer, connection));
            }
            Input::Closed(connection) => {
                self.with_peer(connection.peer, |it, peer| it.closed(peer, connection));
            }
            Input::Moved(address) => self.moved(address),
            Input::Tick => self.tick(),
        }
    }

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        (!self.active.is_empty() || !self.held.is_empty()).then_some(self.tick_at)
    }

    /// The link to a peer, or `None` if no route to it is known to work.
    #[must_use]
    pub fn link(&self, peer: SocketAddr) -> Option<Link> {
        let link = self.peers.get(&peer)?.link()?;
        let route = self.resolve(peer, link.route);
        Some(Link { route, ..link })
    }

    /// Replaces the dialed address of the relay in `route` with the cluster address that the relay
    /// advertises. If the relay turns out to be `peer` itself, returns `Route::Tcp`.
    fn resolve(&self, peer: SocketAddr, route: Route) -> Route {
        let Route::Relay(via) = route else {
            return route;
        };
        match self.peers.get(&via).and_then(|via| via.listener) {
            Some(listener) if listener == peer => Route::Tcp,
            listener => Route::Relay(listener.unwrap_or(via)),
        }
    }

    /// Runs `action` on a peer's entry, which is removed from the table during the call. If the
    /// table is full, the entry is temporary.
    fn with_peer(&mut self, address: SocketAddr, action: impl FnOnce(&mut Self, &mut Peer)) {
        let now = self.now;
        let known = self.peers.remove(&address);
        if known.is_none() && self.peers.len() >= PEERS_MAX && self.large_probes.take(now) {
            self.peers
                .retain(|_, peer| peer.tcp.is_pinned() || now.since(peer.used) < RETENTION);
        }
        let fits = known.is_some() || self.peers.len() < PEERS_MAX;
        let mut peer = known.unwrap_or_default();
        peer.is_untracked = !fits;

        action(self, &mut peer);
        if let Some(route) = peer.route_to_log(now) {
            let route = self.resolve(address, route);
            self.outputs.push_back(Output::Rerouted(address, route));
        }

        let is_needed = peer.needs_fallback(now) || peer.needs_relay(now);
        if peer.udp.is_testing() || peer.tcp.is_active(now) || is_needed {
            self.active.insert(address);
        } else {
            self.active.remove(&address);
        }

        // Keep a connected peer even if the table is full. The driver limits the number of connections.
        if fits || peer.tcp.is_pinned() {
            self.peers.insert(address, peer);
        }
    }

    fn send(&mut self, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.with_peer(to, |router, peer| {
            peer.used = router.now;
            let len = bytes.len();
            let is_routed = !peer.is_untracked && to != router.address;
            match way {
                Way::Datagram if peer.udp.is_avoided() && router.divert(to, peer, way, &bytes) => {
                    router.datagram_diverted(peer, len);
                }
                Way::Datagram => {
                    // If a different node (`listener`) answers at the peer's address, prefer TCP or a relay.
                    // Fall back to a datagram if neither exists. `datagram_sent` probes UDP either way, to
                    // detect when the peer itself answers at that address.
                    if peer.listener.is_none() || !router.divert(to, peer, way, &bytes) {
                        router.outputs.push_back(Output::Datagram(to, bytes));
                    }
                    if is_routed {
                        router.datagram_sent(to, peer, len);
                    }
                }
                Way::Stream => {
                    // Send a long message on a separate one-way connection, so that it does not delay the
                    // pings on the two-way connection.
                    let is_bulk =
                        len > udp::PING_MAX && peer.tcp.has_dialed() && !peer.udp.is_narrow;
                    if !is_routed || is_bulk || !router.divert(to, peer, way, &bytes) {
                        router.outputs.push_back(Output::Stream(to, bytes));
                    }
                    if is_routed {
                        router.stream_sent(to, peer, len);
                    }
                }
            }
        });
    }

    /// Sends a message on a connection or through a relay. Returns `false` if there is neither.
    fn divert(&mut self, to: SocketAddr, peer: &mut Peer, way: Way, bytes: &[u8]) -> bool {
        let data = || Message::Data(way, bytes).encode();
        // Prefer a working connection to the peer, then a relay. As a last resort, use any open connection: a
        // silent one, which may only be slow, or one that leads to another node at the peer's address.
        let is_usable = peer.needs_fallback(self.now) || peer.tcp.healthy().is_some();
        let last_resort = peer.tcp.any().filter(|_| is_usable);
        match (peer.tcp.verified(), peer.next_relay(self.now), last_resort) {
            (Some(connection), ..) | (None, None, Some(connection)) => {
                self.write(peer, connection, data());
            }
            (None, Some(via), _) => self.forward(via, to, &data()),
            (None, None, None) => return false,
        }
        true
    }

    fn hold(&mut self, to: SocketAddr, message: Held) {
        let bytes: usize = self.held.iter().map(|(.., held)| held.len()).sum();
        if self.held.len() >= HELD_MAX || bytes + message.len() > HELD_BYTES {
            return self.outputs.push_back(Output::Unreachable(to));
        }
        self.held.push_back((to, self.now + HELD_TIMEOUT, message));
    }

    fn control(&mut self, source: SocketAddr, bytes: &[u8]) {
        let now = self.now;
        match Message::decode(bytes) {
            Some(Message::Probe {
                mut from,
                echo,
                wants_connection,
            }) => {
                let ack = Message::Ack {
                    from: self.address,
                    to: from,
                    echo,
                    instance: self.instance,
                };
                if from.ip().is_unspecified() {
                    from.set_ip(source.ip());
                }
                self.outputs.push_back(Output::Control(from, ack.encode()));
                if wants_connection && from != self.address {
                    self.with_peer(from, |_, peer| peer.tcp.want(now));
                }
            }
            Some(Message::Ack {
                from,
                to,
                echo,
                instance,
            }) if to == self.address => self.with_peer(echo.to, |router, peer| {
                if router.identify(peer, echo.to, (from, instance)) {
                    peer.tcp.responder = Some((instance, echo.sent));
                }
                router.acknowledged(peer, echo);
            }),
            Some(Message::Find(from, target)) => self.relay_requested(from, target),
            Some(Message::Offer(via, target)) => self.relay_offered(via, target),
            _ => {}
        }
    }

    fn frame(&mut self, connection: Connection, bytes: &[u8]) {
        let now = self.now;
        let from = connection.peer;
        let message = Message::decode(bytes);

        self.with_peer(from, |router, peer| {
            router.progressed(peer, connection);
            match message {
                Some(Message::Ping(sent, is_needed)) => {
                    router.write(peer, connection, Message::Pong(sent).encode());
                    if is_needed {
                        peer.tcp.want(now);
                    }
                }
                Some(Message::Pong(sent)) => router.on_pong(peer, connection, sent),
                _ => {}
            }
        });

        match message {
            Some(Message::Data(way, bytes)) => {
                self.outputs
                    .push_back(Output::Deliver(from, way, bytes.to_vec()));
            }
            Some(Message::Find(_, target)) => self.relay_requested(from, target),
            Some(Message::Offer(_, target)) => self.relay_offered(from, target),
            Some(Message::Forward(to, inner)) => self.forward_requested(from, to, inner),
            Some(Message::Forwarded(origin, inner)) => self.relayed(Some(from), origin, inner),
            Some(Message::Reject) => self.outputs.push_back(Output::Rejected(from)),
            _ => {}
        }
    }

    /// Adopts a new cluster address. Closes all connections, because peers associate them with the old one.
    fn moved(&mut self, address: SocketAddr) {
        if std::mem::replace(&mut self.address, address) != address {
            for peer in self.active.clone() {
                self.with_peer(peer, |router, peer| router.close_if(peer, |_| true));
            }
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        self.tick_at = now + TICK;
        for address in std::mem::take(&mut self.active) {
            self.with_peer(address, |router, peer| {
                router.tick_udp(address, peer);
                router.tick_tcp(address, peer);
                router.tick_relay(address, peer);
            });
        }
        for (to, expires, message) in std::mem::take(&mut self.held) {
            self.with_peer(to, |router, peer| match (message, peer.tcp.any()) {
                (Held::Frame(frame), Some(connection)) => router.write(peer, connection, frame),
                (Held::Stream(bytes), _) if router.divert(to, peer, Way::Stream, &bytes) => {}
                _ if now >= expires => router.outputs.push_back(Output::Unreachable(to)),
                (message, _) => router.held.push_back((to, expires, message)),
            });
        }
    }
}

/// Whether a node that advertises the address `own` is the node expected at `address`. If the IP address in
/// `own` is unspecified (not chosen yet), only the ports are compared.
fn is_same(own: SocketAddr, address: SocketAddr) -> bool {
    let ip = own.ip().to_canonical();
    own.port() == address.port() && (ip.is_unspecified() || ip == address.ip().to_canonical())
}
