//! Tests of small simulated clusters, over many seeds.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base::{Duration, NodeId, Way};

use crate::message::{Claim, Message, encode};
use crate::testing::{TestCluster, address, member, seconds};
use crate::{Config, Defect, Incarnation, Input, Member, Meta, Output, Packet, Standing, State};

/// Returns the member entry of node `id` with the given incarnation number.
fn booted(id: u64, incarnation: u64) -> Member {
    let incarnation = Incarnation(incarnation);
    Member {
        incarnation,
        ..member(id)
    }
}

/// Returns the member entry of node 50, which uses the same name as node 3.
fn namesake(incarnation: u64) -> Member {
    Member {
        name: member(3).name,
        ..booted(50, incarnation)
    }
}

#[test]
fn nodes_that_join_at_once_converge() {
    for seed in 0..30 {
        let cluster = TestCluster::of(30, seed);
        assert!(cluster.is_converged(), "seed {seed}");
    }
}

#[test]
fn one_live_seed_address_among_nine_is_found_by_the_third_join_attempt() {
    for seed in 0..60 {
        let mut cluster = TestCluster::new(seed);
        cluster.start(Config::lan(member(1), seed));
        cluster.start(Config::lan(member(2), seed ^ 1));
        let unused = (100..108).map(address);
        let list = unused.chain([address(2)]).collect();
        cluster.input(1, Input::Join(list));
        cluster.run(seconds(2));
        let others = cluster.node(1).others().len();
        assert_eq!(others, 1, "seed {seed}");
    }
}

/// Returns how long a healthy cluster of `n` takes to detect the crash of `ids`: one time per seed, sorted.
fn detection_times(n: u64, ids: RangeInclusive<u64>, seeds: u64, span: Duration) -> Vec<Duration> {
    let time = |seed| {
        let mut cluster = TestCluster::of(n, seed);
        cluster.run(seconds(5));
        assert_eq!(cluster.deaths(), [], "seed {seed}");
        cluster.time_to_detect(ids.clone(), span)
    };
    let mut times: Vec<Duration> = (0..seeds).map(time).collect();
    times.sort_unstable();
    times
}

#[test]
fn every_node_detects_a_crash_within_seven_seconds() {
    let worst = detection_times(30, 7..=7, 60, seconds(12));
    assert!(
        worst[30] <= seconds(4) && worst[59] <= seconds(7),
        "{worst:?}"
    );
}

/// Failed probes during a partition lengthen a node's probe interval and timeouts. Both must return to normal
/// soon after the partition has healed.
#[test]
fn a_crash_just_after_a_partition_heals_is_detected_as_fast_as_usual() {
    let mut worst = Vec::new();
    for seed in 0..60 {
        let mut cluster = TestCluster::of(4, seed);
        cluster.run(seconds(5));
        for id in 1..=4 {
            cluster.partition([id], seconds(20));
        }
        cluster.run(seconds(20));
        cluster.run(seconds(3));
        let from = cluster.now();
        cluster.crash(4);
        cluster.run(seconds(20));
        let deaths = cluster.deaths();
        let last = deaths
            .iter()
            .rfind(|(at, _, of)| *at > from && *of == NodeId(4));
        worst.push(last.expect("it is dead").0.since(from));
    }
    worst.sort_unstable();
    assert!(
        worst[30] <= seconds(4) && worst[59] <= seconds(7),
        "{worst:?}"
    );
}

/// A sole survivor takes longest to declare its peers dead, because it may be the faulty node itself.
///
/// The time limits depend on two rules. A member that ignores a request for an indirect probe is itself
/// probed at once. A suspicion does not wait for confirmations from members that are suspects too.
#[test]
fn a_simultaneous_crash_of_most_nodes_is_detected_within_the_limit_for_each_cluster_size() {
    let alone = [(3, 1, 17), (4, 1, 17), (5, 1, 18)];
    let few = [(5, 2, 7), (7, 3, 8), (7, 2, 10), (10, 4, 10), (30, 10, 16)];
    for (n, left, limit) in alone.into_iter().chain(few) {
        let times = detection_times(n, left + 1..=n, 40, seconds(60));
        // Allow the slowest seed 5 s more. With two survivors of seven nodes, about 3% of seeds exceed the
        // limit and take up to 14.3 s.
        let is_soon = times[38] < seconds(limit) && times[39] < seconds(limit + 5);
        assert!(is_soon, "{left} of {n}: {times:?}");
    }
}

