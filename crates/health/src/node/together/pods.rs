//! Nodes that an orchestrator removes and replaces, behind one DNS name.

use super::*;

const AFTER: Duration = Duration::from_secs(10);
/// Long enough for deaths, `AFTER` and the gossip that follows.
const SETTLE: u64 = 40;

/// Runs for `seconds`, while the name resolves to `listed` on the hosts `on`.
fn run_listing(scene: &mut Scene, on: &[usize], listed: &[usize], seconds: u64) {
    let records = listed.iter().map(|at| scene.world.address(host(*at)));
    let records: Vec<SocketAddr> = records.collect();
    for _ in 0..seconds / 2 {
        for &at in on {
            scene.give(at, Input::Join(records.clone()));
            scene.give(at, Input::Listed(Some(records.clone())));
        }
        scene.run(2);
    }
}

/// Runs while the name resolves to the running hosts.
fn run(scene: &mut Scene, seconds: u64) {
    let running = scene.running();
    run_listing(scene, &running, &running, seconds);
}

/// `count` pods that have formed a cluster, and `spare` hosts that have not run yet.
fn pods(count: usize, spare: usize, set_up: impl Fn(usize, &mut scene::Agent)) -> Scene {
    let mut scene = Scene::with_agents(count + spare, vec![target("t0", 2)], |at, agent| {
        agent.joins_by_name = true;
        agent.forget_unlisted_after = Some(AFTER);
        set_up(at, agent);
    });
    (count..count + spare).for_each(|at| scene.kill(at));
    run(&mut scene, 10);
    assert_eq!(members(&scene, 0), (count, count));
    scene
}

/// The live members, and all that count.
fn members(scene: &Scene, at: usize) -> (usize, usize) {
    let fleet = scene.node(at).view().fleet().expect("a cluster's view");
    fleet.seen_of_known()
}

/// Only the running nodes are members, and they confirm an outage.
#[track_caller]
fn assert_whole(scene: &mut Scene) {
    let running = scene.running();
    scene.everybody_sees("t0", REFUSED);
    run(scene, 10);
    for &at in &running {
        assert_eq!(members(scene, at), (running.len(), running.len()), "n{at}");
        assert_eq!(scene.state(at, "t0").0, State::Down, "n{at}");
    }
}

fn move_away(scene: &mut Scene, at: usize) {
    scene.kill(at);
    scene.world.readdress(host(at), address(100 + at));
}

#[test]
fn a_graceful_scale_down_needs_no_forgetting() {
    let mut scene = pods(5, 0, |_, agent| agent.forget_unlisted_after = None);
    (1..5).for_each(|at| scene.give(at, Input::Leave(Duration::from_secs(7))));
    run(&mut scene, 8);
    (1..5).for_each(|at| scene.kill(at));
    assert_whole(&mut scene);
}

#[test]
fn killed_pods_are_forgotten_only_with_the_option() {
    for left in [1, 2] {
        let mut scene = pods(5, 0, |_, _| {});
        (left..5).for_each(|at| scene.kill(at));
        run(&mut scene, 8);
        assert_eq!(members(&scene, 0).1, 5, "too early");
        run(&mut scene, SETTLE);
        assert_whole(&mut scene);
    }
    let mut scene = pods(3, 0, |_, agent| agent.forget_unlisted_after = None);
    (1..3).for_each(|at| scene.kill(at));
    run(&mut scene, SETTLE);
    assert_eq!(members(&scene, 0), (1, 3));
}

#[test]
fn pods_that_return_at_new_addresses_replace_themselves() {
    for (replaced, is_wiped) in [(1..3, false), (1..3, true), (0..3, false), (0..3, true)] {
        let mut scene = pods(3, 0, |_, agent| agent.forget_unlisted_after = None);
        for at in replaced.clone() {
            move_away(&mut scene, at);
            if is_wiped {
                scene.disk(at).wipe();
            }
        }
        replaced.for_each(|at| scene.boot(at));
        run(&mut scene, 20);
        assert_whole(&mut scene);
    }
}

#[test]
fn pods_that_were_removed_while_all_were_down_are_forgotten() {
    let mut scene = pods(5, 0, |_, agent| agent.zone = "eu");
    (0..5).for_each(|at| move_away(&mut scene, at));
    (0..2).for_each(|at| scene.boot(at));
    run(&mut scene, 6);
    assert_eq!(members(&scene, 0), (2, 5));
    run(&mut scene, 10);
    // They stay forgotten across a restart, and may still return.
    scene.boot(0);
    assert_whole(&mut scene);
    (2..5).for_each(|at| scene.boot(at));
    run(&mut scene, 10);
    assert_whole(&mut scene);
}

#[test]
fn pods_that_return_under_new_names_inherit_no_dead_members() {
    let mut scene = pods(3, 3, |_, _| {});
    // The last new pod never sees an old one listed, and the first ones are replaced in time.
    for at in 0..3 {
        scene.kill(at);
        scene.boot(3 + at);
        run(&mut scene, 2);
    }
    (3..5).for_each(|at| scene.kill(at));
    run(&mut scene, SETTLE);
    assert_whole(&mut scene);
}

#[test]
fn a_dead_member_whose_address_was_reused_is_forgotten() {
    let mut scene = pods(3, 1, |_, _| {});
    move_away(&mut scene, 2);
    scene.world.readdress(host(3), address(2));
    scene.boot(3);
    run(&mut scene, SETTLE);
    assert_whole(&mut scene);
}

#[test]
fn a_partitioned_minority_gains_no_quorum() {
    let mut scene = pods(3, 2, |_, _| {});
    (1..5).for_each(|other| scene.sever(0, other));
    let assert_minority = |scene: &Scene| {
        assert_eq!(members(scene, 0), (1, 3));
        assert_ne!(scene.state(0, "t0").0, State::Down);
    };
    scene.sees(0, "t0", REFUSED);
    run(&mut scene, SETTLE);
    assert_minority(&scene);
    // The others are replaced beyond the partition, and DNS reports that.
    (1..3).for_each(|at| scene.kill(at));
    (3..5).for_each(|at| scene.boot(at));
    run(&mut scene, SETTLE);
    assert_minority(&scene);
    scene.heal();
    run(&mut scene, SETTLE + 20);
    assert_whole(&mut scene);
}

#[test]
fn a_failed_lookup_restarts_the_wait() {
    let mut scene = pods(3, 0, |_, _| {});
    (1..3).for_each(|at| scene.kill(at));
    for _ in 0..6 {
        run(&mut scene, 8);
        scene.give(0, Input::Listed(None));
    }
    assert_eq!(members(&scene, 0), (1, 3));
}

#[test]
fn a_member_that_was_never_listed_is_not_forgotten() {
    // In another zone it is safe from the start; in the same zone, once it has lived unlisted.
    for (zone, seconds) in [("office", 4), ("", 20)] {
        let mut scene = pods(2, 1, |at, agent| {
            agent.zone = if at == 2 { zone } else { "" };
        });
        scene.boot(2);
        scene.give(2, Input::Join(vec![address(0)]));
        run_listing(&mut scene, &[0, 1], &[0, 1], seconds);
        assert_eq!(members(&scene, 0), (3, 3));
        scene.kill(2);
        run(&mut scene, SETTLE);
        assert_eq!(members(&scene, 0), (2, 3), "{zone}");
    }
}
