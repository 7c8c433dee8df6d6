//! Retires the origins that have no writer any more.
//!
//! Each restart leaves an old origin behind. If its node is gone for good, its entries are *moved*:
//! written again under a live origin, as copies. An origin without a writer and without entries is
//! *closed*: its set of dots is recorded as final. A write outside that set, which an unreachable node
//! may still hold, reopens the origin.

use base::{NodeId, Origin};

use crate::table::EntryId;
use crate::{Defect, Seen, Slot, Store, record};

/// The maximum number of entries that one sweep moves from a former origin to this process's.
const COPIES_MAX: usize = 200;

impl Store {
    /// Marks an origin whose node is gone for good. Garbage collection later rewrites the origin's
    /// entries under a live origin, and then closes the old origin (marks it as finished).
    pub(crate) fn retire(&mut self, origin: Origin) {
        if !self.can_admit_origin(origin) {
            return;
        }
        let slot = self.slot(origin);
        if !self.is_own(slot) {
            let state = &mut self.origins[usize::from(slot)];
            state.should_close = true;
            state.should_move_entries = true;
        }
    }

    /// Advances the retirement of each origin that is due for it: moves its entries to this
    /// process's origin or, once it has none, closes it.
    pub(crate) fn retire_origins(&mut self) {
        for index in 0..self.origins.len() {
            let slot = Slot::try_from(index).expect("a slot is an index");
            if !self.is_retiring(slot) {
                continue;
            }

            let has_entries = self.table.count_of(slot) > 0;
            if has_entries {
                if self.should_move_entries_of(slot) {
                    self.move_entries(slot);
                }
            } else if self.may_close(slot) {
                // Close the origin, by declaring the dots seen so far to be all its writes.
                let final_dots = self.origins[index].seen.clone();
                self.record_final_dots(slot, final_dots);
            }
        }
    }

    /// Whether an origin is open, but should be closed.
    fn is_retiring(&self, slot: Slot) -> bool {
        let state = &self.origins[usize::from(slot)];
        if self.is_own(slot) || state.is_closed() {
            return false;
        }

        // An open origin has final dots only if a late write has reopened it.
        let is_reopened = state.final_dots.is_some();
        state.should_close || is_reopened
    }

    /// Whether this node should now move the entries of an origin that is retiring.
    fn should_move_entries_of(&self, slot: Slot) -> bool {
        // A node that is behind might copy an entry that a peer has already superseded.
        if !self.is_up_to_date() {
            return false;
        }

        let state = &self.origins[usize::from(slot)];
        let is_reopened = state.final_dots.is_some();
        let needs_move = state.should_move_entries || is_reopened;

        // To avoid duplicate work, only the origin's former writer or the live node with the lowest
        // id moves the entries. No harm results if several nodes move the same entry.
        let has_lowest_id = self.live.iter().all(|id| *id > self.config.me);
        let is_responsible = state.was_mine || has_lowest_id;
        needs_move && is_responsible
    }

    /// Whether this node has caught up with every peer in `gc_peers`, and so knows which entries
    /// those peers have superseded. False if `gc_peers` is empty, unless the store has never had a
    /// peer.
    fn is_up_to_date(&self) -> bool {
        let is_synced = |id| {
            self.live_set.contains(id) && self.peers.get(id).is_some_and(|peer| peer.is_synced)
        };
        let has_frontier = !self.gc_peers.is_empty() || self.config.is_sole;
        has_frontier && self.gc_peers.iter().all(is_synced)
    }

    /// Copies up to [`COPIES_MAX`] entries of an origin to this process's origin. Each copy
    /// supersedes its original, so the old origin empties.
    fn move_entries(&mut self, slot: Slot) {
        // Tombstones are left to garbage collection. It stops at the first gap in the origin's
        // sequence numbers, however, so the tombstones after a gap are moved like any other entry.
        let last_before_gap = self.origins[usize::from(slot)].seen.prefix();
        let needs_move = |&entry_id: &EntryId| {
            let has_value = self.table.value(entry_id).is_some();
            has_value || self.table.seq(entry_id) > last_before_gap
        };
        let entries: Vec<EntryId> = self
            .table
            .of_origin(slot)
            .filter(needs_move)
            .take(COPIES_MAX)
            .collect();

        // Skip an entry if this process's origin has an entry or a pending write under its key,
        // which may be a copy that this loop has just made. Later sweeps try it again.
        for entry_id in entries {
            if self.may_copy(entry_id) {
                self.copy(entry_id);
            }
        }
    }

