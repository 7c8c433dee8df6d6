//! Turns each target's row (its definition and status) into a *subject*, which describes the target
//! and its incidents to the alerts state machine.
//!
//! The status alone is not enough: an outage in it may be long over, and a target that shows `up`
//! may not have been checked for minutes. `targets/facts.rs` collects the facts, `condition.rs`
//! decides on the target's [`Condition`], and this file puts the result into the subject.
//! `targets/review.rs` has the work that depends on time. Start reading at
//! [`Incidents::update_subjects`].
//!
//! - A turn examines one *slice* of the queued targets, and the rest is the *backlog*.
//! - A *gap* is a time in which no node can check a target. Once it has lasted long enough, it is
//!   an incident like an outage. Its [`Cause`] says why.
//! - A *pending* incident lacks evidence, so *sinks* (the destinations of notifications) get
//!   neither an alert nor a recovery. A [`ResultWait`] is the state of the wait for that evidence.
//! - A target's *owner* is the node that writes its status. A target that is checked from each zone
//!   has one *per-zone check* for each, with a row of its own. The owner *reports* a failure in a
//!   zone through the target's status or a warning.
//! - A target whose zones have no live node is shown as `unknown`. Alerts use its real row, with
//!   the stored status, so that an ongoing outage does not alert a second time.
//! - A [`Defect`] is a deliberate bug, which the simulator turns on to prove that it would be
//!   found.

mod facts;
mod review;

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{InconclusiveReason, Onset, split_zone};

use super::Incidents;
use super::condition::{Condition, Facts, ResultWait, decide_condition};
use crate::alerts::{self, Subject};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{OpenRow, Pauses};
use crate::timing::OUTAGE_OUTDATED_AFTER;
use crate::verdicts::{Cause, Verdicts};
use facts::earliest_start_of_current_incident;

/// The least time between two examinations of a target whose owner's report is awaited.
const REEXAMINE_MIN: Duration = OUTAGE_OUTDATED_AFTER.checked_div(2).unwrap();

/// What the examination of a target has found.
#[derive(Debug)]
struct Examination {
    facts: Facts,
    condition: Condition,
    /// Why the target cannot be checked, if it cannot.
    gap_cause: Option<Cause>,
    /// The start of the gap that was an incident before this examination, if there was one.
    previous_gap_start: Option<Wall>,
}

/// A failure in one of a target's zones that the target's owner has yet to report.
#[derive(Clone, Copy, Debug)]
struct AwaitedReport {
    waited: Duration,
    /// The report is overdue once this node has waited this long.
    limit: Duration,
    /// The owner keeps going missing.
    is_owner_flapping: bool,
    /// A recent check shows the failure. A zone that was absent may still show one that ended long
    /// ago.
    is_failure_current: bool,
}

impl AwaitedReport {
    /// Whether the lack of the report is a gap. For that, the report must be overdue.
    ///
    /// It opens a gap only if the owner is flapping. If the failure is current, it also keeps a gap
    /// open that began for another cause, because over a lossy link that cause comes and goes.
    fn counts_as_gap(&self, is_gap_open: bool) -> bool {
        let is_overdue = self.waited >= self.limit;
        let keeps_gap_open = is_gap_open && self.is_failure_current;
        is_overdue && (self.is_owner_flapping || keeps_gap_open)
    }

    /// Counts the wait for the report as time without a result, so that the alert about a gap with
    /// this `cause` is sent that much sooner.
    fn backdate(&self, cause: Cause) -> Cause {
        Cause {
            without_result_for: self.waited.max(cause.without_result_for),
            ..cause
        }
    }

    /// The time until the report is overdue.
    const fn time_left(&self) -> Duration {
        self.limit.saturating_sub(self.waited)
    }

    /// Counts the wait towards a gap with another `cause`, if a recent check shows the failure.
    fn backdate_if_still_failing(&self, cause: Cause) -> Cause {
        if self.is_failure_current {
            self.backdate(cause)
        } else {
            cause
        }
    }
}

