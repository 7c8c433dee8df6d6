//! A few nodes in the simulated world, under a script: who owns what, who asks whom, what survives.
//!
//! `together/asked.rs` has what owners are asked, `together/missed.rs` what is caught up with,
//! `together/forgotten.rs` what becomes of the writes of who is forgotten, `together/moved.rs` how
//! nodes find each other that are not where they were, `together/watermarks.rs` what watermarks wait for.
//! Delays are a millisecond and nothing is lost unless a test cuts it; the simulator does the rest.

mod alerted;
mod announcements;
mod asked;
mod courses;
mod events;
mod faults;
mod first_sync;
mod forgotten;
mod handed;
mod hostile;
mod joining;
mod mass;
mod missed;
mod moved;
mod once;
mod opinions;
mod pair;
mod pauses;
mod pods;
mod redefined;
mod reloads;
mod revisions;
mod routes;
mod scene;
mod sections;
mod shown;
mod slices;
mod told;
mod unheard;
mod versions;
mod watermarks;
mod yielding;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::*;
use crate::account::{Account, Findings, Missing, Past};
use crate::cluster::{ClusterConfig, WIRE};
use crate::definition::Definition;
use crate::definition::Source;
use crate::input::{Key, Probed, Write};
use crate::outcome::Reason;
use crate::outcome::{Doubt, Finding, Phase};
use crate::reach::Reach;
use crate::testing::definition;
use base::{NodeId, Ticket, Wall, Way};
use scene::{Scene, address, host, target};

const MS: u64 = 1_000;
const REFUSED: Finding = Finding::Failed(Reason::Refused);

#[test]
fn three_nodes_share_the_file_and_every_one_answers_for_all() {
    let mut scene = Scene::new(3, 30);
    scene.run(12);
    let mut owned = [0; 3];
    for i in 0..30 {
        let name = format!("t{i}");
        let owner = scene.owner(0, &name);
        owned[scene.owner_host(&name)] += 1;
        for at in 0..3 {
            assert_eq!(scene.owner(at, &name), owner);
            assert_eq!(scene.state(at, &name).0, State::Up, "{name} on n{at}");
            let view = scene.node(at).view();
            let row = view.get(&name).expect("it is defined");
            let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
            assert!(!freshness.is_stale, "{name} on n{at}: {freshness:?}");
        }
    }
    assert!(owned.iter().all(|n| *n > 2), "{owned:?}");
    // Each target is checked once a second by its owner alone.
    let (from, to) = (Time(scene.now().0 - 5_000 * MS), scene.now());
    for i in 0..30 {
        assert_eq!(scene.probes_of(&format!("t{i}"), from, to), 5, "t{i}");
    }
}

#[test]
fn down_is_written_when_others_see_it_too_and_everybody_hears_it_once() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    scene.everybody_sees("t1", REFUSED);
    scene.run(6);
    for at in 0..3 {
        assert_eq!(scene.state(at, "t1"), (State::Down, 2));
        let events = scene.hosts[at]
            .events
            .iter()
            .filter(|e| e.starts_with("t1 "));
        assert_eq!(events.collect::<Vec<_>>(), ["t1 1 up", "t1 2 down"]);
        let row = scene.node(at).view().get("t1").unwrap();
        let votes = row.votes().expect("others were asked");
        assert!(votes.votes.len() == 3 && !votes.contested);
    }
    scene.everybody_sees("t1", Finding::Passed);
    scene.run(4);
    for at in 0..3 {
        assert_eq!(scene.state(at, "t1"), (State::Up, 3));
    }
}

#[test]
fn an_owner_that_alone_sees_it_fail_is_outvoted_and_gives_it_to_the_next() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t2");
    scene.sees(owner, "t2", REFUSED);
    scene.run(5);
    assert_eq!(scene.state(0, "t2"), (State::Up, 1));
    let row = scene.node(1).view().get("t2").unwrap();
    assert!(row.votes().is_some_and(|votes| votes.contested));
    scene.run(15);
    assert_ne!(scene.owner_host("t2"), owner);
    assert_eq!(scene.state(1, "t2"), (State::Up, 1));
}

#[test]
fn who_is_cut_off_writes_unconfirmed_and_the_others_go_on() {
    let mut scene = Scene::new(3, 9);
    scene.run(10);
    let name = (0..9)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 0)
        .unwrap();
    for other in [1, 2] {
        scene.sever(0, other);
    }
    scene.sees(0, &name, REFUSED);
    scene.run(20);
    assert_eq!(scene.state(0, &name).0, State::Unknown);
    let row = scene.node(0).view().get(&name).unwrap();
    assert_eq!(row.status().reason, Reason::Unconfirmed);
    assert_eq!(scene.state(1, &name), (State::Up, 1));
    assert_ne!(scene.owner(1, &name), "n0");
    scene.heal();
    scene.sees(0, &name, Finding::Passed);
    scene.run(25);
    for at in 0..3 {
        let (state, _) = scene.state(at, &name);
        assert_eq!(state, State::Up, "n{at}");
        assert_eq!(scene.state(at, &name), scene.state(0, &name));
    }
}

