//! The state that datagrams and streams share, and the sending and receiving of datagrams.
//!
//! Sending never blocks: a datagram that the kernel does not accept immediately is dropped.

use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use base::{Duration, Way};
use links::Input;
use net::clock::Clock;

use crate::Arrival;
use crate::packet::{Body, CONTEXT, CONTROL_MAX, Header, PACKET_MAX, Packet, ROUTED_FROM};
use crate::seal::Seal;
use crate::sessions::{Action, Sessions};
use crate::traffic::Traffic;
use crate::traffic::reason::Reason;

/// The minimum interval between log messages for one drop reason.
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);

/// Receives messages, and returns those for which it has no capacity.
pub(crate) type Sink = Box<dyn Fn(Arrival) -> Result<(), Arrival> + Send + Sync>;

pub(crate) struct Port {
    /// The bound address, which may be a wildcard.
    pub(crate) address: SocketAddr,
    /// The address by which other nodes know this node.
    pub(crate) advertised: ArcSwap<SocketAddr>,
    pub(crate) seal: Seal,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) sink: Sink,
    socket: UdpSocket,
    sessions: Mutex<Sessions>,
    pub(crate) clock: Clock,
    /// The second until which logging is suppressed, for datagrams and streams and per reason.
    suppressed_until: [[AtomicU64; Reason::ALL.len()]; 2],
}

impl Port {
    /// `socket` must be non-blocking.
    pub(crate) fn new(
        address: SocketAddr,
        socket: UdpSocket,
        seal: Seal,
        traffic: Arc<Traffic>,
        sink: Sink,
        has_router: bool,
    ) -> Self {
        Self {
            address,
            advertised: ArcSwap::from_pointee(address),
            seal,
            traffic,
            sink,
            socket,
            sessions: Mutex::new(Sessions::starting_at(if has_router {
                ROUTED_FROM
            } else {
                0
            })),
            clock: Clock::start(),
            suppressed_until: Default::default(),
        }
    }

    /// Counts a drop and logs it, without its content, at most once an hour per reason.
    pub(crate) fn dropped(&self, way: Way, reason: Reason, peer: SocketAddr) {
        self.traffic.of(way).dropped(reason).add(1);

        let now = self.clock.now().0 / 1_000_000 + 1;
        let suppressed_until =
            &self.suppressed_until[usize::from(way == Way::Stream)][reason.index()];
        let before = suppressed_until.load(Relaxed);
        let until = now + LOG_INTERVAL.as_secs();
        let claim = || suppressed_until.compare_exchange(before, until, Relaxed, Relaxed);
        if now < before || claim().is_err() {
            return;
        }

        let what = match way {
            Way::Datagram => "a datagram",
            Way::Stream => "a stream or stream message",
        };
        let is_expected = reason == Reason::Session;
        let cause = reason.description();
        let reason = reason.name();
        let text = format!("{what} was dropped: {cause} (logged at most once an hour)");
        if is_expected {
            tracing::debug!(event = "cluster_traffic_dropped", %peer, reason, "{text}");
        } else {
            tracing::warn!(event = "cluster_traffic_dropped", %peer, reason, "{text}");
        }
    }

    /// Sends a message as a datagram. It is dropped if it would block.
    pub(crate) fn send(&self, to: SocketAddr, bytes: Vec<u8>) {
        let mut sealed = Vec::with_capacity(PACKET_MAX);
        {
            let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
            let (header, bytes) = sessions.outgoing(to, bytes);
            self.close(header, Body::Message(bytes), &mut sealed);
        }
        if self.emit(to, &sealed) {
            self.traffic.of(Way::Datagram).messages_out.add(1);
        }
    }

    /// Sends a control datagram. An error is not a drop: the router is testing the path.
    pub(crate) fn send_control(&self, to: SocketAddr, mut bytes: Vec<u8>) {
        // Only the padding of a probe can exceed the limit.
        bytes.truncate(CONTROL_MAX);
        let mut sealed = Vec::with_capacity(PACKET_MAX);
        {
            let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
            let (header, bytes) = sessions.control(to, bytes);
            self.close(header, Body::Control(bytes), &mut sealed);
        }
        if self
            .socket
            .send_to(&sealed, self.in_socket_family(to))
            .is_ok()
        {
            let lane = self.traffic.of(Way::Datagram);
            lane.bytes_out.add(sealed.len() as u64);
        }
    }

    /// Handles a datagram, and reports it to the router through `route`.
    pub(crate) fn receive(&self, from: SocketAddr, sealed: &mut [u8], route: impl Fn(Input)) {
        let from = canonical(from);
        self.traffic
            .of(Way::Datagram)
            .bytes_in
            .add(sealed.len() as u64);
        if let Err(reason) = self.admit(from, sealed, route) {
            self.dropped(Way::Datagram, reason, from);
        }
    }

    fn admit(
        &self,
        from: SocketAddr,
        sealed: &mut [u8],
        route: impl Fn(Input),
    ) -> Result<(), Reason> {
        if sealed.len() > PACKET_MAX {
            return Err(Reason::Oversized);
        }

        let content = self.seal.open(CONTEXT, sealed)?;
        let packet = Packet::decode(content)?;
        let now = self.clock.now();
        let action = {
            let mut sessions = self.sessions.lock().expect("the lock is not poisoned");
            sessions.incoming(now, from, &packet)
        };

        match action {
            Action::Accept => match packet.body {
                Body::Message(bytes) => {
                    route(Input::Heard(from));
                    self.deliver(from, bytes.to_vec())?;
                }
                Body::Control(bytes) => route(Input::Control(from, bytes.to_vec())),
                Body::Resend(_) => {}
            },
            Action::RequestResend(header, number) => {
                let mut sealed = Vec::with_capacity(PACKET_MAX);
                self.close(header, Body::Resend(number), &mut sealed);
                self.emit(from, &sealed);
                return Err(Reason::Session);
            }
            Action::Resend(to, bytes) => self.send(to, bytes),
            Action::ResendControl(to, bytes) => self.send_control(to, bytes),
            Action::Drop(reason) => return Err(reason),
            Action::Ignore => {}
        }
        Ok(())
    }

    fn deliver(&self, from: SocketAddr, bytes: Vec<u8>) -> Result<(), Reason> {
        let way = Way::Datagram;
        let arrival = Arrival { from, way, bytes };
        (self.sink)(arrival).map_err(|_| Reason::Queue)?;
        self.traffic.of(way).messages_in.add(1);
        Ok(())
    }

    fn close(&self, header: Header, body: Body<'_>, sealed: &mut Vec<u8>) {
        let packet = Packet { header, body };
        self.seal.close(CONTEXT, sealed, |out| packet.encode(out));
    }

    /// Writes a packet to the socket, and returns whether the kernel accepted it.
    fn emit(&self, to: SocketAddr, sealed: &[u8]) -> bool {
        match self.socket.send_to(sealed, self.in_socket_family(to)) {
            Ok(_) => {
                let lane = self.traffic.of(Way::Datagram);
                lane.bytes_out.add(sealed.len() as u64);
                return true;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.dropped(Way::Datagram, Reason::Queue, to);
            }
            Err(_) => self.dropped(Way::Datagram, Reason::Unreachable, to),
        }
        false
    }

    fn in_socket_family(&self, to: SocketAddr) -> SocketAddr {
        match to.ip() {
            IpAddr::V4(ip) if self.address.is_ipv6() => {
                SocketAddr::new(ip.to_ipv6_mapped().into(), to.port())
            }
            IpAddr::V4(_) | IpAddr::V6(_) => to,
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Port({})", self.address)
    }
}
