//! Merges writes into the table, by the rule for which entry supersedes which.
//!
//! A write whose dot has been seen is never merged again. An entry supersedes two kinds of writes
//! to its key: older writes of its own origin, and the writes in its causal context. Any write that
//! supersedes an original also supersedes its [copy](crate::message::CopyOf).
//!
//! A delete is a write without a value, called a *tombstone*. `stability.rs` explains when
//! tombstones and causal contexts are removed.

use base::{NodeId, Origin};

use crate::batch::{DotRange, NewEntry};
use crate::message::{self, CopyOf, Sent};
use crate::stability::Uncollected;
use crate::table::EntryId;
use crate::{Defect, Dot, Store, record};

/// An entry's causal context: the earlier writes that it replaces. Origins are given by local index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Context {
    /// The replaced writes, one dot per origin. A dot also covers its origin's earlier writes to the key.
    pub(crate) replaced: Vec<Dot>,
    /// The original write, if the entry was moved from another origin. Garbage collection clears
    /// only `replaced`.
    pub(crate) copy_of: Option<Copied>,
}

impl Context {
    /// Extends the context to replace the write `dot`, and its origin's earlier writes to the key.
    pub(crate) fn add_replaced(&mut self, dot: Dot) {
        let same_origin = self
            .replaced
            .iter_mut()
            .find(|other| other.slot == dot.slot);
        match same_origin {
            Some(other) => other.seq = other.seq.max(dot.seq),
            None => self.replaced.push(dot),
        }
    }

    /// Extends the context to replace all writes that `other` replaces.
    pub(crate) fn add_replaced_by(&mut self, other: &Self) {
        for &dot in &other.replaced {
            self.add_replaced(dot);
        }
    }
}

/// The dot and the causal context of a write, which together decide what it supersedes.
#[derive(Clone, Copy)]
struct Causality<'a> {
    dot: Dot,
    context: &'a Context,
}

/// The original write of an entry that was moved to another origin, and the number of moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Copied {
    pub(crate) original: Dot,
    pub(crate) times: u64,
}

/// Whether this node had already seen a write that a peer sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    New,
    AlreadySeen,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Insertion {
    Inserted(EntryId),
    /// A write that this node knows supersedes the new one, which therefore gets no entry.
    Superseded,
}

impl Store {
    /// Merges a write of `origin` that the peer `from` has sent, unless it has been seen before.
    pub(crate) fn merge(&mut self, origin: Origin, sent: &Sent, from: NodeId) -> Merged {
        let slot = self.slot(origin);
        let seq = sent.seq;
        let dot = Dot { slot, seq };
        if self.is_already_seen(dot) {
            self.counters.known += 1;
            return Merged::AlreadySeen;
        }

        self.origins[usize::from(slot)].seen.add(seq, seq);
        // A new dot reopens an origin that was closed (marked as finished), and the cached state of
        // garbage collection has a hash of the closed origins.
        self.invalidate_gc_state_if_closed(slot);
        self.counters.new += 1;
        self.batch.new_dots.push(DotRange::of(dot));

        // A write that is new to this node may nevertheless be superseded already.
        let context = self.context_of(sent);
        let insertion = if self.is_outdated_copy(&sent.key, &context) {
            Insertion::Superseded
        } else {
            self.insert_entry(dot, &sent.key, sent.value.as_deref(), context)
        };
        match insertion {
            Insertion::Inserted(entry_id) => {
                let from = Some(from);
                self.batch.new_entries.push(NewEntry { dot, from });
                self.save_entry(entry_id);
            }
            Insertion::Superseded => self.add_entryless_dots(DotRange::of(dot)),
        }

        // Report the key in both cases: even a superseded write may have removed other entries.
        self.batch.changed_keys.insert(sent.key.clone());
        Merged::New
    }

    /// Whether a received write has been seen before. A dot stays seen after its entry is gone, so
    /// a superseded or deleted entry cannot return.
    fn is_already_seen(&self, dot: Dot) -> bool {
        let state = &self.origins[usize::from(dot.slot)];
        // Tests inject this bug, which ignores late writes of a closed (finished) origin.
        if Defect::RetireEarly.is_in(self.config.defect) && state.final_dots.is_some() {
            return true;
        }

        // Sequence numbers start at 1, so 0 is never a new write.
        dot.seq == 0 || state.seen.has(dot.seq)
    }

