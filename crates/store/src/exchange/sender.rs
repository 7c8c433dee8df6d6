//! The sending side of an exchange: fills parts, keeps a window of them in flight, and resends
//! those that a broken connection has lost.
//!
//! A repeated confirmation can mean a lost part or just a slow link. To find out, the sender sends a *probe*,
//! an empty part that the receiver echoes. Streams keep their order, so an earlier part that is still
//! unconfirmed after the echo is lost. This module does not know when a peer requests an exchange.

use std::collections::VecDeque;

use base::{NodeId, Origin, Time, Way};

use super::pace::Pace;
use super::{CONFIRM_EVERY, EXPIRY, PART_MAX, PROBE, PeerVector, UNKNOWN};
use crate::message::{Live, Marker, Message, Sent, Vector, size_of};
use crate::table::EntryId;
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
const RUN: usize = 64;

/// An outgoing exchange.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    exchange: u32,
    has: PeerVector,
    resets: bool,
    /// The entries that have not been sent yet.
    queue: VecDeque<(EntryId, Slot, u64)>,
    /// The progress of `queue_missing`, which runs again before the last part to pick up new entries. Each
    /// origin has a pair: the dots that are queued or need not be sent, and the entry at which to resume.
    scanned: Vec<(Seen, Option<EntryId>)>,
    /// The encoded parts that remain to be sent, in order, if the final [`Marker`] had to be split.
    tail: VecDeque<Vec<u8>>,
    /// The number of parts that the receiver has confirmed.
    confirmed: u32,
    /// The parts sent but not yet confirmed.
    unconfirmed: VecDeque<InFlight>,
    /// Whether the final part, which carries the [`Marker`], has been built.
    has_marker: bool,
    /// The number of [`PROBE`]s sent to find out whether parts were lost.
    probes: u32,
    last_response_at: Time,
    pace: Pace,
}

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
    fn next(&self) -> u32 {
        self.confirmed + u32::try_from(self.unconfirmed.len()).expect("at most a window")
    }

    fn is_window_open(&self) -> bool {
        // Send fewer parts until the first confirmation: the link's speed is unknown, and the
        // receiver may still restart the exchange.
        let window = match self.confirmed {
            0 => CONFIRM_EVERY,
            _ => WINDOW,
        };
        !self.has_marker && self.next() < self.confirmed + window
    }

    fn confirm(&mut self, now: Time, next: u32) {
        let count = next.min(self.next()) - self.confirmed;
        self.confirmed += count;
        if let Some(last) = self.unconfirmed.drain(..count as usize).next_back() {
            self.pace.confirmed(last.size, now.since(last.sent_at));
        }
    }
}

impl Store {
    #[cfg(test)]
    pub(crate) fn queued_for_transfers(&self) -> usize {
        let transfers = self.peers.values().filter_map(|it| it.transfer.as_ref());
        transfers.map(|it| it.queue.len()).sum()
    }

    /// Starts to send everything that a peer lacks, in place of any earlier transfer.
    pub(super) fn start_transfer(&mut self, to: NodeId, exchange: u32, has: PeerVector) {
        let running = &mut self.peers.entry(to).or_default().transfer;
        if running.as_ref().is_some_and(|it| it.exchange == exchange) {
            // This exchange is already running, so the request is a duplicate from the network.
            return;
        }
        *running = None;
        let mut transfer = Box::new(Transfer {
            exchange,
            resets: self.has_missed(&has),
            has,
            queue: VecDeque::new(),
            scanned: Vec::new(),
            tail: VecDeque::new(),
            confirmed: 0,
            unconfirmed: VecDeque::new(),
            has_marker: false,
            probes: 0,
            last_response_at: self.now,
            pace: Pace::new(),
        });
        self.queue_missing(&mut transfer);
        self.fill_window(to, &mut transfer);
        // Keep the transfer's state for resends only if the transfer has several parts. A receiver asks for a
        // resend only after one part has arrived, and by then a one-part transfer is complete.
        if transfer.next() > 1 {
            self.peers.entry(to).or_default().transfer = Some(transfer);
        }
    }

    /// Handles the receiver's confirmation of all parts below `next`. If `next` is at least [`PROBE`], the
    /// message is instead the echo of a probe, an empty part that tests whether earlier parts were lost.
    pub(super) fn receive_confirmation(&mut self, from: NodeId, exchange: u32, next: u32) {
        let running = &mut self.peers.entry(from).or_default().transfer;
        let Some(mut transfer) = running.take_if(|it| it.exchange == exchange) else {
            self.signal(from, exchange, UNKNOWN);
            return;
        };
        if !transfer.has_marker && !transfer.resets && self.has_missed(&transfer.has) {
            // Since the transfer began, this node has garbage-collected writes that the receiver lacks. Abort
            // the transfer, so that the receiver's next request gets a full resync.
            self.signal(from, exchange, UNKNOWN);
            return;
        }
        transfer.last_response_at = self.now;
        if next >= PROBE {
            self.resend_lost(from, &mut transfer, next - PROBE);
        } else if next > transfer.confirmed {
            transfer.confirm(self.now, next);
            self.fill_window(from, &mut transfer);
        } else {
            transfer.probes = (transfer.probes + 1) % (UNKNOWN - PROBE);
            self.signal(from, exchange, PROBE + transfer.probes);
        }
        if !transfer.unconfirmed.is_empty() {
            self.peers.entry(from).or_default().transfer = Some(transfer);
        }
    }

