//! Turns each target's row into a `Subject`, which describes the target to the alerts state machine.
//!
//! A gap in the results is an incident like an outage. This file collects the facts, and `condition.rs` decides.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{InconclusiveReason, Onset, Reason, State, split_zone};

use super::condition::{Condition, Facts, Gap, Outage, Watch, condition};
use super::gaps::{unseen_member, zone_loss};
use super::{Effect, Incidents};
use crate::alerts::{self, Absences, Key, Subject, after};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{OpenRow, Pauses, Role};
use crate::timing::{CLOCK_AHEAD, CONFIRM_MAX, OLD_NEWS, ZONE_LOSS_KEPT};
use crate::verdicts::{Cause, Verdicts};

impl Incidents {
    /// Stores the start times of gaps and absences, and re-examines pending incidents. Called once a second.
    pub(crate) fn review(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        self.core.await_targets(cx.cluster.revision.is_pending);
        self.touched.extend(self.gaps.poll(cx.now));
        // Store the time at which each absent peer went missing, but only if the live nodes are not a
        // majority. In a majority, the other live nodes remember those times while this node restarts.
        let is_minority = cx.cluster.living_in(None) * 2 <= cx.members().others() + 1;
        let absences = self.absences.starts().take_while(|_| is_minority);
        // Store the time at which each absent zone was lost, so that its nodes can read it when they return.
        let zones =
            (self.absences.starts()).filter(|(id, _)| alerts::node_as_zone(&id[1..]).is_some());
        let zones =
            zones.map(|(id, since)| (zone_loss(&id[2..]), (since, cx.now + ZONE_LOSS_KEPT)));
        self.zone_losses.extend(zones);
        self.zone_losses.retain(|_, (_, until)| *until > cx.now);
        let zones = (self.zone_losses.iter()).map(|(key, (since, _))| (Arc::clone(key), *since));
        let unseen = (cx.members().unseen_members()).filter(|(_, name)| self.is_node_out(name));
        let unseen = unseen.map(|(id, name)| (unseen_member(name), Wall(id.0.cast_signed())));
        let facts = absences.chain(zones).chain(unseen).collect();
        if let Some(value) = self.gaps.take_change(cx.now, facts) {
            let key = Key::Gaps(Arc::clone(&cx.members().name));
            self.write_entry(cx, key, Some(value).filter(|it| !it.is_empty()));
        }
        // A backlog may still hold the targets of the last review. Adding them again could keep it from ending.
        let has_backlog = self.backlog_at.is_some() && !self.touched.is_empty();
        if !has_backlog {
            self.touched
                .extend(std::mem::take(&mut self.waiting_dependents));
        }
        let watches = self.watches.iter().map(|(slot, it)| (*slot, it.until));
        for (slot, until) in watches.filter(|(slot, _)| cx.targets.rows().get(*slot).is_some()) {
            if until.is_some_and(|until| needs_check(cx, slot, until - CONFIRM_MAX)) {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
            if has_backlog {
                continue;
            }
            if until.is_some_and(|until| until <= cx.now)
                || verdicts.has_result(cx, slot, until.map(|it| it - CONFIRM_MAX))
            {
                self.touched.push(slot);
            }
        }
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
    pub(super) fn make_outages_pending(&mut self, cx: &Context<'_>) {
        (self.absences, self.are_members_old) = (Absences::default(), true);
        for entry in self.core.outages().filter_map(|name| cx.known(name)) {
            self.watches.entry(entry.slot).or_default().until = Some(cx.now + CONFIRM_MAX);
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
        let is_flapping = cx.continuity.is_flapping(cx.now, &owner.name);
        // A late report from the owner keeps an open gap open, because over a lossy link the gap's first
        // cause comes and goes. This applies only if the zone's failure is current: a zone that was absent
        // may still show a failure that ended long ago.
        let is_current = verdicts.has_current_failure(cx, slot);
        let is_overdue = delay >= limit && (is_flapping || is_current && self.gaps.is_open(slot));
        if !is_overdue {
            let wait = limit.saturating_sub(delay).max(OLD_NEWS / 2);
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
        cx: &Context<'_>,
        verdicts: &Verdicts,
        pauses: &Pauses,
        slot: Slot,
    ) -> Option<Subject> {
        let wall = cx.wall();
        let cause = self.cause_of_gap(cx, verdicts, slot);
        let cause = cause.filter(|_| !Defect::GapsAreSilent.is_in(cx.defect));
        let gap_began = self.gaps.incident(slot);
        let watch = self.watches.remove(&slot);
        // While a target's zones have no live node, its row is masked as `unknown`. Use the real status
        // behind the mask, so that an ongoing outage does not alert a second time.
        let row = cx.masked(slot).unwrap_or_else(|| cx.row(slot));
        if row.transition() == 0 && !self.core.knows(row.name()) && cause.is_none() {
            self.gaps.close(slot);
            return None;
        }
        let row = row.open();
        let watch = watch.unwrap_or_default();
        let mut facts = self.facts(cx, verdicts, (slot, &row), cause.as_ref(), watch);
        facts.gap = self.update_gap(cx, (slot, &row), cause.as_ref(), &facts);
        let (condition, watch) = condition(&facts, watch, cx.now);
        self.watches.extend(watch.map(|it| (slot, it)));
        if condition == Condition::Clear && facts.notified.is_none() {
            self.relocated.remove(&slot);
        }
        let warnings = self.warnings.get(row.name());
        let warnings = warnings.map_or(&[][..], |warnings| warnings);
        let mut subject = Subject::of((&row.definition, &row.status), warnings, wall, self.probes);
        let titled = subject.depends_on.iter().filter_map(|name| {
            let title = cx.targets.rows().get(cx.known(name)?.slot)?.own_title()?;
            Some((Arc::clone(name), title.into()))
        });
        subject.dependency_titles = titled.collect();
        alerts::add_long_pause(&mut subject, pauses, &row, wall);
        let cause = cause.unwrap_or_else(|| match facts.is_lossy {
            true => Cause::of(InconclusiveReason::NothingAnswers, None),
            false => Cause::no_result(),
        });
        let zones = cx.zones_of(slot).filter(|_| cause.is_no_live_node());
        let why = (cause.reason, cause.detail);
        let floor = gap_floor(&row);
        if !subject.depends_on.is_empty() && verdicts.awaits_dependency(cx, &row) {
            subject.awaits_check = true;
            self.waiting_dependents.insert(slot);
        }
        let subject = match condition {
            Condition::Clear => return Some(subject),
            Condition::StillDown(began, reason) => return Some(subject.still_down(began, reason)),
            Condition::Outage | Condition::PendingOutage => {
                let before = gap_began.or(self.core.known_outage(row.name()));
                subject.continuing(before.or(self.zone_lost_before(cx, slot, &row)))
            }
            Condition::Gap(since) | Condition::PendingGap(since) => {
                // After a restart, keep the original start, so that the sinks' `after` delays do not reset.
                let notified = facts.notified.filter(|_| !facts.has_changed);
                let since = since.min(notified.unwrap_or(since));
                subject.onset = Some(gap_onset(
                    self.findings.start(slot, since),
                    subject.falls_in,
                ));
                subject.unchecked((since, floor), why, zones.map_or(&[], |zones| zones))
            }
            Condition::AwaitingResult => subject.unchecked((wall, floor), why, &[]),
        };
        let is_certain = matches!(condition, Condition::Outage | Condition::Gap(_));
        Some(if is_certain && !subject.awaits_check {
            subject
        } else {
            subject.pending()
        })
    }

    /// Collects the facts about a target, except for its gap.
    fn facts(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        (slot, row): (Slot, &OpenRow),
        cause: Option<&Cause>,
        watch: Watch,
    ) -> Facts {
        let name = row.name();
        let wall = cx.wall();
        let active = &cx.active[slot.index()];
        let outage = row.is_outage().then(|| {
            // Measure the age from the outage's start, not from its verdict, as a partition can delay votes.
            let began = alerts::outage(&row.status).map_or(row.status.since, |it| it.began);
            let is_reconnected =
                cause.is_some_and(Cause::is_no_uplink) && !verdicts.uplink().is_lost();
            let is_known = self.core.has_outage(name) && !self.core.has_gap(name);
            Outage {
                is_old: after(began, OLD_NEWS) < wall || began > after(wall, CLOCK_AHEAD),
                is_news: !is_known || is_reconnected && cx.owns(slot),
                is_reconnected,
                has_passed: (active.role != Role::None).then_some(active.counters.successes > 0),
            }
        });
        let learned_at = outage.map(|_| watch.until.map_or(cx.now, |until| until - CONFIRM_MAX));
        let notified = self.core.outage_began(name);
        let is_zonal = !self.relocated.contains(&slot) && !row.is_paused();
        Facts {
            interval: row.definition.interval,
            timeout: row.definition.timeout,
            rise: row.definition.rule.rise,
            outage,
            gap: Gap::None,
            is_confirmed: cause.is_none() && verdicts.has_result(cx, slot, learned_at)
                || cx.row(slot).is_paused()
                || Defect::IncidentsNeedNoEvidence.is_in(cx.defect),
            notified,
            has_changed: notified.is_some_and(|began| began < gap_floor(row)),
            lasting_failure: (notified.filter(|_| is_zonal))
                .and_then(|began| verdicts.lasting_failure(cx, slot, began)),
            is_lossy: verdicts.uplink().loses_packets(cx.now) && self.core.lacks_uplink(name),
        }
    }

    /// Opens, keeps or closes a target's gap.
    fn update_gap(
        &mut self,
        cx: &Context<'_>,
        (slot, row): (Slot, &OpenRow),
        cause: Option<&Cause>,
        facts: &Facts,
    ) -> Gap {
        let Some(cause) = cause else {
            if self.gaps.is_open(slot) && !facts.is_confirmed && facts.outage.is_none() {
                return Gap::Ending;
            }
            self.gaps.close(slot);
            return Gap::None;
        };
        let wall = cx.wall();
        let floor = gap_floor(row);
        self.findings.unchecked(slot, (wall, floor), cause.delay);
        let has_had_result = cx.active[slot.index()].passed.get().is_some();
        let floor = if has_had_result { wall } else { floor };
        let since = (self.gaps).open((cx.now, wall), (slot, floor), &row.definition, cause);
        let reconnected = cx.continuity.reconnected().filter(|_| cause.is_no_uplink());
        let returned = reconnected.max(self.gaps.returned(slot));
        since.map_or(Gap::Young, |since| Gap::Lasting(since, returned))
    }

    /// When this node's zone was lost, if the target's first verdict since then is this node's.
    fn zone_lost_before(&self, cx: &Context<'_>, slot: Slot, row: &OpenRow) -> Option<Wall> {
        let is_first_verdict = cx.zones_of(slot).is_some_and(|it| it.len() == 1)
            && cx.owns(slot)
            && !cx.active[slot.index()].has_passed
            && cx.now.since(cx.members().began()) < row.definition.verdict_time() + CONFIRM_MAX;
        self.zone_lost_at.filter(|_| is_first_verdict)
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

/// A gap's start counts as a failed check, and the check before it as passed.
fn gap_onset(start: Wall, between_checks: Duration) -> Onset {
    let millis = i64::try_from(between_checks.as_millis()).unwrap_or(i64::MAX);
    Onset {
        passed_at: Wall(start.0.saturating_sub(millis)),
        failed_at: start,
        address: None,
    }
}

/// Returns the earliest possible start of a gap: the time of the last state change by a result or a pause.
fn gap_floor(row: &OpenRow) -> Wall {
    if row.status.obstacle().is_some() {
        // The gap continues the alert of an outage that it interrupts, because nothing has recovered.
        return row.status.last_recovery();
    }
    let mut transitions = row.status.recent.iter();
    let last = transitions.rfind(|it| it.to != State::Unknown || it.reason != Reason::None);
    match last {
        Some(last) => last.at,
        None if row.status.state == State::Unknown => Wall(i64::MIN),
        None => row.status.since,
    }
}
