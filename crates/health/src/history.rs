//! A memory of months: how long each target was up and down, and how fast it answered.
//!
//! Drive it with [`History::new`], [`History::handle`], [`History::poll`] until `None`, and
//! [`History::deadline`]. The owner of a target counts the period that is under way and writes it
//! down when it is over; its standbys get a copy. Of two copies the one that saw more counts, so a
//! takeover doubles nothing (`history/cell.rs`). Whoever wants to know asks owner and standbys.
//! Does not know files, sockets or who owns what.

mod cell;
mod ring;
mod running;
mod shelf;
mod step;
mod talk;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

pub use cell::{Cell, RANKS, Sum};
pub use ring::Ring;
pub use running::{Seen, Terms};
pub use shelf::{Broken, MAGIC, Pages};
pub use step::Step;
pub use talk::{Message, Record, Slice};

use crate::status::State;
use running::{Running, is_set_back};
use shelf::Shelf;

/// What happens to a memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// What the checks of this node say, in order.
    Notes(Vec<Note>),
    /// Another node, by this name, says something.
    Heard(Arc<str>, Vec<u8>),
    /// Somebody here wants to know.
    Ask(Question),
    /// This node owns or stands by the targets with these names' hashes. Others are forgotten once
    /// nothing was heard of them for a week.
    Keep(BTreeSet<u64>),
    /// The deadline has come.
    Tick,
    /// The process is about to end: write what was seen so far.
    Stop,
}

/// Something that the checks of this node say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// From now on this slot means this target.
    Terms(Slot, Terms),
    /// The target's owner, this node, has checked it.
    Seen(Slot, Seen),
    /// This node is its owner from now on, and its state was fresh: it holds for so long, until the
    /// first check here.
    Trusted(Slot, Wall, State, Duration),
    /// The target with this name's hash changed its state.
    Turned(u64, Wall, State),
    /// Another node owns the target now, or nobody.
    Left(Slot),
    /// The slot means nothing any more.
    Gone(Slot),
}

/// A question for the memory of targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// Comes back with the answer.
    pub number: u64,
    /// The hashes of their names, each with the other nodes that are to be asked.
    pub targets: Vec<(u64, Vec<Arc<str>>)>,
    /// Which periods.
    pub slices: Vec<Slice>,
}

/// What is known of one target, by period.
pub type Past = BTreeMap<(Ring, u32), Cell>;

/// What a memory wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Tell the other nodes that keep the slot's target this.
    Share(Vec<(Slot, Record)>),
    /// Ask the other nodes that keep the slot's target for what came since this hour.
    Lack(Vec<(Slot, u64, u32)>),
    /// Tell the node of this name.
    Say(Arc<str>, Message),
    /// The answer to a question, in its order, and who did not say anything in time.
    Told(u64, Vec<Past>, Vec<Arc<str>>),
}

/// The number of what is told though no question has a number for it.
const SUPPLY: u64 = 0;
/// How long other nodes have for their answer.
const PATIENCE: Duration = Duration::from_millis(400);
/// Periods that are written in one go: whoever asks meanwhile does not wait for all of them.
const WRITES: usize = 2_000;
/// Names that are asked for in a second.
const LACKS: usize = 200;
/// How long after an hour it is folded: by then its last minutes have come from everybody.
const FOLD_AFTER: i64 = 120_000;

/// The memory of one node.
#[derive(Debug)]
pub struct History {
    shelf: Shelf,
    now: Time,
    wall: Wall,
    /// By slot: what this node owns.
    running: Vec<Option<Box<Running>>>,
    by_name: BTreeMap<u64, Slot>,
    /// The five minutes that are under way.
    period: u32,
    /// Periods that are over and wait to be written.
    closed: VecDeque<(Slot, u64, u32, Cell)>,
    /// Groups of targets whose hours are being folded, up to this one.
    folding: Option<(u32, u32)>,
    folded: u32,
    /// The hour at whose end it was tried last, and how much had failed before.
    tried: (u32, u64),
    lacking: VecDeque<Lacking>,
    lack_at: Time,
    waiting: BTreeMap<u64, Waiting>,
    last_number: u64,
    outputs: VecDeque<Output>,
}

/// A target of which something is missing here: whom to ask, and since which hour.
#[derive(Clone, Debug)]
struct Lacking {
    name: u64,
    since: u32,
    whom: Whom,
}

#[derive(Clone, Debug)]
enum Whom {
    Others(Slot),
    Node(Arc<str>),
}

/// A question that others were asked, too.
#[derive(Debug)]
struct Waiting {
    number: u64,
    names: Vec<u64>,
    pasts: Vec<Past>,
    silent: Vec<Arc<str>>,
    until: Time,
}

