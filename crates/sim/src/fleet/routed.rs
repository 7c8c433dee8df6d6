//! Whole nodes that send through a [`links::Router`], on networks with NAT and blocked UDP.
//!
//! Until the last seconds of a run, only the nodes' own traffic flows, so the routers must detect
//! failures from that alone. Then every pair exchanges test messages of each size. Start reading
//! at [`run`].

mod invariants;
mod network;
mod scenario;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, Rng, Time, Way};
use health::{Definition, Finding, Notice};
use links::{Input, Message, Output, Route, Router};
use world::{Boot, EPOCH_MS, Effect, Host, Node};

use super::node::{Call, Observation, Process, Setup, host_of};
pub use invariants::{Invariant, Violation};
use network::{Arrival, Network};
pub use scenario::{Access, Change, Scenario};

/// The prefix of a test message, which is followed by its kind and the second it was sent in.
const MARK: &[u8] = b"test message";
/// The kinds of test messages: how they are sent, and their length.
const KINDS: [(Way, usize); 3] = [
    (Way::Datagram, 40),
    (Way::Datagram, 1_300),
    (Way::Stream, 5_000),
];
/// Test messages are sent in this many final seconds.
const TESTED: u64 = 14;

/// A bug that is injected between a router and the network, to prove that an invariant detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeDefect {
    /// A connection that has died is never replaced.
    NoRedial,
    /// No node offers to relay.
    NoRelay,
    /// Probes are not padded.
    NoPadding,
    /// Probes fail for good after the first fallback.
    NoRecovery,
    /// Every datagram is accompanied by a probe.
    AlwaysProbe,
    /// Frames are sent twice.
    DoubleFrames,
    /// A node ignores its rejection.
    NoRejection,
    /// Every fallback is logged twice.
    LogTwice,
}

#[derive(Debug)]
struct Running {
    process: Process,
    router: Router,
    started: Time,
}

#[derive(Debug)]
struct Run<'a> {
    scenario: &'a Scenario,
    defect: Option<EdgeDefect>,
    now: Time,
    rng: Rng,
    network: Network,
    nodes: Vec<Option<Running>>,
    violations: Vec<Violation>,
    /// How often each test message arrived, by sender, receiver, kind and second.
    arrived: BTreeMap<(SocketAddr, usize, u8, u8), u32>,
    /// The logged routes, by host and peer.
    logged: BTreeMap<(usize, SocketAddr), Vec<Route>>,
    rejected: Vec<usize>,
    controls: u64,
    dials: u64,
}

/// Runs a scenario.
///
/// # Errors
/// The invariants that were violated.
pub fn run(scenario: &Scenario, defect: Option<EdgeDefect>) -> Result<(), Vec<Violation>> {
    let hosts = scenario.hosts.len();
    let mut run = Run {
        scenario,
        defect,
        now: Time(1),
        rng: Rng::new(scenario.seed),
        network: Network::new(scenario),
        nodes: (0..hosts).map(|_| None).collect(),
        violations: Vec::new(),
        arrived: BTreeMap::new(),
        logged: BTreeMap::new(),
        rejected: Vec::new(),
        controls: 0,
        dials: 0,
    };
    for host in (0..hosts).filter(|&host| scenario.twin != Some(host)) {
        run.change(Change::Start(host));
    }
    for second in 1..=scenario.seconds {
        run.advance(Time::ZERO + Duration::from_secs(second));
        for (_, change) in scenario.changes.iter().filter(|it| it.0 == second) {
            run.change(*change);
        }
        if let Some(nth) = (second + TESTED).checked_sub(scenario.seconds) {
            run.send_test_messages(u8::try_from(nth).expect("a few seconds"));
        }
    }
    let violations = [run.violations.clone(), run.check_end()].concat();
    violations.is_empty().then_some(()).ok_or(violations)
}

fn targets() -> Vec<Arc<Definition>> {
    let target = |index| {
        Arc::new(crate::target::definition(
            &format!("t{index}"),
            2_000,
            1_000,
        ))
    };
    (0..12).map(target).collect()
}

