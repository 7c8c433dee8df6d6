//! Adapts a target's counters and watermarks when its definition or its stored status changes.
//!
//! For example, an operator corrects the URL of a target that has failed twice. Those two failures
//! must not count against the new URL, nor may the result of a probe that is still running.
//!
//! - A target's *row* holds its definition and its status. Its *counters* hold its state and its
//!   *streak*, the consecutive results that have not changed the status yet.
//! - A *ticket* numbers a target's checks. A result counts only if it has the current ticket.
//! - An *early check* runs ahead of the schedule. A target whose `was_checked` is false gets one
//!   when it is added to the schedule, unless its interval is very short.
//! - A *watermark* is a time since which an owner has checked all its targets of one interval.
//!   Other nodes show the statuses that it *covers* as fresh.
//! - Every node keeps a *checksum* of each owner's targets, and counts the changes of all checksums
//!   in an *epoch*. A watermark does not cover a target whose `Owned::epoch` is higher than its
//!   own.

use base::{Origin, Slot};
use model::{Definition, State};

use super::checks::renew_ticket;
use super::watermarks::name_index;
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
fn reset_checking(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
}

impl Scheduler {
    /// Adapts a target's interval, rule and counters to its new `definition`, and schedules the
    /// target again if this node checks it. `row` is the new row, and `cx` must still have the old
    /// one.
    ///
    /// A changed check or a pause discards the streak and the result of any running probe. A
    /// changed check, or the end of an operator's pause, requests an early check.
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
        let was_paused_by_operator = old_row.is_suspended();
        if was_paused_by_operator && !row.is_paused() {
            active.was_checked = false;
        }

        // Results of the old check say nothing about the new one. The boot is an exception: the
        // config file may then merely override a definition from the API, as it did before the
        // restart, so the saved streak still applies.
        if change == CheckChange::Changed && !cx.is_booting {
            reset_checking(active, active.counters.state);
            // Check early, so that the operator sees soon whether the change works.
            active.was_checked = false;
            active.had_result = false;
            // Save the reset counters, so that a crash does not bring back the old streak from disk.
            self.streak_changed(cx, slot);
        }

        let active = &mut cx.active[slot.index()];
        if row.is_paused() {
            // The result of a running probe must not count towards a watermark, because no
            // watermark covers a paused target. The `Paused` state also stops a queued check from
            // starting.
            reset_checking(active, State::Paused);
        } else if old_row.is_paused() && !verdicts.is_writing(slot) {
            // The pause has ended, so the counters must leave the `Paused` state. `status_stored`
            // does that when a new status reaches the disk. None is on its way, and none will come
            // if the pause ended before its `Paused` status was written.
            active.counters = Counters::new(row.state());
        }

        if active.role != Role::None {
            self.schedule(slot, &row.scheduled());
        }
    }

    /// Handles a status that has reached the disk, which another node may have written. Resets the
    /// counters if the status has a different state. A target's first status also cancels its early
    /// check.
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

    /// Handles a target's new status. If the owner may not know that status, its existing
    /// watermarks must not make the status look fresh. This function then stops them from covering
    /// the target, and returns `true`.
    ///
    /// `origin` identifies the process that wrote the status, and differs after each restart of a
    /// node.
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
        let [owner_index, ..] = owned.owner_and_standbys;
        let is_since_writers_restart = cx.freshness.writes_as(cx.cluster, &entry.by, origin);
        let writer_index = name_index(cx, &entry.by);
        let is_by_owner = writer_index == owner_index && !entry.is_chosen;
        let is_known_to_owner = is_by_owner && is_since_writers_restart;
        if is_known_to_owner || Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
            return false;
        }

        // A status from another node has changed the owner's checksum. Raising the target's epoch
        // stops the watermarks with an older checksum from covering it.
        if let Some(epoch) = new_epoch {
            owned.epoch = epoch;
        }
        // The owner wrote the status before its restart, and may have lost it. Such a status does
        // not change the checksum, so record the time instead. Only a watermark from after that
        // time can make the status look fresh.
        if is_by_owner {
            owned.mark_rewritten(cx.now);
        }
        self.effects.push_back(Effect::Owners(slot, owned));
        true
    }
}
