//! Removed targets, sinks, silences and nodes leave nothing behind in the store.

use super::*;
use crate::alerts::Act;
use crate::cluster::{origins_key, status_key};

/// Longer than any of three nodes keeps the entries of something that was removed.
const SWEPT_AFTER: u64 = 20 * 60;

/// A cluster whose targets are checked rarely, so that hours pass quickly.
fn slow_cluster() -> TestCluster {
    let mut cluster = TestCluster::with_file(3, numbered_every(9, 30));
    cluster.run(40);
    cluster
}

fn keys(cluster: &TestCluster, at: usize, part: &str) -> Vec<String> {
    let keys = cluster.store(at).iter().map(|(key, _)| key);
    let keys = keys.map(|key| String::from_utf8_lossy(&key).into_owned());
    keys.filter(|key| key.contains(part)).collect()
}

fn remove_sinks(cluster: &mut TestCluster, at: usize) {
    cluster.handle(at, Input::Alerting(Arc::default()));
}

fn sent(cluster: &mut TestCluster) -> Vec<Act> {
    let hosts = cluster.hosts.iter_mut();
    let messages = hosts.flat_map(|host| std::mem::take(&mut host.alerts));
    messages.map(|message| message.act).collect()
}

/// A cluster whose sink has been notified that `t1` is down.
fn notified_cluster() -> TestCluster {
    let mut cluster = slow_cluster();
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.all_see("t1", REFUSED);
    cluster.run(150);
    assert_eq!(sent(&mut cluster), [Act::Begins]);
    cluster
}

#[test]
fn the_records_of_a_removed_sink_are_deleted() {
    let mut cluster = notified_cluster();
    (0..3).for_each(|at| cluster.hosts[at].failure = Some(alerts::Answer::Refused("no".into())));
    cluster.all_see("t2", REFUSED);
    cluster.run(150);
    assert!(keys(&cluster, 0, "oncall").len() > 2);
    (0..3).for_each(|at| remove_sinks(&mut cluster, at));
    // Interruptions must not restart the wait.
    for _ in 0..4 {
        (0..2).for_each(|at| cluster.isolate(at));
        cluster.run(20);
        cluster.heal();
        cluster.run(SWEPT_AFTER / 4);
    }
    for at in 0..3 {
        assert_eq!(keys(&cluster, at, "oncall"), [""; 0], "n{at}");
    }
}

#[test]
fn a_sink_that_is_put_back_within_minutes_gets_its_recovery() {
    let mut cluster = notified_cluster();
    (0..3).for_each(|at| remove_sinks(&mut cluster, at));
    cluster.all_see("t1", CheckResult::Passed);
    cluster.run(14 * 60);
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.run(60);
    assert_eq!(sent(&mut cluster), [Act::Ends]);
}

#[test]
fn the_records_of_a_sink_that_only_one_node_has_are_kept() {
    let mut cluster = notified_cluster();
    (0..2).for_each(|at| remove_sinks(&mut cluster, at));
    cluster.run(SWEPT_AFTER);
    cluster.all_see("t1", CheckResult::Passed);
    cluster.run(150);
    assert_eq!(sent(&mut cluster), [Act::Ends]);
}

#[test]
fn the_status_of_a_target_that_is_deleted_as_its_owner_dies_is_deleted() {
    let mut cluster = slow_cluster();
    let name = cluster.first_owned_by(2);
    cluster.kill(2);
    let mut file = cluster.file.clone();
    file.retain(|it| *it.name != name);
    (0..2).for_each(|at| cluster.load_file(at, file.clone()));
    cluster.run(SWEPT_AFTER);
    assert_eq!(cluster.store(0).get(&status_key(&name)), None);
}

#[test]
fn the_name_of_a_forgotten_node_is_dropped_and_can_return() {
    let mut cluster = slow_cluster();
    (0..3).for_each(|at| cluster.add_sink(at));
    cluster.run(5);
    cluster.kill(2);
    cluster.run(SWEPT_AFTER);
    assert_eq!(keys(&cluster, 0, "nkn2").len(), 1, "it may come back");
    assert_eq!(cluster.forget(0, "n2"), Answer::Accepted);
    cluster.run(SWEPT_AFTER);
    for at in 0..2 {
        assert_eq!(keys(&cluster, at, "n2"), [""; 0], "n{at}");
        let assignments = &cluster.node(at).shared.freshness.assignments;
        assert_eq!(assignments.indexed_names().count(), 2);
    }
    cluster.boot(2);
    cluster.run(120);
    let name = cluster.first_owned_by(2);
    for at in 0..3 {
        assert_eq!(cluster.owner(at, &name), "n2");
        assert_eq!(cluster.stale_targets(at), [""; 0], "n{at}");
    }
}

#[test]
fn the_entries_of_a_node_that_left_before_all_others_restarted_are_deleted() {
    let mut cluster = TestCluster::with_file(2, numbered_every(1, 3_600));
    cluster.run(20);
    cluster.handle(1, Input::Leave(Duration::from_secs(5)));
    cluster.run(10);
    cluster.kill(1);
    cluster.boot(0);
    let pass_hours = |cluster: &mut TestCluster, hours| {
        cluster.run(20);
        cluster.world.skip(Duration::from_hours(hours));
        cluster.run(20);
    };
    pass_hours(&mut cluster, 24);
    assert!(cluster.store(0).get(&origins_key(NodeId(2))).is_some());
    pass_hours(&mut cluster, 2);
    assert_eq!(cluster.store(0).get(&origins_key(NodeId(2))), None);
    let readings = &cluster.node(0).config_sync.files().readings;
    assert_eq!(readings.len(), 1);
}
