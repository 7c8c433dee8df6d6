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
use crate::config::AUTOMATIC_TRANSMISSIONS;
use crate::exchange::{Direction, Entries};
use crate::merge::Merged;
use crate::message::{Message, Sent};
use crate::summary::GcState;
use crate::table::{EntryId, Table};
use crate::{Dot, Seen, Slot, Store};

/// If the push queue exceeds this size, it is dropped and anti-entropy delivers the entries.
const BACKLOG_BYTES: usize = 32 << 10;
/// If an entry has waited this long, the push queue is dropped and anti-entropy delivers the entries.
const BACKLOG_AGE: Duration = Duration::from_secs(2);
/// The bytes that are allowed for the header of a push, without its floors.
const HEAD_BYTES: usize = 26;
/// The maximum size of the header of one origin's group of entries.
const GROUP_BYTES: usize = 11;
/// The sum of [`HEAD_BYTES`] and [`GROUP_BYTES`], rounded up.
const ALL_HEADERS_BYTES: usize = 40;
/// The maximum encoded size of an origin and its [`Store::floor`], for sequence numbers below 2³⁵.
const FLOOR_BYTES: usize = 13;
/// The maximum datagrams per peer and round.
const DATAGRAMS_MAX: usize = 4;
/// With at most this many peers, sending an entry once to each costs less than gossiping it.
const FEW_PEERS: usize = 7;

/// The fields of a received [`Message::News`].
pub(crate) struct Push {
    /// Whether the sender wants an ack for the first origin in `entries`, which is its own.
    pub(crate) wants_ack: bool,
    /// A hash of the origins that the sender has closed.
    pub(crate) closings: u64,
    pub(crate) floors: Vec<(Origin, u64)>,
    pub(crate) entries: Entries,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PushQueue {
    entries: BTreeMap<Dot, QueuedEntry>,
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
    queued_at: Time,
    /// The peer that sent the entry, or `None` for a local write.
    from: Option<NodeId>,
    /// The peers that sent this entry or were sent it, as one bit per peer (see
    /// [`Store::holder_bit`]).
    holders: u8,
    size: usize,
    /// Whether the entry has yet to be sent in a packet that asks for an ack.
    needs_ack: bool,
}

impl QueuedEntry {
    /// Whether the entry, whose dot is `dot`, has transmissions left and is still in the table.
    fn is_pushable(&self, dot: Dot, table: &Table) -> bool {
        self.transmissions_left > 0 && table.holds(self.entry_id, dot)
    }

    /// Whether the entry has been sent to all `peer_count` live peers, of which there must be at
    /// most [`FEW_PEERS`].
    const fn has_reached_all(&self, peer_count: usize) -> bool {
        // Each peer has one bit, so three peers give `0b111`.
        let bits_of_all_peers = (1 << peer_count) - 1;
        self.holders & bits_of_all_peers == bits_of_all_peers
    }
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
    dots: Vec<Dot>,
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

    fn add(&mut self, dot: Dot, size: usize) {
        self.bytes = self.bytes_with(dot.slot, size);
        self.origins.insert(dot.slot);
        self.dots.push(dot);
    }
}

impl PushQueue {
    /// When the next round is due, if there is anything to send.
    pub(crate) fn deadline(&self) -> Option<Time> {
        (!self.entries.is_empty() || self.pull_rounds > 0).then_some(self.next_round)
    }

