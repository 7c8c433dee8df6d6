//! Status page notices across crashes, partitions and wrong clocks.

use super::*;
use crate::view::notice::{Change, Progress, Update};

const YEAR_MS: i64 = 365 * 86_400_000;

fn new_cluster(skews_ms: [i64; 3]) -> TestCluster {
    TestCluster::with_agents(3, Vec::new(), |at, agent| agent.skew_ms = skews_ms[at]).after(8)
}

/// Applies a change, and runs until the response arrives.
fn change(cluster: &mut TestCluster, at: usize, change: Change) -> Answer {
    cluster.request(at, Input::ChangeNotice(Request(1), change))
}

/// Posts an update whose text is its ID.
fn post(cluster: &mut TestCluster, at: usize, id: u64, progress: Progress) -> Answer {
    let update = Update {
        id,
        progress,
        text: id.to_string().into(),
        title: (id == Update::FIRST).then(|| "title".into()),
        services: (id == Update::FIRST).then(|| vec!["a".into(), "b".into()]),
        ..Update::default()
    };
    change(cluster, at, Change::Post("x".into(), Box::new(update)))
}

fn shown(cluster: &TestCluster, at: usize) -> String {
    let all = cluster.view(at).notices.iter();
    all.map(|one| {
        let texts = Vec::from_iter(one.updates().iter().map(|u| &*u.text)).join(" ");
        let (services, state) = (one.services().join(","), one.latest().progress.name());
        format!("{} {services}: {texts} {state}", one.title())
    })
    .collect()
}

#[track_caller]
fn assert_all_show(cluster: &mut TestCluster, expected: &str) {
    cluster.run(15);
    for at in cluster.running() {
        assert_eq!(shown(cluster, at), expected, "n{at}");
    }
}

#[test]
fn a_confirmed_notice_survives_the_loss_of_its_node_and_a_restart_of_the_others() {
    let mut cluster = new_cluster([0; 3]);
    assert_eq!(
        post(&mut cluster, 0, 0, Progress::Identified),
        Answer::Accepted
    );
    assert_eq!(shown(&cluster, 0), "title a,b: 0 identified");
    (0..3).for_each(|at| cluster.kill(at));
    (1..3).for_each(|at| cluster.boot(at));
    assert_all_show(&mut cluster, "title a,b: 0 identified");
}

#[test]
fn a_notice_is_not_shown_before_it_is_on_disk() {
    let mut cluster = new_cluster([0; 3]);
    cluster.disk(0).latency = Some(Duration::from_secs(1));
    let change = Change::Post("x".into(), Box::default());
    cluster.handle(0, Input::ChangeNotice(Request(1), change));
    cluster.run_ms(900);
    assert_eq!(shown(&cluster, 0), "");
    assert_all_show(&mut cluster, " :  investigating");
}

#[test]
fn updates_from_both_sides_of_a_partition_are_kept_in_order_of_time() {
    let mut cluster = new_cluster([0; 3]);
    post(&mut cluster, 0, 0, Progress::Investigating);
    cluster.run(2);
    cluster.isolate(0);
    post(&mut cluster, 0, 9, Progress::Identified);
    post(&mut cluster, 0, 8, Progress::Monitoring);
    post(&mut cluster, 1, 7, Progress::Resolved);
    let before = cluster.view(1).notices[0].updated();
    cluster.heal();
    assert_all_show(&mut cluster, "title a,b: 0 9 8 7 resolved");
    assert!(cluster.view(1).notices[0].updated() > before);
}

#[test]
fn wrong_clocks_neither_reorder_nor_expire_updates() {
    let mut cluster = new_cluster([YEAR_MS, 0, -YEAR_MS]);
    for (at, id) in [(1, 0), (2, 9), (0, 8), (1, 7)] {
        post(&mut cluster, at, id, Progress::Monitoring);
        cluster.run(2);
    }
    post(&mut cluster, 2, 6, Progress::Resolved);
    cluster.hosts[0].skew_ms = 2 * YEAR_MS;
    assert_all_show(&mut cluster, "title a,b: 0 9 8 7 6 resolved");
}

#[test]
fn a_deleted_notice_stays_deleted_despite_a_concurrent_update() {
    let mut cluster = new_cluster([0; 3]);
    post(&mut cluster, 0, 0, Progress::Investigating);
    cluster.run(2);
    cluster.isolate(0);
    post(&mut cluster, 0, 1, Progress::Identified);
    let delete = || Change::Delete("x".into());
    assert_eq!(change(&mut cluster, 1, delete()), Answer::Accepted);
    cluster.heal();
    assert_all_show(&mut cluster, "");
    cluster.boot(0);
    assert_all_show(&mut cluster, "");
    assert_eq!(
        post(&mut cluster, 0, 2, Progress::Resolved),
        Answer::NotFound
    );
    assert_eq!(change(&mut cluster, 2, delete()), Answer::NotFound);
}

fn correct(cluster: &mut TestCluster, at: usize, text: &str) -> Answer {
    let update = Update {
        text: text.into(),
        ..Update::clone(&cluster.view(at).notices[0].updates()[0])
    };
    change(cluster, at, Change::Correct("x".into(), Box::new(update)))
}

#[test]
fn a_correction_and_a_removal_reach_every_node_and_survive_a_restart() {
    let mut cluster = new_cluster([0, 0, -YEAR_MS]);
    post(&mut cluster, 0, 0, Progress::Identified);
    post(&mut cluster, 0, 1, Progress::Resolved);
    cluster.run(2);
    let before = cluster.view(1).notices[0].updated();
    assert_eq!(correct(&mut cluster, 2, "new"), Answer::Accepted);
    assert_all_show(&mut cluster, "title a,b: new 1 resolved");
    assert!(cluster.view(1).notices[0].updated() > before);
    change(&mut cluster, 1, Change::Remove("x".into(), 1));
    cluster.boot(0);
    assert_all_show(&mut cluster, "title a,b: new identified");
}

#[test]
fn a_deleted_notice_stays_deleted_despite_a_later_correction_in_a_partition() {
    let mut cluster = new_cluster([0; 3]);
    post(&mut cluster, 0, 0, Progress::Investigating);
    cluster.run(2);
    cluster.isolate(0);
    change(&mut cluster, 1, Change::Delete("x".into()));
    cluster.run(2);
    correct(&mut cluster, 0, "new");
    cluster.heal();
    assert_all_show(&mut cluster, "");
    cluster.world.skip(Duration::from_hours(48));
    assert_all_show(&mut cluster, "");
}

#[test]
fn a_notice_expires_on_all_nodes_only_after_it_is_resolved() {
    let mut cluster = new_cluster([0; 3]);
    let kept = Duration::from_hours(763 * 24);
    post(&mut cluster, 1, 0, Progress::Identified);
    cluster.world.skip(kept);
    assert_all_show(&mut cluster, "title a,b: 0 identified");
    post(&mut cluster, 2, 1, Progress::Resolved);
    assert_all_show(&mut cluster, "title a,b: 0 1 resolved");
    cluster.world.skip(kept);
    assert_all_show(&mut cluster, "");
}
