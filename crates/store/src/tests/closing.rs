//! Origins that are closed, copies that are late, disks that are slow: found by the simulator.

use super::scene::is_news;
use super::*;

/// A write under a third node's origin, which the others then close while the third is away.
fn closed_while_away() -> (Scene, Store, Origin) {
    let mut scene = Scene::new(3, 1);
    scene.put(3, "k", "v");
    scene.run(2 * SECOND);
    let origin = scene.store(3).origin().expect("it has written");
    let away = scene.take_out(3);
    scene.connect_all();
    for id in 1..=2 {
        scene.give(id, Input::Retire(origin));
    }
    scene.run(20 * SECOND);
    (scene, away, origin)
}

fn is_closed(store: &Store, origin: Origin) -> bool {
    let closed = store.vector().retired;
    closed.iter().any(|(other, _)| *other == origin)
}

/// Broken once: the write was ignored, and what it had replaced was claimed and not held.
#[test]
fn a_write_under_a_closed_origin_opens_it_again_and_is_carried_on() {
    let (mut scene, away, origin) = closed_while_away();
    assert!(is_closed(scene.store(1), origin));
    scene.bring_back(3, away);
    let alone = Input::Peers {
        live: Vec::new(),
        frontier: Vec::new(),
    };
    scene.give(3, alone);
    scene.put(3, "other", "written while away");
    scene.connect_all();
    scene.join(1, 3);
    let written = "written while away";
    assert_eq!(scene.get(1, "other").as_deref(), Some(written));
    assert!(!is_closed(scene.store(1), origin));
    scene.run(30 * SECOND);
    for (id, store) in (1..).zip(scene.stores()) {
        assert!(is_closed(store, origin), "on {id}");
        assert_eq!(store.get(b"other"), Some(written.as_bytes()));
        assert_eq!(store.get(b"k"), Some(&b"v"[..]));
    }
}

/// Broken once: only the floors of open origins were told, and what it held stayed beside the news.
#[test]
fn news_is_left_alone_by_who_has_not_heard_of_a_closing() {
    let (mut scene, away, _) = closed_while_away();
    // What superseded the away node's write is forgotten, and its origin closed.
    scene.put(1, "k", "new");
    scene.run(10 * SECOND);
    scene.delete(1, "k");
    scene.run(10 * SECOND);
    let before = scene.store(1).origin().expect("it has written");
    scene.boot(1);
    scene.connect_all();
    scene.run(10 * SECOND);
    assert!(is_closed(scene.store(1), before));
    scene.bring_back(3, away);
    scene.connect_all();
    scene.world.intercept();
    scene.put(1, "k", "newest");
    scene.world.skip(SECOND);
    scene.give(1, Input::Tick);
    let news = scene
        .world
        .intercept()
        .into_iter()
        .find(is_news)
        .expect("it is told at once");
    scene.give(3, Input::Received(NodeId(1), news.way, news.bytes));
    assert_eq!(scene.store(3).entries(b"k").len(), 1);
    assert_eq!(scene.store(3).counters().late, 1);
    scene.run(20 * SECOND);
    assert_eq!(scene.get(3, "k").as_deref(), Some("newest"));
    assert_eq!(scene.store(3).entries(b"k").len(), 1);
}

/// Broken once: the copy stood beside the write that had superseded its original.
#[test]
fn a_copy_of_what_was_superseded_meanwhile_goes_at_once_on_both_sides() {
    for towards in [(1, 4), (4, 1)] {
        let mut scene = Scene::new(5, 1);
        scene.put(5, "k", "original");
        scene.run(5 * SECOND);
        let origin = scene.store(5).origin().expect("it has written");
        scene.take_out(5);
        // The halves do not hear of each other; only one of them gives the origin up.
        let others = [3, 4].map(|id| (id, scene.take_out(id)));
        scene.connect_all();
        scene.world.intercept();
        scene.put(1, "k", "superseded");
        scene.run(20 * SECOND);
        assert_eq!(scene.store(1).entries(b"k")[0].context, 0);
        let first = [1, 2].map(|id| (id, scene.take_out(id)));
        for (id, store) in others {
            scene.bring_back(id, store);
        }
        scene.connect_all();
        scene.world.intercept();
        for id in [3, 4] {
            scene.give(id, Input::Retire(origin));
        }
        scene.run(20 * SECOND);
        assert!(scene.store(4).entries(b"k")[0].copy_of.is_some());
        for (id, store) in first {
            scene.bring_back(id, store);
        }
        scene.connect_all();
        scene.join(towards.0, towards.1);
        for id in [1, 4] {
            assert_eq!(scene.get(id, "k").as_deref(), Some("superseded"));
            assert_eq!(scene.store(id).entries(b"k").len(), 1, "on {id}");
        }
    }
}

