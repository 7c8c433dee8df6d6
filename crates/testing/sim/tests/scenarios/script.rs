//! Runs scenarios in tests, reads their results, and builds them step by step with [`Script`].

use std::collections::BTreeSet;
use std::sync::LazyLock;

use base::{Duration, Time};
use sim::known::{self, KnownFailure};
use sim::{Alert, Cluster, Harm, Invariant, Record, Run, Scenario};

pub(crate) static KNOWN: LazyLock<Vec<KnownFailure>> =
    LazyLock::new(|| known::parse(include_str!("../../known_failures.txt")));

pub(crate) fn parse(text: &str) -> Scenario {
    text.parse().expect("a valid scenario")
}

/// Runs a scenario, and returns the run even if an invariant was violated.
pub(crate) fn simulate(text: &str) -> Run {
    sim::run(&parse(text), None)
}

/// The alerts that sinks received and whose name starts with `prefix`, in order.
pub(crate) fn received<'a>(record: &'a Record, prefix: &'a str) -> impl Iterator<Item = &'a Alert> {
    let alerts = record.notifications.iter().flat_map(|it| &it.alerts);
    alerts.filter(move |it| it.name.starts_with(prefix))
}

/// Returns (second of arrival, is_problem) for each alert whose name starts with `prefix`. `is_problem` is
/// false for a recovery.
pub(crate) fn alerts(run: &Run, prefix: &str) -> Vec<(u64, bool)> {
    let notifications = run.record.notifications.iter();
    let all = notifications.flat_map(|it| it.alerts.iter().map(move |alert| (it.at, alert)));
    all.filter(|(_, alert)| alert.name.starts_with(prefix))
        .map(|(at, alert)| (at.0 / 1_000_000, alert.end.is_none()))
        .collect()
}

/// Runs a scenario, and asserts that every invariant holds.
#[track_caller]
pub(crate) fn holds(text: &str) -> Run {
    let run = simulate(text);
    assert_eq!(run.violations, [], "{text}");
    run
}

/// The invariants that a run would violate if its record were as after `change`.
pub(crate) fn violated(run: &Run, change: impl FnOnce(&mut Record)) -> Vec<Invariant> {
    let mut record = run.record.clone();
    change(&mut record);
    let violations = sim::checkers::check(&run.env, &record).into_iter();
    Vec::from_iter(BTreeSet::from_iter(violations.map(|it| it.invariant)))
}

/// Runs a scenario that may fail only as the known failures list it. Panics with an entry for that list if the
/// violations are minor, and with a minimized scenario if one is serious.
#[track_caller]
pub(crate) fn has_no_new_failure(scenario: &Scenario) {
    let run = sim::run(scenario, None);
    let new = Vec::from_iter(known::unexplained(&KNOWN, &run));
    if let Some(serious) = new.iter().find(|it| it.invariant.harm() == Harm::Serious) {
        let violations = |scenario: &Scenario| sim::run(scenario, None).violations;
        let least = sim::minimize(scenario, |it| {
            (violations(it).iter()).any(|it| it.invariant == serious.invariant)
        });
        let least = known::entry(&least, &violations(&least));
        panic!("{}: {serious}\n\nminimized:{least}", scenario.name);
    }
    let entry = known::entry(scenario, new.iter().copied());
    assert!(
        new.is_empty(),
        "append this to known_failures.txt:\n{entry}"
    );
}

#[derive(Clone)]
pub(crate) struct Script {
    text: String,
    now: u64,
    /// The steps that have not ended, as (start second, step text).
    open: Vec<(u64, String)>,
}

impl Script {
    pub(crate) fn new(declarations: &str) -> Self {
        Self {
            text: format!("detail api\n{declarations}\n"),
            now: 0,
            open: Vec::new(),
        }
    }

    pub(crate) const fn wait(&mut self, seconds: u64) {
        self.now += seconds;
    }

    /// Adds a step that takes no time.
    pub(crate) fn step(&mut self, step: &str) {
        self.during(0, step);
    }

    pub(crate) fn during(&mut self, seconds: u64, step: &str) {
        self.text += &format!("{}s..{}s {step}\n", self.now, self.now + seconds);
    }

    /// Adds a step that lasts until [`Self::end`].
    pub(crate) fn begin(&mut self, step: &str) {
        self.open.push((self.now, step.to_owned()));
    }

    /// Ends the steps whose text ends with `suffix`.
    pub(crate) fn end(&mut self, suffix: &str) {
        for (at, step) in self.open.extract_if(.., |it| it.1.ends_with(suffix)) {
            self.text += &format!("{at}s..{}s {step}\n", self.now);
        }
    }

    /// Runs the script so far, and returns the cluster. Steps added in the current second have not run yet.
    pub(crate) fn cluster(&self) -> Cluster {
        let open = self
            .open
            .iter()
            .map(|(at, step)| format!("{at}s.. {step}\n"));
        let mut cluster = Cluster::new(&parse(&(self.text.clone() + &open.collect::<String>())));
        cluster.run_until(Time::ZERO + Duration::from_secs(self.now) - Duration::from_micros(1));
        cluster
    }
}
