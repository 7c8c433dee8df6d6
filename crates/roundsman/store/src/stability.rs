//! Garbage collection of causal contexts and tombstones.
//!
//! Collection waits for the peers in `Store::gc_peers`. A write is *stable* once all of them have
//! it on disk. A node that is away for long leaves that set, and may miss a delete whose tombstone
//! is then collected. Each origin's *floor* records how far it was collected, so peers detect such
//! a node and give it a full resync.
//!
//! A tombstone goes through these steps:
//!
//! 1. `Store::insert_entry` adds it to `Store::uncollected`, on every node that stores it. Each node
//!    collects its own replica.
//! 2. Peers report which dots they have on disk (their *claims*) in acks and during anti-entropy.
//!    The tombstone becomes stable once all claims cover it and its origin's earlier writes.
//! 3. A sweep, which runs every second, puts the stable entries into a [`Barrier`], together with
//!    the writes that the peers have at that moment and this node lacks.
//! 4. A later sweep finds that those writes are on the local disk, and passes the barrier. If the
//!    writes that the tombstone replaced are stable too, the sweep raises the floors and drops the
//!    tombstone. Otherwise the tombstone keeps waiting, and returns to step 3.
//!
//! A tombstone that has waited for [`TOMBSTONE_AGE_MAX`] is dropped without steps 2 to 4, and
//! raises the floors in the same way.
//!
//! The deleted value cannot return afterwards. A node that has seen its dot never merges it again
//! (`Store::merge`). A node that missed the delete is below the floor, so its next sync is a full
//! resync (`Store::needs_reset`), in which it drops the value (`reset.rs`).

use std::collections::BTreeMap;
use std::ops::Bound;

use base::{Duration, NodeId, Time};

use crate::claims::Claims;
use crate::exchange::Peer;
use crate::table::{EntryId, EntryRef};
use crate::{Dot, OriginState, Seen, Slot, Store};

pub(crate) const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// A tombstone is collected after this long even if some peer still lacks it.
const TOMBSTONE_AGE_MAX: Duration = Duration::from_hours(1);
/// The maximum number of entries that one sweep (round of garbage collection) examines.
const SWEEP_ENTRIES_MAX: usize = 4_000;

/// An entry that awaits garbage collection: a tombstone, or an entry with a causal context.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Uncollected {
    pub(crate) entry_id: EntryId,
    /// When the entry began to wait.
    pub(crate) since: Time,
}

/// A planned garbage collection. `stable` lists entries that all peers have on disk. Their
/// tombstones and causal contexts are collected once this node has the peers' writes in
/// `required_dots` on its own disk.
#[derive(Clone, Debug)]
pub(crate) struct Barrier {
    stable: Vec<EntryRef>,
    required_dots: BTreeMap<Slot, Seen>,
}

/// Why an entry is considered for collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// The entry was in a [`Barrier`] that this node has passed.
    BarrierPassed,
    /// The entry has waited for longer than [`TOMBSTONE_AGE_MAX`].
    Overdue,
}

impl Store {
    /// Runs one round of garbage collection.
    pub(crate) fn sweep(&mut self) {
        // The peers' claims may have changed since the last round.
        self.has_stable_prefixes = false;
        self.collect_garbage();
        self.retire_origins();
    }

    /// Computes each origin's `stable_prefix`: the sequence number up to which this node and all
    /// `gc_peers` have its writes on disk. Also records the `laggard`, the node that is furthest
    /// behind.
    ///
    /// This costs O(peers × origins), so it runs on demand, and at most once per sweep.
    fn compute_stable_prefixes(&mut self) {
        if self.has_stable_prefixes {
            return;
        }
        self.has_stable_prefixes = true;

        // Start with what this node has on disk.
        for state in &mut self.origins {
            state.stable_prefix = state.durable.prefix();
            state.laggard = self.config.me;
        }

        // Lower it to what each peer has. A peer that has reported nothing counts as having
        // nothing.
        for id in &self.gc_peers {
            let claims = self.peers.get(id).map(|peer| &peer.claims);
            for (slot, state) in (0..).zip(&mut self.origins) {
                let peer_prefix = claims.map_or(0, |claims| claims.prefix(slot));
                if peer_prefix < state.stable_prefix {
                    state.stable_prefix = peer_prefix;
                    state.laggard = *id;
                }
            }
        }
    }

