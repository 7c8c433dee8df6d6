//! Keeps streaks across takeovers and restarts.
//!
//! A *streak* consists of the consecutive results that have not changed a target's status yet.
//! `fall` failures or `rise` successes lead to a *verdict*, the decision to change it. Suppose that
//! an hourly target with `fall: 3` has failed twice when its owner dies. If the new owner counted
//! from zero, the alert would be two hours late.
//!
//! An owner therefore sends its streaks to its *standbys*, the nodes that would take a target over,
//! and to the next owner. Each of these nodes saves to disk the streaks that would take long to
//! count again, because after a restart it may be the only node that returns. An inherited streak
//! leads to a verdict only after at least one new check.
//!
//! - A target that this node checks has its streak in its [`Counters`]. A [`Streak`] is the form
//!   that is sent. A streak is *kept* while this node holds it in memory for a later takeover, and
//!   *saved* while it is on disk.
//! - A streak is *at rest* if it is empty. Its *onset* has the times of the last pass and the first
//!   failure.
//! - A streak belongs to one status, which the number of its *transition* identifies.
//! - A changed streak is *dirty* until it is *flushed*, which means saved and sent.
//! - A target has an *outage* if it is down, or if it fails but too few nodes could confirm that.
//! - In a *handover*, a former owner keeps checking a target for a while. An *active standby*
//!   checks a target that it does not own, for example because the owner may be dead.
//! - A *slot* is a target's index on this node, and its *row* holds its definition and its status.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};
use model::{Onset, Rule, State, Status};

use super::lapse::is_newer_than_last_due;
use super::{Effect, Scheduler};
use crate::cluster::{Key, Streak, Write};
use crate::context::Context;
use crate::targets::encoding::SavedStreak;
use crate::targets::{ActiveCheck, ActiveChecks, Counters, Role, Row};
use crate::timing::{CURRENT_FOR, DELAY_MAX, NEWS_MAX, RECHECK, SAVE_AFTER, TICK};
use crate::verdicts::Verdicts;

/// The maximum number of streaks kept for targets that other nodes own.
const KEPT_MAX: usize = 100_000;

/// A streak that this node holds for a target that it does not own, in case it takes the target over.
#[derive(Clone, Debug)]
struct KeptStreak {
    streak: Streak,
    /// When the streak was received or read from the disk.
    since: Time,
    /// The streak's age at `since`.
    age_on_arrival: Duration,
    /// Whether the streak was read from the disk instead of received.
    is_restored: bool,
}

impl KeptStreak {
    fn age(&self, now: Time) -> Duration {
        now.since(self.since) + self.age_on_arrival
    }

    /// Whether the streak still describes the target in `row`, so that this node may continue it.
    /// `was_unattended` means that no other node has checked the target while this node was restarting.
    fn is_usable(&self, cx: &Context<'_>, row: &Row, was_unattended: bool) -> bool {
        let interval = interval_of(row);
        let is_about_current_status = self.streak.transition == row.transition();
        if !is_about_current_status || self.is_too_long_in_memory(cx.now, interval) {
            return false;
        }
        if !self.is_restored {
            return true;
        }

        // A streak from disk is outdated if another node has checked the target since it was saved.
        // That cannot have happened if no check was due, or if the target was unattended. An
        // unattended target may have missed any number of checks, so its streak must also have been
        // recent when it was read.
        let no_check_was_due_since_saved = is_newer_than_last_due(cx, row, self.age(cx.now));
        let was_recent_when_read = is_recent_enough(interval, self.age_on_arrival);
        no_check_was_due_since_saved || (was_unattended && was_recent_when_read)
    }

    /// Whether the streak has been kept in memory for too long. This leaves out `age_on_arrival`.
    /// For a received streak, that only shows that a check was running. For one from disk,
    /// `is_usable` tests it separately.
    fn is_too_long_in_memory(&self, now: Time, interval: Duration) -> bool {
        !is_recent_enough(interval, now.since(self.since))
    }
}

