//! Holds every target's definition and [`Row`]. Other components only read them, and `node/targets.rs` passes
//! on each change.

mod active;
mod catalogue;
pub(crate) mod encoding;
pub(crate) mod pause;
pub(crate) mod row;
pub(crate) mod rows;
mod status_entry;
mod statuses;
pub(crate) mod streak;
#[cfg(test)]
pub(crate) mod testing;
mod zones;

use std::borrow::Cow;
use std::sync::Arc;

use base::Slot;
use model::{Definition, ProbeKinds, Source, definition};

use crate::cluster::definition_key;
pub(crate) use active::{ActiveCheck, ActiveChecks, Role};
use catalogue::Catalogue;
pub(crate) use catalogue::{Entry, Winner};
#[cfg(test)]
pub(crate) use encoding::{encode_status, with_version};
pub(crate) use encoding::{get_state, state_number};
pub(crate) use pause::replication::PauseStore;
pub(crate) use pause::{Pause, Pauses, Selector};
pub(crate) use row::{AFTER_MAINTENANCE, FIRST_HEARTBEAT, OpenRow, Row};
#[cfg(test)]
pub(crate) use rows::CHUNK;
pub(crate) use rows::{Rows, place};
pub(crate) use status_entry::{StatusEntry, is_outage};
use store::Store;
pub(crate) use streak::Counters;
use zones::ZoneIndex;
pub(crate) use zones::zone_check;

#[derive(Debug, Default)]
pub(crate) struct Targets {
    catalogue: Catalogue,
    rows: Rows,
    zones: ZoneIndex,
}

impl Targets {
    pub(crate) fn new(probes: ProbeKinds) -> Self {
        Self {
            catalogue: Catalogue::new(probes),
            ..Self::default()
        }
    }

    pub(crate) const fn rows(&self) -> &Rows {
        &self.rows
    }

    pub(crate) const fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    pub(crate) fn row(&self, slot: Slot) -> &Row {
        self.rows.get(slot).expect("a live slot has a row")
    }

    pub(crate) fn is_live(&self, slot: Slot) -> bool {
        self.rows.get(slot).is_some()
    }

    pub(crate) fn slots(&self) -> Vec<Slot> {
        self.rows.iter().map(|(slot, _)| slot).collect()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Entry> {
        self.catalogue.get(name, &self.rows)
    }

    pub(crate) fn is_set_aside(&self, slot: Slot) -> bool {
        self.catalogue.set_aside().contains_key(&slot)
    }

    /// The encoded definition that the config file has for a name, even if it is not in effect.
    pub(crate) fn file_content(&self, name: &str) -> Option<Cow<'_, [u8]>> {
        let entry = self.get(name).filter(|entry| entry.in_file)?;
        Some(match self.catalogue.set_aside().get(&entry.slot) {
            Some(file) => definition::encode(file).into(),
            None => self.row(entry.slot).packed().into(),
        })
    }

    /// The definition by which all nodes know a target. That is the file's even if it is set aside, because
    /// other nodes may have its secret.
    pub(crate) fn common_definition(&self, slot: Slot) -> Arc<Definition> {
        let file = self.catalogue.set_aside().get(&slot).cloned();
        file.unwrap_or_else(|| self.row(slot).definition())
    }

    /// Sets or removes one source's definition of a name. Returns the slot, and the definitions in
    /// effect before and after. The caller must then put or remove the row.
    pub(crate) fn define(
        &mut self,
        name: &str,
        source: Source,
        definition: Option<Arc<Definition>>,
    ) -> (Slot, Option<Winner>, Option<Winner>) {
        self.catalogue.set(name, source, definition, &self.rows)
    }

    /// Sets a row. The caller must stage it, so that readers see it once it is on disk.
    pub(crate) fn put(&mut self, row: Row) {
        self.rows.set(row.slot, Some(row));
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> Row {
        self.rows.set(slot, None).expect("a live slot has a row")
    }
}

/// Encodes a definition for a row. If the store holds the same bytes, the row shares the store's buffer. If
/// the store has no definition or a newer one, the row gets its own copy.
pub(crate) fn encode(store: &Store, winner: &Winner) -> Arc<[u8]> {
    let key = definition_key(winner.source, &winner.definition.name);
    let content = definition::encode(&winner.definition);
    let stored = store.get(&key);
    let is_stored = stored.is_some_and(|it| definition::is_stored_as(&content, it));
    let shared = is_stored.then(|| store.share(&key)).flatten();
    // A row needs the value at offset 0, so it cannot share a buffer that begins with the store key. Such
    // buffers are rare, because the store omits the key if the value contains the key.
    let shared = shared.filter(|(_, from)| *from == 0);
    shared.map_or_else(|| content.into(), |(bytes, _)| bytes)
}