    /// Whether a write is *stable*: this node and all `gc_peers` have it on disk, along with all
    /// earlier writes of its origin. Every write of a closed origin counts as stable.
    fn is_stable(&mut self, dot: Dot) -> bool {
        if self.origins[usize::from(dot.slot)].is_closed() {
            return true;
        }

        if !self.has_stable_prefixes {
            if self.is_clearly_unstable(dot) {
                return false;
            }
            self.compute_stable_prefixes();
        }

        dot.seq <= self.origins[usize::from(dot.slot)].stable_prefix
    }

    /// Whether a write can be seen to be unstable without a scan of all peers. This looks only at
    /// this node and at the one that was furthest behind in the last scan, which usually still is.
    fn is_clearly_unstable(&self, dot: Dot) -> bool {
        let state = &self.origins[usize::from(dot.slot)];
        let is_missing_here = state.durable.prefix() < dot.seq;
        is_missing_here || self.lags_behind(state.laggard, dot)
    }

    /// Whether garbage collection waits for peer `id`, and that peer lacks the write `dot` or an
    /// earlier one of its origin.
    fn lags_behind(&self, id: NodeId, dot: Dot) -> bool {
        let prefix = |peer: &Peer| peer.claims.prefix(dot.slot);
        self.gc_peers.contains(&id) && self.peers.get(&id).map_or(0, prefix) < dot.seq
    }

    /// Whether garbage collection waits for a peer that has not reported any dots yet. Such a peer
    /// blocks all collection, except for closed (finished) origins and for tombstones older than
    /// [`TOMBSTONE_AGE_MAX`].
    fn has_peer_without_claims(&mut self) -> bool {
        // The search resumes at the peer where the last call stopped.
        while let Some(id) = self.maybe_without_claims {
            let peer = self.peers.get(&id);
            if peer.is_none_or(|peer| peer.claims.is_empty()) {
                return true;
            }

            let later_ids = (Bound::Excluded(id), Bound::Unbounded);
            self.maybe_without_claims = self.gc_peers.range(later_ids).next().copied();
        }
        false
    }

    /// Garbage-collects tombstones and causal contexts, in two steps that take separate sweeps.
    ///
    /// The first step selects the entries that all peers have, as a [`Barrier`]. The second
    /// collects them, once this node has every write that the peers had at the first step. The wait
    /// is needed because a peer may have copied an entry to its own origin before it saw the
    /// entry's delete. The tombstone must still be here when that copy arrives, to supersede it.
    fn collect_garbage(&mut self) {
        // Finish the collection that an earlier sweep planned.
        if let Some(barrier) = self.take_passed_barrier() {
            for entry in barrier.stable {
                self.collect_metadata(entry, Trigger::BarrierPassed);
            }
        }

        self.collect_overdue();

        // Plan the next collection, unless one is still waiting and can succeed.
        let needs_barrier = match &self.barrier {
            Some(barrier) => self.is_unpassable(barrier),
            None => true,
        };
        if needs_barrier {
            self.barrier = self.plan_barrier();
        }
    }

    /// Removes and returns the barrier, if all writes that it waits for are on the local disk and
    /// no local write is waiting for the disk.
    fn take_passed_barrier(&mut self) -> Option<Barrier> {
        if !self.staged.is_empty() {
            return None;
        }

        self.barrier.take_if(|barrier| {
            barrier.required_dots.iter().all(|(&slot, required)| {
                let on_disk = &self.origins[usize::from(slot)].durable;
                on_disk.covers(required)
            })
        })
    }

    /// Collects tombstones older than [`TOMBSTONE_AGE_MAX`], whether or not they are stable. An
    /// equally old entry with a value loses its causal context only if it is stable.
    fn collect_overdue(&mut self) {
        let is_overdue = |since: Time| self.now.since(since) > TOMBSTONE_AGE_MAX;
        let process_start = Time::ZERO;
        if !is_overdue(process_start) {
            // No entry has waited for longer than the process has run, so skip the scan.
            return;
        }

        let overdue: Vec<EntryRef> = self
            .uncollected
            .iter()
            .filter(|(_, waiting)| is_overdue(waiting.since))
            .map(|(&dot, waiting)| EntryRef::new(waiting.entry_id, dot))
            .take(SWEEP_ENTRIES_MAX)
            .collect();
        for entry in overdue {
            self.collect_metadata(entry, Trigger::Overdue);
        }
    }

