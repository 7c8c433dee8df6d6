//! `roundsman diff` against real nodes.

use std::net::TcpListener;

use serde_json::{Value, json};
use testkit::free_address;

use crate::cluster::pair;
use crate::support::client::TOKEN;
use crate::support::node::Node;

/// The exit status and output of `diff` for a file with `config` and the node's own sections.
fn diff(node: &Node, config: &str, flags: &[&str]) -> (i32, String) {
    let own = node.read_config();
    let api = own.lines().next().expect("the api section");
    let name = if config.contains("node:") {
        ""
    } else {
        "node: { name: test }"
    };
    let path = node.write("new.yaml", format!("{api}\n{name}\n{config}"));
    let exit = node.cli(&[&["diff", &path], flags].concat());
    let text = exit.text();
    assert!(!text.contains("hunter") && !text.contains(TOKEN), "{text}");
    (exit.code, text)
}

const RUNNING: &str = "\
alerts: [{ name: chat, slack: 'http://127.0.0.1:9/hunter1', match: { team: none } }]
targets:
- { name: kept, push: 1h, interval: 1m, labels: { team: '${TEAM}' } }
- { name: inherits, push: { every: 1h, token: '${SECRET}' } }
- { name: secret, push: { every: 1h, token: hunter1 }, interval: 1m }
- { name: gone, push: 1h }
";

#[test]
fn diff_lists_changes_and_refusals_without_the_nodes_environment() {
    let node = Node::start_under(&["env", "TEAM=shop", "SECRET=hunter0"], RUNNING);
    for name in ["api", "taken"] {
        node.create(name, r#"{"push": "1h"}"#);
    }
    node.cli(&["pause", "kept"]).success();
    let same = (0, "no differences; targets: 4 unchanged\n".to_owned());
    node.wait("the sinks apply", || {
        node.get("/v1/config")["items"] != json!([])
    });
    assert_eq!(diff(&node, RUNNING, &[]), same);

    let new = RUNNING
        .replace("hunter1", "hunter2")
        .replace("gone", "taken");
    let new = format!("node: {{ name: test, weight: 2 }}\ndefaults: {{ interval: 30s }}\n{new}");
    let expected = "\
~ defaults:
    interval: (not set) -> 30s
~ node:
    weight: (not set) -> 2
~ alerts: chat
    slack: *** (hidden value changed)
~ inherits
    interval: 10s -> 30s
~ secret
    push.token: *** (hidden value changed)
+ taken (overrides the target that was created through the API)
    interval: 10s -> 30s
- gone
! restart of 'test' required: node.weight
targets: 1 added, 2 changed, 1 removed, 1 unchanged
";
    assert_eq!(diff(&node, &new, &[]), (3, expected.to_owned()));

    for (from, to, error) in [
        ("TEAM", "UNSET", "variable UNSET is not set on the node"),
        (
            "token: hunter1",
            "token_file: '/no/${SECRET}'",
            "is missing or unreadable on the node",
        ),
        (
            "interval",
            "intervall",
            "new.yaml:5:27: unknown key 'intervall'",
        ),
    ] {
        let (status, text) = diff(&node, &RUNNING.replace(from, to), &[]);
        assert!(status == 2 && text.contains(error), "{text}");
    }
    // A label would display the secret.
    let (status, text) = diff(&node, &RUNNING.replace("TEAM", "SECRET"), &["--json"]);
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (status, &report["unknown_variables"]),
        (3, &json!(["SECRET"]))
    );
    assert_eq!(diff(&node, RUNNING, &[]), same, "nothing has changed");
}

#[test]
fn probe_compares_local_results_with_the_current_states() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (open, closed) = (server.local_addr().unwrap(), free_address());
    let targets = |breaks, recovers| {
        format!(
            "defaults: {{ interval: 1s, fall: 1, rise: 1 }}\ntargets:\n\
             - {{ name: breaks, tcp: '{breaks}' }}\n- {{ name: recovers, tcp: '{recovers}' }}\n"
        )
    };
    let node = Node::start(&targets(open, closed));
    node.wait("both have a verdict", || {
        node.state("breaks") == "up" && node.state("recovers") == "down"
    });
    let marker = node.directory.path().join("ran");
    let new = format!(
        "{}- {{ name: job, push: 1h }}\n- {{ name: plugin, exec: [touch, '{}'] }}\n\
         - {{ name: remote, tcp: '{closed}', from: office }}",
        targets(closed, open),
        marker.display()
    );
    let (status, text) = diff(&node, &new, &["--probe", "--json"]);
    let report: Value = serde_json::from_str(&text).unwrap();
    let items = report["probes"]["items"].as_array().unwrap().iter();
    let results: Value = items
        .map(|it| json!([it["target"], it["result"], it["differs"]]))
        .collect();
    let expected = json!([
        ["breaks", "failed", true],
        ["job", "skipped", false],
        ["plugin", "skipped", false],
        ["recovers", "passed", true],
        ["remote", "inconclusive", false],
    ]);
    assert_eq!((status, results), (4, expected));
    let (status, text) = diff(&node, &targets(open, open), &["--probe"]);
    assert!(
        status == 3 && text.contains("! recovers: down -> passed"),
        "{text}"
    );
    assert!(text.contains("from this machine") && !marker.exists());
    assert_eq!(
        [node.state("breaks"), node.state("recovers")],
        ["up", "down"]
    );
}

#[test]
fn every_node_compares_with_the_config_of_the_cluster() {
    let [a, b] = pair(&[]);
    let config = "targets: [{ name: job, push: 1h }]\nstatus_page: { title: Shop }\n\
        alerts: [{ name: chat, slack: 'http://127.0.0.1:9/hunter1', match: { team: none } }]";
    a.reload(config);
    for node in [&a, &b] {
        node.wait("the config is in effect", || {
            node.status("/v1/targets/job") == Some(200) && diff(node, config, &[]).0 == 0
        });
    }
    let (_, text) = diff(&b, &config.replace("Shop", "Store"), &[]);
    assert!(
        text.starts_with("~ status_page:\n    title: Shop -> Store\n"),
        "{text}"
    );
    let (status, text) = diff(&b, "targets: []", &[]);
    assert!(status == 3 && text.starts_with("- job\n"), "{text}");
    assert!(text.contains("reload --force"), "{text}");
}
