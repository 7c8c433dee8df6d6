//! Whole nodes under a script, with wall clocks that can be set and disks that can fill up.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Origin, Rng, Slot, Time, Wall, Way};
use health::alerting::{Act, Answer, Item, Plan, Sink};
use health::{
    Batch, Calendar, Cause, Check, ClusterConfig, Config, Defect, Definition, File, Finding,
    Heartbeat, Input, Node, Outcome, Output, Probed, Record, Request, State, Write,
};
use world::{EPOCH_MS, Effect, Fault, Host, Link, World};

/// A schedule's `cron` is the number of seconds between its runs.
const CALENDAR: Calendar = Calendar(|schedule, at| {
    let period = schedule.cron.parse::<i64>().ok()? * 1_000;
    let previous = at.0 - at.0 % period;
    Some((Wall(previous), Wall(previous + period)))
});

struct Process {
    node: Node,
    names: BTreeMap<Slot, Arc<str>>,
    /// As in the agent, a full disk confirms its batches and keeps their writes in memory.
    is_full: bool,
    unwritten: Vec<world::Write>,
}

impl world::Node for Process {
    type Call = ();
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.node.handle(now, Input::Received(from, way, bytes));
    }

    fn call(&mut self, _: Time, (): ()) {}

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.node.handle(now, Input::Persisted(Batch(transaction)));
    }

    fn tick(&mut self, now: Time) {
        self.node.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.node.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Output>> {
        Some(match self.node.poll()? {
            Output::Send(to, way, bytes) => Effect::Send(to, way, bytes),
            Output::Persist { batch, writes } => {
                self.unwritten
                    .extend(writes.into_iter().map(Write::into_bytes));
                let written = (!self.is_full).then(|| std::mem::take(&mut self.unwritten));
                Effect::Persist(batch.0, written.unwrap_or_default())
            }
            other => Effect::Report(other),
        })
    }
}

/// A lone node or a cluster, with one sink that accepts everything.
pub struct Rig {
    world: World<Process>,
    rng: Rng,
    defect: Option<Defect>,
    file: Vec<Arc<Definition>>,
    isolated: Option<Host>,
    /// The error of each host's wall clock, in seconds.
    pub skews: Vec<i64>,
    /// What probes of each target find; others pass.
    pub outcomes: BTreeMap<&'static str, Outcome>,
    /// What the sink has received.
    pub notifications: Vec<(Act, Item)>,
}

impl Rig {
    /// Starts `hosts` nodes with the same config file.
    #[must_use]
    pub fn new(seed: u64, hosts: u32, file: Vec<Definition>, defect: Option<Defect>) -> Self {
        let mut rig = Self {
            world: World::scripted(seed, Link::distant(1)),
            rng: Rng::new(seed),
            defect,
            file: file.into_iter().map(Arc::new).collect(),
            isolated: None,
            skews: (0..hosts).map(|_| 0).collect(),
            outcomes: BTreeMap::new(),
            notifications: Vec::new(),
        };
        rig.world.skip(Duration::from_secs(1));
        for host in rig.hosts() {
            rig.world.host_at(host.address(0));
        }
        rig.hosts().for_each(|host| rig.start(host));
        rig
    }

