//! The node clock: monotonic time that is slewed towards the wall clock, by at most a tenth of the elapsed
//! time.
//!
//! All nodes compute the due times of checks on it, so that a new owner continues the schedule.

use base::{Duration, Time, Wall};

/// A time on the node clock, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeTime(pub(crate) u64);

/// Readings of the wall clock are whole milliseconds, so an error below this many microseconds is ignored.
const DEAD_BAND: i64 = 5_000;
/// An offset from the wall clock above this many microseconds is corrected at once instead of gradually.
const JUMP: i64 = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct NodeClock {
    offset: i64,
    last_reading: Option<(Time, Wall)>,
}

impl NodeClock {
    /// Takes a wall clock reading, and returns whether the node clock jumped.
    pub(crate) fn record(&mut self, now: Time, wall: Wall) -> bool {
        let before = self.last_reading.replace((now, wall));
        let target = wall.0.saturating_mul(1_000).saturating_sub(signed(now));
        let difference = target.saturating_sub(self.offset);
        let Some((then, _)) = before else {
            self.offset = target;
            return true;
        };
        if difference.abs() > JUMP {
            self.offset = target;
            return true;
        }
        if difference.abs() > DEAD_BAND {
            let max_slew = i64::try_from(now.since(then).as_micros() / 10).unwrap_or(JUMP);
            self.offset += difference.clamp(-max_slew, max_slew);
        }
        false
    }

    pub(crate) fn node(&self, now: Time) -> NodeTime {
        NodeTime(
            signed(now)
                .saturating_add(self.offset)
                .max(0)
                .unsigned_abs(),
        )
    }

    pub(crate) fn time(&self, at: NodeTime) -> Time {
        let at = i64::try_from(at.0).unwrap_or(i64::MAX);
        Time(at.saturating_sub(self.offset).max(0).unsigned_abs())
    }

    /// Converts a monotonic time to the wall clock. It may precede the last reading.
    pub(crate) fn wall(&self, at: Time) -> Wall {
        self.last_reading.map_or(Wall(0), |(then, wall)| {
            wall.plus_micros(signed(at) - signed(then))
        })
    }
}

fn signed(time: Time) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

pub(crate) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn started() -> NodeClock {
        let mut clock = NodeClock::default();
        assert!(clock.record(Time(0), Wall(1_000_000)));
        clock
    }

    #[test]
    fn a_small_clock_difference_is_corrected_by_at_most_a_tenth_of_the_elapsed_time() {
        let mut clock = started();
        assert!(!clock.record(Time(SECOND), Wall(1_001_500)));
        assert_eq!(
            clock.node(Time(SECOND)).0,
            1_001_100_000,
            "100 ms of the 500"
        );
        for second in 2..=10 {
            assert!(!clock.record(
                Time(second * SECOND),
                Wall(1_000_500 + i64::try_from(second).unwrap() * 1_000)
            ));
        }
        assert_eq!(clock.node(Time(10 * SECOND)).0, 1_010_500_000);
    }

    #[test]
    fn a_large_difference_from_the_wall_clock_makes_the_node_clock_jump() {
        let mut clock = started();
        assert!(clock.record(Time(SECOND), Wall(1_001_000 + 3_600_000)));
        assert_eq!(clock.node(Time(SECOND)).0, (1_001_000 + 3_600_000) * 1_000);
        assert!(clock.record(Time(2 * SECOND), Wall(1_002_000)));
        assert_eq!(clock.wall(Time(3 * SECOND)), Wall(1_003_000));
    }

    #[test]
    fn millisecond_jitter_does_not_move_the_clock() {
        let mut clock = started();
        clock.record(Time(SECOND), Wall(1_001_001));
        assert_eq!(clock.node(Time(SECOND)).0, 1_001_000_000);
    }

    #[test]
    fn conversion_to_node_time_and_back_is_lossless() {
        let clock = started();
        for t in [0, 1, 77, SECOND] {
            assert_eq!(clock.time(clock.node(Time(t))), Time(t));
        }
    }
}
