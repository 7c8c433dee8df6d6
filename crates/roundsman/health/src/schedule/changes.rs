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

/// Whether a target's earlier results say nothing about its new definition.
///
/// A change during the boot does not count, because it may be only apparent. For example, the
/// config file's definition replaces the API's again, as it did before the restart.
fn are_earlier_results_obsolete(cx: &Context<'_>, change: CheckChange) -> bool {
    change == CheckChange::Changed && !cx.is_booting
}

/// Restarts the counters from `state`, and ensures that a running probe's result is dropped.
fn discard_streak_and_running_probe(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
}

/// Adapts a target's counters to a pause that begins, lasts or ends with `new_row`. `cx` must still
/// have the old row. A row is paused if its definition says so, or if an operator has paused it.
fn adapt_counters_to_pause(cx: &mut Context<'_>, verdicts: &Verdicts, new_row: &Row) {
    let slot = new_row.slot;
    let old_row = cx.row(slot);
    let active = &mut cx.active[slot.index()];
    if new_row.is_paused() {
        // Drop the result of any running probe, because no watermark covers a paused target. The
        // `Paused` state in the counters also stops a queued check from starting.
        discard_streak_and_running_probe(active, State::Paused);
    } else if old_row.is_paused() {
        resume(active, verdicts, new_row);
    }
}

/// Adapts a target's counters to the end of its pause.
fn resume(active: &mut ActiveCheck, verdicts: &Verdicts, new_row: &Row) {
    // The target would otherwise be `unknown` until its next due time.
    request_early_check(active);

    // The counters must leave `Paused`. `status_stored` sees to that when the next status reaches
    // the disk. After a pause too short to change the status, none is on its way, so do it here.
    let is_status_on_its_way = verdicts.is_writing(new_row.slot);
    if !is_status_on_its_way {
        active.counters = Counters::new(new_row.state());
    }
}

/// Marks a target as unchecked, so that it gets an early check when it is next added to the
/// schedule, unless its interval is very short.
const fn request_early_check(active: &mut ActiveCheck) {
    active.was_checked = false;
}

impl Scheduler {
    /// Applies a target's new `definition` to its interval, rule and counters, and schedules the
    /// target again if this node checks it. `row` is the new row, and `cx` must still have the old
    /// one.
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
        let has_new_timing = active.interval != definition.interval
            || active.retry_interval != definition.retry_interval;
        active.interval = definition.interval;
        active.retry_interval = definition.retry_interval;
        active.rule = definition.rule;
        // Do not make up for a check that became due on the old schedule while a probe was running.
        active.is_check_owed = false;

        if are_earlier_results_obsolete(cx, change) {
            self.forget_results_of_old_check(cx, slot);
        }

        adapt_counters_to_pause(cx, verdicts, row);

        // A pending retry must follow the new timing, or it could hold back all checks for as long
        // as the old interval.
        if has_new_timing {
            self.retry_after_result(cx, slot);
        }

        let is_checked_here = cx.active[slot.index()].role != Role::None;
        if is_checked_here {
            self.schedule(slot, &row.scheduled());
        }
    }

    /// Discards a target's streak and any running probe's result, which say nothing about its new
    /// check. Requests an early check, so that the operator sees soon whether the change works.
    fn forget_results_of_old_check(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let active = &mut cx.active[slot.index()];
        discard_streak_and_running_probe(active, active.counters.state);
        request_early_check(active);
        // Warnings about the target treat the next result as its first.
        active.had_result = false;
        // Have the empty streak flushed, so that a crash does not bring back the old one from disk.
        self.streak_changed(cx, slot);
    }

    /// Handles a status that has reached the disk, which another node may have written. Resets the
    /// counters if the status has a different state. A target's first status also cancels its early
    /// check.
    pub(crate) fn status_stored(&mut self, cx: &mut Context<'_>, slot: Slot, stored: StoredStatus) {
        let active = &mut cx.active[slot.index()];

        // If this node has already written a newer status, the counters belong to the newer one.
        let are_counters_outdated = stored.state != active.counters.state && !stored.is_superseded;
        if are_counters_outdated {
            active.counters = Counters::new(stored.state);
            // The last check was about the old state, so it does not confirm the new status.
            active.confirms_status = false;
        }

        // Another node has checked this new target, so cancel the early first check that is queued here.
        if stored.is_first && !active.was_checked {
            active.was_checked = true;
            active.is_queued = false;
        }
    }

    /// Keeps a target's new status from looking fresh if the target's owner may not know that
    /// status, and returns whether that is the case. Always updates the checksum of the owner's
    /// targets. `origin` identifies the process that wrote the status.
    ///
    /// For example, node B writes `down` for a shop that node A owns. A's watermarks, its reports
    /// of earlier checks, do not confirm that status.
    pub(crate) fn exclude_from_watermarks(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        entry: &StatusEntry,
        origin: Origin,
    ) -> bool {
        let mut owned = cx.owned(slot);
        let [owner_index, ..] = owned.owner_and_standbys;
        let new_epoch = update_checksum(cx, slot, owned);
        let writer = Writer::of(cx, entry, origin, owner_index);

        if Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
            return false;
        }
        if writer == Writer::Owner {
            return false;
        }

        // Only watermarks that match the changed checksum may cover the target from now on.
        if let Some(epoch) = new_epoch {
            owned.epoch = epoch;
        }

        // The owner may have lost the status in its restart, so only later watermarks may count.
        if writer == Writer::OwnerBeforeRestart {
            owned.mark_rewritten(cx.now);
        }

        self.effects.push_back(Effect::Owners(slot, owned));
        true
    }
}
