//! Sorts the records of some months into one timeline per target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::chunk::Chunk;
use super::eras::{self, Change, Era, Lists};
use super::sides::{Side, Sides};
use super::{Mark, Phase, Profile, Record, Span, Spans, Summary};
use crate::history::name_of;

/// What one log says about a span.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    /// The phase, and whether a lost chunk may have ended it.
    Phase(Phase, bool),
    Summary(Box<Summary>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Piece {
    pub(super) span: Span,
    pub(super) content: Content,
    pub(super) side: Side,
}

impl Piece {
    /// Of overlapping pieces, the greatest counts: an outage that any node recorded is downtime, except in a
    /// window of the majority.
    pub(super) fn rank(&self) -> (u8, bool, &Self) {
        let is_minority = self.side == Side::Minority;
        match &self.content {
            Content::Summary(it) if it.is_converted => (0, false, self),
            Content::Summary(_) => (if is_minority { 3 } else { 7 }, true, self),
            Content::Phase(phase, is_doubtful) => {
                let rank = match (phase, is_minority) {
                    (Phase::Up | Phase::MaintenanceUp, true) => 1,
                    (Phase::Up, false) => 2,
                    (Phase::MaintenanceDown, true) => 3,
                    (Phase::Down, true) => 4,
                    (Phase::MaintenanceUp, false) => 5,
                    (Phase::MaintenanceDown, false) => 6,
                    (Phase::Down, false) => 8,
                };
                (rank, !is_doubtful, self)
            }
        }
    }
}

/// What one log consists of in one month.
#[derive(Debug, Default)]
struct Part<'a> {
    chunks: BTreeMap<u32, Chunk<'a>>,
    marks: Vec<Mark>,
    /// Its [`Record::CutOff`]s, by the number of their chunk.
    cut_offs: BTreeMap<u32, (Wall, bool)>,
    /// Its [`Record::Repeat`].
    repeat: Option<Wall>,
}

impl Part<'_> {
    /// The times in which its node ran with a majority.
    fn majority(&self) -> Vec<Span> {
        let heads = self.chunks.values().map(|it| it.head);
        let month = heads.clone().next().map(|it| it.month);
        let times = heads.filter(|it| it.is_complete);
        let marks = self.marks.iter().filter(|it| Some(it.month) == month);
        let times = times.map(|it| it.at.0).chain(marks.map(|it| it.until.0));
        let from = times.clone().min().unwrap_or(0);
        let until = times.max().unwrap_or(0);
        let sides = Sides::new(&self.cut_off(), &Spans::default());
        let own = sides
            .of(Span { from, until })
            .filter(|it| it.1 == Side::Majority);
        own.map(|it| it.0).collect()
    }

    fn cut_off(&self) -> Spans {
        let starts = self.cut_offs.values();
        let ends = starts.clone().skip(1).map(|it| it.0.0).chain([i64::MAX]);
        let spans = starts.zip(ends).filter(|((_, is_cut_off), _)| *is_cut_off);
        Spans::from_iter(spans.map(|((Wall(from), _), until)| Span { from: *from, until }))
    }
}

/// Everything that the ledger says about one target.
#[derive(Debug, Default)]
pub struct Timeline {
    pub(super) pieces: Vec<Piece>,
    changes: Vec<(Wall, Change)>,
    pub(super) eras: Vec<Era>,
}

impl Timeline {
    /// The target's name.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.eras[0].1.name
    }
}

/// The timelines of some targets, while their records are being read.
#[derive(Debug, Default)]
pub struct Timelines {
    /// The hashes of the targets to keep; `None` for all.
    selected: Option<BTreeSet<u64>>,
    targets: BTreeMap<u64, Timeline>,
    lists: Lists,
    records: usize,
}

impl Timelines {
    /// The most records that are held. They take about 500 MB.
    pub const RECORDS_MAX: usize = 8_000_000;

    /// Keeps only the targets that have a profile in these months for which `selects` is true.
    pub fn select(&mut self, month: &[u8], selects: impl Fn(&Profile) -> bool) {
        let selected = self.selected.get_or_insert_default();
        for record in Chunk::all(month).flat_map(|(_, chunk)| chunk.records()) {
            if let Record::Define(_, profile) | Record::Assume(_, profile) = record
                && selects(&profile)
            {
                selected.insert(name_of(&profile.name));
            }
        }
    }

    /// Keeps the target with this name.
    pub fn include(&mut self, name: &str) {
        self.selected.get_or_insert_default().insert(name_of(name));
    }

    /// Whether a profile of this target has been read.
    #[must_use]
    pub fn knows(&self, name: &str) -> bool {
        let timeline = self.targets.get(&name_of(name));
        timeline.is_some_and(|it| !it.changes.is_empty())
    }

