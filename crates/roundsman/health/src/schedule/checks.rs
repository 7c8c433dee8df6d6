//! Starts checks and matches their results.
//!
//! Each target must be checked once per interval, but never by two probes at once, and a stall of
//! this process must not end in a burst of checks. A check therefore starts at its due time, waits
//! in a queue, or is skipped. This code runs for every check, so it takes single fields instead of
//! a [`Context`].
//!
//! - A *slot* is a target's index on this node, and its [`ActiveCheck`] is the state of its checks.
//!   Its `role` says why this node checks it, and is `Role::None` if it does not.
//! - A target's *due times* are one interval apart. Its *phase* is their offset within the
//!   interval.
//! - A busy node lets due checks wait for a few milliseconds, and starts them as a *group*.
//! - `self.pace` applies the rate and concurrency limits. It has three queues, in order of
//!   priority: *due* checks that the limits have held back, checks to *catch up* on, such as those
//!   that a previous owner missed, and *early* checks, such as a new target's first one. Checks
//!   from the last two are outside the schedule.
//! - A check is *owed* if it became due while the target's previous check was running.
//! - A *ticket* numbers a target's checks. A result counts only if it has the current ticket.
//! - A skipped check is counted in `self.totals` for the metrics. If it suggests that the node
//!   lacks capacity, it is also counted in `self.overload`, which raises a warning.

use base::{Duration, Slot, Time};
use model::outcome::Probed;
use model::{Check, Definition, State};

use super::due_times::{Next, next_due, phase};
use super::pace::Released;
use super::{Load, ScheduleChange, Scheduler, Timing};
use crate::context::Context;
use crate::targets::{ActiveCheck, ActiveChecks, Role, Row};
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

