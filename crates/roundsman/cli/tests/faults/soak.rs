//! Runs three nodes for two hours while targets, sinks, silences, windows, tokens and nodes come and go, and fails
//! unless their memory and disk level off. `ROUNDSMAN_SOAK_MINUTES` sets another duration.
//!
//! Some things are kept for days, or up to a limit that two hours cannot reach. These are counted, and each has an
//! allowance (`usage.rs`). Whatever they do not explain must be the same in both halves of the run.

mod churn;
mod usage;

use std::time::{Duration, Instant};

use churn::Churn;
use usage::{GAUGES, Usage};

/// The time until the first records of removed sinks are deleted and the caches have turned over.
const WARM_UP: Duration = Duration::from_mins(32);
const ROUND: Duration = Duration::from_secs(2);
const ROUNDS_PER_SAMPLE: u32 = 30;
const ROUNDS_PER_NODE: u32 = 60;

fn median(samples: &[Usage], gauge: usize) -> i64 {
    let mut values = Vec::from_iter(samples.iter().map(|it| it.unexplained()[gauge]));
    values.sort_unstable();
    values[values.len() / 2]
}

/// Describes each gauge that is higher in the second half of the samples than in the first.
fn growth(samples: &[Usage]) -> Vec<String> {
    let (first, second) = samples.split_at(samples.len() / 2);
    let gauges = GAUGES.iter().enumerate();
    let grown = gauges.filter_map(|(gauge, (name, noise))| {
        let (before, after) = (median(first, gauge), median(second, gauge));
        (after - before > *noise).then(|| format!("{name} grew from {before} to {after}"))
    });
    grown.collect()
}

#[test]
#[ignore = "takes two hours: `cargo xtask campaign --only soak`"]
#[expect(clippy::print_stdout, reason = "the samples explain a failure")]
fn memory_and_disk_level_off_under_churn() {
    let minutes = std::env::var("ROUNDSMAN_SOAK_MINUTES");
    let duration = Duration::from_mins(minutes.map_or(120, |it| it.parse().expect("minutes")));
    assert!(duration >= WARM_UP + Duration::from_mins(8), "too short");
    let (mut churn, began) = (Churn::start(), Instant::now());
    let mut samples = [Vec::new(), Vec::new()];
    for round in (1..).take_while(|_| began.elapsed() < duration) {
        let next = Instant::now() + ROUND;
        churn.round(round);
        if round % ROUNDS_PER_SAMPLE == 0 {
            for (node, samples) in churn.lasting().iter().zip(&mut samples) {
                let (usage, minute) = (Usage::of(node, round), began.elapsed().as_secs() / 60);
                let unexplained = usage.unexplained();
                println!("{minute} min, {}: {usage:?}, {unexplained:?}", node.name);
                samples.extend((began.elapsed() >= WARM_UP).then_some(usage));
            }
        }
        if round % ROUNDS_PER_NODE == 0 {
            churn.replace_node(round / ROUNDS_PER_NODE);
        }
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    let grown = samples.map(|it| growth(&it));
    assert!(grown.iter().all(Vec::is_empty), "{grown:#?}");
}
