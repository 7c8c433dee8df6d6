//! The simulated cluster, and the event loop that runs all its nodes.
//!
//! The cluster owns the machines (`machine.rs`), the network, the targets, jobs and sinks (`services.rs`),
//! and the operator. Each process is driven as the agent drives it (`process.rs`), and `api.rs` writes what
//! users could see to a [`Record`]. This module does not know the invariants. Start reading at
//! [`Cluster::run_until`].

mod api;
mod config;
mod cost;
mod defects;
mod history;
mod items;
mod journal;
mod machine;
mod network;
mod operator;
mod paths;
mod process;
mod services;
mod transport;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::{File, View};
use world::Agenda;

use crate::environment::Environment;
use crate::record::{LogLine, NodeRecord, Record};
use crate::scenario::{Detail, Scenario};
use crate::spans::Series;
pub use config::definition;
pub use defects::{Defect, EdgeDefect};
use machine::Machine;
use network::Network;
use process::Message;

/// The number of datagrams that a socket can buffer while its process is suspended.
const SOCKET_BUFFER: u32 = 256;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are messages")]
enum Event {
    /// The step with this index in `Environment::effects` begins.
    Begin(usize),
    /// This node's process starts, unless it is already running or a scenario step keeps it stopped.
    Supervise(usize),
    /// Suspend this node for a moment, as if it were short of CPU.
    Starve(usize),
    /// The job with this target index is due to run.
    Job(usize),
    /// A job sends its heartbeat, which reports a success or a failure.
    Heartbeat(usize, bool),
    /// A message arrives for a process. The fields are the node, the node's start count, which identifies the
    /// process, and the message. The message is lost if that process has ended.
    Process(usize, usize, Message),
}

pub struct Cluster {
    env: Rc<Environment>,
    defect: Option<Defect>,
    is_logged: bool,
    now: Time,
    rng: Rng,
    agenda: Agenda<Event>,
    machines: Vec<Machine>,
    network: Network,
    /// The parsed config files that the nodes share, keyed by their target names and version. This is `None`
    /// if each node parses its own copy.
    files: Option<BTreeMap<(String, u32), File>>,
    record: Record,
}

impl Cluster {
    /// Creates a cluster at time zero. Every node starts then, unless a step keeps it stopped.
    #[must_use]
    pub fn new(scenario: &Scenario) -> Self {
        let env = Rc::new(Environment::new(scenario));
        let mut rng = Rng::new(scenario.seed ^ 0xc105);
        let nodes = env.nodes.len();
        let targets = env.targets.len();
        let polled = if scenario.detail > Detail::Minimal {
            targets
        } else {
            0
        };
        let node = NodeRecord {
            statuses: vec![Series::default(); polled],
            items: vec![Series::default(); env.items.len()],
            ..NodeRecord::default()
        };

        let mut cluster = Self {
            machines: (0..nodes)
                .map(|_| Machine::new(&mut rng, scenario))
                .collect(),
            network: Network::new(&env),
            record: Record {
                nodes: vec![node; nodes],
                probes: vec![Vec::new(); targets],
                runs: vec![Vec::new(); targets],
                ..Record::default()
            },
            defect: None,
            is_logged: false,
            now: Time::ZERO,
            agenda: Agenda::default(),
            files: Some(BTreeMap::new()),
            rng,
            env,
        };

        for (index, effect) in cluster.env.effects.iter().enumerate() {
            cluster.agenda.push(effect.from, Event::Begin(index));
        }
        (0..nodes).for_each(|node| cluster.agenda.push(Time::ZERO, Event::Supervise(node)));
        (0..targets).for_each(|target| cluster.schedule_job(target, true));
        cluster
    }

    /// Injects a bug into every node, to test that the checkers detect it.
    #[must_use]
    pub const fn with_defect(mut self, defect: Option<Defect>) -> Self {
        self.defect = defect;
        self
    }

    /// Enables logging. The run then writes its log lines to [`Record::log`].
    #[must_use]
    pub const fn with_log(mut self) -> Self {
        self.is_logged = true;
        self
    }

