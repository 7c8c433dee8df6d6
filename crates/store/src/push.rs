//! Pushes new entries to peers: at once when idle, otherwise in rounds.
//!
//! A node forwards only entries that were new to it, and never back to their sender. Without these two rules,
//! deltas cost as much as whole states (Enes and others 2019). Each entry is sent a bounded number of times.
//! While a small cluster has a backlog, only an entry's writer sends the entry, once to each peer. If the
//! backlog grows too large or too old, it is dropped, and anti-entropy delivers the entries over streams.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, NodeId, Origin, Time, Way};

use crate::batch::NewEntry;
use crate::exchange::{Direction, GcState};
use crate::message::{Message, Sent};
use crate::table::EntryId;
use crate::{Seen, Slot, Store};

/// If the push queue exceeds this size, it is dropped and anti-entropy delivers the entries.
const BACKLOG_BYTES: usize = 32 << 10;
/// If an entry has waited this long, the push queue is dropped and anti-entropy delivers the entries.
const BACKLOG_AGE: Duration = Duration::from_secs(2);
/// The bytes that are allowed for the header of a push, without its floors.
const HEAD_BYTES: usize = 26;
/// The maximum size of the header of one origin's group of entries.
const GROUP_BYTES: usize = 11;
/// The maximum encoded size of an origin and its [`Store::floor`], for sequence numbers below 2³⁵.
const FLOOR_BYTES: usize = 13;
/// The maximum datagrams per peer and round.
const DATAGRAMS_MAX: usize = 4;
/// With at most this many peers, sending an entry once to each costs less than gossiping it.
const FEW_PEERS: usize = 7;

/// The entries that are waiting to be pushed.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushQueue {
    entries: BTreeMap<(Slot, u64), QueuedEntry>,
    bytes: usize,
    next_round: Time,
    /// The number of upcoming push rounds in which a [`Message::Pull`] is sent to prompt peers to sync.
    pull_rounds: u32,
}

#[derive(Clone, Copy, Debug)]
struct QueuedEntry {
    entry_id: EntryId,
    /// How many more times the entry may be sent.
    transmissions_left: usize,
    /// When the entry was queued.
    queued_at: Time,
    /// The peer that sent the entry, or `None` for a local write.
    from: Option<NodeId>,
    /// The peers that sent this entry or were sent it, as one bit per peer (see [`Store::holder_bit`]).
    holders: u8,
    size: usize,
    /// Whether the entry has yet to be sent in a packet that asks for an ack.
    needs_ack: bool,
}

/// Whether a peer is asked to acknowledge this node's new writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Acks {
    Request,
    Skip,
}

/// The entries that were chosen for one datagram.
#[derive(Debug, Default)]
struct Packet {
    dots: Vec<(Slot, u64)>,
    origins: BTreeSet<Slot>,
    bytes: usize,
    wants_ack: bool,
}

impl Packet {
    /// The packet's size after adding an entry of `size` bytes. An origin's first entry also needs
    /// a group header.
    fn bytes_with(&self, slot: Slot, size: usize) -> usize {
        let header = if self.origins.contains(&slot) {
            0
        } else {
            GROUP_BYTES
        };
        self.bytes + header + size
    }

    fn add(&mut self, slot: Slot, seq: u64, size: usize) {
        self.bytes = self.bytes_with(slot, size);
        self.origins.insert(slot);
        self.dots.push((slot, seq));
    }
}

impl PushQueue {
    /// When the next round is due, if there is anything to send.
    pub(crate) fn deadline(&self) -> Option<Time> {
        (!self.entries.is_empty() || self.pull_rounds > 0).then_some(self.next_round)
    }

    /// The waiting entries with their dots. The least transmitted entries come first.
    fn by_priority(&self) -> Vec<((Slot, u64), QueuedEntry)> {
        let mut entries: Vec<_> = self
            .entries
            .iter()
            .map(|(dot, queued)| (*dot, *queued))
            .collect();
        entries.sort_by_key(|(dot, queued)| (Reverse(queued.transmissions_left), *dot));
        entries
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }
}

