//! Anti-entropy: compares state with a peer and sends everything that it lacks.
//!
//! A node sends a *pull*: a hash of the dots on its disk. If the peer's hash differs, the two swap version
//! vectors. An *exchange* then sends every entry that the receiver lacks, in numbered *parts*, including
//! entries that arrive meanwhile. The last part has a *marker* with the sender's version vector. The receiver
//! adopts that vector only if every part has arrived. Advancing the vector with each part, as Scuttlebutt
//! does (van Renesse 2008), would lose writes here: see docs/internals/store.md.
//!
//! `exchange/sender.rs` and `exchange/receiver.rs` transfer the parts, as in specs/Transfer.tla.

mod pace;
mod receiver;
mod sender;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::Writer;
use base::{Duration, NodeId, Origin, Way, hash64};

use crate::claims::Claims;
use crate::message::{DecodeError, Message, Sent, Vector, put_seen};
use crate::{Defect, FlushId, OriginState, Output, Seen, Slot, Store};

use receiver::Requests;
use sender::Transfer;

/// The receiver of a sync sends one confirmation per this many messages. Older releases depend on the value.
const CONFIRM_EVERY: u32 = 4;
/// The lowest part number that marks a probe. A part is one message of a sync, and a probe is an empty part.
/// A stalled receiver echoes each probe, so that the sender can tell lost parts from slow ones. Older
/// releases neither send nor echo probes.
const PROBE: u32 = 1 << 31;
/// A part (message) with this number tells the receiver that the sender cannot continue the sync.
const UNKNOWN: u32 = u32::MAX;
/// The maximum size of one sync message, in bytes. Tests use a smaller limit, so that they reach it quickly.
pub(crate) const PART_MAX: usize = if cfg!(test) {
    140_000
} else {
    (1 << 20) - 1_024
};
/// The state of an exchange is dropped after this long without a message.
const EXPIRY: Duration = Duration::from_mins(1);

/// The entries in one message of an exchange, grouped by origin.
pub(crate) type Entries = Vec<(Origin, Vec<Sent>)>;

/// The replication state of one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    /// The dots that the peer has reported to have on disk.
    pub(crate) claims: Claims,
    /// Whether this node has caught up with the peer at least once since the peer became live.
    pub(crate) is_synced: bool,
    /// The last disk transaction that may contain entries from the sync that set `is_synced`.
    synced_in: FlushId,
    transfer: Option<Box<Transfer>>,
    requests: Requests,
}

/// The progress of this node's garbage collection. Each push includes it, so that the receiver can tell
/// whether it must sync before it can merge the pushed entries.
#[derive(Debug)]
pub(crate) struct GcState {
    /// A hash of the [closed](Store::is_closed) origins (those with no writer and no entries), or 0 if none.
    pub(crate) closings: u64,
    /// For each origin that is not closed, the highest garbage-collected sequence number ([`Store::floor`]).
    pub(crate) floors: Vec<(Origin, u64)>,
}

/// A peer's version vector, with each origin replaced by its local index.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerVector {
    pub(crate) seen: BTreeMap<Slot, Seen>,
    closed: BTreeSet<Slot>,
}

impl PeerVector {
    /// The sequence number up to which the peer has missed no write of the origin with the index `slot`.
    fn reach(&self, slot: Slot) -> u64 {
        let is_closed = self.closed.contains(&slot);
        let seen = self.seen.get(&slot);
        seen.map_or(0, |s| if is_closed { s.last() } else { s.prefix() })
    }
}

impl Store {
    /// Updates the live peers and the set of peers that garbage collection waits for.
    pub(crate) fn set_peers(&mut self, live: Vec<NodeId>, frontier: Vec<NodeId>) {
        let is_first = self.live.is_empty();
        let me = self.config.me;
        let fresh: Vec<NodeId> = live
            .iter()
            .filter(|&&id| id != me && !self.is_live(id))
            .copied()
            .collect();
        self.live = live.into_iter().filter(|id| *id != me).collect();
        self.alive = self.live.iter().copied().collect();
        self.frontier = frontier.into_iter().filter(|id| *id != me).collect();
        self.maybe_without_claims = self.frontier.first().copied();
        let known = |id: &NodeId| self.alive.contains(id) || self.frontier.contains(id);
        self.peers.retain(|id, _| known(id));
        for (id, peer) in &mut self.peers {
            peer.is_synced &= self.alive.contains(id);
        }
        // Sync with one newly live peer now, instead of waiting for periodic anti-entropy. If no peer was
        // live before, sync with up to three.
        let hash = self.hash();
        for id in fresh.into_iter().take(if is_first { 3 } else { 1 }) {
            self.send(id, Way::Datagram, &Message::Pull(hash));
        }
        if self.live.is_empty() {
            // With no live peer to wait for, the local disk is enough to confirm the pending writes.
            for seq in std::mem::take(&mut self.unconfirmed) {
                self.confirm(seq);
            }
        }
    }

