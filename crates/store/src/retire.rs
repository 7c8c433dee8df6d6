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
const COPIES: usize = 200;

impl Store {
    /// Marks an origin whose node is gone for good. Garbage collection later rewrites the origin's entries
    /// under a live origin, and then closes the old origin (marks it as finished).
    pub(crate) fn retire(&mut self, origin: Origin) {
        if !self.can_admit_origin(origin) {
            return;
        }
        let slot = self.slot(origin);
        if Some(slot) != self.mine {
            let known = &mut self.known[usize::from(slot)];
            known.retiring = true;
            known.moves = true;
        }
    }

    /// Rewrites the entries of retired origins under this process's origin, and closes the empty origins.
    pub(crate) fn move_and_close(&mut self) {
        for index in 0..self.known.len() {
            let slot = Slot::try_from(index).expect("a slot is an index");
            let known = &self.known[index];
            if Some(slot) == self.mine || known.is_closed() {
                continue;
            }

            // The origin is not closed now. If it once was, a late write has reopened it.
            let is_reopened = known.retired.is_some();
            if !known.retiring && !is_reopened {
                continue;
            }

            let has_entries = self.table.count_of(slot) > 0;
            if has_entries && self.is_up_to_date() {
                // To avoid duplicate work, only the origin's former writer or the live node with the
                // lowest id moves the entries. No harm results if several nodes move the same entry.
                let has_lowest_id = self.live.iter().all(|id| *id > self.config.me);
                let is_responsible = known.was_mine || has_lowest_id;
                let needs_move = known.moves || is_reopened;
                if needs_move && is_responsible {
                    self.move_entries(slot);
                }
            } else if !has_entries && self.may_close(slot) {
                let all = known.seen.clone();
                self.close(slot, all);
            }
        }
    }

    /// Whether this node has caught up with every peer in `frontier`, and so knows which entries those peers
    /// have superseded. False if `frontier` is empty, unless the store has never had a peer.
    fn is_up_to_date(&self) -> bool {
        let is_synced =
            |id| self.alive.contains(id) && self.peers.get(id).is_some_and(|peer| peer.is_synced);
        let has_frontier = !self.frontier.is_empty() || self.config.is_sole;
        has_frontier && self.frontier.iter().all(is_synced)
    }

    /// Copies up to [`COPIES`] entries of an origin to this process's origin.
    fn move_entries(&mut self, slot: Slot) {
        // Skip tombstones, because garbage collection removes them. A tombstone after a gap in the
        // origin's sequence numbers cannot be collected under that origin, so move it like any
        // other entry.
        let prefix = self.known[usize::from(slot)].seen.prefix();
        let needs_move = |&at: &EntryId| {
            let has_value = self.table.value(at).is_some();
            has_value || self.table.seq(at) > prefix
        };
        let entries: Vec<EntryId> = self
            .table
            .of_origin(slot)
            .filter(needs_move)
            .take(COPIES)
            .collect();

        for at in entries {
            if self.may_copy(at) {
                self.copy(at);
            }
        }
    }

    /// Whether an entry may be copied to this process's origin. Returns false if that origin has a concurrent
    /// entry for the key, because the copy would supersede the concurrent entry. Also returns false if a
    /// write to the key is waiting for the disk, because that write might already copy or replace the entry.
    fn may_copy(&self, at: EntryId) -> bool {
        let key = &self.table.key(at).whole();
        let is_mine = |other: EntryId| {
            let (slot, _) = self.table.dot(other);
            Some(slot) == self.mine
        };
        !self.table.under(key).any(is_mine) && !self.staged.has(key)
    }

    /// Whether an origin may be closed (marked as finished). That requires this node and every peer in
    /// `frontier` to have exactly the same writes of the origin on disk.
    fn may_close(&self, slot: Slot) -> bool {
        let known = &self.known[usize::from(slot)];
        if Defect::RetireEarly.is_in(self.config.defect) {
            return true;
        }

        let has_same_dots = |id: &NodeId| {
            let claimed = self.peers.get(id).and_then(|peer| peer.claims.get(slot));
            claimed.is_some_and(|claimed| claimed == known.durable)
        };
        self.is_up_to_date()
            && known.seen == known.durable
            && self.frontier.iter().all(has_same_dots)
    }

    /// Closes an origin that has no writer and no entries left.
    fn close(&mut self, slot: Slot, all: Seen) {
        let known = &mut self.known[usize::from(slot)];
        let origin = known.origin;
        self.batch.closed.push((slot, all.clone()));
        let (record_key, content) = record::retired(origin, &all);
        self.batch.writes.insert(record_key, Some(content));
        known.retired = Some(all);
        self.gc_state = None;

        if known.is_closed() {
            // The new record lists the seen dots, so it replaces the origin's other records of dots.
            known.gone = Seen::default();
            known.gone_written = true;
            self.batch.writes.insert(record::gone_key(origin), None);
            self.batch.writes.insert(record::prefix_key(origin), None);
        }

        if self.config.is_sole {
            // This store never had a peer that could resend the origin's writes, so delete all its records.
            let deletions = record::keys_of(origin).map(|record_key| (record_key, None));
            self.batch.writes.extend(deletions);
        }
    }

    /// Closes an origin (marks it as finished) after a complete sync with a peer that has closed it. `all`
    /// holds the origin's dots on that peer. If this node has entries with other dots, it later moves them to
    /// a live origin and closes the old origin again.
    pub(crate) fn adopt_retired(&mut self, origin: Origin, mut all: Seen) {
        let slot = self.slot(origin);
        let known = &mut self.known[usize::from(slot)];
        let is_adopted = known
            .retired
            .as_ref()
            .is_some_and(|retired| retired.covers(&all));
        if is_adopted {
            return;
        }

        if Some(slot) == self.mine {
            if !self.staged.is_empty() {
                // Local writes under this origin are waiting for the disk, so close it in a later sync.
                return;
            }
            // A peer has marked this node's origin as finished, so the next write must use a new origin.
            self.mine = None;
            known.was_mine = true;
            self.last_seq = 0;
            self.unconfirmed.clear();
        }

        if let Some(retired) = &known.retired {
            all.join(retired);
        }
        known.seen.join(&all);
        self.gc_state = None;

        // A closed origin has no entries, so those with these dots were moved or superseded.
        for at in self.table.of_origin(slot).collect::<Vec<_>>() {
            if all.has(self.table.seq(at)) {
                self.drop_entry(at);
            }
        }
        self.close(slot, all);
    }
}
