//! Pushes new entries to peers: at once when idle, otherwise in rounds.
//!
//! A node forwards only entries that were new to it, and never back to their sender. Without these two rules,
//! deltas cost as much as whole states (Enes and others 2019). Each entry is sent a bounded number of times.
//! While a small cluster has a backlog, only an entry's writer sends the entry, once to each peer. If the
//! backlog grows too large or too old, it is dropped, and anti-entropy delivers the entries over streams.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, NodeId, Origin, Time, Way};

use crate::message::{Message, Sent, size_of};
use crate::table::EntryId;
use crate::{Seen, Slot, Store};

/// If the push queue exceeds this size, it is dropped and anti-entropy delivers the entries.
const BACKLOG_BYTES: usize = 32 << 10;
/// If an entry has waited this long, the push queue is dropped and anti-entropy delivers the entries.
const BACKLOG_AGE: Duration = Duration::from_secs(2);
/// The maximum size of the header of one origin's group of entries.
const GROUP_BYTES: usize = 11;
/// The maximum encoded size of an origin and its [`Store::floor`], for sequence numbers below 2³⁵.
const FLOOR_BYTES: usize = 13;
/// The maximum datagrams per peer and round.
const DATAGRAMS: usize = 4;
/// With at most this many peers, sending an entry once to each costs less than gossiping it.
const FEW_PEERS: usize = 7;

/// The entries that are waiting to be pushed.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushQueue {
    waiting: BTreeMap<(Slot, u64), QueuedEntry>,
    bytes: usize,
    next_round: Time,
    /// The number of upcoming push rounds in which a [`Message::Pull`] is sent to prompt peers to sync.
    pull_rounds: u32,
}

#[derive(Clone, Copy, Debug)]
struct QueuedEntry {
    at: EntryId,
    left: usize,
    since: Time,
    from: Option<NodeId>,
    /// The peers that sent this entry or were sent it, as one bit per peer (see [`Store::bit_of`]).
    holders: u8,
    size: usize,
    is_new: bool,
}

impl PushQueue {
    /// When the next round is due, if there is anything to send.
    pub(crate) fn due(&self) -> Option<Time> {
        (!self.waiting.is_empty() || self.pull_rounds > 0).then_some(self.next_round)
    }

    fn clear(&mut self) {
        self.waiting.clear();
        self.bytes = 0;
    }
}

impl Store {
    /// Queues new, persisted entries for pushing.
    pub(crate) fn enqueue_pushes(
        &mut self,
        fresh: Vec<(Slot, u64, Option<NodeId>)>,
        is_bulk: bool,
    ) {
        if fresh.is_empty() || self.live.is_empty() {
            return;
        }
        if !self.config.push || is_bulk {
            self.push_queue.pull_rounds = self.push_queue.pull_rounds.max(2);
            return;
        }
        let left = self.transmissions();
        for (slot, seq, from) in fresh {
            let Some(at) = self.live_at(slot, seq) else {
                continue;
            };
            let over = self.contexts.get(&at).map_or(0, |c| c.over.len() + 1);
            let size = size_of(seq, self.table.key(at).len(), self.table.value(at), over);
            let queued = QueuedEntry {
                at,
                left,
                since: self.now,
                from,
                holders: from.map_or(0, |peer| self.bit_of(peer)),
                size,
                is_new: true,
            };
            if self
                .push_queue
                .waiting
                .insert((slot, seq), queued)
                .is_none()
            {
                self.push_queue.bytes += size;
            }
            if self.push_queue.bytes > BACKLOG_BYTES {
                self.fall_back();
                return;
            }
        }
    }

    /// Returns a peer's bit in [`QueuedEntry::holders`], based on its position in `self.live`. If the live
    /// peers change, positions shift and a few pushes may be repeated or skipped. Anti-entropy delivers the
    /// skipped entries.
    fn bit_of(&self, peer: NodeId) -> u8 {
        let at = self.live.iter().take(FEW_PEERS).position(|id| *id == peer);
        at.map_or(0, |at| 1 << at)
    }

    /// Whether to push each entry directly to every peer, only once. This applies if there are few peers and
    /// the queue exceeds one packet. Anti-entropy then repairs lost packets.
    const fn sends_once(&self) -> bool {
        self.live.len() <= FEW_PEERS && self.push_queue.bytes > self.config.packet_size
    }

    fn live_at(&self, slot: Slot, seq: u64) -> Option<EntryId> {
        let mut live = self.table.of_origin(slot);
        live.find(|&at| self.table.dot(at).1 <= seq)
            .filter(|&at| self.table.is(at, slot, seq))
    }

