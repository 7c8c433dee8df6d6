//! Nodes that find each other through one DNS name.

use super::*;

fn by_name(hosts: usize) -> Scene {
    Scene::with_agents(hosts, vec![target("t0", 2)], |_, agent| {
        agent.joins_by_name = true
    })
}

fn dead(network: u8, count: u8) -> Vec<SocketAddr> {
    (0..count)
        .map(|n| ([10, 9, network, n], 7718).into())
        .collect()
}

fn resolve(scene: &mut Scene, hosts: std::ops::Range<usize>, mut records: Vec<SocketAddr>) {
    records.extend(hosts.clone().map(address));
    hosts.for_each(|at| scene.give(at, Input::Join(records.clone())));
}

fn members(scene: &Scene) -> Vec<usize> {
    let hosts = 0..scene.hosts.len();
    hosts
        .map(|at| scene.node(at).cluster.membership.living())
        .collect()
}

#[test]
fn groups_that_formed_from_partial_records_merge() {
    let mut scene = by_name(4);
    resolve(&mut scene, 0..2, Vec::new());
    resolve(&mut scene, 2..4, Vec::new());
    scene.run(150);
    assert_eq!(members(&scene), [2; 4]);
    resolve(&mut scene, 0..4, Vec::new());
    scene.run(5);
    assert_eq!(members(&scene), [4; 4]);
}

#[test]
fn live_nodes_are_found_among_many_dead_and_changing_records() {
    let mut scene = by_name(3);
    for network in 0..5 {
        (0..3).for_each(|at| scene.give(at, Input::Join(dead(network, 250))));
        scene.run(2);
    }
    resolve(&mut scene, 0..3, dead(5, 250));
    scene.run(20);
    assert_eq!(members(&scene), [3; 3]);
}

#[test]
fn a_withdrawn_record_stops_counting_towards_the_quorum() {
    let mut scene = by_name(1);
    resolve(&mut scene, 0..1, dead(0, 2));
    scene.run(10);
    resolve(&mut scene, 0..1, Vec::new());
    scene.everybody_sees("t0", REFUSED);
    scene.run(8);
    assert_eq!(scene.state(0, "t0").0, State::Down);
}
