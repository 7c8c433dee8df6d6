//! A cluster of complete nodes in the simulated world, with fake agents that perform their I/O.

use world::{Disk, Happened, Host, Link};

use super::*;
use crate::cluster::Batch;
use crate::targets::testing::outcome;
use model::section::{Item, Section};

/// An input that the fake agent delivers to its node after a delay.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    Probed(Slot, Ticket, Arc<str>),
    Evaluated(Box<Probed>),
    Alerted(u64),
    Connected(Box<model::Dial>),
    WallClock,
}

/// Adapts a node to the simulated world.
pub(super) struct Process(Node);

impl world::Node for Process {
    type Call = Reply;
    type Observation = Output;

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.0.handle(now, Input::Received(from, way, bytes));
    }

    /// Ignores the reply. [`TestCluster::replied`] turns it into an input instead, because that step needs
    /// the check results that the test has set.
    fn call(&mut self, _: Time, _: Reply) {}

    fn persisted(&mut self, now: Time, transaction: u64) {
        self.0.handle(now, Input::Persisted(Batch(transaction)));
    }

    fn tick(&mut self, now: Time) {
        self.0.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn poll(&mut self) -> Option<world::Effect<Output>> {
        Some(match self.0.poll()? {
            Output::Persist { batch, writes } => {
                world::Effect::Persist(batch.0, writes.into_iter().map(Write::into_bytes).collect())
            }
            other => world::Effect::Report(other),
        })
    }
}

/// A node's settings, and its recorded outputs across all restarts.
#[derive(Default)]
pub(super) struct Agent {
    /// The targets in this node's config file, which may differ from those of other nodes.
    pub(super) file: Vec<Arc<Definition>>,
    /// The hash of the text of `file`, unless that follows from the targets.
    pub(super) written: Option<u64>,
    pub(super) file_sections: BTreeMap<Arc<str>, Vec<Item>>,
    /// The cluster-wide config sections that are in effect on this node.
    pub(super) sections: BTreeMap<Arc<str>, Option<Arc<Section>>>,
    pub(super) names: BTreeMap<Slot, Arc<str>>,
    pub(super) events: Vec<String>,
    pub(super) items: BTreeMap<crate::ItemId, Arc<crate::ApiItem>>,
    /// The body of the responses that this node receives.
    pub(super) excerpt: Option<Arc<str>>,
    pub(super) journal: crate::incidents::journal::Journal,
    pub(super) replies: Vec<(Request, Answer)>,
    pub(super) restored: Vec<(Origin, Vec<model::Event>)>,
    pub(super) stats: Vec<(Time, Request, Result<OwnerStats, Missing>)>,
    /// The history replication messages that the node has received, with their senders.
    pub(super) history_messages: Vec<(Arc<str>, Vec<u8>)>,
    /// The node's targets are remote, so its checks depend on its uplink.
    pub(super) is_remote: bool,
    /// A target that is local even if `is_remote` is set.
    pub(super) local: Option<Arc<str>>,
    /// Ignores requests for owner statistics, which a real agent never does.
    pub(super) ignores_stats_requests: bool,
    /// Never finishes the check of a heartbeat, so the node stays alive but casts no vote on a job.
    pub(super) ignores_heartbeat_checks: bool,
    pub(super) log_events: Vec<LogEvent>,
    /// The notifications that the node has sent.
    pub(super) alerts: Vec<alerts::Message>,
    /// The result of every delivery, unless it succeeds.
    pub(super) failure: Option<alerts::Answer>,
    pub(super) has_left: bool,
    /// The diff of each config load, with the number of targets in the view when the diff was reported.
    pub(super) loads: Vec<(crate::Diff, usize)>,
    /// Replaces the default of [`Config::slice`].
    pub(super) slice: Option<usize>,
    /// How far the node's wall clock is ahead.
    pub(super) skew_ms: i64,
    /// The node knows no peer's address until it receives [`Input::Join`].
    pub(super) joins_by_name: bool,
    /// The node runs without a cluster address.
    pub(super) is_standalone: bool,
    /// The node's join list is empty.
    pub(super) is_seed: bool,
    pub(super) forget_unlisted_after: Option<Duration>,
    /// The newest wire version that the node supports.
    pub(super) wire: u8,
    pub(super) zone: &'static str,
    pub(super) defect: Option<Defect>,
}

pub(super) struct TestCluster {
    pub(super) world: world::World<Process>,
    pub(super) hosts: Vec<Agent>,
    /// The result of each host's checks of a target. Checks without an entry pass.
    pub(super) seen: BTreeMap<(usize, Arc<str>), CheckResult>,
    pub(super) probes: Vec<(Time, usize, Arc<str>)>,
    /// How long a probe takes.
    pub(super) probe_ms: u64,
    /// How long a sink takes to respond.
    pub(super) sink_ms: u64,
    /// If false, all targets are in one subnet, which relates their outages.
    pub(super) has_subnet_per_target: bool,
    pub(super) file: Vec<Arc<Definition>>,
    /// The sender, receiver and wire version of each packet.
    pub(super) packets: Vec<(usize, usize, u8)>,
}

