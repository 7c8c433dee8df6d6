//! One process of the world: a server of the registry, or a member with its user's work.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use base::{Duration, Rng, Time, Way};
use rebalanser::protocol::{
    Answer, Birth, Config, Input, Life, Member, Name, Output, Request, Said, Silence, Ticket,
};
use registry::{Event, Key, Op, Revision};

use super::course::{Course, Manners, STORMY};
use super::post::{Letter, Post, Session};
use super::server::Server;
use world::{Boot, Effect, Node};

/// What people do to a process.
#[derive(Clone, Debug)]
pub(super) enum Call {
    /// An operator writes to the registry.
    Write(Op),
    /// The registry's leader is gone for so long.
    LoseLeader(Duration),
    /// The registry's state is kept.
    BackUp,
    /// The registry's kept state comes back, or an empty one.
    Restore(bool),
    /// The member is to leave.
    Leave,
}

/// What a process says to those who check promises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    /// Work begins.
    Started {
        /// On what.
        resource: Name,
        /// Under which token.
        token: u64,
        /// In which round.
        round: u64,
        /// Whether the plan that the member knows gives it the resource.
        planned: bool,
    },
    /// Work is told to end, though the plan that the member knows gives it the resource and it may work.
    Disturbed(Name),
    /// Work is told to end.
    Told(Name),
    /// Work has ended.
    Ended(Name, u64),
    /// The member says something.
    Said(Said),
    /// The process ends itself.
    Exits,
    /// The member is out of its group.
    Left,
}

/// A process.
#[derive(Debug)]
pub(super) enum Process {
    Server(Box<Server>),
    Member(Box<Shell>),
}

/// What a member's user does at some time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Todo {
    Prepared(Name),
    Ends(Name, u64),
    WatchAgain,
}

/// The lives that processes of one host have had.
pub(super) type Lives = Rc<RefCell<BTreeSet<Life>>>;

/// A member, its user's work, and its client of the registry.
#[derive(Debug)]
pub(super) struct Shell {
    core: Member,
    lives: Lives,
    /// With [`Silence::Wait`]: the lives of earlier processes on this host, which the program can prove to be over.
    predecessors: BTreeSet<Life>,
    post: Post,
    session: Session,
    servers: Vec<SocketAddr>,
    server: usize,
    asked: VecDeque<(Ticket, Time)>,
    patience: Duration,
    watch: Option<(Key, Revision)>,
    manners: Manners,
    /// By how many millionths its clock is too fast.
    drift: i64,
    rng: Rng,
    works: BTreeSet<(Name, u64)>,
    todo: BTreeMap<(Time, u64), Todo>,
    count: u64,
    leaving: bool,
    gone: bool,
    effects: VecDeque<Effect<Observation>>,
}

/// Clocks are wrong by up to so many millionths, so that two differ by less than the hundredth that the protocol allows.
const DRIFT: u64 = 4_000;
const MILLION: i64 = 1_000_000;

/// A watch that hears nothing asks again after this, as a client's keep-alive does.
const WATCH_AGAIN: Duration = Duration::from_millis(1_500);

impl Shell {
    pub(super) fn new(
        boot: &Boot,
        config: Config,
        course: &Course,
        servers: Vec<SocketAddr>,
        post: Post,
        lives: Lives,
    ) -> Self {
        let patience = config.ttl / 5;
        let behind = u64::from(course.skewed) * (boot.seed % 3_600_000);
        let waits = config.silence == Silence::Wait;
        let predecessors = lives.borrow().iter().copied().filter(|_| waits).collect();
        let birth = Birth {
            seed: boot.seed,
            wall_micros: (boot.wall_ms - boot.skew_ms - behind) * 1_000,
        };
        let core = Member::new(config, birth).expect("courses have good configs");
        let mut rng = Rng::new(boot.seed ^ 0x5e11);
        let mut shell = Self {
            core,
            lives,
            predecessors,
            drift: rng.below(2 * DRIFT + 1).cast_signed() - DRIFT.cast_signed(),
            post,
            session: Session(boot.seed),
            server: boot.host.index() % servers.len(),
            servers,
            asked: VecDeque::new(),
            patience,
            watch: None,
            manners: course.manners,
            rng,
            works: BTreeSet::new(),
            leaving: false,
            todo: BTreeMap::new(),
            count: 0,
            gone: false,
            effects: VecDeque::new(),
        };
        shell.carry_out(boot.now);
        shell
    }