    /// Lets each node parse its own copy of the config file, for measurements of memory.
    #[must_use]
    pub fn without_shared_files(mut self) -> Self {
        self.files = None;
        self
    }

    #[must_use]
    pub const fn now(&self) -> Time {
        self.now
    }

    /// What has been observed so far.
    #[must_use]
    pub const fn record(&self) -> &Record {
        &self.record
    }

    /// Every running node with its view and the time on its clock.
    pub fn views(&self) -> impl Iterator<Item = (usize, &View, Time)> {
        let processes = self
            .machines
            .iter()
            .enumerate()
            .filter_map(|(node, it)| Some((node, it.process.as_ref()?)));
        processes.map(|(node, it)| (node, &**it.node.view(), it.clock.local(self.now)))
    }

    /// Returns the longest time that a node's event loop has spent on one input, and resets the measurement.
    pub fn take_longest_turn(&mut self, node: usize) -> Duration {
        std::mem::take(&mut self.record.nodes[node].longest_turn)
    }

    #[must_use]
    pub fn run(mut self) -> Record {
        let end = self.env.end();
        self.run_until(end - journal::READ_AGAIN_AFTER);
        (0..self.machines.len()).for_each(|node| self.read_incidents(node));
        self.run_until(end - history::READ_TIME);
        (0..self.machines.len()).for_each(|node| self.read_uptime(node));
        self.run_until(end);
        (0..self.machines.len()).for_each(|node| self.read_final_state(node));
        (0..self.machines.len()).for_each(|node| self.read_incidents(node));
        self.record
    }

    pub fn run_until(&mut self, end: Time) {
        while let Some((at, event)) = self.agenda.pop_due(end) {
            self.now = self.now.max(at);
            match event {
                Event::Begin(effect) => self.begin(effect),
                Event::Supervise(node) => self.supervise(node),
                Event::Starve(node) => self.starve(node),
                Event::Job(target) => self.run_job(target),
                Event::Heartbeat(target, is_success) => {
                    self.report(target, is_success, (0..self.env.nodes.len()).collect());
                }
                Event::Process(node, boot, message) => self.dispatch(node, boot, message),
            }
        }
        self.now = self.now.max(end);
    }

    fn dispatch(&mut self, node: usize, boot: usize, message: Message) {
        let is_current = self.record.nodes[node].boots.len() == boot;
        let process = self.machines[node].process.as_mut();
        let Some(process) = process.filter(|_| is_current) else {
            return;
        };
        if process.stalled_until <= self.now {
            process.buffered = 0;
            self.handle(node, message);
            return self.schedule_wake(node);
        }
        let is_datagram = matches!(&message, Message::Packet(it) if it.is_datagram());
        process.buffered += u32::from(is_datagram);
        if !is_datagram || process.buffered <= SOCKET_BUFFER {
            let event = Event::Process(node, boot, message);
            self.agenda.push(process.stalled_until, event);
        }
    }

    /// Schedules a message for the process that runs on `node` now.
    fn send_at(&mut self, at: Time, node: usize, message: Message) {
        let boot = self.record.nodes[node].boots.len();
        self.agenda.push(at, Event::Process(node, boot, message));
    }

    fn up_to(&mut self, most: Duration) -> Duration {
        up_to(&mut self.rng, most)
    }

    fn log(&mut self, node: Option<usize>, target: Option<&str>, text: impl FnOnce() -> String) {
        if self.is_logged {
            self.record.log.push(LogLine {
                at: self.now,
                node,
                is_verbose: false,
                target: target.map(Arc::from),
                message: text(),
            });
        }
    }

    fn trace(&mut self, node: usize, target: Option<&str>, text: impl FnOnce() -> String) {
        self.log(Some(node), target, text);
        if let Some(line) = self.record.log.last_mut() {
            line.is_verbose = true;
        }
    }
}

pub(crate) fn up_to(rng: &mut Rng, most: Duration) -> Duration {
    Duration::from_micros(rng.below((Time::ZERO + most).0.max(1)))
}
