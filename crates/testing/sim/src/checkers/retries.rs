//! Checks that a target gets the retries that its `retry_interval` calls for, and no others.
//!
//! A check that leaves a streak incomplete is followed by a retry. Every other check must be a
//! scheduled one, and those are an interval apart.

use base::{Duration, Time};

use super::groups::{Group, checks_after_sharing, groups};
use super::schedule::{CATCH_UP, JITTER};
use super::states::edits;
use super::truth::{SECOND, Truth, streak_step, streak_time};
use super::{Invariant, Violations, seconds};
use crate::record::{Probe, Response, State, Status};
use crate::scenario::{Action, Target};
use crate::spans::Spans;

/// How late a retry may be, because it waits for an uplink test or in the rate-limited queue.
const LATE_MAX: Duration = Duration::from_secs(2);
/// How long the API may take to show a new state.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);

/// Returns the times when a target may be retried, because it fails or has not yet recovered.
pub(super) fn may_be_retried(truth: &Truth<'_>, target: usize, edition: &Target) -> Spans {
    if edition.retry.is_none() {
        return Spans::default();
    }
    let down = truth.any_shows(target, |status| status.state.is_outage());
    let failing = truth.healthy(target).complement() | &down;

    failing.recently(streak_step(edition) + JITTER)
}

/// The most retries per second of a target, averaged over its interval.
pub(super) fn retries_per_second(target: &Target) -> f64 {
    let retries = target.fall.max(target.rise) - 1;
    let rate = f64::from(retries) / target.interval.as_secs_f64();

    target.retry.map_or(0.0, |_| rate)
}

/// The checks of a target with a retry interval. If each zone checks it, these are one zone's.
struct Checks<'a> {
    truth: &'a Truth<'a>,
    target: usize,
    settings: &'a Target,
    retry: Duration,
    probes: Vec<&'a Probe>,
}

pub(super) fn retries(truth: &Truth<'_>, violations: &mut Violations) {
    let groups = groups(truth);
    for (target, settings) in truth.editions() {
        let is_edited = truth.env.editions(target).count() > 1;
        let Some(retry) = settings.retry.filter(|_| !is_edited && !truth.is_crowded()) else {
            continue;
        };

        let irregular = irregular(truth, &groups, target);
        for probes in truth.checks(target, settings).into_values() {
            let checks = Checks {
                truth,
                target,
                settings,
                retry,
                probes,
            };
            checks.judge(&irregular, violations);
        }
    }
}

/// Returns the times when the probes do not tell which checks a target needs: results may be
/// inconclusive or dropped, several nodes may count them, or an alert may ask for further checks.
fn irregular(truth: &Truth<'_>, groups: &[Group<'_>], target: usize) -> Spans {
    let faults = truth.during(|action| action.is_infrastructure_fault() && !action.stops_process());
    let lossy_links = truth.nodes().map(|(node, _)| truth.lossy_link(node));
    let isolations = truth.nodes().map(|(node, _)| truth.looks_isolated(node));
    let waits = truth
        .nodes()
        .map(|(node, _)| truth.lacks_observer(node, target));

    let causes = [
        faults,
        truth.united.complement(),
        truth.looks_reset(),
        truth.looks_offline(target),
        truth.spans(Action::Pause, target),
        Spans::after(edits(truth), CATCH_UP),
        truth.rechecks(target, truth.env.original(target)),
        truth.failing_dependents(target),
        checks_after_sharing(truth, groups, target),
    ];
    let all = causes
        .into_iter()
        .chain(lossy_links)
        .chain(isolations)
        .chain(waits);

    Spans::from_iter(all).recently(truth.detection_times()[2] + CATCH_UP)
}

