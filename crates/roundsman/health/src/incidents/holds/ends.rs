//! Finds the events that put a target's alert on hold.
//!
//! Each [`HoldTrigger`] is the end of something that kept the alert back:
//!
//! - A *suppression* has ended: a maintenance window, a silence or an acknowledgement.
//! - A dependency has recovered, whose outage had suppressed the target's alert.
//! - A *recheck* is due. The target's outage was only added to an earlier alert, so that a pager
//!   did not ring again (it *shared the ring*). Now it gets an alert of its own if it still fails.
//!
//! - A *candidate* is a target that a trigger can affect: a job, or a target with an outage or a
//!   gap.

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
    /// Returns when the recheck that is `scheduled_at` this time is due on the monotonic clock. The
    /// first call fixes the deadline, so that a change of the wall clock cannot postpone it.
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

    /// Tells the targets that depend on `name` of a recovery, and queues them for examination.
    ///
    /// Suppose that a shop depends on an API, which depends on a database. When the database
    /// recovers, this is called for the database, and then for the API if that still fails.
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

        // Give the recovery the next sequence number, which marks it as new to the dependents.
        recovery.end.number = self.suppressions.next_number();
        self.recoveries.insert(name, recovery);
    }

    /// Passes a target's recovery on to its dependents, if it had an outage or a gap at its
    /// `previous` examination.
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

    /// Holds back a target's alert if its suppression has just ended, a dependency has just
    /// recovered, or a recheck is due. The target must then fail again first.
    ///
    /// For example, if the gateway recovers at 10:00, the alert of the shop behind it waits for
    /// another check. A job waits for its next run instead, unless its only incident is a gap.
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

    /// Keeps a target's alert back until its next failed check, if a reason for keeping quiet has
    /// just ended or a recheck is due.
    ///
    /// For example, a shop is `down` when its maintenance window ends at 10:00. It may be back
    /// already, so the alert waits for a check that fails after 10:00.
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

    /// Marks a target's due rechecks as applied, and adds to `ends` each recheck that was scheduled
    /// for after the start of the target's incident.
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

    /// Returns what has stopped keeping a target's alert quiet: a dependency has recovered, or a
    /// window, silence or acknowledgement is over. Skips what happened up to `since`, or has been
    /// applied to the target already.
    ///
    /// A target with an outage or a gap also passes each recovery on to its own dependents. If
    /// shop depends on api, and api on db, the recovery of db may bring back both.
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

    /// The recovery of `dependency`, if it is later than `since` and new to `candidate`. `None` too
    /// if the dependency was not suppressing the candidate's alert, so there is nothing to hold.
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

    /// Finds the silences, maintenance windows and acknowledgements that have stopped covering a
    /// target after `since`, and returns their ends. Skips those already applied to the target.
    fn new_suppression_ends(
        &mut self,
        subject: &Subject,
        candidate: &Candidate,
        since: Wall,
    ) -> Vec<HoldTrigger> {
        let ended = self.suppressions.ended_after(since);
        let patterns = self.suppressions.quiet().patterns;

        // Count the matching below against the work limit of this turn.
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
