//! Nodes that run the product's history over a lossy network, and their targets' true uptime.
//!
//! Owners are chosen by a hash, because membership has its own simulations. The caller injects the
//! faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Rng, Slot, Wall, hash64};
use health::State;
use history::{
    Defect, History, HistoryTotals, Input, Layout, Note, Question, Resolution, Seen, Slice,
    TargetHistory, Terms,
};
use world::{Link, Node as _, World};

use super::node::{HistoryNode, host, node_name, wall};
use super::pages::File;

pub(super) const TARGETS: usize = 4;
/// Long enough for owners to change several times between two checks.
const INTERVAL: Duration = Duration::from_mins(10);

pub(super) struct Cluster {
    pub(super) world: World<HistoryNode>,
    pub(super) rng: Rng,
    /// By node, including those that are gone.
    pub(super) files: Vec<File>,
    pub(super) live: BTreeSet<usize>,
    draining: Option<usize>,
    owners: [Option<usize>; TARGETS],
    states: [State; TARGETS],
    /// By target and five-minute period: the true milliseconds up and down.
    pub(super) truth: [BTreeMap<u32, (u64, u64)>; TARGETS],
    result: Option<Vec<TargetHistory>>,
    defect: Option<Defect>,
}

const fn slot(target: usize) -> Slot {
    Slot(target as u32)
}

fn name(target: usize) -> u64 {
    hash64(&[target as u8])
}

impl Cluster {
    pub(super) fn new(seed: u64, defect: Option<Defect>) -> Self {
        Self {
            world: World::scripted(seed, Link::lossy(20)),
            rng: Rng::new(seed),
            files: Vec::new(),
            live: BTreeSet::new(),
            draining: None,
            owners: [None; TARGETS],
            states: [State::Unknown; TARGETS],
            truth: Default::default(),
            result: None,
            defect,
        }
    }

    pub(super) const fn now(&self) -> Wall {
        wall(self.world.now())
    }

    /// Starts a node with a new name and an empty disk.
    pub(super) fn add(&mut self) -> usize {
        let node = self.files.len();
        self.files.push(File::default());
        self.world.host_at(host(node).address(0));
        self.start(node);
        node
    }

    pub(super) fn start(&mut self, node: usize) {
        let file = Box::new(self.files[node].clone());
        let history = History::with_defect(file, self.now(), self.rng.word(), self.defect);
        self.world.start(
            host(node),
            HistoryNode {
                history,
                skew_ms: 0,
            },
        );

        let terms = |target| Terms {
            name: name(target),
            good_for: 3 * INTERVAL,
            content: Duration::from_millis(500),
        };
        self.give(
            node,
            Input::Notes(
                (0..TARGETS)
                    .map(|target| Note::Terms(slot(target), terms(target)))
                    .collect(),
            ),
        );

        self.live.insert(node);
        self.assign();
    }

    /// Stops a node as the agent does: it drains, and waits up to 6 s for acknowledgements.
    pub(super) fn stop(&mut self, node: usize) {
        self.draining = Some(node);
        self.assign();
        self.wait(node, Duration::from_secs(6), |totals| totals.backlog == 0);
        self.give(node, Input::Checkpoint);
        self.draining = None;
        self.kill(node);
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.world.kill(host(node));
        self.live.remove(&node);
        self.assign();
    }

    pub(super) fn node_at(&mut self, node: usize) -> &mut HistoryNode {
        self.world
            .node_mut(host(node))
            .expect("the node is running")
    }

    /// Lets time pass until the condition holds, and returns whether it does.
    pub(super) fn wait(
        &mut self,
        node: usize,
        timeout: Duration,
        condition: fn(HistoryTotals) -> bool,
    ) -> bool {
        let end = self.world.now() + timeout;
        while !condition(self.node_at(node).history.totals()) {
            if self.world.now() >= end {
                return false;
            }
            self.pass(Duration::from_millis(20));
        }
        true
    }

    pub(super) fn replicas(&self, target: usize) -> Vec<usize> {
        let mut order: Vec<usize> = self
            .live
            .iter()
            .copied()
            .filter(|node| self.draining != Some(*node))
            .collect();
        order.sort_by_key(|node| hash64(&(name(target) ^ *node as u64).to_le_bytes()));
        order.truncate(3);
        order
    }

