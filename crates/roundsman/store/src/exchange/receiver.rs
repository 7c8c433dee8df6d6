//! The receiving side of an exchange: requests it, merges its parts and reports a stall.
//!
//! A peer that has nothing to send does not respond, so a request may stay unanswered. A new request makes
//! the sender start over, so the receiver first waits for a timeout, which adapts to the peer's latency. This
//! module does not know how parts are filled.

use std::collections::VecDeque;

use base::{Duration, NodeId, Time, Way};

use super::{ABORT, CONFIRM_EVERY, EXPIRY, Entries, FIRST_PROBE};
use crate::message::{Live, Marker, Message};
use crate::{FlushId, Output, Store};

/// The bounds on how long to wait for a response before requesting another exchange.
const TIMEOUT_MIN: Duration = Duration::from_millis(20);
const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The number of requests that are remembered for each peer.
const REQUESTS_MAX: usize = 8;
/// After this long without a new part, the receiver tells the sender again which parts it has.
const STALL: Duration = Duration::from_secs(1);
/// After this long without progress, the receiver may request a new exchange.
const GIVE_UP: Duration = Duration::from_secs(10);
/// A reset with more parts than this is received from only one peer at a time.
const LARGE_RESET: u32 = 64;
/// A sync with more parts than this is large: it exceeds what the sender sends before the first
/// confirmation.
const LARGE_SYNC: u32 = CONFIRM_EVERY;
/// If an exchange brings more new entries than this, the receiver does not push them to other peers.
const PUSHED_MAX: usize = 64;

/// Which way entries may flow as a result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// The peer sends what this node lacks.
    ReceiveOnly,
    /// In addition, a peer that lacks entries responds with its own version vector.
    Both,
}

/// How many parts an exchange has. The entries of a long exchange are not pushed to other peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parts {
    One,
    Several,
}

pub(super) struct Part {
    pub(super) exchange: u32,
    pub(super) number: u32,
    /// Whether the exchange is a full resync.
    pub(super) is_reset: bool,
    pub(super) entries: Entries,
    pub(super) marker: Option<Marker>,
}

impl Part {
    /// Whether this is a control message: an empty part whose `number` is a signal from the sender,
    /// and not a position in the exchange.
    const fn is_control(&self) -> bool {
        self.number >= FIRST_PROBE
    }
}

/// The exchanges that this node has requested from one peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    /// The latest requests, oldest first.
    recent: VecDeque<Request>,
    /// Whether this node is waiting for a response to the latest request.
    is_pending: bool,
    /// How long to wait for a response: about twice the measured time from a request to its first part.
    timeout: Duration,
    running: Option<Running>,
    /// The disk transaction that stores the last entries of the latest large sync. No new sync is requested
    /// until this transaction is on disk.
    large_sync_flush: Option<FlushId>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    exchange: u32,
    sent_at: Time,
    is_answered: bool,
}

/// An exchange in progress. All parts with a number below `next_part` have arrived.
#[derive(Clone, Debug)]
struct Running {
    exchange: u32,
    next_part: u32,
    advanced_at: Time,
    /// Whether no part has arrived for [`STALL`], and the sender has been notified of the stall.
    is_stalled: bool,
    /// The entries of a reset (full resync), which are merged only when the last part arrives.
    buffered: Entries,
    /// In a full resync, the sender lists the dots of all its entries. If that list is split over several
    /// parts, the pieces are collected here.
    live: Live,
}

