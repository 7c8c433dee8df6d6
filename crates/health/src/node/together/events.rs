//! Every node emits every transition once, in whichever order its store receives the entries.

use super::*;

fn events_of(scene: &Scene, at: usize, name: &str) -> Vec<String> {
    let events = scene.hosts[at].events.iter();
    let events = events.filter_map(|event| event.strip_prefix(name)?.strip_prefix(' '));
    events.map(str::to_owned).collect()
}

#[test]
fn a_node_with_a_slow_disk_emits_the_first_transitions_of_a_new_cluster() {
    for latency_ms in [3, 300, 900, 2_500] {
        let mut scene = Scene::new(3, 8);
        scene.disk(2).latency = Some(Duration::from_millis(latency_ms));
        scene.run(30);
        for (at, i) in (0..3).flat_map(|at| (0..8).map(move |i| (at, i))) {
            let events = events_of(&scene, at, &format!("t{i}"));
            assert_eq!(events, ["1 up"], "t{i} on n{at}, {latency_ms} ms");
        }
    }
}

#[test]
fn transitions_that_arrive_together_with_their_target_are_emitted() {
    for through_api in [false, true] {
        let mut scene = Scene::new(3, 1);
        scene.run(10);
        scene.kill(2);
        scene.run(10);
        scene.file.extend((!through_api).then(|| target("new", 0)));
        match through_api {
            true => scene.give(0, Input::Put(Request(1), target("new", 0))),
            false => scene.reload(0, crate::file::Cause::Asked),
        }
        scene.run(5);
        scene.everybody_sees("new", REFUSED);
        scene.run(100);
        // The second restart must repeat nothing.
        for _ in 0..2 {
            scene.boot(2);
            scene.run(10);
            assert_eq!(events_of(&scene, 2, "new"), ["1 up", "2 down"]);
            assert_eq!(events_of(&scene, 2, "t0"), ["1 up"]);
        }
    }
}

#[test]
fn a_new_node_does_not_emit_the_distant_past() {
    let mut scene = Scene::new(3, 1);
    scene.kill(2);
    scene.disk(2).wipe();
    scene.run(100);
    scene.everybody_sees("t0", REFUSED);
    scene.run(10);
    scene.boot(2);
    scene.run(10);
    assert_eq!(events_of(&scene, 2, "t0"), ["2 down"]);
}
