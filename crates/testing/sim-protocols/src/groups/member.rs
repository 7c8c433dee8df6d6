//! A simulated process: a registry server, or a member with its application's work.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use base::{Duration, Rng, Time, Way};
use rebalanser::protocol::{
    BootInfo, Config, Input, LogEvent, Member, Name, Options, Output, Request, ResourceList,
    Response, SessionId, Silence, Ticket,
};
use registry::{Event, Key, Op, Revision};

use super::messages::{Connection, Message, MessageTable};
use super::scenario::{FAULT_PHASE, PROGRESS_DEADLINE, Scenario, WorkBehaviour};
use super::server::Server;
use world::{Boot, Effect, Node};

/// An operator's action on a process.
#[derive(Clone, Debug)]
pub(super) enum Call {
    /// An operator writes to the registry.
    Write(Op),
    /// The registry has no leader for this long.
    LoseLeader(Duration),
    BackUp,
    /// The registry is restored from the backup, or wiped if the flag is set.
    Restore(bool),
    /// The member's watch delivers nothing for this long.
    StallWatch(Duration),
    Leave,
}

/// A report from a process to the checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Started {
        resource: Name,
        token: u64,
        round: u64,
        /// Whether the member's view of the plan assigns it the resource.
        planned: bool,
    },
    /// The application acknowledges the start of work.
    Acknowledged(Name, u64),
    /// Work makes no more progress.
    Hangs(Name, u64),
    /// Work is asked to stop, although the member may work and its plan assigns it the resource.
    StoppedNeedlessly(Name),
    /// Work is asked to stop for a valid reason.
    StopRequested(Name),
    Ended(Name, u64),
    Logged(LogEvent),
    Exits,
    Left,
}

#[derive(Debug)]
pub(super) enum Process {
    Server(Box<Server>),
    Member(Box<MemberProcess>),
}

/// A scheduled action of the application or its registry client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Prepared(Name),
    Starts(Name, u64),
    Progress,
    Ends(Name, u64),
    EndsItself(Name, u64),
    Ready,
    WatchAgain,
}

/// The sessions of all processes that have run on one host.
pub(super) type Sessions = Rc<RefCell<BTreeSet<SessionId>>>;

/// A member with its application's work and its registry client.
#[derive(Debug)]
pub(super) struct MemberProcess {
    core: Member,
    sessions: Sessions,
    /// With [`Silence::Wait`]: the sessions of earlier processes on this host, which the
    /// application knows to have ended.
    predecessors: BTreeSet<SessionId>,
    transit: MessageTable,
    connection: Connection,
    servers: Vec<SocketAddr>,
    server: usize,
    pending: VecDeque<(Ticket, Time)>,
    timeout: Duration,
    watch: Option<(Key, Revision)>,
    stalled_until: Time,
    work: WorkBehaviour,
    /// How much faster its clock runs, in millionths.
    drift: i64,
    rng: Rng,
    /// The running work, and whether it hangs.
    works: BTreeMap<(Name, u64), bool>,
    /// Whether the application is one process for all resources. It takes time to get ready, and work that ends by
    /// itself leaves something behind, or is interrupted.
    is_multiplexed: bool,
    /// The work that has left something behind.
    retried: BTreeSet<(Name, u64)>,
    timers: BTreeMap<(Time, u64), Timer>,
    count: u64,
    leaving: bool,
    gone: bool,
    effects: VecDeque<Effect<Observation>>,
}

/// The maximum clock drift in millionths. Two clocks differ by less than the 1 % that the protocol
/// allows.
const DRIFT: u64 = 4_000;
const MILLION: i64 = 1_000_000;

/// The interval at which a watch is requested again, like a client's keep-alive.
const WATCH_AGAIN: Duration = Duration::from_millis(1_500);