impl History {
    /// The memory that lies in these pages.
    #[must_use]
    pub fn new(pages: Box<dyn Pages>, wall: Wall, seed: u64) -> Self {
        let mut history = Self {
            shelf: Shelf::open(pages),
            now: Time::ZERO,
            wall,
            running: Vec::new(),
            by_name: BTreeMap::new(),
            period: Ring::Minutes.period_at(wall),
            closed: VecDeque::new(),
            folding: None,
            folded: 0,
            tried: (0, 0),
            lacking: VecDeque::new(),
            lack_at: Time::ZERO,
            waiting: BTreeMap::new(),
            // Answers to an earlier life fit no question of this one.
            last_number: seed >> 1 | 1,
            outputs: VecDeque::new(),
        };
        let hour = Ring::Hours.period_at(wall);
        // The clock may have been ahead in an earlier life; what is folded twice stays as it is.
        history.folded = history.shelf.folded().min(hour.saturating_sub(1));
        for group in 0..history.shelf.groups() {
            history.fold(group, hour);
        }
        history.folded = hour;
        history.shelf.set_folded(hour);
        history.outputs.clear();
        history
    }

    /// Takes in what happened.
    pub fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        (self.now, self.wall) = (now, wall);
        match input {
            Input::Notes(notes) => notes.into_iter().for_each(|note| self.note(note)),
            Input::Heard(from, bytes) => self.heard(&from, &bytes),
            Input::Ask(question) => self.ask(question),
            Input::Keep(names) => self.keep(&names),
            Input::Tick => {}
            Input::Stop => return self.stop(),
        }
        self.turn(wall);
        self.work();
    }

    /// What shall be done next; drain until `None`.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to give [`Input::Tick`], if nothing happens before.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let is_busy = !self.closed.is_empty() || self.folding.is_some();
        let work = is_busy.then_some(self.now);
        let lack = (!self.lacking.is_empty()).then_some(self.lack_at);
        let given_up = self.waiting.values().map(|waiting| waiting.until).min();
        [work, lack, given_up].into_iter().flatten().min()
    }

    /// How many targets are remembered, and how many reads and writes have failed.
    #[must_use]
    pub fn tally(&self) -> (usize, u64) {
        (self.shelf.len(), self.shelf.broken)
    }

    fn note(&mut self, note: Note) {
        match note {
            Note::Terms(slot, terms) => self.define(slot, terms),
            Note::Seen(slot, seen) => {
                self.turn(seen.at);
                if let Some(running) = self.at(slot) {
                    running.seen(&seen);
                }
            }
            Note::Trusted(slot, at, state, span) => {
                self.turn(at);
                if let Some(running) = self.at(slot) {
                    running.trust(at, state, span);
                }
            }
            Note::Turned(name, at, to) => {
                let slot = self.by_name.get(&name).copied();
                // Of the past are told events of others, whose clocks say nothing here.
                if slot.is_some() && at <= self.wall {
                    self.turn(at.max(Ring::Minutes.start(self.period)));
                }
                if let Some(running) = slot.and_then(|slot| self.at(slot)) {
                    running.turned(at, to);
                }
            }
            Note::Left(slot) => self.leave(slot),
            Note::Gone(slot) => {
                self.leave(slot);
                if let Some(running) = self.running.get_mut(slot.index()).and_then(Option::take) {
                    self.by_name.remove(&running.terms.name);
                }
            }
        }
    }

    fn at(&mut self, slot: Slot) -> Option<&mut Running> {
        self.running.get_mut(slot.index())?.as_deref_mut()
    }

    fn define(&mut self, slot: Slot, terms: Terms) {
        let wall = self.wall;
        if self
            .at(slot)
            .is_some_and(|old| old.terms.name != terms.name)
        {
            self.note(Note::Gone(slot));
        }
        if self.running.len() <= slot.index() {
            self.running.resize_with(slot.index() + 1, || None);
        }
        let running = &mut self.running[slot.index()];
        let fresh = || Box::new(Running::new(terms, wall));
        running.get_or_insert_with(fresh).terms = terms;
        self.by_name.insert(terms.name, slot);
    }

    /// What was seen so far is handed on at once: the next owner goes on from there.
    fn leave(&mut self, slot: Slot) {
        let period = self.period;
        let Some(running) = self.at(slot) else { return };
        let (name, cell) = (running.terms.name, running.leave());
        if !cell.is_empty() {
            self.closed.push_back((slot, name, period, cell));
        }
    }

    /// Closes the periods that have ended by `wall`.
    fn turn(&mut self, wall: Wall) {
        let period = Ring::Minutes.period_at(wall);
        if is_set_back(Ring::Minutes.start(self.period), wall) {
            // The clock was set back: what was seen belongs to where it was seen.
            self.close(wall);
            self.period = period;
        }
        while self.period < period {
            let end = Ring::Minutes.start(self.period + 1);
            let is_over = !self.close(end);
            self.period = if is_over { period } else { self.period + 1 };
        }
    }

    /// Ends the period that is under way; whether anything was seen in it.
    fn close(&mut self, end: Wall) -> bool {
        let before = self.closed.len();
        for (at, running) in self.running.iter_mut().enumerate() {
            let Some(running) = running else { continue };
            let cell = running.close(end);
            if !cell.is_empty() {
                let slot = Slot(u32::try_from(at).expect("slots are counted in 32 bits"));
                let name = running.terms.name;
                self.closed.push_back((slot, name, self.period, cell));
            }
        }
        self.closed.len() > before
    }

    fn stop(&mut self) {
        self.turn(self.wall);
        self.close(self.wall);
        while !self.closed.is_empty() {
            self.write_closed();
        }
    }

    /// A part of what is to be written: whoever asks comes in between.
    fn work(&mut self) {
        if !self.closed.is_empty() {
            self.write_closed();
        } else if let Some((group, hour)) = self.folding.take() {
            self.fold(group, hour);
            if group + 1 < self.shelf.groups() {
                self.folding = Some((group + 1, hour));
            } else if self.shelf.broken == self.tried.1 {
                self.folded = hour;
                self.shelf.set_folded(hour);
            }
        } else {
            let hour = Ring::Hours.period_at(Wall(self.wall.0 - FOLD_AFTER));
            // A clock that was ahead and is right again must not keep the hours from being folded.
            self.folded = self.folded.min(hour);
            self.tried.0 = self.tried.0.min(hour);
            // What a full disk did not take is tried again an hour later.
            if hour > self.folded.max(self.tried.0) {
                self.folding = Some((0, hour));
                self.tried = (hour, self.shelf.broken);
            }
        }
        self.fetch();
        self.give_up();
    }

    fn write_closed(&mut self) {
        let (mut shared, mut lacks) = (Vec::new(), Vec::new());
        let count = self.closed.len().min(WRITES);
        for (slot, name, period, seen) in self.closed.drain(..count) {
            let Some((place, is_new)) = self.shelf.place(name) else {
                continue;
            };
            // What this node, or the owner before it, saw of the same period stays.
            let before = self.shelf.get(place, Ring::Minutes, period);
            let cell = Sum::of([before, seen]).within(Ring::Minutes);
            self.shelf.put(place, Ring::Minutes, period, &cell);
            let running = self.running.get_mut(slot.index());
            let running = running.and_then(Option::as_deref_mut);
            if running.is_some_and(|running| !std::mem::replace(&mut running.is_known, true)) {
                lacks.push((slot, name, is_new));
            }
            let ring = Ring::Minutes;
            let record = Record {
                name,
                ring,
                period,
                cell,
            };
            shared.push((slot, record));
        }
        for (slot, name, is_new) in lacks {
            self.lack(name, is_new, self.wall, Whom::Others(slot));
        }
        self.outputs.push_back(Output::Share(shared));
    }

    /// Hours, days and weeks that ended before `hour` are written as the sums of their parts.
    fn fold(&mut self, group: u32, hour: u32) {
        let mut shared = Vec::new();
        for ring in [Ring::Hours, Ring::Days, Ring::Weeks] {
            let first = ring.period_at(Ring::Hours.start(self.folded));
            let end = ring.period_at(Ring::Hours.start(hour));
            // Parts are left of the latest only, and of the first where the clock was wrong since.
            let span = if ring == Ring::Hours { 2 } else { 13 };
            let early = end.min(first.saturating_add(span));
            let late = end.saturating_sub(span).max(early);
            for period in (first..early).chain(late..end) {
                for (name, cell) in self.shelf.fold(group, ring, period) {
                    let record = Record {
                        name,
                        ring,
                        period,
                        cell,
                    };
                    shared.extend(self.by_name.get(&name).map(|slot| (*slot, record)));
                }
            }
        }
        self.shelf.sweep(group, Ring::Hours.start(hour));
        if !shared.is_empty() {
            self.outputs.push_back(Output::Share(shared));
        }
    }

    /// Something may be missing here: others are asked for what came after the last hour that is
    /// known before this moment.
    fn lack(&mut self, name: u64, is_new: bool, before: Wall, whom: Whom) {
        let now = Ring::Hours.period_at(before);
        let place = self.shelf.find(name).filter(|_| !is_new);
        let known = place.and_then(|place| {
            let mut hours = (now.saturating_sub(Ring::Hours.count() - 1)..now).rev();
            hours.find(|hour| !self.shelf.get(place, Ring::Hours, *hour).is_empty())
        });
        self.lacking.push_back(Lacking {
            name,
            since: known.unwrap_or(0),
            whom,
        });
    }

    fn fetch(&mut self) {
        if self.lacking.is_empty() || self.now < self.lack_at {
            return;
        }
        self.lack_at = self.now + Duration::from_secs(1);
        let count = self.lacking.len().min(LACKS);
        let mut others = Vec::new();
        let mut nodes: BTreeMap<Arc<str>, Vec<(u64, u32)>> = BTreeMap::new();
        for Lacking { name, since, whom } in self.lacking.drain(..count) {
            match whom {
                Whom::Others(slot) => others.push((slot, name, since)),
                Whom::Node(node) => nodes.entry(node).or_default().push((name, since)),
            }
        }
        if !others.is_empty() {
            self.outputs.push_back(Output::Lack(others));
        }
        for (node, names) in nodes {
            self.outputs
                .push_back(Output::Say(node, Message::Lack(names)));
        }
    }

    fn keep(&mut self, names: &BTreeSet<u64>) {
        let today = Ring::Days.period_at(self.wall);
        for name in self.shelf.names() {
            if names.contains(&name) || self.by_name.contains_key(&name) {
                continue;
            }
            let Some(place) = self.shelf.find(name) else {
                continue;
            };
            let mut week = today.saturating_sub(7)..=today;
            if week.all(|day| {
                self.shelf
                    .whole(place, Ring::Days, day, self.wall)
                    .is_empty()
            }) {
                self.shelf.forget(name);
            }
        }
    }
}

