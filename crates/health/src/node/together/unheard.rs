//! What an owner does about those who say nothing, and about what it was told and does not show yet.

use super::*;

/// Before anybody suspects anybody.
#[test]
fn who_says_nothing_at_all_is_not_asked_twice_while_others_live() {
    let mut file: Vec<_> = (0..6).map(|i| target(&format!("t{i}"), 1)).collect();
    file.sort_by(|a, b| a.name.cmp(&b.name));
    let mut scene = Scene::with_file(5, file);
    scene.run(10);
    let owner = scene.owner_host("t1");
    scene.everybody_sees("t1", REFUSED);
    let asked = |scene: &Scene| {
        let notices = scene.hosts[owner].notices.iter();
        let of = notices.filter_map(|notice| match notice {
            crate::cluster::Notice::Asked { of, .. } => Some(of.clone()),
            _ => None,
        });
        of.collect::<Vec<_>>()
    };
    scene.run_ms(1_900);
    while asked(&scene).is_empty() {
        // Who would be asked is cut off: it is the next in the target's order.
        let order = scene.node(owner).view().clone();
        let row = order.get("t1").expect("it is defined");
        let next = order.owners(row.slot).nth(1).expect("five live");
        let next: usize = next[1..].parse().expect("n and a number");
        (0..5).for_each(|at| {
            scene.sever(at, next);
        });
        scene.run_ms(50);
    }
    scene.run_ms(2_600);
    let asked = asked(&scene);
    assert!(asked.len() >= 2 && asked[0] != asked[1], "{asked:?}");
    assert_eq!(scene.state(owner, "t1").0, State::Down);
}

/// What it supersedes has reached its store, and is not on its disk yet.
#[test]
fn an_owner_with_a_slow_disk_writes_nothing_that_is_older_than_what_it_was_told() {
    let mut scene = Scene::new(3, 9);
    scene.run(10);
    let name = (0..9)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 0)
        .unwrap();
    for other in [1, 2] {
        scene.sever(0, other);
    }
    scene.run(15);
    for _ in 0..2 {
        for finding in [REFUSED, Finding::Passed] {
            [1, 2]
                .into_iter()
                .for_each(|at| scene.sees(at, &name, finding));
            scene.run(8);
        }
    }
    assert_eq!(scene.state(1, &name), (State::Up, 5));
    scene.disk(0).latency = Some(Duration::from_secs(4));
    scene.heal();
    scene.sees(0, &name, REFUSED);
    for _ in 0..30 {
        scene.run_ms(500);
        for at in 0..3 {
            let shown = scene.state(at, &name);
            assert!(at == 0 || shown.1 >= 5, "{shown:?} on n{at}");
        }
    }
}

fn cut(scene: &mut Scene, some: &[usize], others: &[usize]) {
    for (&a, &b) in some.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
        scene.sever(a, b);
    }
}

/// Starts a host anew on an empty disk.
fn begin_anew(scene: &mut Scene, at: usize) {
    scene.kill(at);
    scene.disk(at).wipe();
    scene.boot(at);
}

#[test]
fn a_newcomer_that_finds_nobody_where_others_should_be_confirms_nothing() {
    let mut scene = Scene::new(3, 3);
    scene.run(5);
    cut(&mut scene, &[0], &[1, 2]);
    // A packet that is still in flight would count as contact with a peer.
    scene.run(1);
    begin_anew(&mut scene, 0);
    scene.sees(0, "t1", REFUSED);
    scene.run(20);
    assert_eq!(scene.state(0, "t1").0, State::Unknown);
    // Nor does it after a restart.
    scene.kill(0);
    scene.boot(0);
    scene.run(20);
    assert_eq!(scene.state(0, "t1").0, State::Unknown);
    assert_eq!(scene.state(1, "t1"), (State::Up, 1));
    scene.heal();
    scene.everybody_sees("t1", REFUSED);
    scene.run(10);
    assert_eq!(scene.state(0, "t1").0, State::Down);
}

/// The one remembers all five, the other has met nobody but this one.
#[test]
fn two_of_five_confirm_nothing_though_one_of_them_has_lost_its_memory() {
    let mut scene = Scene::new(5, 8);
    scene.run(8);
    cut(&mut scene, &[0, 1], &[2, 3, 4]);
    scene.kill(0);
    scene.kill(1);
    scene.boot(1);
    begin_anew(&mut scene, 0);
    scene.run(8);
    (0..8).for_each(|i| scene.everybody_sees(&format!("t{i}"), REFUSED));
    scene.run(20);
    for (at, i) in (0..2).flat_map(|at| (0..8).map(move |i| (at, i))) {
        let state = scene.state(at, &format!("t{i}")).0;
        assert_eq!(state, State::Unknown, "t{i} on n{at}");
    }
    assert_eq!(scene.state(2, "t0").0, State::Down);
}

/// Owners that are asked rarely have no news for each other every second.
#[test]
fn what_is_checked_rarely_is_fresh_though_its_owner_has_no_news() {
    for (hosts, interval) in [(4, 30), (6, 30), (12, 5), (13, 30)] {
        let targets = 60;
        let file = (0..targets).map(|i| {
            Arc::new(Definition {
                interval: Duration::from_secs(interval),
                ..Definition::clone(&target(&format!("t{i}"), 2))
            })
        });
        let mut scene = Scene::with_file(hosts, file.collect());
        scene.run(120);
        for _ in 0..30 {
            scene.run(2);
            for (at, i) in (0..hosts).flat_map(|at| (0..targets).map(move |i| (at, i))) {
                let view = scene.node(at).view();
                let row = view.get(&format!("t{i}")).expect("it is defined");
                let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
                assert!(
                    !freshness.is_stale,
                    "t{i} on n{at} of {hosts}: {freshness:?}"
                );
            }
        }
    }
}
