//! A restore loses only what was damaged, and says what it did.

use std::fs;
use std::process::Command;

use crate::cluster::config;
use crate::history::{millis, uptime};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// A stopped node whose target had an outage after its backup, and the least downtime that it must show.
fn outage_after_a_backup(targets: &Targets) -> (Node, i64) {
    let mut node = Node::start(&config(targets, 1).replace("confirm: 2", "confirm: 0"));
    node.wait("it is recorded", || millis(&node, "t0", "up_ms") > 0);
    node.cli(&["backup", &node.path("backup")]).success();
    targets.set(0, Mode::Status503);
    node.wait("the outage", || millis(&node, "t0", "down_ms") > 500);
    let down = millis(&node, "t0", "down_ms");
    let up = millis(&node, "t0", "up_ms");
    targets.set(0, Mode::Up);
    node.wait_state("t0", "up");
    node.wait("the recovery", || millis(&node, "t0", "up_ms") > up);
    node.stop();
    (node, down)
}

fn restore(node: &Node) -> String {
    let (backup, data) = (node.path("backup"), node.path("data"));
    let exit = node.cli(&["restore", &backup, "--data-dir", &data, "--force"]);
    exit.success()
}

fn assert_says(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "no {part:?} in {printed}");
    }
}

#[test]
fn a_restore_keeps_the_newer_history_and_the_incidents_of_a_readable_store() {
    let targets = Targets::start();
    let (mut node, down) = outage_after_a_backup(&targets);
    // A second restore stands for the repetition of an interrupted one.
    for _ in 0..2 {
        let parts = ["also kept", "kept the data of", "history.former"];
        assert_says(&restore(&node), &parts);
    }
    for _ in 0..2 {
        node.boot();
        assert!(millis(&node, "t0", "down_ms") >= down);
        let incidents = node.get("/v1/incidents?kind=outage");
        assert_says(&incidents.to_string(), &["recovered", "t0"]);
        node.stop();
    }

    fs::write(node.data().join("store.redb"), "damaged").unwrap();
    let parts = ["unreadable and was skipped", "after the backup are lost"];
    assert_says(&restore(&node), &parts);
    node.boot();
    assert!(millis(&node, "t0", "down_ms") >= down);
}

#[test]
fn a_restore_merges_a_conversion_and_sets_it_aside() {
    let targets = Targets::start();
    let (mut node, down) = outage_after_a_backup(&targets);
    let file = |name| node.data().join(name);
    fs::rename(file("history"), file("history.converted")).unwrap();
    fs::write(file("history"), "roundsman hist 1").unwrap();
    assert_says(&restore(&node), &["history.former"]);
    assert!(!file("history.converted").exists());
    node.boot();
    assert!(millis(&node, "t0", "down_ms") >= down);
}

#[test]
fn a_restore_that_cannot_write_changes_nothing() {
    let targets = Targets::start();
    let (mut node, down) = outage_after_a_backup(&targets);
    let history = fs::read(node.data().join("history")).unwrap();
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$@\"", "sh"]);
    limited.arg(testkit::roundsman!());
    limited.args(["restore", &node.path("backup"), "--force", "--data-dir"]);
    let output = limited.arg(node.data()).output().unwrap();
    assert_says(
        &String::from_utf8_lossy(&output.stderr),
        &["nothing was changed"],
    );
    assert!(fs::read(node.data().join("history")).unwrap() == history);
    for name in ["history.restored", "store.redb.restored"] {
        assert!(!node.data().join(name).exists(), "{name}");
    }
    node.boot();
    assert!(millis(&node, "t0", "down_ms") >= down);
}

#[test]
fn a_missing_history_file_is_logged_and_a_restore_replaces_the_time_before_the_backup() {
    let targets = Targets::start();
    let (mut node, down) = outage_after_a_backup(&targets);
    assert!(!node.log().contains("history file is missing"));
    fs::remove_file(node.data().join("history")).unwrap();
    node.boot();
    node.wait_log("history file is missing");
    // The ledger still has the uptime.
    let after = uptime(&node, "t0");
    assert!(after["down_ms"].as_i64() >= Some(down), "{after}");
    node.stop();
    assert_says(&restore(&node), &["history: data from 2"]);
}
