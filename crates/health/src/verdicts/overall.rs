//! Writes the overall status and the warnings of a target that is checked from each zone (`each`).
//!
//! For such a target, every node derives one hidden target per zone, a *per-zone check*, which is
//! probed and voted on like any other. The target that users see has the *overall* status. It has a
//! schedule and an *owner*, the node that writes its status, but the owner runs no probe. Instead
//! it *evaluates* the per-zone checks, on schedule and whenever one of them changes.
//!
//! The setting `down_if` says how many zones must fail. For example, with `majority` and three
//! zones, a failure in two makes the target `down`. A failure in one is a *partial outage*, which
//! only raises a warning (`warnings.rs`). An outage in a zone is *reported* once it has caused one
//! of the two.
//!
//! The hard part is that a zone may stop sending results, which must look like neither an outage
//! nor a recovery. A zone's [`Data`] is *fresh* if it has a recent result, *awaited* for a short
//! time after that, and then *missing*; such a zone is *lost*. `rules.rs` combines the zones, and
//! `docs/internals/zones.md` gives the reasons.
//!
//! Other terms:
//!
//! - A *verdict* is the decision that a target is up or down, which may take several checks.
//! - An *outage* is the state `down`, or `unknown` because too few voters have confirmed a failure
//!   (an *unconfirmed* outage).
//! - A *gap* is a time in which no node can check a target. Its cause is *permanent* if it lasts
//!   until the config changes, such as a denied address.
//! - A *watermark* tells peers since when an owner has checked all its targets. It is how this node
//!   knows that another zone's result is recent.

pub(crate) mod rules;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{
    CheckResult, Definition, Detail, DownIf, InconclusiveReason, Locations, Reason, State, Status,
    split_zone,
};

use super::{Effect, Verdicts, Warnings, Why};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Row};
use crate::timing::{GATHER, RESTART, SPREAD};
use rules::{
    Data, ZoneState, decided_state, describe_zones, lost_zones_keep_outage, state_by_fresh_zones,
};
use warnings::partial_reported_at;

/// The state and reason of a target that is up.
const UP: (State, Reason) = (State::Up, Reason::None);

/// How long an overall status may be replicated ahead of the per-zone status that has caused it.
const REPLICATION_LAG_MILLIS: u64 = 45_000;
/// How long before an overall `down` or a warning the zone that has caused it may already have recovered.
const EARLY_RECOVERY_MILLIS: i64 = 10_000;

/// The state of all targets that are checked separately from each zone (`each`).
#[derive(Debug, Default)]
pub(crate) struct Overalls {
    by_target: BTreeMap<Slot, Overall>,
    /// The targets that are due for evaluation.
    due: BTreeSet<Slot>,
    /// The targets whose evaluation waits for some time to pass, and is repeated within a second.
    due_next_second: BTreeSet<Slot>,

    // Losing the time of one of these timers only delays a change of status.
    /// Since when each per-zone check has had no fresh data.
    stale_since: BTreeMap<Slot, Time>,
    /// Since when each target has been down in some zones, but in too few to be down overall.
    partial_since: BTreeMap<Slot, Time>,
    /// Since when the overall `down` of each target has been delayed.
    down_delayed_since: BTreeMap<Slot, Time>,
}

/// The per-zone checks of one target, and the settings that combine them.
#[derive(Debug)]
struct Overall {
    zone_checks: Box<[Slot]>,
    settings: Settings,
}

/// The settings of a target that determine its overall status.
#[derive(Clone, Copy, Debug)]
struct Settings {
    down_if: DownIf,
    rise: u16,
    /// The maximum number of checks that a zone needs to reach a verdict.
    checks_per_verdict: u16,
}

impl Settings {
    /// The longest time that a zone with a live node needs for a verdict. The overall status waits this long.
    fn verdict_time(self, row: &Row) -> Duration {
        let (interval, timeout) = row.interval_and_timeout();
        RESTART.max(interval * (u32::from(self.checks_per_verdict) + 1) + timeout)
    }
}

