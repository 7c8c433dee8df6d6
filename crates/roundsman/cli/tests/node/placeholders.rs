//! An export without secrets does not replace the working items that it was made from.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde_json::{Value, json};
use testkit::http::{Server, empty};

use crate::cluster::prepare_pair;
use crate::support::assert_has;
use crate::support::client::{TOKEN, column, list};
use crate::support::node::Node;

const WARNING: &str = "the config file lacks the secrets of these";
const HEARTBEAT: &str = "/v1/push/job?token=zq-push";
const PAGES: [&str; 2] = ["/status", "/status/vip"];

/// Refuses the checks that lack the key, and accepts everything else.
fn server() -> Server {
    Server::start(|request| {
        let is_refused = request.line.starts_with("GET") && !request.line.contains("zq-key");
        empty(if is_refused { 403 } else { 200 })
    })
}

fn allow_loopback(node: &Node) {
    let keys = format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]");
    node.write_api_config(&keys, "targets: []");
}

/// Saves an item of each kind that has a secret.
fn store_items(node: &Node, server: &Server) {
    let at = server.address;
    let shop = json!({ "http": format!("http://{at}/?key=zq-key"), "interval": "200ms" });
    // Unlike other secrets, this one is expanded when the file is read.
    let talk = json!({ "address": at, "dialogue": [{ "send_hex": "00 01 02 03 04" }] });
    let form = json!({ "url": format!("http://{at}/"), "body": { "key": "zq-body" } });
    for (path, body) in [
        ("targets/shop", shop),
        ("targets/talk", json!({ "tcp": talk, "paused": true })),
        (
            "targets/job",
            json!({ "push": { "every": "1d", "token": "zq-push" } }),
        ),
        (
            "sinks/chat",
            json!({ "slack": format!("http://{at}/zq-chat") }),
        ),
        ("sinks/form", json!({ "webhook": form })),
        (
            "status-page",
            json!({ "targets": ["shop"], "password": "zq-page" }),
        ),
        (
            "status-pages/vip",
            json!({ "targets": ["job"], "password": "zq-vip" }),
        ),
    ] {
        let response = node.send("PUT", &format!("/v1/{path}"), &body.to_string());
        assert_eq!(response.status, 201, "{path}: {}", response.text);
    }
}

/// Makes `export` the node's config, with the address and the token of the test.
fn write_export(node: &Node, export: &str) {
    let api = format!("\napi:\n  listen: \"{}\"\n  token: {TOKEN}\n", node.address);
    node.replace_config(&export.replacen("\napi:\n", &api, 1));
}

fn visit(node: &Node, path: &str) -> u16 {
    node.visit(path).expect("the node responds").status
}

fn sources(node: &Node) -> Vec<String> {
    column(&node.targets(), "source")
}

#[track_caller]
fn assert_stored_items_work(node: &Node, server: &Server) {
    let warnings = ["targets: ", "sinks: chat, form", "status pages: page, vip"];
    for warning in warnings.map(|list| format!("{WARNING} {list}")) {
        node.wait_log(&warning);
        assert_has(&node.text("/"), &[&warning]);
    }

    for (sink, secret) in [("chat", "zq-chat"), ("form", "zq-body")] {
        let before = server.requests().len();
        assert_eq!(node.post(&format!("/v1/alerts/{sink}/test")), Some(200));
        let requests = server.requests().split_off(before);
        assert!(
            requests.iter().any(|request| request.contains(secret)),
            "{sink}"
        );
    }

    // A page with a placeholder would be unavailable, instead of asking for its password.
    assert_eq!(PAGES.map(|path| visit(node, path)), [401, 401]);
    assert_eq!(visit(node, HEARTBEAT), 200);
    assert_eq!(sources(node), ["api"; 3]);
    assert_eq!(
        column(&list(&node.get("/v1/sinks")["items"]), "source"),
        ["api", "api"]
    );

    let before = server.requests().len();
    node.wait("a check", || {
        let requests = server.requests().split_off(before);
        requests
            .iter()
            .any(|request| request.line.contains("zq-key"))
    });
}

