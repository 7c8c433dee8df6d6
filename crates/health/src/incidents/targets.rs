//! Turns each target's row into a `Subject`, which describes the target to the alerts state machine.
//!
//! A gap in the results is an incident like an outage. An incident is *pending* while this node
//! lacks the evidence to begin or end it, and is then examined again every second.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

use super::{Effect, Incidents};
use crate::active_checks::Role;
use crate::alerts::{self, Absences, Key, Subject};
use crate::context::Context;
use crate::defect::Defect;
use crate::definition::split_zone;
use crate::gaps::{Cause, unseen_member, zone_loss};
use crate::outcome::{InconclusiveReason, Reason};
use crate::pause::Pauses;
use crate::row::OpenRow;
use crate::status::State;
use crate::verdicts::Verdicts;

/// The age from which an outage is old news. If a node first learns of an outage this late, a partition or
/// restart delayed the news, and the outage may already be over.
const OLD: Duration = Duration::from_secs(10);
/// How long to wait for a check to confirm an [`OLD`] outage. After that, sinks are notified anyway.
const CONFIRM_MAX: Duration = Duration::from_secs(20);
/// Over a lossy link, a gap's incident ends only after results have kept coming for this long plus two
/// intervals. A single result may be luck, and the next gap would then cause another alert.
const STEADY: Duration = Duration::from_secs(45);
/// After a lost zone returns, the time of its loss stays in the store for this long.
const ZONE_LOSS_KEPT: Duration = Duration::from_secs(30);

impl Incidents {
    /// Stores the start times of gaps and absences, and re-examines pending incidents. Called once a second.
    pub(crate) fn review(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        self.core.await_targets(cx.cluster.revisions.is_pending());
        self.touched.extend(self.gaps.poll(cx.now));
        // Store the time at which each absent peer went missing, but only if the live nodes are not a
        // majority. In a majority, the other live nodes remember those times while this node restarts.
        let is_minority = cx.cluster.living_in(None) * 2 <= cx.cluster.others() + 1;
        let absences = self.absences.starts().take_while(|_| is_minority);
        // Store the time at which each absent zone was lost, so that its nodes can read it when they return.
        let zones =
            (self.absences.starts()).filter(|(id, _)| alerts::node_as_zone(&id[1..]).is_some());
        let zones =
            zones.map(|(id, since)| (zone_loss(&id[2..]), (since, cx.now + ZONE_LOSS_KEPT)));
        self.zone_losses.extend(zones);
        self.zone_losses.retain(|_, (_, until)| *until > cx.now);
        let zones = (self.zone_losses.iter()).map(|(key, (since, _))| (Arc::clone(key), *since));
        let unseen = (cx.cluster.unseen_members()).filter(|(_, name)| self.is_node_out(name));
        let unseen = unseen.map(|(id, name)| (unseen_member(name), Wall(id.0.cast_signed())));
        let facts = absences.chain(zones).chain(unseen).collect();
        if let Some(value) = self.gaps.take_change(cx.now, facts) {
            let key = Key::Gaps(Arc::clone(&cx.cluster.name));
            self.write_entry(cx, key, Some(value).filter(|it| !it.is_empty()));
        }
        let pending = std::mem::take(&mut self.pending);
        for (&slot, &until) in pending
            .iter()
            .filter(|(slot, _)| cx.targets.rows().get(**slot).is_some())
        {
            if until.is_some_and(|until| needs_check(cx, slot, until - CONFIRM_MAX)) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
            if until.is_some_and(|until| until <= cx.now)
                || verdicts.has_result(cx, slot, until.map(|it| it - CONFIRM_MAX))
            {
                self.touched.push(slot);
            }
        }
        self.pending = pending;
        let due = self.reports_due.extract_if(.., |_, at| *at <= cx.now);
        self.touched.extend(due.map(|(slot, _)| slot));
        self.rechecks
            .retain(|_, at| cx.now.since(*at) < CONFIRM_MAX);
        let due = (self.rechecks.iter()).filter(|(slot, at)| needs_check(cx, **slot, **at));
        self.effects
            .extend(due.map(|(slot, _)| Effect::CheckSoon(*slot)));
    }

