//! Finds stalls of a node's event loop in samples of its threads' CPU time.
//!
//! The event loop starts every probe, so a stall is CPU time of the loop during which it did not
//! sleep and no probe thread ran. Unlike wall time, it does not grow when other processes use the
//! cores.

use std::mem;

/// The time between two samples.
pub(crate) const PERIOD_NS: u64 = 10_000_000;
/// The CPU time of a few probes. Less than this may be a timer of an idle probe thread.
const PROGRESS_NS: u64 = 300_000;
/// Until its probe threads have used this much CPU time, a node has not begun to check.
const STARTED_NS: u64 = 5_000_000;

/// The CPU time that a node's threads have used so far, and whether its loop is asleep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) loop_ns: u64,
    pub(crate) probes_ns: u64,
    /// The loop sleeps between turns, and each turn starts the checks that are due. None may be due
    /// for seconds, for example because the first checks were early. A wait for a lock looks the
    /// same, so it splits a stall in two.
    pub(crate) is_asleep: bool,
}

/// The longest stalls in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stalls {
    pub(crate) checking_ms: u64,
    /// Before the node's first checks. It may own no targets yet, so this is an upper bound.
    pub(crate) starting_ms: u64,
}

impl Stalls {
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            checking_ms: self.checking_ms.max(other.checking_ms),
            starting_ms: self.starting_ms.max(other.starting_ms),
        }
    }
}

/// Follows one node from its start.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    /// The CPU times at the end of the last stall.
    progress: Sample,
    previous_loop_ns: u64,
    longest: Stalls,
}

impl Detector {
    pub(crate) fn add(&mut self, sample: Sample) {
        let has_probed = sample.probes_ns.abs_diff(self.progress.probes_ns) >= PROGRESS_NS;
        // A late sample may cover many turns of the loop, with probes between them.
        let end_ns = if has_probed {
            sample.loop_ns.min(self.previous_loop_ns + PERIOD_NS)
        } else {
            sample.loop_ns
        };
        let longest = if self.progress.probes_ns < STARTED_NS {
            &mut self.longest.starting_ms
        } else {
            &mut self.longest.checking_ms
        };
        *longest = (*longest).max(end_ns.saturating_sub(self.progress.loop_ns) / 1_000_000);
        self.previous_loop_ns = sample.loop_ns;
        if has_probed {
            self.progress = sample;
        } else if sample.is_asleep && self.progress.probes_ns >= STARTED_NS {
            self.progress.loop_ns = sample.loop_ns;
        }
    }

    /// The longest stalls since the previous call.
    pub(crate) fn take(&mut self) -> Stalls {
        mem::take(&mut self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is the loop's CPU time in ms and the probes' in µs since the previous sample.
    /// The loop is asleep if it has used less than 3 ms. Returns the longest stalls while starting
    /// and while checking.
    fn stalls(steps: &[&[(u64, u64)]]) -> (u64, u64) {
        let (mut detector, mut sample) = (Detector::default(), Sample::default());
        for (loop_ms, probes_us) in steps.concat() {
            sample.loop_ns += loop_ms * 1_000_000;
            sample.probes_ns += probes_us * 1_000;
            sample.is_asleep = loop_ms < 3;
            detector.add(sample);
        }
        let longest = detector.take();
        assert_eq!(detector.take(), Stalls::default());
        (longest.starting_ms, longest.checking_ms)
    }

    const STARTED: &[(u64, u64)] = &[(0, 5_000)];

    #[test]
    fn a_busy_loop_that_keeps_starting_probes_does_not_stall() {
        assert_eq!(stalls(&[STARTED, &[(9, 1_000); 100]]), (0, 9));
    }

    #[test]
    fn a_stall_lasts_until_probes_run_again_despite_timers() {
        let steps = [STARTED, &[(10, 5); 30], &[(4, 2_000), (10, 0)]];
        assert_eq!(stalls(&steps), (0, 304));
    }

    #[test]
    fn small_tasks_while_no_check_is_due_do_not_add_up_to_a_stall() {
        let idle = &[(1, 0); 400];
        assert_eq!(stalls(&[STARTED, idle, &[(10, 0); 8], idle]), (0, 81));
        assert_eq!(stalls(&[idle, STARTED]), (400, 0));
    }

    #[test]
    fn a_stall_that_has_not_ended_is_reported() {
        assert_eq!(stalls(&[STARTED, &[(10, 0); 50]]), (0, 500));
    }

    #[test]
    fn a_late_sample_is_a_stall_only_if_no_probe_ran() {
        assert_eq!(stalls(&[STARTED, &[(400, 50_000)]]), (0, 10));
        assert_eq!(stalls(&[STARTED, &[(400, 0)]]), (0, 400));
    }

    #[test]
    fn work_before_the_first_checks_is_reported_separately() {
        let steps = [&[(0, 400)][..], &[(10, 0); 70], STARTED, &[(10, 0); 2]];
        assert_eq!(stalls(&steps), (700, 20));
    }
}
