//! Sends changed [`Streaks`](super::Streaks) to other nodes and saves them to disk.

use std::sync::Arc;

use base::{NodeId, Slot, Time};
use model::{Onset, Status};

use super::{current_onset, current_streak, is_failing, takes_long_to_recount};
use crate::cluster::{Key, Write};
use crate::context::Context;
use crate::schedule::{Effect, Scheduler};
use crate::targets::encoding::SavedStreak;
use crate::targets::{ActiveCheck, Counters, Role, Row};
use crate::timing::{SAVE_AFTER, TICK};
use crate::verdicts::Verdicts;

impl Scheduler {
    /// Schedules a target's streak to be sent or saved within [`TICK`].
    pub(crate) fn streak_changed(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.update_failing(cx.active, slot);
        let was_dirty = std::mem::replace(&mut cx.active[slot.index()].is_streak_dirty, true);
        if !was_dirty {
            if self.streaks.dirty.is_empty() {
                self.streaks.flush_at = cx.now + TICK;
            }
            self.streaks.dirty.push(slot);
        }
    }

    /// Handles a new status, which resets the target's streak. Schedules an update of any copy of it on disk.
    pub(crate) fn streak_reset(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.update_failing(cx.active, slot);
        if self.streaks.saved.contains(cx.row(slot).name()) {
            self.streak_changed(cx, slot);
        }
    }

    pub(crate) fn is_flush_due(&self, now: Time) -> bool {
        let has_unwritten =
            !self.streaks.flushing.is_empty() || !self.streaks.save_at_shutdown.is_empty();
        self.streaks.deadline().is_some_and(|due| due <= now) || (self.is_stopping && has_unwritten)
    }

    /// Begins to send the changed streaks to the standbys and the disk.
    pub(crate) fn flush_streaks(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        if self.is_stopping {
            for slot in std::mem::take(&mut self.streaks.save_at_shutdown) {
                self.streak_changed(cx, slot);
            }
        }
        let streaks = &mut self.streaks;
        streaks.flushing.extend(std::mem::take(&mut streaks.dirty));
        self.continue_flush(cx, verdicts);
    }

    /// Schedules resending streaks to a member that has restarted or was suspected. Only streaks that would
    /// take long to count again are resent.
    pub(crate) fn repeat_streaks(&mut self, member: NodeId) {
        if !self.streaks.failing.is_empty() {
            self.streaks.repeats.insert(member, Slot(0));
        }
    }

    /// Resends streaks to one member, as many as one turn allows.
    pub(in crate::schedule) fn continue_repeats(&mut self, cx: &mut Context<'_>) {
        let Some((member, resume_at)) = self.streaks.repeats.pop_first() else {
            return;
        };

        let mut candidates = self.streaks.failing.range(resume_at..);
        for slot in candidates.by_ref().take(self.slice) {
            let row = cx.row(*slot);
            let active = &cx.active[slot.index()];
            if is_failing(active)
                && takes_long_to_recount(active.interval, active.counters.failures)
            {
                let streak = current_streak(cx, row);
                cx.cluster.repeat_streak(*slot, streak, member);
            }
        }

        // The next tick continues where this one has stopped.
        if let Some(next) = candidates.next() {
            self.streaks.repeats.insert(member, *next);
        }
    }

    /// Saves and sends as many changed streaks as a turn allows. At shutdown it handles all of them, because
    /// no further tick may come.
    pub(in crate::schedule) fn continue_flush(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
    ) {
        let limit = if self.is_stopping {
            usize::MAX
        } else {
            self.slice
        };
        for _ in 0..limit {
            let Some(slot) = self.streaks.flushing.pop_front() else {
                self.streaks.flushing.shrink_to_fit();
                return;
            };
            self.flush_streak(cx, verdicts, slot);
        }
    }

