//! The sending side of an exchange: fills parts, keeps a window of them in flight, and resends
//! those that a broken connection has lost.
//!
//! A repeated confirmation can mean a lost part or just a slow link. To find out, the sender sends a *probe*,
//! an empty part that the receiver echoes. Streams keep their order, so an earlier part that is still
//! unconfirmed after the echo is lost. This module does not know when a peer requests an exchange.

use std::collections::VecDeque;

use base::{NodeId, Time, Way};

use super::pace::Pace;
use super::{
    ABORT, CONFIRM_EVERY, DeferredMarker, EXPIRY, Entries, FIRST_PROBE, PART_MAX, PeerVector,
};
use crate::message::{Live, Marker, Message, Vector};
use crate::table::{EntryId, EntryRef};
use crate::{Defect, Dot, OriginState, Output, Seen, Slot, Store};

/// The maximum number of unconfirmed parts.
const WINDOW: u32 = 2 * CONFIRM_EVERY;
/// A full resync lists the dots of all the sender's entries ([`Live`]). If that list must be split, each
/// message holds at most this many dots. A dot takes one to eight bytes.
const LIVE_DOTS_MAX: usize = 16 << 10;
/// The maximum number of entries that one call of `queue_missing` queues for sending. Queueing millions at
/// once would stall the caller.
const SCAN_MAX: usize = 1 << 15;
/// The number of entries of one origin that are sent before the next origin's entries.
const RUN_LENGTH: usize = 64;
/// The bytes that are allowed for the header of a part.
const PART_HEAD_BYTES: usize = 32;
/// The bytes that are allowed for the header of one origin's group of entries.
const GROUP_HEAD_BYTES: usize = 12;

/// The size of a part under [`Defect::TruncateAndAdvance`], which is small to provoke the bug.
const TRUNCATED_PART_BYTES: usize = 120;

/// An outgoing exchange.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    exchange: u32,
    /// The version vector from the receiver's request.
    peer_vector: PeerVector,
    /// Whether this is a full resync.
    is_reset: bool,
    /// The entries that have not been sent yet.
    queue: VecDeque<EntryRef>,
    /// The progress of `queue_missing` for each origin. That function runs again before the last
    /// part, to pick up new entries.
    scans: Vec<Scan>,
    /// The encoded parts that remain to be sent, in order, if the final [`Marker`] had to be split.
    tail: VecDeque<Vec<u8>>,
    /// The number of parts that the receiver has confirmed.
    confirmed_count: u32,
    /// The parts sent but not yet confirmed.
    unconfirmed: VecDeque<InFlight>,
    /// Whether the final part, which carries the [`Marker`], has been built.
    has_final_part: bool,
    /// The number of probes sent to find out whether parts were lost.
    probes: u32,
    last_response_at: Time,
    pace: Pace,
}

/// The progress of the search for one origin's entries that the receiver lacks.
#[derive(Clone, Debug, Default)]
struct Scan {
    /// The dots that are queued or need not be sent.
    done: Seen,
    resume_at: Option<EntryId>,
}

impl Scan {
    /// Marks the dots in `seen` as done, up to the entry at which the next scan resumes. If there
    /// is no such entry, all of them are done.
    fn advance(&mut self, seen: &Seen, resume_at: Option<EntryRef>) {
        self.resume_at = resume_at.map(|entry| entry.entry_id);

        let done_up_to = resume_at.map_or(u64::MAX, |entry| entry.dot.seq - 1);
        for (first, last) in seen.ranges() {
            self.done.add(first, last.min(done_up_to));
        }
    }
}

/// An encoded part that has not been sent yet.
struct BuiltPart {
    bytes: Vec<u8>,
    /// Whether this is the final part, which carries the [`Marker`].
    is_last: bool,
}

impl BuiltPart {
    const fn intermediate(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            is_last: false,
        }
    }

    const fn last(bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            is_last: true,
        }
    }
}

/// The entries that were chosen for one part.
struct PartContent {
    entries: Entries,
    /// The estimated size of the encoded part, in bytes.
    size: usize,
}

/// A part that was sent, and is kept until it is confirmed in case it must be resent.
#[derive(Clone, Debug)]
struct InFlight {
    bytes: Vec<u8>,
    /// The size limit that applied when this part was built.
    size_limit: usize,
    sent_at: Time,
    /// The value of [`Transfer::probes`] when this part was last sent. If the receiver echoes a later probe
    /// without having confirmed this part, the part was lost.
    probes_before: u32,
}

