//! Sorts the records of some months into one timeline per target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::chunk::Chunk;
use super::{Mark, Phase, Profile, Record, Span, Summary};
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
}

impl Piece {
    /// Of overlapping pieces, the greatest counts: an outage that any node recorded is downtime.
    pub(super) fn rank(&self) -> (u8, bool, &Self) {
        match &self.content {
            Content::Summary(it) if it.is_converted => (0, false, self),
            Content::Phase(Phase::Down, is_doubtful) => (5, !is_doubtful, self),
            Content::Summary(_) => (4, true, self),
            Content::Phase(phase, is_doubtful) => (1 + *phase as u8, !is_doubtful, self),
        }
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
        let mut logs: BTreeMap<u64, BTreeMap<u32, Chunk<'_>>> = BTreeMap::new();
        let mut by_log: BTreeMap<u64, Vec<Mark>> = BTreeMap::new();
        let mut add_mark = |mark: Mark| by_log.entry(mark.log).or_default().push(mark);
        marks.iter().copied().for_each(&mut add_mark);
        for (_, chunk) in Chunk::all(bytes) {
            let chunks = logs.entry(chunk.head.log).or_default();
            chunks.insert(chunk.head.number, chunk);
            for record in chunk.records().indexed() {
                if let Record::Mark(mark) = record {
                    add_mark(mark);
                }
            }
        }
        for (log, chunks) in logs {
            self.add_log(
                chunks.into_values(),
                by_log.remove(&log).unwrap_or_default(),
            );
        }
    }

    fn add_log<'a>(&mut self, chunks: impl Iterator<Item = Chunk<'a>>, marks: Vec<Mark>) {
        // Each target's phase, since when it has it, and the number of holes before that.
        let mut open: BTreeMap<u64, (Phase, Wall, usize)> = BTreeMap::new();
        // The time before each run of lost chunks.
        let mut holes: Vec<Wall> = Vec::new();
        let (mut next, mut until, mut month) = (0, Wall(0), None);
        for chunk in chunks {
            holes.extend((chunk.head.number != next).then_some(until));
            (next, month) = (chunk.head.number + 1, Some(chunk.head.month));
            for record in chunk.records() {
                let Record::Phase(name, mut at, phase) = record else {
                    self.add(record);
                    continue;
                };
                if let Some((last, since, known)) = open.remove(&name) {
                    at = at.max(since);
                    self.add_phase(name, last, (since, at), holes.get(known));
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
        let marks = marks.iter().filter(|it| Some(it.month) == month);
        let marks = marks.filter(|it| it.chunks <= next).map(|it| it.until);
        let until = marks.fold(until, Wall::max);
        for (name, (phase, since, known)) in open {
            self.add_phase(name, phase, (since, until), holes.get(known));
        }
    }

    fn add_phase(
        &mut self,
        name: u64,
        phase: Phase,
        (from, until): (Wall, Wall),
        hole: Option<&Wall>,
    ) {
        let certain = hole.map_or(until, |at| until.min(*at).max(from));
        for (from, until, is_doubtful) in [(from, certain, false), (certain, until, true)] {
            let (from, until) = (from.0, until.0);
            self.add_piece(
                name,
                Span { from, until },
                Content::Phase(phase, is_doubtful),
            );
        }
    }

    fn add_piece(&mut self, name: u64, span: Span, content: Content) {
        if !span.is_empty()
            && let Some(timeline) = self.timeline(name)
        {
            timeline.pieces.push(Piece { span, content });
        }
    }

    /// Adds a record that does not depend on its log: a summary, or a change of the targets.
    pub fn add(&mut self, record: Record) {
        let (name, at, change) = match record {
            Record::Summary(name, span, it) => {
                return self.add_piece(name, span, Content::Summary(it));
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
