//! Converts the disk records of a node that ran without the replicated store. `agent::storage::migrations` commits the result.
//!
//! Such a node kept each status, definition and alert in a record of its own, and most events only in its statuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, Origin};
use model::{Event, Source, Status, definition};
use store::Store;

use crate::alerts;
use crate::cluster::{Key, Record, Write, definition_key, status_key};
use crate::incidents::journal::event_log::{KEPT, place, recent};
use crate::targets::{StatusEntry, encoding};

/// The writes that convert `records`, which must be committed together. There are none if nothing is left to convert.
///
/// `node` is the name of the node, and `origin` must be new.
#[must_use]
pub fn convert_standalone_records(
    records: &[Record],
    node: &Arc<str>,
    origin: Origin,
) -> Vec<Write> {
    let mut writes = Vec::new();
    let mut entries = BTreeMap::new();
    for Record { key, value } in records {
        let moved = match key {
            Key::Definition(name) if is_definition(name, value) => {
                definition_key(Source::Api, name)
            }
            Key::Alert(key) if alerts::Key::of(key).is_some() => key.clone(),
            _ => continue,
        };
        entries.insert(moved, value.clone());
        writes.push(Write::Remove(key.clone()));
    }

    // These records stay, because they also hold the streaks.
    for (name, status) in statuses(records).filter(|(_, status)| status.transition > 0) {
        let entry = StatusEntry {
            status,
            by: Arc::clone(node),
            votes: None,
            is_chosen: false,
        };
        entries.insert(status_key(name), entry.encode());
    }

    writes.extend(add_to_store(records, entries, origin));
    writes.extend(complete_events(records));
    writes
}

fn is_definition(name: &str, value: &[u8]) -> bool {
    definition::decode(value).is_ok_and(|it| *it.name == *name && it.check().is_ok())
}

fn statuses(records: &[Record]) -> impl Iterator<Item = (&Arc<str>, Status)> {
    records.iter().filter_map(|record| match &record.key {
        Key::Status(name) => Some((name, encoding::decode_status(&record.value).ok()?.0)),
        _ => None,
    })
}

/// Writes those of `entries` that the store lacks.
fn add_to_store(
    records: &[Record],
    mut entries: BTreeMap<Vec<u8>, Vec<u8>>,
    origin: Origin,
) -> Vec<Write> {
    // Loading only the entries in question saves the memory of a large store.
    let needed = records.iter().filter_map(|Record { key, value }| {
        let Key::Store(key) = key else {
            return None;
        };
        let record = store::Record {
            key: key.clone(),
            content: Some(value.clone()),
        };
        let is_needed = match record.entry() {
            Some((key, _)) => entries.contains_key(&key),
            None => record.check().is_ok(),
        };
        is_needed.then_some(record)
    });
    let config = store::Config::lan(NodeId(1), Origin(1), 0);
    let store = Store::new(config, needed.collect()).expect("every record was checked");

    entries.retain(|key, _| store.get(key).is_none());
    if entries.is_empty() {
        return Vec::new();
    }
    let entries = Vec::from_iter(entries.into_iter().map(|(key, value)| (key, Some(value))));
    let added = store.appended(origin, &entries).into_iter();
    let set = |record: store::Record| Some(Write::Set(Key::Store(record.key), record.content?));
    added.filter_map(set).collect()
}

/// Adds the events in the statuses to the ring buffer, unless its counter says that it is complete.
fn complete_events(records: &[Record]) -> Vec<Write> {
    let find = |key: Key| records.iter().find(|record| record.key == key);
    let counter = find(Key::Origin).map(|record| encoding::decode_version(&record.value));
    let Some(Ok((version, false))) = counter else {
        return Vec::new();
    };
    if find(Key::Members).is_some() {
        // Such a counter of a cluster's member does not match its events. Without one, the boot drops them.
        return vec![Write::Remove(Key::Origin)];
    }

    let numbered = |event: Event| (event.transition.seq, event);
    let stored = records.iter().filter(|it| matches!(it.key, Key::Event(_)));
    let stored = stored.filter_map(|it| encoding::decode_event(&it.value).ok());
    let mut events = BTreeMap::from_iter(stored.map(numbered));
    let mut complete_after = version.seq.saturating_sub(KEPT);
    for (name, status) in statuses(records) {
        // A status keeps only its latest transitions, so the events may be complete only from the oldest of those.
        let has_dropped = usize::try_from(status.transition).is_ok_and(|n| n > status.recent.len());
        if let Some(oldest) = status.recent.first().filter(|_| has_dropped) {
            complete_after = complete_after.max(oldest.seq.saturating_sub(1));
        }
        events.extend(recent(name, &status).into_iter().map(numbered));
    }

    let kept = events.split_off(&(complete_after + 1));
    let removals = events.keys().map(|seq| Write::Remove(place(*seq)));
    let set = |(seq, event): (&u64, &Event)| Write::Set(place(*seq), encoding::encode_event(event));
    let counter = Write::Set(Key::Origin, encoding::encode_version(version));
    removals
        .chain(kept.iter().map(set))
        .chain([counter])
        .collect()
}