#[test]
fn no_node_is_declared_dead_at_20_percent_packet_loss() {
    for seed in world::seeds(2).take(10) {
        let mut cluster = TestCluster::of(20, seed);
        cluster.set_loss(20);
        cluster.run(seconds(300));
        assert_eq!(cluster.deaths(), [], "seed {seed}");
        assert!(
            cluster
                .nodes()
                .any(|node| node.counters().probes_rescued > 0)
        );
    }
}

#[test]
fn a_five_second_stall_of_one_node_gets_no_other_node_declared_dead() {
    for seed in 0..20 {
        let mut cluster = TestCluster::of(20, seed);
        cluster.set_loss(10);
        for _ in 0..5 {
            cluster.pause(3, seconds(5));
            cluster.run(seconds(7));
            assert!(cluster.is_converged(), "seed {seed}");
            cluster.run(seconds(13));
        }
        let deaths = cluster.deaths();
        assert!(
            deaths.iter().all(|&(_, _, of)| of == NodeId(3)),
            "seed {seed}: {deaths:?}"
        );
    }
}

/// Splits `n` nodes into halves for an hour. Asserts that they then converge in 10 s, with no new deaths.
pub(crate) fn assert_a_long_partition_heals(n: u64, seed: u64) {
    let mut cluster = TestCluster::of(n, seed);
    cluster.partition(1..=n / 2, seconds(3_600));
    cluster.run(seconds(3_600));
    assert_eq!(cluster.node(1).living() as u64, n / 2, "seed {seed}");
    let deaths = cluster.deaths().len();
    cluster.run(seconds(10));
    assert!(cluster.is_converged(), "seed {seed}");
    assert_eq!(cluster.deaths().len(), deaths, "seed {seed}");
}

#[test]
fn the_cluster_converges_within_ten_seconds_after_an_hour_long_partition() {
    for seed in world::seeds(1).take(4) {
        assert_a_long_partition_heals(20, seed);
    }
}

#[test]
fn an_isolated_node_rejoins_after_the_partition_heals() {
    let mut cluster = TestCluster::of(10, 1);
    cluster.partition([4], seconds(600));
    cluster.run(seconds(600));
    assert_eq!((cluster.node(4).living(), cluster.node(1).living()), (1, 9));
    cluster.run(seconds(10));
    assert!(cluster.is_converged());
}

#[test]
fn a_node_that_leaves_is_marked_as_left_and_never_as_dead() {
    for seed in 0..20 {
        let mut cluster = TestCluster::of(10, seed);
        cluster.input(5, Input::Leave);
        cluster.run(seconds(2));
        let left =
            |(_, by, output): &(_, NodeId, Output)| *by == NodeId(5) && *output == Output::Left;
        assert!(cluster.seen.iter().any(left), "seed {seed}");
        cluster.crash(5);
        cluster.run(seconds(20));
        assert_eq!(cluster.deaths(), []);
        let of = |id| cluster.node(id).member(NodeId(5)).map(|m| m.state);
        assert_eq!(
            (of(1), of(9)),
            (Some(State::Left), Some(State::Left)),
            "seed {seed}"
        );
    }
}

#[test]
fn a_node_without_peers_leaves_immediately() {
    let mut cluster = TestCluster::new(1);
    cluster.start(Config::lan(member(1), 1));
    cluster.input(1, Input::Leave);
    assert_eq!(cluster.seen.last().map(|seen| &seen.2), Some(&Output::Left));
}

#[test]
fn a_node_that_left_can_rejoin() {
    let mut cluster = TestCluster::of(5, 1);
    cluster.input(5, Input::Leave);
    cluster.run(seconds(3));
    cluster.input(5, Input::Join(vec![address(1)]));
    cluster.run(seconds(3));
    assert!(cluster.is_converged());
}

