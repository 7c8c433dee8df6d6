//! Nodes that come back elsewhere, while every list names the addresses from the beginning.

use super::*;
use crate::cluster::WIRE_OLDEST;

/// Starts a host anew at an address that nobody's list names.
fn move_away(scene: &mut Scene, at: usize) {
    scene.kill(at);
    scene.world.readdress(host(at), address(100 + at));
    scene.boot(at);
}

fn all_see_all(scene: &Scene) {
    let count = scene.hosts.len();
    for at in 0..count {
        let fleet = scene.node(at).view().fleet().expect("a cluster's view");
        assert_eq!(fleet.seen_of_known(), (count, count), "on n{at}");
    }
}

/// Three nodes that have moved one after the other.
fn moved() -> Scene {
    let mut scene = Scene::new(3, 6);
    scene.run(12);
    for at in 0..3 {
        move_away(&mut scene, at);
        scene.run(8);
    }
    scene
}

#[test]
fn nodes_that_have_all_moved_find_each_other_again_by_their_disks() {
    let mut scene = moved();
    all_see_all(&scene);
    (0..3).for_each(|at| scene.kill(at));
    (0..3).for_each(|at| scene.boot(at));
    scene.run(8);
    all_see_all(&scene);
    for (at, i) in (0..3).flat_map(|at| (0..6).map(move |i| (at, i))) {
        assert_eq!(scene.state(at, &format!("t{i}")), (State::Up, 1));
    }
}

#[test]
fn nodes_that_have_changed_addresses_are_taken_for_themselves() {
    let mut scene = Scene::new(3, 6);
    scene.run(12);
    scene.kill(0);
    scene.kill(1);
    scene.world.readdress(host(0), address(1));
    scene.world.readdress(host(1), address(0));
    scene.boot(0);
    scene.boot(1);
    scene.run(10);
    all_see_all(&scene);
    for i in 0..6 {
        assert_eq!(
            scene.owner(0, &format!("t{i}")),
            scene.owner(2, &format!("t{i}"))
        );
    }
}

/// Broken once: those who ask for its forerunner were not taken for members, and what they say in
/// the forerunner's wire version was not even read.
#[test]
fn whoever_comes_back_with_an_empty_disk_is_found_by_those_who_remember_its_address() {
    for wire in [WIRE, WIRE_OLDEST] {
        let mut scene = moved();
        scene.kill(0);
        scene.disk(0).wipe();
        scene.hosts[0].wire = wire;
        scene.boot(0);
        scene.run(12);
        all_see_all(&scene);
    }
}

/// Broken once: it was spoken to in the wire version of the dead one, whose suspicion came later.
#[test]
fn whoever_comes_back_where_one_was_that_is_not_known_to_be_dead_can_read_what_it_is_told() {
    let mut scene = Scene::new(4, 8);
    scene.run(12);
    scene.kill(1);
    scene.kill(0);
    scene.disk(0).wipe();
    scene.world.readdress(host(0), address(1));
    scene.world.readdress(host(1), address(0));
    scene.hosts[0].wire = WIRE_OLDEST;
    scene.boot(0);
    // It has answered once.
    scene.run_ms(300);
    let unread = scene.node(0).dropped().too_new;
    scene.run(12);
    assert_eq!(scene.node(0).dropped().too_new, unread);
    let fleet = scene.node(0).view().fleet().expect("a cluster's view");
    assert_eq!(fleet.seen_of_known(), (3, 4));
}

/// Broken once: it took the watermark of the one it hears, and lacked what others had written.
#[test]
fn whoever_hears_one_owner_alone_since_its_start_shows_nothing_fresh_that_has_changed_meanwhile() {
    for open in 1..6 {
        let mut scene = Scene::new(6, 24);
        scene.run(10);
        scene.kill(0);
        (0..24).for_each(|i| scene.everybody_sees(&format!("t{i}"), REFUSED));
        scene.run(8);
        for other in (1..6).filter(|other| *other != open) {
            scene.sever(0, other);
        }
        scene.boot(0);
        for _ in 0..60 {
            scene.run_ms(100);
            let view = scene.node(0).view();
            for row in view.rows(None).filter(|row| row.state() == State::Up) {
                let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
                assert!(freshness.is_stale, "{} through n{open}", row.name());
            }
        }
    }
}

#[test]
fn a_running_node_that_advertises_a_new_address_stays_the_same_member() {
    let mut scene = Scene::new(3, 6);
    scene.run(12);
    scene.world.readdress(host(0), address(100));
    scene.give(0, Input::Moved(address(100)));
    scene.run(12);
    all_see_all(&scene);
    let fleet = scene.node(1).view().fleet().expect("a cluster's view");
    let moved = &fleet.members[0];
    assert_eq!((moved.id, moved.address), (NodeId(1), address(100)));
}

#[test]
fn a_stream_in_response_to_a_rewritten_datagram_goes_to_the_advertised_address() {
    let mut scene = Scene::new(2, 1);
    scene.run(12);
    // The response to a request for the whole table is a stream.
    let now = scene.now();
    let requester = &mut scene.node_mut(1).cluster.membership;
    requester.handle(now, membership::Input::Join(vec![address(0)]));
    let Some(membership::Output::Send(_, _, request)) = requester.poll() else {
        panic!("no request");
    };
    let section = crate::cluster::Section::Membership(request).encode();
    let packet = crate::cluster::pack(WIRE_OLDEST, NodeId(2), &section);
    let source = "192.0.2.1:40000".parse().unwrap();
    let cluster = &mut scene.node_mut(0).cluster;
    cluster.received(now, source, Way::Datagram, &packet);
    let sent = std::iter::from_fn(|| cluster.send());
    let streams: Vec<_> = sent.filter(|(_, way, _)| *way == Way::Stream).collect();
    assert_eq!(streams.first().map(|(to, ..)| *to), Some(address(1)));
}
