//! When a target is checked within its interval.

use base::{Duration, hash64};

use super::split_zone;

/// The time between two groups of checks, and the fewest groups that an interval has.
const GROUP_EVERY: Duration = Duration::from_millis(30);
const GROUPS_MIN: u32 = 50;

/// Where in its interval a target of this name is checked. All zones check a target at the same
/// time, so that they notice an outage together.
#[must_use]
pub fn phase(name: &str, interval: Duration) -> u64 {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let phase = hash64(split_zone(name).0.as_bytes()) % micros(interval);
    // Waking the threads costs as much as several checks, so checks start in groups.
    phase - phase % micros(GROUP_EVERY.min(interval / GROUPS_MIN)).max(1)
}
