//! Local writes, merges, and the rule for which entry supersedes which.
//!
//! A write whose dot has been seen is never merged again. An entry supersedes two kinds of writes to its key:
//! older writes of its own origin, and the writes in its causal context. A *copy* is an entry that was moved
//! to another origin. Any write that supersedes the original also supersedes the copy. Local writes stay
//! invisible until they are on disk.
//!
//! A delete is a write without a value, called a *tombstone*. `stability.rs` explains when
//! tombstones and causal contexts are removed.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Origin, Version, hash64};

use crate::message::{self, CopyOf, Sent};
use crate::reset::{PAUSE, SLICE};
use crate::table::EntryId;
use crate::{Defect, FlushId, KEY_MAX, Output, Record, Seen, Slot, Store, VALUE_MAX, record};

/// An entry's causal context: the earlier writes that it replaces. Origins are given by local index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Context {
    /// The replaced writes, one dot per origin. A dot also covers its origin's earlier writes to the key.
    pub(crate) over: Vec<(Slot, u64)>,
    /// The original write, if the entry was moved from another origin. Garbage collection clears only `over`.
    pub(crate) copy_of: Option<Copied>,
}

/// The dot and the causal context of a write, which together decide what it supersedes.
#[derive(Clone, Copy)]
struct Causality<'a> {
    dot: (Slot, u64),
    context: &'a Context,
}

/// The original write of an entry that was moved to another origin, and the number of moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Copied {
    pub(crate) original: (Slot, u64),
    pub(crate) times: u64,
}

/// A local write that is waiting for the disk.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) flush: FlushId,
    pub(crate) slot: Slot,
    pub(crate) seq: u64,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) context: Context,
    /// Whether the write is cancelled, because it would move an entry that has since been superseded. A
    /// cancelled write uses up its `seq`, but creates no entry.
    pub(crate) is_void: bool,
}

/// A disk transaction, and the changes that take effect once it is durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// The records to write, by key. `None` deletes the record.
    pub(crate) writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Newly seen ranges of dots, as (origin index, first, last).
    pub(crate) learned: Vec<(Slot, u64, u64)>,
    /// The keys to report as [`Output::Changed`].
    pub(crate) changed: BTreeSet<Vec<u8>>,
    /// The origins whose disk records of seen dots must be updated.
    pub(crate) touched: BTreeSet<Slot>,
    /// The new entries to push to peers.
    pub(crate) fresh: Vec<FreshEntry>,
    /// The origins that this transaction [closes](Store::is_closed) (marks as finished), with all their dots.
    pub(crate) closed: Vec<(Slot, Seen)>,
    /// The acks to send once the transaction is durable, as (peer, origin index).
    pub(crate) acks: BTreeSet<(NodeId, Slot)>,
    /// Whether the entries in `fresh` came from a large sync, and so are too many to push to peers.
    pub(crate) is_bulk: bool,
}

/// An entry that is new to this node, and that its peers may therefore lack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreshEntry {
    pub(crate) slot: Slot,
    pub(crate) seq: u64,
    /// The peer that sent the entry, or `None` for a local write.
    pub(crate) from: Option<NodeId>,
}

impl Batch {
    /// Whether the batch has new dots or records for the disk.
    pub(crate) fn has_changes(&self) -> bool {
        !self.learned.is_empty() || !self.writes.is_empty()
    }

    pub(crate) fn take_records(&mut self) -> impl Iterator<Item = Record> {
        let writes = std::mem::take(&mut self.writes).into_iter();
        writes.map(|(key, content)| Record { key, content })
    }
}

impl Store {
    /// Writes a value or a tombstone under this process's origin.
    pub(crate) fn write(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let too_long = value.as_ref().is_some_and(|value| value.len() > VALUE_MAX);
        if key.is_empty() || key.len() > KEY_MAX || too_long {
            self.counters.refused += 1;
            return;
        }

        if value.is_none() && Defect::DeletesWithoutDots.is_in(self.config.defect) {
            for at in self.table.under(&key).collect::<Vec<_>>() {
                self.drop_entry(at);
            }
            return;
        }

        let context = self.context_over(&key);
        self.stage(key, value, context);
    }

