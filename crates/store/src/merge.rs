//! Merges writes into the table, by the rule for which entry supersedes which.
//!
//! A write whose dot has been seen is never merged again. An entry supersedes two kinds of writes
//! to its key: older writes of its own origin, and the writes in its causal context. A *copy* is an
//! entry that was moved to another origin. Any write that supersedes the original also supersedes
//! the copy.
//!
//! A delete is a write without a value, called a *tombstone*. `stability.rs` explains when
//! tombstones and causal contexts are removed.

use base::{NodeId, Origin};

use crate::batch::NewEntry;
use crate::message::{self, CopyOf, Sent};
use crate::table::EntryId;
use crate::{Defect, Slot, Store, record};

/// An entry's causal context: the earlier writes that it replaces. Origins are given by local index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Context {
    /// The replaced writes, one dot per origin. A dot also covers its origin's earlier writes to the key.
    pub(crate) replaced: Vec<(Slot, u64)>,
    /// The original write, if the entry was moved from another origin. Garbage collection clears only `replaced`.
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

impl Store {
    /// Merges a peer's entry, and returns whether it was new.
    pub(crate) fn merge(&mut self, origin: Origin, sent: &Sent, from: NodeId) -> bool {
        let slot = self.slot(origin);
        let seq = sent.seq;
        let state = &mut self.origins[usize::from(slot)];

        // A dot stays in `seen` after its entry is gone, so a superseded or deleted entry that
        // arrives again is ignored here. Sequence numbers start at 1.
        let is_closed_early =
            Defect::RetireEarly.is_in(self.config.defect) && state.final_dots.is_some();
        if seq == 0 || state.seen.has(seq) || is_closed_early {
            self.counters.known += 1;
            return false;
        }

        state.seen.add(seq, seq);
        self.invalidate_gc_state_if_closed(slot);
        self.counters.new += 1;
        self.batch.new_dots.push((slot, seq, seq));

        // A write that is new to this node may nevertheless be superseded already.
        let context = self.context_of(sent);
        let value = sent.value.as_deref();
        let is_inserted = !self.is_outdated_copy(&sent.key, &context)
            && self.insert_entry(slot, seq, &sent.key, value, context);
        if is_inserted {
            self.batch.new_entries.push(NewEntry {
                slot,
                seq,
                from: Some(from),
            });
            let entry_id = self.find_entry(slot, seq, &sent.key);
            self.save_entry(entry_id);
        } else {
            self.add_entryless_dots(slot, seq, seq);
        }

        self.batch.changed_keys.insert(sent.key.clone());
        true
    }

    /// Whether an entry was moved to another origin, and its original write has been superseded. The original
    /// counts as superseded if this node has seen its dot, but holds neither the original nor a moved copy.
    /// This test works even after the superseding write has been garbage-collected.
    pub(crate) fn is_outdated_copy(&self, key: &[u8], context: &Context) -> bool {
        let Some(copy) = context.copy_of else {
            return false;
        };

        let (slot, seq) = copy.original;
        let has_seen_original = self.origins[usize::from(slot)].seen.has(seq);
        let is_original_or_copy = |entry_id: EntryId| {
            self.table.holds(entry_id, slot, seq)
                || self.original_of(entry_id) == Some(copy.original)
        };
        has_seen_original && !self.table.under(key).any(is_original_or_copy)
    }

    /// The dot of an entry's original write, if the entry was moved from another origin.
    pub(crate) fn original_of(&self, entry_id: EntryId) -> Option<(Slot, u64)> {
        let copy = self.contexts.get(&entry_id)?.copy_of?;
        Some(copy.original)
    }

    fn find_entry(&self, slot: Slot, seq: u64, key: &[u8]) -> EntryId {
        let mut under = self.table.under(key);
        under
            .find(|&entry_id| self.table.holds(entry_id, slot, seq))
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
        for entry_id in self.table.under(key).collect::<Vec<_>>() {
            let held_context = self.contexts.get(&entry_id).cloned().unwrap_or_default();
            let held = Causality {
                dot: self.table.dot(entry_id),
                context: &held_context,
            };
            if self.supersedes(new, held) {
                self.drop_entry(entry_id);
            } else if self.supersedes(held, new) {
                is_superseded = true;
            }
        }
        if is_superseded {
            return false;
        }

        let entry_id = self.table.insert(slot, seq, key, value);
        let replaces_writes = !context.replaced.is_empty();
        let has_context = replaces_writes || context.copy_of.is_some();
        if has_context && !Defect::ContextClearedEarly.is_in(self.config.defect) {
            self.contexts.insert(entry_id, context);
        }

        // Tombstones and lists of replaced writes are needed only until all peers have them, so
        // queue them for garbage collection (see `stability.rs`).
        let is_tombstone = value.is_none();
        if is_tombstone || replaces_writes {
            self.uncollected.insert((slot, seq), (entry_id, self.now));
        }
        true
    }

