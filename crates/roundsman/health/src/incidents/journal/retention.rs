//! Chooses the records to delete when the journal exceeds its bounds.
//!
//! The owner with the largest [`Usage`] pays for new records, so a noisy target displaces its own.
//! Nothing here depends on the clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use super::RecordId;
use super::entry::RawEntry;

/// The bound of the records about outages, in bytes of memory on each node.
pub const BYTES_MAX: usize = 32 << 20;
/// The bounds of the pool of gaps, and of each other pool of sightings.
const GAP_BYTES_MAX: usize = 4 << 20;
const POOL_BYTES_MAX: usize = 1 << 20;
/// The most records of one target, which is enough for an outage a day for 25 months, and their most bytes.
pub const RECORDS_PER_TARGET: usize = 4_000;
const BYTES_PER_TARGET: usize = 2 << 20;
/// A target with this many records of its own is *noisy*. Its entries share no record with those of others.
const NOISY: usize = 100;
/// The memory that a record needs besides its content: its key, and its place in the store and the indexes.
pub(super) const OVERHEAD: usize = 300;

/// The sizes of the records in the store: those about outages, then each pool of sightings.
#[derive(Debug, Default)]
pub(super) struct Retention([Pool; 4]);

impl Retention {
    const fn index(target: u64) -> usize {
        match target {
            RecordId::GAPS => 1,
            RecordId::ABSENCES => 2,
            RecordId::UPLINKS => 3,
            _ => 0,
        }
    }

    pub(super) fn contains(&self, id: RecordId) -> bool {
        self.0[Self::index(id.target)].records.contains_key(&id)
    }

    /// The oldest record, or the one that follows `after`.
    pub(super) fn next(&self, after: Option<RecordId>) -> Option<RecordId> {
        let range = (after.map_or(Unbounded, Excluded), Unbounded);
        let firsts = self.0.iter().map(|pool| pool.records.range(range).next());
        firsts.flatten().map(|(id, _)| *id).min()
    }

    /// Whether a target is noisy in the pool that holds the records with `pool` in their ID.
    pub(super) fn is_noisy(&self, pool: u64, name: &str) -> bool {
        self.0[Self::index(pool)].count(RecordId::hash_of(name)) >= NOISY
    }

    /// Notes a record's content, or its deletion.
    pub(super) fn set(&mut self, id: RecordId, record: Option<&[u8]>) {
        let pool = &mut self.0[Self::index(id.target)];
        pool.remove(id);
        if let Some(record) = record {
            pool.insert(id, owner_of(id, record), record.len() + OVERHEAD);
        }
    }

    /// Charges a record to no target any more.
    pub(super) fn share(&mut self, id: RecordId) {
        let pool = &mut self.0[Self::index(id.target)];
        if let Some(bytes) = pool.remove(id) {
            pool.insert(id, RecordId::MIXED, bytes);
        }
    }

    /// The next record to delete so that the record `new` fits, and whether it is charged to a target.
    pub(super) fn next_excess(&self, new: RecordId) -> Option<(RecordId, bool)> {
        let pool = &self.0[Self::index(new.target)];
        let id = match new.target {
            RecordId::GAPS => pool.excess_sighting(new, GAP_BYTES_MAX),
            RecordId::ABSENCES | RecordId::UPLINKS => pool.excess_sighting(new, POOL_BYTES_MAX),
            _ => pool.excess_outage(new),
        }?;
        Some((id, pool.records[&id].0 != RecordId::MIXED))
    }
}

/// The ID of a record with gaps names only its pool, because stored records are found by that.
fn owner_of(id: RecordId, record: &[u8]) -> u64 {
    match id.target {
        RecordId::GAPS => {
            let mut names = RawEntry::all(record).map(|entry| entry.name);
            let only = names.next().filter(|first| names.all(|it| it == *first));
            only.map_or(RecordId::MIXED, RecordId::hash_of)
        }
        RecordId::ABSENCES | RecordId::UPLINKS => RecordId::MIXED,
        target => target,
    }
}