impl Overalls {
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.by_target.contains_key(&slot)
    }

    pub(crate) fn zone_checks(&self, slot: Slot) -> &[Slot] {
        self.by_target
            .get(&slot)
            .map_or(&[], |overall| &overall.zone_checks)
    }

    /// Adds a target with its per-zone checks, and schedules its first evaluation. Does nothing if
    /// the definition has no `each`.
    fn insert(&mut self, slot: Slot, definition: &Definition, zone_checks: Box<[Slot]>) {
        let Some(Locations::Each(_, down_if)) = definition.from else {
            return;
        };

        // A zone needs up to `of` checks to go down, and `rise` checks to recover.
        let rule = definition.rule;
        let settings = Settings {
            down_if,
            rise: rule.rise,
            checks_per_verdict: rule.of.max(rule.rise),
        };
        self.by_target.insert(
            slot,
            Overall {
                zone_checks,
                settings,
            },
        );
        self.due.insert(slot);
    }

    /// Forgets a target and its timers.
    fn remove(&mut self, slot: Slot) {
        self.forget_timers(slot);
        self.by_target.remove(&slot);
    }

    fn forget_timers(&mut self, slot: Slot) {
        if let Some(overall) = self.by_target.get(&slot) {
            for check in &overall.zone_checks {
                self.stale_since.remove(check);
            }
        }
        self.partial_since.remove(&slot);
        self.down_delayed_since.remove(&slot);
    }

    /// Schedules an evaluation of a target, if it has `each`.
    pub(super) fn touch(&mut self, slot: Slot) {
        if self.contains(slot) {
            self.due.insert(slot);
        }
    }

    /// Schedules the evaluations that wait for time to pass. Call it once a second.
    pub(super) fn retry(&mut self) {
        self.due.append(&mut self.due_next_second);
    }

    pub(crate) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }
}

/// Returns how long `condition` has held for a slot without interruption. `timers` remembers since
/// when: the entry is added when the condition first holds, and removed when it does not.
fn track_duration_of(
    timers: &mut BTreeMap<Slot, Time>,
    slot: Slot,
    now: Time,
    condition: bool,
) -> Duration {
    if condition {
        return now.since(*timers.entry(slot).or_insert(now));
    }
    timers.remove(&slot);
    Duration::ZERO
}

impl Verdicts {
    /// Replaces what is known about a target with its definition and per-zone checks. `None` only
    /// forgets the target, because it has no `each`, or no longer has one.
    pub(crate) fn define_overall(
        &mut self,
        slot: Slot,
        overall: Option<(Arc<Definition>, Box<[Slot]>)>,
    ) {
        self.overalls.remove(slot);
        if let Some((definition, zone_checks)) = overall {
            self.overalls.insert(slot, &definition, zone_checks);
        }
    }

    /// How long an outage in some zone has gone unreported, with neither an overall `down` nor a warning.
    /// Returns `None` if there is no such outage. The time comes from the stored statuses, so it does not
    /// restart when the owner changes.
    fn unreported_for(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) -> Option<Duration> {
        let outage_age = self.zone_outage_age(cx, slot)?;

        let row = cx.row(slot);
        let is_reported = row.is_outage() || partial_reported_at(warnings, row).is_some();
        if is_reported || row.is_paused() {
            return None;
        }

        // A report may have been written while this node was stopped or stalled, and not have
        // arrived yet. Count only the time for which it has been running since.
        Some(outage_age.min(cx.continuity.running_for(cx.now)))
    }

    /// For how long the outage in a target's zones has been as it is now: the time since the last
    /// of the failing zones went down, or since the overall state changed if that was later. `None`
    /// if no zone sees the target down.
    fn zone_outage_age(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let last_down = self
            .overalls
            .zone_checks(slot)
            .iter()
            .map(|check| cx.row(*check))
            .filter(|check| check.state() == State::Down)
            .map(Row::since)
            .max()?;
        let since = last_down.max(cx.row(slot).since());

        // Another node's clock may have put `since` into the future, which counts as no time.
        let millis = u64::try_from(cx.wall().0 - since.0);
        Some(Duration::from_millis(millis.unwrap_or(0)))
    }

