//! Collects a target's [`Facts`], and opens or closes its gap according to them.

use base::{Slot, Time, Wall};
use model::{Reason, State, Transition};

use crate::alerts::{self, after};
use crate::context::Context;
use crate::defect::Defect;
use crate::incidents::Incidents;
use crate::incidents::condition::{Facts, Gap, OutageFacts, ResultWait};
use crate::targets::{OpenRow, Role};
use crate::timing::{CLOCK_AHEAD, CONFIRM_MAX, OUTAGE_OUTDATED_AFTER};
use crate::verdicts::{Cause, Verdicts};

impl Incidents {
    /// Leaves [`Facts::gap`] for the caller to fill in. `previous_wait` is the wait that the last
    /// examination left running.
    pub(super) fn collect_facts(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        row: &OpenRow,
        gap_cause: Option<&Cause>,
        previous_wait: ResultWait,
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
            previous_wait,
        );

        let notified_start = self.alerts.notified_outage_start(row.name());
        // A zone that still fails can keep the notified outage open, although the target is up.
        let ongoing_zone_failure = notified_start
            .and_then(|began| self.failure_that_prolongs_outage(cx, verdicts, slot, row, began));

        let has_changed_since_notified =
            notified_start.is_some_and(|began| began < earliest_start_of_current_incident(row));

        // The incident is about this node's uplink, which still loses packets. A single result may
        // then be luck.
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
            ongoing_zone_failure,
            is_lossy,
        }
    }

    /// A target that is checked from each zone can turn `up` merely because healthy zones are back
    /// online, so a zone that still fails prolongs the notified outage. That does not apply if an
    /// operator has since changed the target's zones or paused it.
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
        verdicts.ongoing_zone_failure(cx, slot, began)
    }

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
        let outdated_at = after(began, OUTAGE_OUTDATED_AFTER);
        let began_long_ago = outdated_at < wall;
        let is_from_wrong_clock = began > after(wall, CLOCK_AHEAD);

        // The target could not be checked because this node had lost its network, which is back.
        let is_reconnected =
            gap_cause.is_some_and(Cause::is_lost_path) && !verdicts.uplink().is_lost();

        // `has_outage` is true for a gap too, but only a real outage counts here.
        let is_known_to_alerts =
            self.alerts.has_outage(row.name()) && !self.alerts.has_gap(row.name());

        // If this node owns the target and was disconnected, the target may have recovered without
        // the status showing it.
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

    /// `cause` is why no node can check the target now, or `None` if one can.
    pub(super) fn update_gap(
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
        let wall = cx.wall();

        // A gap may be dated back, but not into the previous incident.
        let not_before = earliest_start_of_current_incident(row);

        self.journal_gaps.record_without_result_since(
            slot,
            wall,
            not_before,
            cause.without_result_for,
        );

        let earliest_start = earliest_gap_start(cx, slot, not_before, wall);
        let incident_start =
            self.gaps
                .open_or_update(cx.now, wall, slot, earliest_start, &row.definition, cause);
        match incident_start {
            Some(since) => Gap::Lasting {
                since,
                returned_at: self.uplink_or_zone_returned_at(cx, slot, cause),
            },
            None => Gap::Young,
        }
    }

    /// A gap whose cause is gone stays open until the target has a recent result, a pause or an
    /// outage.
    fn close_gap_if_answered(&mut self, slot: Slot, facts: &Facts) -> Gap {
        let is_answered = facts.is_confirmed || facts.outage.is_some();
        if self.gaps.is_open(slot) && !is_answered {
            return Gap::Ending;
        }
        self.gaps.close(slot);
        Gap::None
    }

    /// When the lost uplink or zone that kept a target from being checked returned, if it has.
    /// The alert about that gap then waits for the next check, which may end the gap.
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
        // `None` is less than any `Some`, so this is the latest time that is known.
        uplink_returned.max(zone_returned)
    }

    /// When this node's zone was lost, if the target's outage directly follows that loss. That is
    /// assumed if the target is checked from only one zone, this node owns it and has just started,
    /// and no check has passed since.
    pub(super) fn preceding_zone_loss(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        row: &OpenRow,
    ) -> Option<Wall> {
        let follows_zone_loss = cx.zones_of(slot).is_some_and(|zones| zones.len() == 1)
            && cx.owns(slot)
            && !cx.active[slot.index()].has_passed
            && cx.now.since(cx.members().began()) < row.definition.verdict_time() + CONFIRM_MAX;
        self.zone_lost_at.filter(|_| follows_zone_loss)
    }
}

/// Whether a recent check supports a target's status, or the target is paused.
fn is_status_confirmed(
    cx: &Context<'_>,
    verdicts: &Verdicts,
    slot: Slot,
    has_outage: bool,
    gap_cause: Option<&Cause>,
    wait: ResultWait,
) -> bool {
    // Only a check that has run since this node learned of an outage confirms it. A running wait
    // has that time, and otherwise it is now. Without an outage, any recent check will do.
    let needs_check_since = has_outage.then(|| wait.needs_check_since().unwrap_or(cx.now));
    let has_result = gap_cause.is_none() && verdicts.has_result(cx, slot, needs_check_since);
    has_result || cx.row(slot).is_paused() || Defect::IncidentsNeedNoEvidence.is_in(cx.defect)
}

/// How far a new gap may be dated back if it continues a gap from before this node's restart. A
/// result ends a gap, so if this node has had one for the target, the gap starts now, at `wall`.
/// Otherwise, it may reach back to the target's [`earliest_start_of_current_incident`].
fn earliest_gap_start(cx: &Context<'_>, slot: Slot, boundary: Wall, wall: Wall) -> Wall {
    let last_settled_check = cx.active[slot.index()].passed_or_settled.get();
    let has_had_result_here = last_settled_check.is_some();
    if has_had_result_here { wall } else { boundary }
}

/// The time that separates a target's current incident from its earlier incidents. Usually that is
/// the last change of state that a result or a pause caused.
///
/// For example, if a shop recovered at 10:00, a gap that is found at 10:05 cannot be dated before
/// 10:00, and an alert with a start of 09:50 is about an earlier incident.
pub(super) fn earliest_start_of_current_incident(row: &OpenRow) -> Wall {
    // A permanent gap, such as a denied address, lasts until the config changes. Such a gap
    // continues any outage that it has interrupted, so go back to the last recovery.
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
