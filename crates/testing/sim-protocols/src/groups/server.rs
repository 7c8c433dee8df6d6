//! The simulated registry: one shared state behind servers that may be slow, unreachable or without
//! a leader.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use base::{Duration, Rng, Time, Way};
use registry::{Event, History, Key, Op, Reply, Revision, State};

use super::member::Observation;
use super::messages::{Connection, Message, MessageTable};
use world::Effect;

#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) state: State,
    history: History,
    backup: State,
    /// Each watcher's prefix, and the last revision that was sent to it.
    watchers: BTreeMap<SocketAddr, (Connection, Key, Revision)>,
}

pub(super) type Quorum = Rc<RefCell<SharedState>>;

const HISTORY_LENGTH: usize = 100_000;

impl SharedState {
    pub(super) fn new() -> Quorum {
        Rc::new(RefCell::new(Self {
            state: State::new(),
            history: History::new(Revision(0), HISTORY_LENGTH),
            backup: State::new(),
            watchers: BTreeMap::new(),
        }))
    }

    fn apply(&mut self, op: &Op) -> (Reply, Vec<Event>) {
        let (reply, events) = self.state.apply(op);
        if !events.is_empty() {
            self.history.push(events.clone());
        }
        (reply, events)
    }

    /// Restores the backup, or empties the state.
    fn restore(&mut self, wiped: bool) {
        self.state = if wiped {
            State::new()
        } else {
            self.backup.clone()
        };
        self.history = History::new(self.state.revision(), HISTORY_LENGTH);
        self.watchers.clear();
    }
}

#[derive(Debug)]
pub(super) struct Server {
    quorum: Quorum,
    transit: MessageTable,
    rng: Rng,
    /// The server has no leader until this time.
    leaderless: Time,
    waiting: VecDeque<(SocketAddr, Message)>,
    pub(super) effects: VecDeque<Effect<Observation>>,
}

impl Server {
    pub(super) const fn new(quorum: Quorum, transit: MessageTable, seed: u64) -> Self {
        Self {
            quorum,
            transit,
            rng: Rng::new(seed),
            leaderless: Time::ZERO,
            waiting: VecDeque::new(),
            effects: VecDeque::new(),
        }
    }

    pub(super) fn received(&mut self, now: Time, from: SocketAddr, bytes: &[u8]) {
        let Some(message) = self.transit.open(bytes) else {
            return;
        };
        if now < self.leaderless {
            self.waiting.push_back((from, message));
        } else {
            self.serve(from, message);
        }
    }

    fn serve(&mut self, from: SocketAddr, message: Message) {
        match message {
            Message::Request(connection, ticket, op) => {
                let reply = self.apply(&op);
                self.send(from, Message::Response(connection, ticket, reply));
            }
            Message::Watch(connection, prefix, after) => {
                self.watch(from, connection, prefix, after)
            }
            Message::Response(..) | Message::Events(..) | Message::Gap(_) => {}
        }
    }

    fn apply(&mut self, op: &Op) -> Reply {
        let (reply, events) = self.quorum.borrow_mut().apply(op);
        if let Some(last) = events.last().map(Event::revision) {
            self.notify(last, &events);
        }
        reply
    }

    fn notify(&mut self, last: Revision, events: &[Event]) {
        let mut messages = Vec::new();
        for (to, (connection, prefix, sent)) in &mut self.quorum.borrow_mut().watchers {
            let of_prefix = events.iter().filter(|e| e.key().starts_with(&**prefix));
            let events: Vec<Event> = of_prefix.cloned().collect();
            if !events.is_empty() {
                messages.push((*to, Message::Events(*connection, *sent, last, events)));
                *sent = last;
            }
        }
        for (to, message) in messages {
            self.send(to, message);
        }
    }

    fn watch(&mut self, from: SocketAddr, connection: Connection, prefix: Key, after: Revision) {
        let mut shared_state = self.quorum.borrow_mut();
        let latest = shared_state.state.revision();
        let since = shared_state.history.since(&prefix, after);
        let message = match since.filter(|_| after <= latest) {
            Some(events) => {
                let watcher = (connection, prefix, latest);
                shared_state.watchers.insert(from, watcher);
                Message::Events(connection, after, latest, events)
            }
            None => Message::Gap(connection),
        };
        drop(shared_state);
        self.send(from, message);
    }

    fn send(&mut self, to: SocketAddr, message: Message) {
        let bytes = self.transit.send(message);
        self.effects.push_back(Effect::Send(to, Way::Stream, bytes));
    }

    /// Applies an operator's write.
    pub(super) fn written(&mut self, op: &Op) {
        self.apply(op);
    }

    pub(super) fn back_up(&self) {
        let mut shared_state = self.quorum.borrow_mut();
        shared_state.backup = shared_state.state.clone();
    }

    pub(super) fn restore(&self, wiped: bool) {
        self.quorum.borrow_mut().restore(wiped);
    }

    pub(super) fn lose_leader(&mut self, now: Time, span: Duration) {
        self.leaderless = now + span;
    }

    /// Handles queued requests once there is a leader again. Some are lost, and some are applied
    /// without a response.
    pub(super) fn tick(&mut self, now: Time) {
        if now < self.leaderless {
            return;
        }
        for (from, message) in std::mem::take(&mut self.waiting) {
            match message {
                Message::Request(_, _, op) if self.rng.chance(30) => {
                    self.apply(&op);
                }
                Message::Request(..) if self.rng.chance(40) => {}
                message => self.serve(from, message),
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then_some(self.leaderless)
    }
}
