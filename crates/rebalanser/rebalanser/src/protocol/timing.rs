//! Derives the heartbeat interval and the retry times from the TTL and the registry's failover time.
//!
//! After a member sends a write that is acknowledged, its work may run for `window`: 99 % of the TTL, minus
//! `stop_budget`. In the worst case, the registry loses its leader just before a heartbeat and recovers just
//! after a retry. Work then continues only if
//!
//! ```text
//! heartbeat + failover + write timeout + retry delay + reconnect <= window
//! ```

use std::time::Duration;

use super::Config;

/// The longest time that is reserved for reconnecting and for one write after a failover.
const RECONNECT: Duration = Duration::from_secs(1);

/// The intervals at which a member writes, waits and retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timing {
    /// The longest time between two writes.
    pub heartbeat: Duration,
    /// How long the member waits for a response before it sends another heartbeat.
    pub write_timeout: Duration,
    /// The pause after a failed write.
    pub retry_delay: Duration,
    /// Whether the member's work keeps running while the registry replaces a failed leader.
    pub survives_failover: bool,
}

impl Timing {
    /// Chooses the intervals so that work keeps running while the registry is unavailable for
    /// `failover`, if the TTL is long enough for that.
    pub(crate) fn new(config: &Config, failover: Duration) -> Self {
        let ttl = config.ttl;
        // Work may run this long after an acknowledged write. The 1 % allows for clock drift.
        let window = (ttl - ttl / 100).saturating_sub(config.stop_budget);
        let reconnect = RECONNECT.min(failover / 3);
        // The heartbeat interval, the write timeout and the retry delay share the time that is
        // left.
        let spare = window.saturating_sub(failover + reconnect);

        // With so little time, surviving a failover would take too many writes. Give up that
        // guarantee, but send frequent heartbeats, which still bridge a fast failover.
        if spare < ttl / 6 {
            return Self {
                heartbeat: ttl / 8,
                write_timeout: ttl / 8,
                retry_delay: ttl / 20,
                survives_failover: false,
            };
        }

        // Divide `spare` into 70 %, 25 % and 5 %, but send at least three heartbeats per TTL.
        Self {
            heartbeat: (spare * 7 / 10).min(ttl / 3),
            write_timeout: spare / 4,
            retry_delay: spare / 20,
            survives_failover: true,
        }
    }

    /// Returns the shortest TTL, in multiples of `step`, with which work keeps running during a failover of
    /// the registry. Assumes the default `stop_budget`.
    pub(crate) fn shortest_ttl(failover: Duration, step: Duration) -> Duration {
        let mut config = Config::new("").with_ttl(step);
        while !Self::new(&config, failover).survives_failover {
            config = Config::new("").with_ttl(config.ttl + step);
        }
        config.ttl
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_ttls_that_survive_a_failover_match_the_manual() {
        let second = Duration::from_secs(1);
        let shortest = |failover| Timing::shortest_ttl(second * failover, second).as_secs();
        assert_eq!([shortest(3), shortest(11)], [7, 20]);
    }
}