    /// Whether a write with this `context` is a copy whose original has been superseded.
    ///
    /// The original counts as superseded if this node has seen it, but holds neither it nor a copy
    /// of it. This test works even after the superseding write has been garbage-collected.
    pub(crate) fn is_outdated_copy(&self, key: &[u8], context: &Context) -> bool {
        let Some(Copied { original, .. }) = context.copy_of else {
            return false;
        };

        let seen = &self.origins[usize::from(original.slot)].seen;
        let is_original_or_copy = |entry_id: EntryId| {
            self.table.holds(entry_id, original) || self.original_of(entry_id) == Some(original)
        };
        seen.has(original.seq) && !self.table.under(key).any(is_original_or_copy)
    }

    /// The dot of an entry's original write, if the entry was moved from another origin.
    pub(crate) fn original_of(&self, entry_id: EntryId) -> Option<Dot> {
        let copy = self.contexts.get(&entry_id)?.copy_of?;
        Some(copy.original)
    }

    /// Inserts the write `dot` into the table, unless an entry under its key supersedes it. In
    /// either case, removes the entries that the write supersedes. A `value` of `None` is a
    /// tombstone.
    pub(crate) fn insert_entry(
        &mut self,
        dot: Dot,
        key: &[u8],
        value: Option<&[u8]>,
        context: Context,
    ) -> Insertion {
        let new = Causality {
            dot,
            context: &context,
        };

        let mut is_superseded = false;
        for entry_id in self.table.under(key).collect::<Vec<_>>() {
            let existing_context = self.contexts.get(&entry_id).cloned().unwrap_or_default();
            let existing = Causality {
                dot: self.table.dot(entry_id),
                context: &existing_context,
            };

            // If neither write supersedes the other, they are concurrent, and both stay.
            if self.supersedes(new, existing) {
                self.drop_entry(entry_id);
            } else if self.supersedes(existing, new) {
                is_superseded = true;
            }
        }
        if is_superseded {
            return Insertion::Superseded;
        }

        let entry_id = self.add_to_table(dot, key, value, context);
        Insertion::Inserted(entry_id)
    }

    /// Adds an entry and its causal context, without regard to the other entries under its key.
    fn add_to_table(
        &mut self,
        dot: Dot,
        key: &[u8],
        value: Option<&[u8]>,
        context: Context,
    ) -> EntryId {
        let is_tombstone = value.is_none();
        let replaces_writes = !context.replaced.is_empty();

        let entry_id = self.table.insert(dot.slot, dot.seq, key, value);
        self.keep_context(entry_id, context);

        // Tombstones and lists of replaced writes are needed only until all peers have them, so
        // queue them for garbage collection.
        if is_tombstone || replaces_writes {
            let since = self.now;
            self.uncollected
                .insert(dot, Uncollected { entry_id, since });
        }
        entry_id
    }

    /// Keeps an entry's causal context in memory, unless it is empty.
    fn keep_context(&mut self, entry_id: EntryId, context: Context) {
        if Defect::ContextClearedEarly.is_in(self.config.defect) {
            return;
        }

        let has_content = !context.replaced.is_empty() || context.copy_of.is_some();
        if has_content {
            self.contexts.insert(entry_id, context);
        }
    }

    /// Ensures that a restart remembers the seen dots in `range`, even if they have no entries.
    ///
    /// The disk has a record of each origin's prefix, so only the dots beyond it need to be saved separately.
    pub(crate) fn add_entryless_dots(&mut self, range: DotRange) {
        let state = &mut self.origins[usize::from(range.slot)];
        let first_beyond_prefix = range.first.max(state.seen.prefix() + 1);
        if first_beyond_prefix <= range.last {
            state.entryless.add(first_beyond_prefix, range.last);
            state.is_entryless_saved = false;
            self.batch.origins_to_save.insert(range.slot);
        }
    }

