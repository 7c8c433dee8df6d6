//! Nodes that run the history and its ledger, on files in memory and a network that a test can cut.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base::{Duration, Rng, Slot, Time, Version, Wall};
use health::{OpenRow, View};
use model::{Definition, Locations, ProbeSpec, Reason, Source, State, Status};

use crate::ledger::{Folder, Ledger, Month, Span, Tally, Timelines};
use crate::{Broken, History, Input, Layout, Note, Output, Pages, Seen, Terms, name_of};

/// Long enough for a test to skip hours between two checks.
pub(super) const INTERVAL: Duration = Duration::from_hours(6);

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub(super) bytes: Arc<Mutex<Vec<u8>>>,
    is_full: Arc<Mutex<bool>>,
}

impl Pages for File {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let bytes = self.bytes.lock().unwrap();
        let bytes = bytes.get(at as usize..).unwrap_or_default();
        let (known, missing) = into.split_at_mut(into.len().min(bytes.len()));
        known.copy_from_slice(&bytes[..known.len()]);
        missing.fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, new: &[u8]) -> Result<(), Broken> {
        if *self.is_full.lock().unwrap() {
            return Err(Broken);
        }
        let (mut bytes, end) = (self.bytes.lock().unwrap(), at as usize + new.len());
        let length = bytes.len().max(end);
        bytes.resize(length, 0);
        bytes[at as usize..end].copy_from_slice(new);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.bytes.lock().unwrap().len() as u64
    }
}

/// A node's ledger, which outlives its process.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) files: Arc<Mutex<BTreeMap<Month, File>>>,
    pub(super) is_full: Arc<Mutex<bool>>,
}

impl Disk {
    pub(super) fn size(&self) -> u64 {
        self.files.lock().unwrap().values().map(File::size).sum()
    }
}

impl Folder for Disk {
    fn months(&self) -> Vec<Month> {
        self.files.lock().unwrap().keys().copied().collect()
    }

    fn open(&self, month: Month) -> Box<dyn Pages> {
        let file = self.files.lock().unwrap().entry(month).or_default().clone();
        let is_full = Arc::clone(&self.is_full);
        Box::new(File { is_full, ..file })
    }

    fn remove(&self, month: Month) {
        self.files.lock().unwrap().remove(&month);
    }
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) history: Option<History>,
    booted: Duration,
    cells: File,
    pub(super) disk: Disk,
    /// Only nodes on the same side reach each other.
    pub(super) side: u8,
    /// The targets as the node knew them when it was cut off.
    pub(super) outdated: Option<Vec<Option<Target>>>,
    /// The node runs a release without a ledger.
    pub(super) is_older: bool,
    /// The node runs by itself, and is no member of the cluster yet.
    pub(super) is_trial: bool,
    pub(super) zone: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) title: Option<String>,
    pub(super) group: String,
    pub(super) state: State,
    pub(super) is_maintained: bool,
    pub(super) from: Option<Locations>,
}

impl Target {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            title: None,
            group: "web".to_owned(),
            state: State::Up,
            is_maintained: false,
            from: None,
        }
    }

    fn row(&self, slot: Slot) -> OpenRow {
        let definition = Definition {
            title: self.title.as_deref().map(Arc::from),
            interval: INTERVAL,
            from: self.from.clone(),
            paused: self.state == State::Paused,
            group: Some(self.group.as_str().into()),
            labels: [("team".into(), "payments".into())].into(),
            ..Definition::new(&self.name, ProbeSpec::new(2, |_| {}))
        };
        let status = Status::new(Wall(0)).changed(self.state, Wall(0), Reason::None, None, 1);
        OpenRow::new(
            slot,
            Arc::new(definition),
            (Source::File, false),
            status,
            None,
        )
    }
}

#[derive(Debug)]
pub(super) struct Fleet {
    pub(super) nodes: Vec<Node>,
    /// By slot. `None` is a deleted target.
    pub(super) targets: Vec<Option<Target>>,
    pub(super) wall: Wall,
    elapsed: Duration,
    pub(super) rng: Rng,
    /// The percentage of messages that are lost.
    pub(super) loss: u64,
    pub(super) retention: u32,
    /// There is one more member, which never sends a message.
    pub(super) is_one_silent: bool,
}

