//! Nodes whose checks all time out, because the targets are down or because the uplink is.

use super::*;
use crate::cluster::LogEvent;

const SILENT: CheckResult = CheckResult::Failed(Reason::Timeout(Phase::Connect));

fn new_cluster(hosts: usize, targets: usize) -> TestCluster {
    let mut cluster = TestCluster::new(hosts, targets);
    (0..hosts).for_each(|at| cluster.hosts[at].is_remote = true);
    cluster.run(10);
    cluster
}

fn all_silent(cluster: &mut TestCluster, at: usize, targets: usize) {
    (0..targets).for_each(|i| cluster.sees(at, &format!("t{i}"), SILENT));
}

fn owned(cluster: &TestCluster, at: usize, host: usize, targets: usize) -> usize {
    let name = format!("n{host}");
    let names = (0..targets).map(|i| format!("t{i}"));
    names.filter(|t| cluster.owner(at, t) == name).count()
}

fn has_logged(cluster: &TestCluster, at: usize, is_it: impl Fn(&LogEvent) -> bool) -> bool {
    cluster.hosts[at].log_events.iter().any(is_it)
}

#[test]
fn a_node_that_loses_its_uplink_hands_its_targets_over_and_later_takes_them_back() {
    let targets = 60;
    let mut cluster = new_cluster(3, targets);
    let before = owned(&cluster, 1, 0, targets);
    assert!(before >= 12, "{before}");
    all_silent(&mut cluster, 0, targets);
    cluster.run(12);
    assert!(has_logged(&cluster, 0, |n| matches!(
        n,
        LogEvent::Uplink { is_lost: true }
    )));
    assert_eq!(owned(&cluster, 1, 0, targets), 0);
    // A real failure is still detected, whichever node owned the target. No other status changes.
    cluster.all_see("t7", SILENT);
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
    (0..targets).for_each(|i| cluster.sees(0, &format!("t{i}"), CheckResult::Passed));
    cluster.run(20);
    assert!(has_logged(&cluster, 0, |n| matches!(
        n,
        LogEvent::Uplink { is_lost: false }
    )));
    // The uplink must have worked for a minute first.
    assert_eq!(owned(&cluster, 1, 0, targets), 0);
    cluster.run(60);
    assert_eq!(owned(&cluster, 1, 0, targets), before);
}

#[test]
fn an_outage_of_all_targets_is_down_on_every_node() {
    let targets = 60;
    let mut cluster = new_cluster(3, targets);
    (0..3).for_each(|at| all_silent(&mut cluster, at, targets));
    cluster.run(9);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        assert_eq!(
            cluster.state(at, &format!("t{i}")),
            (State::Down, 2),
            "t{i} on n{at}"
        );
    }
    assert!(!has_logged(&cluster, 0, |n| matches!(
        n,
        LogEvent::Uplink { is_lost: true }
    )));
}

#[test]
fn a_node_that_reaches_neither_targets_nor_peers_changes_no_status() {
    let targets = 60;
    let mut cluster = new_cluster(3, targets);
    all_silent(&mut cluster, 0, targets);
    for other in [1, 2] {
        cluster.partition(0, other);
    }
    cluster.run(30);
    for i in 0..targets {
        assert_eq!(cluster.state(0, &format!("t{i}")), (State::Up, 1), "t{i}");
    }
}

/// Otherwise it would confirm every failure that it votes on.
#[test]
fn a_node_without_an_uplink_abstains_from_votes_on_timeouts() {
    let targets = 60;
    let mut cluster = new_cluster(3, targets);
    all_silent(&mut cluster, 0, targets);
    cluster.run(12);
    let name = (0..targets)
        .map(|i| format!("t{i}"))
        .find(|name| cluster.owner_host(name) == 1)
        .expect("it owns a target");
    // Two of three nodes see it fail, but one of those reaches no target at all.
    cluster.sees(1, &name, REFUSED);
    cluster.run(8);
    assert_eq!(cluster.state(2, &name).0, State::Unknown, "one against one");
}

