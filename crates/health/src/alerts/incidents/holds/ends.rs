//! Finds the ends that affect a target, and puts its alert on hold.
//!
//! An *end* is any event that causes such a hold:
//!
//! - A *suppression* has ended: a maintenance window, a silence or an acknowledgement.
//! - A dependency has recovered, whose outage had suppressed the target's alert.
//! - A *recheck* is due. The target's outage was only added to an earlier alert, so that a pager
//!   did not ring again (it *shared the ring*). Now it gets an alert of its own if it still fails.
//!
//! - A *candidate* is a target that an end can affect: a job, or a target with an outage or a gap.

use std::sync::Arc;

use base::{Duration, Slot, Wall};
use model::between;

use super::release::Hold;
use super::suppressions::{End, EndTime};
use super::{Candidate, Holds, Recovery, Sources, pairs_with};
use crate::alerts::{Kind, Subject, after};
use crate::context::Context;
use crate::targets::{OpenRow, Row};
use crate::timing::BOOT_WAIT;

impl Holds {
    /// Records that a target has recovered at `time`, if it had an outage or a gap `before`.
    pub(super) fn record_recovery(&mut self, name: &str, before: &Candidate, time: EndTime) {
        if let Some(from) = before.incident_began() {
            let recovery = Recovery {
                end: End::of_recovery(from, time),
                is_from_gap: before.outage_began.is_none(),
            };
            self.pass_on_recovery(name.into(), recovery);
        }
    }

    /// Makes a recovery known to the targets that depend on `name`, and queues them for
    /// examination. The recovery is that of `name` itself, or of one of its dependencies: this is
    /// called again for each failing dependent, so that a recovery travels along a chain such as
    /// db, api, shop.
    fn pass_on_recovery(&mut self, name: Arc<str>, mut recovery: Recovery) {
        // Ignore a recovery that is no later than the last. This also stops one from circling in a
        // dependency cycle.
        let latest = self.recoveries.get(&name);
        if latest.is_some_and(|latest| latest.end.at >= recovery.end.at) {
            return;
        }

        let dependents = self
            .dependents
            .range(pairs_with(&name))
            .map(|(_, slot)| *slot);
        self.queue.extend(dependents);

        // A dependent applies only the ends whose number is above its `applied_up_to`. Give the
        // recovery a new number, so that none skips it. `suppressions` has the counter for both
        // kinds of end.
        recovery.end.number = self.suppressions.next_number();
        self.recoveries.insert(name, recovery);
    }

    /// Passes a target's recovery on to its dependents, if it had an outage or a gap at its
    /// `previous` examination.
    pub(super) fn record_end_of_incident(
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

    /// Begins a hold if a new end affects the target. A job waits for its next run, unless its only
    /// incident is a gap. Any other target waits for its next check.
    pub(super) fn hold_if_affected(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        subject: &Subject,
        candidate: &mut Candidate,
    ) {
        let has_only_gap = candidate.gap_began.is_some() && candidate.outage_began.is_none();
        let runs_if_job = sources.jobs.runs(cx, row.slot);
        if let Some(runs) = runs_if_job
            && !has_only_gap
        {
            self.hold_job_if_run_is_explained(cx, sources, row, subject, candidate, runs);
        } else {
            self.hold_for_check_if_affected(cx, sources, row, subject, candidate);
        }
    }

    /// Holds the target's alert until its next failed check, if a new end affects it. Rechecks that
    /// are due count as ends, and are marked as applied in `candidate`.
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

        // Collect the ends since the incident began. The latest of them decides what to wait for.
        let mut ends =
            self.collect_ends_and_pass_on_recoveries(row, subject, candidate, incident_began);
        while let Some(recheck_at) =
            self.take_due_recheck(cx, sources, row.slot, subject, candidate)
        {
            if recheck_at > incident_began {
                ends.push(End::of_recheck(recheck_at));
            }
        }
        let Some(latest) = ends.iter().max_by_key(|end| end.at) else {
            return;
        };

        // The wait after a maintenance window does not count as downtime. That remains so if this
        // hold replaces an excused one.
        let is_excused = ends.iter().any(|end| end.is_window) || self.is_excused(row.slot);

        // When the target fails again, its owner writes the time of the end to `resumed` in the
        // status, which ends the hold. The owner may have dated the end a little earlier than this
        // node, so an earlier time can count too, but not one that belongs to a previous end.
        let resumed_floor = self.earliest_time_of_end(latest, incident_began);
        let hold = Hold::for_check(cx, row, latest, resumed_floor, is_excused);
        self.begin_hold(row.slot, hold);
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
        // A recheck is scheduled at most `BOOT_WAIT` ahead, so a longer wait means that a clock is
        // wrong. Limit the wait, and fix the deadline on the monotonic clock at the first call, so
        // that later calls cannot postpone it.
        let wait = between(cx.wall(), scheduled_at).min(BOOT_WAIT);
        let deadline = *candidate.recheck_deadline.get_or_insert(cx.now + wait);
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
    fn earliest_time_of_end(&self, end: &End, incident_began: Wall) -> Wall {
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

    /// Returns the ends that affect a target and have not been applied to it yet: the recoveries of
    /// its dependencies, and the ends of its suppressions. Ends up to `since` are ignored.
    ///
    /// If the target has an outage or a gap, also passes those recoveries on to its own dependents.
    pub(super) fn collect_ends_and_pass_on_recoveries(
        &mut self,
        row: &Row,
        subject: &Subject,
        candidate: &Candidate,
        since: Wall,
    ) -> Vec<End> {
        let mut ends = Vec::new();
        for dependency in &candidate.dependencies {
            let Some(recovery) = self.new_recovery(dependency, candidate, since) else {
                continue;
            };
            ends.push(recovery.end);

            // File the recovery under this target's name too, so that its own dependents see it. In
            // shop -> api -> db, the recovery of db may bring back both others.
            let has_incident = candidate.incident_began().is_some();
            if has_incident {
                let own_name = row.shared_name();
                self.pass_on_recovery(own_name, recovery);
            }
        }

        self.add_new_suppression_ends(&mut ends, subject, candidate, since);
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

    /// Adds to `ends` those of the suppressions that selected a target, if they are later than
    /// `since` and new to it. Counts the matching in `work_done`.
    fn add_new_suppression_ends(
        &mut self,
        ends: &mut Vec<End>,
        subject: &Subject,
        candidate: &Candidate,
        since: Wall,
    ) {
        let ended = self.suppressions.ended_after(since);
        let patterns = self.suppressions.quiet().patterns;
        self.work_done += ended.len();
        for (end, suppression) in ended {
            // `suppresses` is false outside the time of the suppression, which is over. So ask
            // whether it selected the target at its start.
            if candidate.is_new_end(end, since)
                && suppression.suppresses(subject, Kind::Outage, suppression.from, patterns)
            {
                ends.push(*end);
            }
        }
    }
}
