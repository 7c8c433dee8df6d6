//! What readers see on every node: votes, and the freshness of new targets.

use super::*;

fn is_contested(scene: &Scene, at: usize) -> bool {
    let votes = scene.node(at).view().get("t0").unwrap().votes();
    votes.is_some_and(|votes| votes.contested)
}

/// How many votes on `t0` are shown as failed, passed and missing.
fn votes(scene: &Scene, at: usize) -> [usize; 3] {
    let votes = scene.node(at).view().get("t0").unwrap().votes().unwrap();
    [Some(false), Some(true), None].map(|passed| {
        votes
            .votes
            .iter()
            .filter(|vote| vote.passed == passed)
            .count()
    })
}

fn every(seconds: u64, name: &str) -> Arc<Definition> {
    Arc::new(Definition {
        interval: Duration::from_secs(seconds),
        ..Definition::clone(&target(name, 2))
    })
}

#[test]
fn contested_clears_once_the_owner_passes_also_after_a_restart_or_takeover() {
    let disruptions: [fn(&mut Scene, usize); 3] = [
        |_, _| {},
        |scene, _| (0..3).for_each(|at| scene.boot(at)),
        |scene, owner| scene.kill(owner),
    ];
    for disrupt in disruptions {
        let mut scene = Scene::new(3, 1);
        scene.run(10);
        let owner = scene.owner_host("t0");
        scene.sees(owner, "t0", REFUSED);
        scene.run(5);
        assert!((0..3).all(|at| is_contested(&scene, at)));
        scene.seen.clear();
        disrupt(&mut scene, owner);
        scene.run(30);
        for at in scene.running() {
            assert!(!is_contested(&scene, at));
            assert_eq!(scene.state(at, "t0"), (State::Up, 1));
        }
    }
}

#[test]
fn votes_that_arrive_after_the_ruling_are_shown_without_a_transition() {
    let slow = Finding::Failed(Reason::Timeout(Phase::Connect));
    for (finding, shown) in [
        (REFUSED, [5, 0, 0]),
        (slow, [5, 0, 0]),
        (Finding::Passed, [4, 1, 0]),
    ] {
        for voter in 1..5 {
            let mut scene = Scene::with_file(5, vec![target("t0", 4)]);
            scene.run(10);
            scene.everybody_sees("t0", REFUSED);
            scene.sees((scene.owner_host("t0") + voter) % 5, "t0", finding);
            scene.run(6);
            for at in 0..5 {
                assert_eq!(votes(&scene, at), shown, "{finding:?}");
                assert_eq!(scene.state(at, "t0"), (State::Down, 2));
            }
        }
    }
}

#[test]
fn votes_after_the_deadline_confirm_an_outage_before_the_next_check() {
    let mut scene = Scene::with_file(3, vec![every(20, "t0")]);
    scene.run(12);
    scene.probe_ms = 2_500;
    scene.everybody_sees("t0", REFUSED);
    while scene.state(0, "t0").0 == State::Up {
        scene.run_ms(100);
    }
    assert_eq!(scene.state(0, "t0").0, State::Unknown);
    scene.run(3);
    assert_eq!(scene.state(0, "t0").0, State::Down);
    assert_eq!(votes(&scene, 0), [3, 0, 0]);
}

#[test]
fn new_targets_are_not_stale_on_any_node_until_their_checks_stop() {
    let stale = |scene: &Scene, at: usize, skew_ms: i64| {
        let (view, now) = (scene.node(at).view(), scene.now());
        let wall = || Wall(1_700_000_000_000 + i64::try_from(now.0 / MS).unwrap() + skew_ms);
        let rows = view.rows(None);
        rows.filter(|row| view.is_stale_remotely(row, now, wall))
            .count()
    };
    // A watermark cannot list as many exceptions as the larger batch needs.
    for (interval, count) in [(20, 9), (30, 150)] {
        let mut scene = Scene::with_file(3, vec![every(20, "old")]);
        scene.run(70);
        for n in 0..count {
            scene.give(
                0,
                Input::Put(Request(n), every(interval, &format!("new{n}"))),
            );
        }
        for step in 0..interval * 8 {
            scene.run_ms(500);
            for (at, skew_ms) in [0, -1_000, 1_000].into_iter().enumerate() {
                assert_eq!(stale(&scene, at, skew_ms), 0, "n{at}, step {step}");
            }
        }
        scene.probe_ms = 1_000_000;
        scene.run(interval * 2 + 7);
        for skew_ms in [0, -3_600_000] {
            assert_eq!(stale(&scene, 0, skew_ms) as u64, count + 1);
        }
    }
}

#[test]
fn isolated_failures_cause_no_disk_writes_in_a_cluster() {
    let file = (0..50).map(|n| every(10, &format!("t{n}")));
    let mut scene = Scene::with_file(3, file.collect());
    scene.run(180);
    let disks = |scene: &mut Scene| [0, 1, 2].map(|at| scene.disk(at).read());
    let before = disks(&mut scene);
    for n in 0..50 {
        scene.seen.clear();
        scene.everybody_sees(&format!("t{n}"), REFUSED);
        scene.run(10);
        assert!(disks(&mut scene) == before, "interval {n}");
    }
}

#[test]
fn failures_of_one_target_do_not_make_the_others_stale() {
    let file = (0..15).map(|n| every(30, &format!("t{n}")));
    let mut scene = Scene::with_file(3, file.collect());
    scene.run(100);
    for n in 0..4 {
        let failing = format!("t{n}");
        scene.everybody_sees(&failing, REFUSED);
        for second in 0..130 {
            if second == 30 * (1 + n % 2) {
                scene.seen.clear();
            }
            scene.run(1);
            let view = scene.node(0).view();
            for row in view.rows(None).filter(|row| row.name() != failing) {
                let freshness = view.freshness(row, scene.now()).unwrap();
                assert!(
                    !freshness.is_stale,
                    "{}, {second} s after {failing}",
                    row.name()
                );
            }
        }
    }
}

#[test]
fn a_watermark_covers_a_new_target_after_its_first_check_although_delays_vary() {
    let mut scene = Scene::new(3, 12);
    scene.run(15);
    for n in 0..12 {
        // With a shorter delay, an update within a round looks older than the previous watermark.
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let link = world::Link::distant(40 - 3 * n);
            scene.world.network.set(host(from), host(to), Some(link));
        }
        let name = format!("new{n}");
        scene.give(0, Input::Put(Request(n), every(3_600, &name)));
        scene.run(5);
        for at in 0..3 {
            let view = scene.node(at).view();
            let freshness = view.freshness(view.get(&name).unwrap(), scene.now());
            assert!(!freshness.unwrap().is_stale, "{name} on n{at}");
        }
    }
}
