//! Cluster-wide sections. A file is written as `"a=1 b=2"`; `"-"` has no such section.

use super::scene::Agent;
use super::*;
use crate::file::Cause;
use crate::section::{Item, Section};

fn write(agent: &mut Agent, file: &str) {
    let item = |text: &str| Item {
        name: text[..1].into(),
        content: text.as_bytes().into(),
    };
    let section = ("alerts".into(), file.split_whitespace().map(item).collect());
    agent.file_sections = (file != "-").then_some(section).into_iter().collect();
}

/// A cluster that is past its first minute.
fn cluster(files: [&str; 3]) -> Scene {
    let mut scene = Scene::with_agents(3, Vec::new(), |at, agent| write(agent, files[at]));
    scene.run(70);
    scene
}

fn reload(scene: &mut Scene, at: usize, file: &str) {
    write(&mut scene.hosts[at], file);
    scene.reload(at, Cause::Asked);
    scene.run(3);
}

fn restart(scene: &mut Scene, at: usize, file: &str) {
    write(&mut scene.hosts[at], file);
    scene.boot(at);
    scene.run(8);
}

fn section(scene: &Scene, at: usize) -> Option<&Section> {
    scene.hosts[at].sections.get("alerts")?.as_deref()
}

#[track_caller]
fn assert_applies(scene: &Scene, expected: &str) {
    for at in scene.running() {
        let text = section(scene, at).map_or("-".to_owned(), |section| {
            let items = BTreeSet::from_iter(&section.items).into_iter();
            Vec::from_iter(items.map(|item| String::from_utf8_lossy(&item.content))).join(" ")
        });
        assert_eq!(text, expected, "n{at}");
    }
}

#[test]
fn the_later_reload_applies_everywhere_and_an_old_file_changes_nothing() {
    let mut scene = cluster(["a=1 b=1"; 3]);
    reload(&mut scene, 0, "a=2 c=1");
    assert_applies(&scene, "a=2 c=1");
    reload(&mut scene, 1, "a=3");
    reload(&mut scene, 2, "b=1 a=1");
    assert_applies(&scene, "a=3");
    let seats = &scene.node(0).view().fleet().unwrap().members;
    assert_eq!(
        Vec::from_iter(seats.iter().map(|seat| seat.file)),
        [false, true, false].map(Some)
    );
    scene.kill(1);
    scene.boot(2);
    assert_applies(&scene, "a=3");
    scene.run(700);
    assert_applies(&scene, "a=3");
    reload(&mut scene, 2, "");
    assert_applies(&scene, "");
}

#[test]
fn a_node_that_receives_file_changes_late_never_restores_an_older_version() {
    let mut scene = cluster(["a=0"; 3]);
    // The node, the version that it receives, whether it restarts, and the version in effect.
    for (at, version, restarts, expected) in [
        (0, 1, false, 1),
        (1, 0, true, 1),
        (0, 3, false, 3),
        (1, 1, false, 3),
        (2, 2, false, 3),
        (0, 3, true, 3),
        (1, 4, false, 3),
        (0, 4, false, 4),
        (2, 4, false, 4),
        // A rollback is a change like any other.
        (2, 3, false, 3),
    ] {
        scene.file = vec![target(&format!("t{version}"), 0)];
        write(&mut scene.hosts[at], &format!("a={version}"));
        match restarts {
            true => scene.boot(at),
            false => scene.reload(at, Cause::Changed),
        }
        scene.run(20);
        assert_applies(&scene, &format!("a={expected}"));
        for at in 0..3 {
            let view = scene.node(at).view();
            let names = Vec::from_iter(view.rows(None).map(|row| row.title().to_string()));
            assert_eq!(names, [format!("t{expected}")], "n{at}");
        }
    }
}

#[test]
fn of_two_reloads_during_a_partition_the_later_one_applies() {
    let mut scene = cluster(["a=1"; 3]);
    (1..3).for_each(|other| scene.sever(0, other));
    reload(&mut scene, 0, "b=1");
    reload(&mut scene, 1, "c=1");
    scene.heal();
    scene.run(30);
    assert_applies(&scene, "c=1");
}

#[test]
fn a_rollout_by_restarts_and_its_rollback_take_effect_with_the_last_node() {
    let mut scene = cluster(["a=1 b=1"; 3]);
    (0..2).for_each(|at| restart(&mut scene, at, "a=2"));
    assert_applies(&scene, "a=1 b=1");
    restart(&mut scene, 2, "a=2");
    assert_applies(&scene, "a=2");
    (0..3).for_each(|at| restart(&mut scene, at, "a=1 b=1"));
    assert_applies(&scene, "a=1 b=1");
}

