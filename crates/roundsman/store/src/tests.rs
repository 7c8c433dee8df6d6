//! Tests of single stores and small clusters, over reliable and lossy links.

mod closing;
mod cluster;
mod reset;
mod transfer;

use std::collections::BTreeMap;

use base::{Duration, NodeId, Origin, Rng, Time};
use crdts::{CmRDT, CvRDT};

use self::cluster::{TestCluster, datagram, lone_store, peers};
use crate::{Config, Defect, FlushId, Input, Message, Output, Record, Store};

/// The reference model is an observed-remove set of (key, value) pairs from the `crdts` crate, version 7. A
/// write removes all pairs that its writer sees for the key, and adds one. The crate's map of registers does
/// not work as a model, because merging a removal into that map erases the other registers' causal history.
#[test]
fn the_store_matches_an_independent_crdt_after_the_same_history() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut cluster = TestCluster::new(3, seed);
        let mut oracles: BTreeMap<u64, Oracle> = (1..=3).map(|id| (id, Oracle::new())).collect();
        for step in 0..40_u64 {
            let id = rng.below(3) + 1;
            let key = format!("k{}", rng.below(3));
            match rng.below(4) {
                0 | 1 => {
                    cluster.put(id, &key, &step.to_string());
                    let oracle = oracles.get_mut(&id).expect("one of three");
                    remove_key(oracle, &key);
                    let context = oracle.read_ctx().derive_add_ctx(id);
                    oracle.apply(oracle.add((key, step.to_string()), context));
                }
                2 => {
                    cluster.delete(id, &key);
                    remove_key(oracles.get_mut(&id).expect("one of three"), &key);
                }
                _ => {
                    let other = id % 3 + 1;
                    cluster.join(id, other);
                    let mut joined = oracles[&id].clone();
                    joined.merge(oracles[&other].clone());
                    oracles.insert(id, joined.clone());
                    oracles.insert(other, joined);
                }
            }
            for (id, oracle) in &oracles {
                let mut theirs: Vec<(String, String)> = oracle.read().val.into_iter().collect();
                theirs.sort();
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
                let mut ours: Vec<(String, String)> = cluster
                    .store(*id)
                    .iter()
                    .filter_map(|(key, held)| Some((text(&key), text(held.value?))))
                    .collect();
                ours.sort();
                assert_eq!(ours, theirs, "seed {seed}, step {step}, node {id}");
            }
        }
    }
}

type Oracle = crdts::Orswot<(String, String), u64>;

fn remove_key(oracle: &mut Oracle, key: &str) {
    let all = oracle.read().val;
    for member in all.into_iter().filter(|(of, _)| of == key) {
        let context = oracle.contains(&member).derive_rm_ctx();
        oracle.apply(oracle.rm(member, context));
    }
}

