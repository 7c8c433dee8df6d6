//! Logs a warning when checks are skipped because of the file descriptor limit.

use base::{Duration, Time};
use health::Totals;

/// The minimum time between two warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);

/// The file descriptor limit and the number of concurrent checks that it allows.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub descriptors: usize,
    /// The most checks that may run at once.
    pub in_flight: u32,
}

/// Detects checks that were skipped for lack of capacity.
#[derive(Debug)]
pub(super) struct Shortage {
    capacity: Capacity,
    /// The total number of skipped checks at the last observation.
    skipped: u64,
    silent_until: Time,
}

impl Shortage {
    pub(super) const fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            skipped: 0,
            silent_until: Time::ZERO,
        }
    }

    /// Warns if checks were skipped since the last call while the node was at capacity.
    pub(super) fn observe(&mut self, now: Time, totals: &Totals) {
        if self.should_warn(now, totals) {
            tracing::warn!(
                event = "checks_skipped",
                descriptors = self.capacity.descriptors,
                in_flight = self.capacity.in_flight,
                skipped = totals.skipped,
                "checks are skipped because the file descriptor limit allows no more concurrent checks; raise the limit (ulimit -n), shorten timeouts or add a node (logged at most once an hour)"
            );
        }
    }

    fn should_warn(&mut self, now: Time, totals: &Totals) -> bool {
        let skipped_before = std::mem::replace(&mut self.skipped, totals.skipped);
        let is_at_capacity = totals.in_flight >= self.capacity.in_flight && totals.waiting > 0;
        let has_skipped_at_capacity = totals.skipped > skipped_before && is_at_capacity;
        if !has_skipped_at_capacity || now < self.silent_until {
            return false;
        }
        self.silent_until = now + LOG_INTERVAL;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(in_flight: u32, waiting: usize, skipped: u64) -> Totals {
        Totals {
            in_flight,
            waiting,
            skipped,
            ..Totals::default()
        }
    }

    #[test]
    fn only_skips_at_capacity_are_logged_and_at_most_once_an_hour() {
        let mut shortage = Shortage::new(Capacity {
            descriptors: 64,
            in_flight: 4,
        });
        let second = |n: u64| Time(n * 1_000_000);
        let steps = [
            (1, totals(4, 9, 0), false, "nothing is skipped"),
            (2, totals(2, 0, 5), false, "skipped below capacity"),
            (3, totals(4, 9, 6), true, "skipped at capacity"),
            (4, totals(4, 9, 7), false, "already logged"),
            (3_700, totals(4, 9, 7), false, "nothing more is skipped"),
            (3_701, totals(4, 9, 8), true, "an hour later"),
        ];
        for (at, totals, should_warn, what) in steps {
            assert_eq!(
                shortage.should_warn(second(at), &totals),
                should_warn,
                "{what}"
            );
        }
    }
}
