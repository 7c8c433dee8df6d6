//! Writes the alerting entries of the store, and applies their changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Version;
use store::Held;

use super::gaps::{Gaps, zone_loss_key};
use super::{Effect, Incidents};
use crate::alerts;
use crate::alerts::RecordsWrite;
use crate::alerts::{DeliveryRecord, Key, UsableSinks, Warning};
use crate::context::Context;
use crate::timing::SPREAD;

/// Adds `node` to `nodes` if its store entry has `values`, and removes it if the entry was deleted.
fn update_node_set(nodes: &mut BTreeSet<Arc<str>>, node: &Arc<str>, values: &[Vec<u8>]) {
    if values.is_empty() {
        nodes.remove(node);
    } else {
        nodes.insert(Arc::clone(node));
    }
}

/// The entries under `key` that this process has not written.
fn peer_entries<'a>(cx: &'a Context<'_>, key: &[u8]) -> Vec<Held<'a>> {
    let store = &cx.cluster.store;
    let mut entries = store.entries(key);
    entries.retain(|entry| Some(entry.version.origin) != store.origin());
    entries
}

impl Incidents {
    /// Writes a record of the alerts, or deletes it if `value` is `None`. [`Self::write_confirmed`]
    /// later reports `write_number` to them.
    pub(super) fn write_record(
        &mut self,
        cx: &mut Context<'_>,
        write_number: u64,
        key: &Key,
        mut value: Option<Vec<u8>>,
    ) {
        let key_bytes = key.to_bytes();
        if matches!(key, Key::Delivery(..)) {
            let peer_entries = peer_entries(cx, &key_bytes);
            self.note_seen_peer_entries(cx, &key_bytes, &peer_entries);
            value = self.with_unapplied_deliveries(&key_bytes, &peer_entries, value);
        }

        self.write_to_store(cx, write_number, key_bytes, value);
    }

    /// Writes `value` under `key`, and tracks the write until it is on two disks.
    fn write_to_store(
        &mut self,
        cx: &mut Context<'_>,
        write_number: u64,
        key: Vec<u8>,
        value: Option<Vec<u8>>,
    ) {
        let version = cx.cluster.write(cx.now, key.clone(), value);
        self.awaiting_own_disk.insert(key, version);
        self.awaiting_second_disk.insert(version, write_number);
    }

    /// Executes a queued `write` of delivery records ahead of its turn, because the stored entries
    /// under its `key` have changed. The state machine has not seen those, so they are kept.
    fn write_ahead_of_queue(&mut self, cx: &mut Context<'_>, key: Vec<u8>, write: RecordsWrite) {
        let peer_entries = peer_entries(cx, &key);
        let value = self.with_unapplied_deliveries(&key, &peer_entries, write.value);
        self.write_to_store(cx, write.number, key, value);
    }