impl Running {
    fn new(now: Time, exchange: u32) -> Self {
        Self {
            exchange,
            next_part: 0,
            advanced_at: now,
            is_stalled: false,
            buffered: Entries::new(),
            live: Live::default(),
        }
    }
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.running.is_none()
    }

    /// Stops waiting for a response, because the peer has nothing that this node lacks.
    pub(super) const fn expect_nothing(&mut self) {
        self.is_pending = false;
    }

    fn timeout(&self) -> Duration {
        self.timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }

    fn is_latest(&self, exchange: u32) -> bool {
        self.recent
            .back()
            .is_some_and(|request| request.exchange == exchange)
    }

    fn contains(&self, exchange: u32) -> bool {
        let is_running = self
            .running
            .as_ref()
            .is_some_and(|running| running.exchange == exchange);
        is_running || self.position(exchange).is_some()
    }

    /// The index in `recent` of the request for an exchange.
    fn position(&self, exchange: u32) -> Option<usize> {
        self.recent
            .iter()
            .position(|request| request.exchange == exchange)
    }

    /// Whether the last entries of a large sync are in transaction `flush` or a later one.
    fn has_completed_since(&self, flush: FlushId) -> bool {
        self.large_sync_flush
            .is_some_and(|large_sync_flush| large_sync_flush >= flush)
    }

    /// Whether a new exchange may be requested now. A new request makes the sender start over, so
    /// it must wait for an exchange that is advancing, and for a response that may be on its way.
    fn may_request(&self, now: Time, direction: Direction) -> bool {
        if self.is_advancing(now) {
            return false;
        }
        let Some(latest) = self.recent.back() else {
            return true;
        };

        let min_gap = if self.is_pending {
            self.timeout()
        } else if direction == Direction::Both {
            // Such a request may prompt one in return, so limit its rate.
            TIMEOUT_MIN
        } else {
            Duration::ZERO
        };
        now.since(latest.sent_at) >= min_gap
    }

    /// Whether an exchange is running, and its last part arrived recently.
    fn is_advancing(&self, now: Time) -> bool {
        let Some(running) = &self.running else {
            return false;
        };

        // A newer request makes the sender start over, so an older exchange gets less time.
        let patience = if self.is_latest(running.exchange) {
            self.timeout() + GIVE_UP
        } else {
            self.timeout()
        };
        now.since(running.advanced_at) < patience
    }

    /// Records a request that is being sent, and forgets the oldest if there are too many.
    fn add(&mut self, now: Time, exchange: u32) {
        if self.recent.len() == REQUESTS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(Request {
            exchange,
            sent_at: now,
            is_answered: false,
        });
        self.is_pending = true;
    }

    /// Records the arrival of part `number`, and returns the state of its exchange. The caller puts
    /// that state back into `self.running`, unless the part is the last.
    ///
    /// Returns `None` if the part is unrequested, a duplicate or out of order.
    fn advance(&mut self, now: Time, exchange: u32, number: u32) -> Option<Running> {
        let mut running = if number == 0 {
            self.start_exchange(now, exchange)?
        } else {
            let expects_part =
                |running: &mut Running| running.exchange == exchange && running.next_part == number;
            self.running.take_if(expects_part)?
        };

        running.next_part = number + 1;
        running.advanced_at = now;
        running.is_stalled = false;
        Some(running)
    }

    /// Handles the first part of an exchange, which answers a request, and returns the state of the
    /// new exchange. Returns `None` if the request is unknown or has already been answered.
    fn start_exchange(&mut self, now: Time, exchange: u32) -> Option<Running> {
        if self.is_latest(exchange) {
            self.is_pending = false;
        }

        let Some(index) = self.position(exchange) else {
            self.adapt_timeout_to_unknown_response();
            return None;
        };
        let request = &mut self.recent[index];
        if request.is_answered {
            return None;
        }
        request.is_answered = true;

        let latency = now.since(request.sent_at);
        self.adapt_timeout_to_latency(latency);
        Some(Running::new(now, exchange))
    }

    /// Sets the timeout to twice the time that a response took. One fast response does not shrink
    /// it below a quarter: a timeout of 8 s becomes 2 s, even if the response took only 10 ms.
    fn adapt_timeout_to_latency(&mut self, latency: Duration) {
        let shortest_allowed = self.timeout() / 4;
        self.timeout = (latency * 2).max(shortest_allowed);
    }

    /// Doubles the timeout if a response probably came so late that newer requests have pushed its
    /// own request out of `recent`.
    fn adapt_timeout_to_unknown_response(&mut self) {
        let is_list_full = self.recent.len() == REQUESTS_MAX;
        if is_list_full {
            self.timeout = self.timeout() * 2;
        }
    }

    /// Removes the request for a completed exchange, and all earlier requests, which are now redundant.
    fn finish(&mut self, exchange: u32) {
        let Some(index) = self.position(exchange) else {
            return;
        };
        for request in self.recent.drain(..=index) {
            self.running
                .take_if(|running| running.exchange == request.exchange);
        }
        self.recent.shrink_to_fit();
    }

    /// Drops expired state. If an exchange has stalled, returns a message that tells the sender how many
    /// parts have arrived.
    pub(super) fn check_progress(&mut self, now: Time) -> Option<Message> {
        let is_expired = |since| now.since(since) >= EXPIRY;
        self.running
            .take_if(|running| is_expired(running.advanced_at));
        let Some(running) = &mut self.running else {
            self.recent.retain(|request| !is_expired(request.sent_at));
            return None;
        };

        running.is_stalled = now.since(running.advanced_at) >= STALL;
        let more = Message::More(running.exchange, running.next_part);
        running.is_stalled.then_some(more)
    }
}