#[test]
fn syncing_replicas_is_commutative_associative_and_idempotent() {
    for seed in 0..300 {
        let histories = |order: &[(u64, u64)]| {
            let mut rng = Rng::new(seed);
            let mut cluster = TestCluster::new(3, seed);
            for step in 0..30_u64 {
                let id = rng.below(3) + 1;
                let key = format!("k{}", rng.below(4));
                if rng.chance(70) {
                    cluster.put(id, &key, &step.to_string());
                } else {
                    cluster.delete(id, &key);
                }
            }
            for &(a, b) in order {
                cluster.join(a, b);
            }
            cluster.contents()
        };
        let once = histories(&[(1, 2), (2, 3), (3, 1), (1, 2)]);
        assert!(once.windows(2).all(|two| two[0] == two[1]), "seed {seed}");
        let other_way = histories(&[(3, 2), (1, 3), (2, 1), (2, 3)]);
        assert_eq!(once, other_way, "seed {seed}: commutative and associative");
        let twice = histories(&[
            (1, 2),
            (1, 2),
            (2, 3),
            (3, 2),
            (3, 1),
            (1, 2),
            (2, 3),
            (1, 2),
        ]);
        assert_eq!(once, twice, "seed {seed}: idempotent");
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_write_on_one_node_is_readable_on_all() {
    let mut cluster = TestCluster::new(3, 1);
    cluster.put(1, "a", "1");
    cluster.put(2, "b", "2");
    cluster.run(SECOND);
    for id in 1..=3 {
        assert_eq!(cluster.get(id, "a").as_deref(), Some("1"));
        assert_eq!(cluster.get(id, "b").as_deref(), Some("2"));
    }
}

#[test]
fn a_write_is_confirmed_once_a_peer_has_it_on_disk() {
    let mut cluster = TestCluster::new(3, 1);
    cluster.put(1, "a", "1");
    assert_eq!(cluster.confirmed, []);
    cluster.run(SECOND);
    let version = cluster.store(1).version().expect("it has written");
    assert_eq!(cluster.confirmed, [version]);
    assert!(cluster.store(3).is_satisfied(version));
}

#[test]
fn a_store_without_peers_confirms_writes_from_its_own_disk() {
    let mut cluster = TestCluster::new(1, 1);
    cluster.put(1, "a", "1");
    assert_eq!(cluster.confirmed.len(), 1);
}

#[test]
fn concurrent_writes_are_both_kept_until_a_later_write_supersedes_them() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.set_loss(100);
    cluster.put(1, "k", "one");
    cluster.put(2, "k", "two");
    cluster.world.intercept();
    cluster.set_loss(0);
    cluster.run(3 * SECOND);
    for store in cluster.stores() {
        assert_eq!(store.entries(b"k").len(), 2);
    }
    cluster.put(1, "k", "both");
    cluster.run(3 * SECOND);
    for store in cluster.stores() {
        let held = store.entries(b"k");
        assert_eq!(held.len(), 1);
        assert_eq!(held[0].value, Some(&b"both"[..]));
        assert_eq!(held[0].context, 0, "every node has seen it");
    }
}

#[test]
fn a_tombstone_is_collected_once_every_node_has_seen_it() {
    let mut cluster = TestCluster::new(3, 1);
    cluster.put(1, "k", "v");
    cluster.run(SECOND);
    cluster.delete(2, "k");
    cluster.run(10 * SECOND);
    for store in cluster.stores() {
        assert_eq!(store.len(), 0);
    }
}

/// A second run disables full resyncs with `Defect::FloorIgnored`. The deleted key must survive in that run.
#[test]
fn a_node_that_missed_a_delete_does_not_resurrect_the_key_after_the_tombstone_is_gone() {
    for defect in [None, Some(Defect::FloorIgnored)] {
        let mut cluster = TestCluster::with_defect(3, 1, defect);
        cluster.put(1, "k", "v");
        cluster.run(2 * SECOND);
        let away = cluster.take_offline(3);
        cluster.connect_all();
        cluster.delete(2, "k");
        cluster.run(10 * SECOND);
        assert!(cluster.stores().all(Store::is_empty));
        cluster.bring_online(3, away);
        cluster.connect_all();
        cluster.run(10 * SECOND);
        let is_gone = cluster.stores().all(Store::is_empty);
        assert_eq!(is_gone, defect.is_none());
    }
}

#[test]
fn a_restart_from_a_rolled_back_disk_loses_no_write_and_reuses_no_dot() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.put(1, "k", "old");
    cluster.run(2 * SECOND);
    let before = cluster.store(1).version().expect("it has written");
    cluster.disk(1).back_up();
    cluster.put(1, "k", "new");
    cluster.run(2 * SECOND);
    cluster.disk(1).roll_back();
    cluster.boot(1);
    cluster.connect_all();
    assert_eq!(cluster.get(1, "k").as_deref(), Some("old"));
    cluster.put(1, "other", "x");
    let after = cluster.store(1).version().expect("it has written");
    assert_ne!(before.origin, after.origin);
    cluster.run(5 * SECOND);
    assert!(cluster.are_equal(), "{:?}", cluster.contents());
    assert_eq!(cluster.get(1, "k").as_deref(), Some("new"));
}

