//! Local writes, merges, and the rule for which entry supersedes which.
//!
//! A write whose dot has been seen is never merged again. An entry supersedes two kinds of writes to its key:
//! older writes of its own origin, and the writes in its causal context. A *copy* is an entry that was moved
//! to another origin. Any write that supersedes the original also supersedes the copy. Local writes stay
//! invisible until they are on disk.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Origin, Version, hash64};

use crate::message::{CopyOf, Sent};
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
    pub(crate) writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Newly seen ranges of dots, as (origin index, first, last).
    pub(crate) learned: Vec<(Slot, u64, u64)>,
    pub(crate) changed: BTreeSet<Vec<u8>>,
    /// The origins whose disk records of seen dots must be updated.
    pub(crate) touched: BTreeSet<Slot>,
    /// The new entries to push to peers, as (origin index, sequence number, peer that sent the entry).
    pub(crate) fresh: Vec<(Slot, u64, Option<NodeId>)>,
    /// The origins that this transaction [closes](Store::is_closed) (marks as finished), with all their dots.
    pub(crate) closed: Vec<(Slot, Seen)>,
    /// The acks to send once the transaction is durable, as (peer, origin index).
    pub(crate) acks: BTreeSet<(NodeId, Slot)>,
    /// Whether the entries in `fresh` came from a large sync, and so are too many to push to peers.
    pub(crate) is_bulk: bool,
}

impl Batch {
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

