//! Limits the requests to one server, and the retries for one document.

use std::time::{Duration, Instant};

use model::InconclusiveReason;
use net::ProbeError;

/// The time between two requests to a server.
const SPACING: Duration = Duration::from_secs(1);
/// The first and the longest pause of a failing server. The pause is short, because the cause may
/// be a single domain or the settings of a single target.
const SERVER_PAUSE: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(5));
/// The pause after status 429 without `Retry-After`.
pub(super) const RATE_LIMIT_PAUSE: Duration = Duration::from_mins(1);
const RETRY_AFTER_MAX: Duration = Duration::from_hours(24);

/// A pause that doubles with each consecutive failure.
#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
    /// The end of the pause, and its cause.
    pause: Option<(Instant, ProbeError)>,
}

impl Backoff {
    /// The last error, until a retry is due.
    pub(super) fn check(&self, now: Instant) -> Result<(), ProbeError> {
        match &self.pause {
            Some((until, error)) if now < *until => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Counts a failure. `range` has the first and the longest pause.
    pub(super) fn fail(&mut self, now: Instant, range: (Duration, Duration), error: &ProbeError) {
        let pause = (range.0 * (1 << self.failures.min(16))).min(range.1);
        self.failures = self.failures.saturating_add(1);
        self.extend(now + pause, error);
    }

    fn extend(&mut self, until: Instant, error: &ProbeError) {
        if self.pause.as_ref().is_none_or(|(known, _)| *known < until) {
            self.pause = Some((until, error.clone()));
        }
    }
}

/// The state of a server, which all targets share whatever their settings.
#[derive(Default)]
pub(super) struct Server {
    next_turn: Option<Instant>,
    pub(super) backoff: Backoff,
}

impl Server {
    /// Reserves a turn for a request and returns the time until then, which is at most `wait_max`.
    pub(super) fn reserve(
        &mut self,
        now: Instant,
        wait_max: Duration,
        host: &str,
    ) -> Result<Duration, ProbeError> {
        self.backoff.check(now)?;
        let wait = self.next_turn.unwrap_or(now).saturating_duration_since(now);
        if wait > wait_max {
            return Err(queued(host));
        }
        self.next_turn = Some(now + wait + SPACING);
        Ok(wait)
    }

    /// A pause that a concurrent request has caused remains in effect.
    pub(super) const fn succeed(&mut self) {
        self.backoff.failures = 0;
    }

    /// Pauses all requests, for at least the time that the server has `requested`.
    pub(super) fn fail(&mut self, now: Instant, requested: Duration, error: &ProbeError) {
        self.backoff.fail(now, SERVER_PAUSE, error);
        let until = now + requested.min(RETRY_AFTER_MAX);
        self.backoff.extend(until, error);
    }
}

/// The result of a check that cannot wait for its turn.
pub(super) fn queued(host: &str) -> ProbeError {
    let detail = format!("other requests to {host} come first");
    ProbeError::local(InconclusiveReason::RegistryQueued, detail)
}
