//! Whether the node is alive: how far it has come at its start, and when its loop last turned.
//!
//! The driver writes, `/healthz`, `/readyz` and the page read. Does not know HTTP.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use base::{Duration, Time};
use transport::traffic::Meter;

/// A loop that wakes every second and has not for so long stands still.
const PATIENCE: Duration = Duration::from_secs(5);
/// A loop that takes in targets turns once all are there; each gives it so much longer.
const PER_TARGET: Duration = Duration::from_micros(100);

/// Written by the driver, read by whoever asks.
#[derive(Debug, Default)]
pub struct LivenessMonitor {
    /// The start is over.
    is_running: AtomicBool,
    /// Steps of the start that are done: one when a target is read, one when it is taken in.
    done: Meter,
    /// Targets that are expected; 0 while nobody knows.
    expected: Meter,
    /// When the loop last turned, and until when nobody worries, in microseconds.
    turned: Meter,
    calm_until: Meter,
}

/// What a [`LivenessMonitor`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The node starts: so many targets are loaded, of so many if that is known.
    Loading(u64, Option<u64>),
    /// It works.
    Running,
    /// Its loop has not turned for so long: nothing is checked.
    Stalled(Duration),
}

impl LivenessMonitor {
    /// So many targets will be loaded.
    pub(crate) fn expect(&self, targets: usize) {
        self.expected.set(targets as u64);
    }

    /// A target was read, or taken in.
    pub(crate) fn count(&self) {
        if !self.is_running.load(Relaxed) {
            self.done.add(1);
        }
    }

    /// The loop turned.
    pub fn turn(&self, now: Time) {
        self.turned.set(now.0);
        self.calm_until.set((now + PATIENCE).0);
        self.is_running.store(true, Relaxed);
    }

    /// The loop takes in so many targets before it turns again.
    pub(crate) fn take_in(&self, now: Time, targets: usize) {
        let targets = u32::try_from(targets).unwrap_or(u32::MAX);
        self.calm_until
            .set((now + PATIENCE + PER_TARGET * targets).0);
    }

    /// How the node is.
    #[must_use]
    pub fn read(&self, now: Time) -> Liveness {
        if !self.is_running.load(Relaxed) {
            let expected = self.expected.get();
            let loaded = self.done.get() / 2;
            return Liveness::Loading(loaded, (expected > 0).then_some(expected.max(loaded)));
        }
        if now.0 <= self.calm_until.get() {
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
    fn a_target_is_loaded_once_it_is_read_and_taken_in() {
        let liveness = LivenessMonitor::default();
        assert_eq!(liveness.read(Time(0)), Liveness::Loading(0, None));
        liveness.expect(10);
        (0..10).for_each(|_| liveness.count());
        assert_eq!(liveness.read(Time(0)), Liveness::Loading(5, Some(10)));
        liveness.turn(Time(0));
        assert_eq!(liveness.read(Time(0)), Liveness::Running);
    }

    #[test]
    fn a_loop_that_does_not_turn_stands_still_unless_it_has_much_to_take_in() {
        let liveness = LivenessMonitor::default();
        let start = Time(7_000_000);
        liveness.turn(start);
        assert_eq!(liveness.read(start + PATIENCE), Liveness::Running);
        let late = start + PATIENCE + SECOND;
        assert_eq!(liveness.read(late), Liveness::Stalled(PATIENCE + SECOND));
        liveness.take_in(start, 1_000_000);
        assert_eq!(liveness.read(late), Liveness::Running);
        let later = start + SECOND * 120;
        assert_eq!(liveness.read(later), Liveness::Stalled(SECOND * 120));
        liveness.turn(later);
        assert_eq!(liveness.read(later), Liveness::Running);
    }
}