fn view_of(targets: &[Option<Target>]) -> Arc<View> {
    let targets = (0..).map(Slot).zip(targets);
    let rows = targets.filter_map(|(slot, it)| Some(it.as_ref()?.row(slot)));
    Arc::new(View::of(Version::default(), rows.collect()))
}

fn node_name(node: usize) -> Arc<str> {
    format!("n{node:03}").into()
}

impl Fleet {
    /// Starts nodes on the 20th of December 2025.
    pub(super) fn start(seed: u64, nodes: usize, targets: usize) -> Self {
        let mut fleet = Self {
            nodes: Vec::new(),
            targets: Vec::from_iter((0..targets).map(|n| Some(Target::new(&format!("shop-{n}"))))),
            wall: Wall(month("2025-12").from + 19 * 86_400_000),
            elapsed: Duration::ZERO,
            rng: Rng::new(seed),
            loss: 0,
            retention: 25,
            is_one_silent: false,
        };
        for _ in 0..nodes {
            fleet.add_node();
        }
        fleet.settle();
        fleet.check();
        fleet
    }

    pub(super) fn add_node(&mut self) -> usize {
        self.nodes.push(Node::default());
        self.boot(self.nodes.len() - 1);
        self.nodes.len() - 1
    }

    pub(super) fn boot(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let mut history = History::new(Box::new(node.cells.clone()), self.wall, self.rng.word());
        if !node.is_older {
            let mut ledger = Ledger::new(node_name(at), Box::new(node.disk.clone()));
            ledger.set_retention(self.retention);
            history.keep_ledger(ledger);
        }
        (node.history, node.booted) = (Some(history), self.elapsed);
        self.connect();
    }

    /// Kills a node just after it has reported that it runs.
    pub(super) fn kill(&mut self, at: usize) {
        self.feed(at, Input::Running(true));
        self.nodes[at].history = None;
        self.connect();
    }

    /// Cuts a node off. It does not learn of any change of the targets until [`Self::heal`].
    pub(super) fn cut_off(&mut self, at: usize) {
        (self.nodes[at].side, self.nodes[at].outdated) = (1, Some(self.targets.clone()));
        self.connect();
    }

    pub(super) fn heal(&mut self) {
        for node in &mut self.nodes {
            (node.side, node.outdated) = (0, None);
        }
        self.connect();
    }

    pub(super) fn live(&self) -> Vec<usize> {
        Vec::from_iter((0..self.nodes.len()).filter(|at| self.nodes[*at].history.is_some()))
    }

    fn beside(&self, at: usize) -> Vec<usize> {
        let mut live = self.live();
        live.retain(|it| self.nodes[*it].side == self.nodes[at].side);
        live
    }

    /// Gives each node the members that it reaches.
    pub(super) fn connect(&mut self) {
        for at in self.live() {
            let members = self
                .beside(at)
                .into_iter()
                .chain(self.is_one_silent.then_some(999));
            let names = Vec::from_iter(members.map(node_name));
            let targets = self.targets.iter().flatten();
            let targets = targets.map(|it| (name_of(&it.name), names.iter()));
            let mut layout = Layout::new(&node_name(at), names.clone(), true, targets);
            layout.is_cut_off = !self.nodes[at].is_trial && 2 * names.len() <= self.live().len();
            layout.zone = self.nodes[at].zone.into();
            self.feed(at, Input::Layout(layout));
        }
    }

    /// Passes an input to a node, and delivers all messages that result from it.
    pub(super) fn feed(&mut self, at: usize, input: Input) {
        let mut inputs = std::collections::VecDeque::from([(at, input)]);
        while let Some((at, input)) = inputs.pop_front() {
            let (reached, node) = (self.beside(at), &mut self.nodes[at]);
            let now = Time::ZERO + (self.elapsed - node.booted);
            let history = node.history.as_mut().expect("it runs");
            history.handle(now, self.wall, input);
            while let Some(output) = history.poll() {
                if let Output::Send(to, bytes) = output
                    && let Some(to) = reached.iter().find(|it| node_name(**it) == to)
                    && self.rng.below(100) >= self.loss
                {
                    inputs.push_back((*to, Input::Received(node_name(at), bytes)));
                }
            }
        }
    }