impl Run<'_> {
    fn running(&self) -> impl Iterator<Item = (usize, &Running)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(host, node)| Some((host, node.as_ref()?)))
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Access(host, access) => self.network.machines[host].access = access,
            Change::Flush(host) => self.network.flush(host),
            Change::Stop(host) => {
                self.network.flush(host);
                (self.nodes[host], self.network.machines[host].instance) = (None, None);
            }
            Change::Start(host) => self.start(host),
        }
    }

    fn start(&mut self, host: usize) {
        let machine = &self.network.machines[host];
        // A process whose seed is a multiple of 3 uses the oldest wire version.
        let seed = self.rng.word() / 6 * 3 + u64::from(machine.access != Access::Legacy);
        let address = machine.address;
        let boot = Boot {
            host: Host(u32::try_from(host).expect("few hosts")),
            life: 0,
            now: self.now,
            wall_ms: EPOCH_MS,
            skew_ms: 0,
            drift: 0,
            address,
            seed,
            disk: Vec::new(),
        };
        let setup = Setup {
            contacts: 1 + u32::from(self.scenario.hosts[1] == Access::Open),
            first: 0,
            file: targets(),
            defect: None,
            skew_ms: 0,
            keeps_time: false,
            is_alone: false,
        };
        self.network.machines[host].instance = Some(seed);
        self.logged.retain(|&(logger, _), _| logger != host);
        self.nodes[host] = Some(Running {
            process: Process::new(&boot, &setup),
            router: Router::new(address, seed),
            started: self.now,
        });
    }

    /// Handles all arrivals and deadlines up to `end`.
    fn advance(&mut self, end: Time) {
        loop {
            let deadlines = self.running().flat_map(|(host, node)| {
                let due = [node.process.deadline(), node.router.deadline()];
                due.into_iter().flatten().map(move |due| (due, host))
            });
            let (due, host) = deadlines.min().expect("a node is running");
            if let Some((at, (host, instance, arrival))) = self.network.agenda.pop_due(due.min(end))
            {
                self.now = self.now.max(at);
                if instance == self.network.machines[host].instance {
                    self.arrive(host, arrival);
                }
            } else if due > end {
                self.now = end;
                return;
            } else {
                self.now = self.now.max(due);
                self.tick(host);
            }
        }
    }

    fn tick(&mut self, host: usize) {
        let node = self.nodes[host].as_mut().expect("it has a deadline");
        if node.router.deadline().is_some_and(|due| due <= self.now) {
            node.router.handle(self.now, Input::Tick);
        }
        node.process.tick(self.now);
        self.drain(host);
    }

    fn arrive(&mut self, host: usize, arrival: Arrival) {
        match arrival {
            Arrival::Router(input) => self.route(host, input),
            Arrival::Message(from, way, bytes, is_legacy) => {
                if way == Way::Datagram {
                    self.route(host, Input::Heard { from, is_legacy });
                }
                self.deliver(host, from, way, bytes);
            }
        }
        self.drain(host);
    }

    fn route(&mut self, host: usize, input: Input) {
        let is_legacy = self.network.machines[host].access == Access::Legacy;
        match (input, &mut self.nodes[host]) {
            (input, Some(node)) if !is_legacy => node.router.handle(self.now, input),
            (Input::Send(to, Way::Stream, bytes), _) => {
                self.perform(host, Output::Stream(to, bytes))
            }
            (Input::Send(to, _, bytes), _) => self.perform(host, Output::Datagram(to, bytes)),
            _ => {}
        }
    }

    fn deliver(&mut self, host: usize, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        if let Some(&[kind, second, ..]) = bytes.strip_prefix(MARK) {
            *self.arrived.entry((from, host, kind, second)).or_default() += 1;
        } else if let Some(node) = &mut self.nodes[host] {
            node.process.received(self.now, from, way, bytes);
        }
    }

    fn send_test_messages(&mut self, second: u8) {
        let hosts: Vec<usize> = self.running().map(|(host, _)| host).collect();
        for &from in &hosts {
            for &to in hosts.iter().filter(|&&to| to != from) {
                for (kind, (way, len)) in (0..).zip(KINDS) {
                    let mut bytes = [MARK, &[kind, second]].concat();
                    bytes.resize(len, 0);
                    let address = self.network.machines[to].address;
                    self.route(from, Input::Send(address, way, bytes));
                }
            }
            self.drain(from);
        }
    }

    /// Performs the outputs of a host's node and router until none is left.
    fn drain(&mut self, host: usize) {
        while let Some(node) = &mut self.nodes[host] {
            if let Some(output) = node.router.poll() {
                self.inject(host, output);
                continue;
            }
            match node.process.poll() {
                Some(Effect::Send(to, way, bytes)) => self.route(host, Input::Send(to, way, bytes)),
                Some(Effect::Persist(batch, _)) => node.process.persisted(self.now, batch),
                Some(Effect::Report(Observation::Probe { slot, ticket, .. })) => {
                    let probed = Call::Probed {
                        life: 0,
                        slot,
                        ticket,
                        after: Duration::ZERO,
                        finding: Finding::Passed,
                    };
                    node.process.call(self.now, probed);
                }
                Some(Effect::Report(Observation::Notice(Notice::Member {
                    member,
                    state: "dead",
                    ..
                }))) => self.check_death(host, host_of(&member, 0)),
                Some(Effect::Report(_)) => {}
                None => return,
            }
        }
    }

    /// Performs an output as the defect alters it.
    fn inject(&mut self, host: usize, output: Output) {
        let (Some(defect), has_fallen_back) = (self.defect, !self.logged.is_empty()) else {
            return self.perform(host, output);
        };
        match (defect, &output) {
            (EdgeDefect::NoRedial, Output::Dial { .. })
            | (EdgeDefect::NoRecovery, Output::Control(..))
                if has_fallen_back => {}
            (EdgeDefect::NoRejection, Output::Rejected(_)) => {}
            (EdgeDefect::NoRelay, Output::Frame(_, bytes))
                if matches!(Message::decode(bytes), Some(Message::Offer(..))) => {}
            (EdgeDefect::NoPadding, Output::Control(to, bytes)) => {
                let short = bytes[..bytes.len().min(100)].to_vec();
                self.perform(host, Output::Control(*to, short));
            }
            (EdgeDefect::AlwaysProbe, Output::Datagram(to, _)) => {
                self.perform(host, Output::Control(*to, Vec::new()));
                self.perform(host, output);
            }
            (EdgeDefect::DoubleFrames, Output::Frame(..))
            | (EdgeDefect::LogTwice, Output::Rerouted(..)) => {
                self.perform(host, output.clone());
                self.perform(host, output);
            }
            _ => self.perform(host, output),
        }
    }

    fn perform(&mut self, host: usize, output: Output) {
        let (now, network) = (self.now, &mut self.network);
        match output {
            Output::Datagram(to, bytes) => network.datagram(now, (host, to), bytes, false),
            Output::Control(to, bytes) => {
                self.controls += 1;
                network.datagram(now, (host, to), bytes, true);
            }
            Output::Stream(to, bytes) => network.stream(now, host, to, bytes),
            Output::Dial { to, .. } => {
                // On a long link, the first probe times out because it costs two round trips.
                let is_start = now.0 < 5_000_000 && self.scenario.rtt.as_millis() >= 250;
                self.dials += u64::from(!is_start);
                network.dial(now, host, to);
            }
            Output::Frame(connection, bytes) => network.frame(now, connection, Some(bytes)),
            Output::Close(connection) => network.frame(now, connection, None),
            Output::Deliver(from, way, bytes) => self.deliver(host, from, way, bytes),
            Output::Rerouted(peer, route) => {
                self.logged.entry((host, peer)).or_default().push(route)
            }
            Output::Rejected(_) => {
                self.rejected.push(host);
                self.change(Change::Stop(host));
            }
            Output::Unreachable(_) | Output::Duplicate(_) => {}
        }
    }
}
