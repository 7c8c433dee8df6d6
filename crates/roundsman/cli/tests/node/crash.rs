//! After kill -9 at any moment, the store opens and no acknowledged write is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::node::{IN_OWN_DIRECTORY, Node};
use crate::support::targets::{Mode, Targets};

const N: usize = 20;
const TARGET: &str = r#"{"tcp": "127.0.0.1:9", "interval": "1h"}"#;

fn config(targets: &Targets) -> String {
    targets.config(N, "interval: 100ms, timeout: 100ms, fall: 1, rise: 1")
}

/// The number and time of a target's last transition, as reported by the API.
type Transitions = BTreeMap<String, (u64, String)>;

fn transitions_of(node: &Node) -> Option<Transitions> {
    let known = node.try_targets("")?.into_iter().map(|target| {
        let text = |key: &str| target[key].as_str().unwrap_or_default().to_owned();
        (
            text("name"),
            (target["transition"].as_u64().unwrap_or(0), text("since")),
        )
    });
    Some(known.collect())
}

#[test]
fn a_hundred_kills_lose_no_acknowledged_write() {
    let targets = Targets::start();
    let mut node = Node::start(&config(&targets));
    let (mut known, mut made): (Transitions, Vec<String>) = (Transitions::new(), Vec::new());
    // A fixed sequence of odd moments between 20 and 180 ms.
    let mut moment = 7_u64;
    for round in 0..100 {
        moment = (moment * 73 + 41) % 160;
        for i in 0..N {
            let is_down = (round + i) % 3 == 0;
            targets.set(i, if is_down { Mode::Status503 } else { Mode::Up });
        }
        let name = format!("made-{round}");
        if node
            .try_put(&name, TARGET)
            .is_some_and(|it| it.status == 201)
        {
            made.push(name);
        }
        if round % 5 == 4 {
            let gone = made.swap_remove(0);
            if node.delete(&gone) != Some(204) {
                made.push(gone);
            }
        }
        std::thread::sleep(Duration::from_millis(20 + moment));
        known = transitions_of(&node).unwrap_or(known);
        node.kill_and_restart();
        let again = transitions_of(&node).expect("it responds");
        for (name, (number, since)) in &known {
            let Some((number_now, since_now)) = again.get(name) else {
                assert!(!made.contains(name), "round {round}: {name} is lost");
                continue;
            };
            assert!(
                number_now >= number,
                "round {round}: {name} fell back from {number} to {number_now}"
            );
            if number_now == number && *number > 0 {
                assert_eq!(since_now, since, "round {round}: {name}");
            }
        }
        for name in &made {
            assert!(
                again.contains_key(name),
                "round {round}: {name} was made and is lost"
            );
        }
        known = again;
    }
    for i in 0..N {
        let history = node.get(&format!("/v1/targets/t{i}/history"));
        let transitions = history["transitions"].as_array().expect("a list").iter();
        let numbers: Vec<u64> = transitions.filter_map(|t| t["number"].as_u64()).collect();
        assert!(
            numbers.windows(2).all(|pair| pair[1] == pair[0] + 1),
            "t{i}: {numbers:?}"
        );
    }
}

#[test]
fn a_damaged_store_file_is_named_and_not_replaced() {
    let mut node = Node::start("");
    node.stop();
    let store = node.data().join("store.redb");
    std::fs::write(&store, b"scribbled over").expect("written");
    node.spawn();
    node.expect_exit(1);
    node.wait_log("store.redb is damaged or not a store file");
    assert_eq!(
        std::fs::read(&store).expect("still there"),
        b"scribbled over"
    );
}

#[test]
fn a_missing_store_file_is_reported_in_a_used_data_directory_only() {
    let mut node = Node::start("");
    node.kill();
    assert!(!node.log().contains("the store file is"));
    std::fs::remove_file(node.data().join("store.redb")).expect("removed");
    node.boot();
    node.wait_log("the store file is missing");
}

#[test]
fn a_full_disk_hides_no_outage_and_is_used_again_when_it_has_space() {
    let targets = Targets::start();
    let mut node = Node::start_under(IN_OWN_DIRECTORY, &config(&targets));
    node.wait("all up", || node.count("up") == N);
    node.limit_file_size("1");
    targets.set(0, Mode::Status503);
    node.wait_state("t0", "down");

    assert_eq!(node.put("refused", TARGET).status, 503);
    assert!(node.metric("roundsman_store_failing") > 0.0);
    node.limit_file_size("unlimited");
    node.wait_metric("roundsman_store_failing", 0.0);
    node.create("taken", TARGET);
    node.kill_and_restart();
    assert_eq!(node.get("/v1/targets/taken")["name"], "taken");
    assert!(node.get("/v1/targets/t0")["transition"].as_u64() >= Some(2));
}
