//! UDP and TCP between nodes: addresses, NAT, firewalls, delay, loss and bandwidth.
//!
//! Whether and when a packet arrives is decided when it is sent. The limits and timeouts are those of the
//! `transport` crate. This module does not know what a packet contains.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use base::{Duration, Rng, Time, Way};
use links::{Connection, Input};

use super::up_to;
use crate::environment::{Environment, Path};
use crate::scenario::{Access, Action};

/// How long a NAT or firewall remembers a connection or UDP flow that carries no packets.
const FLOW_TIMEOUT: Duration = Duration::from_secs(20);
const STREAM_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const STREAM_QUEUE_BYTES: usize = 4 << 20;
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
const SMALL_MTU: usize = 1_000;
const PACKET: usize = 1_400;
/// The bytes that encryption and headers add to a message.
const OVERHEAD: usize = 100;
const LAN_KBITS: u64 = 1_000_000;
/// The longest time that a single packet waits for a busy link. The packet waits only for the router's buffer
/// to drain, not for the whole of a bulk TCP transfer.
const BUFFER: Duration = Duration::from_millis(200);

/// Something that arrives at a node.
#[derive(Debug)]
pub(super) enum Packet {
    /// An input for the node's [`links::Router`]: a control datagram, or an event of a TCP connection.
    Router(Input),
    Message(SocketAddr, Way, Vec<u8>),
}

impl Packet {
    pub(super) const fn is_datagram(&self) -> bool {
        matches!(
            self,
            Self::Router(Input::Control(..)) | Self::Message(_, Way::Datagram, ..)
        )
    }
}

#[derive(Debug)]
struct Host {
    address: SocketAddr,
    moves: u8,
    /// The id of the listening process.
    listener: Option<u64>,
    /// The source port that the site's NAT uses for this host.
    mapped_port: u16,
}

#[derive(Debug)]
struct Duplex {
    /// The two ends of the connection. Each holds a node, that node's handle for the connection, and the time
    /// at which the last frame to that node arrives.
    ends: [(usize, Connection, Time); 2],
    used: Time,
}

/// A part of a network path that has limited bandwidth, so that packets queue for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pipe {
    OutOfNode(usize),
    OutOfSite(usize),
    IntoSite(usize),
}

#[derive(Debug)]
pub(super) struct Network {
    /// The packets in flight, each with its arrival time and its receiver. The cluster drains this list.
    pub(super) arrivals: Vec<(Time, usize, Packet)>,
    env: Rc<Environment>,
    rng: Rng,
    hosts: Vec<Host>,
    /// Maps a site and an address to the node that receives packets sent to the address from within the site.
    inside: BTreeMap<(usize, SocketAddr), usize>,
    /// Maps an IP address to the node that receives packets sent to the address from other sites.
    outside: BTreeMap<IpAddr, usize>,
    /// When the last datagram was sent, by (sender, receiver). NATs and firewalls use this to admit replies.
    flows: BTreeMap<(usize, usize), Time>,
    /// The arrival time and length of the latest messages on each one-way stream.
    streams: BTreeMap<(usize, usize), VecDeque<(Time, usize)>>,
    duplexes: BTreeMap<u64, Duplex>,
    dialed: u64,
    busy_until: BTreeMap<Pipe, Time>,
}

fn nat_address(node: usize) -> IpAddr {
    world::Host(node as u32).address(200).ip()
}

impl Network {
    pub(super) fn new(env: &Rc<Environment>) -> Self {
        let host = |node: usize| {
            let twin = Some(&env.nodes[node].0.address_of).filter(|it| !it.is_empty());
            let owner = twin.and_then(|name| env.node(name)).unwrap_or(node);
            Host {
                address: world::Host(owner as u32).address(0),
                moves: 0,
                listener: None,
                mapped_port: 40_000,
            }
        };

        let mut network = Self {
            arrivals: Vec::new(),
            env: Rc::clone(env),
            rng: Rng::new(env.scenario.seed ^ 0x11e7),
            hosts: (0..env.nodes.len()).map(host).collect(),
            inside: BTreeMap::new(),
            outside: BTreeMap::new(),
            flows: BTreeMap::new(),
            streams: BTreeMap::new(),
            duplexes: BTreeMap::new(),
            dialed: 0,
            busy_until: BTreeMap::new(),
        };
        network.index();
        network
    }

    fn index(&mut self) {
        (self.inside, self.outside) = Default::default();
        for (node, ((settings, site), host)) in self.env.nodes.iter().zip(&self.hosts).enumerate() {
            let alias = Some(&settings.alias_of).filter(|it| !it.is_empty());
            let alias = alias.and_then(|name| Some(self.hosts[self.env.node(name)?].address));
            for address in alias.into_iter().chain([host.address]) {
                self.inside.insert((*site, address), node);
            }
            self.outside.insert(host.address.ip(), node);
            self.outside.insert(nat_address(node), node);
        }
    }

