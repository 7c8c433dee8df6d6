//! Finds the events that put a target's alert on hold: its [`HoldTrigger`]s.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::between;

use super::release::Hold;
use super::suppressions::{EndTime, HoldTrigger};
use super::{Candidate, Holds, Recovery, Sources, pairs_with};
use crate::alerts::{Kind, Subject, after};
use crate::context::Context;
use crate::targets::{OpenRow, Row};
use crate::timing::BOOT_WAIT;

impl Candidate {
    /// The first call fixes the deadline, so that a change of the wall clock cannot postpone it.
    fn fix_recheck_deadline(&mut self, cx: &Context<'_>, scheduled_at: Wall) -> Time {
        // No recheck is scheduled more than `BOOT_WAIT` ahead, unless a clock is wrong.
        let wait = between(cx.wall(), scheduled_at).min(BOOT_WAIT);
        *self.recheck_deadline.get_or_insert(cx.now + wait)
    }
}

impl Holds {
    /// Records that a target has recovered at `time`, if it had an outage or a gap `before`.
    pub(super) fn record_recovery(&mut self, name: &str, before: &Candidate, time: EndTime) {
        if let Some(from) = before.incident_began() {
            let recovery = Recovery {
                end: HoldTrigger::of_recovery(from, time),
                is_from_gap: before.outage_began.is_none(),
            };
            self.pass_on_recovery(name.into(), recovery);
        }
    }

    /// Queues the dependents of `name`. Each that still fails passes the recovery on to its own.
    fn pass_on_recovery(&mut self, name: Arc<str>, mut recovery: Recovery) {
        // Skipping a known recovery also stops it from circling in a dependency cycle.
        let latest = self.recoveries.get(&name);
        let is_already_known = latest.is_some_and(|latest| latest.end.at >= recovery.end.at);
        if is_already_known {
            return;
        }

        let dependents = self
            .dependents
            .range(pairs_with(&name))
            .map(|(_, slot)| *slot);
        self.queue.extend(dependents);

        // The next number marks the recovery as new to the dependents.
        recovery.end.number = self.suppressions.next_number();
        self.recoveries.insert(name, recovery);
    }

    pub(super) fn tell_dependents_if_recovered(
        &mut self,
        row: &OpenRow,
        previous: &Candidate,
        wall: Wall,
    ) {
        // All nodes agree on when an outage ended, because that is in the replicated status. The
        // end of a gap is only known locally.
        let time = if previous.outage_began.is_some() {
            EndTime::Agreed(row.status.since)
        } else {
            EndTime::Local(wall)
        };
        self.record_recovery(row.name(), previous, time);
    }

    /// Puts a target on hold if a trigger affects it. A job waits for its next run, unless its only
    /// incident is a gap.
    pub(super) fn hold_if_affected(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        subject: &Subject,
        candidate: &mut Candidate,
    ) {
        let has_only_gap = candidate.gap_began.is_some() && candidate.outage_began.is_none();
        match sources.jobs.runs(cx, row.slot) {
            Some(job_runs) if !has_only_gap => {
                self.hold_job_if_run_is_explained(cx, sources, row, subject, candidate, job_runs);
            }
            _ => self.hold_for_check_if_affected(cx, sources, row, subject, candidate),
        }
    }

    fn hold_for_check_if_affected(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        subject: &Subject,
        candidate: &mut Candidate,
    ) {
        let Some(incident_began) = candidate.incident_began() else {
            return;
        };

        let mut ends =
            self.collect_ends_and_pass_on_recoveries(row, subject, candidate, incident_began);
        self.add_due_rechecks(cx, sources, row.slot, subject, candidate, &mut ends);
        let Some(latest) = ends.iter().max_by_key(|end| end.at) else {
            return;
        };

        // The wait after a maintenance window is excluded from downtime. A new hold inherits that
        // from the hold that it replaces.
        let has_window_ended = ends.iter().any(|end| end.is_window);
        let is_excluded_from_downtime =
            has_window_ended || self.is_excluded_from_downtime(row.slot);

        // Nodes may date the same end differently, so accept a report with an earlier date too.
        let earliest_accepted = self.earliest_time_of_end(latest, incident_began);
        let hold = Hold::for_check(
            cx,
            row,
            latest,
            earliest_accepted,
            is_excluded_from_downtime,
        );
        self.begin_hold(row.slot, hold);
    }

