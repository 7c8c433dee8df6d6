//! Nodes of two releases in one cluster: the upgrade, the way back, and who is too new.

use base::Way;

use super::*;
use crate::cluster::{Notice, WIRE, WIRE_OLDEST};
use crate::definition::ProbeSpec;

/// The versions that were spoken between two, both ways, since the last look.
fn between(scene: &mut Scene, a: usize, b: usize) -> BTreeSet<u8> {
    let spoken = std::mem::take(&mut scene.spoken);
    let of_both = spoken
        .iter()
        .filter(|(from, to, _)| (*from, *to) == (a, b) || (*from, *to) == (b, a));
    of_both.map(|(.., wire)| *wire).collect()
}

fn replace(scene: &mut Scene, at: usize, wire: u8) {
    scene.kill(at);
    scene.hosts[at].wire = wire;
    scene.boot(at);
    scene.run(12);
}

fn refused(scene: &Scene) -> u64 {
    (0..scene.hosts.len())
        .map(|at| scene.node(at).dropped().too_new)
        .sum()
}

#[test]
fn two_new_nodes_speak_the_new_version_and_each_speaks_the_old_one_to_an_old_one() {
    let mut scene = Scene::new(3, 6);
    scene.run(12);
    replace(&mut scene, 2, WIRE_OLDEST);
    scene.spoken.clear();
    scene.run(5);
    let spoken = scene.spoken.clone();
    assert_eq!(between(&mut scene, 0, 1), [3].into());
    for new in [0, 1] {
        scene.spoken.clone_from(&spoken);
        assert_eq!(between(&mut scene, new, 2), [WIRE_OLDEST].into());
    }
}

#[test]
fn a_cluster_goes_up_node_by_node_and_back_without_a_change_of_any_status() {
    let mut scene = Scene::new(3, 6);
    scene.run(12);
    for (at, wire) in [
        (0, 1),
        (1, 1),
        (2, 1),
        (0, WIRE),
        (1, WIRE),
        (2, WIRE),
        (1, 1),
    ] {
        replace(&mut scene, at, wire);
        for host in 0..3 {
            assert_eq!(
                scene.node(host).view().fleet().unwrap().seen_of_known(),
                (3, 3)
            );
            for name in ["t0", "t1", "t2", "t3", "t4", "t5"] {
                assert_eq!(scene.state(host, name), (State::Up, 1), "{name} on {host}");
            }
        }
    }
    let said = scene.hosts.iter().flat_map(|host| &host.notices);
    let said: Vec<_> = said
        .filter(|n| matches!(n, Notice::TooNew { .. }))
        .collect();
    assert!(said.is_empty(), "{said:?}");
    // What was under way to a node that was taken back; it is not many.
    assert!(refused(&scene) < 60, "{}", refused(&scene));
}

#[test]
fn watermarks_reach_nodes_of_every_version() {
    let mut scene = Scene::new(3, 9);
    scene.run(12);
    replace(&mut scene, 2, WIRE_OLDEST);
    scene.run(5);
    for host in 0..3 {
        let view = scene.node(host).view();
        let is_stale = |row: &&Row| view.freshness(row, scene.now()).unwrap().is_stale;
        let stale = view.rows(None).filter(is_stale);
        assert_eq!(stale.count(), 0, "on {host}");
    }
}

#[test]
fn who_goes_on_in_a_version_that_is_too_new_is_counted_and_named_once() {
    let mut scene = Scene::new(2, 1);
    let mut packet = crate::cluster::pack(WIRE + 1, NodeId(99), &[]);
    packet.extend_from_slice(b"whatever it will be");
    for _ in 0..50 {
        let from = address(8);
        scene.give(0, Input::Received(from, Way::Datagram, packet.clone()));
        scene.run_ms(100);
    }
    let notices = &scene.hosts[0].notices;
    let of_it: Vec<_> = notices
        .iter()
        .filter(|n| matches!(n, Notice::TooNew { .. }))
        .collect();
    let expected = Notice::TooNew {
        from: address(8),
        version: WIRE + 1,
        ours: WIRE,
    };
    assert_eq!(of_it, [&expected]);
    assert_eq!(scene.node(0).dropped().too_new, 50);
}

#[test]
fn an_older_node_gets_no_target_that_it_can_t_probe_until_it_is_upgraded() {
    older_node_yields(15, 2);
    older_node_yields(400, 3);
}

/// A node with wire version `older` cannot run probes with this tag.
fn older_node_yields(tag: u64, older: u8) {
    let newer = |name: &str| {
        Arc::new(Definition {
            probe: ProbeSpec::new(tag, |_| {}),
            ..Definition::clone(&target(name, 0))
        })
    };
    let names: Vec<String> = (0..12).map(|nth| format!("g{nth}")).collect();
    let file = names.iter().map(|name| newer(name));
    let plain = (0..12).map(|nth| target(&format!("t{nth}"), 0));
    let mut scene = Scene::with_file(3, file.chain(plain).collect());
    scene.run(12);
    let asked = |scene: &mut Scene, at: usize| {
        scene.probes.clear();
        scene.run(5);
        let own = scene.probes.iter().filter(|(_, by, _)| *by == at);
        let names: BTreeSet<Arc<str>> = own.map(|(.., name)| Arc::clone(name)).collect();
        let is_newer = |name: &&Arc<str>| name.starts_with('g');
        let newer = names.iter().filter(is_newer).count();
        (newer, names.len() - newer)
    };
    let before = asked(&mut scene, 2);
    assert!(before.0 > 0 && before.1 > 0, "{before:?}");
    replace(&mut scene, 2, older);
    let meanwhile = asked(&mut scene, 2);
    assert_eq!((meanwhile.0, meanwhile.1), (0, before.1));
    let checked: BTreeSet<&Arc<str>> = scene.probes.iter().map(|(.., name)| name).collect();
    assert_eq!(checked.len(), 24, "the others have all of them");
    replace(&mut scene, 2, WIRE);
    assert_eq!(asked(&mut scene, 2), before);
}
