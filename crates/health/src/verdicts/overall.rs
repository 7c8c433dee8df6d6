//! Writes the overall status and the warnings of a target with `each`.
//!
//! Such a target is checked separately from each zone, and has an owner and a schedule like any other.
//! Instead of probing, the owner evaluates the per-zone checks, on schedule and whenever one of them changes.
//! The rules are in `docs/internals/zones.md`.

pub(crate) mod rules;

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
use crate::timing::{GATHER, RESTART, SPREAD};
use rules::{Data, ZoneState, by_fresh, decide, describe, lasts};

/// The state of all targets that are checked separately from each zone (`each`).
#[derive(Debug, Default)]
pub(crate) struct Overalls {
    all: BTreeMap<Slot, Overall>,
    /// The targets in `touched` are due for evaluation. The targets in `waiting` have a running timer, and
    /// are evaluated once a second.
    touched: BTreeSet<Slot>,
    waiting: BTreeSet<Slot>,
    /// The times at which three conditions began. In `stale`, a per-zone check has no fresh data. In
    /// `partial`, a target is down in too few zones to be down overall. In `falling`, an overall `down` is
    /// being delayed. Losing one of these times only delays a status change.
    stale: BTreeMap<Slot, Time>,
    partial: BTreeMap<Slot, Time>,
    falling: BTreeMap<Slot, Time>,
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
    fn verdict_time(self, (interval, timeout): (Duration, Duration)) -> Duration {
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
        for check in self.all.get(&slot).iter().flat_map(|it| &it.checks) {
            self.stale.remove(check);
        }
        self.partial.remove(&slot);
        self.falling.remove(&slot);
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
fn timer(all: &mut BTreeMap<Slot, Time>, slot: Slot, now: Time, condition: bool) -> Duration {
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
        let mut stored = warnings.get(row.name()).into_iter().flat_map(|it| &**it);
        if row.is_outage() || row.is_paused() || stored.any(|it| matches!(it, Warning::Partial(_)))
        {
            return None;
        }
        // Exclude the time before this node started or woke up, since a report may not have arrived yet.
        Some(lasted.min(cx.continuity.running_for(cx.now)))
    }

    /// The time since a target last went down in a zone or changed its overall state, whichever is later.
    /// `None` if no zone sees it down.
    fn down_for(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let checks = self.overalls.zone_checks(slot).iter().map(|it| cx.row(*it));
        let down = checks.filter(|it| it.state() == State::Down);
        let since = down.map(crate::Row::since).max()?.max(cx.row(slot).since());
        let millis = u64::try_from(cx.wall().0 - since.0);
        Some(Duration::from_millis(millis.unwrap_or(0)))
    }

    /// Whether a zone with fresh data reports a target as down.
    pub(crate) fn has_current_failure(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut checks = self.overalls.zone_checks(slot).iter();
        checks.any(|it| cx.row(*it).state() == State::Down && self.has_result(cx, *it, None))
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
        let is_awaited = !cx.owns(slot) && !Defect::PartialIsSilent.is_in(cx.defect);
        let lasted = self
            .unreported_for(cx, slot, warnings)
            .filter(|_| is_awaited)?;
        Some((
            lasted,
            rules.verdict_time(cx.row(slot).pace()) + RESTART / 2,
        ))
    }

    /// Schedules an evaluation of a target's overall status, if the target has per-zone checks (`each`).
    pub(crate) fn touch_overall(&mut self, slot: Slot) {
        self.overalls.touch(slot);
    }

    /// Schedules an evaluation of the overall status to which the changed row in `slot` belongs, if any.
    pub(crate) fn touch_overall_of(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if !self.overalls.all.is_empty()
            && let Some(entry) = cx.known(split_zone(cx.row(slot).name()).0)
        {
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
        let overall = self.overalls.all.get(&slot);
        let is_mine = overall.is_some() && cx.owns(slot) && !cx.row(slot).is_paused();
        let Some(overall) = overall.filter(|_| is_mine && !cx.is_booting) else {
            self.overalls.forget_timers(slot);
            if self.overalls.contains(slot) && cx.owns(slot) && !cx.is_booting {
                self.drop_partial_warning(cx, slot, warnings);
            }
            return false;
        };
        let rules = overall.rules;
        let written = cx.cluster.store.version();
        let checks = overall.checks.iter().map(|check| cx.row(*check).clone());
        let checks: Vec<_> = checks.collect();
        let waited = self.unreported_for(cx, slot, warnings).unwrap_or_default();
        let zones = checks.iter();
        let zones = zones.map(|check| self.zone_state(cx, check, rules, waited));
        let zones: Vec<ZoneState<'_>> = zones.collect();
        let is_calm = zones.iter().all(|zone| zone.is_fresh(State::Up))
            && cx.row(slot).state() == State::Up
            && cx.row(slot).status().detail.is_none()
            && !self.ahead.contains_key(&slot);
        let result = match is_calm {
            true => CheckResult::Passed,
            false => self.update_status(cx, slot, rules, &zones, warnings),
        };
        self.update_overall_warnings(cx, slot, rules, &zones, warnings);
        if is_calm {
            self.overalls.falling.remove(&slot);
        }
        self.effects.push_back(Effect::Overall(slot, result));
        // Advance the watermark even if no zone has fresh data. A zone's data becomes fresh only when a
        // watermark arrives, so a watermark that waited for fresh data could cause a deadlock.
        let active = &mut cx.active[slot.index()];
        (active.last_start, active.was_checked) = (cx.now, true);
        active.counters = crate::targets::Counters::new(active.counters.state);
        self.advance_watermark(cx, slot);
        let has_warned = |it: &Effect| matches!(it, Effect::Warnings(..));
        cx.cluster.store.version() != written || self.effects.iter().any(has_warned)
    }

    fn zone_state<'a>(
        &mut self,
        cx: &Context<'_>,
        check: &'a crate::Row,
        rules: Rules,
        waited: Duration,
    ) -> ZoneState<'a> {
        let now = cx.now;
        let wall = cx.wall();
        let masked = cx.masked(check.slot);
        let real = masked.unwrap_or(check);
        let state = real.state();
        let is_masked = masked.is_some();
        let status = (state != State::Up).then(|| real.status());
        let reason = status.as_ref().map_or(Reason::None, |it| it.reason);
        let detail = status
            .as_ref()
            .and_then(|it| Some(it.detail.as_ref()?.for_node()));
        let trace_id = detail.and_then(Detail::trace_id);
        let has_verdict = matches!(state, State::Up | State::Down) || reason == Reason::Unconfirmed;
        let is_recent = cx.is_alone || !cx.view().is_stale_remotely(check, now, || wall);
        let is_fresh = has_verdict && is_recent && self.gap_cause(cx, check.slot).is_none();
        let stale_for = timer(&mut self.overalls.stale, check.slot, now, !is_fresh);
        let verdict_time = rules.verdict_time(check.pace());
        let limit = if is_masked { RESTART } else { verdict_time };
        let data = match () {
            () if is_fresh || Defect::StaleZonesCount.is_in(cx.defect) => Data::Fresh,
            () if stale_for < limit && waited < verdict_time => Data::Awaited,
            () => Data::Missing,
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
        let status = self.newest(cx, slot);
        let wanted = self.wanted_status(cx, slot, rules, zones, &status, warnings);
        let detail = describe(zones);
        // Delay an overall `down` while some zone sees the target as up. Zones fail within moments of each
        // other, and one notification should name all the failing zones.
        let is_split = zones
            .iter()
            .any(|zone| zone.state == State::Up && zone.data != Data::Missing);
        let is_falling =
            wanted.is_some_and(|(state, _)| state == State::Down) && !status.is_outage();
        let waited = timer(&mut self.overalls.falling, slot, cx.now, is_falling);
        let is_early = !Defect::FirstZoneDecides.is_in(cx.defect)
            && is_falling
            && is_split
            && waited < GATHER.min(cx.row(slot).pace().1 + SPREAD);
        if is_early || wanted.is_none() && zones.iter().any(|zone| zone.data == Data::Awaited) {
            self.overalls.waiting.insert(slot);
        }
        let Some((state, reason)) = wanted else {
            let checks = self.overalls.zone_checks(slot).iter();
            let obstacles = checks.map(|check| cx.row(*check).obstacle());
            if let Some(in_all_zones) = obstacles.reduce(Option::and).flatten() {
                self.declare_obstacle(cx, slot, in_all_zones);
            }
            return CheckResult::Inconclusive(InconclusiveReason::Waiting);
        };
        if is_early {
            return CheckResult::Failed(reason);
        }
        if state != status.state || state == State::Unknown && reason != status.reason {
            self.declare(cx, slot, state, reason, detail);
        } else if reason != status.reason || detail.clone().map(Into::into) != status.detail {
            // Only the reason or detail has changed. Do not count that as a transition, so that it causes no
            // event and loses against a concurrent change of state.
            self.write_entry(
                cx,
                slot,
                Status {
                    reason,
                    detail: detail.map(Into::into),
                    ..status
                },
                None,
            );
        }
        match state {
            State::Up => CheckResult::Passed,
            State::Down | State::Unknown | State::Paused => CheckResult::Failed(reason),
        }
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
        let is_blunt = Defect::DownIfIgnored.is_in(cx.defect);
        let down_if = if is_blunt { DownIf::Any } else { rules.down_if };
        let warnings = warnings.get(cx.row(slot).name());
        let partial_since = warnings.and_then(|all| {
            all.iter().find_map(|warning| match warning {
                Warning::Partial(since) if status.state == State::Up => Some(*since),
                _ => None,
            })
        });
        let is_complete = zones.iter().all(|zone| zone.data != Data::Missing);
        let unconfirmed = (State::Unknown, Reason::Unconfirmed);
        let down = zones.iter().filter(|zone| zone.is_fresh(State::Down));
        let reason = down.map(|zone| zone.reason).min_by_key(|it| it.is_silent());
        match (decide(down_if, zones), reason) {
            // The healthy zones have stopped sending data, so only failing zones remain. Keep the target up,
            // unless another zone has gone down since the partial outage was reported.
            (Some(State::Down), _)
                if !is_complete
                    && partial_since
                        .is_some_and(|at| !self.has_turned(cx, slot, State::Down, at)) =>
            {
                Some((State::Up, Reason::None))
            }
            (Some(State::Down), Some(reason)) => Some((State::Down, reason)),
            // The failing zones have stopped sending data, which is not a recovery. Keep the status.
            (Some(_), _) if status.is_outage() && !is_complete && lasts(down_if, zones) => None,
            (Some(_), _)
                if status.state == State::Down
                    && self.lacks_cause(cx, slot, status.since, zones) =>
            {
                None
            }
            (Some(_), _) => Some((State::Up, Reason::None)),
            (None, _) => {
                let is_up =
                    |zone: &ZoneState<'_>| zone.state == State::Up && zone.data != Data::Missing;
                if !zones.iter().any(is_up) {
                    let is_failing = zones.iter().any(ZoneState::is_unconfirmed);
                    return (is_failing && !status.is_outage()).then_some(unconfirmed);
                }
                let is_refuted = status.is_unconfirmed()
                    && by_fresh(down_if, zones) != Some(State::Down)
                    && !zones.iter().any(ZoneState::is_unconfirmed);
                is_refuted.then_some((State::Up, Reason::None))
            }
        }
    }

    /// Whether the per-zone status that caused an overall `down` or a warning at time `at` may not have
    /// reached this node yet. The overall status can be replicated first, while all zones appear up.
    fn lacks_cause(&self, cx: &Context<'_>, slot: Slot, at: Wall, zones: &[ZoneState<'_>]) -> bool {
        // The failing zone may have recovered just before `at`, so include recoveries up to 10 s earlier.
        let since = Wall(at.0 - 10_000);
        let may_lag = cx.wall().0.abs_diff(at.0) < 45_000
            || zones.iter().any(|zone| zone.data != Data::Fresh);
        may_lag
            && zones.iter().all(|zone| zone.state == State::Up)
            && !self.has_turned(cx, slot, State::Up, since)
    }

