//! The alerts state machine: decides what to send to each sink, when, and from which node.
//!
//! Every sink is notified at least once of each outage that lasts until it can be sent, and of the
//! end of each outage that it may have received. There is no message queue. For each sink the store
//! records what may have been delivered (written before the request) and what was delivered
//! (written after the response). A message is the difference between those records and the current
//! state (`due.rs`). One node sends to a sink; the next takes over if it fails (`sender.rs`).
//!
//! A *subject* is a target or a node, and a *trouble* is one thing that is wrong with it. Start
//! reading at [`Alerts::turn`]. Does not know how a message looks or where it goes.

mod able;
mod delivery;
mod due;
mod key;
mod message;
mod outcome;
mod plan;
mod quiet;
mod sender;
mod subject;
mod telling;
#[cfg(test)]
mod tests;
mod told;
mod warning;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use ownership::Member;

pub(crate) use able::Able;
use delivery::Delivery;
pub(crate) use key::Key;
pub use message::{Act, Answer, End, Item, Message};
pub use plan::{Hears, Plan, Sink};
pub use quiet::{Matcher, Patterns, Quiet, Quieting, Silence, alert_name, label_name};
pub use sender::Failure;
pub use subject::{Kind, Subject, Trouble};
pub(crate) use subject::{after, is_node, node_id};
use told::Told;
pub use warning::{STEPS, Warning};

use crate::defect::Defect;

/// After a stall, sending pauses this long so that the node learns what its peers have sent.
const CATCH_UP: Duration = Duration::from_secs(4);
/// How long a silence can be read after its end.
const KEPT: Duration = Duration::from_hours(5 * 24);
/// The least time between two evaluations; it grows with the number of subjects.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const LOOK_PER_SUBJECT: Duration = Duration::from_micros(20);
/// How long a recovery is remembered, to suppress alerts for dependents that recover later.
const RETURNED: Duration = Duration::from_mins(5);

/// What concerns alerts.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The config in effect.
    Plan(Arc<Plan>),
    /// Who is here, each with the sinks that it knows.
    Members(Vec<(Member, Able)>),
    /// How a subject is now; `None` when it is gone. Only what has troubles, or had, is of interest.
    Subject(Arc<str>, Option<Arc<Subject>>),
    /// Every subject with troubles has been given.
    Complete,
    /// The live values under a store key; several if they were written concurrently.
    Stored(Key, Vec<Vec<u8>>),
    /// This write is on two disks, or on the only one.
    Safe(u64),
    /// What became of a message.
    Answered(u64, Answer),
    /// This process was stalled.
    StoodStill,
}

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Write this down for all nodes; its number comes back with [`Input::Safe`].
    Write(u64, Key, Option<Vec<u8>>),
    /// Send this.
    Send(Box<Message>),
    /// The state shown to readers has changed.
    Board(Arc<Board>),
}

/// The state of alerting as API and page show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Board {
    /// What holds alerts back.
    pub quiet: Arc<Quiet>,
    /// Every sink.
    pub sinks: Vec<Standing>,
}

/// The delivery state of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Its name.
    pub name: Arc<str>,
    /// Which node sends to it.
    pub sender: Option<Arc<str>>,
    /// Why it can't be reached, by whichever node.
    pub failure: Option<Failure>,
}

/// One node's alerting state; see the module documentation.
#[derive(Debug)]
pub(crate) struct Alerts {
    me: Arc<str>,
    /// `None` for a node alone.
    members: Option<Vec<(Member, Able)>>,
    quiet: Arc<Quiet>,
    subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    returned: BTreeMap<Arc<str>, Time>,
    deliveries: BTreeMap<Arc<str>, Delivery>,
    is_complete: bool,
    hold_until: Time,
    /// An input has arrived since the last evaluation.
    is_news: bool,
    looked: Time,
    wake: Option<Time>,
    /// When one of the node's targets was last seen to be failing without a verdict.
    failing: Option<Time>,
    last: u64,
    board: Arc<Board>,
    outputs: VecDeque<Output>,
    defect: Option<Defect>,
}

