//! Tests of a standalone node with virtual time, fake targets, and a disk whose confirmations a test can hold
//! back.

mod certificates;
mod cpu_limit;
mod disks;
mod long_text;
mod probes;
mod recurrence;
mod retries;
mod writes;

use std::collections::BTreeMap;

use base::{Duration, Origin, Version, Wall};
use model::{Check, CheckResult, Definition, Phase, Reason, Rule, Source, State};

use super::*;
use crate::cluster::{Batch, ClusterConfig, Key, Record, Write};
use crate::targets::testing::{changed, definition, outcome};
use crate::view::Diff;

const SECOND: Duration = Duration::from_secs(1);
const REFUSED: CheckResult = CheckResult::Failed(Reason::Refused);
const TIMEOUT: CheckResult = CheckResult::Failed(Reason::Timeout(Phase::Connect));

/// A node whose probes and writes complete within the same call, so that tests are sequential.
struct Harness {
    node: Node,
    now: Time,
    /// The result of each target's checks. Targets without an entry pass.
    answers: BTreeMap<Arc<str>, CheckResult>,
    names: BTreeMap<Slot, Arc<str>>,
    disk: BTreeMap<Key, Vec<u8>>,
    disk_works: bool,
    commits: u64,
    unconfirmed: Vec<Batch>,
    /// While this is set, started checks never complete.
    hang: bool,
    hung: Vec<Check>,
    starts: Vec<(u64, Arc<str>)>,
    events: Vec<String>,
    /// The origin and the sequence numbers of the events that were restored from disk.
    restored: (Origin, Vec<u64>),
    /// The sequence numbers of the emitted events.
    seqs: Vec<u64>,
    replies: Vec<(Request, Answer)>,
    diffs: Vec<Diff>,
    alerts: Vec<alerts::Message>,
}

impl Harness {
    fn new(mut config: Config, disk: BTreeMap<Key, Vec<u8>>) -> Self {
        // Derive the random seed from the disk's content, so that each boot gets a different seed.
        let bytes: Vec<u8> = disk.values().flatten().copied().collect();
        config.cluster = ClusterConfig::alone(base::hash64(&bytes));
        let records = disk
            .iter()
            .map(|(key, value)| Record {
                key: key.clone(),
                value: value.clone(),
            })
            .collect();
        let mut harness = Self {
            node: Node::new(config).unwrap(),
            now: Time::ZERO,
            answers: BTreeMap::new(),
            names: BTreeMap::new(),
            disk,
            disk_works: true,
            commits: 0,
            unconfirmed: Vec::new(),
            hang: false,
            hung: Vec::new(),
            starts: Vec::new(),
            events: Vec::new(),
            restored: (Origin(0), Vec::new()),
            seqs: Vec::new(),
            replies: Vec::new(),
            diffs: Vec::new(),
            alerts: Vec::new(),
        };
        harness.handle(Input::WallClock(Wall(10_000_000_000)));
        harness.handle(Input::Restored(records));
        harness
    }

    fn fresh() -> Self {
        Self::new(Config::default(), BTreeMap::new())
    }

    /// A new node that has loaded these targets.
    fn with(definitions: &[Arc<Definition>]) -> Self {
        Self::on(BTreeMap::new(), definitions)
    }

    /// A new node that has checked the target `web` every second for two seconds.
    fn with_web_up() -> Self {
        let mut harness = Self::with(&[every_second("web")]);
        harness.run_for(2 * SECOND);
        harness
    }

    /// A node that has started from `disk` and loaded these targets.
    fn on(disk: BTreeMap<Key, Vec<u8>>, definitions: &[Arc<Definition>]) -> Self {
        let mut harness = Self::new(Config::default(), disk);
        harness.load(definitions);
        harness
    }

    /// Starts another node from this node's disk, as after a crash, and loads these targets.
    fn restart(self, definitions: &[Arc<Definition>]) -> Self {
        Self::on(self.disk, definitions)
    }

    fn handle(&mut self, input: Input) {
        self.node.handle(self.now, input);
        while let Some(output) = self.node.poll() {
            self.take(output);
        }
    }

