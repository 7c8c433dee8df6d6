//! Who tells sinks of what, among nodes that know them and nodes that don't.

use super::*;
use crate::alerts::{Act, Plan, Sink};

const SILENT: Finding = Finding::Failed(Reason::Timeout(Phase::Connect));

/// Nodes of which these know a sink.
fn scene(hosts: usize, targets: usize, knowing: &[usize]) -> Scene {
    let mut scene = Scene::new(hosts, targets);
    (0..hosts).for_each(|at| scene.hosts[at].is_remote = true);
    knowing.iter().for_each(|at| learn(&mut scene, *at));
    scene.run(10);
    scene
}

fn learn(scene: &mut Scene, at: usize) {
    let plan = Plan {
        sinks: vec![Sink::new("oncall")],
        elsewhere: Vec::new(),
        windows: Vec::new(),
        is_new: false,
    };
    scene.give(at, Input::Alerting(Arc::new(plan)));
}

/// One message of one subject.
fn told(act: Act, name: &str) -> (Act, usize, Arc<str>) {
    (act, 1, name.into())
}

/// What was heard since last asked: the act, and of how many of which.
fn heard(scene: &mut Scene) -> Vec<(Act, usize, Arc<str>)> {
    let hosts = scene.hosts.iter_mut();
    let messages = hosts.flat_map(|host| std::mem::take(&mut host.alerts));
    let short = |message: crate::alerts::Message| {
        let name = Arc::clone(&message.items[0].subject.name);
        (message.act, message.items.len(), name)
    };
    messages.map(short).collect()
}

#[test]
fn a_node_without_the_sink_leaves_it_to_those_that_know_it() {
    for ignorant in 0..3 {
        let knowing: Vec<usize> = (0..3).filter(|at| *at != ignorant).collect();
        let mut scene = scene(3, 6, &knowing);
        scene.everybody_sees("t1", REFUSED);
        scene.run(8);
        let begins = told(Act::Begins, "t1");
        assert_eq!(heard(&mut scene), [begins], "without n{ignorant}");
        scene.everybody_sees("t1", Finding::Passed);
        scene.run(8);
        let ends = told(Act::Ends, "t1");
        assert_eq!(heard(&mut scene), [ends], "without n{ignorant}");
    }
}

#[test]
fn a_sink_that_all_nodes_learn_of_during_an_outage_is_notified_once() {
    let mut scene = scene(3, 6, &[]);
    scene.everybody_sees("t1", REFUSED);
    scene.run(20);
    // The nodes hear of each other's new sink late.
    (0..3).for_each(|at| scene.sever(at, (at + 1) % 3));
    (0..3).for_each(|at| learn(&mut scene, at));
    scene.run_ms(600);
    scene.heal();
    scene.run(10);
    assert_eq!(heard(&mut scene), [told(Act::Begins, "t1")]);
}

#[test]
fn pain_9_a_switch_dies_with_forty_targets_of_five_nodes_and_returns_in_two_messages() {
    let mut scene = scene(5, 60, &[0, 1, 2, 3, 4]);
    for i in 0..40 {
        scene.everybody_sees(&format!("t{i}"), REFUSED);
    }
    scene.run(20);
    let told: Vec<(Act, usize)> = heard(&mut scene).iter().map(|m| (m.0, m.1)).collect();
    assert_eq!(told, [(Act::Begins, 40)]);
    for i in 0..40 {
        scene.everybody_sees(&format!("t{i}"), Finding::Passed);
    }
    scene.run(20);
    let told: Vec<(Act, usize)> = heard(&mut scene).iter().map(|m| (m.0, m.1)).collect();
    assert_eq!(told, [(Act::Ends, 40)]);
}

#[test]
fn pain_8_a_node_cut_off_from_its_targets_is_one_message_and_one_when_it_sees_again() {
    let targets = 60;
    let mut scene = scene(3, targets, &[0, 1, 2]);
    (0..targets).for_each(|i| scene.sees(0, &format!("t{i}"), SILENT));
    scene.run(50);
    assert_eq!(heard(&mut scene), [told(Act::Begins, "n0")]);
    (0..targets).for_each(|i| scene.sees(0, &format!("t{i}"), Finding::Passed));
    scene.run(60);
    assert_eq!(heard(&mut scene), [told(Act::Ends, "n0")]);
}

#[test]
fn pain_8_a_node_that_is_gone_is_one_message_and_one_when_it_is_back() {
    let mut scene = scene(3, 60, &[0, 1, 2]);
    scene.kill(0);
    scene.run(45);
    assert_eq!(heard(&mut scene), [told(Act::Begins, "n0")]);
    scene.boot(0);
    scene.run(20);
    assert_eq!(heard(&mut scene), [told(Act::Ends, "n0")]);
}

#[test]
fn pain_1_nodes_that_were_just_started_do_not_take_a_dead_one_for_living() {
    let mut scene = scene(4, 20, &[0, 1, 2, 3]);
    scene.kill(0);
    scene.run(45);
    assert_eq!(heard(&mut scene), [told(Act::Begins, "n0")]);
    for at in 1..4 {
        scene.kill(at);
        scene.boot(at);
        learn(&mut scene, at);
        scene.run(30);
    }
    assert!(heard(&mut scene).is_empty());
    scene.boot(0);
    scene.run(20);
    assert_eq!(heard(&mut scene), [told(Act::Ends, "n0")]);
}

#[test]
fn flapping_is_neither_repeated_nor_resolved_across_restarts_and_takeovers() {
    let mut scene = scene(3, 6, &[]);
    for finding in [REFUSED, Finding::Passed].repeat(3) {
        scene.everybody_sees("t1", finding);
        scene.run(8);
    }
    (0..3).for_each(|at| learn(&mut scene, at));
    scene.run(10);
    assert!(heard(&mut scene).contains(&told(Act::Begins, "t1")));
    for at in 0..3 {
        scene.kill(at);
        scene.run(10);
        scene.boot(at);
        learn(&mut scene, at);
        scene.run(10);
        assert_eq!(heard(&mut scene), []);
    }
}
