//! Nodes of two releases in one cluster: upgrades, downgrades and unsupported wire versions.

use super::*;
use crate::cluster::WIRE_OLDEST;
use model::ProbeSpec;

/// The wire versions of the recorded packets between two hosts, in either direction.
fn between(cluster: &TestCluster, a: usize, b: usize) -> BTreeSet<u8> {
    let packets = cluster.packets.iter();
    let of_both = packets.filter(|(from, to, _)| (*from, *to) == (a, b) || (*from, *to) == (b, a));
    of_both.map(|(.., wire)| *wire).collect()
}

fn replace(cluster: &mut TestCluster, at: usize, wire: u8) {
    cluster.kill(at);
    cluster.hosts[at].wire = wire;
    cluster.boot(at);
    cluster.run(12);
}

fn refused(cluster: &TestCluster) -> u64 {
    (0..cluster.hosts.len())
        .map(|at| cluster.node(at).dropped().too_new)
        .sum()
}

#[test]
fn each_pair_of_nodes_uses_the_newest_wire_version_that_both_support() {
    let mut cluster = TestCluster::new(3, 6).after(12);
    replace(&mut cluster, 2, WIRE_OLDEST);
    cluster.packets.clear();
    cluster.run(5);

    assert_eq!(between(&cluster, 0, 1), [3].into());
    for new in [0, 1] {
        assert_eq!(between(&cluster, new, 2), [WIRE_OLDEST].into());
    }
}

#[test]
fn a_rolling_upgrade_and_a_downgrade_change_no_status() {
    let mut cluster = TestCluster::new(3, 6).after(12);
    for (at, wire) in [
        (0, 1),
        (1, 1),
        (2, 1),
        (0, WIRE),
        (1, WIRE),
        (2, WIRE),
        (1, 1),
    ] {
        replace(&mut cluster, at, wire);
        for host in 0..3 {
            assert_eq!(cluster.cluster_view(host).seen_of_known(), (3, 3));
            cluster.assert_all_targets(host, (State::Up, 1));
        }
    }
    let logged = cluster.hosts.iter().flat_map(|host| &host.log_events);
    let logged: Vec<_> = logged
        .filter(|n| matches!(n, LogEvent::TooNew { .. }))
        .collect();
    assert!(logged.is_empty(), "{logged:?}");
    // Only the few packets that were in flight to a downgraded node are dropped.
    assert!(refused(&cluster) < 60, "{}", refused(&cluster));
}

#[test]
fn no_target_is_stale_in_a_cluster_of_the_oldest_and_newest_wire_versions() {
    let mut cluster = TestCluster::new(3, 9).after(12);
    replace(&mut cluster, 2, WIRE_OLDEST);
    cluster.run(5);
    for host in 0..3 {
        assert_eq!(cluster.stale_targets(host), [""; 0], "on {host}");
    }
}

#[test]
fn packets_of_a_newer_wire_version_are_counted_and_logged() {
    let mut cluster = TestCluster::new(2, 1);
    let mut packet = crate::cluster::pack(WIRE + 1, NodeId(99), &[]);
    packet.extend_from_slice(b"whatever it will be");
    for _ in 0..50 {
        let from = address(8);
        cluster.handle(0, Input::Received(from, Way::Datagram, packet.clone()));
        cluster.run_ms(100);
    }
    let logged = cluster.logged(0, |it| matches!(it, LogEvent::TooNew { .. }));
    let expected = LogEvent::TooNew {
        from: address(8),
        version: WIRE + 1,
        ours: WIRE,
    };
    assert_eq!(logged, [&expected]);
    assert_eq!(cluster.node(0).dropped().too_new, 50);
}

#[test]
fn an_older_node_checks_targets_with_a_newer_kind_of_probe_only_after_its_upgrade() {
    older_node_yields(15, 2);
    older_node_yields(400, 3);
}

/// Asserts that a node with wire version `older` checks no target whose probe has this tag, until it is
/// upgraded.
fn older_node_yields(tag: u64, older: u8) {
    let newer = |name: &str| changed(target(name, 0), |it| it.probe = ProbeSpec::new(tag, |_| {}));
    let names: Vec<String> = (0..12).map(|nth| format!("g{nth}")).collect();
    let file = names.iter().map(|name| newer(name));
    let plain = numbered(12, 0);
    let mut cluster = TestCluster::with_file(3, file.chain(plain).collect()).after(12);
    let checked_by = |cluster: &mut TestCluster, at: usize| {
        cluster.probes.clear();
        cluster.run(5);
        let own = cluster.probes.iter().filter(|(_, by, _)| *by == at);
        let names: BTreeSet<Arc<str>> = own.map(|(.., name)| Arc::clone(name)).collect();
        let is_newer = |name: &&Arc<str>| name.starts_with('g');
        let newer = names.iter().filter(is_newer).count();
        (newer, names.len() - newer)
    };
    let before = checked_by(&mut cluster, 2);
    assert!(before.0 > 0 && before.1 > 0, "{before:?}");
    replace(&mut cluster, 2, older);
    let meanwhile = checked_by(&mut cluster, 2);
    assert_eq!((meanwhile.0, meanwhile.1), (0, before.1));
    let checked: BTreeSet<&Arc<str>> = cluster.probes.iter().map(|(.., name)| name).collect();
    assert_eq!(checked.len(), 24, "the others have all of them");
    replace(&mut cluster, 2, WIRE);
    assert_eq!(checked_by(&mut cluster, 2), before);
}
