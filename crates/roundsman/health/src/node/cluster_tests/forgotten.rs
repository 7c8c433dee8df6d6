//! The store writes of nodes that are forgotten (removed from the cluster) or that restart many times.

use super::*;
use crate::cluster::{gone_key, origins_key, unable_key};

fn members(cluster: &TestCluster, at: usize) -> Vec<&str> {
    let members = cluster.cluster_view(at).members.iter();
    members.map(|it| &*it.name).collect()
}

#[test]
fn forgetting_a_node_closes_its_origin_without_losing_the_data_that_it_wrote() {
    let mut cluster = TestCluster::settled(3, 12);
    cluster.create_target(2, "made");
    cluster.run(3);
    let origin = cluster.store(2).origin().expect("it has written");
    cluster.kill(2);
    cluster.run(12);
    let states = |cluster: &TestCluster, at| {
        Vec::from_iter(cluster.file.iter().map(|it| cluster.state(at, &it.name)))
    };
    let before = states(&cluster, 0);
    assert_eq!(cluster.forget(0, "n2"), Answer::Accepted);
    cluster.run(15);
    for at in 0..2 {
        assert_eq!(members(&cluster, at), ["n0", "n1"]);
        assert!(cluster.store(at).is_closed(origin), "n{at}");
        assert_eq!(states(&cluster, at), before, "n{at}");
        assert!(cluster.has_target(at, "made"));
        let (gone, list) = (gone_key(NodeId(3)), origins_key(NodeId(3)));
        assert_eq!(
            cluster.store(at).get(&gone),
            None,
            "the request has been processed"
        );
        assert_eq!(cluster.store(at).get(&list), None);
    }
}

#[test]
fn a_forgotten_nodes_unreplicated_write_reaches_all_nodes_when_the_node_returns() {
    let mut cluster = TestCluster::settled(3, 6);
    let origin = cluster.store(2).origin().expect("it has written");
    // Isolate n2, so that its last write reaches only its own disk.
    cluster.isolate(2);
    cluster.create_target(2, "late");
    cluster.run_ms(500);
    cluster.kill(2);
    cluster.heal();
    cluster.run(12);
    cluster.create_target(1, "gone meanwhile");
    cluster.run(1);
    assert_eq!(cluster.forget(1, "n2"), Answer::Accepted);
    cluster.handle(1, Input::Delete(Request(9), "gone meanwhile".into()));
    cluster.run(15);
    assert!(cluster.store(0).is_closed(origin));
    cluster.boot(2);
    cluster.run(25);
    for at in 0..3 {
        assert_eq!(members(&cluster, at), ["n0", "n1", "n2"], "n{at}");
        assert!(cluster.has_target(at, "late"), "n{at}");
        assert!(!cluster.has_target(at, "gone meanwhile"));
        assert!(
            cluster.store(at).is_closed(origin),
            "closed once more on n{at}"
        );
        for i in 0..6 {
            let name = format!("t{i}");
            assert_eq!(cluster.state(at, &name), cluster.state(0, &name));
        }
    }
    cluster.create_target(2, "fresh");
    cluster.run(2);
    let fresh = cluster.store(2).origin().expect("it has written");
    assert_ne!(fresh, origin);
    assert!(cluster.has_target(0, "fresh"));
}

#[test]
fn a_live_node_that_its_peers_forgot_rejoins_and_writes_under_a_new_store_origin() {
    let mut cluster = TestCluster::settled(3, 6);
    let origin = cluster.store(2).origin().expect("it has written");
    cluster.isolate(2);
    cluster.run(12);
    cluster.create_target(2, "apart");
    cluster.run(3);
    assert_eq!(cluster.forget(0, "n2"), Answer::Accepted);
    cluster.run(15);
    cluster.heal();
    cluster.run(40);
    cluster.create_target(2, "after");
    cluster.run(10);
    for at in 0..3 {
        assert_eq!(members(&cluster, at), ["n0", "n1", "n2"], "n{at}");
        for name in ["apart", "after"] {
            assert!(cluster.has_target(at, name), "{name} on n{at}");
        }
    }
    assert_ne!(cluster.store(2).origin(), Some(origin));
    let list = cluster.store(0).get(&origins_key(NodeId(3))).unwrap();
    let fresh = cluster.store(2).origin().expect("it has written");
    let named = crate::cluster::NodeOrigins::decode(list).expect("a list");
    assert!(named.origins.contains(&fresh), "{named:?} {fresh}");
}

#[test]
fn live_and_unknown_nodes_cannot_be_forgotten() {
    let mut cluster = TestCluster::settled(2, 2);
    assert_eq!(cluster.forget(0, "n1"), Answer::Alive);
    assert_eq!(cluster.forget(0, "nobody"), Answer::NotFound);
}

#[test]
fn the_version_vector_of_the_store_stays_bounded_over_many_restarts() {
    let mut cluster = TestCluster::settled(2, 2);
    for boot in 0..30 {
        cluster.create_target(1, &format!("of boot {boot}"));
        cluster.run(4);
        cluster.kill(1);
        cluster.run_ms(200);
        cluster.boot(1);
        cluster.run(4);
    }
    cluster.create_target(1, "the last");
    cluster.run(20);
    let open = cluster.store(1).own_origins();
    assert!(open.len() <= 9, "{open:?}");
    for at in 0..2 {
        let seen = cluster.store(at).vector().seen.len();
        assert!(seen <= 11, "n{at}: {seen}");
        for boot in 0..30 {
            let name = format!("of boot {boot}");
            assert!(cluster.has_target(at, &name), "{name}");
        }
    }
}

/// Regression: the records of which targets a forgotten node had yielded stayed in the store forever.
#[test]
fn forgetting_a_node_deletes_the_records_of_which_targets_it_yielded() {
    let mut cluster = TestCluster::settled(3, 12);
    let name = cluster.first_owned_by(2);
    cluster.sees(2, &name, UNABLE);
    cluster.run(4);
    let key = unable_key("n2", &name);
    assert!(cluster.store(0).get(&key).is_some());
    cluster.kill(2);
    cluster.run(12);
    assert!(cluster.store(0).get(&key).is_some(), "it may come back");
    assert_eq!(cluster.forget(0, "n2"), Answer::Accepted);
    cluster.run(5);
    for at in 0..2 {
        assert_eq!(cluster.store(at).get(&key), None);
        assert_eq!(cluster.node(at).verdicts.yields().targets("n2").count(), 0);
    }
}