/// A node with stored items, whose file is their export but is not loaded yet.
fn exported(server: &Server) -> Node {
    let mut node = Node::prepare(&[], &[], "");
    allow_loopback(&node);
    node.boot();
    store_items(&node, server);
    write_export(&node, &node.cli(&["export"]).success());
    node
}

#[test]
fn stored_items_stay_in_effect_after_a_restart_with_their_export() {
    let server = server();
    let mut node = exported(&server);

    node.restart();

    assert_stored_items_work(&node, &server);
    assert_has(
        &node.cli(&["export", "--secrets"]).success(),
        &["zq-chat", "zq-key", "zq-vip"],
    );
}

#[test]
fn stored_items_stay_in_effect_and_editable_after_a_reload_with_their_export() {
    let server = server();
    let node = exported(&server);

    let reloaded = node.send("POST", "/-/reload", "");

    assert_has(&reloaded.text, &[WARNING, "sinks: chat, form"]);
    assert_stored_items_work(&node, &server);
    assert_eq!(node.send("POST", "/-/reload", "").json()["unchanged"], 3);
    assert!(
        !node
            .cli(&["diff", &node.config()])
            .text()
            .contains("overrides")
    );

    let job = json!({ "push": { "every": "1d", "token": "zq-new" } });
    assert_eq!(node.put("job", &job.to_string()).status, 200);
    assert_eq!(visit(&node, "/v1/push/job?token=zq-new"), 200);
    let chat = json!({ "slack": format!("http://{}/zq-new", server.address) });
    assert_eq!(
        node.send("PUT", "/v1/sinks/chat", &chat.to_string()).status,
        200
    );
}

#[test]
fn an_item_of_the_file_applies_once_the_stored_one_is_deleted_and_ends_with_the_file() {
    let server = server();
    let mut node = exported(&server);
    node.restart();

    assert_eq!(node.delete("job"), Some(204));
    assert_eq!(node.send("DELETE", "/v1/status-pages/vip", "").status, 204);

    assert_eq!(visit(&node, HEARTBEAT), 503);
    node.wait("the file's page applies", || {
        visit(&node, "/status/vip") == 503
    });

    allow_loopback(&node);
    node.cli(&["reload"]).success();
    assert_eq!(node.delete("shop"), Some(204));
    assert_eq!(node.delete("talk"), Some(204));
    assert_eq!(node.targets(), Vec::<Value>::new());
}

#[test]
fn an_item_whose_variable_is_set_overrides_the_stored_one() {
    let server = server();
    let mut node = exported(&server);
    node.stop();

    let mut command = node.command();
    command.env("ROUNDSMAN_SECRET_JOB_TOKEN", "zq-set");
    command.env(
        "ROUNDSMAN_SECRET_CHAT_SLACK",
        format!("http://{}/zq-set", server.address),
    );
    node.spawn_command(command);
    node.wait_ready();

    assert_eq!(sources(&node), ["file", "api", "api"]);
    assert_eq!(visit(&node, "/v1/push/job?token=zq-set"), 200);
    assert_eq!(node.post("/v1/alerts/chat/test"), Some(200));
    assert!(
        server
            .requests()
            .iter()
            .any(|request| request.line == "POST /zq-set")
    );
}

/// Two members with stored items, and the export of those.
fn cluster(server: &Server) -> ([Node; 2], String) {
    let mut nodes = prepare_pair(&[], "");
    nodes.iter().for_each(allow_loopback);
    Node::boot_all(&mut nodes);
    for node in &nodes {
        node.wait_log("config_revision_applied");
    }

    store_items(&nodes[0], server);
    let export = nodes[0].cli(&["export"]).success();
    (nodes, export)
}

#[test]
fn a_member_without_the_export_keeps_the_stored_items_even_after_the_other_has_stopped() {
    let server = server();
    let ([mut a, mut b], export) = cluster(&server);

    write_export(&a, &export);
    a.cli(&["reload"]).success();

    assert_stored_items_work(&a, &server);
    assert_stored_items_work(&b, &server);
    a.stop();
    assert_stored_items_work(&b, &server);

    b.stop();
    b.boot();
    assert_stored_items_work(&b, &server);
}

