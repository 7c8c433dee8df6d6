//! Gives retry intervals to the targets of other generators' scenarios.

use base::Duration;

use super::{Draw, Generator, churn, lone, mixed, neighbours, seconds, slow};
use crate::scenario::{Scenario, Target};

/// The generators whose scenarios are taken in turn.
const BASES: [Generator; 5] = [mixed, slow, churn, lone, neighbours];

/// Takes a scenario of another generator, and gives most of its probed targets a retry interval.
#[must_use]
pub fn retries(seed: u64) -> Scenario {
    let bases = BASES.len() as u64;
    let mut scenario = BASES[(seed % bases) as usize](seed / bases);

    let mut draw = Draw::new("retries", seed, (0, 0), 0);
    let has_long_intervals = draw.rng.chance(30);
    for target in scenario
        .targets
        .iter_mut()
        .filter(|target| !target.is_job())
    {
        if has_long_intervals && target.interval == seconds(60) {
            target.interval = seconds(300);
        }
        if draw.rng.chance(85) {
            draw.retry(target);
        }
    }

    Scenario {
        name: draw.scenario.name,
        ..scenario
    }
}

impl Draw {
    /// Sets a retry interval that suits a target's interval, and sometimes a timeout above it.
    fn retry(&mut self, target: &mut Target) {
        let choices_ms: &[u64] = match target.interval.as_secs() {
            300.. => &[10_000, 10_000, 60_000],
            30.. => &[1_000, 5_000, 5_000, 5_000, 20_000],
            5.. => &[500, 1_000, 1_000, 2_000, 4_000],
            _ => &[100, 250, 500, 1_000],
        };
        let retry = Duration::from_millis(self.pick(choices_ms)).min(target.interval);
        target.retry = Some(retry);

        if self.rng.chance(20) {
            let long_timeout = (retry * 2).min(seconds(20)).min(target.interval);
            target.timeout = target.timeout.max(long_timeout);
        }
    }
}
