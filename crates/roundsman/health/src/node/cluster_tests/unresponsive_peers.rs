//! Owners with unresponsive peers, slow disks or no quorum.

use super::*;

/// The owner must replace the voter without waiting for the failure detector to suspect that voter.
#[test]
fn an_unresponsive_voter_is_replaced_by_another_live_node() {
    let mut cluster = TestCluster::with_file(5, numbered(6, 1)).after(10);
    let owner = cluster.owner_host("t1");
    cluster.all_see("t1", REFUSED);
    let voters = |cluster: &TestCluster| {
        let log_events = cluster.hosts[owner].log_events.iter();
        let of = log_events.filter_map(|log_event| match log_event {
            LogEvent::VotesRequested { of, .. } => Some(of.clone()),
            _ => None,
        });
        of.collect::<Vec<_>>()
    };
    cluster.run_ms(1_900);
    while voters(&cluster).is_empty() {
        // Isolate the likely voter, which is the next node in the target's ownership order.
        let order = cluster.view(owner).clone();
        let row = order.get("t1").expect("it is defined");
        let next = order.owners(row.slot).nth(1).expect("five live");
        let next: usize = next[1..].parse().expect("n and a number");
        cluster.isolate(next);
        cluster.run_ms(50);
    }
    cluster.run_ms(2_600);
    let voters = voters(&cluster);
    assert!(voters.len() >= 2 && voters[0] != voters[1], "{voters:?}");
    assert_eq!(cluster.state(owner, "t1").0, State::Down);
}

/// A lossy link may have lost both the heartbeat and the votes, so the owner waits, but not forever.
#[test]
fn a_late_job_is_reported_within_a_minute_although_its_live_voters_never_respond() {
    let period = Duration::from_secs(200);
    let job = changed(target("job", 2), |definition| {
        definition.probe = (&model::Push::every(period)).into();
    });
    let mut cluster = TestCluster::with_file(3, vec![job]).after(12);
    let owner = cluster.owner_host("job");
    for (at, agent) in cluster.hosts.iter_mut().enumerate() {
        agent.ignores_heartbeat_checks = at != owner;
    }

    let is_request = |event: &LogEvent| matches!(event, LogEvent::VotesRequested { .. });
    let has_requested_votes =
        |cluster: &TestCluster| cluster.hosts[owner].log_events.iter().any(is_request);
    for _ in 0..300 {
        if has_requested_votes(&cluster) {
            break;
        }
        cluster.run(1);
    }
    assert!(has_requested_votes(&cluster));

    // Each round waits for 9 s, so the owner is still waiting only if it has repeated the round three times.
    cluster.run(30);
    assert!(!cluster.row(owner, "job").is_outage());

    cluster.run(30);
    assert!(cluster.row(owner, "job").is_outage());
}

/// The owner has received a newer status from a peer, and holds it in memory, but not yet on disk.
#[test]
fn an_owner_with_a_slow_disk_never_overwrites_a_newer_status_that_it_has_received() {
    let mut cluster = TestCluster::settled(3, 9);
    let name = cluster.first_owned_by(0);
    cluster.isolate(0);
    cluster.run(15);
    for _ in 0..2 {
        for result in [REFUSED, CheckResult::Passed] {
            (1..3).for_each(|at| cluster.sees(at, &name, result));
            cluster.run(8);
        }
    }
    assert_eq!(cluster.state(1, &name), (State::Up, 5));
    cluster.disk(0).latency = Some(Duration::from_secs(4));
    cluster.heal();
    cluster.sees(0, &name, REFUSED);
    for _ in 0..30 {
        cluster.run_ms(500);
        for at in 0..3 {
            let shown = cluster.state(at, &name);
            assert!(at == 0 || shown.1 >= 5, "{shown:?} on n{at}");
        }
    }
}

#[test]
fn a_new_node_that_reaches_none_of_its_configured_peers_confirms_no_outage() {
    let mut cluster = TestCluster::new(3, 3).after(5);
    cluster.isolate(0);
    // Let packets in flight arrive before the wipe. The new node would count one as contact with a peer.
    cluster.run(1);
    cluster.wipe(0);
    cluster.boot(0);
    cluster.sees(0, "t1", REFUSED);
    cluster.run(20);
    assert_eq!(cluster.state(0, "t1").0, State::Unknown);
    cluster.boot(0);
    cluster.run(20);
    assert_eq!(cluster.state(0, "t1").0, State::Unknown);
    assert_eq!(cluster.state(1, "t1"), (State::Up, 1));
    cluster.heal();
    cluster.all_see("t1", REFUSED);
    cluster.run(10);
    assert_eq!(cluster.state(0, "t1").0, State::Down);
}

/// n1 remembers all five members. n0 has lost its disk, and has met only n1 since.
#[test]
fn two_of_five_nodes_confirm_no_outage_although_one_has_lost_its_disk() {
    let mut cluster = TestCluster::new(5, 8).after(8);
    for at in 0..2 {
        (2..5).for_each(|other| cluster.partition(at, other));
    }
    cluster.kill(0);
    cluster.boot(1);
    cluster.wipe(0);
    cluster.boot(0);
    cluster.run(8);
    (0..8).for_each(|i| cluster.all_see(&format!("t{i}"), REFUSED));
    cluster.run(20);
    for (at, i) in (0..2).flat_map(|at| (0..8).map(move |i| (at, i))) {
        let state = cluster.state(at, &format!("t{i}")).0;
        assert_eq!(state, State::Unknown, "t{i} on n{at}");
    }
    assert_eq!(cluster.state(2, "t0").0, State::Down);
}

/// With long check intervals, an owner's watermark rarely changes. Its targets must not look stale meanwhile.
#[test]
fn rarely_checked_targets_stay_fresh_between_watermark_updates() {
    for (hosts, interval) in [(4, 30), (6, 30), (12, 5), (13, 30)] {
        let mut cluster = TestCluster::with_file(hosts, numbered_every(60, interval)).after(120);
        for _ in 0..30 {
            cluster.run(2);
            for at in 0..hosts {
                assert_eq!(cluster.view(at).len(), 60);
                assert_eq!(cluster.stale_targets(at), [""; 0], "n{at} of {hosts}");
            }
        }
    }
}
