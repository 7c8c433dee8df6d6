//! Records the [`Onset`] of a target's outage. It is kept in `cx.active.onsets` during the streak,
//! and moves into the status when the outage is written.
//!
//! The alerts compare onsets to tell whether two outages may have one cause. If a shop passed at
//! 12:00:30, it did not break together with a database that was failing at 12:00:10.

use base::{Duration, Slot, Time, Wall};
use model::alerting::after;
use model::outcome::Probed;
use model::{CheckResult, Onset, State, Status};

use super::Verdicts;
use crate::context::Context;
use crate::targets::ActiveCheck;
use crate::timing::RECHECK;

impl Verdicts {
    /// Call this before a regular check's result is counted. `previous_due` returns when the
    /// scheduled check before this one was due.
    pub(crate) fn update_onset(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        previous_due: fn(&Context<'_>, Slot) -> Wall,
    ) {
        let slot = probed.slot;
        let reason = match probed.result {
            CheckResult::Failed(reason) => reason,
            CheckResult::Inconclusive(_) => return,
            CheckResult::Passed => {
                cx.active.onsets.remove(&slot);
                self.extra_passes.remove(&slot);
                return;
            }
        };

        // An ongoing outage has its onset already, and a job, which is not probed, has none.
        let row = cx.row(slot);
        let counters = cx.active[slot.index()].counters;
        let is_same_outage = counters.state == State::Down && !reason.is_other_kind(row.reason());
        let is_job = row.probe_tag() == model::Push::TAG;
        if is_same_outage || is_job {
            return;
        }

        let extra_pass_at = self.extra_passes.remove(&slot);
        let mut onset = match cx.active.onsets.get(&slot) {
            Some(onset) if counters.failures > 0 => *onset,
            _ => {
                let is_yielded = self.yields.is_yielded(row.name());
                let mut onset = estimate_onset(cx, slot, previous_due(cx, slot), is_yielded);
                // An extra probe may have passed later than the last regular check.
                if let Some(at) = extra_pass_at {
                    onset.passed_at = onset.passed_at.max(at);
                }
                onset
            }
        };

        // The address of a proxy or a resolver says nothing about the target.
        let is_indirect = probed.transit.proxy.is_some() || probed.transit.is_forwarded;
        onset.address = if is_indirect { None } else { probed.address };
        cx.active.onsets.insert(slot, onset);
    }

    /// Remembers that an extra probe has passed, for a target that this node checks.
    ///
    /// When one target times out, this node probes others to test its network. If one of those
    /// fails a moment later, that pass is often the only proof that the two did not fail together.
    pub(super) fn record_extra_pass(&mut self, cx: &Context<'_>, probed: &Probed) {
        if cx.is_checked_here(probed.slot) {
            let started = cx.now - probed.latency.unwrap_or(probed.timeout);
            self.extra_passes
                .insert(probed.slot, cx.clock.wall(started));
        }
    }

    /// Returns the onset to store in a new `status`, if that is an outage. Always clears the one in
    /// memory.
    pub(super) fn take_onset(
        &self,
        cx: &mut Context<'_>,
        slot: Slot,
        status: &Status,
    ) -> Option<Onset> {
        let of_streak = cx.active.onsets.remove(&slot);
        if !status.is_outage() {
            return None;
        }

        // A target that is checked from each zone has no streak of its own, so combine its zones' onsets.
        let observed = of_streak.or_else(|| self.onset_in_zones(cx, slot));
        match (status.onset, observed) {
            // An outage that continues keeps the times of its onset, and only its address is updated.
            (Some(stored), Some(observed)) => Some(Onset {
                address: observed.address,
                ..stored
            }),
            (stored, observed) => stored.or(observed),
        }
    }

    /// Combines the onsets of the checks that a target has in each of its zones: the latest pass,
    /// the earliest failure, and the address if it is the same in all.
    fn onset_in_zones(&self, cx: &Context<'_>, slot: Slot) -> Option<Onset> {
        let checks = self.overalls.zone_checks(slot).iter();
        let onsets = checks.filter_map(|check| cx.row(*check).status().onset);
        onsets.reduce(|one, other| Onset {
            passed_at: one.passed_at.max(other.passed_at),
            failed_at: one.failed_at.min(other.failed_at),
            address: one.address.filter(|_| one.address == other.address),
        })
    }
}

fn estimate_onset(cx: &Context<'_>, slot: Slot, previous_due: Wall, is_yielded: bool) -> Onset {
    let active = &cx.active[slot.index()];

    // The counters do not include this check yet, but may hold failures from before a takeover, a
    // restart or an unconfirmed outage. Their times are unknown, so assume the usual spacing.
    let this_check_start = cx.clock.wall(active.last_start);
    let failed_at = intervals_before(
        this_check_start,
        active.counters.failures.into(),
        active.streak_interval(),
    );

    // The last pass cannot precede the target's current state.
    let state_began = cx.row(slot).since();
    let passed_at = estimate_last_pass(cx, slot, previous_due, is_yielded).max(state_began);

    Onset {
        passed_at,
        failed_at,
        address: None,
    }
}

/// Estimates when a failing target last passed, on any node. Erring late is safe: the outage may
/// then get a notification of its own. Erring early could hide it in that of an older outage.
fn estimate_last_pass(cx: &Context<'_>, slot: Slot, previous_due: Wall, is_yielded: bool) -> Wall {
    let row = cx.row(slot);
    let active = &cx.active[slot.index()];
    if let Some(passed_here) = active.last_passed() {
        return last_pass_on_any_node(cx, passed_here, previous_due);
    }

    // The target is new or resumed, and has not passed yet. A pass would have marked it as up.
    if row.state() == State::Unknown {
        return row.since();
    }

    // Assume that the check before the counted failures passed, on another node or before a
    // restart. If this check is at 10:03, after failures at 10:01 and 10:02, that is 10:00.
    let due_before_streak =
        intervals_before(previous_due, failed_intervals(active), active.interval);
    if is_yielded {
        // The check that caused the yield did not pass either, so go back one more.
        intervals_before(due_before_streak, 1, active.interval)
    } else {
        due_before_streak
    }
}

/// How many intervals a target's counted failures have taken, rounded up. Without retries, that is
/// one for each failure.
fn failed_intervals(active: &ActiveCheck) -> i64 {
    let failing_for = active.streak_interval() * active.counters.failures.into();
    let intervals = failing_for
        .as_micros()
        .div_ceil(active.interval.as_micros().max(1));
    i64::try_from(intervals).expect("at most one for each failure")
}

fn intervals_before(date: Wall, count: i64, interval: Duration) -> Wall {
    let interval_millis = i64::try_from(interval.as_millis()).expect("at most a day");
    Wall(date.0 - interval_millis * count)
}

/// The time of a target's last pass, given that it last passed on this node at `passed_here`. If
/// another node may have made the check that was due at `previous_due`, that check is assumed to
/// have passed.
fn last_pass_on_any_node(cx: &Context<'_>, passed_here: Time, previous_due: Wall) -> Wall {
    let passed_at = cx.clock.wall(passed_here);

    // While this node was cut off, its peers took over its checks.
    let was_cut_off = cx.continuity.was_behind_since(passed_here);
    // The pass may have been an early check after a takeover. This node then skipped the scheduled
    // check, but the former owner may still have made it.
    let was_due_soon_after = previous_due <= after(passed_at, RECHECK);
    if was_cut_off || was_due_soon_after {
        passed_at.max(previous_due)
    } else {
        passed_at
    }
}