impl MemberProcess {
    pub(super) fn new(
        boot: &Boot,
        config: Config,
        scenario: &Scenario,
        servers: Vec<SocketAddr>,
        transit: MessageTable,
        sessions: Sessions,
    ) -> Self {
        let timeout = config.ttl / 5;
        let behind = u64::from(scenario.skewed) * (boot.seed % 3_600_000);
        let waits = config.silence == Silence::Wait;
        let predecessors = sessions
            .borrow()
            .iter()
            .copied()
            .filter(|_| waits)
            .collect();

        let boot_info = BootInfo {
            seed: boot.seed,
            wall_micros: (boot.wall_ms - boot.skew_ms - behind) * 1_000,
        };

        let mut options = Options::default();
        options.acknowledges_starts = true;
        let is_multiplexed = scenario.work.ends_itself > 0 && boot.seed.is_multiple_of(2);
        options.awaits_readiness = is_multiplexed;
        options.rebalance_delay = scenario.rebalance_delay;
        options.progress_deadline = (scenario.work.hangs > 0).then_some(PROGRESS_DEADLINE);
        let list = scenario.list(boot.host).map(ResourceList::new);
        options.resources = list.map(|list| list.expect("the names are valid"));
        let core = Member::with_options(config, boot_info, options).expect("the config is valid");

        let mut rng = Rng::new(boot.seed ^ 0x5e11);
        let mut member = Self {
            core,
            sessions,
            predecessors,
            drift: rng.below(2 * DRIFT + 1).cast_signed() - DRIFT.cast_signed(),
            transit,
            connection: Connection(boot.seed),
            server: boot.host.index() % servers.len(),
            servers,
            pending: VecDeque::new(),
            timeout,
            watch: None,
            stalled_until: Time::ZERO,
            work: scenario.work,
            rng,
            works: BTreeMap::new(),
            is_multiplexed,
            retried: BTreeSet::new(),
            leaving: false,
            timers: BTreeMap::new(),
            count: 0,
            gone: false,
            effects: VecDeque::new(),
        };

        if scenario.work.hangs > 0 {
            member.later(boot.now, Timer::Progress);
        }
        if is_multiplexed {
            let wait = Duration::from_millis(member.rng.below(1_000));
            member.later(boot.now + wait, Timer::Ready);
        }
        member.perform_outputs(boot.now);
        member
    }

    pub(super) fn session_id(&self) -> SessionId {
        self.core.session()
    }

    pub(super) fn name(&self) -> &Name {
        self.core.name()
    }

    fn clock(&self, now: Time) -> Duration {
        let micros = now.0.cast_signed();
        Duration::from_micros((micros + micros * self.drift / MILLION).unsigned_abs())
    }

    fn request(&mut self, now: Time, request: Request) {
        self.core.request(self.clock(now), request);
        self.perform_outputs(now);
    }

    fn handle(&mut self, now: Time, input: Input) {
        let own = self.clock(now);
        self.core.handle(own, input);
        self.sessions.borrow_mut().insert(self.core.session());
        let card = self.core.view().cards.get(self.core.name());
        if let Some(session_id) = card.and_then(|card| card.value.life)
            && self.predecessors.contains(&session_id)
        {
            self.core.request(own, Request::Replace(session_id));
        }
        self.perform_outputs(now);
    }

    /// The member's deadline, converted from its drifting clock.
    fn core_deadline(&self) -> Option<Time> {
        let own = i64::try_from(self.core.deadline()?.as_micros()).expect("a short run");
        let at = own * MILLION / (MILLION + self.drift) + 1;
        Some(Time(at.unsigned_abs()))
    }

    fn later(&mut self, at: Time, timer: Timer) {
        self.count += 1;
        self.timers.insert((at, self.count), timer);
    }

    fn perform_outputs(&mut self, now: Time) {
        while let Some(output) = self.core.poll() {
            match output {
                Output::Submit(ticket, op) => self.submit(now, ticket, op),
                Output::Watch(prefix, after) => {
                    if self.watch.replace((prefix, after)).is_none() {
                        self.later(now + WATCH_AGAIN, Timer::WatchAgain);
                    }
                    self.request_watch();
                }
                Output::Prepare(name) => {
                    let wait = Duration::from_millis(self.rng.below(300));
                    self.later(now + wait, Timer::Prepared(name));
                }
                Output::Start { resource, token } => self.start(now, resource, token),
                Output::Stop {
                    resource, token, ..
                } => self.stop(now, resource, token),
                Output::Say(event) => self.report(Observation::Logged(event)),
                Output::Exit => self.report(Observation::Exits),
                Output::Ended(_) => self.end(now),
                Output::Aborted(_) | Output::Until(_) | Output::Abandoned { .. } => {}
            }
        }
    }

