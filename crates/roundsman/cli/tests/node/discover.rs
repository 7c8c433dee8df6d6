//! Targets discovered from files and URLs appear on all nodes and are kept while a list is
//! unreadable. If the polling node dies, another node takes over.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use testkit::http::{Server, empty, json, response};

use crate::cluster::Cluster;
use crate::support::node::Node;
use crate::support::targets::Targets;

/// The names of all targets, without the list's.
fn found(node: &Node) -> BTreeSet<String> {
    let items = node.targets();
    let names = items.iter().filter_map(|item| item["name"].as_str());
    let found = names.filter_map(|name| name.split_once('/'));
    found.map(|(_, address)| address.to_owned()).collect()
}

fn addresses(targets: &Targets, which: std::ops::Range<usize>) -> BTreeSet<String> {
    which.map(|i| targets.address(i).to_string()).collect()
}

fn groups(addresses: &BTreeSet<String>) -> String {
    serde_json::json!([{ "targets": addresses, "labels": { "env": "test" } }]).to_string()
}

/// Writes the file atomically.
fn replace(path: &Path, text: &str) {
    let next = path.with_extension("next");
    std::fs::write(&next, text).expect("a file");
    std::fs::rename(next, path).expect("it is replaced");
}

#[test]
fn targets_from_a_file_reach_all_nodes_and_survive_the_death_of_any() {
    let targets = Targets::start();
    let folder = tempfile::tempdir().expect("a folder");
    let list = folder.path().join("vms.json");
    let some = addresses(&targets, 0..6);
    replace(&list, &groups(&some));
    let config = format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}\ntargets: []\ndiscover:\n- name: vms\n  \
         file_sd: {{ files: [\"{}/*.json\"] }}\n  probe: {{ http: {{ path: /health }} }}\n",
        folder.path().display()
    );
    let mut cluster = Cluster::start(3, &config);
    let wait_for = |cluster: &Cluster, expected: &BTreeSet<String>| {
        cluster.wait_all("all follow the list", |node| found(node) == *expected);
    };
    wait_for(&cluster, &some);
    // On loopback, which is denied to targets created through the API.
    cluster.wait_until("all are up", |cluster| cluster.nodes[0].count("up") == 6);
    let first = some.first().expect("six");
    let path = format!("vms%2F{first}");
    let target = cluster.nodes[1].get(&format!("/v1/targets/{path}"));
    assert_eq!(target["source"], "discover");
    assert_eq!(target["labels"]["env"], "test");
    let body = format!("{{\"http\":\"{}\"}}", targets.url(0));
    assert_eq!(cluster.nodes[0].put(&path, &body).status, 409);
    assert_eq!(cluster.nodes[0].delete(&path), Some(409));
    let forged = "{\"tcp\":\"127.0.0.1:1\",\"labels\":{\"discovered_by\":\"vms\"}}";
    assert_eq!(cluster.nodes[0].put("forged", forged).status, 400);

    // Whichever node polls the list at first, another one eventually takes over.
    for round in 1..3 {
        let mut gone = cluster.nodes.remove(0);
        gone.kill();
        let others = addresses(&targets, round..6 + 2 * round);
        replace(&list, &groups(&others));
        wait_for(&cluster, &others);
    }
    std::fs::write(&list, "[{\"targets\": [").expect("half a file");
    cluster.nodes[0].wait_log("can't be read; keeping");
    assert_eq!(found(&cluster.nodes[0]), addresses(&targets, 2..10));
    let metric = |name: &str| cluster.nodes[0].metric(&format!("roundsman_discovery_{name}"));
    assert_eq!((metric("successful{"), metric("targets{")), (0.0, 8.0));
    replace(&list, "[]");
    wait_for(&cluster, &BTreeSet::new());
}

/// The contents of the invalid file are unknown, so no target may be removed.
#[test]
fn a_restart_beside_a_broken_file_takes_no_target_away() {
    let targets = Targets::start();
    let folder = tempfile::tempdir().expect("a folder");
    let (good, bad) = (folder.path().join("a.json"), folder.path().join("b.json"));
    replace(&good, &groups(&addresses(&targets, 0..2)));
    replace(&bad, &groups(&addresses(&targets, 2..4)));
    let mut node = Node::start(&format!(
        "targets: []\ndiscover: [{{ name: vms, probe: tcp, interval: 1s, file_sd: {{ files: \
         [\"{}/*.json\"] }} }}]\n",
        folder.path().display()
    ));
    node.wait("all are found", || {
        found(&node) == addresses(&targets, 0..4)
    });
    node.kill();
    replace(&bad, "[{\"targets\": [");
    // Its addition shows that the list was read and written.
    replace(&good, &groups(&addresses(&targets, 3..6)));
    node.boot();
    node.wait("new targets are found", || {
        found(&node).is_superset(&addresses(&targets, 4..6))
    });
    assert_eq!(found(&node), addresses(&targets, 0..6));
    replace(&bad, "[]");
    node.wait("removed targets disappear", || {
        found(&node) == addresses(&targets, 3..6)
    });
}

/// Starts a service that requires a token, and sends the current `reply`.
fn service(reply: &Arc<Mutex<String>>) -> SocketAddr {
    let reply = Arc::clone(reply);
    let server = Server::start(move |request| match request.header("authorization") {
        Some("Bearer key") => reply.lock().expect("no panic").clone(),
        _ => empty(401),
    });
    server.address
}

#[test]
fn targets_from_a_url_survive_invalid_responses_and_are_removed_with_their_source() {
    let targets = Targets::start();
    let some = addresses(&targets, 0..3);
    let reply = Arc::new(Mutex::new(json(groups(&some))));
    let at = service(&reply);
    let config = format!(
        "targets: []\ndiscover:\n- name: api\n  probe: tcp\n  interval: 1s\n  http_sd: {{ url: \
         \"http://{at}/\", refresh: 1s, headers: {{ Authorization: Bearer key }} }}\n"
    );
    let node = Node::start(&config);
    node.wait("they are found", || found(&node) == some);
    let fewer = addresses(&targets, 1..3);
    for wrong in [
        response(500, "application/json", groups(&fewer)),
        response(200, "text/html", groups(&fewer)),
        json(""),
        json(r#"[{"targets":[],"more":1}]"#),
    ] {
        let before = node.log().matches("can't be read; keeping").count();
        *reply.lock().expect("no panic") = wrong;
        node.wait("the error is logged", || {
            node.log().matches("can't be read; keeping").count() > before
        });
        assert_eq!(found(&node), some);
    }
    *reply.lock().expect("no panic") =
        response(200, "application/json; charset=utf-8", groups(&fewer));
    node.wait("one is gone", || found(&node) == fewer);

    // A config without a `discover` section removes nothing.
    node.write_config("targets: []\n");
    assert_eq!(node.post("/-/reload"), Some(202));
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(found(&node), fewer);
    node.write_config("targets: []\ndiscover: []\n");
    assert_eq!(node.post("/-/reload"), Some(202));
    node.wait("they went with their list", || found(&node).is_empty());
}

/// While a tenth of the targets change, the others miss no check.
#[test]
#[ignore = "minutes; part of the campaign"]
fn a_hundred_thousand_targets_behind_a_url_change_within_one_refresh() {
    const ALL: usize = 100_000;
    const NEW: usize = ALL / 10;
    const REFRESH: Duration = Duration::from_secs(10);
    let targets = Targets::start();
    let listed = |which| groups(&addresses(&targets, which));
    let reply = Arc::new(Mutex::new(json(listed(0..ALL))));
    let at = service(&reply);
    let node = Node::start(&format!(
        "targets: []\ndefaults: {{ interval: 60s, timeout: 10s }}\ndiscover:\n- name: d\n  probe: tcp\n  \
         http_sd: {{ url: \"http://{at}/\", refresh: {}s, headers: {{ Authorization: Bearer key }} }}\n",
        REFRESH.as_secs()
    ));
    let up_to_ten_minutes = |what: &str, condition: &dyn Fn() -> bool| {
        let began = Instant::now();
        testkit::Wait::secs(600)
            .every_ms(100)
            .until(what, condition, String::new);
        began.elapsed()
    };
    let found = up_to_ten_minutes("all are up", &|| node.count("up") == ALL);
    let skipped = || node.metric("roundsman_checks_total{result=\"skipped\"}");
    let before = skipped();
    *reply.lock().expect("no panic") = json(listed(NEW..ALL + NEW));
    let is_there =
        |i: usize| node.status(&format!("/v1/targets/d%2F{}", targets.address(i))) == Some(200);
    let changed = up_to_ten_minutes("the list's changes are in", &|| {
        (0..NEW)
            .step_by(500)
            .all(|i| !is_there(i) && is_there(ALL + i))
    });
    // Every remaining target is due for a check within this time.
    std::thread::sleep(Duration::from_secs(60));
    let missed = skipped() - before;
    let summary = format!(
        "{ALL} targets up after {found:.1?}; {NEW} others after {changed:.1?} (refresh {REFRESH:?}); checks skipped: {missed}"
    );
    writeln!(std::io::stderr(), "{summary}").expect("a line fits");
    assert!(missed < 1.0 && changed < REFRESH * 2, "{summary}");
}
