//! A year of the memory of months: nodes that die, leave, come back and lose their disks, targets that
//! fail, messages that are lost; and at its end what any node tells of every window.
//!
//! The memories are the product's own. Who owns what is a plain draw here, and a dead owner is replaced
//! after half a minute: membership has simulations of its own. Start reading at [`Year::run`].

mod keeper;
mod pages;
mod truth;

use std::sync::Arc;

use base::{Duration, Rng, Slot, Wall, Way};
use health::history::{
    History, Input, Message, Note, Output, Past, Question, Ring, Seen, Sum, Terms,
};
use world::{Host, Link, Node as _, World};

use keeper::{BEGIN, Keeper, host, node_name, wall};
use pages::Sheets;
use truth::Truth;

const NODES: usize = 5;
const TARGETS: usize = 3;
/// Each target is checked once a minute.
const MINUTE: i64 = 60_000;
/// How long nobody has what a dead node owned.
const UNOWNED: i64 = 30_000;

/// What outlives a node's process.
#[derive(Debug)]
struct Node {
    sheets: Sheets,
    /// When it comes back.
    back_at: i64,
}

/// How a window was told, beside how it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told {
    /// How long the window is.
    pub over: Duration,
    /// What was told, in seconds: up and down.
    pub told: (u64, u64),
    /// What was true.
    pub true_of: (u64, u64),
    /// How often the target changed hands in it.
    pub takeovers: u64,
}

/// A year of a few targets on five nodes.
pub struct Year {
    world: World<Keeper>,
    rng: Rng,
    nodes: Vec<Node>,
    truths: Vec<Truth>,
    /// By target and node: the lowest that lives owns.
    draws: [[u64; NODES]; TARGETS],
    /// Who owns each target, and since when that is in force.
    owners: Vec<(usize, i64)>,
    told: Option<(Vec<Past>, Vec<Arc<str>>)>,
}

