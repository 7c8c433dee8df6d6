//! A peer that has the cluster key joins under thousands of names.

use std::net::SocketAddr;
use std::sync::Arc;

use base::Way;
use sim_protocols::strangers;
use testkit::account::rss_kib;
use testkit::free_address;
use transport::traffic::Traffic;
use transport::{Keyring, Settings, Transport};

use crate::alerts::PASSED;
use crate::cluster::config;
use crate::support::node::Node;
use crate::support::process::key_file;
use crate::support::targets::Targets;

/// How many join in one flood: far more than a node remembers.
const FLOOD: u64 = 12_000;
/// The number of members that one datagram announces.
const AT_ONCE: usize = 12;
/// The limit on living members, and the separate limit on dead ones.
const MEMBERS_MAX: usize = 4_096;

/// Some members request to join and receive the whole table. They announce the others.
fn flood(from: &Transport, to: SocketAddr, numbers: std::ops::Range<u64>) {
    let (sender, address) = (from.sender(), from.address());
    for number in numbers.clone().take(50) {
        sender.send(to, Way::Datagram, strangers::join(number, address));
    }
    for first in numbers.step_by(AT_ONCE) {
        let some = first..first + AT_ONCE as u64;
        sender.send(to, Way::Datagram, strangers::gossip(some, address));
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}

#[test]
fn a_flood_of_joins_with_the_key_uses_bounded_memory_and_stops_no_check() {
    let targets = Targets::start();
    let key = key_file();
    let text = std::fs::read_to_string(key.path()).expect("a key");
    let cluster = format!("cluster: {{ key_file: \"{key}\" }}\n");
    let address = free_address();
    let node = Node::start_with(
        &["--node", "n0", "--cluster-listen", &address.to_string()],
        &(cluster + &config(&targets, 6)),
    );
    node.wait_ready();
    node.wait("all are up", || node.count("up") == 6);
    let settings = Settings {
        listen: "127.0.0.1:0".parse().expect("an address"),
        label: "".into(),
        keyring: Keyring::parse(&text).expect("a key"),
        traffic: Arc::new(Traffic::default()),
        has_router: false,
    };
    // Responses are discarded.
    let attacker = Transport::open(settings, |_| Ok(())).expect("it opens");
    let refused = || node.metric("roundsman_cluster_ignored_total{reason=\"members\"}");
    let mut resident = Vec::new();
    for round in 0..3 {
        let before = refused();
        flood(&attacker, address, round * FLOOD..(round + 1) * FLOOD);
        node.wait("most of the flood is turned away", || {
            refused() > before + 1_000.0
        });
        let items = node.members();
        let dead = items.iter().filter(|item| item["state"] == "dead").count();
        let living = items.len() - dead;
        assert!(living <= MEMBERS_MAX + 1, "{living} living members");
        assert!(dead <= MEMBERS_MAX, "{dead} dead members");
        resident.push(rss_kib(node.pid()));
    }
    // The first flood fills the member table, and the others find it full.
    let (first, last) = (resident[0], resident[2]);
    assert!(last < first + first / 2, "{resident:?} KiB");
    node.wait_metric_above(PASSED, node.metric(PASSED) + 20.0);
    assert!(!node.log().contains("panicked"), "{}", node.log());
}
