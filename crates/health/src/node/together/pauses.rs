//! Pauses that operators set on any node.

use super::*;
use crate::definition::{DownIf, Locations, zone_check_name};
use crate::pause::{Pause, Pauses, Selector};

fn name(name: &str) -> Selector {
    Selector::Name(name.into())
}

fn team(value: &str) -> Selector {
    Selector::Labels([("team".into(), value.into())].into())
}

fn of_team(name: &str, team: &str) -> Arc<Definition> {
    Arc::new(Definition {
        labels: [("team".into(), team.into())].into(),
        ..Definition::clone(&target(name, 2))
    })
}

fn teams() -> Scene {
    let file = [("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b")];
    let mut scene = Scene::with_file(3, file.map(|(name, team)| of_team(name, team)).into());
    scene.run(10);
    scene
}

fn pause(scene: &mut Scene, at: usize, selector: Selector, seconds: Option<i64>) {
    let since = scene.node(at).clock.wall(scene.now());
    let pause = Pause {
        since,
        until: seconds.map(|seconds| Wall(since.0 + seconds * 1_000)),
        node: format!("n{at}").into(),
        by: "ops".into(),
        comment: "".into(),
        except: BTreeSet::new(),
    };
    let input = Input::Pause(Request(1), vec![selector], Box::new(pause));
    scene.give(at, input);
}

fn resume(scene: &mut Scene, at: usize, selector: Selector) {
    scene.give(at, Input::Resume(Request(2), vec![selector]));
}

/// Asserts on every node that exactly these targets are paused and unchecked, and that the others
/// are up, fresh and checked once per interval. Takes 12 s.
#[track_caller]
fn assert_paused(scene: &mut Scene, paused: &[&str]) {
    scene.run(8);
    let from = scene.now();
    scene.run(4);
    for at in scene.running() {
        let view = scene.node(at).view();
        for row in view.rows(None) {
            let checks = scene.probes_of(row.name(), from, scene.now());
            let is_stale = view.freshness(row, scene.now()).unwrap().is_stale;
            let expected = match paused.contains(&row.name()) {
                true => (State::Paused, 0, false),
                false => (State::Up, 4, false),
            };
            let name = row.name();
            assert_eq!((row.state(), checks, is_stale), expected, "{name}, n{at}");
        }
    }
}

#[test]
fn a_pause_survives_its_node_a_reload_and_a_restart_of_all_nodes() {
    let mut scene = teams();
    pause(&mut scene, 0, name("a1"), None);
    while scene.hosts[0].replies.is_empty() {
        scene.run_ms(1);
    }
    scene.kill(0);
    scene.run(20);
    assert_paused(&mut scene, &["a1"]);
    scene.boot(0);
    Arc::make_mut(&mut scene.file[0]).confirm = 1;
    (0..3).for_each(|at| scene.reload(at, crate::file::Cause::Asked));
    scene.run(10);
    let before = scene.state(0, "a1");
    (0..3).for_each(|at| scene.kill(at));
    (0..3).for_each(|at| scene.boot(at));
    scene.run(10);
    assert_paused(&mut scene, &["a1"]);
    assert_eq!(scene.state(1, "a1"), before);
    resume(&mut scene, 2, name("a1"));
    assert_paused(&mut scene, &[]);
}

#[test]
fn a_pause_by_label_follows_the_labels_and_keeps_concurrent_exceptions() {
    let mut scene = teams();
    pause(&mut scene, 0, team("a"), None);
    scene.give(1, Input::Put(Request(3), of_team("new", "a")));
    assert_paused(&mut scene, &["a1", "a2", "a3", "new"]);
    resume(&mut scene, 1, name("a1"));
    resume(&mut scene, 2, name("a2"));
    scene.give(1, Input::Put(Request(3), of_team("new", "b")));
    assert_paused(&mut scene, &["a3"]);
    pause(&mut scene, 0, name("a1"), None);
    pause(&mut scene, 0, name("b1"), None);
    assert_paused(&mut scene, &["a1", "a3", "b1"]);
    resume(&mut scene, 2, team("a"));
    assert_paused(&mut scene, &["b1"]);
    resume(&mut scene, 2, team("a"));
    scene.run(1);
    assert_eq!(scene.hosts[2].replies.last().unwrap().1, Answer::NotFound);
}

