//! Members around a registry that answers at once, or falls silent for one of them.

mod failing;
mod growth;
mod timing;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use registry::{Change, Event, Op, Reply, State};

use super::super::record::{Keys, Place};
use super::super::{
    Answer, Birth, Config, Ending, Input, Member, Output, Request, Said, Silence, Strategy,
};

const TTL: Duration = Duration::from_secs(10);

struct Seat {
    core: Member,
    /// Whether it hears what the registry answers.
    hears: bool,
    /// Whether its writes reach the registry.
    reaches: bool,
    works: BTreeMap<String, u64>,
    /// Whether its work ends when it is told to.
    stops: bool,
    /// On which resources its work fails at once.
    fails: fn(&str) -> bool,
    /// How often it has started work.
    starts: usize,
    said: Vec<Said>,
    ended: Option<Ending>,
}

struct Table {
    state: State,
    now: Duration,
    seats: Vec<Seat>,
    tokens: BTreeMap<String, u64>,
    /// How many writes the registry has refused.
    refused: usize,
    /// How many reads it has served.
    reads: usize,
    /// Which requests it rejects with an error.
    rejects: fn(&Op) -> bool,
    /// Which requests it loses.
    loses: fn(&Op) -> bool,
    /// How long a response takes.
    round_trip: Duration,
    responses: VecDeque<(Duration, usize, Input)>,
    /// What members that join from now on assume of it.
    failover: Duration,
    /// The wall clock of members that join from now on.
    wall_micros: u64,
}

fn config(name: &str) -> Config {
    let mut config = Config::new("g").named(name);
    config.wary = false;
    config
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{prefix}{at}")).collect()
}

impl Table {
    /// A group at rest.
    fn of(resources: usize, members: usize, adjust: impl Fn(Config) -> Config) -> Self {
        let mut table = Self::new(&[], &[]);
        table.fill(resources, members, adjust);
        table
    }

    fn fill(&mut self, resources: usize, members: usize, adjust: impl Fn(Config) -> Config) {
        for name in names("r", resources) {
            self.put(&Place::Resource(name.into()), b"{}");
        }
        for name in names("m", members) {
            self.sit(adjust(config(&name)));
        }
        self.pass(Duration::from_secs(2));
        assert_eq!(self.counts().iter().sum::<usize>(), resources);
        self.seats.iter_mut().for_each(|seat| seat.starts = 0);
    }

    fn new(resources: &[&str], members: &[Config]) -> Self {
        let mut table = Self {
            state: State::new(),
            now: Duration::ZERO,
            seats: Vec::new(),
            tokens: BTreeMap::new(),
            refused: 0,
            reads: 0,
            rejects: |_| false,
            loses: |_| false,
            round_trip: Duration::ZERO,
            responses: VecDeque::new(),
            failover: Duration::ZERO,
            wall_micros: 1_000_000_000,
        };
        for name in resources {
            table.put(&Place::Resource((*name).into()), b"{}");
        }
        for config in members {
            table.sit(config.clone());
        }
        table
    }

    fn sit(&mut self, config: Config) {
        let birth = Birth {
            seed: self.seats.len() as u64,
            wall_micros: self.wall_micros,
        };
        self.seats.push(Seat {
            core: Member::with_failover(config, birth, self.failover).unwrap(),
            hears: true,
            reaches: true,
            works: BTreeMap::new(),
            stops: true,
            fails: |_| false,
            starts: 0,
            said: Vec::new(),
            ended: None,
        });
        self.carry_out();
    }

    fn put(&mut self, place: &Place, value: &[u8]) {
        self.write(vec![Change::Put(Keys::new("g").at(place), value.into())]);
    }

    /// The keys that all members watch, without the group's prefix.
    fn keys(&self) -> Vec<String> {
        let shared = Keys::new("g").shared();
        let keys = self.state.entries(&shared);
        keys.map(|entry| entry.key[shared.len()..].to_owned())
            .collect()
    }

    fn connect(&mut self, at: usize, connected: bool) {
        (self.seats[at].reaches, self.seats[at].hears) = (connected, connected);
    }

    fn write(&mut self, changes: Vec<Change>) {
        let compares = Vec::new();
        let (_, events) = self.state.apply(&Op::Write { compares, changes });
        self.tell(&events);
    }

    fn tell(&mut self, events: &[Event]) {
        let shared = Keys::new("g").shared();
        let of_all = events.iter().filter(|e| e.key().starts_with(&*shared));
        let events: Vec<Event> = of_all.cloned().collect();
        for seat in self.seats.iter_mut().filter(|seat| seat.hears) {
            seat.core.handle(self.now, Input::Events(events.clone()));
        }
    }

