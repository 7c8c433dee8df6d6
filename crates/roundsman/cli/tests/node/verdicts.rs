//! Outages and recoveries are reported with the correct reason.

use serde_json::Value;

use crate::support::client::{TOKEN, column, list};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

const DEFAULTS: &str = "interval: 300ms, timeout: 200ms, fall: 2, rise: 2";

#[test]
fn each_way_of_failing_is_shown_down_with_its_reason_and_up_again() {
    let targets = Targets::start();
    let node = Node::start(&targets.config(4, DEFAULTS));
    node.wait("all up", || node.count("up") == 4);
    targets.set(1, Mode::Status503);
    targets.set(2, Mode::Reset);
    targets.set(3, Mode::Silent);
    node.wait("three down", || node.count("down") == 3);
    let reason = |name: &str| node.get(&format!("/v1/targets/{name}"))["reason"].clone();
    assert_eq!(reason("t1"), "status_503");
    assert_eq!(reason("t2"), "reset");
    assert_eq!(reason("t3"), "timeout_processing");
    assert_eq!(node.state("t0"), "up");
    (1..4).for_each(|i| targets.set(i, Mode::Up));
    node.wait("all up again", || node.count("up") == 4);
    let history = node.get("/v1/targets/t1/history");
    let to = column(&list(&history["transitions"]), "to");
    assert_eq!(to, ["up", "down", "up"]);
}

#[test]
fn page_status_and_api_agree() {
    let targets = Targets::start();
    targets.set(0, Mode::Status503);
    let node = Node::start(&targets.config(3, DEFAULTS));
    node.wait("one down, two up", || {
        (node.count("down"), node.count("up")) == (1, 2)
    });
    let states = |items: &[Value]| {
        let names = column(items, "name").into_iter();
        Vec::from_iter(names.zip(column(items, "state")))
    };
    let from_status = states(&list(&node.cli(&["status", "--json"]).json()["items"]));
    let from_api = states(&node.targets());
    assert_eq!(from_status.len(), 3);
    assert!(from_status.iter().all(|target| from_api.contains(target)));
    let page = node.text("/");
    assert!(
        page.contains("t0") && page.contains("503 Service Unavailable"),
        "{page}"
    );
}

#[test]
fn a_target_made_through_the_api_may_not_reach_into_this_machine_unless_allowed() {
    let targets = Targets::start();
    let node = Node::start("");
    let body = format!(
        "{{\"http\": \"{}\", \"interval\": \"300ms\", \"timeout\": \"200ms\", \"fall\": 1}}",
        targets.url(0)
    );
    node.create("inside", &body);
    node.wait("denied", || {
        node.get("/v1/targets/inside")["reason"] == "address_denied"
    });
    let target = node.get("/v1/targets/inside");
    assert_eq!(target["state"], "unknown");
    assert!(target["error"].to_string().contains("api.allow_targets"));
    assert!(node.shows("/targets/inside", "api.allow_targets"));
    assert!(node.shows("/v1/targets/inside/badge.svg", "unknown"));
    let allowing = Node::start("");
    allowing.write_api_config(&format!("token: {TOKEN}, allow_targets: [127.0.0.0/8]"), "");
    allowing.cli(&["reload"]).success();
    allowing.create("inside", &body);
    allowing.wait_state("inside", "up");
}

#[test]
fn explain_says_that_the_next_check_of_a_failing_target_is_a_retry() {
    let targets = Targets::start();
    let node = Node::start(&targets.config(1, "interval: 3s, retry_interval: 1s, fall: 1000"));
    let explained = || node.cli(&["explain", "t0"]).out;
    node.wait_state("t0", "up");
    assert!(!explained().contains("a retry"));

    targets.set(0, Mode::Status503);
    node.wait("a retry is announced", || {
        explained().contains(": a retry (retry_interval 1s)")
    });
    node.wait_shows("/v1/targets/t0/explain", "; retrying every 1s");
    node.wait_shows("/targets/t0", "(a retry)");

    let exported = node.cli(&["export"]).success();
    assert!(exported.contains(r#"retry_interval: "1s""#), "{exported}");

    targets.set(0, Mode::Up);
    node.wait("the retries end", || {
        node.get("/v1/targets/t0/explain")["next_is_retry"] == false
    });
}
