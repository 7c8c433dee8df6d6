//! `drain` reports whether it can finish.

use rustix::process::Signal;
use serde_json::json;

use super::{SLEEP, TestGroup, WORKER, assert_contains};

#[test]
fn a_drain_fails_until_other_members_have_capacity() {
    let group = TestGroup::with_resources(&["q1", "q2"]);
    let _ann = group.member("ann", &[], &SLEEP);
    group.wait("ann has both", || group.holds(&["ann"]) == [2]);
    let error = group.fails(&["drain", "ann"]);
    assert_contains(&error, "q1, q2, because there is no other member");
    let _bob = group.member("bob", &["--most", "1"], &SLEEP);
    group.wait("bob takes one", || group.holds(&["ann", "bob"]) == [1, 1]);
    let result = group.fails_with_json(&["drain", "ann", "--wait"]);
    assert_eq!(result["remaining"]["reason"], "no_capacity");
    let status = group.status();
    let resources = status["resources"].as_array().expect("resources");
    let kept = resources
        .iter()
        .find(|resource| resource["member"] == "ann");
    assert_eq!(
        result["remaining"]["resources"],
        json!([kept.expect("one")["name"]])
    );
    assert_eq!(
        status["members"][0]["drain"]["remaining"],
        result["remaining"]
    );
    assert_contains(&group.succeeds(&["status"]), "the drain of ann is stuck");
    // A pause stops rebalancing, but not a drain.
    group.succeeds(&["pause"]);
    let _cat = group.member("cat", &["--max-resources", "1"], &SLEEP);
    group.wait_for_members(3);
    assert_contains(
        &group.succeeds(&["drain", "ann", "--wait"]),
        "holds no resources",
    );
    assert_eq!(group.holds(&["ann"]), [0]);
}

#[test]
fn a_drain_fails_if_a_member_that_it_depends_on_is_silent() {
    let group = TestGroup::with_resources(&["q1", "q2"]);
    let http = testkit::free_address().to_string();
    let ann = group.member("ann", &["--silence", "wait", "--http", &http], &SLEEP);
    group.wait("ann has both", || group.holds(&["ann"]) == [2]);
    let bob = group.member("bob", &["--silence", "wait"], &SLEEP);
    group.wait("they share", || group.holds(&["ann", "bob"]) == [1, 1]);
    // Work that has not started is unserved too, so the later wait would end before ann finds bob silent.
    // The metric alone does not rule that out, because it may still be from before bob joined.
    group.wait_until_served(&["q1", "q2"]);
    group.wait_for_metric(&http, "group_resources_unserved", 0.0);
    bob.signal(Signal::KILL);
    let error = group.fails(&["drain", "bob"]);
    assert_contains(&error, "bob is unresponsive and runs with --silence wait");
    group.wait_for_metric(&http, "group_resources_unserved", 1.0);
    group.succeeds(&["drain", "--undo", "bob"]);
    let error = group.fails(&["drain", "ann"]);
    assert_contains(&error, "there is no other member");
    ann.signal(Signal::KILL);
    let error = group.fails(&["drain", "ann"]);
    assert_contains(&error, "the group has no coordinator");
}

#[test]
fn a_drain_names_a_resource_that_fails_on_all_other_members() {
    let group = TestGroup::with_resources(&["q1"]);
    let _bob = group.member("bob", &[], &["false"]);
    group.wait_until_failing(0, "bob");
    let _ann = group.member("ann", &[], &SLEEP);
    group.wait_for_members(2);
    group.wait("ann has it", || group.holds(&["ann"]) == [1]);
    let result = group.fails_with_json(&["drain", "ann"]);
    assert_eq!(result["remaining"]["reason"], "fails_elsewhere");
}

#[test]
fn the_wait_for_a_heartbeat_ends_with_the_timeout_of_drain_and_is_reported_by_forget() {
    let group = TestGroup::with_resources(&["q1"]);
    let ann = group.member("ann", &["--silence", "wait", "--ttl", "6s"], &SLEEP);
    group.wait("ann has it", || group.holds(&["ann"]) == [1]);
    ann.signal(Signal::KILL);
    // Only a drain that outlasts its timeout can find that ann is silent.
    let error = group.fails(&["drain", "ann", "--wait=100ms"]);
    assert!(!error.contains("heartbeats"), "{error}");
    let output = group.output(&["forget", "ann"]);
    assert!(output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("for a heartbeat"));
}

#[test]
fn forget_waits_until_a_silent_members_commands_have_ended() {
    let group = TestGroup::with_resources(&["q1"]);
    let ann = group.member("ann", &["--silence", "wait", "--ttl", "8s"], &WORKER);
    group.wait("ann works", || group.read("starts").contains("ann"));
    let _ben = group.worker("ben");
    group.wait_for_members(2);
    // The command keeps running until its guard sees the lease expire, as if ann were cut off.
    ann.signal(Signal::STOP);
    group.succeeds(&["forget", "ann"]);
    group.wait("ben works", || group.read("starts").contains("ben"));
    group.assert_no_overlaps();
}