    /// Whether a zone with fresh data reports a target as down.
    pub(crate) fn has_current_failure(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let mut checks = self.overalls.zone_checks(slot).iter();
        checks
            .any(|&check| cx.row(check).state() == State::Down && self.has_result(cx, check, None))
    }

    /// If a peer owns the target and has not reported an outage that some zone sees, returns
    /// `(waited, limit)`: how long this node has waited for the report, and how long it may wait.
    ///
    /// An owner on a lossy link may never report the outage. After the limit, the caller therefore
    /// treats the target as having a gap, so that the user gets some alert.
    pub(crate) fn awaited_report(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) -> Option<(Duration, Duration)> {
        let settings = self.overalls.by_target.get(&slot)?.settings;
        if cx.owns(slot) || Defect::PartialIsSilent.is_in(cx.defect) {
            return None;
        }

        // The owner itself may wait for the verdicts of the other zones, so allow for that and for a margin.
        let waited = self.unreported_for(cx, slot, warnings)?;
        let limit = settings.verdict_time(cx.row(slot)) + RESTART / 2;
        Some((waited, limit))
    }

    /// Schedules an evaluation of a target's overall status, if the target has per-zone checks (`each`).
    pub(crate) fn touch_overall(&mut self, slot: Slot) {
        self.overalls.touch(slot);
    }

    /// Schedules an evaluation of the overall status to which the changed row in `slot` belongs, if any.
    pub(crate) fn touch_overall_of(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if self.overalls.by_target.is_empty() {
            return;
        }
        let (name, _zone) = split_zone(cx.row(slot).name());
        if let Some(entry) = cx.known(name) {
            self.overalls.touch(entry.slot);
        }
    }

    /// Evaluates one of the targets whose zones have changed.
    pub(crate) fn evaluate_next(&mut self, cx: &mut Context<'_>, warnings: &Warnings) {
        if let Some(slot) = self.overalls.due.pop_first() {
            self.evaluate_overall(cx, slot, warnings);
        }
    }

    /// Evaluates the overall status of a target with per-zone checks (`each`) when its check is due.
    pub(crate) fn check_overall(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) {
        let version_before = cx.cluster.store.version();
        let was_evaluated = self.evaluate_overall(cx, slot, warnings);
        let has_written_status = cx.cluster.store.version() != version_before;
        if was_evaluated && (has_written_status || self.has_queued_warnings()) {
            // The evaluation has written too late for the write to be sent while this input is
            // handled, so it would wait for the next input. Schedule a second evaluation, only to
            // make the node run again at once and send the write.
            self.overalls.touch(slot);
        }
    }

    /// Whether a write of warnings is queued. It may be another target's, which at worst costs
    /// [`Self::check_overall`] a needless evaluation.
    fn has_queued_warnings(&self) -> bool {
        let writes_warnings = |effect: &Effect| matches!(effect, Effect::Warnings(..));
        self.effects.iter().any(writes_warnings)
    }

