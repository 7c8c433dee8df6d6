//! Retires the origins that have no writer any more.
//!
//! An *origin* is one process's identity as a writer, so each restart leaves an old one behind. If
//! its node is gone for good, its entries are *moved*: written again under a live origin, as copies.
//! An origin without a writer and without entries is *closed*: its set of dots is recorded as final.
//! A write outside that set, which an unreachable node may still hold, reopens the origin.

use base::{NodeId, Origin};

use crate::table::EntryId;
use crate::{Defect, Seen, Slot, Store, record};

/// The maximum number of entries that one sweep moves from a former origin to this process's.
const COPIES_MAX: usize = 200;

impl Store {
    /// Marks an origin whose node is gone for good. Garbage collection later rewrites the origin's entries
    /// under a live origin, and then closes the old origin (marks it as finished).
    pub(crate) fn retire(&mut self, origin: Origin) {
        if !self.can_admit_origin(origin) {
            return;
        }
        let slot = self.slot(origin);
        if Some(slot) != self.own_slot {
            let state = &mut self.origins[usize::from(slot)];
            state.should_close = true;
            state.should_move_entries = true;
        }
    }

    /// Rewrites the entries of retired origins under this process's origin, and closes the empty origins.
    pub(crate) fn retire_origins(&mut self) {
        for index in 0..self.origins.len() {
            let slot = Slot::try_from(index).expect("a slot is an index");
            let state = &self.origins[index];
            if Some(slot) == self.own_slot || state.is_closed() {
                continue;
            }

            // The origin is not closed now. If it once was, a late write has reopened it.
            let is_reopened = state.final_dots.is_some();
            if !state.should_close && !is_reopened {
                continue;
            }

            let has_entries = self.table.count_of(slot) > 0;
            if has_entries && self.is_up_to_date() {
                // To avoid duplicate work, only the origin's former writer or the live node with the
                // lowest id moves the entries. No harm results if several nodes move the same entry.
                let has_lowest_id = self.live.iter().all(|id| *id > self.config.me);
                let is_responsible = state.was_mine || has_lowest_id;
                let needs_move = state.should_move_entries || is_reopened;
                if needs_move && is_responsible {
                    self.move_entries(slot);
                }
            } else if !has_entries && self.may_close(slot) {
                let final_dots = state.seen.clone();
                self.close(slot, final_dots);
            }
        }
    }

    /// Whether this node has caught up with every peer in `gc_peers`, and so knows which entries those peers
    /// have superseded. False if `gc_peers` is empty, unless the store has never had a peer.
    fn is_up_to_date(&self) -> bool {
        let is_synced = |id| {
            self.live_set.contains(id) && self.peers.get(id).is_some_and(|peer| peer.is_synced)
        };
        let has_frontier = !self.gc_peers.is_empty() || self.config.is_sole;
        has_frontier && self.gc_peers.iter().all(is_synced)
    }

    /// Copies up to [`COPIES_MAX`] entries of an origin to this process's origin.
    fn move_entries(&mut self, slot: Slot) {
        // Skip tombstones, because garbage collection removes them. A tombstone after a gap in the
        // origin's sequence numbers cannot be collected under that origin, so move it like any
        // other entry.
        let prefix = self.origins[usize::from(slot)].seen.prefix();
        let needs_move = |&entry_id: &EntryId| {
            let has_value = self.table.value(entry_id).is_some();
            has_value || self.table.seq(entry_id) > prefix
        };
        let entries: Vec<EntryId> = self
            .table
            .of_origin(slot)
            .filter(needs_move)
            .take(COPIES_MAX)
            .collect();

        for entry_id in entries {
            if self.may_copy(entry_id) {
                self.copy(entry_id);
            }
        }
    }

    /// Whether an entry may be copied to this process's origin. Returns false if that origin has a concurrent
    /// entry for the key, because the copy would supersede the concurrent entry. Also returns false if a
    /// write to the key is waiting for the disk, because that write might already copy or replace the entry.
    fn may_copy(&self, entry_id: EntryId) -> bool {
        let key = &self.table.key(entry_id).whole();
        let is_mine = |other: EntryId| {
            let (slot, _) = self.table.dot(other);
            Some(slot) == self.own_slot
        };
        !self.table.under(key).any(is_mine) && !self.staged.has(key)
    }

    /// Whether an origin may be closed (marked as finished). That requires this node and every peer in
    /// `gc_peers` to have exactly the same writes of the origin on disk.
    fn may_close(&self, slot: Slot) -> bool {
        let state = &self.origins[usize::from(slot)];
        if Defect::RetireEarly.is_in(self.config.defect) {
            return true;
        }

        let has_same_dots = |id: &NodeId| {
            let claimed = self.peers.get(id).and_then(|peer| peer.claims.get(slot));
            claimed.is_some_and(|claimed| claimed == state.durable)
        };
        self.is_up_to_date()
            && state.seen == state.durable
            && self.gc_peers.iter().all(has_same_dots)
    }

    /// Closes an origin that has no writer and no entries left.
    fn close(&mut self, slot: Slot, final_dots: Seen) {
        let state = &mut self.origins[usize::from(slot)];
        let origin = state.origin;
        self.batch.closed.push((slot, final_dots.clone()));
        let (record_key, content) = record::retired(origin, &final_dots);
        self.batch.records.insert(record_key, Some(content));
        state.final_dots = Some(final_dots);
        self.gc_state = None;

        if state.is_closed() {
            // The new record lists the seen dots, so it replaces the origin's other records of dots.
            state.entryless = Seen::default();
            state.is_entryless_saved = true;
            self.batch.records.insert(record::gone_key(origin), None);
            self.batch.records.insert(record::prefix_key(origin), None);
        }

        if self.config.is_sole {
            // This store never had a peer that could resend the origin's writes, so delete all its records.
            let deletions = record::keys_of(origin).map(|record_key| (record_key, None));
            self.batch.records.extend(deletions);
        }
    }

    /// Closes an origin (marks it as finished) after a complete sync with a peer that has closed it. `final_dots`
    /// holds the origin's dots on that peer. If this node has entries with other dots, it later moves them to
    /// a live origin and closes the old origin again.
    pub(crate) fn adopt_closed_origin(&mut self, origin: Origin, mut final_dots: Seen) {
        let slot = self.slot(origin);
        let state = &mut self.origins[usize::from(slot)];
        let is_adopted = state
            .final_dots
            .as_ref()
            .is_some_and(|retired| retired.covers(&final_dots));
        if is_adopted {
            return;
        }

        if Some(slot) == self.own_slot {
            if !self.staged.is_empty() {
                // Local writes under this origin are waiting for the disk, so close it in a later sync.
                return;
            }
            // A peer has marked this node's origin as finished, so the next write must use a new origin.
            self.own_slot = None;
            state.was_mine = true;
            self.last_seq = 0;
            self.unconfirmed.clear();
        }

        if let Some(retired) = &state.final_dots {
            final_dots.join(retired);
        }
        state.seen.join(&final_dots);
        self.gc_state = None;

        // A closed origin has no entries, so those with these dots were moved or superseded.
        for entry_id in self.table.of_origin(slot).collect::<Vec<_>>() {
            if final_dots.has(self.table.seq(entry_id)) {
                self.drop_entry(entry_id);
            }
        }
        self.close(slot, final_dots);
    }
}