    /// Whether an entry may be copied to this process's origin now.
    fn may_copy(&self, entry_id: EntryId) -> bool {
        let key = &self.table.key(entry_id).whole();

        // The copy would supersede a concurrent entry that this process's origin has under the key.
        let is_own_entry = |sibling: EntryId| self.is_own(self.table.dot(sibling).slot);
        if self.table.under(key).any(is_own_entry) {
            return false;
        }

        // A write to the key that is waiting for the disk might already copy or replace the entry.
        !self.staged.has(key)
    }

    /// Whether an origin may be closed. That requires this node and every peer that garbage
    /// collection waits for to have exactly the same writes of the origin on disk.
    fn may_close(&self, slot: Slot) -> bool {
        if Defect::RetireEarly.is_in(self.config.defect) {
            return true;
        }

        let state = &self.origins[usize::from(slot)];
        let is_all_on_disk = state.seen == state.durable;
        let has_same_dots = |id: &NodeId| {
            let peer_dots = self.peers.get(id).and_then(|peer| peer.claims.get(slot));
            peer_dots.as_ref() == Some(&state.durable)
        };
        is_all_on_disk && self.is_up_to_date() && self.gc_peers.iter().all(has_same_dots)
    }

    /// Records that `final_dots` are all the writes of an origin. This closes the origin, unless
    /// the dots came from a peer and this node has seen further ones.
    fn record_final_dots(&mut self, slot: Slot, final_dots: Seen) {
        self.save_final_dots(slot, &final_dots);
        self.origins[usize::from(slot)].final_dots = Some(final_dots);

        // The cached state of garbage collection has a hash of the closed origins.
        self.gc_state = None;

        self.delete_needless_records(slot);
    }

    /// Adds an origin's final dots to the pending disk transaction.
    fn save_final_dots(&mut self, slot: Slot, final_dots: &Seen) {
        let origin = self.origin_of(slot);
        self.batch.closed.push((slot, final_dots.clone()));
        self.batch.put(record::closed(origin, final_dots));
    }

    /// Deletes the disk records that an origin no longer needs once its final dots are known.
    fn delete_needless_records(&mut self, slot: Slot) {
        let state = &mut self.origins[usize::from(slot)];
        let origin = state.origin;

        // The final dots of a closed origin include all its seen dots, so the two records that list
        // the seen dots are redundant.
        if state.is_closed() {
            state.entryless = Seen::default();
            state.is_entryless_saved = true;
            self.batch.delete(record::entryless_key(origin));
            self.batch.delete(record::prefix_key(origin));
        }

        // A store that never had a peer cannot be sent the origin's writes again, so it needs no
        // record of the origin at all, not even that of the final dots.
        if self.config.is_sole {
            for record_key in record::keys_of(origin) {
                self.batch.delete(record_key);
            }
        }
    }

    /// Closes an origin after a complete sync with a peer that has closed it with `final_dots`.
    ///
    /// If this node has entries of the origin with other dots, it later moves them to a live origin
    /// and closes the old origin again.
    pub(crate) fn adopt_closed_origin(&mut self, origin: Origin, mut final_dots: Seen) {
        let slot = self.slot(origin);
        if let Some(local_final_dots) = &self.origins[usize::from(slot)].final_dots {
            let is_already_adopted = local_final_dots.covers(&final_dots);
            if is_already_adopted {
                return;
            }
            final_dots.join(local_final_dots);
        }

        // Peers close this process's own origin if they wrongly took this node to be gone for good.
        if self.is_own(slot) {
            if !self.staged.is_empty() {
                // Local writes under this origin are waiting for the disk, so close it in a later
                // sync.
                return;
            }
            self.give_up_own_origin(slot);
        }

        self.origins[usize::from(slot)].seen.join(&final_dots);
        self.drop_entries_among(slot, &final_dots);
        self.record_final_dots(slot, final_dots);
    }

    /// Drops an origin's entries whose dots are among its `final_dots`. A node closes an origin
    /// only when it has no entry of it left, so those writes were all moved or superseded.
    fn drop_entries_among(&mut self, slot: Slot, final_dots: &Seen) {
        let entry_ids: Vec<EntryId> = self.table.of_origin(slot).collect();
        for entry_id in entry_ids {
            if final_dots.has(self.table.seq(entry_id)) {
                self.drop_entry(entry_id);
            }
        }
    }

    /// Stops writing under the origin at `slot`, which a peer has closed. The next local write
    /// creates a new origin.
    fn give_up_own_origin(&mut self, slot: Slot) {
        self.origins[usize::from(slot)].was_mine = true;
        self.own_slot = None;
        self.last_seq = 0;
        self.unconfirmed.clear();
    }
}
