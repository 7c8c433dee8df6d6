//! Turns each target's row (its definition and status) into a *subject*, which describes the target
//! and its incidents to the alerts state machine.
//!
//! The status alone is not enough: an outage in it may be long over, and a target that shows `up`
//! may not have been checked for minutes. This file collects the facts, `condition.rs` decides on
//! the target's [`Condition`], and this file puts the result into the subject. Start reading at
//! [`Incidents::update_subjects`].
//!
//! - To *touch* a target is to mark it for examination. A turn examines one *slice* of the touched
//!   targets, and the rest is the *backlog*.
//! - A *gap* is a time in which no node can check a target. Once it has lasted long enough, it is
//!   an incident like an outage. Its [`Cause`] says why.
//! - An *absence* is a time in which a node or a zone is missing.
//! - A *pending* incident lacks evidence, so *sinks* (the destinations of notifications) get
//!   neither an alert nor a recovery. A [`Watch`] is the state of the wait for that evidence.
//! - A target's *owner* is the node that writes its status. A target that is checked from each zone
//!   has one *per-zone check* for each, with a row of its own. The owner *reports* a failure in a
//!   zone through the target's status or a warning.
//! - A target whose zones have no live node is shown as `unknown`. Alerts use its *unmasked* row,
//!   with the stored status, so that an ongoing outage does not alert a second time.
//! - The *uplink* is this node's own connection to the network.
//! - A [`Defect`] is a deliberate bug, which the simulator turns on to prove that it would be
//!   found.

use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, Wall};
use model::{InconclusiveReason, Onset, Reason, State, Transition, split_zone};

use super::absences::name_in_id;
use super::condition::{Condition, Facts, Gap, OutageFacts, Watch, decide_condition};
use super::gaps::{unseen_member_key, zone_loss_key};
use super::{Effect, Incidents};
use crate::alerts::{self, Absences, Key, Subject, after};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{OpenRow, Pauses, Role};
use crate::timing::{CLOCK_AHEAD, CONFIRM_MAX, OLD_NEWS, ZONE_LOSS_KEPT};
use crate::verdicts::{Cause, Verdicts};

/// The least time between two examinations of a target whose owner's report is awaited.
const REEXAMINE_MIN: Duration = OLD_NEWS.checked_div(2).unwrap();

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
}

impl Incidents {
    /// Does the work that depends on time: turns due gaps into incidents, stores the start times of
    /// gaps and absences, requests early checks, and touches the targets whose waits are over.
    /// Called once a second.
    pub(crate) fn review(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        self.alerts
            .set_revision_pending(cx.cluster.revision.is_pending);
        self.touched.extend(self.gaps.promote_due(cx.now));

        self.update_zone_losses(cx.now);
        self.store_gaps_entry(cx);

        self.review_waiting_targets(cx, verdicts);
        self.touch_overdue_reports(cx.now);
        self.request_early_checks(cx);
    }

    /// Remembers the time at which each absent zone was lost, so that its nodes can read it when
    /// they return.
    fn update_zone_losses(&mut self, now: Time) {
        for (id, since) in self.absences.starts() {
            if let Some(zone) = alerts::node_as_zone(name_in_id(&id)) {
                let expiry = now + ZONE_LOSS_KEPT;
                self.zone_losses
                    .insert(zone_loss_key(zone), (since, expiry));
            }
        }
        self.zone_losses.retain(|_, (_, expiry)| *expiry > now);
    }

    /// Writes this node's store entry with the start times of its gaps, if it has changed. The
    /// entry also has *extras*: values about absences that a restarted node or a peer needs.
    fn store_gaps_entry(&mut self, cx: &mut Context<'_>) {
        let mut extras = Vec::new();

        // Store when each absence began, but only if the live nodes are not a majority. In a
        // majority, the other live nodes remember those times while this node restarts.
        let cluster_size = cx.members().others() + 1;
        let in_any_zone = None;
        let live_nodes = cx.cluster.living_in(in_any_zone);
        // Both numbers include this node.
        let has_live_majority = live_nodes * 2 > cluster_size;
        if !has_live_majority {
            extras.extend(self.absences.starts());
        }

        // Store when each zone was lost, so that its nodes can read that when they return.
        for (key, (lost_at, _expiry)) in &self.zone_losses {
            extras.push((Arc::clone(key), *lost_at));
        }

        // Store the absent members that this node knows only from its disk. A node that has joined
        // since has never heard of them, and would end their incidents as if they had been removed.
        for (NodeId(id), name) in cx.members().unseen_members() {
            let has_absence_incident = self.is_node_out(name);
            if has_absence_incident {
                // The entry can hold only times, so the member's id is stored as one.
                extras.push((unseen_member_key(name), Wall(id.cast_signed())));
            }
        }

        if let Some(encoded) = self.gaps.take_change(cx.now, extras) {
            let key = Key::Gaps(Arc::clone(&cx.members().name));
            let value = (!encoded.is_empty()).then_some(encoded);
            self.write_entry(cx, key, value);
        }
    }

