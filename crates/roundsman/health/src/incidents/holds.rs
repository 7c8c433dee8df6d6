//! Finds the targets whose alerts must wait for a new failure. Start reading at [`Holds::advance`].
//!
//! Every node finds the same ends, and puts the affected targets on hold (`holds/ends.rs`, and
//! `holds/jobs.rs` for jobs). `holds/release.rs` then obtains the result.

mod ends;
mod jobs;
mod release;
mod suppressions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{ProbeKinds, Push, split_zone};

use crate::alerts::{Alerts, AwaitedRun, Condition, Kind, PENDING, Subject, after};
use crate::context::Context;
use crate::heartbeats::Heartbeats;
use crate::targets::{OpenRow, Row};
use crate::timing::PROPAGATION_MAX;
use crate::verdicts::Verdicts;
use release::Hold;
use suppressions::{EndTime, HoldTrigger, Suppressions};

/// The work of examining a target, where matching it against one suppression counts as 1.
const TARGET_COST: usize = 16;

/// How long a recovery is remembered, for dependents whose own outages this node learns of later.
const RECOVERY_KEPT_FOR: Duration = PROPAGATION_MAX;

#[derive(Debug)]
pub(crate) enum Effect {
    /// The target's hold has begun or ended.
    Changed(Slot),
    CheckSoon(Slot),
    SetResumed(Slot, model::Resumed),
    /// Make a job `unknown` until its first run after the maintenance window that ended at this time.
    DiscountJobFailure(Slot, Wall),
}

/// The components that [`Holds`] reads.
pub(crate) struct Sources<'a> {
    pub(crate) verdicts: &'a Verdicts,
    pub(crate) jobs: &'a Heartbeats,
    pub(crate) alerts: &'a Alerts,
}

/// A target that an end can affect: a job, or a target with an outage or a gap.
#[derive(Debug, Default)]
struct Candidate {
    dependencies: Box<[Arc<str>]>,
    outage_began: Option<Wall>,
    gap_began: Option<Wall>,
    /// The triggers up to this [`HoldTrigger::number`] have been applied to the target.
    applied_up_to: u64,
    /// A window has excluded the job's run from downtime, but the job is still suppressed by
    /// another one.
    is_excluded_from_downtime: bool,
    /// The time of the last recheck that has been applied.
    rechecked_at: Option<Wall>,
    /// When the next recheck is due, on the monotonic clock, so that a wrong wall clock cannot
    /// postpone it.
    recheck_deadline: Option<Time>,
}

impl Candidate {
    fn incident_began(&self) -> Option<Wall> {
        self.outage_began.or(self.gap_began)
    }

    fn is_new_end(&self, end: &HoldTrigger, since: Wall) -> bool {
        let is_applied = end.number <= self.applied_up_to;
        !is_applied && end.at > since
    }
}

/// The recovery of a target or of one of its dependencies.
#[derive(Clone, Copy, Debug)]
struct Recovery {
    end: HoldTrigger,
    /// The target that recovered had only a gap, not an outage.
    is_from_gap: bool,
}

impl Recovery {
    /// Whether the incident that has ended was suppressing the alert of `dependent`. A dependency's
    /// outage suppresses any outage or gap, but a dependency's gap suppresses only a gap.
    const fn was_suppressing(&self, dependent: &Candidate) -> bool {
        !self.is_from_gap || dependent.gap_began.is_some()
    }
}

/// The targets on hold, and the state that is needed to find them.
///
/// A *hold* keeps an alert back until the target fails again, after the reason for keeping quiet
/// has ended ([`HoldTrigger`]). For example, a server may be back just before its maintenance
/// window ends, while its status still says `down`. So it is checked at once, and a new failure
/// releases the alert. The wait is limited, in case no check has a result. A job cannot be checked
/// early, so its hold waits for its next run.
///
/// A hold after a maintenance window is excluded from downtime, so holds are kept even without
/// sinks.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    suppressions: Suppressions,
    candidates: BTreeMap<Slot, Candidate>,
    /// Pairs of a dependency's name and a candidate that depends on it.
    dependents: BTreeSet<(Arc<str>, Slot)>,
    /// By name: the latest recovery of a target or of one of its dependencies.
    recoveries: BTreeMap<Arc<str>, Recovery>,
    /// The start of each gap, as [`Self::track_gap`] has seen it.
    gap_starts: BTreeMap<Slot, Wall>,
    holds: BTreeMap<Slot, Hold>,
    /// When to examine each target whose recheck lies ahead.
    rechecks: BTreeSet<(Time, Slot)>,
    /// The names of the targets whose delivery records have just scheduled a recheck.
    with_new_recheck: Vec<Arc<str>>,
    queue: BTreeSet<Slot>,
    /// The work of this turn, in the unit of [`TARGET_COST`].
    work_done: usize,
    effects: VecDeque<Effect>,
}

