//! Writes the overall status and the warnings of a target with `each`.
//!
//! Such a target is checked separately from each zone, and has an owner and a schedule like any other.
//! Instead of probing, the owner evaluates the per-zone checks, on schedule and whenever one of them changes.
//! The rules are in `docs/internals/zones.md`.

pub(crate) mod rules;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::alerting::{Condition, Kind, Warning};
use model::{
    CheckResult, Definition, Detail, DownIf, InconclusiveReason, Locations, Reason, State, Status,
    split_zone,
};

use super::{Effect, Verdicts, Warnings};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Row};
use crate::timing::{GATHER, RESTART, SPREAD};
use rules::{Data, ZoneState, decide, describe, outage_lasts, state_by_fresh_zones};

/// The state of all targets that are checked separately from each zone (`each`).
#[derive(Debug, Default)]
pub(crate) struct Overalls {
    all: BTreeMap<Slot, Overall>,
    /// The targets in `touched` are due for evaluation. The targets in `waiting` have a running timer, and
    /// are evaluated once a second.
    touched: BTreeSet<Slot>,
    waiting: BTreeSet<Slot>,
    /// The times at which three conditions began. In `stale_since`, a per-zone check has no fresh data. In
    /// `partial_since`, a target is down in too few zones to be down overall. In `falling_since`, an overall `down` is
    /// being delayed. Losing one of these times only delays a status change.
    stale_since: BTreeMap<Slot, Time>,
    partial_since: BTreeMap<Slot, Time>,
    falling_since: BTreeMap<Slot, Time>,
}

#[derive(Debug)]
struct Overall {
    checks: Box<[Slot]>,
    rules: Rules,
}

/// The settings of a target that determine its overall status.
#[derive(Clone, Copy, Debug)]
struct Rules {
    down_if: DownIf,
    rise: u16,
    /// The maximum number of checks that a zone needs to reach a verdict.
    checks: u16,
}

impl Rules {
    /// The longest time that a zone with a live node needs for a verdict. The overall status waits this long.
    fn verdict_time(self, row: &Row) -> Duration {
        let (interval, timeout) = row.pace();
        RESTART.max(interval * (u32::from(self.checks) + 1) + timeout)
    }
}

impl Overalls {
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.all.contains_key(&slot)
    }

    pub(crate) fn zone_checks(&self, slot: Slot) -> &[Slot] {
        self.all.get(&slot).map_or(&[], |overall| &overall.checks)
    }

    /// Records a target's definition and per-zone checks. `None` means that the target has no `each`.
    pub(super) fn define(&mut self, slot: Slot, overall: Option<(Arc<Definition>, Box<[Slot]>)>) {
        self.forget_timers(slot);
        self.all.remove(&slot);
        if let Some((definition, checks)) = overall
            && let Some(Locations::Each(_, down_if)) = definition.from
        {
            let rule = definition.rule;
            let rules = Rules {
                down_if,
                rise: rule.rise,
                checks: rule.of.max(rule.rise),
            };
            self.all.insert(slot, Overall { checks, rules });
            self.touched.insert(slot);
        }
    }

    fn forget_timers(&mut self, slot: Slot) {
        if let Some(overall) = self.all.get(&slot) {
            for check in &overall.checks {
                self.stale_since.remove(check);
            }
        }
        self.partial_since.remove(&slot);
        self.falling_since.remove(&slot);
    }

    pub(super) fn touch(&mut self, slot: Slot) {
        if self.contains(slot) {
            self.touched.insert(slot);
        }
    }

    /// Marks the targets with a running timer for evaluation. Call it once a second.
    pub(super) fn retry(&mut self) {
        self.touched.append(&mut self.waiting);
    }

    pub(crate) fn is_due(&self) -> bool {
        !self.touched.is_empty()
    }
}

/// Returns how long `condition` has held for a slot. The start times are kept in `all`.
fn update_timer(
    all: &mut BTreeMap<Slot, Time>,
    slot: Slot,
    now: Time,
    condition: bool,
) -> Duration {
    if condition {
        return now.since(*all.entry(slot).or_insert(now));
    }
    all.remove(&slot);
    Duration::ZERO
}