    /// Updates a target's overall status and warnings, and returns whether it was evaluated.
    ///
    /// Only the owner evaluates a target, once it has loaded its config. A paused target is not
    /// evaluated, and loses its warning about a partial outage. The timers of a target that is not
    /// evaluated are forgotten.
    fn evaluate_overall(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) -> bool {
        let Some(overall) = self.overalls.by_target.get(&slot) else {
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

        self.combine_zones(cx, slot, overall.settings, warnings);
        true
    }

    /// Derives a target's overall status and warnings from its per-zone checks, and writes what has
    /// changed. The evaluation then counts like a check, in the uptime history and in this node's
    /// watermark.
    fn combine_zones(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        settings: Settings,
        warnings: &Warnings,
    ) {
        // Find out what each zone sees, and how far that can be trusted.
        let zone_checks = self.overalls.zone_checks(slot).iter();
        let zone_rows: Vec<Row> = zone_checks.map(|check| cx.row(*check).clone()).collect();
        let unreported_for = self.unreported_for(cx, slot, warnings).unwrap_or_default();
        let zones: Vec<ZoneState<'_>> = zone_rows
            .iter()
            .map(|check| self.update_zone_state(cx, check, settings, unreported_for))
            .collect();

        // Usually every zone is up and the status says so already, which leaves no status to write.
        let is_up_everywhere = zones.iter().all(|zone| zone.sees_now(State::Up));
        let result = if is_up_everywhere && self.shows_plain_up(cx, slot) {
            // A `down` may have been waiting for further zones to fail. None fails now, so stop the
            // timer of that wait.
            self.overalls.down_delayed_since.remove(&slot);
            CheckResult::Passed
        } else {
            self.update_overall_status(cx, slot, settings, &zones, warnings)
        };
        self.update_overall_warnings(cx, slot, settings, &zones, warnings);

        self.effects.push_back(Effect::Overall(slot, result));
        self.count_evaluation_as_check(cx, slot);
    }

    /// Whether a target's status is `up` without any remark about its zones, and no newer one is being
    /// written.
    fn shows_plain_up(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let row = cx.row(slot);
        row.state() == State::Up && row.status().detail.is_none() && !self.is_writing(slot)
    }

    /// Includes the evaluation of an overall status in this node's watermark, like a finished check.
    ///
    /// This happens even if no zone has fresh data. A zone's data becomes fresh only when a watermark
    /// arrives, so a watermark that waited for fresh data could cause a deadlock.
    fn count_evaluation_as_check(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        active.last_start = cx.now;
        active.was_checked = true;
        active.counters = Counters::new(active.counters.state);
        self.advance_watermark(cx, slot);
    }

    /// Returns what a per-zone check sees, and how far that can be trusted. Also updates the timer
    /// that measures how long the zone has had no fresh data. `unreported_for` is how long an
    /// outage in any zone has gone unreported.
    fn update_zone_state<'a>(
        &mut self,
        cx: &Context<'_>,
        check: &'a Row,
        settings: Settings,
        unreported_for: Duration,
    ) -> ZoneState<'a> {
        // While a zone has no live node, its check is *masked*: shown as `unknown`. The rules need
        // the state that the zone last saw, which is in the row behind the mask.
        let last_seen_row = cx.row_behind_mask(check.slot).unwrap_or(check);
        let state = last_seen_row.state();
        // A zone that is up has no reason or trace to report.
        let failure_status = (state != State::Up).then(|| last_seen_row.status());
        let reason = failure_status
            .as_ref()
            .map_or(Reason::None, |status| status.reason);
        let trace_id = failure_status.as_ref().and_then(trace_id_of);

        let has_verdict = matches!(state, State::Up | State::Down) || reason == Reason::Unconfirmed;
        let is_fresh = has_verdict && self.has_current_results(cx, check);
        let stale_for = track_duration_of(
            &mut self.overalls.stale_since,
            check.slot,
            cx.now,
            !is_fresh,
        );

