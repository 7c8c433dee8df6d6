//! Anti-entropy: compares state with a peer and sends everything that it lacks.
//!
//! A node sends a *pull*: a hash of the dots on its disk. If the peer's hash differs, the two swap version
//! vectors. An *exchange*, or sync, then sends every entry that the receiver lacks, in numbered *parts*,
//! including entries that arrive meanwhile. The last part has a *marker* with the sender's version vector.
//! The receiver adopts that vector only if every part has arrived. Advancing the vector with each part, as
//! Scuttlebutt does (van Renesse 2008), would lose writes here: see docs/internals/store.md.
//!
//! `exchange/sender.rs` and `exchange/receiver.rs` transfer the parts, as in specs/Transfer.tla.

mod pace;
mod receiver;
mod sender;

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, NodeId, Origin, Way};

use crate::claims::Claims;
use crate::message::{DecodeError, Message, Sent, Vector};
use crate::push::Push;
use crate::{FlushId, Output, Seen, Slot, Store};

pub(crate) use receiver::{Direction, Parts};
use receiver::{Part, Requests};
use sender::Transfer;

/// The receiver of a sync sends one confirmation per this many messages. Both ends must use the same value.
const CONFIRM_EVERY: u32 = 4;
/// The lowest part number that marks a probe. A part is one message of a sync, and a probe is an empty part.
/// A stalled receiver echoes each probe, so that the sender can tell lost parts from slow ones.
const FIRST_PROBE: u32 = 1 << 31;
/// A part (message) with this number tells the receiver that the sender cannot continue the sync.
const ABORT: u32 = u32::MAX;
/// The maximum size of one sync message, in bytes. Tests use a smaller limit, so that they reach it quickly.
pub(crate) const PART_MAX: usize = if cfg!(test) {
    140_000
} else {
    (1 << 20) - 1_024
};
/// The state of an exchange is dropped after this long without a message.
const EXPIRY: Duration = Duration::from_mins(1);

/// How many peers a node that had no live peer syncs with at once, when some become live.
const PULLS_WHEN_ALONE: usize = 3;

/// The entries in one message of an exchange, grouped by origin.
pub(crate) type Entries = Vec<(Origin, Vec<Sent>)>;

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

/// The encoded final part of an outgoing sync, which is sent once transaction `flush` is on disk.
#[derive(Clone, Debug)]
pub(crate) struct DeferredMarker {
    pub(crate) flush: FlushId,
    pub(crate) to: NodeId,
    pub(crate) way: Way,
    pub(crate) bytes: Vec<u8>,
}

/// The fields of a received [`Message::Vector`].
struct ExchangeRequest {
    exchange: u32,
    /// Whether the peer asks this node to request an exchange in return, if it lacks anything.
    wants_answer: bool,
    vector: Vector,
}

/// A peer's version vector, with each origin replaced by its local index.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerVector {
    pub(crate) seen: BTreeMap<Slot, Seen>,
    closed: BTreeSet<Slot>,
}

impl PeerVector {
    /// The sequence number up to which the peer has missed no write of an origin. Gaps in the dots
    /// of a closed origin do not count as missed writes.
    fn complete_up_to(&self, slot: Slot) -> u64 {
        match self.seen.get(&slot) {
            None => 0,
            Some(dots) if self.closed.contains(&slot) => dots.last(),
            Some(dots) => dots.prefix(),
        }
    }
}

/// How a peer's version vector differs from the local one. Both fields may be true.
#[derive(Clone, Copy, Debug, Default)]
struct Difference {
    /// The peer lacks something that this node has.
    is_peer_behind: bool,
    /// The peer has something that this node lacks.
    is_peer_ahead: bool,
}

