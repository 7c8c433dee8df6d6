//! Keeps [streaks](Counters) across takeovers and restarts.
//!
//! Suppose that an hourly target with `fall: 3` has failed twice when its owner dies. If the new
//! owner counted from zero, the alert would be two hours late. An owner therefore sends its streaks
//! to its standbys and to the next owner. Each of these saves the streaks that would take long to
//! count again, because after a restart it may be the only node that returns.

mod flush;
mod inherit;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};
use model::{Onset, State};

use super::Scheduler;
use super::unchecked_period::is_newer_than_last_due;
use crate::cluster::Streak;
use crate::context::Context;
use crate::targets::{ActiveCheck, ActiveChecks, Counters, Role, Row};
use crate::timing::{CURRENT_FOR, DELAY_MAX, PROPAGATION_MAX, SAVE_AFTER};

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

    /// Whether a peer, or this node as a standby, has recently counted failures of a target that
    /// can still go down.
    fn has_recent_failures(&self, cx: &Context<'_>) -> bool {
        let was_just_received = !self.is_restored && cx.now.since(self.since) < CURRENT_FOR;
        if !was_just_received || self.streak.failures == 0 {
            return false;
        }

        let row = cx
            .slot_of(&self.streak.target)
            .and_then(|slot| cx.targets.rows().get(slot));
        row.is_some_and(|row| !row.is_outage() && row.state() != State::Paused)
    }

    /// Whether the streak still describes the target in `row`, so that this node may continue it.
    /// `was_unattended` means that no other node checked the target during this node's restart.
    fn is_usable(&self, cx: &Context<'_>, row: &Row, was_unattended: bool) -> bool {
        let is_about_current_status = self.streak.transition == row.transition();
        if !is_about_current_status || self.is_too_long_in_memory(cx.now, interval_of(row)) {
            return false;
        }

        if !self.is_restored {
            return true;
        }

        // A streak from the disk is current if no check has been due since it was saved. Otherwise, it
        // must be recent, and this node must be the only one that can have checked the target.
        is_newer_than_last_due(cx, row, self.age(cx.now))
            || (was_unattended && is_recent_enough(interval_of(row), self.age_on_arrival))
    }

    /// Whether the streak has been kept in memory for too long. This leaves out `age_on_arrival`.
    /// For a received streak, that only shows that a check was running. For one from disk,
    /// `is_usable` tests it separately.
    fn is_too_long_in_memory(&self, now: Time, interval: Duration) -> bool {
        !is_recent_enough(interval, now.since(self.since))
    }
}

/// A streak is *kept* while this node holds it in memory for a later takeover, and *saved* while it
/// is on disk. A changed one is *dirty* until it is *flushed*, which means saved and sent. It
/// belongs to one status, which the number of its transition identifies.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    /// The streaks of targets that this node does not own, by target name.
    kept: BTreeMap<Arc<str>, KeptStreak>,
    /// The last name in `kept` that `expire_streaks` has examined. Its next call continues after this name.
    expiry_cursor: Arc<str>,
    /// The owned targets that have begun to fail. The set may also contain targets that have stopped failing.
    pub(super) failing: BTreeSet<Slot>,
    saved: BTreeSet<Arc<str>>,
    save_at_shutdown: BTreeSet<Slot>,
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
    age < PROPAGATION_MAX.max(interval * 2)
}

/// Whether losing a streak of `failures` failed checks would delay the verdict by more than [`DELAY_MAX`].
fn takes_long_to_recount(interval: Duration, failures: u16) -> bool {
    interval * failures.into() > DELAY_MAX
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

        let mut kept_streaks = self.streaks.kept.values();
        kept_streaks.any(|kept| kept.has_recent_failures(cx))
    }
}
