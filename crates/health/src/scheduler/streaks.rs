//! Keeps streaks (counts of failures or successes short of a verdict) across takeovers and
//! restarts.
//!
//! An owner sends them to its standbys and its successor. It also writes the lasting ones to disk, in
//! case those nodes restart too. An inherited streak never makes a verdict without at least one new
//! check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};

use super::lapse::SILENT_MAX;
use super::{Effect, Scheduler};
use crate::active_checks::{ActiveCheck, ActiveChecks, Role};
use crate::cluster::Streak;
use crate::context::Context;
use crate::definition::Rule;
use crate::input::{Key, Write};
use crate::record;
use crate::row::Row;
use crate::status::State;
use crate::verdict::Counters;
use crate::verdicts::Verdicts;

/// The most streaks remembered for other owners.
const RECEIVED_MAX: usize = 100_000;
/// How long a changed streak may wait before it is sent or saved.
const FLUSH_AFTER: Duration = Duration::from_secs(1);
/// An owner saves a run of failures once its first and last check are this far apart.
const SAVE_AFTER: Duration = Duration::from_secs(5);
/// How long another owner's report of a failure is considered current.
const CURRENT_FOR: Duration = Duration::from_secs(5);

/// The streaks that were received, are saved on disk, or wait to be flushed.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    /// Streaks received from owners, and when.
    received: BTreeMap<Arc<str>, (Time, Streak)>,
    /// Streaks from the disk with their ages, until this node gets a role for their targets.
    restored: BTreeMap<Arc<str>, (Duration, Streak)>,
    /// The cursor of the expiry scan over `received`.
    tested: Arc<str>,
    /// Includes every target for which [`is_failing`] holds.
    pub(super) failing: BTreeSet<Slot>,
    /// Targets whose streaks are on this node's disk.
    saved: BTreeSet<Arc<str>>,
    /// Targets whose streaks are saved only at shutdown.
    unsaved: BTreeSet<Slot>,
    /// Targets whose streaks have changed since the last flush.
    dirty: Vec<Slot>,
    pub(super) flush_at: Time,
    /// The targets that the running flush has not reached yet.
    flushing: VecDeque<Slot>,
}

impl Streaks {
    pub(super) fn is_flushing(&self) -> bool {
        !self.flushing.is_empty()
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
    }
}

/// The streak is capped, so that a verdict needs at least one check by this node.
fn counters_of(streak: &Streak, state: State, rule: Rule) -> Counters {
    let mut counters = Counters::new(state);
    counters.failures = streak.failures.min(rule.fall - 1);
    counters.successes = streak.successes.min(rule.rise - 1);
    counters.window = streak.window;
    counters
}

/// Sends the streak of a target that this node has owned until now to its new owner and standbys,
/// which have lost it if they have restarted.
pub(crate) fn pass_on_streak(cx: &mut Context<'_>, slot: Slot) {
    let active = &cx.active[slot.index()];
    if active.role == Role::Owner && !active.counters.is_at_rest() {
        let row = cx.row(slot);
        let streak = streak_of(row.title(), row.transition(), active.counters);
        cx.cluster.send_streak(slot, &streak, false);
    }
}

/// Whether a streak of this age is still valid; after that, later checks have outdated it.
fn is_valid(row: &Row, age: Duration) -> bool {
    age < Duration::from_secs(60).max(row.pace().0 * 2)
}

/// Whether an owned target is up or new, but has begun to fail.
fn is_failing(active: &ActiveCheck) -> bool {
    let counters = &active.counters;
    let is_pending = counters.state != State::Down && counters.failures < active.rule.fall;
    active.role == Role::Owner
        && counters.failures > 0
        && (is_pending || counters.state == State::Up)
}

impl Scheduler {
    /// Restores a streak from the disk, and returns whether its record must stay there.
    pub(crate) fn restore_streak(
        &mut self,
        cx: &Context<'_>,
        name: &Arc<str>,
        transition: u32,
        (counters, saved_at): (Counters, Option<Wall>),
    ) -> bool {
        let streak = streak_of(Arc::clone(name), transition, counters);
        if streak.is_at_rest() {
            return false;
        }
        // No later check can have outdated the streak of a standalone node.
        let saved_at = saved_at.filter(|_| !cx.is_alone);
        let age = Duration::from_millis(saved_at.map_or(0, |at| cx.wall().0.abs_diff(at.0)));
        let streaks = &mut self.streaks;
        streaks.restored.insert(Arc::clone(name), (age, streak));
        cx.is_alone && streaks.saved.insert(Arc::clone(name))
    }

