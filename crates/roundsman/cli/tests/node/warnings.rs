//! Faults of a node reach a webhook as warnings. Each takes about 15 s to begin and to end.

use serde_json::{Value, json};
use testkit::free_address;
use testkit::webhook::Webhook;

use crate::alerts::HEARD;
use crate::cluster::pair;
use crate::support::client::TOKEN;
use crate::support::node::{IN_OWN_DIRECTORY, Node};

/// Starts the node `a` in its own directory, with this list in `pods.json`.
fn start(config: &str, list: &str) -> Node {
    let mut node = Node::prepare(IN_OWN_DIRECTORY, &["--node", "a"], config);
    node.write("pods.json", list);
    node.boot();
    node
}

fn remove(node: &Node, name: &str) {
    std::fs::remove_file(node.path(name)).expect("the file exists");
}

fn list(port: u16) -> String {
    json!([{ "targets": [format!("127.0.0.1:{port}")] }]).to_string()
}

/// The messages about a kind of warning.
fn messages(webhook: &Webhook, kind: &str) -> Vec<Value> {
    let mut all = webhook.messages();
    all.retain(|it| it["items"][0]["kind"] == kind);
    all
}

/// Waits for the message with this number, counted from 1, and returns it.
fn message(node: &Node, webhook: &Webhook, kind: &str, number: usize) -> Value {
    node.wait(&format!("{kind} message {number}"), || {
        messages(webhook, kind).len() >= number
    });
    messages(webhook, kind).swap_remove(number - 1)
}

fn detail(message: &Value) -> &str {
    message["items"][0]["detail"].as_str().expect("a detail")
}

fn assert_each_began_and_ended_once(webhook: &Webhook, count: usize) {
    let incidents = webhook.incidents();
    let warnings = incidents
        .iter()
        .filter(|(key, _)| !key.contains("/outage/"));
    let counts: Vec<_> = warnings.map(|(_, counts)| *counts).collect();
    assert_eq!(counts, vec![(1, 1); count], "{incidents:?}");
}

#[test]
fn a_full_disk_is_one_warning_and_does_not_stop_discovery() {
    let (webhook, hook) = Webhook::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', states: [warning, up] }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let (old, new) = (free_address().port(), free_address().port());
    let node = start(&config, &list(old));
    let exists = |port| node.status(&format!("/v1/targets/pods%2F127.0.0.1:{port}")) == Some(200);
    node.wait("the list is read", || exists(old));
    node.limit_file_size("1");
    let body = json!({ "tcp": "127.0.0.1:9", "paused": true }).to_string();
    node.wait("the disk fails", || {
        node.try_put("made", &body)
            .is_some_and(|it| it.status == 503)
    });
    node.write("pods.json", list(new));
    node.wait("the new list is in effect", || exists(new) && !exists(old));
    let warning = message(&node, &webhook, "disk", 1);
    assert_eq!(warning["state"], "warning");
    assert_eq!(warning["title"], "node a cannot write to disk");
    assert!(detail(&warning).contains("store file"), "{warning}");
    assert_eq!(node.put("refused", &body).status, 503);
    node.limit_file_size("unlimited");
    let recovery = message(&node, &webhook, "disk", 2);
    assert_eq!(recovery["title"], "node a can write to disk again");
    assert_each_began_and_ended_once(&webhook, 1);
}

#[test]
fn another_node_sends_the_warning_of_a_node_whose_disk_is_full() {
    let ([a, b], (webhook, hook)) = (pair(&[]), Webhook::start());
    // A literal secret stays on its node, so only `a` can send.
    a.reload(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/{TOKEN}' }}]"
    ));
    b.limit_file_size("1");
    let body = json!({ "tcp": "127.0.0.1:9", "paused": true }).to_string();
    a.create("made", &body);
    let warning = message(&a, &webhook, "disk", 1);
    assert_eq!(
        (&warning["node"], &warning["items"][0]["name"]),
        (&json!("a"), &json!("b"))
    );
    b.limit_file_size("unlimited");
    message(&a, &webhook, "disk", 2);
    assert_each_began_and_ended_once(&webhook, 1);
}

