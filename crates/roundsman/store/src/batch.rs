//! Disk transactions: submits the changes of one input as a *batch*, and applies its effects once
//! the disk has confirmed it.
//!
//! A node must not tell a peer that it has a write which a crash could still lose. Acks, pushes and
//! the reports of changed keys therefore wait in the batch.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

use crate::reset::{PAUSE, SLICE};
use crate::{Dot, FlushId, OriginState, Output, Record, Seen, Slot, Store, record};

/// A disk transaction, and the changes that take effect once it is durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// The records to write, by key. `None` deletes the record.
    pub(crate) records: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The dots that this node has newly seen.
    pub(crate) new_dots: Vec<DotRange>,
    /// The keys to report as [`Output::Changed`].
    pub(crate) changed_keys: BTreeSet<Vec<u8>>,
    /// The origins whose disk records of seen dots must be updated.
    pub(crate) origins_to_save: BTreeSet<Slot>,
    /// The new entries to push to peers.
    pub(crate) new_entries: Vec<NewEntry>,
    /// The origins that this transaction [closes](Store::is_closed), with all their dots.
    pub(crate) closed: Vec<(Slot, Seen)>,
    /// The acks to send once the transaction is durable, as (peer, origin index).
    pub(crate) acks: BTreeSet<(NodeId, Slot)>,
    /// Whether the entries in `new_entries` came from a large sync, and so are too many to push to
    /// peers.
    pub(crate) is_bulk: bool,
}

/// An entry that is new to this node, and that its peers may therefore lack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewEntry {
    pub(crate) dot: Dot,
    /// The peer that sent the entry, or `None` for a local write.
    pub(crate) from: Option<NodeId>,
}

/// The dots of one origin from `first` to `last`, inclusive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DotRange {
    pub(crate) slot: Slot,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl DotRange {
    pub(crate) const fn of(dot: Dot) -> Self {
        Self {
            slot: dot.slot,
            first: dot.seq,
            last: dot.seq,
        }
    }

    const fn empty(slot: Slot) -> Self {
        Self {
            slot,
            first: 1,
            last: 0,
        }
    }
}

impl Batch {
    /// Whether the batch has new dots or records for the disk.
    pub(crate) fn has_changes(&self) -> bool {
        !self.new_dots.is_empty() || !self.records.is_empty()
    }

    /// Whether something must happen once the batch, and all batches before it, are on disk.
    fn has_effects(&self) -> bool {
        !self.new_dots.is_empty() || !self.acks.is_empty() || !self.changed_keys.is_empty()
    }

    /// Ensures that the batch is submitted even if it changes nothing. `any_slot` may be that of
    /// any known origin.
    pub(crate) fn force_transaction(&mut self, any_slot: Slot) {
        // A batch with a range of new dots is always submitted, even if the range is empty.
        if self.new_dots.is_empty() {
            self.new_dots.push(DotRange::empty(any_slot));
        }
    }

    /// Adds a record, in place of any earlier one with its key.
    pub(crate) fn put(&mut self, record: Record) {
        self.records.insert(record.key, record.content);
    }

    pub(crate) fn delete(&mut self, key: Vec<u8>) {
        self.records.insert(key, None);
    }

    pub(crate) fn take_records(&mut self) -> impl Iterator<Item = Record> {
        let records = std::mem::take(&mut self.records).into_iter();
        records.map(|(key, content)| Record { key, content })
    }
}

impl OriginState {
    /// Saves the prefix in `batch`, if it has grown since it was last saved.
    fn save_prefix(&mut self, batch: &mut Batch) {
        let prefix = self.seen.prefix();
        if prefix <= self.saved_prefix {
            return;
        }
        self.saved_prefix = prefix;
        batch.put(record::prefix(self.origin, prefix));

        self.forget_entryless_dots_up_to(prefix);
    }

    /// Removes the dots up to `prefix` from the next record of [`Self::entryless`].
    fn forget_entryless_dots_up_to(&mut self, prefix: u64) {
        if self.entryless.is_empty() {
            return;
        }

        // The record has only the ranges after the set's first gap, so filling all gaps up to
        // `prefix` takes those dots out of it.
        self.entryless.join(&Seen::up_to(prefix));
        self.is_entryless_saved = false;
    }

    /// Saves the entryless dots in `batch`, if they have changed since they were last saved.
    /// Deletes their record once the prefix covers them all.
    fn save_entryless_dots(&mut self, batch: &mut Batch) {
        if self.entryless.is_empty() || self.is_entryless_saved {
            return;
        }
        self.is_entryless_saved = true;

        let has_dots_beyond_prefix = self.entryless.last() > self.seen.prefix();
        if has_dots_beyond_prefix {
            batch.put(record::entryless(self.origin, &self.entryless));
        } else {
            batch.delete(record::entryless_key(self.origin));
            self.entryless = Seen::default();
        }
    }
}

impl Store {
    /// Submits the changes in `self.batch` to the disk as one transaction.
    pub(crate) fn submit_batch(&mut self) {
        self.submit_batch_with(Vec::new());
    }

