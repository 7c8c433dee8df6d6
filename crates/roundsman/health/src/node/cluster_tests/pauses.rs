//! Pauses that operators set on any node.

use super::*;
use crate::targets::{Pause, Pauses, Selector};
use model::{DownIf, Locations, zone_check_name};

fn name(name: &str) -> Selector {
    Selector::Name(name.into())
}

fn team(value: &str) -> Selector {
    Selector::Labels([("team".into(), value.into())].into())
}

fn of_team(name: &str, team: &str) -> Arc<Definition> {
    changed(target(name, 2), |it| {
        it.labels = [("team".into(), team.into())].into()
    })
}

fn teams() -> TestCluster {
    let file = [("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b")];
    TestCluster::with_file(3, file.map(|(name, team)| of_team(name, team)).into()).after(10)
}

fn pause(cluster: &mut TestCluster, at: usize, selector: Selector, seconds: Option<i64>) {
    let since = cluster.wall(at);
    let pause = Pause {
        since,
        until: seconds.map(|seconds| Wall(since.0 + seconds * 1_000)),
        node: format!("n{at}").into(),
        by: "ops".into(),
        comment: "".into(),
        except: BTreeSet::new(),
    };
    let input = Input::Pause(Request(1), vec![selector], Box::new(pause));
    cluster.handle(at, input);
}

fn resume(cluster: &mut TestCluster, at: usize, selector: Selector) {
    cluster.handle(at, Input::Resume(Request(2), vec![selector]));
}

/// Asserts on every node that exactly these targets are paused and unchecked, and that the others
/// are up, fresh and checked once per interval. Takes 12 s.
#[track_caller]
fn assert_paused(cluster: &mut TestCluster, paused: &[&str]) {
    cluster.run(8);
    let from = cluster.now();
    cluster.run(4);
    for at in cluster.running() {
        let view = cluster.view(at);
        for row in view.rows(None) {
            let checks = cluster.probes_of(row.name(), from, cluster.now());
            let is_stale = cluster.is_stale(at, row.name());
            let expected = if paused.contains(&row.name()) {
                (State::Paused, 0, false)
            } else {
                (State::Up, 4, false)
            };
            let name = row.name();
            assert_eq!((row.state(), checks, is_stale), expected, "{name}, n{at}");
        }
    }
}

#[test]
fn a_pause_survives_crashes_reloads_and_restarts() {
    let mut cluster = teams();
    pause(&mut cluster, 0, name("a1"), None);
    cluster.run_until(1, 20_000, |it| !it.hosts[0].replies.is_empty());
    cluster.kill(0);
    cluster.run(20);
    assert_paused(&mut cluster, &["a1"]);
    cluster.boot(0);
    Arc::make_mut(&mut cluster.file[0]).confirm = 1;
    (0..3).for_each(|at| cluster.reload(at, Cause::Requested));
    cluster.run(10);
    let before = cluster.state(0, "a1");
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.boot(at));
    cluster.run(10);
    assert_paused(&mut cluster, &["a1"]);
    assert_eq!(cluster.state(1, "a1"), before);
    resume(&mut cluster, 2, name("a1"));
    assert_paused(&mut cluster, &[]);
}

#[test]
fn a_pause_by_label_covers_the_currently_matching_targets_except_those_resumed_by_name() {
    let mut cluster = teams();
    pause(&mut cluster, 0, team("a"), None);
    cluster.handle(1, Input::Put(Request(3), of_team("new", "a")));
    assert_paused(&mut cluster, &["a1", "a2", "a3", "new"]);
    resume(&mut cluster, 1, name("a1"));
    resume(&mut cluster, 2, name("a2"));
    cluster.handle(1, Input::Put(Request(3), of_team("new", "b")));
    assert_paused(&mut cluster, &["a3"]);
    pause(&mut cluster, 0, name("a1"), None);
    pause(&mut cluster, 0, name("b1"), None);
    assert_paused(&mut cluster, &["a1", "a3", "b1"]);
    resume(&mut cluster, 2, team("a"));
    assert_paused(&mut cluster, &["b1"]);
    resume(&mut cluster, 2, team("a"));
    cluster.run(1);
    assert_eq!(cluster.hosts[2].replies.last().unwrap().1, Answer::NotFound);
}

#[test]
fn a_wrong_clock_on_one_node_does_not_change_the_length_of_a_pause() {
    for (wrong, skew_ms) in [(0, 3_600_000), (0, -3_600_000), (1, 3_600_000)] {
        let mut cluster = teams();
        cluster.hosts[wrong].skew_ms = skew_ms;
        cluster.run(3);
        pause(&mut cluster, 0, name("a1"), Some(14));
        assert_paused(&mut cluster, &["a1"]);
        assert_paused(&mut cluster, &[]);
        assert_eq!(cluster.view(2).pauses().iter().count(), 0);
    }
}