    fn add_due_rechecks(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        slot: Slot,
        subject: &Subject,
        candidate: &mut Candidate,
        ends: &mut Vec<HoldTrigger>,
    ) {
        while let Some(recheck_at) = self.take_due_recheck(cx, sources, slot, subject, candidate) {
            if candidate
                .incident_began()
                .is_some_and(|began| recheck_at > began)
            {
                ends.push(HoldTrigger::of_recheck(recheck_at));
            }
        }
    }

    /// Returns the time of the target's next recheck if it is due, and marks it as applied. If it
    /// is not due yet, schedules another examination of the target and returns `None`.
    fn take_due_recheck(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        slot: Slot,
        subject: &Subject,
        candidate: &mut Candidate,
    ) -> Option<Wall> {
        let scheduled_at = sources
            .alerts
            .next_recheck(&subject.name, candidate.rechecked_at)?;

        let deadline = candidate.fix_recheck_deadline(cx, scheduled_at);
        if cx.now < deadline {
            self.rechecks.insert((deadline, slot));
            return None;
        }

        candidate.recheck_deadline = None;
        candidate.rechecked_at = Some(scheduled_at);
        Some(scheduled_at)
    }

    /// The earliest time that another node may have given to `end`: when its cause began, but no
    /// earlier than just after the previous suppression that ended during the incident.
    fn earliest_time_of_end(&self, end: &HoldTrigger, incident_began: Wall) -> Wall {
        let previous = self
            .suppressions
            .ended_after(incident_began)
            .iter()
            .map(|(other, _)| other.at)
            .take_while(|at| *at < end.at)
            .last();
        let Some(previous) = previous else {
            return end.cause_began;
        };
        let just_after_previous = after(previous, Duration::from_secs(1)).min(end.at);
        end.cause_began.max(just_after_previous)
    }

    /// Returns the recoveries and the ends of suppressions after `since` that are new to the
    /// target.
    ///
    /// A target with an incident also passes each recovery on, because the recovery of a database
    /// may bring back both the API on it and the shop on that.
    pub(super) fn collect_ends_and_pass_on_recoveries(
        &mut self,
        row: &Row,
        subject: &Subject,
        candidate: &Candidate,
        since: Wall,
    ) -> Vec<HoldTrigger> {
        let has_outage_or_gap = candidate.incident_began().is_some();
        let mut ends = Vec::new();
        for dependency in &candidate.dependencies {
            if let Some(recovery) = self.new_recovery(dependency, candidate, since) {
                ends.push(recovery.end);
                if has_outage_or_gap {
                    self.pass_on_recovery(row.shared_name(), recovery);
                }
            }
        }

        ends.extend(self.new_suppression_ends(subject, candidate, since));
        ends
    }

    /// `None` unless the recovery is new, later than `since`, and ends a suppression of
    /// `candidate`.
    fn new_recovery(
        &self,
        dependency: &str,
        candidate: &Candidate,
        since: Wall,
    ) -> Option<Recovery> {
        let recovery = *self.recoveries.get(dependency)?;
        let applies =
            candidate.is_new_end(&recovery.end, since) && recovery.was_suppressing(candidate);
        applies.then_some(recovery)
    }

    /// The ends after `since` of the suppressions that covered the target, unless already applied.
    fn new_suppression_ends(
        &mut self,
        subject: &Subject,
        candidate: &Candidate,
        since: Wall,
    ) -> Vec<HoldTrigger> {
        let ended = self.suppressions.ended_after(since);
        let patterns = self.suppressions.quiet().patterns;

        self.work_done += ended.len();

        let mut ends = Vec::new();
        for (end, suppression) in ended {
            // The suppression is over, so ask whether it covered the target when it began.
            let covered_target =
                || suppression.suppresses(subject, Kind::Outage, suppression.from, patterns);
            if candidate.is_new_end(end, since) && covered_target() {
                ends.push(*end);
            }
        }
        ends
    }
}
