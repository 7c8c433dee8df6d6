//! The decoded records of one month, for some or all targets.
//!
//! Chunks can be added at any time and in any order, so a reader can keep an excerpt and add only what is new.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::chunk::{Chunk, Head};
use super::{Activity, Mark, Month, Phase, Profile, Record, Span, Summary, Texts};

/// New entries are merged with the older ones once there are this many.
const RECENT_MAX: usize = 1_024;

/// A record of one target.
#[derive(Debug)]
pub(super) struct Entry {
    name: u64,
    /// The position of its log in [`Excerpt::parts`].
    pub(super) part: u32,
    pub(super) chunk: u32,
    pub(super) at: Wall,
    pub(super) fact: Fact,
}

#[derive(Debug)]
pub(super) enum Fact {
    Phase(Option<Phase>),
    Summary(Box<(Span, Arc<Summary>)>),
    Define(Arc<Profile>),
    Assume(Arc<Profile>),
    Delete,
}

/// Chunks of one log whose numbers follow each other.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    /// The number after the last.
    pub(super) end: u32,
    /// The latest time until which one of them is complete.
    pub(super) until: Wall,
}

/// What one log says about itself in the month.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) log: u64,
    /// By the number of their first chunk.
    pub(super) runs: BTreeMap<u32, Run>,
    /// The earliest time until which a chunk is complete.
    pub(super) began: Option<Wall>,
    /// Its [`Record::CutOff`]s, by the number of their chunk.
    pub(super) cut_offs: BTreeMap<u32, (Wall, bool)>,
    pub(super) repeat: Option<Wall>,
    pub(super) resets: Vec<Wall>,
    /// Its [`Record::Holds`], by the number of their chunk.
    pub(super) holds: BTreeMap<u32, (Wall, Option<u64>)>,
    /// `None` if the log does not state it.
    pub(super) zone: Option<Arc<str>>,
}

impl Part {
    /// Returns whether the chunk is new.
    fn insert(&mut self, head: Head) -> bool {
        let before = self.runs.range(..=head.number).next_back();
        let before = before.map(|(first, run)| (*first, *run));
        if before.is_some_and(|(_, run)| head.number < run.end) {
            return false;
        }

        let mut first = head.number;
        let mut run = Run {
            end: head.number + 1,
            until: Wall(0),
        };
        if head.is_complete {
            run.until = head.at;
            self.began = Some(self.began.map_or(head.at, |at| at.min(head.at)));
        }

        if let Some((start, earlier)) = before.filter(|(_, it)| it.end == head.number) {
            first = start;
            run.until = run.until.max(earlier.until);
        }
        if let Some(later) = self.runs.remove(&run.end) {
            run.end = later.end;
            run.until = run.until.max(later.until);
        }

        self.runs.insert(first, run);
        true
    }
}

/// The records of one month.
#[derive(Debug)]
pub struct Excerpt {
    pub(super) month: Month,
    texts: Texts,
    /// The hashes of the targets to keep; `None` for all.
    selected: Option<BTreeSet<u64>>,
    pub(super) parts: Vec<Part>,
    /// The position of each log in `parts`.
    positions: BTreeMap<u64, u32>,
    pub(super) marks: Vec<Mark>,
    /// The part that wrote each [`Record::Checksum`].
    pub(super) checksums: BTreeMap<(u64, Wall), u32>,
    /// Two sequences, each sorted by target: the first `merged` entries, and the recent ones.
    entries: Vec<Entry>,
    merged: usize,
    /// The number of records of all targets, whether they are kept or not.
    offered: usize,
    /// Without their texts, most profiles are equal, so one copy of each is shared.
    profiles: BTreeMap<(Activity, u32, bool), Arc<Profile>>,
}

impl Excerpt {
    /// The most records that are held. They take about 320 MB.
    pub const RECORDS_MAX: usize = 8_000_000;

    /// An excerpt of the targets with the `selected` hashes, or of all.
    #[must_use]
    pub fn new(month: Month, texts: Texts, selected: Option<BTreeSet<u64>>) -> Self {
        Self {
            month,
            texts,
            selected,
            parts: Vec::new(),
            positions: BTreeMap::new(),
            marks: Vec::new(),
            checksums: BTreeMap::new(),
            entries: Vec::new(),
            merged: 0,
            offered: 0,
            profiles: BTreeMap::new(),
        }
    }

    #[must_use]
    pub const fn selected(&self) -> Option<&BTreeSet<u64>> {
        self.selected.as_ref()
    }

    #[must_use]
    pub fn held(&self) -> usize {
        self.entries.len() + self.checksums.len()
    }