impl Year {
    /// A year, drawn from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        // One message in a hundred is lost.
        let mut world = World::scripted(seed, Link::lossy(10));
        for node in 0..NODES {
            world.host_at(host(node).address(0));
        }
        let nodes = (0..NODES).map(|_| Node {
            sheets: Sheets::default(),
            back_at: BEGIN,
        });
        let mut rng = Rng::new(seed);
        let truths = (0..TARGETS).map(|_| Truth::draw(BEGIN, &mut rng)).collect();
        let draws = std::array::from_fn(|_| std::array::from_fn(|_| rng.word()));
        let mut year = Self {
            world,
            draws,
            truths,
            rng,
            nodes: nodes.collect(),
            owners: vec![(usize::MAX, 0); TARGETS],
            told: None,
        };
        (0..NODES).for_each(|node| year.start(node));
        year
    }

    /// Lets so many days pass, kills an owner, and asks another node of every window.
    pub fn run(mut self, days: i64) -> Vec<Told> {
        let end = BEGIN + days * 86_400_000;
        while self.now() < end {
            self.pass(Duration::from_mins(1));
            self.trouble();
            self.check();
            for node in 0..NODES {
                self.give(node, Input::Tick);
            }
        }
        // What is asked is what the keepers hold, not whether a question gets through.
        self.world.network.default = Link::distant(0);
        let victim = self.order(0)[0];
        self.world.kill(host(victim));
        self.nodes[victim].back_at = i64::MAX;
        let reader = (victim + 1) % NODES;
        if !self.runs(reader) {
            self.start(reader);
        }
        let days = [1, 7, 30, 90, 365].map(|days| Duration::from_hours(days * 24));
        let windows = [Duration::from_hours(1)].into_iter().chain(days);
        let all = windows.flat_map(|over| (0..TARGETS).map(move |target| (target, over)));
        all.map(|(target, over)| self.ask(reader, target, over))
            .collect()
    }

    fn start(&mut self, node: usize) {
        let pages = Box::new(self.nodes[node].sheets.clone());
        let history = History::new(pages, Wall(self.now()), self.rng.word());
        self.world.start(host(node), Keeper(history));
        let terms = (0..TARGETS).map(|target| Note::Terms(slot(target), terms(target)));
        self.give(node, Input::Notes(terms.collect()));
    }

    fn runs(&self, node: usize) -> bool {
        self.world.is_running(host(node))
    }

    /// The wall clock of all nodes, in milliseconds.
    const fn now(&self) -> i64 {
        wall(self.world.now()).0
    }

    /// Nodes die and come back; at most two are away at once.
    fn trouble(&mut self) {
        for node in 0..NODES {
            let is_dead = !self.runs(node);
            if is_dead && self.now() >= self.nodes[node].back_at {
                if self.rng.chance(5) {
                    self.nodes[node].sheets = Sheets::default();
                }
                self.start(node);
            }
            let away = NODES - self.world.nodes().count();
            // About every ten days.
            if is_dead || away >= 2 || self.rng.below(14_400) > 0 {
                continue;
            }
            if self.rng.chance(50) {
                let owned = (0..TARGETS).filter(|target| self.order(*target)[0] == node);
                let left = owned.map(|target| Note::Left(slot(target))).collect();
                self.give(node, Input::Notes(left));
                self.give(node, Input::Stop);
            }
            self.world.kill(host(node));
            let most = if self.rng.chance(30) { 4_320 } else { 10 };
            let minutes = 1 + self.rng.below(most);
            self.nodes[node].back_at = self.now() + minutes.cast_signed() * MINUTE;
        }
    }

    /// The living nodes for a target, best first.
    fn order(&self, target: usize) -> Vec<usize> {
        let living = (0..NODES).filter(|node| self.runs(*node));
        let mut order: Vec<usize> = living.collect();
        order.sort_unstable_by_key(|node| self.draws[target][*node]);
        order
    }

    /// Every owner checks its targets; what it says of their states is what was decided.
    fn check(&mut self) {
        for target in 0..TARGETS {
            let owner = self.order(target)[0];
            if self.owners[target].0 != owner {
                let former = self.owners[target].0;
                if former < NODES {
                    self.give(former, Input::Notes(vec![Note::Left(slot(target))]));
                }
                self.owners[target] = (owner, self.now() + UNOWNED);
                let now = self.now();
                self.truths[target].takeovers.push(now);
            }
            if self.owners[target].1 > self.now() {
                continue;
            }
            let truth = &self.truths[target];
            let (at, state) = (Wall(self.now()), truth.state_at(self.now()));
            let took = Duration::from_millis(20 + self.rng.below(10));
            let seen = Seen {
                at,
                state,
                passed: (state == health::State::Up).then_some(took),
                counts: true,
            };
            let turns = truth.turns(self.now() - MINUTE, self.now());
            let turns = turns.map(|(at, to)| Note::Turned(name(target), Wall(at), to));
            let notes = turns.chain([Note::Seen(slot(target), seen)]).collect();
            self.give(owner, Input::Notes(notes));
        }
    }

    fn give(&mut self, node: usize, input: Input) {
        for output in self
            .world
            .act(host(node), |keeper, now| keeper.call(now, input))
        {
            self.carry_out(host(node), output);
        }
    }

    fn carry_out(&mut self, from: Host, output: Output) {
        match output {
            Output::Share(records) => {
                for (slot, record) in records {
                    let message = Message::Cells(vec![record]).encode();
                    self.tell_keepers(from, slot, &message);
                }
            }
            Output::Lack(names) => {
                for (slot, name, since) in names {
                    let message = Message::Lack(vec![(name, since)]).encode();
                    self.tell_keepers(from, slot, &message);
                }
            }
            Output::Say(node, message) => {
                let to = node.parse().expect("nodes are named by their addresses");
                self.world.send(from, to, Way::Datagram, message.encode());
            }
            Output::Told(_, pasts, silent) => self.told = Some((pasts, silent)),
        }
    }

    /// Owner and standbys, all but the sender.
    fn tell_keepers(&mut self, from: Host, slot: Slot, message: &[u8]) {
        let keepers = self.order(slot.index()).into_iter().take(3);
        for to in keepers.map(host).filter(|to| *to != from) {
            self.world
                .send(from, to.address(0), Way::Datagram, message.to_vec());
        }
    }

    fn pass(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while let Some(step) = self.world.step_until(end) {
            for output in step.observed {
                self.carry_out(step.host.expect("a node said it"), output);
            }
        }
    }

    fn ask(&mut self, reader: usize, target: usize, over: Duration) -> Told {
        let now = Wall(self.now());
        let (ring, from) = Ring::for_the_last(over, now);
        let keepers = self.order(target).into_iter().take(3);
        let others = keepers.filter(|node| *node != reader);
        let others = others.map(|node| node_name(host(node)));
        let question = Question {
            number: 1,
            targets: vec![(name(target), others.collect())],
            slices: vec![(ring, from, ring.period_at(now))],
        };
        self.give(reader, Input::Ask(question));
        self.pass(Duration::ZERO);
        let (pasts, silent) = self.told.take().expect("all that live have answered");
        assert_eq!(silent, Vec::<Arc<str>>::new());
        let sum = Sum::of(pasts[0].values().copied());
        let truth = &self.truths[target];
        let begin = ring.start(from).0.max(BEGIN);
        Told {
            over,
            told: (sum.up_ms / 1_000, sum.down_ms / 1_000),
            true_of: truth.between(begin, self.now()),
            takeovers: truth.takeovers.iter().filter(|at| **at >= begin).count() as u64,
        }
    }
}

fn slot(target: usize) -> Slot {
    Slot(u32::try_from(target).expect("a few targets"))
}

const fn name(target: usize) -> u64 {
    1_000 + target as u64
}

fn terms(target: usize) -> Terms {
    Terms {
        name: name(target),
        good_for: Duration::from_secs(127),
        content: Duration::from_millis(500),
    }
}
