//! Finds the records of incidents that ended before a given time, a batch at a time.
//!
//! An incident is spread over several records, so a first pass reads how each one ended, and a second pass
//! chooses the records. A record stays whole as long as any of its entries is needed.

use std::collections::{BTreeMap, BTreeSet};

use base::{Wall, hash64};

use super::entry::RawEntry;
use super::retention::{OVERHEAD, Retention};
use super::sighting::SightingEntry;
use super::sightings::Sightings;
use super::{Entry, RecordId};
use crate::context::Context;

/// How much of the journal one batch reads. A full journal takes about five minutes at a batch a second.
const BATCH_BYTES: usize = 256 << 10;

/// One run over the journal.
#[derive(Debug)]
pub(super) struct Expiry {
    pub(super) before: Wall,
    /// The last record of the current pass.
    after: Option<RecordId>,
    is_second_pass: bool,
    /// By the hash of a name: the start of the last outage that ended in time.
    ended: BTreeMap<u64, Wall>,
    /// The hashes of the names with a later start, change or end of an outage.
    active: BTreeSet<u64>,
    /// The incidents of which some entry stays, by the hash of their name and their start. Their other entries
    /// stay too, or the incident would lose its end.
    kept: BTreeSet<(u64, Wall)>,
}

fn incident_of(entry: &RawEntry<'_>) -> (u64, Wall) {
    (hash64(entry.name.as_bytes()), entry.outage)
}

impl Expiry {
    pub(super) const fn new(before: Wall) -> Self {
        Self {
            before,
            after: None,
            is_second_pass: false,
            ended: BTreeMap::new(),
            active: BTreeSet::new(),
            kept: BTreeSet::new(),
        }
    }

    /// Reads the next batch. Returns the records to delete, and whether the run is complete.
    pub(super) fn step(
        &mut self,
        cx: &Context<'_>,
        retention: &Retention,
        sightings: &Sightings,
    ) -> (Vec<RecordId>, bool) {
        let mut expired = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES {
            let next = retention.next(self.after);
            let is_old = next.is_some_and(|id| id.at < self.before);
            if !is_old && (self.is_second_pass || self.after.is_none()) {
                return (expired, true);
            }

            self.after = next;
            let Some(id) = next else {
                self.is_second_pass = true;
                continue;
            };

            bytes += OVERHEAD;
            // The store does not show a record until it is on disk.
            let Some(record) = cx.cluster.store.get(&id.to_key()) else {
                continue;
            };
            bytes += record.len();

            if !self.is_second_pass {
                self.read(id, record);
            } else if self.is_expired(cx, sightings, id, record) {
                expired.push(id);
            } else {
                let entries = RawEntry::all(record);
                self.kept.extend(entries.map(|it| incident_of(&it)));
            }
        }

        (expired, false)
    }

    fn read(&mut self, id: RecordId, record: &[u8]) {
        for entry in RawEntry::all(record).filter(|it| it.is_failing() || it.is_end()) {
            let (name, start) = incident_of(&entry);
            if id.at.max(entry.at).max(start) >= self.before {
                self.active.insert(name);
                self.kept
                    .extend((start < self.before).then_some((name, start)));
            } else if entry.is_end() {
                let last = self.ended.entry(name).or_insert(start);
                *last = start.max(*last);
            }
        }
    }

    fn is_expired(
        &self,
        cx: &Context<'_>,
        sightings: &Sightings,
        id: RecordId,
        record: &[u8],
    ) -> bool {
        let is_free = |it: RawEntry<'_>| {
            !self.kept.contains(&incident_of(&it)) && (id.has_sightings() || self.is_over(cx, &it))
        };
        let has_ended = |entry: SightingEntry| {
            let sighting = sightings.get(&entry.id).filter(|it| it.seen.is_some());
            sighting.is_none_or(|it| it.ended().is_some_and(|(at, _)| at < self.before))
        };
        RawEntry::all(record).all(is_free)
            && (!id.has_sightings() || SightingEntry::all(record, |_, _| true).all(has_ended))
    }

    /// Whether the outage of an entry ended in time.
    fn is_over(&self, cx: &Context<'_>, entry: &RawEntry<'_>) -> bool {
        let (name, start) = incident_of(entry);
        let row = cx.known(entry.name).map(|it| cx.row(it.slot));
        if self.ended.get(&name).is_some_and(|last| start <= *last) {
            // A wrong clock may have dated the ongoing outage before one that has ended.
            let ongoing = row.filter(|row| row.is_outage());
            let last =
                ongoing.and_then(|row| Entry::of_status(&entry.name.into(), &row.status()).pop());
            return last.is_none_or(|it| it.outage != start);
        }
        // It has no recorded end. Writers may disagree about its start, so any later outage may continue it.
        !self.active.contains(&name)
            && row.is_none_or(|row| !row.is_outage() && row.since() < self.before)
    }
}