impl Transfer {
    fn new(now: Time, exchange: u32, peer_vector: PeerVector) -> Self {
        Self {
            exchange,
            peer_vector,
            is_reset: false,
            queue: VecDeque::new(),
            scans: Vec::new(),
            tail: VecDeque::new(),
            confirmed_count: 0,
            unconfirmed: VecDeque::new(),
            has_final_part: false,
            probes: 0,
            last_response_at: now,
            pace: Pace::new(),
        }
    }

    pub(super) fn is_expired(&self, now: Time) -> bool {
        now.since(self.last_response_at) >= EXPIRY
    }

    fn next_number(&self) -> u32 {
        self.confirmed_count + u32::try_from(self.unconfirmed.len()).expect("at most a window")
    }

    /// Whether the exchange is complete with its first part.
    fn is_single_part(&self) -> bool {
        self.has_final_part && self.next_number() == 1
    }

    /// Whether another part may be sent before the next confirmation.
    fn is_window_open(&self) -> bool {
        // Send fewer parts until the first confirmation: the link's speed is unknown, and the
        // receiver may still restart the exchange.
        let window = match self.confirmed_count {
            0 => CONFIRM_EVERY,
            _ => WINDOW,
        };
        !self.has_final_part && self.next_number() < self.confirmed_count + window
    }

    fn encode_part(&self, number: u32, entries: Entries, marker: Option<Marker>) -> Vec<u8> {
        self.part(number, entries, marker).encode()
    }

    fn part(&self, number: u32, entries: Entries, marker: Option<Marker>) -> Message {
        Message::Part {
            exchange: self.exchange,
            number,
            whole: self.is_reset,
            entries,
            marker: marker.map(Box::new),
        }
    }

    /// Builds the part with the last entries and the marker. If that is too large in a full resync,
    /// the marker follows in further parts instead.
    fn final_part(&mut self, number: u32, entries: Entries, marker: Marker) -> BuiltPart {
        // Only the marker of a full resync can be split. Any other is sent whole, even if a huge
        // version vector makes it too large to be delivered.
        let can_split = marker.live.is_some();

        let message = self.part(number, entries, Some(marker));
        let bytes = message.encode();
        if bytes.len() > PART_MAX && can_split {
            self.split_final_part(message)
        } else {
            BuiltPart::last(bytes)
        }
    }

    /// Splits the final part of a full resync. Returns a part with only its entries, and queues its
    /// marker in `tail`, in pieces.
    fn split_final_part(&mut self, message: Message) -> BuiltPart {
        let Message::Part {
            number,
            entries,
            marker: Some(mut marker),
            ..
        } = message
        else {
            unreachable!("the part was just built with a marker");
        };

        // The marker keeps an empty list, which identifies the exchange as a full resync.
        let live = std::mem::take(marker.live.get_or_insert_default());
        self.queue_tail(number + 1, &live, *marker);
        BuiltPart::intermediate(self.encode_part(number, entries, None))
    }

    /// Queues the end of a full resync in `tail`, as parts numbered from `first`: the pieces of
    /// `live`, and then the marker.
    fn queue_tail(&mut self, first: u32, live: &Live, marker: Marker) {
        let mut number = first;
        for piece in live.pieces(LIVE_DOTS_MAX) {
            let bytes = self.encode_part(number, Vec::new(), Some(Marker::piece(piece)));
            self.tail.push_back(bytes);
            number += 1;
        }

        let bytes = self.encode_part(number, Vec::new(), Some(marker));
        self.tail.push_back(bytes);
    }

    /// Frees the parts below `next`, and adapts the part size to the latency of the last one.
    fn confirm(&mut self, now: Time, next: u32) {
        let count = next.min(self.next_number()) - self.confirmed_count;
        self.confirmed_count += count;
        if let Some(last) = self.unconfirmed.drain(..count as usize).next_back() {
            self.pace
                .on_confirmed(last.size_limit, now.since(last.sent_at));
        }
    }
}

impl Store {
    #[cfg(test)]
    pub(crate) fn queued_for_transfers(&self) -> usize {
        let transfers = self
            .peers
            .values()
            .filter_map(|peer| peer.transfer.as_ref());
        transfers.map(|transfer| transfer.queue.len()).sum()
    }