impl Store {
    /// Updates the `live` peers, and the peers that garbage collection waits for (`frontier`).
    pub(crate) fn set_peers(&mut self, live: Vec<NodeId>, frontier: Vec<NodeId>) {
        let was_alone = self.live.is_empty();
        let me = self.config.me;
        let newly_live: Vec<NodeId> = live
            .iter()
            .filter(|&&id| id != me && !self.is_live(id))
            .copied()
            .collect();

        self.live = live.into_iter().filter(|id| *id != me).collect();
        self.live_set = self.live.iter().copied().collect();
        self.gc_peers = frontier.into_iter().filter(|id| *id != me).collect();
        // Restart the search of `has_peer_without_claims`.
        self.maybe_without_claims = self.gc_peers.first().copied();

        self.forget_absent_peers();

        // Sync with one newly live peer now, instead of waiting for periodic anti-entropy. If no
        // peer was live before, sync with several.
        let hash = self.hash_of_claims();
        let pulls = if was_alone { PULLS_WHEN_ALONE } else { 1 };
        for id in newly_live.into_iter().take(pulls) {
            self.send(id, Way::Datagram, &Message::Pull(hash));
        }

        self.confirm_writes_if_alone();
    }

    /// Forgets the peers that are neither live nor awaited by garbage collection. A peer that is
    /// only awaited stops counting as synced, because its new writes may not arrive here.
    fn forget_absent_peers(&mut self) {
        self.peers
            .retain(|id, _| self.live_set.contains(id) || self.gc_peers.contains(id));

        for (id, peer) in &mut self.peers {
            if !self.live_set.contains(id) {
                peer.is_synced = false;
            }
        }
    }

    /// Confirms the pending local writes if no peer is live, because the local disk is then enough.
    fn confirm_writes_if_alone(&mut self) {
        if self.live.is_empty() {
            for seq in std::mem::take(&mut self.unconfirmed) {
                self.confirm(seq);
            }
        }
    }

    /// Starts anti-entropy with the next peer. Peers take turns in a shuffled order, so the time between two
    /// syncs with the same peer is bounded.
    pub(crate) fn pull_one(&mut self) {
        let peer = self.next_peer_to_pull();
        let hash = self.hash_of_claims();
        self.send(peer, Way::Datagram, &Message::Pull(hash));
    }

    /// Takes the next live peer from the current round of anti-entropy, or starts a new round.
    fn next_peer_to_pull(&mut self) -> NodeId {
        while let Some(peer) = self.pull_order.pop() {
            if self.is_live(peer) {
                return peer;
            }
        }

        // The round is over. Order the next one with a Fisher-Yates shuffle.
        self.pull_order.clone_from(&self.live);
        for index in (1..self.pull_order.len()).rev() {
            let other = usize::try_from(self.rng.below(index as u64 + 1)).expect("an index");
            self.pull_order.swap(index, other);
        }
        self.pull_order.pop().expect("there is a live peer")
    }

    /// Reports stalled exchanges to their senders, and frees abandoned ones.
    pub(crate) fn check_exchanges(&mut self) {
        for (id, peer) in &mut self.peers {
            // Drop an outgoing exchange whose receiver has stopped responding.
            peer.transfer
                .take_if(|transfer| transfer.is_expired(self.now));
            if let Some(stall_report) = peer.requests.check_progress(self.now)
                && self.live_set.contains(id)
            {
                let send = Output::Send(*id, Way::Stream, stall_report.encode());
                self.outputs.push_back(send);
            }
        }
    }

    pub(crate) fn send(&mut self, to: NodeId, way: Way, message: &Message) {
        self.outputs
            .push_back(Output::Send(to, way, message.encode()));
    }

    /// Decodes and handles a message from a peer. A message that is unreadable, or that would
    /// exceed the limit on origins, is counted and dropped.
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

