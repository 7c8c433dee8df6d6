//! The README's first command: page, `status` and API agree at once, with nothing set up.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use testkit::{Process, Wait};

use crate::support::client::{Client, Response, request};
use crate::support::node::Node;
use crate::support::process::roundsman;

fn states(document: &Value) -> Option<Vec<(String, String)>> {
    let text = |target: &Value, key: &str| target[key].as_str().unwrap_or_default().to_owned();
    let items = document["items"].as_array()?.iter();
    let mut states: Vec<_> = items.map(|t| (text(t, "name"), text(t, "state"))).collect();
    states.sort();
    Some(states)
}

/// The states that `roundsman status` prints without options, once the node has started.
fn status() -> Option<Vec<(String, String)>> {
    states(&serde_json::from_str(&roundsman(&["status", "--json"]).out).ok()?)
}

/// Requests `path` as a browser that has opened the link of `roundsman sign-in`.
fn browse(path: &str) -> Response {
    let link = roundsman(&["sign-in"]).success();
    let cookie = request("GET", link.trim(), &[], "").cookie();
    let url = format!("http://127.0.0.1:7717{path}");
    request("GET", &url, &[("cookie", &cookie)], "")
}

#[test]
fn the_quickstart_shows_the_same_on_page_status_and_api() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples/quickstart.yaml");
    let directory = tempfile::tempdir().expect("a directory");
    // The example uses the default port, which may be taken on this machine.
    if !testkit::enter_network() {
        return;
    }
    let _node = Process::start(
        Command::new(testkit::roundsman!())
            .args(["--log", "warn", "run"])
            .arg(example)
            .current_dir(directory.path()),
    );
    let api = Client::at(([127, 0, 0, 1], 7717));
    let expected = [
        ("api port", "up"),
        ("being repaired", "paused"),
        ("nobody there", "down"),
        ("roundsman api", "up"),
        ("roundsman summary", "up"),
        ("sign-in page", "up"),
    ]
    .map(|(name, state)| (name.to_owned(), state.to_owned()));
    let is_shown = || status().as_deref() == Some(&expected);
    Wait::secs(60).until("`status` shows the states", is_shown, String::new);
    assert_eq!(api.status("/v1/targets"), Some(401));
    let targets = browse("/v1/targets").json();
    assert_eq!(states(&targets).as_deref(), Some(&expected[..]));
    let page = browse("/").text;
    for (name, _) in &expected {
        assert!(page.contains(name.as_str()), "{name} is not on the page");
    }
    assert!(
        page.contains("(1 down) roundsman"),
        "the title counts what is down"
    );
    assert_eq!(roundsman(&["status", "--fail-on", "down"]).code, 3);
}

#[test]
fn a_node_without_a_config_checks_itself_and_mentions_the_file_in_its_directory() {
    if !testkit::enter_network() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("log");
    std::fs::write(directory.path().join("roundsman.yaml"), "targets: []").unwrap();
    let child = Command::new(testkit::roundsman!())
        .args(["run", "--data-dir", "data"])
        .stderr(std::fs::File::create(&log).unwrap())
        .current_dir(directory.path())
        .spawn();
    let _node = Process(child.expect("the program starts"));
    let expected = vec![("roundsman itself".to_owned(), "up".to_owned())];
    let read_log = || std::fs::read_to_string(&log).unwrap();
    let is_shown = || {
        status().as_ref() == Some(&expected)
            && read_log().contains("`roundsman run roundsman.yaml`")
    };
    Wait::secs(60).until("the node checks itself", is_shown, read_log);
}

fn start_without_config(node: &mut Node) {
    let mut command = Command::new(testkit::roundsman!());
    command.arg("run").current_dir(node.directory.path());
    node.opens_reads = false;
    node.spawn_command(command);
    node.wait_ready();
}

/// Sends a `PUT` with the generated token, as soon as the node has written that token.
fn put(node: &Node, path: &str, body: &str) {
    node.wait("the request is accepted", || {
        let token = std::fs::read_to_string(node.path("roundsman-data/token"));
        let bearer = format!("Bearer {}", token.unwrap_or_default().trim());
        let headers = [("authorization", bearer.as_str())];
        request("PUT", &node.url(path), &headers, body).status < 300
    });
}

fn names() -> Vec<String> {
    let states = status().expect("the node lists its targets");
    states.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn the_self_check_stays_for_as_long_as_a_status_page_lists_it() {
    if !testkit::enter_network() {
        return;
    }
    let mut node = Node::new(Client::at(([127, 0, 0, 1], 7717)));
    start_without_config(&mut node);
    put(
        &node,
        "/v1/status-page",
        r#"{"targets": ["roundsman itself"]}"#,
    );
    put(&node, "/v1/targets/job", r#"{"push": "1d"}"#);
    roundsman(&["reload"]).success();
    assert_eq!(names(), ["job", "roundsman itself"]);

    node.stop();
    start_without_config(&mut node);
    assert_eq!(names(), ["job", "roundsman itself"]);
    node.wait("a visitor sees the target", || {
        let page = node.visit("/status");
        page.is_some_and(|it| it.text.contains("roundsman itself"))
    });

    put(&node, "/v1/status-page", r#"{"targets": ["job"]}"#);
    node.wait("only the job is left", || names() == ["job"]);
}

#[test]
fn the_self_check_goes_with_the_first_target_and_stays_away() {
    if !testkit::enter_network() {
        return;
    }
    let mut node = Node::new(Client::at(([127, 0, 0, 1], 7717)));
    start_without_config(&mut node);
    node.wait("the node checks itself", || names() == ["roundsman itself"]);
    let page = browse("/targets/roundsman%20itself").text;
    assert!(page.contains("built in, until you add a target"));
    put(&node, "/v1/targets/job", r#"{"push": "1d"}"#);
    node.wait("only the job is left", || names() == ["job"]);
    roundsman(&["reload"]).success();
    assert_eq!(names(), ["job"]);

    node.stop();
    start_without_config(&mut node);
    assert_eq!(names(), ["job"]);
    assert_eq!(
        browse("/v1/incidents").json()["items"],
        serde_json::json!([])
    );
    assert!(!node.log().contains("targets_missing"));
}
