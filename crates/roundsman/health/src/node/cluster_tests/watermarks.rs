//! Tests of when a node may trust a watermark. The invariant: once a target has begun to fail, no node may
//! claim that the target was checked and found up after that time.

use super::*;
use crate::cluster::{NodeOrigins, origins_key, status_key};
use crate::targets::StatusEntry;

/// Runs for `ms`, and asserts throughout that no node shows the target as up with a check time later than
/// `failed`, the time at which the target began to fail.
fn run_asserting_freshness(
    cluster: &mut TestCluster,
    ms: u64,
    (name, failed): (&str, Time),
    case: &str,
) {
    for _ in 0..ms / 20 {
        cluster.run_ms(20);
        for at in cluster.running() {
            let view = cluster.view(at);
            let Some(row) = view.get(name).filter(|row| row.state() == State::Up) else {
                continue;
            };
            let freshness = view
                .freshness(row, cluster.now())
                .expect("a cluster's view");
            let checked = freshness.checked.filter(|_| !freshness.is_stale);
            assert!(
                checked.is_none_or(|checked| checked <= failed),
                "{case}: n{at} shows at {} that {name} is up as of {checked:?}; it failed at {failed}",
                cluster.now(),
            );
        }
    }
}

/// Returns a cluster whose targets need no votes, after a run of 10 s, and a target that n0 owns.
fn without_votes(hosts: usize) -> (TestCluster, String) {
    let cluster = TestCluster::with_file(hosts, numbered(9, 0)).after(10);
    let name = cluster.first_owned_by(0);
    (cluster, name)
}

/// The versions of the statuses that host `of` wrote in earlier boots, as stored on host `at`.
fn found(cluster: &TestCluster, (of, at): (usize, usize)) -> Vec<Version> {
    let list = cluster.store(at).get(&origins_key(NodeId(of as u64 + 1)));
    NodeOrigins::decode(list.expect("it has published its origins"))
        .expect("a list")
        .found
}

/// A node must publish which statuses it wrote in earlier boots. This includes the statuses that the node
/// wrote before it lost its disk, and then got back from a peer.
#[test]
fn a_restarted_node_publishes_the_versions_of_the_statuses_from_its_earlier_boots() {
    let (mut cluster, name) = without_votes(2);
    cluster.all_see(&name, REFUSED);
    cluster.run(6);
    let written = cluster.store(0).version().expect("it has written");
    assert_eq!(found(&cluster, (0, 1)), [], "no earlier boot");
    for _ in 0..2 {
        cluster.boot(0);
        cluster.run(6);
        let found = found(&cluster, (0, 1));
        let of_origin = found.iter().find(|found| found.origin == written.origin);
        let version = *of_origin.expect("the earlier origin is listed");
        assert!(version.seq <= written.seq, "{found:?}");
        assert!(cluster.store(1).claims_all_up_to(version));
        assert!(!cluster.is_stale(1, &name));
    }
    cluster.wipe(0);
    cluster.boot(0);
    cluster.run(9);
    let found = found(&cluster, (0, 1));
    assert!(
        found.iter().any(|found| found.origin == written.origin),
        "{found:?}"
    );
    assert!(!cluster.is_stale(1, &name));
}

fn found_on_peer(cluster: &mut TestCluster) -> &mut BTreeMap<NodeId, Vec<Version>> {
    &mut cluster.node_mut(1).shared.freshness.found
}

/// A watermark also covers the statuses that its owner wrote before a restart. A peer must therefore receive
/// those statuses before it trusts the watermark.
#[test]
fn a_watermark_is_not_trusted_while_statuses_from_its_owners_earlier_boots_are_missing() {
    let (mut cluster, name) = without_votes(2);
    assert!(!cluster.is_stale(1, &name));
    let missing = Version {
        origin: Origin(77),
        seq: 3,
    };
    found_on_peer(&mut cluster).insert(NodeId(1), vec![missing]);
    cluster.run(12);
    assert!(cluster.is_stale(1, &name));
    assert!(!cluster.is_stale(0, &name), "the owner has the statuses");
    found_on_peer(&mut cluster).remove(&NodeId(1));
    cluster.run(3);
    assert!(!cluster.is_stale(1, &name));
}

/// Another node has marked the target as down. Fails if a watermark makes the old `up` status look fresh
/// before the view shows that verdict.
#[test]
fn a_watermark_does_not_make_an_up_status_fresh_while_a_down_verdict_awaits_the_view() {
    for ms in (1_000..4_000).step_by(125) {
        let (mut cluster, name) = without_votes(3);
        let failed = cluster.now();
        cluster.all_see(&name, REFUSED);
        cluster.disk(0).latency = Some(Duration::from_secs(3));
        cluster.run_ms(ms);
        // Make n1 and n2 each write a `down` status, as if both had briefly acted as the owner.
        cluster.partition(1, 2);
        for at in 1..3 {
            let status = cluster.row(at, &name).status();
            let entry = StatusEntry {
                status: status.changed(State::Down, Wall(1), Reason::Refused, None, 0),
                by: format!("n{at}").into(),
                votes: None,
                is_chosen: false,
            };
            cluster.write(at, status_key(&name), Some(entry.encode()));
        }
        let case = format!("{ms} ms after it failed");
        for _ in 0..30 {
            // Write a dummy key to keep n1's disk busy, because a pending write delays the next view.
            cluster.write(1, b"zfuture".to_vec(), Some(Vec::new()));
            run_asserting_freshness(&mut cluster, 300, (&name, failed), &case);
        }
    }
}

/// A watermark's age must include the time that its packet waited in the socket buffer of a stalled node.
#[test]
fn a_watermark_that_was_buffered_during_a_stall_includes_the_stall_in_its_age() {
    let (mut cluster, name) = without_votes(2);
    cluster
        .world
        .inflict(world::Fault::Pause(host(1), Duration::from_secs(20)));
    cluster.run(3);
    let failed = cluster.now();
    cluster.all_see(&name, REFUSED);
    cluster.partition(0, 1);
    cluster.run(17);
    run_asserting_freshness(&mut cluster, 3_000, (&name, failed), "after the stall");
}
