//! Config revisions that several nodes write concurrently, before they have met.

use super::*;
use crate::cluster::definition_key;
use crate::config::files::revision::sum_of;

/// A target's definition can arrive after its revision. The node must not log the revision again then.
#[test]
fn no_node_logs_a_concurrently_written_revision_twice_in_a_row() {
    for split_ms in [200, 500, 900, 1_300, 2_000] {
        let mut cluster = TestCluster::new(4, 300);
        for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
            cluster.partition(a, b);
        }
        cluster.run_ms(6_000 + split_ms);
        cluster.heal();
        cluster.run(20);
        for at in 0..4 {
            let logged = cluster.logged(at, |it| matches!(it, LogEvent::Revision { .. }));
            let is_new = logged.windows(2).all(|pair| pair[0] != pair[1]);
            assert!(is_new, "{split_ms} ms: {logged:?}");
        }
    }
}

/// Asserts that a node's checksum and count of the config file's targets match the values recomputed from its
/// store. The node itself only updates them incrementally, mostly from hashes kept in the rows.
fn assert_checksum(cluster: &TestCluster, at: usize) {
    let state = &cluster.node(at).shared.cluster;
    let store = &state.store;
    let contents: Vec<Vec<u8>> = state
        .names_under(b"f".into())
        .filter_map(|name| Some(store.get(&definition_key(Source::File, &name))?.to_vec()))
        .collect();
    let (sum, count) = sum_of(contents.iter().map(Vec::as_slice));
    let revisions = &cluster.node(at).config_sync.files().revisions;
    assert_eq!((revisions.sum(), revisions.count()), (sum, count), "n{at}");
    assert!(revisions.is_complete(), "n{at}");
}

/// Only one of the two files wins, and a node that has received part of the other file must undo that part.
/// To do so, the node must record each overwritten definition, and which targets did not exist before.
#[test]
fn of_two_files_loaded_during_a_partition_one_takes_effect_completely() {
    let mut winners = BTreeSet::new();
    for variant in 0..6 {
        let mut cluster = TestCluster::new(4, 12).after(8);
        for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
            cluster.partition(a, b);
        }
        let other = |gone: usize, changed: usize, name: &str| {
            let mut file = cluster.file.clone();
            file[changed] = target(&format!("t{changed}"), 1);
            file.push(target(name, 0));
            file.remove(gone);
            file
        };
        let files = [other(0, 1, &format!("a{variant}")), other(2, 3, "b")];
        cluster.load_file(0, files[0].clone());
        cluster.load_file(2, files[1].clone());
        cluster.run(6);
        cluster.heal();
        cluster.run(30);
        (0..4).for_each(|at| assert_checksum(&cluster, at));
        let shown = |at: usize| -> BTreeMap<Arc<str>, Arc<Definition>> {
            let view = cluster.view(at);
            view.rows(None)
                .map(|row| (row.shared_name(), row.definition()))
                .collect()
        };
        let by_name = |file: &[Arc<Definition>]| -> BTreeMap<Arc<str>, Arc<Definition>> {
            let named = file.iter().map(|d| (Arc::clone(&d.name), Arc::clone(d)));
            named.collect()
        };
        let winner = files.iter().position(|file| by_name(file) == shown(0));
        assert!(winner.is_some(), "{variant}: {:?}", shown(0).keys());
        for at in 1..4 {
            assert_eq!(shown(at), shown(0), "{variant}: n{at}");
        }
        winners.insert(winner);
    }
    assert_eq!(winners.len(), 2, "each side wins once");
}

/// When the partition heals, entries from the older file make the newest revision incomplete. The node that
/// loaded that revision is dead, so another node must repair it. Meanwhile `t1`, which the older file
/// deletes, must keep its status.
#[test]
fn an_older_file_from_a_partition_removes_no_target_after_the_newest_files_node_dies() {
    for variant in 0..6 {
        let mut cluster = TestCluster::new(3, 12).after(8);
        cluster.partition(0, 2);
        cluster.partition(1, 2);
        let mut old = cluster.file.clone();
        old.remove(1);
        cluster.load_file(2, old);
        cluster.run(2);
        for name in ["b", "c"] {
            cluster.file.push(target(name, 0));
            cluster.load_file(0, cluster.file.clone());
            cluster.run_ms(2_000 + variant * 300);
        }
        cluster.kill(0);
        cluster.run(10);
        cluster.heal();
        for _ in 0..100 {
            cluster.run_ms(250);
            let shown = cluster.state(1, "t1");
            assert!(shown.0 == State::Up && shown.1 > 0, "{variant}: {shown:?}");
        }
        for at in 1..3 {
            assert_checksum(&cluster, at);
            for name in ["t1", "b", "c"] {
                assert_eq!(cluster.state(at, name).0, State::Up, "{variant}: n{at}");
            }
        }
    }
}

/// A cluster of the previous release, whose files have the same text and one target, `old`.
fn before_upgrade() -> TestCluster {
    let cluster = TestCluster::with_agents(3, vec![target("old", 0)], |_, agent| {
        (agent.wire, agent.written) = (WIRE - 1, Some(7));
    });
    cluster.after(90)
}

#[track_caller]
fn assert_only_target(cluster: &TestCluster, name: &str) {
    for at in cluster.running() {
        let view = cluster.node(at).view();
        assert!(view.len() == 1 && view.get(name).is_some(), "n{at}");
    }
}

/// Restarts a node with this release, for which the text of its file means the target `name`.
fn upgrade(cluster: &mut TestCluster, at: usize, name: &str) {
    cluster.file = vec![target(name, 0)];
    (cluster.hosts[at].file, cluster.hosts[at].wire) = (cluster.file.clone(), WIRE);
    cluster.boot(at);
    cluster.run(10);
}

#[test]
fn a_file_is_read_anew_once_the_last_node_is_upgraded() {
    for is_edited in [false, true] {
        let mut cluster = before_upgrade();
        for at in (0..3).filter(|_| is_edited) {
            // The previous release sees no difference in this text.
            cluster.hosts[at].written = Some(8);
            cluster.reload(at, Cause::Requested);
        }
        for at in 0..3 {
            assert_only_target(&cluster, "old");
            upgrade(&mut cluster, at, "new");
        }
        assert_only_target(&cluster, "new");

        // As if the variables had other values, which is no reason for a revision.
        (0..3).for_each(|at| upgrade(&mut cluster, at, "other"));
        assert_only_target(&cluster, "new");
    }
}

#[test]
fn a_file_is_read_anew_once_the_last_old_node_has_been_away_for_ten_minutes() {
    let mut cluster = before_upgrade();
    upgrade(&mut cluster, 0, "new");
    upgrade(&mut cluster, 1, "new");

    cluster.kill(2);

    cluster.run(300);
    assert_only_target(&cluster, "old");
    assert_only_target(&cluster.after(360), "new");
}

#[test]
fn a_new_reading_does_not_undo_a_reload_that_its_node_has_missed() {
    let mut cluster = before_upgrade();
    upgrade(&mut cluster, 1, "new");
    upgrade(&mut cluster, 2, "new");
    cluster.partition(0, 1);
    cluster.partition(0, 2);
    cluster.load_file(0, vec![target("reloaded", 0)]);
    cluster.run(30);
    cluster.heal();
    assert_only_target(&cluster.after(30), "reloaded");
}