impl Store {
    /// Asks a peer for the entries that this node lacks, by sending it this node's version vector.
    /// Does nothing while an earlier exchange makes the request redundant.
    pub(crate) fn request_exchange(&mut self, to: NodeId, direction: Direction) {
        if self.would_fetch_entries_twice(to) {
            return;
        }

        // Give each exchange a random id, so that the parts of two exchanges cannot be confused.
        let exchange = u32::try_from(self.rng.word() >> 32).expect("the upper half");
        let requests = &mut self.peers.entry(to).or_default().requests;
        if !requests.may_request(self.now, direction) {
            return;
        }
        requests.add(self.now, exchange);

        let message = Message::Vector {
            exchange,
            answer: direction == Direction::Both,
            vector: self.claimed(),
        };
        let bytes = message.encode();
        let way = self.way_for_size(bytes.len());
        self.outputs.push_back(Output::Send(to, way, bytes));
    }

    /// Whether a request to `peer` would fetch many entries that have already arrived. A request
    /// lists only the dots on disk, so it omits the entries that are buffered or being written.
    ///
    /// An exchange that is running with `peer` itself is left to [`Requests::may_request`].
    fn would_fetch_entries_twice(&self, peer: NodeId) -> bool {
        let is_buffering_large_reset = self.reset_parts_from_peers_other_than(peer) > LARGE_RESET;
        is_buffering_large_reset || self.is_writing_large_sync()
    }

    /// Whether the last entries of a large sync with any peer are waiting for the disk.
    fn is_writing_large_sync(&self) -> bool {
        let Some(&(oldest_pending, _)) = self.pending_flushes.front() else {
            return false;
        };
        self.peers
            .values()
            .any(|peer| peer.requests.has_completed_since(oldest_pending))
    }

    /// How many parts have arrived of the furthest reset that a node other than `peer` is sending,
    /// or 0 if there is none. A reset that has stopped advancing does not count.
    fn reset_parts_from_peers_other_than(&self, peer: NodeId) -> u32 {
        let is_advancing_reset = |running: &&Running| {
            // Only a reset buffers its entries.
            let is_reset = !running.buffered.is_empty();
            is_reset && self.now.since(running.advanced_at) < GIVE_UP
        };
        self.peers
            .iter()
            .filter(|(id, _)| **id != peer)
            .filter_map(|(_, other)| other.requests.running.as_ref())
            .filter(is_advancing_reset)
            .map(|running| running.next_part)
            .max()
            .unwrap_or(0)
    }

    /// Whether `part` belongs to an unfinished reset that a large reset from another peer has
    /// overtaken.
    fn is_of_overtaken_reset(&self, from: NodeId, part: &Part) -> bool {
        let is_unfinished_reset = part.is_reset && part.marker.is_none();
        if !is_unfinished_reset {
            return false;
        }

        let other_part_count = self.reset_parts_from_peers_other_than(from);
        let is_other_large = other_part_count > LARGE_RESET;
        let is_other_ahead = other_part_count > part.number;
        is_other_large && is_other_ahead
    }

    /// Handles one part of an exchange that this node has requested, or a control message, with
    /// which the sender aborts the exchange or checks for lost parts.
    pub(super) fn receive_part(&mut self, from: NodeId, part: Part) {
        if part.is_control() {
            self.receive_control(from, part.exchange, part.number);
            return;
        }

        // A reset (full resync) may buffer the whole store. If a large one from another peer is
        // further along, abandon this one to save memory.
        let is_overtaken = self.is_of_overtaken_reset(from, &part);
        let requests = &mut self.peers.entry(from).or_default().requests;
        if is_overtaken {
            requests.running = None;
            return;
        }

        match requests.advance(self.now, part.exchange, part.number) {
            Some(running) => self.receive_expected_part(from, running, part),
            None => self.receive_unexpected_part(from, &part),
        }
    }

    /// Handles a part that is repeated, out of order or unrequested. It cannot help to complete an
    /// exchange, but its entries are still merged if this node has asked for them.
    fn receive_unexpected_part(&mut self, from: NodeId, part: &Part) {
        // The entries of a reset cannot be merged alone, because they may no longer name the writes
        // that they replaced.
        if part.is_reset {
            return;
        }

        let requests = &self.peers.entry(from).or_default().requests;
        let was_requested = requests.contains(part.exchange);
        if was_requested {
            self.merge_part(from, &part.entries, Parts::Several);
        }
    }

