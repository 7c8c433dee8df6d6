//! Tests of members against an in-memory registry that responds immediately or is unreachable.

mod failing;
mod growth;
mod lists;
mod serving;
mod timing;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use registry::{Change, Event, Op, Reply, State};

use super::super::record::{Keys, RecordId};
use super::super::{
    BootInfo, Config, Ending, Input, LogEvent, Member, Options, Output, Request, Response, Silence,
    Strategy, View,
};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);

struct TestMember {
    core: Member,
    /// Whether responses and watch events reach the member.
    receives: bool,
    /// Whether watch events reach the member.
    watches: bool,
    /// Whether the member's requests reach the registry.
    sends: bool,
    works: BTreeMap<String, u64>,
    /// Whether the member's work ends after a stop request.
    stops: bool,
    /// Selects the resources on which the member's work fails immediately.
    fails: fn(&str) -> bool,
    /// How many times the member has started work.
    starts: usize,
    logged: Vec<LogEvent>,
    ended: Option<Ending>,
}

struct Cluster {
    state: State,
    now: Duration,
    members: Vec<TestMember>,
    tokens: BTreeMap<String, u64>,
    /// The number of writes that failed a comparison.
    refused: usize,
    /// The number of reads that the registry has served.
    reads: usize,
    /// Selects the requests that the registry rejects with an error.
    rejects: fn(&Op) -> bool,
    /// Selects the requests that get lost.
    loses: fn(&Op) -> bool,
    /// How long a response takes.
    round_trip: Duration,
    responses: VecDeque<(Duration, usize, Input)>,
    /// The registry failover time that `join` passes to new members.
    failover: Duration,
    /// The other options that `join` passes to new members.
    options: Options,
    /// The wall-clock time that `join` passes to new members.
    wall_micros: u64,
}

fn config(name: &str) -> Config {
    let mut config = Config::new("g").named(name);
    config.wary = false;
    config
}

fn waits(mut config: Config) -> Config {
    config.silence = Silence::Wait;
    config
}

fn barrier(mut config: Config) -> Config {
    config.strategy = Strategy::GlobalBarrier;
    config
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{prefix}{at}")).collect()
}

impl Cluster {
    /// Creates a group and runs it until all resources are served.
    fn of(resources: usize, members: usize, adjust: impl Fn(Config) -> Config) -> Self {
        let mut cluster = Self::new(&[], &[]);
        cluster.fill(resources, members, adjust);
        cluster
    }

    /// Creates a group of two members, ann and ben, and runs it until they share `resources`.
    fn pair(resources: &[&str]) -> Self {
        let mut cluster = Self::new(resources, &[config("ann"), config("ben")]);
        cluster.advance(SECOND * 2);
        cluster
    }

    fn fill(&mut self, resources: usize, members: usize, adjust: impl Fn(Config) -> Config) {
        self.add(&names("r", resources));
        for name in names("m", members) {
            self.join(adjust(config(&name)));
        }
        self.advance(Duration::from_secs(2));
        assert_eq!(self.counts().iter().sum::<usize>(), resources);
        self.members.iter_mut().for_each(|member| member.starts = 0);
    }

    fn new(resources: &[&str], members: &[Config]) -> Self {
        let mut cluster = Self {
            state: State::new(),
            now: Duration::ZERO,
            members: Vec::new(),
            tokens: BTreeMap::new(),
            refused: 0,
            reads: 0,
            rejects: |_| false,
            loses: |_| false,
            round_trip: Duration::ZERO,
            responses: VecDeque::new(),
            failover: Duration::ZERO,
            options: Options::default(),
            wall_micros: 1_000_000_000,
        };
        cluster.add(resources);
        for config in members {
            cluster.join(config.clone());
        }
        cluster
    }

    fn join(&mut self, config: Config) {
        let boot_info = BootInfo {
            seed: self.members.len() as u64,
            wall_micros: self.wall_micros,
        };
        let options = Options {
            failover: self.failover,
            ..self.options.clone()
        };
        self.members.push(TestMember {
            core: Member::with_options(config, boot_info, options).unwrap(),
            receives: true,
            watches: true,
            sends: true,
            works: BTreeMap::new(),
            stops: true,
            fails: |_| false,
            starts: 0,
            logged: Vec::new(),
            ended: None,
        });
        self.perform_all();
    }

