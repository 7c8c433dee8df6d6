//! Starts checks and matches their results.
//!
//! Each target must be checked once per interval, but never by two probes at once, and a stall of
//! this process must not end in a burst of checks. A check therefore starts at its due time, waits
//! in a queue, or is skipped. This code runs for every check, so it takes single fields instead of
//! a [`Context`].

use base::{Slot, Time};
use model::outcome::Probed;
use model::{Check, Definition, State};

use super::due_times::{Next, next_due, phase};
use super::pace::Released;
use super::{Load, ScheduleChange, Scheduler};
use crate::context::Context;
use crate::targets::{ActiveCheck, ActiveChecks, Role};
use crate::timing::{FIRST_CHECK_AFTER, NodeClock, NodeTime, RECHECK, SKIP_COSTS_MAX, TOO_LATE};
use crate::verdicts::Verdicts;

/// A check that the node must make now.
#[derive(Debug)]
pub(crate) enum Start {
    /// Run the target's probe.
    Probe(Check),
    /// Combine the results from the zones of a target with `each`, which has no probe of its own.
    Overall(Slot),
}

/// Whether a target's last check is so recent that the check that is due now can be skipped. `jumped_at` is
/// the time of the last clock jump, which can make the same due time occur twice.
fn is_just_checked(now: Time, active: &ActiveCheck, jumped_at: Time) -> bool {
    let Some(last_start) = active.last_started() else {
        return false;
    };
    let age = now.since(last_start);
    let has_clock_jumped_since = last_start <= jumped_at;
    age < active.interval / 2 && (age < RECHECK || has_clock_jumped_since)
}

/// Whether one of the sorted `removals` undoes an addition to the schedule, which means that it has the same
/// timing and a higher sequence number.
fn is_undone(addition: &ScheduleChange, removals: &[ScheduleChange]) -> bool {
    // Such a removal is the first that sorts after the addition.
    let next = removals.partition_point(|removal| removal <= addition);
    removals
        .get(next)
        .is_some_and(|removal| removal.timing == addition.timing)
}

/// Changes a target's ticket (check ID), so that the result of any earlier probe is dropped.
pub(super) const fn renew_ticket(active: &mut ActiveCheck) {
    active.ticket.0 = active.ticket.0.wrapping_add(1);
}

/// Notes that an entry of a target has left a queue. Returns whether its check is still wanted: it
/// was not cancelled, and the target was not deleted, moved or paused in the meantime.
fn dequeue(active: &mut ActiveCheck, is_from_due_queue: bool) -> bool {
    // Cancelling a check clears `is_queued`, but leaves the entry in its queue.
    let was_cancelled = !active.is_queued;
    active.is_queued = false;
    if is_from_due_queue {
        active.is_in_due_queue = false;
    }

    let is_checked_here = active.is_live && active.role != Role::None;
    let is_paused = active.counters.state == State::Paused;
    is_checked_here && !was_cancelled && !is_paused
}

impl Scheduler {
    pub(crate) fn clock_jumped(&mut self, now: Time, clock: &NodeClock) {
        self.clock_jumped_at = now;
        self.due_times.follow_clock_jump(clock.node(now));
    }

    /// Adds a target to the schedule at the end of the current input, unless it is paused.
    pub(crate) fn schedule(&mut self, slot: Slot, definition: &Definition) {
        if !definition.paused {
            self.pace.add(definition.interval);
            self.pace.add_retries(definition);
            let change = self.next_change(slot, definition);
            self.additions.push(change);
        }
    }

    /// Removes a target from the schedule at the end of the current input.
    pub(crate) fn unschedule(&mut self, slot: Slot, definition: &Definition) {
        if !definition.paused {
            self.pace.remove(definition.interval);
            self.pace.remove_retries(definition);
            let change = self.next_change(slot, definition);
            self.removals.push(change);
        }
    }

    fn next_change(&self, slot: Slot, definition: &Definition) -> ScheduleChange {
        let interval = definition.interval;
        let phase = phase(&definition.name, definition.probe.tag(), interval);
        ScheduleChange {
            timing: (slot, interval, phase),
            sequence: self.removals.len() + self.additions.len(),
        }
    }