    /// Handles the part that the exchange `running` was waiting for. The caller has already counted
    /// it in `running.next_part`.
    fn receive_expected_part(&mut self, from: NodeId, mut running: Running, part: Part) {
        let entries_to_merge = if part.is_reset {
            // The entries of a reset may no longer name the writes that they replaced. Buffer them
            // until the last part, which tells this node which of its own entries to drop.
            running.buffered.extend(part.entries);
            Entries::new()
        } else {
            part.entries
        };

        match part.marker {
            None => self.continue_exchange(from, running, &entries_to_merge),
            // A reset ends with a list of all the sender's entries. A long list comes in pieces.
            Some(piece) if piece.is_piece() => {
                running.live.append(piece.live.unwrap_or_default());
                self.continue_exchange(from, running, &entries_to_merge);
            }
            Some(marker) => self.receive_last_part(from, running, entries_to_merge, marker),
        }
    }

    /// Merges the `entries` of a part that is not the last, and keeps `running` for the next part.
    /// Confirms every few parts, so that the sender can send more.
    fn continue_exchange(&mut self, from: NodeId, running: Running, entries: &Entries) {
        let exchange = running.exchange;
        let part_count = running.next_part;
        self.peers.entry(from).or_default().requests.running = Some(running);

        self.merge_part(from, entries, Parts::Several);
        if part_count.is_multiple_of(CONFIRM_EVERY) {
            self.confirm_parts(from, exchange, part_count);
        }
    }

    /// Tells the sender that the first `part_count` parts of an exchange have arrived.
    fn confirm_parts(&mut self, sender: NodeId, exchange: u32, part_count: u32) {
        self.send(sender, Way::Stream, &Message::More(exchange, part_count));
    }

    /// Ends an exchange whose parts have all arrived. `entries` and `marker` are from the last part.
    fn receive_last_part(
        &mut self,
        from: NodeId,
        mut running: Running,
        mut entries: Entries,
        mut marker: Marker,
    ) {
        let part_count = running.next_part;
        let parts = if part_count > 1 {
            Parts::Several
        } else {
            Parts::One
        };

        let flush = self.next_flush();
        let requests = &mut self.peers.entry(from).or_default().requests;
        requests.finish(running.exchange);
        if part_count > LARGE_SYNC {
            // A request lists only the dots on disk. New requests must therefore wait for this
            // transaction, or they would fetch the same entries again.
            requests.large_sync_flush = Some(flush);
        }

        // A marker that lists the sender's entries (`live`) ends a full resync, whose entries have
        // been buffered. Any other marker ends an ordinary sync.
        entries.append(&mut running.buffered);
        if let Some(last_piece) = marker.live.take() {
            running.live.append(last_piece);
            self.start_reset(from, entries, marker, running.live, parts);
        } else {
            self.merge_part(from, &entries, parts);
            self.complete_exchange(from, marker);
        }

        if parts == Parts::Several {
            // Confirm the final parts too, so that the sender can free its copies of them.
            self.confirm_parts(from, running.exchange, part_count);
        }
    }

    /// Handles a control message, which is an empty part with a special `number`. [`ABORT`] ends
    /// the running exchange.
    ///
    /// Any other number is a *probe*, which the sender sends after this node has reported a stall.
    /// Streams keep their order, so an echo of the probe tells the sender that the unconfirmed
    /// parts before it were lost. If parts are arriving again, they were only slow, and no echo is
    /// sent.
    fn receive_control(&mut self, from: NodeId, exchange: u32, number: u32) {
        let requests = &mut self.peers.entry(from).or_default().requests;
        let Some(running) = &requests.running else {
            return;
        };
        if running.exchange != exchange {
            return;
        }

        if number == ABORT {
            requests.running = None;
        } else if running.is_stalled {
            let echo = Message::More(exchange, number);
            self.send(from, Way::Stream, &echo);
        }
    }

    /// Merges entries of an exchange, and decides whether the new ones are too many to push to
    /// other peers.
    pub(crate) fn merge_part(&mut self, from: NodeId, entries: &Entries, parts: Parts) {
        for (origin, group) in entries {
            for sent in group {
                self.merge(*origin, sent, from);
            }
        }

        let new_count = self.batch.new_entries.len();
        self.batch.is_bulk = match parts {
            Parts::One => new_count > PUSHED_MAX,
            Parts::Several => new_count > 0,
        };
    }
}
