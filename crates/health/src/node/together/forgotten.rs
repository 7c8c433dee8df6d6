//! The writes of nodes that are forgotten or that restart many times.

use super::*;
use crate::cluster::{gone_key, origins_key, unable_key};
use store::Store;

impl TestCluster {
    pub(super) fn store(&self, at: usize) -> &Store {
        &self.node(at).shared.cluster.store
    }

    /// Makes node `on` forget the dead node `name`.
    pub(super) fn forget(&mut self, on: usize, name: &str) -> Answer {
        let request = Request(77);
        self.handle(on, Input::Forget(request, name.into()));
        self.run_ms(50);
        let answered = self.hosts[on].replies.iter().rev();
        let mut answered = answered.filter(|(of, _)| *of == request);
        answered.next().expect("it is answered").1
    }

    pub(super) fn create_target(&mut self, at: usize, name: &str) {
        self.handle(at, Input::Put(Request(500), target(name, 2)));
    }
}

fn members(cluster: &TestCluster, at: usize) -> Vec<String> {
    let cluster_view = cluster
        .node(at)
        .view()
        .cluster_view()
        .expect("a cluster's view");
    cluster_view
        .members
        .iter()
        .map(|s| s.name.to_string())
        .collect()
}

#[test]
fn a_forgotten_nodes_writes_are_kept_and_its_origins_are_closed_on_all_nodes() {
    let mut cluster = TestCluster::new(3, 12);
    cluster.run(10);
    cluster.create_target(2, "made");
    cluster.run(3);
    let origin = cluster.store(2).origin().expect("it has written");
    cluster.kill(2);
    cluster.run(12);
    let before: Vec<_> = (0..12)
        .map(|i| cluster.state(0, &format!("t{i}")))
        .collect();
    assert_eq!(cluster.forget(0, "n2"), Answer::Accepted);
    cluster.run(15);
    for at in 0..2 {
        assert_eq!(members(&cluster, at), ["n0", "n1"]);
        assert!(cluster.store(at).is_closed(origin), "n{at}");
        let after: Vec<_> = (0..12)
            .map(|i| cluster.state(at, &format!("t{i}")))
            .collect();
        assert_eq!(after, before, "n{at}");
        assert!(cluster.node(at).view().get("made").is_some());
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
fn a_forgotten_node_that_returns_writes_under_a_new_origin_and_loses_no_write() {
    let mut cluster = TestCluster::new(3, 6);
    cluster.run(10);
    let origin = cluster.store(2).origin().expect("it has written");
    // Its last write reaches only its own disk.
    for other in 0..2 {
        cluster.partition(2, other);
    }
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
        assert!(cluster.node(at).view().get("late").is_some(), "n{at}");
        assert!(cluster.node(at).view().get("gone meanwhile").is_none());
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
    assert!(cluster.node(0).view().get("fresh").is_some());
}

#[test]
fn a_live_node_that_its_peers_forgot_continues_under_a_new_origin() {
    let mut cluster = TestCluster::new(3, 6);
    cluster.run(10);
    let origin = cluster.store(2).origin().expect("it has written");
    for other in 0..2 {
        cluster.partition(2, other);
    }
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
            assert!(
                cluster.node(at).view().get(name).is_some(),
                "{name} on n{at}"
            );
        }
    }
    assert_ne!(cluster.store(2).origin(), Some(origin));
    let list = cluster
        .store(0)
        .get(&origins_key(NodeId(3)))
        .expect("stored");
    let fresh = cluster.store(2).origin().expect("it has written");
    let named = crate::cluster::NodeOrigins::decode(list).expect("a list");
    assert!(named.origins.contains(&fresh), "{named:?} {fresh}");
}

#[test]
fn live_and_unknown_nodes_cannot_be_forgotten() {
    let mut cluster = TestCluster::new(2, 2);
    cluster.run(10);
    assert_eq!(cluster.forget(0, "n1"), Answer::NotFound);
    assert_eq!(cluster.forget(0, "nobody"), Answer::NotFound);
}

#[test]
fn the_number_of_open_origins_stays_bounded_over_many_restarts() {
    let mut cluster = TestCluster::new(2, 2);
    cluster.run(10);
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
            assert!(cluster.node(at).view().get(&name).is_some(), "{name}");
        }
    }
}

/// Regression: one entry per target and node stayed in the store forever.
#[test]
fn the_yields_of_a_forgotten_node_are_deleted() {
    let mut cluster = TestCluster::new(3, 12);
    cluster.run(10);
    let name = (0..12)
        .map(|i| format!("t{i}"))
        .find(|name| cluster.owner_host(name) == 2)
        .expect("it owns a target");
    cluster.sees(
        2,
        &name,
        CheckResult::Inconclusive(InconclusiveReason::Unable),
    );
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
