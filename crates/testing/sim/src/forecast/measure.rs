//! Computes the statistics of a simulation from its record.

use std::collections::BTreeMap;

use base::{Duration, Time};
use world::{Bytes, Host};

use super::{Kill, Partition, Simulation};
use crate::checkers::{CONVERGENCE, Truth, disagreement, recovery_time, verdict_time};
use crate::scenario::Subject;
use crate::{Invariant, NEVER, Notification, Probe, Run, Spans, State, Status};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    pub count: usize,
    pub median: Duration,
    pub p99: Duration,
    pub max: Duration,
}

impl Spread {
    /// Summarizes durations given in any order.
    #[must_use]
    pub fn of(mut spans: Vec<Duration>) -> Self {
        spans.sort_unstable();
        let at = |percent: usize| {
            (spans.len() * percent)
                .div_ceil(100)
                .checked_sub(1)
                .map_or(Duration::ZERO, |it| spans[it])
        };
        Self {
            count: spans.len(),
            median: at(50),
            p99: at(99),
            max: at(100),
        }
    }
}

/// The time limits that the invariants impose in this simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The time allowed from the start of an outage until every node shows the outage.
    pub outage: Duration,
    /// The time allowed from the end of an outage until every node shows the target as up.
    pub recovery: Duration,
    /// The time allowed to detect a kill, a restart or a partition. It extends `outage` and `recovery`.
    pub detection: Duration,
    /// The time allowed between two checks of a target.
    pub gap: Duration,
    /// The time allowed from the end of a partition until all nodes show equal states.
    pub equal: Duration,
    /// The limit on a target's number of checks, as a percentage of one check per interval.
    pub checks_percent: u64,
    /// The retries that a target with an outage may have in addition to that limit.
    pub retries: u64,
}

/// The longest time between two checks of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Its length.
    pub span: Duration,
    /// The target, counted from 1.
    pub target: usize,
    pub until: Time,
}

/// How the cluster reacted after a node was killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fate {
    pub kill: Kill,
    /// The number of targets whose last check before the kill was made by this node.
    pub targets: usize,
    /// The time until all other running nodes had declared the node dead; `None` if it restarted before that.
    pub dead: Option<Duration>,
    /// How long it took, from the kill, until each of the node's targets was checked again.
    pub taken_over: Spread,
}

/// How the cluster recovered after a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Healed {
    pub partition: Partition,
    /// The time from the end of the partition until every running node listed every other as alive.
    pub together: Option<Duration>,
    /// The time from the end of the partition until all running nodes showed the same state of every target.
    pub equal: Option<Duration>,
}

/// One node's share of the cluster's checks, votes and traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    pub host: Host,
    pub ran: Duration,
    /// The number of scheduled checks that the node started.
    pub checks: u64,
    /// The number of probes that the node made to vote on failures that other nodes saw.
    pub votes: u64,
    /// The traffic that the node sent, without encryption and headers.
    pub sent: Bytes,
    /// The traffic that the node received, without encryption and headers.
    pub received: Bytes,
}

/// A summary of one invariant's violations: the first violation, and the total number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub invariant: Invariant,
    pub at: Time,
    pub host: Option<Host>,
    pub target: Option<String>,
    pub message: String,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The time limits that the measurements are compared with.
    pub bounds: Bounds,
    /// How long it took until every node showed an outage. Index 0 covers the outages with no recent kill,
    /// restart or partition, and index 1 covers the rest. If such an event occurred before every node showed
    /// the outage, the time is measured from the last event.
    pub shown: [Spread; 2],
    /// The times from the end of an outage until every node showed the recovery, indexed like `shown`.
    pub recovered: [Spread; 2],
    /// Outages that ended before every node showed them.
    pub unseen: usize,
    /// Transitions to `down`.
    pub downs: u64,
    /// The number of transitions to `unknown` because too few nodes confirmed a failure.
    pub unconfirmed: u64,
    /// Transitions to `down` without enough votes.
    pub false_alarms: u64,
    /// Outages that some node did not show in time.
    pub missed: u64,
    /// The longest time between two checks of a target, while any node ran. Each target's first check is
    /// ignored, because it runs ahead of schedule.
    pub gap: Option<Gap>,
    /// The scheduled checks that were started.
    pub checks: u64,
    /// The number of checks that were due while some node ran: first the total, then the number per target.
    pub due: (u64, u64),
    /// The target with the most checks, as its number (counted from 1) and its number of checks.
    pub most: Option<(usize, u64)>,
    /// What followed each kill.
    pub kills: Vec<Fate>,
    /// What followed each partition.
    pub partitions: Vec<Healed>,
    /// Each node's share of the checks, votes and traffic.
    pub shares: Vec<Share>,
    pub notifications: Vec<Notification>,
    /// The violated invariants, earliest first.
    pub violations: Vec<Summary>,
}

