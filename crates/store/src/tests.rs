//! Promises of one store and of a few, over perfect and broken links.

mod closing;
mod scene;
mod transfer;

use std::collections::BTreeMap;

use base::{Duration, NodeId, Origin, Rng, Time, Way};
use crdts::{CmRDT, CvRDT};

use self::scene::Scene;
use crate::{Config, Defect, FlushId, Input, Message, Output, Record, Store};

/// The visible values under every key, as an independent CRDT sees them: `crdts` 7, an
/// observed-remove set of (key, value), in which a write takes away all that its writer sees under
/// the key and adds one. (Its map of registers is no oracle: a removal that is merged takes causal
/// history away from the registers that stay.)
#[test]
fn it_shows_what_an_independent_crdt_shows_after_the_same_history() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut scene = Scene::new(3, seed);
        let mut oracles: BTreeMap<u64, Oracle> = (1..=3).map(|id| (id, Oracle::new())).collect();
        for step in 0..40_u64 {
            let id = rng.below(3) + 1;
            let key = format!("k{}", rng.below(3));
            match rng.below(4) {
                0 | 1 => {
                    scene.put(id, &key, &step.to_string());
                    let oracle = oracles.get_mut(&id).expect("one of three");
                    take_away(oracle, &key);
                    let context = oracle.read_ctx().derive_add_ctx(id);
                    oracle.apply(oracle.add((key, step.to_string()), context));
                }
                2 => {
                    scene.delete(id, &key);
                    take_away(oracles.get_mut(&id).expect("one of three"), &key);
                }
                _ => {
                    // What one holds reaches another, whole and both ways.
                    let other = id % 3 + 1;
                    scene.join(id, other);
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
                let mut ours: Vec<(String, String)> = scene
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

fn take_away(oracle: &mut Oracle, key: &str) {
    let all = oracle.read().val;
    for member in all.into_iter().filter(|(of, _)| of == key) {
        let context = oracle.contains(&member).derive_rm_ctx();
        oracle.apply(oracle.rm(member, context));
    }
}

/// Exchanges in any order and however often lead to the same state.
#[test]
fn joining_is_commutative_associative_and_idempotent() {
    for seed in 0..300 {
        let histories = |order: &[(u64, u64)]| {
            let mut rng = Rng::new(seed);
            let mut scene = Scene::new(3, seed);
            for step in 0..30_u64 {
                let id = rng.below(3) + 1;
                let key = format!("k{}", rng.below(4));
                if rng.chance(70) {
                    scene.put(id, &key, &step.to_string());
                } else {
                    scene.delete(id, &key);
                }
            }
            for &(a, b) in order {
                scene.join(a, b);
            }
            scene.shown()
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
fn what_is_written_on_one_is_read_on_all() {
    let mut scene = Scene::new(3, 1);
    scene.put(1, "a", "1");
    scene.put(2, "b", "2");
    scene.run(SECOND);
    for id in 1..=3 {
        assert_eq!(scene.get(id, "a").as_deref(), Some("1"));
        assert_eq!(scene.get(id, "b").as_deref(), Some("2"));
    }
}

#[test]
fn a_write_is_confirmed_once_a_peer_has_it_on_disk() {
    let mut scene = Scene::new(3, 1);
    scene.put(1, "a", "1");
    assert_eq!(scene.confirmed, []);
    scene.run(SECOND);
    let version = scene.store(1).version().expect("it has written");
    assert_eq!(scene.confirmed, [version]);
    assert!(scene.store(3).is_satisfied(version));
}

#[test]
fn a_lone_store_confirms_by_itself() {
    let mut scene = Scene::new(1, 1);
    scene.put(1, "a", "1");
    assert_eq!(scene.confirmed.len(), 1);
}

#[test]
fn writes_that_did_not_know_of_each_other_are_both_kept_until_somebody_who_saw_both_writes() {
    let mut scene = Scene::new(2, 1);
    scene.lose(100);
    scene.put(1, "k", "one");
    scene.put(2, "k", "two");
    scene.world.intercept();
    scene.lose(0);
    scene.run(3 * SECOND);
    for store in scene.stores() {
        assert_eq!(store.entries(b"k").len(), 2);
    }
    scene.put(1, "k", "both");
    scene.run(3 * SECOND);
    for store in scene.stores() {
        let held = store.entries(b"k");
        assert_eq!(held.len(), 1);
        assert_eq!(held[0].value, Some(&b"both"[..]));
        assert_eq!(held[0].context, 0, "everybody has seen it");
    }
}

#[test]
fn a_delete_leaves_nothing_behind_once_everybody_has_seen_it() {
    let mut scene = Scene::new(3, 1);
    scene.put(1, "k", "v");
    scene.run(SECOND);
    scene.delete(2, "k");
    scene.run(10 * SECOND);
    for store in scene.stores() {
        assert_eq!(store.len(), 0);
    }
}

/// Broken once: without the reset the absent node brought the key back for itself for ever.
#[test]
fn who_was_away_while_a_delete_was_forgotten_does_not_bring_the_key_back() {
    for defect in [None, Some(Defect::FloorIgnored)] {
        let mut scene = Scene::with_defect(3, 1, defect);
        scene.put(1, "k", "v");
        scene.run(2 * SECOND);
        let away = scene.take_out(3);
        scene.connect_all();
        scene.delete(2, "k");
        scene.run(10 * SECOND);
        assert!(scene.stores().all(Store::is_empty));
        scene.bring_back(3, away);
        scene.connect_all();
        scene.run(10 * SECOND);
        let is_gone = scene.stores().all(Store::is_empty);
        assert_eq!(is_gone, defect.is_none());
    }
}

#[test]
fn a_restart_keeps_everything_and_never_uses_a_dot_again() {
    let mut scene = Scene::new(2, 1);
    scene.put(1, "k", "old");
    scene.run(2 * SECOND);
    let before = scene.store(1).version().expect("it has written");
    // The disk goes back to before a second write that the peer has seen.
    scene.disk(1).back_up();
    scene.put(1, "k", "new");
    scene.run(2 * SECOND);
    scene.disk(1).roll_back();
    scene.boot(1);
    scene.connect_all();
    assert_eq!(scene.get(1, "k").as_deref(), Some("old"));
    scene.put(1, "other", "x");
    let after = scene.store(1).version().expect("it has written");
    assert_ne!(before.origin, after.origin);
    scene.run(5 * SECOND);
    assert!(scene.are_equal(), "{:?}", scene.shown());
    assert_eq!(scene.get(1, "k").as_deref(), Some("new"));
}

#[test]
fn a_retired_origin_leaves_the_digest_and_its_entries_stay() {
    let mut scene = Scene::new(3, 1);
    scene.put(3, "k", "v");
    scene.run(2 * SECOND);
    let gone = scene.store(3).version().expect("it has written").origin;
    scene.take_out(3);
    scene.connect_all();
    for id in 1..=2 {
        scene.give(id, Input::Retire(gone));
    }
    scene.run(20 * SECOND);
    for store in scene.stores() {
        assert_eq!(store.get(b"k"), Some(&b"v"[..]));
        let vector = store.vector();
        assert!(vector.seen.iter().all(|(origin, _)| *origin != gone));
        assert!(vector.retired.iter().any(|(origin, _)| *origin == gone));
    }
}

#[test]
fn everything_converges_whatever_is_lost_and_whoever_restarts() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut scene = Scene::new(3 + seed % 3, seed);
        scene.lose(rng.below(40));
        let size = scene.stores().count() as u64;
        for step in 0..60_u64 {
            let id = rng.below(size) + 1;
            let key = format!("k{}", rng.below(6));
            match rng.below(10) {
                0..6 => scene.put(id, &key, &step.to_string()),
                6..8 => scene.delete(id, &key),
                8 => {
                    scene.boot(id);
                    scene.connect_all();
                }
                _ => drop(scene.world.intercept()),
            }
            scene.run(Duration::from_millis(rng.below(400)));
        }
        scene.lose(0);
        scene.run(30 * SECOND);
        assert!(scene.are_equal(), "seed {seed}: {:?}", scene.shown());
        for store in scene.stores() {
            let contexts: usize = store.iter().map(|(_, held)| held.context).sum();
            assert_eq!(contexts, 0, "seed {seed}");
        }
    }
}

#[test]
fn a_large_backlog_arrives_whole() {
    let mut scene = Scene::new(3, 1);
    for n in 0..20_000 {
        scene.put(1, &format!("key{n}"), "value");
    }
    scene.run(4 * SECOND);
    assert!(scene.stores().all(|store| store.len() == 20_000));
}

#[test]
fn what_is_not_on_disk_is_neither_sent_nor_claimed() {
    let mut store = Store::new(Config::lan(NodeId(1), Origin(1), 1), Vec::new()).unwrap();
    let peers = Input::Peers {
        live: vec![NodeId(2)],
        frontier: vec![NodeId(2)],
    };
    store.handle(Time(1), peers);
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
fn a_record_with_a_number_that_no_write_has_is_refused_by_name() {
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
    let mut scene = Scene::new(1, 1);
    scene.give(1, Input::Put(vec![0; crate::KEY_MAX + 1], Vec::new()));
    scene.give(1, Input::Put(b"k".to_vec(), vec![0; (64 << 10) + 1]));
    scene.give(1, Input::Delete(Vec::new()));
    assert_eq!(scene.store(1).counters().refused, 3);
    assert!(scene.store(1).is_empty());
}
