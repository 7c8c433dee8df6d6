//! Regression tests for bugs that the simulator found. Most concern [closed](crate::Store::is_closed) origins.

use base::Version;

use super::cluster::is_push;
use super::*;

/// Creates a cluster in which node 3 has written and gone offline, and the other two nodes have closed node
/// 3's origin (marked it as finished). Returns the cluster, node 3's store and that origin.
fn closed_while_away() -> (TestCluster, Store, Origin) {
    let mut cluster = TestCluster::new(3, 1);
    cluster.put(3, "k", "v");
    cluster.run(2 * SECOND);
    let origin = cluster.store(3).origin().expect("it has written");
    let away = cluster.take_offline(3);
    cluster.connect_all();
    for id in 1..=2 {
        cluster.input(id, Input::Retire(origin));
    }
    cluster.run(20 * SECOND);
    (cluster, away, origin)
}

fn is_closed(store: &Store, origin: Origin) -> bool {
    let closed = store.vector().retired;
    closed.iter().any(|(other, _)| *other == origin)
}

#[test]
fn the_values_of_a_removed_node_stay_readable_after_its_origin_is_closed() {
    let (cluster, _, gone) = closed_while_away();
    for store in cluster.stores() {
        assert_eq!(store.get(b"k"), Some(&b"v"[..]));
        let open = store.vector().seen;
        assert!(open.iter().all(|(origin, _)| *origin != gone));
        assert!(is_closed(store, gone));
    }
}

/// Regression test: a node ignored a write whose origin it had closed (marked as finished). It then reported
/// the write's dot as seen, but held neither that write nor one that replaced it.
#[test]
fn a_late_write_under_a_closed_origin_reaches_every_node() {
    let (mut cluster, away, origin) = closed_while_away();
    assert!(is_closed(cluster.store(1), origin));
    cluster.bring_online(3, away);
    cluster.input(3, peers(&[]));
    cluster.put(3, "other", "written while away");
    cluster.connect_all();
    cluster.join(1, 3);
    let written = "written while away";
    assert_eq!(cluster.get(1, "other").as_deref(), Some(written));
    assert!(!is_closed(cluster.store(1), origin));
    cluster.run(30 * SECOND);
    for (id, store) in (1..).zip(cluster.stores()) {
        assert!(is_closed(store, origin), "on {id}");
        assert_eq!(store.get(b"other"), Some(written.as_bytes()));
        assert_eq!(store.get(b"k"), Some(&b"v"[..]));
    }
}

/// Regression test: pushes did not reveal that the receiver had missed garbage-collected writes of a closed
/// (finished) origin. The receiver merged the pushed entry, and kept a stale entry for the same key.
#[test]
fn a_node_that_missed_the_closing_of_an_origin_ignores_pushed_entries_until_it_has_synced() {
    let (mut cluster, away, _) = closed_while_away();
    // Node 1 overwrites and deletes the offline node's entry. Then wait until both writes are
    // garbage-collected and node 1's origin is closed.
    cluster.put(1, "k", "new");
    cluster.run(10 * SECOND);
    cluster.delete(1, "k");
    cluster.run(10 * SECOND);
    let before = cluster.store(1).origin().expect("it has written");
    cluster.boot(1);
    cluster.connect_all();
    cluster.run(10 * SECOND);
    assert!(is_closed(cluster.store(1), before));
    cluster.bring_online(3, away);
    cluster.connect_all();
    cluster.world.intercept();
    cluster.put(1, "k", "newest");
    cluster.world.skip(SECOND);
    cluster.input(1, Input::Tick);
    let news = cluster
        .world
        .intercept()
        .into_iter()
        .find(is_push)
        .expect("it is pushed at once");
    cluster.input(3, Input::Received(NodeId(1), news.way, news.bytes));
    assert_eq!(cluster.store(3).entries(b"k").len(), 1);
    assert_eq!(cluster.store(3).counters().late, 1);
    cluster.run(20 * SECOND);
    assert_eq!(cluster.get(3, "k").as_deref(), Some("newest"));
    assert_eq!(cluster.store(3).entries(b"k").len(), 1);
}

