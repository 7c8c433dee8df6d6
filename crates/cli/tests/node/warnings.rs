//! Faults of a node reach a webhook as warnings. Each takes about 15 s to begin and to end.

use std::process::Command;

use serde_json::{Value, json};

use crate::alerts::Judge;
use crate::support::{Node, TOKEN, free_address};

/// Runs a node in its own directory. A file size limit then acts as a full disk, without the signal
/// that would end the process.
const PREFIX: [&str; 3] = [
    "sh",
    "-c",
    "trap '' XFSZ; cd \"${2%/*}\" && exec \"$0\" \"$@\"",
];

/// Starts nodes with the given names, configs and files, as a cluster if there are two.
fn start<const N: usize>(nodes: [(&str, &str); N], files: &[(&str, &str)]) -> [Node; N] {
    let addresses = [free_address(), free_address()].map(|address| address.to_string());
    let nodes = std::array::from_fn(|at| {
        let (name, config) = nodes[at];
        let mut more = vec!["--node", name];
        if N > 1 {
            more.extend([
                "--cluster-listen",
                &addresses[at],
                "--join",
                &addresses[1 - at],
            ]);
        }
        let mut node = Node::prepare(&PREFIX, &more, config);
        files
            .iter()
            .for_each(|(name, text)| write(&node, name, text));
        node.spawn();
        node
    });
    nodes.iter().for_each(Node::wait_ready);
    nodes
}

fn write(node: &Node, name: &str, text: &str) {
    std::fs::write(node.directory.path().join(name), text).expect("a file");
}

fn remove(node: &Node, name: &str) {
    std::fs::remove_file(node.directory.path().join(name)).expect("the file exists");
}

fn list(port: u16) -> String {
    json!([{ "targets": [format!("127.0.0.1:{port}")] }]).to_string()
}

fn limit_file_size(node: &Node, bytes: &str) {
    let (pid, limit) = (node.pid().to_string(), format!("--fsize={bytes}:unlimited"));
    let done = Command::new("prlimit")
        .args(["--pid", &pid, &limit])
        .status();
    assert!(done.expect("prlimit runs").success());
}

/// The messages about a kind of warning.
fn messages(judge: &Judge, kind: &str) -> Vec<Value> {
    let all = judge.messages.lock().expect("nobody panics here");
    let of_kind = all.iter().filter(|it| it["items"][0]["kind"] == kind);
    of_kind.cloned().collect()
}

/// Waits for the message with this number, counted from 1, and returns it.
fn message(node: &Node, judge: &Judge, kind: &str, number: usize) -> Value {
    node.wait(&format!("{kind} message {number}"), || {
        messages(judge, kind).len() >= number
    });
    messages(judge, kind).swap_remove(number - 1)
}

fn detail(message: &Value) -> &str {
    message["items"][0]["detail"].as_str().expect("a detail")
}

fn assert_each_began_and_ended_once(judge: &Judge, count: usize) {
    let heard = judge.heard.lock().expect("nobody panics here");
    let warnings = heard.iter().filter(|(key, _)| !key.contains("/outage/"));
    let counts: Vec<_> = warnings.map(|(_, counts)| *counts).collect();
    assert_eq!(counts, vec![(1, 1); count], "{heard:?}");
}

#[test]
fn a_full_disk_is_one_warning_and_does_not_stop_discovery() {
    let (judge, hook) = Judge::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', states: [warning, up] }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let (old, new) = (free_address().port(), free_address().port());
    let [node] = start([("a", &config)], &[("pods.json", &list(old))]);
    let exists = |port| {
        let response = node.try_get(&format!("/v1/targets/pods%2F127.0.0.1:{port}"));
        response.is_some_and(|(status, _)| status == 200)
    };
    node.wait("the list is read", || exists(old));
    limit_file_size(&node, "1");
    let body = json!({ "tcp": "127.0.0.1:9", "paused": true }).to_string();
    node.wait("the disk fails", || {
        node.put("made", &body)
            .is_some_and(|(status, _)| status == 503)
    });
    write(&node, "pods.json", &list(new));
    node.wait("the new list is in effect", || exists(new) && !exists(old));
    let warning = message(&node, &judge, "disk", 1);
    assert_eq!(warning["state"], "warning");
    assert_eq!(warning["title"], "node a cannot write to disk");
    assert!(detail(&warning).contains("store file"), "{warning}");
    assert_eq!(
        node.put("refused", &body).map(|(status, _)| status),
        Some(503)
    );
    limit_file_size(&node, "unlimited");
    let recovery = message(&node, &judge, "disk", 2);
    assert_eq!(recovery["title"], "node a can write to disk again");
    assert_each_began_and_ended_once(&judge, 1);
}

