//! Maintenance windows and status page settings from the API, on real nodes.

use std::time::{SystemTime, UNIX_EPOCH};

use base::Wall;
use net::text::rfc3339;
use serde_json::{Value, json};
use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::client::{TOKEN, request};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// Sends a write with the admin token, and returns its status.
fn send(node: &Node, method: &str, path: &str, body: &str) -> u16 {
    let headers = [("authorization", &*format!("Bearer {TOKEN}"))];
    request(method, &node.url(path), &headers, body).status
}

fn put(node: &Node, path: &str, body: &Value) -> u16 {
    send(node, "PUT", path, &body.to_string())
}

fn in_seconds(seconds: i64) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    rfc3339(Wall(now.as_millis() as i64 + seconds * 1_000))
}

#[test]
fn a_one_time_window_outlives_its_node_and_the_outage_is_notified_when_it_ends() {
    let (targets, (webhook, address)) = (Targets::start(), Webhook::start());
    let config = targets.config(2, "interval: 200ms, timeout: 200ms, fall: 1, confirm: 0")
        + &format!(
            "alerts: [{{ name: hook, webhook: 'http://{address}' }}]\nstatus_page: {{ targets: [t0] }}"
        );
    let mut cluster = Cluster::converged(3, &config);
    cluster.wait_until("all nodes are members", Cluster::alive);
    let [first, second, third] = &mut cluster.nodes[..] else {
        unreachable!("three nodes were started");
    };
    let mut window = json!({ "start": in_seconds(2), "for": "1h", "match": { "target": "t0" }, "text": "New disks" });
    first.wait("the window is accepted", || {
        put(first, "/v1/maintenance/disks", &window) == 201
    });
    first.kill();
    for node in [&second, &third] {
        node.wait_shows("/status", "state maintenance");
        assert!(node.shows("/status", "New disks"));
        assert_eq!(node.get("/v1/alerts")["windows"][0]["by"], "admin");
    }

    // The notification about t1 shows that one about t0 would have arrived.
    targets.set(0, Mode::Status503);
    second.wait_state("t0", "down");
    third.wait_state("t0", "down");
    let before = webhook.outages("t1").0;
    targets.set(1, Mode::Status503);
    second.wait("t1 is notified", || webhook.outages("t1").0 > before);
    assert_eq!(webhook.outages("t0"), (0, 0));

    window.as_object_mut().unwrap().remove("for");
    second.wait("the end is moved", || {
        window["end"] = in_seconds(3).into();
        put(second, "/v1/maintenance/disks", &window) == 200
    });
    third.wait("t0 is notified", || webhook.outages("t0").0 > 0);
    third.wait_shows("/status", "state down");
    third.wait_shows("/maintenance", ">ended<");

    let always = json!({ "cron": "* * * * *", "for": "1h", "text": "Always" });
    assert_eq!(put(second, "/v1/maintenance/always", &always), 201);
    third.wait_shows("/status", "Always");
    assert_eq!(send(second, "DELETE", "/v1/maintenance/always", ""), 204);
    third.wait_shows("/status", "state down");
}

#[test]
fn the_settings_survive_the_death_of_their_node_a_restart_and_a_restore() {
    let config = "targets: [{ name: job, push: 1h }, { name: private, push: 1h }]";
    let mut cluster = Cluster::start(2, config);
    cluster.wait_until("all nodes are members", Cluster::alive);
    let [first, second] = &mut cluster.nodes[..] else {
        unreachable!("two nodes were started");
    };
    let page = json!({ "title": "Acme", "logo": "data:image/gif;base64,R0lGODlh", "targets": [{ "target": "job", "name": "Backup" }] });
    let window = json!({ "start": in_seconds(3_600), "for": "1h", "text": "New disks" });
    first.wait("the settings are accepted", || {
        put(first, "/v1/status-page", &page) == 201
    });
    assert_eq!(put(first, "/v1/maintenance/disks", &window), 201);
    let is_published = |node: &Node| {
        for text in ["<h1>Acme</h1>", "Backup", "New disks"] {
            node.wait_shows("/status", text);
        }
        assert!(node.shows("/status/logo", "GIF89a") && !node.shows("/status", "private"));
    };
    first.kill();
    is_published(second);
    second.kill_and_restart();
    is_published(second);

    is_published(&Node::restored(config, &second.backup()));
}