    /// Starts to send a peer everything that its version vector does not cover, in place of any
    /// earlier transfer.
    pub(super) fn start_transfer(&mut self, to: NodeId, exchange: u32, peer_vector: PeerVector) {
        let current = &mut self.peers.entry(to).or_default().transfer;
        let is_duplicate_request = current
            .as_ref()
            .is_some_and(|transfer| transfer.exchange == exchange);
        if is_duplicate_request {
            return;
        }
        // Drop the earlier transfer now, because the new one is not always stored in its place.
        *current = None;

        let mut transfer = Box::new(Transfer::new(self.now, exchange, peer_vector));
        transfer.is_reset = self.needs_reset(&transfer.peer_vector);
        self.queue_missing(&mut transfer);
        self.fill_window(to, &mut transfer);

        // Keep the transfer to send further parts and to resend lost ones. A single part is never
        // resent: if it is lost, the receiver requests a new exchange.
        if !transfer.is_single_part() {
            self.peers.entry(to).or_default().transfer = Some(transfer);
        }
    }

    /// Handles a receiver's [`Message::More`]. It usually confirms all parts below `next`, which
    /// lets this node send more. If `next` is at least [`FIRST_PROBE`], it is the echo of a probe
    /// instead.
    pub(super) fn receive_confirmation(&mut self, from: NodeId, exchange: u32, next: u32) {
        // Take the transfer out of the peer's state. It is put back below if it continues.
        let current = &mut self.peers.entry(from).or_default().transfer;
        let Some(mut transfer) = current.take_if(|transfer| transfer.exchange == exchange) else {
            // The transfer has ended, expired or been replaced, so the receiver must not wait.
            self.send_control(from, exchange, ABORT);
            return;
        };
        if self.must_restart_as_reset(&transfer) {
            // This node has meanwhile garbage-collected writes that the receiver lacks. The
            // receiver must request a new exchange, which will be a reset (full resync).
            self.send_control(from, exchange, ABORT);
            return;
        }

        transfer.last_response_at = self.now;
        let is_echo = next >= FIRST_PROBE;
        if is_echo {
            let echoed_probe = next - FIRST_PROBE;
            self.resend_lost(from, &mut transfer, echoed_probe);
        } else if next > transfer.confirmed_count {
            transfer.confirm(self.now, next);
            self.fill_window(from, &mut transfer);
        } else {
            // The confirmation is a repeat, so the receiver has stalled.
            self.send_probe(from, &mut transfer);
        }

        let awaits_confirmation = !transfer.unconfirmed.is_empty();
        if awaits_confirmation {
            self.peers.entry(from).or_default().transfer = Some(transfer);
        }
    }

    /// Whether an ordinary sync cannot continue, because this node has meanwhile garbage-collected
    /// writes that the receiver lacks. The receiver's next request then gets a full resync.
    fn must_restart_as_reset(&self, transfer: &Transfer) -> bool {
        if transfer.is_reset || transfer.has_final_part {
            return false;
        }
        self.needs_reset(&transfer.peer_vector)
    }

    /// Sends the next probe, whose echo will show whether parts were lost.
    fn send_probe(&mut self, to: NodeId, transfer: &mut Transfer) {
        // The counter wraps, so that no probe has the number `ABORT`.
        transfer.probes = (transfer.probes + 1) % (ABORT - FIRST_PROBE);
        self.send_control(to, transfer.exchange, FIRST_PROBE + transfer.probes);
    }

    /// Sends a control message in the form of an empty part, whose `number` is that of a probe, or
    /// [`ABORT`].
    fn send_control(&mut self, to: NodeId, exchange: u32, number: u32) {
        let part = Message::Part {
            exchange,
            number,
            whole: false,
            entries: Vec::new(),
            marker: None,
        };
        self.send(to, Way::Stream, &part);
    }

    /// Resends the unconfirmed parts if the receiver's echo of a probe shows that one was lost.
    ///
    /// Streams keep their order, so a part is lost if it was sent before the probe and is still
    /// unconfirmed.
    fn resend_lost(&mut self, to: NodeId, transfer: &mut Transfer, echoed_probe: u32) {
        let was_sent_before_probe = |part: &InFlight| part.probes_before < echoed_probe;
        let oldest = transfer.unconfirmed.front();
        let is_oldest_lost = oldest.is_some_and(was_sent_before_probe);
        if !is_oldest_lost {
            return;
        }

        // Skip the final part if it has not been sent yet, because it waits for the disk.
        let is_final_part_deferred =
            transfer.has_final_part && self.deferred_markers.iter().any(|marker| marker.to == to);
        let mut sent_count = transfer.unconfirmed.len();
        if is_final_part_deferred {
            sent_count -= 1;
        }

        for part in transfer.unconfirmed.iter_mut().take(sent_count) {
            part.sent_at = self.now;
            part.probes_before = transfer.probes;
            let send = Output::Send(to, Way::Stream, part.bytes.clone());
            self.outputs.push_back(send);
        }
    }