    fn take(&mut self, output: Output) {
        match output {
            Output::Probe(check) => self.probe(check),
            Output::Persist { batch, writes, .. } => {
                self.commits += 1;
                for write in writes {
                    match write {
                        Write::Set(key, value) => drop(self.disk.insert(key, value)),
                        Write::Remove(key) => drop(self.disk.remove(&key)),
                    }
                }
                if self.disk_works {
                    self.node.handle(self.now, Input::Persisted(batch))
                } else {
                    self.unconfirmed.push(batch)
                }
            }
            Output::Define(slot, definition, _) => {
                drop(self.names.insert(slot, Arc::clone(&definition.name)))
            }
            Output::Undefine(slot) => drop(self.names.remove(&slot)),
            Output::Event(event) => {
                let (target, t) = (event.target, event.transition);
                let (from, to) = (t.from.name(), t.to.name());
                self.seqs.push(t.seq);
                self.events
                    .push(format!("{target} {} {from}>{to}", t.number));
            }
            Output::Answer(request, answer) => self.replies.push((request, answer)),
            Output::ReadFile | Output::Section(..) => unreachable!("files have no sections here"),
            Output::Loaded(diff) => self.diffs.push(*diff),
            Output::Log(log_event) if matches!(*log_event, crate::LogEvent::Unread(_)) => {}
            Output::Judged(..)
            | Output::View(_)
            | Output::AlertStatus(_)
            | Output::Heartbeat(..)
            | Output::ZoneEvent(_)
            | Output::Overall(..)
            | Output::Item(..)
            | Output::Journal(..)
            | Output::Warned(..) => {}
            Output::RestoredEvents(version, events) => {
                let seqs = events.iter().map(|event| event.transition.seq);
                self.restored = (version.origin, seqs.collect());
            }
            Output::Connect(server) => panic!("no sink here has a server: {server:?}"),
            Output::Paths(_) => {}
            Output::Log(event) if matches!(*event, crate::LogEvent::Uplink { .. }) => {}
            Output::Log(event) if matches!(*event, crate::LogEvent::WriteRefused { .. }) => {
                self.events.push("write refused".to_owned())
            }
            Output::Alert(message) => self.alerts.push(*message),
            Output::Send(..) | Output::Log(_) | Output::Refused { .. } | Output::Left => {
                panic!("a standalone node has no peers: {output:?}")
            }
            Output::RecentResultsWanted(..) | Output::StatsResponse(..) | Output::Posted(..) => {
                panic!("no test sends such a request: {output:?}")
            }
        }
    }

    fn probe(&mut self, check: Check) {
        let name = Arc::clone(&self.names[&check.slot]);
        self.starts.push((self.now.0 / 1_000, Arc::clone(&name)));
        if self.hang {
            self.hung.push(check);
            return;
        }
        let result = self
            .answers
            .get(&name)
            .copied()
            .unwrap_or(CheckResult::Passed);
        self.node.handle(self.now, probed(check, result));
    }

    fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(next) = self.node.deadline().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            self.handle(Input::Tick);
        }
        self.now = end;
        self.handle(Input::Tick);
    }

    /// Confirms all pending writes, including those that the confirmations cause.
    fn confirm(&mut self) {
        while let Some(batch) = self.unconfirmed.pop() {
            self.unconfirmed.clear();
            self.handle(Input::Persisted(batch));
        }
    }

    fn load(&mut self, definitions: &[Arc<Definition>]) {
        self.handle(Input::Load(definitions.to_vec().into()));
    }

    fn row(&self, name: &str) -> &Row {
        self.node.view().get(name).expect("the target is defined")
    }

    fn state(&self, name: &str) -> State {
        self.row(name).status().state
    }

    fn explain(&self, name: &str) -> Explanation {
        let explanation = self.node.explain(self.row(name).slot);
        explanation.expect("the target is checked")
    }

    fn set(&mut self, name: &str, result: CheckResult) {
        self.answers.insert(name.into(), result);
    }
}

fn probed(check: Check, result: CheckResult) -> Input {
    Input::Probed(outcome(check.slot, check.ticket, result))
}

fn every_second(name: &str) -> Arc<Definition> {
    changed(definition(name), |it| {
        (it.interval, it.timeout) = (SECOND, SECOND)
    })
}

fn paused(definition: Arc<Definition>) -> Arc<Definition> {
    changed(definition, |it| it.paused = true)
}

fn many(n: u32) -> Vec<Arc<Definition>> {
    (0..n).map(|i| every_second(&format!("t{i}"))).collect()
}

