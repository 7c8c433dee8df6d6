//! A cluster warns before restarts use up its origins, and a reset frees them without losing data.

use std::fs;

use serde_json::{Value, json};
use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::history::millis;
use crate::support::assert_has;
use crate::support::client::{TOKEN, column, list, request};
use crate::support::node::Node;
use crate::support::process::roundsman;
use crate::support::targets::{Mode, Targets};

const GAUGE: &str = "roundsman_store_origins";
const IDLE: &str = r#"{ "tcp": "127.0.0.1:9", "paused": true }"#;
const NO_TARGETS: &str = "targets: []\n";

/// Creates a target as soon as the node accepts writes.
fn write(node: &Node, name: &str) {
    node.wait("it accepts a write", || {
        let response = node.try_put(name, IDLE);
        response.is_some_and(|response| response.status < 300)
    });
}

fn has_target(node: &Node, name: &str) -> bool {
    node.status(&format!("/v1/targets/{name}")) == Some(200)
}

/// Crashes and restarts the last node until the first has `count` origins.
fn crash_until(cluster: &mut Cluster, count: f64) {
    while cluster.nodes[0].metric(GAUGE) < count {
        let name = format!("at-{}", cluster.nodes[0].metric(GAUGE));
        let last = cluster.nodes.last_mut().expect("a node");
        last.kill_and_restart();
        write(last, &name);
        cluster.wait_all("the write is replicated", |node| has_target(node, &name));
    }
}

/// Restores `backup` with a reset of the origins, and returns the config with the new label.
fn reset(node: &Node, backup: &str) -> String {
    let printed = node.restore(backup, &["--reset-origins"]).success();
    let (_, advice) = printed.split_once("cluster.label to '").expect("a label");
    let (label, _) = advice.split_once('\'').expect("a quoted label");
    format!("{NO_TARGETS}cluster: {{ label: {label} }}\n")
}

/// Writes `config`, and lets the sink and the targets from the API reach the test's servers.
fn configure(node: &Node, config: &str) {
    let api = format!("token: {TOKEN}, allow_targets: [127.0.0.0/8]");
    node.write_api_config(&api, config);
}

fn empty(node: &Node) {
    fs::remove_dir_all(node.data()).expect("a data directory");
}

fn warnings(webhook: &Webhook) -> Vec<Value> {
    let mut messages = webhook.messages();
    messages.retain(|message| message["items"][0]["kind"] == "origins");
    messages
}

/// Creates one of everything, including a past and an open outage. Returns an API token.
fn fill(node: &Node, targets: &Targets, webhook: &Webhook, hook: &str) -> String {
    let sink = json!({ "webhook": hook }).to_string();
    node.wait("all nodes have announced their release", || {
        node.send("PUT", "/v1/sinks/hook", &sink).status == 201
    });
    for (nth, name) in ["past", "open", "paused"].into_iter().enumerate() {
        let target = json!({ "http": targets.url(nth), "interval": "1s", "timeout": "1s" });
        node.create(name, &target.to_string());
        node.wait_state(name, "up");
    }

    targets.set(0, Mode::Status503);
    targets.set(1, Mode::Status503);
    node.wait("both outages are notified", || {
        webhook.outages("past").0 == 1 && webhook.outages("open").0 == 1
    });
    targets.set(0, Mode::Up);
    node.wait_state("past", "up");

    node.cli(&["pause", "paused", "--why", "moving"]).success();
    let silence = ["silence", "paused", "--for", "1h", "--why", "a new disk"];
    node.cli(&silence).success();
    node.create("deleted", IDLE);
    assert_eq!(node.delete("deleted"), Some(204));

    let token = json!({ "name": "ada", "role": "admin" });
    let created = node.post_json("/v1/tokens", &token).expect("a response");
    created.json()["token"]
        .as_str()
        .expect("a token")
        .to_owned()
}

/// What an operator sees of the data that [`fill`] creates.
fn contents(node: &Node) -> Value {
    let incidents = node.get("/v1/incidents?kind=outage");
    let past = node.get("/v1/incidents?kind=outage&target=past");
    json!({
        "targets": column(&node.targets(), "name"),
        "sinks": node.get("/v1/sinks")["items"][0]["name"],
        "pause": node.shows("/v1/pauses", "moving"),
        "silence": node.cli(&["silences"]).success().contains("a new disk"),
        "incidents": column(&list(&incidents["items"]), "id"),
        "outage_ms": past["items"][0]["duration_ms"],
        "down_ms": millis(node, "past", "down_ms"),
    })
}