    /// Does what the members want, until they want nothing more.
    fn carry_out(&mut self) {
        let mut wanted: VecDeque<(usize, Output)> = VecDeque::new();
        for _ in 0..100_000 {
            for (at, seat) in self.seats.iter_mut().enumerate() {
                wanted.extend(std::iter::from_fn(|| seat.core.poll()).map(|output| (at, output)));
            }
            let Some((at, output)) = wanted.pop_front() else {
                return;
            };
            self.do_one(at, output);
        }
        panic!("members ask the registry without end");
    }

    fn do_one(&mut self, at: usize, output: Output) {
        let seat = &mut self.seats[at];
        match output {
            Output::Submit(ticket, op) if (self.rejects)(&op) => {
                let answer = Input::Answered(ticket, Answer::Failed("rejected".to_owned()));
                seat.core.handle(self.now, answer);
            }
            Output::Submit(ticket, op) if seat.reaches && !(self.loses)(&op) => {
                self.reads += usize::from(matches!(op, Op::Read { .. }));
                let (reply, events) = self.state.apply(&op);
                self.refused += usize::from(matches!(reply, Reply::Refused { .. }));
                if seat.hears {
                    let answer = Input::Answered(ticket, Answer::Reply(reply));
                    if self.round_trip.is_zero() {
                        seat.core.handle(self.now, answer);
                    } else {
                        self.responses
                            .push_back((self.now + self.round_trip, at, answer));
                    }
                }
                self.tell(&events);
            }
            Output::Start { resource, token } => {
                let last = self.tokens.insert(resource.to_string(), token);
                assert!(last.is_none_or(|last| last < token), "{resource}: {token}");
                seat.starts += 1;
                if (seat.fails)(&resource) {
                    return seat
                        .core
                        .request(self.now, Request::Failed(resource, token));
                }
                seat.works.insert(resource.to_string(), token);
            }
            Output::Stop {
                resource, token, ..
            } if seat.stops => {
                seat.works.remove(&*resource);
                seat.core.handle(self.now, Input::Stopped(resource, token));
            }
            Output::Say(said) => seat.said.push(said),
            Output::Ended(ending) => seat.ended = Some(ending),
            _ => {}
        }
    }

    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        loop {
            let deadlines = self.seats.iter().map(|seat| seat.core.deadline());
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
            while let Some((_, at, answer)) = self.responses.pop_front_if(|(at, ..)| *at <= next) {
                self.seats[at].core.handle(self.now, answer);
            }
            for seat in &mut self.seats {
                if seat.core.deadline().is_some_and(|at| at <= self.now) {
                    seat.core.handle(self.now, Input::Tick);
                }
            }
            self.carry_out();
        }
    }

    fn counts(&self) -> Vec<usize> {
        self.seats.iter().map(|seat| seat.works.len()).collect()
    }
}

