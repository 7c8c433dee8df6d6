//! A replicated map of keys to values that any node may write and every node holds.
//!
//! The map is a delta-state CRDT (Almeida, Shoker, Baquero 2018) with an optimised causal context. Only live
//! entries are kept. The crate is pure: it uses no sockets, clocks or disk. It does not know what keys and
//! values mean, nor how peers are found. Start reading at [`Store::handle`].
//!
//! An *origin* is one process's identity as a writer, and a *dot* is an origin with a sequence number. A node
//! *claims* the dots that it has seen and persisted.
//!
//! Invariants:
//!
//! - No dot names two writes, because every boot writes under a new origin.
//! - A node that claims a write holds it or one that superseded it.
//! - Claimed writes are on disk, and a local write is sent only once it is on disk.
//! - Superseded and deleted entries never return: a node that missed a collected write gets a full resync.
//! - Once writes stop and peers can talk, all replicas converge and contexts become empty.

mod batch;
mod claims;
mod config;
mod exchange;
mod input;
mod merge;
mod message;
mod origin_limit;
mod push;
mod read;
mod record;
mod reset;
mod retire;
mod rewrite;
mod seen;
mod stability;
mod staged;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod write;

pub use config::{Config, ConfigError, Defect};
pub use input::{FlushId, Input, Output, Record};
pub use message::{CopyOf, DecodeError, Marker, Message, Sent, Vector, WIRE_VERSION};
pub use origin_limit::ORIGINS_MAX;
pub use read::Held;
pub use seen::Seen;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{NodeId, Origin, Rng, Time};

use batch::Batch;
use claims::Baseline;
use exchange::{DeferredMarker, Peer};
use merge::Context;
use push::PushQueue;
use reset::Reset;
use stability::{Barrier, Uncollected};
use staged::StagedWrites;
use summary::{CachedClaims, GcState};
use table::{EntryId, Table};

/// The longest key, in bytes.
pub const KEY_MAX: usize = 1_024;
/// The longest value, in bytes.
pub const VALUE_MAX: usize = 64 << 10;

/// Whether the store accepts a write of this key and value. It counts and drops any other.
#[must_use]
pub fn fits(key: &[u8], value: Option<&[u8]>) -> bool {
    (1..=KEY_MAX).contains(&key.len()) && value.is_none_or(|value| value.len() <= VALUE_MAX)
}

/// Event counts since startup, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages that could not be read.
    pub unreadable: u64,
    /// Messages of a newer wire version.
    pub too_new: u64,
    /// Writes that were refused: key or value too long.
    pub refused: u64,
    /// Received entries that this node already knew.
    pub known: u64,
    pub new: u64,
    /// The number of times that the backlog of entries to push was dropped and left to anti-entropy.
    pub backlogs: u64,
    /// Pushes that were ignored because this node had to sync with their sender first.
    pub late: u64,
    /// Completed exchanges, in which a peer sent all entries that this node lacked.
    pub exchanges: u64,
    /// Exchanges that were full resyncs, because this node had missed garbage-collected writes.
    pub resets: u64,
    /// Messages dropped because they would exceed the limit on origins.
    pub crowded: u64,
}

/// An origin's index in the per-origin arrays.
type Slot = u16;

/// The identity of a write: its origin, by local index, and its sequence number within that origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dot {
    slot: Slot,
    seq: u64,
}

