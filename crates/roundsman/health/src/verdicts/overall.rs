//! Writes the overall status and the warnings of a target that is checked from each zone (`each`).
//!
//! The hard part is that a zone may stop sending results, which must look like neither an outage
//! nor a recovery. `docs/internals/zones.md` gives the reasons for the rules.

pub(crate) mod rules;
mod status;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{CheckResult, Definition, DownIf, Locations, Reason, State, split_zone};

use super::{Effect, Verdicts, Warnings};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{Counters, Row};
use crate::timing::RESTART;
use rules::{Data, ZoneState};
use status::trace_id_of;
use warnings::partial_reported_at;

const UP: (State, Reason) = (State::Up, Reason::None);

/// The targets with `each`. For such a target, every node derives one hidden target per zone, a
/// *per-zone check*, which is probed and voted on like any other. The target that users see has the
/// *overall* status. Its owner runs no probe, but *evaluates* the per-zone checks, on schedule and
/// whenever one of them changes.
///
/// `down_if` says how many zones must fail for a `down`. A failure in fewer is a *partial outage*,
/// which only raises a warning. A zone's outage is *reported* once it has caused one of the two.
#[derive(Debug, Default)]
pub(crate) struct Overalls {
    by_target: BTreeMap<Slot, Overall>,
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

#[derive(Debug)]
struct Overall {
    zone_checks: Box<[Slot]>,
    settings: Settings,
}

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
    pub(super) fn queue_update(&mut self, slot: Slot) {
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
        self.overalls.forget_timers(slot);
        self.overalls.by_target.remove(&slot);

        if let Some((definition, zone_checks)) = overall
            && let Some(Locations::Each(_, down_if)) = definition.from
        {
            // A zone needs up to `rule.of` checks to go down, and `rule.rise` checks to recover.
            let rule = definition.rule;
            let settings = Settings {
                down_if,
                rise: rule.rise,
                checks_per_verdict: rule.of.max(rule.rise),
            };
            let overall = Overall {
                zone_checks,
                settings,
            };
            self.overalls.by_target.insert(slot, overall);
            self.overalls.due.insert(slot);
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

        // This node may have missed a report while it was stopped or stalled, so count no more than
        // the time for which it has been running.
        Some(outage_age.min(cx.continuity.running_for(cx.now)))
    }

    /// Returns the age of the outage in a target's zones, or `None` if no zone sees the target
    /// down. The age restarts when a further zone goes down, and when the overall state changes.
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
        if Defect::PartialIsSilent.is_in(cx.defect) {
            return None;
        }

        let settings = self.overalls.by_target.get(&slot)?.settings;
        if cx.owns(slot) {
            return None;
        }

        let waited = self.unreported_for(cx, slot, warnings)?;

        // The owner may itself be waiting for the verdicts of the other zones.
        let margin = RESTART / 2;
        let limit = settings.verdict_time(cx.row(slot)) + margin;
        Some((waited, limit))
    }

    pub(crate) fn queue_overall_update(&mut self, slot: Slot) {
        self.overalls.queue_update(slot);
    }

    /// Schedules an evaluation of the overall status to which the changed row in `slot` belongs, if any.
    pub(crate) fn queue_overall_update_of(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if self.overalls.by_target.is_empty() {
            return;
        }
        let (name, _zone) = split_zone(cx.row(slot).name());
        if let Some(entry) = cx.known(name) {
            self.overalls.queue_update(entry.slot);
        }
    }

    pub(crate) fn evaluate_next(&mut self, cx: &mut Context<'_>, warnings: &Warnings) {
        if let Some(slot) = self.overalls.due.pop_first() {
            self.evaluate_overall(cx, slot, warnings);
        }
    }

    pub(crate) fn check_overall(&mut self, cx: &mut Context<'_>, slot: Slot, warnings: &Warnings) {
        let version_before = cx.cluster.store.version();
        let was_evaluated = self.evaluate_overall(cx, slot, warnings);
        let has_written_status = cx.cluster.store.version() != version_before;
        // The queued warnings may be another target's, which at worst costs a needless evaluation.
        let writes_warnings = |effect: &Effect| matches!(effect, Effect::Warnings(..));
        if was_evaluated && (has_written_status || self.effects.iter().any(writes_warnings)) {
            // The evaluation has written too late for the write to be sent while this input is
            // handled, so it would wait for the next input. Schedule a second evaluation, only to
            // make the node run again at once and send the write.
            self.overalls.queue_update(slot);
        }
    }

