//! Definitions and statuses are in memory once, shared by the view, the rows and the store.

use super::*;
use crate::cluster::{definition_key, status_key};

/// Lists what a node holds twice: row data that is copied from the store, or rows that the view has copied.
fn duplicates(cluster: &TestCluster, at: usize) -> Vec<String> {
    let node = cluster.node(at);
    let store = cluster.store(at);
    let mut duplicates = Vec::new();
    for (_, row) in node.shared.targets.rows().iter() {
        let definition = store.share(&definition_key(row.source, row.name()));
        if !definition.is_some_and(|(bytes, _)| row.shares_definition(&bytes)) {
            duplicates.push(format!("the definition of {}", row.name()));
        }
        let encoded = model::definition::encode(&row.definition());
        let for_agent = node.shared_definition(row.slot, &encoded);
        if !for_agent.is_some_and(|bytes| row.shares_definition(&bytes)) {
            duplicates.push(format!("the agent's definition of {}", row.name()));
        }
        let status = store.share(&status_key(row.name()));
        if !status.is_some_and(|(bytes, _)| row.shares_entry(&bytes)) {
            duplicates.push(format!("the status of {}", row.name()));
        }
    }
    let rows = node.shared.targets.rows();
    let chunks = rows.iter().count().div_ceil(crate::targets::CHUNK);
    if node.view().shared_with(rows) != chunks {
        duplicates.push("chunks".to_owned());
    }
    duplicates
}

/// Fails if a row re-encodes its definition, or if the view copies its chunks.
#[test]
fn rows_share_memory_with_the_store_and_the_view_after_a_restart_and_a_change() {
    let mut cluster = TestCluster::new(3, 70).after(12);
    cluster.create_target(1, "made");
    cluster.all_see("t3", REFUSED);
    cluster.run(8);
    cluster.kill(0);
    cluster.run(12);
    cluster.boot(0);
    cluster.run(15);
    for at in 0..3 {
        assert_eq!(cluster.state(at, "t3").0, State::Down, "n{at}");
        assert_eq!(duplicates(&cluster, at), [""; 0], "n{at}");
    }
}

/// Fails if a row keeps its old allocation when the store rewrites a definition or status with an equal
/// value.
#[test]
fn rows_still_share_memory_with_the_store_after_a_forgotten_nodes_entries_are_rewritten() {
    let mut cluster = TestCluster::settled(3, 40);
    cluster.create_target(2, "made");
    cluster.run(3);
    let written = |cluster: &TestCluster, by| {
        let origin = cluster.store(by).origin();
        let held = cluster.store(0).iter();
        held.filter(|(_, held)| Some(held.version.origin) == origin)
            .count()
    };
    // Forget the node that wrote the config file's entries.
    let writer = (0..3)
        .max_by_key(|at| written(&cluster, *at))
        .expect("three");
    assert!(written(&cluster, writer) > 40);
    let name = format!("n{writer}");
    cluster.kill(writer);
    cluster.run(12);
    let on = (writer + 1) % 3;
    assert_eq!(cluster.forget(on, &name), Answer::Accepted);
    cluster.run(20);
    for at in cluster.running() {
        assert_eq!(duplicates(&cluster, at), [""; 0], "n{at}");
    }
}