    /// Whether `barrier` waits for writes that no peer has any more, as after a disk rollback.
    fn is_unpassable(&self, barrier: &Barrier) -> bool {
        barrier
            .required_dots
            .iter()
            .any(|(&slot, required)| !self.is_obtainable(slot, required))
    }

    /// Whether each of the `required` dots of an origin is on the disk of this node, or of a peer
    /// that garbage collection waits for.
    fn is_obtainable(&self, slot: Slot, required: &Seen) -> bool {
        let mut available = self.origins[usize::from(slot)].durable.clone();
        if available.covers(required) {
            return true;
        }

        for peer in self.gc_peer_states() {
            if let Some(peer_dots) = peer.claims.get(slot) {
                available.join(&peer_dots);
            }
        }
        available.covers(required)
    }

    /// The peers in `gc_peers` for which this node has replication state.
    fn gc_peer_states(&self) -> impl Iterator<Item = &Peer> {
        self.gc_peers.iter().filter_map(|id| self.peers.get(id))
    }

    /// Selects the entries that all peers have, to be collected once the peers' current writes have arrived.
    fn plan_barrier(&mut self) -> Option<Barrier> {
        let stable = self.stable_uncollected();
        (!stable.is_empty()).then(|| Barrier {
            stable,
            required_dots: self.dots_missing_here(),
        })
    }

    /// Returns up to [`SWEEP_ENTRIES_MAX`] entries that await collection and that all peers have on
    /// disk, in the order of their dots.
    fn stable_uncollected(&mut self) -> Vec<EntryRef> {
        // Fast path: while a peer has reported nothing, only writes of closed origins are stable.
        if self.has_peer_without_claims() && !self.origins.iter().any(OriginState::is_closed) {
            return Vec::new();
        }

        // Visit each origin that has waiting entries. If its oldest one is not stable, none is.
        let mut stable = Vec::new();
        let mut next_origin_oldest = self.uncollected.keys().next().copied();
        while let Some(oldest) = next_origin_oldest {
            if self.is_stable(oldest) {
                stable.extend(self.stable_entries_from(oldest));
            }
            next_origin_oldest = self.oldest_uncollected_after(oldest.slot);
        }

        stable.truncate(SWEEP_ENTRIES_MAX);
        stable
    }

    /// The dot of the oldest waiting entry in the next origin after `slot` that has any.
    fn oldest_uncollected_after(&self, slot: Slot) -> Option<Dot> {
        let start = Dot {
            slot: slot.checked_add(1)?,
            seq: 0,
        };
        self.uncollected.range(start..).next().map(|(&dot, _)| dot)
    }

    /// The stable entries of one origin that await collection, starting at `oldest`, for which
    /// [`Self::is_stable`] must have returned true in this sweep.
    fn stable_entries_from(&self, oldest: Dot) -> impl Iterator<Item = EntryRef> {
        let state = &self.origins[usize::from(oldest.slot)];
        // Every write of a closed origin is stable.
        let seq = if state.is_closed() {
            u64::MAX
        } else {
            state.stable_prefix
        };
        let last_stable = Dot { seq, ..oldest };

        self.uncollected
            .range(oldest..=last_stable)
            .map(|(&dot, waiting)| EntryRef::new(waiting.entry_id, dot))
            .take(SWEEP_ENTRIES_MAX)
    }

    /// Returns the dots that this node must have before it collects garbage. These are the dots on the disks
    /// of the peers in `gc_peers`, for each origin on which a peer is ahead of this node.
    fn dots_missing_here(&self) -> BTreeMap<Slot, Seen> {
        let mut required: BTreeMap<Slot, Seen> = BTreeMap::new();
        let mut previous: Option<&Claims> = None;
        for peer in self.gc_peer_states() {
            // Peers that are in sync share one copy of their claims, which needs only one scan.
            let claims = &peer.claims;
            let is_same_as_previous =
                previous.is_some_and(|previous| previous.is_shared_with(claims));
            previous = Some(claims);
            if is_same_as_previous {
                continue;
            }

            for (slot, state) in (0..).zip(&self.origins).take(claims.slot_count()) {
                let Some(peer_dots) = claims.get(slot) else {
                    continue;
                };
                let is_peer_ahead = !state.durable.covers(&peer_dots);
                if is_peer_ahead {
                    required.entry(slot).or_default().join(&peer_dots);
                }
            }
        }
        required
    }