    pub(super) fn address(&self, node: usize) -> SocketAddr {
        self.hosts[node].address
    }

    pub(super) fn node_at(&self, address: SocketAddr) -> Option<usize> {
        self.hosts.iter().position(|host| host.address == address)
    }

    /// Gives a node a fresh address, or exchanges its address with that of `other`.
    pub(super) fn relocate(&mut self, node: usize, other: Option<usize>) {
        self.hosts[node].moves += 1;
        let fresh = world::Host(node as u32).address(self.hosts[node].moves);
        let own = self.hosts[node].address;
        self.hosts[node].address = other.map_or(fresh, |other| {
            std::mem::replace(&mut self.hosts[other].address, own)
        });
        self.index();
    }

    pub(super) fn listen(&mut self, node: usize, instance: u64) {
        self.hosts[node].listener = Some(instance);
    }

    /// Resets the connections of a process that has ended, as the kernel would.
    pub(super) fn close(&mut self, now: Time, node: usize) {
        let ends = self.duplexes.values().flat_map(|it| it.ends);
        let own: Vec<Connection> = ends.filter(|end| end.0 == node).map(|end| end.1).collect();
        own.into_iter().for_each(|it| self.frame(now, it, None));
        self.hosts[node].listener = None;
        self.flush(node);
    }

    /// Drops a node's UDP flows and TCP connections silently, as a flush of a NAT's table does.
    pub(super) fn flush(&mut self, node: usize) {
        self.hosts[node].mapped_port += 1;
        self.flows.retain(|&(from, _), _| from != node);
        self.streams
            .retain(|&(from, to), _| from != node && to != node);
        self.duplexes
            .retain(|_, it| it.ends.iter().all(|end| end.0 != node));
    }

    fn site(&self, node: usize) -> usize {
        self.env.nodes[node].1
    }

    /// The source address that nodes in other sites see.
    fn public_address(&self, now: Time, node: usize) -> SocketAddr {
        match self.env.access(self.site(node), now) {
            Access::Nat => SocketAddr::new(nat_address(node), self.hosts[node].mapped_port),
            _ => self.hosts[node].address,
        }
    }

    /// The node that receives the packets which `from` sends to `address`.
    fn locate(&self, now: Time, from: usize, address: SocketAddr) -> Option<usize> {
        let inside = self.inside.get(&(self.site(from), address));
        let outside = || self.outside.get(&address.ip());
        let is_public = |node: &&usize| self.public_address(now, **node) == address;
        inside.or_else(|| outside().filter(is_public)).copied()
    }

    fn happens(&mut self, permille: u64) -> bool {
        permille > 0 && self.rng.below(1_000) < permille
    }

    /// Returns how many packets in a thousand from `from` to `to` are affected by active `action` steps.
    fn share(&self, action: Action, now: Time, (from, to): (usize, usize)) -> u64 {
        let steps = self
            .env
            .active(action, from, now)
            .filter(|it| it.applies_to(to));
        steps.map(|it| it.step.permille).sum()
    }

    /// The delay of one packet, or `None` if it is lost.
    fn hop(&mut self, now: Time, (from, to): (usize, usize)) -> Option<Duration> {
        let env = Rc::clone(&self.env);
        let source = self.site(from);
        let destination = self.site(to);
        let mut loss = self.share(Action::Lose, now, (from, to));
        let mut delay = Duration::from_micros(200 + self.rng.below(1_800));
        if let (true, Path::Open(a, b)) =
            (source != destination, env.path(source, destination, now))
        {
            let source = &env.sites[source];
            let destination = &env.sites[destination];
            loss += a.max(b) + source.loss + destination.loss;
            delay += source.delay + destination.delay;
        }
        for effect in env
            .active(Action::Delay, from, now)
            .filter(|it| it.applies_to(to))
        {
            if self.happens(effect.step.permille) {
                delay += up_to(&mut self.rng, effect.step.delay);
            }
        }
        (env.is_open(from, to, now) && !self.happens(loss)).then_some(delay)
    }