    /// Records that the dots from `first` to `last` were seen but have no entry. The disk record of the
    /// origin's prefix covers only the dots before the first gap. Later dots go into `gone`, which is saved
    /// separately, so that a restart does not forget them.
    pub(crate) fn add_entryless_dots(&mut self, slot: Slot, first: u64, last: u64) {
        let state = &mut self.origins[usize::from(slot)];
        let first = first.max(state.seen.prefix() + 1);
        if first <= last {
            state.entryless.add(first, last);
            state.is_entryless_saved = false;
            self.batch.origins_to_save.insert(slot);
        }
    }

    /// Removes an entry from memory and from the disk. Its dot remains seen, so the entry is never
    /// merged again.
    pub(crate) fn drop_entry(&mut self, entry_id: EntryId) {
        let (slot, seq) = self.table.dot(entry_id);
        self.add_entryless_dots(slot, seq, seq);
        let record_key = record::entry_key(self.origins[usize::from(slot)].origin, seq);
        self.batch.records.insert(record_key, None);
        let key = self.table.key(entry_id).whole();
        self.batch.changed_keys.insert(key.into_owned());

        self.contexts.remove(&entry_id);
        self.uncollected.remove(&(slot, seq));
        self.table.remove(entry_id);
    }

    /// Adds an entry's current state to the pending transaction.
    pub(crate) fn save_entry(&mut self, entry_id: EntryId) {
        let (slot, _) = self.table.dot(entry_id);
        let origin = self.origins[usize::from(slot)].origin;
        let (record_key, content) = record::entry(origin, &self.wire_entry(entry_id));
        self.batch.records.insert(record_key, Some(content));
    }

    /// An entry in its wire form.
    pub(crate) fn wire_entry(&self, entry_id: EntryId) -> Sent {
        let (_, seq) = self.table.dot(entry_id);
        let empty = Context::default();
        let context = self.contexts.get(&entry_id).unwrap_or(&empty);
        let key = self.table.key(entry_id).whole();
        self.wire_form(seq, &key, self.table.value(entry_id), context)
    }

    /// An upper bound on the size of an entry in a message.
    pub(crate) fn encoded_size(&self, entry_id: EntryId) -> usize {
        // Count one extra dot for `copy_of`.
        let context_dots = self
            .contexts
            .get(&entry_id)
            .map_or(0, |context| context.replaced.len() + 1);
        let key_len = self.table.key(entry_id).len();
        message::size_of(
            self.table.seq(entry_id),
            key_len,
            self.table.value(entry_id),
            context_dots,
        )
    }

    /// Builds the wire form of a write, which names origins by id instead of by local index.
    pub(crate) fn wire_form(
        &self,
        seq: u64,
        key: &[u8],
        value: Option<&[u8]>,
        context: &Context,
    ) -> Sent {
        Sent {
            seq,
            key: key.to_vec(),
            value: value.map(<[u8]>::to_vec),
            over: context
                .replaced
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
        let mut replaced = Vec::new();
        for &(origin, seq) in &sent.over {
            let slot = self.slot(origin);
            add_replaced(&mut replaced, slot, seq);
        }

        let copy_of = sent.copy_of.map(|copy| {
            let (origin, seq) = copy.original;
            Copied {
                original: (self.slot(origin), seq),
                times: copy.times,
            }
        });
        Context { replaced, copy_of }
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
            .replaced
            .iter()
            .any(|&(over_slot, up_to)| over_slot == slot && seq <= up_to)
    }
}

/// Extends the causal context `replaced` to cover the writes of the origin at `slot` up to `seq`.
pub(crate) fn add_replaced(replaced: &mut Vec<(Slot, u64)>, slot: Slot, seq: u64) {
    match replaced.iter_mut().find(|(other, _)| *other == slot) {
        Some((_, max)) => *max = seq.max(*max),
        None => replaced.push((slot, seq)),
    }
}