impl Store {
    /// Queues new, persisted entries for pushing.
    pub(crate) fn enqueue_pushes(&mut self, new_entries: &[NewEntry]) {
        if new_entries.is_empty() || self.live.is_empty() {
            return;
        }
        if !self.config.push {
            self.announce_without_pushing(new_entries);
            return;
        }

        let transmissions_left = self.transmissions();
        for &NewEntry { slot, seq, from } in new_entries {
            let Some(entry_id) = self.find_by_dot(slot, seq) else {
                // The entry was removed while its transaction waited for the disk.
                continue;
            };

            let size = self.encoded_size(entry_id);
            let queued = QueuedEntry {
                entry_id,
                transmissions_left,
                queued_at: self.now,
                from,
                holders: from.map_or(0, |peer| self.holder_bit(peer)),
                size,
                needs_ack: true,
            };
            let replaced = self.push_queue.entries.insert((slot, seq), queued);
            if replaced.is_none() {
                self.push_queue.bytes += size;
            }

            if self.push_queue.bytes > BACKLOG_BYTES {
                self.leave_to_anti_entropy();
                return;
            }
        }
    }

    /// Prompts peers to fetch new, persisted entries by anti-entropy, in the next two push rounds.
    pub(crate) fn announce_without_pushing(&mut self, new_entries: &[NewEntry]) {
        if !new_entries.is_empty() && !self.live.is_empty() {
            self.push_queue.pull_rounds = self.push_queue.pull_rounds.max(2);
        }
    }

    /// Returns a peer's bit in [`QueuedEntry::holders`], based on its position in `self.live`. If the live
    /// peers change, positions shift and a few pushes may be repeated or skipped. Anti-entropy delivers the
    /// skipped entries.
    fn holder_bit(&self, peer: NodeId) -> u8 {
        let entry_id = self.live.iter().take(FEW_PEERS).position(|id| *id == peer);
        entry_id.map_or(0, |entry_id| 1 << entry_id)
    }

    /// Whether to push each entry directly to every peer, only once. This applies if there are few peers and
    /// the queue exceeds one packet. Anti-entropy then repairs lost packets.
    const fn should_push_directly(&self) -> bool {
        self.live.len() <= FEW_PEERS && self.push_queue.bytes > self.config.packet_size
    }

    /// Finds the entry with this dot. The search starts at the origin's newest entry.
    fn find_by_dot(&self, slot: Slot, seq: u64) -> Option<EntryId> {
        let entry_id = self
            .table
            .of_origin(slot)
            .find(|&entry_id| self.table.seq(entry_id) <= seq)?;
        self.table.holds(entry_id, slot, seq).then_some(entry_id)
    }

    /// Drops the push queue, and prompts peers to fetch the entries by anti-entropy instead.
    fn leave_to_anti_entropy(&mut self) {
        self.counters.backlogs += 1;
        self.push_queue.clear();
        self.push_queue.pull_rounds = self.push_queue.pull_rounds.max(3);
    }

    /// The maximum number of times that this node pushes each entry.
    fn transmissions(&self) -> usize {
        if self.config.transmissions > 0 {
            return self.config.transmissions;
        }

        // The default grows with the logarithm of the cluster's size.
        let nodes = self.live.len() + 1;
        let digits = (1..)
            .find(|&exponent| 10_usize.pow(exponent) > nodes)
            .unwrap_or(9);
        7 + digits as usize
    }

    /// Runs a push round if one is due.
    pub(crate) fn push_round(&mut self) {
        let is_due = self
            .push_queue
            .deadline()
            .is_some_and(|due| self.now >= due);
        if !is_due {
            return;
        }
        self.push_queue.next_round = self.now + self.config.round;
        let peers = self.random_peers(self.config.fan_out);

        if self.push_queue.pull_rounds > 0 {
            self.push_queue.pull_rounds -= 1;
            let hash = self.hash_of_claims();
            for &peer in &peers {
                self.send(peer, Way::Datagram, &Message::Pull(hash));
            }
        }
        if self.push_queue.entries.is_empty() {
            // Falling back without entries would renew `pull_rounds` for ever.
            return;
        }

        let gc_state = self.gc_state();
        if gc_state.floors.len() * FLOOR_BYTES > self.config.packet_size / 2 {
            // Every push must carry `floors` (the progress of garbage collection). That list would
            // fill over half of the datagram, so leave the entries to anti-entropy.
            self.leave_to_anti_entropy();
        }

        if self.should_push_directly() {
            self.push_own_writes_to_all(&gc_state);
        } else {
            for (index, &peer) in peers.iter().enumerate() {
                // Ask only the first peer for an ack: one other disk is enough to confirm a write.
                let acks = if index == 0 {
                    Acks::Request
                } else {
                    Acks::Skip
                };
                self.push_to(peer, acks, &gc_state);
            }
        }
        self.prune_queue();
    }