#[test]
fn a_restarted_node_rejoins_with_a_higher_or_a_lower_incarnation() {
    for (incarnation, within) in [(60_000, 2), (3, 3)] {
        let mut cluster = TestCluster::of(5, 1);
        cluster.crash(3);
        cluster.run(seconds(10));
        let state = cluster.node(1).member(NodeId(3)).map(|m| m.state);
        assert_eq!(state, Some(State::Dead));
        cluster.join(Config::lan(booted(3, incarnation), 99), [1]);
        cluster.run(seconds(within));
        assert!(cluster.is_converged(), "incarnation {incarnation}");
    }
}

#[test]
fn metadata_and_address_changes_reach_every_node() {
    let mut cluster = TestCluster::of(6, 1);
    let meta = Meta {
        zone: "b".into(),
        weight: 7,
        wire: (1, 2),
        standing: Standing::Draining,
    };
    cluster.input(2, Input::Describe(meta.clone()));
    cluster.run(seconds(1));
    let seen = cluster.node(6).member(NodeId(2)).expect("known");
    assert_eq!(seen.meta, meta);
    cluster.relocate(2, 77);
    cluster.run(seconds(20));
    let seen = cluster.node(6).member(NodeId(2)).expect("known");
    assert_eq!((seen.address, seen.state), (address(77), State::Alive));
    assert!(cluster.is_converged());
}

#[test]
fn a_forgotten_member_is_absent_from_every_member_table_until_the_member_rejoins() {
    let mut cluster = TestCluster::of(6, 1);
    cluster.crash(2);
    cluster.run(seconds(15));
    cluster.input(5, Input::Forget(NodeId(2)));
    cluster.run(seconds(20));
    assert!(cluster.nodes().all(|node| node.member(NodeId(2)).is_none()));
    let digests: BTreeSet<u64> = cluster.nodes().map(|node| node.digest()).collect();
    assert_eq!(digests.len(), 1);
    cluster.join(Config::lan(booted(2, 60_000), 99), [1]);
    cluster.run(seconds(3));
    assert!(cluster.is_converged());
}

#[test]
fn a_request_to_forget_a_live_member_is_rejected() {
    let mut cluster = TestCluster::of(3, 1);
    cluster.input(1, Input::Forget(NodeId(2)));
    cluster.run(seconds(2));
    assert!(cluster.is_converged());
    assert_eq!(cluster.node(1).counters().wishes_refused, 1);
}

/// Starts a node with a new id at a dead member's name and address, with `seeds` as its seed
/// addresses.
fn replace_dead_member(seed: u64, seeds: &[u64]) -> TestCluster {
    let mut cluster = TestCluster::of(6, seed);
    cluster.crash(3);
    cluster.run(seconds(15));
    let mut late = namesake(90_000);
    late.address = address(3);
    cluster.join(Config::lan(late, seed), seeds.iter().copied());
    cluster.run(seconds(5));
    cluster
}

/// A cluster keeps pinging a dead member's address. A new node at that address must join through such a ping.
#[test]
fn a_node_at_a_dead_members_address_joins_despite_outdated_seeds() {
    for seed in 0..20 {
        let cluster = replace_dead_member(seed, &[70, 71]);
        assert!(cluster.is_converged(), "seed {seed}");
        assert_eq!(cluster.node(3).living(), 6, "seed {seed}");
    }
}

#[test]
fn a_node_at_a_dead_members_address_stays_alone_if_it_has_no_seeds() {
    let cluster = replace_dead_member(1, &[]);
    assert_eq!(cluster.node(3).living(), 1);
}

fn refused(cluster: &TestCluster) -> Vec<NodeId> {
    let seen = cluster.seen.iter();
    seen.filter(|seen| matches!(seen.2, Output::Refused { .. }))
        .map(|seen| seen.1)
        .collect()
}

#[test]
fn a_joining_node_with_a_live_members_name_is_refused_regardless_of_its_boot_time() {
    for (seed, boot) in [(1, 5), (2, 1_000), (3, 90_000)] {
        let mut cluster = TestCluster::of(6, seed);
        cluster.run(seconds(5));
        cluster.join(Config::lan(namesake(boot), seed), [1, 3]);
        cluster.run(seconds(3));
        assert_eq!(refused(&cluster), [NodeId(50)], "boot {boot}");
        cluster.crash(50);
        assert!(cluster.is_converged(), "boot {boot}");
    }
}

