//! Keeps the [`Streaks`](super::Streaks) from other nodes or from the disk, and continues them when
//! this node checks their targets.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{Onset, Rule, State};

use super::{KEPT_MAX, KeptStreak, current_streak, interval_of, streak_of, takes_long_to_recount};
use crate::cluster::Streak;
use crate::context::Context;
use crate::schedule::{Effect, Scheduler};
use crate::targets::encoding::SavedStreak;
use crate::targets::{Counters, Row};
use crate::timing::{DELAY_MAX, RECHECK};

/// Whether a check has passed on this node that is not known to precede the last pass in another node's `onset`.
fn may_have_passed_later(cx: &Context<'_>, slot: Slot, onset: Option<Onset>) -> bool {
    let Some(passed) = cx.active[slot.index()].passed_or_settled.get() else {
        return false;
    };
    match (passed.time(), onset) {
        (Some(at), Some(onset)) => cx.clock.wall(at) >= onset.passed_at,
        // The order of the two passes is unknown.
        _ => true,
    }
}

/// Converts an inherited streak to counters, capped so that a verdict needs a check by this node.
fn counters_of(streak: &Streak, state: State, rule: Rule) -> Counters {
    let mut counters = Counters::new(state);
    counters.failures = streak.failures.min(rule.fall - 1);
    counters.successes = streak.successes.min(rule.rise - 1);
    counters.window = streak.window;
    counters
}

/// Replaces this node's count with the owner's streak, if this node checks a target with retries
/// without owning it. Only the owner retries, so its streak has results that this node lacks.
///
/// For example, this node is still handing a shop over, and both nodes see it fail. If the owner's
/// retry passes and the owner then dies, this node must not continue from that failure.
fn adopt_retries_of_owner(cx: &mut Context<'_>, slot: Slot, received: &Streak) {
    if !cx.is_live(slot) || !cx.is_checked_here(slot) {
        return;
    }

    let row = cx.row(slot);
    let active = &mut cx.active[slot.index()];
    let is_about_current_status = received.transition == row.transition();
    // Both nodes run the scheduled check, so a running one may be in the owner's streak already.
    if active.retry_interval.is_none() || !is_about_current_status || active.in_flight {
        return;
    }

    active.counters = counters_of(received, row.state(), active.rule);
    match received.onset {
        Some(onset) => cx.active.onsets.insert(slot, onset),
        None => cx.active.onsets.remove(&slot),
    };
}

impl Scheduler {
    /// Keeps a streak that was read from the disk at boot, until this node starts to check the
    /// target. `transition` identifies the status that the streak belongs to.
    ///
    /// Returns `false` if the streak is empty, so that its record on disk can be deleted.
    pub(crate) fn restore_streak(
        &mut self,
        cx: &Context<'_>,
        name: &Arc<str>,
        transition: u32,
        saved: SavedStreak,
    ) -> bool {
        let streak = Streak {
            onset: saved.onset,
            ..streak_of(Arc::clone(name), transition, saved.counters)
        };
        if streak.is_at_rest() {
            return false;
        }

        // The age tells whether peers may have newer results, so without peers a streak does not age.
        // If the clock was set back, `at` is in the future. That difference counts too.
        let age_on_arrival = match saved.at {
            Some(at) if !cx.is_alone => Duration::from_millis(cx.wall().0.abs_diff(at.0)),
            _ => Duration::ZERO,
        };
        let kept = KeptStreak {
            streak,
            since: cx.now,
            age_on_arrival,
            is_restored: true,
        };
        self.streaks.kept.insert(Arc::clone(name), kept);
        self.streaks.saved.insert(Arc::clone(name));
        true
    }