    /// Sends a control message in the form of an empty part, whose `number` is a [`PROBE`] or [`UNKNOWN`].
    fn signal(&mut self, to: NodeId, exchange: u32, number: u32) {
        let part = Message::Part {
            exchange,
            number,
            whole: false,
            entries: Vec::new(),
            marker: None,
        };
        self.send(to, Way::Stream, &part);
    }

    /// Handles the receiver's echo of a [`PROBE`]. Streams keep their order, so a part that was sent before
    /// the probe and is unconfirmed has been lost. In that case, resends the unconfirmed parts.
    fn resend_lost(&mut self, to: NodeId, transfer: &mut Transfer, probe: u32) {
        let first = transfer.unconfirmed.front();
        if first.is_none_or(|part| part.probes >= probe) {
            return;
        }
        // The final part may not have been sent yet, because it waits for the disk. If so, do not resend it.
        let is_held = transfer.has_marker && self.deferred_markers.iter().any(|held| held.1 == to);
        let count = transfer.unconfirmed.len() - usize::from(is_held);
        for part in transfer.unconfirmed.iter_mut().take(count) {
            (part.sent_at, part.probes) = (self.now, transfer.probes);
            let send = Output::Send(to, Way::Stream, part.bytes.clone());
            self.outputs.push_back(send);
        }
    }

    /// Whether the peer lacks writes that were garbage-collected here, and so needs a reset (full resync).
    fn has_missed(&self, has: &PeerVector) -> bool {
        let is_missed =
            |(slot, known): (Slot, &OriginState)| known.floor > 0 && has.reach(slot) < known.floor;
        !Defect::FloorIgnored.is_in(self.config.defect) && (0..).zip(&self.known).any(is_missed)
    }

    /// Queues the oldest entries that the peer lacks and that no earlier call has queued. If a call queues
    /// nothing, all missing entries have been queued.
    fn queue_missing(&self, transfer: &mut Transfer) {
        (transfer.scanned).resize(self.known.len(), Default::default());
        let mut all = transfer.has.seen.iter().peekable();
        let mut origins = Vec::new();
        for ((slot, known), scan) in (0..).zip(&self.known).zip(&mut transfer.scanned) {
            if let Some((_, has)) = all.next_if(|(of, _)| **of == slot) {
                scan.0.join(has);
            }
            let first = known.seen.first_not_in(&scan.0);
            origins.extend(first.map(|first| (slot, &known.seen, first, scan)));
        }
        let share = (SCAN_MAX / origins.len().max(1)).max(RUN);
        let mut lists: VecDeque<Vec<(EntryId, Slot, u64)>> = VecDeque::new();
        for (slot, seen, first, (scanned, stopped_at)) in origins {
            let mut missing = (self.table.since(slot, first, *stopped_at))
                .map(|at| (at, slot, self.table.dot(at).1))
                .filter(|(_, _, seq)| !scanned.has(*seq));
            let found = missing.by_ref().take(share).collect();
            let next = missing.next();
            drop(missing);
            *stopped_at = next.map(|it| it.0);
            let end = next.map_or(u64::MAX, |it| it.2 - 1);
            (seen.ranges()).for_each(|(first, last)| scanned.add(first, last.min(end)));
            if Some(slot) == self.mine {
                lists.push_front(found);
            } else {
                lists.push_back(found);
            }
        }
        // Interleave the origins, so that none waits behind an origin with many entries.
        let mut lists: VecDeque<_> = lists.iter().map(|list| list.chunks(RUN)).collect();
        while let Some(mut list) = lists.pop_front() {
            if let Some(chunk) = list.next() {
                transfer.queue.extend(chunk);
                lists.push_back(list);
            }
        }
    }