impl Incidents {
    /// Tells the alerts state machine about the removed targets, and about one batch of the targets
    /// that are queued for examination. Also updates the gaps for the journal.
    pub(super) fn update_subjects(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
    ) {
        for name in std::mem::take(&mut self.removed_targets) {
            // Skip a removed target if a new one with the same name has been added since.
            if cx.known(&name).is_none() {
                self.handle(cx, alerts::Input::Subject(name, None));
            }
        }

        for slot in self.take_queued_targets(cx) {
            // Without a sink, only gaps matter, because the journal records them.
            if !self.has_sinks && !self.may_have_gap(cx, verdicts, slot) {
                self.forget_gap(slot);
                continue;
            }

            let subject = self.examine_target(cx, verdicts, pauses, slot);
            self.update_journal_gap(slot, subject.as_ref());
            let Some(subject) = subject else {
                continue;
            };

            // A hold makes the incident pending until the target fails again, for example after a
            // maintenance window has ended.
            let subject = self
                .holds
                .track_gap_and_apply_holds(cx, verdicts, slot, subject);
            if self.has_sinks {
                let name = Arc::clone(&subject.name);
                self.handle(cx, alerts::Input::Subject(name, Some(Arc::new(subject))));
            }
        }
    }

    /// Takes one slice from the end of `to_examine`, and returns the targets to examine, each once.
    fn take_queued_targets(&mut self, cx: &Context<'_>) -> Vec<Slot> {
        let left_over = self.to_examine.len().saturating_sub(self.slice);
        let to_examine = if left_over == 0 {
            // Take the buffer too, so that a large allocation is not kept.
            std::mem::take(&mut self.to_examine)
        } else {
            self.to_examine.split_off(left_over)
        };

        // Drop the removed targets, and replace each per-zone check with its target.
        let mut targets: Vec<Slot> = to_examine
            .into_iter()
            .filter_map(|slot| alerting_target(cx, slot))
            .collect();
        targets.sort_unstable();
        targets.dedup();
        targets
    }