    /// Whether the target has entered `state` in some zone at or after `since`.
    fn has_turned(&self, cx: &Context<'_>, slot: Slot, state: State, since: Wall) -> bool {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut checks = checks.map(|it| cx.row(*it));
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
        let is_failing = |zone: &ZoneState<'_>| zone.is_fresh(State::Down) || zone.is_unconfirmed();
        let state = cx.active[slot.index()].counters.state;
        // The zones with fresh data may already justify an overall `down`, while the verdict waits for
        // another zone. Do not warn about a partial outage then, because it may turn out to be a full one.
        let may_fall = by_fresh(rules.down_if, zones) == Some(State::Down)
            && !self.awaits_only_watermarks(cx, slot, rules, zones);
        let is_partial = state == State::Up && !may_fall && zones.iter().any(is_failing);
        let lasted = timer(&mut self.overalls.partial, slot, cx.now, is_partial);
        if !is_partial && warnings.is_empty() {
            return;
        }
        let of = |slot: Slot| warnings.get(cx.row(slot).name());
        let stored = of(slot).cloned().unwrap_or_default();
        let find = |kind| stored.iter().find(|it| it.incident().kind == kind).cloned();
        let checks = self.overalls.zone_checks(slot).iter();
        let found = checks
            .filter_map(|check| of(*check))
            .flat_map(|all| all.iter());
        let first = |kind| {
            let of_kind = found.clone().filter(|it| it.incident().kind == kind);
            of_kind
                .min_by_key(|it| (it.incident().began, u8::MAX - it.incident().level))
                .cloned()
        };
        let slow = first(Kind::Condition(Condition::Slow))
            .map(|slow| find(Kind::Condition(Condition::Slow)).unwrap_or(slow));
        let may_fail = |zone: &ZoneState<'_>| {
            zone.state == State::Down || zone.state != State::Up && zone.data != Data::Missing
        };
        // Keep the partial-outage warning during a full outage, since ending it would look like a recovery.
        let is_open = |warning: &Warning| {
            state != State::Up
                || zones.iter().any(may_fail)
                || self.lacks_cause(cx, slot, warning.incident().began, zones)
        };
        let wall = cx.wall();
        let begins = is_partial && self.is_settled(cx, slot, rules, lasted);
        let partial = find(Kind::Condition(Condition::Partial)).filter(is_open);
        let partial = partial.or(begins.then_some(Warning::Partial(wall)));
        let is_waiting =
            is_partial && partial.is_none() || partial.is_some() && !zones.iter().any(is_failing);
        let warnings = Vec::from_iter(Kind::ALL.iter().filter_map(|kind| match kind {
            Kind::Condition(Condition::Slow) => slow.clone(),
            Kind::Condition(Condition::Partial) => partial.clone(),
            kind => first(*kind),
        }));
        if is_waiting {
            self.overalls.waiting.insert(slot);
        }
        if warnings != *stored {
            self.effects.push_back(Effect::Warnings(slot, warnings));
        }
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
        let mut checks = self.overalls.zone_checks(slot).iter();
        cx.continuity.running_for(cx.now) < rules.verdict_time(cx.row(slot).pace())
            && decide(rules.down_if, zones).is_none()
            && zones
                .iter()
                .any(|it| it.state == State::Up && it.data == Data::Awaited)
            && checks.all(|it| self.gap_cause(cx, *it).is_none())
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
    fn is_settled(&self, cx: &Context<'_>, slot: Slot, rules: Rules, lasted: Duration) -> bool {
        let (interval, timeout) = cx.row(slot).pace();
        let status = self.newest(cx, slot);
        let up_for = Duration::from_millis(cx.wall().0.abs_diff(status.since.0));
        // `lasted` restarts when the owner changes, so also use `down_for`, which comes from stored statuses.
        lasted.max(self.down_for(cx, slot).unwrap_or_default()) >= interval + timeout + SPREAD
            && (status.transition <= 1 || up_for.max(lasted) >= rises_in(rules, interval, timeout))
            && !Defect::PartialIsSilent.is_in(cx.defect)
    }
}

/// How long a zone needs to report a target as up again.
fn rises_in(rules: Rules, interval: Duration, timeout: Duration) -> Duration {
    interval * u32::from(rules.rise) + timeout + SPREAD
}
