//! Nodes whose checks all time out, because the targets are down or because the uplink is.

use super::*;

/// A cluster with remote targets that has run for 10 s. `confirm(i)` is the `confirm` setting of target `i`.
fn with_confirm(hosts: usize, targets: usize, confirm: impl Fn(usize) -> u8) -> TestCluster {
    let file = (0..targets).map(|i| target(&format!("t{i}"), confirm(i)));
    let mut cluster = TestCluster::with_file(hosts, file.collect());
    (0..hosts).for_each(|at| cluster.hosts[at].is_remote = true);
    cluster.run(10);
    cluster
}

/// How many targets `host` owns, as seen by node `observer`.
fn owned(cluster: &TestCluster, observer: usize, host: usize) -> usize {
    let name = format!("n{host}");
    let owners = cluster
        .file
        .iter()
        .map(|it| cluster.owner(observer, &it.name));
    owners.filter(|owner| *owner == name).count()
}

fn has_logged_uplink(cluster: &TestCluster, at: usize, is_lost: bool) -> bool {
    let mut events = cluster.hosts[at].log_events.iter();
    events.any(|it| matches!(it, LogEvent::Uplink { is_lost: logged, .. } if *logged == is_lost))
}

fn lose_uplink(cluster: &mut TestCluster, at: usize) {
    let before = owned(cluster, at, at);
    assert!(before >= 12, "{before}");
    cluster.set_all_results(at, TIMEOUT);
}

/// Whether node `at` has logged the loss of its uplink and, as seen by node `observer`, owns no target.
fn has_handed_over_all(cluster: &TestCluster, at: usize, observer: usize) -> bool {
    has_logged_uplink(cluster, at, true) && owned(cluster, observer, at) == 0
}

#[track_caller]
fn assert_all_are(cluster: &TestCluster, at: usize, expected: State) {
    for name in cluster.file.iter().map(|it| &it.name) {
        assert_eq!(cluster.state(at, name).0, expected, "{name} on n{at}");
    }
}

/// Cuts the uplink of node `at`. Asserts that the node hands all its targets over within 20 s, and that node
/// `at + 1` shows every target as up throughout.
#[track_caller]
fn assert_hands_over(cluster: &mut TestCluster, at: usize) {
    lose_uplink(cluster, at);
    for _ in 0..40 {
        cluster.run_ms(500);
        assert_all_are(cluster, at + 1, State::Up);
    }
    assert!(has_handed_over_all(cluster, at, at + 1));
}

#[test]
fn a_node_that_loses_its_uplink_hands_its_targets_over_and_later_takes_them_back() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    let before = owned(&cluster, 1, 0);
    assert!(before >= 12, "{before}");
    cluster.set_all_results(0, TIMEOUT);
    cluster.run(12);
    assert!(has_logged_uplink(&cluster, 0, true));
    assert_eq!(owned(&cluster, 1, 0), 0);
    // Although n0 has no uplink, the cluster must detect the real failure of `t7`, and only that failure.
    cluster.all_see("t7", TIMEOUT);
    cluster.run(6);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        let name = format!("t{i}");
        let expected = if i == 7 {
            (State::Down, 2)
        } else {
            (State::Up, 1)
        };
        assert_eq!(cluster.state(at, &name), expected, "{name} on n{at}");
    }
    cluster.set_all_results(0, CheckResult::Passed);
    cluster.run(20);
    assert!(has_logged_uplink(&cluster, 0, false));
    // The node takes its targets back only after its uplink has worked for a minute.
    assert_eq!(owned(&cluster, 1, 0), 0);
    cluster.run(60);
    assert_eq!(owned(&cluster, 1, 0), before);
}

#[test]
fn all_targets_go_down_if_they_time_out_from_every_node() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    (0..3).for_each(|at| cluster.set_all_results(at, TIMEOUT));
    cluster.run(9);
    (0..3).for_each(|at| cluster.assert_all_targets(at, (State::Down, 2)));
    assert!(!has_logged_uplink(&cluster, 0, true));
}

#[test]
fn a_node_that_reaches_neither_targets_nor_peers_changes_no_status() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    cluster.set_all_results(0, TIMEOUT);
    cluster.isolate(0);
    cluster.run(30);
    cluster.assert_all_targets(0, (State::Up, 1));
}

/// All probes of a node without an uplink time out, so its votes would confirm every failure.
#[test]
fn a_node_without_an_uplink_abstains_from_votes_on_timeouts() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    cluster.set_all_results(0, TIMEOUT);
    cluster.run(12);
    let name = cluster.first_owned_by(1);
    // Two of three nodes see the target fail, but n0 reaches no target at all, so its vote does not count.
    cluster.sees(1, &name, REFUSED);
    cluster.run(8);
    assert_eq!(cluster.state(2, &name).0, State::Unknown, "one against one");
}

/// In a cluster of two, one node sees a timeout and the other sees the target pass. This tie confirms no
/// outage, but shows which node's uplink works.
#[test]
fn in_a_pair_the_node_without_an_uplink_hands_its_targets_to_the_other() {
    let mut cluster = with_confirm(2, 60, |_| 2);
    assert_hands_over(&mut cluster, 0);
}

#[test]
fn a_node_detects_its_lost_uplink_with_a_single_voter_per_target() {
    let mut cluster = with_confirm(3, 60, |_| 1);
    assert_hands_over(&mut cluster, 0);
}