/// Broken once: the last write of an owner was taken for all of them, and answers that lacked an
/// earlier one were called fresh.
#[test]
fn a_write_beyond_a_gap_is_seen_and_is_not_all_that_came_before() {
    let mut scene = Scene::new(2, 1);
    scene.lose(100);
    scene.put(2, "k", "v");
    scene.delete(2, "k");
    scene.lose(0);
    scene.world.skip(SECOND);
    scene.give(2, Input::Tick);
    let last = scene.store(2).version().expect("it has written");
    assert!(scene.store(2).has_all_up_to(last));
    scene.take_out(2);
    scene.deliver_news();
    assert!(scene.store(1).is_satisfied(last));
    assert!(!scene.store(1).has_all_up_to(last));
    assert!(!scene.store(1).claims_all_up_to(last));
}

/// Broken once: nobody could fill the gap, so the delete was never stable and nothing was closed.
#[test]
fn a_delete_beyond_a_gap_does_not_keep_its_origin_open() {
    let mut scene = Scene::new(3, 1);
    // The first write is superseded before anybody hears of it; the others learn the rest only.
    scene.lose(100);
    scene.put(3, "k", "v");
    scene.delete(3, "k");
    scene.lose(0);
    scene.world.skip(SECOND);
    scene.give(3, Input::Tick);
    let origin = scene.store(3).origin().expect("it has written");
    scene.take_out(3);
    scene.deliver_news();
    let seen = scene.store(1).vector().seen;
    assert!(
        seen.iter()
            .any(|(o, seen)| *o == origin && seen.prefix() == 0)
    );
    scene.connect_all();
    for id in 1..=2 {
        scene.give(id, Input::Retire(origin));
    }
    scene.run(30 * SECOND);
    for (id, store) in (1..).zip(scene.stores()) {
        assert!(is_closed(store, origin), "on {id}: {:?}", store.vector());
        assert!(store.is_empty(), "on {id}");
    }
}

/// Broken once: deletes stayed for ever, because a peer's claims were awaited that its disk had
/// lost.
#[test]
fn what_a_lost_disk_had_claimed_is_not_waited_for() {
    let mut scene = Scene::new(2, 1);
    scene.put(1, "gone", "x");
    scene.delete(1, "gone");
    scene.run(Duration::from_millis(500));
    scene.disk(2).back_up();
    scene.put(2, "k", "v");
    // The peer says what it has, and its disk goes back in time before it could tell the rest.
    let vector = Message::Vector {
        exchange: 1,
        answer: false,
        vector: scene.store(2).claimed(),
    };
    let from = NodeId(2);
    scene.give(1, Input::Received(from, Way::Datagram, vector.encode()));
    scene.world.skip(SECOND);
    scene.give(1, Input::Tick);
    assert_eq!(scene.store(1).len(), 1);
    scene.disk(2).roll_back();
    scene.boot(2);
    scene.world.intercept();
    scene.connect_all();
    scene.run(30 * SECOND);
    assert!(scene.stores().all(Store::is_empty));
}

/// Broken once: on a disk that took seconds, each pull added one more, and all went out at once.
#[test]
fn only_the_oldest_and_the_newest_marker_for_each_peer_wait_for_the_disk() {
    let mut store = Store::new(Config::lan(NodeId(1), Origin(1), 1), Vec::new()).unwrap();
    store.handle(Time(1), Input::Put(b"k".to_vec(), b"v".to_vec()));
    store.handle(Time(2), Input::Persisted(FlushId(1)));
    store.handle(Time(3), Input::Put(b"slow".to_vec(), b"v".to_vec()));
    let peers = vec![NodeId(2), NodeId(3)];
    let (live, frontier) = (peers.clone(), peers);
    store.handle(Time(4), Input::Peers { live, frontier });
    while store.poll().is_some() {}
    for n in 0..50 {
        let ask = Message::Vector {
            exchange: n,
            answer: false,
            vector: crate::Vector::default(),
        };
        let from = NodeId(2 + u64::from(n % 2));
        store.handle(Time(5), Input::Received(from, Way::Datagram, ask.encode()));
    }
    let is_sent = |output: &Output| matches!(output, Output::Send(..));
    assert!(!std::iter::from_fn(|| store.poll()).any(|o| is_sent(&o)));
    store.handle(Time(6), Input::Persisted(FlushId(2)));
    let parts = std::iter::from_fn(|| store.poll()).filter_map(|output| match output {
        Output::Send(_, _, bytes) => match Message::decode(&bytes) {
            Ok(Message::Part { exchange, .. }) => Some(exchange),
            _ => None,
        },
        _ => None,
    });
    assert_eq!(parts.collect::<Vec<_>>(), [0, 1, 48, 49]);
}
