//! `import --apply`, `add` and `delete` against running nodes, and the push URLs of Uptime Kuma.

use serde_json::json;

use crate::cluster::pair;
use crate::support::assert_has;
use crate::support::node::Node;
use crate::support::process::roundsman;

const BACKUP: &str = r#"{ "notificationList": [], "monitorList": [
    { "id": 1, "name": "job", "type": "push", "interval": 20, "pushToken": "k7Token" }
] }"#;

#[test]
fn an_import_reaches_every_node_once_and_its_push_url_works_there() {
    let [a, b] = pair(&[]);
    let paused = |id: u32| json!({ "id": id, "name": id, "type": "port", "hostname": "192.0.2.1", "port": 1, "active": false });
    let mut backup: serde_json::Value = serde_json::from_str(BACKUP).unwrap();
    backup["monitorList"]
        .as_array_mut()
        .unwrap()
        .extend((2..=600).map(paused));
    let file = a.write("backup.json", backup.to_string());
    let import = |node: &Node, flag| node.cli(&["import", "kuma", &file, flag]).success();
    assert_has(&import(&a, "--dry-run"), &["600 would be added"]);
    assert!(a.targets().is_empty());
    assert_has(
        &import(&a, "--apply"),
        &["job (push target): added", "600 added"],
    );
    b.wait("all targets arrive", || b.targets().len() == 600);
    assert_has(&import(&b, "--apply"), &["0 added, 600 already existed"]);

    // Uptime Kuma takes every status but `up` for a failure.
    let pushed = b.visit("/api/push/k7Token?status=ok&msg=disk%20full&ping=");
    assert_eq!(pushed.unwrap().json(), json!({ "ok": true }));
    a.wait_shows("/v1/targets/job", "failure reported: disk full");
    a.wait("the job recovers", || {
        a.visit("/api/push/k7Token?status=up&msg=OK&ping=");
        a.state("job") == "up"
    });
}

#[test]
fn a_push_url_also_works_for_a_target_that_was_imported_into_a_file() {
    let mut node = Node::prepare(&[], &[], "");
    let file = node.write("backup.json", BACKUP);
    node.write_config(&roundsman(&["import", "kuma", &file]).success());
    node.boot();
    assert_eq!(node.visit("/api/push/k7Token").unwrap().status, 200);
}

#[test]
fn add_refuses_an_existing_name_and_delete_goes_on_after_a_refusal() {
    let api = "token: for-tests-only, allow_targets: [127.0.0.1/32]";
    let node = Node::start_with_api(api, "targets: [{ name: fixed, push: 1d }]");
    let (address, url) = (node.address.to_string(), node.url("/healthz"));
    node.cli(&["add", &address, "--interval", "3s"]).success();
    let named = [
        "add",
        &url,
        "--name",
        "a/b ${X}",
        "--interval",
        "1m",
        "--label",
        "k=${V}",
    ];
    node.cli(&named).success();
    let shown = |at: usize| {
        let it = &node.targets()[at];
        json!([it["name"], it["probe"], it["timeout_ms"], it["labels"]])
    };
    assert_eq!(shown(0), json!([address, "tcp", 3_000, {}]));
    let before = json!(["a/b ${X}", "http", 10_000, { "k": "${V}" }]);
    assert_eq!(shown(1), before);
    node.cli(&["add", &address, "--name", "a/b ${X}"])
        .assert_error(1, "already exists");
    let refused = node.cli(&["add", "127.0.0.2:1"]);
    refused.assert_error(1, "allow_targets");
    refused.assert_error(1, &node.config());
    node.cli(&["add", "ftp://a"]).assert_error(2, "scheme");
    assert_eq!(shown(1), before);

    let list = node.write(
        "list.txt",
        format!("name,address\nlisted,{url}\nfar,127.0.0.2:1"),
    );
    node.cli(&["import", "list", &list, "--apply"])
        .assert_error(1, "1 cannot be added");
    assert_eq!(node.get("/v1/targets/listed")["timeout_ms"], 10_000);

    let empty = node.write("empty.json", r#"{ "monitorList": [] }"#);
    node.cli(&["import", "kuma", &empty, "--apply"])
        .assert_error(1, "nothing to import");

    let deleted = node.cli(&["delete", "fixed", "none", "a/b ${X}", &address, "listed"]);
    deleted.assert_error(1, "config file");
    deleted.assert_error(1, "no target 'none'");
    assert_eq!(node.targets().len(), 1);
}
