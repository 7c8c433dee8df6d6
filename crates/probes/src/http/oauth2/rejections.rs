//! Limits the tokens that are requested for a target that keeps rejecting them.
//!
//! Providers count tokens, and some issue none to any application once a monthly quota is used up.

use std::time::{Duration, Instant};

/// A rejected token is replaced at least this often, because a permission may have been granted.
const AGE_MAX: Duration = Duration::from_hours(6);
/// Rejections are forgotten after passing for this long. A load balancer may reject only some requests.
const FORGET_AFTER: Duration = Duration::from_mins(1);

/// The checks of one target that ended with status 401 or 403.
#[derive(Default)]
pub(crate) struct Rejections {
    /// The first and the last one.
    span: Option<(Instant, Instant)>,
    is_latest: bool,
}

impl Rejections {
    pub(crate) fn record(&mut self, now: Instant, is_rejected: bool) {
        self.is_latest = is_rejected;
        self.span = match self.span {
            span if is_rejected => Some((span.map_or(now, |(first, _)| first), now)),
            span => span.filter(|(_, last)| now < *last + FORGET_AFTER),
        };
    }

    /// Whether the previous check was rejected.
    pub(crate) const fn is_latest(&self) -> bool {
        self.is_latest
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
        for every in [1, 2, 5] {
            let (mut rejections, start) = (Rejections::default(), Instant::now());
            let (mut received, mut tokens) = (start, 0);
            for check in 0..30 * 8_640 {
                let (now, is_rejected) =
                    (start + Duration::from_secs(10) * check, check % every == 0);
                if is_rejected && rejections.allow_renewal(now, received) {
                    (received, tokens) = (now, tokens + 1);
                }
                rejections.record(now, is_rejected);
            }
            assert!((120..140).contains(&tokens), "{tokens} for 1 in {every}");
        }
    }
}
