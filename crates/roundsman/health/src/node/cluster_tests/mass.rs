//! Very many targets fail at once.

use super::*;

fn counts(cluster: &TestCluster, at: usize) -> (usize, usize, usize) {
    let counts = cluster.view(at).counts();
    (counts.up, counts.down, counts.unknown)
}

/// Makes every `nth` target fail on all hosts.
fn fail_every(cluster: &mut TestCluster, nth: usize) {
    for definition in cluster.file.clone().iter().step_by(nth) {
        cluster.all_see(&definition.name, REFUSED);
    }
}

/// Voters must not serve vote requests first in, first out. In a long queue, each request would time out and
/// be repeated before its vote arrives, so only the first few outages would ever be confirmed.
#[test]
fn every_outage_is_confirmed_when_half_of_all_targets_fail_at_once() {
    let mut cluster = TestCluster::new(3, 1_200).after(15);
    assert_eq!(counts(&cluster, 0), (1_200, 0, 0));
    let probes = |cluster: &TestCluster| -> u64 {
        let totals = (0..3).map(|at| cluster.node(at).totals());
        totals.map(|it| it.confirmation_probes).sum()
    };
    let before = probes(&cluster);
    fail_every(&mut cluster, 2);
    cluster.run(14);
    for at in 0..3 {
        assert_eq!(counts(&cluster, at), (600, 600, 0), "node {at}");
    }
    let given = probes(&cluster) - before;
    assert!(given <= 600 * 2, "{given} confirmation probes");
    let events = &cluster.hosts[0].events;
    assert!(
        !events.iter().any(|it| it.contains("unknown")),
        "some were unconfirmed first"
    );
    cluster.seen.clear();
    cluster.run(6);
    for at in 0..3 {
        assert_eq!(counts(&cluster, at), (1_200, 0, 0), "node {at}");
    }
}

#[test]
fn late_votes_do_not_double_the_writes_of_a_mass_outage() {
    let mut cluster = TestCluster::new(3, 1_200).after(15);
    let writes = |cluster: &TestCluster| -> u64 {
        let versions = (0..3).map(|at| cluster.node(at).shared.cluster.store.version());
        versions.flatten().map(|it| it.seq).sum()
    };
    let before = writes(&cluster);
    fail_every(&mut cluster, 2);
    cluster.run(14);
    assert_eq!(counts(&cluster, 0), (600, 600, 0));
    let written = writes(&cluster) - before;
    assert!(written < 750, "{written}");
}

/// Votes that miss the timeout must still count. If they were dropped, a target with a one-minute interval
/// would wait another minute for its verdict.
#[test]
fn votes_that_arrive_after_the_timeout_still_confirm_an_outage() {
    let mut cluster = TestCluster::new(3, 1).after(12);
    // Make every probe take longer than the vote timeout of 1.5 s.
    cluster.probe_ms = 1_800;
    fail_every(&mut cluster, 1);
    cluster.run(12);
    for at in 0..3 {
        assert_eq!(counts(&cluster, at), (0, 1, 0), "node {at}");
    }
}
