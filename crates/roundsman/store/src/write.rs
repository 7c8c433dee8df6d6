//! Local writes: gives each a dot and a causal context, and applies it once it is on disk.
//!
//! Until then, the write is *staged*: it can be neither read nor sent to a peer.

use base::{Origin, Version, hash64};

use crate::batch::NewEntry;
use crate::merge::{Context, Copied, Insertion};
use crate::table::EntryId;
use crate::{Defect, Dot, FlushId, Output, Slot, Store, fits, record};

/// A local write that is waiting for the disk.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) flush: FlushId,
    pub(crate) slot: Slot,
    pub(crate) seq: u64,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) context: Context,
    /// Whether the write is cancelled, because it would move an entry that has since been
    /// superseded. A cancelled write uses up its `seq`, but creates no entry.
    pub(crate) is_cancelled: bool,
}

impl Staged {
    const fn dot(&self) -> Dot {
        Dot {
            slot: self.slot,
            seq: self.seq,
        }
    }
}

impl Store {
    /// Writes a value under this process's origin, or a tombstone if `value` is `None`. A key or
    /// value of an invalid length is refused and counted.
    pub(crate) fn write(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        if !fits(&key, value.as_deref()) {
            self.counters.refused += 1;
            return;
        }

        // Tests inject this bug, which deletes without a tombstone.
        if value.is_none() && Defect::DeletesWithoutDots.is_in(self.config.defect) {
            for entry_id in self.table.under(&key).collect::<Vec<_>>() {
                self.drop_entry(entry_id);
            }
            return;
        }

        let context = self.context_of_new_write(&key);
        self.stage(key, value, context);
    }

    /// Writes a copy of an entry under this process's origin.
    pub(crate) fn copy(&mut self, entry_id: EntryId) {
        let context = self.context_of_copy(entry_id);
        let key = self.table.key(entry_id).whole().into_owned();
        let value = self.table.value(entry_id).map(<[u8]>::to_vec);
        self.stage(key, value, context);
    }

    /// Builds the causal context for a copy of an entry. The copy replaces the entry itself, and
    /// all writes that the entry replaced.
    fn context_of_copy(&self, entry_id: EntryId) -> Context {
        let dot = self.table.dot(entry_id);
        let mut context = self.contexts.get(&entry_id).cloned().unwrap_or_default();
        context.add_replaced(dot);

        // `copy_of` lets a concurrent overwrite of the original supersede the copy too. A store
        // that never had a peer has no concurrent writes, and so does not need it.
        if self.config.is_sole {
            context.copy_of = None;
            return context;
        }

        context.copy_of = match context.copy_of {
            // A copy of a copy still refers to the first write.
            Some(earlier) => Some(Copied {
                original: earlier.original,
                times: earlier.times + 1,
            }),
            None => Some(Copied {
                original: dot,
                times: 1,
            }),
        };
        context
    }

    /// Gives a local write the next dot, and adds it to the pending disk transaction. The write
    /// takes effect in [`Self::apply_staged`], once that transaction is durable.
    fn stage(&mut self, key: Vec<u8>, value: Option<Vec<u8>>, mut context: Context) {
        let slot = self.own_slot_or_new();
        self.last_seq += 1;
        let seq = self.last_seq;

        // A write always supersedes older writes of its own origin, so the context need not list
        // them.
        context.replaced.retain(|dot| dot.slot != slot);

        // Save the entry, and that all writes of this origin up to it have been seen.
        let origin = self.origin_of(slot);
        let entry = self.wire_form(seq, &key, value.as_deref(), &context);
        self.batch.put(record::entry(origin, &entry));
        self.batch.put(record::prefix(origin, seq));

        self.staged.push(Staged {
            flush: self.next_flush(),
            slot,
            seq,
            key,
            value,
            context,
            is_cancelled: false,
        });
    }

    /// Builds the causal context for a new write to `key`. It covers the key's current entries, and
    /// all writes that those entries or pending local writes replace.
    pub(crate) fn context_of_new_write(&self, key: &[u8]) -> Context {
        let mut context = Context::default();
        for entry_id in self.table.under(key) {
            context.add_replaced(self.table.dot(entry_id));
            let Some(old_context) = self.contexts.get(&entry_id) else {
                continue;
            };

            // Also list the writes that the old entry replaced. A peer may receive the new write
            // without ever receiving the old entry.
            context.add_replaced_by(old_context);

            // If the old entry is a copy, other nodes may have copied the same original too. List
            // the original, so that the new write supersedes all those copies.
            if let Some(copy) = old_context.copy_of {
                context.add_replaced(copy.original);
            }
        }

        for staged in self.staged.under(key) {
            context.add_replaced_by(&staged.context);
        }
        context
    }

