//! Estimates a peer's round-trip time and derives the ack timeout from it.
//!
//! Jacobson 1988: a smoothed mean and a smoothed deviation, in whole microseconds.

use base::Duration;

/// The round-trip estimate for one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rtt {
    mean_us: u64,
    deviation_us: u64,
}

impl Rtt {
    pub(crate) const fn is_measured(&self) -> bool {
        self.mean_us > 0
    }

    /// Adds a measured round trip, capped at one minute. As in TCP, the mean moves by an eighth
    /// towards the sample, and the deviation by a quarter towards the sample's error.
    pub(crate) fn add_sample(&mut self, sample: Duration) {
        let sample = u64::try_from(sample.as_micros())
            .unwrap_or(u64::MAX)
            .clamp(1, 60_000_000);
        if !self.is_measured() {
            self.mean_us = sample;
            self.deviation_us = sample / 2;
            return;
        }

        let error = self.mean_us.abs_diff(sample);
        self.deviation_us = (3 * self.deviation_us + error) / 4;
        self.mean_us = ((7 * self.mean_us + sample) / 8).max(1);
    }

    /// The ack timeout: the mean plus four deviations, clamped to between a tenth and a half of
    /// `probe_every` (100 and 500 ms by default). The upper bound applies until there is a sample.
    pub(crate) fn timeout(&self, probe_every: Duration) -> Duration {
        if !self.is_measured() {
            return probe_every / 2;
        }
        let learned = Duration::from_micros(self.mean_us + 4 * self.deviation_us);
        learned.clamp(probe_every / 10, probe_every / 2)
    }

    /// The extra time that a distant suspect gets to refute the suspicion, because it may have to reconnect
    /// first. The time is zero for a nearby peer, and at most twice `probe_every`.
    pub(crate) fn reconnection_time(&self, probe_every: Duration) -> Duration {
        let far = Duration::from_micros(self.mean_us).saturating_sub(probe_every / 20);
        (far * 8).min(probe_every * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_timeout_is_minimal_for_a_near_peer_and_maximal_without_samples() {
        let mut near = Rtt::default();
        assert_eq!(near.timeout(SECOND), Duration::from_millis(500));
        for _ in 0..10 {
            near.add_sample(Duration::from_micros(400));
        }
        assert_eq!(near.timeout(SECOND), Duration::from_millis(100));
    }

    #[test]
    fn the_timeout_grows_with_latency_and_jitter_up_to_half_the_probe_interval() {
        let mut far = Rtt::default();
        for _ in 0..50 {
            far.add_sample(Duration::from_millis(150));
        }
        let steady = far.timeout(SECOND);
        assert!(steady >= Duration::from_millis(150) && steady < Duration::from_millis(200));
        far.add_sample(Duration::from_millis(400));
        assert!(far.timeout(SECOND) > steady);
        far.add_sample(Duration::from_secs(100));
        assert_eq!(far.timeout(SECOND), Duration::from_millis(500));
    }
}