    /// Writes a copy of an entry under this process's origin.
    pub(crate) fn copy(&mut self, at: EntryId) {
        let context = self.context_of_copy(at);
        let key = self.table.key(at).whole().into_owned();
        let value = self.table.value(at).map(<[u8]>::to_vec);
        self.stage(key, value, context);
    }

    /// Builds the causal context for a copy of an entry. The copy replaces the entry itself, and
    /// all writes that the entry replaced.
    fn context_of_copy(&self, at: EntryId) -> Context {
        let (slot, seq) = self.table.dot(at);
        let old = self.contexts.get(&at).cloned().unwrap_or_default();
        let mut over = old.over;
        raise(&mut over, slot, seq);

        if self.config.is_sole {
            // This store never had a peer, so it has no concurrent writes. Omit `copy_of`, which only
            // serves to let a concurrent overwrite of the original entry supersede the copy too.
            return Context {
                over,
                copy_of: None,
            };
        }

        // A copy of a copy still refers to the first write.
        let copy = match old.copy_of {
            Some(earlier) => Copied {
                original: earlier.original,
                times: earlier.times + 1,
            },
            None => Copied {
                original: (slot, seq),
                times: 1,
            },
        };
        Context {
            over,
            copy_of: Some(copy),
        }
    }

    /// Gives a local write the next dot, and adds it to the pending disk transaction. The write
    /// takes effect in [`Self::apply_staged`], once that transaction is durable.
    fn stage(&mut self, key: Vec<u8>, value: Option<Vec<u8>>, mut context: Context) {
        let mine = self.own_slot();
        // A write always supersedes older writes of its own origin, so the context need not list them.
        context.over.retain(|(slot, _)| *slot != mine);
        self.last_seq += 1;
        let seq = self.last_seq;

        let sent = self.sent(seq, &key, value.as_deref(), &context);
        let origin = self.known[usize::from(mine)].origin;
        let (record_key, content) = record::entry(origin, &sent);
        self.batch.writes.insert(record_key, Some(content));
        let (record_key, content) = record::prefix(origin, seq);
        self.batch.writes.insert(record_key, Some(content));

        self.staged.push(Staged {
            flush: FlushId(self.flush + 1),
            slot: mine,
            seq,
            key,
            value,
            context,
            is_void: false,
        });
    }

    /// Builds the causal context for a new write to `key`. It covers the key's current entries, and all
    /// writes that those entries or pending local writes replace.
    fn context_over(&self, key: &[u8]) -> Context {
        let mut over = Vec::new();
        for at in self.table.under(key) {
            let (slot, seq) = self.table.dot(at);
            raise(&mut over, slot, seq);
            if let Some(context) = self.contexts.get(&at) {
                // Also list the writes that the old entry replaced. A peer may receive the new write without
                // ever receiving the old entry.
                join(&mut over, context);
                // If the old entry was moved from another origin, other nodes may have moved the same
                // original write too. List the original, so that the new write supersedes all those copies.
                if let Some(copy) = context.copy_of {
                    let (original_slot, original_seq) = copy.original;
                    raise(&mut over, original_slot, original_seq);
                }
            }
        }

        for staged in self.staged.under(key) {
            join(&mut over, &staged.context);
        }
        Context {
            over,
            copy_of: None,
        }
    }

    /// This process's origin, created at its first write.
    fn own_slot(&mut self) -> Slot {
        if let Some(mine) = self.mine {
            return mine;
        }

        // After a restart, use a fresh origin, so that no dot is reused. The old origin's counter on
        // disk may be too low, because the disk may have been rolled back or copied. Asking peers
        // would not help, because the only peer with the later writes may be offline.
        let previous = self.known.iter().rev().find(|known| known.was_mine);
        let reuses_origin = Defect::CounterRolledBack.is_in(self.config.defect);
        let origin = match previous {
            Some(known) if reuses_origin => {
                self.last_seq = known.seen.prefix();
                known.origin
            }
            Some(known) => {
                let fresh = self.origin_after(known.origin);
                let reason = "restart: the write counter on disk cannot be trusted";
                self.outputs.push_back(Output::Renamed(fresh, reason));
                fresh
            }
            None => self.config.origin,
        };

        let slot = self.slot(origin);
        self.mine = Some(slot);
        let (record_key, content) = record::own(origin);
        self.batch.writes.insert(record_key, Some(content));
        slot
    }