    fn add(&mut self, resources: &[impl AsRef<str>]) {
        for name in resources {
            self.put(&RecordId::Resource(name.as_ref().into()), b"{}");
        }
    }

    fn put(&mut self, id: &RecordId, value: &[u8]) {
        self.write(vec![Change::Put(Keys::new("g").at(id), value.into())]);
    }

    /// The keys that all members watch, without the group's prefix.
    fn keys(&self) -> Vec<String> {
        let shared = Keys::new("g").shared();
        let keys = self.state.entries(&shared);
        keys.map(|entry| entry.key[shared.len()..].to_owned())
            .collect()
    }

    /// The group as `status` reads it.
    fn view(&self) -> View {
        let keys = Keys::new("g");
        View::of(
            &keys,
            &Vec::from_iter(self.state.entries(&keys.shared()).cloned()),
        )
    }

    fn request(&mut self, at: usize, request: Request) {
        self.members[at].core.request(self.now, request);
        self.perform_all();
    }

    fn leave(&mut self, at: usize) {
        self.members[at].core.handle(self.now, Input::Leave);
        self.perform_all();
    }

    /// Deletes a member's heartbeat, and runs until the member has noticed.
    fn evict(&mut self, at: usize) {
        let heartbeat = Keys::new("g").heartbeat(self.members[at].core.session());
        let (compares, changes) = (Vec::new(), vec![Change::Delete(heartbeat)]);
        self.state.apply(&Op::Write { compares, changes });
        while !matches!(self.members[at].logged.last(), Some(LogEvent::Lost { .. })) {
            self.advance(Duration::from_millis(50));
        }
    }

    fn connect(&mut self, at: usize, connected: bool) {
        (self.members[at].sends, self.members[at].receives) = (connected, connected);
    }

    fn write(&mut self, changes: Vec<Change>) {
        let compares = Vec::new();
        let (_, events) = self.state.apply(&Op::Write { compares, changes });
        self.notify(&events);
    }

    fn notify(&mut self, events: &[Event]) {
        let shared = Keys::new("g").shared();
        let of_all = events.iter().filter(|e| e.key().starts_with(&*shared));
        let events: Vec<Event> = of_all.cloned().collect();
        for member in self
            .members
            .iter_mut()
            .filter(|it| it.receives && it.watches)
        {
            member.core.handle(self.now, Input::Events(events.clone()));
        }
    }

    /// Performs the members' outputs until none are left.
    fn perform_all(&mut self) {
        let mut outputs: VecDeque<(usize, Output)> = VecDeque::new();
        for _ in 0..100_000 {
            for (at, member) in self.members.iter_mut().enumerate() {
                outputs
                    .extend(std::iter::from_fn(|| member.core.poll()).map(|output| (at, output)));
            }
            let Some((at, output)) = outputs.pop_front() else {
                return;
            };
            self.perform(at, output);
        }
        panic!("members send requests in an endless loop");
    }

    fn perform(&mut self, at: usize, output: Output) {
        let member = &mut self.members[at];
        match output {
            Output::Submit(ticket, op) if (self.rejects)(&op) => {
                let response = Input::Answered(ticket, Response::Failed("rejected".to_owned()));
                member.core.handle(self.now, response);
            }
            Output::Submit(ticket, op) if member.sends && !(self.loses)(&op) => {
                self.reads += usize::from(matches!(op, Op::Read { .. }));
                let (reply, events) = self.state.apply(&op);
                self.refused += usize::from(matches!(reply, Reply::Refused { .. }));
                if member.receives {
                    let response = Input::Answered(ticket, Response::Reply(reply));
                    if self.round_trip.is_zero() {
                        member.core.handle(self.now, response);
                    } else {
                        self.responses
                            .push_back((self.now + self.round_trip, at, response));
                    }
                }
                self.notify(&events);
            }
            Output::Start { resource, token } => {
                let last = self.tokens.insert(resource.to_string(), token);
                assert!(last.is_none_or(|last| last < token), "{resource}: {token}");
                member.starts += 1;
                if (member.fails)(&resource) {
                    return member
                        .core
                        .request(self.now, Request::Failed(resource, token));
                }
                member.works.insert(resource.to_string(), token);
            }
            Output::Stop {
                resource, token, ..
            } if member.stops => {
                member.works.remove(&*resource);
                member
                    .core
                    .handle(self.now, Input::Stopped(resource, token));
            }
            Output::Say(logged) => member.logged.push(logged),
            Output::Ended(ending) => member.ended = Some(ending),
            _ => {}
        }
    }

