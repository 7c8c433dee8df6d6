//! Members in the simulated world, under a test's script.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use base::{Duration, NodeId, Time, Way};
use world::{Effect, Fault, Host, Link, Node, World};

use crate::{Config, Incarnation, Input, Member, Membership, Meta, Output, Standing, State};

/// Where node `id` is.
pub(crate) fn address(id: u64) -> SocketAddr {
    let [.., a, b, c, d] = id.to_be_bytes();
    SocketAddr::from(([10, b, c, d], 7_000 + u16::from(a)))
}

/// Node `id`, alive in incarnation 1,000.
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

/// Members by the number in their [`address`], and all that they have said.
pub(crate) struct Scene {
    world: World<Membership>,
    pub(crate) seen: Vec<(Time, NodeId, Output)>,
}

impl Scene {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = World::scripted(seed, Link::lan());
        world.skip(Duration::from_secs(1));
        Self {
            world,
            seen: Vec::new(),
        }
    }

    /// `count` nodes that join at node 1, and two seconds for it.
    pub(crate) fn of(count: u64, seed: u64) -> Self {
        let mut scene = Self::new(seed);
        for id in 1..=count {
            scene.start(Config::lan(member(id), seed ^ (id << 32)));
            scene.input(id, Input::Join(vec![address(1)]));
        }
        scene.run(Duration::from_secs(2));
        scene
    }

    pub(crate) fn start(&mut self, config: Config) {
        let host = self.world.host_at(config.me.address);
        let node = Membership::new(config).expect("settings within their bounds");
        self.world.start(host, node);
        self.give(host, Input::Tick);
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
        self.give(self.host(id), input);
    }

    fn give(&mut self, host: Host, input: Input) {
        let said = self.world.act(host, |node, now| node.handle(now, input));
        self.note(said);
    }

    fn note(&mut self, said: Vec<(NodeId, Output)>) {
        let now = self.now();
        self.seen
            .extend(said.into_iter().map(|(by, output)| (now, by, output)));
    }

    pub(crate) fn run(&mut self, span: Duration) {
        let end = self.now() + span;
        while let Some(step) = self.world.step_until(end) {
            self.note(step.observed);
        }
    }

    pub(crate) fn crash(&mut self, id: u64) {
        self.world.kill(self.host(id));
    }

    pub(crate) fn pause(&mut self, id: u64, span: Duration) {
        self.world.inflict(Fault::Pause(self.host(id), span));
    }

    /// For so long nothing passes between these and the others.
    pub(crate) fn partition(&mut self, ids: impl IntoIterator<Item = u64>, span: Duration) {
        let hosts = ids.into_iter().map(|id| self.host(id)).collect();
        self.world.inflict(Fault::Partition(hosts, span));
    }

    pub(crate) const fn lose(&mut self, percent: u64) {
        self.world.network.default = Link::lossy(percent * 10);
    }

    /// Every packet takes this long from now on.
    pub(crate) const fn delay(&mut self, delay: Duration) {
        self.world.network.default.delay = (delay, delay);
    }

    /// A running member moves to the address of number `to`.
    pub(crate) fn relocate(&mut self, id: u64, to: u64) {
        self.world.readdress(self.host(id), address(to));
        self.input(to, Input::Moved(address(to)));
    }

    /// What the running members have sent so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.world
            .nodes()
            .map(|(host, _)| self.world.network.sent(host).total())
            .sum()
    }

    /// Whether everybody believes that exactly those that run are alive.
    pub(crate) fn agrees(&self) -> bool {
        let running: BTreeSet<NodeId> = self.nodes().map(|n| n.me().id).collect();
        self.nodes().all(|node| {
            let alive = node
                .members()
                .filter(|m| m.state == State::Alive)
                .map(|m| m.id);
            alive.collect::<BTreeSet<_>>() == running
        })
    }

    /// Who was believed dead by whom, in order.
    pub(crate) fn deaths(&self) -> Vec<(Time, NodeId, NodeId)> {
        let seen = self.seen.iter();
        seen.filter_map(|(at, by, output)| match output {
            Output::Changed(member) if member.state == State::Dead => Some((*at, *by, member.id)),
            _ => None,
        })
        .collect()
    }
}
