//! Every invariant of the store holds for every seed. `ROUNDSMAN_SEEDS` sets the number of seeds.
//!
//! `store_defects.rs` shows that the invariants can fail.

use std::ops::Range;

use sim_protocols::store::{Kind, Scenario, minimize, run};

/// The default number of seeds for each kind of scenario.
const CI_SEEDS: u64 = 40;

/// Runs a scenario of `kind` for each seed.
fn invariants_hold(kind: Kind, seeds: Range<u64>) {
    for seed in seeds {
        let scenario = Scenario::generate(kind, seed);
        let Some(violation) = run(&scenario, |_| {}, 0).violation else {
            continue;
        };
        let minimal = minimize(&scenario, |_| {}, violation.invariant);
        let again = run(&minimal, |_| {}, 60);
        let violation = again.violation.unwrap_or(violation);
        panic!(
            "{kind:?}, seed {seed}: {violation}\n{} of {} faults are needed: {:#?}\n{} of {} calls: {:?}\n{}",
            minimal.plan.faults.len(),
            scenario.plan.faults.len(),
            minimal.plan.faults,
            minimal.calls.len(),
            scenario.calls.len(),
            minimal.calls,
            again.trace
        );
    }
}

fn run_kinds(kinds: &[Kind]) {
    for &kind in kinds {
        invariants_hold(kind, world::seeds(CI_SEEDS));
    }
}

#[test]
fn every_invariant_holds_on_bad_networks() {
    run_kinds(&[Kind::Network, Kind::Partitions]);
}

#[test]
fn every_invariant_holds_across_crashes_and_lost_disks() {
    run_kinds(&[Kind::Crashes, Kind::Disks]);
}

#[test]
fn every_invariant_holds_with_many_deletes_and_a_short_retention() {
    run_kinds(&[Kind::Deletes]);
}

#[test]
fn every_invariant_holds_with_retired_origins_and_all_kinds_of_faults() {
    run_kinds(&[Kind::Retirement, Kind::All]);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = |seed| run(&Scenario::generate(Kind::All, seed), |_| {}, 100).trace;
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
        assert_ne!(trace(seed).sum(), trace(seed + 1).sum(), "seed {seed}");
    }
}

/// Scenarios that exercise nothing would satisfy every invariant.
#[test]
fn scenarios_exercise_writes_confirmations_origin_changes_and_retirement() {
    let mut sums = [0; 4];
    for seed in 0..60 {
        let report = run(&Scenario::generate(Kind::All, seed), |_| {}, 0);
        let reached = [
            report.writes,
            report.confirmed,
            report.renamed,
            report.retired,
        ];
        for (sum, count) in sums.iter_mut().zip(reached) {
            *sum += count;
        }
    }
    let [writes, confirmed, renamed, retired] = sums;
    assert!(writes > 1_200 && confirmed > 600, "{sums:?}");
    assert!(renamed > 0 && retired > 0, "{sums:?}");
}