    /// Starts anti-entropy with the next peer. Peers take turns in a shuffled order, so the time between two
    /// syncs with the same peer is bounded.
    pub(crate) fn pull_one(&mut self) {
        let mut next = None;
        while let Some(peer) = self.pull_order.pop() {
            if self.is_live(peer) {
                next = Some(peer);
                break;
            }
        }
        let peer = next.unwrap_or_else(|| {
            self.pull_order.clone_from(&self.live);
            for i in (1..self.pull_order.len()).rev() {
                let j = self.rng.below(i as u64 + 1);
                self.pull_order
                    .swap(i, usize::try_from(j).expect("an index"));
            }
            self.pull_order.pop().expect("there is a live peer")
        });
        let hash = self.hash();
        self.send(peer, Way::Datagram, &Message::Pull(hash));
    }

    /// Reports stalled exchanges to their senders, and frees abandoned ones.
    pub(crate) fn check_exchanges(&mut self) {
        for (id, peer) in &mut self.peers {
            peer.transfer.take_if(|it| it.is_expired(self.now));
            let stalled = peer.requests.check(self.now);
            if let Some(more) = stalled.filter(|_| self.alive.contains(id)) {
                let send = Output::Send(*id, Way::Stream, more.encode());
                self.outputs.push_back(send);
            }
        }
    }

    pub(crate) fn send(&mut self, to: NodeId, way: Way, message: &Message) {
        self.outputs
            .push_back(Output::Send(to, way, message.encode()));
    }

    /// Returns a hash of all dots on this node's disk, which peers compare to detect differences. Only the
    /// origins that have changed since the last call are hashed again.
    pub(crate) fn hash(&mut self) -> u64 {
        if Defect::ClaimsBeforeDisk.is_in(self.config.defect) {
            for slot in 0..self.known.len() {
                self.claim_changed(Slot::try_from(slot).expect("a slot is an index"));
            }
        }
        while let Some(slot) = self.unhashed.pop() {
            let known = &self.known[usize::from(slot)];
            let hash = self.hash_of(known);
            let known = &mut self.known[usize::from(slot)];
            known.is_unhashed = false;
            let before = std::mem::replace(&mut known.hash, hash);
            self.hashed = self.hashed.wrapping_sub(before).wrapping_add(hash);
        }
        self.hashed
    }

    /// Marks an origin's hash as outdated, so that [`Self::hash`] recomputes it. Call this when an origin is
    /// added, or when more of its dots reach the disk.
    pub(crate) fn claim_changed(&mut self, slot: Slot) {
        let known = &mut self.known[usize::from(slot)];
        if !std::mem::replace(&mut known.is_unhashed, true) {
            self.unhashed.push(slot);
        }
    }

    pub(crate) fn hash_of(&self, known: &OriginState) -> u64 {
        let claim = self.claim(known);
        let mut w = Writer::new();
        w.raw(&known.origin.0.to_le_bytes());
        match &known.closed {
            Some(all) if all.covers(claim) => {
                w.raw(&[u8::MAX]);
                put_seen(&mut w, all);
            }
            _ if claim.last() == 0 => return 0,
            _ => put_seen(&mut w, claim),
        }
        hash64(&w.finish())
    }

    /// The progress of garbage collection, cached until it changes.
    pub(crate) fn gc_state(&mut self) -> Arc<GcState> {
        if let Some(gc_state) = &self.gc_state {
            return Arc::clone(gc_state);
        }
        let gc_state = Arc::new(GcState {
            closings: self.closings(),
            floors: self.floors_of(|known| !known.is_closed()),
        });
        self.gc_state = Some(Arc::clone(&gc_state));
        gc_state
    }

