//! The registry: one state that all servers agree on, and servers that may be slow, deaf or without a leader.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use base::{Duration, Rng, Time, Way};
use registry::{Event, History, Key, Op, Reply, Revision, State};

use super::member::Observation;
use super::post::{Letter, Post, Session};
use world::Effect;

/// What all servers have agreed on.
#[derive(Debug)]
pub(super) struct Agreed {
    pub(super) state: State,
    history: History,
    backup: State,
    /// Who watches what, and up to where each was told.
    watchers: BTreeMap<SocketAddr, (Session, Key, Revision)>,
}

pub(super) type Quorum = Rc<RefCell<Agreed>>;

const PAST: usize = 100_000;

impl Agreed {
    pub(super) fn new() -> Quorum {
        Rc::new(RefCell::new(Self {
            state: State::new(),
            history: History::new(Revision(0), PAST),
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

    /// An older state comes back, or none at all.
    fn restore(&mut self, wiped: bool) {
        self.state = if wiped {
            State::new()
        } else {
            self.backup.clone()
        };
        self.history = History::new(self.state.revision(), PAST);
        self.watchers.clear();
    }
}

#[derive(Debug)]
pub(super) struct Server {
    quorum: Quorum,
    post: Post,
    rng: Rng,
    /// Without a leader until then.
    leaderless: Time,
    waiting: VecDeque<(SocketAddr, Letter)>,
    pub(super) effects: VecDeque<Effect<Observation>>,
}

impl Server {
    pub(super) const fn new(quorum: Quorum, post: Post, seed: u64) -> Self {
        Self {
            quorum,
            post,
            rng: Rng::new(seed),
            leaderless: Time::ZERO,
            waiting: VecDeque::new(),
            effects: VecDeque::new(),
        }
    }

    pub(super) fn received(&mut self, now: Time, from: SocketAddr, bytes: &[u8]) {
        let Some(letter) = self.post.open(bytes) else {
            return;
        };
        if now < self.leaderless {
            self.waiting.push_back((from, letter));
        } else {
            self.serve(from, letter);
        }
    }

    fn serve(&mut self, from: SocketAddr, letter: Letter) {
        match letter {
            Letter::Ask(session, ticket, op) => {
                let reply = self.apply(&op);
                self.send(from, Letter::Answer(session, ticket, reply));
            }
            Letter::Watch(session, prefix, after) => self.watch(from, session, prefix, after),
            Letter::Answer(..) | Letter::Told(..) | Letter::Gap(_) => {}
        }
    }

    fn apply(&mut self, op: &Op) -> Reply {
        let (reply, events) = self.quorum.borrow_mut().apply(op);
        if let Some(last) = events.last().map(Event::revision) {
            self.tell(last, &events);
        }
        reply
    }

    fn tell(&mut self, last: Revision, events: &[Event]) {
        let mut letters = Vec::new();
        for (to, (session, prefix, told)) in &mut self.quorum.borrow_mut().watchers {
            let of_prefix = events.iter().filter(|e| e.key().starts_with(&**prefix));
            let events: Vec<Event> = of_prefix.cloned().collect();
            if !events.is_empty() {
                letters.push((*to, Letter::Told(*session, *told, last, events)));
                *told = last;
            }
        }
        for (to, letter) in letters {
            self.send(to, letter);
        }
    }

    fn watch(&mut self, from: SocketAddr, session: Session, prefix: Key, after: Revision) {
        let mut agreed = self.quorum.borrow_mut();
        let latest = agreed.state.revision();
        let since = agreed.history.since(&prefix, after);
        let letter = match since.filter(|_| after <= latest) {
            Some(events) => {
                let watcher = (session, prefix, latest);
                agreed.watchers.insert(from, watcher);
                Letter::Told(session, after, latest, events)
            }
            None => Letter::Gap(session),
        };
        drop(agreed);
        self.send(from, letter);
    }

    fn send(&mut self, to: SocketAddr, letter: Letter) {
        let bytes = self.post.send(letter);
        self.effects.push_back(Effect::Send(to, Way::Stream, bytes));
    }

    /// What an operator writes.
    pub(super) fn written(&mut self, op: &Op) {
        self.apply(op);
    }

    pub(super) fn back_up(&self) {
        let mut agreed = self.quorum.borrow_mut();
        agreed.backup = agreed.state.clone();
    }

    pub(super) fn restore(&self, wiped: bool) {
        self.quorum.borrow_mut().restore(wiped);
    }

    pub(super) fn lose_leader(&mut self, now: Time, span: Duration) {
        self.leaderless = now + span;
    }

    /// There is a leader again: what waited is applied, or lost, and some who asked never hear of it.
    pub(super) fn tick(&mut self, now: Time) {
        if now < self.leaderless {
            return;
        }
        for (from, letter) in std::mem::take(&mut self.waiting) {
            match letter {
                Letter::Ask(_, _, op) if self.rng.chance(30) => {
                    self.apply(&op);
                }
                Letter::Ask(..) if self.rng.chance(40) => {}
                letter => self.serve(from, letter),
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then_some(self.leaderless)
    }
}