/// What is said between nodes.
impl History {
    fn heard(&mut self, from: &Arc<str>, bytes: &[u8]) {
        match Message::decode(bytes) {
            Ok(Some(Message::Cells(records))) => self.take_in(from, records, true),
            Ok(Some(Message::Told(SUPPLY, records))) => self.take_in(from, records, false),
            Ok(Some(Message::Lack(names))) => self.supply(from, &names),
            Ok(Some(Message::Ask(number, slices, names))) => {
                let mut records = Vec::new();
                for name in names.into_iter().take(talk::NAMES_MAX) {
                    records.extend(records_of(name, self.look(name, &slices)));
                }
                let told = Message::Told(number, records);
                self.outputs.push_back(Output::Say(Arc::clone(from), told));
            }
            Ok(Some(Message::Told(number, records))) => self.told(from, number, records),
            Ok(None) | Err(_) => {}
        }
    }

    /// Copies: of each period the better one stays. An owner that has the worse is told, and asked
    /// for what is missing before; what comes of that ends there.
    fn take_in(&mut self, from: &Arc<str>, records: Vec<Record>, is_news: bool) {
        let mut better = Vec::new();
        for record in records {
            let Record {
                name,
                ring,
                period,
                cell,
            } = record;
            let is_due = period <= ring.period_at(self.wall).saturating_add(1);
            let Some((place, is_new)) = self.shelf.place(name).filter(|_| is_due) else {
                continue;
            };
            let own = self.shelf.get(place, ring, period);
            let best = own.or(cell);
            if best != own {
                self.shelf.put(place, ring, period, &best);
            } else if best != cell {
                better.push(Record {
                    cell: own,
                    ..record
                });
            }
            let before = period.saturating_sub(1);
            let is_gap = matches!(ring, Ring::Minutes | Ring::Hours)
                && own.is_empty()
                && self.shelf.get(place, ring, before).is_empty();
            if is_news && (is_new || is_gap) {
                let whom = Whom::Node(Arc::clone(from));
                self.lack(name, is_new, ring.start(period), whom);
            }
        }
        if is_news && !better.is_empty() {
            let cells = Message::Told(SUPPLY, better);
            self.outputs.push_back(Output::Say(Arc::clone(from), cells));
        }
    }