    /// The waiting entries with their dots. The least transmitted entries come first.
    fn by_priority(&self) -> Vec<(Dot, QueuedEntry)> {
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
    /// Queues new entries, which must be on disk, for the next push rounds. If the queue grows too
    /// large, leaves all its entries to anti-entropy.
    pub(crate) fn enqueue_pushes(&mut self, new_entries: &[NewEntry]) {
        if new_entries.is_empty() || self.live.is_empty() {
            return;
        }
        if !self.config.push {
            self.announce_without_pushing(new_entries);
            return;
        }

        let transmissions_left = self.transmissions();
        for &NewEntry { dot, from } in new_entries {
            let Some(entry_id) = self.find_by_dot(dot) else {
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
            let was_queued = self.push_queue.entries.insert(dot, queued).is_some();
            if !was_queued {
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

    /// Returns a peer's bit in [`QueuedEntry::holders`], or 0 if it is not among the first
    /// [`FEW_PEERS`] live peers.
    ///
    /// The bit depends on the peer's position in `self.live`. If the live peers change, a few
    /// pushes may therefore be repeated or skipped. Anti-entropy delivers the skipped entries.
    fn holder_bit(&self, peer: NodeId) -> u8 {
        let position = self.live.iter().take(FEW_PEERS).position(|id| *id == peer);
        position.map_or(0, |position| 1 << position)
    }

    /// Whether to push each entry directly to every peer, only once. This applies if there are few peers and
    /// the queue exceeds one packet. Anti-entropy then repairs lost packets.
    const fn should_push_directly(&self) -> bool {
        self.live.len() <= FEW_PEERS && self.push_queue.bytes > self.config.packet_size
    }

    /// Finds the entry with this dot. The search starts at the origin's newest entry.
    fn find_by_dot(&self, dot: Dot) -> Option<EntryId> {
        let entry_id = self
            .table
            .of_origin(dot.slot)
            .find(|&entry_id| self.table.seq(entry_id) <= dot.seq)?;
        self.table.holds(entry_id, dot).then_some(entry_id)
    }

    /// Drops the push queue, and prompts peers to fetch the entries by anti-entropy instead.
    fn leave_to_anti_entropy(&mut self) {
        self.counters.backlogs += 1;
        self.push_queue.clear();
        self.push_queue.pull_rounds = self.push_queue.pull_rounds.max(3);
    }

    /// The maximum number of times that this node pushes each entry.
    fn transmissions(&self) -> usize {
        if self.config.transmissions != AUTOMATIC_TRANSMISSIONS {
            return self.config.transmissions;
        }

        // The default grows with the logarithm of the cluster's size.
        let nodes = self.live.len() + 1;
        let digits = (1..)
            .find(|&exponent| 10_usize.pow(exponent) > nodes)
            .unwrap_or(9);
        7 + digits as usize
    }

    /// Runs a push round if one is due: sends the queued entries to some peers.
    ///
    /// For a few rounds after entries were left to anti-entropy, it also *prompts* some peers to
    /// fetch them, by sending a pull. A round may therefore be due although the queue is empty.
    pub(crate) fn push_round(&mut self) {
        let is_due = self
            .push_queue
            .deadline()
            .is_some_and(|deadline| self.now >= deadline);
        if !is_due {
            return;
        }
        self.push_queue.next_round = self.now + self.config.round;

        let peers = self.random_peers(self.config.fan_out);
        self.prompt_to_sync(&peers);
        if self.push_queue.entries.is_empty() {
            return;
        }

        // Every push must carry the floors of all open origins. If they would fill over half of a
        // datagram, pushing is not worthwhile.
        let gc_state = self.gc_state();
        let floors_size = gc_state.floors.len() * FLOOR_BYTES;
        if floors_size > self.config.packet_size / 2 {
            self.leave_to_anti_entropy();
            return;
        }

        if self.should_push_directly() {
            self.push_own_writes_to_all(&gc_state);
        } else {
            self.gossip_to(&peers, &gc_state);
        }
        self.prune_queue();
    }

    /// Sends `peers` a pull if entries were recently left to anti-entropy, so that they fetch them.
    fn prompt_to_sync(&mut self, peers: &[NodeId]) {
        if self.push_queue.pull_rounds == 0 {
            return;
        }
        self.push_queue.pull_rounds -= 1;

        let hash = self.hash_of_claims();
        for &peer in peers {
            self.send(peer, Way::Datagram, &Message::Pull(hash));
        }
    }

    /// Pushes the queued entries to `peers`, which forward those that are new to them.
    fn gossip_to(&mut self, peers: &[NodeId], gc_state: &GcState) {
        for (index, &peer) in peers.iter().enumerate() {
            // Ask only the first peer for an ack: one other disk is enough to confirm a write.
            let acks = if index == 0 {
                Acks::Request
            } else {
                Acks::Skip
            };
            self.push_to(peer, acks, gc_state);
        }
    }

    /// Pushes this node's own writes to every peer, once each. This replaces gossip in a small
    /// cluster that has a backlog.
    fn push_own_writes_to_all(&mut self, gc_state: &GcState) {
        // Other writers do the same, so their entries need no forwarding.
        self.push_queue
            .entries
            .retain(|_, queued| queued.from.is_none());

        // There are at most `FEW_PEERS` peers, so this visits all of them.
        for peer in self.random_peers(FEW_PEERS) {
            self.push_to(peer, Acks::Request, gc_state);
        }

        let peer_count = self.live.len();
        self.push_queue
            .entries
            .retain(|_, queued| !queued.has_reached_all(peer_count));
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

    /// Returns the queued entries that may be pushed to a peer, the least transmitted first.
    fn entries_for(&self, peer: NodeId) -> Vec<(Dot, QueuedEntry)> {
        let peer_bit = self.holder_bit(peer);
        let is_direct = self.should_push_directly();

        let mut entries = self.push_queue.by_priority();
        entries.retain(|(dot, queued)| {
            // No entry goes back to its sender. Gossip may repeat an entry to a peer, in case the
            // packet was lost, but a direct push sends it only once.
            let came_from_peer = queued.from == Some(peer);
            let is_repeat = queued.holders & peer_bit != 0;
            let is_redundant = came_from_peer || (is_direct && is_repeat);
            queued.is_pushable(*dot, &self.table) && !is_redundant
        });
        entries
    }

    /// Packs the entries for a peer into up to [`DATAGRAMS_MAX`] packets of `capacity` bytes.
    fn fill_packets(&self, peer: NodeId, acks: Acks, capacity: usize) -> Vec<Packet> {
        let mut packets: Vec<Packet> = Vec::new();
        for (dot, queued) in self.entries_for(peer) {
            // `prune_queue` leaves an entry that fits in no packet to anti-entropy.
            let is_too_large = queued.size + GROUP_BYTES > capacity;
            if is_too_large {
                continue;
            }

            let fits_last_packet = packets
                .last()
                .is_some_and(|packet| packet.bytes_with(dot.slot, queued.size) <= capacity);
            if !fits_last_packet {
                if packets.len() == DATAGRAMS_MAX {
                    break;
                }
                packets.push(Packet::default());
            }

            let packet = packets.last_mut().expect("one was just made");
            packet.add(dot, queued.size);
            if acks == Acks::Request && queued.needs_ack && self.is_own(dot.slot) {
                packet.wants_ack = true;
            }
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

    /// Sends a packet's entries to a peer, together with this node's progress of garbage
    /// collection.
    fn send_packet(&mut self, peer: NodeId, packet: Packet, gc_state: &GcState) {
        let mut entries = self.grouped(packet.dots);
        if packet.wants_ack
            && let Some(own_origin) = self.origin()
        {
            // The receiver acknowledges only the first origin in the message, so put this node's first.
            // The sort key `false` comes before `true`.
            entries.sort_by_key(|(origin, _)| *origin != own_origin);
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
    fn grouped(&self, mut dots: Vec<Dot>) -> Vec<(Origin, Vec<Sent>)> {
        dots.sort_unstable();
        let mut groups: Vec<(Origin, Vec<Sent>)> = Vec::new();
        for dot in dots {
            let origin = self.origin_of(dot.slot);
            let entry_id = self.push_queue.entries[&dot].entry_id;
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
        let queue = &mut self.push_queue;
        queue
            .entries
            .retain(|&dot, queued| queued.is_pushable(dot, &self.table));
        queue.bytes = queue.entries.values().map(|queued| queued.size).sum();

        // An entry can count on only half of a packet, because the floors may take the other half.
        let size_max = self.config.packet_size / 2 - ALL_HEADERS_BYTES;
        let is_stuck = |queued: &QueuedEntry| {
            let is_too_large = queued.size > size_max;
            let has_waited_too_long = self.now.since(queued.queued_at) > BACKLOG_AGE;
            is_too_large || has_waited_too_long
        };
        if queue.entries.values().any(is_stuck) {
            self.leave_to_anti_entropy();
        }
    }

    /// Merges the entries of a push, and acknowledges them if the sender asks for it.
    ///
    /// If this node may have missed writes that the sender has garbage-collected, it ignores the
    /// push and requests a sync. The sender no longer knows what those writes replaced, so merging
    /// could leave a replaced entry beside the pushed one.
    pub(crate) fn on_push(&mut self, from: NodeId, push: Push) {
        if self.may_have_missed_collected_writes(&push) {
            self.counters.late += 1;
            self.request_exchange(from, Direction::Both);
            return;
        }

        for (origin, floor) in push.floors {
            self.raise_gc_floor(origin, floor);
        }

        for (index, (origin, group)) in push.entries.iter().enumerate() {
            let merged = self.merge_group(from, *origin, group);

            // A sender that wants an ack puts its own origin first.
            if push.wants_ack && index == 0 {
                self.acknowledge_push(from, *origin, merged);
            }
        }
    }

    /// Whether this node may lack writes that the sender of `push` has garbage-collected.
    fn may_have_missed_collected_writes(&mut self, push: &Push) -> bool {
        // The floors leave out closed (finished) origins, so compare those by their hash.
        let closed_origins_differ = push.closings != self.gc_state().closings;
        closed_origins_differ || self.is_below_any_floor(&push.floors)
    }

    /// Merges the pushed entries of one origin. Returns [`Merged::New`] if any of them was new.
    fn merge_group(&mut self, from: NodeId, origin: Origin, group: &[Sent]) -> Merged {
        let mut result = Merged::AlreadySeen;
        for sent in group {
            if self.merge(origin, sent, from) == Merged::New {
                result = Merged::New;
            }
        }
        result
    }

    /// Acknowledges the pushed entries of `origin`. An ack promises that entries are on disk, so an
    /// ack for new ones waits for the current batch.
    fn acknowledge_push(&mut self, to: NodeId, origin: Origin, merged: Merged) {
        let slot = self.slot(origin);
        if merged == Merged::New {
            self.batch.acks.insert((to, slot));
        } else {
            self.acknowledge(to, slot);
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
        if self.is_own(slot) {
            self.confirm_seen(&seen);
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.claims.insert(slot, seen);
        }
    }
}