#[test]
fn a_targets_state_follows_the_fall_and_rise_thresholds() {
    let mut harness = Harness::with_web_up();
    assert_eq!(harness.state("web"), State::Up);
    harness.set("web", REFUSED);
    harness.run_for(2 * SECOND);
    assert_eq!(harness.state("web"), State::Up);
    harness.run_for(SECOND + Duration::from_millis(100));
    assert_eq!(harness.state("web"), State::Down);
    harness.set("web", CheckResult::Passed);
    harness.run_for(2 * SECOND + Duration::from_millis(100));
    assert_eq!(
        harness.events,
        ["web 1 unknown>up", "web 2 up>down", "web 3 down>up"]
    );
}

#[test]
fn no_status_or_event_is_published_before_it_is_on_disk() {
    let mut harness = Harness::with(&[every_second("web")]);
    harness.disk_works = false;
    harness.run_for(5 * SECOND);
    assert_eq!(harness.state("web"), State::Unknown);
    assert_eq!(harness.events, [""; 0]);
    harness.confirm();
    assert_eq!(harness.events, ["web 1 unknown>up"]);
    assert_eq!(harness.state("web"), State::Up);
}

#[test]
fn a_restart_keeps_statuses_counters_and_api_targets() {
    let web = changed(definition("web"), |it| it.interval = 5 * SECOND);
    let mut harness = Harness::with(std::slice::from_ref(&web));
    harness.handle(Input::Put(Request(1), every_second("api-made")));
    harness.set("web", REFUSED);
    harness.run_for(20 * SECOND);
    harness.set("web", CheckResult::Passed);
    while harness.explain("web").successes == 0 {
        harness.run_for(SECOND / 10);
    }
    harness.run_for(2 * SECOND);
    let before = harness.row("web").status();
    assert_eq!(before.state, State::Down, "one pass towards rise 2");

    let mut restarted = Harness::new(Config::default(), harness.disk);
    assert!(restarted.node.view().get("api-made").is_some());
    restarted.load(&[web]);
    assert_eq!(restarted.row("web").status(), before);
    restarted.run_for(2 * SECOND);
    assert!(
        restarted.events.contains(&"web 2 down>up".into()),
        "the pass before the restart counts"
    );
}

#[test]
fn event_sequence_numbers_are_not_reused_after_restarts() {
    let mut seen = Vec::new();
    let mut disk = BTreeMap::new();
    for _ in 0..5 {
        let mut harness = Harness::on(disk, &[every_second("web")]);
        harness.set("web", REFUSED);
        harness.run_for(4 * SECOND);
        harness.set("web", CheckResult::Passed);
        harness.run_for(4 * SECOND);
        seen.extend(harness.seqs);
        disk = harness.disk;
    }
    let numbers: Vec<u64> = (1..=seen.len() as u64).collect();
    assert_eq!(seen, numbers, "from 1 without a gap");
}

#[test]
fn the_status_of_a_removed_target_is_deleted_from_disk() {
    let mut harness = Harness::with(&[every_second("web"), every_second("old")]);
    harness.run_for(2 * SECOND);
    let restarted = harness.restart(&[every_second("web")]);
    let restarted = restarted.restart(&[every_second("web"), every_second("old")]);
    let states = (restarted.state("web"), restarted.state("old"));
    assert_eq!(states, (State::Up, State::Unknown));
}

#[test]
fn an_api_response_is_sent_only_once_the_write_is_on_disk_and_in_the_view() {
    let mut harness = Harness::fresh();
    harness.disk_works = false;
    harness.handle(Input::Put(Request(7), every_second("web")));
    assert_eq!(harness.replies, []);
    let batch = harness.unconfirmed[0];
    harness.handle(Input::Persisted(batch));
    assert!(matches!(
        harness.replies[..],
        [(Request(7), Answer::Created(_))]
    ));
    assert!(
        harness.node.view().get("web").is_some(),
        "the view shows the target by the time of the response"
    );
}