    /// All that is stored of these names since their hours.
    fn supply(&mut self, to: &Arc<str>, names: &[(u64, u32)]) {
        let mut records = Vec::new();
        for (name, since) in names.iter().take(LACKS) {
            let since = Ring::Hours.start(*since);
            let slices = Ring::ALL.map(|ring| {
                let now = ring.period_at(self.wall);
                let oldest = now.saturating_sub(ring.count() - 1);
                (ring, ring.period_at(since).max(oldest), now)
            });
            let Some(place) = self.shelf.find(*name) else {
                continue;
            };
            for (ring, from, to) in slices {
                for period in from..=to {
                    let cell = self.shelf.get(place, ring, period);
                    let name = *name;
                    if !cell.is_empty() {
                        records.push(Record {
                            name,
                            ring,
                            period,
                            cell,
                        });
                    }
                }
            }
        }
        // Each fits a message between nodes.
        for part in records.chunks(20_000) {
            let cells = Message::Told(SUPPLY, part.to_vec());
            self.outputs.push_back(Output::Say(Arc::clone(to), cells));
        }
    }

    /// What this node knows of a target, the period that is under way included.
    fn look(&mut self, name: u64, slices: &[Slice]) -> Past {
        let wall = self.wall;
        let slot = self.by_name.get(&name).copied();
        let period = self.period;
        let running = slot.and_then(|slot| self.at(slot));
        let running = running.map(|running| (period, running.cell_at(wall)));
        let waiting = self.closed.iter().filter(|closed| closed.1 == name);
        let young = waiting.map(|closed| (closed.2, closed.3)).chain(running);
        let young: Vec<(u32, Cell)> = young.collect();
        let place = self.shelf.find(name);
        let mut past = Past::new();
        for (ring, from, to) in slices {
            let now = ring.period_at(wall);
            let from = (*from).max(now.saturating_sub(ring.count() - 1));
            for period in from..=(*to).min(now) {
                let stored = place.map(|place| self.shelf.whole(place, *ring, period, wall));
                let is_of = |at: u32| ring.period_at(Ring::Minutes.start(at)) == period;
                let young = young.iter().filter(|(at, _)| is_of(*at));
                let mut young = young.map(|(_, cell)| *cell).peekable();
                let mut cell = stored.unwrap_or_default();
                if young.peek().is_some() {
                    cell = Sum::of(young.chain([cell])).within(*ring);
                }
                if !cell.is_empty() {
                    past.insert((*ring, period), cell);
                }
            }
        }
        past
    }