pub(super) fn host(at: usize) -> Host {
    Host(u32::try_from(at).expect("a few hosts"))
}

pub(super) fn address(host: usize) -> SocketAddr {
    format!("10.0.0.{}:7718", host + 1)
        .parse()
        .expect("an address")
}

pub(super) fn target(name: &str, confirm: u8) -> Arc<Definition> {
    Arc::new(Definition {
        interval: Duration::from_secs(1),
        timeout: Duration::from_millis(500),
        confirm,
        ..Definition::clone(&definition(name))
    })
}

impl TestCluster {
    pub(super) fn new(hosts: usize, targets: usize) -> Self {
        Self::with_file(hosts, numbered(targets, 2))
    }

    pub(super) fn with_file(hosts: usize, file: Vec<Arc<Definition>>) -> Self {
        Self::with_agents(hosts, file, |_, _| {})
    }

    /// `set_up` adjusts each agent before its first start.
    pub(super) fn with_agents(
        hosts: usize,
        file: Vec<Arc<Definition>>,
        set_up: impl Fn(usize, &mut Agent),
    ) -> Self {
        let mut cluster = Self {
            world: world::World::scripted(1, Link::distant(1)),
            hosts: Vec::new(),
            seen: BTreeMap::new(),
            has_subnet_per_target: false,
            probes: Vec::new(),
            probe_ms: 2,
            sink_ms: 20,
            packets: Vec::new(),
            file,
        };
        cluster.world.skip(Duration::from_secs(1));
        for at in 0..hosts {
            cluster.world.host_at(address(at));
            cluster.disk(at).latency = Some(Duration::from_millis(3));
            cluster.hosts.push(Agent {
                file: cluster.file.clone(),
                wire: WIRE,
                ..Agent::default()
            });
            set_up(at, &mut cluster.hosts[at]);
        }
        // Start all nodes before any of them sends a packet.
        (0..hosts).for_each(|at| cluster.start(at));
        (0..hosts).for_each(|at| cluster.load(at));
        cluster
    }

    /// Starts a node from its disk. A node that is running is killed first.
    pub(super) fn boot(&mut self, at: usize) {
        self.start(at);
        self.load(at);
    }

    fn start(&mut self, at: usize) {
        self.kill(at);
        self.hosts[at].has_left = false;
        self.hosts[at].names.clear();
        self.hosts[at].sections.clear();
        self.hosts[at].items.clear();
        self.hosts[at].journal = crate::incidents::journal::Journal::default();
        let seed = at as u64 * 1_000 + self.world.boot_count(host(at)) + 1;
        let others = (0..self.hosts.len()).filter(|other| *other != at && !self.hosts[at].is_seed);
        let seeks = self.hosts[at].joins_by_name;
        let cluster = ClusterConfig {
            is_alone: self.hosts[at].is_standalone,
            name: format!("n{at}").into(),
            address: self.world.address(host(at)),
            zone: self.hosts[at].zone.into(),
            weight: 1,
            join: others.filter(|_| !seeks).map(address).collect(),
            seeks,
            forget_unlisted_after: self.hosts[at].forget_unlisted_after,
            seed,
            // The node uses this ID if its disk holds none. A host at a new address gets a different ID.
            fresh_id: if self.world.address(host(at)) == address(at) {
                NodeId(at as u64 + 1)
            } else {
                NodeId(at as u64 + 101)
            },
            wire: self.hosts[at].wire,
            origin_limit: ClusterConfig::ORIGINS_MAX,
            wall_ms: (1_700_000_000_000 + self.now().0 / MS)
                .saturating_add_signed(self.hosts[at].skew_ms),
        };
        let config = Config {
            cluster,
            fresh_origin: Origin(seed),
            defect: self.hosts[at].defect,
            slice: self.hosts[at].slice.unwrap_or(Config::default().slice),
            ..Config::default()
        };
        let node = Node::new(config).expect("the config is valid");
        self.world.start(host(at), Process(node));
    }

    fn load(&mut self, at: usize) {
        let stored = self.disk(at).read().into_iter();
        let records = stored.filter_map(crate::Record::from_bytes).collect();
        self.handle(at, Input::Restored(records));
        self.send_wall_clock(at);
        self.reload(at, Cause::Requested);
    }

    pub(super) fn reload(&mut self, at: usize, cause: Cause) {
        let mut file = model::File {
            sections: self.hosts[at].file_sections.clone(),
            cause,
            ..self.file.clone().into()
        };
        if let Some((targets, written)) = file.targets.as_mut().zip(self.hosts[at].written) {
            targets.written = written;
        }
        self.handle(at, Input::Load(file));
    }

