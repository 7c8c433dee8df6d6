//! A simulated cluster for tests.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use base::{Duration, NodeId, Time, Way};
use world::{Effect, Fault, Host, Link, Node, World};

use crate::{Config, Incarnation, Input, Member, Membership, Meta, Output, Standing, State};

pub(crate) const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(crate) fn address(id: u64) -> SocketAddr {
    let [.., a, b, c, d] = id.to_be_bytes();
    SocketAddr::from(([10, b, c, d], 7_000 + u16::from(a)))
}

/// Returns the member with this `id`, in the alive state and with incarnation 1,000.
pub(crate) fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        name: format!("node-{id}").into(),
        address: address(id),
        state: State::Alive,
        incarnation: Incarnation(1_000),
        meta: Meta {
            zone: "".into(),
            weight: 100,
            wire: (1, 1),
            standing: Standing::Usable,
        },
    }
}

impl Node for Membership {
    type Call = Input;
    type Observation = (NodeId, Output);

    fn received(&mut self, now: Time, from: SocketAddr, way: Way, bytes: Vec<u8>) {
        self.handle(now, Input::Received(from, way, bytes));
    }

    fn call(&mut self, now: Time, input: Input) {
        self.handle(now, input);
    }

    fn tick(&mut self, now: Time) {
        self.handle(now, Input::Tick);
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline()
    }

    fn poll(&mut self) -> Option<Effect<Self::Observation>> {
        Some(match self.poll()? {
            Output::Send(to, way, bytes) => Effect::Send(to, way, bytes),
            other => Effect::Report((self.me().id, other)),
        })
    }
}

/// A cluster of simulated nodes. Methods identify a node by the number that [`address`] maps to its address.
/// `seen` records the outputs of all nodes, except packets.
pub(crate) struct TestCluster {
    world: World<Membership>,
    pub(crate) seen: Vec<(Time, NodeId, Output)>,
}

impl TestCluster {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = World::scripted(seed, Link::lan());
        world.skip(Duration::from_secs(1));
        Self {
            world,
            seen: Vec::new(),
        }
    }

    /// Starts `count` nodes that join through node 1, and runs for two seconds.
    pub(crate) fn of(count: u64, seed: u64) -> Self {
        Self::configured(count, seed, |_| {})
    }

    /// Starts a cluster as [`Self::of`] does, but first applies `adjust` to the settings of each node.
    pub(crate) fn configured(count: u64, seed: u64, adjust: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::new(seed);
        for id in 1..=count {
            let mut config = Config::lan(member(id), seed ^ (id << 32));
            adjust(&mut config);
            cluster.join(config, [1]);
        }
        cluster.run(seconds(2));
        cluster
    }

    /// Starts a node that joins through the addresses of `peers`.
    pub(crate) fn join(&mut self, config: Config, peers: impl IntoIterator<Item = u64>) {
        let host = self.world.host_at(config.me.address);
        self.start(config);
        self.deliver(host, Input::Join(peers.into_iter().map(address).collect()));
    }

    pub(crate) fn start(&mut self, config: Config) {
        let host = self.world.host_at(config.me.address);
        let node = Membership::new(config).expect("settings within their bounds");
        self.world.start(host, node);
        self.deliver(host, Input::Tick);
    }

    pub(crate) const fn now(&self) -> Time {
        self.world.now()
    }

    fn host(&self, id: u64) -> Host {
        self.world.host(address(id)).expect("it was started")
    }

    pub(crate) fn node(&self, id: u64) -> &Membership {
        self.world.node(self.host(id)).expect("it runs")
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Membership> {
        self.world.nodes().map(|(_, node)| node)
    }

    pub(crate) fn input(&mut self, id: u64, input: Input) {
        self.deliver(self.host(id), input);
    }

    fn deliver(&mut self, host: Host, input: Input) {
        let outputs = self.world.act(host, |node, now| node.handle(now, input));
        self.record(outputs);
    }

    fn record(&mut self, outputs: Vec<(NodeId, Output)>) {
        let now = self.now();
        self.seen
            .extend(outputs.into_iter().map(|(by, output)| (now, by, output)));
    }

    pub(crate) fn run(&mut self, span: Duration) {
        let end = self.now() + span;
        while let Some(step) = self.world.step_until(end) {
            self.record(step.observed);
        }
    }

    pub(crate) fn crash(&mut self, id: u64) {
        self.world.kill(self.host(id));
    }

    /// Crashes the nodes `ids` and runs for `span`. Returns how long it took until all survivors had detected
    /// the crashes. Asserts that each survivor declares each crashed node dead once, and no other node.
    pub(crate) fn time_to_detect(&mut self, ids: RangeInclusive<u64>, span: Duration) -> Duration {
        let from = self.now();
        let earlier = self.deaths().len();
        ids.clone().for_each(|id| self.crash(id));
        self.run(span);
        let deaths = self.deaths().split_off(earlier);
        let reported: BTreeSet<_> = deaths.iter().map(|&(_, by, of)| (by, of)).collect();
        let reports_of = |by| ids.clone().map(move |of| (by, NodeId(of)));
        let expected: BTreeSet<_> = self.nodes().flat_map(|n| reports_of(n.me().id)).collect();
        let seed = self.world.plan().seed;
        assert_eq!(reported, expected, "seed {seed}");
        assert_eq!(deaths.len(), expected.len(), "seed {seed}");
        deaths.last().expect("a survivor").0.since(from)
    }

    pub(crate) fn pause(&mut self, id: u64, span: Duration) {
        self.world.inflict(Fault::Pause(self.host(id), span));
    }

    pub(crate) fn partition(&mut self, ids: impl IntoIterator<Item = u64>, span: Duration) {
        let hosts = ids.into_iter().map(|id| self.host(id)).collect();
        self.world.inflict(Fault::Partition(hosts, span));
    }

    pub(crate) const fn set_loss(&mut self, percent: u64) {
        self.world.network.default = Link::lossy(percent * 10);
    }

    /// Sets the network delay of every packet from now on.
    pub(crate) const fn delay(&mut self, delay: Duration) {
        self.world.network.default.delay = (delay, delay);
    }

    /// Moves a running member to `address(to)`.
    pub(crate) fn relocate(&mut self, id: u64, to: u64) {
        self.world.readdress(self.host(id), address(to));
        self.input(to, Input::Moved(address(to)));
    }

    /// The total bytes that the running members have sent.
    pub(crate) fn bytes(&self) -> u64 {
        self.world
            .nodes()
            .map(|(host, _)| self.world.network.sent(host).total())
            .sum()
    }

    /// Whether every node considers exactly the running nodes alive.
    pub(crate) fn is_converged(&self) -> bool {
        let running: BTreeSet<NodeId> = self.nodes().map(|n| n.me().id).collect();
        self.nodes().all(|node| {
            let alive = node
                .members()
                .filter(|m| m.state == State::Alive)
                .map(|m| m.id);
            alive.collect::<BTreeSet<_>>() == running
        })
    }

    /// Every death reported so far, as (time, observer, dead member).
    pub(crate) fn deaths(&self) -> Vec<(Time, NodeId, NodeId)> {
        let seen = self.seen.iter();
        seen.filter_map(|(at, by, output)| match output {
            Output::Changed(member) if member.state == State::Dead => Some((*at, *by, member.id)),
            _ => None,
        })
        .collect()
    }
}
