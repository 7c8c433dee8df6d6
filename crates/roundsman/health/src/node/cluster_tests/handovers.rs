//! Handovers of targets, and the streaks that a standby (the next node in a target's order) keeps for a
//! takeover.

use super::*;

#[test]
fn a_second_handover_of_a_target_still_lasts_a_full_interval() {
    let file = edited(numbered(8, 0), |it| it.interval = Duration::from_secs(30));
    let mut cluster = TestCluster::with_file(2, file).after(40);
    let name = cluster.first_owned_by(1);
    let slot = cluster.row(0, &name).slot;
    let role = |cluster: &TestCluster| cluster.node(0).shared.active[slot.index()].role;
    let until = |cluster: &mut TestCluster, wanted: Role| {
        cluster.run_until(10, 5_000, |it| role(it) == wanted);
    };
    for _ in 0..2 {
        cluster.handle(1, Input::Leave(Duration::from_secs(1)));
        until(&mut cluster, Role::Owner);
        cluster.run(2);
        cluster.boot(1);
        until(&mut cluster, Role::HandingOver);
    }
    let from = cluster.now();
    until(&mut cluster, Role::None);
    assert!(cluster.now().since(from) >= Duration::from_secs(30));
}

/// A standby stores a limited number of the owner's streaks. Outdated streaks, such as those of targets that
/// failed once and recovered, must not crowd out new ones.
#[test]
fn a_standby_still_accepts_streaks_after_receiving_many_stale_ones() {
    use crate::cluster::Streak;
    let mut cluster = TestCluster::settled(2, 8);
    let name = cluster.first_owned_by(1);
    for i in 0..100_000 {
        let streak = Streak {
            is_checking: false,
            onset: None,
            target: format!("gone{i}").into(),
            transition: 1,
            failures: u16::from(i % 2 == 0),
            successes: 0,
            window: 0,
        };
        cluster.inject(1, 0, &Section::Streak(streak));
    }
    cluster.run(70);
    cluster.all_see(&name, REFUSED);
    cluster.run_ms(2_500);
    assert!(cluster.node(0).scheduler.has_received_streak(&name));
}

#[test]
fn a_new_owner_continues_the_failure_count_even_with_a_long_interval() {
    let mut cluster = TestCluster::with_file(3, numbered_every(4, 120)).after(130);
    let owner = cluster.owner_host("t1");
    cluster.all_see("t1", REFUSED);
    let checks = |cluster: &TestCluster| cluster.probes_of("t1", Time::ZERO, cluster.now());
    let before = checks(&cluster);
    cluster.run_until(500, 1_000, |it| checks(it) >= before + 2);
    cluster.run(90);
    cluster.kill(owner);
    cluster.run(45);
    let another = (owner + 1) % 3;
    assert_eq!(cluster.state(another, "t1"), (State::Down, 2));
}
