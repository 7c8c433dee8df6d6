//! Definitions that change while something of the old one is under way.

use super::*;
use crate::cluster::Notice;

/// The file with one target changed.
fn with(scene: &Scene, name: &str, change: impl Fn(&mut Definition)) -> Vec<Arc<Definition>> {
    let each = scene.file.iter().map(|definition| {
        let mut definition = Definition::clone(definition);
        if *definition.name == *name {
            change(&mut definition);
        }
        Arc::new(definition)
    });
    each.collect()
}

fn elsewhere(definition: &mut Definition) {
    definition.rule.rise += 1;
}

fn load(scene: &mut Scene, at: usize, file: Vec<Arc<Definition>>) {
    scene.file = file.clone();
    scene.give(at, Input::Load(file.into()));
}

/// Runs until a host begins to check a target.
fn run_to_a_check(scene: &mut Scene, at: usize, name: &str) {
    loop {
        let before = scene.probes.len();
        scene.run_ms(5);
        let new = &scene.probes[before..];
        if new.iter().any(|(_, host, of)| *host == at && &**of == name) {
            return;
        }
    }
}

/// It made the round lose count of those it waits for: no watermark ever again.
#[test]
fn a_check_that_ends_after_its_target_was_paused_counts_in_no_round() {
    let mut scene = Scene::new(1, 3);
    scene.run(8);
    // One never comes to rest, and is left behind.
    scene.sees(0, "t1", Finding::Inconclusive(Doubt::Late));
    scene.run(8);
    scene.probe_ms = 50;
    run_to_a_check(&mut scene, 0, "t0");
    let paused = with(&scene, "t0", |d| d.paused = true);
    scene.file = paused;
    let paused = with(&scene, "t2", |d| d.paused = true);
    load(&mut scene, 0, paused);
    scene.run(8);
    scene.sees(0, "t1", Finding::Passed);
    scene.run(8);
    let view = scene.node(0).view();
    let row = view.get("t1").expect("it is defined");
    let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
    assert!(!freshness.is_stale, "{freshness:?}");
}

#[test]
fn a_yielded_target_is_taken_back_when_it_is_redefined_or_the_config_is_reloaded() {
    for step in ["change", "delete", "reload"] {
        let mut scene = Scene::new(3, 6);
        scene.run(10);
        let owner = scene.owner_host("t5");
        scene.sees(owner, "t5", Finding::Inconclusive(Doubt::Unable));
        scene.run(10);
        assert_ne!(scene.owner_host("t5"), owner);
        scene.sees(owner, "t5", Finding::Passed);
        let mut file = scene.file.clone();
        if step == "change" {
            file = with(&scene, "t5", elsewhere);
        } else if step == "delete" {
            load(&mut scene, owner, file[..5].to_vec());
            scene.run(5);
        }
        load(&mut scene, owner, file);
        scene.run(5);
        assert_eq!(scene.owner_host("t5"), owner, "{step}");
    }
}

/// Broken by: the second has the number of the first, and leaves out what was so before both.
#[test]
fn of_two_reloads_before_the_disk_has_the_first_the_second_is_in_effect_on_all() {
    for rise in 3..12 {
        let mut scene = Scene::new(3, 6);
        scene.run(10);
        let first = scene.file.clone();
        let mut other = with(&scene, "t1", |d| d.rule.rise = rise);
        other.push(target("added", 2));
        other.remove(usize::from(rise) % 6);
        load(&mut scene, 0, other);
        load(&mut scene, 0, first.clone());
        scene.run(8);
        for at in 0..3 {
            let view = scene.node(at).view();
            let shown: Vec<_> = view.rows(None).map(Row::definition).collect();
            assert_eq!(shown, first, "n{at}, {rise}");
        }
    }
}

/// The numbers of the vote rounds that a host has opened.
fn vote_rounds(scene: &Scene, at: usize) -> Vec<u64> {
    let notices = scene.hosts[at].notices.iter();
    let asked = notices.filter_map(|notice| match notice {
        Notice::Asked { vote_round, .. } => Some(*vote_round),
        _ => None,
    });
    asked.collect()
}