#[test]
fn a_new_node_takes_over_the_name_of_a_member_that_just_crashed() {
    for seed in 0..10 {
        let mut cluster = TestCluster::of(6, seed);
        cluster.run(seconds(5));
        cluster.crash(3);
        cluster.join(Config::lan(namesake(90_000), seed), [1]);
        cluster.run(seconds(4));
        assert_eq!(refused(&cluster), [], "seed {seed}");
        assert!(cluster.is_converged(), "seed {seed}");
        assert!(cluster.node(1).member(NodeId(3)).is_none(), "seed {seed}");
    }
}

#[test]
fn exactly_one_of_two_nodes_joining_under_the_same_name_remains() {
    for seed in 0..40 {
        let mut cluster = TestCluster::of(6, seed);
        cluster.run(seconds(1));
        for id in [50, 51] {
            let mut twin = booted(id, 5_000 + id % 3);
            twin.name = "twin".into();
            cluster.join(Config::lan(twin, seed + id), [1 + id % 2]);
        }
        cluster.run(seconds(5));
        let ended = refused(&cluster);
        assert_eq!(ended.len(), 1, "seed {seed}: {ended:?}");
        cluster.crash(ended[0].0);
        cluster.run(seconds(3));
        assert!(cluster.is_converged(), "seed {seed}");
    }
}

#[test]
fn the_death_of_many_members_at_once_emits_one_mass_loss_event() {
    let mut cluster = TestCluster::of(12, 1);
    for id in 7..=12 {
        cluster.crash(id);
    }
    cluster.run(seconds(60));
    let reports = cluster
        .seen
        .iter()
        .filter(|seen| seen.1 == NodeId(1) && matches!(seen.2, Output::MassLoss { .. }));
    assert_eq!(reports.count(), 1);
}

#[test]
fn a_seed_node_that_starts_late_is_found() {
    let mut cluster = TestCluster::new(1);
    for id in [2, 3] {
        cluster.join(Config::lan(member(id), id), [1]);
    }
    cluster.run(seconds(120));
    assert_eq!(cluster.node(2).living(), 1);
    cluster.start(Config::lan(member(1), 1));
    cluster.run(seconds(15));
    assert!(cluster.is_converged());
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        let mut cluster = TestCluster::of(8, 5);
        cluster.set_loss(20);
        cluster.run(seconds(30));
        (cluster.bytes(), cluster.seen)
    };
    assert_eq!(run(), run());
}

#[test]
fn an_idle_node_sends_less_than_300_bytes_per_second() {
    for n in [10, 50] {
        let mut cluster = TestCluster::of(n, 1);
        cluster.run(seconds(30));
        let before = cluster.bytes();
        cluster.run(seconds(60));
        let each = (cluster.bytes() - before) / 60 / n;
        assert!(each < 300, "{each} bytes a second at {n}");
    }
}

#[test]
fn without_refutation_a_stalled_node_stays_dead() {
    let mut cluster = TestCluster::configured(20, 1, |config| config.defect = Defect::NoRefutation);
    cluster.pause(3, seconds(8));
    cluster.run(seconds(60));
    assert!(!cluster.is_converged());
}

#[test]
fn a_partition_that_outlasts_the_retention_of_dead_members_leaves_the_cluster_split() {
    let mut cluster = TestCluster::configured(20, 1, |config| config.remember_dead = seconds(30));
    cluster.partition(1..=10, seconds(200));
    cluster.run(seconds(200));
    // Each half has forgotten the other half's members, so only a seed address could reconnect them. Node 1
    // has no seeds. The other nodes have only node 1 as a seed, and stopped retrying it when it responded.
    cluster.run(seconds(10));
    assert!(!cluster.is_converged());
}

#[test]
#[ignore = "half a minute of CPU time"]
fn without_stall_detection_a_stalled_node_declares_healthy_peers_dead() {
    let wrongly_dead = |defect| -> usize {
        let of_seed = |seed| {
            let mut cluster = TestCluster::configured(20, seed, |config| {
                if config.me.id == NodeId(3) {
                    config.defect = defect;
                }
            });
            cluster.set_loss(40);
            for _ in 0..20 {
                // Packet loss makes node 3 suspect healthy peers. Pause node 3 until these suspicions expire.
                cluster.pause(3, seconds(15));
                cluster.run(seconds(18));
            }
            let deaths = cluster.deaths();
            deaths
                .iter()
                .filter(|&&(_, by, of)| by == NodeId(3) && of != NodeId(3))
                .count()
        };
        (0..5).map(of_seed).sum()
    };
    assert_eq!(wrongly_dead(Defect::None), 0);
    assert!(wrongly_dead(Defect::IgnoresOwnStalls) > 0);
}

