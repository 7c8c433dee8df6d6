//! Adapts a target's counters and watermarks when its definition or its stored status changes.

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

        if cx.freshness.writes_as(cx.cluster, &entry.by, origin) {
            Self::Owner
        } else {
            Self::OwnerBeforeRestart
        }
    }
}

/// Restarts the counters from `state`, and ensures that a running probe's result is dropped.
fn discard_streak_and_running_probe(active: &mut ActiveCheck, state: State) {
    active.counters = Counters::new(state);
    renew_ticket(active);
    active.in_flight = false;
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

        // Two failures of a mistyped URL must not count against the corrected one. A change during the
        // boot may be only apparent, as when the config file's definition replaces the API's again.
        if change == CheckChange::Changed && !cx.is_booting {
            discard_streak_and_running_probe(active, active.counters.state);
            // An early check shows the operator soon whether the change works.
            active.was_checked = false;
            // Warnings about the target treat the next result as its first.
            active.had_result = false;
            // Flush the empty streak, so that a crash does not bring back the old one from disk.
            self.streak_changed(cx, slot);
        }

        let old_row = cx.row(slot);
        let active = &mut cx.active[slot.index()];
        if row.is_paused() {
            // No watermark covers a paused target. `Paused` also stops a queued check from starting.
            discard_streak_and_running_probe(active, State::Paused);
        } else if old_row.is_paused() {
            // Without an early check, the target would be `unknown` until its next due time.
            active.was_checked = false;
            // The counters leave `Paused` in `status_stored`, but a very short pause writes no status.
            if !verdicts.is_writing(slot) {
                active.counters = Counters::new(row.state());
            }
        }

        // A pending retry must follow the new timing, or it could hold back all checks for as long
        // as the old interval.
        if has_new_timing {
            self.retry_after_result(cx, slot);
        }

        if cx.active[slot.index()].role != Role::None {
            self.schedule(slot, &row.scheduled());
        }
    }

    /// Handles a status that has reached the disk, which another node may have written.
    pub(crate) fn status_stored(&mut self, cx: &mut Context<'_>, slot: Slot, stored: StoredStatus) {
        let active = &mut cx.active[slot.index()];

        // If this node has already written a newer status, the counters belong to the newer one.
        if stored.state != active.counters.state && !stored.is_superseded {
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
    /// For example, node B writes `down` for a shop that node A owns. A's watermarks do not confirm
    /// that.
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

        if writer == Writer::Owner || Defect::WatermarkHoldsAtOnce.is_in(cx.defect) {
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