#[test]
fn the_api_can_replace_and_delete_only_targets_that_it_created() {
    let mut harness = Harness::with(&[every_second("filed")]);
    harness.handle(Input::Put(Request(1), every_second("web")));
    harness.handle(Input::Put(Request(2), definition("web")));
    harness.handle(Input::Delete(Request(3), "filed".into()));
    harness.handle(Input::Put(Request(6), every_second("filed")));
    harness.handle(Input::Delete(Request(4), "nothing".into()));
    harness.handle(Input::Delete(Request(5), "web".into()));
    let answers = Vec::from_iter(harness.replies.iter().map(|it| it.1));
    let is_expected = matches!(
        answers[..],
        [
            Answer::Created(_),
            Answer::Replaced(_),
            Answer::FromFile,
            Answer::FromFile,
            Answer::NotFound,
            Answer::Deleted(_)
        ]
    );
    assert!(is_expected, "{answers:?}");
    assert!(harness.node.view().get("web").is_none());
    let is_definition = |key: &Key| matches!(key, Key::Definition(_));
    assert!(!harness.disk.keys().any(is_definition));
}

#[test]
fn an_api_target_is_shadowed_only_while_the_file_defines_the_same_name() {
    let mut harness = Harness::fresh();
    harness.handle(Input::Put(Request(1), every_second("web")));
    harness.load(&[definition("web")]);
    let row = harness.row("web");
    assert_eq!(
        (row.source, row.shadowed(), row.definition().interval),
        (Source::File, true, 10 * SECOND)
    );
    harness.load(&[]);
    let row = harness.row("web");
    assert_eq!(
        (row.source, row.shadowed(), row.definition().interval),
        (Source::Api, false, SECOND)
    );
}

#[test]
fn a_reload_reports_its_diff_and_keeps_the_counters_of_unchanged_targets() {
    let mut harness = Harness::with(&[every_second("a"), every_second("b"), every_second("c")]);
    harness.set("a", REFUSED);
    harness.run_for(2 * SECOND);
    let before = harness.explain("a").failures;
    harness.load(&[every_second("a"), definition("b"), every_second("d")]);
    let names = |names: &[&str]| names.iter().map(|&n| n.into()).collect::<Vec<Arc<str>>>();
    let diff = Diff {
        added: names(&["d"]),
        changed: names(&["b"]),
        removed: names(&["c"]),
        unchanged: 1,
        ..Diff::default()
    };
    assert_eq!(harness.diffs.last(), Some(&diff));
    assert!(before > 0);
    assert_eq!(harness.explain("a").failures, before);
}

#[test]
fn a_paused_target_is_not_checked() {
    let mut harness = Harness::with(&[paused(every_second("web"))]);
    harness.run_for(5 * SECOND);
    assert_eq!(
        (harness.state("web"), harness.starts.len()),
        (State::Paused, 0)
    );
    harness.load(&[every_second("web")]);
    harness.run_for(2 * SECOND);
    assert_eq!(harness.state("web"), State::Up);
    harness.load(&[paused(every_second("web"))]);
    let checks = harness.starts.len();
    harness.run_for(5 * SECOND);
    assert_eq!(harness.starts.len(), checks);
    assert_eq!(
        harness.events.last().map(String::as_str),
        Some("web 4 up>paused")
    );
}

#[test]
fn an_outcome_of_a_removed_target_is_dropped() {
    let mut harness = Harness::with(&[every_second("web")]);
    harness.hang = true;
    harness.run_for(SECOND);
    harness.load(&[]);
    harness.load(&[every_second("other")]);
    let late = harness.hung.remove(0);
    harness.handle(probed(late, REFUSED));
    assert_eq!(harness.node.totals().dropped, 1);
    assert_eq!(harness.node.totals().in_flight, 0);
}

#[test]
fn at_the_concurrency_limit_all_targets_are_checked_about_equally_often() {
    let config = Config {
        in_flight_max: 10,
        ..Config::default()
    };
    let mut harness = Harness::new(config, BTreeMap::new());
    harness.load(&many(100));
    harness.hang = true;
    for _ in 0..100 {
        harness.run_for(Duration::from_millis(200));
        for check in std::mem::take(&mut harness.hung) {
            harness.handle(probed(check, CheckResult::Passed));
        }
    }
    let totals = harness.node.totals();
    assert!(totals.in_flight <= 10);
    assert!(totals.skipped > 500, "{totals:?}");
    let mut turns: BTreeMap<&str, u32> = BTreeMap::new();
    for (_, name) in &harness.starts {
        *turns.entry(name).or_default() += 1;
    }
    assert_eq!(turns.len(), 100);
    let (least, most) = (turns.values().min().unwrap(), turns.values().max().unwrap());
    assert!(most - least <= 3, "between {least} and {most} turns");
}

