//! Uptime over real sockets, disks and signals.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use testkit::http::{Server, response};

use crate::cluster::{Cluster, config};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

pub(crate) fn uptime(node: &Node, name: &str) -> Value {
    node.get(&format!("/v1/targets/{name}/uptime?over=24h"))
}

pub(crate) fn millis(node: &Node, name: &str, key: &str) -> i64 {
    number(&uptime(node, name), key)
}

fn number(document: &Value, key: &str) -> i64 {
    document[key].as_i64().expect("a number")
}

#[test]
fn downtime_matches_the_transitions_and_survives_a_restart() {
    let targets = Targets::start();
    let mut node = Node::start(&config(&targets, 1).replace("confirm: 2", "confirm: 0"));
    node.wait_state("t0", "up");
    targets.set(0, Mode::Status503);
    node.wait_state("t0", "down");
    std::thread::sleep(Duration::from_secs(2));
    targets.set(0, Mode::Up);
    node.wait_state("t0", "up");
    let history = node.get("/v1/targets/t0/history");
    let at = |nth: usize| {
        let at = history["transitions"][nth]["at"].as_str();
        testkit::rfc3339::parse(at.expect("a moment")).expect("a moment")
    };
    let outage = at(2).duration_since(at(1)).expect("later");
    let outage = i64::try_from(outage.as_millis()).expect("seconds");
    node.wait("the history has it", || millis(&node, "t0", "down_ms") > 0);
    std::thread::sleep(Duration::from_millis(1_200));
    let before = uptime(&node, "t0");
    assert!(
        (number(&before, "down_ms") - outage).abs() <= 2,
        "{before}, {outage} ms"
    );
    assert!(before["uptime_percent"].as_f64().expect("a number") < 100.0);

    node.restart();
    node.wait("it goes on", || {
        millis(&node, "t0", "up_ms") > number(&before, "up_ms")
    });
    let after = uptime(&node, "t0");
    // Hours keep tenths of a second.
    assert!((number(&after, "down_ms") - outage).abs() <= 100, "{after}");
    let table = node.cli(&["uptime", "--over", "24h"]).out;
    assert!(
        table.starts_with("TARGET") && table.contains("t0"),
        "{table}"
    );
}

#[test]
fn the_slowest_check_has_its_time_and_phases_and_survives_a_restart() {
    let delayed_at = Arc::new(OnceLock::new());
    let server_delayed_at = Arc::clone(&delayed_at);
    let server = Server::start(move |request| {
        if request.number == 3 {
            std::thread::sleep(Duration::from_secs(1));
            server_delayed_at.get_or_init(SystemTime::now);
        }
        response(200, "text/plain", "ok")
    });
    let mut node = Node::start(&format!(
        "targets: [{{ name: shop, http: '{}', interval: 2s, timeout: 2s }}]",
        server.url
    ));

    let slowest = |node: &Node| uptime(node, "shop")["slowest"].clone();
    node.wait("the delayed check is the slowest", || {
        slowest(&node)["phases_ms"]["processing"].as_f64() > Some(950.0)
    });
    let check = slowest(&node);
    let at = testkit::rfc3339::parse(check["at"].as_str().expect("a time")).expect("a time");
    let delayed_at = *delayed_at.get().expect("the response was delayed");
    let margin = Duration::from_secs(5);
    assert!(
        (delayed_at - margin..delayed_at + margin).contains(&at),
        "{check}"
    );
    assert!(check["latency_ms"].as_f64() >= check["phases_ms"]["processing"].as_f64());

    node.restart();
    let read = |query: &str| node.get(&format!("/v1/targets/shop/uptime?{query}"));
    node.wait("its hour has the check", || {
        let week = read("over=7d&periods=true");
        let periods = week["periods"].as_array().expect("periods");
        periods.iter().any(|period| period["slowest"] == check)
    });
    assert_eq!(read("over=1h")["slowest"], check);
    assert_eq!(read("over=7d")["slowest"], check);
    assert_eq!(read("over=30d").get("slowest"), None);
}

/// Has `t0` fail and recover, and returns the recorded downtime.
fn outage(targets: &Targets, node: &Node) -> i64 {
    node.wait_state("t0", "up");
    targets.set(0, Mode::Status503);
    node.wait("the outage is recorded", || {
        millis(node, "t0", "down_ms") > 500
    });
    targets.set(0, Mode::Up);
    node.wait_state("t0", "up");
    // Until the history has the recovery too, the downtime still grows.
    let up = millis(node, "t0", "up_ms");
    node.wait("the recovery is recorded", || {
        millis(node, "t0", "up_ms") > up
    });
    millis(node, "t0", "down_ms")
}

fn assert_kept(node: &Node, down: i64) {
    let mut after = Value::Null;
    node.wait("all replicas respond", || {
        after = uptime(node, "t0");
        after["silent"][0].is_null()
    });
    assert!(
        (number(&after, "down_ms") - down).abs() <= 100 && after["partial"] == false,
        "{down} ms, then {after}"
    );
}