/// What others were asked by the former life they may answer to the next one, about another target.
#[test]
fn no_vote_round_of_a_nodes_next_life_bears_the_number_of_one_of_the_last() {
    let mut scene = Scene::new(3, 12);
    scene.run(10);
    let mut lives = Vec::new();
    for _ in 0..2 {
        scene.hosts[0].notices.clear();
        (0..12).for_each(|i| scene.sees(0, &format!("t{i}"), REFUSED));
        scene.run(6);
        lives.push(vote_rounds(&scene, 0));
        (0..12).for_each(|i| scene.sees(0, &format!("t{i}"), Finding::Passed));
        scene.kill(0);
        scene.boot(0);
        scene.run(6);
    }
    assert!(lives.iter().all(|vote_rounds| !vote_rounds.is_empty()));
    assert!(
        lives[0]
            .iter()
            .all(|vote_round| !lives[1].contains(vote_round)),
        "{lives:?}"
    );
}

/// Whoever hands over may have asked others about the old definition.
#[test]
fn what_others_say_of_an_old_definition_says_nothing_of_the_new_one() {
    for change in [elsewhere as fn(&mut Definition), |d| d.paused = true] {
        let file = (0..6).map(|i| {
            let mut definition = Definition::clone(&target(&format!("t{i}"), 2));
            definition.interval = Duration::from_secs(3);
            Arc::new(definition)
        });
        let mut scene = Scene::with_file(3, file.collect());
        scene.run(12);
        let owner = scene.owner_host("t1");
        scene.everybody_sees("t1", REFUSED);
        let slot = scene.node(owner).view().get("t1").expect("defined").slot;
        let failures = |scene: &Scene| scene.node(owner).explain(slot).map(|e| e.failures);
        while failures(&scene) != Some(2) {
            scene.run_ms(5);
        }
        scene.give(owner, Input::Drain(Request(1)));
        // Others take their time.
        scene.probe_ms = 200;
        while vote_rounds(&scene, owner).is_empty() {
            scene.run_ms(5);
        }
        let changed = with(&scene, "t1", change);
        load(&mut scene, owner, changed);
        scene.run_ms(1_000);
        scene.everybody_sees("t1", Finding::Passed);
        scene.probe_ms = 2;
        scene.run(10);
        for host in &scene.hosts {
            let downs = host.events.iter().filter(|e| e.ends_with("down"));
            assert_eq!(downs.count(), 0, "{:?}", host.events);
        }
    }
}

/// Who did not know yet that it was deleted may have written its status once more.
#[test]
fn what_was_written_of_a_deleted_target_is_not_shown_of_one_made_anew() {
    let mut scene = Scene::new(3, 0);
    scene.run(8);
    scene.give(0, Input::Put(Request(1), target("new", 2)));
    scene.run(3);
    let owner = scene.owner_host("new");
    let others: Vec<usize> = (0..3).filter(|at| *at != owner).collect();
    for other in &others {
        scene.sever(owner, *other);
    }
    scene.sees(owner, "new", REFUSED);
    scene.give(others[0], Input::Delete(Request(2), "new".into()));
    scene.run(8);
    assert_eq!(scene.state(owner, "new").0, State::Unknown);
    scene.heal();
    scene.run(10);
    assert!((0..3).all(|at| scene.node(at).view().get("new").is_none()));
    scene.sees(owner, "new", Finding::Passed);
    scene.give(others[0], Input::Put(Request(3), target("new", 2)));
    scene.run(5);
    for at in 0..3 {
        assert_eq!(scene.state(at, "new"), (State::Up, 1), "n{at}");
    }
}

/// Broken by: what was promised of targets that are asked at another interval now grows old.
#[test]
fn nobody_is_said_to_be_late_with_a_promise_of_no_target() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    for _ in 0..2 {
        let twice = scene.file.iter().map(|definition| {
            let mut definition = Definition::clone(definition);
            definition.interval *= 2;
            Arc::new(definition)
        });
        let twice = twice.collect();
        load(&mut scene, 0, twice);
        scene.run(30);
    }
    for host in &scene.hosts {
        let notices = host.notices.iter();
        let late: Vec<_> = notices
            .filter(|n| matches!(n, Notice::WatermarkLate { is_late: true, .. }))
            .collect();
        assert!(late.is_empty(), "{late:?}");
    }
}