#[test]
fn a_dead_nodes_targets_are_checked_by_others_in_the_same_beat() {
    let mut scene = Scene::new(3, 20);
    scene.run(10);
    let name = (0..20)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 2)
        .unwrap();
    let phase = |scene: &Scene| {
        let last = scene.probes.iter().rev().find(|(_, _, of)| **of == *name);
        last.expect("it is checked").0.0 / MS % 1_000
    };
    let before = phase(&scene);
    let died = scene.now();
    scene.kill(2);
    scene.run(15);
    assert_eq!(phase(&scene).abs_diff(before) % 999, 0);
    let later = scene
        .probes
        .iter()
        .filter(|(at, _, of)| *at > died && **of == *name);
    let times: Vec<Time> = [died]
        .into_iter()
        .chain(later.map(|(at, ..)| *at))
        .collect();
    let gap = times.windows(2).map(|w| w[1].since(w[0])).max().unwrap();
    assert!(gap < Duration::from_secs(7), "{gap:?}");
    assert_eq!(
        scene.state(0, &name),
        (State::Up, 1),
        "no event of a takeover"
    );
    scene.boot(2);
    scene.run(15);
    assert_eq!(scene.owner(0, &name), "n2");
    assert_eq!(scene.owner(2, &name), "n2");
    assert_eq!(scene.state(2, &name), (State::Up, 1));
}

#[test]
fn a_target_made_on_one_node_is_checked_and_seen_on_all_and_gone_when_deleted_anywhere() {
    let mut scene = Scene::new(3, 3);
    scene.run(8);
    scene.give(0, Input::Put(Request(7), target("new", 2)));
    scene.run(3);
    let (_, answer) = scene.hosts[0].replies[0];
    let Answer::Created(version) = answer else {
        panic!("{answer:?}");
    };
    for at in 0..3 {
        assert_eq!(scene.state(at, "new").0, State::Up);
        let reach = scene.node(at).view().reach(version);
        assert_eq!(reach, Reach::Shown, "n{at}");
    }
    scene.everybody_sees("new", REFUSED);
    scene.run(6);
    assert_eq!(scene.state(1, "new").1, 2);
    scene.give(2, Input::Delete(Request(8), "new".into()));
    scene.run(3);
    for at in scene.running() {
        assert!(scene.node(at).view().get("new").is_none());
    }
    scene.give(1, Input::Put(Request(9), target("new", 2)));
    scene.run_ms(300);
    assert_eq!(scene.state(0, "new").1, 0, "the old status is gone too");
}

#[test]
fn all_nodes_restarted_at_once_know_what_they_knew() {
    let mut scene = Scene::new(3, 8);
    scene.run(10);
    scene.everybody_sees("t3", REFUSED);
    scene.run(6);
    (0..3).for_each(|at| scene.kill(at));
    scene.run(2);
    (0..3).for_each(|at| scene.boot(at));
    scene.run_ms(20);
    assert_eq!(
        scene.state(1, "t3"),
        (State::Down, 2),
        "from its own disk, at once"
    );
    scene.run(12);
    for at in 0..3 {
        assert_eq!(scene.state(at, "t3"), (State::Down, 2));
        assert_eq!(scene.state(at, "t4"), (State::Up, 1));
        let revisions = scene.hosts[at]
            .notices
            .iter()
            .filter_map(|notice| match notice {
                crate::cluster::Notice::Revision { revision, .. } => Some(*revision),
                _ => None,
            });
        let revisions: BTreeSet<u64> = revisions.collect();
        assert_eq!(revisions.len(), 1, "the file is what it was");
    }
}

#[test]
fn a_node_that_leaves_misses_no_beat() {
    let mut scene = Scene::new(3, 20);
    scene.run(10);
    let name = (0..20)
        .map(|i| format!("t{i}"))
        .find(|n| scene.owner_host(n) == 1)
        .unwrap();
    let from = scene.now();
    scene.give(1, Input::Leave(Duration::from_secs(10)));
    scene.run(8);
    assert!(scene.hosts[1].has_left);
    scene.kill(1);
    scene.run(4);
    let times: Vec<Time> = scene
        .probes
        .iter()
        .filter(|(at, _, of)| *at > Time(from.0 - 1_000 * MS) && **of == *name)
        .map(|(at, ..)| *at)
        .collect();
    let gap = times.windows(2).map(|w| w[1].since(w[0])).max().unwrap();
    assert!(gap < Duration::from_millis(1_100), "{gap:?}");
    let row = scene.node(0).view().fleet().unwrap();
    let seat = row.members.iter().find(|seat| &*seat.name == "n1").unwrap();
    assert_eq!(seat.state, "left");
}

