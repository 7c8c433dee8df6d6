//! Very many targets fail at once.

use super::*;

fn counts(scene: &Scene, at: usize) -> (usize, usize, usize) {
    let counts = scene.node(at).view().counts();
    (counts.up, counts.down, counts.unknown)
}

fn fail(scene: &mut Scene, share: usize, hosts: usize) {
    let names: Vec<Arc<str>> = scene.file.iter().map(|d| Arc::clone(&d.name)).collect();
    for name in names.into_iter().step_by(share) {
        for host in 0..hosts {
            scene.seen.insert((host, Arc::clone(&name)), REFUSED);
        }
    }
}

/// Broken by: opinions in the order in which they were asked for. Each came when its vote round was over
/// and had been opened anew behind all others, and no target was ever confirmed after the first.
#[test]
fn half_of_all_targets_fail_at_once_and_all_of_them_come_down_and_up_again() {
    let mut scene = Scene::new(3, 1_200);
    scene.run(15);
    assert_eq!(counts(&scene, 0), (1_200, 0, 0));
    let before: u64 = (0..3).map(|at| scene.node(at).tally().opinions).sum();
    fail(&mut scene, 2, 3);
    scene.run(14);
    for at in 0..3 {
        assert_eq!(counts(&scene, at), (600, 600, 0), "node {at}");
    }
    let after: u64 = (0..3).map(|at| scene.node(at).tally().opinions).sum();
    let given = after - before;
    assert!(given <= 600 * 2, "{given} confirmation probes");
    let events = &scene.hosts[0].events;
    assert!(
        !events.iter().any(|it| it.contains("unknown")),
        "some were unconfirmed first"
    );
    scene.seen.clear();
    scene.run(6);
    for at in 0..3 {
        assert_eq!(counts(&scene, at), (1_200, 0, 0), "node {at}");
    }
}

/// A target that is asked after each minute would wait for a minute if late word were lost.
#[test]
fn word_that_comes_after_the_patience_still_confirms() {
    let mut scene = Scene::new(3, 1);
    scene.run(12);
    // Every probe takes longer than the patience of a second and a half.
    scene.probe_ms = 1_800;
    fail(&mut scene, 1, 3);
    scene.run(12);
    for at in 0..3 {
        assert_eq!(counts(&scene, at), (0, 1, 0), "node {at}");
    }
}