        let data = if is_fresh || Defect::StaleZonesCount.is_in(cx.defect) {
            Data::Fresh
        } else if is_zone_awaited(cx, check, settings, stale_for, unreported_for) {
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

    /// Whether a per-zone check is still being run: its owner's watermarks are recent, and it has
    /// no gap. A masked check has a gap. A node without peers needs no watermarks, because it runs
    /// every check itself.
    fn has_current_results(&self, cx: &Context<'_>, check: &Row) -> bool {
        let is_recent = cx.is_alone || !cx.view().is_stale_remotely(check, cx.now, || cx.wall());
        is_recent && self.gap_cause(cx, check.slot).is_none()
    }

    /// Writes a new overall status if the zones call for one, except that a new `down` may first be
    /// delayed for a few seconds.
    ///
    /// Returns how this evaluation counts in the uptime history: as a pass, as a failure (even
    /// while the `down` is delayed), or as inconclusive if the status has to stay for lack of a
    /// decision.
    fn update_overall_status(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        settings: Settings,
        zones: &[ZoneState<'_>],
        warnings: &Warnings,
    ) -> CheckResult {
        let current = self.newest_status(cx, slot);
        let wanted = self.wanted_status(cx, slot, settings, zones, &current, warnings);

        // Update the timer before any return, so that it stops when the target is no longer going
        // down.
        let is_going_down = matches!(wanted, Some((State::Down, _))) && !current.is_outage();
        let delayed_for = track_duration_of(
            &mut self.overalls.down_delayed_since,
            slot,
            cx.now,
            is_going_down,
        );

        let Some((state, reason)) = wanted else {
            self.handle_undecided(cx, slot, zones);
            return CheckResult::Inconclusive(InconclusiveReason::Waiting);
        };

        // In a full outage, the zones fail within moments of each other. If the first one made the
        // target `down` at once, the notification would name only that zone. So wait briefly while
        // some zone still sees the target up. A check that is running there ends within the
        // timeout, and its status arrives within `SPREAD`. `GATHER` limits the wait if the timeout
        // is long.
        let is_up_somewhere = zones.iter().any(|zone| zone.saw_recently(State::Up));
        let (_interval, timeout) = cx.row(slot).interval_and_timeout();
        let delay_max = GATHER.min(timeout + SPREAD);
        let awaits_other_zones = is_going_down && is_up_somewhere && delayed_for < delay_max;
        if awaits_other_zones && !Defect::FirstZoneDecides.is_in(cx.defect) {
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

    /// Handles a target whose zones allow no decision. Its status stays, with one exception: if
    /// every zone has a permanent gap, the target becomes `unknown` with that cause.
    fn handle_undecided(&mut self, cx: &mut Context<'_>, slot: Slot, zones: &[ZoneState<'_>]) {
        // The wait for a zone's data may expire, so evaluate the target again in a second.
        if zones.iter().any(|zone| zone.data == Data::Awaited) {
            self.overalls.due_next_second.insert(slot);
        }
        if let Some(cause) = self.permanent_cause_in_all_zones(cx, slot) {
            self.declare_permanent_gap(cx, slot, cause);
        }
    }

    /// Replaces the `current` overall status with one that has this `state`, reason and detail, if they
    /// differ.
    fn write_overall_status(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        current: Status,
        state: State,
        why: Why,
    ) {
        let Why { reason, detail } = why;

        // A *transition* is a change of state. A new reason for `unknown` is one too, because it
        // may begin or end an outage: `unknown` is an outage only with the reason `Unconfirmed`.
        let has_new_reason = reason != current.reason;
        let is_transition = state != current.state || (state == State::Unknown && has_new_reason);
        if is_transition {
            return self.declare(cx, slot, state, reason, detail);
        }

        // Any other change only *amends* the status. That causes no event, and keeps the count of
        // transitions, so that another node's concurrent transition takes precedence over it.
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
            Some(_up) if self.is_recovery_doubtful(cx, slot, down_if, zones, status) => None,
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
            && self.is_partial_outage_unchanged(cx, slot, warnings)
    }

    /// Whether the zones with fresh data may say `up` although nothing has recovered: either the
    /// failing zones are lost, or a previous owner has written `down` for a failure of which this
    /// node has yet to learn.
    fn is_recovery_doubtful(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        down_if: DownIf,
        zones: &[ZoneState<'_>],
        status: &Status,
    ) -> bool {
        let are_failing_zones_lost =
            status.is_outage() && has_lost_zone(zones) && lost_zones_keep_outage(down_if, zones);
        if are_failing_zones_lost {
            return true;
        }
        status.state == State::Down
            && self.may_zone_failure_be_in_transit(cx, slot, status.since, zones)
    }

    /// Whether a partial outage has been reported, and no further zone has gone down since.
    fn is_partial_outage_unchanged(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        warnings: &Warnings,
    ) -> bool {
        let Some(reported_at) = partial_reported_at(warnings, cx.row(slot)) else {
            return false;
        };
        !self.has_zone_entered(cx, slot, State::Down, reported_at)
    }

    /// Whether the failure in a zone that caused an overall `down` or a warning at `reported_at`
    /// may not have reached this node yet.
    ///
    /// The two are separate writes, and the overall one can arrive first. A new owner would then
    /// see every zone up, and announce a recovery that has not happened.
    fn may_zone_failure_be_in_transit(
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

        // If a zone has recovered since about then, the failure has arrived and is already over.
        let shortly_before_report = Wall(reported_at.0 - EARLY_RECOVERY_MILLIS);
        let has_recovered = || self.has_zone_entered(cx, slot, State::Up, shortly_before_report);

        can_still_arrive && all_appear_up && !has_recovered()
    }

    /// Whether the target has entered `state` in some zone at or after `since`.
    fn has_zone_entered(&self, cx: &Context<'_>, slot: Slot, state: State, since: Wall) -> bool {
        let checks = self.overalls.zone_checks(slot).iter();
        let mut checks = checks.map(|check| cx.row(*check));
        checks.any(|check| check.state() == state && check.since() >= since)
    }
}

fn has_lost_zone(zones: &[ZoneState<'_>]) -> bool {
    zones.iter().any(|zone| zone.data == Data::Missing)
}

/// Whether the overall status should still wait for a zone that has had no fresh data for
/// `stale_for`. `unreported_for` is how long an outage in any zone has gone unreported.
fn is_zone_awaited(
    cx: &Context<'_>,
    check: &Row,
    settings: Settings,
    stale_for: Duration,
    unreported_for: Duration,
) -> bool {
    // A zone with a live node gets the time for a verdict, and one without gets the time for a
    // restart.
    let verdict_time = settings.verdict_time(check);
    let has_live_node = !cx.is_masked(check.slot);
    let wait_max = if has_live_node { verdict_time } else { RESTART };

    // `stale_for` restarts with each new owner, and whenever the zone is briefly fresh. Without a
    // second limit, the report of another zone's outage could be delayed for ever.
    stale_for < wait_max && unreported_for < verdict_time
}

/// The reason for an overall `down`; `None` if no zone sees the target down. A reason such as a
/// refused connection says more than the lack of any response, and is preferred.
fn reason_of_outage(zones: &[ZoneState<'_>]) -> Option<Reason> {
    let failing_zones = zones.iter().filter(|zone| zone.sees_now(State::Down));
    let reasons = failing_zones.map(|zone| zone.reason);
    // `false` sorts before `true`.
    reasons.min_by_key(|reason| reason.is_silent())
}

/// The state and reason that a target should have while its zones allow no decision; `None` to keep
/// the present `status`. The only possible change is that an unconfirmed outage begins or ends.
fn status_while_undecided(
    down_if: DownIf,
    zones: &[ZoneState<'_>],
    status: &Status,
) -> Option<(State, Reason)> {
    let is_up_somewhere = zones.iter().any(|zone| zone.saw_recently(State::Up));
    let is_unconfirmed_somewhere = zones.iter().any(ZoneState::is_unconfirmed);

    if is_up_somewhere {
        // Some zone sees the target up. That ends an unconfirmed outage, unless another zone still
        // has one, or the zones with fresh data add up to `down`.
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

/// The trace id of the check that has caused a status, if its detail has one.
fn trace_id_of(status: &Status) -> Option<u128> {
    Detail::trace_id(status.detail.as_ref()?.for_node())
}