    pub(super) fn life(&self) -> Life {
        self.core.life()
    }

    pub(super) fn name(&self) -> &Name {
        self.core.name()
    }

    fn handle(&mut self, now: Time, input: Input) {
        let micros = now.0.cast_signed();
        let own = micros + micros * self.drift / MILLION;
        let own = Duration::from_micros(own.unsigned_abs());
        self.core.handle(own, input);
        self.lives.borrow_mut().insert(self.core.life());
        let card = self.core.view().cards.get(self.core.name());
        if let Some(life) = card.and_then(|card| card.value.life)
            && self.predecessors.contains(&life)
        {
            self.core.request(own, Request::Replace(life));
        }
        self.carry_out(now);
    }

    /// When the member wants to be told the time.
    fn core_deadline(&self) -> Option<Time> {
        let own = i64::try_from(self.core.deadline()?.as_micros()).expect("a short run");
        let at = own * MILLION / (MILLION + self.drift) + 1;
        Some(Time(at.unsigned_abs()))
    }

    fn later(&mut self, at: Time, todo: Todo) {
        self.count += 1;
        self.todo.insert((at, self.count), todo);
    }

    fn carry_out(&mut self, now: Time) {
        while let Some(output) = self.core.poll() {
            match output {
                Output::Submit(ticket, op) => self.ask(now, ticket, op),
                Output::Watch(prefix, after) => {
                    if self.watch.replace((prefix, after)).is_none() {
                        self.later(now + WATCH_AGAIN, Todo::WatchAgain);
                    }
                    self.watch_on();
                }
                Output::Prepare(name) => {
                    let wait = Duration::from_millis(self.rng.below(300));
                    self.later(now + wait, Todo::Prepared(name));
                }
                Output::Start { resource, token } => self.start(now, resource, token),
                Output::Stop {
                    resource, token, ..
                } => self.stop(now, resource, token),
                Output::Say(said) => self.say(Observation::Said(said)),
                Output::Exit => self.say(Observation::Exits),
                Output::Ended(_) => self.end(now),
                Output::Aborted(_) | Output::Until(_) | Output::Abandoned { .. } => {}
            }
        }
    }

    fn say(&mut self, observation: Observation) {
        self.effects.push_back(Effect::Report(observation));
    }

    fn send(&mut self, letter: Letter) {
        let bytes = self.post.send(letter);
        let to = self.servers[self.server];
        self.effects.push_back(Effect::Send(to, Way::Stream, bytes));
    }

    /// Asks a server, another one if the last did not answer in time.
    fn ask(&mut self, now: Time, ticket: Ticket, op: Op) {
        let overdue = self
            .asked
            .front()
            .is_some_and(|(_, at)| *at + self.patience <= now);
        if overdue {
            self.server = (self.server + 1) % self.servers.len();
            self.asked.clear();
        }
        self.asked.push_back((ticket, now));
        self.send(Letter::Ask(self.session, ticket, op));
    }

    fn watch_on(&mut self) {
        if let Some((prefix, after)) = self.watch.clone() {
            self.send(Letter::Watch(self.session, prefix, after));
        }
    }

    fn start(&mut self, now: Time, resource: Name, token: u64) {
        let view = self.core.view();
        let target = view.targets.get(&resource).map(|seen| &seen.value.to);
        let planned = target == Some(self.core.name()) && view.resources.contains_key(&resource);
        let round = self.core.round();
        self.works.insert((resource.clone(), token));
        if self.manners.ends_itself > 0 && self.rng.chance(self.manners.ends_itself) {
            let after = Duration::from_millis(self.rng.below(3_000));
            if now + after < Time::ZERO + STORMY {
                self.later(now + after, Todo::Ends(resource.clone(), token));
            }
        }
        self.say(Observation::Started {
            resource,
            token,
            round,
            planned,
        });
    }

    fn stop(&mut self, now: Time, resource: Name, token: u64) {
        let view = self.core.view();
        let target = view.targets.get(&resource).map(|seen| &seen.value.to);
        let mine = target == Some(self.core.name()) && view.resources.contains_key(&resource);
        let observation = if mine && !self.leaving && self.core.may_work() {
            Observation::Disturbed(resource.clone())
        } else {
            Observation::Told(resource.clone())
        };
        self.say(observation);
        let micros = u64::try_from(self.manners.stops_within.as_micros()).expect("seconds");
        let takes = Duration::from_micros(self.rng.below(micros + 1));
        self.later(now + takes, Todo::Ends(resource, token));
    }