    pub(crate) fn closings(&self) -> u64 {
        let mut sum = 0_u64;
        for known in &self.known {
            if let Some(all) = known.retired.as_ref().filter(|_| known.is_closed()) {
                let mut w = Writer::new();
                w.raw(&known.origin.0.to_le_bytes());
                put_seen(&mut w, all);
                sum = sum.wrapping_add(hash64(&w.finish()));
            }
        }
        sum
    }

    /// Decodes and handles a message from a peer.
    pub(crate) fn receive(&mut self, from: NodeId, bytes: &[u8]) {
        let message = match Message::decode(bytes) {
            Ok(message) => message,
            Err(DecodeError::TooNew(_)) => {
                self.counters.too_new += 1;
                return;
            }
            Err(_) => {
                self.counters.unreadable += 1;
                return;
            }
        };
        if from == self.config.me {
            return;
        }
        if !self.fits_origin_limit(&message, bytes.len()) {
            self.counters.crowded += 1;
            return;
        }
        self.peers.entry(from).or_default();
        match message {
            Message::Pull(hash) => self.on_pull(from, hash),
            Message::Same(hash) => self.on_same(from, hash),
            Message::Vector {
                exchange,
                answer,
                vector,
            } => self.compare(from, exchange, answer, &vector),
            Message::Part {
                exchange,
                number,
                whole,
                entries,
                marker,
            } => self.receive_part(from, exchange, number, whole, entries, marker.map(|m| *m)),
            Message::More(exchange, next) => self.receive_confirmation(from, exchange, next),
            Message::News {
                ack,
                closings,
                floors,
                entries,
            } => self.on_push(from, ack, closings, floors, &entries),
            Message::Ack(origin, seen) => self.on_ack(from, origin, seen),
        }
        if !self.is_live(from) && !self.frontier.contains(&from) {
            // The sender is not a known peer, so drop the state that was created to handle its message.
            self.peers.remove(&from);
        }
    }

    fn on_pull(&mut self, from: NodeId, hash: u64) {
        if hash == self.hash() {
            self.on_same(from, hash);
            self.send(from, Way::Datagram, &Message::Same(hash));
        } else {
            self.request_exchange(from, true);
        }
    }

    /// Handles a peer whose `hash` matched this node's, which means that both have the same dots on disk.
    fn on_same(&mut self, from: NodeId, hash: u64) {
        // The match is out of date if more writes have reached this node's disk since it sent the hash.
        if hash != self.hash() {
            return;
        }
        let claims = self.claims_now(hash);
        self.peer_claims(from, claims);
        self.on_caught_up(from);
    }

    fn on_caught_up(&mut self, from: NodeId) {
        self.peers
            .entry(from)
            .or_default()
            .requests
            .expect_nothing();
        self.mark_synced(from);
    }