/// Regression test: one node overwrote an entry while another moved it to a new origin. Both values survived.
#[test]
fn an_entry_moved_to_a_new_origin_is_dropped_if_the_original_was_overwritten_elsewhere() {
    for towards in [(1, 4), (4, 1)] {
        let mut cluster = TestCluster::new(5, 1);
        cluster.put(5, "k", "original");
        cluster.run(5 * SECOND);
        let origin = cluster.store(5).origin().expect("it has written");
        cluster.take_offline(5);
        // In a partition, nodes 1 and 2 overwrite the entry, while 3 and 4 move it to a new origin.
        let others = [3, 4].map(|id| (id, cluster.take_offline(id)));
        cluster.connect_all();
        cluster.world.intercept();
        cluster.put(1, "k", "superseded");
        cluster.run(20 * SECOND);
        assert_eq!(cluster.store(1).entries(b"k")[0].context, 0);
        let first = [1, 2].map(|id| (id, cluster.take_offline(id)));
        for (id, store) in others {
            cluster.bring_online(id, store);
        }
        cluster.connect_all();
        cluster.world.intercept();
        for id in [3, 4] {
            cluster.input(id, Input::Retire(origin));
        }
        cluster.run(20 * SECOND);
        assert!(cluster.store(4).entries(b"k")[0].copy_of.is_some());
        for (id, store) in first {
            cluster.bring_online(id, store);
        }
        cluster.connect_all();
        cluster.join(towards.0, towards.1);
        for id in [1, 4] {
            assert_eq!(cluster.get(id, "k").as_deref(), Some("superseded"));
            assert_eq!(cluster.store(id).entries(b"k").len(), 1, "on {id}");
        }
    }
}

/// Creates `size` stores. The last one writes a key, deletes it, and goes offline. Its peers receive only the
/// delete, so they have a gap in that origin's sequence. Returns the cluster and the version of the delete.
fn delete_beyond_a_gap(size: u64) -> (TestCluster, Version) {
    let mut cluster = TestCluster::new(size, 1);
    cluster.set_loss(100);
    cluster.put(size, "k", "v");
    cluster.delete(size, "k");
    cluster.set_loss(0);
    cluster.world.skip(SECOND);
    cluster.input(size, Input::Tick);
    let delete = cluster.store(size).version().expect("it has written");
    assert!(cluster.store(size).has_all_up_to(delete));
    cluster.take_offline(size);
    cluster.deliver_pushes();
    (cluster, delete)
}

/// Regression test: a node that had an origin's latest write assumed that it had all earlier ones too. It
/// then marked its API responses as fresh, although a write was missing.
#[test]
fn having_a_write_does_not_imply_having_the_earlier_writes_of_its_origin() {
    let (cluster, last) = delete_beyond_a_gap(2);
    assert!(cluster.store(1).is_satisfied(last));
    assert!(!cluster.store(1).has_all_up_to(last));
    assert!(!cluster.store(1).claims_all_up_to(last));
}

/// Regression test: the write that preceded a delete had reached no other node. Because of that gap, the
/// tombstone was never collected and the origin was never closed.
#[test]
fn a_tombstone_that_follows_a_lost_write_is_collected_after_its_origin_is_retired() {
    let (mut cluster, Version { origin, .. }) = delete_beyond_a_gap(3);
    let seen = cluster.store(1).vector().seen;
    assert!(
        seen.iter()
            .any(|(o, seen)| *o == origin && seen.prefix() == 0)
    );
    cluster.connect_all();
    for id in 1..=2 {
        cluster.input(id, Input::Retire(origin));
    }
    cluster.run(30 * SECOND);
    for (id, store) in (1..).zip(cluster.stores()) {
        assert!(is_closed(store, origin), "on {id}: {:?}", store.vector());
        assert!(store.is_empty(), "on {id}");
    }
}

/// Regression test: tombstones were never collected, because collection waited for writes that a
/// peer had reported and then lost.
#[test]
fn garbage_collection_does_not_wait_for_writes_lost_in_a_disk_rollback() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.put(1, "gone", "x");
    cluster.delete(1, "gone");
    cluster.run(Duration::from_millis(500));
    cluster.disk(2).back_up();
    cluster.put(2, "k", "v");
    // Node 2 reports its version vector. Its disk is then rolled back before it can send the entries.
    let vector = Message::Vector {
        exchange: 1,
        answer: false,
        vector: cluster.store(2).claimed(),
    };
    cluster.input(1, datagram(2, &vector));
    cluster.world.skip(SECOND);
    cluster.input(1, Input::Tick);
    assert_eq!(cluster.store(1).len(), 1);
    cluster.disk(2).roll_back();
    cluster.boot(2);
    cluster.world.intercept();
    cluster.connect_all();
    cluster.run(30 * SECOND);
    assert!(cluster.stores().all(Store::is_empty));
}

/// Regression test: with a slow disk, each sync request queued another response, and all were sent at once.
#[test]
fn while_the_disk_is_busy_only_the_oldest_and_newest_sync_response_per_peer_are_kept() {
    let mut store = lone_store();
    store.handle(Time(1), Input::Put(b"k".to_vec(), b"v".to_vec()));
    store.handle(Time(2), Input::Persisted(FlushId(1)));
    store.handle(Time(3), Input::Put(b"slow".to_vec(), b"v".to_vec()));
    store.handle(Time(4), peers(&[2, 3]));
    while store.poll().is_some() {}
    for n in 0..50 {
        let request = Message::Vector {
            exchange: n,
            answer: false,
            vector: crate::Vector::default(),
        };
        store.handle(Time(5), datagram(2 + u64::from(n % 2), &request));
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
