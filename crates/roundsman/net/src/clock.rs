//! The system's monotonic and wall clocks.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use base::{Duration, Time, Wall};

/// Reads monotonic time since the process started, and the wall clock.
///
/// Monotonic time includes periods of suspension, so that data ages while the machine sleeps.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Duration,
}

#[cfg(target_os = "linux")]
fn since_boot() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or_default())
}

/// The time since the first call. Whether it includes suspension depends on the system.
#[cfg(not(target_os = "linux"))]
fn since_boot() -> Duration {
    static FIRST: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    FIRST.get_or_init(Instant::now).elapsed()
}

impl Clock {
    /// A clock that starts at zero now.
    #[must_use]
    pub fn start() -> Self {
        Self {
            start: since_boot(),
        }
    }

    /// Monotonic time since the process started.
    #[must_use]
    pub fn now(&self) -> Time {
        Time::ZERO + since_boot().saturating_sub(self.start)
    }

    /// Converts a recent instant to this clock; zero if it precedes the start. `Instant` stops
    /// during suspension, so only the time elapsed since `instant` is taken from it.
    #[must_use]
    pub fn at(&self, instant: Instant) -> Time {
        let ago = Instant::now().saturating_duration_since(instant);
        Time::ZERO + since_boot().saturating_sub(self.start).saturating_sub(ago)
    }

    /// The wall-clock time, or the epoch if the clock is set before it.
    #[must_use]
    pub fn wall(&self) -> Wall {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Wall(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    /// Converts `time` to the current wall clock.
    #[must_use]
    pub fn wall_at(&self, time: Time) -> Wall {
        let ago = self.now().since(time);
        self.wall()
            .plus_micros(-i64::try_from(ago.as_micros()).unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a long suspension since the process started.
    #[test]
    fn suspension_does_not_shift_later_instants() {
        let sleep = Clock::start().start / 3;
        let slept = Clock { start: sleep };
        assert!(slept.now().since(Time::ZERO) >= sleep);
        let before = slept.now();
        let at = slept.at(Instant::now());
        let after = slept.now();
        let slack = Duration::from_millis(1);
        assert!(before <= at + slack && at <= after, "{before} {at} {after}");
    }
}
