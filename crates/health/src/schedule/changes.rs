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

/// Who has written a target's status, which decides whether the target's owner knows that status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    /// The owner's present process, which therefore knows the status.
    Owner,
    /// The owner before a restart, in which it may have lost the status.
    OwnerBeforeRestart,
    /// Another node. A status that was merely chosen among concurrent writes counts as such too.
    OtherNode,
}

impl Writer {
    /// The writer of `entry`, which the process `origin` has stored.
    fn of(cx: &mut Context<'_>, entry: &StatusEntry, origin: Origin, owner_index: u16) -> Self {
        let is_by_owner = name_index(cx, &entry.by) == owner_index && !entry.is_chosen;
        if !is_by_owner {
            return Self::OtherNode;
        }

        let is_present_process = cx.freshness.writes_as(cx.cluster, &entry.by, origin);
        if is_present_process {
            Self::Owner
        } else {
            Self::OwnerBeforeRestart
        }
    }
}

/// Resets the counters, and changes the ticket (check ID) so that a running probe's result is dropped.
fn reset_checking(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
}

/// Adapts a target's counters to a pause that begins, lasts or ends with its new `row`. `cx` must
/// still have the old row.
fn follow_pause(cx: &mut Context<'_>, verdicts: &Verdicts, row: &Row) {
    let slot = row.slot;
    let old_row = cx.row(slot);
    let active = &mut cx.active[slot.index()];
    if row.is_paused() {
        // The result of a running probe must not count towards a watermark, because no watermark
        // covers a paused target. The `Paused` state also stops a queued check from starting.
        return reset_checking(active, State::Paused);
    }
    if !old_row.is_paused() {
        return;
    }

    // The pause has ended. If it was an operator's, and not the definition's own, request an early
    // check, because the target is `unknown` until it is checked.
    let was_paused_by_operator = old_row.is_suspended();
    if was_paused_by_operator {
        active.was_checked = false;
    }

    // The counters must leave the `Paused` state. If a status is on its way to the disk,
    // `status_stored` will see to that. Otherwise do it now, because a pause that was too short to
    // change the status is not followed by a new one.
    let is_status_pending = verdicts.is_writing(slot);
    if !is_status_pending {
        active.counters = Counters::new(row.state());
    }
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
        let active = &mut cx.active[slot.index()];
        active.interval = definition.interval;
        active.rule = definition.rule;
        // Do not make up for a check that became due on the old schedule while a probe was running.
        active.is_check_owed = false;

        // Results of the old check say nothing about the new one. The boot is an exception: the
        // config file may then merely override a definition from the API, as it did before the
        // restart, so the saved streak still applies.
        if change == CheckChange::Changed && !cx.is_booting {
            reset_checking(active, active.counters.state);
            // Check early, so that the operator sees soon whether the change works.
            active.was_checked = false;
            // The next result is the first with the new settings.
            active.had_result = false;
            // Save the reset counters, so that a crash does not bring back the old streak from disk.
            self.streak_changed(cx, slot);
        }

        follow_pause(cx, verdicts, row);

        if cx.active[slot.index()].role != Role::None {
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

    /// Handles a target's new status. Always updates the checksum of the owner's targets. If the
    /// owner may not know the status, its existing watermarks must not make the status look fresh.
    /// This function then stops them from covering the target, and returns `true`.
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
        let epoch_if_changed = update_checksum(cx, slot, owned);

        let [owner_index, ..] = owned.owner_and_standbys;
        let writer = Writer::of(cx, entry, origin, owner_index);
        if writer == Writer::Owner || Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
            return false;
        }

        // If the checksum has changed, as it does for a status from another node, raise the
        // target's epoch. The watermarks with an older checksum then no longer cover the target.
        if let Some(epoch) = epoch_if_changed {
            owned.epoch = epoch;
        }

        // The owner's own statuses are not part of the checksum. So for one from before its
        // restart, also record the time. Only a later watermark can make the status look fresh.
        if writer == Writer::OwnerBeforeRestart {
            owned.mark_rewritten(cx.now);
        }
        self.effects.push_back(Effect::Owners(slot, owned));
        true
    }
}