    /// Drops the push queue, and prompts peers to fetch the entries by anti-entropy instead.
    fn fall_back(&mut self) {
        self.counters.backlogs += 1;
        self.push_queue.clear();
        self.push_queue.pull_rounds = self.push_queue.pull_rounds.max(3);
    }

    /// The maximum number of times that this node pushes each entry.
    fn transmissions(&self) -> usize {
        if self.config.transmissions > 0 {
            return self.config.transmissions;
        }
        let nodes = self.live.len() + 1;
        let digits = (1..).find(|&d| 10_usize.pow(d) > nodes).unwrap_or(9);
        7 + digits as usize
    }

    /// Runs a push round if one is due.
    pub(crate) fn push_round(&mut self) {
        if self.now < self.push_queue.next_round || self.push_queue.due().is_none() {
            return;
        }
        self.push_queue.next_round = self.now + self.config.round;
        let peers = self.random_peers(self.config.fan_out);
        if self.push_queue.pull_rounds > 0 {
            self.push_queue.pull_rounds -= 1;
            let hash = self.hash();
            for &peer in &peers {
                self.send(peer, Way::Datagram, &Message::Pull(hash));
            }
        }
        if self.push_queue.waiting.is_empty() {
            // Falling back without entries would renew `pull_rounds` for ever.
            return;
        }
        let gc_state = self.gc_state();
        let closings = gc_state.closings;
        let floors = &gc_state.floors;
        if floors.len() * FLOOR_BYTES > self.config.packet_size / 2 {
            // Every push must carry `floors` (the progress of garbage collection). That list would fill over
            // half of the datagram, so leave the entries to anti-entropy.
            self.fall_back();
        }
        if self.sends_once() {
            // The cluster is small and has a backlog, so each writer sends its entries directly to all peers.
            // Entries from other nodes then need no forwarding, so drop them from the queue.
            let waiting = &mut self.push_queue.waiting;
            waiting.retain(|_, queued| queued.from.is_none());
            for peer in self.random_peers(FEW_PEERS) {
                self.push_to(peer, true, closings, floors);
            }
            let all = (1 << self.live.len()) - 1;
            self.push_queue
                .waiting
                .retain(|_, queued| queued.holders & all != all);
        } else {
            for (n, &peer) in peers.iter().enumerate() {
                // Ask only the first peer for an ack: one other disk is enough to confirm a write.
                self.push_to(peer, n == 0, closings, floors);
            }
        }
        self.prune_queue();
    }

    /// Up to `count` live peers, in random order.
    fn random_peers(&mut self, count: usize) -> Vec<NodeId> {
        let mut all = self.live.clone();
        let count = count.min(all.len());
        for i in 0..count {
            let more = self.rng.below((all.len() - i) as u64);
            all.swap(i, i + usize::try_from(more).expect("below a length"));
        }
        all.truncate(count);
        all
    }

    fn push_to(
        &mut self,
        peer: NodeId,
        may_request_ack: bool,
        closings: u64,
        floors: &[(Origin, u64)],
    ) {
        let head = 26 + floors.len() * FLOOR_BYTES;
        let capacity = self.config.packet_size.saturating_sub(head);
        let mut packets: Vec<(Vec<(Slot, u64)>, bool)> = Vec::new();
        let mut origins = BTreeSet::new();
        let bit = self.bit_of(peer);
        let sends_once = self.sends_once();
        // Pretend that the current packet is full, so that the first entry starts a new packet.
        let mut used = capacity;
        // The least transmitted entries go first.
        let mut order: Vec<((Slot, u64), QueuedEntry)> = self
            .push_queue
            .waiting
            .iter()
            .map(|(k, p)| (*k, *p))
            .collect();
        order.sort_by_key(|(dot, queued)| (usize::MAX - queued.left, *dot));
        for (dot, queued) in order {
            let (slot, seq) = dot;
            let has_it = queued.from == Some(peer) || (sends_once && queued.holders & bit != 0);
            if has_it || queued.left == 0 || !self.table.is(queued.at, slot, seq) {
                continue;
            }
            if queued.size + GROUP_BYTES > capacity {
                continue;
            }
            let head = |origins: &BTreeSet<Slot>| match origins.contains(&slot) {
                true => 0,
                false => GROUP_BYTES,
            };
            if used + queued.size + head(&origins) > capacity {
                if packets.len() == DATAGRAMS {
                    break;
                }
                packets.push((Vec::new(), false));
                origins.clear();
                used = 0;
            }
            used += queued.size + head(&origins);
            origins.insert(slot);
            let (packet, wants_ack) = packets.last_mut().expect("one was just made");
            packet.push(dot);
            *wants_ack |= queued.is_new && Some(slot) == self.mine && may_request_ack;
        }
        for (dots, ack) in packets {
            for dot in &dots {
                if let Some(queued) = self.push_queue.waiting.get_mut(dot) {
                    queued.left = queued.left.saturating_sub(1);
                    queued.holders |= bit;
                    queued.is_new &= !ack;
                }
            }
            let mut entries = self.grouped(dots);
            if let Some(mine) = self.mine.filter(|_| ack) {
                // The receiver acknowledges only the first origin in the message, so put this node's first.
                let mine = self.known[usize::from(mine)].origin;
                entries.sort_by_key(|(origin, _)| *origin != mine);
            }
            let floors = floors.to_vec();
            let news = Message::News {
                ack,
                closings,
                floors,
                entries,
            };
            self.send(peer, Way::Datagram, &news);
        }
    }