    /// After a partition, schedules early checks of this node's down targets. The node that notifies the
    /// sinks waits only [`CONFIRM_MAX`] for a check to confirm an outage. That wait may end before the next
    /// regular check.
    pub(super) fn recheck_outages(&mut self, cx: &Context<'_>) {
        // A target that is being handed to the returned node may come back, if that node yields it.
        let owned = cx.active.iter().filter(|(_, it)| it.role != Role::None);
        for (slot, _) in owned.filter(|(_, it)| it.counters.state == State::Down) {
            let target = split_zone(cx.row(slot).name()).0;
            if !self.core.has_outage_by_sink(target).all(|has| has) {
                self.rechecks.entry(slot).or_insert(cx.now);
            }
        }
    }

    /// Puts all outages on hold after a long stall, because they may have ended meanwhile.
    pub(super) fn make_outages_pending(&mut self, cx: &Context<'_>, away: Duration) {
        if away <= OLD {
            return;
        }
        (self.absences, self.are_members_old) = (Absences::default(), true);
        for entry in self.core.outages().filter_map(|name| cx.known(name)) {
            self.pending.insert(entry.slot, Some(cx.now + CONFIRM_MAX));
            self.touched.push(entry.slot);
        }
    }

    pub(super) fn update_subjects(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
    ) {
        for name in std::mem::take(&mut self.gone) {
            // Skip a removed target if a new one with the same name has been added since.
            if cx.known(&name).is_none() {
                self.handle(cx, alerts::Input::Subject(name, None));
            }
        }
        let mut touched = match self.touched.len().saturating_sub(self.slice) {
            0 => std::mem::take(&mut self.touched),
            rest => self.touched.split_off(rest),
        };
        // A per-zone check has no alerts of its own. Examine its parent target, which may now have a gap.
        touched = Vec::from_iter(touched.into_iter().filter_map(|slot| {
            match split_zone(cx.targets.rows().get(slot)?.name()) {
                (_, None) => Some(slot),
                (target, Some(_)) => Some(cx.known(target)?.slot),
            }
        }));
        touched.sort_unstable();
        touched.dedup();
        for slot in touched {
            if !self.is_watching && !self.may_have_gap(cx, verdicts, slot) {
                continue;
            }
            let subject = self.subject_of(cx, verdicts, pauses, slot);
            self.note_gap(slot, subject.as_ref());
            let subject = subject.map(|it| self.holds.apply(cx, verdicts, slot, it));
            if let Some(subject) = subject.filter(|_| self.is_watching) {
                let name = Arc::clone(&subject.name);
                self.handle(cx, alerts::Input::Subject(name, Some(Arc::new(subject))));
            }
        }
    }

    /// Returns the cause of a target's gap, or `None` if the target has no gap.
    ///
    /// A target that is checked from each zone may be down in one zone before its owner reports the failure.
    /// If the target has a gap, the time spent waiting for that report counts towards the gap's alert delay.
    /// If the owner keeps going missing, an overdue report is itself a gap.
    fn cause_of_gap(&mut self, cx: &Context<'_>, verdicts: &Verdicts, slot: Slot) -> Option<Cause> {
        self.reports_due.remove(&slot);
        let cause = verdicts.gap_cause(cx, slot);
        let report = verdicts.awaited_report(cx, slot, &self.warnings);
        let Some(((delay, limit), owner)) = report.zip(cx.cluster.ownership.owners(slot).next())
        else {
            return cause;
        };
        let is_flapping = (self.unsteady.get(&owner.name)).is_some_and(|it| it.is_flapping());
        // A late report from the owner keeps an open gap open, because over a lossy link the gap's first
        // cause comes and goes. This applies only if the zone's failure is current: a zone that was absent
        // may still show a failure that ended long ago.
        let is_current = verdicts.has_current_failure(cx, slot);
        let is_overdue = delay >= limit && (is_flapping || is_current && self.gaps.is_open(slot));
        if !is_overdue {
            let wait = limit.saturating_sub(delay).max(OLD / 2);
            self.reports_due.insert(slot, cx.now + wait);
        }
        if !is_overdue && !is_current {
            return cause;
        }
        let cause = is_overdue.then(Cause::silent_owner).or(cause)?;
        Some(Cause {
            delay: delay.max(cause.delay),
            ..cause
        })
    }