impl Alerts {
    pub(crate) fn new(me: Arc<str>, patterns: Patterns, defect: Option<Defect>) -> Self {
        let quiet = Quiet {
            patterns,
            ..Quiet::default()
        };
        Self {
            members: None,
            me,
            quiet: Arc::new(quiet),
            subjects: BTreeMap::new(),
            returned: BTreeMap::new(),
            deliveries: BTreeMap::new(),
            is_complete: false,
            hold_until: Time::ZERO,
            is_news: false,
            looked: Time::ZERO,
            wake: None,
            failing: None,
            last: 0,
            board: Arc::default(),
            outputs: VecDeque::new(),
            defect,
        }
    }

    /// Whether any sink is configured.
    pub(crate) fn has_sinks(&self) -> bool {
        self.deliveries
            .values()
            .any(|delivery| delivery.sink.is_some())
    }

    /// Whether a subject is tracked: it is in trouble, or a sink has a delivery record for it.
    pub(crate) fn knows(&self, id: &str) -> bool {
        let mut deliveries = self.deliveries.values();
        self.subjects.contains_key(id) || deliveries.any(|delivery| delivery.told.contains_key(id))
    }

    /// Whether a subject is known to be in trouble.
    pub(crate) fn is_in_trouble(&self, id: &str) -> bool {
        let subject = self.subjects.get(id);
        subject.is_some_and(|subject| !subject.troubles.is_empty())
    }

