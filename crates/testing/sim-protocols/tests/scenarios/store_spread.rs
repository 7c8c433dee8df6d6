//! Checks the goals for the speed and cost of replication on a few seeds, in simulated time.
//!
//! `cargo xtask bench spread` prints some of the measurements.

use base::Duration;
use sim_protocols::store::reports::{
    datagrams_per_change, flood, idle_bytes_per_second, most_copies, visible,
};

const SECOND: Duration = Duration::from_secs(1);

fn is_visible_within(goal: Duration, push: bool, sizes: &[(u32, u64)]) {
    for &(nodes, changes) in sizes {
        for seed in 0..3 {
            let seen = visible(seed, nodes, push, changes);
            assert_eq!(seen.missing, 0, "seed {seed}, {nodes} nodes: {seen:?}");
            assert!(seen.p99 <= goal, "seed {seed}, {nodes} nodes: {seen:?}");
        }
    }
}

#[test]
fn a_change_is_visible_everywhere_within_a_second() {
    is_visible_within(SECOND, true, &[(10, 300), (30, 200), (100, 100)]);
}

#[test]
fn a_change_is_visible_everywhere_within_two_seconds_without_pushing() {
    is_visible_within(2 * SECOND, false, &[(10, 300), (30, 200), (100, 100)]);
}

#[test]
fn a_change_under_load_costs_at_most_twelve_datagrams() {
    for seed in 0..3 {
        let datagrams = datagrams_per_change(seed, 25, 100);
        assert!(datagrams <= 12.0, "seed {seed}: {datagrams}");
    }
}

#[test]
fn a_single_change_is_sent_at_most_twelve_times_by_each_node() {
    for nodes in [5, 10, 25, 100] {
        for seed in 0..3 {
            let copies = most_copies(seed, nodes);
            assert!(copies <= 12, "seed {seed}, {nodes} nodes: {copies}");
        }
    }
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn a_hundred_thousand_changes_at_once_are_known_everywhere_within_three_seconds() {
    for is_spread in [false, true] {
        let took = flood(0, 5, 100_000, is_spread);
        assert!(took.is_some_and(|took| took <= 3 * SECOND), "{took:?}");
    }
}

#[test]
fn an_idle_node_sends_at_most_500_bytes_a_second() {
    for nodes in [10, 100] {
        let bytes = idle_bytes_per_second(0, nodes);
        assert!(bytes > 0.0 && bytes <= 500.0, "{nodes} nodes: {bytes}");
    }
}