    /// Derives the origin that this node writes under after `previous`.
    fn origin_after(&self, previous: Origin) -> Origin {
        let words = [self.config.seed, previous.0, self.config.me.0];
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        Origin(hash64(&bytes))
    }

    /// Merges a peer's entry, and returns whether it was new.
    pub(crate) fn merge(&mut self, origin: Origin, sent: &Sent, from: NodeId) -> bool {
        let slot = self.slot(origin);
        let seq = sent.seq;
        let known = &mut self.known[usize::from(slot)];

        // A dot stays in `seen` after its entry is gone, so a superseded or deleted entry that
        // arrives again is ignored here. Sequence numbers start at 1.
        let is_closed_early =
            Defect::RetireEarly.is_in(self.config.defect) && known.retired.is_some();
        if seq == 0 || known.seen.has(seq) || is_closed_early {
            self.counters.known += 1;
            return false;
        }

        known.seen.add(seq, seq);
        self.on_dots_seen(slot);
        self.counters.new += 1;
        self.batch.learned.push((slot, seq, seq));

        // A write that is new to this node may nevertheless be superseded already.
        let context = self.context_of(sent);
        let value = sent.value.as_deref();
        let is_inserted = !self.is_outdated(&sent.key, &context)
            && self.insert_entry(slot, seq, &sent.key, value, context);
        if is_inserted {
            self.batch.fresh.push(FreshEntry {
                slot,
                seq,
                from: Some(from),
            });
            let at = self.find_entry(slot, seq, &sent.key);
            self.write_entry(at);
        } else {
            self.note_gone(slot, seq, seq);
        }

        self.batch.changed.insert(sent.key.clone());
        true
    }

    /// Whether an entry was moved to another origin, and its original write has been superseded. The original
    /// counts as superseded if this node has seen its dot, but holds neither the original nor a moved copy.
    /// This test works even after the superseding write has been garbage-collected.
    fn is_outdated(&self, key: &[u8], context: &Context) -> bool {
        let Some(copy) = context.copy_of else {
            return false;
        };

        let (slot, seq) = copy.original;
        let has_seen_original = self.known[usize::from(slot)].seen.has(seq);
        let is_original_or_copy = |at: EntryId| {
            self.table.is(at, slot, seq) || self.original_of(at) == Some(copy.original)
        };
        has_seen_original && !self.table.under(key).any(is_original_or_copy)
    }

    /// The dot of an entry's original write, if the entry was moved from another origin.
    pub(crate) fn original_of(&self, at: EntryId) -> Option<(Slot, u64)> {
        let copy = self.contexts.get(&at)?.copy_of?;
        Some(copy.original)
    }

    fn find_entry(&self, slot: Slot, seq: u64, key: &[u8]) -> EntryId {
        let mut under = self.table.under(key);
        under
            .find(|&at| self.table.is(at, slot, seq))
            .expect("it was just inserted")
    }

    /// Inserts an entry and removes those that it supersedes. Returns `false` if the new entry is superseded.
    pub(crate) fn insert_entry(
        &mut self,
        slot: Slot,
        seq: u64,
        key: &[u8],
        value: Option<&[u8]>,
        context: Context,
    ) -> bool {
        let new = Causality {
            dot: (slot, seq),
            context: &context,
        };

        // Compare the write with each entry under its key. If neither supersedes the other, they
        // are concurrent, and both stay as siblings.
        let mut is_superseded = false;
        for at in self.table.under(key).collect::<Vec<_>>() {
            let held_context = self.contexts.get(&at).cloned().unwrap_or_default();
            let held = Causality {
                dot: self.table.dot(at),
                context: &held_context,
            };
            if self.supersedes(new, held) {
                self.drop_entry(at);
            } else if self.supersedes(held, new) {
                is_superseded = true;
            }
        }
        if is_superseded {
            return false;
        }

        let at = self.table.insert(slot, seq, key, value);
        let replaces_writes = !context.over.is_empty();
        let has_context = replaces_writes || context.copy_of.is_some();
        if has_context && !Defect::ContextClearedEarly.is_in(self.config.defect) {
            self.contexts.insert(at, context);
        }

        // Tombstones and lists of replaced writes are needed only until all peers have them, so
        // queue them for garbage collection (see `stability.rs`).
        let is_tombstone = value.is_none();
        if is_tombstone || replaces_writes {
            self.waiting.insert((slot, seq), (at, self.now));
        }
        true
    }

