//! The labs in virtual time over many seeds: 100 ms between nodes, cuts, lost messages.
//!
//! `ROUNDSMAN_SEEDS` sets the number of seeds.

use base::Duration;
use maelstrom::{
    Bars, Check, Figures, Lab, Latency, Plan, Shape, Tuning, Workload, check, figures, world,
};

fn seeds(default: u64) -> u64 {
    std::env::var("ROUNDSMAN_SEEDS").map_or(default, |text| {
        text.parse().expect("ROUNDSMAN_SEEDS is a number")
    })
}

fn run(plan: &Plan, tuning: Tuning) -> (Figures, Vec<Check>) {
    let lab = Lab::new(plan.clone()).expect("a good plan");
    let nodes = world::nodes(&lab, tuning);
    let history = world::run(lab, nodes);
    (figures(plan, &history), check(plan, &history))
}

fn failed(checks: &[Check]) -> Vec<String> {
    let failed = checks.iter().filter(|c| !c.passed);
    failed
        .map(|c| format!("{}: {}", c.name, c.details))
        .collect()
}

fn slow(mean_ms: u64, shape: Shape) -> Latency {
    Latency {
        mean: Duration::from_millis(mean_ms),
        shape,
    }
}

/// The test fails if the store does not pull after a partition, or if a leader serves reads from
/// its own copy.
#[test]
fn all_labs_pass_under_latency_and_partitions() {
    let mut cuts = 0;
    for seed in 0..seeds(4) {
        for workload in Workload::ALL {
            for tuning in [Tuning::Lean, Tuning::Quick] {
                let plan = Plan {
                    rate: 30.0,
                    latency: slow(100, Shape::Constant),
                    partition_every: Some(Duration::from_secs(3)),
                    seed,
                    ..Plan::new(workload)
                };
                let (figures, checks) = run(&plan, tuning);
                let failed = failed(&checks);
                assert!(
                    failed.is_empty(),
                    "seed {seed}, {workload}, {tuning}: {failed:?}"
                );
                cuts += figures.cuts;
            }
        }
    }
    assert!(cuts > 0, "a network that is never cut proves nothing");
}

/// Exponential delays let messages overtake each other by seconds, also those of a stream.
#[test]
fn sets_and_counters_pass_when_messages_overtake_each_other_and_one_in_ten_is_lost() {
    for seed in 0..seeds(4) {
        for workload in [Workload::Broadcast, Workload::GSet, Workload::PnCounter] {
            for shape in [Shape::Uniform, Shape::Exponential] {
                let plan = Plan {
                    rate: 30.0,
                    latency: slow(100, shape),
                    loss_percent: 10,
                    partition_every: Some(Duration::from_secs(3)),
                    recovery: Duration::from_secs(15),
                    seed,
                    ..Plan::new(workload)
                };
                let failed = failed(&run(&plan, Tuning::Quick).1);
                assert!(
                    failed.is_empty(),
                    "seed {seed}, {workload}, {shape:?}: {failed:?}"
                );
            }
        }
    }
}

/// Steps of a minute: the one cut comes in the first seconds or never, and lasts until the end of the work.
#[test]
fn nodes_converge_within_ten_seconds_after_a_long_partition() {
    let mut cuts = 0;
    // At least four seeds: in three there may be no cut.
    for seed in 0..seeds(4).max(4) {
        for workload in [Workload::GSet, Workload::GCounter] {
            let plan = Plan {
                nodes: 9,
                rate: 30.0,
                time_limit: Duration::from_secs(29),
                latency: slow(100, Shape::Constant),
                partition_every: Some(Duration::from_secs(60)),
                seed,
                ..Plan::new(workload)
            };
            let (figures, checks) = run(&plan, Tuning::Lean);
            let failed = failed(&checks);
            assert!(failed.is_empty(), "seed {seed}, {workload}: {failed:?}");
            cuts += figures.cuts;
        }
    }
    assert!(cuts > 0, "a network that is never cut proves nothing");
}

/// 25 nodes, 100 ms between them, 100 operations a second for 20 s, half of them reads.
fn large(seed: u64) -> Plan {
    Plan {
        nodes: 25,
        rate: 100.0,
        time_limit: Duration::from_secs(20),
        latency: slow(100, Shape::Constant),
        seed,
        ..Plan::new(Workload::Broadcast)
    }
}

fn keeps(tuning: Tuning, bars: Bars) {
    // The observer's reads cost far more than the lab itself, so only a run with several seeds (the
    // campaign) has one. Without it, latency is derived from the clients' reads, as in Maelstrom.
    let watch_every = (seeds(1) > 1).then_some(Duration::from_millis(20));
    for seed in 0..seeds(1) {
        let plan = Plan {
            watch_every,
            ..large(seed)
        };
        let (figures, mut checks) = run(&plan, tuning);
        checks.extend(bars.checks(&figures));
        let failed = failed(&checks);
        assert!(failed.is_empty(), "seed {seed}: {failed:?}, {figures:?}");
    }
}

/// In virtual time the bars are exact figures, not timings.
#[test]
fn broadcast_to_25_lean_takes_less_than_20_messages_and_two_seconds() {
    keeps(
        Tuning::Lean,
        Bars {
            messages_per_operation: Some(20.0),
            median: Some(Duration::from_secs(1)),
            max: Some(Duration::from_secs(2)),
        },
    );
}

/// In virtual time the bars are exact figures, not timings.
#[test]
fn broadcast_to_25_quick_takes_less_than_30_messages_and_600_ms() {
    keeps(
        Tuning::Quick,
        Bars {
            messages_per_operation: Some(30.0),
            median: Some(Duration::from_millis(400)),
            max: Some(Duration::from_millis(600)),
        },
    );
}

#[test]
fn broadcast_to_25_passes_under_partitions_in_both_tunings() {
    for seed in 0..seeds(1) {
        for tuning in [Tuning::Lean, Tuning::Quick] {
            let plan = Plan {
                partition_every: Some(Duration::from_secs(5)),
                ..large(seed)
            };
            let failed = failed(&run(&plan, tuning).1);
            assert!(failed.is_empty(), "seed {seed}, {tuning}: {failed:?}");
        }
    }
}
