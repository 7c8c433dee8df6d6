//! Carries the journal of a replaced store over to the store that is restored from a backup.
//!
//! The disk records of a replicated store are valid only together, so they cannot be copied. The journal's
//! records are saved outside it instead, and the node writes them anew when it boots. They are immutable, so
//! that conflicts with no peer.

use std::collections::{BTreeMap, BTreeSet};

use super::RecordId;
use super::entry::RawEntry;
use crate::cluster::{Key, Record};

/// The records of the journal that a backup lacks.
#[derive(Debug, Default)]
pub struct Salvage(BTreeMap<RecordId, Vec<u8>>);

/// The record of the journal that a disk record holds, or deletes.
fn read(Record { key, value }: Record) -> Option<(RecordId, Option<Vec<u8>>)> {
    let (key, value) = match key {
        Key::Store(key) => {
            let content = Some(value);
            store::Record { key, content }.entry()?
        }
        // An earlier restore has saved this one.
        Key::Alert(key) => (key, Some(value)),
        _ => return None,
    };
    Some((RecordId::from_bytes(key.strip_prefix(b"j")?)?, value))
}

impl Salvage {
    /// The journal among the disk records of the store that is being replaced.
    #[must_use]
    pub fn of(records: Vec<Record>) -> Self {
        let mut all = BTreeMap::new();
        let mut deleted = BTreeSet::new();
        for (id, record) in records.into_iter().filter_map(read) {
            match record {
                Some(record) => drop(all.insert(id, record)),
                None => drop(deleted.insert(id)),
            }
        }
        all.retain(|id, _| !deleted.contains(id));
        // The restored statuses know nothing of an outage that began after the backup, so nothing would end it,
        // and the target's next outage would continue it.
        let ends = all.values().flat_map(|record| RawEntry::all(record));
        let ends = ends.filter(RawEntry::is_end);
        let ends = BTreeSet::from_iter(ends.map(|it| (it.name.to_owned(), it.outage)));
        all.retain(|id, record| {
            let has_ended = |it: RawEntry<'_>| ends.contains(&(it.name.to_owned(), it.outage));
            id.has_sightings() || RawEntry::all(record).any(has_ended)
        });
        Self(all)
    }

    /// Drops what this disk record of the backup already holds.
    pub fn exclude(&mut self, key: &[u8], value: &[u8]) {
        if !self.0.is_empty()
            && let Some((id, _)) = Record::from_bytes((key.to_vec(), value.to_vec())).and_then(read)
        {
            self.0.remove(&id);
        }
    }

    /// The keys and values to add to the restored disk.
    pub fn into_records(self) -> impl ExactSizeIterator<Item = (Vec<u8>, Vec<u8>)> {
        let records = self.0.into_iter();
        records.map(|(id, record)| (Key::Alert(id.to_key()).to_bytes(), record))
    }
}