#[test]
fn a_node_detects_its_lost_uplink_with_only_one_live_peer() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    cluster.kill(2);
    cluster.run(20);
    assert_hands_over(&mut cluster, 0);
}

#[test]
fn two_of_three_nodes_that_lose_their_uplinks_in_turn_hand_all_targets_to_the_third() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    lose_uplink(&mut cluster, 0);
    cluster.run(15);
    assert_all_are(&cluster, 2, State::Up);
    assert_hands_over(&mut cluster, 1);
}

#[test]
fn two_of_five_nodes_that_lose_their_uplinks_in_turn_cause_no_false_outage() {
    for confirm in [1, 2, 3] {
        let mut cluster = with_confirm(5, 100, |_| confirm);
        lose_uplink(&mut cluster, 0);
        cluster.run(15);
        assert_hands_over(&mut cluster, 1);
    }
}

/// Targets with `confirm: 0` get no votes, and so give no evidence about the uplink.
#[test]
fn an_outage_of_all_targets_is_detected_although_most_need_no_votes() {
    let needs_votes = |i: usize| i % 4 == 3;
    let mut cluster = with_confirm(3, 60, |i| if needs_votes(i) { 2 } else { 0 });
    (0..3).for_each(|at| cluster.set_all_results(at, TIMEOUT));
    cluster.run(15);
    (0..3).for_each(|at| assert_all_are(&cluster, at, State::Down));
}

#[test]
fn a_node_without_an_uplink_hands_its_targets_over_although_most_need_no_votes() {
    let mut cluster = with_confirm(3, 80, |i| if i % 3 == 2 { 2 } else { 0 });
    lose_uplink(&mut cluster, 0);
    cluster.run(20);
    assert!(has_handed_over_all(&cluster, 0, 1));
    assert_all_are(&cluster, 1, State::Up);
}

/// A node holds timeouts back while it doubts its uplink, and counts them later. Those timeouts must not
/// count against a local target, which does not depend on the uplink.
#[test]
fn timeouts_of_remote_targets_do_not_make_a_local_target_go_down_early() {
    let targets = 60;
    let file = (0..targets).map(|i| target(&format!("t{i}"), if i == 5 { 0 } else { 2 }));
    let mut cluster = TestCluster::with_file(3, file.collect());
    (0..3).for_each(|at| cluster.hosts[at].is_remote = true);
    (0..3).for_each(|at| cluster.hosts[at].local = Some("t5".into()));
    cluster.run(10);
    for i in (0..targets).filter(|i| *i != 5) {
        cluster.all_see(&format!("t{i}"), TIMEOUT);
    }
    cluster.run(15);
    assert_eq!(cluster.state(0, "t4").0, State::Down);
    cluster.all_see("t5", REFUSED);
    cluster.run(1);
    cluster.all_see("t5", CheckResult::Passed);
    cluster.run(3);
    assert_eq!(cluster.state(0, "t5"), (State::Up, 1));
}

#[test]
fn two_nodes_with_recently_restored_uplinks_take_over_when_the_third_loses_its_uplink() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    let isolate_briefly = |cluster: &mut TestCluster, at: usize, seconds| {
        cluster.set_all_results(at, TIMEOUT);
        cluster.run(12);
        cluster.set_all_results(at, CheckResult::Passed);
        cluster.run(seconds);
    };
    for at in 0..2 {
        for seconds in [15, 25, 45] {
            isolate_briefly(&mut cluster, at, seconds);
        }
    }
    (0..2).for_each(|at| isolate_briefly(&mut cluster, at, 6));
    cluster.set_all_results(2, TIMEOUT);
    cluster.run(15);
    let name = "t7";
    cluster.all_see(name, TIMEOUT);
    cluster.run(6);
    assert_eq!(cluster.state(1, name).0, State::Down);
    for i in (0..targets).filter(|i| *i != 7) {
        assert_eq!(cluster.state(1, &format!("t{i}")).0, State::Up, "t{i}");
    }
}

/// The two nodes without an uplink may briefly mark a target as down, by confirming each other's timeouts. A
/// node that reaches the target must then take it over and mark it as up.
#[test]
fn two_of_five_nodes_that_lose_their_uplinks_at_once_cause_no_lasting_outage() {
    for confirm in [1, 2, 3] {
        let mut cluster = with_confirm(5, 100, |_| confirm);
        lose_uplink(&mut cluster, 0);
        lose_uplink(&mut cluster, 1);
        cluster.run(40);
        assert_all_are(&cluster, 2, State::Up);
        assert_eq!(owned(&cluster, 2, 0) + owned(&cluster, 2, 1), 0);
    }
}

/// A node holds timeouts back while it doubts its uplink, and counts them later. Those timeouts must not
/// count against a target that was added after they happened.
#[test]
fn a_target_added_during_a_mass_outage_does_not_go_down_after_one_check() {
    let mut cluster = with_confirm(3, 60, |_| 2);
    (0..3).for_each(|at| cluster.set_all_results(at, TIMEOUT));
    cluster.run(30);
    cluster.all_see("new", TIMEOUT);
    cluster.file.push(target("new", 0));
    (0..3).for_each(|at| cluster.load_file(at, cluster.file.clone()));
    cluster.run_until(20, 2_000, |it| it.starts("new", Time::ZERO).len() >= 2);
    assert_ne!(cluster.state(1, "new").0, State::Down, "after one check");
}
