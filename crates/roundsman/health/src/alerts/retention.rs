//! Ends and deletes old silences, and deletes the records of removed sinks.
//!
//! This node's wall clock may be wrong. If it is behind, a silence would last too long and hide an
//! outage. If it is ahead, the node would delete a silence that is still needed, and a deletion
//! reaches all nodes and cannot be undone. This file therefore also uses two *proven times*, which
//! the true time has certainly reached:
//!
//! - The time at which a silence was written, plus how long this process has known it according to
//!   the monotonic clock. A silence has *elapsed* once this time reaches its end.
//! - The time at which many other silences were written.
//!
//! A [`Delivery`] is the state of one sink. An *evaluation* is one search for the alerts that are
//! due.

use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::between;

use super::delivery::Delivery;
use super::{Alerts, Key, Silence, after};
use crate::defect::Defect;

/// How long an ended silence stays in the store.
const KEPT: Duration = Duration::from_hours(5 * 24);
/// A node that restarts often cannot measure [`KEPT`] on its monotonic clock. It accepts a silence
/// as old enough to delete once this many other silences were written more than [`KEPT`] after that
/// silence ended.
const LATER_SILENCES: usize = 100;
/// The most records of removed sinks that are deleted at once.
const DELETIONS_MAX: usize = 1_000;

impl Alerts {
    /// Returns the store keys to delete for the sinks that no node has used for `retention`, at
    /// most [`DELETIONS_MAX`] in one call. Forgets such a sink once it has no keys left.
    ///
    /// `is_announced` returns whether any node can use a sink. Pass `None` as `retention` while
    /// this node's knowledge may be incomplete, so that nothing expires.
    pub(crate) fn expire_sinks(
        &mut self,
        now: Time,
        retention: Option<Duration>,
        is_announced: impl Fn(&str) -> bool,
    ) -> Vec<Key> {
        self.track_unused_sinks(now, is_announced);
        let Some(retention) = retention else {
            return Vec::new();
        };

        let mut keys_to_delete = Vec::new();
        self.deliveries.retain(|name, delivery| {
            let has_expired = delivery
                .removed_since
                .is_some_and(|removed_at| now.since(removed_at) >= retention);
            if !has_expired {
                return true;
            }

            // Keep the sink until the deletions of all its keys have been applied.
            let mut keys = store_keys(name, delivery).peekable();
            let has_keys = keys.peek().is_some();
            keys_to_delete.extend(keys.take(DELETIONS_MAX - keys_to_delete.len()));
            has_keys
        });
        keys_to_delete
    }

    /// Notes since when each sink has been unused: neither configured here nor announced by a node.
    fn track_unused_sinks(&mut self, now: Time, is_announced: impl Fn(&str) -> bool) {
        for (name, delivery) in &mut self.deliveries {
            let is_in_use = delivery.is_configured() || is_announced(name);
            if is_in_use {
                delivery.removed_since = None;
            } else {
                delivery.removed_since.get_or_insert(now);
            }
        }
    }

    /// Updates which silences are active, and schedules an evaluation for when the next one ends.
    pub(super) fn refresh_silences(&mut self, now: Time, wall: Wall) {
        // This is `None` for a maintenance window, which ends only by the wall clock.
        let millis_left = |silence: &Silence| {
            let received_at = self.silences_received.get(&silence.id)?;
            Some(most_millis_left(silence, now.since(*received_at)))
        };

        let has_run_out =
            |silence: &Silence| millis_left(silence).is_some_and(|millis| millis <= 0);
        self.silences.refresh(&self.quiet, wall, has_run_out);

        let millis_to_next_end = self
            .quiet
            .silences
            .values()
            .filter(|silence| silence.is_active(wall))
            .filter_map(|silence| millis_left(silence))
            .filter(|millis| *millis > 0)
            .min();
        if let Some(millis) = millis_to_next_end {
            self.evaluate_at_wall(now, wall, Wall(wall.0.saturating_add(millis)));
        }
    }