#[test]
fn members_with_the_export_keep_the_stored_items_even_after_one_has_stopped() {
    let server = server();
    let ([mut a, b], export) = cluster(&server);

    for node in [&a, &b] {
        write_export(node, &export);
        node.cli(&["reload"]).success();
    }

    assert_stored_items_work(&a, &server);
    assert_stored_items_work(&b, &server);
    a.stop();
    assert_stored_items_work(&b, &server);
}

#[test]
fn a_secret_that_is_written_in_place_of_the_default_puts_the_files_item_into_effect() {
    let server = server();
    let mut node = Node::prepare(&[], &[], "");
    allow_loopback(&node);
    node.boot();
    store_items(&node, &server);

    let at = server.address;
    let file = json!({
        "api": { "listen": node.address, "token": TOKEN },
        "alerts": [{ "name": "chat", "slack": format!("${{ROUNDSMAN_SECRET_CHAT:-http://{at}/zq-moved}}") }],
        "targets": [{
            "name": "shop",
            "http": format!("http://{at}/?key=${{ROUNDSMAN_SECRET_SHOP:-expired}}"),
            "interval": "200ms",
        }],
    });
    node.replace_config(&file.to_string());
    node.restart();

    // The stored target, whose key the server accepts, would stay up.
    node.wait_state("shop", "down");
    node.wait("the file's sink is notified", || {
        let requests = server.requests();
        requests.iter().any(|request| request.contains("zq-moved"))
    });
    assert!(!node.log().contains(WARNING));
}

#[test]
fn the_same_file_is_in_effect_on_members_with_and_without_its_variable() {
    let server = server();
    let ([mut a, b], export) = cluster(&server);
    let url = format!("http://{}/zq-set", server.address);
    let mut command = a.command();
    command.env("ROUNDSMAN_SECRET_CHAT_SLACK", url);
    a.stop();
    a.spawn_command(command);
    a.wait_ready();

    for node in [&a, &b] {
        write_export(node, &export);
        node.cli(&["reload"]).success();
    }

    for node in [&a, &b] {
        node.wait_log(WARNING);
        node.wait("its file is in effect", || {
            let metrics = node.text("/metrics");
            metrics.contains("\nroundsman_config_in_effect 1")
        });
    }
}

#[test]
fn members_confirm_an_outage_although_only_one_of_them_has_the_secret() {
    let is_failing = Arc::new(AtomicBool::new(false));
    let fails = Arc::clone(&is_failing);
    let site = Server::start(move |_| empty(if fails.load(Relaxed) { 500 } else { 200 }));
    let mut nodes = prepare_pair(&[], "");
    nodes.iter().for_each(allow_loopback);
    let [a, b] = &mut nodes;
    let mut command = a.command();
    command.env("ROUNDSMAN_SECRET_KEY", "zq-set");
    a.spawn_command(command);
    b.boot();
    for node in [&a, &b] {
        node.wait_ready();
        node.wait_log("config_revision_applied");
    }

    let shop = |key: &str| {
        let url = format!("http://{}/?key={key}", site.address);
        json!({ "name": "shop", "http": url, "interval": "200ms", "confirm": 1 })
    };
    a.create("shop", &shop("zq-key").to_string());
    let file = format!(
        "targets: [{}]",
        shop("${ROUNDSMAN_SECRET_KEY:-secret-not-set.invalid}")
    );
    a.replace_config(&a.read_config().replace("targets: []", &file));
    a.cli(&["reload"]).success();
    b.wait_log(WARNING);
    assert_eq!([sources(a), sources(b)], [["file"], ["api"]]);
    a.wait_state("shop", "up");

    is_failing.store(true, Relaxed);

    a.wait_state("shop", "down");
    let votes = list(&a.get("/v1/targets/shop")["votes"]);
    let results = Vec::from_iter(votes.iter().map(|vote| vote["passed"].as_bool()));
    assert_eq!(results, [Some(false); 2]);
}