    /// Moves the targets, then gives one node after another the new layout.
    fn assign(&mut self) {
        for target in 0..TARGETS {
            let (owner, state) = (self.replicas(target).first().copied(), self.states[target]);
            let former = std::mem::replace(&mut self.owners[target], owner);
            if former != owner {
                self.note(former, |_| Note::Left(slot(target)));
                self.note(owner, |at| {
                    Note::Trusted(slot(target), at, state, 2 * INTERVAL)
                });
            }
        }

        let names = |nodes: Vec<usize>| nodes.into_iter().map(node_name).collect::<Vec<Arc<str>>>();
        let replicas: Vec<_> = (0..TARGETS)
            .map(|target| names(self.replicas(target)))
            .collect();
        let live: Vec<usize> = self.live.iter().copied().collect();
        for node in &live {
            let lag = Duration::from_millis(self.rng.below(30));
            self.pass(lag);
            let targets = (0..TARGETS).map(|target| (name(target), replicas[target].iter()));
            self.give(
                *node,
                Input::Layout(Layout::new(
                    &node_name(*node),
                    names(live.clone()),
                    true,
                    targets,
                )),
            );
        }
    }

    fn note(&mut self, node: Option<usize>, note: impl FnOnce(Wall) -> Note) {
        if let Some(node) = node.filter(|node| self.live.contains(node)) {
            let at = Wall(self.now().0 + self.node_at(node).skew_ms);
            self.give(node, Input::Notes(vec![note(at)]));
        }
    }

    pub(super) fn check(&mut self, target: usize, state: State) {
        self.states[target] = state;
        let passed = (state == State::Up).then_some(Duration::from_millis(20));
        self.note(self.owners[target], |at| {
            Note::Seen(
                slot(target),
                Seen {
                    at,
                    state,
                    passed,
                    phases: health::Phases::default(),
                    counts: true,
                    is_excused: false,
                },
            )
        });
    }

    /// Normal operation for about this long: targets fail, recover and are paused.
    pub(super) fn work(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while self.world.now() < end {
            for target in 0..TARGETS {
                let state = match self.rng.below(10) {
                    0 => State::Down,
                    1 => State::Paused,
                    _ => State::Up,
                };
                self.check(target, state);
            }
            let pause = Duration::from_millis(5_000 + self.rng.below(INTERVAL.as_millis() as u64));
            self.pass(pause);
        }
    }

    fn give(&mut self, node: usize, input: Input) {
        let mut results = self
            .world
            .act(host(node), |node, now| node.call(now, input));
        self.result = results.pop();
    }

    pub(super) fn pass(&mut self, span: Duration) {
        let (mut at, end) = (self.now(), self.world.now() + span);
        while let Some(mut step) = self.world.step_until(end) {
            self.result = step.observed.pop().or(self.result.take());
        }
        while at < self.now() {
            let period = Resolution::Minutes.period_at(at);
            let until = Resolution::Minutes.start(period + 1).min(self.now());
            for target in (0..TARGETS).filter(|target| self.owners[*target].is_some()) {
                let (up, down) = self.truth[target].entry(period).or_default();
                match self.states[target] {
                    State::Up => *up += until.0.abs_diff(at.0),
                    State::Down => *down += until.0.abs_diff(at.0),
                    State::Unknown | State::Paused => {}
                }
            }
            at = until;
        }
    }

    /// Reads a target's history on a node, from its own copy and those of `peers`.
    pub(super) fn read(
        &mut self,
        node: usize,
        target: usize,
        peers: &[usize],
        slices: &[Slice],
    ) -> TargetHistory {
        // The invariants are about what the replicas hold, not about whether a read gets through.
        let link = std::mem::replace(&mut self.world.network.default, Link::distant(0));
        let peers = peers
            .iter()
            .copied()
            .filter(|peer| *peer != node)
            .map(node_name)
            .collect();
        self.give(
            node,
            Input::Request(Question {
                number: 1,
                targets: vec![(name(target), peers)],
                slices: slices.to_vec(),
            }),
        );

        self.pass(Duration::ZERO);
        self.world.network.default = link;
        self.result
            .take()
            .expect("all live replicas respond")
            .remove(0)
    }
}
