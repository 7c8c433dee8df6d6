//! Adapts a target's counters and watermarks when its definition or its stored status changes.

use base::{Origin, Slot};
use model::{Definition, State};

use super::checks::renew_ticket;
use super::{Effect, Scheduler, update_checksum};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Counters, Role, Row, StatusEntry};
use crate::verdicts::Verdicts;

/// Whether a new definition of a target changes what its checks mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckChange {
    /// Earlier results still apply, although the interval or the labels may differ.
    Same,
    /// The probe, the thresholds or the zones differ, so earlier results say nothing.
    Changed,
}

/// What the scheduler needs to know about a status that has reached the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredStatus {
    pub(crate) state: State,
    /// This node has already written a newer status, which is not on disk yet.
    pub(crate) is_superseded: bool,
    /// The target had no status before.
    pub(crate) is_first: bool,
}

/// Resets the counters, and changes the ticket (check ID) so that a running probe's result is dropped.
fn restart(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
}

impl Scheduler {
    /// Adapts a target's counters to its new `definition`, and schedules the target again. Call this before
    /// `row`, the new row, replaces the old one.
    pub(crate) fn redefine(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        row: &Row,
        definition: &Definition,
        change: CheckChange,
    ) {
        let slot = row.slot;
        let old_row = cx.row(slot);
        let active = &mut cx.active[slot.index()];
        active.interval = definition.interval;
        active.rule = definition.rule;
        active.is_check_owed = false;

        // A resumed target is `unknown` until it is checked. Mark it as unchecked, so it is checked early.
        let is_resumed = old_row.is_suspended() && !row.is_paused();
        if is_resumed {
            active.was_checked = false;
        }

        // During the boot, the config file may merely override a definition from the API, as it did before.
        if change == CheckChange::Changed && !cx.is_booting {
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
        } else if old_row.is_paused() && !verdicts.is_writing(slot) {
            // The pause has ended, perhaps before the `Paused` status was written. No status change would
            // then follow to reset the counters, so reset them here.
            active.counters = Counters::new(row.state());
        }

        if active.role != Role::None {
            self.schedule(slot, &row.scheduled());
        }
    }

    /// Makes a target's counters follow a status that has reached the disk, which another node may have
    /// written.
    pub(crate) fn status_stored(&mut self, cx: &mut Context<'_>, slot: Slot, stored: StoredStatus) {
        // While a newer local write is pending, the counters belong to that write and must stay.
        let active = &mut cx.active[slot.index()];
        let are_counters_outdated = stored.state != active.counters.state && !stored.is_superseded;
        if are_counters_outdated {
            active.counters = Counters::new(stored.state);
            active.confirms_status = false;
        }

        // Another node has checked this new target, so cancel the early first check that is queued here.
        if stored.is_first && !active.was_checked {
            active.was_checked = true;
            active.is_queued = false;
        }
    }

    /// Handles a target's new status. If the owner may not know that status, stops the owner's existing
    /// watermarks from vouching for the target until its next check, and returns `true`. `origin` identifies
    /// the process that wrote the status.
    pub(crate) fn exclude_from_watermarks(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        entry: &StatusEntry,
        origin: Origin,
    ) -> bool {
        let mut owned = cx.owned(slot);
        let new_epoch = update_checksum(cx, slot, owned);

        // The owner surely knows only a status that it has written itself since its last restart. One that
        // was merely chosen among concurrent writes does not count as its own.
        let [owner, ..] = owned.three;
        let is_from_current_process = cx.freshness.writes_as(cx.cluster, &entry.by, origin);
        let writer = cx.freshness.assignments.place(&entry.by);
        let is_by_owner = writer == owner && !entry.is_chosen;
        let is_known_to_owner = is_by_owner && is_from_current_process;
        if is_known_to_owner || Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
            return false;
        }

        // Watermarks from an earlier epoch do not cover the target.
        if let Some(epoch) = new_epoch {
            owned.epoch = epoch;
        }
        // The owner wrote the status before its restart, and may have lost it.
        if is_by_owner {
            owned.mark_rewritten(cx.now);
        }
        self.effects.push_back(Effect::Owners(slot, owned));
        true
    }
}
