//! Chooses the records to delete when the journal exceeds its bounds.
//!
//! Age alone never deletes a record, so a wrong clock cannot erase the journal.

use std::collections::{BTreeMap, BTreeSet};

use super::RecordId;

/// The bound of the whole journal, in bytes of memory on each node.
pub const BYTES_MAX: usize = 32 << 20;
/// The most records of one target, so that a flapping target does not displace the incidents of others.
pub const RECORDS_PER_TARGET: usize = 1_000;
/// The memory that a record needs besides its content: its key, and its place in the store and the indexes.
const OVERHEAD: usize = 300;
/// The most records to delete per write. More than one are needed after a partition or for a large record.
const DELETIONS_MAX: usize = 256;

/// The sizes of the records in the store.
#[derive(Debug, Default)]
pub(super) struct Retention {
    sizes: BTreeMap<RecordId, usize>,
    by_target: BTreeMap<u64, BTreeSet<RecordId>>,
    bytes: usize,
}

impl Retention {
    /// Records the length of a record's content, or its deletion.
    pub(super) fn set(&mut self, id: RecordId, length: Option<usize>) {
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

    /// Adds a new record, and removes and returns the oldest others that no longer fit.
    pub(super) fn add(&mut self, id: RecordId, length: usize) -> Vec<RecordId> {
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
        if new.target != RecordId::MIXED && of_target.len() > RECORDS_PER_TARGET {
            return of_target.iter().find(is_other).copied();
        }
        let oldest = self.sizes.keys().find(is_other);
        oldest.copied().filter(|_| self.bytes > BYTES_MAX)
    }
}