#[test]
fn a_stall_of_the_process_causes_no_burst_of_checks() {
    let mut harness = Harness::with(&many(1_000));
    harness.run_for(10 * SECOND);
    harness.starts.clear();
    harness.now += 30 * SECOND;
    harness.handle(Input::Tick);
    assert!(
        harness.starts.len() <= 100,
        "{} at once",
        harness.starts.len()
    );
    harness.run_for(5 * SECOND);
    for window in 0..40 {
        let from = harness.starts[0].0 + window * 100;
        let n = harness
            .starts
            .iter()
            .filter(|(at, _)| (from..from + 1_000).contains(at))
            .count();
        assert!(n <= 1_200, "{n} checks within a second");
    }
    assert!(harness.node.totals().skipped >= 29_000);
    assert_eq!(
        harness.events.len(),
        1_000,
        "each went up once, and nothing else happened"
    );
}

#[test]
fn after_a_clock_jump_every_target_is_checked_at_least_half_an_interval_apart() {
    for jump in [3_600_000, -3_600_000, 350, -350] {
        let mut harness = Harness::with(&many(100));
        harness.run_for(3 * SECOND);
        harness.starts.clear();
        harness.handle(Input::WallClock(Wall(10_000_003_000 + jump)));
        harness.run_for(2 * SECOND);
        let mut checks: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for (at, name) in &harness.starts {
            checks.entry(name).or_default().push(*at);
        }
        assert_eq!(checks.len(), 100, "jump {jump}: every target is checked");
        for (name, at) in checks {
            assert!(
                at.windows(2).all(|pair| pair[1] - pair[0] >= 500),
                "jump {jump}: {name} at {at:?}"
            );
        }
    }
}

#[test]
fn a_standalone_node_marks_no_target_down_while_every_target_times_out() {
    let mut harness = Harness::with(&many(100));
    harness.run_for(3 * SECOND);
    (0..100).for_each(|i| harness.set(&format!("t{i}"), TIMEOUT));
    harness.run_for(60 * SECOND);
    assert_eq!(harness.node.view().counts().down, 0);
    (1..100).for_each(|i| harness.set(&format!("t{i}"), CheckResult::Passed));
    harness.run_for(5 * SECOND);
    assert_eq!(
        harness.state("t0"),
        State::Down,
        "the target that still times out is down"
    );
    assert_eq!(harness.node.view().counts().down, 1);
}

#[test]
fn a_node_without_targets_rarely_wakes() {
    let mut harness = Harness::with(&[]);
    harness.run_for(5 * SECOND);
    let (end, mut wakes) = (harness.now + 60 * SECOND, 0);
    while let Some(next) = harness.node.deadline().filter(|next| *next <= end) {
        harness.now = next;
        harness.handle(Input::Tick);
        wakes += 1;
    }
    assert!(wakes <= 300, "{wakes} times in a minute");
}

#[test]
fn a_concurrency_limit_of_zero_is_rejected() {
    let config = Config {
        in_flight_max: 0,
        ..Config::default()
    };
    assert_eq!(Node::new(config).err(), Some(ConfigError::NoCapacity));
}

#[test]
fn an_unreadable_record_does_not_prevent_restoring_the_other_records() {
    let mut harness = Harness::with_web_up();
    harness.disk.insert(Key::Status("bad".into()), vec![1, 99]);
    let restarted = harness.restart(&[every_second("web"), every_second("bad")]);
    assert_eq!(restarted.node.totals().unreadable, 1);
    assert_eq!(
        (restarted.state("web"), restarted.state("bad")),
        (State::Up, State::Unknown)
    );
}

#[test]
fn a_stopping_node_starts_no_check_and_writes_its_counters_at_once() {
    let mut harness = Harness::with_web_up();
    harness.set("web", REFUSED);
    while harness.explain("web").failures == 0 {
        harness.run_for(SECOND / 20);
    }
    let counters = Key::Status("web".into());
    assert!(!harness.disk.contains_key(&counters));
    harness.handle(Input::Stop);
    assert!(harness.disk.contains_key(&counters));
    let checks = harness.starts.len();
    harness.now += 10 * SECOND;
    harness.handle(Input::Tick);
    assert_eq!(harness.starts.len(), checks);
}