    /// Brings the schedule up to date. Call it once per input, before [`Self::next_check`].
    pub(crate) fn prepare(&mut self, now: Time, clock: &NodeClock, checks: &mut ActiveChecks) {
        if !self.removals.is_empty() || !self.additions.is_empty() {
            self.update_schedule(clock.node(now), checks);

            let mut missed = std::mem::take(&mut self.missed_due_times);
            missed.sort_unstable();
            for (_due, slot) in missed {
                self.catch_up(checks, slot);
            }
        }
        if self.is_stopping {
            return;
        }

        self.is_group_due = self.next_group(clock).is_some_and(|at| at <= now);
        self.skip_backlog_if_stalled(now, checks);
    }

    /// If this process has stalled, drops the queued checks, which would delay those due now. A
    /// target with a long interval gets an early check instead.
    fn skip_backlog_if_stalled(&mut self, now: Time, checks: &mut ActiveChecks) {
        for slot in self.pace.drain_after_stall(now) {
            let active = &mut checks[slot.index()];
            active.is_queued = false;
            active.is_in_due_queue = false;

            if active.interval > SKIP_COSTS_MAX {
                self.check_soon(checks, slot);
            } else {
                self.totals.skipped += 1;
            }
        }
    }

    /// Applies the removals and additions that the current input has collected, and queues an early
    /// first check of each new target.
    fn update_schedule(&mut self, now: NodeTime, checks: &mut ActiveChecks) {
        let mut removals = std::mem::take(&mut self.removals);
        let mut additions = std::mem::take(&mut self.additions);

        // Removals are applied first, so a target that was added and then removed would stay scheduled.
        removals.sort_unstable();
        additions.retain(|addition| !is_undone(addition, &removals));

        for addition in &additions {
            let (slot, interval, _phase) = addition.timing;
            let active = &mut checks[slot.index()];
            let is_due_soon = interval <= FIRST_CHECK_AFTER;
            let needs_early_check = !active.was_checked && !is_due_soon;
            if needs_early_check && !active.is_queued {
                active.is_queued = true;
                self.pace.queue_early(slot);
            }
        }

        self.due_times
            .remove(now, removals.iter().map(|change| change.timing));
        self.due_times
            .add(now, additions.iter().map(|change| change.timing));
    }

    /// Starts a check that is due, or else a queued one, if the limits allow. Call it until it returns
    /// `None`.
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