#[test]
fn a_cluster_at_the_origin_limit_replicates_again_after_a_reset_and_keeps_its_data() {
    let targets = Targets::start();
    let (webhook, hook) = Webhook::start();
    let mut cluster = Cluster::start_under(&[], &["--origin-limit", "12"], 3, NO_TARGETS);
    cluster.wait_until("all see each other", Cluster::alive);
    for node in &cluster.nodes {
        configure(node, NO_TARGETS);
        node.cli(&["reload"]).success();
    }
    let token = fill(
        &cluster.nodes[0],
        &targets,
        &webhook,
        &format!("http://{hook}/"),
    );
    assert!(warnings(&webhook).is_empty());

    crash_until(&mut cluster, 6.0);
    cluster.wait_until("half the limit is notified", |_| {
        !warnings(&webhook).is_empty()
    });
    let warning = warnings(&webhook)[0]["items"][0]["detail"].to_string();
    assert_has(&warning, &["6 of 12 origins", "restore --reset-origins"]);

    crash_until(&mut cluster, 12.0);
    cluster.nodes[2].kill();
    cluster.nodes[2].spawn();
    write(&cluster.nodes[2], "beyond");
    let first = &cluster.nodes[0];
    first.wait_metric_above("roundsman_cluster_ignored_total{reason=\"origins\"}", 3.0);
    first.wait_log("origin_limit_reached");
    assert_eq!(first.log().matches("origin_limit_reached").count(), 1);
    assert!(!has_target(first, "beyond"));

    let before = contents(first);
    assert!(before["down_ms"].as_i64() > Some(0), "{before}");
    cluster.nodes.iter_mut().for_each(Node::stop);

    let first = &cluster.nodes[0];
    let backup = first.path("node.backup");
    let data = first.data().display().to_string();
    roundsman(&["backup", &backup, "--data-dir", &data]).success();
    for node in &cluster.nodes {
        empty(node);
    }
    let config = reset(&cluster.nodes[0], &backup);
    for node in &mut cluster.nodes {
        configure(node, &config);
        node.boot();
    }

    for node in &cluster.nodes {
        node.wait(&format!("it has {before}"), || contents(node) == before);
        let bearer = format!("Bearer {token}");
        let headers = [("Authorization", &*bearer)];
        assert_eq!(
            request("GET", &node.url("/v1/tokens"), &headers, "").status,
            200
        );
        assert!(node.metric(GAUGE) < 6.0, "{}", node.metric(GAUGE));
    }
    for (nth, node) in cluster.nodes.iter().enumerate() {
        let name = format!("after-{nth}");
        write(node, &name);
        cluster.wait_all("the write is replicated", |node| has_target(node, &name));
    }
    cluster.wait_agreement();

    // Only the delivery records know the keys that the sink has open.
    targets.set(1, Mode::Up);
    cluster.wait_until("the outage and the warnings end", |_| {
        let incidents = webhook.incidents();
        incidents.values().all(|(_, recoveries)| *recoveries > 0)
    });
}

#[test]
fn a_node_that_keeps_its_data_from_before_a_reset_cannot_join() {
    let mut cluster = Cluster::start(2, NO_TARGETS);
    write(&cluster.nodes[0], "deleted-later");
    cluster.wait_all("both have it", |node| has_target(node, "deleted-later"));
    let backup = cluster.nodes[0].backup();
    cluster.nodes.iter_mut().for_each(Node::stop);
    let [restored, forgotten] = &mut cluster.nodes[..] else {
        unreachable!("there are two nodes");
    };
    empty(restored);
    let config = reset(restored, &backup);

    restored.spawn();
    restored.expect_exit(2);
    assert_has(&restored.log(), &["set cluster.label to 'reset-"]);
    restored.write_config(&config);
    restored.boot();
    assert_eq!(restored.delete("deleted-later"), Some(204));

    forgotten.spawn();
    restored.wait_log("different cluster.label");
    assert!(!has_target(restored, "deleted-later"));
    forgotten.kill();

    forgotten.write_config(&config);
    forgotten.spawn();
    forgotten.expect_exit(2);
    assert_has(
        &forgotten.log(),
        &["start this node with an empty data directory"],
    );

    empty(forgotten);
    forgotten.boot();
    forgotten.restart();
    write(forgotten, "after");
    cluster.wait_all("both have only the new target", |node| {
        column(&node.targets(), "name") == ["after"]
    });
}