    fn report(&mut self, observation: Observation) {
        self.effects.push_back(Effect::Report(observation));
    }

    fn send(&mut self, message: Message) {
        let bytes = self.transit.send(message);
        let to = self.servers[self.server];
        self.effects.push_back(Effect::Send(to, Way::Stream, bytes));
    }

    /// Sends a request. Switches to the next server if an earlier request has timed out.
    fn submit(&mut self, now: Time, ticket: Ticket, op: Op) {
        let overdue = self
            .pending
            .front()
            .is_some_and(|(_, at)| *at + self.timeout <= now);
        if overdue {
            self.server = (self.server + 1) % self.servers.len();
            self.pending.clear();
        }
        self.pending.push_back((ticket, now));
        self.send(Message::Request(self.connection, ticket, op));
    }

    fn request_watch(&mut self) {
        if let Some((prefix, after)) = self.watch.clone() {
            self.send(Message::Watch(self.connection, prefix, after));
        }
    }

    fn start(&mut self, now: Time, resource: Name, token: u64) {
        let view = self.core.view();
        let target = view.targets.get(&resource).map(|seen| &seen.value.to);
        let planned = target == Some(self.core.name()) && view.resources.contains_key(&resource);
        let round = self.core.round();
        // The new run takes over what the last one has left behind.
        let mut earlier = self.works.keys().filter(|(name, _)| *name == resource);
        if let Some(key) = earlier
            .next()
            .cloned()
            .filter(|key| self.retried.remove(key))
        {
            self.works.remove(&key);
            self.report(Observation::Ended(key.0, key.1));
        }
        self.works.insert((resource.clone(), token), false);
        let micros = u64::try_from(self.work.starts_within.as_micros()).expect("seconds");
        let takes = Duration::from_micros(self.rng.below(micros + 1));
        self.later(now + takes, Timer::Starts(resource.clone(), token));
        if self.work.ends_itself > 0 && self.rng.chance(self.work.ends_itself) {
            let after = Duration::from_millis(self.rng.below(3_000));
            if now + after < Time::ZERO + FAULT_PHASE {
                self.later(now + after, Timer::EndsItself(resource.clone(), token));
            }
        }
        self.report(Observation::Started {
            resource,
            token,
            round,
            planned,
        });
    }

    fn acknowledge(&mut self, now: Time, resource: Name, token: u64) {
        let Some(hangs) = self.works.get_mut(&(resource.clone(), token)) else {
            return;
        };
        *hangs = now < Time::ZERO + FAULT_PHASE && self.rng.chance(self.work.hangs);
        if *hangs {
            self.report(Observation::Hangs(resource.clone(), token));
        }
        self.report(Observation::Acknowledged(resource.clone(), token));
        self.request(now, Request::Started(resource, token));
    }

    fn report_progress(&mut self, now: Time) {
        for ((resource, token), hangs) in self.works.clone() {
            if !hangs {
                self.request(now, Request::Progress(resource, token));
            }
        }
        self.later(now + PROGRESS_DEADLINE / 6, Timer::Progress);
    }

    fn stop(&mut self, now: Time, resource: Name, token: u64) {
        let view = self.core.view();
        let target = view.targets.get(&resource).map(|seen| &seen.value.to);
        let mine = target == Some(self.core.name()) && view.resources.contains_key(&resource);
        let hangs = self.works.get(&(resource.clone(), token)) == Some(&true);
        let observation = if mine && !hangs && !self.leaving && self.core.may_work() {
            Observation::StoppedNeedlessly(resource.clone())
        } else {
            Observation::StopRequested(resource.clone())
        };
        self.report(observation);
        let micros = u64::try_from(self.work.stops_within.as_micros()).expect("seconds");
        let takes = Duration::from_micros(self.rng.below(micros + 1));
        self.later(now + takes, Timer::Ends(resource, token));
    }

    /// Stops all remaining work after the member has left.
    fn end(&mut self, now: Time) {
        self.gone = true;
        if self.works.is_empty() {
            self.report(Observation::Left);
        }
        for (name, token) in self.works.clone().into_keys() {
            self.stop(now, name, token);
        }
    }