#[test]
fn a_new_revision_takes_effect_everywhere_and_a_restart_does_not_undo_it() {
    let mut scene = Scene::new(3, 5);
    scene.run(8);
    let old = scene.file.clone();
    let mut new = old.clone();
    new.remove(0);
    new.push(target("added", 0));
    scene.give(1, Input::Load(new.into()));
    scene.run(3);
    // n2's file is still the old one.
    scene.kill(2);
    scene.run(1);
    scene.boot(2);
    scene.run(12);
    for at in 0..3 {
        let view = scene.node(at).view();
        assert!(
            view.get("added").is_some() && view.get("t0").is_none(),
            "n{at}"
        );
    }
    let adopted = scene.hosts[2]
        .notices
        .iter()
        .any(|n| matches!(n, crate::cluster::Notice::File { is_in_effect: false, by, .. } if &**by == "n1"));
    assert!(adopted, "{:?}", scene.hosts[2].notices);
    // A rollback is a reload of the old content where the new one was read.
    scene.give(1, Input::Load(old.into()));
    scene.run(3);
    assert!(scene.node(2).view().get("t0").is_some());
}

#[test]
fn silent_targets_are_refused_in_a_phase_that_names_it() {
    let mut scene = Scene::new(2, 2);
    scene.run(8);
    let silent = Finding::Failed(Reason::Timeout(Phase::Connect));
    scene.everybody_sees("t0", silent);
    scene.run(8);
    let row = scene.node(0).view().get("t0").unwrap();
    assert_eq!(row.status().reason, Reason::Timeout(Phase::Connect));
}

#[test]
fn a_target_that_its_owner_cant_probe_goes_to_the_next_in_its_order() {
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t5");
    let unable = Finding::Inconclusive(Doubt::Unable);
    scene.sees(owner, "t5", unable);
    scene.run(4);
    assert_ne!(scene.owner_host("t5"), owner);
    assert_eq!(scene.state(owner, "t5"), (State::Up, 1));
}

#[test]
fn a_definition_that_the_store_would_refuse_is_refused_before() {
    let mut long = Definition::clone(&target("long", 0));
    long.labels = Box::new([("a".into(), "x".repeat(Definition::BYTES_MAX).into())]);
    let refused = long.check();
    assert!(matches!(refused, Err(crate::definition::DefinitionError::Bytes(n)) if n > 60 << 10));
    long.labels = Box::new([("a".into(), "x".repeat(Definition::BYTES_MAX - 500).into())]);
    assert_eq!(long.check(), Ok(()));
    assert!(crate::definition::encode(&long).len() < store::VALUE_MAX);
}

#[test]
fn people_are_told_who_was_asked_what_was_ruled_and_who_took_over() {
    use crate::cluster::Notice;
    let mut scene = Scene::new(3, 6);
    scene.run(10);
    let owner = scene.owner_host("t1");
    scene.everybody_sees("t1", REFUSED);
    scene.run(6);
    let told = |scene: &Scene, at: usize, is: &dyn Fn(&Notice) -> bool| {
        scene.hosts[at].notices.iter().filter(|n| is(n)).count()
    };
    let asked = |n: &Notice| matches!(n, Notice::Asked { target, of, .. } if &**target == "t1" && of.len() == 2);
    let ruled =
        |n: &Notice| matches!(n, Notice::Ruled { target, ruling: "down", .. } if &**target == "t1");
    let opined = |n: &Notice| {
        matches!(
            n,
            Notice::Opinion {
                finding: REFUSED,
                ..
            }
        )
    };
    for at in 0..3 {
        let times = usize::from(at == owner);
        assert_eq!(told(&scene, at, &asked), times, "n{at}");
        assert_eq!(told(&scene, at, &ruled), times, "n{at}");
        assert_eq!(told(&scene, at, &opined), 1 - times, "n{at}");
    }
    scene.kill(owner);
    scene.run(15);
    let took = |n: &Notice| matches!(n, Notice::Moved { is_taken: true, why: "the owner left or failed", first, .. } if first.iter().any(|t| &**t == "t1"));
    let takers = (0..3).filter(|at| told(&scene, *at, &took) == 1).count();
    assert_eq!(takers, 1);
}