impl Holds {
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    /// Whether some targets have yet to be examined. No alert may be sent meanwhile.
    pub(crate) fn is_busy(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(crate) fn row_changed(&mut self, row: &Row) {
        if row.is_outage()
            || row.probe_tag() == Push::TAG
            || self.candidates.contains_key(&row.slot)
        {
            self.queue.insert(row.slot);
        }
    }

    pub(super) fn expect_recheck(&mut self, name: Arc<str>) {
        self.with_new_recheck.push(name);
    }

    /// Forgets a deleted target. For its dependents, that is like a recovery.
    pub(super) fn remove(&mut self, slot: Slot, name: &str, wall: Wall) {
        self.gap_starts.remove(&slot);
        self.queue.remove(&slot);
        self.holds.remove(&slot);
        let before = self.take_candidate(slot);
        self.record_recovery(name, &before, EndTime::Local(wall));
    }

    /// Marks the incidents of `subject` as pending if their alerts must wait for a new failure.
    pub(super) fn apply_holds(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        mut subject: Subject,
    ) -> Subject {
        if self.holds_partial_warning(cx, verdicts, slot) {
            mark_partial_warning_pending(&mut subject);
        }

        // Record when the reason for keeping quiet ended. This node may know that time before the
        // target's owner has written it to the status.
        subject.outlasted_end = subject.outlasted_end.max(self.latest_applied_end(slot));

        let Some(hold) = self.holds.get(&slot).filter(|hold| hold.blocks_alert) else {
            return subject;
        };
        Subject {
            // This flag makes the alerts of other targets wait too. Leave it unset for a job, whose
            // next run may be hours away.
            awaits_check: !hold.waits_for_job_run(),
            ..subject.pending()
        }
    }

    /// The time of the end that caused a target's hold, or of its last recheck if that is later.
    /// `None` if it has neither.
    fn latest_applied_end(&self, slot: Slot) -> Option<Wall> {
        let held_after = self.holds.get(&slot).map(|hold| hold.cause_ended);
        let candidate = self.candidates.get(&slot);
        held_after.max(candidate.and_then(|candidate| candidate.rechecked_at))
    }

    /// Records the start of the subject's gap, and queues the target if its gap has begun or ended.
    pub(super) fn track_gap(&mut self, slot: Slot, subject: &Subject) {
        let has_changed = match subject.incident(Kind::Outage) {
            Some(gap) if subject.is_unchecked => self.gap_starts.insert(slot, gap.began).is_none(),
            _ => self.gap_starts.remove(&slot).is_some(),
        };
        if has_changed {
            self.queue.insert(slot);
        }
    }

    /// Whether a warning about a partial outage must wait: the check of a zone is on hold, or no
    /// zone is down. The latter occurs because the warning ends a moment after the last zone has
    /// recovered.
    fn holds_partial_warning(&self, cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> bool {
        let checks = verdicts.overalls().zone_checks(slot);
        let is_down = |check: &Slot| cx.real_row(*check).is_outage();
        let is_any_held = checks.iter().any(|check| self.is_held(*check));
        is_any_held || !checks.iter().any(is_down)
    }

    fn is_held(&self, slot: Slot) -> bool {
        self.holds.get(&slot).is_some_and(|hold| hold.blocks_alert)
    }

    /// Whether the target is on hold after a maintenance window, so that its time is not downtime.
    pub(crate) fn is_excluded_from_downtime(&self, slot: Slot) -> bool {
        self.holds
            .get(&slot)
            .is_some_and(|hold| hold.blocks_alert && hold.is_excluded_from_downtime)
    }

    /// The jobs whose alerts wait for their next run, by name.
    pub(super) fn awaited_runs(&self, cx: &Context<'_>) -> BTreeMap<Arc<str>, AwaitedRun> {
        let awaited = |(slot, hold): (&Slot, &Hold)| {
            let run = hold.awaited_run()?;
            Some((cx.row(*slot).shared_name(), run))
        };
        self.holds.iter().filter_map(awaited).collect()
    }

    /// Queues the targets that an ended suppression or a newly scheduled recheck may affect, and
    /// examines up to `slice` of the queued targets.
    pub(super) fn advance(
        &mut self,
        cx: &Context<'_>,
        probes: ProbeKinds,
        sources: &Sources<'_>,
        slice: usize,
    ) {
        let has_suppression_ended = self.suppressions.update(sources.alerts, cx.now, cx.wall());
        if has_suppression_ended {
            self.queue.extend(self.candidates.keys());
        }
        self.queue_new_rechecks(cx, sources.verdicts);

        // Limit the work, so that a turn stays short. `examine` may add to `work_done` too.
        let budget = slice.saturating_mul(TARGET_COST);
        self.work_done = 0;
        while self.work_done < budget
            && let Some(slot) = self.queue.pop_first()
        {
            self.work_done += TARGET_COST;
            if let Some(row) = row_with_stored_status(cx, slot) {
                self.examine(cx, sources, &row.open(), probes);
            }
        }
    }

    fn queue_new_rechecks(&mut self, cx: &Context<'_>, verdicts: &Verdicts) {
        for name in std::mem::take(&mut self.with_new_recheck) {
            if let Some(target) = cx.known(&name) {
                self.queue.insert(target.slot);
                self.queue
                    .extend(verdicts.overalls().zone_checks(target.slot));
            }
        }
    }

    /// Does the work that depends only on the passing of time. Call it once a second.
    pub(super) fn review(&mut self, cx: &Context<'_>, sources: &Sources<'_>) {
        let wall = cx.wall();
        self.recoveries
            .retain(|_, recovery| wall < after(recovery.end.at, RECOVERY_KEPT_FOR));

        while let Some(&(due_at, slot)) = self.rechecks.first()
            && due_at <= cx.now
        {
            self.rechecks.pop_first();
            self.queue.insert(slot);
        }

        for slot in self.holds_to_advance(cx) {
            self.advance_hold(cx, sources, slot);
        }
    }

    /// The targets on hold, except for jobs that are still down after their alerts were released.
    /// Nothing changes for such a job until it succeeds, which queues it anyway.
    fn holds_to_advance(&self, cx: &Context<'_>) -> Vec<Slot> {
        let mut slots = Vec::new();
        for (&slot, hold) in &self.holds {
            let is_dead_job =
                hold.waits_for_job_run() && !hold.blocks_alert && cx.row(slot).is_outage();
            if !is_dead_job {
                slots.push(slot);
            }
        }
        slots
    }

    /// Adds a candidate, to which all ends so far have been applied.
    fn add_candidate(&mut self, slot: Slot, mut candidate: Candidate) {
        for name in &candidate.dependencies {
            self.dependents.insert((Arc::clone(name), slot));
        }
        candidate.applied_up_to = self.suppressions.last_number();
        self.candidates.insert(slot, candidate);
    }

    /// Removes a candidate and returns it. Returns an empty one if the target was no candidate.
    fn take_candidate(&mut self, slot: Slot) -> Candidate {
        let candidate = self.candidates.remove(&slot).unwrap_or_default();
        for name in &candidate.dependencies {
            self.dependents.remove(&(Arc::clone(name), slot));
        }
        candidate
    }

    /// Begins, advances or ends one target's hold.
    fn examine(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        probes: ProbeKinds,
    ) {
        let slot = row.slot;
        let wall = cx.wall();
        let previous = self.take_candidate(slot);
        let outage_began = row.is_outage().then_some(row.status.since);
        let gap_began = self.gap_starts.get(&slot).copied();

        let has_incident = outage_began.is_some() || gap_began.is_some();
        if !has_incident {
            self.tell_dependents_if_recovered(row, &previous, wall);
        }

        let is_job = sources.jobs.is_push(slot);
        let is_candidate = (has_incident || is_job) && !row.is_paused();
        if !is_candidate {
            return self.end_hold(slot);
        }

        // A per-zone check has the suppressions and the dependencies of its target.
        let subject = match parent_row(cx, row) {
            Some(parent) => parent.subject(wall, probes),
            None => row.subject(wall, probes),
        };
        let mut candidate = Candidate {
            dependencies: subject.depends_on.clone(),
            outage_began,
            gap_began,
            ..previous
        };
        self.hold_if_affected(cx, sources, row, &subject, &mut candidate);
        self.add_candidate(slot, candidate);

        self.follow_owner_status(cx, sources, row);
        self.advance_hold(cx, sources, slot);
    }

    fn begin_hold(&mut self, slot: Slot, hold: Hold) {
        self.holds.insert(slot, hold);
        self.effects.push_back(Effect::Changed(slot));
    }

    fn end_hold(&mut self, slot: Slot) {
        if self
            .holds
            .remove(&slot)
            .is_some_and(|hold| hold.blocks_alert)
        {
            self.effects.push_back(Effect::Changed(slot));
        }
    }
}

/// The range of all pairs in [`Holds::dependents`] whose dependency is `name`.
fn pairs_with(name: &Arc<str>) -> RangeInclusive<(Arc<str>, Slot)> {
    (Arc::clone(name), Slot(0))..=(Arc::clone(name), Slot(u32::MAX))
}

/// Makes the warning pending that too few zones see an outage for the target to count as down.
fn mark_partial_warning_pending(subject: &mut Subject) {
    for incident in subject.incidents.iter_mut() {
        if incident.kind == Kind::Condition(Condition::Partial) {
            incident.level = PENDING;
        }
    }
}

/// `None` if the target has been removed. Unlike the usual row, this is never overridden as
/// `unknown`.
fn row_with_stored_status<'a>(cx: &Context<'a>, slot: Slot) -> Option<&'a Row> {
    cx.real_row_if_overridden(slot)
        .or_else(|| cx.targets.rows().get(slot))
}

/// The row of the target that a per-zone check belongs to, or `None` if `row` is no such check.
fn parent_row(cx: &Context<'_>, row: &OpenRow) -> Option<OpenRow> {
    row.zone()?;
    let (name, _) = split_zone(row.name());
    let parent = cx.known(name)?;
    Some(cx.row(parent.slot).open())
}