    /// Handles a streak from another node, which is or was the target's owner.
    pub(crate) fn receive_streak(&mut self, cx: &mut Context<'_>, streak: Streak) {
        let slot = cx.slot_of(&streak.target);
        if let Some(slot) = slot
            && cx.is_live(slot)
            && cx.owns(slot)
        {
            return self.merge_streak(cx, slot, &streak);
        }

        if let Some(slot) = slot {
            adopt_retries_of_owner(cx, slot, &streak);
        }

        // If the sender is in the middle of a check, its last result is one interval old. Should the
        // sender die now, that age shows the next owner that the running check must be repeated.
        let age = match slot {
            Some(slot) if streak.is_checking => interval_of(cx.row(slot)),
            _ => Duration::ZERO,
        };
        self.keep_streak(streak.clone(), cx.now, age);
        self.save_or_delete_received_streak(cx, &streak);
    }

    /// Merges a received streak into that of a target that this node already owns. The previous
    /// owner may have run one more check during the handover.
    fn merge_streak(&mut self, cx: &mut Context<'_>, slot: Slot, received: &Streak) {
        let is_about_current_status = received.transition == cx.row(slot).transition();
        if !is_about_current_status {
            return;
        }

        let active = &cx.active[slot.index()];
        // A pass ends a streak, so the failures are outdated if a check here may have passed since.
        let has_more_failures = received.failures > active.counters.failures
            && !may_have_passed_later(cx, slot, received.onset);
        // Another node's pass ends inherited failures, but not those of this node's own checks.
        let ends_inherited_failures =
            received.failures == 0 && active.has_failures() && !active.has_failed;

        if has_more_failures || ends_inherited_failures {
            let active = &mut cx.active[slot.index()];
            active.counters = counters_of(received, active.counters.state, active.rule);
            if let Some(onset) = received.onset {
                cx.active.onsets.insert(slot, onset);
            }
            self.streak_changed(cx, slot);
            self.retry_after_takeover(cx, slot);
        } else if let (Some(own), Some(other)) = (cx.active.onsets.get_mut(&slot), received.onset) {
            own.passed_at = own.passed_at.max(other.passed_at);
            own.failed_at = own.failed_at.min(other.failed_at);
        }
    }

    /// Saves a received streak if losing it in a restart would noticeably delay an alert, and
    /// otherwise deletes the target's saved streak.
    fn save_or_delete_received_streak(&mut self, cx: &Context<'_>, streak: &Streak) {
        let row = cx.slot_of(&streak.target).map(|slot| cx.row(slot));
        let is_worth_saving = |row: &&Row| {
            // Only streaks in `kept` expire, so any other streak would stay on disk for ever.
            let will_expire = self.streaks.kept.contains_key(row.name());
            let can_lead_to_alert = streak.transition == row.transition() && !row.is_outage();
            will_expire
                && can_lead_to_alert
                && takes_long_to_recount(interval_of(row), streak.failures)
        };
        let Some(row) = row.filter(is_worth_saving) else {
            self.delete_saved_streak(&streak.target);
            return;
        };

        // The sender is in the middle of a check, so wait for the streak that includes the result.
        if streak.is_checking {
            return;
        }
        let counters = counters_of(streak, row.state(), row.scheduled().rule);
        self.write_streak(cx, row, &row.status(), counters, streak.onset);
    }

    #[cfg(test)]
    pub(crate) fn has_received_streak(&self, name: &str) -> bool {
        self.streaks.kept.contains_key(name)
    }

    /// The initial counters and the onset of a target that this node starts to check. They come from the
    /// streak that it has kept for the target, if that is still usable. `was_unattended` means that no other
    /// node has checked the target while this node was restarting.
    pub(in crate::schedule) fn inherit_streak(
        &self,
        cx: &Context<'_>,
        row: &Row,
        was_unattended: bool,
    ) -> (Counters, Option<Onset>) {
        match self.streaks.kept.get(row.name()) {
            Some(kept) if kept.is_usable(cx, row, was_unattended) => {
                let counters = counters_of(&kept.streak, row.state(), row.scheduled().rule);
                (counters, kept.streak.onset)
            }
            _ => (Counters::new(row.state()), None),
        }
    }

