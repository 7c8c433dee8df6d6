//! `drain` reports whether it can finish.

use rustix::process::Signal;
use serde_json::json;

use super::monitoring::metric;
use super::{Place, SLEEP, WORKER};

#[test]
fn a_drain_fails_until_other_members_have_capacity() {
    let place = Place::with_resources(&["q1", "q2"]);
    let _ann = place.member("ann", &[], &SLEEP);
    place.wait("ann has both", || place.holds(&["ann"]) == [2]);
    let error = place.fails(&["drain", "ann"]);
    assert!(
        error.contains("q1, q2, because there is no other member"),
        "{error}"
    );
    let _bob = place.member("bob", &["--most", "1"], &SLEEP);
    place.wait("bob takes one", || place.holds(&["ann", "bob"]) == [1, 1]);
    let result = place.fails_with_json(&["drain", "ann", "--wait"]);
    assert_eq!(result["remaining"]["reason"], "no_capacity");
    let status = place.status();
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
    assert!(
        place
            .says(&["status"])
            .contains("the drain of ann is stuck")
    );
    // A pause stops rebalancing, but not a drain.
    place.says(&["pause"]);
    let _cat = place.member("cat", &["--max-resources", "1"], &SLEEP);
    place.wait_for_members(3);
    assert!(
        place
            .says(&["drain", "ann", "--wait"])
            .contains("holds no resources")
    );
    assert_eq!(place.holds(&["ann"]), [0]);
}

#[test]
fn a_drain_fails_if_a_member_that_it_depends_on_is_silent() {
    let place = Place::with_resources(&["q1", "q2"]);
    let http = testkit::free_address().to_string();
    let ann = place.member("ann", &["--silence", "wait", "--http", &http], &SLEEP);
    place.wait("ann has both", || place.holds(&["ann"]) == [2]);
    let bob = place.member("bob", &["--silence", "wait"], &SLEEP);
    place.wait("they share", || place.holds(&["ann", "bob"]) == [1, 1]);
    bob.signal(Signal::KILL);
    let error = place.fails(&["drain", "bob"]);
    assert!(
        error.contains("bob is unresponsive and runs with --silence wait"),
        "{error}"
    );
    place.wait("bob's silence is recorded", || {
        metric(&http, "group_resources_unserved") == 1.0
    });
    place.says(&["drain", "--undo", "bob"]);
    let error = place.fails(&["drain", "ann"]);
    assert!(error.contains("there is no other member"), "{error}");
    ann.signal(Signal::KILL);
    let error = place.fails(&["drain", "ann"]);
    assert!(error.contains("the group has no coordinator"), "{error}");
}

#[test]
fn a_drain_names_a_resource_that_fails_on_all_other_members() {
    let place = Place::with_resources(&["q1"]);
    let _bob = place.member("bob", &[], &["false"]);
    place.wait_until_failing(0, "bob");
    let _ann = place.member("ann", &[], &SLEEP);
    place.wait_for_members(2);
    place.wait("ann has it", || place.holds(&["ann"]) == [1]);
    let result = place.fails_with_json(&["drain", "ann"]);
    assert_eq!(result["remaining"]["reason"], "fails_elsewhere");
}

#[test]
fn the_wait_for_a_heartbeat_ends_with_the_timeout_of_drain_and_is_reported_by_forget() {
    let place = Place::with_resources(&["q1"]);
    let ann = place.member("ann", &["--silence", "wait", "--ttl", "6s"], &SLEEP);
    place.wait("ann has it", || place.holds(&["ann"]) == [1]);
    ann.signal(Signal::KILL);
    // Only a drain that outlasts its timeout can find that ann is silent.
    let error = place.fails(&["drain", "ann", "--wait=100ms"]);
    assert!(!error.contains("heartbeats"), "{error}");
    let output = place.ask(&["forget", "ann"]);
    assert!(output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("for a heartbeat"));
}

#[test]
fn forget_waits_until_a_silent_members_commands_have_ended() {
    let place = Place::with_resources(&["q1"]);
    let ann = place.member("ann", &["--silence", "wait", "--ttl", "8s"], &WORKER);
    place.wait("ann works", || place.read("starts").contains("ann"));
    let _ben = place.worker("ben");
    place.wait_for_members(2);
    // The command keeps running until its guard sees the lease expire, as if ann were cut off.
    ann.signal(Signal::STOP);
    place.says(&["forget", "ann"]);
    place.wait("ben works", || place.read("starts").contains("ben"));
    place.assert_no_doubles();
}