    /// Saves a target's streak if it has changed, and sends it to the nodes that need it.
    ///
    /// This is the owner's job. A former owner only sends the results of its last checks, which
    /// the new owner lacks.
    fn flush_streak(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts, slot: Slot) {
        // The target may have been removed or handed over since its streak changed.
        let active = &mut cx.active[slot.index()];
        let has_changed = std::mem::take(&mut active.is_streak_dirty);
        let is_owner = active.role == Role::Owner;
        // A streak can also be empty because this node has lost its network and discarded its failures.
        // Sending that would erase failures on the new owner that may be real.
        let is_empty_without_proof = active.counters.is_at_rest() && !active.confirms_status;
        let is_owed_to_new_owner = active.owes_streak && !is_empty_without_proof;
        if !has_changed || !(is_owner || is_owed_to_new_owner) {
            return;
        }

        // With no check running, this is the last streak that a former owner owes to the new one.
        if !active.in_flight {
            active.owes_streak = false;
        }

        let row = cx.row(slot);
        if is_owner {
            self.save_streak(cx, verdicts, row);
        }

        let streak = current_streak(cx, row);
        self.inform_dependencies(cx, verdicts, slot, &streak);
        if !cx.is_alone {
            let to_alert_senders = self.is_needed_by_alert_senders(cx, row);
            cx.cluster.send_streak(slot, &streak, to_alert_senders);
        }
    }

    /// Whether the nodes that send alerts need a target's streak, besides its standbys.
    fn is_needed_by_alert_senders(&self, cx: &Context<'_>, row: &Row) -> bool {
        // If only some zones may check the target, its standbys may fail together with its owner. A
        // target with `from.each` has a hidden check for each zone. Those do not count here,
        // because alerts are about the target as a whole.
        let is_hidden_zone_check = row.zone().is_some();
        let is_restricted_to_zones = cx.zones_of(row.slot).is_some() && !is_hidden_zone_check;

        // The alert of a failing dependent may be waiting for the verdict on this target.
        is_restricted_to_zones
            || self
                .extra_checks
                .dependencies
                .has_failing_dependent(row.slot)
    }

    /// Whether a streak is worth a disk commit, which writes about 25 kB.
    ///
    /// Isolated failures are common, and losing one in a crash seldom delays a verdict: either the standbys
    /// have the streak, or the target is checked early after the restart.
    fn is_worth_saving(&self, cx: &Context<'_>, active: &ActiveCheck) -> bool {
        let failing_for = active.interval * active.counters.failures.saturating_sub(1).into();
        // Save any failure soon after the node's start, so that a node in a crash loop can reach a verdict.
        let has_just_started =
            active.last_start.since(cx.members().began()) < active.interval.max(SAVE_AFTER);
        failing_for >= SAVE_AFTER
            || takes_long_to_recount(active.interval, active.counters.failures)
            || active.counters.successes > 0
            || has_just_started
            || self.is_stopping
    }

    /// Makes the disk agree with an owned target's streak: writes the streak, or deletes an outdated one.
    fn save_streak(&mut self, cx: &Context<'_>, verdicts: &Verdicts, row: &Row) {
        let active = &cx.active[row.slot.index()];
        let is_empty = active.counters == Counters::new(active.counters.state);
        if is_empty {
            self.streaks.save_at_shutdown.remove(&row.slot);
            return self.delete_saved_streak(row.name());
        }

        if !self.is_worth_saving(cx, active) {
            self.streaks.save_at_shutdown.insert(row.slot);
            // Delete any older streak, so that a crash cannot bring back failures that have ended.
            return self.delete_saved_streak(row.name());
        }

        let status = verdicts.newest_of(row, cx.cluster);
        let onset = current_onset(cx, row.slot);
        self.write_streak(cx, row, &status, active.counters, onset);
    }

    pub(super) fn write_streak(
        &mut self,
        cx: &Context<'_>,
        row: &Row,
        status: &Status,
        counters: Counters,
        onset: Option<Onset>,
    ) {
        let saved = SavedStreak {
            counters,
            at: Some(cx.wall()),
            onset,
        };
        let value = saved.encode(status);
        let name = row.shared_name();
        self.streaks.saved.insert(Arc::clone(&name));

        // The record holds the status as well as the streak.
        let write = Write::Set(Key::Status(name), value);
        self.effects.push_back(Effect::Write(write));
    }

    pub(in crate::schedule) fn delete_saved_streak(&mut self, name: &str) {
        if let Some(name) = self.streaks.saved.take(name) {
            let write = Write::Remove(Key::Status(name));
            self.effects.push_back(Effect::Write(write));
        }
    }

    pub(crate) fn delete_undefined_streaks(&mut self, cx: &mut Context<'_>) {
        let saved = self.streaks.saved.iter();
        let undefined = saved.filter(|name| cx.known(name).is_none());
        for name in undefined.cloned().collect::<Vec<_>>() {
            self.delete_saved_streak(&name);
        }
    }
}