fn checks(probes: &[Probe]) -> impl DoubleEndedIterator<Item = &Probe> + Clone {
    probes.iter().filter(|it| !it.is_vote)
}

pub(super) fn forecast(simulation: &Simulation, run: &Run) -> Forecast {
    let truth = &Truth::new(&run.env, &run.record);
    let bounds = bounds(simulation, truth);
    let running = truth.any_runs();
    let shown = delays(truth, &running, bounds, true);
    let recovered = delays(truth, &running, bounds, false);

    let transitions = truth.transitions();
    let count = |state| {
        transitions
            .iter()
            .filter(|it| it.1.to == Some(state) && !it.1.was_down)
            .count() as u64
    };
    let violations = |invariant| {
        run.violations
            .iter()
            .filter(move |it| it.invariant == invariant)
    };
    let is_outage = |target, at| {
        run.env
            .effects_on(Subject::Target, target)
            .any(|it| (it.from..it.until).contains(&at))
    };

    let counts = run.record.probes.iter().map(|it| checks(it).count() as u64);
    let ran = running.length(Time::ZERO, run.env.end()).as_micros();
    let due = |targets: u32| (ran * u128::from(targets) / simulation.interval.as_micros()) as u64;

    Forecast {
        bounds,
        unseen: simulation.outages() as usize - shown.iter().map(|it| it.count).sum::<usize>(),
        shown,
        recovered,
        downs: count(State::Down),
        unconfirmed: count(State::Unconfirmed),
        false_alarms: violations(Invariant::NoFalseDown).count() as u64,
        missed: violations(Invariant::TimelyState)
            .filter(|it| it.target.is_some_and(|target| is_outage(target, it.at)))
            .count() as u64,
        gap: longest_gap(truth, &running),
        checks: counts.clone().sum(),
        due: (due(simulation.targets), due(1)),
        most: (1..).zip(counts).min_by_key(|it| std::cmp::Reverse(it.1)),
        kills: simulation
            .kills
            .iter()
            .map(|kill| fate(truth, *kill))
            .collect(),
        partitions: simulation
            .partitions
            .iter()
            .map(|it| healed(truth, it))
            .collect(),
        shares: shares(truth),
        notifications: run.record.notifications.clone(),
        violations: summarize(run),
    }
}

fn bounds(simulation: &Simulation, truth: &Truth<'_>) -> Bounds {
    let is_few = truth.when(None, |moment, _| {
        (1..=truth.runs.len() / 2).contains(&moment.running().count())
    });
    let detection = match truth.detection_times() {
        [.., lonely] if is_few.first().is_some() => lonely,
        [_, lossy, _] if simulation.loss > 0 => lossy,
        [usual, ..] => usual,
    };
    Bounds {
        outage: verdict_time(&simulation.target()),
        recovery: recovery_time(&simulation.target()),
        detection,
        gap: detection + simulation.interval,
        equal: CONVERGENCE,
        checks_percent: 120,
        retries: simulation.retries_per_outage(),
    }
}

/// Returns the time from `from` until the first instant that is not in `wrong`. Returns `None` if there is no
/// such instant before `until`.
fn time_until_right(wrong: &Spans, from: Time, until: Time) -> Option<Duration> {
    let right = wrong.around(from).map_or(from, |it| it.1);
    (right < until).then(|| right.since(from))
}

/// Measures how long all running nodes took to show each outage, or each recovery if `of_starts` is false.
fn delays(truth: &Truth<'_>, running: &Spans, bounds: Bounds, of_starts: bool) -> [Spread; 2] {
    let mut delays = [Vec::new(), Vec::new()];
    for outage in truth
        .env
        .effects
        .iter()
        .filter(|it| it.step.action.subject() == Subject::Target)
    {
        let is_shown = |it: &Status| {
            if of_starts {
                it.state.is_outage()
            } else {
                it.state == State::Up
            }
        };
        let wrong = truth
            .nodes()
            .map(|(node, it)| truth.runs[node].clone() - &it.shows(outage.on[0], is_shown));
        let (from, until) = if of_starts {
            (outage.from, outage.until)
        } else {
            (outage.until, truth.env.end())
        };

        let Some(delay) = time_until_right(
            &(wrong.collect::<Spans>() | &running.complement()),
            from,
            until,
        ) else {
            continue;
        };

        let fault = *truth
            .changes
            .iter()
            .rfind(|at| **at <= from + delay)
            .expect("the start is a change");
        let is_near =
            fault.0 > 0 && fault + bounds.detection > from || !truth.united.contains(from);
        delays[usize::from(is_near)].push((from + delay).since(from.max(fault)));
    }
    delays.map(Spread::of)
}