/// The streaks that were received, are saved on disk, or wait to be flushed.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    /// The streaks of targets that this node does not own, by target name.
    kept: BTreeMap<Arc<str>, KeptStreak>,
    /// The last name in `kept` that `expire_streaks` has examined. Its next call continues after this name.
    expiry_cursor: Arc<str>,
    /// The owned targets that have begun to fail. The set may also contain targets that have stopped failing.
    pub(super) failing: BTreeSet<Slot>,
    /// Targets whose streaks are on this node's disk.
    saved: BTreeSet<Arc<str>>,
    /// Targets whose streaks are saved only at shutdown.
    save_at_shutdown: BTreeSet<Slot>,
    /// Targets whose streaks have changed since the last flush.
    dirty: Vec<Slot>,
    pub(super) flush_at: Time,
    /// The targets that the running flush has not reached yet.
    flushing: VecDeque<Slot>,
    /// The members that may have lost this node's streaks, each with the next slot whose streak to resend.
    repeats: BTreeMap<NodeId, Slot>,
}

impl Streaks {
    pub(super) fn is_flushing(&self) -> bool {
        !self.flushing.is_empty() || !self.repeats.is_empty()
    }

    /// The age of the last streak that another owner has reported for a target.
    pub(super) fn age(&self, now: Time, name: &str) -> Option<Duration> {
        Some(self.kept.get(name)?.age(now))
    }

    /// Returns the range of the next names in `kept`, about `count` of them, and moves `expiry_cursor` past
    /// it. At the end, the cursor becomes the empty name, so that the next range starts from the beginning.
    fn next_range_to_examine(&mut self, count: usize) -> (Bound<Arc<str>>, Bound<Arc<str>>) {
        let from = Excluded(std::mem::take(&mut self.expiry_cursor));
        let Some((last, _)) = self.kept.range((from.clone(), Unbounded)).nth(count) else {
            return (from, Unbounded);
        };
        self.expiry_cursor = Arc::clone(last);
        (from, Included(Arc::clone(last)))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.dirty.is_empty()).then_some(self.flush_at)
    }
}

fn streak_of(target: Arc<str>, transition: u32, counters: Counters) -> Streak {
    Streak {
        target,
        transition,
        failures: counters.failures,
        successes: counters.successes,
        window: counters.window,
        is_checking: false,
        onset: None,
    }
}

/// The streak to send for a target that this node checks.
fn current_streak(cx: &Context<'_>, row: &Row) -> Streak {
    let active = &cx.active[row.slot.index()];
    Streak {
        onset: current_onset(cx, row.slot),
        // A new owner uses this flag to repeat a check whose result was lost, but only for long intervals.
        is_checking: active.in_flight && active.interval > DELAY_MAX,
        ..streak_of(row.shared_name(), row.transition(), active.counters)
    }
}

fn current_onset(cx: &Context<'_>, slot: Slot) -> Option<Onset> {
    let is_failing = cx.active[slot.index()].counters.failures > 0;
    cx.active.onsets.get(&slot).copied().filter(|_| is_failing)
}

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

/// Sends a target's streak to its new owner and standbys, if this node was the owner until now. Call this
/// when those nodes change, because they may never have received the streak or may have lost it in a restart.
pub(crate) fn pass_on_streak(cx: &mut Context<'_>, slot: Slot) {
    let active = &cx.active[slot.index()];
    if active.role == Role::Owner && !active.counters.is_at_rest() {
        let streak = current_streak(cx, cx.row(slot));
        let to_alert_senders = false;
        cx.cluster.send_streak(slot, &streak, to_alert_senders);
    }
}

fn interval_of(row: &Row) -> Duration {
    let (interval, _timeout) = row.interval_and_timeout();
    interval
}

/// Whether a streak of this age may still be used. An older one probably lacks the results of later checks.
fn is_recent_enough(interval: Duration, age: Duration) -> bool {
    age < NEWS_MAX.max(interval * 2)
}

/// Whether losing a streak of `failures` failed checks would delay the verdict by more than [`DELAY_MAX`].
fn takes_long_to_recount(interval: Duration, failures: u16) -> bool {
    interval * failures.into() > DELAY_MAX
}

/// Whether a former owner must send its streak to the new owner, who lacks the result of its last
/// check.
fn is_owed_to_new_owner(active: &ActiveCheck) -> bool {
    // A streak can also be empty because this node has lost its network and discarded its failures.
    // Sending that would erase failures on the new owner that may be real.
    let is_empty_without_proof = active.counters.is_at_rest() && !active.confirms_status;
    active.owes_streak && !is_empty_without_proof
}

