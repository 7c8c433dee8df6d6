//! The end of an exchange: adopts the sender's vector and, in a reset, its deletions.
//!
//! Below a floor, contexts and tombstones are collected, so entries no longer show what they
//! replaced. The sender then lists all its live dots: a dot that it has seen but does not list was
//! superseded. So were copies of such a dot, which a partitioned node may have made. Does not know
//! how an exchange is sent.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Origin};

use crate::claims::Claims;
use crate::message::{Live, Marker};
use crate::table::EntryId;
use crate::{Seen, Slot, Store, record};

impl Store {
    /// All live dots, for a peer that needs a reset.
    pub(crate) fn all_live(&self) -> Live {
        Live {
            entries: self.live_entries(),
            originals: self.live_originals(),
        }
    }

    fn live_entries(&self) -> Vec<(Origin, Vec<u64>)> {
        let mut lists = Vec::new();
        for (slot, known) in (0..).zip(&self.known) {
            let live = self.table.of_origin(slot);
            let mut seqs: Vec<u64> = live.map(|at| self.table.dot(at).1).collect();
            seqs.reverse();
            if !seqs.is_empty() {
                lists.push((known.origin, seqs));
            }
        }
        lists
    }

    fn live_originals(&self) -> Vec<(Origin, Vec<u64>)> {
        let mut lists: BTreeMap<Origin, Vec<u64>> = BTreeMap::new();
        for copy in self.contexts.values().filter_map(|c| c.copy_of) {
            let (origin, seq) = self.global_dot(copy.original);
            lists.entry(origin).or_default().push(seq);
        }
        lists.values_mut().for_each(|seqs| seqs.sort_unstable());
        lists.into_iter().collect()
    }

    /// Finishes an exchange whose parts have all arrived, by adopting the sender's vector.
    pub(crate) fn complete(&mut self, from: NodeId, marker: Marker) {
        self.counters.exchanges += 1;
        let has = self.by_slot(&marker.vector);
        for (&slot, theirs) in &has.seen {
            self.learn(slot, theirs);
        }
        if let (true, Some(&slot)) = (self.batch.learned.is_empty(), has.seen.keys().next()) {
            // An empty range forces a flush even though nothing is new.
            self.batch.learned.push((slot, 1, 0));
        }
        if let Some(live) = marker.live {
            self.reset(&has.seen, live);
        }
        for (origin, floor) in marker.floors {
            self.raise_floor(origin, floor);
        }
        for (origin, all) in marker.vector.retired {
            self.adopt_retired(origin, all);
        }
        let claims = Claims::of(&has.seen, &mut self.baseline);
        self.peer_claims(from, claims);
        self.mark_synced(from);
    }

    /// Joins a peer's seen set for one origin into the local one.
    fn learn(&mut self, slot: Slot, theirs: &Seen) {
        let known = &mut self.known[usize::from(slot)];
        let prefix = known.seen.prefix();
        if theirs.last() <= prefix && known.written >= prefix {
            // Fast path: most origins have nothing new.
            return;
        }
        known.seen.join(theirs);
        self.on_dots_seen(slot);
        let ranges = [(1, theirs.prefix())];
        for &(first, last) in ranges.iter().chain(theirs.beyond()) {
            self.batch.learned.push((slot, first, last));
            self.note_gone(slot, first, last);
        }
    }

    /// Drops the entries that the sender has seen but no longer holds, and copies of them.
    fn reset(&mut self, theirs: &BTreeMap<Slot, Seen>, live: Live) {
        self.counters.resets += 1;
        let entries = self.lists_by_slot(live.entries);
        let originals = self.lists_by_slot(live.originals);
        let is_in = |lists: &BTreeMap<Slot, Vec<u64>>, (slot, seq): (Slot, u64)| {
            let list = lists.get(&slot).map_or(&[][..], Vec::as_slice);
            list.binary_search(&seq).is_ok()
        };
        let mut gone: BTreeSet<EntryId> = BTreeSet::new();
        for (&slot, seen) in theirs {
            let of_origin = self.table.of_origin(slot);
            gone.extend(of_origin.filter(|&at| {
                let dot = self.table.dot(at);
                seen.has(dot.1) && !is_in(&entries, dot)
            }));
        }
        for (&at, context) in &self.contexts {
            let Some(copy) = context.copy_of else {
                continue;
            };
            let (slot, seq) = copy.original;
            let is_seen = theirs.get(&slot).is_some_and(|seen| seen.has(seq));
            let is_live = is_in(&originals, copy.original) || is_in(&entries, copy.original);
            if is_seen && !is_live && !is_in(&entries, self.table.dot(at)) {
                gone.insert(at);
            }
        }
        gone.into_iter().for_each(|at| self.drop_entry(at));
    }

    fn lists_by_slot(&mut self, lists: Vec<(Origin, Vec<u64>)>) -> BTreeMap<Slot, Vec<u64>> {
        let mut by_slot: BTreeMap<Slot, Vec<u64>> = BTreeMap::new();
        for (origin, seqs) in lists {
            // A long list arrives in several pieces, in order.
            by_slot.entry(self.slot(origin)).or_default().extend(seqs);
        }
        by_slot
    }

    pub(crate) fn raise_floor(&mut self, origin: Origin, floor: u64) {
        let slot = usize::from(self.slot(origin));
        let known = &mut self.known[slot];
        if floor > known.floor {
            known.floor = floor;
            self.gc_state = None;
            let (record_key, content) = record::floor(origin, floor);
            self.batch.writes.insert(record_key, Some(content));
        }
    }
}
