//! New nodes whose file has one sample target join a cluster with many.

use world::Link;

use super::*;
use crate::cluster::Notice;
use crate::file::{Cause, File};

/// More than the sender of an exchange may have in flight.
const TARGETS: usize = 300;

fn real_file() -> Vec<Arc<Definition>> {
    let define = |i| Definition {
        interval: Duration::from_secs(3_600),
        labels: Box::new([("note".into(), "x".repeat(4_000).into())]),
        ..Definition::clone(&target(&format!("t{i}"), 0))
    };
    (0..TARGETS).map(define).map(Arc::new).collect()
}

fn sample() -> Vec<Arc<Definition>> {
    vec![target("sample", 0)]
}

fn boot_with(scene: &mut Scene, at: usize, file: Vec<Arc<Definition>>) {
    scene.file = file;
    scene.boot(at);
}

/// Hosts that know each other's addresses, with empty disks and no node running.
fn hosts(count: usize, defect: Option<Defect>) -> Scene {
    let mut scene = Scene::with_agents(count, Vec::new(), |_, agent| agent.defect = defect);
    for at in 0..count {
        scene.kill(at);
        scene.disk(at).wipe();
    }
    scene.run(1);
    scene
}

/// The last `old` hosts have run with the real file for over a minute. The new ones come first by
/// name, which makes them responsible for cleaning up.
fn established(new: usize, old: usize, defect: Option<Defect>) -> Scene {
    let mut scene = hosts(new + old, defect);
    (new..new + old).for_each(|at| boot_with(&mut scene, at, real_file()));
    scene.run(75);
    scene
}

fn set_link(scene: &mut Scene, from: usize, to: usize, link: Option<Link>) {
    scene.world.network.set(host(from), host(to), link);
}

/// Boots the first `new` hosts, and runs until some of the data of host `new` has reached host 0.
fn begin_sync(scene: &mut Scene, new: usize) {
    let slow = Link {
        bytes_per_second: 150_000,
        queue_bytes: 1 << 20,
        ..Link::distant(1)
    };
    for at in 0..new {
        set_link(scene, new, at, Some(slow.clone()));
        boot_with(scene, at, sample());
    }
    for _ in 0..1_000 {
        scene.run_ms(20);
        if scene.node(0).cluster.names_in_file().count() > 1 {
            return scene.run_ms(20);
        }
    }
    panic!("nothing has arrived");
}

fn shown(scene: &Scene, at: usize) -> usize {
    scene.node(at).view().rows(None).count()
}

fn has_published(scene: &Scene, at: usize) -> bool {
    let name = format!("n{at}");
    let mut notices = scene.hosts.iter().flat_map(|agent| &agent.notices);
    notices.any(|notice| matches!(notice, Notice::Revision { by, .. } if **by == name))
}

/// Runs for a while, in which `source` must never lose a target. Then all nodes have its targets.
fn assert_config_is_kept(scene: &mut Scene, source: usize) {
    for _ in 0..120 {
        scene.run_ms(250);
        assert!(shown(scene, source) >= TARGETS);
        assert!(scene.node(source).cluster.names_in_file().count() >= TARGETS);
    }
    for at in scene.running() {
        assert_eq!(shown(scene, at), TARGETS, "n{at}");
        assert!(scene.node(at).view().fleet().unwrap().is_ready, "n{at}");
    }
}

#[test]
fn a_node_with_a_slow_disk_publishes_nothing_when_it_joins() {
    for defect in [None, Some(Defect::ChoosesBeforeSync)] {
        let mut scene = established(1, 2, defect);
        scene.disk(0).latency = Some(Duration::from_secs(4));
        boot_with(&mut scene, 0, sample());
        scene.run(8);
        scene.disk(0).latency = Some(Duration::from_millis(3));
        if defect.is_none() {
            assert_config_is_kept(&mut scene, 1);
        }
        scene.run(30);
        assert_eq!(has_published(&scene, 0), defect.is_some());
    }
}

#[test]
fn two_new_nodes_do_not_take_each_other_for_the_cluster() {
    for delay_ms in [100, 700] {
        let mut scene = established(2, 1, None);
        for at in 0..2 {
            set_link(&mut scene, 2, at, Some(Link::distant(delay_ms)));
            boot_with(&mut scene, at, sample());
        }
        scene.run(10);
        (0..2).for_each(|at| set_link(&mut scene, 2, at, None));
        assert_config_is_kept(&mut scene, 2);
        assert!(!has_published(&scene, 0) && !has_published(&scene, 1));
    }
}

#[test]
fn new_nodes_wait_for_a_source_that_died_during_the_sync_even_after_a_restart() {
    for (new, restarts) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut scene = established(new, 1, None);
        begin_sync(&mut scene, new);
        (0..new).for_each(|at| scene.sever(at, new));
        scene.kill(new);
        if restarts {
            (0..new).for_each(|at| scene.boot(at));
        }
        scene.run(700);
        assert!(scene.node(0).cluster.names_in_file().count() < TARGETS);
        assert!(!(0..new).any(|at| has_published(&scene, at)));
        scene.heal();
        (0..new).for_each(|at| set_link(&mut scene, new, at, None));
        boot_with(&mut scene, new, real_file());
        assert_config_is_kept(&mut scene, new);
    }
}

