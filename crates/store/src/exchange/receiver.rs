//! The receiving side of an exchange: requests it, merges its parts and reports a stall.
//!
//! A peer that has nothing to send does not respond, so a request may stay unanswered. A new request makes
//! the sender start over, so the receiver first waits for a timeout, which adapts to the peer's latency. This
//! module does not know how parts are filled.

use std::collections::VecDeque;

use base::{Duration, NodeId, Time, Way};

use super::{CONFIRM_EVERY, EXPIRY, Entries, PROBE, Peer, UNKNOWN};
use crate::message::{Live, Marker, Message};
use crate::{FlushId, Output, Store};

/// The bounds on how long to wait for a response before requesting another exchange.
const TIMEOUT_MIN: Duration = Duration::from_millis(20);
const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The number of requests that are remembered for each peer.
const REQUESTS: usize = 8;
/// After this long without a new part, the receiver tells the sender again which parts it has.
const STALL: Duration = Duration::from_secs(1);
/// After this long without progress, the receiver may request a new exchange.
const GIVE_UP: Duration = Duration::from_secs(10);
/// A reset (full resync) with at least this many parts is received from only one peer at a time.
const LARGE_RESET: u32 = 64;
/// If an exchange brings more new entries than this, the receiver does not push them to other peers.
const PUSHED_MAX: usize = 64;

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
    completed_in: Option<FlushId>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    exchange: u32,
    sent_at: Time,
    is_answered: bool,
}

/// An exchange in progress. All parts with a number below `next` have arrived.
#[derive(Clone, Debug)]
struct Running {
    exchange: u32,
    next: u32,
    advanced_at: Time,
    /// Whether no part has arrived for [`STALL`], and the sender has been notified of the stall.
    is_stalled: bool,
    /// The entries of a reset (full resync), which are merged only when the last part arrives.
    buffered: Entries,
    /// In a full resync, the sender lists the dots of all its entries. If that list is split over several
    /// parts, the pieces are collected here.
    live: Live,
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
        self.recent.back().is_some_and(|it| it.exchange == exchange)
    }

    fn contains(&self, exchange: u32) -> bool {
        let mut running = self.running.iter().map(|it| it.exchange);
        running.any(|id| id == exchange) || self.recent.iter().any(|it| it.exchange == exchange)
    }

    /// Whether a new exchange may be requested, because no earlier exchange is advancing or awaits a
    /// response. If the new request asks for the peer's version vector (`answer`), at least `TIMEOUT_MIN`
    /// must have passed since the last request.
    fn is_idle(&self, now: Time, answer: bool) -> bool {
        let is_advancing = self.running.as_ref().is_some_and(|running| {
            let limit = match self.is_latest(running.exchange) {
                true => self.timeout() + GIVE_UP,
                false => self.timeout(),
            };
            now.since(running.advanced_at) < limit
        });
        let pause = match (self.is_pending, answer) {
            (true, _) => self.timeout(),
            (false, true) => TIMEOUT_MIN,
            (false, false) => Duration::ZERO,
        };
        let latest = self.recent.back();
        !is_advancing && latest.is_none_or(|it| now.since(it.sent_at) >= pause)
    }

    fn add(&mut self, now: Time, exchange: u32) {
        if self.recent.len() == REQUESTS {
            self.recent.pop_front();
        }
        self.recent.push_back(Request {
            exchange,
            sent_at: now,
            is_answered: false,
        });
        self.is_pending = true;
    }

    /// Records the arrival of part `number`, and returns the updated state of its exchange, or `None` if the
    /// part is unexpected. Part 0 creates the state. For later parts, the state is moved out of
    /// `self.running`.
    fn advance(&mut self, now: Time, exchange: u32, number: u32) -> Option<Running> {
        let (buffered, live) = if number == 0 {
            self.measure(now, exchange).then(Default::default)?
        } else {
            let is_next = |it: &mut Running| it.exchange == exchange && it.next == number;
            let running = self.running.take_if(is_next)?;
            (running.buffered, running.live)
        };
        Some(Running {
            exchange,
            next: number + 1,
            advanced_at: now,
            is_stalled: false,
            buffered,
            live,
        })
    }

    /// Adapts the timeout when part 0 arrives. Returns false if the part is unrequested or a duplicate.
    fn measure(&mut self, now: Time, exchange: u32) -> bool {
        let timeout = self.timeout();
        self.is_pending &= !self.is_latest(exchange);
        let Some(request) = self.recent.iter_mut().find(|it| it.exchange == exchange) else {
            if self.recent.len() == REQUESTS {
                // The request is no longer in `recent`, so this response is very late. Double the timeout.
                self.timeout = timeout * 2;
            }
            return false;
        };
        if std::mem::replace(&mut request.is_answered, true) {
            return false;
        }
        self.timeout = (now.since(request.sent_at) * 2).max(timeout / 4);
        true
    }

    /// Removes the request for a completed exchange, and all earlier requests, which are now redundant.
    fn finish(&mut self, exchange: u32) {
        let Some(at) = self.recent.iter().position(|it| it.exchange == exchange) else {
            return;
        };
        for request in self.recent.drain(..=at) {
            self.running.take_if(|it| it.exchange == request.exchange);
        }
        self.recent.shrink_to_fit();
    }

    /// Drops expired state. If an exchange has stalled, returns a message that tells the sender how many
    /// parts have arrived.
    pub(super) fn check(&mut self, now: Time) -> Option<Message> {
        let is_expired = |since| now.since(since) >= EXPIRY;
        self.running.take_if(|it| is_expired(it.advanced_at));
        let Some(running) = &mut self.running else {
            self.recent.retain(|it| !is_expired(it.sent_at));
            return None;
        };
        running.is_stalled = now.since(running.advanced_at) >= STALL;
        let more = Message::More(running.exchange, running.next);
        running.is_stalled.then_some(more)
    }
}

