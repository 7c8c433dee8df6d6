//! Disk transactions: submits the changes of one input as a *batch*, and applies its effects once
//! the disk has confirmed it.
//!
//! A node must not tell a peer that it has a write which a crash could still lose. Acks, pushes and
//! the reports of changed keys therefore wait in the batch.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

use crate::reset::{PAUSE, SLICE};
use crate::{FlushId, Output, Record, Seen, Slot, Store, record};

/// A disk transaction, and the changes that take effect once it is durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// The records to write, by key. `None` deletes the record.
    pub(crate) records: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Newly seen ranges of dots, as (origin index, first, last).
    pub(crate) new_dots: Vec<(Slot, u64, u64)>,
    /// The keys to report as [`Output::Changed`].
    pub(crate) changed_keys: BTreeSet<Vec<u8>>,
    /// The origins whose disk records of seen dots must be updated.
    pub(crate) origins_to_save: BTreeSet<Slot>,
    /// The new entries to push to peers.
    pub(crate) new_entries: Vec<NewEntry>,
    /// The origins that this transaction [closes](Store::is_closed) (marks as finished), with all their dots.
    pub(crate) closed: Vec<(Slot, Seen)>,
    /// The acks to send once the transaction is durable, as (peer, origin index).
    pub(crate) acks: BTreeSet<(NodeId, Slot)>,
    /// Whether the entries in `new_entries` came from a large sync, and so are too many to push to peers.
    pub(crate) is_bulk: bool,
}

/// An entry that is new to this node, and that its peers may therefore lack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewEntry {
    pub(crate) slot: Slot,
    pub(crate) seq: u64,
    /// The peer that sent the entry, or `None` for a local write.
    pub(crate) from: Option<NodeId>,
}

impl Batch {
    /// Whether the batch has new dots or records for the disk.
    pub(crate) fn has_changes(&self) -> bool {
        !self.new_dots.is_empty() || !self.records.is_empty()
    }

    pub(crate) fn take_records(&mut self) -> impl Iterator<Item = Record> {
        let records = std::mem::take(&mut self.records).into_iter();
        records.map(|(key, content)| Record { key, content })
    }
}

impl Store {
    /// Submits `records`, followed by the changes in `self.batch`, to the disk as one transaction.
    pub(crate) fn submit_batch(&mut self, mut records: Vec<Record>) {
        self.cancel_outdated_copies();

        let mut origins_to_save = std::mem::take(&mut self.batch.origins_to_save);
        origins_to_save.extend(self.batch.new_dots.iter().map(|(slot, ..)| *slot));
        for slot in origins_to_save {
            self.save_seen_dots(slot);
        }
        records.extend(self.batch.take_records());

        // A batch without records is still submitted if it has effects, because those must wait for
        // the earlier transactions.
        let has_effects = !self.batch.new_dots.is_empty()
            || !self.batch.acks.is_empty()
            || !self.batch.changed_keys.is_empty();
        if records.is_empty() && !has_effects {
            return;
        }

        self.last_flush += 1;
        let flush = FlushId(self.last_flush);
        let batch = std::mem::take(&mut self.batch);
        self.pending_flushes.push_back((flush, batch));
        self.outputs.push_back(Output::Persist(flush, records));
    }

    /// Updates the two records from which a restart learns which dots of an origin were seen, even
    /// if their entries are gone: the prefix, and the `gone` dots beyond it.
    fn save_seen_dots(&mut self, slot: Slot) {
        let state = &mut self.origins[usize::from(slot)];
        if state.is_closed() {
            // The record that closed the origin lists all its dots.
            return;
        }
        let has_gone_dots = state.entryless.last() > 0;

        if state.seen.prefix() > state.saved_prefix {
            state.saved_prefix = state.seen.prefix();
            let (record_key, content) = record::prefix(state.origin, state.saved_prefix);
            self.batch.records.insert(record_key, Some(content));

            // The prefix has grown. Rewrite the `gone` record, which lists only dots above the prefix.
            if has_gone_dots {
                state.entryless.add(1, state.saved_prefix);
                state.is_entryless_saved = false;
            }
        }

        if has_gone_dots && !state.is_entryless_saved {
            state.is_entryless_saved = true;
            let (record_key, content) = record::gone(state.origin, &state.entryless);
            if state.entryless.last() > state.seen.prefix() {
                self.batch.records.insert(record_key, Some(content));
            } else {
                // The prefix now covers all these dots, so delete their record.
                self.batch.records.insert(record_key, None);
                state.entryless = Seen::default();
            }
        }
    }