    /// The member is gone; what its user still does is told to stop now.
    fn end(&mut self, now: Time) {
        self.gone = true;
        if self.works.is_empty() {
            self.say(Observation::Left);
        }
        for (name, token) in self.works.clone() {
            self.stop(now, name, token);
        }
    }

    fn ended(&mut self, now: Time, name: Name, token: u64) {
        if !self.works.remove(&(name.clone(), token)) {
            return;
        }
        self.say(Observation::Ended(name.clone(), token));
        self.handle(now, Input::Stopped(name, token));
        if self.gone && self.works.is_empty() {
            self.say(Observation::Left);
        }
    }

    /// Takes in what a watch told, or asks again for what is missing.
    fn told(&mut self, now: Time, from: Revision, to: Revision, mut events: Vec<Event>) {
        let Some((_, known)) = &mut self.watch else {
            return;
        };
        if from > *known {
            return self.watch_on();
        }
        if to <= *known {
            return;
        }
        events.retain(|event| event.revision() > *known);
        *known = to;
        if !events.is_empty() {
            self.handle(now, Input::Events(events));
        }
    }

    fn received(&mut self, now: Time, bytes: &[u8]) {
        match self.post.open(bytes) {
            Some(Letter::Answer(session, ticket, reply)) if session == self.session => {
                self.asked.retain(|(asked, _)| *asked != ticket);
                self.handle(now, Input::Answered(ticket, Answer::Reply(reply)));
            }
            Some(Letter::Told(session, from, to, events)) if session == self.session => {
                self.told(now, from, to, events);
            }
            Some(Letter::Gap(session)) if session == self.session => self.handle(now, Input::Gap),
            _ => {}
        }
    }

    fn tick(&mut self, now: Time) {
        while let Some(first) = self.todo.first_entry().filter(|first| first.key().0 <= now) {
            match first.remove() {
                Todo::Prepared(name) => self.handle(now, Input::Prepared(name)),
                Todo::Ends(name, token) => self.ended(now, name, token),
                Todo::WatchAgain => {
                    self.watch_on();
                    self.later(now + WATCH_AGAIN, Todo::WatchAgain);
                }
            }
        }
        if self.core_deadline().is_some_and(|at| at <= now) {
            self.handle(now, Input::Tick);
        }
    }

    fn deadline(&self) -> Option<Time> {
        let own = self.todo.first_key_value().map(|((at, _), _)| *at);
        self.core_deadline().into_iter().chain(own).min()
    }
}

impl Node for Process {
    type Call = Call;
    type Observation = Observation;

    fn received(&mut self, now: Time, from: SocketAddr, _way: Way, bytes: Vec<u8>) {
        match self {
            Self::Server(server) => server.received(now, from, &bytes),
            Self::Member(shell) => shell.received(now, &bytes),
        }
    }

    fn call(&mut self, now: Time, call: Call) {
        match (self, call) {
            (Self::Server(server), Call::Write(op)) => server.written(&op),
            (Self::Server(server), Call::LoseLeader(span)) => server.lose_leader(now, span),
            (Self::Server(server), Call::BackUp) => server.back_up(),
            (Self::Server(server), Call::Restore(wiped)) => server.restore(wiped),
            (Self::Member(shell), Call::Leave) => {
                shell.leaving = true;
                shell.handle(now, Input::Leave);
            }
            _ => {}
        }
    }

    fn persisted(&mut self, _now: Time, _transaction: u64) {}

    fn moved(&mut self, _now: Time, _to: SocketAddr) {}

    fn tick(&mut self, now: Time) {
        match self {
            Self::Server(server) => server.tick(now),
            Self::Member(shell) => shell.tick(now),
        }
    }

    fn deadline(&self) -> Option<Time> {
        match self {
            Self::Server(server) => server.deadline(),
            Self::Member(shell) => shell.deadline(),
        }
    }

    fn poll(&mut self) -> Option<Effect<Observation>> {
        match self {
            Self::Server(server) => server.effects.pop_front(),
            Self::Member(shell) => shell.effects.pop_front(),
        }
    }
}