    /// Updates a target's overall status and warnings, and returns whether it was evaluated.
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
        let zone_checks = self.overalls.zone_checks(slot).iter();
        let zone_rows: Vec<Row> = zone_checks.map(|check| cx.row(*check).clone()).collect();
        let unreported_for = self.unreported_for(cx, slot, warnings).unwrap_or_default();
        let zones: Vec<ZoneState<'_>> = zone_rows
            .iter()
            .map(|check| self.update_zone_state(cx, check, settings, unreported_for))
            .collect();

        // Usually every zone is up and the status says so already, which leaves no status to write.
        let is_up_everywhere = zones.iter().all(|zone| zone.sees_now(State::Up));
        let row = cx.row(slot);
        let shows_plain_up = || row.state() == State::Up && row.status().detail.is_none();
        let result = if is_up_everywhere && shows_plain_up() && !self.is_writing(slot) {
            self.overalls.down_delayed_since.remove(&slot);
            CheckResult::Passed
        } else {
            self.update_overall_status(cx, slot, settings, &zones, warnings)
        };
        self.update_overall_warnings(cx, slot, settings, &zones, warnings);

        self.effects.push_back(Effect::Overall(slot, result));

        // Advance the watermark even if no zone has fresh data. A zone's data becomes fresh only when
        // a watermark arrives, so a watermark that waited for fresh data could cause a deadlock.
        let active = &mut cx.active[slot.index()];
        active.last_start = cx.now;
        active.was_checked = true;
        active.counters = Counters::new(active.counters.state);
        self.advance_watermark(cx, slot);
    }

    /// Returns what one zone last saw of a target, and updates how long the zone has been stale.
    fn update_zone_state<'a>(
        &mut self,
        cx: &Context<'_>,
        check: &'a Row,
        settings: Settings,
        unreported_for: Duration,
    ) -> ZoneState<'a> {
        // A zone without a live node is shown as `unknown`. Use the state from before that.
        let last_seen_row = cx.real_row_if_overridden(check.slot).unwrap_or(check);
        let state = last_seen_row.state();
        let (reason, trace_id) = if state == State::Up {
            (Reason::None, None)
        } else {
            let status = last_seen_row.status();
            (status.reason, trace_id_of(&status))
        };

        let has_verdict = matches!(state, State::Up | State::Down) || reason == Reason::Unconfirmed;
        // A node without peers needs no watermarks, because it runs every check itself.
        let is_recent = || cx.is_alone || !cx.view().is_stale_remotely(check, cx.now, || cx.wall());
        let is_fresh = has_verdict && is_recent() && self.gap_cause(cx, check.slot).is_none();
        let timers = &mut self.overalls.stale_since;
        let stale_for = track_duration_of(timers, check.slot, cx.now, !is_fresh);
        let data = if is_fresh {
            Data::Fresh
        } else {
            rate_stale_data(cx, check, settings, stale_for, unreported_for)
        };

        ZoneState {
            zone: check.zone().unwrap_or_default(),
            state,
            reason,
            trace_id,
            data,
        }
    }
}

fn has_lost_zone(zones: &[ZoneState<'_>]) -> bool {
    zones.iter().any(|zone| zone.data == Data::Missing)
}

/// Decides whether to keep waiting for a zone that has no fresh data.
fn rate_stale_data(
    cx: &Context<'_>,
    check: &Row,
    settings: Settings,
    stale_for: Duration,
    unreported_for: Duration,
) -> Data {
    if Defect::StaleZonesCount.is_in(cx.defect) {
        return Data::Fresh;
    }

    // Wait for a live node to reach a verdict, or for a dead node to restart.
    let verdict_time = settings.verdict_time(check);
    let has_live_node = !cx.is_overridden_as_unknown(check.slot);
    let wait_max = if has_live_node { verdict_time } else { RESTART };

    // `stale_for` can restart again and again, for example with each new owner. Limit
    // `unreported_for` too, so that the wait cannot hide another zone's outage for ever.
    if stale_for < wait_max && unreported_for < verdict_time {
        Data::Awaited
    } else {
        Data::Missing
    }
}