    /// Whether the peer lacks writes that were garbage-collected here, and so needs a reset (full resync).
    fn needs_reset(&self, peer_vector: &PeerVector) -> bool {
        if Defect::FloorIgnored.is_in(self.config.defect) {
            return false;
        }
        let is_below_floor = |slot: Slot, state: &OriginState| {
            state.gc_floor > 0 && peer_vector.complete_up_to(slot) < state.gc_floor
        };
        (0..)
            .zip(&self.origins)
            .any(|(slot, state)| is_below_floor(slot, state))
    }

    /// Adds the next entries that the peer lacks to the transfer's queue, oldest first. A call adds
    /// about [`SCAN_MAX`] at most. If it adds none, all missing entries have been queued.
    fn queue_missing(&self, transfer: &mut Transfer) {
        // Divide the limit among the origins that have entries left.
        let unfinished = self.unfinished_origins(transfer);
        let limit_per_origin = (SCAN_MAX / unfinished.len().max(1)).max(RUN_LENGTH);

        // Collect one list per origin. This node's own writes go first.
        let mut lists: VecDeque<Vec<EntryRef>> = VecDeque::new();
        for first_missing in unfinished {
            let scan = &mut transfer.scans[usize::from(first_missing.slot)];
            let found = self.scan_origin(first_missing, limit_per_origin, scan);
            if self.is_own(first_missing.slot) {
                lists.push_front(found);
            } else {
                lists.push_back(found);
            }
        }

        // The origins take turns to add a run of entries, so that none waits behind a large origin.
        let mut turns: VecDeque<_> = lists.iter().map(|list| list.chunks(RUN_LENGTH)).collect();
        while let Some(mut runs) = turns.pop_front() {
            if let Some(run) = runs.next() {
                transfer.queue.extend(run);
                turns.push_back(runs);
            }
        }
    }

    /// For each origin with dots that the peer lacks and that have not been scanned yet, returns
    /// the lowest such dot. Also marks the dots that the peer has as done in the transfer's scans.
    fn unfinished_origins(&self, transfer: &mut Transfer) -> Vec<Dot> {
        // This node may have learned of new origins since the last call.
        transfer.scans.resize(self.origins.len(), Scan::default());

        // Both lists are sorted by slot, so one pass pairs them up.
        let mut peer_origins = transfer.peer_vector.seen.iter().peekable();
        let mut unfinished = Vec::new();
        for (slot, state) in (0..).zip(&self.origins) {
            let scan = &mut transfer.scans[usize::from(slot)];
            let listed = peer_origins.next_if(|&(&peer_slot, _)| peer_slot == slot);
            if let Some((_, peer_dots)) = listed {
                scan.done.join(peer_dots);
            }

            if let Some(seq) = state.seen.first_not_in(&scan.done) {
                unfinished.push(Dot { slot, seq });
            }
        }
        unfinished
    }

    /// Returns up to `limit` of an origin's entries that remain to be sent, starting at the dot
    /// `first`, and advances `scan` past them.
    fn scan_origin(&self, first: Dot, limit: usize, scan: &mut Scan) -> Vec<EntryRef> {
        // Look for one entry more than the limit. If it exists, the next scan resumes there.
        let mut found: Vec<EntryRef> = self
            .table
            .since(first.slot, first.seq, scan.resume_at)
            .map(|entry_id| EntryRef::new(entry_id, self.table.dot(entry_id)))
            .filter(|entry| !scan.done.has(entry.dot.seq))
            .take(limit + 1)
            .collect();
        let resume_at = found.get(limit).copied();
        found.truncate(limit);

        let seen = &self.origins[usize::from(first.slot)].seen;
        scan.advance(seen, resume_at);
        found
    }

    /// Sends new parts until too many are unconfirmed or the final part has been built.
    fn fill_window(&mut self, to: NodeId, transfer: &mut Transfer) {
        while transfer.is_window_open() {
            let number = transfer.next_number();
            let BuiltPart { bytes, is_last } = self.next_part(transfer);

            // Keep a copy until the part is confirmed, in case it must be resent.
            transfer.unconfirmed.push_back(InFlight {
                bytes: bytes.clone(),
                size_limit: transfer.pace.size(),
                sent_at: self.now,
                probes_before: transfer.probes,
            });

            // Parts must arrive in order, so only a one-part exchange may use a datagram.
            let is_only_part = number == 0 && is_last;
            let way = if is_only_part {
                self.way_for_size(bytes.len())
            } else {
                Way::Stream
            };
            if is_last {
                transfer.has_final_part = true;
                transfer.queue.shrink_to_fit();
                // The receiver takes the marker's version vector to be on this node's disk. Other
                // parts make no such promise, and need not wait.
                self.send_when_durable(to, way, bytes);
            } else {
                self.outputs.push_back(Output::Send(to, way, bytes));
            }
        }
    }

