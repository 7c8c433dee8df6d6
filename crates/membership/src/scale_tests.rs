//! Full-scale tests: `cargo test -p roundsman-membership --lib -- --ignored`.
//!
//! Too slow for the default test run. The simulator measures the same properties on worse networks.

use base::{Duration, NodeId};

use crate::testing::{TestCluster, address, member};
use crate::{Config, Input, Membership, State};

const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// For each seed, the time from a crash until the last node has detected it; sorted.
fn crash_times(n: u64, seeds: std::ops::Range<u64>) -> Vec<Duration> {
    let mut times: Vec<Duration> = seeds
        .map(|seed| {
            let mut cluster = TestCluster::of(n, seed);
            cluster.run(seconds(3) + Duration::from_millis(seed * 37 % 1_000));
            assert!(cluster.is_converged(), "seed {seed}");
            let from = cluster.now();
            cluster.crash(n / 2);
            cluster.run(seconds(14));
            let deaths = cluster.deaths();
            let count = usize::try_from(n - 1).expect("small");
            assert_eq!(
                deaths.len(),
                count,
                "seed {seed}: not detected by every node"
            );
            deaths[count - 1].0.since(from)
        })
        .collect();
    times.sort_unstable();
    times
}

#[test]
#[ignore = "a minute"]
fn all_of_30_nodes_detect_a_crash_in_4_s_at_the_median_and_6_s_at_the_99th_percentile() {
    let times = crash_times(30, 0..1_000);
    assert!(
        times[500] <= seconds(4) && times[990] <= seconds(6),
        "{:?} {:?}",
        times[500],
        times[990]
    );
}

#[test]
#[ignore = "minutes"]
fn all_of_1000_nodes_detect_a_crash_in_12_s_at_the_99th_percentile() {
    // All crashes share one cluster, because starting it takes most of the time.
    let mut cluster = TestCluster::of(1_000, 1);
    cluster.run(seconds(30));
    let mut times = Vec::new();
    for id in 2..=101 {
        cluster.run(seconds(2) + Duration::from_millis(id * 37 % 1_000));
        let (from, before) = (cluster.now(), cluster.deaths().len());
        cluster.crash(id);
        cluster.run(seconds(14));
        let deaths = cluster.deaths();
        assert_eq!(
            deaths.len() - before,
            cluster.nodes().count(),
            "crash of {id}: not detected by every node"
        );
        times.push(deaths[deaths.len() - 1].0.since(from));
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
            cluster.start(Config::lan(member(id), seed ^ (id << 32)));
            let seeds = (1..=1 + seed % 3).map(address).collect();
            cluster.input(id, Input::Join(seeds));
        }
        cluster.run(seconds(2));
        assert!(cluster.is_converged(), "seed {seed}");
    }
}

#[test]
#[ignore = "minutes"]
fn in_a_day_of_packet_loss_only_the_stalling_node_is_declared_dead() {
    let hours = 24;
    let mut cluster = TestCluster::of(100, 1);
    cluster.set_loss(10);
    let mut late = Vec::new();
    for hour in 0..hours * 60 {
        cluster.pause(3, seconds(5));
        cluster.run(seconds(7));
        let alive = |node: &Membership| {
            node.member(NodeId(3))
                .is_some_and(|m| m.state == State::Alive)
        };
        let lacking = cluster.nodes().filter(|node| !alive(node)).count();
        // Packet loss causes occasional suspicions, and `living` counts suspects too.
        let seen = cluster.node(3).living();
        if lacking > 0 || seen < 100 {
            late.push((hour, lacking, seen));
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
        let mut cluster = TestCluster::of(100, seed);
        cluster.partition(1..=50, seconds(3_600));
        cluster.run(seconds(3_600));
        assert_eq!(cluster.node(1).living(), 50, "seed {seed}");
        let before = cluster.deaths().len();
        cluster.run(seconds(10));
        assert!(cluster.is_converged(), "seed {seed}");
        assert_eq!(
            cluster.deaths().len(),
            before,
            "seed {seed}: healing the partition must not cause deaths"
        );
    }
}
