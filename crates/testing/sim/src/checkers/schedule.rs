//! Checks when and from which nodes targets are probed, using what the targets' access logs would show.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};

use super::groups::{checks_after_sharing, groups};
use super::retries::{may_be_retried, retries_per_second};
use super::states::edits;
use super::truth::{SECOND, Truth};
use super::{Invariant, Violations, seconds};
use crate::record::{Probe, State};
use crate::scenario::{Action, Target};
use crate::spans::Spans;

/// How far a check may be from its scheduled time, including the errors of wall clocks.
pub(super) const JITTER: Duration = Duration::from_millis(240);
/// How long a node may take to run its overdue checks after a start, a stall or a takeover.
pub(super) const CATCH_UP: Duration = Duration::from_secs(4);
/// How often a node that is cut off may retry a target early within one interval.
const RETRIES_MAX: usize = 4;

impl Truth<'_> {
    /// Returns a target's scheduled checks, without the probes made for votes. If each zone checks the target
    /// separately, the checks are grouped by zone. If not, they form one group with the key `""`.
    pub(super) fn checks(&self, target: usize, edition: &Target) -> BTreeMap<&str, Vec<&Probe>> {
        let mut groups: BTreeMap<&str, Vec<&Probe>> = BTreeMap::new();
        for probe in self.record.probes[target].iter().filter(|it| !it.is_vote) {
            groups
                .entry(self.group(edition, probe.node.into()))
                .or_default()
                .push(probe);
        }
        groups
    }

    /// Returns the times when the target may be checked early, because a dependent has begun to fail.
    pub(super) fn failing_dependents(&self, target: usize) -> Spans {
        let dependents = self
            .editions()
            .filter(|(_, it)| it.depends_on.selects(self.name(target)));
        let failing = |(it, _)| self.healthy(it).complement().recently(self.limit(it));
        let down = self.any_shows(target, |it| it.state != State::Up);
        Spans::from_iter(dependents.map(failing)).extended_by(&down)
    }

    /// Whether a node may be too crowded to start checks on time, due to low `concurrency` or many targets.
    pub(super) fn is_crowded(&self) -> bool {
        self.env
            .scenario
            .nodes
            .iter()
            .any(|it| it.concurrency < 100)
            || !self.transfer_time().is_zero()
    }
}

pub(super) fn none_unchecked(truth: &Truth<'_>, violations: &mut Violations) {
    let unsettled = truth.unsettled();
    let [usual, ..] = truth.detection_times();
    let blind =
        truth.during(|it| matches!(it, Action::Offline)) | &truth.rough.recently(SECOND * 10);

    for (target, edition) in truth
        .editions()
        .filter(|it| !it.1.is_job() && !truth.is_crowded())
    {
        let checks = truth.checks(target, edition);
        let eligible = truth
            .nodes()
            .map(|it| it.0)
            .filter(|&node| truth.members(truth.env.end()).any(|it| it == node));
        let groups: BTreeSet<&str> = eligible.map(|node| truth.group(edition, node)).collect();
        for group in groups {
            let can_check = |node: usize| {
                let is_eligible = truth.when(None, |moment, _| {
                    moment.sides[node].is_some() && truth.is_eligible(edition, node)
                });
                truth.lists(node, target, edition) & &is_eligible
            };
            let nodes = (0..truth.runs.len()).filter(|&node| truth.group(edition, node) == group);
            // An offline node cannot resolve host names, so a target with a host name needs no check then.
            let due = nodes.map(can_check).collect::<Spans>()
                - &if edition.by_name {
                    blind.clone()
                } else {
                    truth.rough.recently(SECOND * 10)
                };

            let starts: Vec<Time> = checks
                .get(group)
                .into_iter()
                .flatten()
                .map(|it| it.at)
                .collect();
            let overdue = due
                .iter()
                .find_map(|span| overdue(truth, (edition, &starts), span, (&unsettled, usual)));

            if let Some((since, at)) = overdue {
                let message = format!(
                    "{} has not been checked since {}",
                    truth.name(target),
                    seconds(since)
                );
                violations.add(Invariant::NoneUnchecked, at, (None, Some(target)), message);
            }
        }
    }
}

