//! Turns each target's row into a [`Subject`]. Start reading at [`Incidents::update_subjects`].
//!
//! `targets/facts.rs` collects the facts, `condition.rs` decides on the [`Condition`], and
//! `targets/review.rs` has the work that depends on time. Alerts use the real row, and not one that
//! is overridden as `unknown`, so that an ongoing outage does not alert a second time.

mod facts;
mod review;

use std::sync::Arc;

use base::{Duration, Slot, Wall};
use model::{InconclusiveReason, Onset, State, Transition, split_zone};

use super::Incidents;
use super::condition::{Condition, Facts, decide_condition};
use crate::alerts::{self, Subject};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{OpenRow, Pauses};
use crate::timing::OUTAGE_OUTDATED_AFTER;
use crate::verdicts::{Cause, Verdicts};
use facts::earliest_start_of_current_incident;

/// The least time between two examinations of a target whose owner's report is awaited.
const REEXAMINE_MIN: Duration = OUTAGE_OUTDATED_AFTER.checked_div(2).unwrap();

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
    /// Tells the alerts about the removed targets and one slice of the queued ones. Also updates
    /// the gaps for the journal.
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

            self.holds.track_gap(slot, &subject);
            let subject = self.holds.apply_holds(cx, verdicts, slot, subject);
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

        let mut targets: Vec<Slot> = to_examine
            .into_iter()
            .filter_map(|slot| alerting_target(cx, slot))
            .collect();
        targets.sort_unstable();
        targets.dedup();
        targets
    }

    /// `None` if the target has no gap. Also sets a timer for when its owner's report is overdue.
    ///
    /// An overdue report can be a gap too: if an owner behind a lossy link never reports that a
    /// zone sees the target down, no alert would be sent otherwise.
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

        let time_left = report.limit.saturating_sub(report.waited);
        let examine_at = cx.now + time_left.max(REEXAMINE_MIN);
        self.reports_due.insert(slot, examine_at);
        known_cause.map(|cause| report.backdate_if_still_failing(cause))
    }

    /// `None` if there is no zone's failure to report, as is usual, or if the target has no owner.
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

    /// Describes a target and its incident; `None` if there is nothing to tell. Also updates its
    /// gap and its wait for a result.
    fn examine_target(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        slot: Slot,
    ) -> Option<Subject> {
        let gap_cause = self
            .find_gap_cause_and_set_report_timer(cx, verdicts, slot)
            .filter(|_| !Defect::GapsAreSilent.is_in(cx.defect));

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
        let cause = gap_cause.as_ref();
        let mut facts = self.collect_facts(cx, verdicts, slot, &row, cause, previous_wait);
        // The other facts decide whether the gap may close, so the gap comes last.
        facts.gap = self.update_gap(cx, slot, &row, cause, &facts);

        let (condition, next_wait) = decide_condition(&facts, previous_wait, cx.now);
        if let Some(next_wait) = next_wait {
            self.result_waits.insert(slot, next_wait);
        }

        // A change of zones keeps a failing zone from prolonging the outage, so remember it until
        // the target has no incident and no sink is owed a recovery.
        let is_recovery_owed = facts.notified_start.is_some();
        if condition == Condition::Clear && !is_recovery_owed {
            self.zones_changed_in_outage.remove(&slot);
        }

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
                subject
                    .including(unrecovered_since(&facts, row))
                    .continuing(earlier_start)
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

    /// Adds the incident of a gap, and its [`Onset`], by which alerts are grouped.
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

/// The time since which notified outages were interrupted without a recovery, so that the current one
/// continues them. The state of a target with `each` changes when zones come and go, and a job's failure is
/// discounted after a maintenance window.
fn unrecovered_since(facts: &Facts, row: &OpenRow) -> Option<Wall> {
    let notified = facts.notified_start?;
    if facts.ongoing_zone_failure.is_some() {
        return Some(notified);
    }
    let last_recovery = row.status.last_recovery();
    let is_discounted = |it: &Transition| (it.from, it.to) == (State::Down, State::Unknown);
    let was_discounted = row.status.recent.iter().any(is_discounted);
    (was_discounted && notified >= last_recovery).then_some(last_recovery)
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

/// Also makes the subject depend on `lost_zones`.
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