#[test]
fn the_file_overrides_the_api_while_it_has_the_item() {
    let targets = "targets: [{ name: job, push: 1h }]\n";
    let node = Node::start(targets);
    let page = json!({ "title": "From the API", "targets": ["job"] });
    let window = json!({ "start": in_seconds(0), "for": "1h", "text": "API text" });
    assert_eq!(put(&node, "/v1/status-page", &page), 201);
    assert_eq!(put(&node, "/v1/maintenance/w", &window), 201);
    node.wait_shows("/status", "API text");

    node.reload(&format!(
        "{targets}status_page: {{ title: From the file, targets: [job] }}\n\
         maintenance: [{{ name: w, start: '{}', for: 1h, text: File text }}]",
        in_seconds(3_600)
    ));
    node.wait_shows("/status", "<h1>From the file</h1>");
    node.wait_shows("/status", "File text");
    node.wait_shows("/maintenance", "File text");
    assert!(!node.shows("/status", "API text") && node.shows("/page", "Read-only"));
    assert_eq!(put(&node, "/v1/status-page", &page), 409);
    assert_eq!(put(&node, "/v1/maintenance/w", &window), 409);
    assert_eq!(send(&node, "POST", "/page", "title=Other"), 409);
    assert_eq!(send(&node, "POST", "/maintenance/end", "name=w"), 409);

    node.reload(targets);
    node.wait_shows("/status", "<h1>From the API</h1>");
    node.wait_shows("/status", "API text");
}

#[test]
fn deleting_several_targets_at_once_removes_each_from_the_status_page() {
    let (node, names) = (Node::start("targets: []"), ["a", "b", "c", "kept"]);
    for name in names {
        node.create(name, r#"{"push": "1h"}"#);
    }
    assert_eq!(
        put(&node, "/v1/status-page", &json!({ "targets": names })),
        201
    );
    let form = "target%3Aa=on&target%3Ab=on&target%3Ac=on";
    let page = node.send("POST", "/selection/delete", form).text;
    let digest = page
        .split_once("name=\"confirmed\" value=\"")
        .expect(&page)
        .1;
    let digest = digest.split('"').next().unwrap();
    node.send(
        "POST",
        "/selection/delete",
        &format!("{form}&confirmed={digest}"),
    );
    assert_eq!(
        node.get("/v1/status-page")["settings"]["targets"],
        json!(["kept"])
    );
}

#[test]
fn pauses_are_listed_and_can_be_resumed() {
    let node = Node::start(
        "targets: [{ name: a, push: 1h }, { name: b, push: 1h, labels: { team: db } }]",
    );
    node.cli(&["pause", "a", "--why", "moving"]).success();
    node.cli(&["pause", "--label", "team=db"]).success();
    assert!(node.shows("/maintenance", "moving") && node.shows("/maintenance", "team=db"));
    for form in ["target=a", r#"labels={"team":"db"}"#] {
        assert_eq!(send(&node, "POST", "/maintenance/resume", form), 303);
    }
    node.wait("both are resumed", || node.count("paused") == 0);
    assert!(node.shows("/maintenance", "No target has been paused"));
}

#[test]
fn a_job_whose_alert_waits_for_its_next_run_says_until_when() {
    let node =
        Node::start("targets: [{ name: job, push: { every: 10m, grace: 1m }, interval: 200ms }]");
    let window = json!({ "start": in_seconds(-5), "for": "1h" });
    assert_eq!(put(&node, "/v1/maintenance/work", &window), 201);
    assert_eq!(node.post("/v1/push/job/fail"), Some(200));
    node.wait_state("job", "down");

    assert_eq!(send(&node, "DELETE", "/v1/maintenance/work", ""), 204);
    node.wait_shows("/targets/job", "The alert waits for the next run");
    let quiet = node.get("/v1/targets/job")["quiet"].take();
    assert_eq!(quiet["kind"], "next_run");
    let until = quiet["until"].as_str().unwrap().to_owned();
    assert!(
        (in_seconds(560)..in_seconds(670)).contains(&until),
        "{until}"
    );

    assert_eq!(node.post("/v1/push/job"), Some(200));
    node.wait("the wait ends", || {
        node.get("/v1/targets/job")["quiet"].is_null()
    });
}