    /// Goes through the targets whose incidents are pending. Touches those that wait for a
    /// dependency's verdict. Of those with a watch, requests an early check where needed, and
    /// touches the ones that have a result or have waited long enough.
    fn review_waiting_targets(&mut self, cx: &Context<'_>, verdicts: &Verdicts) {
        // Touch nothing while there is a backlog, which may still contain the targets of the last
        // review. If they were added again every second, the backlog might never end, and no alert
        // is sent until it does.
        let has_backlog = self.has_backlog();
        if !has_backlog {
            let dependents = std::mem::take(&mut self.waiting_dependents);
            self.touched.extend(dependents);
        }

        for (&slot, watch) in &self.watches {
            let is_removed = cx.targets.rows().get(slot).is_none();
            if is_removed {
                continue;
            }

            // If this is `None`, any recent check will do, and no early one is needed.
            let needs_check_since = watch.needs_check_since();
            if needs_check_since.is_some_and(|since| needs_early_check(cx, slot, since)) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }

            let has_expired = watch.until.is_some_and(|until| until <= cx.now);
            if !has_backlog && (has_expired || verdicts.has_result(cx, slot, needs_check_since)) {
                self.touched.push(slot);
            }
        }
    }

    /// Whether the last turn has left work undone, and touched targets remain. Targets that were
    /// touched after a complete turn are no backlog.
    fn has_backlog(&self) -> bool {
        self.backlog_at.is_some() && !self.touched.is_empty()
    }

    /// Touches the targets whose owners should have reported a zone's failure by now.
    fn touch_overdue_reports(&mut self, now: Time) {
        let overdue = self.reports_due.extract_if(.., |_, due| *due <= now);
        self.touched.extend(overdue.map(|(slot, _)| slot));
    }

    /// Requests the early checks that [`Self::schedule_early_checks`] has scheduled.
    fn request_early_checks(&mut self, cx: &Context<'_>) {
        self.early_checks
            .retain(|_, returned_at| cx.now.since(*returned_at) < CONFIRM_MAX);
        for (&slot, &returned_at) in &self.early_checks {
            if needs_early_check(cx, slot, returned_at) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
        }
    }

    /// Schedules an early check of each down target that this node checks and that some sink has
    /// not been told about. Call it when a node returns, which may be the end of a partition.
    ///
    /// The status may be outdated then, so the alert waits for a check to confirm the outage. It
    /// waits only [`CONFIRM_MAX`], and the next regular check may come later than that.
    pub(super) fn schedule_early_checks(&mut self, cx: &Context<'_>) {
        for (slot, active) in cx.active.iter() {
            // Include the targets that this node checks without owning them. Their new owner may
            // have just rejoined, and passes them back to this node if it cannot check them.
            let is_checked_here = active.role != Role::None;
            let is_down = active.counters.state == State::Down;
            if !(is_checked_here && is_down) {
                continue;
            }

            // The alerts about a per-zone check are those of its target.
            let (target, _) = split_zone(cx.row(slot).name());
            if !self.do_all_sinks_know_outage(target) {
                self.early_checks.entry(slot).or_insert(cx.now);
            }
        }
    }

    /// Whether every sink is known to have received an alert about the outage of `target`.
    fn do_all_sinks_know_outage(&self, target: &str) -> bool {
        self.alerts.has_outage_by_sink(target).all(|knows| knows)
    }

    /// Makes all outages wait for a new check after a long stall, because they may have ended
    /// meanwhile. For the same reason, forgets the absences.
    pub(super) fn make_outages_pending(&mut self, cx: &Context<'_>) {
        self.absences = Absences::default();
        self.have_members_changed = true;

        for entry in self.alerts.outages().filter_map(|name| cx.known(name)) {
            self.watches.entry(entry.slot).or_default().until = Some(cx.now + CONFIRM_MAX);
            self.touched.push(entry.slot);
        }
    }

    /// Passes the removed targets and one slice of the touched ones to the alerts state machine.
    /// Examining a target also updates its gap, its watch and the *finding*, which is what the
    /// journal is told of its gap.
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

        for slot in self.take_touched(cx) {
            // Without a sink, only gaps matter, because the journal records them.
            if !self.has_sinks && !self.may_have_gap(cx, verdicts, slot) {
                self.forget_gap(slot);
                continue;
            }

            let subject = self.examine_target(cx, verdicts, pauses, slot);
            self.update_finding(slot, subject.as_ref());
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

    /// Takes one slice from the end of `touched`, and returns the targets to examine, each once.
    fn take_touched(&mut self, cx: &Context<'_>) -> Vec<Slot> {
        let left_over = self.touched.len().saturating_sub(self.slice);
        let touched = if left_over == 0 {
            // Unlike `split_off(0)`, this copies nothing and does not keep a large buffer.
            std::mem::take(&mut self.touched)
        } else {
            self.touched.split_off(left_over)
        };

        // Drop the removed targets, and replace each per-zone check with its target.
        let mut targets: Vec<Slot> = touched
            .into_iter()
            .filter_map(|slot| alerting_target(cx, slot))
            .collect();
        targets.sort_unstable();
        targets.dedup();
        targets
    }

    /// Returns the cause of a target's gap, or `None` if the target has no gap. While the owner's
    /// report of a zone's failure is awaited, also sets the timer for it in `reports_due`.
    ///
    /// Usually the cause is the one that `verdicts` knows. The exception is a target that is down
    /// in one of its zones, while its owner has not reported that yet. An owner behind a lossy link
    /// may never do so, and nobody would be alerted. So an overdue report can itself be a gap, and
    /// the time spent waiting for it counts towards the delay of the gap's alert.
    fn find_gap_cause_and_set_report_timer(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<Cause> {
        // The timer is set again below if the report is still awaited.
        self.reports_due.remove(&slot);
        let known_cause = verdicts.gap_cause(cx, slot);
        let Some(report) = self.awaited_report(cx, verdicts, slot) else {
            return known_cause;
        };
        if report.counts_as_gap(self.gaps.is_open(slot)) {
            return Some(report.backdate(Cause::silent_owner()));
        }

        // Examine the target again when the report is overdue.
        let wait = report.limit.saturating_sub(report.waited);
        self.reports_due
            .insert(slot, cx.now + wait.max(REEXAMINE_MIN));

        // If the target has a gap for another cause, the wait counts towards that gap too, but only
        // if a recent check shows the failure. A zone that was absent may show one that is over.
        if report.is_failure_current {
            known_cause.map(|cause| report.backdate(cause))
        } else {
            known_cause
        }
    }

    /// The report that this node awaits from a target's owner. `None` if there is nothing to
    /// report, which is the usual case, or if the target has no owner.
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

    /// Returns a target's subject, with the incident that its [`Condition`] calls for. Returns
    /// `None` if there is nothing to tell the alerts state machine.
    ///
    /// On the way, opens or closes the target's gap, renews its watch, and notes whether it waits
    /// for a dependency's verdict.
    fn examine_target(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        slot: Slot,
    ) -> Option<Subject> {
        let mut gap_cause = self.find_gap_cause_and_set_report_timer(cx, verdicts, slot);
        if Defect::GapsAreSilent.is_in(cx.defect) {
            gap_cause = None;
        }
        // Read this before `update_gap` can close the gap. If the target has proved to be down, the
        // outage takes over the gap's start.
        let previous_gap_start = self.gaps.incident_start(slot);
        // Take the watch out. `update_condition` puts the next one in, if one is still needed.
        let previous_watch = self.watches.remove(&slot).unwrap_or_default();

        let row = cx.unmasked_row(slot);
        // A target that has no verdict yet, no alert and no gap cannot have an incident.
        let has_no_verdict_yet = row.transition() == 0;
        if has_no_verdict_yet && !self.alerts.is_tracked(row.name()) && gap_cause.is_none() {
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
            previous_watch,
        );
        let condition = self.update_condition(slot, &facts, previous_watch, cx.now);
        self.forget_zone_change_once_recovered(slot, condition, &facts);

        let mut subject = self.describe(cx, pauses, &row);
        // The alert waits while a dependency is being checked, which may turn out to be the cause.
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
                // If a gap or the loss of the zone preceded the outage, both form one incident with
                // the earlier start. Otherwise, a sink's delay (`after`) would begin again.
                let earlier_start = previous_gap_start
                    .or(self.alerts.known_outage_start(row.name()))
                    .or(self.preceding_zone_loss(cx, slot, row));
                subject.continuing(earlier_start)
            }
            Condition::Gap(opened) | Condition::PendingGap(opened) => {
                let since = gap_start(&facts, opened);
                self.with_gap_and_onset(cx, slot, row, subject, since, cause_to_show)
            }
            // Sinks know of an incident that only a result may end. Keep it open as a gap, which is
            // marked as pending below, so that they get no recovery yet.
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

    /// Collects the facts about a target, and opens or closes its gap according to them. The result
    /// includes the new state of the gap.
    fn collect_facts_and_update_gap(
        &mut self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        row: &OpenRow,
        gap_cause: Option<&Cause>,
        previous_watch: Watch,
    ) -> Facts {
        let mut facts = self.collect_facts(cx, verdicts, slot, row, gap_cause, previous_watch);
        // The other facts decide whether the gap may close, so the gap comes last.
        facts.gap = self.update_gap(cx, slot, row, gap_cause, &facts);
        facts
    }

    /// Decides a target's condition, and stores its next watch, if it needs one. The caller has
    /// taken `previous_watch` out of `watches`.
    fn update_condition(
        &mut self,
        slot: Slot,
        facts: &Facts,
        previous_watch: Watch,
        now: Time,
    ) -> Condition {
        let (condition, next_watch) = decide_condition(facts, previous_watch, now);
        if let Some(next_watch) = next_watch {
            self.watches.insert(slot, next_watch);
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

    /// Describes a target by its row, its warnings and its pause, regardless of its [`Condition`].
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

        alerts::add_long_pause(&mut subject, pauses, row, wall);
        subject
    }

    /// Adds a gap that began at `since` to a subject, as an incident. Also sets the subject's
    /// *onset*, the interval in which the trouble began, by which alerts that may have one cause
    /// are grouped.
    fn with_gap_and_onset(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        row: &OpenRow,
        mut subject: Subject,
        since: Wall,
        cause: Cause,
    ) -> Subject {
        // The target may have been without a result even before the gap opened.
        let first_missing_result = self.findings.backdated_start(slot, since);
        // The last result came at most this long before the first missing one.
        let result_interval_max = subject.falls_in;
        subject.onset = Some(gap_onset(first_missing_result, result_interval_max));

        // If the gap is due to lost zones, make the target depend on them. A sink then gets one
        // alert per zone instead of one per target.
        let lost_zones: &[Arc<str>] = match cx.zones_of(slot) {
            Some(zones) if cause.is_no_live_node() => zones,
            _ => &[],
        };
        with_gap_incident(subject, row, since, cause, lost_zones)
    }

    /// Collects what `condition.rs` needs to know about a target. [`Facts::gap`] is left for the
    /// caller to fill in. `gap_cause` is set if the target cannot be checked.
    fn collect_facts(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        row: &OpenRow,
        gap_cause: Option<&Cause>,
        previous_watch: Watch,
    ) -> Facts {
        let outage = row
            .is_outage()
            .then(|| self.outage_facts(cx, verdicts, slot, row, gap_cause));
        let is_confirmed = is_status_confirmed(
            cx,
            verdicts,
            slot,
            outage.is_some(),
            gap_cause,
            previous_watch,
        );

        let notified_start = self.alerts.notified_outage_start(row.name());
        let lasting_failure = notified_start
            .and_then(|began| self.failure_that_prolongs_outage(cx, verdicts, slot, row, began));
        // If a result or a pause has changed the state since, the notified alert is about an
        // earlier incident.
        let has_changed_since_notified =
            notified_start.is_some_and(|began| began < last_incident_boundary(row));

        // After a gap that the uplink has caused, one result on a link that still loses packets may
        // be luck, and must not end the gap's incident.
        let is_lossy =
            verdicts.uplink().loses_packets(cx.now) && self.alerts.lacks_uplink(row.name());

        Facts {
            interval: row.definition.interval,
            timeout: row.definition.timeout,
            rise: row.definition.rule.rise,
            outage,
            gap: Gap::None,
            is_confirmed,
            notified_start,
            has_changed_since_notified,
            lasting_failure,
            is_lossy,
        }
    }

    /// The failure in one of a target's zones that keeps open the notified outage that `began` at
    /// this time. A target that is checked from each zone can turn `up` merely because healthy
    /// zones have come back online, so a zone that still fails prolongs the outage. That does not
    /// apply if an operator has since changed the target's zones or paused it.
    fn failure_that_prolongs_outage(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        row: &OpenRow,
        began: Wall,
    ) -> Option<Reason> {
        if self.zones_changed_in_outage.contains(&slot) || row.is_paused() {
            return None;
        }
        verdicts.lasting_failure(cx, slot, began)
    }

    /// Collects the facts from which `condition.rs` decides whether the outage in a target's row
    /// may be over, and so must wait for another check. `gap_cause` is why the target could not be
    /// checked, if it could not.
    fn outage_facts(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        row: &OpenRow,
        gap_cause: Option<&Cause>,
    ) -> OutageFacts {
        // Measure the age from the outage's start, not from its verdict, because a partition can
        // delay the verdict.
        let began = alerts::outage(&row.status).map_or(row.status.since, |outage| outage.began);
        let wall = cx.wall();
        let outdated_at = after(began, OLD_NEWS);
        let began_long_ago = outdated_at < wall;
        let is_from_wrong_clock = began > after(wall, CLOCK_AHEAD);

        // The target could not be checked because this node had lost its network, which is back.
        let is_reconnected =
            gap_cause.is_some_and(Cause::is_lost_path) && !verdicts.uplink().is_lost();

        // The state machine treats a gap as a kind of outage, so exclude that.
        let is_known_to_alerts =
            self.alerts.has_outage(row.name()) && !self.alerts.has_gap(row.name());

        // The owner's checks keep the status up to date. If this node is the owner and was
        // disconnected, the target may have recovered unnoticed, so even a known outage is as
        // doubtful as a new one.
        let may_have_missed_recovery = is_reconnected && cx.owns(slot);

        let active = &cx.active[slot.index()];
        let is_checked_here = active.role != Role::None;
        let last_check_passed = active.counters.successes > 0;
        OutageFacts {
            may_be_outdated: began_long_ago || is_from_wrong_clock,
            is_newly_learned: !is_known_to_alerts || may_have_missed_recovery,
            is_reconnected,
            last_check_passed: is_checked_here.then_some(last_check_passed),
        }
    }

    /// Opens or keeps a target's gap if there is a `cause` for one, and records for the journal
    /// when the target first had no result. Without a cause, closes the gap if it can. Returns the
    /// state of the gap.
    fn update_gap(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        row: &OpenRow,
        cause: Option<&Cause>,
        facts: &Facts,
    ) -> Gap {
        let Some(cause) = cause else {
            return self.close_gap_if_answered(slot, facts);
        };

        // Neither the journal's start of the gap nor its own may reach into an earlier incident.
        let wall = cx.wall();
        let boundary = last_incident_boundary(row);
        self.findings
            .record_without_result_since(slot, wall, boundary, cause.without_result_for);
        let earliest_start = earliest_gap_start(cx, slot, boundary, wall);

        let start_if_incident =
            self.gaps
                .open_or_update(cx.now, wall, slot, earliest_start, &row.definition, cause);
        match start_if_incident {
            Some(since) => Gap::Lasting {
                since,
                returned_at: self.uplink_or_zone_returned_at(cx, slot, cause),
            },
            None => Gap::Young,
        }
    }

    /// Closes any gap of a target that has no cause for one, unless the target has neither a recent
    /// result, a pause nor an outage yet. Returns the state of the gap.
    fn close_gap_if_answered(&mut self, slot: Slot, facts: &Facts) -> Gap {
        let is_answered = facts.is_confirmed || facts.outage.is_some();
        if self.gaps.is_open(slot) && !is_answered {
            return Gap::Ending;
        }
        self.gaps.close(slot);
        Gap::None
    }

    /// When the lost uplink or zone that caused a target's gap returned, if it has. The gap keeps a
    /// `cause` until the next check. That check may end the gap, so the alert waits for it.
    fn uplink_or_zone_returned_at(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        cause: &Cause,
    ) -> Option<Time> {
        let uplink_returned = if cause.is_lost_path() {
            cx.continuity.reconnected()
        } else {
            None
        };
        let zone_returned = self.gaps.zone_returned_at(slot);
        // Take the later time if there are two, or else the one that there is.
        uplink_returned.max(zone_returned)
    }

    /// When this node's zone was lost, if the target's outage directly follows that loss. That is
    /// assumed if the target is checked from only one zone, this node owns it and has just started,
    /// and no check has passed since.
    fn preceding_zone_loss(&self, cx: &Context<'_>, slot: Slot, row: &OpenRow) -> Option<Wall> {
        let follows_zone_loss = cx.zones_of(slot).is_some_and(|zones| zones.len() == 1)
            && cx.owns(slot)
            && !cx.active[slot.index()].has_passed
            && cx.now.since(cx.members().began()) < row.definition.verdict_time() + CONFIRM_MAX;
        self.zone_lost_at.filter(|_| follows_zone_loss)
    }
}

/// Whether a recent check supports a target's status, or none can be expected because the target is
/// paused.
fn is_status_confirmed(
    cx: &Context<'_>,
    verdicts: &Verdicts,
    slot: Slot,
    has_outage: bool,
    gap_cause: Option<&Cause>,
    watch: Watch,
) -> bool {
    // Only a check that has run since this node learned of an outage confirms it. A running wait
    // has that time, and otherwise it is now. Without an outage, any recent check will do.
    let needs_check_since = has_outage.then(|| watch.needs_check_since().unwrap_or(cx.now));
    let has_result = gap_cause.is_none() && verdicts.has_result(cx, slot, needs_check_since);
    has_result || cx.row(slot).is_paused() || Defect::IncidentsNeedNoEvidence.is_in(cx.defect)
}

/// How far a new gap may be dated back if it continues a gap from before this node's restart. A
/// result ends a gap, so if this node has had one for the target, the gap starts now, at `wall`.
/// Otherwise, it may reach back to the target's [`last_incident_boundary`].
fn earliest_gap_start(cx: &Context<'_>, slot: Slot, boundary: Wall, wall: Wall) -> Wall {
    let last_settled_check = cx.active[slot.index()].passed_or_settled.get();
    let has_had_result_here = last_settled_check.is_some();
    if has_had_result_here { wall } else { boundary }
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

/// Whether to check a down target ahead of its schedule, because its alert waits for a check that
/// begins at or after `since`. One is needed if none has begun yet, or if the target has begun to
/// recover and needs more passes. A target with a short interval is checked soon enough anyway.
fn needs_early_check(cx: &Context<'_>, slot: Slot, since: Time) -> bool {
    let active = &cx.active[slot.index()];
    if active.role == Role::None || !cx.row(slot).is_outage() {
        return false;
    }

    let has_long_interval = active.interval > CONFIRM_MAX / 2;
    let was_just_checked = cx.now.since(active.last_start) < CONFIRM_MAX / 4;
    let is_unchecked = active.last_start < since;
    let is_recovering = active.counters.successes > 0;
    has_long_interval && !was_just_checked && (is_unchecked || is_recovering)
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
    let not_before = last_incident_boundary(row);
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

/// The time that separates a target's current gap from its earlier incidents. The gap cannot have
/// begun before it, and an alert with an earlier start is about another incident.
///
/// Usually that is the last change of state that a result or a pause caused. For a permanent gap,
/// it is the last recovery. If the target is `unknown` and has no such change, there is no
/// boundary, and this returns `Wall(i64::MIN)`.
fn last_incident_boundary(row: &OpenRow) -> Wall {
    // A permanent gap has a cause that lasts until the config changes, such as a denied address. If
    // it has interrupted an outage, nothing has recovered, so the two count as one incident.
    if row.status.permanent_gap_cause().is_some() {
        return row.status.last_recovery();
    }

    let mut changes = row.status.recent.iter();
    match changes.rfind(|change| is_caused_by_result_or_pause(change)) {
        Some(change) => change.at,
        // No result is known, so the gap may have begun at any time.
        None if row.status.state == State::Unknown => Wall(i64::MIN),
        // The state is known, but `recent` lacks the change that led to it.
        None => row.status.since,
    }
}

/// Whether a check result or a pause made this change. Only a change to `unknown` that has no
/// reason comes from neither.
fn is_caused_by_result_or_pause(change: &Transition) -> bool {
    change.to != State::Unknown || change.reason != Reason::None
}
