//! An edit says which sinks, windows, silences, pauses and status pages it detaches from targets.

mod browser;
mod forms;
mod generated;

use serde_json::{Value, json};

use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;

const HOOK: &str = "http://127.0.0.1:9/";

/// Starts a node whose sinks and targets from the API may use loopback.
fn start(config: &str) -> Node {
    let api = format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]");
    Node::start_with_api(&api, config)
}

/// Stores a target or an item, and returns the warnings of the response.
#[track_caller]
fn put(node: &Node, path: &str, body: &Value) -> Vec<String> {
    let response = node.send("PUT", path, &body.to_string());
    let answer = response.json();
    assert!(response.status < 300, "{path}: {answer}");

    serde_json::from_value(answer["warnings"].clone()).unwrap_or_default()
}

/// The definition of a job with the further keys `keys`.
fn job(keys: &Value) -> Value {
    let mut job =
        json!({ "push": { "every": "1d", "token": "k3v9x2m7q1w8" }, "fall": 1, "rise": 1 });
    for (key, value) in keys.as_object().expect("an object") {
        job[key] = value.clone();
    }
    job
}

#[test]
fn the_api_warns_of_a_removed_tick_that_changes_nothing_and_of_a_narrower_filter() {
    let node = start("targets: []");
    put(&node, "/v1/sinks/chat", &json!({ "webhook": HOOK }));
    let ticked = job(&json!({ "notify": ["chat"] }));
    assert_eq!(put(&node, "/v1/targets/cart", &ticked), [""; 0]);

    let warnings = put(&node, "/v1/targets/cart", &job(&json!({ "notify": [] })));
    assert_has(
        &warnings.concat(),
        &["'chat' still receives the alerts of 'cart'"],
    );

    let slow = json!({ "webhook": HOOK, "match": { "alertname": "TargetSlow" } });
    assert_eq!(
        put(&node, "/v1/sinks/chat", &slow),
        ["the notification 'chat' no longer applies to the outages of 'cart'"]
    );

    let narrow = json!({ "webhook": HOOK, "match": { "group": "db" } });
    assert_eq!(
        put(&node, "/v1/sinks/chat", &narrow),
        ["the notification 'chat' no longer receives the alerts of 'cart'"]
    );
    assert_eq!(put(&node, "/v1/sinks/chat", &narrow), [""; 0]);
}

/// The warnings of `diff` for the node's file, after replacing the texts `edits` in it.
fn diff_warnings(node: &Node, edits: &[(&str, &str)]) -> Vec<String> {
    let mut text = node.read_config();
    for (old, new) in edits {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, new);
    }

    let exit = node.cli(&["diff", &node.write("new.yaml", text)]);
    let output = exit.text();
    assert_eq!(exit.code, 3, "{output}");

    let lines = output.lines();
    let warnings = lines.filter_map(|line| line.strip_prefix("! warning: "));
    warnings.map(String::from).collect()
}

#[test]
fn diff_warns_of_what_a_file_detaches() {
    let node = start(&format!(
        "alerts: [{{ name: pager, webhook: '{HOOK}', match: {{ group: [shop] }} }}]\n\
         status_page: {{ targets: [wiki] }}\n\
         targets:\n\
         - {{ name: cart, tcp: '127.0.0.1:1', group: shop }}\n\
         - {{ name: wiki, tcp: '127.0.0.1:2', interval: 1m }}\n"
    ));
    let window = json!({ "cron": "0 3 * * *", "for": "1h", "match": { "group": "shop" } });
    put(&node, "/v1/maintenance/nightly", &window);
    put(
        &node,
        "/v1/targets/till",
        &job(&json!({ "notify": ["pager"] })),
    );

    let regrouped = [("group: shop }", "group: store }")];
    let pager_loses_cart = "the notification 'pager' no longer receives the alerts of 'cart'";
    let window_loses_cart = "the maintenance window 'nightly' no longer covers 'cart'";
    assert_eq!(
        diff_warnings(&node, &regrouped),
        [pager_loses_cart, window_loses_cart]
    );

    // The file's own filter follows the group, but the stored window does not.
    let both = [regrouped[0], ("[shop]", "[store]")];
    assert_eq!(diff_warnings(&node, &both), [window_loses_cart]);

    assert_eq!(
        diff_warnings(&node, &[("name: pager", "name: oncall")]),
        [
            &*format!("{pager_loses_cart}, 'till'"),
            "the notification 'oncall' now receives the alerts of 'cart'"
        ]
    );
    assert_eq!(
        diff_warnings(&node, &[("name: wiki", "name: docs")]),
        ["the status page 'default' no longer shows 'docs'"]
    );
    assert_eq!(
        diff_warnings(&node, &[("name: wiki", "name: docs"), (":2'", ":3'")]),
        ["the status page 'default' names 'wiki', which the file removes"]
    );

    let kept = ("name: wiki", "name: docs, previous_name: wiki");
    assert_eq!(diff_warnings(&node, &[kept]), [""; 0]);
    assert_eq!(diff_warnings(&node, &[("1m", "2m")]), [""; 0]);
}

#[test]
fn diff_takes_no_job_for_another_and_names_a_filter_that_still_applies() {
    let node = start(&format!(
        "alerts:\n\
         - {{ name: chat, webhook: '{HOOK}' }}\n\
         - {{ name: pager, webhook: '{HOOK}', match: {{ group: shop }} }}\n\
         targets: [{{ name: till, push: 1d, group: shop, notify: [chat] }}]\n"
    ));

    let replaced = [
        ("name: till", "name: backup"),
        ("1d, group: shop", "1d, group: ops"),
    ];
    assert_eq!(
        diff_warnings(&node, &replaced),
        ["the notification 'pager' applies to no target any more"]
    );

    let unticked = diff_warnings(&node, &[(", notify: [chat]", "")]);
    assert_has(
        &unticked.concat(),
        &["'chat' still receives the alerts of 'till'"],
    );
}