impl Store {
    /// Asks a peer for missing entries by sending this node's version vector, unless an exchange is running.
    /// If `answer` is true, a peer that lacks entries responds with its own version vector.
    pub(crate) fn request_exchange(&mut self, to: NodeId, answer: bool) {
        // Send no request while the entries of a large sync are waiting for the disk. A request lists only
        // the dots on disk, so the peer would send those entries again.
        let unwritten = self.pending_flushes.front().map(|(flush, _)| *flush);
        let is_writing = |it: &Peer| unwritten.is_some() && it.requests.completed_in >= unwritten;
        if self.has_reset_beyond(to, 0) || self.peers.values().any(is_writing) {
            return;
        }
        // Give each exchange a random id, so that parts of two exchanges cannot be mistaken for one exchange.
        let exchange = u32::try_from(self.rng.word() >> 32).expect("the upper half");
        let requests = &mut self.peers.entry(to).or_default().requests;
        if !requests.is_idle(self.now, answer) {
            return;
        }
        requests.add(self.now, exchange);
        let message = Message::Vector {
            exchange,
            answer,
            vector: self.claimed(),
        };
        let bytes = message.encode();
        let way = self.way(bytes.len());
        self.outputs.push_back(Output::Send(to, way, bytes));
    }

    /// Whether a node other than `peer` is sending a large full resync that is advancing and is past part
    /// `number`. Callers use this to avoid two full resyncs at once, because each buffers the whole store.
    fn has_reset_beyond(&self, peer: NodeId, number: u32) -> bool {
        let others = self.peers.iter().filter(|(id, _)| **id != peer);
        let mut running = others.filter_map(|(_, it)| it.requests.running.as_ref());
        running.any(|it| {
            it.next > number.max(LARGE_RESET)
                && !it.buffered.is_empty()
                && self.now.since(it.advanced_at) < GIVE_UP
        })
    }

    pub(super) fn receive_part(
        &mut self,
        from: NodeId,
        exchange: u32,
        number: u32,
        whole: bool,
        mut entries: Entries,
        mut marker: Option<Marker>,
    ) {
        if number >= PROBE {
            self.receive_signal(from, exchange, number);
            return;
        }
        let is_redundant = whole && marker.is_none() && self.has_reset_beyond(from, number);
        let requests = &mut self.peers.entry(from).or_default().requests;
        if is_redundant {
            requests.running = None;
            return;
        }
        let Some(mut running) = requests.advance(self.now, exchange, number) else {
            // The part is out of order, so this sync must not advance the version vector. Merge the part's
            // entries anyway, unless the sync is a full resync (`whole`). Merging is safe in an ordinary
            // sync, because the sender has checked that this node missed no garbage-collected write.
            if !whole && requests.contains(exchange) {
                self.merge_part(from, &entries, true);
            }
            return;
        };
        let next = running.next;
        if whole {
            // This is a full resync, whose entries may no longer name the writes that they replaced. Buffer
            // the entries until the last part, which tells this node which of its own entries to drop.
            running.buffered.append(&mut entries);
        }
        if let Some(piece) = marker.take_if(|it| it.is_piece()) {
            running.live.append(piece.live.unwrap_or_default());
        }
        if let Some(mut marker) = marker {
            requests.finish(exchange);
            if number >= CONFIRM_EVERY {
                requests.completed_in = Some(FlushId(self.flush + 1));
            }
            entries.append(&mut running.buffered);
            if let Some(last) = marker.live.take() {
                running.live.append(last);
                self.start_reset(from, entries, (marker, running.live), number > 0);
            } else {
                self.merge_part(from, &entries, number > 0);
                self.complete(from, marker);
            }
            if number > 0 {
                // Confirm the final parts too, so that the sender can free its copies of them.
                self.send(from, Way::Stream, &Message::More(exchange, next));
            }
            return;
        }
        requests.running = Some(running);
        self.merge_part(from, &entries, true);
        if next.is_multiple_of(CONFIRM_EVERY) {
            self.send(from, Way::Stream, &Message::More(exchange, next));
        }
    }

    /// Handles a control message (an empty part): echoes a [`PROBE`], or ends the exchange on [`UNKNOWN`].
    fn receive_signal(&mut self, from: NodeId, exchange: u32, number: u32) {
        let running = &mut self.peers.entry(from).or_default().requests.running;
        match running {
            Some(it) if it.exchange == exchange && number == UNKNOWN => *running = None,
            Some(it) if it.exchange == exchange && it.is_stalled => {
                self.send(from, Way::Stream, &Message::More(exchange, number));
            }
            _ => {}
        }
    }

    pub(crate) fn merge_part(&mut self, from: NodeId, entries: &Entries, is_one_of_many: bool) {
        for (origin, group) in entries {
            for sent in group {
                self.merge(*origin, sent, from);
            }
        }
        let fresh = self.batch.fresh.len();
        self.batch.is_bulk = fresh > if is_one_of_many { 0 } else { PUSHED_MAX };
    }
}