    pub(super) fn pass(&mut self, span: Duration) {
        self.elapsed += span;
        self.wall.0 += span.as_millis() as i64;
        for at in self.live() {
            self.feed(at, Input::Running(true));
        }
    }

    /// Lets a minute pass in which the nodes exchange what they know.
    pub(super) fn settle(&mut self) {
        (0..60).for_each(|_| self.pass(Duration::from_secs(1)));
    }

    pub(super) fn view(&self) -> Arc<View> {
        view_of(&self.targets)
    }

    /// Checks every target on each side, and shows the targets to every node.
    pub(super) fn check(&mut self) {
        self.check_without(usize::MAX);
    }

    /// The same, but the node `silent` gets no targets, and is not told that it has lost its own.
    pub(super) fn check_without(&mut self, silent: usize) {
        for at in self.live() {
            let known = self.nodes[at].outdated.as_ref().unwrap_or(&self.targets);
            let view = view_of(known);
            let targets = Vec::from_iter((0..).map(Slot).zip(known.clone()));
            let mut owners = self.beside(at);
            owners.retain(|it| *it != silent);
            let mut notes = Vec::new();
            for (slot, target) in targets.iter().filter(|_| at != silent) {
                match target {
                    None => notes.push(Note::Gone(*slot)),
                    Some(it) if owners[slot.index() % owners.len()] == at => {
                        notes.extend(self.notes(*slot, it));
                    }
                    Some(_) => notes.push(Note::Left(*slot)),
                }
            }
            self.feed(at, Input::Notes(notes));
            self.feed(at, Input::Targets(view));
        }
    }

    fn notes(&self, slot: Slot, target: &Target) -> [Note; 2] {
        let terms = Terms {
            name: name_of(&target.name),
            good_for: 2 * INTERVAL,
            content: Duration::from_millis(500),
        };
        let seen = Seen {
            at: self.wall,
            state: target.state,
            passed: (target.state == State::Up).then_some(Duration::from_millis(20)),
            phases: model::Phases::default(),
            counts: !target.is_maintained,
            is_excused: target.is_maintained,
        };
        [Note::Terms(slot, terms), Note::Seen(slot, seen)]
    }

    pub(super) fn ledger(&mut self, at: usize) -> &mut Ledger {
        let history = self.nodes[at].history.as_mut().expect("it runs");
        history.ledger().expect("it keeps a ledger")
    }

    /// One node's figures for each group and title.
    pub(super) fn report(&mut self, at: usize, range: Span) -> BTreeMap<(String, String), Tally> {
        let now = self.wall;
        let mut timelines = Timelines::default();
        self.ledger(at).read(range, &mut timelines);
        let mut rows = BTreeMap::<_, Tally>::new();
        for course in timelines.finish(now) {
            let account = course.account(range, |it| {
                let title = it.title.as_ref().unwrap_or(&it.name);
                Some((it.group.as_deref()?.to_owned(), title.to_string()))
            });
            for (key, tally, _) in account.rows {
                rows.entry(key).or_default().add(&tally);
            }
        }
        rows
    }

    /// The sum of those figures.
    pub(super) fn total(&mut self, at: usize, range: Span) -> Tally {
        let mut total = Tally::default();
        self.report(at, range).values().for_each(|it| total.add(it));
        total
    }

    /// Sets the wall clock of all nodes.
    pub(super) fn jump(&mut self, to: i64) {
        self.wall = Wall(to);
        self.pass(Duration::ZERO);
    }
}

pub(super) fn month(text: &str) -> Span {
    let month = Month::parse(text).unwrap();
    Span {
        from: month.start().0,
        until: month.end().0,
    }
}