    fn grouped(&self, mut dots: Vec<(Slot, u64)>) -> Vec<(Origin, Vec<Sent>)> {
        dots.sort_unstable();
        let mut groups: Vec<(Origin, Vec<Sent>)> = Vec::new();
        for (slot, seq) in dots {
            let origin = self.known[usize::from(slot)].origin;
            let at = self.push_queue.waiting[&(slot, seq)].at;
            match groups.last_mut() {
                Some((last, group)) if *last == origin => group.push(self.entry(at)),
                _ => groups.push((origin, vec![self.entry(at)])),
            }
        }
        groups
    }

    /// Dequeues the entries that were sent often enough or were superseded. If a remaining entry is too large
    /// or has waited too long, drops the whole queue and leaves its entries to anti-entropy.
    fn prune_queue(&mut self) {
        let table = &self.table;
        let now = self.now;
        let mut is_late = false;
        let mut bytes = 0;
        let capacity = self.config.packet_size / 2 - 40;
        self.push_queue.waiting.retain(|&(slot, seq), queued| {
            let stays = queued.left > 0 && table.is(queued.at, slot, seq);
            let fits = queued.size <= capacity;
            is_late |= stays && (!fits || now.since(queued.since) > BACKLOG_AGE);
            bytes += if stays { queued.size } else { 0 };
            stays
        });
        self.push_queue.bytes = bytes;
        if is_late {
            self.fall_back();
        }
    }

    /// Merges pushed entries, unless their causal contexts may omit writes that the entries replaced. That
    /// can happen if this node missed writes that the sender has garbage-collected, or if the two nodes
    /// disagree on which origins are closed (finished). In those cases, requests a sync instead.
    pub(crate) fn on_push(
        &mut self,
        from: NodeId,
        ack: bool,
        closings: u64,
        floors: Vec<(Origin, u64)>,
        entries: &[(Origin, Vec<Sent>)],
    ) {
        let is_other = closings != self.gc_state().closings;
        let is_behind = |(origin, floor): &(Origin, u64)| {
            let slot = self.slots.get(origin);
            slot.map_or(0, |&slot| self.known[usize::from(slot)].reach()) < *floor
        };
        if is_other || floors.iter().any(is_behind) {
            self.counters.late += 1;
            self.request_exchange(from, true);
            return;
        }
        for (origin, floor) in floors {
            self.raise_floor(origin, floor);
        }
        for (n, (origin, group)) in entries.iter().enumerate() {
            let mut is_new = false;
            for sent in group {
                is_new |= self.merge(*origin, sent, from);
            }
            if ack && n == 0 {
                let slot = self.slot(*origin);
                if is_new {
                    // An ack promises that the entries are on disk, so send it after this batch is written.
                    self.batch.acks.insert((from, slot));
                } else {
                    self.acknowledge(from, slot);
                }
            }
        }
    }

    /// Sends a peer the dots of an origin that are on disk here.
    pub(crate) fn acknowledge(&mut self, to: NodeId, slot: Slot) {
        let known = &self.known[usize::from(slot)];
        let message = Message::Ack(known.origin, self.claim(known).clone());
        self.send(to, Way::Datagram, &message);
    }

    /// Handles a peer's ack of the dots that it has on disk.
    pub(crate) fn on_ack(&mut self, from: NodeId, origin: Origin, seen: Seen) {
        let slot = self.slot(origin);
        if Some(slot) == self.mine {
            self.confirm_seen(&seen);
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.claims.insert(slot, seen);
        }
    }
}