    /// Remembers which of the peers' entries under `key` the alerts state machine has already seen.
    /// A write of the key may discard only those.
    fn note_seen_peer_entries(
        &mut self,
        cx: &Context<'_>,
        key: &Vec<u8>,
        peer_entries: &[Held<'_>],
    ) {
        // The state machine sees nothing new under a key while this node's write of it is pending.
        let has_earlier_write_pending = self.awaiting_own_disk.contains(key);
        if has_earlier_write_pending {
            return;
        }

        // With no write pending, the state machine has seen every entry on this node's disk.
        let is_on_disk = |version: &Version| cx.cluster.store.claims(*version);
        let seen: Vec<Version> = peer_entries
            .iter()
            .map(|entry| entry.version)
            .filter(is_on_disk)
            .collect();
        if !seen.is_empty() {
            self.seen_peer_entries.insert(key.clone(), seen);
        }
    }

    /// Merges the peers' delivery records that the alerts have not seen into `value`, even a
    /// deletion.
    ///
    /// A write replaces all entries of the key, but the alerts see a peer's entry only once it is
    /// on this node's disk. If that record were overwritten, its recovery would never be sent.
    fn with_unapplied_deliveries(
        &mut self,
        key: &[u8],
        peer_entries: &[Held<'_>],
        value: Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        self.note_unapplied_deliveries(key, peer_entries);
        let Some(unapplied) = self.unapplied_deliveries.get(key) else {
            return value;
        };

        let values = std::iter::once(unapplied.as_slice()).chain(value.as_deref());
        Some(DeliveryRecord::merge(values))
    }

    /// Remembers the records in the `peer_entries` that the state machine has not seen. The next
    /// write replaces those entries, so a second write would no longer find them in the store.
    fn note_unapplied_deliveries(&mut self, key: &[u8], peer_entries: &[Held<'_>]) {
        let seen = self
            .seen_peer_entries
            .get(key)
            .map_or(&[][..], Vec::as_slice);
        let mut unapplied: Vec<&[u8]> = peer_entries
            .iter()
            .filter(|entry| !seen.contains(&entry.version))
            .filter_map(|entry| entry.value)
            .collect();
        if unapplied.is_empty() {
            return;
        }

        let noted_earlier = self.unapplied_deliveries.get(key);
        unapplied.extend(noted_earlier.map(Vec::as_slice));
        let merged = DeliveryRecord::merge(unapplied);
        self.unapplied_deliveries.insert(key.to_vec(), merged);
    }

    /// Handles the confirmation that a write is on two disks, or on a standalone node's disk.
    pub(crate) fn write_confirmed(&mut self, cx: &mut Context<'_>, version: Version) {
        if let Some(write) = self.awaiting_second_disk.remove(&version) {
            self.records_spread_at = cx.now + SPREAD;
            self.handle(cx, alerts::Input::Safe(write));
        }
    }

    /// Reads and applies the values under `key`, after a write to it by any node has reached the
    /// disk. A key has several entries, each with a value, if nodes have written it concurrently.
    pub(crate) fn entry_stored(&mut self, cx: &mut Context<'_>, key: Key) {
        let key_bytes = key.to_bytes();

        // Applying the stored values would undo a change that waits to be written. They are applied
        // together with that change, once it is on disk.
        if let Some(write) = self.alerts.take_queued_write(&key, cx.now) {
            return self.write_ahead_of_queue(cx, key_bytes, write);
        }

        let entries = cx.cluster.store.entries(&key_bytes);

        // Apply nothing while this node's latest write of the key is pending, because the older
        // values would undo that write in memory.
        let are_own_writes_on_disk = self.awaiting_own_disk.settle(&key_bytes, &entries);
        if !are_own_writes_on_disk {
            return;
        }

        // These are needed only while a write of the key is pending.
        self.seen_peer_entries.remove(&key_bytes);
        self.unapplied_deliveries.remove(&key_bytes);

        let values = entries
            .iter()
            .filter_map(|entry| entry.value)
            .map(<[u8]>::to_vec)
            .collect();
        self.apply_entry(cx, key, values);
    }

    /// `values` has the entry's concurrent values, and is empty if the entry has been deleted.
    fn apply_entry(&mut self, cx: &mut Context<'_>, key: Key, values: Vec<Vec<u8>>) {
        match &key {
            Key::Warnings(target) => self.apply_warnings(cx, target, &values),
            Key::Isolation(node) => update_node_set(&mut self.isolated, node, &values),
            Key::Dropped(node) => update_node_set(&mut self.dropped, node, &values),
            Key::UsableSinks(node) => self.apply_sinks(node, &values),
            Key::Faults(node) => self.apply_faults(cx, node, &values),
            Key::Gaps(node) => self.apply_gaps(cx, node, &values),
            Key::Delivery(_, subject) if values.is_empty() => {
                self.delivery_records_deleted(cx, subject)
            }
            Key::Delivery(_, subject) => self.delivery_record_stored(cx, subject),
            Key::Heartbeat(_)
            | Key::Run(..)
            | Key::Container(_)
            | Key::Failure(..)
            | Key::OpenGroup(..)
            | Key::Silence(_) => {}
        }

        // `handle` consumes the key, so first note whose delivery record this is, if it is one.
        let subject_of_record = match &key {
            Key::Delivery(_, subject) if !values.is_empty() => Some(Arc::clone(subject)),
            _ => None,
        };
        self.handle(cx, alerts::Input::Stored(key, values));

        // The record is decoded only now. If it schedules a recheck, the holds must request that.
        if let Some(subject) = subject_of_record
            && self.has_recheck(&subject)
        {
            self.holds.expect_recheck(subject);
        }
    }

    fn has_recheck(&self, name: &str) -> bool {
        self.alerts.next_recheck(name, None).is_some()
    }

    /// Reports that a sink was notified about `subject`. This node may have to send the next
    /// message, so it examines the target again if `alerts` may have forgotten it as healthy.
    fn delivery_record_stored(&mut self, cx: &mut Context<'_>, subject: &Arc<str>) {
        self.effects
            .push_back(Effect::Notified(Arc::clone(subject)));

        let may_be_forgotten = !self.alerts.has_outage_or_record(subject);
        if may_be_forgotten {
            self.queue_named_target(cx, subject);
        }
    }

    /// Examines a fully recovered target again, which takes it out of `zones_changed_in_outage`.
    fn delivery_records_deleted(&mut self, cx: &mut Context<'_>, subject: &str) {
        // A mass recovery deletes thousands of records, so avoid needless examinations.
        if self.zones_changed_in_outage.is_empty() {
            return;
        }

        let has_fully_recovered = !self.alerts.has_outage_or_record(subject);
        if has_fully_recovered {
            self.queue_named_target(cx, subject);
        }
    }

    fn apply_warnings(&mut self, cx: &mut Context<'_>, target: &Arc<str>, values: &[Vec<u8>]) {
        let merged = Warning::merge(values);
        match &merged {
            Some(warnings) => self
                .warnings
                .insert(Arc::clone(target), Arc::clone(warnings)),
            None => self.warnings.remove(target),
        };

        self.queue_named_target(cx, target);
        let warnings = merged.unwrap_or_default();
        self.effects
            .push_back(Effect::Warned(Arc::clone(target), warnings));
    }

    fn apply_sinks(&mut self, node: &Arc<str>, values: &[Vec<u8>]) {
        let announced = values
            .last()
            .and_then(|bytes| UsableSinks::decode(bytes).ok());
        match announced {
            Some(sinks) => self.announced_sinks.insert(Arc::clone(node), sinks),
            None => self.announced_sinks.remove(node),
        };
        self.members_changed();
    }

    /// At boot, restores the starts of gaps and absences from this node's own entry. After that,
    /// reads the peers' entries, but only to learn when this node's zone was lost.
    fn apply_gaps(&mut self, cx: &Context<'_>, node: &Arc<str>, values: &[Vec<u8>]) {
        let value = values.last().map_or(&[][..], Vec::as_slice);
        let is_own = *node == cx.members().name;
        if is_own && cx.is_booting {
            self.gaps.restore(cx.now, value);
        } else if !is_own && !cx.is_booting {
            let of_peer = Gaps::decode(cx.now, value);
            let key = zone_loss_key(&cx.members().membership.me().meta.zone);
            self.zone_lost_at = of_peer.restored_time(&key).or(self.zone_lost_at);
        }
    }

    fn queue_named_target(&mut self, cx: &mut Context<'_>, name: &str) {
        if let Some(entry) = cx.known(name) {
            self.queue_for_examination(entry.slot);
        }
    }

    /// Writes an alerting entry that does not come from the state machine, and applies it locally at once.
    pub(crate) fn write_entry(
        &mut self,
        cx: &mut Context<'_>,
        key: Key,
        value: Option<Vec<u8>>,
    ) -> Version {
        let bytes = key.to_bytes();
        let version = cx.cluster.write(cx.now, bytes.clone(), value.clone());
        self.awaiting_own_disk.insert(bytes, version);
        self.apply_entry(cx, key, value.into_iter().collect());
        version
    }
}