#[test]
fn a_node_refused_for_a_duplicate_name_cannot_join_again() {
    let mut cluster = TestCluster::of(4, 1);
    cluster.run(seconds(5));
    cluster.join(Config::lan(namesake(1_000), 1), [1]);
    cluster.run(seconds(2));
    assert_eq!(refused(&cluster), [NodeId(50)]);
    cluster.input(50, Input::Join(vec![address(1)]));
    cluster.run(seconds(2));
    cluster.crash(50);
    assert!(cluster.is_converged());
}

/// A gossip packet from node `sender` with one update, about `member`.
fn gossip(sender: u64, member: Member) -> Input {
    let claim = Claim::About {
        member,
        born: Incarnation(1),
        accusers: Vec::new(),
        age_s: 0,
    };
    let packet = Packet {
        sender: NodeId(sender),
        message: Message::Gossip,
        claims: vec![claim],
    };
    Input::Received(address(sender), Way::Datagram, encode(&packet))
}

#[test]
fn a_node_ignores_a_report_of_its_death_whose_incarnation_is_too_high_to_refute() {
    let mut cluster = TestCluster::of(3, 1);
    let mut claimed = booted(2, 1 << 62);
    claimed.state = State::Dead;
    cluster.input(2, gossip(9, claimed));
    assert_eq!(cluster.node(2).me().incarnation, Incarnation(1_000));
}

#[test]
fn fake_members_beyond_the_member_limit_are_rejected_instead_of_evicting_real_ones() {
    let mut cluster = TestCluster::configured(3, 1, |config| {
        config.seed = config.me.id.0;
        config.max_members = 10;
    });
    for id in 100..1_100 {
        cluster.input(2, gossip(id, member(id)));
    }
    assert_eq!(cluster.node(2).members().count(), 11);
    assert_eq!(cluster.node(2).counters().over_bounds, 1_000 - 8);
    cluster.run(seconds(60));
    for id in 1..=3 {
        let state = |other| cluster.node(id).member(NodeId(other)).map(|m| m.state);
        assert_eq!([1, 2, 3].map(state), [Some(State::Alive); 3], "{id}");
    }
}

/// Starts nodes 1 and 2 on a network whose round trip takes longer than the timeout of a ping.
fn distant_pair() -> TestCluster {
    let mut cluster = TestCluster::new(1);
    cluster.delay(Duration::from_millis(300));
    for id in 1..=2 {
        cluster.join(Config::lan(member(id), id), [1]);
    }
    cluster.run(seconds(10));
    cluster
}

/// Crashes member `id`, and returns the time that node 1 allows it to refute before declaring it dead.
fn time_to_refute(mut cluster: TestCluster, id: u64) -> Duration {
    cluster.crash(id);
    cluster.run(seconds(30));
    let since = |state: State| {
        let found = cluster.seen.iter().rfind(|(_, by, output)| {
            matches!(output, Output::Changed(it) if (by.0, it.id.0, it.state) == (1, id, state))
        });
        found.expect("it was in this state").0
    };
    since(State::Dead).since(since(State::Suspect))
}

#[test]
fn a_suspect_with_a_long_round_trip_gets_extra_time_before_it_is_declared_dead() {
    let time = time_to_refute(distant_pair(), 2);
    assert!(time >= seconds(4), "{time:?}");
}

#[test]
fn a_suspect_without_rtt_samples_gets_extra_time_if_the_other_peers_are_distant() {
    let mut cluster = distant_pair();
    cluster.join(Config::lan(member(3), 3), [1]);
    while cluster.node(1).living() < 3 {
        cluster.run(Duration::from_millis(10));
    }
    let time = time_to_refute(cluster, 3);
    assert!(time >= seconds(4), "{time:?}");
}
