//! Limits the tokens that are requested for a target that keeps rejecting them.
//!
//! Providers count tokens, and some issue none to any application once a monthly quota is used up.

use std::time::{Duration, Instant};

/// A rejected token is replaced at least this often, because a permission may have been granted.
const AGE_MAX: Duration = Duration::from_hours(6);
/// Rejections are forgotten after passing for this long and this often in a row. A load balancer may
/// reject only some requests.
const FORGET_AFTER: (Duration, u8) = (Duration::from_mins(1), 10);

/// The checks of one target that ended with status 401 or 403.
#[derive(Default)]
pub(crate) struct Rejections {
    /// The first and the last one.
    span: Option<(Instant, Instant)>,
    /// The checks that have passed since the last one.
    passes: u8,
}

impl Rejections {
    pub(crate) fn record(&mut self, now: Instant, is_rejected: bool) {
        self.passes = if is_rejected {
            0
        } else {
            self.passes.saturating_add(1)
        };
        let (time, passes) = FORGET_AFTER;
        self.span = match self.span {
            span if is_rejected => Some((span.map_or(now, |(first, _)| first), now)),
            span => span.filter(|(_, last)| now < *last + time || self.passes < passes),
        };
    }

    /// Whether the previous check was rejected.
    pub(crate) const fn is_latest(&self) -> bool {
        self.span.is_some() && self.passes == 0
    }

    /// Whether to replace a rejected token. The longer new tokens have not helped, the older it must
    /// be. The age is the same for all targets that share the token, so their number does not matter.
    pub(crate) fn allow_renewal(&self, now: Instant, received: Instant) -> bool {
        let futile_for = self
            .span
            .map(|(first, _)| received.saturating_duration_since(first));
        now >= received + (futile_for.unwrap_or_default() * 2).min(AGE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_of_rejections_takes_few_tokens() {
        for (every, interval) in [(1, 10), (2, 10), (7, 10), (2, 60), (7, 300)] {
            let mut rejections = Rejections::default();
            let start = Instant::now();
            let mut received = start;
            let mut tokens = 0;
            for check in 0..30 * 86_400 / interval {
                let now = start + Duration::from_secs(1) * interval * check;
                let is_rejected = check % every == 0;
                if is_rejected && rejections.allow_renewal(now, received) {
                    (received, tokens) = (now, tokens + 1);
                }
                rejections.record(now, is_rejected);
            }
            assert!((110..140).contains(&tokens), "{tokens} for 1 in {every}");
        }
    }
}