    /// Returns why a target has no results (a *gap*), or `None` if it has no gap. If the target's
    /// owner has yet to report a failure, also sets a timer for when that report is overdue.
    ///
    /// An overdue report can be a gap too. For example, zone `us` sees a shop down, but the shop's
    /// owner is behind a lossy link and never reports that. Without a gap, nobody would be alerted.
    fn find_gap_cause_and_set_report_timer(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<Cause> {
        self.reports_due.remove(&slot);

        let known_cause = verdicts.gap_cause(cx, slot);
        let Some(report) = self.awaited_report(cx, verdicts, slot) else {
            return known_cause;
        };
        if report.counts_as_gap(self.gaps.is_open(slot)) {
            return Some(report.backdate(Cause::silent_owner()));
        }

        let examine_at = cx.now + report.time_left().max(REEXAMINE_MIN);
        self.reports_due.insert(slot, examine_at);
        known_cause.map(|cause| report.backdate_if_still_failing(cause))
    }

    /// Describes this node's wait for a target's owner to report a failure that a zone has seen.
    /// Returns `None` if there is nothing to report, as is usual, or if the target has no owner.
    fn awaited_report(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<AwaitedReport> {
        let (waited, limit) = verdicts.awaited_report(cx, slot, &self.warnings)?;
        let owner = cx.cluster.ownership.owners(slot).next()?;
        Some(AwaitedReport {
            waited,
            limit,
            is_owner_flapping: cx.continuity.is_flapping(cx.now, &owner.name),
            is_failure_current: verdicts.has_current_failure(cx, slot),
        })
    }

    /// Describes a target and its current incident for the alerts state machine. Returns `None` if
    /// there is nothing to tell.
    ///
    /// Also updates the target's *gap* (a period without results) and its wait for a result that
    /// decides the incident.
    fn examine_target(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        slot: Slot,
    ) -> Option<Subject> {
        let gap_cause = self.reportable_gap_cause(cx, verdicts, slot);

        // Save the gap's start before the gap is updated. An outage that follows keeps this start.
        let previous_gap_start = self.gaps.incident_start(slot);
        let previous_wait = self.result_waits.remove(&slot).unwrap_or_default();

        let row = cx.real_row(slot);
        let has_no_verdict_yet = row.transition() == 0;
        let has_nothing_to_report =
            has_no_verdict_yet && !self.alerts.is_tracked(row.name()) && gap_cause.is_none();
        if has_nothing_to_report {
            self.gaps.close(slot);
            return None;
        }

        let row = row.open();
        let facts = self.collect_facts_and_update_gap(
            cx,
            verdicts,
            slot,
            &row,
            gap_cause.as_ref(),
            previous_wait,
        );
        let condition = self.update_condition(slot, &facts, previous_wait, cx.now);
        self.forget_zone_change_once_recovered(slot, condition, &facts);

        let mut subject = self.describe(cx, pauses, &row);
        // A shop's alert waits while its gateway is being checked, which may prove to be the cause.
        if !subject.depends_on.is_empty() && verdicts.awaits_dependency(cx, &row) {
            subject.awaits_check = true;
            self.waiting_dependents.insert(slot);
        }

        let examination = Examination {
            facts,
            condition,
            gap_cause,
            previous_gap_start,
        };
        Some(self.with_incident(cx, slot, &row, subject, examination))
    }

    /// Returns the cause of a target's gap, or `None` if it has no gap. Also schedules another
    /// examination if a report from the target's owner is awaited.
    fn reportable_gap_cause(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<Cause> {
        let cause = self.find_gap_cause_and_set_report_timer(cx, verdicts, slot);
        if Defect::GapsAreSilent.is_in(cx.defect) {
            return None;
        }
        cause
    }

    /// Gives `subject` the incident that the target's condition calls for, if any, and marks it as
    /// pending if it lacks evidence.
    fn with_incident(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        row: &OpenRow,
        subject: Subject,
        examination: Examination,
    ) -> Subject {
        let Examination {
            facts,
            condition,
            gap_cause,
            previous_gap_start,
        } = examination;
        let is_pending = condition.is_pending(subject.awaits_check);
        // A target can still await a result after the cause of its gap has gone.
        let cause_to_show = gap_cause.unwrap_or_else(|| fallback_cause(&facts));

        let subject = match condition {
            Condition::Clear => subject,
            Condition::StillDown(began, reason) => subject.still_down(began, reason),
            Condition::Outage | Condition::PendingOutage => {
                // An outage that follows a gap or the loss of the zone keeps the earlier start, so
                // that a sink's delay (`after`) does not begin again.
                let earlier_start = previous_gap_start
                    .or(self.alerts.known_outage_start(row.name()))
                    .or(self.preceding_zone_loss(cx, slot, row));
                subject.continuing(earlier_start)
            }
            Condition::Gap(opened) | Condition::PendingGap(opened) => {
                let since = gap_start(&facts, opened);
                self.with_gap_and_onset(cx, slot, row, subject, since, cause_to_show)
            }
            // Until a result arrives, show the incident as a gap, so that sinks get no recovery.
            Condition::AwaitingResult => {
                let no_lost_zones = &[];
                with_gap_incident(subject, row, cx.wall(), cause_to_show, no_lost_zones)
            }
        };
        if is_pending {
            subject.pending()
        } else {
            subject
        }
    }

    /// Decides a target's condition, and stores its next wait, if it needs one. The caller has
    /// taken `previous_wait` out of `result_waits`.
    fn update_condition(
        &mut self,
        slot: Slot,
        facts: &Facts,
        previous_wait: ResultWait,
        now: Time,
    ) -> Condition {
        let (condition, next_wait) = decide_condition(facts, previous_wait, now);
        if let Some(next_wait) = next_wait {
            self.result_waits.insert(slot, next_wait);
        }
        condition
    }

    /// Forgets that an operator changed a target's zones during an outage. That note keeps a
    /// failing zone from prolonging the outage, so it is needed until the target has no incident
    /// and no sink is owed a recovery.
    fn forget_zone_change_once_recovered(
        &mut self,
        slot: Slot,
        condition: Condition,
        facts: &Facts,
    ) {
        let is_recovery_owed = facts.notified_start.is_some();
        if condition == Condition::Clear && !is_recovery_owed {
            self.zones_changed_in_outage.remove(&slot);
        }
    }

    /// Describes a target for the alerts state machine: its status, its warnings, the titles of its
    /// dependencies, and whether it has been paused for long.
    fn describe(&self, cx: &Context<'_>, pauses: &Pauses, row: &OpenRow) -> Subject {
        let wall = cx.wall();
        let warnings = self
            .warnings
            .get(row.name())
            .map_or(&[][..], |warnings| warnings);
        let mut subject = Subject::of((&row.definition, &row.status), warnings, wall, self.probes);

        let titles = subject.depends_on.iter().filter_map(|name| {
            let dependency = cx.known(name)?;
            let title = cx.targets.rows().get(dependency.slot)?.own_title()?;
            Some((Arc::clone(name), title.into()))
        });
        subject.dependency_titles = titles.collect();

        crate::incidents::long_pauses::add_long_pause(&mut subject, pauses, row, wall);
        subject
    }

    /// Adds an incident to `subject` for a gap that began at `since`.
    ///
    /// Also sets the *onset*: the time between the last result and the first missing one. Alerts
    /// are grouped by their onsets.
    fn with_gap_and_onset(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        row: &OpenRow,
        mut subject: Subject,
        since: Wall,
        cause: Cause,
    ) -> Subject {
        let first_missing_result_at = self.journal_gaps.backdated_start(slot, since);
        let max_time_between_results = subject.falls_in;
        subject.onset = Some(gap_onset(first_missing_result_at, max_time_between_results));

        // Blaming the zones gives a sink one alert per lost zone instead of one per target.
        let zones_to_blame: &[Arc<str>] = match cx.zones_of(slot) {
            Some(zones) if cause.is_no_live_node() => zones,
            _ => &[],
        };
        with_gap_incident(subject, row, since, cause, zones_to_blame)
    }
}

/// The target to examine when the row in `slot` has changed, or `None` if it has been removed. A
/// per-zone check has no alerts of its own, but its parent target may now have a gap.
fn alerting_target(cx: &Context<'_>, slot: Slot) -> Option<Slot> {
    let row = cx.targets.rows().get(slot)?;
    match split_zone(row.name()) {
        (_, None) => Some(slot),
        (parent, Some(_)) => Some(cx.known(parent)?.slot),
    }
}

/// Adds the incident of a gap that began at `since` to a subject, and makes the subject depend on
/// `lost_zones`.
fn with_gap_incident(
    subject: Subject,
    row: &OpenRow,
    since: Wall,
    cause: Cause,
    lost_zones: &[Arc<str>],
) -> Subject {
    let not_before = earliest_start_of_current_incident(row);
    subject.unchecked(since, not_before, cause.reason, cause.detail, lost_zones)
}

/// The cause to show for a target that has no result, although no cause of a gap is known.
fn fallback_cause(facts: &Facts) -> Cause {
    if facts.is_lossy {
        Cause::of(InconclusiveReason::NothingAnswers, None)
    } else {
        Cause::no_result()
    }
}

/// The start of the incident of a gap that was `opened` at this time. After a restart, the incident
/// keeps the start that was notified, so that the sinks' `after` delays do not reset.
fn gap_start(facts: &Facts, opened: Wall) -> Wall {
    match facts.notified_start {
        Some(notified) if !facts.has_changed_since_notified => opened.min(notified),
        _ => opened,
    }
}

/// A gap's start counts as a failed check, and the check before it as passed.
fn gap_onset(start: Wall, between_checks: Duration) -> Onset {
    let millis = i64::try_from(between_checks.as_millis()).unwrap_or(i64::MAX);
    Onset {
        passed_at: Wall(start.0.saturating_sub(millis)),
        failed_at: start,
        address: None,
    }
}
