//! Starts checks and matches their results.
//!
//! A check starts at its due time, or queues if the node is at its limit. A ticket number matches the result
//! to the check. This code runs for every check, so it takes single fields instead of a [`Context`].

use base::{Slot, Time};
use model::outcome::Probed;
use model::{Check, Definition, State};

use super::due_times::{Next, next_due, phase};
use super::{Scheduler, Timing};
use crate::context::Context;
use crate::targets::{ActiveCheck, ActiveChecks, Role};
use crate::timing::{FIRST_CHECK_AFTER, NodeClock, NodeTime, RECHECK, SKIP_COSTS_MAX, TOO_LATE};
use crate::verdicts::Verdicts;

/// A check that the node must make now.
#[derive(Debug)]
pub(crate) enum Start {
    /// Run the target's probe.
    Probe(Check),
    /// Evaluate the overall state of a target with `each`.
    Overall(Slot),
}

/// Whether a target's last check is recent enough to cover the check that is due now, which is then skipped.
/// `jumped` is the time of the last clock jump, which can make the same due time occur twice.
fn is_just_checked(now: Time, active: &ActiveCheck, jumped: Time) -> bool {
    if active.last_start == Time::ZERO {
        return false;
    }
    let since = now.since(active.last_start);
    since < active.interval / 2 && (since < RECHECK || active.last_start <= jumped)
}

/// Changes a target's ticket (check ID), so that the result of any earlier probe is dropped.
pub(super) const fn renew_ticket(active: &mut ActiveCheck) {
    active.ticket.0 = active.ticket.0.wrapping_add(1);
}

fn timing(slot: Slot, definition: &Definition) -> Timing {
    let interval = definition.interval;
    let phase = phase(&definition.name, definition.probe.tag(), interval);
    (slot, interval, phase)
}

impl Scheduler {
    pub(crate) fn clock_jumped(&mut self, now: Time, clock: &NodeClock) {
        self.clock_jumped_at = now;
        self.schedule.anchor(clock.node(now));
    }

    /// Adds a target to the schedule at the end of the current input, unless it is paused.
    pub(crate) fn schedule(&mut self, slot: Slot, definition: &Definition) {
        if !definition.paused {
            self.pace.add(definition.interval);
            let order = self.removals.len() + self.additions.len();
            self.additions.push((timing(slot, definition), order));
        }
    }

    /// Removes a target from the schedule at the end of the current input.
    pub(crate) fn unschedule(&mut self, slot: Slot, definition: &Definition) {
        if !definition.paused {
            self.pace.remove(definition.interval);
            let order = self.removals.len() + self.additions.len();
            self.removals.push((timing(slot, definition), order));
        }
    }

    /// Updates the schedule and the queues. Call it once per input, before [`Self::next_check`].
    pub(crate) fn prepare(&mut self, now: Time, clock: &NodeClock, checks: &mut ActiveChecks) {
        if !self.removals.is_empty() || !self.additions.is_empty() {
            self.update_schedule(clock.node(now), checks);
            self.queue_missed_checks(checks);
        }
        if self.is_stopping {
            return;
        }

        self.is_group_due = self.next_group(clock).is_some_and(|at| at <= now);

        // After a stall, the queued checks are skipped, unless the target's next check is too far away.
        for slot in self.pace.drain_after_stall(now) {
            let active = &mut checks[slot.index()];
            active.is_queued = false;
            active.is_overdue = false;
            if active.interval > SKIP_COSTS_MAX {
                self.check_soon(checks, slot);
            } else {
                self.totals.skipped += 1;
            }
        }
    }

    /// Queues the checks that previous owners have missed, the oldest first.
    fn queue_missed_checks(&mut self, checks: &mut ActiveChecks) {
        let mut missed = std::mem::take(&mut self.missed);
        missed.sort_unstable();
        for (_due, slot) in missed {
            self.catch_up(checks, slot);
        }
    }

    /// Applies the removals and additions of the current input, and queues the first checks of new targets.
    fn update_schedule(&mut self, now: NodeTime, checks: &mut ActiveChecks) {
        let mut removals = std::mem::take(&mut self.removals);
        let mut additions = std::mem::take(&mut self.additions);

        // Cancel additions that a later removal in the same input has undone. The removals are sorted by
        // timing and then by sequence number, so such a removal is the first that sorts after the addition.
        removals.sort_unstable();
        additions.retain(|addition| {
            let (added, _) = addition;
            let next = removals.partition_point(|removal| removal <= addition);
            removals
                .get(next)
                .is_none_or(|(removed, _)| removed != added)
        });

        for &((slot, interval, _phase), _) in &additions {
            let active = &mut checks[slot.index()];
            if interval > FIRST_CHECK_AFTER && !active.was_checked && !active.is_queued {
                active.is_queued = true;
                self.pace.queue_early(slot);
            }
        }

        self.schedule
            .remove(now, removals.iter().map(|(timing, _)| *timing));
        self.schedule
            .add(now, additions.iter().map(|(timing, _)| *timing));
    }

