//! Work on all targets is split into slices, so that no single tick handles every target.

use super::*;
use crate::cluster::Basis;
use model::{DownIf, Locations};

/// Returns a cluster with slices of 2 targets. A scan that changes nothing is cheaper, and visits 64 targets
/// per tick. A target goes down only after 30 failures.
fn sliced(is_standalone: bool) -> TestCluster {
    let file = edited(numbered(400, 0), |it| (it.rule.fall, it.rule.of) = (30, 30));
    let hosts = if is_standalone { 1 } else { 2 };
    let mut cluster = TestCluster::with_agents(hosts, file, |_, agent| {
        (agent.slice, agent.is_standalone) = (Some(2), is_standalone);
    });
    cluster.run(12);
    cluster
}

/// Covers both kinds of watermark: `Basis::Settled` lists the few targets whose verdict is pending, and
/// `Basis::Progress` is used when there are too many to list.
#[test]
fn sliced_scans_keep_healthy_targets_fresh_while_other_targets_await_a_verdict() {
    for (failing, basis) in [(6, Basis::Settled), (200, Basis::Progress)] {
        let mut cluster = sliced(false);
        (0..failing).for_each(|i| cluster.all_see(&format!("t{i}"), REFUSED));
        cluster.run(20);
        for at in 0..2 {
            let (node, view) = (cluster.node(at), cluster.view(at));
            let cluster_view = view.cluster().unwrap();
            for name in (failing..400).map(|i| format!("t{i}")) {
                let row = view.get(&name).unwrap();
                let covered = cluster_view.covered(
                    view.owned(row.slot),
                    &name,
                    row.interval_and_timeout().0,
                    basis,
                );
                let age = covered.map(|at| at.age(cluster.now()));
                assert!(!view.is_stale(row, age), "{failing}: {name} on n{at}");
            }
            assert_eq!(node.shared.active.longest_part.get(), 64, "{failing}");
        }
    }
}

#[test]
fn streaks_are_saved_one_slice_per_tick_except_at_shutdown() {
    let mut cluster = sliced(true);
    cluster.set_all_results(0, REFUSED);
    cluster.run(8);
    let saved = |node: &mut Node, now, input| {
        node.handle(now, input);
        let each = std::iter::from_fn(|| node.poll()).map(|output| match output {
            Output::Persist { writes, .. } => writes.len(),
            _ => 0,
        });
        each.sum::<usize>()
    };
    let mut now = cluster.now() + Duration::from_secs(1);
    let node = cluster.node_mut(0);
    for _ in 0..3 {
        assert_eq!(saved(node, now, Input::Tick), 2);
        assert!(node.deadline() <= Some(now));
        now += Duration::from_millis(1);
    }
    assert!(saved(node, now, Input::Stop) > 2);
    assert_eq!(saved(node, now, Input::Tick), 0);
}

/// Kills the only node of zone `us`, then restarts it in the new zone `ap`, with slices of 2 targets. Returns
/// the final value of `measure` on node 0, and the largest change of that value in one step.
fn largest_step(from: &Locations, measure: fn(&Node) -> usize) -> (usize, usize) {
    let file = edited(numbered(40, 0), |it| it.from = Some(from.clone()));
    let mut cluster = TestCluster::with_agents(3, file, |at, agent| {
        (agent.slice, agent.zone) = (Some(2), ["eu", "eu", "us"][at]);
    });
    cluster.run(12);
    cluster.kill(2);
    let (mut last, mut largest) = (measure(cluster.node(0)), 0);
    let mut observe = |cluster: &TestCluster| {
        let next = measure(cluster.node(0));
        (last, largest) = (next, largest.max(next.abs_diff(last)));
    };
    cluster.run_observed(15_000, &mut observe);
    cluster.hosts[2].zone = "ap";
    cluster.boot(2);
    cluster.run_observed(15_000, &mut observe);
    (last, largest)
}

#[test]
fn the_targets_of_a_lost_zone_become_unknown_a_slice_per_tick() {
    let from = Locations::Only(Locations::zones(["us"]));
    let (overridden, step) =
        largest_step(&from, |node| node.shared.targets.overridden_rows().len());
    assert_eq!(overridden, 40);
    assert!((1..=2).contains(&step), "{step}");
}

#[test]
fn the_checks_of_a_new_zone_are_defined_a_slice_per_tick() {
    let (defined, step) = largest_step(&Locations::Each(None, DownIf::Majority), |node| {
        let rows = node.shared.targets.rows().iter();
        rows.filter(|(_, row)| row.zone() == Some("ap")).count()
    });
    assert_eq!(defined, 40);
    assert!((1..=2).contains(&step), "{step}");
}

/// No alert is sent while all targets are reviewed for gaps, which here takes longer than the pause between
/// two reviews.
#[test]
fn gaps_are_notified_although_a_review_of_all_targets_is_slow() {
    let file = edited(numbered(6_000, 0), |it| {
        it.interval = Duration::from_secs(10)
    });
    let mut cluster = TestCluster::with_agents(2, file, |_, agent| agent.slice = Some(1));
    cluster.add_sink(0);
    cluster.run(60);
    // No probe ends, so the peer becomes a late owner.
    cluster.probe_ms = 3_600_000;
    cluster.run(300);
    let items = cluster.hosts[0].alerts.iter().flat_map(|it| &it.items);
    let notified = BTreeSet::from_iter(items.map(|it| &it.subject.name));
    let names = cluster.file.iter().map(|it| &it.name);
    let of_peer = Vec::from_iter(names.filter(|it| cluster.owner_host(it) == 1));
    assert!(of_peer.len() > 2_000);
    assert_eq!(of_peer.iter().find(|it| !notified.contains(*it)), None);
}