        if self.is_group_due
            && let Some(start) = self.next_scheduled_check(now, clock, checks, verdicts)
        {
            return Some(start);
        }
        self.next_queued_check(now, checks, verdicts)
    }

    /// Starts the first due check that may start now. Due checks that may not are postponed or
    /// skipped.
    fn next_scheduled_check(
        &mut self,
        now: Time,
        clock: &NodeClock,
        checks: &mut ActiveChecks,
        verdicts: &Verdicts,
    ) -> Option<Start> {
        let now_on_node_clock = clock.node(now);
        while let Some(next) = self.due_times.next(now_on_node_clock, self.pace.grouping()) {
            match next {
                Next::Due(slot, due_on_node_clock) => {
                    let active = &mut checks[slot.index()];
                    let due = clock.time(due_on_node_clock);
                    if self.admit(now, active, slot, due) {
                        return Some(self.start(now, active, verdicts, slot, due));
                    }
                }
                Next::Missed(count) => self.totals.skipped += count,
            }
        }
        None
    }

    fn next_queued_check(
        &mut self,
        now: Time,
        checks: &mut ActiveChecks,
        verdicts: &Verdicts,
    ) -> Option<Start> {
        while let Some(Released { slot, due }) = self.pace.release(now) {
            let active = &mut checks[slot.index()];
            let is_wanted = dequeue(active, due.is_some());
            let is_replaced = self.extra_checks.replaces_queued_check(now, slot, active);
            if is_wanted && !active.in_flight && !is_replaced {
                // A check outside the schedule has no due time, and so is never late.
                return Some(self.start(now, active, verdicts, slot, due.unwrap_or(now)));
            }

            // Drop the obsolete entry. Limit the drops per turn, so that other work is not delayed.
            if !self.drop_budget.take() {
                break;
            }
        }
        None
    }

    /// Returns whether a check that was `due` on the schedule may start now. Otherwise the check is
    /// postponed or skipped.
    fn admit(&mut self, now: Time, active: &mut ActiveCheck, slot: Slot, due: Time) -> bool {
        if active.role == Role::None {
            // Drop the check, because the target is being removed from the schedule.
            return false;
        }

        if active.in_flight {
            // Checks must not overlap. This one counts as skipped unless `start_owed_check` makes it up.
            active.is_check_owed = true;
            self.totals.skipped += 1;
            // The target may just be slow. Suspect overload only if the running probe started late.
            if active.was_late {
                self.overload.count_skipped();
            }
            return false;
        }

        if active.was_checked && is_just_checked(now, active, self.clock_jumped_at) {
            // A second check so soon would show nothing new. The target loses a check by this only
            // if the last one started late.
            if active.was_late {
                self.totals.skipped += 1;
                self.overload.count_skipped();
            }
            return false;
        }

        if self
            .extra_checks
            .replaces_scheduled_check(now, slot, active)
        {
            return false;
        }

        let delay = now.since(due);
        if !self.pace.may_start_at_once(delay) {
            self.queue_due_check(active, slot, due);
            return false;
        }

        // If the target is also queued for its first check, this check replaces that queue entry.
        active.is_queued = false;
        true
    }

    /// Queues a due check that cannot start yet. A target has at most one entry in the due queue.
    fn queue_due_check(&mut self, active: &mut ActiveCheck, slot: Slot, due: Time) {
        // Mark the check as wanted, even if it was cancelled earlier.
        active.is_queued = true;

        // An entry in the queue of early checks does not count here, because it may wait for long.
        if active.is_in_due_queue {
            // The existing entry now stands for two due times, so one of them counts as skipped.
            self.totals.skipped += 1;
            self.overload.count_skipped();
            return;
        }
        active.is_in_due_queue = true;

        // The target that has needed a check for longest leaves the queue first.
        let needed_since = active.last_start + active.interval;
        self.pace.queue_due(slot, due, needed_since);
    }

    /// Starts a check that was `due`, regardless of the limits, and returns what the node must run.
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
        active.was_conclusive = false;
        // A confirmation's age is measured from `last_start`, so an expired one would look recent again.
        active.confirms_status = active.has_recent_result(now);
        active.last_start = now;
        active.was_late = self.is_too_late(now, due);

        self.extra_checks.check_started(slot);
        self.pace.started(now);
        self.totals.started += 1;
        let ticket = active.ticket;
        Start::Probe(Check { slot, ticket, due })
    }

    /// Whether a check that was `due` is later than the grouping of checks explains.
    fn is_too_late(&self, now: Time, due: Time) -> bool {
        now.since(due) > TOO_LATE + self.pace.grouping()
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

    /// Makes up for a check that was counted as skipped because the previous one was still running.
    /// Call it when that one has ended. Returns the check if it can start now.
    ///
    /// Without this, an unresponsive target with an interval and a timeout of 10 seconds would be
    /// checked only every 20 seconds.
    pub(crate) fn start_owed_check(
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

        if self
            .extra_checks
            .replaces_scheduled_check(now, slot, active)
        {
            self.totals.skipped -= 1;
            return None;
        }

        let row = cx.targets.rows().get(slot)?;
        let phase = phase(row.name(), row.probe_tag(), active.interval);
        let next = next_due(cx.clock.node(now), active.interval, phase);
        let due = cx.clock.time(next) - active.interval;
        if self.is_too_late(now, due) {
            // Check early instead, unless the previous check began late, which is a sign of overload.
            let can_previous_stand_in = due.since(active.last_start) < RECHECK;
            if !can_previous_stand_in && !active.was_late {
                self.totals.skipped -= 1;
                self.check_soon(cx.active, slot);
            }
            return None;
        }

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

    /// Like [`Self::check_soon`], but in the queue of missed checks, which is served sooner and
    /// faster.
    pub(crate) fn catch_up(&mut self, checks: &mut ActiveChecks, slot: Slot) {
        let active = &mut checks[slot.index()];
        if active.role != Role::None && !active.is_queued {
            active.is_queued = true;
            self.pace.queue_missed(slot);
        }
    }

    /// The scheduled checks per second, and how many probes for peers' vote requests may start now.
    pub(crate) const fn capacity(&self) -> (u64, u32) {
        (self.pace.per_second(), self.pace.spare_for_peers())
    }

    pub(crate) const fn confirmation_started(&mut self) {
        self.pace.started_for_peer();
        self.totals.confirmation_probes += 1;
    }

    pub(crate) const fn confirmation_delayed(&mut self) {
        self.overload.count_skipped();
    }

    /// Reports whether the node is overloaded; see [`Overload::review`](super::Overload::review). Call it
    /// once a second.
    pub(crate) fn review_overload(&mut self, now: Time) -> Load {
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
                let is_scheduled = scheduler.due_times.deadline().is_some();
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
