//! A pair of which one is gone: the other decides alone, says so, and is asked again later.

use super::*;
use crate::cluster::Notice;

const SILENT: Finding = Finding::Failed(Reason::Timeout(Phase::Connect));

/// The node on whose word alone a target is down.
fn sole_voter(scene: &Scene, at: usize, name: &str) -> Option<String> {
    let row = scene.node(at).view().get(name).expect("it is defined");
    let votes = row.votes()?;
    votes.sole_voter(row.state()).map(ToString::to_string)
}

/// Two nodes of which the second has died, long enough ago.
fn widowed(targets: usize) -> Scene {
    let mut scene = Scene::new(2, targets);
    scene.run(10);
    scene.kill(1);
    scene.run(12);
    scene
}

#[test]
fn the_one_that_is_left_tells_of_outages_also_after_a_restart() {
    let mut scene = widowed(6);
    scene.everybody_sees("t1", REFUSED);
    scene.run(6);
    assert_eq!(scene.state(0, "t1"), (State::Down, 2));
    assert_eq!(sole_voter(&scene, 0, "t1").as_deref(), Some("n0"));
    let said = "t1 2 down seen by n0 alone".to_owned();
    assert!(scene.hosts[0].events.contains(&said));
    scene.kill(0);
    scene.boot(0);
    scene.run(15);
    scene.everybody_sees("t2", REFUSED);
    scene.run(6);
    assert_eq!(scene.state(0, "t1"), (State::Down, 2));
    assert_eq!(scene.state(0, "t2"), (State::Down, 2));
    scene.everybody_sees("t2", Finding::Passed);
    scene.run(4);
    assert_eq!(scene.state(0, "t2"), (State::Up, 3));
}

/// What fails while the other is missed is not known to be an outage at first.
#[test]
fn an_outage_that_came_with_the_death_is_told_once_the_other_counts_as_gone() {
    let mut scene = Scene::new(2, 6);
    scene.run(10);
    scene.kill(1);
    scene.everybody_sees("t1", REFUSED);
    scene.run(7);
    assert_ne!(scene.state(0, "t1").0, State::Down);
    scene.run(8);
    assert_eq!(scene.state(0, "t1").0, State::Down);
}

#[test]
fn silence_counts_only_while_something_else_answers() {
    let mut scene = widowed(3);
    scene.hosts[0].is_remote = true;
    scene.run(5);
    (0..3).for_each(|i| scene.everybody_sees(&format!("t{i}"), SILENT));
    scene.run(15);
    for name in ["t0", "t1", "t2"] {
        assert_eq!(scene.state(0, name), (State::Up, 1), "{name}");
    }
    scene.everybody_sees("t0", Finding::Passed);
    scene.run(6);
    let states = ["t0", "t1", "t2"].map(|name| scene.state(0, name).0);
    assert_eq!(states, [State::Up, State::Down, State::Down]);
}

#[test]
fn the_other_is_asked_when_it_is_back_and_its_word_counts() {
    let mut scene = widowed(6);
    scene.everybody_sees("t1", REFUSED);
    scene.sees(0, "t2", REFUSED);
    scene.run(6);
    assert_eq!(scene.state(0, "t2"), (State::Down, 2));
    scene.boot(1);
    scene.run(25);
    for at in 0..2 {
        // Both see it fail: the same outage, and not on one word any more.
        assert_eq!(scene.state(at, "t1"), (State::Down, 2), "n{at}");
        assert_eq!(sole_voter(&scene, at, "t1"), None, "n{at}");
        assert_ne!(scene.state(at, "t2").0, State::Down, "n{at}");
    }
}

#[test]
fn one_of_three_decides_nothing_alone_and_names_the_way_out() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    scene.kill(1);
    scene.kill(2);
    scene.run(15);
    scene.everybody_sees("t1", REFUSED);
    scene.run(20);
    assert_eq!(scene.state(0, "t1").0, State::Unknown);
    let row = scene.node(0).view().get("t1").expect("it is defined");
    assert!(row.is_unconfirmed() && row.is_outage());
    let names = ["n1".into(), "n2".into()];
    let is_told = |notice: &Notice| matches!(notice, Notice::Lacking { members: 3, silent, unmet: 0 } if **silent == names);
    assert!(scene.hosts[0].notices.iter().any(is_told));
    for name in ["n1", "n2"] {
        scene.give(0, Input::Forget(Request(1), name.into()));
    }
    scene.run(6);
    assert_eq!(scene.state(0, "t1").0, State::Down);
}
