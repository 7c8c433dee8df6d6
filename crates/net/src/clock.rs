//! The machine's two clocks, as the types that the node knows.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use base::{Duration, Time, Wall};

/// Reads monotonic time since the process started, and the wall clock.
///
/// A machine that was suspended has let time pass: what it knew before is that much older.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Duration,
}

/// How long ago the machine booted, its sleep included.
#[cfg(target_os = "linux")]
fn since_boot() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or_default())
}

/// Time since the first call; whether sleep counts is up to the system.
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

    /// A moment of a moment ago on this clock; zero for one before the start. The runtime's own
    /// clock stands still while the machine sleeps, so only the time since then is taken from it.
    #[must_use]
    pub fn at(&self, instant: Instant) -> Time {
        let ago = Instant::now().saturating_duration_since(instant);
        Time::ZERO + since_boot().saturating_sub(self.start).saturating_sub(ago)
    }

    /// What the machine's wall clock says now; the epoch if it stands before it.
    #[must_use]
    pub fn wall(&self) -> Wall {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Wall(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    /// When `time` was, by the wall clock of now.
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

    /// As on a machine that has slept for long since the process started.
    #[test]
    fn a_sleep_makes_all_older_and_moves_no_moment_after_it() {
        let sleep = Clock::start().start / 2;
        let slept = Clock { start: sleep };
        assert!(slept.now().since(Time::ZERO) >= sleep);
        let (before, at, after) = (slept.now(), slept.at(Instant::now()), slept.now());
        let slack = Duration::from_millis(1);
        assert!(before <= at + slack && at <= after, "{before} {at} {after}");
    }
}
