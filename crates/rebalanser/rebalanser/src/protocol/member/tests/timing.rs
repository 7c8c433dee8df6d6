//! Tests of registry failovers, takeovers and rejected writes.

use super::*;

const STEP: Duration = Duration::from_millis(50);

#[test]
fn work_continues_during_a_registry_failover_no_matter_when_the_failover_starts() {
    for (failover, ttl) in [(3, 7), (3, 10), (3, 60), (11, 20), (11, 30)] {
        let (failover, ttl) = (Duration::from_secs(failover), Duration::from_secs(ttl));
        let mut cluster = Cluster::new(&[], &[]);
        cluster.failover = failover;
        cluster.fill(2, 2, |config| config.with_ttl(ttl));
        for phase in 0..100 {
            cluster.advance(ttl + ttl / 300 * phase);
            // The outage lasts for the failover, plus the second that the client needs to reconnect.
            let outage = failover + Duration::from_millis(999);
            for (connected, span) in [(false, outage), (true, Duration::ZERO)] {
                cluster.connect(0, connected);
                cluster.connect(1, connected);
                cluster.advance(span);
            }
        }
        let mut logged = cluster.members.iter().flat_map(|member| &member.logged);
        assert!(
            !logged.any(|logged| matches!(logged, LogEvent::Silent(_))),
            "{ttl:?}"
        );
    }
}

#[test]
fn takeover_completes_within_a_ttl_plus_two_seconds_even_if_all_heartbeat_readers_crash() {
    for (crashes, phase) in [3, 4, 9]
        .into_iter()
        .flat_map(|n| (0..10).map(move |at| (n, at)))
    {
        let mut cluster = Cluster::of(12, 12, |config| config);
        cluster.advance(TTL + TTL / 30 * phase);
        let mut order: Vec<usize> = (0..12).collect();
        order.sort_by_key(|at| cluster.members[*at].core.rank());
        for &at in &order[..crashes] {
            cluster.connect(at, false);
        }
        cluster.advance(TTL + Duration::from_secs(2));
        let counts = cluster.counts();
        assert_eq!(
            counts.iter().sum::<usize>(),
            12,
            "{crashes} at {phase}: {counts:?}"
        );
    }
}

#[test]
fn only_three_members_of_a_healthy_group_read_the_heartbeats() {
    let mut cluster = Cluster::of(1, 20, |config| config);
    cluster.advance(TTL);
    let before = cluster.reads;
    cluster.advance(TTL * 3);
    assert!(
        cluster.reads - before <= 3 * 30 + 3,
        "{}",
        cluster.reads - before
    );
}

#[test]
fn all_resources_are_served_without_restarts_even_if_the_registry_rejects_large_writes() {
    let mut cluster = Cluster::of(2, 2, |config| config);
    cluster.rejects = |op| matches!(op, Op::Write { compares, .. } if compares.len() > 8);
    cluster.add(&names("more", 100));
    cluster.advance(TTL);
    assert_eq!(cluster.counts(), [51, 51]);
    assert_eq!(cluster.starts(), 100);
}

#[test]
fn a_write_that_is_always_rejected_blocks_neither_heartbeats_nor_evictions() {
    let mut cluster = Cluster::of(2, 2, |config| config);
    cluster.rejects = |op| {
        let is_lock = |change: &Change| change.key().contains("/lock/");
        matches!(op, Op::Write { changes, .. } if changes.iter().any(is_lock))
    };
    cluster.add(&names("more", 2));
    cluster.advance(TTL * 3);
    cluster.connect(1, false);
    cluster.advance(TTL * 2);
    assert_eq!((cluster.members[0].starts, cluster.counts()[0]), (0, 1));
    assert_eq!(cluster.members[0].core.view().cards.len(), 1);
}

#[test]
fn a_rejected_lock_blocks_no_other_lock_even_if_large_writes_time_out() {
    let mut cluster = Cluster::of(0, 1, |config| config);
    cluster.loses = |op| matches!(op, Op::Write { changes, .. } if changes.len() > 10);
    cluster.rejects = |op| format!("{op:?}").contains("/lock/a0");
    cluster.add(&names("a", 50));
    cluster.advance(TTL * 2);
    assert_eq!(cluster.counts(), [49]);
}

#[test]
fn constant_restarts_on_a_slow_network_do_not_delay_a_takeover() {
    let mut cluster = Cluster::of(200, 2, |config| config);
    cluster.round_trip = Duration::from_millis(200);
    cluster.connect(1, false);
    for _ in 0..260 {
        if let Some((name, token)) = cluster.members[0].works.pop_first() {
            let done = Request::Completed(name.into(), token);
            cluster.members[0].core.request(cluster.now, done);
        }
        cluster.advance(STEP);
    }
    assert_eq!(cluster.members[0].core.view().share_size("m0"), 200);
}

/// The write of a session's first heartbeat only requires that the key is absent. A paused registry server
/// may therefore apply it again after the session has left. If that session was the coordinator, the stray
/// heartbeat blocks the election of a new one until the heartbeat is evicted.
#[test]
fn a_stray_heartbeat_of_a_departed_coordinator_blocks_planning_only_until_it_is_evicted() {
    for silence in ["fence", "wait"] {
        let mut cluster = Cluster::of(1, 1, |config| config);
        let heartbeat =
            format!(r#"{{"name":"gone","count":1,"ttl_ms":10000,"silence":"{silence}"}}"#);
        let key = Keys::new("g").heartbeat(super::super::SessionId(0xdead));
        cluster.write(vec![Change::Put(key, heartbeat.as_bytes().into())]);
        cluster.put(&RecordId::Lead, br#"{"epoch":9,"life":"dead"}"#);
        cluster.add(&["new"]);
        for _ in 0..(TTL + Duration::from_secs(3)).div_duration_f32(STEP) as u32 {
            cluster.advance(STEP);
            assert!(cluster.members[0].works.contains_key("r0"));
        }
        assert_eq!(cluster.counts(), [2], "{silence}");
        assert!(cluster.refused < 50, "{} refusals", cluster.refused);
    }
}

#[test]
fn a_read_that_is_always_slower_than_its_timeout_completes() {
    let mut cluster = Cluster::new(&["a"], &[]);
    let mut core = Member::new(
        config("ann"),
        BootInfo {
            seed: 1,
            wall_micros: 1,
        },
    )
    .unwrap();
    let Some(Output::Submit(ticket, read)) = core.poll() else {
        panic!("a member reads first");
    };
    for step in 1..=4 {
        core.handle(TTL / 5 * step, Input::Tick);
    }
    let response = Response::Reply(cluster.state.apply(&read).0);
    core.handle(TTL, Input::Answered(ticket, response));
    assert_eq!(core.view().resources.len(), 1);
}
