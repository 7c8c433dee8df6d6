//! Nodes whose targets all fall silent: because they do, or because no uplink leads there.

use super::*;
use crate::cluster::Notice;

const SILENT: Finding = Finding::Failed(Reason::Timeout(Phase::Connect));

fn scene(hosts: usize, targets: usize) -> Scene {
    let mut scene = Scene::new(hosts, targets);
    (0..hosts).for_each(|at| scene.hosts[at].is_remote = true);
    scene.run(10);
    scene
}

fn all_silent(scene: &mut Scene, at: usize, targets: usize) {
    (0..targets).for_each(|i| scene.sees(at, &format!("t{i}"), SILENT));
}

fn owned(scene: &Scene, at: usize, host: usize, targets: usize) -> usize {
    let name = format!("n{host}");
    let names = (0..targets).map(|i| format!("t{i}"));
    names.filter(|t| scene.owner(at, t) == name).count()
}

fn was_told(scene: &Scene, at: usize, is_it: impl Fn(&Notice) -> bool) -> bool {
    scene.hosts[at].notices.iter().any(is_it)
}

#[test]
fn a_node_that_reaches_nothing_gives_its_targets_to_who_does_and_takes_them_back() {
    let targets = 60;
    let mut scene = scene(3, targets);
    let before = owned(&scene, 1, 0, targets);
    assert!(before >= 12, "{before}");
    all_silent(&mut scene, 0, targets);
    scene.run(12);
    assert!(was_told(&scene, 0, |n| matches!(
        n,
        Notice::Uplink { is_lost: true }
    )));
    assert_eq!(owned(&scene, 1, 0, targets), 0);
    // What fails now is down, wherever it belonged; everything else has stayed as it was.
    scene.everybody_sees("t7", SILENT);
    scene.run(6);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        let name = format!("t{i}");
        let expected = if i == 7 {
            (State::Down, 2)
        } else {
            (State::Up, 1)
        };
        assert_eq!(scene.state(at, &name), expected, "{name} on n{at}");
    }
    (0..targets).for_each(|i| scene.sees(0, &format!("t{i}"), Finding::Passed));
    scene.run(20);
    assert!(was_told(&scene, 0, |n| matches!(
        n,
        Notice::Uplink { is_lost: false }
    )));
    // The uplink must have worked for a minute first.
    assert_eq!(owned(&scene, 1, 0, targets), 0);
    scene.run(60);
    assert_eq!(owned(&scene, 1, 0, targets), before);
}

#[test]
fn an_outage_of_everything_is_down_everywhere() {
    let targets = 60;
    let mut scene = scene(3, targets);
    (0..3).for_each(|at| all_silent(&mut scene, at, targets));
    scene.run(9);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        assert_eq!(
            scene.state(at, &format!("t{i}")),
            (State::Down, 2),
            "t{i} on n{at}"
        );
    }
    assert!(!was_told(&scene, 0, |n| matches!(
        n,
        Notice::Uplink { is_lost: true }
    )));
}

#[test]
fn a_node_that_reaches_nothing_and_nobody_writes_nothing() {
    let targets = 60;
    let mut scene = scene(3, targets);
    all_silent(&mut scene, 0, targets);
    for other in [1, 2] {
        scene.sever(0, other);
    }
    scene.run(30);
    for i in 0..targets {
        assert_eq!(scene.state(0, &format!("t{i}")), (State::Up, 1), "t{i}");
    }
}

/// It would see everything fail that it is asked about.
#[test]
fn an_isolated_node_has_no_opinion_of_what_is_silent() {
    let targets = 60;
    let mut scene = scene(3, targets);
    all_silent(&mut scene, 0, targets);
    scene.run(12);
    let name = (0..targets)
        .map(|i| format!("t{i}"))
        .find(|name| scene.owner_host(name) == 1)
        .expect("it has its share");
    // Two of three would see it fail, of whom one sees nothing at all.
    scene.sees(1, &name, REFUSED);
    scene.run(8);
    assert_eq!(scene.state(2, &name).0, State::Unknown, "one against one");
}