/// Whether an owned target has failures that have not changed its status yet. An `unknown` target
/// counts only until it has `fall` of them, whereas one that is up counts until it is declared
/// down.
fn is_failing(active: &ActiveCheck) -> bool {
    let counters = &active.counters;
    let is_pending = counters.state != State::Down && counters.failures < active.rule.fall;
    active.role == Role::Owner
        && counters.failures > 0
        && (is_pending || counters.state == State::Up)
}

impl Scheduler {
    /// Keeps a streak that was read from the disk at boot, until this node starts to check the target.
    /// `transition` identifies the status that the streak belongs to. Returns whether the record must stay on
    /// disk, which an empty streak need not.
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

        // On a standalone node the streak's age is irrelevant, because no other node has checked the target.
        let age = match saved.at {
            Some(saved_at) if !cx.is_alone => {
                // A time in the future means that the clock was set back. That counts as age too.
                Duration::from_millis(cx.wall().0.abs_diff(saved_at.0))
            }
            _ => Duration::ZERO,
        };
        let kept = KeptStreak {
            streak,
            since: cx.now,
            age_on_arrival: age,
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
        // The target may not be defined here. A slot is *live* while it holds a target's row.
        let slot = cx.slot_of(&streak.target);
        if let Some(slot) = slot
            && cx.is_live(slot)
            && cx.owns(slot)
        {
            return self.merge_streak(cx, slot, &streak);
        }

        // A streak is as old as its last result. If the sender has a check in flight, that result
        // is one interval old. Record that, so that if the sender dies before its next result, this
        // node sees at the takeover that the check was not reported, and can repeat it.
        let has_check_in_flight = streak.is_checking;
        let last_result_age = match slot {
            Some(slot) if has_check_in_flight => interval_of(cx.row(slot)),
            _ => Duration::ZERO,
        };
        self.keep_streak(streak.clone(), cx.now, last_result_age);
        self.save_or_delete_received_streak(cx, &streak);
    }

    /// Merges a received streak into the counters and the onset of a target that this node already
    /// owns. The previous owner may have run one more check during the handover.
    fn merge_streak(&mut self, cx: &mut Context<'_>, slot: Slot, received: &Streak) {
        // A streak is valid only for the status during which it was counted.
        if received.transition != cx.row(slot).transition() {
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
        } else if let Some(received_onset) = received.onset
            && let Some(own_onset) = cx.active.onsets.get_mut(&slot)
        {
            // Only a failing target has an onset, so both nodes have seen it fail, as during a
            // partition. Keep this node's counters. Use the last pass and the first failure that
            // either node has seen, even if the received failures are outdated.
            own_onset.passed_at = own_onset.passed_at.max(received_onset.passed_at);
            own_onset.failed_at = own_onset.failed_at.min(received_onset.failed_at);
        }
    }

    /// Saves a received streak to disk if it is worth saving, and otherwise deletes the target's
    /// saved streak. A streak that is worth saving but awaits a check's result changes nothing.
    fn save_or_delete_received_streak(&mut self, cx: &Context<'_>, streak: &Streak) {
        let row = cx.slot_of(&streak.target).map(|slot| cx.row(slot));
        let Some(row) = row.filter(|row| self.is_received_streak_worth_saving(row, streak)) else {
            self.delete_saved_streak(&streak.target);
            return;
        };

        // While the sender's check is running, the streak lacks the result of that check, and the record on
        // disk has no way to say so. Wait for the streak that follows the check.
        if streak.is_checking {
            return;
        }
        let counters = counters_of(streak, row.state(), row.scheduled().rule);
        self.write_streak(cx, row, &row.status(), counters, streak.onset);
    }

    /// Whether a received streak belongs on disk, because losing it in a restart would noticeably
    /// delay an alert.
    fn is_received_streak_worth_saving(&self, row: &Row, streak: &Streak) -> bool {
        // A streak is missing from `kept` if it is empty or there was no room. Such a streak must
        // not be saved, because `expire_streaks` looks only at `kept` and would never delete it.
        if !self.streaks.kept.contains_key(row.name()) {
            return false;
        }
        // The streak belongs to another status.
        if streak.transition != row.transition() {
            return false;
        }
        // The outage has begun already, so its alert does not depend on the streak.
        if row.is_outage() {
            return false;
        }
        takes_long_to_recount(interval_of(row), streak.failures)
    }