    fn context_of_copy(&self, at: EntryId) -> Context {
        let (slot, seq) = self.table.dot(at);
        let old = self.contexts.get(&at).cloned().unwrap_or_default();
        let mut over = old.over;
        raise(&mut over, slot, seq);
        if self.config.is_sole {
            // This store never had a peer, so it has no concurrent writes. Omit `copy_of`, which only serves
            // to let a concurrent overwrite of the original entry supersede the copy too.
            return Context {
                over,
                copy_of: None,
            };
        }
        let copy = old.copy_of.unwrap_or(Copied {
            original: (slot, seq),
            times: 0,
        });
        Context {
            over,
            copy_of: Some(Copied {
                times: copy.times + 1,
                ..copy
            }),
        }
    }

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
                    raise(&mut over, copy.original.0, copy.original.1);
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
        // After a restart, use a fresh origin, so that no dot is reused. The old origin's counter on disk may
        // be too low, because the disk may have been rolled back or copied. Asking peers would not help,
        // because the only peer with the later writes may be offline.
        let before = self.known.iter().rev().find(|known| known.was_mine);
        let keeps = Defect::CounterRolledBack.is_in(self.config.defect);
        let origin = match before {
            Some(known) if keeps => {
                self.last_seq = known.seen.prefix();
                known.origin
            }
            Some(known) => {
                let words = [self.config.seed, known.origin.0, self.config.me.0];
                let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
                let fresh = Origin(hash64(&bytes));
                self.outputs.push_back(Output::Renamed(
                    fresh,
                    "restart: the write counter on disk cannot be trusted",
                ));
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

    /// Merges a peer's entry, and returns whether it was new.
    pub(crate) fn merge(&mut self, origin: Origin, sent: &Sent, from: NodeId) -> bool {
        let slot = self.slot(origin);
        let known = &mut self.known[usize::from(slot)];
        let is_early = Defect::RetireEarly.is_in(self.config.defect);
        let is_closed_early = is_early && known.retired.is_some();
        if sent.seq == 0 || known.seen.has(sent.seq) || is_closed_early {
            self.counters.known += 1;
            return false;
        }
        known.seen.add(sent.seq, sent.seq);
        self.on_dots_seen(slot);
        self.counters.new += 1;
        self.batch.learned.push((slot, sent.seq, sent.seq));
        let context = self.context_of(sent);
        let value = sent.value.as_deref();
        if !self.is_outdated(&sent.key, &context)
            && self.insert_entry(slot, sent.seq, &sent.key, value, context)
        {
            self.batch.fresh.push((slot, sent.seq, Some(from)));
            let at = self.find_entry(slot, sent.seq, &sent.key);
            self.write_entry(at);
        } else {
            self.note_gone(slot, sent.seq, sent.seq);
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
        let known = &self.known[usize::from(slot)];
        let is_same = |at: EntryId| {
            let theirs = self.contexts.get(&at).and_then(|context| context.copy_of);
            self.table.is(at, slot, seq) || theirs.is_some_and(|t| t.original == copy.original)
        };
        known.seen.has(seq) && !self.table.under(key).any(is_same)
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
        let ignores = Defect::NoCollapse.is_in(self.config.defect);
        let mut is_superseded = false;
        for at in self.table.under(key).collect::<Vec<_>>() {
            let theirs = self.contexts.get(&at).cloned().unwrap_or_default();
            let dot = self.table.dot(at);
            if self.covers((slot, seq), &context, dot, &theirs, ignores) {
                self.drop_entry(at);
            } else {
                is_superseded |= self.covers(dot, &theirs, (slot, seq), &context, ignores);
            }
        }
        if is_superseded {
            return false;
        }
        let at = self.table.insert(slot, seq, key, value);
        let overrides = !context.over.is_empty();
        let has_context = overrides || context.copy_of.is_some();
        if has_context && !Defect::ContextClearedEarly.is_in(self.config.defect) {
            self.contexts.insert(at, context);
        }
        if value.is_none() || overrides {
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

    /// Removes an entry from memory and from the disk.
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

    pub(crate) fn context_of(&mut self, sent: &Sent) -> Context {
        let mut over = Vec::new();
        for &(origin, seq) in &sent.over {
            let slot = self.slot(origin);
            raise(&mut over, slot, seq);
        }
        let copy_of = sent.copy_of.map(|copy| Copied {
            original: (self.slot(copy.original.0), copy.original.1),
            times: copy.times,
        });
        Context { over, copy_of }
    }

    /// Submits `records`, followed by the changes in `self.batch`, to the disk as one transaction.
    pub(crate) fn submit_batch(&mut self, mut records: Vec<Record>) {
        self.void_outdated_copies();
        let learned = std::mem::take(&mut self.batch.learned);
        let mut touched = std::mem::take(&mut self.batch.touched);
        touched.extend(learned.iter().map(|(slot, ..)| *slot));
        for slot in touched {
            let known = &mut self.known[usize::from(slot)];
            if known.is_closed() {
                continue;
            }
            if known.seen.prefix() > known.written {
                known.written = known.seen.prefix();
                let (record_key, content) = record::prefix(known.origin, known.written);
                self.batch.writes.insert(record_key, Some(content));
                // The prefix has grown. Rewrite the `gone` record, which lists only dots above the prefix.
                if known.gone.last() > 0 {
                    known.gone.add(1, known.written);
                    known.gone_written = false;
                }
            }
            if !known.gone_written && known.gone.last() > 0 {
                known.gone_written = true;
                let is_needed = known.gone.last() > known.seen.prefix();
                let (record_key, content) = record::gone(known.origin, &known.gone);
                self.batch
                    .writes
                    .insert(record_key, is_needed.then_some(content));
                if !is_needed {
                    known.gone = Seen::default();
                }
            }
        }
        self.batch.learned = learned;
        records.extend(self.batch.take_records());
        let is_idle = records.is_empty() && self.batch.learned.is_empty();
        if is_idle && self.batch.acks.is_empty() && self.batch.changed.is_empty() {
            return;
        }
        self.flush += 1;
        let flush = FlushId(self.flush);
        let batch = std::mem::take(&mut self.batch);
        self.pending_flushes.push_back((flush, batch));
        self.outputs.push_back(Output::Persist(flush, records));
    }

    /// Cancels each pending write that moves an entry to this node's origin, if that entry has since been
    /// superseded. If the write stayed on disk, a restart would load it and revive the old value.
    fn void_outdated_copies(&mut self) {
        if !self.staged.has_copies() {
            return;
        }
        let mut staged = std::mem::take(&mut self.staged);
        for copy in staged.iter_mut().filter(|s| !s.is_void) {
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
        let mut flush = self.on_disk;
        let mut acks = BTreeSet::new();
        while let Some((id, mut batch)) = self
            .pending_flushes
            .pop_front_if(|(first, _)| *first <= flush)
        {
            if self.reset_flush >= Some(id) && batch.changed.len() > SLICE {
                let keys = std::iter::from_fn(|| batch.changed.pop_first()).take(SLICE);
                self.outputs.extend(keys.map(Output::Changed));
                self.pending_flushes.push_front((id, batch));
                (flush, self.next_slice) = (FlushId(id.0 - 1), self.now + PAUSE);
                break;
            }
            self.reset_flush.take_if(|last| *last == id);
            self.growths += u64::from(!batch.learned.is_empty() || !batch.closed.is_empty());
            for &(slot, first, last) in &batch.learned {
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
            acks.append(&mut batch.acks);
            self.enqueue_pushes(batch.fresh, batch.is_bulk);
        }
        if self.pending_flushes.is_empty() {
            // Release the memory that a bulk write left in the queue.
            self.pending_flushes.shrink_to(16);
        }
        for (node, slot) in acks {
            self.acknowledge(node, slot);
        }
        while let Some((_, to, way, bytes)) =
            self.deferred_markers.pop_front_if(|held| held.0 <= flush)
        {
            self.outputs.push_back(Output::Send(to, way, bytes));
        }
        while let Some(staged) = self.staged.pop_if(|staged| staged.flush <= flush) {
            self.apply_staged(staged);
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
            self.enqueue_pushes(vec![(slot, seq, None)], false);
        } else {
            let record_key = record::entry_key(self.known[usize::from(slot)].origin, seq);
            self.batch.writes.insert(record_key, None);
        }
        self.outputs.push_back(Output::Changed(key));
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

    pub(crate) fn confirm(&mut self, seq: u64) {
        let mine = self.mine.expect("only local writes are confirmed");
        let origin = self.known[usize::from(mine)].origin;
        let version = Version { origin, seq };
        self.outputs.push_back(Output::Confirmed(version));
    }

    /// Whether the write (`dot`, `context`) supersedes the write (`other`, `theirs`) to the same key.
    fn covers(
        &self,
        dot: (Slot, u64),
        context: &Context,
        other: (Slot, u64),
        theirs: &Context,
        ignores_contexts: bool,
    ) -> bool {
        let is_over = |(slot, seq): (Slot, u64)| {
            (dot.0 == slot && dot.1 > seq)
                || (!ignores_contexts
                    && context.over.iter().any(|&(o, max)| o == slot && max >= seq))
        };
        let Some(copy) = theirs.copy_of else {
            return is_over(other);
        };
        // Two nodes may have moved the same original write to their own origins. All nodes must keep the same
        // copy, so the one that was moved more often wins, and the higher dot breaks a tie.
        match context
            .copy_of
            .filter(|mine| mine.original == copy.original)
        {
            Some(mine) => (mine.times, self.global_dot(dot)) > (copy.times, self.global_dot(other)),
            None => is_over(other) || is_over(copy.original),
        }
    }
}

/// Extends the causal context `over` to cover the writes of the origin at `slot` up to `seq`.
pub(crate) fn raise(over: &mut Vec<(Slot, u64)>, slot: Slot, seq: u64) {
    match over.iter_mut().find(|(other, _)| *other == slot) {
        Some((_, max)) => *max = seq.max(*max),
        None => over.push((slot, seq)),
    }
}

fn join(over: &mut Vec<(Slot, u64)>, context: &Context) {
    for &(slot, seq) in &context.over {
        raise(over, slot, seq);
    }
}