/// A cluster in which `confirm` returns the number of votes that each target needs, by index.
fn with_confirm(hosts: usize, targets: usize, confirm: impl Fn(usize) -> u8) -> TestCluster {
    let file = (0..targets).map(|i| target(&format!("t{i}"), confirm(i)));
    let mut cluster = TestCluster::with_file(hosts, file.collect());
    (0..hosts).for_each(|at| cluster.hosts[at].is_remote = true);
    cluster.run(10);
    cluster
}

fn lose_uplink(cluster: &mut TestCluster, at: usize, targets: usize) {
    let before = owned(cluster, at, at, targets);
    assert!(before >= 12, "{before}");
    all_silent(cluster, at, targets);
}

/// Whether node `at` has logged the loss of its uplink and, as seen by node `by`, owns no target.
fn has_handed_over_all(cluster: &TestCluster, at: usize, by: usize, targets: usize) -> bool {
    has_logged(cluster, at, |n| {
        matches!(n, LogEvent::Uplink { is_lost: true })
    }) && owned(cluster, by, at, targets) == 0
}

fn assert_all_are(cluster: &TestCluster, at: usize, targets: usize, expected: State) {
    for i in 0..targets {
        let state = cluster.state(at, &format!("t{i}")).0;
        assert_eq!(state, expected, "t{i} on n{at}");
    }
}

/// A tied vote confirms nothing, but shows which node has a working uplink.
#[test]
fn in_a_pair_the_node_without_an_uplink_hands_its_targets_to_the_other() {
    let targets = 60;
    let mut cluster = with_confirm(2, targets, |_| 2);
    lose_uplink(&mut cluster, 0, targets);
    for _ in 0..40 {
        cluster.run_ms(500);
        assert_all_are(&cluster, 1, targets, State::Up);
    }
    assert!(has_handed_over_all(&cluster, 0, 1, targets));
}

#[test]
fn a_node_detects_its_lost_uplink_with_a_single_voter_per_target() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 1);
    lose_uplink(&mut cluster, 0, targets);
    for _ in 0..40 {
        cluster.run_ms(500);
        assert_all_are(&cluster, 1, targets, State::Up);
    }
    assert!(has_handed_over_all(&cluster, 0, 1, targets));
}

#[test]
fn a_node_detects_its_lost_uplink_with_only_one_live_peer() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    cluster.kill(2);
    cluster.run(20);
    lose_uplink(&mut cluster, 0, targets);
    for _ in 0..40 {
        cluster.run_ms(500);
        assert_all_are(&cluster, 1, targets, State::Up);
    }
    assert!(has_handed_over_all(&cluster, 0, 1, targets));
}

#[test]
fn two_of_three_nodes_that_lose_their_uplinks_in_turn_hand_all_targets_to_the_third() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    lose_uplink(&mut cluster, 0, targets);
    cluster.run(15);
    assert_all_are(&cluster, 2, targets, State::Up);
    lose_uplink(&mut cluster, 1, targets);
    for _ in 0..40 {
        cluster.run_ms(500);
        assert_all_are(&cluster, 2, targets, State::Up);
    }
    assert!(has_handed_over_all(&cluster, 1, 2, targets));
}

#[test]
fn two_of_five_nodes_that_lose_their_uplinks_in_turn_cause_no_false_outage() {
    for confirm in [1, 2, 3] {
        let targets = 100;
        let mut cluster = with_confirm(5, targets, |_| confirm);
        lose_uplink(&mut cluster, 0, targets);
        cluster.run(15);
        lose_uplink(&mut cluster, 1, targets);
        for _ in 0..40 {
            cluster.run_ms(500);
            assert_all_are(&cluster, 2, targets, State::Up);
        }
        assert!(
            has_handed_over_all(&cluster, 1, 2, targets),
            "confirm {confirm}"
        );
    }
}

/// Targets with `confirm: 0` get no votes, and so give no evidence about the uplink.
#[test]
fn an_outage_of_all_targets_is_detected_although_most_need_no_votes() {
    let targets = 60;
    let needs_votes = |i: usize| i % 4 == 3;
    let mut cluster = with_confirm(3, targets, |i| if needs_votes(i) { 2 } else { 0 });
    (0..3).for_each(|at| all_silent(&mut cluster, at, targets));
    cluster.run(15);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        let state = cluster.state(at, &format!("t{i}")).0;
        assert!(state == State::Down, "t{i} on n{at}: {state:?}");
    }
}

