//! Announcements across crashes, partitions and wrong clocks.

use super::*;
use crate::announcement::{Change, Progress, Update};

const YEAR_MS: i64 = 365 * 86_400_000;

fn cluster(skews_ms: [i64; 3]) -> Scene {
    let mut scene = Scene::with_agents(3, Vec::new(), |at, agent| agent.skew_ms = skews_ms[at]);
    scene.run(8);
    scene
}

/// Returns in the millisecond of the response.
fn change(scene: &mut Scene, at: usize, change: Change) -> Answer {
    scene.give(at, Input::Announce(Request(1), change));
    for _ in 0..4_000 {
        if let Some((_, answer)) = scene.hosts[at].replies.pop() {
            return answer;
        }
        scene.run_ms(1);
    }
    panic!("no response");
}

/// Posts an update whose text is its ID.
fn post(scene: &mut Scene, at: usize, id: u64, progress: Progress) -> Answer {
    let update = Update {
        id,
        progress,
        text: id.to_string().into(),
        title: (id == Update::FIRST).then(|| "title".into()),
        services: (id == Update::FIRST).then(|| vec!["a".into(), "b".into()]),
        ..Update::default()
    };
    change(scene, at, Change::Post("x".into(), Box::new(update)))
}

fn shown(scene: &Scene, at: usize) -> String {
    let all = scene.node(at).view().announcements.iter();
    all.map(|one| {
        let texts = Vec::from_iter(one.updates().iter().map(|u| &*u.text)).join(" ");
        let (services, state) = (one.services().join(","), one.latest().progress.name());
        format!("{} {services}: {texts} {state}", one.title())
    })
    .collect()
}

#[track_caller]
fn assert_all_show(scene: &mut Scene, expected: &str) {
    scene.run(15);
    for at in scene.running() {
        assert_eq!(shown(scene, at), expected, "n{at}");
    }
}

fn isolate(scene: &mut Scene, at: usize) {
    scene.sever(at, (at + 1) % 3);
    scene.sever(at, (at + 2) % 3);
}

#[test]
fn a_confirmed_announcement_survives_its_node_and_a_restart_of_the_others() {
    let mut scene = cluster([0; 3]);
    assert_eq!(
        post(&mut scene, 0, 0, Progress::Identified),
        Answer::Accepted
    );
    assert_eq!(shown(&scene, 0), "title a,b: 0 identified");
    (0..3).for_each(|at| scene.kill(at));
    (1..3).for_each(|at| scene.boot(at));
    assert_all_show(&mut scene, "title a,b: 0 identified");
}

#[test]
fn an_announcement_is_not_shown_before_it_is_on_disk() {
    let mut scene = cluster([0; 3]);
    scene.disk(0).latency = Some(Duration::from_secs(1));
    let change = Change::Post("x".into(), Box::default());
    scene.give(0, Input::Announce(Request(1), change));
    scene.run_ms(900);
    assert_eq!(shown(&scene, 0), "");
    assert_all_show(&mut scene, " :  investigating");
}

#[test]
fn updates_from_both_sides_of_a_partition_are_kept_in_order_of_time() {
    let mut scene = cluster([0; 3]);
    post(&mut scene, 0, 0, Progress::Investigating);
    scene.run(2);
    isolate(&mut scene, 0);
    post(&mut scene, 0, 9, Progress::Identified);
    post(&mut scene, 0, 8, Progress::Monitoring);
    post(&mut scene, 1, 7, Progress::Resolved);
    let before = scene.node(1).view().announcements[0].updated();
    scene.heal();
    assert_all_show(&mut scene, "title a,b: 0 9 8 7 resolved");
    assert!(scene.node(1).view().announcements[0].updated() > before);
}

#[test]
fn wrong_clocks_neither_reorder_nor_expire_updates() {
    let mut scene = cluster([YEAR_MS, 0, -YEAR_MS]);
    for (at, id) in [(1, 0), (2, 9), (0, 8), (1, 7)] {
        post(&mut scene, at, id, Progress::Monitoring);
        scene.run(2);
    }
    post(&mut scene, 2, 6, Progress::Resolved);
    scene.hosts[0].skew_ms = 2 * YEAR_MS;
    assert_all_show(&mut scene, "title a,b: 0 9 8 7 6 resolved");
}

#[test]
fn a_deletion_also_hides_a_concurrent_update() {
    let mut scene = cluster([0; 3]);
    post(&mut scene, 0, 0, Progress::Investigating);
    scene.run(2);
    isolate(&mut scene, 0);
    post(&mut scene, 0, 1, Progress::Identified);
    let delete = || Change::Delete("x".into());
    assert_eq!(change(&mut scene, 1, delete()), Answer::Accepted);
    scene.heal();
    assert_all_show(&mut scene, "");
    scene.boot(0);
    assert_all_show(&mut scene, "");
    assert_eq!(post(&mut scene, 0, 2, Progress::Resolved), Answer::NotFound);
    assert_eq!(change(&mut scene, 2, delete()), Answer::NotFound);
}

#[test]
fn an_announcement_expires_on_all_nodes_only_after_it_is_resolved() {
    let mut scene = cluster([0; 3]);
    let month = Duration::from_hours(31 * 24);
    post(&mut scene, 1, 0, Progress::Identified);
    scene.world.skip(month);
    assert_all_show(&mut scene, "title a,b: 0 identified");
    post(&mut scene, 2, 1, Progress::Resolved);
    assert_all_show(&mut scene, "title a,b: 0 1 resolved");
    scene.world.skip(month);
    assert_all_show(&mut scene, "");
}
