//! Handovers of targets, and the streaks that standbys keep for a takeover.

use super::*;

#[test]
fn the_previous_owner_keeps_checking_for_one_interval_in_each_of_two_handovers() {
    let file = (0..8).map(|i| {
        let mut definition = Definition::clone(&target(&format!("t{i}"), 0));
        definition.interval = Duration::from_secs(30);
        Arc::new(definition)
    });
    let mut cluster = TestCluster::with_file(2, file.collect());
    cluster.run(40);
    let name = (0..8)
        .map(|i| format!("t{i}"))
        .find(|name| cluster.owner_host(name) == 1)
        .expect("it owns a target");
    let slot = cluster.node(0).view().get(&name).expect("defined").slot;
    let role = |cluster: &TestCluster| cluster.node(0).shared.active[slot.index()].role;
    let until = |cluster: &mut TestCluster, wanted: Role| {
        for _ in 0..5_000 {
            if role(cluster) == wanted {
                return;
            }
            cluster.run_ms(10);
        }
        panic!("it never becomes {wanted:?}");
    };
    for _ in 0..2 {
        cluster.handle(1, Input::Leave(Duration::from_secs(1)));
        until(&mut cluster, Role::Owner);
        cluster.run(2);
        cluster.kill(1);
        cluster.boot(1);
        until(&mut cluster, Role::HandingOver);
    }
    let from = cluster.now();
    until(&mut cluster, Role::None);
    assert!(cluster.now().since(from) >= Duration::from_secs(30));
}

/// Stale streaks of targets that failed once and recovered must not fill the table.
#[test]
fn a_standby_still_accepts_streaks_after_receiving_many_stale_ones() {
    use crate::cluster::{Section, Streak, pack};
    let mut cluster = TestCluster::new(2, 8);
    cluster.run(10);
    let name = (0..8)
        .map(|i| format!("t{i}"))
        .find(|name| cluster.owner_host(name) == 1)
        .expect("it owns a target");
    for i in 0..100_000 {
        let streak = Streak {
            is_checking: false,
            target: format!("gone{i}").into(),
            transition: 1,
            failures: u16::from(i % 2 == 0),
            successes: 0,
            window: 0,
        };
        let bytes = pack(WIRE, NodeId(2), &Section::Streak(streak).encode());
        cluster.handle(0, Input::Received(address(1), Way::Datagram, bytes));
    }
    cluster.run(70);
    cluster.all_see(&name, REFUSED);
    cluster.run_ms(2_500);
    assert!(cluster.node(0).scheduler.has_received_streak(&name));
}

#[test]
fn a_new_owner_continues_the_failure_count_even_with_a_long_interval() {
    let interval = Duration::from_secs(120);
    let file = (0..4).map(|i| {
        let mut definition = Definition::clone(&target(&format!("t{i}"), 2));
        definition.interval = interval;
        Arc::new(definition)
    });
    let mut cluster = TestCluster::with_file(3, file.collect());
    cluster.run(130);
    let owner = cluster.owner_host("t1");
    cluster.all_see("t1", REFUSED);
    let checks = |cluster: &TestCluster| cluster.probes_of("t1", Time::ZERO, cluster.now());
    let before = checks(&cluster);
    while checks(&cluster) < before + 2 {
        cluster.run_ms(500);
    }
    cluster.run(90);
    cluster.kill(owner);
    cluster.run(45);
    let another = (owner + 1) % 3;
    assert_eq!(cluster.state(another, "t1"), (State::Down, 2));
}
