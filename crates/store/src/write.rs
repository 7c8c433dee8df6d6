//! Local writes: gives each a dot and a causal context, and applies it once it is on disk.
//!
//! Until then, the write is *staged*: it can be neither read nor sent to a peer.

use base::{Origin, Version, hash64};

use crate::batch::NewEntry;
use crate::merge::{Context, Copied, add_replaced};
use crate::table::EntryId;
use crate::{Defect, FlushId, KEY_MAX, Output, Slot, Store, VALUE_MAX, record};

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
    pub(crate) is_cancelled: bool,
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
        let (slot, seq) = self.table.dot(entry_id);
        let old = self.contexts.get(&entry_id).cloned().unwrap_or_default();
        let mut replaced = old.replaced;
        add_replaced(&mut replaced, slot, seq);

        if self.config.is_sole {
            // This store never had a peer, so it has no concurrent writes. Omit `copy_of`, which only
            // serves to let a concurrent overwrite of the original entry supersede the copy too.
            return Context {
                replaced,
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
            replaced,
            copy_of: Some(copy),
        }
    }

    /// Gives a local write the next dot, and adds it to the pending disk transaction. The write
    /// takes effect in [`Self::apply_staged`], once that transaction is durable.
    fn stage(&mut self, key: Vec<u8>, value: Option<Vec<u8>>, mut context: Context) {
        let own_slot = self.own_slot_or_new();
        // A write always supersedes older writes of its own origin, so the context need not list them.
        context.replaced.retain(|(slot, _)| *slot != own_slot);
        self.last_seq += 1;
        let seq = self.last_seq;

        let sent = self.wire_form(seq, &key, value.as_deref(), &context);
        let origin = self.origins[usize::from(own_slot)].origin;
        let (record_key, content) = record::entry(origin, &sent);
        self.batch.records.insert(record_key, Some(content));
        let (record_key, content) = record::prefix(origin, seq);
        self.batch.records.insert(record_key, Some(content));

        self.staged.push(Staged {
            flush: FlushId(self.last_flush + 1),
            slot: own_slot,
            seq,
            key,
            value,
            context,
            is_cancelled: false,
        });
    }

    /// Builds the causal context for a new write to `key`. It covers the key's current entries, and all
    /// writes that those entries or pending local writes replace.
    fn context_of_new_write(&self, key: &[u8]) -> Context {
        let mut replaced = Vec::new();
        for entry_id in self.table.under(key) {
            let (slot, seq) = self.table.dot(entry_id);
            add_replaced(&mut replaced, slot, seq);
            if let Some(context) = self.contexts.get(&entry_id) {
                // Also list the writes that the old entry replaced. A peer may receive the new write without
                // ever receiving the old entry.
                add_all_replaced(&mut replaced, context);
                // If the old entry was moved from another origin, other nodes may have moved the same
                // original write too. List the original, so that the new write supersedes all those copies.
                if let Some(copy) = context.copy_of {
                    let (original_slot, original_seq) = copy.original;
                    add_replaced(&mut replaced, original_slot, original_seq);
                }
            }
        }

        for staged in self.staged.under(key) {
            add_all_replaced(&mut replaced, &staged.context);
        }
        Context {
            replaced,
            copy_of: None,
        }
    }

    /// This process's origin, created at its first write.
    fn own_slot_or_new(&mut self) -> Slot {
        if let Some(own_slot) = self.own_slot {
            return own_slot;
        }

        // After a restart, use a fresh origin, so that no dot is reused. The old origin's counter on
        // disk may be too low, because the disk may have been rolled back or copied. Asking peers
        // would not help, because the only peer with the later writes may be offline.
        let previous = self.origins.iter().rev().find(|state| state.was_mine);
        let reuses_origin = Defect::CounterRolledBack.is_in(self.config.defect);
        let origin = match previous {
            Some(state) if reuses_origin => {
                self.last_seq = state.seen.prefix();
                state.origin
            }
            Some(state) => {
                let fresh = self.origin_after(state.origin);
                let reason = "restart: the write counter on disk cannot be trusted";
                self.outputs.push_back(Output::Renamed(fresh, reason));
                fresh
            }
            None => self.config.origin,
        };

        let slot = self.slot(origin);
        self.own_slot = Some(slot);
        let (record_key, content) = record::own(origin);
        self.batch.records.insert(record_key, Some(content));
        slot
    }

    /// Derives the origin that this node writes under after `previous`.
    fn origin_after(&self, previous: Origin) -> Origin {
        let words = [self.config.seed, previous.0, self.config.me.0];
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        Origin(hash64(&bytes))
    }

    /// Cancels each pending write that moves an entry to this node's origin, if that entry has since been
    /// superseded. If the write stayed on disk, a restart would load it and revive the old value.
    pub(crate) fn cancel_outdated_copies(&mut self) {
        if !self.staged.has_copies() {
            return;
        }

        // Take the queue out of `self`, so that the loop can borrow both.
        let mut staged = std::mem::take(&mut self.staged);
        for copy in staged.iter_mut().filter(|write| !write.is_cancelled) {
            if self.is_outdated_copy(&copy.key, &copy.context) {
                copy.is_cancelled = true;
                let origin = self.origins[usize::from(copy.slot)].origin;
                let record_key = record::entry_key(origin, copy.seq);
                self.batch.records.insert(record_key, None);
            }
        }
        self.staged = staged;
    }

    /// Applies a local write that has reached the disk.
    pub(crate) fn apply_staged(&mut self, staged: Staged) {
        let Staged {
            slot,
            seq,
            key,
            value,
            context,
            is_cancelled,
            ..
        } = staged;

        // Even a cancelled write claims its dot, so that the origin's sequence has no gap.
        self.growths += 1;
        let state = &mut self.origins[usize::from(slot)];
        state.seen.add(seq, seq);
        state.durable.add(seq, seq);
        state.saved_prefix = state.saved_prefix.max(seq);
        self.invalidate_gc_state_if_closed(slot);
        self.invalidate_hash(slot);
        if is_cancelled {
            return;
        }

        if self.insert_entry(slot, seq, &key, value.as_deref(), context) {
            self.enqueue_pushes(&[NewEntry {
                slot,
                seq,
                from: None,
            }]);
        } else {
            // The write was superseded while it waited for the disk, so delete its record.
            let record_key = record::entry_key(self.origins[usize::from(slot)].origin, seq);
            self.batch.records.insert(record_key, None);
        }
        self.outputs.push_back(Output::Changed(key));

        // Only writes under the current origin are confirmed.
        if Some(slot) != self.own_slot {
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
        let own_slot = self.own_slot.expect("only local writes are confirmed");
        let origin = self.origins[usize::from(own_slot)].origin;
        let version = Version { origin, seq };
        self.outputs.push_back(Output::Confirmed(version));
    }
}

/// Extends the causal context `replaced` to cover the writes that `context` covers.
fn add_all_replaced(replaced: &mut Vec<(Slot, u64)>, context: &Context) {
    for &(slot, seq) in &context.replaced {
        add_replaced(replaced, slot, seq);
    }
}
