//! Decides whether a target's result is recent, and which state readers show (docs/internals/freshness.md).
//!
//! A status is not rewritten after each check, so its recency needs other evidence, such as a watermark.

use base::{Duration, Slot, Time, Wall};
use model::alerting::after;
use model::{InconclusiveReason, Locations, Reason, State, Status};

use super::View;
use crate::Row;
use crate::cluster::{Basis, Dated};

/// The node's state that is needed to judge staleness but is not in a [`View`], such as its check times.
pub trait Observer {
    fn identity(&self) -> (&str, &str);
    /// The time of this node's last conclusive check of a target.
    fn last_check(&self, slot: Slot) -> Option<Time>;
    fn last_pass(&self, slot: Slot) -> Option<Time>;
    /// Whether this node's last check of a target had no result.
    fn is_inconclusive(&self, slot: Slot) -> bool;
    fn wall(&self) -> Wall;
    /// How the node's previous process ended.
    fn last_run(&self) -> Option<LastRun>;
}

/// Decides which targets of a view are stale, for one node at one time.
#[derive(Clone, Copy)]
pub struct Recency<'a> {
    view: &'a View,
    observer: &'a dyn Observer,
    now: Time,
    trusts_last_run: bool,
}

impl std::fmt::Debug for Recency<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recency")
            .field("now", &self.now)
            .finish_non_exhaustive()
    }
}

impl<'a> Recency<'a> {
    #[must_use]
    pub const fn new(view: &'a View, observer: &'a dyn Observer, now: Time) -> Self {
        Self {
            view,
            observer,
            now,
            trusts_last_run: true,
        }
    }

    #[must_use]
    pub fn is_checked_here(&self, row: &Row) -> bool {
        let (name, zone) = self.observer.identity();
        if self.view.cluster_view().is_some() {
            return self
                .view
                .owners(row.slot)
                .next()
                .is_some_and(|it| **it == *name);
        }
        let from = row.locations().filter(|from| from.node().is_none());
        let zones = from.as_ref().and_then(Locations::named);
        zones.is_none_or(|zones| zones.iter().any(|it| **it == *zone))
    }

    #[must_use]
    pub fn is_stale(&self, row: &Row) -> bool {
        // No result is expected of these, so none is overdue.
        if row.state() == State::Paused || row.permanent_gap_cause().is_some() {
            return false;
        }
        if row.state() == State::Unknown
            && matches!(row.status().reason, Reason::NoLiveNode | Reason::Unchecked)
        {
            return true;
        }
        if !row.is_overall() {
            return !self.has_recent_check(row);
        }
        // The target's state combines several zones. Its owner re-evaluates that state whenever a zone
        // changes, so only other nodes need evidence of a recent evaluation.
        let is_evaluated = self.is_checked_here(row) || self.has_recent_check(row);
        let supports = |zone: &Row| row.state() != State::Up || zone.state() == State::Up;
        let mut zones = self.view.zone_rows(row);
        !is_evaluated || !zones.any(|(_, zone)| supports(zone) && !self.is_stale(zone))
    }

    /// The state to show and to count: a target is up only while its result is recent.
    #[must_use]
    pub fn state(&self, row: &Row) -> State {
        match row.state() {
            State::Up if self.is_stale(row) => State::Unknown,
            state => state,
        }
    }

    #[must_use]
    pub fn status(&self, row: &Row) -> Status {
        let mut status = row.status();
        if self.state(row) != status.state {
            status.state = State::Unknown;
            status.reason = Reason::Unchecked;
            status.since = self.unchecked_since(row);
        } else if status.permanent_gap_cause() == Some(InconclusiveReason::Denied) {
            (status.reason, status.detail) = (Reason::Denied, None);
        }
        status
    }

    /// When the first check that did not confirm a stale `up` was due. The stored time is that of the last
    /// recovery. A restart forgets the checks, so the end of the previous process then stands in.
    fn unchecked_since(&self, row: &Row) -> Wall {
        let wall = self.observer.wall();
        let (interval, _) = row.interval_and_timeout();
        let due = self.confirmed_ago(row).map(|age| {
            let millis = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            let due = after(Wall(wall.0.saturating_sub(millis)), interval);
            // The two clocks are read at different moments, so the milliseconds would vary between requests.
            Wall(due.0 / 1_000 * 1_000)
        });
        let since = due.or_else(|| Some(self.observer.last_run()?.until));
        since.map_or(row.since(), |at| at.min(wall).max(row.since()))
    }