#[derive(Clone, Debug, Default)]
struct OriginState {
    origin: Origin,
    /// The dots that this node has seen, whether or not it still holds their entries.
    seen: Seen,
    /// The part of `seen` that is on disk.
    durable: Seen,
    /// The value of `seen.prefix()` that was last submitted to the disk.
    saved_prefix: u64,
    /// The dots that were seen after a gap in the sequence, but have no entry on disk. They get their own
    /// disk record, so that a restart does not forget them.
    entryless: Seen,
    /// Whether the current `entryless` has been submitted to the disk.
    is_entryless_saved: bool,
    /// The highest sequence number whose causal context or tombstone has been garbage-collected.
    gc_floor: u64,
    /// The sequence number up to which all peers that garbage collection waits for have this origin's writes
    /// on disk. It is computed on demand, and may be out of date.
    stable_prefix: u64,
    /// The node that was furthest behind on this origin's writes when `stable_prefix` was computed.
    laggard: NodeId,
    /// The hash of this origin's dots on disk, as added to `Store::hash_sum`. It is outdated if
    /// `is_hash_stale`.
    hash: u64,
    is_hash_stale: bool,
    /// All dots of the origin at the time it was [closed](Store::is_closed). If a write outside this set
    /// arrives, the origin counts as open again.
    final_dots: Option<Seen>,
    /// The value of `final_dots` that is on disk.
    durable_final_dots: Option<Seen>,
    /// Whether to close the origin (mark it as finished) once it has no entries.
    should_close: bool,
    /// Whether to rewrite the origin's entries under a live origin. If false, they stay until overwritten.
    should_move_entries: bool,
    /// Whether this node wrote under this origin before a restart.
    was_mine: bool,
}

impl OriginState {
    /// Whether the origin has been marked as finished, and no further write of it has been seen.
    fn is_closed(&self) -> bool {
        self.final_dots
            .as_ref()
            .is_some_and(|final_dots| final_dots.covers(&self.seen))
    }

    /// The sequence number up to which this node has missed no write of the origin. Gaps in the
    /// `final_dots` of a closed origin do not count as missed writes.
    fn complete_up_to(&self) -> u64 {
        let last_final = self.final_dots.as_ref().map_or(0, Seen::last);
        self.seen.prefix().max(last_final)
    }
}

#[derive(Clone, Debug)]
pub struct Store {
    config: Config,
    rng: Rng,
    now: Time,
    table: Table,
    /// The causal contexts of the entries that have one.
    contexts: BTreeMap<EntryId, Context>,
    /// The entries that await garbage collection (tombstones, and entries with a causal context).
    uncollected: BTreeMap<Dot, Uncollected>,
    /// The entries to garbage-collect next, and the peers' writes that this node must receive first.
    barrier: Option<Barrier>,
    /// The state of each origin, indexed by [`Slot`].
    origins: Vec<OriginState>,
    slots: BTreeMap<Origin, Slot>,
    /// This process's origin; `None` before its first write.
    own_slot: Option<Slot>,
    /// The sequence number of the last write under `own_slot`.
    last_seq: u64,
    staged: StagedWrites,
    /// The changes that will go into the next disk transaction.
    batch: Batch,
    /// The number of the last transaction that was submitted. `batch` will get the next number.
    last_flush: u64,
    /// The batches that wait for the disk.
    pending_flushes: VecDeque<(FlushId, Batch)>,
    /// The last flush that the disk has confirmed.
    last_persisted: FlushId,
    /// The full resync that is being applied, a slice per tick.
    reset: Option<Box<Reset>>,
    /// The disk transaction of a full resync with several slices. It is set until the changes are reported.
    reset_flush: Option<FlushId>,
    /// When the next slice of a full resync is due to be applied, or to be reported as changed keys.
    next_slice_at: Time,
    /// The final messages of outgoing syncs, each waiting for a disk transaction. At most two per peer.
    deferred_markers: VecDeque<DeferredMarker>,
    /// The sequence numbers of local writes that are on disk here, but not yet known to be on a peer's.
    unconfirmed: BTreeSet<u64>,
    peers: BTreeMap<NodeId, Peer>,
    /// The dots on this node's disk. Peers with the same dots share this value as their [`Claims`].
    cached_claims: Option<CachedClaims>,
    /// The reference against which the peers' version vectors are compressed.
    baseline: Baseline,
    /// The hash of all dots on disk: the sum of one hash per origin. Stale for the origins in
    /// `stale_hashes`.
    hash_sum: u64,
    stale_hashes: Vec<Slot>,
    /// The cached result of [`Store::gc_state`], or `None` if it must be computed again.
    gc_state: Option<Arc<GcState>>,
    /// The reachable peers.
    live: Vec<NodeId>,
    /// `live` as a set.
    live_set: BTreeSet<NodeId>,
    /// The peers that garbage collection waits for: the live ones and those that died recently.
    gc_peers: BTreeSet<NodeId>,
    /// The peer at which `has_peer_without_claims` resumes its search of `gc_peers`. All earlier
    /// peers have already sent claims.
    maybe_without_claims: Option<NodeId>,
    /// Whether each origin's [`OriginState::stable_prefix`] has been computed in this round of
    /// garbage collection.
    has_stable_prefixes: bool,
    /// The peers left in this round of anti-entropy, taken from the end.
    pull_order: Vec<NodeId>,
    push_queue: PushQueue,
    next_pull: Time,
    next_sweep: Time,
    /// The number of times that the set of dots on disk has grown.
    growths: u64,
    outputs: VecDeque<Output>,
    counters: Counters,
}