    #[cfg(test)]
    pub(crate) fn has_received_streak(&self, name: &str) -> bool {
        self.streaks.kept.contains_key(name)
    }

    /// The initial counters and the onset of a target that this node starts to check. They come from the
    /// streak that it has kept for the target, if that is still usable. `was_unattended` means that no other
    /// node has checked the target while this node was restarting.
    pub(super) fn inherit_streak(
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

    /// Takes responsibility for the streak of a target that this node has just begun to own, and
    /// whose counters are already set. Drops the kept streak. Sends and saves the counters as this
    /// node's own streak, or deletes any saved streak if they are empty.
    ///
    /// If the target has already failed `fall` times and has a long interval, this also requests a
    /// check ahead of the schedule.
    pub(super) fn continue_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let row = cx.row(slot);
        let kept_failures = self.take_kept_failures(row);

        let active = &cx.active[slot.index()];
        if active.counters.is_at_rest() {
            self.delete_saved_streak(row.name());
            return;
        }

        // The previous owner or a standby may have reached `fall` failures without writing `down`.
        // Inherited counters are capped at `fall - 1`, so that a verdict needs a new check. Only
        // the kept streak then has the full number.
        let has_enough_failures = kept_failures.max(active.counters.failures) >= active.rule.fall;
        let is_verdict_pending = has_enough_failures && !row.is_outage();

        // The verdict needs one more check, and may be delayed by at most `DELAY_MAX`.
        let is_schedule_too_slow = active.interval > DELAY_MAX;
        if is_verdict_pending && is_schedule_too_slow {
            self.recheck(cx, slot);
        }

        // Mark the streak as dirty, so that the next flush sends and saves it.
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
    pub(super) fn keep_standby_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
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

    /// Keeps a streak for a later takeover, in place of the target's previous one. The streak was
    /// `age_on_arrival` old at `since`. An empty streak only removes the previous one. Once
    /// [`KEPT_MAX`] streaks are kept, those of further targets are dropped.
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

    /// Updates the set of failing targets. Call this when an owned target may have begun or ceased to fail.
    pub(crate) fn update_failing(&mut self, checks: &ActiveChecks, slot: Slot) {
        if is_failing(&checks[slot.index()]) {
            self.streaks.failing.insert(slot);
        } else {
            self.streaks.failing.remove(&slot);
        }
    }

    /// Queues an early check of each target that has begun to fail, if its interval is longer than 10 s.
    pub(crate) fn check_failing(&mut self, checks: &mut ActiveChecks) {
        for slot in self.streaks.failing.clone() {
            if checks[slot.index()].interval > SAVE_AFTER * 2 {
                self.check_soon(checks, slot);
            }
        }
    }

    /// Whether any target that this node owns or is a standby for has begun to fail but is not down yet.
    pub(crate) fn is_any_failing(&self, cx: &Context<'_>) -> bool {
        let is_owned_failing = |slot: &Slot| is_failing(&cx.active[slot.index()]);
        if self.streaks.failing.iter().any(is_owned_failing) {
            return true;
        }

        // For the targets of other owners, rely on the streaks that those have sent recently.
        let can_go_down = |name: &str| {
            let row = cx
                .slot_of(name)
                .and_then(|slot| cx.targets.rows().get(slot));
            row.is_some_and(|row| !row.is_outage() && row.state() != State::Paused)
        };
        self.streaks
            .kept
            .values()
            .filter(|kept| !kept.is_restored && cx.now.since(kept.since) < CURRENT_FOR)
            .any(|kept| kept.streak.failures > 0 && can_go_down(&kept.streak.target))
    }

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

    /// Resends streaks to one of the members for which [`Self::repeat_streaks`] was called. Handles
    /// as many failing targets as one turn allows, and sends only the streaks that would take long
    /// to count again.
    pub(super) fn continue_repeats(&mut self, cx: &mut Context<'_>) {
        let Some((member, from)) = self.streaks.repeats.pop_first() else {
            return;
        };

        // The set may contain targets that have stopped failing, so each is checked again.
        let mut failing = self.streaks.failing.range(from..);
        for slot in failing.by_ref().take(self.slice) {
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
        if let Some(next) = failing.next() {
            self.streaks.repeats.insert(member, *next);
        }
    }

    /// Saves and sends as many changed streaks as a turn allows. At shutdown it handles all of them, because
    /// no further tick may come.
    pub(super) fn continue_flush(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        let limit = if self.is_stopping {
            usize::MAX
        } else {
            self.slice
        };
        for _ in 0..limit {
            let Some(slot) = self.streaks.flushing.pop_front() else {
                return self.streaks.flushing.shrink_to_fit();
            };
            self.flush_streak(cx, verdicts, slot);
        }
    }

    /// Flushes the streak of one target, if it is dirty and this node is responsible for it. An
    /// owner updates the copy on disk. The streak then goes to the target's standbys and any new
    /// owner, to the owners of its dependencies, and in some cases to the nodes that send alerts.
    fn flush_streak(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts, slot: Slot) {
        // The target may have been removed or handed over since it was queued for the flush.
        let active = &mut cx.active[slot.index()];
        let has_changed = std::mem::take(&mut active.is_streak_dirty);
        let is_owner = active.role == Role::Owner;

        let must_send = has_changed && (is_owner || is_owed_to_new_owner(active));
        if !must_send {
            return;
        }

        // This is the last streak that a former owner owes, unless a running check will change it.
        let is_final_streak = !active.in_flight;
        if is_final_streak {
            active.owes_streak = false;
        }

        let row = cx.row(slot);
        if is_owner {
            self.save_streak(cx, verdicts, row);
        }

        let streak = current_streak(cx, row);
        self.inform_dependencies(cx, verdicts, slot, &streak);
        if cx.is_alone {
            return;
        }

        let to_alert_senders = self.is_needed_by_alert_senders(cx, row);
        cx.cluster.send_streak(slot, &streak, to_alert_senders);
    }

    /// Whether the nodes that send alerts need a target's streak, besides its standbys.
    fn is_needed_by_alert_senders(&self, cx: &Context<'_>, row: &Row) -> bool {
        // If only some zones may check the target, its standbys may fail together with its owner. A
        // target with `from.each` has a hidden check for each zone. Those do not count here,
        // because alerts are about the target as a whole.
        let is_hidden_zone_check = row.zone().is_some();
        let is_restricted_to_zones = cx.zones_of(row.slot).is_some() && !is_hidden_zone_check;

        // The alert of a failing dependent may be waiting for the verdict on this target.
        is_restricted_to_zones || self.dependencies.has_failing_dependent(row.slot)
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

        // A streak that is not worth a disk commit now is saved at shutdown.
        if !self.is_worth_saving(cx, active) {
            self.streaks.save_at_shutdown.insert(row.slot);
            // An older streak on disk may have been ended by a pass since. After a crash, its
            // failures would count again and could cause a false verdict, so delete it.
            return self.delete_saved_streak(row.name());
        }

        let status = verdicts.newest_of(row, cx.cluster);
        let onset = current_onset(cx, row.slot);
        self.write_streak(cx, row, &status, active.counters, onset);
    }

    /// Requests a disk write of a target's streak, together with the `status` that the streak
    /// belongs to. The record's key is `Key::Status`, because older releases kept the status itself
    /// there.
    fn write_streak(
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
        let write = Write::Set(Key::Status(name), value);
        self.effects.push_back(Effect::Write(write));
    }

    /// Removes a target's streak from the disk.
    pub(super) fn delete_saved_streak(&mut self, name: &str) {
        if let Some(name) = self.streaks.saved.take(name) {
            let write = Write::Remove(Key::Status(name));
            self.effects.push_back(Effect::Write(write));
        }
    }

    /// Removes the saved streaks of all targets that are no longer defined.
    pub(crate) fn delete_undefined_streaks(&mut self, cx: &mut Context<'_>) {
        let saved = self.streaks.saved.iter();
        let undefined = saved.filter(|name| cx.known(name).is_none());
        for name in undefined.cloned().collect::<Vec<_>>() {
            self.delete_saved_streak(&name);
        }
    }
}
