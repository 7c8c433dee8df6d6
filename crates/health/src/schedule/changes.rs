//! Adapts a target's counters and watermarks when its definition or its stored status changes.

use base::{Origin, Slot};
use model::{Definition, State};

use super::checks::renew_ticket;
use super::{Effect, Scheduler, update_checksum};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Counters, Role, Row, StatusEntry};
use crate::verdicts::Verdicts;

/// Resets the counters, and changes the ticket (check ID) so that a running probe's result is dropped.
fn restart(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
}

impl Scheduler {
    /// Schedules a target whose row is about to be replaced by `row`. The target keeps its counters unless
    /// `is_check_changed`, which means that its probe, thresholds or zones have changed.
    pub(crate) fn redefine(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        (row, definition): (&Row, &Definition),
        is_check_changed: bool,
    ) {
        let slot = row.slot;
        let old = cx.row(row.slot);
        let active = &mut cx.active[slot.index()];
        active.interval = definition.interval;
        active.rule = definition.rule;
        active.is_check_owed = false;

        // A resumed target is `unknown` until it is checked. Mark it as unchecked, so it is checked early.
        let is_resumed = old.is_suspended() && !row.is_paused();
        if is_resumed {
            active.was_checked = false;
        }

        if is_check_changed && !cx.is_booting {
            restart(active, active.counters.state);
            // Check early, so that the operator sees soon whether the change works.
            active.was_checked = false;
            active.had_result = false;
            // Save the reset counters, so that a crash does not bring back the old streak from disk.
            self.streak_changed(cx, slot);
        }

        let active = &mut cx.active[slot.index()];
        if row.is_paused() {
            // A paused target must not count towards a watermark, so `restart` discards the result of any
            // running probe. Setting the `Paused` state also stops a queued check from starting.
            restart(active, State::Paused);
        } else if old.is_paused() && !verdicts.is_writing(slot) {
            // The pause ended before the `Paused` status was written. No status change will follow to reset
            // the counters, so reset them here.
            active.counters = Counters::new(row.state());
        }

        if active.role != Role::None {
            self.schedule(slot, &row.scheduled());
        }
    }

    /// Resets a target's counters if they are for a state other than the stored `state`. `state` is `None`
    /// while a newer local write is pending. `is_first` is whether the target had no status before.
    pub(crate) fn status_stored(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        state: Option<State>,
        is_first: bool,
    ) {
        let active = &mut cx.active[slot.index()];
        if let Some(state) = state
            && state != active.counters.state
        {
            active.counters = Counters::new(state);
            active.confirms_status = false;
        }

        if is_first && !active.was_checked {
            active.was_checked = true;
            // Another node has checked this new target, so cancel the early first check that is queued here.
            active.is_queued = false;
        }
    }

    /// Stops existing watermarks from covering a target if the owner may not know the target's new status,
    /// and returns whether it did so. The owner may not know a status that another node wrote, that was
    /// chosen among concurrent writes, or that predates the owner's restart. The owner's next check covers
    /// the target again.
    pub(crate) fn exclude_from_watermarks(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        entry: &StatusEntry,
        origin: Origin,
    ) -> bool {
        let mut owned = cx.owned(slot);
        let epoch = update_checksum(cx, slot, owned);

        let [owner, ..] = owned.three;
        let is_this_boot = cx.freshness.writes_as(cx.cluster, &entry.by, origin);
        let writer = cx.freshness.assignments.place(&entry.by);
        let is_by_owner = writer == owner && !entry.is_chosen;
        let is_known_to_owner = is_by_owner && is_this_boot;
        if is_known_to_owner || Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
            return false;
        }

        owned.epoch = epoch.unwrap_or(owned.epoch);
        if is_by_owner {
            // The owner wrote the status before its restart.
            owned.mark_rewritten(cx.now);
        }
        self.effects.push_back(Effect::Owners(slot, owned));
        true
    }
}