    /// Removes an entry from memory and from the disk. Its dot remains seen, so the entry is never
    /// merged again.
    pub(crate) fn drop_entry(&mut self, entry_id: EntryId) {
        let dot = self.table.dot(entry_id);
        self.add_entryless_dots(DotRange::of(dot));
        self.delete_entry_record(dot);
        let key = self.table.key(entry_id).whole();
        self.batch.changed_keys.insert(key.into_owned());

        self.contexts.remove(&entry_id);
        self.uncollected.remove(&dot);
        self.table.remove(entry_id);
    }

    /// Deletes the disk record of the write `dot` in the pending transaction.
    pub(crate) fn delete_entry_record(&mut self, dot: Dot) {
        let origin = self.origin_of(dot.slot);
        self.batch.delete(record::entry_key(origin, dot.seq));
    }

    /// Adds an entry's current state to the pending transaction.
    pub(crate) fn save_entry(&mut self, entry_id: EntryId) {
        let slot = self.table.dot(entry_id).slot;
        let origin = self.origin_of(slot);
        self.batch
            .put(record::entry(origin, &self.wire_entry(entry_id)));
    }

    pub(crate) fn wire_entry(&self, entry_id: EntryId) -> Sent {
        let seq = self.table.seq(entry_id);
        let empty = Context::default();
        let context = self.contexts.get(&entry_id).unwrap_or(&empty);
        let key = self.table.key(entry_id).whole();
        self.wire_form(seq, &key, self.table.value(entry_id), context)
    }

    /// An upper bound on the size of an entry in a message, in bytes.
    pub(crate) fn encoded_size(&self, entry_id: EntryId) -> usize {
        // A context has one dot per replaced write, and may have one more for `copy_of`.
        let context = self.contexts.get(&entry_id);
        let context_dots = context.map_or(0, |context| context.replaced.len() + 1);

        let seq = self.table.seq(entry_id);
        let key_len = self.table.key(entry_id).len();
        let value = self.table.value(entry_id);
        message::size_of(seq, key_len, value, context_dots)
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

    /// Reads the causal context of an entry in its wire form, and allocates slots for the origins
    /// that are new.
    pub(crate) fn context_of(&mut self, sent: &Sent) -> Context {
        let mut context = Context::default();
        for &(origin, seq) in &sent.over {
            let slot = self.slot(origin);
            context.add_replaced(Dot { slot, seq });
        }

        if let Some(CopyOf { original, times }) = sent.copy_of {
            let (origin, seq) = original;
            let slot = self.slot(origin);
            let original = Dot { slot, seq };
            context.copy_of = Some(Copied { original, times });
        }
        context
    }

    /// Whether `write` makes `other`, which is a write to the same key, obsolete. This is
    /// [`Self::replaces`], extended by two rules for copies.
    fn supersedes(&self, write: Causality<'_>, other: Causality<'_>) -> bool {
        let Some(other_copy) = other.context.copy_of else {
            return self.replaces(write, other.dot);
        };

        // Two nodes may have moved the same original to their own origins. All nodes must keep the
        // same copy, so the one that was moved more often wins, and the higher dot breaks a tie.
        if let Some(copy) = write.context.copy_of
            && copy.original == other_copy.original
        {
            let rank = (copy.times, self.global_dot(write.dot));
            let other_rank = (other_copy.times, self.global_dot(other.dot));
            return rank > other_rank;
        }

        // A write that replaces the original also supersedes its copies.
        self.replaces(write, other.dot) || self.replaces(write, other_copy.original)
    }

    /// Whether the writer of `write` knew the write `dot` to the same key, and so overwrote it.
    fn replaces(&self, write: Causality<'_>, dot: Dot) -> bool {
        let is_older_of_same_origin = dot.slot == write.dot.slot && dot.seq < write.dot.seq;
        if is_older_of_same_origin {
            return true;
        }
        if Defect::NoCollapse.is_in(self.config.defect) {
            return false;
        }

        // A dot in the context also stands for the earlier writes of its origin.
        let covers_dot = |replaced: &Dot| replaced.slot == dot.slot && dot.seq <= replaced.seq;
        write.context.replaced.iter().any(covers_dot)
    }
}
