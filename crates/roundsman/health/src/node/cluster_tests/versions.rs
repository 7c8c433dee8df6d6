//! Nodes of several releases in one cluster.

use super::*;
use crate::cluster::WIRE_OLDEST;

fn replace(cluster: &mut TestCluster, at: usize, wire: u8) {
    cluster.kill(at);
    cluster.hosts[at].wire = wire;
    cluster.boot(at);
    cluster.run(20);
}

fn assert_whole(cluster: &TestCluster) {
    for host in 0..3 {
        assert_eq!(cluster.cluster_view(host).seen_of_known(), (3, 3));
        assert_eq!(cluster.stale_targets(host), [""; 0], "on {host}");
        cluster.assert_all_targets(host, (State::Up, 1));
    }
}

#[test]
fn a_rolling_upgrade_changes_no_status() {
    let mut cluster =
        TestCluster::with_agents(3, numbered(6, 0), |_, agent| agent.wire = WIRE_OLDEST).after(12);
    for at in 0..3 {
        replace(&mut cluster, at, WIRE);
        assert_whole(&cluster);
    }
}

#[test]
fn a_member_that_is_too_old_is_refused_until_it_is_upgraded() {
    let mut cluster = TestCluster::new(3, 6).after(12);
    replace(&mut cluster, 2, WIRE_OLDEST - 1);
    let expected = LogEvent::TooOld {
        member: "n2".into(),
        version: WIRE_OLDEST - 1,
    };
    for host in 0..2 {
        let logged = cluster.logged(host, |it| matches!(it, LogEvent::TooOld { .. }));
        assert_eq!(logged, [&expected]);
        assert_eq!(cluster.cluster_view(host).seen_of_known(), (2, 3));
        assert_eq!(cluster.stale_targets(host), [""; 0], "on {host}");
    }

    replace(&mut cluster, 2, WIRE_OLDEST);
    assert_whole(&cluster);
}

#[test]
fn packets_of_a_newer_format_are_counted_and_logged() {
    let mut cluster = TestCluster::new(2, 1);
    let mut packet = crate::cluster::pack(NodeId(99), b"whatever it will be");
    packet[0] += 1;
    for _ in 0..50 {
        let from = address(8);
        cluster.handle(0, Input::Received(from, Way::Datagram, packet.clone()));
        cluster.run_ms(100);
    }
    let logged = cluster.logged(0, |it| matches!(it, LogEvent::TooNew { .. }));
    let expected = LogEvent::TooNew {
        from: address(8),
        version: 4,
        ours: 3,
    };
    assert_eq!(logged, [&expected]);
    assert_eq!(cluster.node(0).dropped().too_new, 50);
}
