//! The node's own counters and gauges for `/metrics`. Per-target values are in `statistics.rs`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Duration;
use health::{CheckResult, State};
use transport::traffic::{Meter, Traffic};

/// The reasons for ignoring a peer's message: a newer wire version, a malformed packet, this node's
/// own id, too many watermark owners, too many members, a live member's name, too many detail
/// requests, an unexpected detail response, and too many origins.
pub const IGNORED: [&str; 9] = [
    "newer",
    "unreadable",
    "own",
    "marks",
    "members",
    "names",
    "inquiries",
    "accounts",
    "origins",
];

#[derive(Debug, Default)]
pub struct Meters {
    pub passed: Meter,
    pub failed: Meter,
    pub inconclusive: Meter,
    /// Scheduled checks that were skipped: too late, no capacity, or the previous one still
    /// running.
    pub skipped: Meter,
    /// Changes of state, by the state after; in the order of [`State::ALL`].
    pub transitions: [Meter; 4],
    /// How late checks started.
    pub lag: Lag,
    /// Messages that wait for the driver.
    pub queue_driver: Meter,
    /// Due checks that wait for capacity.
    pub queue_waiting: Meter,
    /// Checks in progress.
    pub queue_in_flight: Meter,
    /// Writes that wait for the disk.
    pub queue_disk: Meter,
    /// Bytes of streams from other nodes that are being read or wait for the driver.
    pub queue_streams_in: Meter,
    /// Bytes that wait for streams to other nodes.
    pub queue_streams_out: Meter,
    pub traffic: Arc<Traffic>,
    /// Ignored peer messages, in the order of [`IGNORED`].
    pub ignored: [Meter; IGNORED.len()],
    /// Seconds since the epoch of the last reload that took effect; 0 before the first.
    pub reloaded_at: Meter,
    /// 1 after a reload that took effect, 0 after one that did not.
    pub reload_ok: Meter,
    /// 1 while the reloaded config has settings that take effect only after a restart.
    pub restart_required: Meter,
    /// API connections that were refused because of the connection limit.
    pub api_refused: Meter,
    /// Log lines that were dropped because the output was blocked.
    pub log_dropped: Meter,
    /// 1 while the store file is not writable.
    pub store_failing: Meter,
    /// Records of the store file that this version could not read at boot.
    pub store_unreadable: Meter,
    pub store_records: Meter,
    pub store_origins: Meter,
    /// Batches of check results that were dropped because the history queue was full.
    pub history_dropped: Meter,
    /// Notifications by sink and result.
    alerts: Mutex<BTreeMap<Box<str>, [u64; ALERTED.len()]>>,
    /// The discovery sources that this node polls.
    lists: Mutex<BTreeMap<Arc<str>, DiscoveryMeters>>,
}

/// The status of a discovery source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiscoveryMeters {
    /// Whether the last read succeeded.
    pub is_readable: bool,
    /// The number of targets in the last successful read.
    pub targets: usize,
    /// The number of invalid targets and annotations.
    pub invalid: usize,
}

/// The values of the `result` label of notifications.
pub const ALERTED: [&str; 6] = [
    "heard",
    "refused",
    "lost",
    "postponed",
    "rejected",
    "partial",
];

impl Meters {
    pub fn judged(&self, result: CheckResult) {
        match result {
            CheckResult::Passed => self.passed.add(1),
            CheckResult::Failed(_) => self.failed.add(1),
            CheckResult::Inconclusive(_) => self.inconclusive.add(1),
        }
    }

    /// Sets the sinks whose counters are exported, even before their first notification.
    pub(crate) fn has_sinks<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let mut alerts = self.alerts();
        let counts = |name: &str| (name.into(), alerts.get(name).copied().unwrap_or_default());
        *alerts = names.map(counts).collect();
    }

    /// Counts a notification. `result` is one of [`ALERTED`].
    pub(crate) fn alerted(&self, sink: &str, result: &str) {
        let at = ALERTED.iter().position(|name| *name == result);
        // The sink may have been removed during the request.
        if let Some(counts) = self.alerts().get_mut(sink) {
            counts[at.expect("it is one of them")] += 1;
        }
    }

    /// Alerts by sink, each with its counts in the order of [`ALERTED`].
    pub fn alerts(&self) -> MutexGuard<'_, BTreeMap<Box<str>, [u64; ALERTED.len()]>> {
        self.alerts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The discovery sources that this node polls, by name.
    pub fn lists(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, DiscoveryMeters>> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[must_use]
    pub fn transitions_to(&self, state: State) -> &Meter {
        let at = State::ALL
            .into_iter()
            .position(|s| s == state)
            .expect("State::ALL holds every state");
        &self.transitions[at]
    }
}

/// A histogram of how late checks started.
#[derive(Debug, Default)]
pub struct Lag {
    buckets: [Meter; Self::BOUNDS.len()],
    count: Meter,
    micros: Meter,
}

impl Lag {
    /// The upper bounds of the buckets, in microseconds.
    pub const BOUNDS: [u64; 10] = [
        1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 250_000, 1_000_000, 5_000_000,
    ];

    /// Counts one check that started this late.
    pub fn observe(&self, lag: Duration) {
        let micros = u64::try_from(lag.as_micros()).unwrap_or(u64::MAX);
        if let Some(at) = Self::BOUNDS.iter().position(|&bound| micros <= bound) {
            self.buckets[at].add(1);
        }
        self.count.add(1);
        self.micros.add(micros);
    }

    /// The cumulative buckets: the upper bound in seconds and the count.
    pub fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        let mut below = 0;
        Self::BOUNDS
            .iter()
            .zip(&self.buckets)
            .map(move |(&bound, bucket)| {
                below += bucket.get();
                (Duration::from_micros(bound).as_secs_f64(), below)
            })
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.count.get()
    }

    /// Their sum in seconds.
    #[must_use]
    pub fn sum(&self) -> f64 {
        Duration::from_micros(self.micros.get()).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_buckets_are_cumulative_and_exclude_larger_values() {
        let lag = Lag::default();
        for millis in [0, 1, 3, 70, 9_000] {
            lag.observe(Duration::from_millis(millis));
        }
        let counts: Vec<u64> = lag.cumulative().map(|(_, n)| n).collect();
        assert_eq!(counts, [2, 2, 3, 3, 3, 3, 4, 4, 4, 4]);
        assert_eq!(lag.count(), 5);
        assert!((lag.sum() - 9.074).abs() < 1e-9);
    }

    #[test]
    fn every_finding_and_every_state_has_its_counter() {
        let meters = Meters::default();
        meters.judged(CheckResult::Passed);
        meters.judged(CheckResult::Inconclusive(health::InconclusiveReason::Late));
        assert_eq!(
            (
                meters.passed.get(),
                meters.failed.get(),
                meters.inconclusive.get()
            ),
            (1, 0, 1)
        );
        for state in State::ALL {
            meters.transitions_to(state).add(1);
        }
        assert!(meters.transitions.iter().all(|m| m.get() == 1));
    }
}