impl Verdicts {
    /// Records a target's definition and per-zone checks. `None` means that the target has no `each`.
    pub(crate) fn define_overall(
        &mut self,
        slot: Slot,
        overall: Option<(Arc<Definition>, Box<[Slot]>)>,
    ) {
        self.overalls.define(slot, overall);
    }

    /// How long an outage in some zone has gone unreported, with neither an overall `down` nor a warning. The
    /// time comes from the stored statuses, so it does not restart when the owner changes.
    fn unreported_for(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) -> Option<Duration> {
        let lasted = self.down_for(cx, slot)?;
        let row = cx.row(slot);
        let mut stored = warnings
            .get(row.name())
            .into_iter()
            .flat_map(|all| all.iter());
        let has_warning = stored.any(|warning| matches!(warning, Warning::Partial(_)));
        if row.is_outage() || row.is_paused() || has_warning {
            return None;
        }

        // Exclude the time before this node started or woke up, since a report may not have arrived yet.
        Some(lasted.min(cx.continuity.running_for(cx.now)))
    }

    /// The time since a target last went down in a zone or changed its overall state, whichever is later.
    /// `None` if no zone sees it down.
    fn down_for(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let last_down = self
            .overalls
            .zone_checks(slot)
            .iter()
            .map(|check| cx.row(*check))
            .filter(|check| check.state() == State::Down)
            .map(Row::since)
            .max()?;
        let since = last_down.max(cx.row(slot).since());

        let millis = u64::try_from(cx.wall().0 - since.0);
        Some(Duration::from_millis(millis.unwrap_or(0)))
    }

    /// Whether a zone with fresh data reports a target as down.
    pub(crate) fn has_current_failure(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut checks = self.overalls.zone_checks(slot).iter();
        checks
            .any(|&check| cx.row(check).state() == State::Down && self.has_result(cx, check, None))
    }

    /// If a zone sees an outage that the owning peer has not reported yet, returns (time waited, time limit).
    /// After the limit, the target has a gap, because an owner on a lossy link may never report the outage.
    pub(crate) fn awaited_report(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) -> Option<(Duration, Duration)> {
        let rules = self.overalls.all.get(&slot)?.rules;
        if cx.owns(slot) || Defect::PartialIsSilent.is_in(cx.defect) {
            return None;
        }

        let waited = self.unreported_for(cx, slot, warnings)?;
        let limit = rules.verdict_time(cx.row(slot)) + RESTART / 2;
        Some((waited, limit))
    }

    /// Schedules an evaluation of a target's overall status, if the target has per-zone checks (`each`).
    pub(crate) fn touch_overall(&mut self, slot: Slot) {
        self.overalls.touch(slot);
    }

    /// Schedules an evaluation of the overall status to which the changed row in `slot` belongs, if any.
    pub(crate) fn touch_overall_of(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if self.overalls.all.is_empty() {
            return;
        }
        let (name, _zone) = split_zone(cx.row(slot).name());
        if let Some(entry) = cx.known(name) {
            self.overalls.touch(entry.slot);
        }
    }

    /// Evaluates one of the targets whose zones have changed.
    pub(crate) fn evaluate_next(&mut self, cx: &mut Context<'_>, warnings: &Warnings) {
        if let Some(slot) = self.overalls.touched.pop_first() {
            self.evaluate_overall(cx, slot, warnings);
        }
    }

    /// Evaluates the overall status of a target with per-zone checks (`each`) when its check is due.
    pub(crate) fn check_overall(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) {
        if self.evaluate_overall(cx, slot, warnings) {
            // The evaluation wrote to the store too late for the write to be sent in this turn. Schedule
            // another evaluation, only to force another turn that sends the write.
            self.overalls.touch(slot);
        }
    }