    /// The age of the latest evidence that `row` was up.
    fn confirmed_ago(&self, row: &Row) -> Option<Duration> {
        if row.is_overall() {
            let zones = self.view.zone_rows(row).map(|(_, zone)| zone);
            return zones
                .filter(|zone| !zone.is_outage())
                .filter_map(|zone| self.confirmed_ago(zone))
                .min();
        }
        let own = self
            .observer
            .last_pass(row.slot)
            .map(|at| self.now.since(at));
        let reported = self
            .view
            .last_check_by_watermarks(row)
            .map(|at| at.age(self.now));
        own.into_iter().chain(reported).min()
    }

    /// Whether all targets without an outage have recent results, so that their states can be trusted after a
    /// restart. Results of the previous process do not count, because a crash loop would keep them recent
    /// forever. Takes O(n) time.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let own = Self {
            trusts_last_run: false,
            ..*self
        };
        // After a restart, the node assumes that its stored states were valid when it stopped. That does not
        // hold for a target that is stored as up while its checks are inconclusive, so look for such targets.
        let has_gap = |row: &Row| {
            row.state() == State::Up
                && self.is_checked_here(row)
                && self.observer.is_inconclusive(row.slot)
        };
        self.view
            .all_rows()
            .all(|row| row.is_outage() || !own.is_stale(row) && !has_gap(row))
    }

    /// Whether there is any evidence of a recent check of `row`. The cheapest evidence is tried first.
    fn has_recent_check(&self, row: &Row) -> bool {
        let view = self.view;
        let observer = self.observer;
        let is_recent = |age: Option<Duration>| !view.is_stale(row, age);
        // `at` may come from a clock that runs ahead. `abs_diff` makes a time far in the future count as old.
        let age = |at: Wall| Duration::from_millis(observer.wall().0.abs_diff(at.0));
        // The previous process stands in only until the first check, which may show that the target's
        // last results were already in doubt.
        let last_run = || {
            observer.last_run().filter(|it| {
                it.was_current && self.trusts_last_run && !observer.is_inconclusive(row.slot)
            })
        };
        self.is_checked_here(row) && is_recent(self.own_result(row).map(|at| self.now.since(at)))
            || is_recent(view.last_check_by_watermarks(row).map(|at| at.age(self.now)))
            // A recent status means that the target has just been checked or defined.
            || is_recent(Some(age(row.since())))
            || is_recent(last_run().map(|it| age(it.until)))
    }

    /// The time of this node's last result for `row`. If the target is up, the time is capped at its last
    /// pass plus the time that a verdict takes. Without the cap, a failed check after a gap would make the
    /// old `up` look recent.
    fn own_result(&self, row: &Row) -> Option<Time> {
        let checked = self.observer.last_check(row.slot)?;
        if row.state() != State::Up {
            return Some(checked);
        }
        let passed = self.observer.last_pass(row.slot)?;
        if passed >= checked {
            return Some(checked);
        }
        Some(checked.min(passed + row.definition().verdict_time()))
    }
}

impl View {
    /// When the target was last checked, according to the watermarks of its current or previous owner.
    pub(crate) fn last_check_by_watermarks(&self, row: &Row) -> Option<Dated> {
        let owned = self.owned(row.slot);
        let covered = |basis| {
            self.cluster()?
                .covered(owned, row.name(), row.interval_and_timeout().0, basis)
        };
        let mut settled = covered(Basis::Settled);
        if self.cluster().is_some_and(|it| it.awaits_takeover(owned)) {
            // The owner has stopped responding. Add the time that the next owner will get for a verdict, so
            // that the target does not become stale before the takeover.
            settled = settled.map(|at| at.plus(row.definition().verdict_time()));
        }
        settled
            .max(covered(Basis::Progress))
            .max(owned.carried.get())
    }
}

/// What a history file records about the end of the previous process that used it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRun {
    /// The process was running until at least this time.
    pub until: Wall,
    /// At the time `until`, every target that was up had a recent result.
    pub was_current: bool,
}