impl Store {
    /// Restores a replica from its disk records; `records` is empty on a new disk.
    ///
    /// # Errors
    /// When a setting is out of its bounds, or a record can't be read.
    pub fn new(config: Config, records: Vec<Record>) -> Result<Self, ConfigError> {
        let config = config.checked()?;
        let mut store = Self {
            rng: Rng::new(config.seed),
            config,
            now: Time::ZERO,
            table: Table::new(),
            contexts: BTreeMap::new(),
            uncollected: BTreeMap::new(),
            barrier: None,
            origins: Vec::new(),
            slots: BTreeMap::new(),
            own_slot: None,
            last_seq: 0,
            staged: StagedWrites::default(),
            batch: Batch::default(),
            last_flush: 0,
            pending_flushes: VecDeque::new(),
            last_persisted: FlushId(0),
            reset: None,
            reset_flush: None,
            next_slice_at: Time::ZERO,
            deferred_markers: VecDeque::new(),
            unconfirmed: BTreeSet::new(),
            peers: BTreeMap::new(),
            cached_claims: None,
            baseline: Baseline::default(),
            hash_sum: 0,
            stale_hashes: Vec::new(),
            gc_state: None,
            live: Vec::new(),
            live_set: BTreeSet::new(),
            gc_peers: BTreeSet::new(),
            maybe_without_claims: None,
            has_stable_prefixes: false,
            pull_order: Vec::new(),
            push_queue: PushQueue::default(),
            next_pull: Time::ZERO,
            next_sweep: Time::ZERO,
            growths: 0,
            outputs: VecDeque::new(),
            counters: Counters::default(),
        };
        store.restore(records)?;
        Ok(store)
    }