#[test]
fn replicas_converge_despite_packet_loss_and_restarts() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut cluster = TestCluster::new(3 + seed % 3, seed);
        cluster.set_loss(rng.below(40));
        let size = cluster.stores().count() as u64;
        for step in 0..60_u64 {
            let id = rng.below(size) + 1;
            let key = format!("k{}", rng.below(6));
            match rng.below(10) {
                0..6 => cluster.put(id, &key, &step.to_string()),
                6..8 => cluster.delete(id, &key),
                8 => {
                    cluster.boot(id);
                    cluster.connect_all();
                }
                _ => drop(cluster.world.intercept()),
            }
            cluster.run(Duration::from_millis(rng.below(400)));
        }
        cluster.set_loss(0);
        cluster.run(30 * SECOND);
        assert!(cluster.are_equal(), "seed {seed}: {:?}", cluster.contents());
        for store in cluster.stores() {
            let contexts: usize = store.iter().map(|(_, held)| held.context).sum();
            assert_eq!(contexts, 0, "seed {seed}");
        }
    }
}

#[test]
fn a_large_backlog_is_replicated_completely() {
    let mut cluster = TestCluster::new(3, 1);
    for n in 0..20_000 {
        cluster.put(1, &format!("key{n}"), "value");
    }
    cluster.run(4 * SECOND);
    assert!(cluster.stores().all(|store| store.len() == 20_000));
}

#[test]
fn a_write_is_neither_sent_nor_reported_to_peers_before_it_is_on_disk() {
    let mut store = lone_store();
    store.handle(Time(1), peers(&[2]));
    while store.poll().is_some() {}
    store.handle(Time(2), Input::Put(b"k".to_vec(), b"v".to_vec()));
    let mut flush = None;
    while let Some(output) = store.poll() {
        match output {
            Output::Persist(at, _) => flush = Some(at),
            Output::Send(_, _, bytes) => {
                let message = Message::decode(&bytes).unwrap();
                assert!(!matches!(message, Message::News { .. }));
            }
            _ => {}
        }
    }
    assert_eq!(store.claimed().seen, []);
    store.handle(Time(3), Input::Persisted(flush.unwrap_or(FlushId(0))));
    assert_eq!(store.claimed().seen.len(), 1);
    assert_eq!(store.get(b"k"), Some(&b"v"[..]));
}

#[test]
fn a_record_with_an_out_of_range_sequence_number_is_rejected() {
    for (kind, numbers) in [(b'g', vec![1, 2, u64::MAX]), (b'v', vec![u64::MAX])] {
        let mut w = base::wire::Writer::new();
        numbers.into_iter().for_each(|n| w.number(n));
        let key = [&[kind][..], &7_u64.to_be_bytes()].concat();
        let record = Record {
            key,
            content: Some(w.finish()),
        };
        let config = Config::lan(NodeId(1), Origin(1), 1);
        let refused = Store::new(config, vec![record]).map(|_| ());
        assert!(refused.is_err(), "{}", char::from(kind));
    }
}

#[test]
fn too_long_keys_and_values_are_refused_and_counted() {
    let mut cluster = TestCluster::new(1, 1);
    cluster.input(1, Input::Put(vec![0; crate::KEY_MAX + 1], Vec::new()));
    cluster.input(1, Input::Put(b"k".to_vec(), vec![0; (64 << 10) + 1]));
    cluster.input(1, Input::Delete(Vec::new()));
    assert_eq!(cluster.store(1).counters().refused, 3);
    assert!(cluster.store(1).is_empty());
}

/// With this many origins, the progress of garbage collection does not fit into a push.
#[test]
fn a_large_cluster_spreads_a_write_and_is_then_as_quiet_as_before() {
    const SIZE: u64 = 50;
    let mut cluster = TestCluster::new(SIZE, 1);
    let idle_bytes = |cluster: &mut TestCluster| {
        let total = |cluster: &TestCluster| (1..=SIZE).map(|id| cluster.sent(id)).sum::<u64>();
        cluster.run(Duration::from_secs(3));
        let before = total(cluster);
        cluster.run(Duration::from_secs(3));
        total(cluster) - before
    };
    let before = idle_bytes(&mut cluster);
    for id in 1..=SIZE {
        cluster.put(id, &format!("k{id}"), "old");
        cluster.delete(id, &format!("k{id}"));
    }
    cluster.run(Duration::from_secs(2 * SIZE));

    cluster.put(1, "k", "new");
    cluster.run(Duration::from_secs(1));
    assert!((1..=SIZE).all(|id| cluster.get(id, "k").is_some()));
    let after = idle_bytes(&mut cluster);
    assert!(after <= 2 * before, "{before} bytes, and then {after}");
}
