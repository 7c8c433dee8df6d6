//! The change log on real nodes: replication, reloads, restarts and backups.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::history::millis;
use crate::support::assert_has;
use crate::support::client::{TOKEN, list};
use crate::support::node::Node;
use crate::support::targets::Targets;

fn entries(node: &Node, search: &str) -> Vec<Value> {
    list(&node.cli(&["changes", search, "--json"]).json()["items"])
}

#[test]
fn a_deleted_target_is_restored_from_another_node_with_its_history_and_pause() {
    let targets = Targets::start();
    let cluster = Cluster::start(2, "targets: []");
    for node in &cluster.nodes {
        node.write_api_config(
            &format!("token: {TOKEN}, allow_targets: [127.0.0.0/8]"),
            "targets: []",
        );
        node.cli(&["reload"]).success();
    }
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    let body = json!({ "http": targets.url(0), "interval": "500ms", "timeout": "400ms" });
    first.create("shop", &body.to_string());
    first.wait("it has uptime", || millis(first, "shop", "up_ms") > 1_000);
    first.cli(&["pause", "shop"]).success();
    assert_eq!(first.delete("shop"), Some(204));
    second.wait("it has the deletion", || {
        entries(second, "shop")
            .iter()
            .any(|it| it["restorable"] == true)
            && second.status("/v1/targets/shop") == Some(404)
    });
    let printed = second.cli(&["changes", "shop"]).success();
    assert_has(&printed, &["- shop", "+ pauses: shop", "+ shop"]);
    let id = printed
        .split_whitespace()
        .skip_while(|it| *it != "--restore")
        .nth(1);
    second
        .cli(&["changes", "--restore", id.expect("a command")])
        .success();
    cluster.wait_state("shop", "paused");
    first.wait("its uptime is back", || {
        millis(first, "shop", "up_ms") > 1_000
    });
}

#[test]
fn loads_of_the_file_are_logged_without_secrets_and_outlast_a_restore() {
    let config = |interval: &str, secret: &str| {
        format!(
            "targets: [{{ name: job, interval: {interval}, tcp: '127.0.0.1:1', paused: true }}]\n\
             alerts: [{{ name: chat, slack: 'http://127.0.0.1:1/{secret}' }}]"
        )
    };
    let sources =
        |node: &Node| Vec::from_iter(entries(node, "").iter().map(|it| it["source"].clone()));
    let wait_for =
        |node: &Node, count| node.wait("the load is logged", || sources(node).len() >= count);
    let mut node = Node::start(&config("1m", "first-secret"));
    node.reload(&config("1m", "first-secret"));
    node.reload(&config("2m", "second-secret"));
    wait_for(&node, 2);
    let printed = node.cli(&["changes"]).success();
    assert_has(
        &printed,
        &[
            "reloaded the config file of node test",
            "interval: 1m -> 2m",
            "~ alerts: chat",
        ],
    );
    assert!(
        !printed.contains("-secret") && !printed.contains("--restore"),
        "{printed}"
    );

    // This changes the file, but nothing in effect.
    node.reload(&config("120s", "second-secret"));
    node.restart();
    let backup = node.backup();
    node.stop();
    node.write_config(&config("3m", "second-secret"));
    node.recover(&backup);
    wait_for(&node, 3);
    assert_eq!(sources(&node), ["start", "reload", "start"]);
}

#[test]
fn a_restored_status_page_shows_its_notices_again_but_not_those_of_an_earlier_page() {
    let node = Node::start("targets: []");
    let write = |method: &str, path: &str, body: Value| {
        let status = node.send(method, path, &body.to_string()).status;
        assert!(status < 300, "{path}: {status}");
    };
    for title in ["Earlier", "Later"] {
        write("PUT", "/v1/status-pages/acme", json!({ "title": "Acme" }));
        node.wait("the page is served", || {
            node.status("/status/acme") == Some(200)
        });
        write(
            "POST",
            "/v1/notices",
            json!({ "title": title, "text": "x", "pages": ["acme"] }),
        );
        write("DELETE", "/v1/status-pages/acme", json!({}));
        node.wait("the page is gone", || {
            node.status("/status/acme") == Some(404)
        });
    }
    let deletion = entries(&node, "acme").remove(0);
    node.cli(&["changes", "--restore", deletion["id"].as_str().unwrap()])
        .success();
    node.wait_shows("/status/acme", "Later");
    assert!(!node.text("/status/acme").contains("Earlier"));
}