    /// Sends `legs` TCP segments back and forth, and retransmits lost ones. Returns the arrival time of the
    /// last segment, or `None` if retransmissions take longer than `timeout`.
    fn exchange(
        &mut self,
        now: Time,
        link: (usize, usize),
        legs: u32,
        timeout: Duration,
    ) -> Option<Time> {
        let mut at = now;
        let (from, to) = link;
        let rtt = (self.env.sites[self.site(from)].delay + self.env.sites[self.site(to)].delay) * 2;

        for leg in 0..legs {
            let link = if leg % 2 == 0 { (from, to) } else { (to, from) };
            let mut retransmission = rtt + Duration::from_millis(200);
            let delay = loop {
                let is_acknowledged = self.env.is_open(link.1, link.0, at);
                if let Some(delay) = self.hop(at, link).filter(|_| is_acknowledged) {
                    break delay;
                }
                at += retransmission;
                retransmission *= 2;
                if at.since(now) > timeout {
                    return None;
                }
            };
            at += delay;
        }
        Some(at)
    }

    /// Queues `len` bytes on each link of the path, and returns the resulting delay. Returns `None` if the
    /// slowest link needs longer than [`FRAME_TIMEOUT`] for them.
    fn serialize(&mut self, now: Time, (from, to): (usize, usize), len: usize) -> Option<Duration> {
        let source = self.site(from);
        let destination = self.site(to);
        let uplink = |site: usize| self.env.sites[site].kbits * u64::from(source != destination);
        let pipes = [
            (Pipe::OutOfNode(from), LAN_KBITS * u64::from(len > PACKET)),
            (Pipe::OutOfSite(source), uplink(source)),
            (Pipe::IntoSite(destination), uplink(destination)),
        ];

        let mut wait = Duration::ZERO;
        let mut is_timely = true;
        for (pipe, kbits) in pipes.into_iter().filter(|it| it.1 > 0) {
            let own = Duration::from_micros((len + OVERHEAD) as u64 * 8_000 / kbits);
            let busy_until = self.busy_until.entry(pipe).or_default();
            let backlog = busy_until.since(now);
            *busy_until = now + backlog + own.min(FRAME_TIMEOUT);
            wait = wait.max(
                own + if len > PACKET {
                    backlog
                } else {
                    backlog.min(BUFFER)
                },
            );
            is_timely &= own <= FRAME_TIMEOUT;
        }
        is_timely.then_some(wait)
    }

    fn passes_routers(&self, now: Time, (from, to): (usize, usize), len: usize) -> bool {
        let [out, into] = [from, to].map(|node| self.env.access(self.site(node), now));
        let flow = self.flows.get(&(to, from));
        let is_response = flow.is_some_and(|&sent| now.since(sent) < FLOW_TIMEOUT);
        !matches!(out, Access::NoUdp | Access::NoUdpOut)
            && !matches!(into, Access::NoUdp | Access::NoUdpIn)
            && (len <= SMALL_MTU || ![out, into].contains(&Access::SmallMtu))
            && (into.is_dialable() || is_response)
    }

    pub(super) fn datagram(
        &mut self,
        now: Time,
        (from, to): (usize, SocketAddr),
        bytes: Vec<u8>,
        is_control: bool,
    ) {
        let Some(to) = self.locate(now, from, to) else {
            return;
        };

        let link = (from, to);
        let is_local = self.site(from) == self.site(to);
        let is_new =
            self.flows.insert(link, now).is_none() && !self.flows.contains_key(&(to, from));
        if !is_local && !self.passes_routers(now, link, bytes.len()) {
            return;
        }

        let source = if is_local {
            self.address(from)
        } else {
            self.public_address(now, from)
        };
        let wait = self
            .serialize(now, link, bytes.len())
            .unwrap_or(FRAME_TIMEOUT);
        let is_doubled = self.happens(self.share(Action::Duplicate, now, link));

        for bytes in is_doubled.then(|| bytes.clone()).into_iter().chain([bytes]) {
            let packet = if is_control {
                Packet::Router(Input::Control(source, bytes))
            } else {
                Packet::Message(source, Way::Datagram, bytes)
            };
            // The first datagram to a peer needs an extra round trip, to set up the encrypted session.
            let delay = self
                .hop(now, link)
                .map(|it| it * if is_new { 3 } else { 1 });
            self.arrivals
                .extend(delay.map(|it| (now + wait + it, to, packet)));
        }
    }

    /// Opens a TCP connection. Returns the accepting node and the time at which it accepts. On failure,
    /// returns the time at which the attempt fails.
    fn connect(
        &mut self,
        now: Time,
        (from, to): (usize, SocketAddr),
        timeout: Duration,
    ) -> Result<(usize, Time), Time> {
        let is_dialable = |it: &usize| {
            self.site(*it) == self.site(from) || self.env.access(self.site(*it), now).is_dialable()
        };
        let to = self
            .locate(now, from, to)
            .filter(is_dialable)
            .ok_or(now + timeout)?;
        // Opening a connection takes five segments: three for the TCP handshake, then one greeting from each
        // side. A refusal takes two.
        let is_listening = self.hosts[to].listener.is_some();
        let at = self.exchange(now, (from, to), if is_listening { 5 } else { 2 }, timeout);
        let at = at.ok_or(now + timeout)?;
        is_listening.then_some((to, at)).ok_or(at)
    }