    /// The number of records that an excerpt of all targets would hold.
    #[must_use]
    pub const fn offered(&self) -> usize {
        self.offered
    }

    /// Whether records were left out, because there are more than [`Self::RECORDS_MAX`].
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.entries.len() >= Self::RECORDS_MAX
    }

    /// Adds pieces that [`Archive::read`](super::Archive::read) has returned.
    pub fn add(&mut self, pieces: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let selected = self
            .selected
            .as_ref()
            .map(|names| Vec::from_iter(names.iter().copied()));
        for bytes in pieces {
            for chunk in Chunk::verified(bytes.as_ref()) {
                self.add_chunk(&chunk, selected.as_deref());
            }
        }
        // The sort is stable, so the records of a chunk keep their order.
        if self.entries.len() - self.merged > RECENT_MAX {
            self.entries.sort_by_key(|entry| entry.name);
            self.entries.shrink_to_fit();
            self.merged = self.entries.len();
        }
        self.entries[self.merged..].sort_by_key(|entry| entry.name);
    }

    /// `selected` is sorted. Every record is looked up in it, which is faster than in a tree.
    fn add_chunk(&mut self, chunk: &Chunk<'_>, selected: Option<&[u64]>) {
        let head = chunk.head;
        let part = *self.positions.entry(head.log).or_insert_with(|| {
            self.parts.push(Part {
                log: head.log,
                ..Part::default()
            });
            self.parts.len() as u32 - 1
        });
        if !self.parts[part as usize].insert(head) {
            return;
        }

        let mut offered = 0;
        let wanted = |name| {
            offered += 1;
            selected.is_none_or(|names| names.binary_search(&name).is_ok())
        };
        for (target, record) in chunk.records().select(self.texts, wanted) {
            match target {
                Some(name) => self.add_entry(name, part, head.number, record),
                None => self.add_to_part(part, head.number, record),
            }
        }
        self.offered += offered;
    }

    fn add_entry(&mut self, name: u64, part: u32, chunk: u32, record: Record) {
        let (at, fact) = match record {
            Record::Phase(_, at, phase) => (at, Fact::Phase(phase)),
            Record::Summary(_, span, it) => {
                (Wall(span.from), Fact::Summary(Box::new((span, it.into()))))
            }
            Record::Define(at, profile) => (at, Fact::Define(self.shared(profile))),
            Record::Assume(at, profile) => (at, Fact::Assume(self.shared(profile))),
            Record::Delete(_, at) => (at, Fact::Delete),
            _ => return,
        };
        if !self.is_full() {
            self.entries.push(Entry {
                name,
                part,
                chunk,
                at,
                fact,
            });
        }
    }

    fn shared(&mut self, profile: Arc<Profile>) -> Arc<Profile> {
        if self.texts == Texts::Kept {
            return profile;
        }
        let key = (profile.activity, profile.pace_ms, profile.follows_any_zone);
        Arc::clone(self.profiles.entry(key).or_insert(profile))
    }

    fn add_to_part(&mut self, position: u32, chunk: u32, record: Record) {
        let part = &mut self.parts[position as usize];
        match record {
            Record::Mark(mark) => self.marks.push(mark),
            Record::Checksum(at, sum) => drop(self.checksums.insert((sum, at), position)),
            Record::CutOff(at, is_cut_off) => drop(part.cut_offs.insert(chunk, (at, is_cut_off))),
            Record::Repeat(at) => part.repeat = Some(at),
            Record::Reset(at) => part.resets.push(at),
            Record::Holds(at, sum) => drop(part.holds.insert(chunk, (at, sum))),
            Record::Zone(zone) => part.zone = Some(zone),
            _ => {}
        }
    }

    /// The hashes of the targets that have entries.
    pub(super) fn names(&self) -> Vec<u64> {
        let mut names = Vec::from_iter(self.entries.iter().map(|entry| entry.name));
        names.sort();
        names.dedup();
        names
    }

    /// A target's entries by log, each log's in the order in which it wrote them.
    pub(super) fn entries_of(&self, name: u64) -> Vec<&Entry> {
        let halves = <[_; 2]>::from(self.entries.split_at(self.merged));
        let found = halves.into_iter().flat_map(|half| {
            let first = half.partition_point(|entry| entry.name < name);
            half[first..].iter().take_while(|entry| entry.name == name)
        });
        let mut entries = Vec::from_iter(found);
        entries.sort_by_key(|entry| (self.parts[entry.part as usize].log, entry.chunk));
        entries
    }
}
