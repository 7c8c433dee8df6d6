//! Garbage collection of causal contexts, tombstones and origins.
//!
//! Collection waits for the peers in `Store::frontier`. A write is *stable* once all of them have it on disk.
//! A node that is away for long leaves that set, and may miss a delete whose tombstone is then collected.
//! Each origin's *floor* records how far it was collected, so peers detect such a node and give it a full
//! resync.

use std::collections::BTreeMap;
use std::ops::Bound;

use base::{Duration, NodeId, Origin, Time};

use crate::claims::Claims;
use crate::exchange::Peer;
use crate::table::EntryId;
use crate::{Defect, OriginState, Seen, Slot, Store, record};

/// How often garbage is collected.
pub(crate) const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// A tombstone is collected after this long even if some peer still lacks it.
const DELETE_MAX: Duration = Duration::from_hours(1);
/// The maximum number of entries that one sweep (round of garbage collection) examines.
const SWEEP: usize = 4_000;
/// The maximum number of entries that one sweep moves from a former origin to this process's.
const COPIES: usize = 200;

/// A planned garbage collection. `stable` lists entries that all peers have on disk. Their tombstones and
/// causal contexts are collected once this node has the peers' writes in `wanted` on its own disk.
#[derive(Clone, Debug)]
pub(crate) struct Barrier {
    stable: Vec<(Slot, u64, EntryId)>,
    wanted: BTreeMap<Slot, Seen>,
}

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
            (known.retiring, known.moves) = (true, true);
        }
    }

    pub(crate) fn sweep(&mut self) {
        self.is_settled = false;
        self.clear_contexts_and_deletes();
        self.move_and_close();
    }

    /// For each origin, computes `stable`: the sequence number up to which this node and all peers in
    /// `frontier` have the origin's writes on disk. This costs O(peers × origins), so it runs on demand and
    /// at most once per round of garbage collection.
    fn compute_stable_prefixes(&mut self) {
        if std::mem::replace(&mut self.is_settled, true) {
            return;
        }
        for known in &mut self.known {
            (known.stable, known.laggard) = (known.durable.prefix(), self.config.me);
        }
        for id in &self.frontier {
            let claims = self.peers.get(id).map(|peer| &peer.claims);
            for (slot, known) in (0..).zip(&mut self.known) {
                let theirs = claims.map_or(0, |claims| claims.prefix(slot));
                if theirs < known.stable {
                    (known.stable, known.laggard) = (theirs, *id);
                }
            }
        }
    }

    /// Whether this node and every peer that garbage collection waits for have a write on disk.
    fn is_stable(&mut self, (slot, seq): (Slot, u64)) -> bool {
        let known = &self.known[usize::from(slot)];
        if known.is_closed() {
            return true;
        }
        // Fast path: `laggard` is the peer that was furthest behind in the last scan of all peers. That peer
        // usually lacks the write, in which case no new scan is needed.
        if !self.is_settled && (known.durable.prefix() < seq || self.lags(known.laggard, slot, seq))
        {
            return false;
        }
        self.compute_stable_prefixes();
        self.known[usize::from(slot)].stable >= seq
    }

    /// Whether garbage collection waits for peer `id`, and that peer lacks a write of the origin up to `seq`.
    fn lags(&self, id: NodeId, slot: Slot, seq: u64) -> bool {
        let prefix = |peer: &Peer| peer.claims.prefix(slot);
        self.frontier.contains(&id) && self.peers.get(&id).map_or(0, prefix) < seq
    }

    /// Whether garbage collection waits for a peer that has not reported any dots yet. Such a peer blocks all
    /// collection, except for closed (finished) origins and for tombstones older than [`DELETE_MAX`].
    fn has_peer_without_claims(&mut self) -> bool {
        while let Some(id) = self.maybe_without_claims {
            if self
                .peers
                .get(&id)
                .is_none_or(|peer| peer.claims.is_empty())
            {
                return true;
            }
            let after = (Bound::Excluded(id), Bound::Unbounded);
            self.maybe_without_claims = self.frontier.range(after).next().copied();
        }
        false
    }

    /// Garbage-collects tombstones and causal contexts in two steps. The first selects the entries that all
    /// peers have. The second collects them, once this node has every write that the peers had at the first
    /// step. The wait is needed because a peer may have moved an entry to its own origin before it saw the
    /// entry's delete. The tombstone must be here when that copy arrives, to supersede the copy.
    fn clear_contexts_and_deletes(&mut self) {
        if let Some(barrier) = self.barrier.take_if(|barrier| {
            let is_here = |(slot, seen): (&Slot, &Seen)| {
                let known = &self.known[usize::from(*slot)];
                known.durable.covers(seen)
            };
            self.staged.is_empty() && barrier.wanted.iter().all(is_here)
        }) {
            for (slot, seq, at) in barrier.stable {
                if self.table.is(at, slot, seq) {
                    self.collect_metadata(slot, seq, at, false);
                }
            }
        }
        self.collect_overdue();
        // The planned collection (`barrier`) may wait for writes that all peers have lost. If so, replace it.
        let is_lost = self.barrier.as_ref().is_some_and(|b| self.is_lost(b));
        if is_lost || self.barrier.is_none() {
            self.barrier = self.raise_barrier();
        }
    }

    /// Collects tombstones older than [`DELETE_MAX`].
    fn collect_overdue(&mut self) {
        let late = |since| self.now.since(since) > DELETE_MAX;
        if !late(Time::ZERO) {
            // The process has run for less than `DELETE_MAX`, so nothing can be overdue.
            return;
        }
        let overdue: Vec<(Slot, u64, EntryId)> = self
            .waiting
            .iter()
            .filter(|&(_, &(_, since))| late(since))
            .map(|(&(slot, seq), &(at, _))| (slot, seq, at))
            .take(SWEEP)
            .collect();
        for (slot, seq, at) in overdue {
            if self.table.is(at, slot, seq) {
                self.collect_metadata(slot, seq, at, true);
            }
        }
    }

    /// Whether `barrier` waits for writes that no peer has any more, as after a disk rollback.
    fn is_lost(&self, barrier: &Barrier) -> bool {
        barrier.wanted.iter().any(|(&slot, wanted)| {
            let mut left = self.known[usize::from(slot)].durable.clone();
            if left.covers(wanted) {
                return false;
            }
            let peers = self.frontier.iter().filter_map(|id| self.peers.get(id));
            for seen in peers.filter_map(|peer| peer.claims.get(slot)) {
                left.join(&seen);
            }
            !left.covers(wanted)
        })
    }

    /// Selects the entries that all peers have, to be collected once the peers' current writes have arrived.
    fn raise_barrier(&mut self) -> Option<Barrier> {
        let stable = self.stable_waiting();
        (!stable.is_empty()).then(|| Barrier {
            stable,
            wanted: self.all_wanted(),
        })
    }

    /// The entries that await collection and that all peers have on disk, in dot order. Skips an origin if
    /// some peer lacks the origin's oldest waiting entry.
    fn stable_waiting(&mut self) -> Vec<(Slot, u64, EntryId)> {
        let mut stable = Vec::new();
        if self.has_peer_without_claims() && !self.known.iter().any(OriginState::is_closed) {
            return stable;
        }
        let mut next = Some(0);
        while let Some(from) = next {
            let Some((&(slot, least), _)) = self.waiting.range((from, 0)..).next() else {
                break;
            };
            next = slot.checked_add(1);
            if !self.is_stable((slot, least)) {
                continue;
            }
            let known = &self.known[usize::from(slot)];
            let max = if known.is_closed() {
                u64::MAX
            } else {
                known.stable
            };
            let dots = self.waiting.range((slot, least)..=(slot, max));
            stable.extend(
                dots.take(SWEEP)
                    .map(|(&(slot, seq), &(at, _))| (slot, seq, at)),
            );
        }
        stable.truncate(SWEEP);
        stable
    }

    /// Returns the dots that this node must have before it collects garbage. These are the dots on the disks
    /// of the peers in `frontier`, for each origin on which a peer is ahead of this node.
    fn all_wanted(&self) -> BTreeMap<Slot, Seen> {
        let mut all: BTreeMap<Slot, Seen> = BTreeMap::new();
        let mut last: Option<&Claims> = None;
        for peer in self.frontier.iter().filter_map(|id| self.peers.get(id)) {
            let claims = &peer.claims;
            if last
                .replace(claims)
                .is_some_and(|l| l.is_shared_with(claims))
            {
                continue;
            }
            for (slot, known) in (0..).zip(&self.known).take(claims.end()) {
                let durable = &known.durable;
                let seen = claims.get(slot).filter(|seen| !durable.covers(seen));
                if let Some(seen) = seen {
                    all.entry(slot).or_default().join(&seen);
                }
            }
        }
        all
    }

    fn collect_metadata(&mut self, slot: Slot, seq: u64, at: EntryId, is_late: bool) {
        let origin = self.known[usize::from(slot)].origin;
        let is_delete = self.table.value(at).is_none();
        let over = self.contexts.get(&at).map(|context| context.over.clone());
        if let Some(over) = over.filter(|over| !over.is_empty()) {
            // Keep the context until all peers have both this write and the writes that it replaces.
            // Otherwise a replaced write could still arrive and look new.
            let is_settled =
                self.is_stable((slot, seq)) && over.iter().all(|&dot| self.is_stable(dot));
            let is_overdue = is_late && is_delete;
            if !is_settled && !is_overdue {
                return;
            }
            self.clear_context(at);
            self.write_entry(at);
            self.raise_floor(origin, seq);
            // The context is gone, so a node that never saw the replaced writes would accept them as new.
            // Mark those writes as garbage-collected too, so that such a node gets a full resync.
            for (over, max) in over {
                let origin = self.known[usize::from(over)].origin;
                self.raise_floor(origin, max);
            }
        }
        if !is_delete {
            self.waiting.remove(&(slot, seq));
            return;
        }
        // Drop the tombstone even if the key has a concurrent write. A delete never supersedes such a write.
        self.raise_floor(origin, seq);
        self.drop_entry(at);
    }

    /// Clears the list of writes that an entry replaces. If the entry was moved from another origin, keeps
    /// `copy_of`: an overwrite of the original can arrive at any time, and must supersede the moved entry
    /// too.
    fn clear_context(&mut self, at: EntryId) {
        if let Some(context) = self.contexts.get_mut(&at) {
            context.over.clear();
            if context.copy_of.is_none() {
                self.contexts.remove(&at);
            }
        }
    }

    /// Rewrites the entries of retired origins under this process's origin, and closes the empty origins.
    fn move_and_close(&mut self) {
        for slot in 0..self.known.len() {
            let key = Slot::try_from(slot).expect("a slot is an index");
            let known = &self.known[slot];
            let is_mine = Some(key) == self.mine;
            let is_open_again = known.retired.is_some();
            if is_mine || known.is_closed() || !(known.retiring || is_open_again) {
                continue;
            }
            if self.table.count_of(key) > 0 && self.is_up_to_date() {
                // To avoid duplicate work, only the origin's former writer or the live node with the lowest
                // id moves the entries. No harm results if several nodes move the same entry.
                let am_first = self.live.iter().all(|id| *id > self.config.me);
                if (known.moves || is_open_again) && (known.was_mine || am_first) {
                    self.move_entries(key);
                }
            } else if self.table.count_of(key) == 0 && self.may_close(key) {
                let all = known.seen.clone();
                self.close(key, all);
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

    fn move_entries(&mut self, slot: Slot) {
        // Skip tombstones, because garbage collection removes them. A tombstone after a gap in the origin's
        // sequence numbers cannot be collected under that origin, so move it like any other entry.
        let prefix = self.known[usize::from(slot)].seen.prefix();
        let stays =
            |at: &EntryId| self.table.value(*at).is_some() || self.table.dot(*at).1 > prefix;
        let live: Vec<EntryId> = self
            .table
            .of_origin(slot)
            .filter(stays)
            .take(COPIES)
            .collect();
        for at in live {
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
        let is_mine = |other: EntryId| Some(self.table.dot(other).0) == self.mine;
        !self.table.under(key).any(is_mine) && !self.staged.has(key)
    }

    /// Whether an origin may be closed (marked as finished). That requires this node and every peer in
    /// `frontier` to have exactly the same writes of the origin on disk.
    fn may_close(&self, slot: Slot) -> bool {
        let known = &self.known[usize::from(slot)];
        if Defect::RetireEarly.is_in(self.config.defect) {
            return true;
        }
        let is_equal = |peer: Option<&Peer>| {
            peer.and_then(|peer| peer.claims.get(slot)).as_ref() == Some(&known.durable)
        };
        self.is_up_to_date()
            && known.seen == known.durable
            && self.frontier.iter().all(|id| is_equal(self.peers.get(id)))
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
            known.gone = Seen::default();
            known.gone_written = true;
            self.batch.writes.insert(record::gone_key(origin), None);
            self.batch.writes.insert(record::prefix_key(origin), None);
        }
        if self.config.is_sole {
            // This store never had a peer that could resend the origin's writes, so delete all its records.
            let places = record::keys_of(origin).map(|record_key| (record_key, None));
            self.batch.writes.extend(places);
        }
    }

    /// Closes an origin (marks it as finished) after a complete sync with a peer that has closed it. `all`
    /// holds the origin's dots on that peer. If this node has entries with other dots, it later moves them to
    /// a live origin and closes the old origin again.
    pub(crate) fn adopt_retired(&mut self, origin: Origin, mut all: Seen) {
        let slot = self.slot(origin);
        let known = &mut self.known[usize::from(slot)];
        if known.retired.as_ref().is_some_and(|mine| mine.covers(&all)) {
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
        if let Some(mine) = &known.retired {
            all.join(mine);
        }
        known.seen.join(&all);
        self.gc_state = None;
        for at in self.table.of_origin(slot).collect::<Vec<_>>() {
            if all.has(self.table.dot(at).1) {
                self.drop_entry(at);
            }
        }
        self.close(slot, all);
    }
}

#[cfg(test)]
mod tests {
    use base::Rng;

    use super::*;
    use crate::Config;

    const PEERS: u64 = 5;
    const ORIGINS: u64 = 4;

    fn random_peers(rng: &mut Rng) -> Vec<NodeId> {
        let mut all: Vec<NodeId> = (2..2 + PEERS).map(NodeId).collect();
        all.retain(|_| rng.chance(80));
        all
    }

    /// Applies a random change to the peer list, the local disk or the dots that a peer has reported.
    fn random_event(store: &mut Store, rng: &mut Rng) {
        let below = |rng: &mut Rng, max| usize::try_from(rng.below(max)).expect("small");
        match rng.below(10) {
            0 => {
                let live = random_peers(rng);
                let frontier = random_peers(rng);
                store.set_peers(live, frontier);
            }
            1..=3 => {
                let slot = below(rng, ORIGINS);
                let next = store.known[slot].durable.prefix() + 1 + rng.below(2);
                store.known[slot].durable.add(next, next);
            }
            _ => {
                let from = NodeId(2 + rng.below(PEERS));
                let mut reported = BTreeMap::new();
                for slot in 0..Slot::try_from(rng.below(ORIGINS + 1)).expect("small") {
                    // The reported number may decrease, as after a disk rollback, or exceed this node's.
                    reported.insert(slot, Seen::up_to(rng.below(9)));
                }
                store.peers.entry(from).or_default();
                let claims = Claims::of(&reported, &mut store.baseline);
                store.peer_claims(from, claims);
            }
        }
    }

    fn least(store: &Store, slot: Slot) -> u64 {
        let own = store.known[usize::from(slot)].durable.prefix();
        let theirs = |id| {
            let peer: Option<&Peer> = store.peers.get(id);
            peer.and_then(|peer| peer.claims.get(slot))
                .map_or(0, |seen| seen.prefix())
        };
        let all = store.frontier.iter().map(theirs);
        all.chain([own]).min().expect("its own")
    }

    /// Regression test: the store caches its slowest peer, and that peer kept blocking garbage collection
    /// after it was removed from the cluster.
    #[test]
    fn a_write_can_be_garbage_collected_exactly_when_every_awaited_peer_has_it_on_disk() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let config = Config::lan(NodeId(1), Origin(1), seed);
            let mut store = Store::new(config, Vec::new()).expect("an empty disk");
            for origin in 10..10 + ORIGINS {
                store.slot(Origin(origin));
            }
            for _ in 0..60 {
                random_event(&mut store, &mut rng);
                if rng.chance(50) {
                    continue;
                }
                store.is_settled = false;
                let has_peer_without_claims = store.has_peer_without_claims();
                for _ in 0..6 {
                    let slot = Slot::try_from(rng.below(ORIGINS)).expect("small");
                    let seq = 1 + rng.below(9);
                    let least = least(&store, slot);
                    assert_eq!(store.is_stable((slot, seq)), seq <= least, "seed {seed}");
                    assert!(!has_peer_without_claims || least == 0, "seed {seed}");
                }
            }
        }
    }
}
