//! Tests of resets (full resyncs of a store that missed garbage-collected writes) that take several slices.

use base::NodeId;

use super::SECOND;
use super::cluster::TestCluster;
use crate::Output;

const COUNT: usize = 20_000;

/// A cluster in which store 2 has just restarted, after missing `COUNT` overwrites and `COUNT` deletes.
fn outdated() -> TestCluster {
    let mut cluster = TestCluster::new(2, 1);
    for n in 0..COUNT {
        cluster.put(2, &format!("kept {n}"), "old");
        cluster.put(2, &format!("gone {n}"), "old");
    }
    cluster.run(5 * SECOND);
    cluster.take_offline(2);
    cluster.connect_all();
    for n in 0..COUNT {
        cluster.put(1, &format!("kept {n}"), "new");
        cluster.delete(1, &format!("gone {n}"));
    }
    cluster.run(30 * SECOND);
    assert_eq!(cluster.store(1).len(), COUNT);
    cluster.boot(2);
    cluster.connect_all();
    cluster
}

/// Runs until store 2 has applied some, but not all, of its full resync.
fn in_reset() -> TestCluster {
    let mut cluster = outdated();
    while cluster.store(2).len() == 2 * COUNT {
        cluster.world.step_until(cluster.world.now() + SECOND);
    }
    assert_eq!(cluster.store(2).counters().resets, 0);
    cluster
}

#[test]
fn each_step_of_a_full_resync_affects_fewer_than_ten_thousand_keys() {
    let mut cluster = outdated();
    let (end, mut len, mut reported) = (cluster.world.now() + 5 * SECOND, 2 * COUNT, vec![]);
    while let Some(step) = cluster.world.step_until(end) {
        let keys = step.observed.into_iter().filter_map(|it| match it {
            Output::Changed(key) => Some(key),
            _ => None,
        });
        let changes = keys.map(|key| reported.push(key)).count();
        let store = cluster.store(2);
        let before = std::mem::replace(&mut len, store.len());
        assert!(changes < 10_000 && before.abs_diff(len) < 10_000);
        assert!(reported.len() >= 2 * COUNT || !store.has_synced(NodeId(1)));
    }
    assert!(reported.is_sorted() && !cluster.store(2).is_resetting());
    assert!(cluster.are_equal() && cluster.store(2).has_synced(NodeId(1)));
    cluster.boot(2);
    assert!(cluster.are_equal() && len == COUNT);
}

#[test]
fn a_store_that_crashes_during_a_full_resync_restarts_with_its_old_entries() {
    let mut cluster = in_reset();
    assert!(cluster.store(2).is_catching_up());
    cluster.put(2, "unconfirmed", "x");
    cluster.boot(2);
    let values = cluster.store(2).iter().map(|(_, held)| held.value);
    assert!(values.eq(std::iter::repeat_n(Some(&b"old"[..]), 2 * COUNT)));
    cluster.connect_all();
    cluster.run(15 * SECOND);
    assert!(cluster.are_equal());
    assert_eq!(cluster.store(2).len(), COUNT);
}

#[test]
fn writes_on_both_nodes_during_a_full_resync_are_kept_and_confirmed() {
    let mut cluster = in_reset();
    cluster.confirmed.clear();
    cluster.put(2, "kept 0", "newer");
    cluster.put(2, "gone 0", "again");
    cluster.put(1, "other", "x");
    cluster.deliver_pushes();
    cluster.run(15 * SECOND);
    assert!(cluster.are_equal());
    assert_eq!(cluster.get(1, "kept 0").as_deref(), Some("newer"));
    assert_eq!(cluster.get(1, "gone 0").as_deref(), Some("again"));
    assert_eq!(cluster.get(2, "other").as_deref(), Some("x"));
    assert_eq!(cluster.confirmed.len(), 3);
}
