//! Raises and ends the warning about a [partial outage](super::Overalls), and copies the warnings
//! of the per-zone checks, such as an expiring certificate, to their target.
//!
//! Zones do not fail or recover at the same moment, so a full outage usually begins and ends as a
//! partial one. The warning is therefore raised only once the partial outage has lasted.

use std::cmp::Reverse;

use base::{Duration, Slot, Wall};
use model::State;
use model::alerting::{Condition, Kind, Warning};

use super::rules::{Data, ZoneState, decided_state, state_by_fresh_zones};
use super::{Settings, track_duration_of};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Row;
use crate::timing::SPREAD;
use crate::verdicts::{Effect, Verdicts, Warnings};

impl Verdicts {
    pub(super) fn update_overall_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) {
        let partial = self.decide_partial_warning(cx, slot, settings, zones, warnings);
        // Usually no target has any warning, so there is nothing to copy or to end.
        if partial.is_none() && warnings.is_empty() {
            return;
        }

        let stored = stored_warnings(warnings, cx.row(slot));
        let earliest_in_zones = |kind| self.earliest_zone_warning(cx, slot, kind, warnings);
        let wanted = Vec::from_iter(Kind::ALL.iter().filter_map(|&kind| match kind {
            Kind::Condition(Condition::Partial) => partial.clone(),
            // Keep the stored warning while any zone is slow, so that its start and latency do not
            // change when one zone recovers.
            Kind::Condition(Condition::Slow) => {
                let in_zone = earliest_in_zones(kind)?;
                Some(warning_of_kind(stored, kind).cloned().unwrap_or(in_zone))
            }
            _ => earliest_in_zones(kind),
        }));

        if wanted != stored {
            self.effects.push_back(Effect::Warnings(slot, wanted));
        }
    }

    /// Also updates the timer of the partial outage, and schedules another evaluation if the result
    /// may change with time alone.
    fn decide_partial_warning(
        &mut self,
        cx: &Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) -> Option<Warning> {
        let is_up = cx.active[slot.index()].counters.state == State::Up;
        let is_failing_somewhere = zones
            .iter()
            .any(|zone| zone.sees_now(State::Down) || zone.is_unconfirmed());
        // If the fresh zones amount to `down`, which only the others hold back, the outage may yet
        // prove to be a full one.
        let may_be_full_outage = || {
            state_by_fresh_zones(settings.down_if, zones) == Some(State::Down)
                && !self.awaits_only_watermarks(cx, slot, settings, zones)
        };
        let is_partial = is_up && is_failing_somewhere && !may_be_full_outage();
        let timers = &mut self.overalls.partial_since;
        let partial_for = track_duration_of(timers, slot, cx.now, is_partial);

        // Keep a stored warning while the partial outage may continue. Also keep it while the whole
        // target is not up, because ending the warning then would look like a recovery.
        let stored = stored_warnings(warnings, cx.row(slot));
        if let Some(stored) = warning_of_kind(stored, Kind::Condition(Condition::Partial))
            && (!is_up || self.may_partial_outage_continue(cx, slot, stored, zones))
        {
            if !is_failing_somewhere {
                // No zone fails now, so look again soon whether the warning can end.
                self.overalls.due_next_second.insert(slot);
            }
            return Some(stored.clone());
        }

        if !is_partial {
            return None;
        }
        if self.is_lasting_partial(cx, slot, settings, partial_for) {
            return Some(Warning::Partial(cx.wall()));
        }

        // It is too early to warn.
        self.overalls.due_next_second.insert(slot);
        None
    }

    /// Whether it is too early to end the `warning` about a partial outage: some zone may still be
    /// failing, or a zone's failure has yet to reach this node.
    fn may_partial_outage_continue(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warning: &Warning,
        zones: &[ZoneState<'_>],
    ) -> bool {
        let may_fail = |zone: &ZoneState<'_>| match zone.state {
            State::Up => false,
            State::Down => true,
            // The zone has no verdict yet. Wait for one, unless the zone has stopped reporting.
            State::Unknown | State::Paused => zone.data != Data::Missing,
        };
        zones.iter().any(may_fail)
            || self.may_zone_failure_be_in_transit(cx, slot, warning.incident().began, zones)
    }

    /// The earliest warning of one `kind` among a target's per-zone checks, if any has one. Of two that began
    /// together, the more severe one is returned.
    fn earliest_zone_warning(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        kind: Kind,
        warnings: &Warnings,
    ) -> Option<Warning> {
        self.overalls
            .zone_checks(slot)
            .iter()
            .filter_map(|check| warnings.get(cx.row(*check).name()))
            .flat_map(|all| all.iter())
            .filter(|warning| warning.incident().kind == kind)
            .min_by_key(|warning| (warning.incident().began, Reverse(warning.incident().level)))
            .cloned()
    }

    /// Whether the overall state is undecided only because this node has just started, and still
    /// awaits a healthy zone's first watermark.
    fn awaits_only_watermarks(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
    ) -> bool {
        // The first watermark takes up to two intervals, and `verdict_time` is longer than that.
        let first_watermark_due_within = settings.verdict_time(cx.row(slot));
        let has_just_started = cx.continuity.running_for(cx.now) < first_watermark_due_within;
        let awaits_healthy_zone = zones
            .iter()
            .any(|zone| zone.state == State::Up && zone.data == Data::Awaited);
        let is_undecided = || decided_state(settings.down_if, zones).is_none();
        // A zone that cannot check the target lacks more than a watermark.
        let can_all_zones_check = || {
            let mut checks = self.overalls.zone_checks(slot).iter();
            checks.all(|check| self.gap_cause(cx, *check).is_none())
        };

        has_just_started && awaits_healthy_zone && is_undecided() && can_all_zones_check()
    }

    /// Ends a paused target's partial-outage warning, so that resuming the target does not send it again.
    pub(super) fn drop_partial_warning(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) {
        let stored = warnings.get(cx.row(slot).name());
        let mut warnings = stored.map_or_else(Vec::new, |all| all.to_vec());
        let partial = warnings.pop_if(|last| matches!(last, Warning::Partial(_)));
        if partial.is_some() {
            self.effects.push_back(Effect::Warnings(slot, warnings));
        }
    }

    /// Whether a partial outage has lasted too long to be merely the start or the end of a full outage.
    /// `observed_for` is how long this node has seen it as the owner.
    fn is_lasting_partial(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        settings: Settings,
        observed_for: Duration,
    ) -> bool {
        let (interval, timeout) = cx.row(slot).interval_and_timeout();

        // The other zones need one more check to fail, and its status must spread. The longer of two
        // measures counts: `observed_for` restarts when the owner changes, whereas `stored_age`
        // restarts when a further zone goes down.
        let stored_age = self.zone_outage_age(cx, slot).unwrap_or_default();
        if observed_for.max(stored_age) < interval + timeout + SPREAD {
            return false;
        }

        // After a full outage, a shop may be `up` again while `us` still needs one more pass.
        // `abs_diff` keeps a status that a wrong clock has dated in the future from delaying the warning.
        let status = self.newest_status(cx, slot);
        let status_age = Duration::from_millis(cx.wall().0.abs_diff(status.since.0));
        let recovery_time = interval * u32::from(settings.rise) + timeout + SPREAD;
        let is_first_status = status.transition <= 1;
        let may_be_recovering = !is_first_status && status_age.max(observed_for) < recovery_time;

        !may_be_recovering && !Defect::PartialIsSilent.is_in(cx.defect)
    }
}

fn stored_warnings<'a>(warnings: &'a Warnings, row: &Row) -> &'a [Warning] {
    warnings.get(row.name()).map_or(&[], |stored| stored)
}

fn warning_of_kind(warnings: &[Warning], kind: Kind) -> Option<&Warning> {
    warnings
        .iter()
        .find(|warning| warning.incident().kind == kind)
}

/// When a target's partial outage was reported, if it has that warning.
pub(super) fn partial_reported_at(warnings: &Warnings, row: &Row) -> Option<Wall> {
    let stored = warnings.get(row.name())?;
    stored.iter().find_map(|warning| match warning {
        Warning::Partial(since) => Some(*since),
        _ => None,
    })
}
