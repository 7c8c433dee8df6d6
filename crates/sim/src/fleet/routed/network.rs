//! A model of UDP and TCP behind NAT and firewalls, which performs the outputs of routers.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base::{Duration, Rng, Time, Way};
use links::{Connection, Input};
use world::{Agenda, Host};

use super::scenario::{Access, Scenario};

/// How long a NAT or firewall keeps the state of a silent flow.
const FLOW_TIMEOUT: Duration = Duration::from_secs(20);
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);
const STREAM_IDLE: Duration = Duration::from_secs(10);
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const MTU: usize = 1_000;

/// Something that arrives at a host.
#[derive(Debug)]
pub(super) enum Arrival {
    Router(Input),
    /// A message for the node; the flag is set if the sender has no router.
    Message(SocketAddr, Way, Vec<u8>, bool),
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) address: SocketAddr,
    pub(super) access: Access,
    /// The id of the running process.
    pub(super) instance: Option<u64>,
    /// The source port of its NAT.
    mapped_port: u16,
}

#[derive(Debug)]
struct Wire {
    /// Each end's host, its name for the connection, and the arrival time of its last frame.
    ends: [(usize, Connection, Time); 2],
    used: Time,
}

#[derive(Debug)]
pub(super) struct Network {
    pub(super) machines: Vec<Machine>,
    /// Arrivals, with the host and the process that they are for.
    pub(super) agenda: Agenda<(usize, Option<u64>, Arrival)>,
    shadows: Vec<[usize; 3]>,
    rtt: Duration,
    loss: u64,
    rng: Rng,
    /// When one host last sent a datagram to another.
    flows: BTreeMap<(usize, usize), Time>,
    /// When the last message on a one-way stream arrives.
    streams: BTreeMap<(usize, usize), Time>,
    wires: BTreeMap<u64, Wire>,
    dialed: u64,
}

