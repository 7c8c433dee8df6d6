//! Decides on the overall status of a target with [per-zone checks](super::Overalls), and writes
//! it.

use base::{Duration, Slot, Wall};
use model::{CheckResult, Detail, DownIf, InconclusiveReason, Reason, State, Status};

use super::rules::{
    Data, ZoneState, decided_state, describe_zones, lost_zones_keep_outage, state_by_fresh_zones,
};
use super::warnings::partial_reported_at;
use super::{Settings, UP, has_lost_zone, track_duration_of};
use crate::context::Context;
use crate::defect::Defect;
use crate::timing::{GATHER, SPREAD};
use crate::verdicts::{Verdicts, Warnings, Why};

/// How long an overall status may be replicated ahead of the per-zone status that has caused it.
const REPLICATION_LAG_MILLIS: u64 = 45_000;
/// How long before an overall `down` or a warning the zone that has caused it may already have recovered.
const EARLY_RECOVERY_MILLIS: i64 = 10_000;

impl Verdicts {
    /// Writes the overall status that a target's zones call for, and returns how this evaluation
    /// counts in the uptime history. A new `down` may be delayed for a few seconds, but counts as a
    /// failure at once.
    pub(super) fn update_overall_status(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) -> CheckResult {
        let current = self.newest_status(cx, slot);
        let wanted = self.wanted_status(cx, slot, settings, zones, &current, warnings);

        let is_going_down = matches!(wanted, Some((State::Down, _))) && !current.is_outage();
        let timers = &mut self.overalls.down_delayed_since;
        let delayed_for = track_duration_of(timers, slot, cx.now, is_going_down);

        let Some((state, reason)) = wanted else {
            // The wait for a zone's data may expire, so evaluate the target again in a second.
            if zones.iter().any(|zone| zone.data == Data::Awaited) {
                self.overalls.due_next_second.insert(slot);
            }

            // The status stays, unless every zone has a permanent gap. `None` sorts before any cause.
            let checks = self.overalls.zone_checks(slot).iter();
            let causes = checks.map(|check| cx.row(*check).permanent_gap_cause());
            if let Some(cause) = causes.min().flatten() {
                self.declare_permanent_gap(cx, slot, cause);
            }
            return CheckResult::Inconclusive(InconclusiveReason::Waiting);
        };

        if is_going_down && should_wait_for_other_zones(cx, slot, zones, delayed_for) {
            self.overalls.due_next_second.insert(slot);
            return CheckResult::Failed(reason);
        }

        let detail = describe_zones(zones);
        self.write_overall_status(cx, slot, current, state, Why { reason, detail });

        // `Unknown` is an unconfirmed outage here. The zones never call for `Paused`.
        match state {
            State::Up => CheckResult::Passed,
            State::Down | State::Unknown | State::Paused => CheckResult::Failed(reason),
        }
    }

    fn write_overall_status(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        current: Status,
        state: State,
        why: Why,
    ) {
        let Why { reason, detail } = why;

        // A new reason for `unknown` counts as a transition, because the reason decides whether
        // `unknown` is an outage.
        let has_new_reason = reason != current.reason;
        let is_transition = state != current.state || (state == State::Unknown && has_new_reason);
        if is_transition {
            return self.declare(cx, slot, state, reason, detail);
        }

        // Any other change is written without a transition, so it causes no event and cannot
        // override a transition that another node writes at the same time.
        let detail = detail.map(Into::into);
        if has_new_reason || detail != current.detail {
            let amended = Status {
                reason,
                detail,
                ..current
            };
            self.write_without_votes(cx, slot, amended);
        }
    }

    /// The overall state and reason that the `zones` call for, given the current `status`. Returns `None` if
    /// the current status must stay as it is.
    fn wanted_status(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
        status: &Status,
        warnings: &Warnings,
    ) -> Option<(State, Reason)> {
        let down_if = if Defect::DownIfIgnored.is_in(cx.defect) {
            DownIf::Any
        } else {
            settings.down_if
        };

        match decided_state(down_if, zones) {
            None => status_while_undecided(down_if, zones, status),
            Some(State::Down)
                if self.is_down_only_by_losing_healthy_zones(cx, slot, zones, status, warnings) =>
            {
                Some(UP)
            }
            Some(State::Down) => reason_of_outage(zones).map(|reason| (State::Down, reason)),
            Some(_up) if self.is_recovery_uncertain(cx, slot, down_if, zones, status) => None,
            Some(_up) => Some(UP),
        }
    }

