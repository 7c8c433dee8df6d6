//! Ends and deletes old silences, and deletes the records of removed sinks.
//!
//! A deletion reaches all nodes and cannot be undone. This node's wall clock may be wrong, so a silence is
//! deleted only if the monotonic clock or the timestamps of other silences confirm its age.

use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::between;

use super::{Alerts, Key, Silence, after};
use crate::defect::Defect;

/// How long an ended silence stays in the store.
const KEPT: Duration = Duration::from_hours(5 * 24);
/// A node that restarts often cannot measure [`KEPT`] on its monotonic clock. It accepts a silence as old
/// enough to delete once this many other silences were written more than [`KEPT`] after that silence ended.
const LATER_SILENCES: usize = 100;
/// The most records of removed sinks that are deleted at once.
const DELETIONS_MAX: usize = 1_000;

impl Alerts {
    /// Returns store keys of the sinks that no node has had for `kept`, and drops the sinks that have none left.
    pub(super) fn expire_sinks(
        &mut self,
        now: Time,
        kept: Option<Duration>,
        is_announced: impl Fn(&str) -> bool,
    ) -> Vec<Key> {
        let mut expired = Vec::new();
        self.deliveries.retain(|name, it| {
            let is_removed = it.sink.is_none() && !it.is_elsewhere && !is_announced(name);
            let since = it.removed_since.unwrap_or(now);
            it.removed_since = is_removed.then_some(since);
            if !is_removed || kept.is_none_or(|kept| now.since(since) < kept) {
                return true;
            }
            let sink = || Arc::clone(name);
            let records = (it.records.keys()).map(|id| Key::Delivery(sink(), Arc::clone(id)));
            let groups = (it.left_open.keys()).map(|group| Key::OpenGroup(sink(), *group));
            let failures = (it.failures.nodes()).map(|node| Key::Failure(sink(), Arc::clone(node)));
            let mut keys = records.chain(groups).chain(failures).peekable();
            let has_keys = keys.peek().is_some();
            expired.extend(keys.take(DELETIONS_MAX - expired.len()));
            has_keys
        });
        expired
    }

    /// Updates the active silences. A silence also ends when its duration has passed on the
    /// monotonic clock, so a wall clock that is behind cannot suppress a later outage.
    pub(super) fn refresh_silences(&mut self, now: Time, wall: Wall) {
        let remaining = |silence: &Silence| {
            let known_for = now.since(*self.silences_received.get(&silence.id)?);
            Some(
                silence
                    .until
                    .0
                    .saturating_sub(after(silence.updated, known_for).0),
            )
        };
        let has_elapsed = |silence: &Silence| remaining(silence).is_some_and(|millis| millis <= 0);
        self.silences.refresh(&self.quiet, wall, has_elapsed);
        let active = self.quiet.silences.values().filter(|s| s.is_active(wall));
        if let Some(millis) = active.filter_map(|s| remaining(s)).filter(|n| *n > 0).min() {
            self.wake_at(now, wall, Wall(wall.0.saturating_add(millis)));
        }
    }

    /// When a silence ends on the monotonic clock, unless the wall clock has ended it before.
    pub(crate) fn elapses_at(&self, silence: &Silence) -> Option<Time> {
        let span = crate::timing::micros(between(silence.updated, silence.until));
        let received = self.silences_received.get(&silence.id)?;
        Some(Time(received.0.saturating_add(span)))
    }

    pub(super) fn forget_old_silences(&mut self, now: Time, wall: Wall) {
        let all = self.quiet.silences.values();
        let expiry = |silence: &Silence| after(silence.until, KEPT);
        let mut old: Vec<Arc<Silence>> =
            all.clone().filter(|s| expiry(s) < wall).cloned().collect();
        // The order is empty in a cluster that has never had a sink.
        let is_left_to = |first: &Arc<str>| *first != self.me;
        if old.is_empty()
            || self
                .order("silences", |_| true)
                .first()
                .is_some_and(is_left_to)
        {
            return;
        }
        let mut written: Vec<Wall> = all.map(|silence| silence.updated).collect();
        written.sort_unstable();
        let proven_time = written.iter().nth_back(LATER_SILENCES - 1);
        old.retain(|silence| {
            let known_for = now.since(self.silences_received[&silence.id]);
            expiry(silence) < after(silence.updated.min(silence.until), known_for)
                || proven_time.is_some_and(|at| expiry(silence) < *at)
                || Defect::WallClockDeletesSilences.is_in(self.defect)
        });
        for silence in old {
            let key = Key::Silence(Arc::clone(&silence.id));
            self.stored(now, wall, key.clone(), &[]);
            self.write(key, None);
        }
    }
}