    /// Builds the next part of a transfer from its queued entries. The part is the final one, and
    /// carries the marker, if the peer lacks no further entries.
    fn next_part(&self, transfer: &mut Transfer) -> BuiltPart {
        // If the marker had to be split, the remaining parts are already encoded.
        if let Some(bytes) = transfer.tail.pop_front() {
            let is_last = transfer.tail.is_empty();
            return BuiltPart { bytes, is_last };
        }

        let number = transfer.next_number();
        let PartContent { entries, size } = self.take_part_content(transfer);
        transfer.pace.on_part_filled(number, size);

        // Look for further entries before ending the transfer. The marker will carry the current
        // version vector, so even the entries that arrived during the transfer must be sent.
        if transfer.queue.is_empty() {
            self.queue_missing(transfer);
        }

        let has_sent_all = transfer.queue.is_empty();
        if has_sent_all {
            let marker = self.marker(transfer, self.vector());
            return transfer.final_part(number, entries, marker);
        }

        if Defect::TruncateAndAdvance.is_in(self.config.defect) {
            return self.end_transfer_early(transfer, number, entries);
        }
        BuiltPart::intermediate(transfer.encode_part(number, entries, None))
    }

    /// Sends the final part of an exchange, or defers it until all pending changes are on disk. Its
    /// version vector must not list writes that a crash of this node could still lose.
    fn send_when_durable(&mut self, to: NodeId, way: Way, bytes: Vec<u8>) {
        let last_pending_flush = if self.batch.has_changes() {
            Some(self.next_flush())
        } else {
            self.pending_flushes.back().map(|(flush, _)| *flush)
        };

        // This part replaces those that are waiting to answer the peer's earlier requests. The
        // oldest stays, so that a peer that asks faster than the disk writes still gets a response.
        self.drop_deferred_markers_except_oldest(to);
        match last_pending_flush {
            Some(flush) => self.deferred_markers.push_back(DeferredMarker {
                flush,
                to,
                way,
                bytes,
            }),
            None => self.outputs.push_back(Output::Send(to, way, bytes)),
        }
    }

    fn drop_deferred_markers_except_oldest(&mut self, peer: NodeId) {
        let mut count_for_peer = 0;
        self.deferred_markers.retain(|marker| {
            if marker.to != peer {
                return true;
            }
            count_for_peer += 1;
            count_for_peer == 1
        });
    }

    /// Takes entries from the transfer's queue until they fill a part, and groups them by origin.
    /// The last entry may exceed the part's budget of bytes.
    fn take_part_content(&self, transfer: &mut Transfer) -> PartContent {
        let mut budget = transfer.pace.budget();
        if Defect::TruncateAndAdvance.is_in(self.config.defect) {
            budget = budget.min(TRUNCATED_PART_BYTES);
        }

        let mut entries = Entries::new();
        let mut size = PART_HEAD_BYTES;
        while size < budget
            && let Some(EntryRef { entry_id, dot }) = transfer.queue.pop_front()
        {
            if !self.table.holds(entry_id, dot) {
                // The entry was superseded after it was queued.
                continue;
            }

            size += self.encoded_size(entry_id);
            let entry = self.wire_entry(entry_id);
            let origin = self.origin_of(dot.slot);
            match entries.last_mut() {
                Some((last_origin, group)) if *last_origin == origin => group.push(entry),
                _ => {
                    entries.push((origin, vec![entry]));
                    size += GROUP_HEAD_BYTES;
                }
            }
        }
        PartContent { entries, size }
    }

    /// Injects the bug [`Defect::TruncateAndAdvance`] for tests. Drops the queued entries, and
    /// builds a final part whose version vector ends at the last of `entries` for each origin.
    fn end_transfer_early(
        &self,
        transfer: &mut Transfer,
        number: u32,
        entries: Entries,
    ) -> BuiltPart {
        transfer.queue.clear();

        let mut vector = Vector::default();
        for (origin, group) in &entries {
            let last = group.last().map_or(0, |sent| sent.seq);
            vector.seen.push((*origin, Seen::up_to(last)));
        }
        let marker = self.marker(transfer, vector);
        transfer.final_part(number, entries, marker)
    }

    /// Builds the marker that ends a transfer. For a full resync, it also lists all current
    /// entries.
    fn marker(&self, transfer: &Transfer, vector: Vector) -> Marker {
        Marker {
            vector,
            floors: self.floors_of(|_| true),
            live: transfer.is_reset.then(|| self.dots_of_entries()),
        }
    }
}
