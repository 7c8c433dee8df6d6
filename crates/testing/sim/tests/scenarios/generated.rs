//! Generated scenarios violate no invariant, apart from the known failures.
//!
//! `cargo run --release -p roundsman-sim --example explore -- run NAME:SEED` replays one.

use std::collections::BTreeSet;

use sim::Cluster;
use sim::generators::{self, Generator};
use sim::scenario::Action;

use crate::script::{has_no_new_failure, parse};

fn has_no_new_failures(generator: Generator, seeds: u64) {
    world::seeds(seeds).for_each(|seed| has_no_new_failure(&generator(seed)));
}

#[test]
fn mixed_scenarios_have_no_new_failure() {
    has_no_new_failures(generators::mixed, 25);
}

#[test]
fn disaster_scenarios_have_no_new_failure() {
    has_no_new_failures(generators::disaster, 25);
}

#[test]
fn scenarios_with_long_intervals_have_no_new_failure() {
    has_no_new_failures(generators::slow, 10);
}

#[test]
fn churn_scenarios_have_no_new_failure() {
    has_no_new_failures(generators::churn, 25);
}

#[test]
fn standalone_scenarios_have_no_new_failure() {
    has_no_new_failures(generators::lone, 50);
}

#[test]
fn bulk_scenarios_have_no_new_failure() {
    has_no_new_failures(generators::bulk, 1);
}

#[test]
fn scenarios_with_neighbours_have_no_new_failure() {
    has_no_new_failures(generators::neighbours, 50);
}

#[test]
fn scenarios_with_retries_have_no_new_failure() {
    has_no_new_failures(generators::retries, 40);
}

#[test]
fn the_seed_determines_the_record_of_a_generated_scenario() {
    for generator in [generators::mixed, generators::churn, generators::lone] {
        for seed in 0..4 {
            let record = |seed| Cluster::new(&generator(seed)).with_log().run();
            assert!(
                record(seed) == record(seed) && record(seed) != record(seed + 1),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn every_scenario_survives_a_round_trip_through_text() {
    for (_, generator) in generators::ALL {
        for scenario in (0..100).map(generator) {
            assert_eq!(parse(&scenario.to_string()), scenario);
        }
    }
}

#[test]
fn mixed_scenarios_combine_features_and_faults() {
    use Action::{Blackout, Forget, Offline, Pause, Reload, Silence, Stall, Stop};
    let scenarios: Vec<_> = (0..2_000).map(generators::mixed).collect();
    let sizes: BTreeSet<usize> = scenarios.iter().map(|it| it.nodes.len()).collect();
    assert_eq!(sizes, (1..=5).collect());
    for action in [
        Blackout, Offline, Stall, Pause, Silence, Reload, Forget, Stop,
    ] {
        let with_action = scenarios
            .iter()
            .filter(|it| it.steps.iter().any(|it| it.action == action));
        let mut rich = with_action
            .filter(|it| it.sites.len() > 2 && it.sinks.iter().any(|it| !it.team.is_empty()));
        assert!(
            rich.any(|it| it.targets.iter().any(|it| it.is_job())),
            "{action:?}"
        );
    }
}
