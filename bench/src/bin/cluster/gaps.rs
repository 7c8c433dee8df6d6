//! The checks and the gaps between them, as the targets see them.

use std::mem;

use roundsman_bench::wire::{Record, address};

/// Follows the target server's log. All times are nanoseconds on the monotonic clock.
#[derive(Debug)]
pub(crate) struct Gaps {
    /// The last check of each target, or the start of the run.
    last_ns: Vec<u64>,
    checks: u64,
    longest_ns: u64,
}

impl Gaps {
    pub(crate) fn new(targets: u32, start_ns: u64) -> Self {
        Self {
            last_ns: vec![start_ns; targets as usize],
            checks: 0,
            longest_ns: 0,
        }
    }

    pub(crate) fn add(&mut self, records: &[Record]) {
        for record in records {
            let index = record.address.wrapping_sub(address(0).into());
            if let Some(last) = self.last_ns.get_mut(index as usize) {
                let gap = record.ns.saturating_sub(mem::replace(last, record.ns));
                self.longest_ns = self.longest_ns.max(gap);
                self.checks += 1;
            }
        }
    }

    /// The number of targets that have not been checked after `since_ns`.
    pub(crate) fn unchecked(&self, since_ns: u64) -> usize {
        self.last_ns.iter().filter(|&&ns| ns <= since_ns).count()
    }

    pub(crate) fn checks(&self) -> u64 {
        self.checks
    }

    /// The longest gap since the previous call. A gap that is still open counts up to `now_ns`.
    pub(crate) fn take_longest_s(&mut self, now_ns: u64) -> f64 {
        let oldest = self.last_ns.iter().copied().min().unwrap_or(now_ns);
        let longest = mem::take(&mut self.longest_ns).max(now_ns.saturating_sub(oldest));
        longest as f64 / 1e9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn check(index: u32, second: u64) -> Record {
        Record {
            ns: second * SECOND,
            address: address(index).into(),
        }
    }

    #[test]
    fn a_gap_is_between_two_checks_of_one_target_even_across_phases() {
        let mut gaps = Gaps::new(2, 0);
        gaps.add(&[check(0, 1), check(1, 2), check(1, 5)]);
        assert_eq!(gaps.take_longest_s(5 * SECOND), 4.0);
        gaps.add(&[check(1, 8), check(0, 10)]);
        assert_eq!(gaps.take_longest_s(10 * SECOND), 9.0);
        gaps.add(&[check(1, 11), check(0, 12)]);
        assert_eq!(gaps.take_longest_s(12 * SECOND), 3.0);
    }

    #[test]
    fn a_target_that_is_no_longer_checked_has_the_longest_gap() {
        let mut gaps = Gaps::new(2, 0);
        gaps.add(&[check(0, 1), check(1, 1), check(1, 30), check(1, 60)]);
        assert_eq!(gaps.unchecked(10 * SECOND), 1);
        assert_eq!(gaps.take_longest_s(61 * SECOND), 60.0);
    }

    #[test]
    fn requests_to_other_addresses_are_not_checks() {
        let mut gaps = Gaps::new(2, 0);
        gaps.add(&[check(2, 1), check(0, 1)]);
        assert_eq!((gaps.unchecked(0), gaps.checks()), (1, 1));
    }
}