impl Checks<'_> {
    fn judge(&self, irregular: &Spans, violations: &mut Violations) {
        let name = self.truth.name(self.target);
        let about = (None, Some(self.target));
        let irregular = &(self.handovers() | irregular);

        if let Some(at) = self.first_overlap() {
            let message = format!("{name} was checked while its previous check was running");
            violations.add(Invariant::NoBurst, at, about, message);
        }
        if let Some(at) = self.first_needless_check(irregular) {
            let message = format!("{name} was checked, although no check or retry was due");
            violations.add(Invariant::NoBurst, at, about, message);
        }
        violations.forbid(
            Invariant::NoneUnchecked,
            &self.overdue_retries(irregular),
            about,
            |at| format!("{name} has not been retried by {}", seconds(at)),
        );
    }

    /// Returns the times when the target moves between two running nodes, and both check it.
    fn handovers(&self) -> Spans {
        let is_repeated =
            |pair: &&[&Probe]| pair[0].node != pair[1].node && pair[1].at < pair[0].end() + JITTER;
        let repeated = self.probes.windows(2).filter(is_repeated);

        Spans::after(repeated.map(|pair| pair[0].at), self.settings.interval)
    }

    /// Finds a check that a process started before its previous one had ended.
    fn first_overlap(&self) -> Option<Time> {
        // A node drops the running check of a target that is paused or defined again.
        let edits = Spans::after(edits(self.truth), CATCH_UP);
        let redefined = edits | &self.truth.spans(Action::Pause, self.target);

        let overlaps = |pair: &&[&Probe]| {
            let running = pair[0];
            let next = pair[1];
            let node = &self.truth.record.nodes[usize::from(running.node)];
            let is_one_process =
                running.node == next.node && node.boot(running.at) == node.boot(next.at);

            // Clocks drift, so a timeout may end slightly earlier than was recorded.
            let is_early = next.at + JITTER < running.end();
            is_one_process && is_early && !redefined.meets(running.at, next.at)
        };
        self.probes.windows(2).find(overlaps).map(|pair| pair[1].at)
    }

    /// Finds a check that is neither a retry at its time, nor an interval after the last scheduled
    /// check.
    fn first_needless_check(&self, irregular: &Spans) -> Option<Time> {
        // A new owner may repeat a check, and may have to count a streak again.
        let longest_streak = streak_time(self.settings, self.settings.fall.max(self.settings.rise));
        let unsure = (self.truth.unsettled() | irregular).recently(longest_streak);

        let mut last_scheduled = self.probes.first()?.at;
        for (nth, pair) in self.probes.windows(2).enumerate() {
            let previous = pair[0];
            let check = pair[1];
            let is_retry = self.may_need_retry(nth);
            let due = if is_retry {
                self.retry_time(previous)
            } else {
                last_scheduled + self.settings.interval
            };

            if check.at + JITTER < due && !unsure.meets(last_scheduled, check.at) {
                return Some(check.at);
            }
            if !is_retry {
                last_scheduled = check.at;
            }
        }
        None
    }

    /// Returns the times when a retry is overdue, although a node has been able to make it. One
    /// restart or takeover may delay a retry, but does not cancel it.
    fn overdue_retries(&self, irregular: &Spans) -> Spans {
        let truth = self.truth;
        let longest_streak = streak_time(self.settings, self.settings.fall.max(self.settings.rise));
        let unsure = irregular.recently(longest_streak) | &truth.eventful(longest_streak);
        let able = self.has_node() - &truth.unsettled();

        let wait = |nth: usize| {
            let check = self.probes[nth];
            let next = self
                .probes
                .get(nth + 1)
                .map_or(truth.env.end(), |next| next.at);
            let needs_retry = self.must_be_retried(nth) && !unsure.meets(check.at, next);
            needs_retry.then_some((check.at, next))
        };
        let overdue = |wait| {
            let waiting = Spans::from_iter([wait]) & &able;
            waiting.held(streak_step(self.settings) + LATE_MAX)
        };
        (0..self.probes.len())
            .filter_map(wait)
            .map(overdue)
            .collect()
    }

    /// Returns the times when a node runs that may make these checks.
    fn has_node(&self) -> Spans {
        let truth = self.truth;
        let zone = |node: usize| truth.group(self.settings, node);
        let checking_zone = self.probes.first().map(|probe| zone(probe.node.into()));
        let may_check = |node: &usize| {
            Some(zone(*node)) == checking_zone && truth.is_eligible(self.settings, *node)
        };

        let nodes = (0..truth.runs.len()).filter(may_check);
        nodes
            .map(|node| truth.lists(node, self.target, self.settings) & &truth.runs[node])
            .collect()
    }

    fn retry_time(&self, check: &Probe) -> Time {
        (check.end() + self.retry).min(check.at + self.settings.interval)
    }

    /// Whether the `nth` check may have left a streak incomplete.
    fn may_need_retry(&self, nth: usize) -> bool {
        let check = self.probes[nth];
        let is_contradicted = |status: &Status| match check.response {
            Response::Good => status.state.is_outage(),
            Response::Bad | Response::Missing => status.state != State::Down,
        };

        // The state in one zone is not recorded.
        let has_unknown_state = self.settings.each.is_some();
        let is_short = self.is_run_short(nth) || self.follows_lost_vote(nth);
        is_short && (has_unknown_state || self.shows_around(check, is_contradicted))
    }

    /// Whether another node has voted for the target within the `fall - 1` checks up to the `nth`.
    /// An owner that is outvoted counts its failures from zero again.
    fn follows_lost_vote(&self, nth: usize) -> bool {
        let check = self.probes[nth];
        let before_streak = (nth + 1).saturating_sub(self.settings.fall.into());
        let period = self.probes[before_streak].at..check.at;

        let is_dissent = |probe: &Probe| {
            probe.is_vote && probe.response == Response::Good && period.contains(&probe.at)
        };
        let mut probes = self.truth.record.probes[self.target].iter();
        check.response != Response::Good && probes.any(is_dissent)
    }

    /// Whether the `nth` check has certainly left a streak incomplete.
    fn must_be_retried(&self, nth: usize) -> bool {
        let check = self.probes[nth];
        let opposite = match check.response {
            Response::Good => State::Down,
            Response::Bad | Response::Missing => State::Up,
        };
        let is_shown = self.shows_around(check, |status| status.state == opposite);
        let is_other_shown = self.shows_around(check, |status| status.state != opposite);

        // With `of`, earlier failures count too, so a short run may be enough for a verdict.
        let counts_runs = self.settings.of <= self.settings.fall && self.settings.each.is_none();
        counts_runs && self.is_run_short(nth) && is_shown && !is_other_shown
    }

    /// Whether the `nth` check ends a run of fewer than `fall` failures or `rise` passes.
    fn is_run_short(&self, nth: usize) -> bool {
        let passed = |probe: &Probe| probe.response == Response::Good;
        let has_passed = passed(self.probes[nth]);
        let needed = if has_passed {
            self.settings.rise
        } else {
            self.settings.fall
        };

        let mut latest = self.probes[..=nth].iter().rev().take(needed.into());
        nth + 1 < needed.into() || latest.any(|probe| passed(probe) != has_passed)
    }

    /// Whether the node that made `check` showed such a status at about the time of the result.
    fn shows_around(&self, check: &Probe, holds: impl Fn(&Status) -> bool) -> bool {
        let node = &self.truth.record.nodes[usize::from(check.node)];
        let shown = node.shows(self.target, holds);

        shown.meets(check.end() - SECOND, check.end() + SHOWN_WITHIN)
    }
}