#[test]
fn an_operator_can_end_the_wait_for_a_dead_source() {
    for forgets in [true, false] {
        let mut scene = established(1, 1, None);
        begin_sync(&mut scene, 1);
        scene.sever(0, 1);
        scene.kill(1);
        scene.run(30);
        match forgets {
            true => scene.give(0, Input::Forget(Request(1), "n1".into())),
            false => scene.reload(0, Cause::Forced),
        }
        scene.run(15);
        assert!(scene.node(0).view().fleet().unwrap().is_ready);
        assert!(forgets || scene.state(0, "sample").0 == State::Up);
    }
}

#[test]
fn a_reload_during_the_sync_takes_effect_after_it_unless_it_was_automatic() {
    for (cause, count) in [(Cause::Asked, 2), (Cause::Changed, TARGETS)] {
        let mut scene = established(1, 1, None);
        begin_sync(&mut scene, 1);
        let edited = vec![target("t0", 0), target("t1", 0)];
        let file = File {
            cause,
            ..edited.into()
        };
        scene.give(0, Input::Load(file));
        set_link(&mut scene, 1, 0, None);
        scene.run(30);
        assert_eq!(
            [shown(&scene, 0), shown(&scene, 1)],
            [count; 2],
            "{cause:?}"
        );
    }
}

#[test]
fn a_node_that_chose_alone_yields_to_an_established_cluster_even_if_it_is_older() {
    for old in [1, 2] {
        let mut scene = hosts(1 + old, None);
        (1..=old).for_each(|at| scene.sever(0, at));
        boot_with(&mut scene, 0, sample());
        scene.run(200);
        assert_eq!(scene.state(0, "sample").0, State::Up);
        for at in 1..=old {
            // Its first node has no configured peers.
            scene.hosts[at].is_seed = at == 1;
            boot_with(&mut scene, at, real_file());
        }
        scene.run(70);
        scene.heal();
        assert_config_is_kept(&mut scene, 1);
    }
}

#[test]
fn a_node_that_chose_alone_does_not_delete_the_entries_of_an_unfinished_sync() {
    let mut scene = established(1, 1, None);
    scene.sever(0, 1);
    boot_with(&mut scene, 0, sample());
    scene.run(20);
    scene.heal();
    begin_sync(&mut scene, 1);
    scene.sever(0, 1);
    scene.run(90);
    scene.heal();
    set_link(&mut scene, 1, 0, None);
    assert_config_is_kept(&mut scene, 1);
}

#[test]
fn a_new_cluster_starts_although_some_peers_are_missing() {
    for (count, running) in [(3, 1), (3, 2), (5, 3), (16, 15)] {
        let mut scene = hosts(count, None);
        (0..running).for_each(|at| boot_with(&mut scene, at, sample()));
        scene.run(12);
        for at in 0..running {
            assert_eq!(
                scene.state(at, "sample").0,
                State::Up,
                "{running} of {count}"
            );
        }
    }
}

#[test]
fn new_nodes_that_replace_the_author_of_the_config_do_not_change_it() {
    for (new, old) in [(1, 2), (2, 2), (1, 3)] {
        let mut scene = established(new, old, None);
        // The other nodes have not read the edited file.
        scene.file.push(target("added", 0));
        scene.reload(new, Cause::Asked);
        scene.run(5);
        scene.kill(new);
        scene.run(20);
        (0..new).for_each(|at| boot_with(&mut scene, at, sample()));
        scene.run(700);
        for at in scene.running() {
            assert_eq!(shown(&scene, at), TARGETS + 1, "n{at} of {new} and {old}");
        }
    }
}

#[test]
fn a_restart_with_an_edit_takes_effect_although_another_node_keeps_an_old_file() {
    let mut scene = established(0, 2, None);
    scene.file.push(target("added", 0));
    scene.reload(0, Cause::Asked);
    scene.run(5);
    boot_with(&mut scene, 0, sample());
    scene.run(20);
    assert_eq!([shown(&scene, 0), shown(&scene, 1)], [1, 1]);
}

#[test]
fn an_older_standalone_node_adopts_the_config_of_the_single_node_that_it_joins() {
    let mut scene = hosts(2, None);
    scene.hosts[0].is_standalone = true;
    scene.hosts.iter_mut().for_each(|it| it.is_seed = true);
    boot_with(&mut scene, 0, sample());
    scene.run(10);
    boot_with(&mut scene, 1, real_file());
    scene.run(75);
    (scene.hosts[0].is_standalone, scene.hosts[0].is_seed) = (false, false);
    boot_with(&mut scene, 0, sample());
    assert_config_is_kept(&mut scene, 1);
}