#[test]
fn a_crashed_members_resources_are_served_again_within_a_time_to_live_and_a_second() {
    let mut table = Table::new(&["a", "b", "c", "d"], &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    assert_eq!(table.counts(), [2, 2]);
    (table.seats[0].reaches, table.seats[0].hears) = (false, false);
    table.pass(TTL + Duration::from_millis(1_500));
    assert_eq!(table.counts(), [0, 4]);
}

#[test]
fn work_stops_a_stop_budget_before_others_may_take_over() {
    let mut table = Table::new(&["a"], &[config("ann")]);
    table.pass(Duration::from_secs(1));
    assert_eq!(table.counts(), [1]);
    // Its writes pass and the answers get lost: only what was acknowledged counts.
    table.seats[0].hears = false;
    let renewed = table.seats[0].core.pen.renewed();
    let stop = renewed + TTL - TTL / 100 - Duration::from_secs(2);
    table.pass(stop - table.now - Duration::from_millis(1));
    assert_eq!(table.counts(), [1]);
    table.pass(Duration::from_millis(2));
    assert_eq!(table.counts(), [0]);
    table.seats[0].hears = true;
    table.pass(Duration::from_secs(3));
    assert_eq!(table.counts(), [1], "the registry answers again");
}

#[test]
fn who_was_taken_for_dead_stops_everything_and_takes_nothing_for_a_time_to_live() {
    let mut table = Table::new(&["a", "b"], &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    let life = table.seats[0].core.life();
    let beat = Keys::new("g").beat(life);
    let gone = vec![Change::Delete(beat)];
    let compares = Vec::new();
    table.state.apply(&Op::Write {
        compares,
        changes: gone,
    });
    let is_lost = |table: &Table| matches!(table.seats[0].said.last(), Some(Said::Lost { .. }));
    while !is_lost(&table) {
        table.pass(Duration::from_millis(50));
    }
    assert_eq!(table.counts()[0], 0);
    table.pass(TTL - Duration::from_millis(100));
    assert_eq!(table.counts()[0], 0);
    table.pass(Duration::from_secs(2));
    assert_eq!(table.counts(), [1, 1]);
    assert_ne!(table.seats[0].core.life(), life);
}

#[test]
fn a_resource_that_may_have_been_given_away_is_not_started() {
    let mut table = Table::new(&["a"], &[config("ann")]);
    table.pass(Duration::from_secs(1));
    let name: super::Name = "a".into();
    // The write that gives it away is sent, and its outcome stays unknown.
    table.seats[0].reaches = false;
    table.put(&Place::Target(name.clone()), br#"{"to":"ben"}"#);
    table.put(&Place::Card("ben".into()), br#"{"life":"ff","share":1}"#);
    table.carry_out();
    assert!(table.seats[0].core.pen.may_have_given(&name));
    let started = &mut table.seats[0].core.work;
    started.forget_start(&name);
    table.tokens.clear();
    table.put(&Place::Target(name), br#"{"to":"ann"}"#);
    table.carry_out();
    assert_eq!(table.counts(), [0]);
    table.seats[0].reaches = true;
    table.pass(Duration::from_secs(5));
    assert_eq!(table.counts(), [1], "it was not given, and never will be");
}

#[test]
fn members_of_another_version_or_strategy_end_with_the_reason() {
    for (charter, why) in [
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
        let mut table = Table::new(&["a"], &[]);
        table.put(&Place::Charter, charter);
        table.sit(config("ann"));
        table.pass(Duration::from_secs(1));
        let said = table.seats[0].ended.as_ref().unwrap().to_string();
        assert!(said.contains(why), "{said}");
        assert_eq!(table.counts(), [0]);
    }
}

#[test]
fn the_second_member_of_one_name_waits_and_says_so() {
    let mut table = Table::new(&["a"], &[config("ann")]);
    table.pass(Duration::from_secs(1));
    table.sit(config("ann"));
    table.pass(TTL * 3);
    assert_eq!(table.counts(), [1, 0]);
    let said = table.seats[1].said.iter().map(ToString::to_string);
    let said: Vec<String> = said.collect();
    assert_eq!(said.len(), 1, "{said:?}");
    assert!(said[0].contains("needs a unique name"), "{said:?}");
}

#[test]
fn a_namesake_never_replaces_a_member_that_is_waited_for_unless_it_is_known_to_be_over() {
    let waits = |mut config: Config| {
        config.silence = Silence::Wait;
        config
    };
    let mut table = Table::of(1, 1, waits);
    table.connect(0, false);
    table.sit(waits(config("m0")));
    table.pass(TTL * 10);
    assert_eq!(table.seats[1].starts, 0);
    let mut said = table.seats[1].said.iter();
    assert!(said.any(|said| said.to_string().contains("rebalanser forget m0")));
    let over = Request::Replace(table.seats[0].core.life());
    table.seats[1].core.request(table.now, over);
    table.carry_out();
    table.pass(Duration::from_secs(1));
    assert_eq!(table.counts(), [0, 1]);
}

#[test]
fn a_silent_member_that_is_waited_for_gets_nothing_new_and_its_resources_count_as_unserved() {
    let mut table = Table::of(6, 3, |mut config| {
        config.silence = Silence::Wait;
        config
    });
    table.connect(2, false);
    // The plan still counts on the silent member.
    table.put(&Place::Drain("m1".into()), b"{}");
    table.pass(TTL + Duration::from_secs(2));
    assert_eq!(table.counts(), [4, 0, 0]);
    let view = table.seats[1].core.view();
    assert_eq!((view.unserved(), view.cannot_move("m0").len()), (2, 4));
    table.connect(2, true);
    table.seats[2].core.handle(table.now, Input::Gap);
    table.pass(TTL);
    assert_eq!(table.counts(), [3, 0, 3]);
    assert_eq!(table.seats[1].core.view().unserved(), 0);
}

#[test]
fn who_leaves_gives_everything_away_first() {
    let mut table = Table::new(&["a", "b"], &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    table.seats[0].core.handle(table.now, Input::Leave);
    table.carry_out();
    table.pass(Duration::from_millis(500));
    assert_eq!(table.counts(), [0, 2]);
    assert_eq!(table.seats[0].ended, Some(Ending::Left));
}

#[test]
fn who_was_taken_for_dead_notices_the_next_crash_within_a_time_to_live() {
    let mut table = Table::new(&["a", "b"], &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    let beat = Keys::new("g").beat(table.seats[0].core.life());
    let changes = vec![Change::Delete(beat)];
    let compares = Vec::new();
    table.state.apply(&Op::Write { compares, changes });
    while !matches!(table.seats[0].said.last(), Some(Said::Lost { .. })) {
        table.pass(Duration::from_millis(50));
    }
    (table.seats[1].reaches, table.seats[1].hears) = (false, false);
    table.pass(TTL + Duration::from_millis(1_500));
    assert_eq!(table.counts(), [2, 0]);
}

#[test]
fn a_round_that_a_restored_registry_does_not_know_is_not_waited_for() {
    let with_rounds = |name| {
        let mut config = config(name);
        config.strategy = Strategy::GlobalBarrier;
        config
    };
    let mut table = Table::new(&["a", "b"], &[with_rounds("ann"), with_rounds("ben")]);
    table.pass(Duration::from_secs(2));
    assert_eq!(table.counts(), [1, 1]);
    let before = table.seats[0].core.round();
    // Only ben ever hears of the next one.
    for (number, hears) in [(before + 1, false), (before, true)] {
        table.seats[0].hears = hears;
        let round = format!(r#"{{"number":{number}}}"#);
        table.put(&Place::Round, round.as_bytes());
    }
    table.pass(Duration::from_secs(2));
    assert_eq!(table.counts(), [1, 1]);
}

#[test]
fn what_stops_at_the_same_time_is_given_away_by_one_write() {
    let resources = ["a", "b", "c", "d"];
    let mut table = Table::new(&resources, &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    table.seats[0].core.handle(table.now, Input::Leave);
    table.carry_out();
    table.pass(Duration::from_millis(500));
    assert_eq!(table.counts(), [0, 4]);
    let prefix = Keys::new("g").lock("");
    let locks = table.state.entries(&prefix).map(|lock| lock.revision);
    let mut writes: Vec<_> = locks.collect();
    writes.sort_unstable();
    writes.dedup();
    // Ben's own were taken together, too.
    assert_eq!(writes.len(), 2, "{writes:?}");
}

#[test]
fn a_member_that_comes_back_with_a_lower_bound_never_exceeds_it() {
    let mut table = Table::new(&["a", "b", "c"], &[config("ann")]);
    table.pass(Duration::from_secs(1));
    table.seats[0].core.handle(table.now, Input::Leave);
    table.carry_out();
    table.pass(Duration::from_secs(1));
    table.tokens.clear();
    let mut smaller = config("ann");
    smaller.most = Some(1);
    table.sit(smaller);
    table.pass(TTL);
    assert_eq!((table.counts(), table.tokens.len()), (vec![0, 1], 1));
}

#[test]
fn after_an_hour_without_a_registry_everybody_goes_on_with_what_it_had() {
    let mut table = Table::new(&["a", "b", "c", "d"], &[config("ann"), config("ben")]);
    table.pass(Duration::from_secs(2));
    let anns = |table: &Table| table.seats[0].works.keys().cloned().collect::<Vec<_>>();
    let before = anns(&table);
    for (is_there, span, each) in [(false, TTL * 360, 0), (true, TTL / 2, 2)] {
        for seat in &mut table.seats {
            (seat.reaches, seat.hears) = (is_there, is_there);
        }
        table.pass(span);
        assert_eq!(table.counts(), [each; 2]);
    }
    assert_eq!(anns(&table), before);
    let said = &table.seats[0].said;
    assert!(said.iter().any(|said| matches!(said, Said::Silent(_))));
    assert!(said.contains(&Said::Heard));
}

#[test]
fn a_registry_that_was_wiped_or_restored_is_named_and_work_goes_on_under_newer_tokens() {
    for is_wiped in [true, false] {
        let wary = |name| Config::new("g").named(name);
        let mut table = Table::new(&["a", "b"], &[wary("ann"), wary("ben")]);
        table.pass(TTL * 2);
        let backup = table.state.clone();
        table.pass(TTL * 2);
        table.state = if is_wiped { State::new() } else { backup };
        table.pass(TTL / 2);
        assert_eq!(table.counts(), [0, 0]);
        let mut said = table.seats[0].said.iter();
        assert!(said.any(|said| said.to_string().contains("wiped, or restored")));
        for name in ["a", "b"] {
            table.put(&Place::Resource(name.into()), b"{}");
        }
        table.pass(TTL * 3);
        assert_eq!(table.counts(), [1, 1]);
        assert!(table.seats[0].works.keys().ne(table.seats[1].works.keys()));
    }
}

/// Broken once: who had watched the beats for a while tried to evict everybody a time to live later.
#[test]
fn a_member_that_no_longer_watches_the_beats_evicts_nobody() {
    let mut table = Table::new(&["a"], &[]);
    // Some of the newcomers rank before a watcher, and take its place.
    for nth in 0..20 {
        table.sit(config(&format!("m{nth}")));
        table.pass(Duration::from_secs(2));
    }
    table.pass(TTL * 2);
    assert_eq!(table.refused, 0);
}
