//! The sending side of an exchange: fills parts, keeps a window of them in flight, and resends
//! those that a broken connection has lost.
//!
//! A repeated confirmation can mean a lost part or just a slow link. To find out, the sender sends a *probe*,
//! an empty part that the receiver echoes. Streams keep their order, so an earlier part that is still
//! unconfirmed after the echo is lost. This module does not know when a peer requests an exchange.

use std::collections::VecDeque;

use base::{NodeId, Origin, Time, Way};

use super::pace::Pace;
use super::{
    ABORT, CONFIRM_EVERY, DeferredMarker, EXPIRY, Entries, FIRST_PROBE, PART_MAX, PeerVector,
};
use crate::message::{Live, Marker, Message, Sent, Vector};
use crate::table::{EntryId, EntryRef};
use crate::{Defect, FlushId, OriginState, Output, Seen, Slot, Store};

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
    /// The number of [`FIRST_PROBE`]s sent to find out whether parts were lost.
    probes: u32,
    last_response_at: Time,
    pace: Pace,
}

/// The progress of the search for one origin's entries that the receiver lacks.
#[derive(Clone, Debug, Default)]
struct Scan {
    /// The dots that are queued or need not be sent.
    done: Seen,
    /// The entry at which to resume.
    resume_at: Option<EntryId>,
}

/// An encoded part that has not been sent yet.
struct BuiltPart {
    bytes: Vec<u8>,
    /// Whether this is the final part, which carries the [`Marker`].
    is_last: bool,
}

/// A part that was sent, and is kept until it is confirmed in case it must be resent.
#[derive(Clone, Debug)]
struct InFlight {
    bytes: Vec<u8>,
    /// The size limit that applied when this part was built.
    size: usize,
    sent_at: Time,
    /// The value of [`Transfer::probes`] when this part was last sent. If the receiver echoes a later probe
    /// without having confirmed this part, the part was lost.
    probes: u32,
}

impl Transfer {
    pub(super) fn is_expired(&self, now: Time) -> bool {
        now.since(self.last_response_at) >= EXPIRY
    }

    /// The number of the next new part.
    fn next_number(&self) -> u32 {
        self.confirmed_count + u32::try_from(self.unconfirmed.len()).expect("at most a window")
    }

    fn is_window_open(&self) -> bool {
        // Send fewer parts until the first confirmation: the link's speed is unknown, and the
        // receiver may still restart the exchange.
        let window = match self.confirmed_count {
            0 => CONFIRM_EVERY,
            _ => WINDOW,
        };
        !self.has_final_part && self.next_number() < self.confirmed_count + window
    }

    /// Encodes a part of this exchange.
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

