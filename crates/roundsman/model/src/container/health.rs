//! Decides how long a running container may be other than healthy.

use base::{Duration, Wall};

use super::{Container, Finding, Health, Wait};
use crate::between;

/// What the previous checks have seen of the health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HealthRecord {
    /// The start of the last run that was seen healthy. Such a run has no grace period left.
    pub(super) healthy_run: Option<Wall>,
    /// Since when no container has been healthy. A restart or a replacement does not renew the grace
    /// period, because tools such as autoheal and systemd repeat them endlessly.
    pub(super) unhealthy_since: Option<Wall>,
    /// Since when the container is not healthy, although no run of its health check has failed.
    pub(super) undecided_since: Option<Wall>,
}

impl HealthRecord {
    /// The daemon starts the interval of the health check again after a pause.
    pub(super) const fn paused(&mut self) {
        self.undecided_since = None;
    }

    pub(super) fn judge(&mut self, container: &Container, now: Wall, grace: Duration) -> Finding {
        let check = container.health_check;
        let Some(check) = check.filter(|check| check.health != Health::Healthy) else {
            *self = Self {
                healthy_run: Some(container.started),
                ..Self::default()
            };
            return Finding::Passed;
        };

        let was_healthy = self.healthy_run == Some(container.started);
        let began = if was_healthy { now } else { container.started };
        let unhealthy_since = *self.unhealthy_since.get_or_insert(began);
        let undecided_since = self.undecided_since.unwrap_or(now);
        self.undecided_since = (check.failures == 0).then_some(undecided_since);

        let limit = grace + check.start_delay;
        let is_new_run = !was_healthy && between(container.started, now) < limit;
        let may_wait = if is_new_run {
            between(unhealthy_since, now) < limit
        } else if check.failures == 0 {
            // Docker discards its verdict at a pause and at its own restart, until the health check runs again.
            between(undecided_since, now) < check.period
        } else {
            // The health check runs again, and has retries left.
            was_healthy && check.health == Health::Starting
        };

        match check.health {
            _ if may_wait => Finding::Waiting(Wait::Health),
            Health::Unhealthy => Finding::Unhealthy,
            Health::Starting | Health::Healthy if was_healthy => Finding::Undecided(check.period),
            Health::Starting | Health::Healthy => Finding::Undecided(limit),
        }
    }
}
