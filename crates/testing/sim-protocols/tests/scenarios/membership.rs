//! Every invariant of membership holds for every seed. `ROUNDSMAN_SEEDS` sets the number of seeds.
//!
//! `membership_defects.rs` shows that each invariant can fail.

use std::ops::Range;

use base::Duration;
use sim_protocols::membership::reports::{heals_after, joined_by_all, stalls};
use sim_protocols::membership::{Scenario, minimize, run};
use world::Link;

/// The default number of seeds. The campaign runs more.
const CI_SEEDS: u64 = 200;

fn invariants_hold(seeds: Range<u64>, generate: impl Fn(u64) -> Scenario) {
    let (mut whole, all) = (0, seeds.end - seeds.start);
    for seed in seeds {
        let scenario = generate(seed);
        let report = run(&scenario, None, 0);
        whole += u64::from(report.convergence_checked);
        let Some(violation) = report.violation else {
            continue;
        };
        let minimal = minimize(&scenario, None, violation.invariant);
        let again = run(&minimal, None, 60);
        let violation = again.violation.unwrap_or(violation);
        panic!(
            "seed {seed}, {} nodes: {violation}\n{} of {} actions are needed: {:#?}\n{}",
            scenario.plan.hosts,
            minimal.actions.len(),
            scenario.actions.len(),
            minimal.actions,
            again.trace
        );
    }
    let enough = whole * 10 >= all * 9;
    assert!(
        enough,
        "{whole} of {all} scenarios ran long enough to check convergence"
    );
}

#[test]
fn every_invariant_holds_under_all_kinds_of_faults() {
    invariants_hold(world::seeds(CI_SEEDS), Scenario::generate);
}

/// Two overlapping one-way cuts leave a node with good links, but without a path to three members.
#[test]
fn a_node_may_accuse_members_to_which_it_has_no_path() {
    let seed = 17_986_130_855_040;
    invariants_hold(seed..seed + 1, Scenario::generate);
}

/// After a one-way cut, the only path to a member is a relay with three hops that each lose over 10%.
#[test]
fn a_node_may_accuse_a_member_that_it_reaches_only_through_a_lossy_relay() {
    let seed = 17_986_815_064_505;
    invariants_hold(seed..seed + 1, Scenario::generate);
}

#[test]
fn no_reachable_member_is_declared_dead_under_packet_loss() {
    invariants_hold(world::fewer_seeds(CI_SEEDS, 2), Scenario::lossy);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let trace = |seed| run(&Scenario::generate(seed), None, 100).trace;
        assert_eq!(trace(seed), trace(seed), "seed {seed}");
        assert_ne!(trace(seed).sum(), trace(seed + 1).sum(), "seed {seed}");
    }
}

/// Fifty nodes boot at once, and know the address of only one node.
fn fifty_find_each_other(seeds: Range<u64>) {
    for seed in seeds {
        let took = joined_by_all(seed, 50, Link::lan());
        assert!(took <= Duration::from_secs(2), "seed {seed}: {took:?}");
    }
}

#[test]
fn fifty_nodes_that_join_at_once_converge_within_two_seconds() {
    fifty_find_each_other(world::fewer_seeds(CI_SEEDS, 50));
}

#[test]
#[ignore = "a thousand seeds are for the campaign"]
fn fifty_nodes_that_join_at_once_converge_for_a_thousand_seeds() {
    fifty_find_each_other(0..1_000);
}

/// A hundred nodes with 10 % packet loss, of which one stalls for 5 s every minute.
fn stalls_cause_no_false_death(span: Duration) {
    let pattern = (Duration::from_secs(5), Duration::from_secs(60));
    let report = stalls(1, 100, Link::lossy(100), pattern, span);
    assert_eq!(report.false_deaths, 0, "{report:?}");
    let longest = report.alive_again.longest();
    assert!(longest <= Duration::from_secs(2), "{longest:?}");
}

#[test]
fn a_member_that_stalls_every_minute_causes_no_false_death_in_twenty_minutes() {
    stalls_cause_no_false_death(Duration::from_secs(20 * 60));
}

#[test]
#[ignore = "a day is for the campaign"]
fn a_member_that_stalls_every_minute_causes_no_false_death_in_a_day() {
    stalls_cause_no_false_death(Duration::from_secs(24 * 60 * 60));
}

#[test]
fn the_cluster_converges_after_an_hour_long_partition() {
    for seed in 0..3 {
        let took = heals_after(seed, 10, Link::lan(), Duration::from_secs(3_600));
        assert!(took <= Duration::from_secs(10), "seed {seed}: {took:?}");
    }
}