    /// Builds the part with the last entries and the marker. If that would be too large, returns a
    /// part with only the entries, and queues the marker in `tail`.
    fn final_part(&mut self, number: u32, entries: Entries, marker: Marker) -> BuiltPart {
        let message = self.part(number, entries, Some(marker));
        let bytes = message.encode();

        // `live` lists the dots of all entries for a full resync. Older releases read it only from
        // the final part, so split it into separate parts only if that part exceeds `PART_MAX`.
        if bytes.len() > PART_MAX
            && let Message::Part {
                entries,
                marker: Some(mut marker),
                ..
            } = message
            && let Some(live) = &mut marker.live
        {
            // The marker keeps an empty list, which identifies the exchange as a full resync.
            let live = std::mem::take(live);
            self.queue_tail(number + 1, &live, *marker);
            let bytes = self.encode_part(number, entries, None);
            return BuiltPart {
                bytes,
                is_last: false,
            };
        }
        BuiltPart {
            bytes,
            is_last: true,
        }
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
            self.pace.on_confirmed(last.size, now.since(last.sent_at));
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

    /// Starts to send everything that a peer lacks, in place of any earlier transfer.
    pub(super) fn start_transfer(&mut self, to: NodeId, exchange: u32, peer_vector: PeerVector) {
        let running = &mut self.peers.entry(to).or_default().transfer;
        if running
            .as_ref()
            .is_some_and(|transfer| transfer.exchange == exchange)
        {
            // This exchange is already running, so the request is a duplicate from the network.
            return;
        }
        *running = None;

        let mut transfer = Box::new(Transfer {
            exchange,
            is_reset: self.needs_reset(&peer_vector),
            peer_vector,
            queue: VecDeque::new(),
            scans: Vec::new(),
            tail: VecDeque::new(),
            confirmed_count: 0,
            unconfirmed: VecDeque::new(),
            has_final_part: false,
            probes: 0,
            last_response_at: self.now,
            pace: Pace::new(),
        });
        self.queue_missing(&mut transfer);
        self.fill_window(to, &mut transfer);

        // Keep the transfer's state for resends only if the transfer has several parts. A receiver asks for a
        // resend only after one part has arrived, and by then a one-part transfer is complete.
        if transfer.next_number() > 1 {
            self.peers.entry(to).or_default().transfer = Some(transfer);
        }
    }

    /// Handles the receiver's confirmation of all parts below `next`. If `next` is at least [`FIRST_PROBE`], the
    /// message is instead the echo of a probe, an empty part that tests whether earlier parts were lost.
    pub(super) fn receive_confirmation(&mut self, from: NodeId, exchange: u32, next: u32) {
        let running = &mut self.peers.entry(from).or_default().transfer;
        let Some(mut transfer) = running.take_if(|transfer| transfer.exchange == exchange) else {
            self.send_control(from, exchange, ABORT);
            return;
        };

        let is_unfinished_ordinary_sync = !transfer.has_final_part && !transfer.is_reset;
        if is_unfinished_ordinary_sync && self.needs_reset(&transfer.peer_vector) {
            // Since the transfer began, this node has garbage-collected writes that the receiver lacks. Abort
            // the transfer, so that the receiver's next request gets a full resync.
            self.send_control(from, exchange, ABORT);
            return;
        }

        transfer.last_response_at = self.now;
        if next >= FIRST_PROBE {
            self.resend_lost(from, &mut transfer, next - FIRST_PROBE);
        } else if next > transfer.confirmed_count {
            transfer.confirm(self.now, next);
            self.fill_window(from, &mut transfer);
        } else {
            // The confirmation is a repeat, so the receiver has stalled. Send a probe to find out
            // whether parts were lost. The counter wraps so that no probe is numbered `ABORT`.
            transfer.probes = (transfer.probes + 1) % (ABORT - FIRST_PROBE);
            self.send_control(from, exchange, FIRST_PROBE + transfer.probes);
        }

        // The transfer is over once all its parts are confirmed.
        if !transfer.unconfirmed.is_empty() {
            self.peers.entry(from).or_default().transfer = Some(transfer);
        }
    }

    /// Sends a control message in the form of an empty part, whose `number` is a [`FIRST_PROBE`] or [`ABORT`].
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

    /// Handles the receiver's echo of a [`FIRST_PROBE`]. Streams keep their order, so a part that was sent before
    /// the probe and is unconfirmed has been lost. In that case, resends the unconfirmed parts.
    fn resend_lost(&mut self, to: NodeId, transfer: &mut Transfer, probe: u32) {
        let first = transfer.unconfirmed.front();
        if first.is_none_or(|part| part.probes >= probe) {
            return;
        }

        // The final part may not have been sent yet, because it waits for the disk. If so, do not resend it.
        let is_held =
            transfer.has_final_part && self.deferred_markers.iter().any(|marker| marker.to == to);
        let count = transfer.unconfirmed.len() - usize::from(is_held);
        for part in transfer.unconfirmed.iter_mut().take(count) {
            part.sent_at = self.now;
            part.probes = transfer.probes;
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

    /// Queues the oldest entries that the peer lacks and that no earlier call has queued. If a call queues
    /// nothing, all missing entries have been queued.
    fn queue_missing(&self, transfer: &mut Transfer) {
        let unfinished = self.unfinished_origins(transfer);
        let limit_per_origin = (SCAN_MAX / unfinished.len().max(1)).max(RUN_LENGTH);

        // This node's own writes go first.
        let mut lists: VecDeque<Vec<EntryRef>> = VecDeque::new();
        for (slot, first) in unfinished {
            let scan = &mut transfer.scans[usize::from(slot)];
            let found = self.scan_origin(slot, first, limit_per_origin, scan);
            if Some(slot) == self.own_slot {
                lists.push_front(found);
            } else {
                lists.push_back(found);
            }
        }

        // Interleave the origins, so that none waits behind an origin with many entries.
        let mut turns: VecDeque<_> = lists.iter().map(|list| list.chunks(RUN_LENGTH)).collect();
        while let Some(mut runs) = turns.pop_front() {
            if let Some(run) = runs.next() {
                transfer.queue.extend(run);
                turns.push_back(runs);
            }
        }
    }

    /// Returns each origin with dots that the peer lacks and that have not been scanned, together
    /// with the lowest sequence number among those dots.
    fn unfinished_origins(&self, transfer: &mut Transfer) -> Vec<(Slot, u64)> {
        transfer.scans.resize(self.origins.len(), Scan::default());

        // Both lists are sorted by slot, so one pass pairs them up.
        let mut peer_origins = transfer.peer_vector.seen.iter().peekable();
        let mut unfinished = Vec::new();
        for (slot, state) in (0..).zip(&self.origins) {
            let scan = &mut transfer.scans[usize::from(slot)];
            if let Some((_, peer_seen)) = peer_origins.next_if(|&(&peer_slot, _)| peer_slot == slot)
            {
                scan.done.join(peer_seen);
            }
            if let Some(first) = state.seen.first_not_in(&scan.done) {
                unfinished.push((slot, first));
            }
        }
        unfinished
    }

    /// Returns up to `limit` of an origin's entries that remain to be sent, starting at sequence
    /// number `first`, and advances `scan` past them.
    fn scan_origin(&self, slot: Slot, first: u64, limit: usize, scan: &mut Scan) -> Vec<EntryRef> {
        let mut missing = self
            .table
            .since(slot, first, scan.resume_at)
            .map(|entry_id| EntryRef {
                entry_id,
                slot,
                seq: self.table.seq(entry_id),
            })
            .filter(|entry| !scan.done.has(entry.seq));
        let found = missing.by_ref().take(limit).collect();
        let next = missing.next();
        drop(missing);

        // Every seen dot before the next missing entry is done, including dots without an entry.
        scan.resume_at = next.map(|entry| entry.entry_id);
        let done_up_to = next.map_or(u64::MAX, |entry| entry.seq - 1);
        for (start, end) in self.origins[usize::from(slot)].seen.ranges() {
            scan.done.add(start, end.min(done_up_to));
        }
        found
    }

    /// Sends new parts until too many are unconfirmed or the final part has been built.
    fn fill_window(&mut self, to: NodeId, transfer: &mut Transfer) {
        while transfer.is_window_open() {
            let number = transfer.next_number();
            let BuiltPart { bytes, is_last } = match transfer.tail.pop_front() {
                Some(bytes) => BuiltPart {
                    bytes,
                    is_last: transfer.tail.is_empty(),
                },
                None => self.next_part(transfer),
            };
            transfer.unconfirmed.push_back(InFlight {
                bytes: bytes.clone(),
                size: transfer.pace.size(),
                sent_at: self.now,
                probes: transfer.probes,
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
                self.send_once_durable(to, way, bytes);
            } else {
                self.outputs.push_back(Output::Send(to, way, bytes));
            }
        }
    }

    /// Builds the next part from the queued entries.
    fn next_part(&self, transfer: &mut Transfer) -> BuiltPart {
        let number = transfer.next_number();
        let (entries, size) = self.fill_part(transfer, transfer.pace.budget());
        transfer.pace.on_part_filled(number, size);

        if transfer.queue.is_empty() {
            // The final part will carry the current version vector, which covers entries that arrived
            // during the transfer. Queue those entries first.
            self.queue_missing(transfer);
        }
        let cut = self.cut_short(transfer, &entries);
        if !transfer.queue.is_empty() {
            let bytes = transfer.encode_part(number, entries, None);
            return BuiltPart {
                bytes,
                is_last: false,
            };
        }

        let marker = self.marker(transfer, cut);
        transfer.final_part(number, entries, marker)
    }

    /// Sends the final part of an exchange. Holds it back until all writes in its version vector are on disk.
    fn send_once_durable(&mut self, to: NodeId, way: Way, bytes: Vec<u8>) {
        let awaited_flush = if self.batch.has_changes() {
            Some(FlushId(self.last_flush + 1))
        } else {
            self.pending_flushes.back().map(|(flush, _)| *flush)
        };

        // Keep at most two waiting responses per peer: the oldest and this one. If the oldest were
        // dropped too, a peer that repeats its request faster than the disk writes would never get a
        // response.
        let mut waiting_for_peer = 0;
        self.deferred_markers.retain(|marker| {
            if marker.to != to {
                return true;
            }
            waiting_for_peer += 1;
            waiting_for_peer == 1
        });

        match awaited_flush {
            Some(flush) => self.deferred_markers.push_back(DeferredMarker {
                flush,
                to,
                way,
                bytes,
            }),
            None => self.outputs.push_back(Output::Send(to, way, bytes)),
        }
    }

    /// Takes entries from the queue until they exceed `budget` bytes. Returns (entries by origin, size).
    fn fill_part(&self, transfer: &mut Transfer, budget: usize) -> (Entries, usize) {
        let mut groups = Entries::new();
        let mut bytes = PART_HEAD_BYTES;
        while bytes < budget && !self.is_cut(bytes) {
            let Some(EntryRef {
                entry_id,
                slot,
                seq,
            }) = transfer.queue.pop_front()
            else {
                break;
            };
            if !self.table.holds(entry_id, slot, seq) {
                // The entry was superseded after it was queued.
                continue;
            }

            bytes += self.encoded_size(entry_id);
            let origin = self.origins[usize::from(slot)].origin;
            match groups.last_mut() {
                Some((last_origin, group)) if *last_origin == origin => {
                    group.push(self.wire_entry(entry_id))
                }
                _ => {
                    groups.push((origin, vec![self.wire_entry(entry_id)]));
                    bytes += GROUP_HEAD_BYTES;
                }
            }
        }
        (groups, bytes)
    }

    /// Injects [`Defect::TruncateAndAdvance`]: whether a part of this size ends the exchange early.
    fn is_cut(&self, bytes: usize) -> bool {
        Defect::TruncateAndAdvance.is_in(self.config.defect) && bytes >= 120
    }

    /// Injects [`Defect::TruncateAndAdvance`]: returns a version vector that ends at the last entry sent.
    fn cut_short(
        &self,
        transfer: &mut Transfer,
        entries: &[(Origin, Vec<Sent>)],
    ) -> Option<Vector> {
        let is_cut = Defect::TruncateAndAdvance.is_in(self.config.defect);
        if !is_cut || transfer.queue.is_empty() {
            return None;
        }

        let mut vector = Vector::default();
        for (origin, group) in entries {
            let last = group.last().map_or(0, |sent| sent.seq);
            vector.seen.push((*origin, Seen::up_to(last)));
        }
        transfer.queue.clear();
        Some(vector)
    }

    fn marker(&self, transfer: &Transfer, cut: Option<Vector>) -> Marker {
        let live = transfer.is_reset.then(|| self.dots_of_entries());
        Marker {
            vector: cut.unwrap_or_else(|| self.vector()),
            floors: self.floors_of(|_| true),
            live,
        }
    }
}