    fn end_itself(&mut self, now: Time, resource: Name, token: u64) {
        if !self.is_multiplexed || self.rng.chance(25) {
            return self.ended(now, resource, token);
        }
        if self.works.contains_key(&(resource.clone(), token)) {
            self.retried.insert((resource.clone(), token));
            self.request(
                now,
                Request::Retry {
                    resource,
                    token,
                    has_failed: true,
                },
            );
        }
    }

    fn ended(&mut self, now: Time, name: Name, token: u64) {
        if self.works.remove(&(name.clone(), token)).is_none() {
            return;
        }
        self.report(Observation::Ended(name.clone(), token));
        if self.is_multiplexed {
            self.request(now, Request::Interrupted(name, token));
        } else {
            self.handle(now, Input::Stopped(name, token));
        }
        if self.gone && self.works.is_empty() {
            self.report(Observation::Left);
        }
    }

    /// Applies watch events, or restarts the watch if some are missing.
    fn apply_events(&mut self, now: Time, from: Revision, to: Revision, mut events: Vec<Event>) {
        let Some((_, known)) = &mut self.watch else {
            return;
        };
        if from > *known {
            return self.request_watch();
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
        match self.transit.open(bytes) {
            Some(Message::Response(connection, ticket, reply)) if connection == self.connection => {
                self.pending.retain(|(pending, _)| *pending != ticket);
                self.handle(now, Input::Answered(ticket, Response::Reply(reply)));
            }
            Some(Message::Events(connection, from, to, events))
                if connection == self.connection && now >= self.stalled_until =>
            {
                self.apply_events(now, from, to, events);
            }
            Some(Message::Gap(connection)) if connection == self.connection => {
                self.handle(now, Input::Gap)
            }
            _ => {}
        }
    }

    fn tick(&mut self, now: Time) {
        while let Some(first) = self
            .timers
            .first_entry()
            .filter(|first| first.key().0 <= now)
        {
            match first.remove() {
                Timer::Prepared(name) => self.handle(now, Input::Prepared(name)),
                Timer::Starts(name, token) => self.acknowledge(now, name, token),
                Timer::Progress => self.report_progress(now),
                Timer::Ends(name, token) => self.ended(now, name, token),
                Timer::EndsItself(name, token) => self.end_itself(now, name, token),
                Timer::Ready => self.request(now, Request::Ready),
                Timer::WatchAgain => {
                    self.request_watch();
                    self.later(now + WATCH_AGAIN, Timer::WatchAgain);
                }
            }
        }
        if self.core_deadline().is_some_and(|at| at <= now) {
            self.handle(now, Input::Tick);
        }
    }

    fn deadline(&self) -> Option<Time> {
        let own = self.timers.first_key_value().map(|((at, _), _)| *at);
        self.core_deadline().into_iter().chain(own).min()
    }
}

impl Node for Process {
    type Call = Call;
    type Observation = Observation;

    fn received(&mut self, now: Time, from: SocketAddr, _way: Way, bytes: Vec<u8>) {
        match self {
            Self::Server(server) => server.received(now, from, &bytes),
            Self::Member(member) => member.received(now, &bytes),
        }
    }

    fn call(&mut self, now: Time, call: Call) {
        match (self, call) {
            (Self::Server(server), Call::Write(op)) => server.written(&op),
            (Self::Server(server), Call::LoseLeader(span)) => server.lose_leader(now, span),
            (Self::Server(server), Call::BackUp) => server.back_up(),
            (Self::Server(server), Call::Restore(wiped)) => server.restore(wiped),
            (Self::Member(member), Call::StallWatch(span)) => member.stalled_until = now + span,
            (Self::Member(member), Call::Leave) => {
                member.leaving = true;
                member.handle(now, Input::Leave);
            }
            _ => {}
        }
    }

    fn persisted(&mut self, _now: Time, _transaction: u64) {}

    fn moved(&mut self, _now: Time, _to: SocketAddr) {}

    fn tick(&mut self, now: Time) {
        match self {
            Self::Server(server) => server.tick(now),
            Self::Member(member) => member.tick(now),
        }
    }

    fn deadline(&self) -> Option<Time> {
        match self {
            Self::Server(server) => server.deadline(),
            Self::Member(member) => member.deadline(),
        }
    }

    fn poll(&mut self) -> Option<Effect<Observation>> {
        match self {
            Self::Server(server) => server.effects.pop_front(),
            Self::Member(member) => member.effects.pop_front(),
        }
    }
}
