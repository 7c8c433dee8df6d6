//! Keeps the streaks from other nodes or from the disk, and continues them when this node checks
//! their targets.
//!
//! - A *streak* consists of the consecutive results that have not changed a target's status yet.
//! - A target that this node checks has its streak in its [`Counters`]. A [`Streak`] is the form
//!   that is sent. A streak is *kept* while this node holds it in memory for a later takeover, and
//!   *saved* while it is on disk.
//! - A streak is *at rest* if it is empty. Its *onset* has the times of the last pass and the first
//!   failure.
//! - A streak belongs to one status, which the number of its *transition* identifies.
//! - An *active standby* checks a target that it does not own, for example because the owner may be
//!   dead.

use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use model::{Onset, Rule, State};

use super::{KEPT_MAX, KeptStreak, current_streak, interval_of, streak_of, takes_long_to_recount};
use crate::cluster::Streak;
use crate::context::Context;
use crate::schedule::{Effect, Scheduler};
use crate::targets::encoding::SavedStreak;
use crate::targets::{ActiveCheck, Counters, Row};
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

/// Whether `received` has more failures than this node has counted, and they are still current. A
/// pass ends a streak, so they are outdated if a check here may have passed after they began.
fn has_more_current_failures(cx: &Context<'_>, slot: Slot, received: &Streak) -> bool {
    let may_be_outdated = may_have_passed_later(cx, slot, received.onset);
    received.failures > cx.active[slot.index()].counters.failures && !may_be_outdated
}

/// Whether the sender of `received` has seen the target pass, and this node's failures are all
/// inherited. Another node's pass does not end the failures of this node's own checks.
const fn ends_inherited_failures(active: &ActiveCheck, received: &Streak) -> bool {
    let has_own_failure = active.has_failed;
    let has_only_inherited_failures = active.has_failures() && !has_own_failure;
    received.failures == 0 && has_only_inherited_failures
}

/// Converts an inherited streak to counters, capped so that a verdict needs a check by this node.
fn counters_of(streak: &Streak, state: State, rule: Rule) -> Counters {
    let mut counters = Counters::new(state);
    counters.failures = streak.failures.min(rule.fall - 1);
    counters.successes = streak.successes.min(rule.rise - 1);
    counters.window = streak.window;
    counters
}

/// Updates the *onset*, the record of when a target began to fail, if both this node and the sender
/// of `received` have one. Keeps the last pass and the first failure that either has seen.
fn merge_onsets(cx: &mut Context<'_>, slot: Slot, received: &Streak) {
    if let (Some(own), Some(other)) = (cx.active.onsets.get_mut(&slot), received.onset) {
        own.passed_at = own.passed_at.max(other.passed_at);
        own.failed_at = own.failed_at.min(other.failed_at);
    }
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

/// How long ago a streak was saved, which tells whether other nodes may have newer results. A
/// standalone node has no peers, so its streaks do not age.
fn age_of_saved_streak(cx: &Context<'_>, saved_at: Option<Wall>) -> Duration {
    match saved_at {
        Some(saved_at) if !cx.is_alone => {
            // If the clock was set back, `saved_at` is in the future. That difference counts too.
            Duration::from_millis(cx.wall().0.abs_diff(saved_at.0))
        }
        _ => Duration::ZERO,
    }
}

/// The age of the last result in a streak that has just arrived. `slot` is `None` if the target is
/// not defined here.
///
/// If the sender is in the middle of a check, the last result is one interval old. Should the
/// sender die now, that age shows the next owner that the running check must be repeated.
fn age_of_received_streak(cx: &Context<'_>, slot: Option<Slot>, streak: &Streak) -> Duration {
    match slot {
        Some(slot) if streak.is_checking => interval_of(cx.row(slot)),
        _ => Duration::ZERO,
    }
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

        let age_on_arrival = age_of_saved_streak(cx, saved.at);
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

    /// Handles a streak from another node, which is or was the target's owner. If this node owns
    /// the target, the streak is merged into its counters. Otherwise it is kept in case this node
    /// takes the target over, and its copy on disk is updated.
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

        let age = age_of_received_streak(cx, slot, &streak);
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

        let replaces_own_streak = has_more_current_failures(cx, slot, received)
            || ends_inherited_failures(&cx.active[slot.index()], received);
        if replaces_own_streak {
            let active = &mut cx.active[slot.index()];
            active.counters = counters_of(received, active.counters.state, active.rule);
            if let Some(onset) = received.onset {
                cx.active.onsets.insert(slot, onset);
            }
            self.streak_changed(cx, slot);
            self.retry_after_takeover(cx, slot);
        } else {
            merge_onsets(cx, slot, received);
        }
    }

    /// Updates the disk after another node has sent a streak: saves the streak if it is worth
    /// saving, and otherwise deletes the target's saved streak.
    fn save_or_delete_received_streak(&mut self, cx: &Context<'_>, streak: &Streak) {
        let row = cx.slot_of(&streak.target).map(|slot| cx.row(slot));
        let Some(row) = row.filter(|row| self.is_received_streak_worth_saving(row, streak)) else {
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

    /// Whether a received streak belongs on disk, because losing it in a restart would noticeably
    /// delay an alert.
    fn is_received_streak_worth_saving(&self, row: &Row, streak: &Streak) -> bool {
        // Only streaks in `kept` expire, so any other streak would stay on disk for ever.
        let will_expire = self.streaks.kept.contains_key(row.name());
        if !will_expire {
            return false;
        }

        let is_about_current_status = streak.transition == row.transition();
        let can_lead_to_alert = is_about_current_status && !row.is_outage();
        can_lead_to_alert && takes_long_to_recount(interval_of(row), streak.failures)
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
        let reported_failures = self.take_kept_failures(row);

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

    /// Removes a target's kept streak, and returns its number of failures. Returns 0 if there is
    /// none, or if it belongs to another status.
    fn take_kept_failures(&mut self, row: &Row) -> u16 {
        match self.streaks.kept.remove(row.name()) {
            Some(kept) if kept.streak.transition == row.transition() => kept.streak.failures,
            _ => 0,
        }
    }

    /// Requests a check outside the schedule, but at least [`RECHECK`] after this node's last one.
    fn recheck(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let last_started = cx.active[slot.index()].last_started();
        match last_started.map(|started| started + RECHECK) {
            // It is too soon, so set a timer for the check.
            Some(earliest) if earliest > cx.now => {
                self.effects.push_back(Effect::Retry(slot, earliest))
            }
            // Queue the check now.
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