#[test]
fn files_that_always_differed_keep_their_items_until_a_forced_reload() {
    let mut scene = cluster(["a=1", "b=1", "-"]);
    assert_applies(&scene, "a=1 b=1");
    reload(&mut scene, 0, "a=2");
    reload(&mut scene, 1, "c=1");
    assert_applies(&scene, "a=2 c=1");
    scene.kill(0);
    scene.run(700);
    assert_applies(&scene, "a=2 c=1");
    scene.reload(1, Cause::Forced);
    restart(&mut scene, 0, "a=2");
    assert_applies(&scene, "c=1");
}

#[test]
fn a_rollout_to_two_groups_of_nodes_keeps_the_items_of_both() {
    let mut scene = cluster(["a=1", "a=1", "b=1"]);
    for (at, file) in [(0, "a=2"), (2, "b=2"), (1, "a=2")] {
        reload(&mut scene, at, file);
    }
    assert_applies(&scene, "a=2 b=2");
    for (at, file) in [(0, "c=1"), (2, "b=3"), (1, "d=1")] {
        reload(&mut scene, at, file);
    }
    assert_applies(&scene, "b=3 d=1");
    assert_eq!(section(&scene, 0).unwrap().unrelated, ["b".into()].into());
    (1..3).for_each(|other| scene.sever(0, other));
    reload(&mut scene, 0, "e=1");
    reload(&mut scene, 2, "b=4");
    scene.heal();
    scene.run(30);
    assert_applies(&scene, "b=4 e=1");
}

#[test]
fn a_reload_removes_items_after_a_node_restarted_with_an_edited_file() {
    for reloaded in 0..2 {
        let mut scene = cluster(["a=1 b=1"; 3]);
        restart(&mut scene, 0, "a=1 b=1 c=1");
        reload(&mut scene, reloaded, "a=1 c=1");
        assert_applies(&scene, "a=1 c=1");
    }
}

#[test]
fn a_section_applies_until_it_is_deleted_from_the_last_file() {
    let mut scene = cluster(["a=1"; 3]);
    (0..2).for_each(|at| reload(&mut scene, at, "-"));
    assert_applies(&scene, "a=1");
    reload(&mut scene, 2, "-");
    assert_applies(&scene, "-");
}

#[test]
fn a_section_outlives_the_only_node_that_had_it() {
    let mut scene = cluster(["a=1", "-", "-"]);
    scene.give(0, Input::Leave(Duration::from_secs(2)));
    scene.run(5);
    scene.kill(0);
    scene.run(700);
    assert_applies(&scene, "a=1");
}

#[test]
fn a_section_larger_than_a_store_entry_replicates_and_is_deleted_when_unused() {
    let mut scene = cluster(["-"; 3]);
    let large = format!("a={}", "x".repeat(3 * store::VALUE_MAX));
    reload(&mut scene, 1, &large);
    restart(&mut scene, 2, "-");
    assert_applies(&scene, &large);
    reload(&mut scene, 1, "a=1");
    scene.run(70);
    let entries = scene.node(2).cluster.store.iter();
    assert_eq!(
        entries
            .filter(|(key, held)| key[0] == b'd' && held.value.is_some())
            .count(),
        1
    );
}

#[test]
fn all_nodes_know_which_live_nodes_can_use_an_item() {
    let mut scene = cluster(["a=1", "-", "-"]);
    let item = section(&scene, 0).unwrap().items[0].clone();
    (1..3).for_each(|at| scene.give(at, Input::Unusable([item.id()].into())));
    scene.run(3);
    assert_eq!(section(&scene, 1).unwrap().nodes_for(&item), ["n0".into()]);
    scene.kill(0);
    scene.run(30);
    assert!(section(&scene, 1).unwrap().nodes_for(&item).is_empty());
}

#[test]
fn a_node_that_ran_alone_does_not_replace_the_items_of_the_cluster_that_it_joins() {
    for reloads in [false, true] {
        let mut scene = Scene::with_agents(3, Vec::new(), |_, agent| write(agent, "a=0"));
        (0..3).for_each(|at| scene.kill(at));
        (0..3).for_each(|at| scene.disk(at).wipe());
        (1..3).for_each(|other| scene.sever(0, other));
        scene.run(1);
        restart(&mut scene, 0, "a=sample");
        (1..3).for_each(|at| restart(&mut scene, at, "a=1"));
        if reloads {
            reload(&mut scene, 0, "a=edited");
        }
        scene.run(80);
        scene.heal();
        scene.run(30);
        assert_applies(&scene, "a=1");
    }
}
