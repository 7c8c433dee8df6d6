//! The votes and the freshness of new targets, as every node's view shows them.

use super::*;

fn is_contested(cluster: &TestCluster, at: usize) -> bool {
    let votes = cluster.row(at, "t0").votes();
    votes.is_some_and(|votes| votes.contested)
}

/// How many votes on `t0` are shown as failed, passed and missing.
fn votes(cluster: &TestCluster, at: usize) -> [usize; 3] {
    let votes = cluster.row(at, "t0").votes().unwrap();
    let count = |passed| votes.votes.iter().filter(|it| it.passed == passed).count();
    [Some(false), Some(true), None].map(count)
}

#[test]
fn a_passing_check_clears_contested_votes_even_after_a_restart_or_takeover() {
    let disruptions: [fn(&mut TestCluster, usize); 3] = [
        |_, _| {},
        |cluster, _| (0..3).for_each(|at| cluster.boot(at)),
        |cluster, owner| cluster.kill(owner),
    ];
    for disrupt in disruptions {
        let mut cluster = TestCluster::settled(3, 1);
        let owner = cluster.owner_host("t0");
        cluster.sees(owner, "t0", REFUSED);
        cluster.run(5);
        assert!((0..3).all(|at| is_contested(&cluster, at)));
        cluster.seen.clear();
        disrupt(&mut cluster, owner);
        cluster.run(30);
        for at in cluster.running() {
            assert!(!is_contested(&cluster, at));
            assert_eq!(cluster.state(at, "t0"), (State::Up, 1));
        }
    }
}

#[test]
fn votes_that_arrive_after_the_decision_are_shown_without_a_transition() {
    for (result, shown) in [
        (REFUSED, [5, 0, 0]),
        (TIMEOUT, [5, 0, 0]),
        (CheckResult::Passed, [4, 1, 0]),
    ] {
        for voter in 1..5 {
            let mut cluster = TestCluster::with_file(5, vec![target("t0", 4)]).after(10);
            cluster.all_see("t0", REFUSED);
            cluster.sees((cluster.owner_host("t0") + voter) % 5, "t0", result);
            cluster.run(6);
            for at in 0..5 {
                assert_eq!(votes(&cluster, at), shown, "{result:?}");
                assert_eq!(cluster.state(at, "t0"), (State::Down, 2));
            }
        }
    }
}

#[test]
fn votes_after_the_deadline_confirm_an_outage_before_the_next_check() {
    let mut cluster = TestCluster::with_file(3, vec![every(20, "t0")]).after(12);
    cluster.probe_ms = 2_500;
    cluster.all_see("t0", REFUSED);
    cluster.run_until(100, 2_000, |it| it.state(0, "t0").0 != State::Up);
    assert_eq!(cluster.state(0, "t0").0, State::Unknown);
    cluster.run(3);
    assert_eq!(cluster.state(0, "t0").0, State::Down);
    assert_eq!(votes(&cluster, 0), [3, 0, 0]);
}

#[test]
fn new_targets_are_not_stale_on_any_node_until_their_checks_stop() {
    let stale = |cluster: &TestCluster, at: usize, skew_ms: i64| {
        let (view, now) = (cluster.view(at), cluster.now());
        let wall = || Wall(1_700_000_000_000 + i64::try_from(now.0 / MS).unwrap() + skew_ms);
        let rows = view.rows(None);
        rows.filter(|row| view.is_stale_remotely(row, now, wall))
            .count()
    };
    // A watermark lists the new targets that it does not cover yet. Test 9 targets, which fit in that list,
    // and 150 targets, which do not.
    for (interval, count) in [(20, 9), (30, 150)] {
        let mut cluster = TestCluster::with_file(3, vec![every(20, "old")]).after(70);
        for n in 0..count {
            cluster.handle(
                0,
                Input::Put(Request(n), every(interval, &format!("new{n}"))),
            );
        }
        for step in 0..interval * 8 {
            cluster.run_ms(500);
            for (at, skew_ms) in [0, -1_000, 1_000].into_iter().enumerate() {
                assert_eq!(stale(&cluster, at, skew_ms), 0, "n{at}, step {step}");
            }
        }
        cluster.probe_ms = 1_000_000;
        cluster.run(interval * 2 + 7);
        for skew_ms in [0, -3_600_000] {
            assert_eq!(stale(&cluster, 0, skew_ms) as u64, count + 1);
        }
    }
}

#[test]
fn single_failed_checks_cause_no_disk_writes_in_a_cluster() {
    let mut cluster = TestCluster::with_file(3, numbered_every(50, 10)).after(180);
    let disks = |cluster: &mut TestCluster| [0, 1, 2].map(|at| cluster.disk(at).read());
    let before = disks(&mut cluster);
    for n in 0..50 {
        cluster.seen.clear();
        cluster.all_see(&format!("t{n}"), REFUSED);
        cluster.run(10);
        assert!(disks(&mut cluster) == before, "interval {n}");
    }
}

#[test]
fn failures_of_one_target_do_not_make_the_others_stale() {
    let mut cluster = TestCluster::with_file(3, numbered_every(15, 30)).after(100);
    for n in 0..4 {
        let failing = format!("t{n}");
        cluster.all_see(&failing, REFUSED);
        for second in 0..130 {
            if second == 30 * (1 + n % 2) {
                cluster.seen.clear();
            }
            cluster.run(1);
            for name in cluster.stale_targets(0) {
                assert_eq!(name, failing, "{second} s after the failure");
            }
        }
    }
}

#[test]
fn a_watermark_covers_a_new_target_after_its_first_check_although_delays_vary() {
    let mut cluster = TestCluster::new(3, 12).after(15);
    for n in 0..12 {
        // Shorten the network delay each time, so that a new watermark appears older than the previous one.
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let link = world::Link::distant(40 - 3 * n);
            cluster.world.network.set(host(from), host(to), Some(link));
        }
        let name = format!("new{n}");
        cluster.handle(0, Input::Put(Request(n), every(3_600, &name)));
        cluster.run(5);
        for at in 0..3 {
            assert!(!cluster.is_stale(at, &name), "{name} on n{at}");
        }
    }
}