#[test]
fn a_pause_expires_on_time_after_restarts_and_without_the_node_that_set_it() {
    for survivors in [0..3, 1..3] {
        let mut cluster = teams();
        pause(&mut cluster, 0, name("a1"), Some(200));
        cluster.run(140);
        (0..3).for_each(|at| cluster.kill(at));
        survivors.for_each(|at| cluster.boot(at));
        cluster.run(46);
        assert_paused(&mut cluster, &["a1"]);
        assert_paused(&mut cluster, &[]);
    }
}

#[test]
fn extending_a_pause_wins_over_its_concurrent_expiry() {
    let mut cluster = teams();
    pause(&mut cluster, 0, name("a1"), Some(4));
    cluster.run(2);
    cluster.isolate(2);
    pause(&mut cluster, 2, name("a1"), None);
    cluster.run(5);
    cluster.heal();
    cluster.run(30);
    assert_paused(&mut cluster, &["a1"]);
}

#[test]
fn a_resumed_target_is_checked_without_waiting_for_its_interval() {
    let mut cluster = TestCluster::with_file(3, vec![every(86_400, "daily")]).after(10);
    pause(&mut cluster, 0, name("daily"), Some(5));
    cluster.run(12);
    assert_eq!(cluster.state(1, "daily"), (State::Up, 4));
}

#[test]
fn a_target_whose_file_ends_its_pause_is_checked_at_once() {
    let names = ["a", "b", "c", "d"];
    let file = |is_paused| {
        let target = |name| changed(every(86_400, name), |it| it.paused = is_paused);
        Vec::from(names.map(target))
    };
    for hosts in [1, 3] {
        let mut cluster = TestCluster::with_file(hosts, file(false)).after(10);
        for (is_paused, state) in [(true, State::Paused), (false, State::Up)] {
            cluster.load_file(0, file(is_paused));
            cluster.run(10);
            assert_eq!(names.map(|it| cluster.state(0, it).0), [state; 4]);
        }
    }
}

#[test]
fn a_pause_stops_the_checks_from_every_zone() {
    let zones = ["eu", "us"];
    let from = Locations::Each(Some(Locations::zones(zones)), DownIf::Any);
    let shop = located("shop", from);
    let mut cluster = TestCluster::with_agents(2, vec![shop], |at, it| it.zone = zones[at]);
    cluster.run(15);
    pause(&mut cluster, 0, name("shop"), Some(10));
    for (state, checks) in [(State::Paused, 0), (State::Up, 3)] {
        cluster.run(6);
        let from = cluster.now();
        cluster.run(3);
        for zone in zones {
            let check = zone_check_name("shop", zone);
            assert_eq!(cluster.probes_of(&check, from, cluster.now()), checks);
        }
        assert_eq!(cluster.state(1, "shop").0, state);
    }
}

#[test]
fn pauses_past_the_limit_are_refused() {
    let mut cluster = teams();
    for n in 0..=Pauses::BY_LABEL_MAX {
        pause(&mut cluster, 0, team(&n.to_string()), None);
    }
    cluster.run(2);
    let replies = cluster.hosts[0].replies.iter();
    assert_eq!(replies.filter(|it| it.1 == Answer::Full).count(), 1);
    let stored = cluster.view(1).pauses().iter().count();
    assert_eq!(stored, Pauses::BY_LABEL_MAX);
}

#[test]
fn all_nodes_converge_after_random_pauses_restarts_and_partitions() {
    for seed in 0..20 {
        let (mut rng, mut cluster) = (base::Rng::new(seed), teams());
        for _ in 0..25 {
            let at = usize::try_from(rng.below(3)).unwrap();
            let selector = match rng.below(5) {
                0 => team("a"),
                1 => team("b"),
                n => name(&format!("a{}", n - 1)),
            };
            match rng.below(9) {
                0 | 1 => pause(&mut cluster, at, selector, None),
                2 | 3 => pause(&mut cluster, at, selector, Some(2)),
                4 | 5 => resume(&mut cluster, at, selector),
                6 => cluster.boot(at),
                7 => cluster.partition(at, (at + 1) % 3),
                _ => cluster.heal(),
            }
            cluster.run_ms(rng.below(2) * rng.below(3_000));
        }
        cluster.heal();
        cluster.run(40);
        let view = Arc::clone(cluster.view(0));
        for at in 1..3 {
            assert_eq!(cluster.view(at).pauses(), view.pauses(), "{seed}");
        }
        assert!(view.pauses().iter().all(|it| it.1.until.is_none()));
        let rows = view.rows(None);
        let paused = rows.filter(|row| view.pauses().of(row).next().is_some());
        assert_paused(&mut cluster, &Vec::from_iter(paused.map(Row::name)));
    }
}
