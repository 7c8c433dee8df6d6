//! Checks the dependencies of a failing target at that target's pace, until they are known to be
//! up.
//!
//! Suppose that a shop is checked every 10 s, and depends on a gateway that is checked every 5
//! minutes. If the gateway fails, the shop would go down and cause an alert long before the gateway
//! does. When the gateway's owner learns that the shop is failing, it therefore checks the gateway
//! every 10 s too. It keeps doing so while the gateway is down. Otherwise a short failure would
//! become a long outage, which would suppress the shop's alerts.
//!
//! - The gateway is the *dependency*, and the shop is the *dependent*. A *slot* is the index of
//!   either on this node.
//! - A [`Request`] asks for *extra checks* of a dependency, which run outside its schedule. Its
//!   *pace* is the time between them.
//! - A *streak* consists of the consecutive results that have not changed a target's status yet. A
//!   streak of `fall` failures takes the target down.
//! - A target has an *outage* if it is down, or if it fails but too few nodes could confirm that.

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
    /// The dependent has an outage, whose alert waits for the verdict on the dependency. A failing
    /// dependency is then checked at least every [`RECHECK`], in case it has a large `fall`.
    is_urgent: bool,
}

/// What a [`Request`] needs now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Check,
    Finish,
}

/// Whether a dependency is down by this node's checks, or has an outage by its status.
fn is_down(dependency: &ActiveCheck, row: &Row) -> bool {
    dependency.counters.state == State::Down || row.is_outage()
}

impl Request {
    /// Whether the dependency in `slot` is due for an extra check. The request is finished once the
    /// dependency has been found up, or if it is paused or no longer owned by this node.
    fn next_step(&self, cx: &Context<'_>, slot: Slot) -> Step {
        if !cx.owns(slot) || cx.row(slot).is_paused() {
            return Step::Finish;
        }
        let active = &cx.active[slot.index()];
        if active.in_flight {
            return Step::Wait;
        }

        let row = cx.row(slot);
        if self.is_found_up(active, row) {
            // The dependency's changed streak may not have been sent yet. The nodes that send
            // alerts get that streak only while the request exists. Keep the request until then, or
            // they would not learn that the failures have ended.
            return if active.is_streak_dirty {
                Step::Wait
            } else {
                Step::Finish
            };
        }

        // If the dependency's own schedule is fast enough, the request makes no checks. It still
        // stays, so that the nodes that send alerts keep getting the streak.
        let is_due = cx.now.since(active.last_start) >= self.time_between_checks(active, row);
        if is_due && self.needs_extra_checks(active) {
            Step::Check
        } else {
            Step::Wait
        }
    }

    /// Whether the dependency's own schedule is too slow for this request.
    fn needs_extra_checks(&self, dependency: &ActiveCheck) -> bool {
        dependency.interval > self.pace.min(RECHECK)
    }

    /// Whether the dependency has been checked since the request, and is neither down nor failing.
    fn is_found_up(&self, dependency: &ActiveCheck, row: &Row) -> bool {
        let was_checked = dependency.last_start >= self.since;
        was_checked && !is_down(dependency, row) && !dependency.has_failures()
    }

    /// The time between two checks of a dependency that has not been found up yet.
    fn time_between_checks(&self, dependency: &ActiveCheck, row: &Row) -> Duration {
        if is_down(dependency, row) || (dependency.has_failures() && !self.is_urgent) {
            self.pace
        } else {
            // The dependency has not been checked since the request, or an alert waits for it.
            self.pace.min(RECHECK)
        }
    }
}

impl Dependencies {
    pub(super) fn has_failing_dependent(&self, slot: Slot) -> bool {
        self.requests.contains_key(&slot)
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.requests.remove(&slot);
    }

    /// Whether a dependency's scheduled check must be skipped, because the dependency is in a
    /// streak and its last check is more recent than the requested pace. If both kinds of checks
    /// counted, the streak would grow faster than that pace. A failure that is too short for either
    /// target's `fall` could then become an outage.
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
    /// Passes the streak of the dependent in `slot` to the owners of its dependencies, so that they
    /// check those sooner if it is failing. Does nothing during an outage, of which they learn from
    /// the dependent's status.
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

    /// Requests extra checks of an owned `dependency` at the pace of the target that depends on it.
    /// If there is an earlier request, the faster pace and the higher urgency of the two apply.
    /// [`Self::review_dependencies`] then queues the checks.
    fn request_checks(&mut self, cx: &mut Context<'_>, dependency: Slot, dependent: Slot) {
        // A `push` target is not probed but waits for heartbeats, so it has no pace to follow.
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
        }
        let is_new_request = self
            .dependencies
            .requests
            .insert(dependency, request)
            .is_none();

        // While there is a request, the dependency's streak also goes to the nodes that send
        // alerts. They have not received the failures so far, so treat the streak as changed, which
        // sends it again.
        if is_new_request && active.has_failures() {
            self.streak_changed(cx, dependency);
        }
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

/// The time between the extra checks of a dependency. This is the dependent's interval, unless the
/// dependency would then go down before the dependent does.
///
/// For example, a dependent with an interval of 10 s and `fall: 5` tolerates a failure of 40 s. A
/// dependency with `fall: 2` is then checked every 40 s. At 10 s, a restart that both targets
/// normally tolerate would become an outage of the dependency.
fn pace_for(dependent: &Row, dependency: &Row) -> Duration {
    let (interval, _) = dependent.interval_and_timeout();
    if dependent.is_outage() {
        return interval;
    }
    let intervals_until_down = |row: &Row| u32::from(row.definition().rule.fall).saturating_sub(1);
    let tolerated = interval * intervals_until_down(dependent);
    let stretched = tolerated.checked_div(intervals_until_down(dependency));
    stretched.map_or(interval, |stretched| stretched.max(interval))
}