    /// Combines a target's per-zone checks into its overall status. Returns whether anything was written.
    fn evaluate_overall(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) -> bool {
        let Some(overall) = self.overalls.all.get(&slot) else {
            self.overalls.forget_timers(slot);
            return false;
        };
        if !cx.owns(slot) || cx.is_booting {
            self.overalls.forget_timers(slot);
            return false;
        }
        if cx.row(slot).is_paused() {
            self.overalls.forget_timers(slot);
            self.drop_partial_warning(cx, slot, warnings);
            return false;
        }

        let rules = overall.rules;
        let version_before = cx.cluster.store.version();
        let checks: Vec<Row> = overall
            .checks
            .iter()
            .map(|check| cx.row(*check).clone())
            .collect();
        let waited = self.unreported_for(cx, slot, warnings).unwrap_or_default();
        let zones: Vec<ZoneState<'_>> = checks
            .iter()
            .map(|check| self.zone_state(cx, check, rules, waited))
            .collect();

        // If every zone is up and the stored status says just that, there is no status to write.
        let is_calm = zones.iter().all(|zone| zone.is_fresh(State::Up))
            && cx.row(slot).state() == State::Up
            && cx.row(slot).status().detail.is_none()
            && !self.unstored.contains_key(&slot);
        let result = if is_calm {
            self.overalls.falling_since.remove(&slot);
            CheckResult::Passed
        } else {
            self.update_status(cx, slot, rules, &zones, warnings)
        };
        self.update_overall_warnings(cx, slot, rules, &zones, warnings);
        self.effects.push_back(Effect::Overall(slot, result));

        // Advance the watermark even if no zone has fresh data. A zone's data becomes fresh only when a
        // watermark arrives, so a watermark that waited for fresh data could cause a deadlock.
        let active = &mut cx.active[slot.index()];
        active.last_start = cx.now;
        active.was_checked = true;
        active.counters = Counters::new(active.counters.state);
        self.advance_watermark(cx, slot);

        let is_warning = |effect: &Effect| matches!(effect, Effect::Warnings(..));
        cx.cluster.store.version() != version_before || self.effects.iter().any(is_warning)
    }