    /// When a silence ends on the monotonic clock, unless the wall clock has ended it before.
    pub(crate) fn elapses_at(&self, silence: &Silence) -> Option<Time> {
        let span = crate::timing::micros(between(silence.updated, silence.until));
        let received = self.silences_received.get(&silence.id)?;
        Some(Time(received.0.saturating_add(span)))
    }

    /// Deletes the silences that ended more than [`KEPT`] ago. Only one node of the cluster does
    /// so.
    pub(super) fn forget_old_silences(&mut self, now: Time, wall: Wall) {
        let mut old: Vec<Arc<Silence>> = self
            .quiet
            .silences
            .values()
            .filter(|silence| after(silence.until, KEPT) < wall)
            .cloned()
            .collect();
        if old.is_empty() || !self.deletes_silences() {
            return;
        }

        self.retain_certainly_old(&mut old, now);
        for silence in old {
            self.delete_silence(now, wall, &silence.id);
        }
    }

    /// Keeps in `silences` only those whose age is confirmed without this node's wall clock. A
    /// clock that is a year ahead would otherwise delete silences that are still active.
    fn retain_certainly_old(&self, silences: &mut Vec<Arc<Silence>>, now: Time) {
        if Defect::WallClockDeletesSilences.is_in(self.defect) {
            return;
        }

        let time_of_later_silences = self.time_proven_by_silences();
        silences.retain(|silence| {
            let kept_until = after(silence.until, KEPT);
            let is_old_by_monotonic_clock = kept_until < self.time_proven_by_age(silence, now);
            let has_many_later_silences = time_of_later_silences.is_some_and(|at| kept_until < at);
            is_old_by_monotonic_clock || has_many_later_silences
        });
    }

    /// A time that has certainly been reached: when `silence` was written, plus how long this
    /// process has known it. If it was written after its end, this counts from the end, which is
    /// more cautious.
    fn time_proven_by_age(&self, silence: &Silence, now: Time) -> Wall {
        let known_for = now.since(self.silences_received[&silence.id]);
        after(silence.updated.min(silence.until), known_for)
    }

    /// Deletes a silence here, by applying its key without any values, and in the store.
    fn delete_silence(&mut self, now: Time, wall: Wall, id: &Arc<str>) {
        let key = Key::Silence(Arc::clone(id));
        self.apply_stored(now, wall, key.clone(), &[]);
        self.write(key, None);
    }

    /// Whether this node is the one that deletes old silences.
    fn deletes_silences(&self) -> bool {
        // The order is empty in a cluster that has never had a sink.
        let order = self.rank_nodes("silences", |_| true);
        order.first().is_none_or(|first| *first == self.me)
    }

    /// The latest time at or after which [`LATER_SILENCES`] silences were written.
    fn time_proven_by_silences(&self) -> Option<Wall> {
        let mut written: Vec<Wall> = self
            .quiet
            .silences
            .values()
            .map(|silence| silence.updated)
            .collect();
        written.sort_unstable();
        written.iter().nth_back(LATER_SILENCES - 1).copied()
    }
}

/// The most milliseconds that `silence` may still last, given how long this node has known it.
///
/// This ignores the wall clock, which would prolong the silence if it were behind. A silence that
/// was written at 10:00 to last until 11:00 ends at most one hour after this node has received it.
fn most_millis_left(silence: &Silence, known_for: Duration) -> i64 {
    let earliest_possible_now = after(silence.updated, known_for);
    silence.until.0.saturating_sub(earliest_possible_now.0)
}

/// The keys of everything that the store holds about a sink.
fn store_keys(sink: &Arc<str>, delivery: &Delivery) -> impl Iterator<Item = Key> {
    let records = delivery
        .records
        .keys()
        .map(|id| Key::Delivery(Arc::clone(sink), Arc::clone(id)));
    let groups = delivery
        .left_open
        .keys()
        .map(|group| Key::OpenGroup(Arc::clone(sink), *group));
    let failures = delivery
        .failures
        .nodes()
        .map(|node| Key::Failure(Arc::clone(sink), Arc::clone(node)));
    records.chain(groups).chain(failures)
}