#[test]
fn frequent_inputs_do_not_split_a_busy_nodes_groups_of_checks() {
    let mut harness = Harness::with(&many(1_000));
    harness.run_for(3 * SECOND);
    harness.starts.clear();
    (0..2_000).for_each(|_| harness.run_for(Duration::from_millis(1)));
    let groups = harness.starts.chunk_by(|a, b| a.0 == b.0).count();
    assert!((40..200).contains(&groups), "{groups}");
    assert!(harness.starts.len().abs_diff(2_000) < 50);
    assert_eq!(harness.node.totals().skipped, 0);
}

#[test]
fn the_containers_of_a_host_are_checked_in_few_groups_and_each_once_per_interval() {
    let container = |number| {
        changed(definition(&format!("docker/{number}")), |it| {
            it.interval = 10 * SECOND;
            it.probe = model::ProbeSpec::new(model::ProbeSpec::DOCKER_TAG, |_| {});
        })
    };
    let mut harness = Harness::with(&Vec::from_iter((0..500).map(container)));
    harness.run_for(60 * SECOND);
    harness.starts.clear();
    harness.run_for(30 * SECOND);
    let groups = harness.starts.chunk_by(|a, b| a.0 == b.0).count();
    assert_eq!((groups, harness.starts.len()), (60, 1_500));
    assert_eq!(harness.node.totals().skipped, 0);
}

#[test]
fn a_check_that_ends_just_after_the_next_due_time_does_not_skip_the_next_check() {
    let mut harness = Harness::with_web_up();
    harness.starts.clear();
    harness.hang = true;
    // Simulate checks whose timeout equals the interval: each result arrives just after the next due time.
    for _ in 0..4 {
        while harness.hung.is_empty() {
            harness.run_for(Duration::from_millis(1));
        }
        harness.run_for(SECOND + Duration::from_millis(1));
        let check = harness.hung.remove(0);
        harness.handle(probed(check, TIMEOUT));
    }
    let gaps: Vec<u64> = harness.starts.windows(2).map(|w| w[1].0 - w[0].0).collect();
    assert!(gaps.iter().all(|gap| *gap < 1_100), "{gaps:?}");
    assert_eq!(harness.state("web"), State::Down);
}

#[test]
fn loading_many_rarely_checked_targets_does_not_delay_frequently_checked_ones() {
    let mut harness = Harness::with(&many(10));
    harness.run_for(3 * SECOND);
    let rare = (0..2_000).map(|i| {
        changed(definition(&format!("rare{i}")), |it| {
            it.interval = 60 * SECOND
        })
    });
    harness.load(&many(10).into_iter().chain(rare).collect::<Vec<_>>());
    // Tick only every 50 ms. Every tick is then late, so all checks go through the queue.
    harness.starts.clear();
    for _ in 0..200 {
        harness.now += Duration::from_millis(50);
        harness.handle(Input::Tick);
    }
    for i in 0..10 {
        let name = format!("t{i}");
        let checks = harness.starts.iter().filter(|(_, n)| **n == *name).count();
        assert!(checks >= 8, "{name} was checked {checks} times in 10 s");
    }
}

#[test]
fn a_target_that_is_paused_while_queued_is_not_checked() {
    let targets = (0..50).map(|i| definition(&format!("t{i}")));
    let mut harness = Harness::with(&Vec::from_iter(targets.clone()));
    assert!(harness.node.totals().waiting > 40);
    let checks = harness.starts.len();
    harness.load(&Vec::from_iter(targets.map(paused)));
    harness.run_for(30 * SECOND);
    assert_eq!(harness.starts.len(), checks);
}

#[test]
fn a_stopping_node_returns_no_deadline_in_the_past() {
    let mut harness = Harness::with(&many(20));
    harness.run_for(2 * SECOND);
    harness.handle(Input::Stop);
    harness.now += 5 * SECOND;
    harness.handle(Input::Tick);
    let next = harness.node.deadline();
    assert!(next.is_none_or(|next| next > harness.now), "{next:?}");
}

#[test]
fn each_config_load_is_reported_even_when_the_disk_is_slow() {
    let mut harness = Harness::with(&many(3));
    harness.disk_works = false;
    harness.handle(Input::Put(Request(1), every_second("api")));
    harness.load(&many(2));
    harness.load(&many(1));
    let batch = *harness.unconfirmed.last().unwrap();
    harness.handle(Input::Persisted(batch));
    assert_eq!(harness.diffs.len(), 3);
}

