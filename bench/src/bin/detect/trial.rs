//! One trial: a checker of its own watches one target, which is healthy at first and then fails.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::case::{Case, Settings};
use crate::checker::Checker;
use crate::target::Target;

/// The time for a new cluster's first checks, which are ahead of the schedule.
const WARM_UP: Duration = Duration::from_secs(10);
/// How often a wait tests its condition. The times themselves are recorded when an event occurs.
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Trial<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) case: Case,
    pub(crate) binary: &'a Path,
    /// The target's name. It determines when checks are due, so it differs between trials.
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    /// How long after a check the target fails.
    pub(crate) failure_offset: Duration,
}

/// What a trial has measured. The target sees no requests while it refuses connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcome {
    /// From the failure to the notification.
    pub(crate) delay: Duration,
    pub(crate) requests_until_alert: usize,
    /// In one interval before the failure.
    pub(crate) requests_while_healthy: usize,
    /// In one interval after the notification.
    pub(crate) requests_while_down: usize,
}

impl Trial<'_> {
    pub(crate) fn run(&self) -> Result<Outcome> {
        let target = Target::start()?;
        let mut checker = Checker::start(self, target.address)?;
        let ready_at = self.wait_for("start", &mut checker, |checker| {
            checker.is_ready().then(Instant::now)
        })?;

        let first_check = self.wait_for("check", &mut checker, |_| {
            target.first_request_after(ready_at + WARM_UP)
        })?;
        let healthy = self.interval_after(first_check);
        let last_pass = self.wait_for("second check", &mut checker, |_| {
            target.first_request_after(healthy.start)
        })?;

        sleep_until(last_pass + self.failure_offset);
        let failed_at = Instant::now();
        target.fail(self.case.failure)?;

        let notified_at = self.wait_for("notification", &mut checker, Checker::notified_at)?;
        ensure!(
            notified_at > failed_at,
            "a healthy target was reported as down"
        );

        let down = self.interval_after(notified_at);
        sleep_until(down.end);
        checker.check()?;

        Ok(Outcome {
            delay: notified_at - failed_at,
            requests_until_alert: target.count_requests(failed_at..notified_at),
            requests_while_healthy: target.count_requests(healthy),
            requests_while_down: target.count_requests(down),
        })
    }

    /// One interval in which to count requests. It begins a little after `check`, so that no check
    /// is due at either end, but early enough to end before the earliest failure.
    fn interval_after(&self, check: Instant) -> Range<Instant> {
        let start = check + self.settings.failure_offset(0) / 2;
        start..start + self.settings.interval()
    }

    /// Polls `time_of` until it returns the time of an event, which `event` names.
    fn wait_for(
        &self,
        event: &str,
        checker: &mut Checker,
        time_of: impl Fn(&Checker) -> Option<Instant>,
    ) -> Result<Instant> {
        let timeout = self.settings.interval() * (self.settings.fall + 1) + Duration::from_mins(2);
        let deadline = Instant::now() + timeout;
        loop {
            checker.check()?;
            if let Some(time) = time_of(checker) {
                return Ok(time);
            }

            ensure!(Instant::now() < deadline, "no {event} within {timeout:?}");
            thread::sleep(POLL);
        }
    }
}

fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}
