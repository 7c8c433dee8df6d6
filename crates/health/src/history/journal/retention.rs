//! Chooses the records to delete when the journal exceeds its bounds.
//!
//! Age alone never deletes a record, so a wrong clock cannot erase the journal.

use std::collections::{BTreeMap, BTreeSet};

use super::RecordId;

/// The bound of the records about outages, in bytes of memory on each node.
pub const BYTES_MAX: usize = 32 << 20;
/// The bounds of the pool of gaps, and of each other pool of sightings.
const GAP_BYTES_MAX: usize = 4 << 20;
const POOL_BYTES_MAX: usize = 1 << 20;
/// The most records of one target, so that a flapping target does not displace the incidents of others.
pub const RECORDS_PER_TARGET: usize = 1_000;
/// The memory that a record needs besides its content: its key, and its place in the store and the indexes.
const OVERHEAD: usize = 300;
/// The most records to delete per write. More than one are needed after a partition or for a large record.
const DELETIONS_MAX: usize = 256;

/// The sizes of the records in the store: those about outages, then each pool of sightings.
#[derive(Debug, Default)]
pub(super) struct Retention([Pool; 4]);

impl Retention {
    fn index(id: RecordId) -> usize {
        match id.target {
            RecordId::GAPS => 1,
            RecordId::ABSENCES => 2,
            RecordId::UPLINKS => 3,
            _ => 0,
        }
    }

    pub(super) fn contains(&self, id: RecordId) -> bool {
        self.0[Self::index(id)].sizes.contains_key(&id)
    }

    /// Records the length of a record's content, or its deletion.
    pub(super) fn set(&mut self, id: RecordId, length: Option<usize>) {
        self.0[Self::index(id)].set(id, length);
    }

    /// Adds a new record, and removes and returns the oldest others that no longer fit.
    pub(super) fn add(&mut self, id: RecordId, length: usize) -> Vec<RecordId> {
        self.0[Self::index(id)].add(id, length)
    }
}

#[derive(Debug, Default)]
struct Pool {
    sizes: BTreeMap<RecordId, usize>,
    by_target: BTreeMap<u64, BTreeSet<RecordId>>,
    bytes: usize,
}

impl Pool {
    fn set(&mut self, id: RecordId, length: Option<usize>) {
        self.bytes -= self.sizes.remove(&id).unwrap_or(0);
        let ids = self.by_target.entry(id.target).or_default();
        if let Some(length) = length {
            self.bytes += length + OVERHEAD;
            self.sizes.insert(id, length + OVERHEAD);
            ids.insert(id);
        } else {
            ids.remove(&id);
        }
        if ids.is_empty() {
            self.by_target.remove(&id.target);
        }
    }

    fn add(&mut self, id: RecordId, length: usize) -> Vec<RecordId> {
        self.set(id, Some(length));
        let mut excess = Vec::new();
        while excess.len() < DELETIONS_MAX
            && let Some(oldest) = self.next_excess(id)
        {
            self.set(oldest, None);
            excess.push(oldest);
        }
        excess
    }

    fn next_excess(&self, new: RecordId) -> Option<RecordId> {
        let is_other = |id: &&RecordId| **id != new;
        let of_target = &self.by_target[&new.target];
        let bytes_max = match new.target {
            RecordId::GAPS => GAP_BYTES_MAX,
            RecordId::ABSENCES | RecordId::UPLINKS => POOL_BYTES_MAX,
            RecordId::MIXED => BYTES_MAX,
            _ if of_target.len() > RECORDS_PER_TARGET => {
                return of_target.iter().find(is_other).copied();
            }
            _ => BYTES_MAX,
        };
        let oldest = self.sizes.keys().find(is_other);
        oldest.copied().filter(|_| self.bytes > bytes_max)
    }
}