    /// Runs a push round in a small cluster that has a backlog.
    fn push_own_writes_to_all(&mut self, gc_state: &GcState) {
        // Each writer sends its entries directly to all peers. Entries from other nodes then need no
        // forwarding, so drop them from the queue.
        self.push_queue
            .entries
            .retain(|_, queued| queued.from.is_none());

        for peer in self.random_peers(FEW_PEERS) {
            self.push_to(peer, Acks::Request, gc_state);
        }

        let all_peers = (1 << self.live.len()) - 1;
        self.push_queue.entries.retain(|_, queued| {
            let has_reached_all = queued.holders & all_peers == all_peers;
            !has_reached_all
        });
    }

    /// Up to `count` live peers, in random order.
    fn random_peers(&mut self, count: usize) -> Vec<NodeId> {
        let mut peers = self.live.clone();
        let count = count.min(peers.len());

        // This is a Fisher-Yates shuffle that stops after `count` positions.
        for index in 0..count {
            let offset = self.rng.below((peers.len() - index) as u64);
            peers.swap(
                index,
                index + usize::try_from(offset).expect("below a length"),
            );
        }
        peers.truncate(count);
        peers
    }

    /// Sends queued entries to one peer, in up to [`DATAGRAMS_MAX`] packets.
    fn push_to(&mut self, peer: NodeId, acks: Acks, gc_state: &GcState) {
        let header = HEAD_BYTES + gc_state.floors.len() * FLOOR_BYTES;
        let capacity = self.config.packet_size.saturating_sub(header);
        for packet in self.fill_packets(peer, acks, capacity) {
            self.count_transmission(peer, &packet);
            self.send_packet(peer, packet, gc_state);
        }
    }

    /// Chooses the entries to push to a peer, and packs them into packets of `capacity` bytes.
    fn fill_packets(&self, peer: NodeId, acks: Acks, capacity: usize) -> Vec<Packet> {
        let peer_bit = self.holder_bit(peer);
        let should_push_directly = self.should_push_directly();

        let mut packets: Vec<Packet> = Vec::new();
        for ((slot, seq), queued) in self.push_queue.by_priority() {
            let is_holder = queued.holders & peer_bit != 0;
            let peer_has_it = queued.from == Some(peer) || (should_push_directly && is_holder);
            if peer_has_it
                || queued.transmissions_left == 0
                || !self.table.holds(queued.entry_id, slot, seq)
            {
                continue;
            }
            if queued.size + GROUP_BYTES > capacity {
                // The entry would not even fit into an empty packet.
                continue;
            }

            let has_room = packets
                .last()
                .is_some_and(|packet| packet.bytes_with(slot, queued.size) <= capacity);
            if !has_room {
                if packets.len() == DATAGRAMS_MAX {
                    break;
                }
                packets.push(Packet::default());
            }

            let packet = packets.last_mut().expect("one was just made");
            packet.add(slot, seq, queued.size);
            let is_new_own_write = queued.needs_ack && Some(slot) == self.own_slot;
            packet.wants_ack |= is_new_own_write && acks == Acks::Request;
        }
        packets
    }

    /// Records in the queue that a packet's entries are being sent to `peer`.
    fn count_transmission(&mut self, peer: NodeId, packet: &Packet) {
        let peer_bit = self.holder_bit(peer);
        for dot in &packet.dots {
            if let Some(queued) = self.push_queue.entries.get_mut(dot) {
                queued.transmissions_left = queued.transmissions_left.saturating_sub(1);
                queued.holders |= peer_bit;
                if packet.wants_ack {
                    queued.needs_ack = false;
                }
            }
        }
    }