    pub(crate) fn receive_streak(&mut self, cx: &mut Context<'_>, streak: Streak) {
        let slot = cx.known(&streak.target).map(|entry| entry.slot);
        if let Some(slot) = slot.filter(|it| cx.is_live(*it) && cx.owns(*it)) {
            // The previous owner may learn of the change later than this node.
            let is_current = streak.transition == cx.row(slot).transition();
            let active = &mut cx.active[slot.index()];
            let has_passed = active.passed.get().is_some();
            if is_current && !has_passed && streak.failures > active.counters.failures {
                active.counters = counters_of(&streak, active.counters.state, active.rule);
                self.streak_changed(cx, slot);
            }
        } else {
            self.remember_streak(cx.now, streak);
        }
    }

    #[cfg(test)]
    pub(crate) fn has_received_streak(&self, name: &str) -> bool {
        self.streaks.received.contains_key(name)
    }

    /// The first counters of a target that is checked here from now on. Those from the disk are
    /// outdated unless the target `is_uncovered`: no other node has checked it during the restart.
    pub(super) fn inherit_streak(
        &mut self,
        now: Time,
        row: &Row,
        role: Role,
        is_uncovered: bool,
    ) -> Counters {
        let received = match role {
            // It needs the streak again if the suspicion is refuted and the owner fails later.
            Role::ActiveStandby => self.streaks.received.get(row.name()).cloned(),
            _ => self.streaks.received.remove(row.name()),
        };
        let received = received.filter(|(at, _)| is_valid(row, now.since(*at)));
        let restored = self.streaks.restored.remove(row.name());
        let restored = restored.filter(|(age, _)| is_uncovered && is_valid(row, *age));
        let streaks = [restored.map(|it| it.1), received.map(|it| it.1)];
        // A streak counts from one particular status and is void after a transition.
        let streaks = streaks.into_iter().flatten();
        let current = streaks.filter(|it| it.transition == row.transition());
        match current.max_by_key(|it| it.failures + it.successes) {
            Some(it) => counters_of(&it, row.state(), row.scheduled().rule),
            None => Counters::new(row.state()),
        }
    }