    /// Processes an input, runs the timers that are due, and submits the resulting changes to the
    /// disk. Never fails or blocks.
    ///
    /// A large reset (full resync) is applied in slices, one per tick. Timers and the disk wait
    /// until its last slice.
    pub fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::Tick => self.continue_reset_if_any(),
            // Messages are dropped during a reset. That is safe, because peers repeat their
            // requests and anti-entropy repairs lost pushes.
            Input::Received(..) if self.is_applying_reset() => {}
            Input::Received(from, _, bytes) => self.receive(from, &bytes),
            Input::Put(key, value) => self.write(key, Some(value)),
            Input::Delete(key) => self.write(key, None),
            Input::Peers { live, frontier } => self.set_peers(live, frontier),
            Input::Persisted(flush) => self.on_persisted(flush),
            Input::Retire(origin) => self.retire(origin),
        }

        // A reset must reach the disk as one transaction, so nothing is submitted between slices.
        if !self.is_applying_reset() {
            self.run_timers();
            self.submit_batch();
        }
    }

    /// Whether a reset (full resync) has slices left to apply.
    const fn is_applying_reset(&self) -> bool {
        self.reset.is_some()
    }

    /// Records that the transactions up to `flush` are on disk, and applies their effects.
    fn on_persisted(&mut self, flush: FlushId) {
        let last_submitted = FlushId(self.last_flush);
        self.last_persisted = self.last_persisted.max(flush).min(last_submitted);

        // During a reset (full resync), the effects must wait. A persisted write might move an old
        // entry to this node's origin, and the reset might show that the entry is superseded.
        if !self.is_applying_reset() {
            self.apply_persisted();
        }
    }

    /// If a reset (full resync) is in progress, applies its next slice, or reports more of its
    /// changed keys.
    fn continue_reset_if_any(&mut self) {
        if let Some(reset) = self.reset.take() {
            self.continue_reset(reset);
        } else if self.has_unapplied_batch() {
            self.apply_persisted();
        }
    }

    /// Returns the next output. Drain until `None` after every [`Self::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        let first = self.outputs.pop_front();
        if first.is_none() {
            // Release the memory that a bulk load left in the queue.
            self.outputs.shrink_to(64);
        }
        first
    }

    /// When [`Input::Tick`] is due: for the next slice of a full resync, or else for the earliest
    /// periodic work.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if self.is_applying_reset() || self.has_unapplied_batch() {
            return Some(self.next_slice_at);
        }

        let mut deadline = self.next_sweep;
        if !self.live.is_empty() {
            deadline = deadline.min(self.next_pull);
            if let Some(round) = self.push_queue.deadline() {
                deadline = deadline.min(round);
            }
        }
        Some(deadline)
    }

    /// Runs the periodic work that is due: garbage collection and, if a peer is live, anti-entropy
    /// and the push of new entries.
    fn run_timers(&mut self) {
        if self.now >= self.next_sweep {
            self.next_sweep = self.now + stability::SWEEP_EVERY;
            self.sweep();
            self.check_exchanges();
        }

        if self.live.is_empty() {
            return;
        }
        if self.now >= self.next_pull {
            self.next_pull = self.now + self.config.pull_every;
            self.pull_one();
        }
        self.push_round();
    }

    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Event counts since startup.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Converts a dot to the form that messages use, which names the origin by its id.
    fn global_dot(&self, dot: Dot) -> (Origin, u64) {
        (self.origin_of(dot.slot), dot.seq)
    }

    fn origin_of(&self, slot: Slot) -> Origin {
        self.origins[usize::from(slot)].origin
    }

    /// Whether this process writes under the origin at `slot`.
    fn is_own(&self, slot: Slot) -> bool {
        self.own_slot == Some(slot)
    }

    /// The number that the current batch will get when it is submitted to the disk.
    const fn next_flush(&self) -> FlushId {
        FlushId(self.last_flush + 1)
    }

    /// The dots of an origin that this node may report to peers: those on disk.
    fn claimed_dots<'a>(&self, state: &'a OriginState) -> &'a Seen {
        if Defect::ClaimsBeforeDisk.is_in(self.config.defect) {
            &state.seen
        } else {
            &state.durable
        }
    }

    /// The local index of an origin, allocated on first use.
    fn slot(&mut self, origin: Origin) -> Slot {
        if let Some(&slot) = self.slots.get(&origin) {
            return slot;
        }

        // Peers cannot add origins beyond the limit, so only this node's own restarts can use up the rest.
        let slot = Slot::try_from(self.origins.len()).expect(
            "the store has 65,536 origins and no room for that of this process; back up the data \
             directory, and restore it with `roundsman restore --reset-origins`",
        );
        self.origins.push(OriginState {
            origin,
            ..OriginState::default()
        });
        self.slots.insert(origin, slot);
        self.invalidate_hash(slot);
        slot
    }

    fn is_live(&self, id: NodeId) -> bool {
        self.live_set.contains(&id)
    }

    /// Clears the cached `gc_state` if an origin has ever been closed. Call this after adding dots
    /// to the origin, because a new dot reopens it, and `gc_state` has a hash of the closed
    /// origins.
    fn invalidate_gc_state_if_closed(&mut self, slot: Slot) {
        if self.origins[usize::from(slot)].final_dots.is_some() {
            self.gc_state = None;
        }
    }
}