    fn send_packet(&mut self, peer: NodeId, packet: Packet, gc_state: &GcState) {
        let mut entries = self.grouped(packet.dots);
        if packet.wants_ack
            && let Some(own_slot) = self.origin()
        {
            // The receiver acknowledges only the first origin in the message, so put this node's first.
            entries.sort_by_key(|(origin, _)| *origin != own_slot);
        }

        let news = Message::News {
            ack: packet.wants_ack,
            closings: gc_state.closings,
            floors: gc_state.floors.clone(),
            entries,
        };
        self.send(peer, Way::Datagram, &news);
    }

    /// The queued entries with these dots in their wire form, grouped by origin.
    fn grouped(&self, mut dots: Vec<(Slot, u64)>) -> Vec<(Origin, Vec<Sent>)> {
        dots.sort_unstable();
        let mut groups: Vec<(Origin, Vec<Sent>)> = Vec::new();
        for (slot, seq) in dots {
            let origin = self.origins[usize::from(slot)].origin;
            let entry_id = self.push_queue.entries[&(slot, seq)].entry_id;
            match groups.last_mut() {
                Some((last, group)) if *last == origin => group.push(self.wire_entry(entry_id)),
                _ => groups.push((origin, vec![self.wire_entry(entry_id)])),
            }
        }
        groups
    }

    /// Dequeues the entries that were sent often enough or were superseded. If a remaining entry is too large
    /// or has waited too long, drops the whole queue and leaves its entries to anti-entropy.
    fn prune_queue(&mut self) {
        self.push_queue.entries.retain(|&(slot, seq), queued| {
            queued.transmissions_left > 0 && self.table.holds(queued.entry_id, slot, seq)
        });

        // Floors may take half of a packet, and headers take a little more.
        let size_max = self.config.packet_size / 2 - 40;
        let mut bytes = 0;
        let mut is_stuck = false;
        for queued in self.push_queue.entries.values() {
            bytes += queued.size;
            is_stuck |= queued.size > size_max || self.now.since(queued.queued_at) > BACKLOG_AGE;
        }

        self.push_queue.bytes = bytes;
        if is_stuck {
            self.leave_to_anti_entropy();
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
        let has_other_closings = closings != self.gc_state().closings;
        if has_other_closings || self.is_below_any_floor(&floors) {
            self.counters.late += 1;
            self.request_exchange(from, Direction::Both);
            return;
        }

        for (origin, floor) in floors {
            self.raise_gc_floor(origin, floor);
        }

        for (index, (origin, group)) in entries.iter().enumerate() {
            let mut has_new_entry = false;
            for sent in group {
                has_new_entry |= self.merge(*origin, sent, from);
            }

            // A sender that wants an ack puts its own origin first.
            if ack && index == 0 {
                let slot = self.slot(*origin);
                if has_new_entry {
                    // An ack promises that the entries are on disk, so send it after this batch is written.
                    self.batch.acks.insert((from, slot));
                } else {
                    self.acknowledge(from, slot);
                }
            }
        }
    }

    /// Whether this node has missed a write up to one of a peer's `floors`.
    fn is_below_any_floor(&self, floors: &[(Origin, u64)]) -> bool {
        floors.iter().any(|(origin, floor)| {
            let slot = self.slots.get(origin);
            let complete_up_to =
                slot.map_or(0, |&slot| self.origins[usize::from(slot)].complete_up_to());
            complete_up_to < *floor
        })
    }

    /// Sends a peer the dots of an origin that are on disk here.
    pub(crate) fn acknowledge(&mut self, to: NodeId, slot: Slot) {
        let state = &self.origins[usize::from(slot)];
        let message = Message::Ack(state.origin, self.claimed_dots(state).clone());
        self.send(to, Way::Datagram, &message);
    }

    /// Handles a peer's ack of the dots that it has on disk.
    pub(crate) fn on_ack(&mut self, from: NodeId, origin: Origin, seen: Seen) {
        let slot = self.slot(origin);
        if Some(slot) == self.own_slot {
            self.confirm_seen(&seen);
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.claims.insert(slot, seen);
        }
    }
}