/// Finds the first time between `from` and `until` at which a check is overdue. Returns the time of the
/// previous check (or `from`), and the deadline that was missed.
fn overdue(
    truth: &Truth<'_>,
    (edition, starts): (&Target, &[Time]),
    (from, until): (Time, Time),
    (unsettled, usual): (&Spans, Duration),
) -> Option<(Time, Time)> {
    let until = until.min(truth.env.end());
    let index = |time: Time| starts.partition_point(|at| *at < time);
    let starts = &starts[index(from)..index(until).max(index(from))];
    let bounds = || {
        [from]
            .into_iter()
            .chain(starts.iter().copied())
            .chain([until])
    };

    bounds()
        .zip(bounds().skip(1))
        .enumerate()
        .find_map(|(nth, (last, next))| {
            // A target's first check runs ahead of schedule, so allow two intervals before each of its first
            // two checks. Also allow two intervals if a slow check can delay the next one.
            let intervals = if nth < 2 || edition.timeout + JITTER > edition.interval {
                2
            } else {
                1
            };
            let mut deadline = last + edition.interval * intervals + usual;
            // If a target's owner fails, the next check waits until another node takes over. The deadline
            // already includes the usual time for that (`usual`). Extend it only for a second fault or a slow
            // takeover.
            let faults = truth
                .changes
                .iter()
                .filter(|at| last - usual < **at && **at < next);
            for (nth, &fault) in faults.enumerate() {
                let settled = unsettled.around(fault).map_or(fault, |it| it.1);
                if fault < deadline && (nth > 0 || settled > fault + usual) {
                    deadline = deadline.max(settled + edition.interval * intervals);
                }
            }

            (next > deadline).then_some((last, deadline))
        })
}