    fn ask(&mut self, question: Question) {
        let Question {
            number,
            targets,
            slices,
        } = question;
        let mut others: BTreeMap<Arc<str>, Vec<u64>> = BTreeMap::new();
        let (mut names, mut pasts) = (Vec::new(), Vec::new());
        for (name, nodes) in targets {
            pasts.push(self.look(name, &slices));
            names.push(name);
            for node in nodes {
                others.entry(node).or_default().push(name);
            }
        }
        if others.is_empty() {
            self.outputs
                .push_back(Output::Told(number, pasts, Vec::new()));
            return;
        }
        let mut silent = Vec::new();
        self.last_number += 1;
        for (node, names) in others {
            // One answer each: what is beyond is asked of nobody.
            let names = names.into_iter().take(talk::NAMES_MAX).collect();
            let ask = Message::Ask(self.last_number, slices.clone(), names);
            self.outputs.push_back(Output::Say(Arc::clone(&node), ask));
            silent.push(node);
        }
        let waiting = Waiting {
            number,
            names,
            pasts,
            silent,
            until: self.now + PATIENCE,
        };
        self.waiting.insert(self.last_number, waiting);
    }

    fn told(&mut self, from: &Arc<str>, number: u64, records: Vec<Record>) {
        let Some(waiting) = self.waiting.get_mut(&number) else {
            return;
        };
        let Some(at) = waiting.silent.iter().position(|node| node == from) else {
            return;
        };
        waiting.silent.remove(at);
        let places = waiting.names.iter().enumerate();
        let places: BTreeMap<u64, usize> = places.map(|(at, name)| (*name, at)).collect();
        for record in records {
            if let Some(at) = places.get(&record.name) {
                let key = (record.ring, record.period);
                let cell = waiting.pasts[*at].entry(key).or_default();
                *cell = cell.or(record.cell);
            }
        }
        if waiting.silent.is_empty() {
            waiting.until = self.now;
        }
    }

    /// Answers what is complete, or has waited long enough.
    fn give_up(&mut self) {
        let now = self.now;
        let over = self.waiting.extract_if(.., |_, w| w.until <= now);
        for (_, waiting) in over {
            self.outputs
                .push_back(Output::Told(waiting.number, waiting.pasts, waiting.silent));
        }
    }
}

fn records_of(name: u64, past: Past) -> impl Iterator<Item = Record> {
    past.into_iter().map(move |((ring, period), cell)| Record {
        name,
        ring,
        period,
        cell,
    })
}
