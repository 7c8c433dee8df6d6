//! Notes when and where a target began to fail, for the status of its outage.

use base::{Slot, Wall};
use model::alerting::after;
use model::outcome::Probed;
use model::{CheckResult, Onset, State, Status};

use super::Verdicts;
use crate::context::Context;
use crate::targets::Role;
use crate::timing::RECHECK;

impl Verdicts {
    /// Notes the result of a regular check. Call this before the result is counted. `previous_due` returns
    /// when the scheduled check before it was due.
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
                self.witnessed.remove(&slot);
                return;
            }
        };
        let row = cx.row(slot);
        let counters = cx.active[slot.index()].counters;
        let is_known = counters.state == State::Down && !reason.is_other_kind(row.reason());
        if is_known || row.probe_tag() == model::Push::TAG {
            return;
        }

        // A failure continues the onset of an open streak, and otherwise begins a new one.
        let is_yielded = self.yields.is_yielded(row.name());
        let witnessed_at = self.witnessed.remove(&slot);
        let continued = cx
            .active
            .onsets
            .get(&slot)
            .filter(|_| counters.failures > 0);
        let mut onset = continued.copied().unwrap_or_else(|| {
            let onset = estimate_onset(cx, slot, previous_due(cx, slot), is_yielded);
            let passed_at = witnessed_at.map_or(onset.passed_at, |at| at.max(onset.passed_at));
            Onset { passed_at, ..onset }
        });

        // The address of a proxy or a resolver says nothing about the target.
        let is_direct = probed.transit.proxy.is_none() && !probed.transit.is_forwarded;
        onset.address = probed.address.filter(|_| is_direct);
        cx.active.onsets.insert(slot, onset);
    }

    /// Notes the result of an extra probe of a target that this node checks. A neighbour's timeout causes such a
    /// probe, so a pass is often the only proof that the two did not fail together.
    pub(super) fn record_extra_pass(&mut self, cx: &Context<'_>, probed: &Probed) {
        let is_checked_here = cx.active[probed.slot.index()].role != Role::None;
        if is_checked_here && probed.result == CheckResult::Passed {
            let started = cx.now - probed.latency.unwrap_or(probed.timeout);
            self.witnessed.insert(probed.slot, cx.clock.wall(started));
        }
    }

    /// The onset to store in a target's new status.
    pub(super) fn take_onset(
        &self,
        cx: &mut Context<'_>,
        slot: Slot,
        status: &Status,
    ) -> Option<Onset> {
        let noted = cx.active.onsets.remove(&slot);
        if !status.is_outage() {
            return None;
        }
        let Some(noted) = noted.or_else(|| self.onset_in_zones(cx, slot)) else {
            return status.onset;
        };

        // An outage that continues keeps the times of its onset, and only its address is updated.
        Some(Onset {
            address: noted.address,
            ..status.onset.unwrap_or(noted)
        })
    }

    /// Combines the onsets of a target's per-zone checks.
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

/// The onset of a target that fails on this node, and has inherited none.
///
/// A check that another node or process may have made at the time `due` is assumed to have passed. In doubt,
/// an outage thus looks too recent to share a ring, which costs a second ring instead of a missing one.
fn estimate_onset(cx: &Context<'_>, slot: Slot, due: Wall, is_yielded: bool) -> Onset {
    let active = &cx.active[slot.index()];
    let interval = i64::try_from(active.interval.as_millis()).expect("at most a day");
    // Failures that are already counted place the first one that many intervals earlier.
    let inherited = interval * i64::from(active.counters.failures);
    let failed_at = Wall(cx.clock.wall(active.last_start).0 - inherited);

    let passed_here = active.passed.get().and_then(|passed| passed.time());
    let was_away = passed_here.is_some_and(|at| cx.continuity.was_behind_since(at));
    let passed_at = match passed_here.map(|at| cx.clock.wall(at)) {
        // Peers take the checks of a node that is cut off. A former owner makes the one that an early check replaces.
        Some(at) if was_away || due <= after(at, RECHECK) => at.max(due),
        Some(at) => at,
        // A pass would have marked a new or resumed target as up.
        None if cx.row(slot).state() == State::Unknown => cx.row(slot).since(),
        // The check before this one did not pass either, or its node would not have yielded the target.
        None if is_yielded => Wall(due.0 - inherited - interval),
        None => Wall(due.0 - inherited),
    };
    Onset {
        passed_at: passed_at.max(cx.row(slot).since()),
        failed_at,
        address: None,
    }
}