    fn advance(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let deadlines = self.members.iter().map(|member| member.core.deadline());
            let response = self.responses.front().map(|(at, ..)| *at);
            let next = deadlines
                .flatten()
                .chain(response)
                .min()
                .filter(|at| *at <= end);
            let Some(next) = next else {
                self.now = end;
                return;
            };
            self.now = self.now.max(next);
            while let Some((_, at, response)) = self.responses.pop_front_if(|(at, ..)| *at <= next)
            {
                self.members[at].core.handle(self.now, response);
            }
            for member in &mut self.members {
                if member.core.deadline().is_some_and(|at| at <= self.now) {
                    member.core.handle(self.now, Input::Tick);
                }
            }
            self.perform_all();
        }
    }

    /// How often work has been started, on all members together.
    fn starts(&self) -> usize {
        self.members.iter().map(|member| member.starts).sum()
    }

    fn counts(&self) -> Vec<usize> {
        self.members
            .iter()
            .map(|member| member.works.len())
            .collect()
    }
}

#[test]
fn the_resources_of_a_crashed_member_are_served_again_within_a_ttl_plus_1500_ms() {
    let mut cluster = Cluster::pair(&["a", "b", "c", "d"]);
    assert_eq!(cluster.counts(), [2, 2]);
    cluster.connect(0, false);
    cluster.advance(TTL + Duration::from_millis(1_500));
    assert_eq!(cluster.counts(), [0, 4]);
}

#[test]
fn work_is_asked_to_stop_one_stop_budget_before_the_lease_ends() {
    let mut cluster = Cluster::new(&["a"], &[config("ann")]);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.counts(), [1]);
    // Drop the responses to ann's writes. The registry applies the writes, but they do not renew her lease.
    cluster.members[0].receives = false;
    let renewed = cluster.members[0].core.sequencer.renewed_at();
    let stop = renewed + TTL - TTL / 100 - Duration::from_secs(2);
    cluster.advance(stop - cluster.now - Duration::from_millis(1));
    assert_eq!(cluster.counts(), [1]);
    cluster.advance(Duration::from_millis(2));
    assert_eq!(cluster.counts(), [0]);
    cluster.members[0].receives = true;
    cluster.advance(Duration::from_secs(3));
    assert_eq!(cluster.counts(), [1], "the registry responds again");
}

#[test]
fn an_evicted_member_does_no_work_for_one_ttl() {
    let mut cluster = Cluster::pair(&["a", "b"]);
    let session = cluster.members[0].core.session();
    cluster.evict(0);
    assert_eq!(cluster.counts()[0], 0);
    cluster.advance(TTL - Duration::from_millis(100));
    assert_eq!(cluster.counts()[0], 0);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.counts(), [1, 1]);
    assert_ne!(cluster.members[0].core.session(), session);
}