    /// Whether the zones say `down` only because the healthy zones of a partial outage were lost.
    /// Nothing has got worse then, so the target stays up until a further zone goes down.
    fn is_down_only_by_losing_healthy_zones(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        zones: &[ZoneState<'_>],
        status: &Status,
        warnings: &Warnings,
    ) -> bool {
        has_lost_zone(zones)
            && status.state == State::Up
            && partial_reported_at(warnings, cx.row(slot))
                .is_some_and(|at| !self.has_zone_entered(cx, slot, State::Down, at))
    }

    /// Whether a target that now looks `up` from its zones might not really have recovered.
    fn is_recovery_uncertain(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        down_if: DownIf,
        zones: &[ZoneState<'_>],
        status: &Status,
    ) -> bool {
        // Silence is no recovery: a shop that is down from `eu` stays down if `eu` goes silent.
        let are_failing_zones_lost =
            status.is_outage() && has_lost_zone(zones) && lost_zones_keep_outage(down_if, zones);
        if are_failing_zones_lost {
            return true;
        }

        // The zones may look up only because a zone's failure has not been replicated here yet.
        status.state == State::Down
            && self.may_zone_failure_be_in_transit(cx, slot, status.since, zones)
    }

    /// Whether the zones may all look up only because one zone's failure has not reached this node
    /// yet. `reported_at` is when that failure caused an overall `down` or a warning.
    ///
    /// The report is a separate write, and can arrive before the failure. A new owner must not take
    /// that for a recovery.
    pub(super) fn may_zone_failure_be_in_transit(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        reported_at: Wall,
        zones: &[ZoneState<'_>],
    ) -> bool {
        // The failure can still arrive if the report is recent, or if some zone's data is behind.
        let is_recent = cx.wall().0.abs_diff(reported_at.0) < REPLICATION_LAG_MILLIS;
        let can_still_arrive = is_recent || zones.iter().any(|zone| zone.data != Data::Fresh);
        let all_appear_up = zones.iter().all(|zone| zone.state == State::Up);

        // A zone that came up around or after the report shows that the failure is already over.
        let shortly_before_report = Wall(reported_at.0 - EARLY_RECOVERY_MILLIS);
        let has_recovered = || self.has_zone_entered(cx, slot, State::Up, shortly_before_report);

        can_still_arrive && all_appear_up && !has_recovered()
    }

    fn has_zone_entered(&self, cx: &Context<'_>, slot: Slot, state: State, since: Wall) -> bool {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut checks = checks.map(|check| cx.row(*check));
        checks.any(|check| check.state() == state && check.since() >= since)
    }
}

/// Whether a new `down` should keep waiting for the zones that still see the target up. If a shop
/// fails in `eu` and a second later in `us`, the alert should name both.
fn should_wait_for_other_zones(
    cx: &Context<'_>,
    slot: Slot,
    zones: &[ZoneState<'_>],
    waited: Duration,
) -> bool {
    if Defect::FirstZoneDecides.is_in(cx.defect) {
        return false;
    }

    // Allow for a running check to time out and for its status to spread, but at most `GATHER`.
    let (_interval, timeout) = cx.row(slot).interval_and_timeout();
    let wait_max = GATHER.min(timeout + SPREAD);

    let is_up_somewhere = zones.iter().any(|zone| zone.saw_recently(State::Up));
    is_up_somewhere && waited < wait_max
}

/// The reason for an overall `down`; `None` if no zone sees the target down. A reason such as a
/// refused connection says more than the lack of any response, and is preferred.
fn reason_of_outage(zones: &[ZoneState<'_>]) -> Option<Reason> {
    let failing_zones = zones.iter().filter(|zone| zone.sees_now(State::Down));
    let reasons = failing_zones.map(|zone| zone.reason);
    // `false` sorts before `true`. The reason breaks ties, because the order of the zones depends
    // on their names.
    reasons.min_by_key(|reason| (reason.is_silent(), *reason))
}

/// The new status of a target whose zones add up to neither `up` nor `down`; `None` to keep it. The
/// only possible change is the start or the end of an unconfirmed outage.
fn status_while_undecided(
    down_if: DownIf,
    zones: &[ZoneState<'_>],
    status: &Status,
) -> Option<(State, Reason)> {
    let is_up_somewhere = zones.iter().any(|zone| zone.saw_recently(State::Up));
    let is_unconfirmed_somewhere = zones.iter().any(ZoneState::is_unconfirmed);

    if is_up_somewhere {
        let are_fresh_zones_down = state_by_fresh_zones(down_if, zones) == Some(State::Down);
        let have_zones_cleared = !is_unconfirmed_somewhere && !are_fresh_zones_down;
        let ends_outage = status.is_unconfirmed() && have_zones_cleared;
        ends_outage.then_some(UP)
    } else {
        // No zone sees the target up, so an unconfirmed outage in any zone counts for all.
        let begins_outage = is_unconfirmed_somewhere && !status.is_outage();
        begins_outage.then_some((State::Unknown, Reason::Unconfirmed))
    }
}

pub(super) fn trace_id_of(status: &Status) -> Option<u128> {
    Detail::trace_id(status.detail.as_ref()?.for_node())
}