    /// Submits `records`, followed by the changes in `self.batch`, to the disk as one transaction.
    /// The batch then waits in `pending_flushes` until the disk confirms it.
    pub(crate) fn submit_batch_with(&mut self, mut records: Vec<Record>) {
        // This batch may supersede an entry that this node is copying to its own origin. The same
        // transaction must then delete the copy, or a restart would revive the old value.
        self.cancel_outdated_copies();

        let mut changed_origins = std::mem::take(&mut self.batch.origins_to_save);
        changed_origins.extend(self.batch.new_dots.iter().map(|range| range.slot));
        for slot in changed_origins {
            self.save_seen_dots(slot);
        }
        records.extend(self.batch.take_records());

        // A batch without records is still submitted if it has effects, because those must wait for
        // the earlier transactions.
        if records.is_empty() && !self.batch.has_effects() {
            return;
        }

        let flush = self.next_flush();
        self.last_flush = flush.0;
        let batch = std::mem::take(&mut self.batch);
        self.pending_flushes.push_back((flush, batch));
        self.outputs.push_back(Output::Persist(flush, records));
    }

    /// Saves which writes of an origin have been seen, so that a restarted node does not accept a
    /// superseded write again.
    ///
    /// That takes two records. The *prefix* is the sequence number up to which all writes have been
    /// seen. The *entryless* dots are those beyond the prefix that no entry on disk accounts for.
    fn save_seen_dots(&mut self, slot: Slot) {
        let state = &mut self.origins[usize::from(slot)];
        if state.is_closed() {
            // The record that closed the origin lists all its dots.
            return;
        }

        state.save_prefix(&mut self.batch);
        state.save_entryless_dots(&mut self.batch);
    }

    /// Whether a batch is on disk and has yet to be applied.
    pub(crate) fn has_unapplied_batch(&self) -> bool {
        let first = self.pending_flushes.front();
        first.is_some_and(|(flush, _)| *flush <= self.last_persisted)
    }

    /// Applies the batches that have reached the disk, so that their writes can be read and sent to
    /// peers. The changed keys of a large full resync are reported over several calls.
    pub(crate) fn apply_persisted(&mut self) {
        let mut acks = BTreeSet::new();
        let last_applied = self.apply_durable_batches(&mut acks);

        // Acks and the final parts of syncs (markers) tell a peer which dots this node has, so they
        // have waited for the disk.
        for (peer, slot) in acks {
            self.acknowledge(peer, slot);
        }
        self.send_deferred_markers(last_applied);

        // Local writes take effect only now that they are on disk.
        while let Some(staged) = self.staged.pop_if(|staged| staged.flush <= last_applied) {
            self.apply_staged(staged);
        }
    }

    /// Applies the batches that are on disk, oldest first, and adds their acks to `acks`. Returns
    /// the transaction up to which all batches have been applied.
    fn apply_durable_batches(&mut self, acks: &mut BTreeSet<(NodeId, Slot)>) -> FlushId {
        let last_persisted = self.last_persisted;
        while let Some((flush, mut batch)) = self
            .pending_flushes
            .pop_front_if(|(flush, _)| *flush <= last_persisted)
        {
            if self.has_too_many_changes_to_report(flush, &batch) {
                // The rest of this batch, and all later batches, wait for a later call.
                self.report_slice_of_changes(&mut batch);
                self.pending_flushes.push_front((flush, batch));
                let previous_flush = FlushId(flush.0 - 1);
                return previous_flush;
            }

            let ends_reset = self.reset_flush == Some(flush);
            if ends_reset {
                self.reset_flush = None;
            }
            acks.append(&mut batch.acks);
            self.apply_batch(batch);
        }

        if self.pending_flushes.is_empty() {
            // Release the memory that a bulk write left in the queue.
            self.pending_flushes.shrink_to(16);
        }
        last_persisted
    }

    /// Whether the changed keys of the batch with the number `flush` must be reported in slices.
    /// This happens only during a reset (full resync), which can change millions of keys.
    fn has_too_many_changes_to_report(&self, flush: FlushId, batch: &Batch) -> bool {
        let is_during_reset = self
            .reset_flush
            .is_some_and(|last_flush_of_reset| flush <= last_flush_of_reset);
        is_during_reset && batch.changed_keys.len() > SLICE
    }

    /// Reports [`SLICE`] of a batch's changed keys, and schedules the next slice.
    fn report_slice_of_changes(&mut self, batch: &mut Batch) {
        let keys = std::iter::from_fn(|| batch.changed_keys.pop_first()).take(SLICE);
        self.outputs.extend(keys.map(Output::Changed));
        self.next_slice_at = self.now + PAUSE;
    }

    /// Applies a batch that is on disk: marks its dots as durable, so that they are reported to
    /// peers, emits its changed keys, and spreads its new entries.
    fn apply_batch(&mut self, batch: Batch) {
        let changes_version_vector = !batch.new_dots.is_empty() || !batch.closed.is_empty();
        if changes_version_vector {
            // Callers watch this counter to learn that their view of the version vector is stale.
            self.growths += 1;
        }
        for DotRange { slot, first, last } in batch.new_dots {
            self.origins[usize::from(slot)].durable.add(first, last);
            self.invalidate_hash(slot);
        }
        for (slot, final_dots) in batch.closed {
            self.origins[usize::from(slot)].durable_final_dots = Some(final_dots);
            self.invalidate_hash(slot);
        }

        for key in batch.changed_keys {
            self.outputs.push_back(Output::Changed(key));
        }

        // The entries of a large sync are too many to push, so peers are prompted to fetch them.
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