        // The handlers need state for the sender. Keep it afterwards only if the sender is a peer.
        self.peers.entry(from).or_default();
        self.dispatch(from, message);
        let is_peer = self.is_live(from) || self.gc_peers.contains(&from);
        if !is_peer {
            self.peers.remove(&from);
        }
    }

    /// Passes a message to the handler of its kind.
    fn dispatch(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Pull(hash) => self.on_pull(from, hash),
            Message::Same(hash) => self.on_same(from, hash),
            Message::Vector {
                exchange,
                answer,
                vector,
            } => {
                let request = ExchangeRequest {
                    exchange,
                    wants_answer: answer,
                    vector,
                };
                self.on_vector(from, &request);
            }
            Message::Part {
                exchange,
                number,
                whole,
                entries,
                marker,
            } => {
                let part = Part {
                    exchange,
                    number,
                    is_reset: whole,
                    entries,
                    marker: marker.map(|boxed| *boxed),
                };
                self.receive_part(from, part);
            }
            Message::More(exchange, next) => self.receive_confirmation(from, exchange, next),
            Message::News {
                ack,
                closings,
                floors,
                entries,
            } => {
                let push = Push {
                    wants_ack: ack,
                    closings,
                    floors,
                    entries,
                };
                self.on_push(from, push);
            }
            Message::Ack(origin, seen) => self.on_ack(from, origin, seen),
        }
    }

    /// Compares a peer's hash with the local one. A hash does not show who lacks what, so a
    /// mismatch starts a sync in both directions.
    fn on_pull(&mut self, from: NodeId, hash: u64) {
        if hash == self.hash_of_claims() {
            self.on_same(from, hash);
            self.send(from, Way::Datagram, &Message::Same(hash));
        } else {
            self.request_exchange(from, Direction::Both);
        }
    }

    /// Handles a peer whose `hash` matched this node's, which means that both have the same dots on disk.
    fn on_same(&mut self, from: NodeId, hash: u64) {
        // The match is out of date if more writes have reached this node's disk since it sent the hash.
        if hash != self.hash_of_claims() {
            return;
        }
        let claims = self.own_claims(hash);
        self.set_peer_claims(from, claims);
        self.on_caught_up(from);
    }

    /// Records that a peer has nothing that this node lacks, so no response to a request is due.
    fn on_caught_up(&mut self, from: NodeId) {
        self.peers
            .entry(from)
            .or_default()
            .requests
            .expect_nothing();
        self.mark_synced(from);
    }

    /// Records that this node has caught up with a peer, and which disk transaction holds the last
    /// of the received entries. [`Self::has_synced`] waits for that transaction.
    ///
    /// Does nothing if the peer is already marked, because `has_synced` must not become false again
    /// while the entries of a later sync are being written.
    pub(crate) fn mark_synced(&mut self, from: NodeId) {
        // Changes that have not been submitted yet will be in the next transaction.
        let flush = if self.batch.has_changes() {
            self.next_flush()
        } else {
            FlushId(self.last_flush)
        };

        if let Some(peer) = self.peers.get_mut(&from)
            && !peer.is_synced
        {
            peer.is_synced = true;
            peer.synced_in = flush;
        }
    }

    /// Whether this node has caught up with the live peer `id`, and the received entries are on disk and have
    /// been reported as [`Output::Changed`].
    #[must_use]
    pub fn has_synced(&self, id: NodeId) -> bool {
        let Some(peer) = self.peers.get(&id).filter(|peer| peer.is_synced) else {
            return false;
        };
        match self.pending_flushes.front() {
            Some(&(oldest_pending, _)) => peer.synced_in < oldest_pending,
            None => true,
        }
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

    const fn way_for_size(&self, len: usize) -> Way {
        if len <= self.config.packet_size {
            Way::Datagram
        } else {
            Way::Stream
        }
    }

    /// Handles a peer's request for an exchange. Compares its version vector with the local one,
    /// sends the entries that the peer lacks, and may request those that this node lacks.
    fn on_vector(&mut self, from: NodeId, request: &ExchangeRequest) {
        let peer_vector = self.peer_vector_of(&request.vector);
        let difference = self.difference_from(&peer_vector);

        // The vector of a request lists the dots on the peer's disk.
        let claims = Claims::of(&peer_vector.seen, &mut self.baseline);
        self.set_peer_claims(from, claims);

        if !difference.is_peer_ahead {
            self.on_caught_up(from);
        }
        if difference.is_peer_behind {
            self.start_transfer(from, request.exchange, peer_vector);
        }
        if request.wants_answer && difference.is_peer_ahead {
            // Do not ask for an answer in turn, or the nodes would never stop swapping vectors.
            self.request_exchange(from, Direction::ReceiveOnly);
        }
    }

    /// Compares a peer's version vector with the local one, origin by origin.
    fn difference_from(&self, peer: &PeerVector) -> Difference {
        let mut difference = Difference::default();
        let no_dots = Seen::default();

        // Both lists are sorted by slot, so one pass pairs them up.
        let mut peer_origins = peer.seen.iter().peekable();
        for (slot, state) in (0..).zip(&self.origins) {
            let listed = peer_origins.next_if(|&(&peer_slot, _)| peer_slot == slot);
            let peer_dots = listed.map_or(&no_dots, |(_, dots)| dots);
            let peer_lacks_dots = !peer_dots.covers(&state.seen);
            let peer_has_more_dots = !state.seen.covers(peer_dots);

            if peer_lacks_dots || peer_has_more_dots {
                difference.is_peer_behind |= peer_lacks_dots;
                difference.is_peer_ahead |= peer_has_more_dots;
            } else {
                // The dots are equal. If only one node has closed the origin, the other is behind,
                // so that a sync informs it.
                let is_closed_here = state.is_closed();
                let is_closed_there = peer.closed.contains(&slot);
                difference.is_peer_behind |= is_closed_here && !is_closed_there;
                difference.is_peer_ahead |= is_closed_there && !is_closed_here;
            }
        }
        difference
    }

    /// Converts a peer's version vector from origins to slots, and allocates slots for the origins
    /// that are new.
    pub(crate) fn peer_vector_of(&mut self, vector: &Vector) -> PeerVector {
        let mut peer_vector = PeerVector {
            seen: self.dots_by_slot(&vector.seen),
            closed: BTreeSet::new(),
        };
        for (origin, final_dots) in &vector.retired {
            let slot = self.slot(*origin);
            peer_vector.seen.insert(slot, final_dots.clone());
            peer_vector.closed.insert(slot);
        }
        peer_vector
    }

    /// Replaces the origins in a list by their slots, and allocates slots for those that are new.
    fn dots_by_slot(&mut self, list: &[(Origin, Seen)]) -> BTreeMap<Slot, Seen> {
        let mut by_slot: Vec<(Slot, Seen)> = Vec::with_capacity(list.len());
        let mut not_found = Vec::new();

        // Both `list` and `self.slots` are sorted by origin, so one pass pairs them up.
        let mut local_slots = self.slots.iter().peekable();
        for (origin, dots) in list {
            // Skip the local origins that the list does not have.
            while local_slots.next_if(|&(local, _)| local < origin).is_some() {}
            match local_slots.peek() {
                Some(&(local, &slot)) if local == origin => by_slot.push((slot, dots.clone())),
                _ => not_found.push((origin, dots)),
            }
        }

        for (origin, dots) in not_found {
            by_slot.push((self.slot(*origin), dots.clone()));
        }
        by_slot.into_iter().collect()
    }

    /// Records which dots a peer has on disk, and confirms this node's own writes among those dots.
    pub(crate) fn set_peer_claims(&mut self, from: NodeId, claims: Claims) {
        if let Some(seen) = self.own_slot.and_then(|own_slot| claims.get(own_slot)) {
            self.confirm_seen(&seen);
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.claims = claims;
        }
    }

    /// Confirms the unconfirmed local writes among `seen`, which a peer has on disk.
    pub(crate) fn confirm_seen(&mut self, seen: &Seen) {
        for (first, last) in seen.ranges() {
            while let Some(&seq) = self.unconfirmed.range(first..=last).next() {
                self.unconfirmed.remove(&seq);
                self.confirm(seq);
            }
        }
    }
}
