//! Holds a job's alert until its next run, if an end explains why it has missed or failed a run.

use base::Wall;

use super::release::Hold;
use super::suppressions::{HoldTrigger, is_window};
use super::{Candidate, Holds, Sources};
use crate::alerts::{Kind, Subject};
use crate::context::Context;
use crate::heartbeats::Runs;
use crate::targets::{OpenRow, Row};

impl Holds {
    /// For example, an hourly backup misses its 10:00 run during a maintenance window that ends at
    /// 10:30. The alert then waits until the first run after 10:30 is overdue. If no sink has been
    /// notified, the missed run is also excluded from downtime.
    pub(super) fn hold_job_if_run_is_explained(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        subject: &Subject,
        candidate: &mut Candidate,
        runs: Runs,
    ) {
        // When the job began to fail or, if it is healthy, when its next run is due.
        let fails_from = candidate.outage_began.unwrap_or(failed_or_due_at(&runs));

        // Once a job is on schedule again, the exclusion of its earlier run no longer applies.
        // Clear it first, because the steps below read it.
        let is_on_schedule = fails_from > cx.wall();
        if is_on_schedule {
            candidate.is_excluded_from_downtime = false;
        }

        let explanations = self.ends_explaining_run(row, subject, candidate, &runs);
        let Some(last_to_end) = explanations.iter().max_by_key(|end| end.at) else {
            return;
        };

        let failed_during_maintenance = explanations
            .iter()
            .any(|end| end.is_window && end.cause_began <= fails_from);
        let was_notified = || sources.alerts.notified_outage_start(row.name()).is_some();
        if failed_during_maintenance && !was_notified() {
            candidate.is_excluded_from_downtime = true;
        }

        // A job gets only one wait until it next succeeds, so begin the wait only after the last
        // suppression has ended.
        if !self.is_still_suppressed(subject, candidate) {
            self.hold_until_next_run(cx, sources, row, candidate, last_to_end, &runs);
        }
    }

    /// Returns the recoveries and ended suppressions that explain a job's missed or failed run. If
    /// the job has an incident, also passes the recoveries on to its dependents.
    fn ends_explaining_run(
        &mut self,
        row: &Row,
        subject: &Subject,
        candidate: &Candidate,
        runs: &Runs,
    ) -> Vec<HoldTrigger> {
        let run_at = failed_or_due_at(runs);

        // Search from the run or from the start of the outage, whichever is earlier. A job is
        // marked as down only some time after its run.
        let trouble_began = match candidate.outage_began {
            Some(outage_began) => outage_began.min(run_at),
            None => run_at,
        };

        let mut ends =
            self.collect_ends_and_pass_on_recoveries(row, subject, candidate, trouble_began);
        ends.retain(|end| explains_missed_run(end, run_at, runs, candidate));
        ends
    }

    /// Whether an active suppression selects a job. Once a window has excluded the job's run from
    /// downtime, only windows count.
    fn is_still_suppressed(&mut self, subject: &Subject, candidate: &Candidate) -> bool {
        let active = self.suppressions.active();
        let patterns = self.suppressions.quiet().patterns;
        self.work_done += active.len();
        active.iter().any(|suppression| {
            let counts = is_window(suppression) || !candidate.is_excluded_from_downtime;
            counts && suppression.suppresses(subject, Kind::Outage, suppression.from, patterns)
        })
    }

    /// Keeps a job's alert back until its first run after `end` is overdue.
    ///
    /// A job gets only one such chance until it succeeds, or a nightly maintenance window could
    /// hide a dead backup for ever. The job gets another chance if a dependency was down for the
    /// awaited run.
    ///
    /// A failure that the job has reported needs no confirmation, so after a suppression it waits only
    /// for a run that is due soon.
    fn hold_until_next_run(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        candidate: &mut Candidate,
        end: &HoldTrigger,
        runs: &Runs,
    ) {
        // A job's hold stays in `holds` until the job succeeds, even after its alert was released.
        let earlier_hold = self
            .holds
            .get(&row.slot)
            .filter(|hold| hold.waits_for_job_run());
        let is_renewal = match (earlier_hold, row.definition.probe.push()) {
            (None, _) => false,
            (Some(hold), Some(job)) if hold.awaited_run_during(end, job.grace) => true,
            // The job has had its chance.
            (Some(_), _) => return,
        };
        let waits =
            !runs.has_failed || end.is_recovery || sources.jobs.retries_soon(cx, row.slot, end.at);
        let Some(deadline) = sources.jobs.deadline_after(cx, row.slot, end.at) else {
            return;
        };
        let deadline = if waits { deadline } else { end.at };

        // The exclusion from downtime applies to this hold only.
        let is_excluded_from_downtime = std::mem::take(&mut candidate.is_excluded_from_downtime);
        let mut hold = Hold::for_run(cx, end.at, deadline, is_excluded_from_downtime);
        hold.is_renewal = is_renewal;
        self.begin_hold(row.slot, hold);
    }
}

/// The time of a job's failed run, or else of its next one, which may be overdue.
const fn failed_or_due_at(runs: &Runs) -> Wall {
    if runs.has_failed { runs.last } else { runs.due }
}

/// Whether what has ended explains why a job has missed or failed its run at `run_at`.
fn explains_missed_run(
    end: &HoldTrigger,
    run_at: Wall,
    runs: &Runs,
    candidate: &Candidate,
) -> bool {
    // A run that was due before a suppression, and whose grace ends after it, has not been missed
    // during it.
    let was_down_before_end = candidate.outage_began.is_some_and(|began| began < end.at);
    let was_affected =
        end.cause_began <= run_at || was_down_before_end || candidate.is_excluded_from_downtime;

    // A dependency does not explain a failure that the job reported before its outage.
    let failed_before_dependency =
        end.is_recovery && runs.has_failed && runs.last < end.cause_began;
    was_affected && !failed_before_dependency
}
