//! Reloads that take many slices, and what interrupts them.

use super::*;
use crate::Cause;
use crate::cluster::Notice;

type File = Vec<Arc<Definition>>;

/// The targets `t{n}` for all `numbers`. Files with another `confirm` differ in every target.
fn file(numbers: std::ops::Range<usize>, confirm: u8) -> File {
    numbers.map(|n| target(&format!("t{n}"), confirm)).collect()
}

fn old() -> File {
    file(0..60, 2)
}

/// Removes 20 targets of [`old`], changes 40 and adds 30.
fn new() -> File {
    file(20..90, 1)
}

/// Nodes with the file [`old`] and slices of two targets. The first has a slow disk.
fn scene(hosts: usize) -> Scene {
    let mut scene = Scene::with_agents(hosts, old(), |_, agent| {
        (agent.slice, agent.is_standalone) = (Some(2), hosts == 1);
    });
    scene.run(70);
    scene.disk(0).latency = Some(Duration::from_millis(200));
    scene.hosts.iter_mut().for_each(|it| it.loads.clear());
    scene
}

fn load(scene: &mut Scene, at: usize, file: File) {
    scene.give(at, Input::Load(file.into()));
}

fn shows(scene: &Scene, at: usize, mut file: File) -> bool {
    file.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = scene.node(at).view().rows(None);
    rows.map(|row| row.definition()).eq(file)
}

/// Added, changed, removed and unchanged targets, and the number shown at the time of the report.
fn reports(scene: &Scene, at: usize) -> Vec<[usize; 5]> {
    let loads = scene.hosts[at].loads.iter();
    Vec::from_iter(loads.map(|(it, shown)| {
        [
            it.added.len(),
            it.changed.len(),
            it.removed.len(),
            it.unchanged,
            *shown,
        ]
    }))
}

/// Runs until all nodes must show `file`. No incomplete revision may take effect, and the targets
/// that every file has keep their status.
fn settles_on(scene: &mut Scene, file: &File, case: &str) {
    scene.run(40);
    for at in scene.running() {
        assert!(shows(scene, at, file.clone()), "{case}: n{at}");
        assert_eq!(scene.state(at, "t30"), (State::Up, 1), "{case}: n{at}");
        let is_partial = |it: &Notice| {
            matches!(
                it,
                Notice::Revision {
                    complete: false,
                    ..
                }
            )
        };
        assert!(
            !scene.hosts[at].notices.iter().any(is_partial),
            "{case}: n{at}"
        );
    }
}

#[test]
fn a_reload_is_reported_with_its_whole_diff_once_it_is_in_effect() {
    for hosts in [1, 3] {
        let mut scene = scene(hosts);
        load(&mut scene, 0, new());
        assert!(reports(&scene, 0).is_empty());
        settles_on(&mut scene, &new(), "one reload");
        load(&mut scene, 0, new());
        scene.run(2);
        assert_eq!(reports(&scene, 0), [[30, 40, 20, 0, 70], [0, 0, 0, 70, 70]]);
    }
}

#[test]
fn a_second_reload_supersedes_a_running_one() {
    for (hosts, second) in [(1, 0), (3, 0), (3, 1)] {
        for last in [old(), file(25..100, 0)] {
            // In the diff, among the writes, and among the deletes.
            for ticks in [0, 25, 45] {
                let mut scene = scene(hosts);
                // Makes the old file a change for the second node too.
                if second != 0 {
                    load(&mut scene, second, file(0..61, 2));
                    scene.run(5);
                }
                load(&mut scene, 0, new());
                match hosts {
                    1 => (0..ticks).for_each(|_| scene.give(0, Input::Tick)),
                    _ => scene.run_ms(700 + ticks * 25),
                }
                assert!(reports(&scene, 0).is_empty());
                load(&mut scene, second, last.clone());
                settles_on(&mut scene, &last, &format!("{hosts} {second} {ticks}"));
                let shown = Vec::from_iter(reports(&scene, 0).iter().map(|it| it[4]));
                assert_eq!(shown, vec![last.len(); if second == 0 { 2 } else { 1 }]);
            }
        }
    }
}