    /// All hosts, running or not.
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        (0..).map(Host).take(self.skews.len())
    }

    /// The simulated time in seconds.
    #[must_use]
    pub const fn second(&self) -> u64 {
        self.world.now().0 / 1_000_000
    }

    fn wall(&self, host: Host) -> Wall {
        let right = i64::try_from(EPOCH_MS + self.world.now().0 / 1_000).expect("a date");
        Wall(right + self.skews[host.index()] * 1_000)
    }

    /// Starts or restarts a node from its disk.
    pub fn start(&mut self, host: Host) {
        self.kill(host);
        let (seed, wall) = (self.rng.word() | 1, self.wall(host));
        let cluster = ClusterConfig {
            is_alone: self.skews.len() == 1,
            name: format!("n{}", host.0).into(),
            address: host.address(0),
            join: self.hosts().map(|host| host.address(0)).collect(),
            fresh_id: NodeId(seed),
            wall_ms: wall.0.unsigned_abs(),
            ..ClusterConfig::alone(seed)
        };
        let config = Config {
            cluster,
            fresh_origin: Origin(seed),
            calendar: CALENDAR,
            defect: self.defect,
            ..Config::default()
        };
        let process = Process {
            node: Node::new(config).expect("the config is valid"),
            names: BTreeMap::new(),
            is_full: false,
            unwritten: Vec::new(),
        };
        self.world.start(host, process);
        let stored = self.world.disk(host).read().into_iter();
        let plan = Plan {
            sinks: vec![Sink::new("oncall")],
            ..Plan::default()
        };
        self.give(host, Input::WallClock(wall));
        self.give(
            host,
            Input::Restored(stored.filter_map(Record::from_bytes).collect()),
        );
        self.give(host, Input::Load(self.file.clone().into()));
        self.give(host, Input::Alerting(Arc::new(plan)));
    }

    /// Ends a process without warning.
    pub fn kill(&mut self, host: Host) {
        self.world.kill(host);
    }

    /// A host's disk, to slow it down or erase it.
    pub fn disk(&mut self, host: Host) -> &mut world::Disk {
        self.world.disk_mut(host)
    }

    /// Fills or frees the disk of a running node.
    pub fn fill_disk(&mut self, host: Host, is_full: bool) {
        if let Some(process) = self.world.node_mut(host) {
            process.is_full = is_full;
        }
    }

    /// Replaces the config file and reloads all running nodes.
    pub fn reload(&mut self, file: Vec<Definition>) {
        self.file = file.into_iter().map(Arc::new).collect();
        for host in self.hosts() {
            self.give(host, Input::Load(self.file.clone().into()));
        }
    }

    /// Cuts a host off from the others, or ends the partition.
    pub fn isolate(&mut self, host: Option<Host>) {
        self.isolated = host;
        self.world.network.heal();
        let Some(host) = host else { return };
        for other in self.hosts().filter(|other| *other != host) {
            self.world.network.cut(host, other);
            self.world.network.cut(other, host);
        }
    }

    /// Suspends a process, as SIGSTOP does.
    pub fn stall(&mut self, host: Host, seconds: u64) {
        self.world
            .inflict(Fault::Pause(host, Duration::from_secs(seconds)));
    }

    /// Sends a heartbeat to a random node that shows the target, and returns that node.
    pub fn push(&mut self, target: &str, is_well: bool) -> Option<Host> {
        let host = self
            .states(target)
            .into_keys()
            .max_by_key(|_| self.rng.word())?;
        self.push_to(host, target, is_well);
        Some(host)
    }

    /// Sends a heartbeat to one node.
    pub fn push_to(&mut self, host: Host, target: &str, is_well: bool) {
        let heartbeat = Heartbeat {
            is_well,
            took: None,
            words: if is_well { "" } else { "exit status 3" }.into(),
        };
        self.give(
            host,
            Input::Heartbeat(Request(0), target.into(), Box::new(heartbeat)),
        );
    }

    /// The state that each reachable node shows.
    #[must_use]
    pub fn states(&self, target: &str) -> BTreeMap<Host, State> {
        let nodes = self.world.nodes();
        let state = |process: &Process| Some(process.node.view().get(target)?.state());
        nodes
            .filter(|(host, _)| self.world.is_running(*host) && self.isolated != Some(*host))
            .filter_map(|(host, process)| Some((host, state(process)?)))
            .collect()
    }

    /// Advances the simulation.
    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            for host in self.hosts() {
                self.give(host, Input::WallClock(self.wall(host)));
            }
            let end = self.world.now() + Duration::from_secs(1);
            while let Some(step) = self.world.step_until(end) {
                if let Some(host) = step.host {
                    self.execute(host, step.observed);
                }
            }
        }
    }

    /// Passes an input to a node, if it runs.
    pub fn give(&mut self, host: Host, input: Input) {
        if !self.world.is_running(host) {
            return;
        }
        let outputs = self
            .world
            .act(host, |process, now| process.node.handle(now, input));
        self.execute(host, outputs);
    }

    fn execute(&mut self, host: Host, outputs: Vec<Output>) {
        let mut outputs = VecDeque::from(outputs);
        while let Some(output) = outputs.pop_front() {
            if let Some(input) = self.respond(host, output) {
                outputs.extend(
                    self.world
                        .act(host, |process, now| process.node.handle(now, input)),
                );
            }
        }
    }

    fn respond(&mut self, host: Host, output: Output) -> Option<Input> {
        let names = &mut self.world.node_mut(host)?.names;
        match output {
            Output::Define(slot, definition, _) => {
                names.insert(slot, Arc::clone(&definition.name));
                None
            }
            Output::Probe(check) => {
                let outcome = self.outcomes.get(&*names[&check.slot]).cloned();
                Some(probed(
                    check,
                    outcome.unwrap_or(Outcome::new(Finding::Passed)),
                ))
            }
            Output::Heartbeat(check, outcome) => Some(probed(check, *outcome)),
            Output::Alert(message) => {
                let items = message.items.iter().map(|item| (message.act, item.clone()));
                self.notifications.extend(items);
                Some(Input::Alerted(message.id, Answer::Heard))
            }
            Output::ReadFile => Some(Input::Load(File {
                cause: Cause::Wanted,
                ..self.file.clone().into()
            })),
            _ => None,
        }
    }
}

fn probed(check: Check, outcome: Outcome) -> Input {
    Input::Probed(Probed {
        slot: check.slot,
        ticket: check.ticket,
        finding: outcome.finding,
        late: Duration::ZERO,
        timeout: Duration::from_secs(1),
        local: true,
        latency: Some(outcome.phases.total()),
        cert_expiry: outcome.cert_expiry,
        detail: outcome.detail,
    })
}
