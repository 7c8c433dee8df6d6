//! A node behind its [`Router`], in a site that may have NAT or no UDP.
//!
//! Connections run over the world's streams, so they share its delays, losses and partitions.
//! `routed.rs` has a finer model of NAT, but neither zones nor disks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use base::{Duration, Time, Way};
use links::{Connection, Input, Output, Router};
use world::{Boot, Effect, Node};

use super::Scenario;
use crate::fleet::node::{Call, Observation, Process};

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The last byte of a packet. The last four kinds also end with a connection's number and a value.
const MESSAGE: u8 = 0;
const CONTROL: u8 = 1;
const DIAL: u8 = 2;
const ACCEPT: u8 = 3;
const FRAME: u8 = 4;
const CLOSE: u8 = 5;

#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) process: Process,
    /// `None` on a flat network.
    router: Option<Router>,
    instance: u64,
    /// The peers that no datagram reaches, and those that cannot be dialed.
    without_udp: BTreeSet<SocketAddr>,
    behind_nat: BTreeSet<SocketAddr>,
    dialed: u64,
    dials: BTreeMap<Connection, Time>,
    /// The frames sent and received on each open connection.
    open: BTreeMap<Connection, (u64, u64)>,
    effects: VecDeque<Effect<Observation>>,
}

impl Gateway {
    pub(super) fn new(process: Process, boot: &Boot, scenario: &Scenario) -> Self {
        let (nat, no_udp) = (scenario.behind_nat.as_ref(), scenario.without_udp.as_ref());
        let mine = Some(scenario.zone_of(boot.host));
        let far = scenario
            .hosts()
            .map(|it| (it.address(0), Some(scenario.zone_of(it))));
        let far = far.filter(|(_, zone)| *zone != mine);
        let blocks = |zone| zone == nat || zone == no_udp;
        let without_udp = far.clone().filter(|it| blocks(it.1) || blocks(mine));
        let mut gateway = Self {
            process,
            router: nat.or(no_udp).map(|_| Router::new(boot.address, boot.seed)),
            instance: boot.seed,
            without_udp: without_udp.map(|it| it.0).collect(),
            behind_nat: far.filter(|it| it.1 == nat).map(|it| it.0).collect(),
            dialed: boot.seed >> 1,
            dials: BTreeMap::new(),
            open: BTreeMap::new(),
            effects: VecDeque::new(),
        };
        gateway.drain(boot.now);
        gateway
    }

    fn route(&mut self, now: Time, input: Input) {
        if let Some(router) = &mut self.router {
            router.handle(now, input);
        }
    }

    fn send(&mut self, to: SocketAddr, way: Way, kind: u8, mut bytes: Vec<u8>) {
        if way == Way::Stream || !self.without_udp.contains(&to) {
            bytes.push(kind);
            self.effects.push_back(Effect::Send(to, way, bytes));
        }
    }

    fn segment(&mut self, on: Connection, kind: u8, value: u64, mut bytes: Vec<u8>) {
        bytes.extend([on.number, value].into_iter().flat_map(u64::to_le_bytes));
        self.send(on.peer, Way::Stream, kind, bytes);
    }

    fn drain(&mut self, now: Time) {
        loop {
            if let Some(output) = self.router.as_mut().and_then(Router::poll) {
                self.perform(now, output);
                continue;
            }
            match self.process.poll() {
                Some(Effect::Send(to, way, bytes)) if self.router.is_some() => {
                    self.route(now, Input::Send(to, way, bytes));
                }
                Some(Effect::Send(to, way, bytes)) => self.send(to, way, MESSAGE, bytes),
                Some(effect) => self.effects.push_back(effect),
                None => return,
            }
        }
    }