/// Drops each addition to the schedule that a later removal undoes, and sorts `removals`.
///
/// Removals are applied before additions, so a target that was added and then removed would
/// otherwise stay scheduled.
fn drop_undone_additions(additions: &mut Vec<ScheduleChange>, removals: &mut [ScheduleChange]) {
    removals.sort_unstable();
    additions.retain(|addition| !is_undone(addition, removals));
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

/// Records the start of a check. If the previous check has confirmed the status, the age of that
/// confirmation is measured from `last_start`. An expired one is therefore dropped first, or it
/// would look recent again.
fn set_last_start(active: &mut ActiveCheck, now: Time) {
    let has_recent_confirmation = active.has_recent_result(now);
    active.confirms_status = has_recent_confirmation;
    active.last_start = now;
}

/// A target's most recent due time, which is one interval before its next.
fn last_due_time(now: Time, clock: &NodeClock, row: &Row, interval: Duration) -> Time {
    let phase = phase(row.name(), row.probe_tag(), interval);
    let next = next_due(clock.node(now), interval, phase);
    clock.time(next) - interval
}

fn timing(slot: Slot, definition: &Definition) -> Timing {
    let interval = definition.interval;
    let phase = phase(&definition.name, definition.probe.tag(), interval);
    (slot, interval, phase)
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
        ScheduleChange {
            timing: timing(slot, definition),
            sequence: self.removals.len() + self.additions.len(),
        }
    }

    /// Brings the schedule up to date. Call it once per input, before [`Self::next_check`].
    pub(crate) fn prepare(&mut self, now: Time, clock: &NodeClock, checks: &mut ActiveChecks) {
        if !self.removals.is_empty() || !self.additions.is_empty() {
            self.update_schedule(clock.node(now), checks);
            self.queue_missed_checks(checks);
        }
        if self.is_stopping {
            return;
        }

        // Due checks start in groups, which costs less CPU time than starting each on its own.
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

            let is_interval_long = active.interval > SKIP_COSTS_MAX;
            if is_interval_long {
                self.check_soon(checks, slot);
            } else {
                self.totals.skipped += 1;
            }
        }
    }

    /// Queues the checks that previous owners have missed, the oldest first.
    fn queue_missed_checks(&mut self, checks: &mut ActiveChecks) {
        let mut missed = std::mem::take(&mut self.missed_due_times);
        missed.sort_unstable();
        for (_due, slot) in missed {
            self.catch_up(checks, slot);
        }
    }

    /// Applies the removals and additions that the current input has collected. Queues an early
    /// first check for each added target that has never been checked, unless its interval is so
    /// short that the scheduled check comes soon anyway.
    fn update_schedule(&mut self, now: NodeTime, checks: &mut ActiveChecks) {
        let mut removals = std::mem::take(&mut self.removals);
        let mut additions = std::mem::take(&mut self.additions);
        drop_undone_additions(&mut additions, &mut removals);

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

        // Scheduled checks start in groups to save CPU time, so they wait until their group is due.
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

    /// Starts the next check from the queues that is still wanted, if the limits allow.
    fn next_queued_check(
        &mut self,
        now: Time,
        checks: &mut ActiveChecks,
        verdicts: &Verdicts,
    ) -> Option<Start> {
        while let Some(Released { slot, due }) = self.pace.release(now) {
            let active = &mut checks[slot.index()];
            let is_from_due_queue = due.is_some();
            let is_wanted = dequeue(active, is_from_due_queue);
            let is_replaced = self.extra_checks.replaces_queued_check(now, slot, active);
            if is_wanted && !active.in_flight && !is_replaced {
                // A check outside the schedule has no due time, and so is never late.
                return Some(self.start(now, active, verdicts, slot, due.unwrap_or(now)));
            }

            // Drop the obsolete entry. Limit the drops per turn, so that other work is not delayed.
            let may_drop_more = self.drop_budget.take();
            if !may_drop_more {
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
            self.postpone_until_probe_ends(active);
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

    /// Marks a due check as owed, because the target's previous probe is still running and checks
    /// must not overlap. The check counts as skipped unless [`Self::start_owed_check`] makes it up.
    fn postpone_until_probe_ends(&mut self, active: &mut ActiveCheck) {
        active.is_check_owed = true;
        self.totals.skipped += 1;

        // The target may just be slow. Suspect overload only if the running probe started late.
        if active.was_late {
            self.overload.count_skipped();
        }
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
    /// For a probe, this issues a new ticket, marks the target as in flight, and counts the check
    /// against the limits.
    pub(crate) fn start(
        &mut self,
        now: Time,
        active: &mut ActiveCheck,
        verdicts: &Verdicts,
        slot: Slot,
        due: Time,
    ) -> Start {
        // A target that is checked from each zone has no probe of its own. Its check only combines
        // the zones' results into an overall state.
        if verdicts.overalls().contains(slot) {
            return Start::Overall(slot);
        }

        renew_ticket(active);
        active.in_flight = true;
        active.is_check_owed = false;
        active.was_checked = true;
        active.was_conclusive = false;
        set_last_start(active, now);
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
            self.undo_skip();
            return None;
        }

        let row = cx.targets.rows().get(slot)?;
        let due = last_due_time(now, cx.clock, row, active.interval);
        if self.is_too_late(now, due) {
            self.queue_late_check_if_useful(cx.active, slot, due);
            return None;
        }

        self.undo_skip();
        let is_admitted = self.admit(now, active, slot, due);
        is_admitted.then(|| self.start(now, active, verdicts, slot, due))
    }

    /// Queues an extra check in place of the one that was `due`. Does nothing if the previous
    /// check began just before that time, or if it began late, which is a sign of overload.
    fn queue_late_check_if_useful(&mut self, checks: &mut ActiveChecks, slot: Slot, due: Time) {
        let active = &checks[slot.index()];
        let can_previous_stand_in = due.since(active.last_start) < RECHECK;
        let is_overloaded = active.was_late;
        if can_previous_stand_in || is_overloaded {
            return;
        }

        self.undo_skip();
        self.check_soon(checks, slot);
    }

    /// Takes back the skip that [`Self::admit`] counted when a check became owed, because that
    /// check gets another chance.
    const fn undo_skip(&mut self) {
        self.totals.skipped -= 1;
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
