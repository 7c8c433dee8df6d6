//! A point in time that another process can read, and that neither a slewed clock nor a suspension delays.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Clocks since boot: one that time services do not slew, and one that advances while the machine is suspended.
#[cfg(target_os = "linux")]
const CLOCKS: [ClockId; 2] = [ClockId::MonotonicRaw, ClockId::Boottime];
#[cfg(not(target_os = "linux"))]
const CLOCKS: [ClockId; 2] = [ClockId::Monotonic; 2];

/// It has come as soon as either clock reaches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline([Duration; 2]);

impl Deadline {
    /// The time `margin` before `instant`.
    pub(crate) fn at(instant: Instant, margin: Duration) -> Self {
        // In this order, a pause between the two readings makes the deadline earlier instead of later.
        let clocks = now();
        let left = instant.saturating_duration_since(Instant::now() + margin);
        Self(clocks.map(|now| now + left))
    }

    pub(crate) fn left(&self) -> Duration {
        let now = now();
        let left = [0, 1].map(|at| self.0[at].saturating_sub(now[at]));
        left[0].min(left[1])
    }

    pub(crate) fn has_come(&self) -> bool {
        self.left().is_zero()
    }
}

fn now() -> [Duration; 2] {
    CLOCKS.map(|clock| {
        let time = clock_gettime(clock);
        let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
        Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), nanos)
    })
}

impl fmt::Display for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0[0].as_micros(), self.0[1].as_micros())
    }
}

impl FromStr for Deadline {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (raw, boot) = text.split_once(' ').unwrap_or((text, ""));
        Ok(Self([
            Duration::from_micros(raw.parse()?),
            Duration::from_micros(boot.parse()?),
        ]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_survives_formatting_and_parsing() {
        let deadline = Deadline::at(Instant::now() + Duration::from_secs(60), Duration::ZERO);
        let read: Deadline = deadline.to_string().parse().unwrap();
        assert!(!read.has_come() && read.left() <= Duration::from_secs(60));
        assert!(Deadline::at(Instant::now(), Duration::ZERO).has_come());
        assert!("soon".parse::<Deadline>().is_err());
    }
}