impl Network {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let machine = |(index, &access): (u32, _)| Machine {
            address: Host(index - u32::from(scenario.twin == Some(index as usize))).address(0),
            access,
            instance: None,
            mapped_port: 40_000,
        };
        Self {
            machines: (0..).zip(&scenario.hosts).map(machine).collect(),
            agenda: Agenda::default(),
            shadows: scenario.shadows.clone(),
            rtt: scenario.rtt,
            loss: scenario.loss,
            rng: Rng::new(scenario.seed ^ 0x11e7),
            flows: BTreeMap::new(),
            streams: BTreeMap::new(),
            wires: BTreeMap::new(),
            dialed: 0,
        }
    }

    /// The source address of a host's datagrams.
    fn source(&self, host: usize) -> SocketAddr {
        let machine = &self.machines[host];
        let public = Host(u32::try_from(host).expect("few hosts")).address(100);
        match machine.access {
            Access::Nat => SocketAddr::new(public.ip(), machine.mapped_port),
            _ => machine.address,
        }
    }

    fn running_at(&self, address: SocketAddr) -> Option<usize> {
        let is_there = |&host: &usize| self.source(host) == address;
        let host = (0..self.machines.len()).find(is_there)?;
        self.machines[host].instance.map(|_| host)
    }

    /// The host in the private network of `from` that listens at another host's address.
    fn shadow_at(&self, from: usize, address: SocketAddr) -> Option<usize> {
        let mut shadows = self.shadows.iter();
        let found = shadows.find(|it| it[0] == from && self.machines[it[1]].address == address);
        found.map(|it| it[2])
    }

    /// Whether two hosts share a private network with a shadowed address.
    pub(super) fn is_local(&self, a: usize, b: usize) -> bool {
        let mut pairs = self.shadows.iter().map(|it| (it[0], it[2]));
        pairs.any(|pair| pair == (a, b) || pair == (b, a))
    }

    /// The host that `from` reaches at `address` without passing a NAT.
    fn local_at(&self, from: usize, address: SocketAddr) -> Option<usize> {
        let is_there =
            |&it: &usize| self.machines[it].address == address && self.is_local(from, it);
        let host = self.shadow_at(from, address);
        host.or_else(|| (0..self.machines.len()).find(is_there))
    }

    fn listening_at(&self, from: usize, address: SocketAddr) -> Option<usize> {
        let host = self.running_at(address);
        let public = host.filter(|&host| self.machines[host].access.is_dialable());
        self.local_at(from, address).or(public)
    }

    fn arrive(&mut self, at: Time, host: usize, arrival: Arrival) {
        let instance = self.machines[host].instance;
        self.agenda.push(at, (host, instance, arrival));
    }

    /// The time that `legs` consecutive TCP segments take, with retransmissions.
    fn tcp_delay(&mut self, legs: u32) -> Duration {
        let lost = (0..legs).filter(|_| self.rng.chance(self.loss)).count();
        let retransmission = self.rtt + Duration::from_millis(200);
        self.rtt / 2 * legs + retransmission * u32::try_from(lost).expect("few legs")
    }

    /// Forgets the flows and connections of a host without notifying anyone.
    pub(super) fn flush(&mut self, host: usize) {
        self.machines[host].mapped_port += 1;
        self.flows.retain(|&(from, _), _| from != host);
        self.streams.retain(|&(from, _), _| from != host);
        self.wires
            .retain(|_, wire| wire.ends.iter().all(|end| end.0 != host));
    }

    pub(super) fn datagram(
        &mut self,
        now: Time,
        (from, to): (usize, SocketAddr),
        bytes: Vec<u8>,
        is_control: bool,
    ) {
        let local = self.local_at(from, to);
        let Some(host) = local.or(self.running_at(to)) else {
            return;
        };
        let (sender, receiver) = (self.machines[from].access, self.machines[host].access);
        let is_first = self.flows.insert((from, host), now).is_none();
        let flow = self.flows.get(&(host, from));
        let is_response = flow.is_some_and(|&sent| now.since(sent) < FLOW_TIMEOUT);
        let is_blocked = matches!(sender, Access::NoUdp | Access::NoUdpOut)
            || matches!(receiver, Access::NoUdp | Access::NoUdpIn)
            || bytes.len() > MTU && [sender, receiver].contains(&Access::SmallMtu)
            || !receiver.is_dialable() && !is_response && local.is_none();
        if is_blocked || self.rng.chance(self.loss) {
            return;
        }
        // The first contact costs a round trip to learn the receiver's session.
        let legs = if is_first && flow.is_none() { 3 } else { 1 };
        let source = local.map_or(self.source(from), |_| self.machines[from].address);
        let arrival = match is_control {
            true => Arrival::Router(Input::Control(source, bytes)),
            false => Arrival::Message(source, Way::Datagram, bytes, sender == Access::Legacy),
        };
        self.arrive(now + self.rtt / 2 * legs, host, arrival);
    }

    pub(super) fn stream(&mut self, now: Time, from: usize, to: SocketAddr, bytes: Vec<u8>) {
        let Some(host) = self.listening_at(from, to) else {
            let failed = Arrival::Router(Input::StreamFailed(to, bytes));
            return self.arrive(now + STREAM_TIMEOUT, from, failed);
        };
        let last = self.streams.get(&(from, host)).copied();
        let last = last.filter(|&last| now.since(last) < STREAM_IDLE);
        let delay = self.tcp_delay(if last.is_some() { 1 } else { 5 });
        let at = (now + delay).max(last.unwrap_or(now));
        self.streams.insert((from, host), at);
        let source = self.machines[from].address;
        self.arrive(
            at,
            host,
            Arrival::Message(source, Way::Stream, bytes, false),
        );
    }

    pub(super) fn dial(&mut self, now: Time, from: usize, to: SocketAddr) {
        let host = self.listening_at(from, to);
        let Some(host) = host.filter(|&host| self.machines[host].access != Access::Legacy) else {
            let failed = Arrival::Router(Input::DialFailed(to));
            return self.arrive(now + DIAL_TIMEOUT, from, failed);
        };
        self.dialed += 1;
        let number = self.dialed;
        let accepted = now + self.tcp_delay(5);
        let opened = accepted + self.tcp_delay(1);
        let peer = self.machines[from].address;
        let ends = [
            (from, Connection { peer: to, number }, opened),
            (host, Connection { peer, number }, accepted),
        ];
        for ((end, connection, at), other) in ends.into_iter().zip([host, from]) {
            let opened = Input::Opened {
                connection,
                instance: self.machines[other].instance.expect("both ends run"),
                address: self.machines[other].address,
                is_dialed: connection == ends[0].1,
            };
            self.arrive(at, end, Arrival::Router(opened));
        }
        self.wires.insert(number, Wire { ends, used: now });
    }

    /// Sends a frame, or closes the connection for `None`.
    pub(super) fn frame(&mut self, now: Time, on: Connection, bytes: Option<Vec<u8>>) {
        let delay = self.tcp_delay(1);
        let wire = self.wires.get_mut(&on.number);
        let Some(wire) = wire.filter(|wire| now.since(wire.used) < FLOW_TIMEOUT) else {
            return;
        };
        wire.used = now;
        let other = usize::from(wire.ends[0].1 == on);
        let end = &mut wire.ends[other];
        end.2 = end.2.max(now + delay);
        let (host, connection, at) = *end;
        let input = bytes.map_or(Input::Closed(connection), |it| Input::Frame(connection, it));
        self.arrive(at, host, Arrival::Router(input));
    }
}
