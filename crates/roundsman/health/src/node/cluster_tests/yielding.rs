//! Targets that some or all nodes are unable to probe.

use super::*;
use model::Locations;

const NO_DNS: CheckResult = CheckResult::Inconclusive(InconclusiveReason::NameServer);

/// Three nodes, none of which has been able to probe `t0` for ten seconds.
fn all_unable(defect: Option<Defect>) -> TestCluster {
    let file = numbered(6, 2);
    let mut cluster = TestCluster::with_agents(3, file, |_, agent| agent.defect = defect);
    cluster.run(10);
    cluster.all_see("t0", NO_DNS);
    cluster.run(10);
    cluster
}

/// Runs for five seconds, and returns the nodes that checked `t0` regularly in that time.
fn checkers(cluster: &mut TestCluster) -> Vec<usize> {
    cluster.probes.clear();
    cluster.run(5);
    let probes = || cluster.probes.iter().filter(|(.., name)| &**name == "t0");
    let checks = |at: &usize| probes().filter(|(_, by, _)| by == at).count() >= 4;
    (0..cluster.hosts.len()).filter(checks).collect()
}

#[test]
fn an_outage_is_found_as_soon_as_the_nodes_can_probe_again() {
    for (defect, state) in [
        (None, State::Down),
        (Some(Defect::EveryNodeYields), State::Up),
    ] {
        let mut cluster = all_unable(defect);
        cluster.all_see("t0", REFUSED);
        cluster.run(6);
        assert_eq!(cluster.state(0, "t0").0, state, "{defect:?}");
    }
}

#[test]
fn the_first_node_that_can_probe_a_target_again_becomes_its_only_checker() {
    for able in 0..3 {
        let mut cluster = all_unable(None);
        assert_ne!(cluster.owner(0, "t0"), "");
        assert_eq!(checkers(&mut cluster), [0, 1, 2]);
        cluster.sees(able, "t0", CheckResult::Passed);
        cluster.run(2);
        assert_eq!(cluster.owner_host("t0"), able);
        cluster.run(3);
        assert_eq!(checkers(&mut cluster), [able]);
    }
}

#[test]
fn nodes_retry_a_yielded_target_when_the_only_node_that_can_probe_it_dies_or_drains() {
    for dies in [true, false] {
        let mut cluster = all_unable(None);
        cluster.sees(2, "t0", CheckResult::Passed);
        cluster.run(6);
        if dies {
            cluster.kill(2);
        } else {
            cluster.handle(2, Input::Drain(Request(1)));
        }
        cluster.run(10);
        assert!(checkers(&mut cluster).starts_with(&[0, 1]), "dies: {dies}");
    }
}

#[test]
fn a_target_that_was_yielded_before_a_restart_or_a_disk_loss_is_checked_again() {
    for loses_disk in [false, true] {
        let mut cluster = all_unable(None);
        cluster.kill(1);
        if loses_disk {
            cluster.disk(1).wipe();
        }
        cluster.sees(1, "t0", CheckResult::Passed);
        cluster.boot(1);
        cluster.run(10);
        assert_eq!(checkers(&mut cluster), [1], "loses its disk: {loses_disk}");
    }
}

#[test]
fn a_yielded_target_that_is_limited_to_a_zone_is_retried_only_in_that_zone() {
    let restricted = located("t0", Locations::Only(["office".into()].into()));
    let mut cluster = TestCluster::with_agents(3, vec![restricted], |at, agent| {
        agent.zone = if at < 2 { "office" } else { "cloud" };
    });
    cluster.run(10);
    cluster.all_see("t0", NO_DNS);
    cluster.run(10);
    assert_eq!(checkers(&mut cluster), [0, 1]);
    cluster.all_see("t0", REFUSED);
    cluster.run(6);
    assert_eq!(cluster.state(2, "t0").0, State::Down);
}

#[test]
fn targets_that_no_node_can_probe_are_stale_and_the_others_stay_fresh() {
    let mut cluster = TestCluster::settled(2, 200);
    for (result, stale) in [(NO_DNS, 180), (CheckResult::Passed, 0)] {
        (0..180).for_each(|i| cluster.all_see(&format!("t{i}"), result));
        cluster.run(20);
        for (at, i) in (0..2).flat_map(|at| (0..200).map(move |i| (at, i))) {
            let is_stale = cluster.is_stale(at, &format!("t{i}"));
            assert_eq!(is_stale, i < stale, "t{i} on n{at}");
        }
    }
}

#[test]
fn a_permanent_gap_cause_replaces_an_outage_only_if_every_node_has_it() {
    for cause in InconclusiveReason::PERMANENT_GAP_CAUSES {
        let mut cluster = TestCluster::settled(3, 1);
        cluster.all_see("t0", REFUSED);
        cluster.run(10);
        let (down, owner) = (cluster.state(0, "t0"), cluster.owner_host("t0"));
        cluster.sees(owner, "t0", CheckResult::Inconclusive(cause));
        cluster.run(150);
        assert_eq!(cluster.state(0, "t0"), down);
        cluster.all_see("t0", CheckResult::Inconclusive(cause));
        cluster.run(150);
        assert!((0..3).all(|at| cluster.state(at, "t0").0 == State::Unknown));
    }
}
