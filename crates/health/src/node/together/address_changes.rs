//! Nodes that return at new addresses, while all join lists keep the original ones.

use super::*;
use crate::cluster::WIRE_OLDEST;

/// Restarts a host at an address that is in no join list.
fn move_away(cluster: &mut TestCluster, at: usize) {
    cluster.kill(at);
    cluster.world.readdress(host(at), address(100 + at));
    cluster.boot(at);
}

fn assert_fully_connected(cluster: &TestCluster) {
    let count = cluster.hosts.len();
    for at in 0..count {
        let cluster_view = cluster
            .node(at)
            .view()
            .cluster_view()
            .expect("a cluster's view");
        assert_eq!(cluster_view.seen_of_known(), (count, count), "on n{at}");
    }
}

/// Three nodes that have moved one after the other.
fn moved() -> TestCluster {
    let mut cluster = TestCluster::new(3, 6);
    cluster.run(12);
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
    for (at, i) in (0..3).flat_map(|at| (0..6).map(move |i| (at, i))) {
        assert_eq!(cluster.state(at, &format!("t{i}")), (State::Up, 1));
    }
}

#[test]
fn nodes_that_swap_addresses_keep_their_identities() {
    let mut cluster = TestCluster::new(3, 6);
    cluster.run(12);
    cluster.kill(0);
    cluster.kill(1);
    cluster.world.readdress(host(0), address(1));
    cluster.world.readdress(host(1), address(0));
    cluster.boot(0);
    cluster.boot(1);
    cluster.run(10);
    assert_fully_connected(&cluster);
    for i in 0..6 {
        assert_eq!(
            cluster.owner(0, &format!("t{i}")),
            cluster.owner(2, &format!("t{i}"))
        );
    }
}

/// Regression: peers that probed the previous node at this address were not added as members, and
/// their packets in that node's wire version were dropped.
#[test]
fn a_node_with_a_wiped_disk_is_found_by_peers_that_remember_its_address() {
    for wire in [WIRE, WIRE_OLDEST] {
        let mut cluster = moved();
        cluster.kill(0);
        cluster.disk(0).wipe();
        cluster.hosts[0].wire = wire;
        cluster.boot(0);
        cluster.run(12);
        assert_fully_connected(&cluster);
    }
}

/// Regression: peers used the dead node's wire version, because they suspected that node only
/// later.
#[test]
fn a_node_at_the_address_of_an_undetected_dead_node_gets_packets_in_its_own_version() {
    let mut cluster = TestCluster::new(4, 8);
    cluster.run(12);
    cluster.kill(1);
    cluster.kill(0);
    cluster.disk(0).wipe();
    cluster.world.readdress(host(0), address(1));
    cluster.world.readdress(host(1), address(0));
    cluster.hosts[0].wire = WIRE_OLDEST;
    cluster.boot(0);
    // By now it has responded once.
    cluster.run_ms(300);
    let unread = cluster.node(0).dropped().too_new;
    cluster.run(12);
    assert_eq!(cluster.node(0).dropped().too_new, unread);
    let cluster_view = cluster
        .node(0)
        .view()
        .cluster_view()
        .expect("a cluster's view");
    assert_eq!(cluster_view.seen_of_known(), (3, 4));
}

/// Regression: it trusted the watermark of its only peer while it lacked the other owners' writes.
#[test]
fn a_restarted_node_that_reaches_only_one_peer_shows_no_outdated_status_as_fresh() {
    for open in 1..6 {
        let mut cluster = TestCluster::new(6, 24);
        cluster.run(10);
        cluster.kill(0);
        (0..24).for_each(|i| cluster.all_see(&format!("t{i}"), REFUSED));
        cluster.run(8);
        for other in (1..6).filter(|other| *other != open) {
            cluster.partition(0, other);
        }
        cluster.boot(0);
        for _ in 0..60 {
            cluster.run_ms(100);
            let view = cluster.node(0).view();
            for row in view.rows(None).filter(|row| row.state() == State::Up) {
                let freshness = view
                    .freshness(row, cluster.now())
                    .expect("a cluster's view");
                assert!(freshness.is_stale, "{} through n{open}", row.name());
            }
        }
    }
}

#[test]
fn a_running_node_that_advertises_a_new_address_stays_the_same_member() {
    let mut cluster = TestCluster::new(3, 6);
    cluster.run(12);
    cluster.world.readdress(host(0), address(100));
    cluster.handle(0, Input::Moved(address(100)));
    cluster.run(12);
    assert_fully_connected(&cluster);
    let cluster_view = cluster
        .node(1)
        .view()
        .cluster_view()
        .expect("a cluster's view");
    let moved = &cluster_view.members[0];
    assert_eq!((moved.id, moved.address), (NodeId(1), address(100)));
}

#[test]
fn a_stream_in_response_to_a_rewritten_datagram_goes_to_the_advertised_address() {
    let mut cluster = TestCluster::new(2, 1);
    cluster.run(12);
    // The response to a request for the whole table is a stream.
    let now = cluster.now();
    let requester = &mut cluster.node_mut(1).shared.cluster.membership;
    requester.handle(now, membership::Input::Join(vec![address(0)]));
    let Some(membership::Output::Send(_, _, request)) = requester.poll() else {
        panic!("no request");
    };
    let section = Section::Membership(request).encode();
    let packet = crate::cluster::pack(WIRE_OLDEST, NodeId(2), &section);
    let source = "192.0.2.1:40000".parse().unwrap();
    let receiver = &mut cluster.node_mut(0).shared.cluster;
    receiver.received(now, source, Way::Datagram, &packet);
    let sent = std::iter::from_fn(|| receiver.send());
    let streams: Vec<_> = sent.filter(|(_, way, _)| *way == Way::Stream).collect();
    assert_eq!(streams.first().map(|(to, ..)| *to), Some(address(1)));
}
