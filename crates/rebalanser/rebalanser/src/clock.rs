//! A member's two clocks: an upper and a lower bound on the elapsed time.

use std::time::Duration;

use crate::protocol::Now;

/// Measures the time since its creation.
#[derive(Debug)]
pub(crate) struct Clock {
    last: [Duration; 2],
    now: Now,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self {
            last: read(),
            now: Now::default(),
        }
    }

    /// Advances the long time by the larger of the two clocks' steps, and the short time by the
    /// smaller.
    pub(crate) fn now(&mut self) -> Now {
        let read = read();
        let steps = [0, 1].map(|at| read[at].saturating_sub(self.last[at]));
        // A paused test clock differs from thread to thread.
        self.last = [0, 1].map(|at| read[at].max(self.last[at]));
        self.now.long += steps[0].max(steps[1]);
        self.now.short += steps[0].min(steps[1]);
        self.now
    }
}

/// Reads one clock that NTP does not slew, and one that keeps running during a suspend.
#[cfg(target_os = "linux")]
fn read() -> [Duration; 2] {
    use rustix::time::{ClockId, clock_gettime};
    [ClockId::MonotonicRaw, ClockId::Boottime].map(|id| {
        let time = clock_gettime(id);
        let whole = u64::try_from(time.tv_sec).unwrap_or(0);
        Duration::new(whole, u32::try_from(time.tv_nsec).unwrap_or(0))
    })
}

#[cfg(not(target_os = "linux"))]
fn read() -> [Duration; 2] {
    use std::sync::OnceLock;
    static START: OnceLock<tokio::time::Instant> = OnceLock::new();
    [START.get_or_init(tokio::time::Instant::now).elapsed(); 2]
}
