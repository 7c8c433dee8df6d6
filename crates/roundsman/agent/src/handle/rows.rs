//! Combines a target's row with this node's own measurements, to get what the node shows.

use base::{Duration, Slot, Time, Wall};
use health::LastRun;
use health::alerting::{Kind, Patterns};
use health::{Observer, Overview, Recency, Row, State, Status, split_zone};

use super::NodeHandle;
use crate::telemetry::statistics::Reading;

impl NodeHandle {
    /// The age of the last conclusive check of `row`, if there was one.
    #[must_use]
    pub fn age(&self, row: &Row, now: Time) -> Option<Duration> {
        self.checked_at(row, now).map(|at| now.since(at))
    }

    /// The time of the last conclusive check of `row`, as measured here or reported by its owner.
    #[must_use]
    pub fn checked_at(&self, row: &Row, now: Time) -> Option<Time> {
        if !self.is_checked_here(row) {
            return self.view().freshness(row, now)?.checked;
        }
        if !row.is_overall() {
            return self.statistics.checked_at(row.slot);
        }
        let view = self.view();
        let zones = view.zone_rows(row);
        zones.filter_map(|(_, row)| self.checked_at(row, now)).max()
    }

    /// This node's statistics of `row`. An overall row has none, even if it had before `each` was set.
    #[must_use]
    pub fn reading(&self, row: &Row) -> Reading {
        if row.is_overall() {
            Reading::default()
        } else {
            self.statistics.read(row.slot)
        }
    }

    /// Whether this node owns `row`. Only the owner's statistics describe the target.
    #[must_use]
    pub fn is_checked_here(&self, row: &Row) -> bool {
        Recency::new(&self.view(), self, Time::ZERO).is_checked_here(row)
    }

    #[must_use]
    pub fn is_maintained(&self, row: &Row, now: Wall) -> bool {
        let alert_status = self.alert_status();
        let windows = alert_status.quiet.windows.iter();
        let mut open = windows.filter(|window| window.is_active(now)).peekable();
        if open.peek().is_none() {
            return false;
        }
        // Windows select a per-zone check by the name of its target.
        let view = self.view();
        let target = row.zone().and_then(|_| view.get(split_zone(row.name()).0));
        let subject = target
            .unwrap_or(row)
            .open()
            .subject(now, probes::PROBE_KINDS);
        let patterns = Patterns(notify::pattern_matches);
        open.any(|window| window.suppresses(&subject, Kind::Outage, now, patterns))
    }

    /// Whether `row` has no recent result.
    #[must_use]
    pub fn is_stale(&self, row: &Row, now: Time) -> bool {
        Recency::new(&self.view(), self, now).is_stale(row)
    }

    /// The state to show and to count for `row`, which is `unknown` instead of a stale `up`.
    #[must_use]
    pub fn state(&self, row: &Row, now: Time) -> State {
        Recency::new(&self.view(), self, now).state(row)
    }

    /// The status of `row` with the state of [`Self::state`].
    #[must_use]
    pub fn status(&self, row: &Row, now: Time) -> Status {
        Recency::new(&self.view(), self, now).status(row)
    }

    /// Counts the targets of the current view. The cost grows with the changes since the last call.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let mut census = self.census.lock().expect("the lock is not poisoned");
        census.update(&self.view_owned(), self, self.clock.now())
    }
}

impl Observer for NodeHandle {
    fn identity(&self) -> (&str, &str) {
        (&self.identity.name, &self.identity.zone)
    }

    fn last_check(&self, slot: Slot) -> Option<Time> {
        self.statistics.checked_at(slot)
    }

    fn last_pass(&self, slot: Slot) -> Option<Time> {
        self.statistics.passed_at(slot)
    }

    fn is_inconclusive(&self, slot: Slot) -> bool {
        let last = self.statistics.last(slot);
        last.is_some_and(|it| matches!(it.result, health::CheckResult::Inconclusive(_)))
    }

    fn wall(&self) -> Wall {
        self.clock.wall()
    }

    fn last_run(&self) -> Option<LastRun> {
        self.history.totals().last_run
    }
}