#[test]
fn a_resource_is_not_started_while_the_outcome_of_its_release_is_unknown() {
    let mut cluster = Cluster::new(&["a"], &[config("ann")]);
    cluster.advance(Duration::from_secs(1));
    let name: super::Name = "a".into();
    // Drop ann's requests and assign the resource to ben. Ann's write that releases the resource then gets no
    // response, so she cannot tell whether it was applied.
    cluster.members[0].sends = false;
    cluster.put(&RecordId::Target(name.clone()), br#"{"to":"ben"}"#);
    cluster.put(
        &RecordId::Member("ben".into()),
        br#"{"life":"ff","share":1}"#,
    );
    cluster.perform_all();
    assert!(cluster.members[0].core.sequencer.may_have_released(&name));
    let started = &mut cluster.members[0].core.work;
    started.forget_start(&name);
    cluster.tokens.clear();
    cluster.put(&RecordId::Target(name), br#"{"to":"ann"}"#);
    cluster.perform_all();
    assert_eq!(cluster.counts(), [0]);
    cluster.members[0].sends = true;
    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.counts(), [1], "the release was never applied");
}

#[test]
fn a_member_with_another_version_or_strategy_exits_with_the_reason() {
    for (settings, why) in [
        (
            &br#"{"version":9,"strategy":"handover","open":true}"#[..],
            "version 9",
        ),
        (br#"{"version":2,"strategy":"unheard_of"}"#, "version 2"),
        (
            br#"{"version":1,"strategy":"global_barrier","open":true}"#,
            "strategy is global_barrier, but this member uses handover",
        ),
    ] {
        let mut cluster = Cluster::new(&["a"], &[]);
        cluster.put(&RecordId::Settings, settings);
        cluster.join(config("ann"));
        cluster.advance(Duration::from_secs(1));
        let logged = cluster.members[0].ended.as_ref().unwrap().to_string();
        assert!(logged.contains(why), "{logged}");
        assert_eq!(cluster.counts(), [0]);
    }
}

#[test]
fn a_second_member_with_the_same_name_waits_and_logs_why() {
    let mut cluster = Cluster::new(&["a"], &[config("ann")]);
    cluster.advance(Duration::from_secs(1));
    cluster.join(config("ann"));
    cluster.advance(TTL * 3);
    assert_eq!(cluster.counts(), [1, 0]);
    let logged = cluster.members[1].logged.iter().map(ToString::to_string);
    let logged: Vec<String> = logged.collect();
    assert_eq!(logged.len(), 1, "{logged:?}");
    assert!(logged[0].contains("needs a unique name"), "{logged:?}");
}

#[test]
fn with_the_wait_policy_a_name_is_reused_only_once_the_old_session_is_confirmed_ended() {
    let mut cluster = Cluster::of(1, 1, waits);
    cluster.connect(0, false);
    cluster.join(waits(config("m0")));
    cluster.advance(TTL * 10);
    assert_eq!(cluster.members[1].starts, 0);
    let mut logged = cluster.members[1].logged.iter();
    assert!(logged.any(|logged| logged.to_string().contains("rebalanser forget m0")));
    let over = Request::Replace(cluster.members[0].core.session());
    cluster.members[1].core.request(cluster.now, over);
    cluster.perform_all();
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.counts(), [0, 1]);
}

#[test]
fn with_the_wait_policy_an_unresponsive_member_neither_gains_nor_loses_resources() {
    let mut cluster = Cluster::of(6, 3, waits);
    cluster.connect(2, false);
    // Drain m1 while the plan still treats the disconnected m2 as available.
    cluster.put(&RecordId::Drain("m1".into()), b"{}");
    cluster.advance(TTL + Duration::from_secs(2));
    assert_eq!(cluster.counts(), [4, 0, 0]);
    let view = cluster.members[1].core.view();
    assert_eq!((view.unserved(), view.cannot_move("m0").len()), (2, 4));
    cluster.connect(2, true);
    cluster.members[2].core.handle(cluster.now, Input::Gap);
    cluster.advance(TTL);
    assert_eq!(cluster.counts(), [3, 0, 3]);
    assert_eq!(cluster.members[1].core.view().unserved(), 0);
}

#[test]
fn an_evicted_member_takes_over_from_a_crashed_member_within_a_ttl_plus_1500_ms() {
    let mut cluster = Cluster::pair(&["a", "b"]);
    cluster.evict(0);
    cluster.connect(1, false);
    cluster.advance(TTL + Duration::from_millis(1_500));
    assert_eq!(cluster.counts(), [2, 0]);
}

#[test]
fn a_barrier_does_not_block_when_a_registry_restore_lowers_the_round_number() {
    let with_rounds = |name| barrier(config(name));
    let mut cluster = Cluster::new(&["a", "b"], &[with_rounds("ann"), with_rounds("ben")]);
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.counts(), [1, 1]);
    let before = cluster.members[0].core.round();
    // Write a higher round number that only ben receives. Then restore the old one, as a backup would.
    for (number, receives) in [(before + 1, false), (before, true)] {
        cluster.members[0].receives = receives;
        let round = format!(r#"{{"number":{number}}}"#);
        cluster.put(&RecordId::Round, round.as_bytes());
    }
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.counts(), [1, 1]);
}