#[test]
fn no_wrong_clock_shortens_or_extends_a_pause() {
    for (wrong, skew_ms) in [(0, 3_600_000), (0, -3_600_000), (1, 3_600_000)] {
        let mut scene = teams();
        scene.hosts[wrong].skew_ms = skew_ms;
        scene.run(3);
        pause(&mut scene, 0, name("a1"), Some(14));
        assert_paused(&mut scene, &["a1"]);
        assert_paused(&mut scene, &[]);
        assert_eq!(scene.node(2).view().pauses().iter().count(), 0);
    }
}

#[test]
fn a_pause_expires_on_time_after_restarts_and_without_its_node() {
    for survivors in [0..3, 1..3] {
        let mut scene = teams();
        pause(&mut scene, 0, name("a1"), Some(200));
        scene.run(140);
        (0..3).for_each(|at| scene.kill(at));
        survivors.for_each(|at| scene.boot(at));
        scene.run(46);
        assert_paused(&mut scene, &["a1"]);
        assert_paused(&mut scene, &[]);
    }
}

#[test]
fn an_extension_wins_over_a_concurrent_expiry() {
    let mut scene = teams();
    pause(&mut scene, 0, name("a1"), Some(4));
    scene.run(2);
    (0..2).for_each(|other| scene.sever(2, other));
    pause(&mut scene, 2, name("a1"), None);
    scene.run(5);
    scene.heal();
    scene.run(30);
    assert_paused(&mut scene, &["a1"]);
}

#[test]
fn a_resumed_target_is_checked_without_waiting_for_its_interval() {
    let daily = Definition {
        interval: Duration::from_hours(24),
        ..Definition::clone(&target("daily", 2))
    };
    let mut scene = Scene::with_file(3, vec![Arc::new(daily)]);
    scene.run(10);
    pause(&mut scene, 0, name("daily"), Some(5));
    scene.run(12);
    assert_eq!(scene.state(1, "daily"), (State::Up, 4));
}

#[test]
fn a_pause_stops_the_checks_from_every_zone() {
    let zones = ["eu", "us"];
    let shop = Definition {
        from: Some(Locations::Each(Some(Locations::zones(zones)), DownIf::Any)),
        ..Definition::clone(&target("shop", 2))
    };
    let mut scene = Scene::with_agents(2, vec![Arc::new(shop)], |at, it| it.zone = zones[at]);
    scene.run(15);
    pause(&mut scene, 0, name("shop"), Some(10));
    for (state, checks) in [(State::Paused, 0), (State::Up, 3)] {
        scene.run(6);
        let from = scene.now();
        scene.run(3);
        for zone in zones {
            let check = zone_check_name("shop", zone);
            assert_eq!(scene.probes_of(&check, from, scene.now()), checks);
        }
        assert_eq!(scene.state(1, "shop").0, state);
    }
}

#[test]
fn pauses_past_the_limit_are_refused() {
    let mut scene = teams();
    for n in 0..=Pauses::BY_LABEL_MAX {
        pause(&mut scene, 0, team(&n.to_string()), None);
    }
    scene.run(2);
    let replies = scene.hosts[0].replies.iter();
    assert_eq!(replies.filter(|it| it.1 == Answer::Full).count(), 1);
    let stored = scene.node(1).view().pauses().iter().count();
    assert_eq!(stored, Pauses::BY_LABEL_MAX);
}

#[test]
fn all_nodes_converge_after_random_pauses_restarts_and_partitions() {
    for seed in 0..20 {
        let (mut rng, mut scene) = (base::Rng::new(seed), teams());
        for _ in 0..25 {
            let at = usize::try_from(rng.below(3)).unwrap();
            let selector = match rng.below(5) {
                0 => team("a"),
                1 => team("b"),
                n => name(&format!("a{}", n - 1)),
            };
            match rng.below(9) {
                0 | 1 => pause(&mut scene, at, selector, None),
                2 | 3 => pause(&mut scene, at, selector, Some(2)),
                4 | 5 => resume(&mut scene, at, selector),
                6 => scene.boot(at),
                7 => scene.sever(at, (at + 1) % 3),
                _ => scene.heal(),
            }
            scene.run_ms(rng.below(2) * rng.below(3_000));
        }
        scene.heal();
        scene.run(40);
        let view = Arc::clone(scene.node(0).view());
        for at in 1..3 {
            assert_eq!(scene.node(at).view().pauses(), view.pauses(), "{seed}");
        }
        assert!(view.pauses().iter().all(|it| it.1.until.is_none()));
        let rows = view.rows(None);
        let paused = rows.filter(|row| view.pauses().of(row).next().is_some());
        assert_paused(&mut scene, &Vec::from_iter(paused.map(Row::name)));
    }
}