    fn send_wall_clock(&mut self, at: usize) {
        let wall = Wall(1_700_000_000_000 + i64::try_from(self.now().0 / MS).unwrap());
        self.handle(at, Input::WallClock(Wall(wall.0 + self.hosts[at].skew_ms)));
        self.reply(1_000 * MS, at, Reply::WallClock);
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.world.kill(host(at));
    }

    pub(super) const fn now(&self) -> Time {
        self.world.now()
    }

    pub(super) fn disk(&mut self, at: usize) -> &mut Disk {
        self.world.disk_mut(host(at))
    }

    /// Drops all packets in one direction.
    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.world.network.cut(host(from), host(to));
    }

    /// Drops all packets between two hosts, in both directions.
    pub(super) fn partition(&mut self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    pub(super) fn heal(&mut self) {
        self.world.network.heal();
    }

    fn reply(&mut self, after_us: u64, at: usize, reply: Reply) {
        self.world
            .reply_at(Time(self.now().0 + after_us), host(at), reply);
    }

    pub(super) fn handle(&mut self, at: usize, input: Input) {
        if self.world.node(host(at)).is_none() {
            return;
        }
        if let Input::Load(model::File {
            targets: Some(targets),
            ..
        }) = &input
        {
            self.hosts[at].file = targets.definitions().collect();
        }
        for output in self
            .world
            .act(host(at), |node, now| node.0.handle(now, input))
        {
            self.take(at, output);
        }
    }

    fn take(&mut self, at: usize, output: Output) {
        let agent = &mut self.hosts[at];
        match output {
            Output::Probe(check) => {
                let name = Arc::clone(&agent.names[&check.slot]);
                self.probes.push((self.world.now(), at, Arc::clone(&name)));
                let seen = self.seen.get(&(at, Arc::clone(&name)));
                // A check that times out takes 500 ms, which is the timeout that the `target` helper sets.
                let times_out = seen == Some(&TIMEOUT);
                let takes = if times_out { 500 } else { self.probe_ms } * MS;
                self.reply(takes, at, Reply::Probed(check.slot, check.ticket, name));
            }
            Output::Persist { .. } => unreachable!("the world handles disk writes"),
            Output::Define(slot, definition, _) => {
                agent.names.insert(slot, Arc::clone(&definition.name));
            }
            Output::Undefine(slot) => drop(agent.names.remove(&slot)),
            Output::Event(event) => {
                let t = event.transition;
                let mut text = format!("{} {} {}", event.target, t.number, t.to.name());
                if let Some(node) = event.seen_only_by {
                    text += &format!(" seen by {node} alone");
                }
                agent.events.push(text);
            }
            Output::Answer(request, answer) => agent.replies.push((request, answer)),
            Output::RecentResultsWanted(query, slot) if !agent.ignores_stats_requests => {
                let name = Arc::clone(agent.names.get(&slot).expect("its owner knows it"));
                let results = self.results(at, &name);
                self.handle(at, Input::RecentResults(query, Box::new(results)));
            }
            Output::StatsResponse(request, stats) => {
                let stats = stats.map(|owner_stats| *owner_stats);
                agent.stats.push((self.world.now(), request, stats));
            }
            Output::Posted(from, bytes) => agent.history_messages.push((from, bytes)),
            Output::Send(to, way, bytes) => {
                if let Some(to) = self.world.host(to) {
                    self.packets.push((at, to.index(), bytes[0]));
                }
                self.world.send(host(at), to, way, bytes);
            }
            Output::Log(log_event) => agent.log_events.push(*log_event),
            Output::Alert(message) => {
                let id = message.id;
                agent.alerts.push(*message);
                self.reply(self.sink_ms * MS, at, Reply::Alerted(id));
            }
            Output::Heartbeat(..) if agent.ignores_heartbeat_checks => {}
            Output::Heartbeat(check, found) => {
                let probed = Probed {
                    detail: found.detail,
                    local: true,
                    ..outcome(check.slot, check.ticket, found.result)
                };
                self.reply(MS, at, Reply::Evaluated(Box::new(probed)));
            }
            Output::AlertStatus(_) | Output::Warned(..) => {}
            Output::Item(id, Some(item)) => drop(agent.items.insert(id, item)),
            Output::Item(id, None) => drop(agent.items.remove(&id)),
            Output::Journal(id, record) => agent.journal.set(id, record),
            Output::ZoneEvent(_) | Output::Overall(..) => {}
            Output::Connect(server) => self.reply(20 * MS, at, Reply::Connected(server)),
            Output::Paths(_) => {}
            Output::Left => agent.has_left = true,
            Output::Refused { .. } => panic!("names are unique here"),
            Output::ReadFile => {
                let mut file = model::File {
                    cause: Cause::Wanted,
                    ..agent.file.clone().into()
                };
                if let Some((targets, written)) = file.targets.as_mut().zip(agent.written) {
                    targets.written = written;
                }
                self.handle(at, Input::Load(file));
            }
            Output::Section(name, content) => drop(agent.sections.insert(name, content)),
            Output::Loaded(diff) => {
                let node = self.world.node(host(at)).expect("it runs");
                agent.loads.push((*diff, node.0.view().len()));
            }
            Output::Judged(..) | Output::View(_) | Output::RecentResultsWanted(..) => {}
            Output::RestoredEvents(version, events) => {
                agent.restored.push((version.origin, events))
            }
        }
    }

    pub(super) fn run(&mut self, seconds: u64) {
        self.run_ms(seconds * 1_000);
    }

    pub(super) fn run_ms(&mut self, ms: u64) {
        self.run_observed(ms, &mut |_| {});
    }

    /// Calls `observe` after each step of any node.
    pub(super) fn run_observed(&mut self, ms: u64, observe: &mut dyn FnMut(&Self)) {
        let end = Time(self.now().0 + ms * MS);
        while let Some(step) = self.world.step_until(end) {
            let at = step.host.expect("only nodes take steps here").index();
            step.observed
                .into_iter()
                .for_each(|output| self.take(at, output));
            if let Happened::Called(reply) = step.what {
                self.replied(at, reply);
            }
            observe(self);
        }
    }

    fn replied(&mut self, at: usize, reply: Reply) {
        match reply {
            Reply::Evaluated(probed) => self.handle(at, Input::Probed(*probed)),
            Reply::WallClock => self.send_wall_clock(at),
            Reply::Alerted(id) => {
                let failure = self.hosts[at].failure.clone();
                let answer = failure.unwrap_or(alerts::Answer::Delivered);
                self.handle(at, Input::Alerted(id, answer));
            }
            Reply::Connected(server) => {
                let connection = (Some([198, 19, 0, 1].into()), model::Connection::Prompt);
                self.handle(at, Input::Connected(server, connection));
            }
            Reply::Probed(slot, ticket, name) => {
                let is_local = self.hosts[at].local.as_ref() == Some(&name);
                let result = self.seen.get(&(at, name)).copied();
                let subnet = if self.has_subnet_per_target {
                    u8::try_from(slot.0).expect("at most 256 targets")
                } else {
                    1
                };
                let probed = Probed {
                    excerpt: self.hosts[at].excerpt.clone(),
                    container: None,
                    timeout: Duration::from_millis(500),
                    local: is_local || !self.hosts[at].is_remote,
                    address: Some(crate::targets::testing::host(slot, [10, subnet])),
                    ..outcome(slot, ticket, result.unwrap_or(CheckResult::Passed))
                };
                self.handle(at, Input::Probed(probed));
            }
        }
    }

    pub(super) fn node(&self, at: usize) -> &Node {
        &self.world.node(host(at)).expect("it runs").0
    }

    pub(super) fn node_mut(&mut self, at: usize) -> &mut Node {
        &mut self.world.node_mut(host(at)).expect("it runs").0
    }

    pub(super) fn state(&self, at: usize, name: &str) -> (State, u32) {
        let row = self.row(at, name);
        (row.status().state, row.status().transition)
    }

    pub(super) fn owner(&self, at: usize, name: &str) -> String {
        let owner = self.view(at).owners(self.row(at, name).slot).next();
        owner.map_or_else(String::new, |name| name.to_string())
    }

    pub(super) fn owner_host(&self, name: &str) -> usize {
        let owner = self.owner(self.running()[0], name);
        owner[1..].parse().expect("names are n and a number")
    }

    pub(super) fn sees(&mut self, at: usize, name: &str, result: CheckResult) {
        self.seen.insert((at, name.into()), result);
    }

    pub(super) fn all_see(&mut self, name: &str, result: CheckResult) {
        (0..self.hosts.len()).for_each(|at| self.sees(at, name, result));
    }

    /// A host's recent results for a target, as its agent would report them.
    pub(super) fn results(&self, at: usize, name: &str) -> RecentResults {
        let mine = self.probes.iter();
        let mine = mine.filter(|(_, host, of)| *host == at && &**of == name);
        let record = |(when, ..): &(Time, usize, Arc<str>)| CheckRecord {
            at: Wall(i64::try_from(when.0 / MS).expect("a time")),
            result: CheckResult::Passed,
            latency: Duration::from_millis(2),
        };
        RecentResults {
            recent: mine.map(record).collect(),
            ..RecentResults::default()
        }
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|at| self.world.node(host(*at)).is_some())
            .collect()
    }
}
