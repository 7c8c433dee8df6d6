//! Stores the log of a job's ended runs, apart from its record, which must stay small to replicate fast.
//!
//! The log is a ring of [`PLACES`] store entries. A new run overwrites the oldest, so the log needs no deletions.
//! Nodes that write at the same time may choose the same place, which then has both runs, or may write the same run
//! twice, which [`Log::runs`] lists once. Times are on the job's logical clock.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Version, Wall};

use super::{Effect, Heartbeats, RunId};
use crate::cluster::keys::alerts::Key;
use crate::context::Context;
use crate::explain::JobRun;
use crate::timing::CLOCK_TOLERANCE;

/// A few more than the runs that are listed, because one that two nodes have written may take two places.
const PLACES: u8 = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Identifies the run across updates. Unlike `run`, it is never reused.
    pub(super) id: u64,
    pub(super) run: RunId,
    /// A hash of the name of the node that received the result; `None` if the run was copied from a record.
    pub(super) receiver: Option<u64>,
    pub(super) shown: JobRun,
}

impl Entry {
    fn put(&self, w: &mut Writer) {
        w.number(self.id);
        w.field(1, |w| self.shown.put(w));
        for (tag, number) in [(2, self.run), (3, self.receiver)] {
            if let Some(number) = number {
                w.field_number(tag, number);
            }
        }
    }

    fn get(mut r: Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let id = r.number()?;
        let mut shown = None;
        let mut run = None;
        let mut receiver = None;
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => shown = Some(JobRun::get(field)?),
                2 => run = Some(field.number()?),
                3 => receiver = Some(field.number()?),
                _ => {}
            }
        }
        Ok(shown.map(|shown| Self {
            id,
            run,
            receiver,
            shown,
        }))
    }
}

/// A copy of a job's log. [`Heartbeats::store_log`] writes its changes.
#[derive(Debug, Default)]
pub(super) struct Log {
    places: [Vec<Entry>; PLACES as usize],
    changed: BTreeSet<u8>,
}

impl Log {
    /// Each run once, in the order in which they ended.
    pub(super) fn runs(&self) -> Vec<&Entry> {
        let mut runs = Vec::from_iter(self.places.iter().flatten());
        runs.sort_by_key(|it| (it.id, Reverse((it.shown.state.has_result(), it.shown.at))));
        runs.dedup_by_key(|it| it.id);

        // A node may have copied a run from the record before the run's own entry reached it.
        let originals = runs.iter().filter(|it| it.receiver.is_some());
        let originals = Vec::from_iter(originals.map(|it| it.shown.at));
        runs.retain(|it| {
            it.receiver.is_some() || it.shown.started.is_some() || !originals.contains(&it.shown.at)
        });

        runs.sort_by_key(|it| (it.shown.at, it.shown.began()));
        runs
    }

    /// How long a run can be expected to take, if any has been timed.
    pub(super) fn usual_duration(&self) -> Option<RangeInclusive<Duration>> {
        let durations = self.places.iter().flatten().filter_map(|it| it.shown.took);
        let longest = durations.clone().max()?.saturating_mul(2);
        Some(durations.min()? / 2..=longest.saturating_add(CLOCK_TOLERANCE))
    }

    /// The place for a new run, and the end of the run that it would replace.
    pub(super) fn next_place(&self) -> (u8, Option<Wall>) {
        let newest = |entries: &Vec<Entry>| entries.iter().map(|it| it.shown.at).max();
        let places = (0..PLACES).zip(self.places.iter().map(newest));
        places.min_by_key(|(_, at)| *at).expect("there are places")
    }

    /// Updates a run, or adds it in place of the oldest.
    pub(super) fn put(&mut self, entry: Entry) {
        let has_it = |place: &u8| {
            let entries = &self.places[usize::from(*place)];
            entries.iter().any(|it| it.id == entry.id)
        };
        let own = (0..PLACES).find(has_it);
        let place = own.unwrap_or_else(|| self.next_place().0);

        let entries = &mut self.places[usize::from(place)];
        entries.retain(|it| own.is_some() && it.id != entry.id);
        entries.push(entry);
        self.changed.insert(place);
    }
}

impl Heartbeats {
    /// The concurrent values of one place.
    fn values_at<'a>(&'a self, cx: &'a Context<'_>, target: &Arc<str>, place: u8) -> Vec<&'a [u8]> {
        let key = Key::Run(Arc::clone(target), place);
        if let Some((_, value)) = self.staged_runs.get(&key) {
            return Vec::from_iter(value.as_deref());
        }
        let held = cx.cluster.store.entries(&key.to_bytes());
        Vec::from_iter(held.into_iter().filter_map(|it| it.value))
    }

    pub(super) fn used_places(&self, cx: &Context<'_>, target: &Arc<str>) -> Vec<u8> {
        if !self.logged.contains(target) {
            return Vec::new();
        }
        Vec::from_iter((0..PLACES).filter(|place| !self.values_at(cx, target, *place).is_empty()))
    }

    pub(super) fn read_log(&self, cx: &Context<'_>, target: &Arc<str>) -> Log {
        let mut log = Log::default();
        for (place, entries) in (0..PLACES).zip(&mut log.places) {
            for value in self.values_at(cx, target, place) {
                let mut r = Reader::new(value);
                while let Ok(Some((1, field))) = r.field() {
                    entries.extend(Entry::get(field).ok().flatten());
                }
            }
        }
        log
    }

    pub(super) fn store_log(&mut self, cx: &mut Context<'_>, target: &Arc<str>, log: &Log) {
        for &place in &log.changed {
            let mut w = Writer::new();
            for entry in &log.places[usize::from(place)] {
                w.field(1, |w| entry.put(w));
            }
            self.write_run(cx, target, place, Some(w.finish()));
        }
    }

    /// Deletes the log that a deleted job of the same name has left.
    pub(super) fn clear_log(&mut self, cx: &mut Context<'_>, target: &Arc<str>) {
        for place in self.used_places(cx, target) {
            self.write_run(cx, target, place, None);
        }
    }

    pub(crate) fn write_run(
        &mut self,
        cx: &mut Context<'_>,
        target: &Arc<str>,
        place: u8,
        value: Option<Vec<u8>>,
    ) -> Version {
        let key = Key::Run(Arc::clone(target), place);
        let version = cx.cluster.write(cx.now, key.to_bytes(), value.clone());
        self.logged.insert(Arc::clone(target));
        self.staged_runs.insert(key, (version, value));
        version
    }

    pub(crate) fn run_stored(&mut self, cx: &Context<'_>, target: &Arc<str>, place: u8) {
        let key = Key::Run(Arc::clone(target), place);
        let held = cx.cluster.store.entries(&key.to_bytes());
        let staged = self.staged_runs.get(&key);
        if staged.is_some_and(|(version, _)| held.iter().any(|it| it.version == *version)) {
            self.staged_runs.remove(&key);
        }

        if held.iter().any(|it| it.value.is_some()) {
            self.logged.insert(Arc::clone(target));
        } else if self.used_places(cx, target).is_empty() {
            self.logged.remove(target);
        }
        self.effects
            .push_back(Effect::RecordChanged(Arc::clone(target)));
    }
}
