//! Sorts the records of some months into one timeline per target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::chunk::Chunk;
use super::{Mark, Phase, Profile, Record, Span, Spans, Summary};
use crate::history::name_of;

/// The milliseconds after the start of a month in which the first node lists the targets.
const LISTED_WITHIN: i64 = 60_000;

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
    /// Its node had no majority.
    pub(super) is_cut_off: bool,
}

impl Piece {
    /// Of overlapping pieces, the greatest counts: that of a node with a majority, and then an outage.
    pub(super) fn rank(&self) -> (bool, u8, bool, &Self) {
        let has_majority = !self.is_cut_off;
        match &self.content {
            Content::Summary(it) if it.is_converted => (false, 0, false, self),
            Content::Phase(Phase::Down, is_doubtful) => (has_majority, 5, !is_doubtful, self),
            Content::Summary(_) => (has_majority, 4, true, self),
            Content::Phase(it, is_doubtful) => (has_majority, 1 + *it as u8, !is_doubtful, self),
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
    /// Its [`Record::Basis`].
    basis: Option<(Wall, Wall)>,
}

impl Part<'_> {
    fn cut_off(&self) -> Spans {
        let starts = self.cut_offs.values();
        let ends = starts.clone().skip(1).map(|it| it.0.0).chain([i64::MAX]);
        let spans = starts.zip(ends).filter(|((_, is_cut_off), _)| *is_cut_off);
        Spans::from_iter(spans.map(|((Wall(from), _), until)| Span { from: *from, until }))
    }
}

/// A change of a target's definition. At equal times, they apply in this order.
#[derive(Clone, Debug)]
enum Change {
    Delete,
    Define(Arc<Profile>),
    Assume(Arc<Profile>),
}

/// A time from which a target had a profile, and whether it existed.
pub(super) type Era = (i64, Arc<Profile>, bool);

/// Everything that the ledger says about one target.
#[derive(Debug, Default)]
pub struct Timeline {
    pub(super) pieces: Vec<Piece>,
    changes: Vec<(Wall, Change)>,
    /// In order. The first begins before all time, and has the first profile.
    pub(super) eras: Vec<Era>,
}

impl Timeline {
    /// The target's name.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.eras[0].1.name
    }

    /// Turns the changes into eras, and returns whether there is any.
    fn resolve(&mut self, resets: &BTreeSet<Wall>) -> bool {
        let order = |change: &Change| match change {
            Change::Delete => 0,
            Change::Define(_) => 1,
            Change::Assume(_) => 2,
        };
        self.changes.sort_by_key(|(at, it)| (*at, order(it)));
        let (eras, mut reset) = (&mut self.eras, None);
        let end = |eras: &mut Vec<Era>, at: Wall| {
            let last = eras.last().filter(|it| it.2);
            eras.extend(last.map(|it| (at.0, Arc::clone(&it.1), false)));
        };
        for (at, change) in std::mem::take(&mut self.changes) {
            if let Some(reset) = reset.take_if(|reset| *reset <= at) {
                end(eras, reset);
            }
            match change {
                Change::Delete => end(eras, at),
                Change::Assume(_) if eras.last().is_some_and(|it| it.2) => {}
                Change::Define(profile) | Change::Assume(profile) => {
                    if eras.is_empty() {
                        eras.push((i64::MIN / 2, Arc::clone(&profile), false));
                    }
                    eras.push((at.0, profile, true));
                    reset = resets.range(Wall(at.0 + 1)..).next().copied();
                }
            }
        }
        reset.into_iter().for_each(|at| end(eras, at));
        self.pieces.sort_unstable();
        !eras.is_empty()
    }
}

