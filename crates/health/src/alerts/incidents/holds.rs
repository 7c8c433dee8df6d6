//! Keeps an alert back until the target fails again, after the reason for keeping quiet has ended.
//!
//! For example, a server is down during its maintenance window, and is back just before the window
//! ends. Its status still says `down`, but that failure says nothing about the time after the
//! window. So its alert is put on *hold*, and the target is checked at once. A new failure
//! releases the alert. The wait for it is limited, in case no check has a result.
//!
//! An *end* is any event that causes such a hold:
//!
//! - A *suppression* has ended: a maintenance window, a silence or an acknowledgement.
//! - A dependency has recovered, whose outage had suppressed the target's alert.
//! - A *recheck* is due. The target's outage was only added to an earlier alert, so that a pager
//!   did not ring again (it *shared the ring*). Now it gets an alert of its own if it still fails.
//!
//! Every node finds the same ends, and puts the affected targets on hold here. `holds/release.rs`
//! then obtains the result. Start reading at [`Holds::advance`].
//!
//! Other terms:
//!
//! - A *job* is a target that sends a heartbeat for each *run* instead of being probed. It cannot
//!   be checked early, so its hold waits for its next run.
//! - A *gap* is a time in which no node can check a target.
//! - A *candidate* is a target that an end can affect: a job, or a target with an outage or a gap.
//! - A target is *excused* if its time on hold follows a maintenance window, and so does not count
//!   as downtime. For that, holds are kept even without sinks.
//! - A target that is checked from each zone has one *per-zone check* for each, with its own row.
//! - A *subject* describes a target to the alerts state machine. For a *pending* incident in it,
//!   sinks get neither an alert nor a recovery.
//! - `resumed`, in a status or a subject, is the time of the latest end that has been acted on.

mod release;
mod suppressions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{ProbeKinds, Push, between, split_zone};

use crate::alerts::{Alerts, Condition, Kind, PENDING, Subject, after};
use crate::context::Context;
use crate::heartbeats::{Heartbeats, Runs};
use crate::targets::{OpenRow, Row};
use crate::timing::{BOOT_WAIT, NEWS_MAX};
use crate::verdicts::Verdicts;
use release::Hold;
use suppressions::{End, EndTime, Suppressions, is_window};

/// The work of examining a target, where matching it against one suppression counts as 1.
const TARGET_COST: usize = 16;

/// How long a recovery is remembered, for dependents whose own outages this node learns of later.
const RECOVERY_KEPT_FOR: Duration = NEWS_MAX;

/// An action that [`Holds`] requests from the rest of the node.
#[derive(Debug)]
pub(crate) enum Effect {
    /// The target's hold has begun or ended.
    Changed(Slot),
    /// Check the target ahead of its schedule.
    CheckSoon(Slot),
    /// Set `resumed` in the target's status.
    SetResumed(Slot, Option<Wall>),
    /// Make a job `unknown` until its first run after the maintenance window that ended at this time.
    Excuse(Slot, Wall),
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
    /// When the outage began.
    outage_began: Option<Wall>,
    /// When the gap began.
    gap_began: Option<Wall>,
    /// Ends are numbered as this node learns of them. Those up to this [`End::number`] have been
    /// applied to the target.
    applied_up_to: u64,
    /// A window has excused the job's run, but the job is still suppressed by another one.
    is_excused: bool,
    /// The time of the last recheck that has been applied.
    rechecked_at: Option<Wall>,
    /// When the next recheck is due, on the monotonic clock, so that a wrong wall clock cannot
    /// postpone it.
    recheck_deadline: Option<Time>,
}

impl Candidate {
    /// When the outage or else the gap began.
    fn incident_began(&self) -> Option<Wall> {
        self.outage_began.or(self.gap_began)
    }

    /// Whether `end` is later than `since`, and has not been applied to the target yet.
    fn is_new_end(&self, end: &End, since: Wall) -> bool {
        let is_applied = end.number <= self.applied_up_to;
        !is_applied && end.at > since
    }
}