    /// Collects an entry's causal context, and the entry itself if it is a tombstone. If the context
    /// is still needed, the entry stays in `uncollected` for a later sweep.
    fn collect_metadata(&mut self, entry: EntryRef, trigger: Trigger) {
        let EntryRef { entry_id, dot } = entry;
        if !self.table.holds(entry_id, dot) {
            // The entry was removed after it was selected.
            return;
        }
        let is_tombstone = self.table.value(entry_id).is_none();

        let context = self.contexts.get(&entry_id);
        let replaced = context.map_or_else(Vec::new, |context| context.replaced.clone());
        if !replaced.is_empty() {
            let are_all_stable = self.is_stable_with_replaced(dot, &replaced);
            let is_overdue_tombstone = is_tombstone && trigger == Trigger::Overdue;
            let may_collect = are_all_stable || is_overdue_tombstone;
            if !may_collect {
                return;
            }
            self.collect_context(entry, &replaced);
        }

        if is_tombstone {
            self.collect_tombstone(entry);
        } else {
            self.uncollected.remove(&dot);
        }
    }

    /// Whether all peers have both the write `dot` and the writes that it has `replaced`. Until
    /// then, its causal context is needed, or a replaced write could still arrive and look new.
    fn is_stable_with_replaced(&mut self, dot: Dot, replaced: &[Dot]) -> bool {
        self.is_stable(dot) && replaced.iter().all(|&other| self.is_stable(other))
    }

    /// Removes an entry's list of `replaced` writes from memory and from the disk.
    fn collect_context(&mut self, entry: EntryRef, replaced: &[Dot]) {
        self.clear_context(entry.entry_id);
        self.save_entry(entry.entry_id);
        self.mark_collected(entry.dot);

        // The context is gone, so a node that never saw the replaced writes would accept them as
        // new. Mark those writes as garbage-collected too, so that such a node gets a full resync.
        for &dot in replaced {
            self.mark_collected(dot);
        }
    }

    /// Removes a tombstone from memory and from the disk. It does so even if the key has a
    /// concurrent write, because a delete never supersedes such a write.
    fn collect_tombstone(&mut self, tombstone: EntryRef) {
        self.mark_collected(tombstone.dot);
        self.drop_entry(tombstone.entry_id);
    }

    /// Raises the floor of a write's origin to that write, so that a peer that lacks it gets a full
    /// resync.
    fn mark_collected(&mut self, dot: Dot) {
        self.raise_gc_floor(self.origin_of(dot.slot), dot.seq);
    }

    /// Clears the list of writes that an entry replaces. If the entry was moved from another origin, keeps
    /// `copy_of`: an overwrite of the original can arrive at any time, and must supersede the moved entry
    /// too.
    fn clear_context(&mut self, entry_id: EntryId) {
        if let Some(context) = self.contexts.get_mut(&entry_id) {
            context.replaced.clear();
            if context.copy_of.is_none() {
                self.contexts.remove(&entry_id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Origin, Rng};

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
                let next = store.origins[slot].durable.prefix() + 1 + rng.below(2);
                store.origins[slot].durable.add(next, next);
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
                store.set_peer_claims(from, claims);
            }
        }
    }

    fn least(store: &Store, slot: Slot) -> u64 {
        let own = store.origins[usize::from(slot)].durable.prefix();
        let theirs = |id| {
            let peer: Option<&Peer> = store.peers.get(id);
            peer.and_then(|peer| peer.claims.get(slot))
                .map_or(0, |seen| seen.prefix())
        };
        let all = store.gc_peers.iter().map(theirs);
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
                store.has_stable_prefixes = false;
                let has_peer_without_claims = store.has_peer_without_claims();
                for _ in 0..6 {
                    let slot = Slot::try_from(rng.below(ORIGINS)).expect("small");
                    let seq = 1 + rng.below(9);
                    let least = least(&store, slot);
                    assert_eq!(
                        store.is_stable(Dot { slot, seq }),
                        seq <= least,
                        "seed {seed}"
                    );
                    assert!(!has_peer_without_claims || least == 0, "seed {seed}");
                }
            }
        }
    }
}