#[test]
fn a_reload_whose_author_dies_is_undone_and_resumed_at_its_restart() {
    for after_ms in [500, 1_200, 2_000] {
        let mut scene = scene(3);
        load(&mut scene, 0, new());
        scene.run_ms(after_ms);
        scene.kill(0);
        settles_on(&mut scene, &old(), "undone");
        assert_eq!(scene.state(1, "t0"), (State::Up, 1));
        scene.file = new();
        scene.boot(0);
        settles_on(&mut scene, &new(), "resumed");
    }
}

#[test]
fn a_reload_that_waits_for_the_same_one_of_a_peer_takes_effect_if_that_peer_dies() {
    let mut scene = scene(3);
    load(&mut scene, 0, new());
    scene.run_ms(1_200);
    load(&mut scene, 1, new());
    scene.kill(0);
    settles_on(&mut scene, &new(), "taken over");
    let shown = Vec::from_iter(reports(&scene, 1).iter().map(|it| it[4]));
    assert_eq!(shown, [new().len()]);
}

#[test]
fn a_node_that_restarts_in_the_reload_of_a_peer_owns_no_target_before_it_has_them() {
    let mut scene = scene(3);
    load(&mut scene, 0, new());
    scene.run_ms(1_200);
    scene.disk(0).latency = Some(Duration::from_secs(4));
    scene.boot(1);
    scene.run(8);
    assert!(scene.node(1).view().get("t30").is_none());
    let view = scene.node(2).view();
    let owners = view.rows(None).filter_map(|it| view.owners(it.slot).next());
    assert_eq!(owners.filter(|name| ***name == *"n1").count(), 0);
    scene.disk(0).latency = Some(Duration::from_millis(3));
    settles_on(&mut scene, &new(), "restarted");
}

#[test]
fn a_crash_in_a_reload_leaves_one_whole_file_whichever_the_node_restarts_with() {
    let restarts = [(new(), new()), (old(), old()), (file(30..40, 0), old())];
    for (on_disk, expected) in restarts {
        let mut scene = scene(3);
        load(&mut scene, 0, new());
        scene.run_ms(1_200);
        scene.file = on_disk;
        scene.boot(0);
        settles_on(&mut scene, &expected, "restart");
    }
}

#[test]
fn a_resumed_reload_loses_to_one_that_was_made_in_the_meantime() {
    let mut scene = scene(3);
    load(&mut scene, 0, new());
    scene.run_ms(1_200);
    scene.kill(0);
    scene.run(10);
    load(&mut scene, 1, file(25..100, 0));
    scene.run(5);
    scene.file = new();
    scene.boot(0);
    settles_on(&mut scene, &file(25..100, 0), "later");
}

#[test]
fn peers_wait_for_an_author_whose_disk_is_slower_than_their_timeouts() {
    let mut scene = scene(3);
    load(&mut scene, 0, new());
    scene.run_ms(1_200);
    scene.disk(0).latency = Some(Duration::from_secs(15));
    let before = scene.node(1).cluster.names_in_file().count();
    scene.run(14);
    assert!(before > 60 && scene.node(1).cluster.names_in_file().count() >= before);
    assert!(shows(&scene, 1, old()));
    scene.disk(0).latency = Some(Duration::from_millis(3));
    settles_on(&mut scene, &new(), "slow");
}

#[test]
fn a_standalone_node_that_crashes_in_a_reload_keeps_its_statuses() {
    let mut scene = scene(1);
    load(&mut scene, 0, new());
    (0..25).for_each(|_| scene.give(0, Input::Tick));
    scene.boot(0);
    settles_on(&mut scene, &old(), "reverted");
    assert_eq!(scene.state(0, "t0"), (State::Up, 1));
}

#[test]
fn the_api_cannot_define_a_target_that_a_running_reload_is_about_to_define() {
    for hosts in [1, 3] {
        let mut scene = scene(hosts);
        scene.file = new();
        scene.reload(0, Cause::Asked);
        scene.give(0, Input::Put(Request(1), target("t89", 0)));
        scene.give(0, Input::Put(Request(2), target("u", 0)));
        settles_on(&mut scene, &[new(), vec![target("u", 0)]].concat(), "api");
        let replies = &scene.hosts[0].replies[..];
        let is_right = matches!(
            replies,
            [(Request(1), Answer::FromFile), (_, Answer::Created(_))]
        );
        assert!(is_right, "{replies:?}");
    }
}
