//! Keeps streaks (counts of failures or successes short of a verdict) across takeovers and
//! restarts.
//!
//! An owner sends them to its standbys; a lone node writes the lasting ones to disk, and all of
//! them at shutdown. An inherited streak never makes a verdict without at least one new check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time};

use super::Node;
use crate::active_checks::Role;
use crate::cluster::Streak;
use crate::input::{Key, Write};
use crate::record;
use crate::row::Row;
use crate::status::Status;
use crate::verdict::Counters;

/// The most streaks remembered for other owners.
const MOST: usize = 100_000;

/// A lone node saves a run of failures once its first and last check are this far apart.
const SAVE_AFTER: Duration = Duration::from_secs(5);

/// How long a received streak stays valid; after that, later checks have outdated it.
fn counts_for(interval: Duration) -> Duration {
    Duration::from_secs(60).max(interval * 2)
}

/// Streaks received from owners or restored from disk.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    heard: BTreeMap<Arc<str>, (Time, Streak)>,
    /// Targets of this node whose counters are on its disk.
    kept: BTreeSet<Arc<str>>,
    /// Targets whose counters are saved only at shutdown.
    unsaved: BTreeSet<Slot>,
}

impl Streaks {
    /// What owners have said, and when.
    pub(super) fn heard(&self) -> impl Iterator<Item = &(Time, Streak)> {
        self.heard.values()
    }

    /// Whether something was said of a target.
    #[cfg(test)]
    pub(super) fn is_heard(&self, name: &str) -> bool {
        self.heard.contains_key(name)
    }

    /// Whether the disk holds counters for this target.
    pub(super) fn is_kept(&self, name: &str) -> bool {
        self.kept.contains(name)
    }
}

impl Node {
    /// What the disk held of a target's counters; `false` if there is nothing to keep.
    pub(super) fn restore_counters(
        &mut self,
        name: &Arc<str>,
        status: &Status,
        counters: Counters,
    ) -> bool {
        let streak = Streak {
            target: Arc::clone(name),
            transition: status.transition,
            failures: counters.failures,
            successes: counters.successes,
            window: counters.window,
        };
        if streak.is_at_rest() {
            return false;
        }
        let heard = (self.now, streak);
        self.streaks.heard.insert(Arc::clone(name), heard);
        self.is_alone() && self.streaks.kept.insert(Arc::clone(name))
    }

    /// Sends dirty counters to the standbys, or on a lone node to the disk.
    pub(super) fn flush_counters(&mut self) {
        if self.is_stopping && !self.streaks.unsaved.is_empty() {
            for slot in std::mem::take(&mut self.streaks.unsaved) {
                self.mark_dirty(slot);
            }
            self.flush_at = self.now;
        }
        if self.dirty.is_empty() || self.now < self.flush_at {
            return;
        }
        for slot in std::mem::take(&mut self.dirty) {
            let active = &mut self.active[slot.index()];
            // The target may have been removed or handed over since it was marked.
            if !std::mem::take(&mut active.dirty) || !active.is_live || active.role != Role::Owner {
                continue;
            }
            if self.is_alone() {
                self.keep_counters(slot);
            } else {
                self.tell_standbys(slot);
            }
        }
        self.send_all();
    }

    /// Whether a target's counters justify a commit, which writes about 25 kB.
    ///
    /// Isolated failures are common, and losing one in a crash delays nothing, because a lone node
    /// checks its targets early after a start.
    fn is_worth_saving(&self, slot: Slot) -> bool {
        let active = &self.active[slot.index()];
        let failing_for = active.interval * active.counters.failures.saturating_sub(1).into();
        // A node in a crash loop must still reach a verdict.
        let has_just_started =
            active.last_start.since(self.cluster.began()) < active.interval.max(SAVE_AFTER);
        failing_for >= SAVE_AFTER
            || active.counters.successes > 0
            || has_just_started
            || self.is_stopping
    }

    fn keep_counters(&mut self, slot: Slot) {
        let counters = self.active[slot.index()].counters;
        let name = self.row(slot).title();
        if counters == Counters::new(counters.state) {
            self.streaks.unsaved.remove(&slot);
            return self.drop_counters(&name);
        }
        if !self.is_worth_saving(slot) {
            self.streaks.unsaved.insert(slot);
            // An outdated streak on disk could cause a false verdict after a crash.
            return self.drop_counters(&name);
        }
        let value = record::encode_status(
            &self.verdicts.newest_of(self.row(slot), &self.cluster),
            &counters,
        );
        self.streaks.kept.insert(Arc::clone(&name));
        let write = Write::Set(Key::Status(name), value);
        self.staging.open.writes.push(write);
    }

    /// Removes a target's counters from the disk.
    pub(super) fn drop_counters(&mut self, name: &str) {
        if let Some(name) = self.streaks.kept.take(name) {
            let write = Write::Remove(Key::Status(name));
            self.staging.open.writes.push(write);
        }
    }

    /// Removes the saved counters of all targets that are no longer defined.
    pub(super) fn drop_counters_of_the_gone(&mut self) {
        let kept = self.streaks.kept.iter();
        let gone = kept.filter(|name| self.known(name).is_none());
        for name in gone.cloned().collect::<Vec<_>>() {
            self.drop_counters(&name);
        }
    }

    fn tell_standbys(&mut self, slot: Slot) {
        let counters = self.active[slot.index()].counters;
        let row = self.row(slot);
        let streak = Streak {
            target: row.title(),
            transition: row.transition(),
            failures: counters.failures,
            successes: counters.successes,
            window: counters.window,
        };
        self.cluster.tell_standbys(slot, &streak);
    }

    pub(super) fn hear_streak(&mut self, streak: Streak) {
        let heard = &mut self.streaks.heard;
        if streak.is_at_rest() {
            heard.remove(&streak.target);
            return;
        }
        if heard.len() < MOST || heard.contains_key(&streak.target) {
            let target = Arc::clone(&streak.target);
            heard.insert(target, (self.now, streak));
        }
    }

    /// Once a second: drops expired streaks if the table is at least half full.
    pub(super) fn forget_old_streaks(&mut self) {
        let now = self.now;
        if self.streaks.heard.len() < MOST / 2 {
            return;
        }
        let mut heard = std::mem::take(&mut self.streaks.heard);
        heard.retain(|name, (at, _)| {
            let entry = self.known(name);
            entry.is_some_and(|entry| {
                let (interval, _) = self.row(entry.slot).pace();
                now.since(*at) < counts_for(interval)
            })
        });
        self.streaks.heard = heard;
    }

    /// What its last owner counted of a target that is checked here from now on.
    pub(super) fn streak_of(&mut self, row: &Row) -> Option<Streak> {
        let (at, streak) = self.streaks.heard.remove(row.name())?;
        let (interval, _) = row.pace();
        let is_news = self.now.since(at) < counts_for(interval);
        // A streak counts from one particular status and is void after a transition.
        (is_news && streak.transition == row.transition()).then_some(streak)
    }
}