    /// Whether a batch is on disk and has yet to be applied.
    pub(crate) fn has_unapplied_batch(&self) -> bool {
        let first = self.pending_flushes.front();
        first.is_some_and(|(flush, _)| *flush <= self.last_persisted)
    }

    /// Applies the batches that have reached the disk, so that their writes can be read and sent to peers.
    /// The changed keys of a large full resync are reported over several calls.
    pub(crate) fn apply_persisted(&mut self) {
        let mut acks = BTreeSet::new();
        let applied = self.apply_durable_batches(&mut acks);

        // Acks and markers tell a peer which dots this node has, so they had to wait for the disk.
        for (peer, slot) in acks {
            self.acknowledge(peer, slot);
        }
        self.send_deferred_markers(applied);

        while let Some(staged) = self.staged.pop_if(|staged| staged.flush <= applied) {
            self.apply_staged(staged);
        }
    }

    /// Applies the batches that are on disk, oldest first, and adds their acks to `acks`. Returns
    /// the transaction up to which all batches have been applied.
    fn apply_durable_batches(&mut self, acks: &mut BTreeSet<(NodeId, Slot)>) -> FlushId {
        let on_disk = self.last_persisted;
        while let Some((flush, mut batch)) = self
            .pending_flushes
            .pop_front_if(|(flush, _)| *flush <= on_disk)
        {
            // A full resync can change millions of keys, so report them a slice at a time. The rest
            // of the batch, and all later batches, wait until the last slice.
            let awaits_reset = self.reset_flush.is_some_and(|last| flush <= last);
            if awaits_reset && batch.changed_keys.len() > SLICE {
                self.report_slice_of_changes(&mut batch);
                self.pending_flushes.push_front((flush, batch));
                return FlushId(flush.0 - 1);
            }

            if self.reset_flush == Some(flush) {
                self.reset_flush = None;
            }
            acks.append(&mut batch.acks);
            self.apply_batch(batch);
        }

        if self.pending_flushes.is_empty() {
            // Release the memory that a bulk write left in the queue.
            self.pending_flushes.shrink_to(16);
        }
        on_disk
    }

    /// Reports [`SLICE`] of a batch's changed keys, and schedules the next slice.
    fn report_slice_of_changes(&mut self, batch: &mut Batch) {
        let keys = std::iter::from_fn(|| batch.changed_keys.pop_first()).take(SLICE);
        self.outputs.extend(keys.map(Output::Changed));
        self.next_slice_at = self.now + PAUSE;
    }

    /// Applies a batch that is on disk: claims its dots, reports its changed keys, and queues its
    /// new entries for pushing.
    fn apply_batch(&mut self, batch: Batch) {
        if !batch.new_dots.is_empty() || !batch.closed.is_empty() {
            self.growths += 1;
        }
        for (slot, first, last) in batch.new_dots {
            self.origins[usize::from(slot)].durable.add(first, last);
            self.invalidate_hash(slot);
        }
        for (slot, all) in batch.closed {
            self.origins[usize::from(slot)].durable_final_dots = Some(all);
            self.invalidate_hash(slot);
        }

        for key in batch.changed_keys {
            self.outputs.push_back(Output::Changed(key));
        }

        if batch.is_bulk {
            self.announce_without_pushing(&batch.new_entries);
        } else {
            self.enqueue_pushes(&batch.new_entries);
        }
    }

    /// Sends the final parts of outgoing syncs that waited for a transaction up to `applied`.
    fn send_deferred_markers(&mut self, applied: FlushId) {
        while let Some(marker) = self
            .deferred_markers
            .pop_front_if(|marker| marker.flush <= applied)
        {
            self.outputs
                .push_back(Output::Send(marker.to, marker.way, marker.bytes));
        }
    }
}
