//! What a watermark waits for before it counts: nobody shows a target up as of a moment from which on it
//! failed.

use super::*;
use crate::cluster::{NodeOrigins, origins_key, status_key};
use crate::status_entry::StatusEntry;

/// Runs, and looks all the time at what is said of a target that fails for good since `failed`.
fn run_honestly(scene: &mut Scene, ms: u64, (name, failed): (&str, Time), case: &str) {
    for _ in 0..ms / 20 {
        scene.run_ms(20);
        for at in scene.running() {
            let view = scene.node(at).view();
            let Some(row) = view.get(name).filter(|row| row.state() == State::Up) else {
                continue;
            };
            let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
            let checked = freshness.checked.filter(|_| !freshness.is_stale);
            assert!(
                checked.is_none_or(|checked| checked <= failed),
                "{case}: n{at} says at {} that {name} is up as of {checked:?}; it failed at {failed}",
                scene.now(),
            );
        }
    }
}

/// That of the first target which this host owns.
fn owned_by(scene: &Scene, at: usize) -> String {
    let names = (0..9).map(|i| format!("t{i}"));
    let mut owned = names.filter(|name| scene.owner_host(name) == at);
    owned.next().expect("of nine it owns some")
}

fn unconfirmed(hosts: usize) -> Scene {
    let file = (0..9).map(|i| target(&format!("t{i}"), 0));
    Scene::with_file(hosts, file.collect())
}

fn is_stale(scene: &Scene, at: usize, name: &str) -> bool {
    let view = scene.node(at).view();
    let row = view.get(name).expect("it is defined");
    let freshness = view.freshness(row, scene.now()).expect("a cluster's view");
    freshness.is_stale
}

fn cluster(scene: &mut Scene, at: usize) -> &mut Cluster {
    let node = scene.node_mut(at);
    &mut node.cluster
}

fn write(scene: &mut Scene, at: usize, key: Vec<u8>, value: Vec<u8>) {
    let now = scene.now();
    cluster(scene, at).write(now, key, Some(value));
    scene.give(at, Input::Tick);
}

/// What a host's list says that it found in former lives, as another has it.
fn found(scene: &Scene, (of, at): (usize, usize)) -> Vec<Version> {
    let list = scene.store(at).get(&origins_key(NodeId(of as u64 + 1)));
    NodeOrigins::decode(list.expect("it has said so"))
        .expect("a list")
        .found
}

/// Broken by: statuses of former lives are not noted at boot, or those under another's name are not
/// when they come.
#[test]
fn whoever_restarts_says_which_statuses_it_found_in_former_lives() {
    let mut scene = unconfirmed(2);
    scene.run(10);
    let name = owned_by(&scene, 0);
    scene.everybody_sees(&name, REFUSED);
    scene.run(6);
    let written = scene.store(0).version().expect("it has written");
    assert_eq!(found(&scene, (0, 1)), [], "nothing of a former life");
    for _ in 0..2 {
        scene.kill(0);
        scene.boot(0);
        scene.run(6);
        let found = found(&scene, (0, 1));
        let of_it = found.iter().find(|found| found.origin == written.origin);
        assert!(
            of_it.is_some_and(|found| found.seq <= written.seq),
            "{found:?}"
        );
        assert!(
            scene
                .store(1)
                .claims_all_up_to(*of_it.expect("it was seen"))
        );
        assert!(!is_stale(&scene, 1, &name));
    }
    // It loses its disk, and learns from the other what it found.
    scene.kill(0);
    scene.disk(0).wipe();
    scene.boot(0);
    scene.run(9);
    let found = found(&scene, (0, 1));
    assert!(
        found.iter().any(|found| found.origin == written.origin),
        "{found:?}"
    );
    assert!(!is_stale(&scene, 1, &name));
}

/// Broken by: a watermark does not wait for what its owner found in former lives.
#[test]
fn a_watermark_waits_for_what_its_owner_found_in_former_lives() {
    let mut scene = unconfirmed(2);
    scene.run(10);
    let name = owned_by(&scene, 0);
    assert!(!is_stale(&scene, 1, &name));
    let missing = Version {
        origin: Origin(77),
        seq: 3,
    };
    cluster(&mut scene, 1)
        .found
        .insert(NodeId(1), vec![missing]);
    scene.run(12);
    assert!(is_stale(&scene, 1, &name));
    assert!(!is_stale(&scene, 0, &name), "it has it");
    cluster(&mut scene, 1).found.remove(&NodeId(1));
    scene.run(3);
    assert!(!is_stale(&scene, 1, &name));
}

/// Broken by: a verdict that somebody else has written leaves the target at rest before that is
/// shown.
#[test]
fn a_watermark_waits_until_a_verdict_that_somebody_else_wrote_is_shown() {
    for ms in (1_000..4_000).step_by(125) {
        let mut scene = unconfirmed(3);
        scene.run(10);
        let name = owned_by(&scene, 0);
        let failed = scene.now();
        scene.everybody_sees(&name, REFUSED);
        scene.disk(0).latency = Some(Duration::from_secs(3));
        scene.run_ms(ms);
        // Two who take themselves for the owner for a moment have come to the same verdict.
        scene.sever(1, 2);
        for at in 1..3 {
            let status = scene.node(at).view().get(&name).expect("defined").status();
            let entry = StatusEntry {
                status: status.changed(State::Down, Wall(1), Reason::Refused, None, 0),
                by: format!("n{at}").into(),
                votes: None,
                is_chosen: false,
            };
            write(&mut scene, at, status_key(&name), entry.encode());
        }
        let case = format!("{ms} ms after it failed");
        for _ in 0..30 {
            // Views go to readers behind what is on its way to the disk, as this is.
            write(&mut scene, 1, b"zfuture".to_vec(), Vec::new());
            run_honestly(&mut scene, 300, (&name, failed), &case);
        }
    }
}

/// Broken by: a watermark that lay in a socket counts from when it was read.
#[test]
fn what_lay_in_the_socket_while_a_node_stood_still_is_as_old_as_that() {
    let mut scene = unconfirmed(2);
    scene.run(10);
    let name = owned_by(&scene, 0);
    // It stands still: what is sent to it waits, and comes all at once.
    scene
        .world
        .inflict(world::Fault::Pause(host(1), Duration::from_secs(20)));
    scene.run(3);
    let failed = scene.now();
    scene.everybody_sees(&name, REFUSED);
    scene.sever(0, 1);
    scene.run(17);
    run_honestly(&mut scene, 3_000, (&name, failed), "after the halt");
}
