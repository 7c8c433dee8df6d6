//! No turn of the scheduler handles all targets.

use super::*;
use crate::cluster_view::Basis;

/// Nodes with slices of 2 targets, whose scans therefore visit 64 per tick. A verdict takes 30
/// failures.
fn sliced(is_standalone: bool) -> TestCluster {
    let file = (0..400).map(|i| {
        let mut definition = Definition::clone(&target(&format!("t{i}"), 0));
        (definition.rule.fall, definition.rule.of) = (30, 30);
        Arc::new(definition)
    });
    let hosts = if is_standalone { 1 } else { 2 };
    let mut cluster = TestCluster::with_agents(hosts, file.collect(), |_, agent| {
        (agent.slice, agent.is_standalone) = (Some(2), is_standalone);
    });
    cluster.run(12);
    cluster
}

/// A few pending verdicts become exceptions to the settled watermark, and many need a progress
/// watermark.
#[test]
fn sliced_scans_keep_healthy_targets_fresh_while_verdicts_are_pending() {
    for (failing, basis) in [(6, Basis::Settled), (200, Basis::Progress)] {
        let mut cluster = sliced(false);
        (0..failing).for_each(|i| cluster.all_see(&format!("t{i}"), REFUSED));
        cluster.run(20);
        for at in 0..2 {
            let (node, view) = (cluster.node(at), cluster.node(at).view());
            let cluster_view = view.cluster().unwrap();
            for name in (failing..400).map(|i| format!("t{i}")) {
                let row = view.get(&name).unwrap();
                let covered =
                    cluster_view.covered(view.owned(row.slot), &name, row.pace().0, basis);
                let age = covered.map(|at| at.age(cluster.now()));
                assert!(!view.is_stale(row, age), "{failing}: {name} on n{at}");
            }
            assert_eq!(node.shared.active.longest_part.get(), 64, "{failing}");
        }
    }
}

#[test]
fn streaks_are_saved_a_slice_per_tick_and_all_at_shutdown() {
    let mut cluster = sliced(true);
    (0..400).for_each(|i| cluster.all_see(&format!("t{i}"), REFUSED));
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
