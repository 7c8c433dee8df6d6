//! `import --apply`, `add` and `delete` against running nodes, and the push URLs of Uptime Kuma.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::json;
use testkit::account::peak_kib;

use crate::cluster::pair;
use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::{roundsman, roundsman_with};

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

#[test]
fn variables_come_from_the_environment_of_the_command_and_only_on_request() {
    let node = Node::start("targets: []");
    let config = "external-endpoints: [{ name: '${JOB}', token: a }, { name: plain, token: b }]";
    let file = node.write("gatus.yaml", config);
    let url = node.url("");
    let variables = [
        ("JOB", "backup"),
        ("ROUNDSMAN_API", &*url),
        ("ROUNDSMAN_TOKEN", TOKEN),
    ];
    let without = roundsman_with(&["import", "gatus", &file, "--apply"], &variables);
    assert!(
        without.err.starts_with("1 of 2 endpoints"),
        "{}",
        without.err
    );
    assert_has(&without.err, &["Not imported:", "set JOB", "--env"]);
    let with = roundsman_with(&["import", "gatus", &file, "--apply", "--env"], &variables);
    assert!(with.err.starts_with("2 of 2 endpoints"), "{}", with.err);
    assert!(!with.err.contains("other settings"), "{}", with.err);
    assert_eq!(node.status("/v1/targets/backup"), Some(200));
}

const FORM_START: &str = "--cut\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n";
const FORM_END: &str = "\r\n--cut--\r\n";

/// Sends a request up to the content of its file.
fn begin_upload(node: &Node, file_bytes: usize) -> TcpStream {
    let mut stream = TcpStream::connect(node.address).expect("the node listens");
    let length = FORM_START.len() + file_bytes + FORM_END.len();
    let head = format!(
        "POST /new-targets/import HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\n\
         Accept: text/html\r\nConnection: close\r\nContent-Length: {length}\r\n\
         Content-Type: multipart/form-data; boundary=cut\r\n\r\n{FORM_START}"
    );
    stream.write_all(head.as_bytes()).expect("the node reads");
    stream
}

fn has_upload(node: &Node) -> bool {
    let files = std::fs::read_dir(node.data()).expect("the data directory");
    files
        .flatten()
        .any(|it| it.file_name().to_string_lossy().contains("upload"))
}

#[test]
fn an_upload_takes_little_memory_and_leaves_no_file() {
    const PADDING_MIB: usize = 128;
    let mut node = Node::start("targets: []");
    let path = node.path("kuma.db");
    let tables = "CREATE TABLE notification (id); CREATE TABLE monitor AS SELECT 'job' AS name, 'push' AS type";
    rusqlite::Connection::open(&path)
        .unwrap()
        .execute_batch(tables)
        .unwrap();
    let database = std::fs::read(path).unwrap();

    let before = peak_kib(node.pid());
    let mut stream = begin_upload(&node, database.len() + (PADDING_MIB << 20));
    stream.write_all(&database).unwrap();
    for _ in 0..PADDING_MIB {
        stream.write_all(&vec![0; 1 << 20]).unwrap();
    }
    stream.write_all(FORM_END.as_bytes()).unwrap();
    let mut preview = String::new();
    stream.read_to_string(&mut preview).unwrap();
    assert_has(&preview, &["1 of 1 monitor"]);
    assert!(peak_kib(node.pid()) < before + (100 << 10));
    assert!(!has_upload(&node));

    let aborted = begin_upload(&node, 1_000);
    node.wait("the upload begins", || has_upload(&node));
    // A slow upload does not keep other imports waiting.
    node.cli(&["import", "kuma", &node.path("kuma.db"), "--dry-run"])
        .success();
    drop(aborted);
    node.wait("the file is deleted", || !has_upload(&node));

    let _interrupted = begin_upload(&node, 1_000);
    node.wait("the upload begins", || has_upload(&node));
    node.kill_and_restart();
    assert!(!has_upload(&node));
}