    /// Continues the count of results in a row for a target that this node has just taken over. The
    /// target's counters must be set already.
    ///
    /// For example, a shop is checked hourly, and its owner dies just before declaring it down. The
    /// verdict needs one more check, so this node runs that soon instead of in an hour.
    pub(in crate::schedule) fn continue_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let row = cx.row(slot);
        let reported_failures = match self.streaks.kept.remove(row.name()) {
            Some(kept) if kept.streak.transition == row.transition() => kept.streak.failures,
            _ => 0,
        };

        let active = &cx.active[slot.index()];
        if active.counters.is_at_rest() {
            self.delete_saved_streak(row.name());
            return;
        }

        // `fall` failures call for a verdict. Inherited counters are capped just below that, so
        // also consider the number that the previous owner reported.
        let failures = reported_failures.max(active.counters.failures);
        let is_verdict_pending = failures >= active.rule.fall && !row.is_outage();
        let is_schedule_too_slow = active.interval > DELAY_MAX;
        if is_verdict_pending && is_schedule_too_slow {
            self.recheck(cx, slot);
        }

        self.retry_after_takeover(cx, slot);

        // The next flush sends and saves the streak as this node's own.
        self.streak_changed(cx, slot);
    }

    /// Requests a check outside the schedule, but at least [`RECHECK`] after this node's last one.
    fn recheck(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let last_started = cx.active[slot.index()].last_started();
        match last_started.map(|started| started + RECHECK) {
            Some(earliest) if earliest > cx.now => {
                self.effects.push_back(Effect::Retry(slot, earliest))
            }
            _ => self.catch_up(cx.active, slot),
        }
    }

    /// Keeps the failures that this node counted as an active standby, in case it checks the target again.
    pub(in crate::schedule) fn keep_standby_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let row = cx.row(slot);
        let active = &cx.active[slot.index()];
        if active.has_failed && active.counters.failures > 0 {
            let streak = Streak {
                is_checking: false,
                ..current_streak(cx, row)
            };
            self.keep_streak(streak, active.last_start, Duration::ZERO);
        }
    }

    /// Keeps a target's latest streak in memory for a later takeover, for up to [`KEPT_MAX`]
    /// targets. An empty streak only removes the target's previous streak.
    ///
    /// `since` is when this node got the streak, and `age_on_arrival` is how old it was then.
    fn keep_streak(&mut self, streak: Streak, since: Time, age_on_arrival: Duration) {
        let kept = &mut self.streaks.kept;
        if streak.is_at_rest() {
            kept.remove(&streak.target);
            return;
        }

        let has_room = kept.len() < KEPT_MAX || kept.contains_key(&streak.target);
        if has_room {
            let entry = KeptStreak {
                streak,
                since,
                age_on_arrival,
                is_restored: false,
            };
            kept.insert(Arc::clone(&entry.streak.target), entry);
        }
    }

    /// Deletes the streaks that have been kept for too long to be used, also from disk. Call it
    /// once a second. Each call examines a limited number of streaks, and continues where the
    /// previous call has stopped.
    pub(crate) fn expire_streaks(&mut self, cx: &mut Context<'_>) {
        // The node takes no roles before the cluster is ready, and may still need the streaks from its disk.
        if !cx.members().is_ready() {
            return;
        }

        let range = self.streaks.next_range_to_examine(self.scan_max);
        let expired = self.streaks.kept.extract_if(range, |name, streak| {
            // An undefined target has no interval, so its streak is kept for the shortest time.
            let interval = cx
                .slot_of(name)
                .map_or(Duration::ZERO, |slot| interval_of(cx.row(slot)));
            streak.is_too_long_in_memory(cx.now, interval)
        });
        for (name, _streak) in Vec::from_iter(expired) {
            self.delete_saved_streak(&name);
        }
    }
}