    pub(crate) fn mark_synced(&mut self, from: NodeId) {
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| !peer.is_synced) {
            let is_open = !self.batch.learned.is_empty() || !self.batch.writes.is_empty();
            peer.is_synced = true;
            peer.synced_in = FlushId(self.flush + u64::from(is_open));
        }
    }

    /// Whether this node has caught up with the live peer `id`, and the received entries are on disk and have
    /// been reported as [`Output::Changed`].
    #[must_use]
    pub fn has_synced(&self, id: NodeId) -> bool {
        let unwritten = self.pending_flushes.front().map(|(flush, _)| *flush);
        let peer = self.peers.get(&id).filter(|peer| peer.is_synced);
        peer.is_some_and(|peer| unwritten.is_none_or(|flush| flush > peer.synced_in))
    }

    /// Whether a large full resync, or the first sync with a live peer, has begun but is not all on disk.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.is_resetting()
            || self.peers.iter().any(|(id, peer)| {
                let has_begun = peer.is_synced || !peer.requests.is_empty();
                has_begun && self.is_live(*id) && !self.has_synced(*id)
            })
    }

    /// Makes this peer the next one that periodic anti-entropy syncs with.
    pub fn pull_next_from(&mut self, id: NodeId) {
        self.pull_order.retain(|other| *other != id);
        self.pull_order.push(id);
    }

    /// Returns the dots on this node's disk as [`Claims`]. The result is cached, so all peers that report the
    /// same `hash` share one copy.
    fn claims_now(&mut self, hash: u64) -> Claims {
        // Adding an origin without dots does not change `hash`, so also key the cache by the origin count.
        let key = (hash, self.slots.len());
        if let Some((_, claims)) = self.cached_claims.as_ref().filter(|(of, _)| *of == key) {
            return claims.clone();
        }
        let open = self
            .slots
            .values()
            .map(|&slot| (slot, &self.known[usize::from(slot)]));
        let claims = open.map(|(slot, known)| (slot, self.claim(known).clone()));
        let claims = Claims::of(&claims.collect(), &mut self.baseline);
        self.cached_claims = Some((key, claims.clone()));
        claims
    }

    const fn way(&self, len: usize) -> Way {
        if len <= self.config.packet_size {
            Way::Datagram
        } else {
            Way::Stream
        }
    }

    /// Compares a peer's version vector with the local one, then sends or requests the missing entries.
    fn compare(&mut self, from: NodeId, exchange: u32, answer: bool, vector: &Vector) {
        let has = self.by_slot(vector);
        let empty = Seen::default();
        let mut lacks = false;
        let mut knows_more = false;
        let mut all = has.seen.iter().peekable();
        for (slot, known) in (0..).zip(&self.known) {
            let theirs = all.next_if(|(of, _)| **of == slot);
            let theirs = theirs.map_or(&empty, |(_, theirs)| theirs);
            let covers = known.seen.covers(theirs);
            let is_covered = theirs.covers(&known.seen);
            let here = known.is_closed();
            let there = has.closed.contains(&slot);
            // Even with equal dots, one node may have closed the origin (marked it as finished) while the
            // other has not. Count that as a difference, so that a sync informs the other node.
            lacks |= !is_covered || (covers && here && !there);
            knows_more |= !covers || (is_covered && there && !here);
        }
        let claims = Claims::of(&has.seen, &mut self.baseline);
        self.peer_claims(from, claims);
        if !knows_more {
            self.on_caught_up(from);
        }
        if lacks {
            self.start_transfer(from, exchange, has);
        }
        if answer && knows_more {
            // Pass `answer = false`. If every version vector asked for one in return, the swap would not end.
            self.request_exchange(from, false);
        }
    }

    pub(crate) fn by_slot(&mut self, vector: &Vector) -> PeerVector {
        // Look up each origin's local index. `slots` and `vector.seen` are sorted, so one pass suffices.
        let mut held = self.slots.iter().peekable();
        let mut seen: Vec<(Slot, Seen)> = Vec::with_capacity(vector.seen.len());
        let mut not_found = Vec::new();
        for (origin, theirs) in &vector.seen {
            while held.next_if(|(held, _)| *held < origin).is_some() {}
            match held.peek() {
                Some(&(held, &slot)) if held == origin => seen.push((slot, theirs.clone())),
                _ => not_found.push((origin, theirs)),
            }
        }
        for (origin, theirs) in not_found {
            seen.push((self.slot(*origin), theirs.clone()));
        }
        let mut has = PeerVector {
            seen: seen.into_iter().collect(),
            closed: BTreeSet::new(),
        };
        for (origin, all) in &vector.retired {
            let slot = self.slot(*origin);
            has.seen.insert(slot, all.clone());
            has.closed.insert(slot);
        }
        has
    }

    pub(crate) fn floors_of(&self, counts: impl Fn(&OriginState) -> bool) -> Vec<(Origin, u64)> {
        let some = self.known.iter().filter(|k| k.floor > 0 && counts(k));
        some.map(|known| (known.origin, known.floor)).collect()
    }

    /// Records which dots a peer has on disk, and confirms this node's own writes among those dots.
    pub(crate) fn peer_claims(&mut self, from: NodeId, claims: Claims) {
        if let Some(seen) = self.mine.and_then(|mine| claims.get(mine)) {
            self.confirm_seen(&seen);
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.claims = claims;
        }
    }

    pub(crate) fn confirm_seen(&mut self, seen: &Seen) {
        for (first, last) in seen.ranges() {
            while let Some(&seq) = self.unconfirmed.range(first..=last).next() {
                self.unconfirmed.remove(&seq);
                self.confirm(seq);
            }
        }
    }
}
