//! Holds a job's alert until its next run, if an end explains why it has missed or failed a run.
//!
//! - A *job* is a target that sends a heartbeat for each *run* instead of being probed. It cannot
//!   be checked early, so its hold waits for its next run.
//! - An *end* is the end of a *suppression* (a maintenance window, a silence or an acknowledgement)
//!   or of a dependency's outage.

use base::Wall;

use super::release::Hold;
use super::suppressions::{End, is_window};
use super::{Candidate, Holds, Sources};
use crate::alerts::{Kind, Subject};
use crate::context::Context;
use crate::heartbeats::Runs;
use crate::targets::{OpenRow, Row};

impl Holds {
    /// Holds a job's alert until its next run is overdue, if a suppression or a dependency's outage
    /// that has just ended explains its missed or failed run. Also updates `candidate.is_excused`.
    pub(super) fn hold_job_if_run_is_explained(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        subject: &Subject,
        candidate: &mut Candidate,
        runs: Runs,
    ) {
        let outage_or_run_at = candidate.outage_began.unwrap_or(failed_or_due_at(&runs));

        // If that time is still ahead, the job is on schedule, and an earlier excuse lapses. This
        // must come first, because `ends_explaining_run` reads `is_excused`.
        let is_on_schedule = outage_or_run_at > cx.wall();
        if is_on_schedule {
            candidate.is_excused = false;
        }

        let ends = self.ends_explaining_run(row, subject, candidate, &runs);
        let Some(latest) = ends.iter().max_by_key(|end| end.at) else {
            return;
        };

        // A run that was missed during a window is not downtime, unless a sink has been notified of
        // it.
        let began_in_window = ends
            .iter()
            .any(|end| end.is_window && end.cause_began <= outage_or_run_at);
        if began_in_window && sources.alerts.notified_outage_start(row.name()).is_none() {
            candidate.is_excused = true;
        }

        // `hold_until_next_run` grants only one wait until the job next succeeds. Do not use up
        // that wait while another suppression still covers the job.
        if !self.is_still_suppressed(subject, candidate) {
            self.hold_until_next_run(cx, sources, row, candidate, latest);
        }
    }

    /// The new ends of the suppressions and dependencies' outages that explain why a job has missed
    /// or failed a run. If the job has an incident, also passes recoveries on to its dependents.
    fn ends_explaining_run(
        &mut self,
        row: &Row,
        subject: &Subject,
        candidate: &Candidate,
        runs: &Runs,
    ) -> Vec<End> {
        let run_at = failed_or_due_at(runs);
        // A job is marked as down only some time after its run, and an end in between counts too.
        // So look back to the earlier of the two times.
        let look_back_to = candidate
            .outage_began
            .map_or(run_at, |began| began.min(run_at));
        let mut ends =
            self.collect_ends_and_pass_on_recoveries(row, subject, candidate, look_back_to);
        ends.retain(|end| explains_missed_run(end, run_at, runs, candidate));
        ends
    }

    /// Whether an active suppression selects a job. Once a window has excused the job's run, only
    /// windows count.
    fn is_still_suppressed(&mut self, subject: &Subject, candidate: &Candidate) -> bool {
        let active = self.suppressions.active();
        let patterns = self.suppressions.quiet().patterns;
        self.work_done += active.len();
        active.iter().any(|suppression| {
            let counts = is_window(suppression) || !candidate.is_excused;
            counts && suppression.suppresses(subject, Kind::Outage, suppression.from, patterns)
        })
    }

    /// Begins the wait for a job's first run after `end`, unless the job has already had a wait
    /// since its last success. Without that limit, recurring windows could hide a dead job for
    /// ever.
    ///
    /// There is one exception, a *renewal*: if the run that the earlier wait was for fell into the
    /// outage of a dependency, the job had no chance, and gets another wait.
    fn hold_until_next_run(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        candidate: &mut Candidate,
        end: &End,
    ) {
        // A job's hold is kept until the job succeeds, even after its alert was released. So any
        // wait since the last success is still in `holds`.
        let earlier_wait = self
            .holds
            .get(&row.slot)
            .filter(|hold| hold.waits_for_job_run());
        let is_renewal = match (earlier_wait, row.definition.probe.push()) {
            (Some(hold), Some(push)) => hold.awaited_run_during(end, push.grace),
            _ => false,
        };
        if earlier_wait.is_some() && !is_renewal {
            return;
        }
        let Some(deadline) = sources.jobs.deadline_after(cx, row.slot, end.at) else {
            return;
        };

        // Move `is_excused` from the candidate to the hold, so that it applies to this wait only.
        let is_excused = std::mem::take(&mut candidate.is_excused);
        let mut hold = Hold::for_run(cx, end.at, deadline, is_excused);
        hold.is_renewal = is_renewal;
        self.begin_hold(row.slot, hold);
    }
}

/// The time of a job's run that has failed, or else of its next one, which may be overdue or still
/// ahead.
const fn failed_or_due_at(runs: &Runs) -> Wall {
    if runs.has_failed { runs.last } else { runs.due }
}

/// Whether what has ended explains why a job has missed or failed its run at `run_at`.
fn explains_missed_run(end: &End, run_at: Wall, runs: &Runs, candidate: &Candidate) -> bool {
    // A run that was due before a suppression, and whose grace ends after it, has not been missed
    // during it.
    let was_down_before_end = candidate.outage_began.is_some_and(|began| began < end.at);
    let was_affected = end.cause_began <= run_at || was_down_before_end || candidate.is_excused;

    // A dependency does not explain a failure that the job reported before its outage.
    let failed_before_dependency =
        end.is_recovery && runs.has_failed && runs.last < end.cause_began;
    was_affected && !failed_before_dependency
}