    /// Records that the dots from `first` to `last` were seen but have no entry. The disk record of the
    /// origin's prefix covers only the dots before the first gap. Later dots go into `gone`, which is saved
    /// separately, so that a restart does not forget them.
    pub(crate) fn note_gone(&mut self, slot: Slot, first: u64, last: u64) {
        let known = &mut self.known[usize::from(slot)];
        let first = first.max(known.seen.prefix() + 1);
        if first <= last {
            known.gone.add(first, last);
            known.gone_written = false;
            self.batch.touched.insert(slot);
        }
    }

    /// Removes an entry from memory and from the disk. Its dot remains seen, so the entry is never
    /// merged again.
    pub(crate) fn drop_entry(&mut self, at: EntryId) {
        let (slot, seq) = self.table.dot(at);
        self.note_gone(slot, seq, seq);
        let record_key = record::entry_key(self.known[usize::from(slot)].origin, seq);
        self.batch.writes.insert(record_key, None);
        let key = self.table.key(at).whole();
        self.batch.changed.insert(key.into_owned());

        self.contexts.remove(&at);
        self.waiting.remove(&(slot, seq));
        self.table.remove(at);
    }

    /// Adds an entry's current state to the pending transaction.
    pub(crate) fn write_entry(&mut self, at: EntryId) {
        let (slot, _) = self.table.dot(at);
        let origin = self.known[usize::from(slot)].origin;
        let (record_key, content) = record::entry(origin, &self.entry(at));
        self.batch.writes.insert(record_key, Some(content));
    }

    /// An entry in its wire form.
    pub(crate) fn entry(&self, at: EntryId) -> Sent {
        let (_, seq) = self.table.dot(at);
        let empty = Context::default();
        let context = self.contexts.get(&at).unwrap_or(&empty);
        let key = self.table.key(at).whole();
        self.sent(seq, &key, self.table.value(at), context)
    }

    /// An upper bound on the size of an entry in a message.
    pub(crate) fn encoded_size(&self, at: EntryId) -> usize {
        // Count one extra dot for `copy_of`.
        let context_dots = self
            .contexts
            .get(&at)
            .map_or(0, |context| context.over.len() + 1);
        let key_len = self.table.key(at).len();
        message::size_of(
            self.table.seq(at),
            key_len,
            self.table.value(at),
            context_dots,
        )
    }

    /// Builds the wire form of a write, which names origins by id instead of by local index.
    fn sent(&self, seq: u64, key: &[u8], value: Option<&[u8]>, context: &Context) -> Sent {
        Sent {
            seq,
            key: key.to_vec(),
            value: value.map(<[u8]>::to_vec),
            over: context
                .over
                .iter()
                .map(|&dot| self.global_dot(dot))
                .collect(),
            copy_of: context.copy_of.map(|copy| CopyOf {
                original: self.global_dot(copy.original),
                times: copy.times,
            }),
        }
    }

    /// Converts the causal context of an entry from its wire form.
    pub(crate) fn context_of(&mut self, sent: &Sent) -> Context {
        let mut over = Vec::new();
        for &(origin, seq) in &sent.over {
            let slot = self.slot(origin);
            raise(&mut over, slot, seq);
        }

        let copy_of = sent.copy_of.map(|copy| {
            let (origin, seq) = copy.original;
            Copied {
                original: (self.slot(origin), seq),
                times: copy.times,
            }
        });
        Context { over, copy_of }
    }