    fn perform(&mut self, now: Time, output: Output) {
        match output {
            Output::Datagram(to, bytes) => self.send(to, Way::Datagram, MESSAGE, bytes),
            Output::Control(to, bytes) => self.send(to, Way::Datagram, CONTROL, bytes),
            Output::Stream(to, bytes) if self.behind_nat.contains(&to) => {
                self.route(now, Input::StreamFailed(to, bytes));
            }
            Output::Stream(to, bytes) => self.send(to, Way::Stream, MESSAGE, bytes),
            Output::Dial { to: peer, .. } => {
                self.dialed += 1;
                let connection = Connection {
                    peer,
                    number: self.dialed,
                };
                self.dials.insert(connection, now + DIAL_TIMEOUT);
                if !self.behind_nat.contains(&peer) {
                    self.segment(connection, DIAL, self.instance, Vec::new());
                }
            }
            Output::Frame(connection, bytes) => {
                if let Some((sent, _)) = self.open.get_mut(&connection) {
                    *sent += 1;
                    let sent = *sent;
                    self.segment(connection, FRAME, sent, bytes);
                }
            }
            Output::Close(connection) => self.segment(connection, CLOSE, 0, Vec::new()),
            Output::Deliver(from, way, bytes) => self.process.received(now, from, way, bytes),
            _ => {}
        }
    }

    fn receive_segment(&mut self, now: Time, peer: SocketAddr, kind: u8, mut bytes: Vec<u8>) {
        let mut pop = || {
            let last = bytes.split_off(bytes.len() - 8);
            u64::from_le_bytes(last.try_into().expect("eight bytes"))
        };
        let (value, number) = (pop(), pop());
        let connection = Connection { peer, number };
        let is_dialed = kind == ACCEPT && self.dials.remove(&connection).is_some();
        if kind == DIAL || is_dialed {
            if !is_dialed {
                self.segment(connection, ACCEPT, self.instance, Vec::new());
            }
            self.open.insert(connection, (0, 0));
            return self.route(
                now,
                Input::Opened {
                    connection,
                    instance: value,
                    address: peer,
                    is_dialed,
                },
            );
        }
        match self.open.get_mut(&connection) {
            Some((_, received)) if kind == FRAME && *received + 1 == value => {
                *received = value;
                self.route(now, Input::Frame(connection, bytes));
            }
            // A lost frame or an unknown connection resets it.
            _ => {
                if kind != CLOSE {
                    self.segment(connection, CLOSE, 0, Vec::new());
                }
                if self.open.remove(&connection).is_some() {
                    self.route(now, Input::Closed(connection));
                }
            }
        }
    }
}

impl Node for Gateway {
    type Call = Call;
    type Observation = Observation;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, mut bytes: Vec<u8>) {
        match bytes.pop().expect("every packet has a kind") {
            MESSAGE => {
                if way == Way::Datagram {
                    self.route(
                        now,
                        Input::Heard {
                            from,
                            is_legacy: false,
                        },
                    );
                }
                self.process.received(now, from, way, bytes);
            }
            CONTROL => self.route(now, Input::Control(from, bytes)),
            kind => self.receive_segment(now, from, kind, bytes),
        }
        self.drain(now);
    }

    fn call(&mut self, now: Time, call: Call) {
        self.process.call(now, call);
        self.drain(now);
    }

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.process.persisted(now, transaction);
        self.drain(now);
    }

    fn tick(&mut self, now: Time) {
        let dials = std::mem::take(&mut self.dials).into_iter();
        let (failed, waiting): (BTreeMap<_, _>, _) = dials.partition(|(_, due)| *due <= now);
        self.dials = waiting;
        for connection in failed.into_keys() {
            self.route(now, Input::DialFailed(connection.peer));
        }
        if self
            .router
            .as_ref()
            .and_then(Router::deadline)
            .is_some_and(|due| due <= now)
        {
            self.route(now, Input::Tick);
        }
        self.process.tick(now);
        self.drain(now);
    }

    fn deadline(&self) -> Option<Time> {
        let router = self.router.as_ref().and_then(Router::deadline);
        let own = self.dials.values().copied().chain(router);
        own.chain(self.process.deadline()).min()
    }

    fn poll(&mut self) -> Option<Effect<Observation>> {
        self.effects.pop_front()
    }
}
