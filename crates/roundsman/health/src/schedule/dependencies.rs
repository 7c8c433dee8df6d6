//! Checks the dependencies of a failing target at that target's pace, until they are known to be
//! up.
//!
//! Suppose that a shop is checked every 10 s, and depends on a gateway that is checked every 5
//! minutes. If the gateway fails, the shop would alert long before it does. The gateway's owner
//! therefore checks it every 10 s too, also while it is down. Otherwise a short failure would
//! become a long outage, which would suppress the shop's alerts.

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
    /// The time between two checks, derived from the dependent's interval.
    pace: Duration,
    /// The same, derived from the dependent's retry interval. It applies only while the dependency
    /// is on its way to a verdict, because an outage or a gap may last for days.
    retry_pace: Duration,
    /// The dependent has an outage, whose alert waits for the verdict on the dependency. A failing
    /// dependency is then checked at least every [`RECHECK`], in case it has a large `fall`.
    is_urgent: bool,
}

/// Whether a dependency is down by this node's checks, or has an outage by its status.
fn is_down(dependency: &ActiveCheck, row: &Row) -> bool {
    dependency.counters.state == State::Down || row.is_outage()
}

impl Request {
    /// A request to check `dependency` at the pace of `dependent`. That is at most once a second, and
    /// never less often than usual.
    fn new(now: Time, dependent: &Row, dependency: &Row) -> Self {
        let (usual_pace, _timeout) = dependency.interval_and_timeout();
        let pace_at = |every| {
            let wanted = pace_for(every, dependent, dependency);
            wanted.max(TICK).min(usual_pace)
        };
        let settings = dependent.definition();
        Self {
            since: now,
            pace: pace_at(settings.interval),
            retry_pace: pace_at(settings.streak_interval()),
            is_urgent: dependent.is_outage(),
        }
    }

    fn combined_with(self, earlier: Self) -> Self {
        Self {
            since: self.since,
            pace: self.pace.min(earlier.pace),
            retry_pace: self.retry_pace.min(earlier.retry_pace),
            is_urgent: self.is_urgent || earlier.is_urgent,
        }
    }

    /// When the next extra check of the dependency in `slot` is due; `None` if it needs none.
    fn next_check(&self, cx: &Context<'_>, slot: Slot) -> Option<Time> {
        let active = &cx.active[slot.index()];
        let row = cx.row(slot);
        let is_needed = self.needs_extra_checks(active) && !self.is_found_up(active, row);
        is_needed.then(|| active.last_start + self.time_between_checks(active, row))
    }

    /// Whether the dependency's own schedule is too slow for this request.
    fn needs_extra_checks(&self, dependency: &ActiveCheck) -> bool {
        dependency.interval > self.pace_until_verdict(dependency).min(RECHECK)
    }

    /// The pace for a dependency that is not down. As with a retry, only a conclusive result is
    /// followed by a quick check.
    fn pace_until_verdict(&self, dependency: &ActiveCheck) -> Duration {
        if dependency.was_conclusive {
            self.retry_pace
        } else {
            self.pace
        }
    }

    /// Whether the dependency has been checked since the request, and is neither down nor failing.
    fn is_found_up(&self, dependency: &ActiveCheck, row: &Row) -> bool {
        let was_checked = dependency.last_start >= self.since;
        was_checked && !is_down(dependency, row) && !dependency.has_failures()
    }

    /// The time between two checks of a dependency that has not been found up yet.
    fn time_between_checks(&self, dependency: &ActiveCheck, row: &Row) -> Duration {
        if is_down(dependency, row) {
            return self.pace;
        }

        let pace = self.pace_until_verdict(dependency);
        if dependency.has_failures() && !self.is_urgent {
            pace
        } else {
            // The dependency has not been checked since the request, or an alert waits for it.
            pace.min(RECHECK)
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

    /// Whether a dependency's last check is more recent than the requested pace, although it gets
    /// extra checks at that pace.
    pub(super) fn is_too_soon(&self, now: Time, slot: Slot, active: &ActiveCheck) -> bool {
        let Some(request) = self.requests.get(&slot) else {
            return false;
        };
        let pace = request.pace_until_verdict(active);
        request.needs_extra_checks(active) && now.since(active.last_start) + TICK < pace
    }

    /// When the next extra check of a target is due on behalf of a dependent, if it needs one.
    pub(super) fn next_check(&self, cx: &Context<'_>, slot: Slot) -> Option<Time> {
        self.requests.get(&slot)?.next_check(cx, slot)
    }

    /// Returns whether a target is due for an extra check on behalf of a dependent. Drops the request
    /// once the target has been found up, or if it is paused or no longer owned by this node.
    pub(super) fn review(&mut self, cx: &Context<'_>, slot: Slot) -> bool {
        let Some(request) = self.requests.get(&slot) else {
            return false;
        };
        if !cx.owns(slot) || cx.row(slot).is_paused() {
            self.requests.remove(&slot);
            return false;
        }

        let active = &cx.active[slot.index()];
        if request.is_found_up(active, cx.row(slot)) {
            // The nodes that send alerts get the dependency's streak only while the request exists.
            // Keep it until they have learned that the failures have ended.
            if !active.is_streak_dirty {
                self.requests.remove(&slot);
            }
            return false;
        }

        // If the dependency's own schedule is fast enough, the request makes no checks. It still
        // stays, so that the nodes that send alerts keep getting the streak.
        request
            .next_check(cx, slot)
            .is_some_and(|due| due <= cx.now)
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
    fn request_checks(&mut self, cx: &mut Context<'_>, dependency: Slot, dependent: Slot) {
        // A `push` target is not probed but waits for heartbeats, so it has no pace to follow.
        if cx.row(dependent).probe_tag() == Push::TAG {
            return;
        }

        let request = Request::new(cx.now, cx.row(dependent), cx.row(dependency));
        let requests = &mut self.extra_checks.dependencies.requests;
        let earlier = requests.get(&dependency).copied();
        let combined = earlier.map_or(request, |earlier| request.combined_with(earlier));
        requests.insert(dependency, combined);
        self.set_extra_check_timer(cx, dependency);

        // While there is a request, the dependency's streak also goes to the nodes that send
        // alerts. They have not received the failures so far, so treat the streak as changed, which
        // sends it again.
        if earlier.is_none() && cx.active[dependency.index()].has_failures() {
            self.streak_changed(cx, dependency);
        }
    }
}

/// The time between the extra checks of a dependency, if its dependent is checked `every` so often.
/// It is the same time, unless the dependency would then go down before the dependent does.
///
/// For example, a dependent that is checked every 10 s with `fall: 5` tolerates a failure of 40 s. A
/// dependency with `fall: 2` is then checked every 40 s. At 10 s, a restart that both targets
/// normally tolerate would become an outage of the dependency.
fn pace_for(every: Duration, dependent: &Row, dependency: &Row) -> Duration {
    if dependent.is_outage() {
        return every;
    }
    let intervals_until_down = |row: &Row| u32::from(row.definition().rule.fall).saturating_sub(1);
    let tolerated = every * intervals_until_down(dependent);
    let stretched = tolerated.checked_div(intervals_until_down(dependency));
    stretched.map_or(every, |stretched| stretched.max(every))
}