    fn subject_of(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        slot: Slot,
    ) -> Option<Subject> {
        let (now, wall) = (cx.now, cx.wall());
        let cause = self.cause_of_gap(cx, verdicts, slot);
        let gap_began = self.gaps.incident(slot);
        let cause = cause.filter(|_| !Defect::GapsAreSilent.is_in(cx.defect));
        // While a target's zones have no live node, its row is masked as `unknown`. Use the real status
        // behind the mask, so that an ongoing outage does not alert a second time.
        let row = cx.masked(slot).unwrap_or_else(|| cx.row(slot));
        let is_new = row.transition() == 0 && !self.core.knows(row.name());
        let row = (!is_new || cause.is_some()).then(|| row.open());
        let waited = self.pending.remove(&slot).flatten();
        let steady_at = self.steady.remove(&slot);
        let was_recovering = self.recovering.remove(&slot);
        // News of an outage may have been delayed by a partition, and the outage may be over. Only a check
        // that ran after this node learned of the outage (`since`) can therefore confirm it.
        let is_outage = row.as_ref().is_some_and(|row| row.is_outage());
        let since = is_outage.then(|| waited.map_or(now, |until| until - CONFIRM_MAX));
        let is_confirmed = cause.is_none() && verdicts.has_result(cx, slot, since)
            || cx.row(slot).is_paused()
            || Defect::IncidentsNeedNoEvidence.is_in(cx.defect);
        let gap = match (&row, &cause) {
            (Some(row), Some(cause)) => {
                let has_had_result = cx.active[slot.index()].passed.get().is_some();
                let floor = if has_had_result { wall } else { gap_floor(row) };
                self.findings
                    .unchecked(slot, (wall, gap_floor(row)), cause.delay);
                self.gaps
                    .open((now, wall), (slot, floor), &row.definition, cause)
            }
            // The gap's cause is gone, but the target has no new result yet. Keep the gap open, because over
            // a lossy link the cause comes and goes, and the gap must not restart each time.
            (Some(row), None) if self.gaps.is_open(slot) && !is_confirmed && !row.is_outage() => {
                self.pending.insert(slot, None);
                None
            }
            _ => {
                self.gaps.close(slot);
                None
            }
        };
        let row = row?;
        let warnings = self.warnings.get(row.name());
        let warnings = warnings.map_or(&[][..], |warnings| warnings);
        let mut subject = Subject::of((&row.definition, &row.status), warnings, wall, self.probes);
        alerts::add_long_pause(&mut subject, pauses, &row, wall);
        if row.is_outage() {
            // The target may have recovered while the uplink was down. If the uplink has just returned,
            // extend the wait for confirmation by the `rise` checks that a recovery needs.
            let is_reconnected =
                cause.as_ref().is_some_and(Cause::is_no_uplink) && !verdicts.uplink().is_lost();
            let rise = row.definition.interval * u32::from(row.definition.rule.rise);
            let until = waited.unwrap_or(now + CONFIRM_MAX + rise * u32::from(is_reconnected));
            // Measure the outage's age from its start, not from its verdict, as a partition can delay votes.
            let outage = subject.incident(alerts::Kind::Outage);
            let began = outage.map_or(row.status.since, |it| it.began);
            let is_misdated = began > alerts::after(wall, alerts::AHEAD);
            let is_late = (alerts::after(began, OLD) < wall || is_misdated)
                && (waited.is_some()
                    || !self.core.has_outage(row.name())
                    || self.core.has_gap(row.name())
                    || is_reconnected && cx.owns(slot));
            // Once a down target has passed a check on this node, treat the target as recovering. Keep doing
            // so after this node has handed the target over (`Role::None`).
            let active = &cx.active[slot.index()];
            let has_passed =
                active.counters.successes > 0 || was_recovering && active.role == Role::None;
            let is_recovering = has_passed && now < until + rise;
            let is_first_verdict = cx.zones_of(slot).is_some_and(|it| it.len() == 1)
                && cx.owns(slot)
                && !active.has_passed
                && now.since(cx.cluster.began()) < row.definition.verdict_time() + CONFIRM_MAX;
            let before = gap_began.or(self.core.known_outage(row.name()));
            let subject =
                subject.continuing(before.or(self.zone_lost_at.filter(|_| is_first_verdict)));
            if is_confirmed || !is_late || until <= now && !is_recovering {
                return Some(subject);
            }
            self.recovering.extend(is_recovering.then_some(slot));
            self.pending.insert(slot, Some(until));
            return Some(subject.pending());
        }
        let floor = gap_floor(&row);
        if let Some((since, cause)) = gap.zip(cause.clone()) {
            // After a restart, keep the incident's original start, so the sinks' `after` delays do not reset.
            let since = since.min(self.core.outage_began(row.name()).unwrap_or(since));
            let zones = cx.zones_of(slot).filter(|_| cause.is_no_live_node());
            let zones = zones.map_or(&[][..], |zones| zones);
            // If the uplink or zone has just returned, delay the alert. The next check may end the gap.
            let wait = OLD + row.definition.timeout;
            let restored = verdicts
                .uplink()
                .restored()
                .filter(|_| cause.is_no_uplink())
                .max(self.gaps.returned(slot));
            let subject = subject.unchecked((since, floor), (cause.reason, cause.detail), zones);
            let Some(until) = restored.map(|at| at + wait).filter(|it| *it > now) else {
                return Some(subject);
            };
            self.pending.insert(slot, Some(until));
            return Some(subject.pending());
        }
        let Some(began) = self.core.outage_began(row.name()) else {
            self.relocated.remove(&slot);
            return Some(subject);
        };
        if let Some(reason) = verdicts.lasting_failure(cx, slot, began)
            && began < floor
            && !self.relocated.contains(&slot)
            && !row.is_paused()
        {
            return Some(subject.still_down(began, reason));
        }
        // The target has an open incident but is not down. A gap does not change the status, so no state
        // change will end the incident. Wait for a check result instead.
        let is_lossy = verdicts.uplink().loses_packets(now) && self.core.lacks_uplink(row.name());
        let steady_at = steady_at.unwrap_or(now + STEADY + row.definition.interval * 2);
        if is_confirmed && (!is_lossy || steady_at <= now) || began < floor {
            return Some(subject);
        }
        if cause.is_none() {
            self.pending.insert(slot, None);
            self.steady
                .extend(is_confirmed.then_some((slot, steady_at)));
        }
        let cause =
            cause.or_else(|| is_lossy.then(|| Cause::of(InconclusiveReason::NothingAnswers, None)));
        let cause = cause.unwrap_or_else(Cause::no_result);
        Some(
            subject
                .unchecked((wall, floor), (cause.reason, cause.detail), &[])
                .pending(),
        )
    }
}

/// Whether to check a down target ahead of its schedule. `since` is when the target's alert was put on hold.
/// A check is needed if none has started since then, or if the target has begun to recover.
fn needs_check(cx: &Context<'_>, slot: Slot, since: Time) -> bool {
    let active = &cx.active[slot.index()];
    active.role != Role::None
        && cx.row(slot).is_outage()
        && active.interval > CONFIRM_MAX / 2
        && cx.now.since(active.last_start) >= CONFIRM_MAX / 4
        && (active.last_start < since || active.counters.successes > 0)
}

/// Returns the earliest possible start of a gap: the time of the last state change by a result or a pause.
fn gap_floor(row: &OpenRow) -> Wall {
    let mut transitions = row.status.recent.iter();
    let last = transitions.rfind(|it| it.to != State::Unknown || it.reason != Reason::None);
    match last {
        Some(last) => last.at,
        None if row.status.state == State::Unknown => Wall(i64::MIN),
        None => row.status.since,
    }
}
