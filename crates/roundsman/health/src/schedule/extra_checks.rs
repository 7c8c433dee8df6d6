//! Plans the [`ExtraChecks`] of the targets that this node owns.
//!
//! Retries need no counter to limit them. Each one completes the streak, continues it or ends it,
//! so at most `fall - 1` or `rise - 1` follow a scheduled check.

use std::collections::BTreeMap;

use base::{Duration, Slot, Time};
use model::State;

use super::Scheduler;
use super::deadlines::Deadlines;
use super::dependencies::Dependencies;
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Role};
use crate::timing::TICK;
use crate::verdicts::Verdicts;

/// An *extra check* runs between two scheduled ones, so that a verdict comes sooner. It is either
/// for a failing dependent (`dependencies.rs`), or a *retry*, which follows a result that
/// contradicts the target's state. With `retry_interval: 5s` and `fall: 3`, a shop that fails at
/// 10:00:00 is checked again at 10:00:05 and at 10:00:10, and is then down.
///
/// A target has one timer for both. When it expires, the check joins a rate-limited queue, so that
/// extra checks never start in a burst.
#[derive(Debug, Default)]
pub(super) struct ExtraChecks {
    retries: BTreeMap<Slot, Time>,
    pub(super) dependencies: Dependencies,
    /// When to look at each target that has a retry or a failing dependent.
    timers: Deadlines,
}

/// Whether this node owns a target and needs further results like the last one to change its state.
fn needs_retry(active: &ActiveCheck) -> bool {
    let counters = active.counters;
    let is_streak_incomplete = match counters.state {
        State::Up | State::Unknown => (1..active.rule.fall).contains(&counters.failures),
        State::Down => counters.successes > 0,
        State::Paused => false,
    };
    is_streak_incomplete && active.retry_interval.is_some() && active.role == Role::Owner
}

/// The time until the next retry of an inherited streak. It is counted from the first failure, which
/// no restart can move: after two failures, the retry is due two retry intervals after the first.
/// A streak of passes is continued at once.
fn wait_for_inherited_retry(cx: &Context<'_>, slot: Slot) -> Duration {
    let Some(onset) = cx.active.onsets.get(&slot) else {
        return Duration::ZERO;
    };
    let active = &cx.active[slot.index()];
    let due_after = active.streak_interval() * u32::from(active.counters.failures);
    let failing_for_ms = u64::try_from(cx.wall().0 - onset.failed_at.0).unwrap_or(0);
    let wait = due_after.saturating_sub(Duration::from_millis(failing_for_ms));

    // The previous owner's clock may have been ahead.
    wait.min(active.streak_interval())
}

/// Whether a planted defect retries a target that is already down.
fn is_retried_by_defect(cx: &Context<'_>, slot: Slot) -> bool {
    Defect::RetriesNeverStop.is_in(cx.defect)
        && cx.active[slot.index()].counters.state == State::Down
}

impl ExtraChecks {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.timers.first()
    }

    /// Forgets a target that this node no longer checks.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.retries.remove(&slot);
        self.dependencies.remove(slot);
        self.timers.remove(slot);
    }

    /// Records that a target's check has started, which serves as its retry if one is planned.
    pub(super) fn check_started(&mut self, slot: Slot) {
        self.retries.remove(&slot);
    }

    fn retry_at(&self, slot: Slot, active: &ActiveCheck) -> Option<Time> {
        let at = *self.retries.get(&slot)?;
        // The streak may have ended without a check, for example by a pause or a handover.
        needs_retry(active).then_some(at)
    }

    /// When a target's next check is, if a retry takes the place of the one that is `scheduled`.
    pub(super) fn next_check(&self, slot: Slot, active: &ActiveCheck, scheduled: Time) -> Time {
        self.retry_at(slot, active).unwrap_or(scheduled)
    }

    /// Whether a target's scheduled check must be skipped, because an extra check will follow.
    ///
    /// If both counted, the streak would grow faster than the settings say, and a failure that is
    /// meant to be ignored could become an outage.
    pub(super) fn replaces_scheduled_check(
        &self,
        now: Time,
        slot: Slot,
        active: &ActiveCheck,
    ) -> bool {
        if active.counters.is_at_rest() {
            return false;
        }
        self.awaits_retry(now, slot, active) || self.dependencies.is_too_soon(now, slot, active)
    }

    /// Whether a target's queued check, such as the early one after a restart, must be dropped for
    /// the same reason. Only a check on behalf of a dependent may precede a retry.
    pub(super) fn replaces_queued_check(
        &self,
        now: Time,
        slot: Slot,
        active: &ActiveCheck,
    ) -> bool {
        self.awaits_retry(now, slot, active) && !self.dependencies.has_failing_dependent(slot)
    }

    fn awaits_retry(&self, now: Time, slot: Slot, active: &ActiveCheck) -> bool {
        self.retry_at(slot, active).is_some_and(|at| at > now)
    }
}