/// The recovery of a target or of one of its dependencies.
#[derive(Clone, Copy, Debug)]
struct Recovery {
    end: End,
    /// The target that recovered had only a gap, not an outage.
    is_from_gap: bool,
}

impl Recovery {
    /// Whether the incident that has ended was suppressing the alert of `dependent`. A dependency's
    /// outage suppresses any outage or gap, but a dependency's gap suppresses only a gap.
    const fn was_suppressing(&self, dependent: &Candidate) -> bool {
        if self.is_from_gap {
            dependent.gap_began.is_some()
        } else {
            true
        }
    }
}

/// The targets on hold, and the state that is needed to find them.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    suppressions: Suppressions,
    candidates: BTreeMap<Slot, Candidate>,
    /// Pairs of a dependency's name and a candidate that depends on it.
    dependents: BTreeSet<(Arc<str>, Slot)>,
    /// By name: the latest recovery of a target or of one of its dependencies.
    recoveries: BTreeMap<Arc<str>, Recovery>,
    /// The start of each gap, as [`Self::track_gap_and_apply_holds`] has seen it.
    gap_starts: BTreeMap<Slot, Wall>,
    holds: BTreeMap<Slot, Hold>,
    /// When to examine each target whose recheck lies ahead.
    rechecks: BTreeSet<(Time, Slot)>,
    /// The names of the targets whose delivery records have just scheduled a recheck.
    with_new_recheck: Vec<Arc<str>>,
    /// The targets to examine.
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

    /// Returns `subject` with its incidents marked as pending where a hold makes them wait, and
    /// with `resumed` brought up to date. Also records whether the target has a gap, and queues it
    /// if that has changed.
    pub(super) fn track_gap_and_apply_holds(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        mut subject: Subject,
    ) -> Subject {
        self.track_gap(slot, &subject);

        // The warning that only some zones see an outage waits while a zone's check is on hold, or
        // while no zone is down any more.
        if self.holds_partial_warning(cx, verdicts, slot) {
            mark_partial_warning_pending(&mut subject);
        }

        // The status has `resumed` only once the owner has written it, which is late, and possibly
        // never after a gap. So also use the ends that this node has applied, if they are later.
        subject.resumed = subject.resumed.max(self.latest_applied_end(slot));

        match self.holds.get(&slot) {
            Some(hold) if hold.blocks_alert => Subject {
                // `awaits_check` delays other targets' alerts until this one is decided. That is
                // worthwhile for a check, but not for a job's run, which may be hours away.
                awaits_check: !hold.waits_for_job_run(),
                ..subject.pending()
            },
            _ => subject,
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
    fn track_gap(&mut self, slot: Slot, subject: &Subject) {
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
        let is_down = |check: &Slot| cx.unmasked_row(*check).is_outage();
        let is_any_held = checks.iter().any(|check| self.is_held(*check));
        is_any_held || !checks.iter().any(is_down)
    }

    fn is_held(&self, slot: Slot) -> bool {
        self.holds.get(&slot).is_some_and(|hold| hold.blocks_alert)
    }

    /// Whether the target is on hold after a maintenance window, so that its time is not downtime.
    pub(crate) fn is_excused(&self, slot: Slot) -> bool {
        self.holds
            .get(&slot)
            .is_some_and(|hold| hold.blocks_alert && hold.is_excused)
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

        // A recheck applies to the per-zone checks of a target too.
        for name in std::mem::take(&mut self.with_new_recheck) {
            if let Some(target) = cx.known(&name) {
                self.queue.insert(target.slot);
                self.queue
                    .extend(sources.verdicts.overalls().zone_checks(target.slot));
            }
        }

        // Limit the work, so that a turn stays short. `examine` adds to `work_done` too, for the
        // suppressions that it matches the target against.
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

    /// Does the work that depends on time: forgets old recoveries, queues the targets whose
    /// rechecks are due, and advances the holds, which may end them or request checks. Call it once
    /// a second.
    pub(super) fn review(&mut self, cx: &Context<'_>, sources: &Sources<'_>) {
        let wall = cx.wall();
        self.recoveries
            .retain(|_, recovery| wall < after(recovery.end.at, RECOVERY_KEPT_FOR));

        // `rechecks` is sorted by time and then by slot.
        let last_slot = Slot(u32::MAX);
        let until_now = ..=(cx.now, last_slot);
        let due = self.rechecks.extract_if(until_now, |_| true);
        self.queue.extend(due.map(|(_, slot)| slot));

        let mut to_advance = Vec::new();
        for (&slot, hold) in &self.holds {
            // Skip a job that is still down after its alert was released. Nothing changes for it
            // until it succeeds, and that queues it anyway, because its row changes.
            let is_dead_job =
                hold.waits_for_job_run() && hold.is_released() && cx.row(slot).is_outage();
            if !is_dead_job {
                to_advance.push(slot);
            }
        }
        for slot in to_advance {
            self.advance_hold(cx, sources, slot);
        }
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

    /// Records that a target has recovered at `time`, if it had an outage or a gap `before`.
    fn record_recovery(&mut self, name: &str, before: &Candidate, time: EndTime) {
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

    /// Brings one target's hold up to date.
    ///
    /// If the target has recovered, passes that on to its dependents. If it is no longer a
    /// candidate or is paused, ends its hold. Otherwise, begins a hold if a new end affects it,
    /// applies what the target's owner has reported in the status, and advances the hold.
    fn examine(
        &mut self,
        cx: &Context<'_>,
        sources: &Sources<'_>,
        row: &OpenRow,
        probes: ProbeKinds,
    ) {
        let slot = row.slot;
        let wall = cx.wall();
        // Take the target out of the candidates. It is put back below if it still is one.
        let previous = self.take_candidate(slot);
        let outage_began = row.is_outage().then_some(row.status.since);
        let gap_began = self.gap_starts.get(&slot).copied();

        let has_incident = outage_began.is_some() || gap_began.is_some();
        if !has_incident {
            self.record_end_of_incident(row, &previous, wall);
        }

        let is_job = sources.jobs.is_push(slot);
        let is_candidate = has_incident || is_job;
        if row.is_paused() || !is_candidate {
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
            // Keep any excuse, and the record of which ends and rechecks have been applied.
            ..previous
        };
        self.hold_if_affected(cx, sources, row, &subject, &mut candidate);
        self.add_candidate(slot, candidate);

        self.follow_owner_status(cx, sources, row);
        self.advance_hold(cx, sources, slot);
    }

    /// Passes a target's recovery on to its dependents, if it had an outage or a gap at its
    /// `previous` examination.
    fn record_end_of_incident(&mut self, row: &OpenRow, previous: &Candidate, wall: Wall) {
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
    fn hold_if_affected(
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

    /// Holds a job's alert until its next run is overdue, if a suppression or a dependency's outage
    /// that has just ended explains its missed or failed run. Also updates `candidate.is_excused`.
    fn hold_job_if_run_is_explained(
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

    /// Returns the ends that affect a target and have not been applied to it yet: the recoveries of
    /// its dependencies, and the ends of its suppressions. Ends up to `since` are ignored.
    ///
    /// If the target has an outage or a gap, also passes those recoveries on to its own dependents.
    fn collect_ends_and_pass_on_recoveries(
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

/// A target's row with its stored status, or `None` if the target has been removed. The usual row
/// does not always have that status: it is *masked* as `unknown` while the target's zones have no
/// live node.
fn row_with_stored_status<'a>(cx: &Context<'a>, slot: Slot) -> Option<&'a Row> {
    cx.row_behind_mask(slot)
        .or_else(|| cx.targets.rows().get(slot))
}

/// The row of the target that a per-zone check belongs to, or `None` if `row` is no such check.
fn parent_row(cx: &Context<'_>, row: &OpenRow) -> Option<OpenRow> {
    row.zone()?;
    let (name, _) = split_zone(row.name());
    let parent = cx.known(name)?;
    Some(cx.row(parent.slot).open())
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
