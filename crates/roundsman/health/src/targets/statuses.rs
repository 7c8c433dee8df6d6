//! Reads a target's status from the store.

use base::Version;

use super::status_entry::StatusEntry;
use crate::cluster::{Cluster, status_key};

impl Cluster {
    /// A target's stored status, and the number of concurrent writes that the store holds for it. Among
    /// concurrent writes, every node picks the same status.
    pub(crate) fn held_status(&self, name: &str) -> (Option<StatusEntry>, usize) {
        let (best, siblings) = self.held_write(name);
        (best.map(|(entry, _)| entry), siblings)
    }

    pub(crate) fn held_statuses(&self, name: &str) -> Vec<StatusEntry> {
        let held = self.store.entries(&status_key(name));
        let values = held.iter().filter_map(|held| held.value);
        Vec::from_iter(values.filter_map(|value| StatusEntry::decode(value).ok()))
    }

    /// Like [`Self::held_status`], but also returns the store version of the write that holds the status.
    pub(crate) fn held_write(&self, name: &str) -> (Option<(StatusEntry, Version)>, usize) {
        let held = self.store.entries(&status_key(name));
        let siblings = held.len();
        let read = |held: &store::Held<'_>| {
            let entry = StatusEntry::decode(held.value?).ok()?;
            Some((entry, held.version))
        };
        let entries = held.iter().filter_map(read);
        let best = entries.max_by(|(a, _), (b, _)| a.rank().cmp(&b.rank()));
        (best, siblings)
    }
}
