//! Full-scale tests: `cargo test -p roundsman-membership --lib -- --ignored`.
//!
//! Too slow for the default test run. The simulator measures the same properties on worse networks.

use base::{Duration, NodeId};

use crate::cluster_tests::assert_a_long_partition_heals;
use crate::testing::{TestCluster, member, seconds};
use crate::{Config, Membership, State};

#[test]
#[ignore = "a minute"]
fn a_cluster_of_30_nodes_detects_99_percent_of_crashes_within_6_seconds() {
    let time = |seed| {
        let mut cluster = TestCluster::of(30, seed);
        cluster.run(seconds(3) + Duration::from_millis(seed * 37 % 1_000));
        assert!(
            cluster.is_converged() && cluster.deaths().is_empty(),
            "seed {seed}"
        );
        cluster.time_to_detect(15..=15, seconds(14))
    };
    let mut times: Vec<Duration> = (0..1_000).map(time).collect();
    times.sort_unstable();
    assert!(times[500] <= seconds(4), "{:?}", times[500]);
    assert!(times[990] <= seconds(6), "{:?}", times[990]);
}

#[test]
#[ignore = "minutes"]
fn a_cluster_of_1000_nodes_detects_99_percent_of_crashes_within_12_seconds() {
    // Use one cluster for all 100 crashes, because starting a cluster takes most of the test's time.
    let mut cluster = TestCluster::of(1_000, 1);
    cluster.run(seconds(30));
    let mut times = Vec::new();
    for id in 2..=101 {
        cluster.run(seconds(2) + Duration::from_millis(id * 37 % 1_000));
        times.push(cluster.time_to_detect(id..=id, seconds(14)));
    }
    times.sort_unstable();
    assert!(times[98] <= seconds(12), "{times:?}");
    assert!(times[50] <= seconds(9), "{times:?}");
}

#[test]
#[ignore = "a minute"]
fn fifty_nodes_that_join_at_once_converge_within_two_seconds() {
    for seed in 0..1_000 {
        let mut cluster = TestCluster::new(seed);
        for id in 1..=50 {
            cluster.join(Config::lan(member(id), seed ^ (id << 32)), 1..=1 + seed % 3);
        }
        cluster.run(seconds(2));
        assert!(cluster.is_converged(), "seed {seed}");
    }
}

#[test]
#[ignore = "minutes"]
fn no_healthy_node_is_declared_dead_in_a_day_of_packet_loss_with_one_stalling_peer() {
    let hours = 24;
    let mut cluster = TestCluster::of(100, 1);
    cluster.set_loss(10);
    let mut late = Vec::new();
    for minute in 0..hours * 60 {
        cluster.pause(3, seconds(5));
        cluster.run(seconds(7));
        let alive = |node: &Membership| {
            node.member(NodeId(3))
                .is_some_and(|m| m.state == State::Alive)
        };
        let lacking = cluster.nodes().filter(|node| !alive(node)).count();
        // `living` includes suspects, so the occasional suspicions from packet loss do not fail the test.
        let seen = cluster.node(3).living();
        if lacking > 0 || seen < 100 {
            late.push((minute, lacking, seen));
        }
        cluster.run(seconds(53));
    }
    let others = cluster
        .deaths()
        .iter()
        .filter(|death| death.2 != NodeId(3))
        .count();
    assert_eq!((others, late), (0, Vec::new()));
}

#[test]
#[ignore = "a minute"]
fn a_hundred_nodes_converge_within_ten_seconds_after_an_hour_long_partition() {
    for seed in 0..5 {
        assert_a_long_partition_heals(100, seed);
    }
}