pub(super) fn no_burst(truth: &Truth<'_>, violations: &mut Violations) {
    let clocks = truth.wrong_clocks();
    let pauses = truth.env.effects_of(&[Action::Pause]).map(|it| it.until);
    let edits = Spans::after(edits(truth).into_iter().chain(pauses), CATCH_UP)
        .extended_by(&truth.disturbed.recently(CATCH_UP * 3));

    let split = truth.during(|it| matches!(it, Action::Congest | Action::Partition));
    // If a sink and a target both refuse connections, a node suspects that its own router is resetting them.
    // The node then yields its targets until a sink accepts connections again.
    let sinks_down = truth.during(|it| it == Action::SinkDown);
    let yields = truth
        .looks_reset()
        .extended_by(&sinks_down.recently(SECOND * 8));
    let lost = truth.united.complement() | &truth.rough | &yields;
    let lost = lost | &truth.during(|it| matches!(it, Action::Offline | Action::Blackout));

    let unsettled = truth.unsettled() | &edits | &clocks.recently(SECOND * 15);
    let imperfect: Spans = truth.nodes().map(|it| truth.lossy_link(it.0)).collect();
    let takeover = truth.detection_times()[2] + CATCH_UP;
    let stalls = truth.during(|it| it == Action::Stall);
    let troubled = truth.united.complement() | &imperfect | &truth.rough | &stalls;
    let troubled = (troubled | &clocks).recently(takeover) | &edits;

    let groups = groups(truth);
    // A node that reaches only its peers is cut off too, but that excuses no other node.
    let cut_off = Vec::from_iter(truth.nodes().map(|it| truth.looks_isolated(it.0) | &lost));

    for (target, edition) in truth
        .editions()
        .filter(|it| !it.1.is_job() && truth.env.editions(it.0).count() == 1)
    {
        let name = truth.name(target);
        let interval = edition.interval;
        let least = (interval * 45 / 100).min(SECOND * 49 / 10);
        // `retries.rs` judges whether a retry was needed.
        let least_retry = edition
            .retry
            .map_or(least, |retry| retry.saturating_sub(JITTER));
        let retried = may_be_retried(truth, target, edition);

        // Only a node that saw an outage may end the outage. While all such nodes are absent, each other node
        // yields the target but keeps retrying it. Those extra checks are allowed, so exclude these periods
        // from `healthy`.
        let waits = truth.nodes().map(|it| truth.lacks_observer(it.0, target));
        let healthy = truth.healthy(target) - &waits.collect();
        // A yield causes extra checks, because the old owner keeps retrying the target while the new owner
        // checks it, and later takes it back.
        let yields = lost.extended_by(&truth.disturbed);
        let unsettled = yields.recently(truth.bound(target) + takeover) | &unsettled;
        let rechecks = truth.rechecks(target, edition)
            | &truth.failing_dependents(target)
            | &checks_after_sharing(truth, &groups, target);
        let steady = ((healthy.clone() & &truth.united) - &imperfect - &unsettled)
            .held(interval * 2 + CATCH_UP)
            - &rechecks
            - &retried;

        // A new process does not know which checks were made before it started, so it may repeat them.
        let boots = truth.nodes().flat_map(|(_, it)| &it.boots);
        let restarts = Spans::after(boots.map(|it| it.from), interval + takeover);
        // If the interval is over 10 s, a node that is cut off may retry an inconclusive check early.
        let may_retry = |cut_off: &Spans| {
            if interval > SECOND * 10 {
                cut_off.recently(interval + SECOND * 10)
            } else {
                Spans::default()
            }
        };
        let unsure = healthy.complement() | &troubled | &restarts | &may_retry(&lost) | &rechecks;
        let unsure = unsure | &retried;
        let may_retry = Vec::from_iter(cut_off.iter().map(may_retry));

        let mut problems = Vec::new();
        for checks in truth.checks(target, edition).into_values() {
            let mut last_by_node = BTreeMap::new();
            let mut retries: BTreeMap<_, Vec<Time>> = BTreeMap::new();
            for (nth, check) in checks.iter().enumerate() {
                let record = &truth.record.nodes[usize::from(check.node)];
                let own = last_by_node.insert(check.node, check.at).filter(|&at| {
                    let is_new = record
                        .status(target, at)
                        .is_none_or(|it| matches!(it.state, State::New | State::Paused));
                    !is_new
                        && record.boot(at) == record.boot(check.at)
                        && !edits.meets(at, check.at)
                        && !rechecks.meets(at, check.at)
                        // A node that is cut off from some peers may probe both as owner and as voter.
                        && !split.contains(check.at)
                        && !clocks.recently(SECOND * 2).contains(check.at)
                        && check.at.since(at) < least.min(least_retry)
                });
                let own = own.filter(|_| {
                    if !may_retry[usize::from(check.node)].contains(check.at) {
                        return true;
                    }
                    let retries = retries.entry(check.node).or_default();
                    retries.retain(|at| check.at.since(*at) < interval);
                    retries.push(check.at);
                    retries.len() > RETRIES_MAX
                });

                let any = nth
                    .checked_sub(1)
                    .map(|it| checks[it].at)
                    .filter(|at| steady.contains(*at) && steady.contains(check.at));
                if let Some(previous) = own.max(any).filter(|at| check.at.since(*at) < least) {
                    problems.push((
                        check.at,
                        format!("{name} was checked at {} and again", seconds(previous)),
                    ));
                }
            }

            let mut on_time = checks
                .iter()
                .filter(|it| steady.contains(it.at) && !truth.is_crowded());
            let first = on_time.next().map_or(Time::ZERO, |it| it.at);
            let offset = |it: &Probe| {
                Duration::from_micros(
                    (it.at.since(first).as_micros() % interval.as_micros()) as u64,
                )
            };
            if let Some(check) =
                on_time.find(|it| offset(it) > JITTER && offset(it) + JITTER < interval)
            {
                problems.push((
                    check.at,
                    format!(
                        "{name} was checked {:?} off the schedule that it had at {}",
                        offset(check),
                        seconds(first)
                    ),
                ));
            }

            // A new owner may repeat a check that was due shortly before it took over. Repeating an older
            // check that the previous owner has already made is a violation.
            let is_needless = |pair: &&[&Probe]| {
                let made = pair[0].at;
                let again = pair[1].at;
                let late = offset(pair[1]);
                first != Time::ZERO
                    && made >= first
                    && (takeover..interval.saturating_sub(JITTER)).contains(&late)
                    && again.since(made) < late + JITTER
                    && !unsure.meets(made, again)
            };
            if let Some(pair) = checks.windows(2).find(is_needless) {
                let message = format!("{name} was checked early, although no check was missed");
                problems.push((pair[1].at, message));
            }
        }

        if let Some((at, message)) = problems.into_iter().min() {
            violations.add(Invariant::NoBurst, at, (None, Some(target)), message);
        }
    }

    catching_up_is_paced(truth, violations);
}