/// A scene in which targets want so many votes, by their number.
fn world_of(hosts: usize, targets: usize, confirm: impl Fn(usize) -> u8) -> Scene {
    let file = (0..targets).map(|i| target(&format!("t{i}"), confirm(i)));
    let mut scene = Scene::with_file(hosts, file.collect());
    (0..hosts).for_each(|at| scene.hosts[at].is_remote = true);
    scene.run(10);
    scene
}

fn loses_sight(scene: &mut Scene, at: usize, targets: usize) {
    let before = owned(scene, at, at, targets);
    assert!(before >= 12, "{before}");
    all_silent(scene, at, targets);
}

/// Who owns nothing has given it away.
fn has_given_all_away(scene: &Scene, at: usize, by: usize, targets: usize) -> bool {
    was_told(scene, at, |n| matches!(n, Notice::Uplink { is_lost: true }))
        && owned(scene, by, at, targets) == 0
}

fn all_are(scene: &Scene, at: usize, targets: usize, expected: State) {
    for i in 0..targets {
        let state = scene.state(at, &format!("t{i}")).0;
        assert_eq!(state, expected, "t{i} on n{at}");
    }
}

/// One against one confirms nothing, but shows who sees.
#[test]
fn of_two_nodes_the_one_that_reaches_nothing_gives_its_targets_to_the_other() {
    let targets = 60;
    let mut scene = world_of(2, targets, |_| 2);
    loses_sight(&mut scene, 0, targets);
    for _ in 0..40 {
        scene.run_ms(500);
        all_are(&scene, 1, targets, State::Up);
    }
    assert!(has_given_all_away(&scene, 0, 1, targets));
}

#[test]
fn a_node_that_reaches_nothing_is_told_so_by_one_where_one_is_asked() {
    let targets = 60;
    let mut scene = world_of(3, targets, |_| 1);
    loses_sight(&mut scene, 0, targets);
    for _ in 0..40 {
        scene.run_ms(500);
        all_are(&scene, 1, targets, State::Up);
    }
    assert!(has_given_all_away(&scene, 0, 1, targets));
}

#[test]
fn a_node_that_reaches_nothing_is_told_so_by_the_only_other_that_lives() {
    let targets = 60;
    let mut scene = world_of(3, targets, |_| 2);
    scene.kill(2);
    scene.run(20);
    loses_sight(&mut scene, 0, targets);
    for _ in 0..40 {
        scene.run_ms(500);
        all_are(&scene, 1, targets, State::Up);
    }
    assert!(has_given_all_away(&scene, 0, 1, targets));
}

#[test]
fn two_of_three_that_reach_nothing_one_after_the_other_give_all_to_the_third() {
    let targets = 60;
    let mut scene = world_of(3, targets, |_| 2);
    loses_sight(&mut scene, 0, targets);
    scene.run(15);
    all_are(&scene, 2, targets, State::Up);
    loses_sight(&mut scene, 1, targets);
    for _ in 0..40 {
        scene.run_ms(500);
        all_are(&scene, 2, targets, State::Up);
    }
    assert!(has_given_all_away(&scene, 1, 2, targets));
}

#[test]
fn two_of_five_that_reach_nothing_one_after_the_other_alarm_nobody() {
    for confirm in [1, 2, 3] {
        let targets = 100;
        let mut scene = world_of(5, targets, |_| confirm);
        loses_sight(&mut scene, 0, targets);
        scene.run(15);
        loses_sight(&mut scene, 1, targets);
        for _ in 0..40 {
            scene.run_ms(500);
            all_are(&scene, 2, targets, State::Up);
        }
        assert!(
            has_given_all_away(&scene, 1, 2, targets),
            "confirm {confirm}"
        );
    }
}

/// What asks nobody bears no witness.
#[test]
fn an_outage_of_everything_is_noticed_though_many_targets_ask_nobody() {
    let targets = 60;
    let asks = |i: usize| i % 4 == 3;
    let mut scene = world_of(3, targets, |i| if asks(i) { 2 } else { 0 });
    (0..3).for_each(|at| all_silent(&mut scene, at, targets));
    scene.run(15);
    for (at, i) in (0..3).flat_map(|at| (0..targets).map(move |i| (at, i))) {
        let state = scene.state(at, &format!("t{i}")).0;
        assert!(state == State::Down, "t{i} on n{at}: {state:?}");
    }
}

