//! What a node shows lies in its memory once: for readers, for itself and for the store.

use super::*;
use crate::cluster::{definition_key, status_key};

/// Each row that has something to itself, and chunks that readers have to themselves.
fn twice(scene: &Scene, at: usize) -> Vec<String> {
    let node = scene.node(at);
    // A copy of the store shares what the store shares, and shares nothing more with the rows.
    let mut store = scene.store(at).clone();
    let mut twice = Vec::new();
    for (_, row) in node.rows.iter() {
        let definition = store.share(&definition_key(row.source, row.name()));
        if !definition.is_some_and(|(bytes, _)| row.keeps(&bytes)) {
            twice.push(format!("the definition of {}", row.name()));
        }
        let status = store.share(&status_key(row.name()));
        if !status.is_some_and(|(bytes, _)| row.keeps_entry(&bytes)) {
            twice.push(format!("the status of {}", row.name()));
        }
    }
    let chunks = node.rows.iter().count().div_ceil(crate::rows::CHUNK);
    if node.view().shared_with(&node.rows) != chunks {
        twice.push("chunks".to_owned());
    }
    twice
}

/// Broken by: the row packs its definition anew; the view copies its chunks.
#[test]
fn what_is_shown_lies_in_memory_once_also_after_a_restart_and_a_change() {
    let mut scene = Scene::new(3, 70);
    scene.run(12);
    scene.make(1, "made");
    scene.everybody_sees("t3", REFUSED);
    scene.run(8);
    scene.kill(0);
    scene.run(12);
    scene.boot(0);
    scene.run(15);
    for at in 0..3 {
        assert_eq!(scene.state(at, "t3").0, State::Down, "n{at}");
        assert_eq!(twice(&scene, at), [""; 0], "n{at}");
    }
}

/// Broken by: what is the same as before is not looked at again, of definitions or of statuses.
#[test]
fn what_is_written_anew_for_a_forgotten_node_lies_in_memory_once_again() {
    let mut scene = Scene::new(3, 40);
    scene.run(10);
    scene.make(2, "made");
    scene.run(3);
    let written = |scene: &Scene, by| {
        let origin = scene.store(by).origin();
        let held = scene.store(0).iter();
        held.filter(|(_, held)| Some(held.version.origin) == origin)
            .count()
    };
    // Whoever wrote the file is among those who go.
    let writer = (0..3).max_by_key(|at| written(&scene, *at)).expect("three");
    assert!(written(&scene, writer) > 40);
    let name = format!("n{writer}");
    scene.kill(writer);
    scene.run(12);
    let on = (writer + 1) % 3;
    assert_eq!(scene.forget(on, &name), Answer::Accepted);
    scene.run(20);
    for at in scene.running() {
        assert_eq!(twice(&scene, at), [""; 0], "n{at}");
    }
}