    /// Returns the slot of this process's origin. If there is none yet, creates the origin, and
    /// records on disk that it belongs to this node.
    fn own_slot_or_new(&mut self) -> Slot {
        if let Some(slot) = self.own_slot {
            return slot;
        }

        let origin = self.choose_own_origin();
        let slot = self.slot(origin);
        self.own_slot = Some(slot);
        self.batch.put(record::own(origin));
        slot
    }

    /// Chooses the origin to write under: the configured one if this node has never written, and
    /// otherwise a fresh one, which is reported as [`Output::Renamed`].
    ///
    /// Continuing an old origin could reuse a dot, because the disk with its counter may have been
    /// rolled back or copied. Asking peers would not help, because the only peer with the later
    /// writes may be offline.
    fn choose_own_origin(&mut self) -> Origin {
        let Some(previous) = self.origins.iter().rev().find(|state| state.was_mine) else {
            return self.config.origin;
        };

        // Tests inject this bug, which continues the old origin.
        if Defect::CounterRolledBack.is_in(self.config.defect) {
            self.last_seq = previous.seen.prefix();
            return previous.origin;
        }

        let fresh = self.origin_after(previous.origin);
        let reason = "restart: the write counter on disk cannot be trusted";
        self.outputs.push_back(Output::Renamed(fresh, reason));
        fresh
    }

    /// Derives the origin that this node writes under after `previous`.
    fn origin_after(&self, previous: Origin) -> Origin {
        let words = [self.config.seed, previous.0, self.config.me.0];
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        Origin(hash64(&bytes))
    }

    /// Cancels each staged copy whose original has been superseded since the copy was made. If the
    /// copy stayed on disk, a restart would load it and revive the old value.
    pub(crate) fn cancel_outdated_copies(&mut self) {
        if !self.staged.has_copies() {
            return;
        }

        // Take the queue out of `self`, so that the loop can borrow both.
        let mut staged = std::mem::take(&mut self.staged);
        for write in staged.iter_mut().filter(|write| !write.is_cancelled) {
            if self.is_outdated_copy(&write.key, &write.context) {
                write.is_cancelled = true;
                self.delete_entry_record(write.dot());
            }
        }
        self.staged = staged;
    }

    /// Applies a local write that has reached the disk: makes it readable, queues it for pushing to
    /// peers, and starts to wait for its confirmation.
    pub(crate) fn apply_staged(&mut self, write: Staged) {
        let dot = write.dot();

        // Even a cancelled write counts as seen, so that the origin's sequence has no gap.
        self.mark_seen_and_durable(dot);
        if write.is_cancelled {
            return;
        }

        match self.insert_entry(dot, &write.key, write.value.as_deref(), write.context) {
            Insertion::Inserted(_) => self.enqueue_pushes(&[NewEntry { dot, from: None }]),
            // A peer's write has superseded this one while it waited for the disk.
            Insertion::Superseded => self.delete_entry_record(dot),
        }

        // Report the key in both cases: even a superseded write may have removed other entries.
        self.outputs.push_back(Output::Changed(write.key));

        if self.is_own(dot.slot) {
            self.await_confirmation(dot.seq);
        }
    }

    /// Records that the local write `dot` is on disk, so that this node may report it to peers.
    fn mark_seen_and_durable(&mut self, dot: Dot) {
        let Dot { slot, seq } = dot;
        let state = &mut self.origins[usize::from(slot)];
        state.seen.add(seq, seq);
        state.durable.add(seq, seq);
        state.saved_prefix = state.saved_prefix.max(seq);

        self.growths += 1;
        self.invalidate_gc_state_if_closed(slot);
        self.invalidate_hash(slot);
    }

    /// Waits for a peer to have the local write `seq` on disk too. Without a live peer there is no
    /// second disk to wait for, so the write is confirmed at once.
    fn await_confirmation(&mut self, seq: u64) {
        if self.is_alone() {
            self.confirm(seq);
        } else {
            self.unconfirmed.insert(seq);
        }
    }

    /// Reports a write of this process as [`Output::Confirmed`].
    pub(crate) fn confirm(&mut self, seq: u64) {
        let own_slot = self.own_slot.expect("only local writes are confirmed");
        let origin = self.origin_of(own_slot);
        let version = Version { origin, seq };
        self.outputs.push_back(Output::Confirmed(version));
    }
}
