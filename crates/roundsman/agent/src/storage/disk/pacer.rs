//! Limits the rate of commits, because each one writes about 50 kB however little it contains.
//!
//! A token bucket, measured in time. Pure: the caller supplies the clock.

use base::{Duration, Time};

/// The capacity of the bucket: this much of a sustained load is committed without delay.
const BURST: Duration = Duration::from_secs(2);
/// The cost of a small commit. It matches the store's push interval, so that a node keeps up with
/// sequential API writes to a peer.
const SMALL: Duration = Duration::from_millis(100);
/// The cost of the largest commits. Those of a mass change share more pages, the rarer they are.
const LARGE: Duration = Duration::from_millis(800);
const PER_RECORD: Duration = Duration::from_millis(4);
/// A commit of this many records wastes little. It belongs to a load, which waits for each commit.
const BULK_RECORDS: u32 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// When the bucket is full again.
    full_at: Time,
}

impl Pacer {
    #[cfg(test)]
    pub(super) fn exhausted_for(span: Duration) -> Self {
        Self {
            full_at: Time::ZERO + BURST + span,
        }
    }

    /// How long the next commit should wait.
    pub(super) fn delay(&self, now: Time) -> Duration {
        self.full_at.since(now).saturating_sub(BURST)
    }

    /// Records a commit. One that did not wait delays the next by at most its own cost.
    pub(super) fn charge(&mut self, now: Time, records: usize) {
        let cost = match u32::try_from(records) {
            Ok(records @ ..BULK_RECORDS) => (PER_RECORD * records).clamp(SMALL, LARGE),
            _ => SMALL,
        };
        self.full_at = self.full_at.clamp(now, now + BURST) + cost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits as often as the pacer allows, and returns the delays in milliseconds.
    fn delays(pacer: &mut Pacer, now: &mut Time, commits: usize, records: usize) -> Vec<u128> {
        let commit = |_| {
            let delay = pacer.delay(*now);
            *now += delay;
            pacer.charge(*now, records);
            delay.as_millis()
        };
        (0..commits).map(commit).collect()
    }

    #[test]
    fn a_burst_is_immediate_and_a_sustained_load_is_paced_until_it_ends() {
        let mut pacer = Pacer::default();
        let mut now = Time::ZERO;
        for _ in 0..2 {
            assert_eq!(delays(&mut pacer, &mut now, 21, 3), [0; 21]);
            assert_eq!(delays(&mut pacer, &mut now, 50, 3), [100; 50]);
            assert_eq!(delays(&mut pacer, &mut now, 50, 200)[1..], [800; 49]);
            assert_eq!(delays(&mut pacer, &mut now, 50, 4_000)[1..], [100; 49]);
            now += Duration::from_secs(3);
        }
    }

    #[test]
    fn commits_that_did_not_wait_leave_no_debt() {
        let mut pacer = Pacer::default();
        (0..1_000).for_each(|_| pacer.charge(Time::ZERO, 1));
        assert_eq!(pacer.delay(Time::ZERO), SMALL);
    }
}