#[test]
fn a_leaving_member_hands_over_all_its_resources_in_one_write() {
    for resources in [&["a", "b"][..], &["a", "b", "c", "d"]] {
        let mut cluster = Cluster::pair(resources);
        cluster.leave(0);
        cluster.advance(Duration::from_millis(500));
        assert_eq!(cluster.counts(), [0, resources.len()]);
        assert_eq!(cluster.members[0].ended, Some(Ending::Left));
        let prefix = Keys::new("g").lock("");
        let locks = cluster.state.entries(&prefix).map(|lock| lock.revision);
        let mut writes: Vec<_> = locks.collect();
        writes.sort_unstable();
        writes.dedup();
        // The locks were last changed by two writes: one in which ann handed over all her locks, and an
        // earlier one in which ben acquired his own.
        assert_eq!(writes.len(), 2, "{writes:?}");
    }
}

#[test]
fn a_member_that_rejoins_with_a_lower_resource_limit_never_exceeds_it() {
    let mut cluster = Cluster::new(&["a", "b", "c"], &[config("ann")]);
    cluster.advance(Duration::from_secs(1));
    cluster.leave(0);
    cluster.advance(Duration::from_secs(1));
    cluster.tokens.clear();
    let mut smaller = config("ann");
    smaller.most = Some(1);
    cluster.join(smaller);
    cluster.advance(TTL);
    assert_eq!((cluster.counts(), cluster.tokens.len()), (vec![0, 1], 1));
}

#[test]
fn members_keep_their_resources_after_an_hour_long_registry_outage() {
    let mut cluster = Cluster::pair(&["a", "b", "c", "d"]);
    let anns = |cluster: &Cluster| cluster.members[0].works.keys().cloned().collect::<Vec<_>>();
    let before = anns(&cluster);
    for (is_there, span, each) in [(false, TTL * 360, 0), (true, TTL / 2, 2)] {
        for member in &mut cluster.members {
            (member.sends, member.receives) = (is_there, is_there);
        }
        cluster.advance(span);
        assert_eq!(cluster.counts(), [each; 2]);
    }
    assert_eq!(anns(&cluster), before);
    let logged = &cluster.members[0].logged;
    assert!(
        logged
            .iter()
            .any(|logged| matches!(logged, LogEvent::Silent(_)))
    );
    assert!(logged.contains(&LogEvent::Heard));
}

#[test]
fn work_resumes_with_newer_tokens_after_the_registry_is_wiped_or_restored() {
    for is_wiped in [true, false] {
        let wary = |name| Config::new("g").named(name);
        let mut cluster = Cluster::new(&["a", "b"], &[wary("ann"), wary("ben")]);
        cluster.advance(TTL * 2);
        let backup = cluster.state.clone();
        cluster.advance(TTL * 2);
        cluster.state = if is_wiped { State::new() } else { backup };
        cluster.advance(TTL / 2);
        assert_eq!(cluster.counts(), [0, 0]);
        let mut logged = cluster.members[0].logged.iter();
        assert!(logged.any(|logged| logged.to_string().contains("wiped, or restored")));
        cluster.add(&["a", "b"]);
        cluster.advance(TTL * 3);
        assert_eq!(cluster.counts(), [1, 1]);
        assert!(
            cluster.members[0]
                .works
                .keys()
                .ne(cluster.members[1].works.keys())
        );
    }
}

/// This is a regression test. A member used to try to evict all other members one TTL after it had stopped
/// reading their heartbeats.
#[test]
fn a_member_that_stopped_reading_heartbeats_does_not_try_to_evict_others() {
    let mut cluster = Cluster::new(&["a"], &[]);
    // Only the three highest-ranked members read heartbeats. Add members one by one, so that some newcomers
    // outrank one of those three readers and make it stop reading.
    for nth in 0..20 {
        cluster.join(config(&format!("m{nth}")));
        cluster.advance(Duration::from_secs(2));
    }
    cluster.advance(TTL * 2);
    assert_eq!(cluster.refused, 0);
}
