//! When the heartbeats of a job with a schedule are due. The caller evaluates cron expressions.

use base::{Duration, Wall};

use crate::definition::{Push, Schedule};

/// A job's clock may be ahead, so a heartbeat that arrives slightly before a scheduled run counts for that
/// run. This is the upper limit of that tolerance.
const EARLY_MAX: Duration = Duration::from_mins(2);
/// The lower limit of the tolerance for early heartbeats. Even correctly set clocks can differ by this much.
const EARLY_MIN: Duration = Duration::from_secs(3);

/// A pure function that returns the last run of a schedule at or before a time, and the first run
/// after it. It returns `None` if the schedule has no runs or its time zone is unknown.
#[derive(Clone, Copy, Debug)]
pub struct Calendar(pub fn(&Schedule, Wall) -> Option<(Wall, Wall)>);

impl Default for Calendar {
    fn default() -> Self {
        Self(|_, _| None)
    }
}

/// All values compare as equal: function addresses cannot be compared reliably, and a process has only one.
impl PartialEq for Calendar {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Calendar {}

impl Calendar {
    /// The time from a heartbeat at `at` until the next one is due, without the grace period.
    #[must_use]
    pub fn due_after(self, push: &Push, at: Wall) -> Option<Duration> {
        let Some(schedule) = &push.schedule else {
            return Some(push.every);
        };
        let (previous, mut next) = self.0(schedule, at)?;
        // A heartbeat slightly before `next` counts for that run, so advance `next` by one run. Frequent
        // schedules get less tolerance, so that a late heartbeat is not mistaken for an early one.
        let idle = between(previous, next).saturating_sub(push.grace);
        if between(at, next) <= (idle / 20).clamp(EARLY_MIN.min(idle / 2), EARLY_MAX) {
            next = self.0(schedule, next)?.1;
        }
        Some(between(at, next))
    }

    /// The time from the last scheduled run to a heartbeat at `at`. Returns zero if that time exceeds the
    /// grace period, or if there is no schedule.
    #[must_use]
    pub fn delay_of(self, push: &Push, at: Wall) -> Duration {
        let run = push.schedule.as_ref().and_then(|it| self.0(it, at));
        let delay = run.map(|(run, _)| between(run, at));
        delay.filter(|it| *it <= push.grace).unwrap_or_default()
    }
}

/// The time from `from` to `until`; zero if `until` is earlier.
#[must_use]
pub fn between(from: Wall, until: Wall) -> Duration {
    Duration::from_millis(u64::try_from(until.0.saturating_sub(from.0)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a job that runs every `period` seconds, returns the seconds from a heartbeat at `at` to the next.
    fn due_after(period: i64, grace: u64, at: i64) -> u64 {
        let calendar = Calendar(|schedule, at| {
            let period = schedule.cron.parse::<i64>().ok()? * 1_000;
            let previous = at.0 - at.0 % period;
            Some((Wall(previous), Wall(previous + period)))
        });
        let cron = period.to_string().into();
        let zone = "UTC".into();
        let push = Push {
            schedule: Some(Box::new(Schedule { cron, zone })),
            grace: Duration::from_secs(grace),
            ..Push::every(Duration::ZERO)
        };
        let due = calendar.due_after(&push, Wall(at * 1_000));
        due.expect("a next run").as_secs()
    }

    #[test]
    fn the_heartbeat_of_one_run_does_not_count_for_the_next() {
        assert_eq!(due_after(60, 5, 1), 59);
        assert_eq!(due_after(60, 5, 55), 5, "a late run");
        assert_eq!(due_after(60, 60, 59), 1, "a slow run within its grace");
        assert_eq!(due_after(300, 30, 200), 100);
    }

    #[test]
    fn a_heartbeat_slightly_before_a_scheduled_run_counts_for_that_run() {
        assert_eq!(due_after(60, 5, 59), 61);
        assert_eq!(due_after(60, 45, 57), 63);
        assert_eq!(due_after(3_600, 360, 3_490), 3_710);
        assert_eq!(due_after(86_400, 3_600, 86_100), 300);
    }
}