    /// Ids of nodes that have a delivery record but no local subject.
    pub(crate) fn unknown_nodes(&self) -> BTreeSet<Arc<str>> {
        let told = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.told.keys());
        let nodes = told.filter(|id| is_node(id) && !self.subjects.contains_key(*id));
        nodes.cloned().collect()
    }

    /// The ids of all tracked subjects, possibly repeated.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        let told = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.told.keys());
        self.subjects.keys().chain(told)
    }

    /// Takes in what happened.
    pub(crate) fn handle(&mut self, now: Time, wall: Wall, input: Input) {
        self.is_news = true;
        match input {
            Input::Plan(plan) => self.plan(&plan),
            Input::Members(members) => {
                self.members = Some(members);
                self.seat();
            }
            Input::Subject(id, subject) => self.subject(now, wall, id, subject),
            Input::Complete => self.is_complete = true,
            Input::Stored(key, entries) => self.stored(key, &entries),
            Input::Safe(write) => self.safe(now, write),
            Input::Answered(id, answer) => self.answered(now, wall, id, answer),
            Input::StoodStill => self.hold_until = now + CATCH_UP,
        }
    }

    /// Ends flapping for subjects that have been stable long enough; no input would signal that.
    fn calm_down(&mut self, now: Time, wall: Wall) {
        let mut next = None;
        for subject in self.subjects.values_mut() {
            let Some(at) = subject.look_at else {
                continue;
            };
            if at > wall {
                next = Some(next.map_or(at, |next: Wall| next.min(at)));
                continue;
            }
            let calm = Arc::make_mut(subject);
            calm.look_at = None;
            let mut troubles = std::mem::take(&mut calm.troubles).into_vec();
            troubles.retain(|trouble| trouble.kind != Kind::Flapping);
            calm.troubles = troubles.into();
        }
        if let Some(next) = next {
            self.wake_at(now, wall, next);
        }
    }

    /// Drops subjects that have neither a trouble nor a delivery record.
    fn forget_the_well(&mut self) {
        let deliveries = &self.deliveries;
        self.subjects.retain(|id, subject| {
            let is_told = || {
                deliveries
                    .values()
                    .any(|delivery| delivery.told.contains_key(id))
            };
            !subject.troubles.is_empty() || is_told()
        });
    }

    /// Deletes silences that ended more than [`KEPT`] ago. Only one node does this.
    fn forget_old_silences(&mut self, wall: Wall) {
        let is_old = |silence: &Silence| after(silence.until, KEPT) < wall;
        let silences = self.quiet.silences.iter();
        let old = silences.filter(|(_, silence)| is_old(silence));
        let old: Vec<Arc<str>> = old.map(|(id, _)| Arc::clone(id)).collect();
        let is_mine = || self.order("silences", |_| true).first() == Some(&self.me);
        if old.is_empty() || !is_mine() {
            return;
        }
        for id in old {
            Arc::make_mut(&mut self.quiet).silences.remove(&id);
            self.write(Key::Silence(id), None);
        }
    }

    fn renew_board(&mut self, wall: Wall) {
        let known = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.sink.is_some());
        let sinks = known.map(|(name, delivery)| {
            let sender = sender::turn(&delivery.order, &delivery.failures, wall).cloned();
            let failed = sender.as_ref().and_then(|node| delivery.failures.get(node));
            Standing {
                name: Arc::clone(name),
                failure: delivery.postponed.as_ref().or(failed).cloned(),
                sender,
            }
        });
        let sinks: Vec<Standing> = sinks.collect();
        if self.board.sinks != sinks || !Arc::ptr_eq(&self.board.quiet, &self.quiet) {
            let quiet = Arc::clone(&self.quiet);
            self.board = Arc::new(Board { quiet, sinks });
            self.outputs
                .push_back(Output::Board(Arc::clone(&self.board)));
        }
    }

    /// What is to be done; drain until `None`.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Self::turn`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let news = self.is_news.then(|| self.looked + self.pause());
        [news, self.wake].into_iter().flatten().min()
    }

    /// The least time between evaluations, each of which visits every subject.
    fn pause(&self) -> Duration {
        let count = u32::try_from(self.subjects.len()).unwrap_or(u32::MAX);
        LOOK_EVERY.max(LOOK_PER_SUBJECT * count)
    }

    fn plan(&mut self, plan: &Plan) {
        for delivery in self.deliveries.values_mut() {
            // The entry stays: its delivery records mirror the store, whatever the config says.
            delivery.sink = None;
        }
        for sink in &plan.sinks {
            let delivery = self.deliveries.entry(Arc::clone(&sink.name)).or_default();
            delivery.sink = Some(Arc::new(sink.clone()));
            if plan.is_new {
                (delivery.failed, delivery.not_before, delivery.postponed) = (0, Time::ZERO, None);
            }
        }
        let windows = plan.windows.iter().cloned().map(Arc::new).collect();
        Arc::make_mut(&mut self.quiet).windows = windows;
        self.seat();
    }

    fn seat(&mut self) {
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (name, delivery) in &mut deliveries {
            delivery.order = self.order(name, |able| able.knows(name));
        }
        self.deliveries = deliveries;
    }

    /// The eligible nodes in rendezvous order for the key `of`.
    fn order(&self, of: &str, is_able: impl Fn(&Able) -> bool) -> Vec<Arc<str>> {
        let Some(members) = &self.members else {
            return vec![Arc::clone(&self.me)];
        };
        let able = members.iter().filter(|(_, able)| is_able(able));
        let able: Vec<Member> = able.map(|(member, _)| member.clone()).collect();
        sender::order(of, &able)
    }

    /// The names of all sinks in the config.
    pub(crate) fn sinks(&self) -> impl Iterator<Item = &str> {
        let known = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.sink.is_some());
        known.map(|(name, _)| &**name)
    }

    fn subject(&mut self, now: Time, wall: Wall, id: Arc<str>, subject: Option<Arc<Subject>>) {
        let before = self.subjects.get(&id);
        let was_out = before.is_some_and(|before| before.trouble(Kind::Outage).is_some());
        let is_told = self
            .deliveries
            .values()
            .any(|delivery| delivery.told.contains_key(&id));
        let subject = match (subject, before) {
            (Some(subject), _) => Some(subject),
            (None, Some(before)) => Some(Arc::new(Subject::clone(before).gone(wall))),
            (None, None) => None,
        };
        let is_out = |subject: &Arc<Subject>| subject.trouble(Kind::Outage).is_some();
        if was_out && !subject.as_ref().is_some_and(is_out) {
            self.returned.insert(Arc::clone(&id), now);
        }
        match subject.filter(|subject| is_told || !subject.troubles.is_empty()) {
            Some(subject) => drop(self.subjects.insert(id, subject)),
            None => drop(self.subjects.remove(&id)),
        }
    }

    fn stored(&mut self, key: Key, entries: &[Vec<u8>]) {
        let newest = entries.last();
        match key {
            Key::Told(sink, id) => {
                let told = Told::decode_all(entries.iter().map(Vec::as_slice));
                let delivery = self.deliveries.entry(sink).or_default();
                if told.is_empty() {
                    delivery.told.remove(&id);
                } else {
                    delivery.told.insert(id, told);
                }
            }
            Key::Failure(sink, node) => {
                let failures = &mut self.deliveries.entry(sink).or_default().failures;
                match newest.and_then(|bytes| Failure::decode(bytes).ok()) {
                    Some(failure) => drop(failures.insert(node, failure)),
                    None => drop(failures.remove(&node)),
                }
            }
            Key::Silence(id) => {
                let read = |bytes: &Vec<u8>| Silence::decode(Arc::clone(&id), bytes).ok();
                let silences = entries.iter().filter_map(read);
                let silence = silences.max_by_key(|silence| (silence.updated, silence.until));
                let all = &mut Arc::make_mut(&mut self.quiet).silences;
                match silence {
                    Some(silence) => drop(all.insert(id, Arc::new(silence))),
                    None => drop(all.remove(&id)),
                }
            }
            Key::Warnings(_) | Key::Heartbeat(_) | Key::Isolation(_) | Key::Able(_) => {}
        }
    }

    /// Evaluates all sinks if that is due. `fails` returns whether any target is failing but has no
    /// verdict yet.
    pub(crate) fn turn(&mut self, now: Time, wall: Wall, fails: &dyn Fn() -> bool) {
        if self.deadline().is_none_or(|due| due > now) {
            return;
        }
        (self.looked, self.is_news, self.wake) = (now, false, None);
        self.calm_down(now, wall);
        self.returned.retain(|_, at| now.since(*at) < RETURNED);
        let names: Vec<Arc<str>> = self.deliveries.keys().cloned().collect();
        for name in &names {
            // Taken out of the map so that it can be borrowed mutably alongside `self`.
            let mut delivery = self.deliveries.remove(name).expect("it was just there");
            if let Some(sink) = delivery.sink.clone() {
                self.look(&sink, &mut delivery, (now, wall), fails);
            }
            self.deliveries.insert(Arc::clone(name), delivery);
        }
        self.forget_the_well();
        self.forget_old_silences(wall);
        self.renew_board(wall);
        if let Some(next) = self.quiet.next(wall) {
            self.wake_at(now, wall, next);
        }
    }

    fn wake(&mut self, at: Time) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }

    fn wake_at(&mut self, now: Time, wall: Wall, at: Wall) {
        let millis = u64::try_from(at.0.saturating_sub(wall.0)).unwrap_or(0);
        // The wall clock is slewed, so the timer may fire early; it is then set again.
        self.wake(now + Duration::from_millis(millis.clamp(10, 3_600_000)));
    }

    fn safe(&mut self, now: Time, write: u64) {
        let waits = |delivery: &Delivery| {
            let attempt = delivery.attempt.as_ref();
            attempt.is_some_and(|attempt| attempt.waits.contains(&write))
        };
        let Some((name, _)) = self.deliveries.iter().find(|(_, delivery)| waits(delivery)) else {
            return;
        };
        let name = Arc::clone(name);
        let mut delivery = self.deliveries.remove(&name).expect("it was just found");
        let attempt = delivery.attempt.as_mut().expect("it waits");
        attempt.waits.remove(&write);
        if let Some(sink) = delivery.sink.clone()
            && attempt.waits.is_empty()
            && !attempt.is_sent
        {
            self.send(&sink, &mut delivery, now);
        }
        self.deliveries.insert(name, delivery);
    }
}