/// The timelines of some targets, while their records are being read.
#[derive(Debug, Default)]
pub struct Timelines {
    /// The hashes of the targets to keep; `None` for all.
    selected: Option<BTreeSet<u64>>,
    targets: BTreeMap<u64, Timeline>,
    resets: BTreeSet<Wall>,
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
            let (part, number) = (logs.entry(chunk.head.log).or_default(), chunk.head.number);
            part.chunks.insert(number, chunk);
            for record in chunk.records().indexed() {
                match record {
                    Record::Mark(mark) => marks.push(mark),
                    Record::CutOff(at, it) => drop(part.cut_offs.insert(number, (at, it))),
                    Record::Basis(at, basis) => drop(part.basis.get_or_insert((at, basis))),
                    _ => {}
                }
            }
        }
        for mark in marks {
            logs.entry(mark.log).or_default().marks.push(mark);
        }
        // Each side of a partition begins the month with its own list. The one with the latest change counts.
        let bases = Vec::from_iter(logs.values().filter_map(|it| it.basis));
        let is_outdated = |(at, basis): &(Wall, Wall)| {
            let mut others = bases.iter().filter(|it| it.0.0 < at.0 + LISTED_WITHIN);
            others.any(|it| it.1 > *basis)
        };
        for part in logs.into_values() {
            let outdated = part.basis.filter(is_outdated).map(|(at, _)| at);
            self.add_log(part, outdated);
        }
    }

    /// Leaves out the list of targets with the time `outdated`.
    fn add_log(&mut self, part: Part<'_>, outdated: Option<Wall>) {
        let cut_off = part.cut_off();
        // Each target's phase, since when it has it, and the number of holes before that.
        let mut open: BTreeMap<u64, (Phase, Wall, usize)> = BTreeMap::new();
        // The time before each run of lost chunks.
        let mut holes: Vec<Wall> = Vec::new();
        let (mut next, mut until, mut month) = (0, Wall(0), None);
        for chunk in part.chunks.into_values() {
            holes.extend((chunk.head.number != next).then_some(until));
            (next, month) = (chunk.head.number + 1, Some(chunk.head.month));
            for record in chunk.records() {
                let Record::Phase(name, mut at, phase) = record else {
                    match record {
                        Record::Reset(at) | Record::Define(at, _) if Some(at) == outdated => {}
                        Record::Summary(name, span, it) => {
                            let is_cut_off = cut_off.within(span).next().is_some();
                            self.add_piece(name, span, Content::Summary(it), is_cut_off);
                        }
                        _ => self.add(record),
                    }
                    continue;
                };
                if let Some((last, since, known)) = open.remove(&name) {
                    at = at.max(since);
                    self.add_phase(name, last, (since, at), (holes.get(known), &cut_off));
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
            self.add_phase(name, phase, (since, until), (holes.get(known), &cut_off));
        }
    }

    fn add_phase(
        &mut self,
        name: u64,
        phase: Phase,
        (from, until): (Wall, Wall),
        (hole, cut_off): (Option<&Wall>, &Spans),
    ) {
        let certain = hole.map_or(until, |at| until.min(*at).max(from));
        for (from, until, is_doubtful) in [(from, certain, false), (certain, until, true)] {
            let (mut from, until) = (from.0, until.0);
            let content = Content::Phase(phase, is_doubtful);
            for inside in cut_off.within(Span { from, until }) {
                let until = inside.from;
                self.add_piece(name, Span { from, until }, content.clone(), false);
                self.add_piece(name, inside, content.clone(), true);
                from = inside.until;
            }
            self.add_piece(name, Span { from, until }, content, false);
        }
    }

    fn add_piece(&mut self, name: u64, span: Span, content: Content, is_cut_off: bool) {
        if !span.is_empty()
            && let Some(timeline) = self.timeline(name)
        {
            timeline.pieces.push(Piece {
                span,
                content,
                is_cut_off,
            });
        }
    }

    /// Adds a record that does not depend on its log: a summary, or a change of the targets.
    pub fn add(&mut self, record: Record) {
        let (name, at, change) = match record {
            Record::Summary(name, span, it) => {
                return self.add_piece(name, span, Content::Summary(it), false);
            }
            Record::Reset(at) => return self.resets.extend([at]),
            Record::Define(at, it) => (name_of(&it.name), at, Change::Define(it)),
            Record::Assume(at, it) => (name_of(&it.name), at, Change::Assume(it)),
            Record::Delete(name, at) => (name, at, Change::Delete),
            _ => return,
        };
        let Some(timeline) = self.timeline(name) else {
            return;
        };
        // Each month repeats the profiles, and one copy of each saves most of a long report's memory.
        let change = match (change, timeline.changes.last()) {
            (Change::Define(new), Some((_, Change::Define(old)))) if new == *old => {
                Change::Define(Arc::clone(old))
            }
            (change, _) => change,
        };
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
        timelines.filter_map(move |mut it| it.resolve(&self.resets).then_some(it))
    }
}
