//! When a target is checked within its interval.

use base::{Duration, hash64};

use super::split_zone;

/// Checks start in groups, `GROUP_EVERY` apart. If a check interval is too short to contain `GROUPS_MIN`
/// groups, the groups start closer together.
const GROUP_EVERY: Duration = Duration::from_millis(30);
const GROUPS_MIN: u32 = 50;

/// The offset of a target's checks within its interval, in microseconds. All zones check a target at the same
/// time, so that they notice an outage together.
#[must_use]
pub fn phase(name: &str, interval: Duration) -> u64 {
    let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
    let phase = hash64(split_zone(name).0.as_bytes()) % micros(interval);
    // Round down, so that checks start in groups. Waking the threads costs as much as several checks.
    phase - phase % micros(GROUP_EVERY.min(interval / GROUPS_MIN)).max(1)
}
