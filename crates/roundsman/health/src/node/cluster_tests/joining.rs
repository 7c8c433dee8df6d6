//! Nodes that find each other through one DNS name.

use super::*;

fn by_name(hosts: usize) -> TestCluster {
    TestCluster::with_agents(hosts, vec![target("t0", 2)], |_, agent| {
        agent.joins_by_name = true
    })
}

fn dead(network: u8, count: u8) -> Vec<SocketAddr> {
    (0..count)
        .map(|n| ([10, 9, network, n], 7718).into())
        .collect()
}

fn resolve(cluster: &mut TestCluster, hosts: Range<usize>, mut records: Vec<SocketAddr>) {
    records.extend(hosts.clone().map(address));
    hosts.for_each(|at| cluster.handle(at, Input::Join(records.clone())));
}

fn members(cluster: &TestCluster) -> Vec<usize> {
    let hosts = 0..cluster.hosts.len();
    hosts
        .map(|at| {
            cluster
                .node(at)
                .shared
                .cluster
                .members()
                .membership
                .living()
        })
        .collect()
}

#[test]
fn groups_that_formed_from_incomplete_dns_responses_merge() {
    let mut cluster = by_name(4);
    resolve(&mut cluster, 0..2, Vec::new());
    resolve(&mut cluster, 2..4, Vec::new());
    cluster.run(150);
    assert_eq!(members(&cluster), [2; 4]);
    resolve(&mut cluster, 0..4, Vec::new());
    cluster.run(5);
    assert_eq!(members(&cluster), [4; 4]);
}

#[test]
fn live_nodes_are_found_among_many_dead_and_changing_dns_records() {
    let mut cluster = by_name(3);
    for network in 0..5 {
        (0..3).for_each(|at| cluster.handle(at, Input::Join(dead(network, 250))));
        cluster.run(2);
    }
    resolve(&mut cluster, 0..3, dead(5, 250));
    cluster.run(20);
    assert_eq!(members(&cluster), [3; 3]);
}

#[test]
fn a_withdrawn_dns_record_stops_counting_towards_the_quorum() {
    let mut cluster = by_name(1);
    resolve(&mut cluster, 0..1, dead(0, 2));
    cluster.run(10);
    resolve(&mut cluster, 0..1, Vec::new());
    cluster.all_see("t0", REFUSED);
    cluster.run(8);
    assert_eq!(cluster.state(0, "t0").0, State::Down);
}
