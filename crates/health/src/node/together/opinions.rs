//! Opinions that are asked for while a node's own checks of the target begin and end.

use super::*;
use crate::cluster::{Ask, Section, pack};

/// The node with this id asks host `at` what it sees of `t0`.
fn ask(scene: &mut Scene, asker: usize, at: usize, vote_round: u64) {
    let definition = &scene.file[0];
    let ask = Ask {
        vote_round,
        target: Arc::clone(&definition.name),
        sum: base::hash64(&crate::definition::encode(definition)),
    };
    let bytes = pack(WIRE, NodeId(asker as u64 + 1), &Section::Ask(ask).encode());
    let from = address(asker);
    scene.give(at, Input::Received(from, Way::Datagram, bytes));
}

/// Broken by: whoever lays a target down has the shell forget it, though an opinion is under way.
#[test]
fn opinions_are_given_on_over_the_end_of_a_nodes_own_checks() {
    let mut scene = Scene::new(3, 1);
    scene.run(12);
    let row = scene.node(0).view().get("t0").unwrap().slot;
    let owner = Arc::clone(scene.node(0).view().owners(row).next().unwrap());
    let owner = usize::from(owner.as_bytes()[1] - b'0');
    scene.probe_ms = 400;
    scene.give(owner, Input::Drain(Request(1)));
    let before = scene.node(owner).tally().opinions;
    for vote_round in 0..200 {
        ask(&mut scene, (owner + 1) % 3, owner, vote_round);
        scene.run_ms(25);
    }
    let given = scene.node(owner).tally().opinions - before;
    assert!(given > 150, "{given}");
    // The shell was told to forget it once all was over.
    scene.run(2);
    assert!(scene.hosts[owner].names.is_empty());
}

/// Each alone sees it fail for a time, one after the other; and whoever has it at last dies.
#[test]
fn a_target_that_all_have_yielded_is_taken_back_and_so_is_that_of_the_dead() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    for _ in 0..3 {
        let owner = scene.owner_host("t2");
        scene.sees(owner, "t2", REFUSED);
        scene.run(16);
        scene.sees(owner, "t2", Finding::Passed);
    }
    scene.run(14);
    let from = Time(scene.now().0 - 5_000 * MS);
    assert!(scene.probes_of("t2", from, scene.now()) >= 4);
    let owner = scene.owner_host("t2");
    scene.sees(owner, "t2", REFUSED);
    scene.run(16);
    let next = scene.owner_host("t2");
    assert_ne!(next, owner);
    scene.sees(owner, "t2", Finding::Passed);
    (0..3)
        .filter(|at| *at != owner)
        .for_each(|at| scene.kill(at));
    scene.run(40);
    let from = Time(scene.now().0 - 5_000 * MS);
    assert!(scene.probes_of("t2", from, scene.now()) >= 4);
    assert_eq!(scene.state(owner, "t2"), (State::Up, 1));
}