    pub(super) fn stream(&mut self, now: Time, from: usize, address: SocketAddr, bytes: Vec<u8>) {
        let last = |to: usize| Some((to, self.streams.get(&(from, to))?.back()?.0));
        let open = self.locate(now, from, address).and_then(last);
        let (to, at) = match open.filter(|it| now.since(it.1) < STREAM_IDLE_TIMEOUT) {
            Some((to, last)) => (
                to,
                self.exchange(now, (from, to), 1, FRAME_TIMEOUT)
                    .map(|at| at.max(last)),
            ),
            None => match self.connect(now, (from, address), STREAM_CONNECT_TIMEOUT) {
                Ok((to, at)) => (to, Some(at)),
                Err(at) => {
                    let failed = Packet::Router(Input::StreamFailed(address, bytes));
                    return self.arrivals.push((at, from, failed));
                }
            },
        };

        let queue = self.streams.entry((from, to)).or_default();
        while queue.len() > 1 && queue[0].0 <= now {
            queue.pop_front();
        }
        if queue.iter().map(|it| it.1).sum::<usize>() + bytes.len() > STREAM_QUEUE_BYTES {
            return;
        }

        let wait = self.serialize(now, (from, to), bytes.len());
        let Some((at, wait)) = at.zip(wait) else {
            self.streams.remove(&(from, to));
            return;
        };

        let at = at.max(now + wait);
        self.streams
            .entry((from, to))
            .or_default()
            .push_back((at, bytes.len()));
        let message = Packet::Message(self.address(from), Way::Stream, bytes);
        self.arrivals.push((at, to, message));
    }

    pub(super) fn dial(&mut self, now: Time, from: usize, address: SocketAddr) {
        let connected = self.connect(now, (from, address), DIAL_TIMEOUT);
        let opened = connected.and_then(|(to, accepted)| {
            let is_listening = self.hosts[to].listener.is_some();
            let opened = self
                .exchange(accepted, (to, from), 1, DIAL_TIMEOUT)
                .filter(|_| is_listening);
            Ok((to, accepted, opened.ok_or(now + DIAL_TIMEOUT)?))
        });

        let (to, accepted, opened) = match opened {
            Ok(it) => it,
            Err(at) => {
                return self
                    .arrivals
                    .push((at, from, Packet::Router(Input::DialFailed(address))));
            }
        };

        self.dialed += 1;
        let named = |peer| Connection {
            peer,
            number: self.dialed,
        };
        let ends = [
            (from, named(address), opened),
            (to, named(self.address(from)), accepted),
        ];

        for ((end, connection, at), (other, is_dialed)) in
            ends.into_iter().zip([(to, true), (from, false)])
        {
            let opened = Input::Opened {
                connection,
                instance: self.hosts[other].listener.expect("both ends run"),
                address: self.address(other),
                is_dialed,
            };
            self.arrivals.push((at, end, Packet::Router(opened)));
        }

        self.duplexes
            .insert(self.dialed, Duplex { ends, used: now });
    }

    /// Sends a frame on a two-way connection, or closes the connection if `bytes` is `None`.
    pub(super) fn frame(&mut self, now: Time, on: Connection, bytes: Option<Vec<u8>>) {
        let duplex = self.duplexes.remove(&on.number);
        let Some(mut duplex) = duplex.filter(|it| now.since(it.used) < FLOW_TIMEOUT) else {
            return;
        };

        let other = usize::from(duplex.ends[0].1 == on);
        let (to, connection, last) = duplex.ends[other];
        let link = (duplex.ends[1 - other].0, to);
        let len = bytes.as_ref().map_or(0, Vec::len);
        let first = self.exchange(now, link, 1, FRAME_TIMEOUT);
        let Some((first, wait)) = first.zip(self.serialize(now, link, len)) else {
            return;
        };
        let (first, at) = (first.max(last), (first + wait).max(last));

        // While a long frame arrives, the real transport reports progress, so that `links::Router` does not
        // consider the connection dead. Do the same every 250 ms.
        let parts = (1..).map(|nth| first + Duration::from_millis(250) * nth);
        for part in parts.take_while(|part| *part < at) {
            self.arrivals
                .push((part, to, Packet::Router(Input::Progress(connection))));
        }

        (duplex.used, duplex.ends[other].2) = (now, at);
        self.duplexes.insert(on.number, duplex);
        let input = bytes.map_or(Input::Closed(connection), |it| Input::Frame(connection, it));
        self.arrivals.push((at, to, Packet::Router(input)));
    }
}
