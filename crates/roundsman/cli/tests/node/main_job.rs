//! An outage is detected, shown and notified, on one node and in a cluster that loses a node.
//!
//! These are basic tests, so their checks have a timeout that a busy machine does not reach.

use std::net::SocketAddr;

use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

fn config(targets: &Targets, hook: SocketAddr) -> String {
    let checks = targets.config(6, "interval: 3s, timeout: 2500ms, fall: 2, rise: 1");
    format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n{checks}")
}

/// Makes `t0` fail and recover. Every node must show that, and only `t0` may cause notifications.
fn assert_outage_is_reported(nodes: &[Node], targets: &Targets, webhook: &Webhook) {
    targets.set(0, Mode::Status503);
    nodes[0].wait("the outage is notified", || webhook.outages("t0") == (1, 0));
    for node in nodes {
        node.wait_state("t0", "down");
        assert_eq!(node.get("/v1/targets/t0")["reason"], "status_503");
        assert_eq!(node.cli(&["status", "--fail-on", "down"]).code, 3);
    }

    targets.set(0, Mode::Up);
    nodes[0].wait("the recovery is notified", || {
        webhook.outages("t0") == (1, 1)
    });
    for node in nodes {
        node.wait_state("t0", "up");
    }

    assert_eq!(webhook.outages("t0"), (1, 1));
    for healthy in ["t1", "t2", "t3", "t4", "t5"] {
        assert_eq!(webhook.outages(healthy), (0, 0), "{healthy}");
    }
}

#[test]
fn one_node_reports_an_outage_and_its_recovery() {
    let targets = Targets::start();
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&config(&targets, hook));
    node.wait("all targets are up", || node.count("up") == 6);

    assert_outage_is_reported(&[node], &targets, &webhook);
}

#[test]
fn three_nodes_report_an_outage_although_the_targets_owner_is_killed() {
    let targets = Targets::start();
    let (webhook, hook) = Webhook::start();
    let mut cluster = Cluster::converged(3, &config(&targets, hook));

    let target = cluster.nodes[0].get("/v1/targets/t0");
    let position = (0..3).find(|index| target["owner"] == format!("n{index}"));
    let mut owner = cluster
        .nodes
        .remove(position.expect("a member owns the target"));
    owner.kill();

    assert_outage_is_reported(&cluster.nodes, &targets, &webhook);
}