    /// Whether records were left out, because there are more than [`Self::RECORDS_MAX`].
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.records > Self::RECORDS_MAX
    }

    /// Reads all chunks of one month. `marks` are those of [`super::Status`].
    pub fn add_month(&mut self, bytes: &[u8], marks: &[Mark]) {
        let mut logs: BTreeMap<u64, Part<'_>> = BTreeMap::new();
        let mut marks = marks.to_vec();
        for (_, chunk) in Chunk::all(bytes) {
            let part = logs.entry(chunk.head.log).or_default();
            let number = chunk.head.number;
            part.chunks.insert(number, chunk);
            for record in chunk.records().indexed() {
                match record {
                    Record::Mark(mark) => marks.push(mark),
                    Record::CutOff(at, it) => drop(part.cut_offs.insert(number, (at, it))),
                    Record::Repeat(at) => part.repeat = Some(at),
                    _ => {}
                }
            }
        }
        for mark in marks {
            logs.entry(mark.log).or_default().marks.push(mark);
        }
        let majority = Spans::from_iter(logs.values().flat_map(Part::majority));
        for part in logs.into_values() {
            self.add_log(part, &majority);
        }
    }

    fn add_log(&mut self, part: Part<'_>, majority: &Spans) {
        let sides = Sides::new(&part.cut_off(), majority);
        // Each target's phase, since when it has it, and the number of holes before that.
        let mut open: BTreeMap<u64, (Phase, Wall, usize)> = BTreeMap::new();
        // The time before each run of lost chunks.
        let mut holes: Vec<Wall> = Vec::new();
        let mut next = 0;
        let mut until = Wall(0);
        let mut month = None;
        for chunk in part.chunks.into_values() {
            holes.extend((chunk.head.number != next).then_some(until));
            (next, month) = (chunk.head.number + 1, Some(chunk.head.month));
            // A list that repeats the previous month's has been true since this month began.
            let start = chunk.head.month.start();
            for record in chunk.records() {
                let Record::Phase(name, mut at, phase) = record else {
                    match record {
                        Record::Reset(at) if Some(at) == part.repeat => {
                            self.lists.repeated.insert(start);
                        }
                        Record::Define(at, it) if Some(at) == part.repeat => {
                            self.add_change(name_of(&it.name), start, Change::Repeat(it));
                        }
                        Record::Summary(name, span, it) => {
                            let side = sides
                                .of(span)
                                .map(|it| it.1)
                                .max()
                                .unwrap_or(Side::Majority);
                            self.add_piece(name, span, Content::Summary(it), side);
                        }
                        _ => self.add(record),
                    }
                    continue;
                };
                if let Some((last, since, known)) = open.remove(&name) {
                    at = at.max(since);
                    self.add_phase(name, last, (since, at), (holes.get(known), &sides));
                }
                if let Some(phase) = phase.filter(|_| self.is_selected(name)) {
                    open.insert(name, (phase, at, holes.len()));
                }
            }
            if chunk.head.is_complete {
                until = until.max(chunk.head.at);
            }
        }
        // A mark says nothing unless the chunks before it are known.
        let marks = part.marks.iter().filter(|it| Some(it.month) == month);
        let marks = marks.filter(|it| it.chunks <= next).map(|it| it.until);
        let until = marks.fold(until, Wall::max);
        for (name, (phase, since, known)) in open {
            self.add_phase(name, phase, (since, until), (holes.get(known), &sides));
        }
    }

    fn add_phase(
        &mut self,
        name: u64,
        phase: Phase,
        (from, until): (Wall, Wall),
        (hole, sides): (Option<&Wall>, &Sides),
    ) {
        let certain = hole.map_or(until, |at| until.min(*at).max(from));
        for (from, until, is_doubtful) in [(from, certain, false), (certain, until, true)] {
            let from = from.0;
            let until = until.0;
            for (span, side) in sides.of(Span { from, until }) {
                self.add_piece(name, span, Content::Phase(phase, is_doubtful), side);
            }
        }
    }

    fn add_piece(&mut self, name: u64, span: Span, content: Content, side: Side) {
        if !span.is_empty()
            && let Some(timeline) = self.timeline(name)
        {
            timeline.pieces.push(Piece {
                span,
                content,
                side,
            });
        }
    }

    /// Adds a record that does not depend on its log: a summary, or a change of the targets.
    pub fn add(&mut self, record: Record) {
        let (name, at, change) = match record {
            Record::Summary(name, span, it) => {
                return self.add_piece(name, span, Content::Summary(it), Side::Majority);
            }
            Record::Reset(at) => return self.lists.actual.extend([at]),
            Record::Define(at, it) => (name_of(&it.name), at, Change::Define(it)),
            Record::Assume(at, it) => (name_of(&it.name), at, Change::Assume(it)),
            Record::Delete(name, at) => (name, at, Change::Delete),
            _ => return,
        };
        self.add_change(name, at, change);
    }

    fn add_change(&mut self, name: u64, at: Wall, mut change: Change) {
        let Some(timeline) = self.timeline(name) else {
            return;
        };
        // Each month repeats the profiles, and one copy of each saves most of a long report's memory.
        if let Change::Define(new) | Change::Repeat(new) = &mut change
            && let Some((_, Change::Define(old) | Change::Repeat(old))) = timeline.changes.last()
            && new == old
        {
            *new = Arc::clone(old);
        }
        timeline.changes.push((at, change));
    }

    fn is_selected(&self, name: u64) -> bool {
        self.selected.as_ref().is_none_or(|it| it.contains(&name))
    }

    fn timeline(&mut self, name: u64) -> Option<&mut Timeline> {
        (self.is_selected(name) && !self.is_full()).then(|| {
            self.records += 1;
            self.targets.entry(name).or_default()
        })
    }

    /// The timelines, in no useful order. The checks of single zones have no profile, and are left out.
    pub fn finish(self) -> impl Iterator<Item = Timeline> {
        let timelines = self.targets.into_values();
        timelines.filter_map(move |mut it| {
            it.eras = eras::resolve(std::mem::take(&mut it.changes), &self.lists);
            it.pieces.sort_unstable();
            (!it.eras.is_empty()).then_some(it)
        })
    }
}