#[test]
fn a_node_that_reaches_nothing_gives_its_targets_away_though_many_ask_nobody() {
    let targets = 80;
    let mut scene = world_of(3, targets, |i| if i % 3 == 2 { 2 } else { 0 });
    loses_sight(&mut scene, 0, targets);
    scene.run(20);
    assert!(has_given_all_away(&scene, 0, 1, targets));
    all_are(&scene, 1, targets, State::Up);
}

/// Loads a file on all nodes.
fn load(scene: &mut Scene, file: Vec<Arc<Definition>>) {
    scene.file = file;
    for at in 0..scene.hosts.len() {
        let file = scene.file.clone();
        scene.give(at, Input::Load(file.into()));
    }
}

/// What was never held back is not made up for.
#[test]
fn a_target_on_this_machine_falls_by_its_own_failures_whatever_is_silent_elsewhere() {
    let targets = 60;
    let file = (0..targets).map(|i| target(&format!("t{i}"), if i == 5 { 0 } else { 2 }));
    let mut scene = Scene::with_file(3, file.collect());
    (0..3).for_each(|at| scene.hosts[at].is_remote = true);
    (0..3).for_each(|at| scene.hosts[at].local = Some("t5".into()));
    scene.run(10);
    for i in (0..targets).filter(|i| *i != 5) {
        scene.everybody_sees(&format!("t{i}"), SILENT);
    }
    scene.run(15);
    assert_eq!(scene.state(0, "t4").0, State::Down);
    scene.everybody_sees("t5", REFUSED);
    scene.run(1);
    scene.everybody_sees("t5", Finding::Passed);
    scene.run(3);
    assert_eq!(scene.state(0, "t5"), (State::Up, 1));
}

#[test]
fn whoever_sees_takes_over_from_the_last_that_saw() {
    let targets = 60;
    let mut scene = world_of(3, targets, |_| 2);
    let is_isolated_for_a_time = |scene: &mut Scene, at: usize, seconds| {
        all_silent(scene, at, targets);
        scene.run(12);
        (0..targets).for_each(|i| scene.sees(at, &format!("t{i}"), Finding::Passed));
        scene.run(seconds);
    };
    for (at, seconds) in [
        (0, 15),
        (0, 25),
        (0, 45),
        (1, 15),
        (1, 25),
        (1, 45),
        (0, 6),
        (1, 6),
    ] {
        is_isolated_for_a_time(&mut scene, at, seconds);
    }
    all_silent(&mut scene, 2, targets);
    scene.run(15);
    let name = "t7";
    scene.everybody_sees(name, SILENT);
    scene.run(6);
    assert_eq!(scene.state(1, name).0, State::Down);
    for i in (0..targets).filter(|i| *i != 7) {
        assert_eq!(scene.state(1, &format!("t{i}")).0, State::Up, "t{i}");
    }
}

/// What two see fail is down; but what others see answer is theirs, and they say so.
#[test]
fn two_of_five_that_reach_nothing_at_the_same_time_harm_nobody_for_long() {
    for confirm in [1, 2, 3] {
        let targets = 100;
        let mut scene = world_of(5, targets, |_| confirm);
        loses_sight(&mut scene, 0, targets);
        loses_sight(&mut scene, 1, targets);
        scene.run(40);
        all_are(&scene, 2, targets, State::Up);
        assert_eq!(
            owned(&scene, 2, 0, targets) + owned(&scene, 2, 1, targets),
            0
        );
    }
}

/// Of a new target nothing was held.
#[test]
fn a_target_that_comes_in_an_outage_is_down_after_as_many_failures_as_any() {
    let targets = 60;
    let mut scene = world_of(3, targets, |_| 2);
    (0..3).for_each(|at| all_silent(&mut scene, at, targets));
    scene.run(30);
    scene.everybody_sees("new", SILENT);
    let mut file = scene.file.clone();
    file.push(target("new", 0));
    load(&mut scene, file);
    let mut checks = 0;
    while checks < 2 {
        scene.run_ms(20);
        checks = scene
            .probes
            .iter()
            .filter(|(_, _, of)| &**of == "new")
            .count();
    }
    assert_ne!(scene.state(1, "new").0, State::Down, "after one check");
}