    /// Submits `records`, followed by the changes in `self.batch`, to the disk as one transaction.
    pub(crate) fn submit_batch(&mut self, mut records: Vec<Record>) {
        self.void_outdated_copies();

        let mut touched = std::mem::take(&mut self.batch.touched);
        touched.extend(self.batch.learned.iter().map(|(slot, ..)| *slot));
        for slot in touched {
            self.write_seen_dots(slot);
        }
        records.extend(self.batch.take_records());

        // A batch without records is still submitted if it has effects, because those must wait for
        // the earlier transactions.
        let has_effects = !self.batch.learned.is_empty()
            || !self.batch.acks.is_empty()
            || !self.batch.changed.is_empty();
        if records.is_empty() && !has_effects {
            return;
        }

        self.flush += 1;
        let flush = FlushId(self.flush);
        let batch = std::mem::take(&mut self.batch);
        self.pending_flushes.push_back((flush, batch));
        self.outputs.push_back(Output::Persist(flush, records));
    }

    /// Updates the two records from which a restart learns which dots of an origin were seen, even
    /// if their entries are gone: the prefix, and the `gone` dots beyond it.
    fn write_seen_dots(&mut self, slot: Slot) {
        let known = &mut self.known[usize::from(slot)];
        if known.is_closed() {
            // The record that closed the origin lists all its dots.
            return;
        }
        let has_gone_dots = known.gone.last() > 0;

        if known.seen.prefix() > known.written {
            known.written = known.seen.prefix();
            let (record_key, content) = record::prefix(known.origin, known.written);
            self.batch.writes.insert(record_key, Some(content));

            // The prefix has grown. Rewrite the `gone` record, which lists only dots above the prefix.
            if has_gone_dots {
                known.gone.add(1, known.written);
                known.gone_written = false;
            }
        }

        if has_gone_dots && !known.gone_written {
            known.gone_written = true;
            let (record_key, content) = record::gone(known.origin, &known.gone);
            if known.gone.last() > known.seen.prefix() {
                self.batch.writes.insert(record_key, Some(content));
            } else {
                // The prefix now covers all these dots, so delete their record.
                self.batch.writes.insert(record_key, None);
                known.gone = Seen::default();
            }
        }
    }

    /// Cancels each pending write that moves an entry to this node's origin, if that entry has since been
    /// superseded. If the write stayed on disk, a restart would load it and revive the old value.
    fn void_outdated_copies(&mut self) {
        if !self.staged.has_copies() {
            return;
        }

        // Take the queue out of `self`, so that the loop can borrow both.
        let mut staged = std::mem::take(&mut self.staged);
        for copy in staged.iter_mut().filter(|write| !write.is_void) {
            if self.is_outdated(&copy.key, &copy.context) {
                copy.is_void = true;
                let origin = self.known[usize::from(copy.slot)].origin;
                let record_key = record::entry_key(origin, copy.seq);
                self.batch.writes.insert(record_key, None);
            }
        }
        self.staged = staged;
    }

