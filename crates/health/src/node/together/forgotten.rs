//! What becomes of the writes of nodes that are forgotten, or that begin life after life.

use super::*;
use crate::cluster::{gone_key, origins_key, unable_key};
use store::Store;

impl Scene {
    pub(super) fn store(&self, at: usize) -> &Store {
        &self.node(at).cluster.store
    }

    /// Forgets a dead node by its name on another.
    pub(super) fn forget(&mut self, on: usize, name: &str) -> Answer {
        let request = Request(77);
        self.give(on, Input::Forget(request, name.into()));
        self.run_ms(50);
        let answered = self.hosts[on].replies.iter().rev();
        let mut answered = answered.filter(|(of, _)| *of == request);
        answered.next().expect("it is answered").1
    }

    pub(super) fn make(&mut self, at: usize, name: &str) {
        self.give(at, Input::Put(Request(500), target(name, 2)));
    }
}

fn members(scene: &Scene, at: usize) -> Vec<String> {
    let fleet = scene.node(at).view().fleet().expect("a cluster's view");
    fleet.members.iter().map(|s| s.name.to_string()).collect()
}

#[test]
fn what_a_forgotten_node_wrote_stays_and_its_origins_are_closed_on_all() {
    let mut scene = Scene::new(3, 12);
    scene.run(10);
    scene.make(2, "made");
    scene.run(3);
    let origin = scene.store(2).origin().expect("it has written");
    scene.kill(2);
    scene.run(12);
    let before: Vec<_> = (0..12).map(|i| scene.state(0, &format!("t{i}"))).collect();
    assert_eq!(scene.forget(0, "n2"), Answer::Accepted);
    scene.run(15);
    for at in 0..2 {
        assert_eq!(members(&scene, at), ["n0", "n1"]);
        assert!(scene.store(at).is_closed(origin), "n{at}");
        let after: Vec<_> = (0..12).map(|i| scene.state(at, &format!("t{i}"))).collect();
        assert_eq!(after, before, "n{at}");
        assert!(scene.node(at).view().get("made").is_some());
        let (gone, list) = (gone_key(NodeId(3)), origins_key(NodeId(3)));
        assert_eq!(scene.store(at).get(&gone), None, "the request is done with");
        assert_eq!(scene.store(at).get(&list), None);
    }
}

#[test]
fn a_forgotten_node_that_comes_back_writes_under_a_fresh_origin_and_nothing_of_it_is_lost() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let origin = scene.store(2).origin().expect("it has written");
    // What it writes in its last moment is on its own disk alone.
    for other in 0..2 {
        scene.sever(2, other);
    }
    scene.make(2, "late");
    scene.run_ms(500);
    scene.kill(2);
    scene.heal();
    scene.run(12);
    scene.make(1, "gone meanwhile");
    scene.run(1);
    assert_eq!(scene.forget(1, "n2"), Answer::Accepted);
    scene.give(1, Input::Delete(Request(9), "gone meanwhile".into()));
    scene.run(15);
    assert!(scene.store(0).is_closed(origin));
    scene.boot(2);
    scene.run(25);
    for at in 0..3 {
        assert_eq!(members(&scene, at), ["n0", "n1", "n2"], "n{at}");
        assert!(scene.node(at).view().get("late").is_some(), "n{at}");
        assert!(scene.node(at).view().get("gone meanwhile").is_none());
        assert!(
            scene.store(at).is_closed(origin),
            "closed once more on n{at}"
        );
        for i in 0..6 {
            let name = format!("t{i}");
            assert_eq!(scene.state(at, &name), scene.state(0, &name));
        }
    }
    scene.make(2, "fresh");
    scene.run(2);
    let fresh = scene.store(2).origin().expect("it has written");
    assert_ne!(fresh, origin);
    assert!(scene.node(0).view().get("fresh").is_some());
}

#[test]
fn a_living_node_that_others_forgot_goes_on_under_a_fresh_origin() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let origin = scene.store(2).origin().expect("it has written");
    for other in 0..2 {
        scene.sever(2, other);
    }
    scene.run(12);
    scene.make(2, "apart");
    scene.run(3);
    assert_eq!(scene.forget(0, "n2"), Answer::Accepted);
    scene.run(15);
    scene.heal();
    scene.run(40);
    scene.make(2, "after");
    scene.run(10);
    for at in 0..3 {
        assert_eq!(members(&scene, at), ["n0", "n1", "n2"], "n{at}");
        for name in ["apart", "after"] {
            assert!(scene.node(at).view().get(name).is_some(), "{name} on n{at}");
        }
    }
    assert_ne!(scene.store(2).origin(), Some(origin));
    let list = scene.store(0).get(&origins_key(NodeId(3))).expect("named");
    let fresh = scene.store(2).origin().expect("it has written");
    let named = crate::cluster::NodeOrigins::decode(list).expect("a list");
    assert!(named.origins.contains(&fresh), "{named:?} {fresh}");
}

#[test]
fn the_living_and_the_unknown_are_not_forgotten() {
    let mut scene = Scene::new(2, 2);
    scene.run(10);
    assert_eq!(scene.forget(0, "n1"), Answer::NotFound);
    assert_eq!(scene.forget(0, "nobody"), Answer::NotFound);
}

#[test]
fn a_node_that_begins_many_lives_keeps_only_so_many_origins_open() {
    let mut scene = Scene::new(2, 2);
    scene.run(10);
    for life in 0..30 {
        scene.make(1, &format!("of life {life}"));
        scene.run(4);
        scene.kill(1);
        scene.run_ms(200);
        scene.boot(1);
        scene.run(4);
    }
    scene.make(1, "the last");
    scene.run(20);
    let open = scene.store(1).own_origins();
    assert!(open.len() <= 9, "{open:?}");
    for at in 0..2 {
        let seen = scene.store(at).vector().seen.len();
        assert!(seen <= 11, "n{at}: {seen}");
        for life in 0..30 {
            let name = format!("of life {life}");
            assert!(scene.node(at).view().get(&name).is_some(), "{name}");
        }
    }
}

/// It stood in the store for ever, for each target and node.
#[test]
fn what_a_forgotten_node_could_not_probe_is_forgotten_with_it() {
    let mut scene = Scene::new(3, 12);
    scene.run(10);
    let name = (0..12)
        .map(|i| format!("t{i}"))
        .find(|name| scene.owner_host(name) == 2)
        .expect("it has its share");
    scene.sees(2, &name, Finding::Inconclusive(Doubt::Unable));
    scene.run(4);
    let key = unable_key("n2", &name);
    assert!(scene.store(0).get(&key).is_some());
    scene.kill(2);
    scene.run(12);
    assert!(scene.store(0).get(&key).is_some(), "it may come back");
    assert_eq!(scene.forget(0, "n2"), Answer::Accepted);
    scene.run(5);
    for at in 0..2 {
        assert_eq!(scene.store(at).get(&key), None);
        assert_eq!(scene.node(at).verdicts.yields().targets("n2").count(), 0);
    }
}