#[test]
fn an_outage_survives_a_kill_and_both_kinds_of_backup_and_damage_is_reported() {
    let targets = Targets::start();
    let mut node = Node::start(&config(&targets, 1).replace("confirm: 2", "confirm: 0"));
    let down = outage(&targets, &node);
    let (live, stopped, data) = (node.backup(), node.path("stopped"), node.path("data"));
    node.kill();
    node.cli(&["backup", &stopped, "--data-dir", &data])
        .success();
    for backup in [live, stopped] {
        node.recover(&backup);
        assert_kept(&node, down);
        assert_eq!(node.metric("roundsman_history_damaged_blocks_total"), 0.0);
        node.kill();
    }

    let file = std::fs::File::options()
        .write(true)
        .open(node.data().join("history"));
    file.and_then(|file| file.set_len(4_096))
        .expect("truncated");
    node.boot();
    assert!(node.metric("roundsman_history_damaged_blocks_total") > 0.0);
    node.wait_log("history file is damaged");
    // That file has only the response times.
    assert_kept(&node, down);
}

#[test]
fn replacing_every_disk_in_turn_keeps_the_period_in_progress() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(2, &config(&targets, 2));
    let down = outage(&targets, &cluster.nodes[0]);
    for at in 0..2 {
        let node = &mut cluster.nodes[at];
        node.stop();
        std::fs::remove_dir_all(node.data()).expect("it exists");
        node.boot();
        cluster.wait_until("both are members", Cluster::alive);
    }
    assert_kept(&cluster.nodes[1], down);
}

/// uptime-kuma #1384 and #5590: reboots in a maintenance window lowered the uptime.
#[test]
fn an_outage_in_a_maintenance_window_costs_no_uptime() {
    let targets = Targets::start();
    targets.set(0, Mode::Status503);
    let window =
        "maintenance:\n  - { name: always, cron: \"* * * * *\", for: 2h, match: { target: t0 } }\n";
    let config = config(&targets, 2).replace("confirm: 2", "confirm: 0") + window;
    let node = Node::start(&config);
    node.wait_state("t0", "down");
    node.wait("the other has uptime", || {
        millis(&node, "t1", "up_ms") > 2_000
    });
    let kept = uptime(&node, "t0");
    assert_eq!(number(&kept, "down_ms"), 0, "{kept}");
    assert!(kept["uptime_percent"].is_null(), "{kept}");
}

#[test]
fn a_backup_of_one_node_has_the_history_of_targets_that_only_its_peers_hold() {
    let targets = Targets::start();
    let cluster = Cluster::converged(2, &config(&targets, 1));
    // A drained node is a replica of nothing.
    let node = &cluster.nodes[0];
    node.cli(&["drain"]).success();
    let down = outage(&targets, &cluster.nodes[1]);
    let backup = node.backup();

    let mut restored = Node::start(&config(&targets, 1));
    restored.kill();
    restored.restore(&backup, &["--force"]).success();
    restored.boot();
    assert_kept(&restored, down);
}

#[test]
fn a_restart_makes_the_uptime_partial_only_if_it_outlasts_a_result() {
    let targets = Targets::start();
    // A result is valid for 9 s.
    let url = targets.url(0);
    let mut node = Node::start(&format!(
        "targets: [{{ name: t0, interval: 1500ms, timeout: 1s, http: '{url}' }}]"
    ));
    for (seconds, is_partial) in [(0, false), (10, true)] {
        let before = millis(&node, "t0", "up_ms");
        node.wait("it is recorded", || {
            millis(&node, "t0", "up_ms") > before + 2_000
        });
        node.kill();
        std::thread::sleep(Duration::from_secs(seconds));
        node.boot();
        let before = millis(&node, "t0", "up_ms");
        node.wait("it is checked", || millis(&node, "t0", "up_ms") > before);
        assert_eq!(uptime(&node, "t0")["partial"], is_partial, "{seconds} s");
        let table = node.cli(&["uptime"]).out;
        assert_eq!(table.contains("% observed)"), is_partial, "{table}");
    }
}

#[test]
fn healthy_checks_do_not_change_the_history_file_every_second() {
    let targets = Targets::start();
    let mut node = Node::start(&config(&targets, 1));
    node.wait_state("t0", "up");
    let path = node.data().join("history");
    let read = || std::fs::read(&path).unwrap_or_default();
    let (mut bytes, mut checks) = (read(), 0);
    node.wait("the file stays the same during ten checks", || {
        let count = targets.requests(0).len();
        if std::mem::replace(&mut bytes, read()) != bytes || bytes.is_empty() {
            checks = count;
        }
        count >= checks + 10
    });
    node.stop();
    assert_ne!(read(), bytes);
}
