//! Local writes: gives each a dot and a causal context, and applies it once it is on disk.
//!
//! Until then, the write is *staged*: it can be neither read nor sent to a peer.

use base::{Origin, Version, hash64};

use crate::batch::FreshEntry;
use crate::merge::{Context, Copied, raise};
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
    pub(crate) is_void: bool,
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

    /// Cancels each pending write that moves an entry to this node's origin, if that entry has since been
    /// superseded. If the write stayed on disk, a restart would load it and revive the old value.
    pub(crate) fn void_outdated_copies(&mut self) {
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
}

/// Extends the causal context `over` to cover the writes that `context` covers.
fn join(over: &mut Vec<(Slot, u64)>, context: &Context) {
    for &(slot, seq) in &context.over {
        raise(over, slot, seq);
    }
}
