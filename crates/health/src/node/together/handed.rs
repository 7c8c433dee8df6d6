//! Targets that are handed over, and what is kept for it.

use super::*;

#[test]
fn who_hands_over_twice_goes_on_each_time_until_the_new_owner_can_know() {
    let file = (0..8).map(|i| {
        let mut definition = Definition::clone(&target(&format!("t{i}"), 0));
        definition.interval = Duration::from_secs(30);
        Arc::new(definition)
    });
    let mut scene = Scene::with_file(2, file.collect());
    scene.run(40);
    let name = (0..8)
        .map(|i| format!("t{i}"))
        .find(|name| scene.owner_host(name) == 1)
        .expect("it has its share");
    let slot = scene.node(0).view().get(&name).expect("defined").slot;
    let role = |scene: &Scene| scene.node(0).active[slot.index()].role;
    let until = |scene: &mut Scene, wanted: Role| {
        for _ in 0..5_000 {
            if role(scene) == wanted {
                return;
            }
            scene.run_ms(10);
        }
        panic!("it never becomes {wanted:?}");
    };
    for _ in 0..2 {
        scene.give(1, Input::Leave(Duration::from_secs(1)));
        until(&mut scene, Role::Owner);
        scene.run(2);
        scene.kill(1);
        scene.boot(1);
        until(&mut scene, Role::HandingOver);
    }
    let from = scene.now();
    until(&mut scene, Role::None);
    assert!(scene.now().since(from) >= Duration::from_secs(30));
}

/// Each has failed once, and answers again.
#[test]
fn verdicts_in_the_making_are_heard_of_however_many_came_to_nothing_before() {
    use crate::cluster::{Section, Streak, pack};
    let mut scene = Scene::new(2, 8);
    scene.run(10);
    let name = (0..8)
        .map(|i| format!("t{i}"))
        .find(|name| scene.owner_host(name) == 1)
        .expect("it has its share");
    for i in 0..100_000 {
        let streak = Streak {
            target: format!("gone{i}").into(),
            transition: 1,
            failures: u16::from(i % 2 == 0),
            successes: 0,
            window: 0,
        };
        let bytes = pack(WIRE, NodeId(2), &Section::Streak(streak).encode());
        scene.give(0, Input::Received(address(1), Way::Datagram, bytes));
    }
    scene.run(70);
    scene.everybody_sees(&name, REFUSED);
    scene.run_ms(2_500);
    assert!(scene.node(0).scheduler.has_received_streak(&name));
}

#[test]
fn who_takes_over_goes_on_counting_however_long_the_interval_is() {
    let interval = Duration::from_secs(120);
    let file = (0..4).map(|i| {
        let mut definition = Definition::clone(&target(&format!("t{i}"), 2));
        definition.interval = interval;
        Arc::new(definition)
    });
    let mut scene = Scene::with_file(3, file.collect());
    scene.run(130);
    let owner = scene.owner_host("t1");
    scene.everybody_sees("t1", REFUSED);
    let checks = |scene: &Scene| scene.probes_of("t1", Time::ZERO, scene.now());
    let before = checks(&scene);
    while checks(&scene) < before + 2 {
        scene.run_ms(500);
    }
    scene.run(90);
    scene.kill(owner);
    scene.run(45);
    let another = (owner + 1) % 3;
    assert_eq!(scene.state(another, "t1"), (State::Down, 2));
}