#[test]
fn a_node_without_an_uplink_hands_its_targets_over_although_most_need_no_votes() {
    let targets = 80;
    let mut cluster = with_confirm(3, targets, |i| if i % 3 == 2 { 2 } else { 0 });
    lose_uplink(&mut cluster, 0, targets);
    cluster.run(20);
    assert!(has_handed_over_all(&cluster, 0, 1, targets));
    assert_all_are(&cluster, 1, targets, State::Up);
}

/// Loads a file on all nodes.
fn load(cluster: &mut TestCluster, file: Vec<Arc<Definition>>) {
    cluster.file = file;
    for at in 0..cluster.hosts.len() {
        let file = cluster.file.clone();
        cluster.handle(at, Input::Load(file.into()));
    }
}

/// Its failures were never held back, so it must not be given extra ones.
#[test]
fn timeouts_of_remote_targets_do_not_make_a_local_target_go_down_early() {
    let targets = 60;
    let file = (0..targets).map(|i| target(&format!("t{i}"), if i == 5 { 0 } else { 2 }));
    let mut cluster = TestCluster::with_file(3, file.collect());
    (0..3).for_each(|at| cluster.hosts[at].is_remote = true);
    (0..3).for_each(|at| cluster.hosts[at].local = Some("t5".into()));
    cluster.run(10);
    for i in (0..targets).filter(|i| *i != 5) {
        cluster.all_see(&format!("t{i}"), SILENT);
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
fn nodes_with_a_restored_uplink_take_over_when_the_last_other_node_loses_its_own() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    let isolate_briefly = |cluster: &mut TestCluster, at: usize, seconds| {
        all_silent(cluster, at, targets);
        cluster.run(12);
        (0..targets).for_each(|i| cluster.sees(at, &format!("t{i}"), CheckResult::Passed));
        cluster.run(seconds);
    };
    for (at, seconds) in [
        (0, 15),
        (0, 25),
        (0, 45),
        (1, 15),
        (1, 25),
        (1, 45),
        (0, 6),
        (1, 6),
    ] {
        isolate_briefly(&mut cluster, at, seconds);
    }
    all_silent(&mut cluster, 2, targets);
    cluster.run(15);
    let name = "t7";
    cluster.all_see(name, SILENT);
    cluster.run(6);
    assert_eq!(cluster.state(1, name).0, State::Down);
    for i in (0..targets).filter(|i| *i != 7) {
        assert_eq!(cluster.state(1, &format!("t{i}")).0, State::Up, "t{i}");
    }
}

/// Two failing votes make a target down, but nodes that reach it then take it over and mark it as
/// up.
#[test]
fn two_of_five_nodes_that_lose_their_uplinks_at_once_cause_no_lasting_outage() {
    for confirm in [1, 2, 3] {
        let targets = 100;
        let mut cluster = with_confirm(5, targets, |_| confirm);
        lose_uplink(&mut cluster, 0, targets);
        lose_uplink(&mut cluster, 1, targets);
        cluster.run(40);
        assert_all_are(&cluster, 2, targets, State::Up);
        assert_eq!(
            owned(&cluster, 2, 0, targets) + owned(&cluster, 2, 1, targets),
            0
        );
    }
}

/// A new target has no held-back failures.
#[test]
fn a_target_added_during_a_mass_outage_does_not_go_down_after_one_check() {
    let targets = 60;
    let mut cluster = with_confirm(3, targets, |_| 2);
    (0..3).for_each(|at| all_silent(&mut cluster, at, targets));
    cluster.run(30);
    cluster.all_see("new", SILENT);
    let mut file = cluster.file.clone();
    file.push(target("new", 0));
    load(&mut cluster, file);
    let mut checks = 0;
    while checks < 2 {
        cluster.run_ms(20);
        checks = cluster
            .probes
            .iter()
            .filter(|(_, _, of)| &**of == "new")
            .count();
    }
    assert_ne!(cluster.state(1, "new").0, State::Down, "after one check");
}