/// Checks that a node probes at no more than about 1.5 times the usual rate in the second after a stall.
fn catching_up_is_paced(truth: &Truth<'_>, violations: &mut Violations) {
    let rate: f64 = truth
        .editions()
        .map(|(_, it)| 1.0 / it.interval.as_secs_f64() + retries_per_second(it))
        .sum();
    let most = (rate * 1.5 + rate.sqrt() * 3.0) as usize + 10;

    let stalls = truth.env.effects_of(&[Action::Stall]);
    for (stall, &node) in stalls.flat_map(|it| it.on.iter().map(move |node| (it, node))) {
        let is_counted = |it: &&Probe| {
            !it.is_vote
                && usize::from(it.node) == node
                && (stall.until..stall.until + SECOND).contains(&it.at)
        };
        let count = truth
            .record
            .probes
            .iter()
            .flatten()
            .filter(is_counted)
            .count();

        if count > most && !truth.is_crowded() {
            let message = format!(
                "{} made {count} checks in the second after a stall",
                truth.node_name(node)
            );
            violations.add(Invariant::NoBurst, stall.until, (Some(node), None), message);
        }
    }
}

pub(super) fn probes_are_allowed(truth: &Truth<'_>, violations: &mut Violations) {
    for (target, probes) in truth
        .record
        .probes
        .iter()
        .enumerate()
        .filter(|it| !truth.env.original(it.0).is_job())
    {
        let editions = truth.env.editions(target);
        let paused: Vec<Spans> = truth
            .nodes()
            .map(|(_, it)| it.shows(target, |it| it.state == State::Paused))
            .collect();
        let pauses = truth.spans(Action::Pause, target) & &truth.whole.held(SECOND * 10);

        let is_allowed = |probe: &&Probe| {
            let node = usize::from(probe.node);
            let is_paused = pauses.contains(probe.at)
                && paused[node]
                    .around(probe.at)
                    .is_some_and(|it| it.0 + SECOND * 5 < probe.at && probe.at + SECOND * 5 < it.1);
            !is_paused
                && editions
                    .clone()
                    .any(|it| !it.paused && truth.is_eligible(it, node))
        };

        if let Some(probe) = probes.iter().find(|it| !is_allowed(it)) {
            let node = usize::from(probe.node);
            let verb = if probe.is_vote { "voted on" } else { "checked" };
            let message = format!(
                "{} was {verb} by {} in zone '{}'",
                truth.name(target),
                truth.node_name(node),
                truth.zone(node)
            );
            let about = (Some(node), Some(target));
            violations.add(Invariant::ProbesAreAllowed, probe.at, about, message);
        }
    }

    for (node, record) in truth.nodes() {
        if let Some(at) = record.spins {
            let message = format!(
                "{} keeps waking up without doing anything",
                truth.node_name(node)
            );
            violations.add(Invariant::NoBusyLoop, at, (Some(node), None), message);
        }
    }
}