    /// Saves the streak that a new owner has inherited, or deletes the one from an earlier time.
    pub(super) fn continue_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let is_saved = self.streaks.saved.contains(cx.row(slot).name());
        if is_saved || !cx.active[slot.index()].counters.is_at_rest() {
            self.streak_changed(cx, slot);
        }
    }

    /// Keeps the failures that an active standby has counted, because it may be needed again soon.
    pub(super) fn keep_streak(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let (row, active) = (cx.row(slot), &cx.active[slot.index()]);
        if active.has_failed && active.counters.failures > 0 {
            let streak = streak_of(row.title(), row.transition(), active.counters);
            self.remember_streak(active.last_start, streak);
        }
    }

    fn remember_streak(&mut self, at: Time, streak: Streak) {
        let received = &mut self.streaks.received;
        if streak.is_at_rest() {
            received.remove(&streak.target);
        } else if received.len() < RECEIVED_MAX || received.contains_key(&streak.target) {
            received.insert(Arc::clone(&streak.target), (at, streak));
        }
    }

    /// Once a second: drops the expired streaks from a part of the table, if it is half full.
    pub(crate) fn expire_streaks(&mut self, cx: &mut Context<'_>) {
        if cx.cluster.is_ready() && cx.now.since(cx.cluster.began()) > SILENT_MAX {
            self.streaks.restored.clear();
        }
        let Streaks {
            received, tested, ..
        } = &mut self.streaks;
        if received.len() < RECEIVED_MAX / 2 {
            return;
        }
        let from = Excluded(std::mem::take(tested));
        let last = received.range((from.clone(), Unbounded)).nth(self.scan_max);
        let until = last.map_or(Unbounded, |(name, _)| {
            *tested = Arc::clone(name);
            Included(Arc::clone(name))
        });
        let expired = received.extract_if((from, until), |name, (at, _)| {
            let row = cx.known(name).map(|entry| cx.row(entry.slot));
            !row.is_some_and(|row| is_valid(row, cx.now.since(*at)))
        });
        expired.for_each(drop);
    }

    /// Call this when an owned target may have begun or ceased to fail.
    pub(crate) fn update_failing(&mut self, checks: &ActiveChecks, slot: Slot) {
        if is_failing(&checks[slot.index()]) {
            self.streaks.failing.insert(slot);
        } else {
            self.streaks.failing.remove(&slot);
        }
    }

    /// Checks the targets that have begun to fail ahead of their schedule, unless that is frequent.
    pub(crate) fn check_failing(&mut self, checks: &mut ActiveChecks) {
        for slot in self.streaks.failing.clone() {
            if checks[slot.index()].interval > SAVE_AFTER * 2 {
                self.check_soon(checks, slot);
            }
        }
    }

    /// Whether a target that this node owns or is a standby of is up or new, but has begun to fail.
    pub(crate) fn is_any_failing(&self, cx: &Context<'_>) -> bool {
        let is_up = |name: &str| {
            let row = cx.known(name).and_then(|it| cx.targets.rows().get(it.slot));
            row.is_some_and(|row| !row.is_outage() && row.state() != State::Paused)
        };
        let mut current = (self.streaks.received.values())
            .filter(|(at, streak)| streak.failures > 0 && cx.now.since(*at) < CURRENT_FOR);
        let mut failing = self.streaks.failing.iter();
        failing.any(|slot| is_failing(&cx.active[slot.index()]))
            || current.any(|(_, streak)| is_up(&streak.target))
    }

    /// Schedules a target's streak to be sent or saved within [`FLUSH_AFTER`].
    pub(crate) fn streak_changed(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.update_failing(cx.active, slot);
        if !std::mem::replace(&mut cx.active[slot.index()].dirty, true) {
            if self.streaks.dirty.is_empty() {
                self.streaks.flush_at = cx.now + FLUSH_AFTER;
            }
            self.streaks.dirty.push(slot);
        }
    }

    /// A target has a new status, so a streak on disk is outdated.
    pub(crate) fn streak_reset(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.update_failing(cx.active, slot);
        if self.streaks.saved.contains(cx.row(slot).name()) {
            self.streak_changed(cx, slot);
        }
    }

    pub(crate) fn is_flush_due(&self, now: Time) -> bool {
        self.streaks.deadline().is_some_and(|due| due <= now)
            || self.is_stopping && (self.streaks.is_flushing() || !self.streaks.unsaved.is_empty())
    }

    /// Begins to send the changed streaks to the standbys and the disk.
    pub(crate) fn flush_streaks(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        if self.is_stopping {
            for slot in std::mem::take(&mut self.streaks.unsaved) {
                self.streak_changed(cx, slot);
            }
        }
        let streaks = &mut self.streaks;
        streaks.flushing.extend(std::mem::take(&mut streaks.dirty));
        self.continue_flush(cx, verdicts);
    }

    /// Flushes one slice, or everything at shutdown, when no further tick may come.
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
            // The target may have been removed or handed over since it was marked.
            if !std::mem::take(&mut cx.active[slot.index()].dirty) || !cx.owns(slot) {
                continue;
            }
            let (row, counters) = (cx.row(slot), cx.active[slot.index()].counters);
            self.save_streak(cx, verdicts, row);
            if !cx.is_alone {
                let streak = streak_of(row.title(), row.transition(), counters);
                // All standbys are lost together with the target's zone.
                let is_local = cx.zones_of(slot).is_some() && row.zone().is_none();
                cx.cluster.send_streak(slot, &streak, is_local);
            }
        }
    }

    /// Whether a streak justifies a commit, which writes about 25 kB.
    ///
    /// Isolated failures are common, and losing one in a crash delays nothing, because the standbys
    /// know it, or else the target is checked early after the start.
    fn is_worth_saving(&self, cx: &Context<'_>, active: &ActiveCheck) -> bool {
        let failing_for = active.interval * active.counters.failures.saturating_sub(1).into();
        // A node in a crash loop must still reach a verdict.
        let has_just_started =
            active.last_start.since(cx.cluster.began()) < active.interval.max(SAVE_AFTER);
        failing_for >= SAVE_AFTER
            || active.counters.successes > 0
            || has_just_started
            || self.is_stopping
    }

    fn save_streak(&mut self, cx: &Context<'_>, verdicts: &Verdicts, row: &Row) {
        let active = &cx.active[row.slot.index()];
        if active.counters == Counters::new(active.counters.state) {
            self.streaks.unsaved.remove(&row.slot);
            return self.delete_streak(row.name());
        }
        if !self.is_worth_saving(cx, active) {
            self.streaks.unsaved.insert(row.slot);
            // An outdated streak on disk could cause a false verdict after a crash.
            return self.delete_streak(row.name());
        }
        let status = verdicts.newest_of(row, cx.cluster);
        let value = record::encode_streak(&status, &active.counters, cx.wall());
        let name = row.title();
        self.streaks.saved.insert(Arc::clone(&name));
        let write = Write::Set(Key::Status(name), value);
        self.effects.push_back(Effect::Write(write));
    }

    /// Removes a target's streak from the disk.
    pub(super) fn delete_streak(&mut self, name: &str) {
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
            self.delete_streak(&name);
        }
    }
}