fn longest_gap(truth: &Truth<'_>, running: &Spans) -> Option<Gap> {
    let mut longest: Option<Gap> = None;
    for ((target, probes), (from, until)) in (1..)
        .zip(&truth.record.probes)
        .flat_map(|it| running.iter().map(move |span| (it, span)))
    {
        let starts = checks(probes)
            .map(|it| it.at)
            .filter(|at| (from..until).contains(at));
        // Skip the first check. It runs ahead of schedule, so the second may be over an interval later.
        let starts = starts
            .skip(1)
            .chain((until == NEVER).then(|| truth.env.end()));
        for (previous, until) in starts.clone().zip(starts.skip(1)) {
            let span = until.since(previous);
            longest = longest.filter(|it| it.span >= span).or(Some(Gap {
                span,
                target,
                until,
            }));
        }
    }
    longest
}

fn fate(truth: &Truth<'_>, kill: Kill) -> Fate {
    let node = kill.host.index();
    let was_its = |probes: &&Vec<Probe>| {
        checks(probes)
            .rfind(|it| it.at <= kill.at)
            .is_some_and(|it| usize::from(it.node) == node)
    };
    let targets = truth.record.probes.iter().filter(was_its);
    let next = targets
        .clone()
        .filter_map(|probes| checks(probes).find(|it| it.at > kill.at));
    let listed = truth
        .nodes()
        .map(|(other, it)| it.live_members.when(|it| it.contains(&node)) & &truth.runs[other]);
    let until = kill.returns.unwrap_or(truth.env.end());
    let is_observed = |after: &Duration| truth.moment(kill.at + *after).running().next().is_some();
    Fate {
        kill,
        targets: targets.count(),
        dead: time_until_right(&listed.collect(), kill.at, until).filter(is_observed),
        taken_over: Spread::of(next.map(|it| it.at.since(kill.at)).collect()),
    }
}

fn healed(truth: &Truth<'_>, partition: &Partition) -> Healed {
    let pairs = truth.nodes().flat_map(|a| {
        truth
            .nodes()
            .filter(move |b| a.0 != b.0)
            .map(move |b| (a, b.0))
    });
    let apart = pairs.map(|((node, it), other)| {
        (truth.runs[node].clone() & &truth.runs[other])
            - &it.live_members.when(|it| it.contains(&other))
    });
    let differs = (0..truth.env.targets.len()).map(|target| disagreement(truth, target));
    let time = |wrong: Spans| time_until_right(&wrong, partition.until, truth.env.end());
    Healed {
        partition: partition.clone(),
        together: time(apart.collect()),
        equal: time(differs.collect()),
    }
}

fn shares(truth: &Truth<'_>) -> Vec<Share> {
    let share = |(node, it): (usize, &crate::NodeRecord)| Share {
        host: Host(node as u32),
        ran: truth.runs[node].length(Time::ZERO, truth.env.end()),
        checks: 0,
        votes: 0,
        sent: it.sent,
        received: it.received,
    };
    let mut shares: Vec<Share> = truth.nodes().map(share).collect();
    for probe in truth.record.probes.iter().flatten() {
        let share = &mut shares[usize::from(probe.node)];
        share.votes += u64::from(probe.is_vote);
        share.checks += u64::from(!probe.is_vote);
    }
    shares
}

fn summarize(run: &Run) -> Vec<Summary> {
    let mut by_invariant = BTreeMap::new();
    // Leave out the invariants on staleness, uptime and incidents. The report covers only states and alerts.
    let is_reported = |it: &&crate::Violation| {
        !matches!(
            it.invariant,
            Invariant::NoFalseUp
                | Invariant::NoFalseStale
                | Invariant::HonestUptime
                | Invariant::CompleteIncidents
                | Invariant::HonestIncidents
        )
    };

    for violation in run.violations.iter().filter(is_reported) {
        let first = by_invariant
            .entry(violation.invariant)
            .or_insert_with(|| Summary {
                invariant: violation.invariant,
                at: violation.at,
                host: violation.node.map(|node| Host(node as u32)),
                target: violation
                    .target
                    .map(|it| run.env.targets[it].name.to_string()),
                message: violation.message.clone(),
                count: 0,
            });
        first.count += 1;
    }

    let mut summaries: Vec<Summary> = by_invariant.into_values().collect();
    summaries.sort_by_key(|it| it.at);
    summaries
}
