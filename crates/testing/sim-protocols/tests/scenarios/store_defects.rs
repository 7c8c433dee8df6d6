//! Each planted defect of the store violates the expected invariant.

use std::collections::BTreeMap;

use ::store::{Config, Defect};
use base::{Duration, Rng, Time};
use sim_protocols::store::{Call, Invariant, Kind, Scenario, run};
use world::{DiskAfter, Fault, Host, Plan};

/// The seeds that a planted defect may take to be caught.
const SEEDS: u64 = 100;

/// Runs the defective store on generated scenarios of one kind. A seed on which the correct store
/// also fails does not count.
fn is_caught_by(invariant: Invariant, kind: Kind, edge_defect: fn(&mut Config)) {
    is_caught_on(
        invariant,
        |seed| Scenario::generate(kind, seed),
        edge_defect,
    );
}

fn is_caught_on(
    invariant: Invariant,
    generate: impl Fn(u64) -> Scenario,
    edge_defect: fn(&mut Config),
) {
    let mut others = BTreeMap::new();
    for seed in 0..SEEDS {
        let scenario = generate(seed);
        let Some(violation) = run(&scenario, edge_defect, 0).violation else {
            continue;
        };
        if violation.invariant == invariant && run(&scenario, |_| {}, 0).violation.is_none() {
            return;
        }
        *others.entry(violation.invariant).or_insert(0) += 1;
    }
    panic!(
        "it survived {invariant:?} on {SEEDS} seeds; caught by {others:?}, or the correct store fails too"
    );
}

/// Three nodes on good links. The last node's disk is rolled back to before its second write, which
/// replaced another node's value. Its first write has already been overwritten.
fn with_an_old_disk(seed: u64) -> Scenario {
    let mut rng = Rng::new(seed);
    let mut at = |second: u64| Time(second * 1_000_000 + rng.below(1_000_000));
    let put = |key: &str, value: &str| Call::Put(key.into(), value.into());
    let (other, victim) = (Host(1), Host(2));
    let calls = vec![
        (at(2), victim, put("a", "first")),
        (at(4), other, put("a", "second")),
        (at(9), other, put("b", "first")),
        (at(11), victim, put("b", "second")),
    ];
    let mut plan = Plan::fault_free(seed, 3, Duration::from_secs(40));
    let crash = Fault::Crash(victim, Duration::from_secs(1), DiskAfter::RolledBack);
    plan.faults = vec![(at(7), Fault::BackUp(victim)), (at(14), crash)];
    plan.healthy_from = Time(16_000_000);
    Scenario {
        kind: Kind::Disks,
        plan,
        retention: Duration::from_secs(25),
        retires: false,
        push: true,
        calls,
    }
}

tests_of! {
    is_caught_by;
    advancing_the_version_vector_past_a_truncated_exchange_claims_missing_writes:
        Invariant::ClaimsAreHeld, Kind::Partitions, |it| it.defect = Some(Defect::TruncateAndAdvance);
    a_write_that_replaces_no_siblings_resurrects_old_values:
        Invariant::NoResurrection, Kind::Network, |it| it.defect = Some(Defect::NoCollapse);
    not_resetting_a_node_that_missed_collected_deletes_resurrects_values:
        Invariant::NoResurrection, Kind::Deletes, |it| it.defect = Some(Defect::FloorIgnored);
    clearing_a_causal_context_early_resurrects_old_values:
        Invariant::NoResurrection, Kind::Network, |it| it.defect = Some(Defect::ContextClearedEarly);
    keeping_the_origin_after_a_disk_rollback_is_detected:
        Invariant::FreshOriginAfterRollback, Kind::Disks, |it| it.defect = Some(Defect::CounterRolledBack);
    a_rolled_back_counter_gives_two_writes_the_same_version:
        Invariant::NoDotUsedTwice, Kind::Disks, |it| it.defect = Some(Defect::CounterRolledBack);
    a_delete_without_a_tombstone_leaves_a_claimed_write_missing:
        Invariant::ClaimsAreHeld, Kind::Deletes, |it| it.defect = Some(Defect::DeletesWithoutDots);
    claiming_a_write_before_it_is_on_disk_is_detected:
        Invariant::ClaimsAreOnDisk, Kind::Crashes, |it| it.defect = Some(Defect::ClaimsBeforeDisk);
}

#[test]
fn retiring_an_origin_without_all_its_writes_claims_missing_writes() {
    is_caught_on(Invariant::ClaimsAreHeld, with_an_old_disk, |config| {
        config.defect = Some(Defect::RetireEarly);
    });
}

/// No defect of the store prevents convergence, so a partition that never ends takes its place.
#[test]
fn a_node_that_receives_nothing_does_not_converge() {
    let mut plan = Plan::fault_free(1, 3, Duration::from_secs(10));
    let partition = Fault::Partition(vec![Host(2)], Duration::from_secs(60));
    plan.faults = vec![(Time(1_000_000), partition)];
    let scenario = Scenario {
        kind: Kind::Partitions,
        plan,
        retention: Duration::from_secs(25),
        retires: false,
        push: true,
        calls: vec![(Time(2_000_000), Host(0), Call::Put("a".into(), "b".into()))],
    };
    let violation = run(&scenario, |_| {}, 0).violation;
    let invariant = violation.map(|violation| violation.invariant);
    assert_eq!(invariant, Some(Invariant::Convergence));
}