#[test]
fn an_unreadable_list_is_one_warning_across_a_restart() {
    let (webhook, hook) = Webhook::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', match: {{ alertname: DiscoveryFailing, node: a }} }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let mut node = start(&config, "[{");
    let warning = message(&node, &webhook, "discovery", 1);
    assert!(
        detail(&warning).starts_with("list 'pods': pods.json"),
        "{warning}"
    );
    // A node that is killed before it has recorded the response sends the message again.
    node.wait_metric_above(HEARD, 0.0);
    node.restart();
    node.write("pods.json", "[]");
    message(&node, &webhook, "discovery", 2);
    assert_each_began_and_ended_once(&webhook, 1);
}

#[test]
fn a_list_without_a_valid_entry_is_a_warning_without_its_credentials() {
    let (webhook, hook) = Webhook::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let invalid = json!([{ "targets": ["http://user:MARKER@no port/"] }]).to_string();
    let node = start(&config, &invalid);
    let warning = message(&node, &webhook, "discovery", 1);
    assert!(detail(&warning).contains("no entry is valid"), "{warning}");
    assert!(!warning.to_string().contains("MARKER"), "{warning}");
}

#[test]
fn vanished_secret_files_and_the_reload_that_they_break_are_warnings() {
    let (webhook, hook) = Webhook::start();
    let config = format!(
        "api: {{ listen: '{{listen}}', token: {TOKEN}, tokens: [{{ name: ci, role: read, token_file: api.key }}] }}
alerts:
  - {{ name: hook, webhook: 'http://{hook}/' }}
  - {{ name: pager, pagerduty: {{ key_file: sink.key, url: 'http://{hook}/' }}, match: {{ team: none }} }}
discover:
  - {{ name: pods, http_sd: {{ url: 'http://{hook}/', auth: {{ bearer: {{ token_file: list.key }} }} }}, probe: tcp, from: [mars] }}
targets:
  - {{ name: job, push: {{ every: 1h, token_file: push.key }} }}
  - {{ name: web, http: {{ url: 'http://{hook}/', auth: {{ bearer: {{ token_file: probe.key }} }} }}, paused: true }}"
    );
    let names = ["api.key", "list.key", "probe.key", "push.key", "sink.key"];
    let mut node = Node::prepare(IN_OWN_DIRECTORY, &["--node", "a"], "");
    let config = config.replace("{listen}", &node.address.to_string());
    node.replace_config(&config);
    let restore = |node: &Node| {
        for name in names {
            node.write(name, format!("MARKER-0123456789-{name}"));
        }
    };
    restore(&node);
    node.boot();
    names.iter().for_each(|name| remove(&node, name));
    node.signal("HUP");
    let warning = message(&node, &webhook, "secret", 1);
    assert!(
        names.iter().all(|name| detail(&warning).contains(name)),
        "{warning}"
    );
    let warning = message(&node, &webhook, "reload", 1);
    assert!(detail(&warning).contains("roundsman.yaml:1:"), "{warning}");
    restore(&node);
    node.signal("HUP");
    message(&node, &webhook, "secret", 2);
    message(&node, &webhook, "reload", 2);
    assert!(!json!(webhook.messages()).to_string().contains("MARKER"));
}

#[test]
fn a_node_warns_of_the_secret_files_that_it_read_for_the_config_of_another_node() {
    let files = [
        ("sink.key", "0123456789abcdef"),
        ("probe.key", "0123456789abcdef"),
    ];
    let ([a, b], (webhook, hook)) = (pair(&files), Webhook::start());
    let closed = free_address();
    let targets = (0..16).map(|i| {
        let auth = json!({ "bearer": { "token_file": "probe.key" } });
        json!({ "name": format!("t{i}"), "http": { "url": format!("http://{closed}/"), "auth": auth } })
    });
    a.reload(&format!(
        "alerts:
  - {{ name: hook, webhook: 'http://{hook}/', states: [warning] }}
  - {{ name: pager, pagerduty: {{ key_file: sink.key, url: 'http://{closed}/' }}, match: {{ team: none }} }}
targets: {}",
        Value::from_iter(targets)
    ));
    b.wait("b checks its targets", || b.count("down") == 16);
    files.iter().for_each(|(name, _)| remove(&b, name));
    let warning = message(&a, &webhook, "secret", 1);
    assert_eq!(warning["title"], "node b cannot read a secret file");
    assert!(
        files
            .iter()
            .all(|(name, _)| detail(&warning).contains(name)),
        "{warning}"
    );
}
