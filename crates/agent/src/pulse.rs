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
pub struct Pulse {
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

/// What a [`Pulse`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The node starts: so many targets are loaded, of so many if that is known.
    Loading(u64, Option<u64>),
    /// It works.
    Running,
    /// Its loop has not turned for so long: nothing is checked.
    Still(Duration),
}

impl Pulse {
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
    pub fn read(&self, now: Time) -> Life {
        if !self.is_running.load(Relaxed) {
            let expected = self.expected.get();
            let loaded = self.done.get() / 2;
            return Life::Loading(loaded, (expected > 0).then_some(expected.max(loaded)));
        }
        if now.0 <= self.calm_until.get() {
            return Life::Running;
        }
        Life::Still(now.since(Time(self.turned.get())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_target_is_loaded_once_it_is_read_and_taken_in() {
        let pulse = Pulse::default();
        assert_eq!(pulse.read(Time(0)), Life::Loading(0, None));
        pulse.expect(10);
        (0..10).for_each(|_| pulse.count());
        assert_eq!(pulse.read(Time(0)), Life::Loading(5, Some(10)));
        pulse.turn(Time(0));
        assert_eq!(pulse.read(Time(0)), Life::Running);
    }

    #[test]
    fn a_loop_that_does_not_turn_stands_still_unless_it_has_much_to_take_in() {
        let pulse = Pulse::default();
        let start = Time(7_000_000);
        pulse.turn(start);
        assert_eq!(pulse.read(start + PATIENCE), Life::Running);
        let late = start + PATIENCE + SECOND;
        assert_eq!(pulse.read(late), Life::Still(PATIENCE + SECOND));
        pulse.take_in(start, 1_000_000);
        assert_eq!(pulse.read(late), Life::Running);
        let later = start + SECOND * 120;
        assert_eq!(pulse.read(later), Life::Still(SECOND * 120));
        pulse.turn(later);
        assert_eq!(pulse.read(later), Life::Running);
    }
}