#[test]
fn an_api_definition_that_the_file_shadows_does_not_change_the_status_at_a_restart() {
    let mut harness = Harness::fresh();
    harness.handle(Input::Put(Request(1), paused(definition("web"))));
    harness.load(&[every_second("web")]);
    harness.run_for(3 * SECOND);
    let before = harness.row("web").status();
    let mut restarted = harness.restart(&[every_second("web")]);
    restarted.run_for(3 * SECOND);
    assert_eq!(restarted.row("web").status(), before);
    assert_eq!(restarted.events, [""; 0]);
}

#[test]
fn counters_of_an_old_definition_do_not_come_back_after_a_crash() {
    let mut harness = Harness::with_web_up();
    harness.set("web", REFUSED);
    let failures = |harness: &Harness| harness.explain("web").failures;
    while failures(&harness) < 2 {
        harness.run_for(SECOND / 20);
    }
    harness.run_for(SECOND / 2);
    let other = Arc::new(Definition {
        rule: Rule {
            fall: 5,
            of: 5,
            rise: 1,
        },
        interval: 60 * SECOND,
        ..Definition::clone(&definition("web"))
    });
    harness.load(std::slice::from_ref(&other));
    harness.run_for(2 * SECOND);
    assert_eq!(
        failures(&harness),
        1,
        "it is checked soon after it was changed"
    );
    let restarted = harness.restart(&[other]);
    assert!(failures(&restarted) <= 1);
}

#[test]
fn a_restart_during_an_uplink_outage_marks_no_target_down() {
    let mut harness = Harness::with(&many(12));
    harness.run_for(3 * SECOND);
    (0..12).for_each(|i| harness.set(&format!("t{i}"), TIMEOUT));
    harness.run_for(5 * SECOND);
    let (disk, answers) = (harness.disk, harness.answers);
    let mut restarted = Harness::new(Config::default(), disk);
    restarted.answers = answers;
    restarted.load(&many(12));
    restarted.run_for(30 * SECOND);
    assert_eq!(restarted.node.view().counts().down, 0);
}

#[test]
fn a_lasting_new_kind_of_failure_changes_the_reason_of_an_outage_but_not_its_start() {
    let mut harness = Harness::with_web_up();
    harness.set("web", CheckResult::Failed(Reason::CertExpired));
    harness.run_for(9 * SECOND);
    let status = |harness: &Harness| harness.row("web").status();
    let since = status(&harness).since;
    harness.events.clear();
    // The outage's reason must not change for a brief failure of another kind, or when 502 turns into 503.
    harness.set("web", REFUSED);
    harness.run_for(2 * SECOND);
    harness.set("web", CheckResult::Failed(Reason::CertExpired));
    harness.run_for(5 * SECOND);
    assert_eq!(harness.events, [""; 0]);
    harness.set("web", CheckResult::Failed(Reason::Status(502)));
    harness.run_for(5 * SECOND);
    harness.set("web", CheckResult::Failed(Reason::Status(503)));
    harness.run_for(9 * SECOND);
    assert_eq!(harness.events, ["web 3 down>down"]);
    let after = status(&harness);
    assert_eq!((after.since, after.reason), (since, Reason::Status(502)));
    harness.set("web", CheckResult::Passed);
    harness.run_for(5 * SECOND);
    assert_eq!(harness.events.last().unwrap(), "web 4 down>up");
}

/// Regression: a node counts a down target's failures that have a new reason. The count outlived the target's
/// removal, so the next target in the same slot changed its reason after only one such failure.
#[test]
fn a_reused_slot_does_not_keep_the_count_of_failures_with_a_different_reason() {
    let mut harness = Harness::fresh();
    for name in ["old", "new"] {
        harness.set(name, CheckResult::Failed(Reason::CertExpired));
        harness.load(&[every_second(name)]);
        while harness.state(name) != State::Down {
            harness.run_for(SECOND / 10);
        }
        harness.events.clear();
        harness.set(name, REFUSED);
        harness.run_for(2 * SECOND);
        assert_eq!(harness.events, [""; 0]);
        harness.load(&[]);
        harness.run_for(SECOND);
    }
}