    /// The state of a per-zone check, and how far it can be trusted. `waited` is how long an outage in some
    /// zone has gone unreported.
    fn zone_state<'a>(
        &mut self,
        cx: &Context<'_>,
        check: &'a Row,
        rules: Rules,
        waited: Duration,
    ) -> ZoneState<'a> {
        let now = cx.now;
        let wall = cx.wall();

        // A check whose zone has no live node is shown as `unknown`, so use the row behind that mask.
        let masked = cx.masked(check.slot);
        let real = masked.unwrap_or(check);
        let state = real.state();
        let is_masked = masked.is_some();
        let status = (state != State::Up).then(|| real.status());
        let reason = status.as_ref().map_or(Reason::None, |status| status.reason);
        let detail = status
            .as_ref()
            .and_then(|status| Some(status.detail.as_ref()?.for_node()));
        let trace_id = detail.and_then(Detail::trace_id);

        let has_verdict = matches!(state, State::Up | State::Down) || reason == Reason::Unconfirmed;
        let is_recent = cx.is_alone || !cx.view().is_stale_remotely(check, now, || wall);
        let is_fresh = has_verdict && is_recent && self.gap_cause(cx, check.slot).is_none();

        // Wait for data that is not fresh, but only for a limited time.
        let stale_for = update_timer(&mut self.overalls.stale_since, check.slot, now, !is_fresh);
        let verdict_time = rules.verdict_time(check);
        let limit = if is_masked { RESTART } else { verdict_time };
        let data = if is_fresh || Defect::StaleZonesCount.is_in(cx.defect) {
            Data::Fresh
        } else if stale_for < limit && waited < verdict_time {
            Data::Awaited
        } else {
            Data::Missing
        };

        ZoneState {
            zone: check.zone().unwrap_or_default(),
            state,
            reason,
            trace_id,
            data,
        }
    }

    /// Writes a new overall status if the zones call for one. Returns the result for the uptime history.
    fn update_status(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        rules: Rules,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) -> CheckResult {
        let status = self.newest_status(cx, slot);
        let wanted = self.wanted_status(cx, slot, rules, zones, &status, warnings);
        let is_falling = matches!(wanted, Some((State::Down, _))) && !status.is_outage();
        let falling_for = update_timer(&mut self.overalls.falling_since, slot, cx.now, is_falling);

        let Some((state, reason)) = wanted else {
            if zones.iter().any(|zone| zone.data == Data::Awaited) {
                self.overalls.waiting.insert(slot);
            }
            if let Some(cause) = self.permanent_cause_in_all_zones(cx, slot) {
                self.declare_permanent_gap(cx, slot, cause);
            }
            return CheckResult::Inconclusive(InconclusiveReason::Waiting);
        };

        // Delay an overall `down` while some zone sees the target as up. Zones fail within moments of each
        // other, and one notification should name all the failing zones.
        let is_split = zones.iter().any(|zone| zone.reports(State::Up));
        let (_, timeout) = cx.row(slot).pace();
        let is_early = is_falling && is_split && falling_for < GATHER.min(timeout + SPREAD);
        if is_early && !Defect::FirstZoneDecides.is_in(cx.defect) {
            self.overalls.waiting.insert(slot);
            return CheckResult::Failed(reason);
        }

        let detail = describe(zones);
        let is_transition =
            state != status.state || (state == State::Unknown && reason != status.reason);
        if is_transition {
            self.declare(cx, slot, state, reason, detail);
        } else if reason != status.reason || detail.clone().map(Into::into) != status.detail {
            // Only the reason or detail has changed. Do not count that as a transition, so that it causes no
            // event and loses against a concurrent change of state.
            let amended = Status {
                reason,
                detail: detail.map(Into::into),
                ..status
            };
            self.write_entry(cx, slot, amended, None);
        }

        match state {
            State::Up => CheckResult::Passed,
            State::Down | State::Unknown | State::Paused => CheckResult::Failed(reason),
        }
    }

    /// If every zone has a permanent gap cause for the target, returns that of the last zone.
    fn permanent_cause_in_all_zones(
        &self,
        cx: &Context<'_>,
        slot: Slot,
    ) -> Option<InconclusiveReason> {
        let checks = self.overalls.zone_checks(slot).iter();
        let causes = checks.map(|check| cx.row(*check).permanent_gap_cause());
        causes.reduce(Option::and).flatten()
    }

    /// The state and reason that the target should have; `None` to keep the present ones.
    fn wanted_status(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        rules: Rules,
        zones: &[ZoneState<'_>],
        status: &Status,
        warnings: &Warnings,
    ) -> Option<(State, Reason)> {
        let down_if = if Defect::DownIfIgnored.is_in(cx.defect) {
            DownIf::Any
        } else {
            rules.down_if
        };
        let Some(decided) = decide(down_if, zones) else {
            return status_while_undecided(down_if, zones, status);
        };
        let has_lost_zone = zones.iter().any(|zone| zone.data == Data::Missing);

        if decided == State::Down {
            // The healthy zones may have stopped sending data, so that only failing zones remain. Keep the
            // target up, unless another zone has gone down since the partial outage was reported.
            if has_lost_zone
                && status.state == State::Up
                && let Some(reported_at) = partial_since(warnings, cx.row(slot))
                && !self.has_zone_entered(cx, slot, State::Down, reported_at)
            {
                return Some((State::Up, Reason::None));
            }

            // Prefer the reason of a zone in which the failure is not mere silence.
            let down = zones.iter().filter(|zone| zone.is_fresh(State::Down));
            let reasons = down.map(|zone| zone.reason);
            if let Some(reason) = reasons.min_by_key(|reason| reason.is_silent()) {
                return Some((State::Down, reason));
            }
        }

        // If the failing zones have only stopped sending data, that is not a recovery. Keep the status.
        if status.is_outage() && has_lost_zone && outage_lasts(down_if, zones) {
            return None;
        }
        // Keep it too if the failure behind a `down` may still be on its way to this node.
        if status.state == State::Down && self.may_await_cause(cx, slot, status.since, zones) {
            return None;
        }
        Some((State::Up, Reason::None))
    }

    /// Whether the per-zone status that caused an overall `down` or a warning at time `at` may not have
    /// reached this node yet. The overall status can be replicated first, while all zones appear up.
    fn may_await_cause(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        at: Wall,
        zones: &[ZoneState<'_>],
    ) -> bool {
        // The failing zone may have recovered just before `at`, so include recoveries up to 10 s earlier.
        let since = Wall(at.0 - 10_000);
        let may_lag = cx.wall().0.abs_diff(at.0) < 45_000
            || zones.iter().any(|zone| zone.data != Data::Fresh);
        may_lag
            && zones.iter().all(|zone| zone.state == State::Up)
            && !self.has_zone_entered(cx, slot, State::Up, since)
    }

    /// Whether the target has entered `state` in some zone at or after `since`.
    fn has_zone_entered(&self, cx: &Context<'_>, slot: Slot, state: State, since: Wall) -> bool {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut checks = checks.map(|check| cx.row(*check));
        checks.any(|check| check.state() == state && check.since() >= since)
    }

    /// Raises or ends the warning about a partial outage, and copies the zones' warnings to the target.
    fn update_overall_warnings(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        rules: Rules,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) {
        // The zones with fresh data may already justify an overall `down`, while the verdict waits for
        // another zone. Do not warn about a partial outage then, because it may turn out to be a full one.
        let may_fall = state_by_fresh_zones(rules.down_if, zones) == Some(State::Down)
            && !self.awaits_only_watermarks(cx, slot, rules, zones);
        let is_up = cx.active[slot.index()].counters.state == State::Up;
        let is_failing_somewhere = zones
            .iter()
            .any(|zone| zone.is_fresh(State::Down) || zone.is_unconfirmed());
        let is_partial = is_up && !may_fall && is_failing_somewhere;
        let lasted = update_timer(&mut self.overalls.partial_since, slot, cx.now, is_partial);
        if !is_partial && warnings.is_empty() {
            return;
        }

        let stored = warnings
            .get(cx.row(slot).name())
            .cloned()
            .unwrap_or_default();
        let stored_of = |kind| {
            stored
                .iter()
                .find(|warning| warning.incident().kind == kind)
                .cloned()
        };

        // Keep the partial-outage warning during a full outage, since ending it would look like a recovery.
        let begins = is_partial && self.is_lasting_partial(cx, slot, rules, lasted);
        let partial = stored_of(Kind::Condition(Condition::Partial))
            .filter(|warning| !is_up || self.may_still_fail(cx, slot, warning, zones))
            .or_else(|| begins.then(|| Warning::Partial(cx.wall())));

        // Time alone can begin or end that warning, so evaluate the target again in a second.
        let is_about_to_begin = is_partial && partial.is_none();
        let is_about_to_end = partial.is_some() && !is_failing_somewhere;
        if is_about_to_begin || is_about_to_end {
            self.overalls.waiting.insert(slot);
        }

        let earliest = |kind| self.earliest_zone_warning(cx, slot, kind, warnings);
        let wanted = Vec::from_iter(Kind::ALL.iter().filter_map(|&kind| match kind {
            Kind::Condition(Condition::Partial) => partial.clone(),
            // A stored warning about slowness stays unchanged for as long as any zone has one.
            Kind::Condition(Condition::Slow) => {
                earliest(kind).map(|slow| stored_of(kind).unwrap_or(slow))
            }
            _ => earliest(kind),
        }));
        if wanted != *stored {
            self.effects.push_back(Effect::Warnings(slot, wanted));
        }
    }

    /// Whether the partial outage that `warning` reports may continue in some zone.
    fn may_still_fail(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warning: &Warning,
        zones: &[ZoneState<'_>],
    ) -> bool {
        let may_fail = |zone: &ZoneState<'_>| match zone.state {
            State::Up => false,
            State::Down => true,
            State::Unknown | State::Paused => zone.data != Data::Missing,
        };
        zones.iter().any(may_fail)
            || self.may_await_cause(cx, slot, warning.incident().began, zones)
    }

    /// The earliest warning of one kind among a target's per-zone checks. The higher level wins a tie.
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

    /// Whether the overall verdict waits only for the first watermark of a zone that is up. That watermark
    /// can take two intervals to arrive after this node's start.
    fn awaits_only_watermarks(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        rules: Rules,
        zones: &[ZoneState<'_>],
    ) -> bool {
        let has_just_started = cx.continuity.running_for(cx.now) < rules.verdict_time(cx.row(slot));
        let awaits_healthy_zone = zones
            .iter()
            .any(|zone| zone.state == State::Up && zone.data == Data::Awaited);
        let mut checks = self.overalls.zone_checks(slot).iter();

        has_just_started
            && decide(rules.down_if, zones).is_none()
            && awaits_healthy_zone
            && checks.all(|check| self.gap_cause(cx, *check).is_none())
    }

    /// Ends a paused target's partial-outage warning, so that resuming the target does not send it again.
    fn drop_partial_warning(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) {
        let stored = warnings.get(cx.row(slot).name());
        let mut warnings = stored.map_or_else(Vec::new, |all| all.to_vec());
        if warnings
            .pop_if(|last| matches!(last, Warning::Partial(_)))
            .is_some()
        {
            self.effects.push_back(Effect::Warnings(slot, warnings));
        }
    }

    /// Whether a partial outage has lasted too long to be merely the start or the end of a full outage.
    fn is_lasting_partial(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        rules: Rules,
        lasted: Duration,
    ) -> bool {
        let (interval, timeout) = cx.row(slot).pace();

        // At the start of a full outage, the other zones need time to fail too. `lasted` restarts when the
        // owner changes, so also use `down_for`, which comes from stored statuses.
        let partial_for = lasted.max(self.down_for(cx, slot).unwrap_or_default());
        let is_past_start = partial_for >= interval + timeout + SPREAD;

        // At the end of a full outage, the remaining zones need time to recover too.
        let status = self.newest_status(cx, slot);
        let up_for = Duration::from_millis(cx.wall().0.abs_diff(status.since.0));
        let is_first_status = status.transition <= 1;
        let is_past_end =
            is_first_status || up_for.max(lasted) >= rises_in(rules, interval, timeout);

        is_past_start && is_past_end && !Defect::PartialIsSilent.is_in(cx.defect)
    }
}

/// The state and reason that a target should have while its zones allow no decision; `None` to keep the
/// present ones. Only an unconfirmed outage can begin or end then.
fn status_while_undecided(
    down_if: DownIf,
    zones: &[ZoneState<'_>],
    status: &Status,
) -> Option<(State, Reason)> {
    let is_up_somewhere = zones.iter().any(|zone| zone.reports(State::Up));
    let is_unconfirmed_somewhere = zones.iter().any(ZoneState::is_unconfirmed);

    if is_up_somewhere {
        let is_refuted = status.is_unconfirmed()
            && state_by_fresh_zones(down_if, zones) != Some(State::Down)
            && !is_unconfirmed_somewhere;
        is_refuted.then_some((State::Up, Reason::None))
    } else {
        let begins_outage = is_unconfirmed_somewhere && !status.is_outage();
        begins_outage.then_some((State::Unknown, Reason::Unconfirmed))
    }
}

/// When a target's partial outage was reported, if it has that warning.
fn partial_since(warnings: &Warnings, row: &Row) -> Option<Wall> {
    let stored = warnings.get(row.name())?;
    stored.iter().find_map(|warning| match warning {
        Warning::Partial(since) => Some(*since),
        _ => None,
    })
}

/// How long a zone needs to report a target as up again.
fn rises_in(rules: Rules, interval: Duration, timeout: Duration) -> Duration {
    interval * u32::from(rules.rise) + timeout + SPREAD
}