impl Scheduler {
    /// Plans the retry of a target whose streak has just been changed by a result, or whose timing
    /// has just been edited.
    pub(crate) fn retry_after_result(&mut self, cx: &Context<'_>, slot: Slot) {
        // A check that has timed out ends late. Its retry must still be no later than the next
        // check would be without retries.
        let active = &cx.active[slot.index()];
        let latest = active.last_start + active.interval;
        let at = (cx.now + active.streak_interval()).min(latest);
        self.plan_retry(cx, slot, at);
    }

    /// Plans the retry of a target whose streak this node continues after a takeover or a restart.
    pub(super) fn retry_after_takeover(&mut self, cx: &Context<'_>, slot: Slot) {
        if Defect::TakeoverEndsRetries.is_in(cx.defect) {
            return;
        }

        let by_streak = cx.now + wait_for_inherited_retry(cx, slot);
        // This node may have checked the target itself, while it suspected the owner of being dead.
        let active = &cx.active[slot.index()];
        let by_own_check = active
            .last_started()
            .map(|at| at + active.streak_interval());
        self.plan_retry(cx, slot, by_streak.max(by_own_check.unwrap_or(by_streak)));
    }

    fn plan_retry(&mut self, cx: &Context<'_>, slot: Slot, at: Time) {
        // The result of a running check will decide whether another is needed.
        let active = &cx.active[slot.index()];
        if needs_retry(active) && !active.in_flight {
            self.extra_checks.retries.insert(slot, at);
        }
        self.set_extra_check_timer(cx, slot);
    }

    /// Makes a target's timer expire no later than its next extra check is due. Call this whenever
    /// that time may have become earlier, and when a check has ended.
    pub(crate) fn set_extra_check_timer(&mut self, cx: &Context<'_>, slot: Slot) {
        let extra_checks = &mut self.extra_checks;
        if is_retried_by_defect(cx, slot) {
            let at = cx.now + cx.active[slot.index()].streak_interval();
            extra_checks.retries.insert(slot, at);
        }

        let retry = extra_checks.retries.get(&slot).copied();
        let for_dependent = extra_checks.dependencies.next_check(cx, slot);
        for at in retry.into_iter().chain(for_dependent) {
            extra_checks.timers.bring_forward(slot, at);
        }

        // Look at a dependency at least once a second, to notice that it needs no more checks.
        if extra_checks.dependencies.has_failing_dependent(slot) {
            extra_checks.timers.bring_forward(slot, cx.now + TICK);
        }
    }

    /// Queues the extra checks that are due, as many as one turn allows.
    pub(crate) fn queue_extra_checks(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        for _ in 0..self.slice {
            let Some(slot) = self.extra_checks.timers.take_due(cx.now) else {
                return;
            };

            let awaits_result = cx.active[slot.index()].in_flight || verdicts.awaits_proof(slot);
            if awaits_result {
                // Checks of a target never overlap, and the result may make the next one needless.
                self.extra_checks.timers.insert(slot, cx.now + TICK);
            } else if self.take_due_extra_check(cx, slot) {
                self.catch_up(cx.active, slot);
                // The end of that check sets the timer. This one only covers its cancellation.
                self.extra_checks.timers.insert(slot, cx.now + TICK);
            } else {
                self.set_extra_check_timer(cx, slot);
            }
        }
    }

    /// Returns whether a target is due for an extra check. Forgets a retry whose time has come.
    fn take_due_extra_check(&mut self, cx: &Context<'_>, slot: Slot) -> bool {
        let retries = &mut self.extra_checks.retries;
        let is_retry_due = retries.get(&slot).is_some_and(|at| *at <= cx.now);
        if is_retry_due {
            retries.remove(&slot);
        }

        let is_retry_needed =
            needs_retry(&cx.active[slot.index()]) || is_retried_by_defect(cx, slot);
        let is_due_for_dependent = self.extra_checks.dependencies.review(cx, slot);
        is_due_for_dependent || (is_retry_due && is_retry_needed)
    }
}