    /// Starts a check that is due, or else a queued one, if the limits allow. Call it until `None`.
    pub(crate) fn next_check(
        &mut self,
        now: Time,
        clock: &NodeClock,
        checks: &mut ActiveChecks,
        verdicts: &Verdicts,
    ) -> Option<Start> {
        if self.is_stopping {
            return None;
        }

        while self.is_group_due
            && let Some(next) = self.schedule.next(clock.node(now), self.pace.grouping())
        {
            match next {
                Next::Due(slot, due) => {
                    let active = &mut checks[slot.index()];
                    let due = clock.time(due);
                    if self.admit(now, active, slot, due) {
                        return Some(self.start(now, active, verdicts, slot, due));
                    }
                }
                Next::Missed(count) => self.totals.skipped += count,
            }
        }

        while let Some((slot, due)) = self.pace.release(now) {
            let active = &mut checks[slot.index()];
            let was_waiting = std::mem::take(&mut active.is_queued);
            if due.is_some() {
                active.is_overdue = false;
            }

            // Drop the queued check if its target has been deleted, moved or paused in the meantime.
            let is_checked = active.is_live && active.role != Role::None;
            let is_wanted = is_checked && active.counters.state != State::Paused;
            if was_waiting && is_wanted && !active.in_flight {
                return Some(self.start(now, active, verdicts, slot, due.unwrap_or(now)));
            }
            // Limit the number of dropped entries, so that a long queue of them does not delay the turn.
            if !self.drop_budget.take() {
                break;
            }
        }
        None
    }

    /// Whether a check that is due may start now. If not, it is queued or skipped.
    fn admit(&mut self, now: Time, active: &mut ActiveCheck, slot: Slot, due: Time) -> bool {
        if active.role == Role::None {
            // Drop the check, because the target is being removed from the schedule.
            return false;
        }

        if active.in_flight {
            // Checks of a target never overlap. `owed_check` may start the due check once the probe ends.
            active.is_check_owed = true;
            self.totals.skipped += 1;
            if active.was_late {
                self.overload.skipped();
            }
            return false;
        }

        if active.was_checked && is_just_checked(now, active, self.clock_jumped_at) {
            // The target's last check is very recent, so skip the due check. This happens when the last check
            // started late or early, or when the clock has jumped.
            if active.was_late {
                self.totals.skipped += 1;
                self.overload.skipped();
            }
            return false;
        }

        if self
            .dependencies
            .replaces_scheduled_check(now, slot, active)
        {
            // The target is being checked at the pace of a failing dependent.
            return false;
        }

        if !self.pace.has_capacity(now.since(due)) {
            self.queue_due_check(active, slot, due);
            return false;
        }

        // If the target is also queued for its first check, this check replaces that queue entry.
        active.is_queued = false;
        true
    }

    /// Queues a due check that the limits hold back. Skips it if the target's previous one is still queued.
    fn queue_due_check(&mut self, active: &mut ActiveCheck, slot: Slot, due: Time) {
        active.is_queued = true;
        if active.is_overdue {
            self.totals.skipped += 1;
            self.overload.skipped();
            return;
        }

        // Queue the due check even if the target's first check is already queued. First checks have the
        // lowest priority, and may wait indefinitely.
        active.is_overdue = true;
        let needed = active.last_start + active.interval;
        self.pace.queue_due(slot, due, needed);
    }

    /// Starts a check regardless of the limits.
    pub(crate) fn start(
        &mut self,
        now: Time,
        active: &mut ActiveCheck,
        verdicts: &Verdicts,
        slot: Slot,
        due: Time,
    ) -> Start {
        if verdicts.overalls().contains(slot) {
            return Start::Overall(slot);
        }

        renew_ticket(active);
        active.in_flight = true;
        active.is_check_owed = false;
        active.was_checked = true;
        active.confirms_status = active.has_recent_result(now);
        active.last_start = now;
        active.was_late = now.since(due) > TOO_LATE + self.pace.grouping();

        self.pace.started(now);
        self.totals.started += 1;
        let ticket = active.ticket;
        Start::Probe(Check { slot, ticket, due })
    }

    /// Records the end of a check or of a probe for a peer's vote request, which frees capacity.
    pub(crate) fn probe_ended(&mut self) {
        self.pace.ended();
    }

    /// Returns whether a probe result is still valid: its target was not removed or redefined meanwhile.
    pub(crate) fn accept_result(&mut self, checks: &mut ActiveChecks, probed: &Probed) -> bool {
        let active = &mut checks[probed.slot.index()];
        let is_current = active.is_live && active.ticket == probed.ticket && active.in_flight;
        if is_current {
            active.in_flight = false;
        } else {
            self.totals.dropped += 1;
        }
        is_current
    }