    /// Sends new parts until too many are unconfirmed or the final part has been built.
    fn fill_window(&mut self, to: NodeId, transfer: &mut Transfer) {
        while transfer.is_window_open() {
            let number = transfer.next();
            let (bytes, is_last) = match transfer.tail.pop_front() {
                Some(bytes) => (bytes, transfer.tail.is_empty()),
                None => self.next_part(transfer),
            };
            transfer.unconfirmed.push_back(InFlight {
                bytes: bytes.clone(),
                size: transfer.pace.size(),
                sent_at: self.now,
                probes: transfer.probes,
            });
            // Parts must arrive in order, so only a one-part exchange may use a datagram.
            let way = match number == 0 && is_last {
                true => self.way(bytes.len()),
                false => Way::Stream,
            };
            if is_last {
                transfer.has_marker = true;
                transfer.queue.shrink_to_fit();
                self.send_from_disk(to, way, bytes);
            } else {
                self.outputs.push_back(Output::Send(to, way, bytes));
            }
        }
    }

    /// Builds the next part, and returns whether it is the final one, which carries the [`Marker`].
    fn next_part(&self, transfer: &mut Transfer) -> (Vec<u8>, bool) {
        let exchange = transfer.exchange;
        let number = transfer.next();
        let whole = transfer.resets;
        let (entries, size) = self.fill_part(transfer, transfer.pace.budget());
        transfer.pace.filled(number, size);
        if transfer.queue.is_empty() {
            // The final part will carry the current version vector, which covers entries that arrived during
            // the transfer. Queue those entries first.
            self.queue_missing(transfer);
        }
        let cut = self.cut_short(transfer, &entries);
        let is_last = transfer.queue.is_empty();
        let marker = is_last.then(|| Box::new(self.marker(transfer, cut)));
        let part = |number, entries, marker| Message::Part {
            exchange,
            number,
            whole,
            entries,
            marker,
        };
        let message = part(number, entries, marker);
        let bytes = message.encode();
        let Message::Part {
            entries,
            marker: Some(mut marker),
            ..
        } = message
        else {
            return (bytes, false);
        };
        // `live` lists the dots of all entries for a full resync. Older releases read it only from the final
        // part, so split it into separate parts only if the final part exceeds `PART_MAX`.
        let Some(live) = marker.live.as_mut().filter(|_| bytes.len() > PART_MAX) else {
            return (bytes, true);
        };
        let pieces = (number + 1..).zip(Live::pieces(&std::mem::take(live), LIVE_DOTS_MAX));
        let pieces = pieces.map(|(number, piece)| {
            part(number, Vec::new(), Some(Box::new(Marker::piece(piece)))).encode()
        });
        transfer.tail = pieces.collect();
        let last = number + 1 + u32::try_from(transfer.tail.len()).expect("fewer than the entries");
        transfer
            .tail
            .push_back(part(last, Vec::new(), Some(marker)).encode());
        (part(number, entries, None).encode(), false)
    }

    /// Sends the final part of an exchange. Holds it back until all writes in its version vector are on disk.
    fn send_from_disk(&mut self, to: NodeId, way: Way, bytes: Vec<u8>) {
        let is_changed = !self.batch.learned.is_empty() || !self.batch.writes.is_empty();
        let flush = if is_changed {
            Some(FlushId(self.flush + 1))
        } else {
            self.pending_flushes.back().map(|(flush, _)| *flush)
        };
        // Keep at most two waiting responses per peer: the oldest and this one. If the oldest were dropped
        // too, a peer that repeats its request faster than the disk writes would never get a response.
        let mut is_oldest = true;
        self.deferred_markers
            .retain(|held| held.1 != to || std::mem::take(&mut is_oldest));
        match flush {
            Some(flush) => self.deferred_markers.push_back((flush, to, way, bytes)),
            None => self.outputs.push_back(Output::Send(to, way, bytes)),
        }
    }

    /// Takes entries from the queue until they exceed `budget` bytes. Returns (entries by origin, size).
    fn fill_part(
        &self,
        transfer: &mut Transfer,
        budget: usize,
    ) -> (Vec<(Origin, Vec<Sent>)>, usize) {
        let mut groups: Vec<(Origin, Vec<Sent>)> = Vec::new();
        let mut bytes = 32;
        while bytes < budget && !self.is_cut(bytes) {
            let Some((at, slot, seq)) = transfer.queue.pop_front() else {
                break;
            };
            if !self.table.is(at, slot, seq) {
                // The entry was superseded after it was queued.
                continue;
            }
            let origin = self.known[usize::from(slot)].origin;
            let over = self.contexts.get(&at).map_or(0, |c| c.over.len() + 1);
            bytes += size_of(seq, self.table.key(at).len(), self.table.value(at), over);
            match groups.last_mut() {
                Some((last, group)) if *last == origin => group.push(self.entry(at)),
                _ => {
                    groups.push((origin, vec![self.entry(at)]));
                    bytes += 12;
                }
            }
        }
        (groups, bytes)
    }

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
        let live = transfer.resets.then(|| self.all_live());
        Marker {
            vector: cut.unwrap_or_else(|| self.vector()),
            floors: self.floors_of(|_| true),
            live,
        }
    }
}
