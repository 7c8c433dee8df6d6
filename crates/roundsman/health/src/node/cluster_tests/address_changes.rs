//! Nodes that restart at new addresses, while every node's configured peer list keeps the old ones.

use super::*;

/// Restarts a host at an address that is in no join list.
fn move_away(cluster: &mut TestCluster, at: usize) {
    cluster.kill(at);
    cluster.world.readdress(host(at), address(100 + at));
    cluster.boot(at);
}

fn assert_fully_connected(cluster: &TestCluster) {
    let count = cluster.hosts.len();
    for at in 0..count {
        let members = cluster.cluster_view(at).seen_of_known();
        assert_eq!(members, (count, count), "on n{at}");
    }
}

/// Returns three nodes that have restarted at new addresses, one after the other.
fn moved() -> TestCluster {
    let mut cluster = TestCluster::new(3, 6).after(12);
    for at in 0..3 {
        move_away(&mut cluster, at);
        cluster.run(8);
    }
    cluster
}

#[test]
fn nodes_that_have_all_moved_rejoin_through_the_addresses_on_their_disks() {
    let mut cluster = moved();
    assert_fully_connected(&cluster);
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.boot(at));
    cluster.run(8);
    assert_fully_connected(&cluster);
    (0..3).for_each(|at| cluster.assert_all_targets(at, (State::Up, 1)));
}

#[test]
fn nodes_that_swap_addresses_keep_their_identities() {
    let mut cluster = TestCluster::new(3, 6).after(12);
    cluster.kill(0);
    cluster.kill(1);
    cluster.world.readdress(host(0), address(1));
    cluster.world.readdress(host(1), address(0));
    cluster.boot(0);
    cluster.boot(1);
    cluster.run(10);
    assert_fully_connected(&cluster);
    for name in cluster.file.iter().map(|it| &it.name) {
        assert_eq!(cluster.owner(0, name), cluster.owner(2, name));
    }
}

#[test]
fn a_node_with_a_wiped_disk_is_found_by_peers_that_remember_its_address() {
    let mut cluster = moved();
    cluster.wipe(0);
    cluster.boot(0);
    cluster.run(12);
    assert_fully_connected(&cluster);
}

/// Regression: the restarted node trusted the watermark of the one peer that it reached, although it had not
/// received the current statuses from the other owners.
#[test]
fn a_restarted_node_that_reaches_only_one_peer_shows_no_outdated_status_as_fresh() {
    for open in 1..6 {
        let mut cluster = TestCluster::settled(6, 24);
        cluster.kill(0);
        (0..6).for_each(|at| cluster.set_all_results(at, REFUSED));
        cluster.run(8);
        for other in (1..6).filter(|other| *other != open) {
            cluster.partition(0, other);
        }
        cluster.boot(0);
        for _ in 0..60 {
            cluster.run_ms(100);
            let view = cluster.view(0);
            for row in view.rows(None).filter(|row| row.state() == State::Up) {
                let name = row.name();
                assert!(cluster.is_stale(0, name), "{name} through n{open}");
            }
        }
    }
}

#[test]
fn a_running_node_that_advertises_a_new_address_stays_the_same_member() {
    let mut cluster = TestCluster::new(3, 6).after(12);
    cluster.world.readdress(host(0), address(100));
    cluster.handle(0, Input::Moved(address(100)));
    cluster.run(12);
    assert_fully_connected(&cluster);
    let moved = &cluster.cluster_view(1).members[0];
    assert_eq!((moved.id, moved.address), (NodeId(1), address(100)));
}

#[test]
fn a_node_behind_nat_gets_a_streamed_response_at_its_advertised_address() {
    let mut cluster = TestCluster::new(2, 1).after(12);
    // `Join` requests the whole member table, which is sent back over a stream.
    let now = cluster.now();
    let requester = cluster.node_mut(1).shared.cluster.membership_mut();
    requester.handle(now, membership::Input::Join(vec![address(0)]));
    let Some(membership::Output::Send(_, _, request)) = requester.poll() else {
        panic!("no request");
    };
    let section = Section::Membership(request).encode();
    let packet = crate::cluster::pack(NodeId(2), &section);
    let source = "192.0.2.1:40000".parse().unwrap();
    let receiver = &mut cluster.node_mut(0).shared.cluster;
    receiver.received(
        now,
        &mut crate::cluster::FreshnessTracker::default(),
        (source, Way::Datagram),
        &packet,
    );
    let sent = std::iter::from_fn(|| receiver.send());
    let streams: Vec<_> = sent.filter(|(_, way, _)| *way == Way::Stream).collect();
    assert_eq!(streams.first().map(|(to, ..)| *to), Some(address(1)));
}