    /// Whether a batch is on disk and has yet to be applied.
    pub(crate) fn has_unapplied_batch(&self) -> bool {
        let first = self.pending_flushes.front();
        first.is_some_and(|(flush, _)| *flush <= self.on_disk)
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
        let on_disk = self.on_disk;
        while let Some((flush, mut batch)) = self
            .pending_flushes
            .pop_front_if(|(flush, _)| *flush <= on_disk)
        {
            // A full resync can change millions of keys, so report them a slice at a time. The rest
            // of the batch, and all later batches, wait until the last slice.
            let awaits_reset = self.reset_flush.is_some_and(|last| flush <= last);
            if awaits_reset && batch.changed.len() > SLICE {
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
        let keys = std::iter::from_fn(|| batch.changed.pop_first()).take(SLICE);
        self.outputs.extend(keys.map(Output::Changed));
        self.next_slice = self.now + PAUSE;
    }

    /// Applies a batch that is on disk: claims its dots, reports its changed keys, and queues its
    /// new entries for pushing.
    fn apply_batch(&mut self, batch: Batch) {
        if !batch.learned.is_empty() || !batch.closed.is_empty() {
            self.growths += 1;
        }
        for (slot, first, last) in batch.learned {
            self.known[usize::from(slot)].durable.add(first, last);
            self.claim_changed(slot);
        }
        for (slot, all) in batch.closed {
            self.known[usize::from(slot)].closed = Some(all);
            self.claim_changed(slot);
        }

        for key in batch.changed {
            self.outputs.push_back(Output::Changed(key));
        }

        if batch.is_bulk {
            self.announce_without_pushing(&batch.fresh);
        } else {
            self.enqueue_pushes(&batch.fresh);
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

    /// Applies a local write that has reached the disk.
    pub(crate) fn apply_staged(&mut self, staged: Staged) {
        let Staged {
            slot,
            seq,
            key,
            value,
            context,
            is_void,
            ..
        } = staged;

        // Even a cancelled write claims its dot, so that the origin's sequence has no gap.
        self.growths += 1;
        let known = &mut self.known[usize::from(slot)];
        known.seen.add(seq, seq);
        known.durable.add(seq, seq);
        known.written = known.written.max(seq);
        self.on_dots_seen(slot);
        self.claim_changed(slot);
        if is_void {
            return;
        }

        if self.insert_entry(slot, seq, &key, value.as_deref(), context) {
            self.enqueue_pushes(&[FreshEntry {
                slot,
                seq,
                from: None,
            }]);
        } else {
            // The write was superseded while it waited for the disk, so delete its record.
            let record_key = record::entry_key(self.known[usize::from(slot)].origin, seq);
            self.batch.writes.insert(record_key, None);
        }
        self.outputs.push_back(Output::Changed(key));

        // Only writes under the current origin are confirmed.
        if Some(slot) != self.mine {
            return;
        }
        if self.live.is_empty() {
            // Without a live peer there is no second disk to wait for.
            self.confirm(seq);
        } else {
            self.unconfirmed.insert(seq);
        }
    }

    /// Reports a write of this process as [`Output::Confirmed`].
    pub(crate) fn confirm(&mut self, seq: u64) {
        let mine = self.mine.expect("only local writes are confirmed");
        let origin = self.known[usize::from(mine)].origin;
        let version = Version { origin, seq };
        self.outputs.push_back(Output::Confirmed(version));
    }

    /// Whether `write` supersedes `other`, which is a write to the same key.
    fn supersedes(&self, write: Causality<'_>, other: Causality<'_>) -> bool {
        let Some(other_copy) = other.context.copy_of else {
            return self.replaces(write, other.dot);
        };

        match write.context.copy_of {
            // Two nodes may have moved the same original write to their own origins. All nodes must
            // keep the same copy, so the one that was moved more often wins, and the higher dot
            // breaks a tie.
            Some(copy) if copy.original == other_copy.original => {
                let rank = (copy.times, self.global_dot(write.dot));
                let other_rank = (other_copy.times, self.global_dot(other.dot));
                rank > other_rank
            }
            // A write that replaces the original also supersedes its copies.
            _ => self.replaces(write, other.dot) || self.replaces(write, other_copy.original),
        }
    }

    /// Whether `dot` is an older write of the same origin as `write`, or is in its causal context.
    fn replaces(&self, write: Causality<'_>, dot: (Slot, u64)) -> bool {
        let (slot, seq) = dot;
        let (write_slot, write_seq) = write.dot;
        if slot == write_slot && seq < write_seq {
            return true;
        }

        if Defect::NoCollapse.is_in(self.config.defect) {
            return false;
        }
        write
            .context
            .over
            .iter()
            .any(|&(over_slot, up_to)| over_slot == slot && seq <= up_to)
    }
}

/// Extends the causal context `over` to cover the writes of the origin at `slot` up to `seq`.
pub(crate) fn raise(over: &mut Vec<(Slot, u64)>, slot: Slot, seq: u64) {
    match over.iter_mut().find(|(other, _)| *other == slot) {
        Some((_, max)) => *max = seq.max(*max),
        None => over.push((slot, seq)),
    }
}

/// Extends the causal context `over` to cover the writes that `context` covers.
fn join(over: &mut Vec<(Slot, u64)>, context: &Context) {
    for &(slot, seq) in &context.over {
        raise(over, slot, seq);
    }
}
