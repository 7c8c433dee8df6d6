//! Tracks startup progress and detects a stalled event loop, for `/healthz`, `/readyz` and the UI.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use base::{Duration, Time};
use transport::traffic::Meter;

/// The loop wakes at least every second, so it is stalled after this long without a turn.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The extra time allowed per target while the loop loads a config.
const PER_TARGET: Duration = Duration::from_micros(100);

/// Written by the driver and read by any thread.
#[derive(Debug, Default)]
pub struct LivenessMonitor {
    is_running: AtomicBool,
    /// Completed startup steps. Each target takes two: parsing and loading.
    done: Meter,
    /// The expected number of targets; 0 if unknown.
    expected: Meter,
    /// The time of the last turn and the deadline for the next, in microseconds.
    turned: Meter,
    deadline: Meter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The node is starting: the number of targets loaded, and the total if known.
    Loading(u64, Option<u64>),
    Running,
    /// The event loop has been stalled for this long, so no checks are running.
    Stalled(Duration),
}

impl LivenessMonitor {
    /// Sets the number of targets to be loaded.
    pub fn expect(&self, targets: usize) {
        self.expected.set(targets as u64);
    }

    /// Counts a target that was parsed or loaded.
    pub fn count(&self) {
        if !self.is_running.load(Relaxed) {
            self.done.add(1);
        }
    }

    pub fn turn(&self, now: Time) {
        self.turned.set(now.0);
        self.deadline.set((now + STALL_TIMEOUT).0);
        self.is_running.store(true, Relaxed);
    }

    /// Extends the deadline for a turn that loads this many targets.
    pub(crate) fn extend_deadline(&self, now: Time, targets: usize) {
        let targets = u32::try_from(targets).unwrap_or(u32::MAX);
        self.deadline
            .set((now + STALL_TIMEOUT + PER_TARGET * targets).0);
    }

    #[must_use]
    pub fn read(&self, now: Time) -> Liveness {
        if !self.is_running.load(Relaxed) {
            let expected = self.expected.get();
            let loaded = self.done.get() / 2;
            return Liveness::Loading(loaded, (expected > 0).then_some(expected.max(loaded)));
        }
        if now.0 <= self.deadline.get() {
            return Liveness::Running;
        }
        Liveness::Stalled(now.since(Time(self.turned.get())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_target_takes_two_startup_steps() {
        let liveness = LivenessMonitor::default();
        assert_eq!(liveness.read(Time(0)), Liveness::Loading(0, None));
        liveness.expect(10);
        (0..10).for_each(|_| liveness.count());
        assert_eq!(liveness.read(Time(0)), Liveness::Loading(5, Some(10)));
        liveness.turn(Time(0));
        assert_eq!(liveness.read(Time(0)), Liveness::Running);
    }

    #[test]
    fn a_loop_without_turns_is_stalled_unless_it_loads_many_targets() {
        let liveness = LivenessMonitor::default();
        let start = Time(7_000_000);
        liveness.turn(start);
        assert_eq!(liveness.read(start + STALL_TIMEOUT), Liveness::Running);
        let late = start + STALL_TIMEOUT + SECOND;
        assert_eq!(
            liveness.read(late),
            Liveness::Stalled(STALL_TIMEOUT + SECOND)
        );
        liveness.extend_deadline(start, 1_000_000);
        assert_eq!(liveness.read(late), Liveness::Running);
        let later = start + SECOND * 120;
        assert_eq!(liveness.read(later), Liveness::Stalled(SECOND * 120));
        liveness.turn(later);
        assert_eq!(liveness.read(later), Liveness::Running);
    }
}