#[test]
fn another_node_sends_the_warning_of_a_node_whose_disk_is_full() {
    let ([a, b], (judge, hook)) = (
        start([("a", "targets: []"), ("b", "targets: []")], &[]),
        Judge::start(),
    );
    // A literal secret stays on its node, so only `a` can send.
    a.write_config(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/{TOKEN}' }}]"
    ));
    assert!(a.ask(&["reload"]).status.success());
    limit_file_size(&b, "1");
    let body = json!({ "tcp": "127.0.0.1:9", "paused": true }).to_string();
    assert_eq!(a.put("made", &body).map(|(status, _)| status), Some(201));
    let warning = message(&a, &judge, "disk", 1);
    assert_eq!(
        (&warning["node"], &warning["items"][0]["name"]),
        (&json!("a"), &json!("b"))
    );
    limit_file_size(&b, "unlimited");
    message(&a, &judge, "disk", 2);
    assert_each_began_and_ended_once(&judge, 1);
}

#[test]
fn an_unreadable_list_is_one_warning_across_a_restart() {
    let (judge, hook) = Judge::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', match: {{ alertname: DiscoveryFailing, node: a }} }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let [mut node] = start([("a", &config)], &[("pods.json", "[{")]);
    let warning = message(&node, &judge, "discovery", 1);
    assert!(
        detail(&warning).starts_with("list 'pods': pods.json"),
        "{warning}"
    );
    // A node that is killed before it has recorded the response sends the message again.
    node.wait("the delivery is recorded", || {
        node.metric("roundsman_alerts_total{sink=\"hook\",result=\"heard\"}") > 0.0
    });
    node.signal("TERM");
    node.wait_end();
    node.spawn();
    node.wait_ready();
    write(&node, "pods.json", "[]");
    message(&node, &judge, "discovery", 2);
    assert_each_began_and_ended_once(&judge, 1);
}

#[test]
fn a_list_without_a_valid_entry_is_a_warning_without_its_credentials() {
    let (judge, hook) = Judge::start();
    let config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
discover: [{{ name: pods, file_sd: {{ files: pods.json }}, probe: tcp }}]"
    );
    let invalid = json!([{ "targets": ["http://user:MARKER@no port/"] }]).to_string();
    let [node] = start([("a", &config)], &[("pods.json", &invalid)]);
    let warning = message(&node, &judge, "discovery", 1);
    assert!(detail(&warning).contains("no entry is valid"), "{warning}");
    assert!(!warning.to_string().contains("MARKER"), "{warning}");
}

#[test]
fn vanished_secret_files_and_the_reload_that_they_break_are_warnings() {
    let (judge, hook) = Judge::start();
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
    let mut node = Node::prepare(&PREFIX, &["--node", "a"], "");
    let config = config.replace("{listen}", &node.address.to_string());
    write(&node, "roundsman.yaml", &config);
    let restore = |node: &Node| {
        for name in names {
            write(node, name, &format!("MARKER-0123456789-{name}"));
        }
    };
    restore(&node);
    node.spawn();
    node.wait_ready();
    names.iter().for_each(|name| remove(&node, name));
    node.signal("HUP");
    let warning = message(&node, &judge, "secret", 1);
    assert!(
        names.iter().all(|name| detail(&warning).contains(name)),
        "{warning}"
    );
    let warning = message(&node, &judge, "reload", 1);
    assert!(detail(&warning).contains("roundsman.yaml:1:"), "{warning}");
    restore(&node);
    node.signal("HUP");
    message(&node, &judge, "secret", 2);
    message(&node, &judge, "reload", 2);
    let all = judge.messages.lock().unwrap();
    assert!(!json!(*all).to_string().contains("MARKER"));
}

#[test]
fn a_node_warns_of_the_secret_files_that_it_read_for_the_config_of_another_node() {
    let files = [
        ("sink.key", "0123456789abcdef"),
        ("probe.key", "0123456789abcdef"),
    ];
    let ([a, b], (judge, hook)) = (
        start([("a", "targets: []"), ("b", "targets: []")], &files),
        Judge::start(),
    );
    let closed = free_address();
    let targets = (0..16).map(|i| {
        let auth = json!({ "bearer": { "token_file": "probe.key" } });
        json!({ "name": format!("t{i}"), "http": { "url": format!("http://{closed}/"), "auth": auth } })
    });
    a.write_config(&format!(
        "alerts:
  - {{ name: hook, webhook: 'http://{hook}/', states: [warning] }}
  - {{ name: pager, pagerduty: {{ key_file: sink.key, url: 'http://{closed}/' }}, match: {{ team: none }} }}
targets: {}",
        Value::from_iter(targets)
    ));
    let reloaded = a.ask(&["reload"]);
    assert!(reloaded.status.success(), "{reloaded:?}");
    b.wait("b checks its targets", || b.count("down") == 16);
    files.iter().for_each(|(name, _)| remove(&b, name));
    let warning = message(&a, &judge, "secret", 1);
    assert_eq!(warning["title"], "node b cannot read a secret file");
    assert!(
        files
            .iter()
            .all(|(name, _)| detail(&warning).contains(name)),
        "{warning}"
    );
}
