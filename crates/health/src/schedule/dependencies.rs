//! Checks the dependencies of a failing target at that target's pace, until they are known to be up.
//!
//! A gateway that is checked less often than the shop behind it would otherwise go down after the shop's
//! alert. The gateway's owner learns of the failure from the shop's streak and status. The gateway must recover
//! at the same pace, or a short failure would be a long outage that suppresses the shop's alerts.

use std::collections::BTreeMap;

use base::{Duration, Slot, Time};
use model::{Push, State};

use super::Scheduler;
use crate::cluster::Streak;
use crate::context::Context;
use crate::targets::{ActiveCheck, Row};
use crate::timing::{RECHECK, TICK};
use crate::verdicts::Verdicts;

/// The owned targets that have a failing dependent, and have not been found up since.
#[derive(Debug, Default)]
pub(super) struct Dependencies {
    requests: BTreeMap<Slot, Request>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    /// When this node learned of a dependent's last failure or recovery.
    since: Time,
    /// The time between two checks while the dependency fails.
    pace: Duration,
    /// A dependent's alert is waiting, so a larger `fall` of the dependency must not take long.
    is_urgent: bool,
}

/// What a [`Request`] needs now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Check,
    Finish,
}

impl Request {
    /// Whether the dependency in `slot` is due for an extra check, or needs no more of them.
    fn next_step(&self, cx: &Context<'_>, slot: Slot) -> Step {
        if !cx.owns(slot) || cx.row(slot).is_paused() {
            return Step::Finish;
        }
        let active = &cx.active[slot.index()];
        if active.in_flight {
            return Step::Wait;
        }

        let is_due =
            |pause| self.needs_extra_checks(active) && cx.now.since(active.last_start) >= pause;
        match self.pause(active, cx.row(slot)) {
            Some(pause) if is_due(pause) => Step::Check,
            Some(_) => Step::Wait,
            // The dependency is up. The end of its streak must reach the same nodes as the failures did, so
            // keep the request until the streak has been sent.
            None if active.is_streak_dirty => Step::Wait,
            None => Step::Finish,
        }
    }

    fn needs_extra_checks(&self, dependency: &ActiveCheck) -> bool {
        dependency.interval > self.pace.min(RECHECK)
    }

    /// The time between two checks of the dependency; `None` once it has been found up since the request.
    fn pause(&self, dependency: &ActiveCheck, row: &Row) -> Option<Duration> {
        let is_down = dependency.counters.state == State::Down || row.is_outage();
        let is_failing = dependency.counters.failures > 0;
        let is_unchecked = dependency.last_start < self.since;

        if is_down || (is_failing && !self.is_urgent) {
            Some(self.pace)
        } else if is_failing || is_unchecked {
            Some(self.pace.min(RECHECK))
        } else {
            None
        }
    }
}

impl Dependencies {
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.requests.contains_key(&slot)
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.requests.remove(&slot);
    }

    /// Whether a scheduled check is skipped. If it counted besides the extra checks, a failure that is
    /// too short for either target's `fall` could be an outage.
    pub(super) fn replaces_scheduled_check(
        &self,
        now: Time,
        slot: Slot,
        active: &ActiveCheck,
    ) -> bool {
        let is_early = |request: &Request| {
            request.needs_extra_checks(active) && now.since(active.last_start) + TICK < request.pace
        };
        !active.counters.is_at_rest() && self.requests.get(&slot).is_some_and(is_early)
    }
}

impl Scheduler {
    /// Passes the streak of an owned target that has no outage yet to the owners of its dependencies, so that
    /// they check those sooner if the target is failing.
    pub(super) fn inform_dependencies(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        streak: &Streak,
    ) {
        if cx.row(slot).is_outage() {
            return;
        }
        for dependency in verdicts.dependency_checks(cx, slot) {
            if !cx.owns(dependency) {
                cx.cluster.send_dependent_streak(slot, streak, dependency);
            } else if streak.failures > 0 {
                self.request_checks(cx, dependency, slot);
            }
        }
    }

    /// Begins to check the owned dependencies of a target that has failed a check, gone down or recovered.
    pub(crate) fn check_dependencies(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) {
        for dependency in verdicts.dependency_checks(cx, slot) {
            if cx.owns(dependency) {
                self.request_checks(cx, dependency, slot);
            }
        }
    }

    /// Requests extra checks of an owned `dependency` at the pace of the target that depends on it. An
    /// earlier request is merged into the new one. [`Self::review_dependencies`] then queues the checks.
    fn request_checks(&mut self, cx: &mut Context<'_>, dependency: Slot, dependent: Slot) {
        // A job that misses a heartbeat sets no pace.
        let dependent_row = cx.row(dependent);
        if dependent_row.probe_tag() == Push::TAG {
            return;
        }

        let active = &cx.active[dependency.index()];
        let mut request = Request {
            since: cx.now,
            pace: pace_for(dependent_row, cx.row(dependency)).min(active.interval),
            is_urgent: dependent_row.is_outage(),
        };

        if let Some(earlier) = self.dependencies.requests.get(&dependency) {
            request.pace = request.pace.min(earlier.pace);
            request.is_urgent |= earlier.is_urgent;
        } else if active.has_failures() {
            // While there is a request, the dependency's streak also goes to the nodes that send alerts. They
            // have not received the failures so far, so send the streak again.
            self.streak_changed(cx, dependency);
        }
        self.dependencies.requests.insert(dependency, request);
    }

    /// Queues the extra checks of dependencies that are due, and drops the requests that are finished. Call
    /// it once a second.
    pub(crate) fn review_dependencies(&mut self, cx: &mut Context<'_>) {
        let mut due = Vec::new();
        self.dependencies.requests.retain(|&slot, request| {
            let step = request.next_step(cx, slot);
            if step == Step::Check {
                due.push(slot);
            }
            step != Step::Finish
        });

        for slot in due {
            self.catch_up(cx.active, slot);
        }
    }
}

/// The dependent's interval, which is stretched while a smaller `fall` would bring the dependency down first.
/// A restart that both targets tolerate would otherwise be an outage.
fn pace_for(dependent: &Row, dependency: &Row) -> Duration {
    let (interval, _) = dependent.pace();
    if dependent.is_outage() {
        return interval;
    }
    let intervals_until_down = |row: &Row| u32::from(row.definition().rule.fall).saturating_sub(1);
    let tolerated = interval * intervals_until_down(dependent);
    let stretched = tolerated.checked_div(intervals_until_down(dependency));
    stretched.map_or(interval, |stretched| stretched.max(interval))
}