#[derive(Debug, Default)]
struct Pool {
    /// The owner and the size of each record.
    records: BTreeMap<RecordId, (u64, usize)>,
    owners: BTreeMap<u64, Usage>,
    /// The owners by [`Usage::rank`].
    ranking: BTreeSet<Rank>,
    bytes: usize,
}

/// The records that are charged to one *owner*: a target, or [`RecordId::MIXED`] if they are shared.
#[derive(Debug, Default)]
struct Usage {
    ids: BTreeSet<RecordId>,
    bytes: usize,
}

type Rank = (usize, Reverse<RecordId>, u64);

impl Usage {
    /// The owner that uses the most sorts last. Among equals, that is the one with the oldest record.
    fn rank(&self, owner: u64) -> Option<Rank> {
        Some((self.bytes, Reverse(*self.ids.first()?), owner))
    }
}

impl Pool {
    fn insert(&mut self, id: RecordId, owner: u64, bytes: usize) {
        self.records.insert(id, (owner, bytes));
        self.bytes += bytes;
        self.update(owner, |usage| {
            usage.ids.insert(id);
            usage.bytes += bytes;
        });
    }

    fn remove(&mut self, id: RecordId) -> Option<usize> {
        let (owner, bytes) = self.records.remove(&id)?;
        self.bytes -= bytes;
        self.update(owner, |usage| {
            usage.ids.remove(&id);
            usage.bytes -= bytes;
        });
        Some(bytes)
    }

    fn update(&mut self, owner: u64, change: impl FnOnce(&mut Usage)) {
        let usage = self.owners.entry(owner).or_default();
        if let Some(rank) = usage.rank(owner) {
            self.ranking.remove(&rank);
        }
        change(usage);
        if let Some(rank) = usage.rank(owner) {
            self.ranking.insert(rank);
        } else {
            self.owners.remove(&owner);
        }
    }

    fn count(&self, owner: u64) -> usize {
        self.owners.get(&owner).map_or(0, |usage| usage.ids.len())
    }

    /// The owners, beginning with the one that uses the most.
    fn largest(&self) -> impl Iterator<Item = u64> {
        self.ranking.iter().rev().map(|(.., owner)| *owner)
    }

    fn oldest_of(&self, owner: u64, new: RecordId) -> Option<RecordId> {
        let mut ids = self.owners.get(&owner)?.ids.iter();
        ids.find(|id| **id != new).copied()
    }

    fn excess_outage(&self, new: RecordId) -> Option<RecordId> {
        let own = self.owners.get(&new.target)?;
        if new.target != RecordId::MIXED
            && (own.ids.len() > RECORDS_PER_TARGET || own.bytes > BYTES_PER_TARGET)
        {
            return self.oldest_of(new.target, new);
        }
        // Shared records stand for many targets, so their sum is no sign of noise below half of the journal.
        let shared = self.owners.get(&RecordId::MIXED).map_or(0, |it| it.bytes);
        let pays = |owner: &u64| *owner != RecordId::MIXED || shared > BYTES_MAX / 2;
        let owners = self.largest().take_while(|_| self.bytes > BYTES_MAX);
        let mut owners = owners.filter(pays);
        owners.find_map(|owner| self.oldest_of(owner, new))
    }

    /// A sighting whose end is deleted before its start would be ongoing again. Shared records are therefore
    /// deleted only when they are the oldest of all.
    fn excess_sighting(&self, new: RecordId, bytes_max: usize) -> Option<RecordId> {
        if self.bytes <= bytes_max {
            return None;
        }
        let largest = self.largest().find(|owner| *owner != RecordId::MIXED);
        match largest.filter(|owner| self.count(*owner) >= NOISY) {
            Some(noisy) => self.oldest_of(noisy, new),
            None => self.records.keys().find(|id| **id != new).copied(),
        }
    }
}