    /// Starts or queues the check that became due while the target's previous check was running. Without this
    /// step, an unresponsive target would miss the scheduled check that follows an early check. If the
    /// target's timeout equals its interval, the target would miss every second check.
    pub(crate) fn owed_check(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<Start> {
        let now = cx.now;
        let active = &mut cx.active[slot.index()];
        let was_owed = std::mem::take(&mut active.is_check_owed);
        if !was_owed || active.in_flight || self.is_stopping {
            return None;
        }

        let row = cx.targets.rows().get(slot)?;
        let interval = active.interval;
        let phase = phase(row.name(), row.probe_tag(), interval);
        let next = next_due(cx.clock.node(now), interval, phase);
        let due = cx.clock.time(next) - interval;

        if now.since(due) > TOO_LATE + self.pace.grouping() {
            // The owed check is too late to start now, so queue it. Drop it instead if the previous check was
            // recent, or started late: the node is then overloaded, and an extra check would add load.
            if !active.was_late && due.since(active.last_start) >= RECHECK {
                self.totals.skipped -= 1;
                self.check_soon(cx.active, slot);
            }
            return None;
        }

        // `admit` counted the owed check as skipped while the previous check was running. Undo that count.
        self.totals.skipped -= 1;
        let is_admitted = self.admit(now, active, slot, due);
        is_admitted.then(|| self.start(now, active, verdicts, slot, due))
    }

    /// Checks a target ahead of its schedule, as soon as the rate limit allows.
    pub(crate) fn check_soon(&mut self, checks: &mut ActiveChecks, slot: Slot) {
        let active = &mut checks[slot.index()];
        if active.role != Role::None && !active.is_queued {
            active.is_queued = true;
            self.pace.queue_early(slot);
        }
    }

    /// Like [`Self::check_soon`], but ahead of the first checks of new targets and at a higher rate.
    pub(crate) fn catch_up(&mut self, checks: &mut ActiveChecks, slot: Slot) {
        let active = &mut checks[slot.index()];
        if active.role != Role::None && !active.is_queued {
            active.is_queued = true;
            self.pace.catch_up(slot);
        }
    }

    /// The scheduled checks per second, and how many probes for peers' vote requests may start now.
    pub(crate) const fn capacity(&self) -> (u64, u32) {
        (self.pace.per_second(), self.pace.spare())
    }

    pub(crate) const fn confirmation_started(&mut self) {
        self.pace.started_for_peer();
        self.totals.confirmation_probes += 1;
    }

    pub(crate) const fn confirmation_delayed(&mut self) {
        self.overload.skipped();
    }

    /// Reports whether the node is overloaded; see [`Overload::review`](super::Overload::review). Call it
    /// once a second.
    pub(crate) fn review_overload(&mut self, now: Time) -> Option<Option<String>> {
        let limit = self.pace.limit_reached();
        self.overload.review(now, self.totals.started, limit)
    }
}

#[cfg(test)]
mod tests {
    use base::Duration;

    use super::*;
    use crate::targets::testing::definition;

    /// One packet can both assign a target to this node and take it away. The target must end up unscheduled.
    #[test]
    fn scheduling_and_unscheduling_within_one_input_keeps_only_the_last_change() {
        let target = definition("a");
        let other = definition("gone");
        let prepare = |it: &mut Scheduler| {
            it.prepare(Time(1), &NodeClock::default(), &mut ActiveChecks::default());
        };
        for changes in ["+-", "-+", "+-+", "-+-"] {
            for others in [0, 100] {
                let scheduler = &mut Scheduler::new(1, 1);
                if changes.starts_with('-') {
                    scheduler.schedule(Slot(0), &target);
                }
                (1..=others).for_each(|slot| scheduler.schedule(Slot(slot), &other));
                prepare(scheduler);
                (1..=others).for_each(|slot| scheduler.unschedule(Slot(slot), &other));
                for change in changes.chars() {
                    match change {
                        '+' => scheduler.schedule(Slot(0), &target),
                        _ => scheduler.unschedule(Slot(0), &target),
                    }
                }
                prepare(scheduler);
                let is_scheduled = scheduler.schedule.deadline().is_some();
                assert_eq!(is_scheduled, changes.ends_with('+'), "{changes}, {others}");
            }
        }
    }

    /// When a node starts with many targets, most targets get a scheduled check before their queued first
    /// check starts. The queue entries of those first checks become obsolete.
    #[test]
    fn one_turn_drops_a_limited_number_of_obsolete_queue_entries() {
        let mut scheduler = Scheduler::new(1, 1);
        let checks = &mut ActiveChecks::default();
        (0..1_000).for_each(|slot| scheduler.pace.queue_early(Slot(slot)));
        let now = Time::ZERO + Duration::from_secs(1);
        let clock = &NodeClock::default();
        let next = scheduler.next_check(now, clock, checks, &Verdicts::default());
        assert!(next.is_none() && scheduler.totals().waiting > 950);
        assert_eq!(scheduler.deadline(now, clock), Some(now));
    }

    #[test]
    fn a_due_check_is_skipped_as_too_soon_only_if_the_target_was_checked_before() {
        let mut active = ActiveCheck {
            interval: Duration::from_secs(10),
            ..ActiveCheck::default()
        };
        let now = Time::ZERO + Duration::from_secs(3);
        assert!(!is_just_checked(now, &active, Time::ZERO));
        active.last_start = Time::ZERO + Duration::from_secs(1);
        assert!(is_just_checked(now, &active, Time::ZERO));
    }
}
