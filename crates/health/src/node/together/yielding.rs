//! Targets that some or all nodes are unable to probe.

use super::*;
use crate::definition::Locations;

const UNABLE: Finding = Finding::Inconclusive(Doubt::NameServer);

/// Three nodes, none of which has been able to probe `t0` for ten seconds.
fn all_unable(defect: Option<Defect>) -> Scene {
    let file = (0..6).map(|i| target(&format!("t{i}"), 2)).collect();
    let mut scene = Scene::with_agents(3, file, |_, agent| agent.defect = defect);
    scene.run(10);
    scene.everybody_sees("t0", UNABLE);
    scene.run(10);
    scene
}

/// The nodes that check `t0` at every interval of the next five seconds.
fn checkers(scene: &mut Scene) -> Vec<usize> {
    scene.probes.clear();
    scene.run(5);
    let probes = || scene.probes.iter().filter(|(.., name)| &**name == "t0");
    let checks = |at: &usize| probes().filter(|(_, by, _)| by == at).count() >= 4;
    (0..scene.hosts.len()).filter(checks).collect()
}

#[test]
fn an_outage_is_found_as_soon_as_the_nodes_can_probe_again() {
    for (defect, state) in [
        (None, State::Down),
        (Some(Defect::EveryNodeYields), State::Up),
    ] {
        let mut scene = all_unable(defect);
        scene.everybody_sees("t0", REFUSED);
        scene.run(6);
        assert_eq!(scene.state(0, "t0").0, state, "{defect:?}");
    }
}

#[test]
fn the_only_node_that_recovers_takes_the_target_and_the_others_stop_trying() {
    for able in 0..3 {
        let mut scene = all_unable(None);
        assert_ne!(scene.owner(0, "t0"), "");
        assert_eq!(checkers(&mut scene), [0, 1, 2]);
        scene.sees(able, "t0", Finding::Passed);
        scene.run(2);
        assert_eq!(scene.owner_host("t0"), able);
        scene.run(3);
        assert_eq!(checkers(&mut scene), [able]);
    }
}

#[test]
fn the_unable_nodes_try_again_when_the_only_able_one_dies_or_drains() {
    for dies in [true, false] {
        let mut scene = all_unable(None);
        scene.sees(2, "t0", Finding::Passed);
        scene.run(6);
        match dies {
            true => scene.kill(2),
            false => scene.give(2, Input::Drain(Request(1))),
        }
        scene.run(10);
        assert!(checkers(&mut scene).starts_with(&[0, 1]), "dies: {dies}");
    }
}

#[test]
fn yields_from_before_a_restart_or_a_lost_disk_do_not_stop_the_checks() {
    for loses_disk in [false, true] {
        let mut scene = all_unable(None);
        scene.kill(1);
        if loses_disk {
            scene.disk(1).wipe();
        }
        scene.sees(1, "t0", Finding::Passed);
        scene.boot(1);
        scene.run(10);
        assert_eq!(checkers(&mut scene), [1], "loses its disk: {loses_disk}");
    }
}

#[test]
fn only_the_nodes_of_its_zone_retry_a_restricted_target() {
    let restricted = Definition {
        from: Some(Locations::Only(["office".into()].into())),
        ..Definition::clone(&target("t0", 2))
    };
    let mut scene = Scene::with_agents(3, vec![Arc::new(restricted)], |at, agent| {
        agent.zone = if at < 2 { "office" } else { "cloud" };
    });
    scene.run(10);
    scene.everybody_sees("t0", UNABLE);
    scene.run(10);
    assert_eq!(checkers(&mut scene), [0, 1]);
    scene.everybody_sees("t0", REFUSED);
    scene.run(6);
    assert_eq!(scene.state(2, "t0").0, State::Down);
}

/// An older release does not retry, even if the newer nodes regard it as the owner.
#[test]
fn a_newer_node_keeps_trying_among_older_ones() {
    for newer in 0..3 {
        let mut scene = Scene::with_agents(3, vec![target("t0", 2)], |at, agent| {
            agent.defect = (at != newer).then_some(Defect::EveryNodeYields);
        });
        scene.run(10);
        scene.everybody_sees("t0", UNABLE);
        scene.run(10);
        scene.everybody_sees("t0", REFUSED);
        scene.run(8);
        assert_eq!(scene.state(0, "t0").0, State::Down, "n{newer}");
    }
}

#[test]
fn targets_that_no_node_can_probe_are_stale_and_the_others_stay_fresh() {
    let mut scene = Scene::new(2, 200);
    scene.run(10);
    for (finding, stale) in [(UNABLE, 180), (Finding::Passed, 0)] {
        (0..180).for_each(|i| scene.everybody_sees(&format!("t{i}"), finding));
        scene.run(20);
        for (at, i) in (0..2).flat_map(|at| (0..200).map(move |i| (at, i))) {
            let view = scene.node(at).view();
            let row = view.get(&format!("t{i}")).unwrap();
            let freshness = view.freshness(row, scene.now()).unwrap();
            assert_eq!(freshness.is_stale, i < stale, "t{i} on n{at}");
        }
    }
}
