//! Tests startup and shutdown, and stalls in a node's log reader, config file and secret files.

use std::fs::OpenOptions;
use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cluster::{self, Cluster};
use crate::support::node::Node;
use crate::support::process::run;
use crate::support::targets::{Mode, Targets};

/// Fails if logging is synchronous, because the driver then stalls once the pipe is full.
#[test]
fn a_stalled_log_reader_blocks_neither_checks_nor_shutdown() {
    let targets = Targets::start();
    let url = targets.url(0);
    let config = format!("targets: [{{ name: web, interval: 200ms, fall: 1, http: \"{url}\" }}]\n");
    let mut node = Node::prepare(&[], &[], &config);
    let (_reader, writer) = std::io::pipe().expect("a pipe");
    node.spawn_as(node.command(), writer.into());
    node.wait_ready();
    // Every reload of this config logs a hundred lines.
    let wrong = "x".repeat(60);
    let wrong: String = (0..100).map(|n| format!("{wrong}{n}: 1\n")).collect();
    node.write_config(&wrong);
    node.wait("the log queue overflows", || {
        for _ in 0..20 {
            node.post("/-/reload");
        }
        node.metric("roundsman_log_lines_dropped_total") > 0.0
    });
    node.wait_state("web", "up");
    targets.set(0, Mode::Status503);
    node.wait_state("web", "down");
    assert_eq!(node.text("/healthz"), "ok\n");
    node.stop();
}

/// Simulates a config on a stalled disk with a pipe that has no writer yet.
#[test]
fn signals_during_startup_take_effect() {
    let mut node = Node::prepare(&[], &[], "");
    let with = |names: &str| {
        node.write_config(&format!("targets: [{names}]\n"));
        std::fs::read(node.config()).expect("a config")
    };
    let first = with("{ name: a, tcp: \"127.0.0.1:1\" }");
    let second = with("{ name: a, tcp: \"127.0.0.1:1\" }, { name: b, tcp: \"127.0.0.1:1\" }");
    let path = node.config();
    std::fs::remove_file(&path).expect("it was there");
    run(Command::new("mkfifo").arg(&path)).success();
    let open = || OpenOptions::new().write(true).open(&path);

    node.spawn();
    // Opens once the node has.
    let mut pipe = open().expect("a pipe");
    node.signal("HUP");
    pipe.write_all(&first).expect("the node reads");
    drop(pipe);
    node.wait_ready();
    // The reload that was requested during startup runs now.
    let again = path.clone();
    std::thread::spawn(move || std::fs::write(again, second));
    node.wait("the reload is done", || node.count("total") == 2);
    node.kill();

    node.spawn();
    let pipe = open().expect("a pipe");
    node.stop();
    drop(pipe);
}

#[test]
fn a_loading_node_reports_its_progress() {
    let item = |n| format!("  - {{ name: target-{n}, paused: true, tcp: \"127.0.0.1:1\" }}\n");
    let items: String = (0..40_000).map(item).collect();
    let node = Node::start_with(&[], &format!("targets:\n{items}"));
    let mut progress = String::new();
    node.wait("it reports its progress", || {
        let Some(response) = node.try_get("/healthz") else {
            return false;
        };
        assert_eq!(response.status, 200, "{response:?}");
        progress = response.text;
        progress.contains(" of 40,000 targets") || progress == "ok\n"
    });
    assert!(progress.starts_with("loading, "), "{progress}");
    // A loading node must not look like a node without targets.
    let response = node.try_get("/v1/targets").expect("a response");
    let is_ready = node.status("/readyz") == Some(200);
    assert!(response.status == 503 || is_ready, "{response:?}");
    node.wait_ready();
    assert_eq!(node.count("paused"), 40_000);
}

/// Fails if a node without successors waits for a handover anyway.
#[test]
fn nodes_that_all_stop_at_once_do_not_wait_for_each_other() {
    let targets = Targets::start();
    let mut cluster = Cluster::start(3, &cluster::config(&targets, 10));
    cluster.wait_until("they know each other", Cluster::alive);
    let began = Instant::now();
    cluster.nodes.iter().for_each(|node| node.signal("TERM"));
    for node in &mut cluster.nodes {
        node.expect_exit(0);
    }
    // Containers are killed after 10 s.
    let took = began.elapsed();
    assert!(took < Duration::from_secs(8), "{took:?}");
}

#[test]
fn an_hourly_target_is_checked_immediately_after_a_restart() {
    let targets = Targets::start();
    let url = targets.url(0);
    let config = format!("targets: [{{ name: web, interval: 1h, http: \"{url}\" }}]\n");
    let mut node = Node::prepare(&[], &[], &config);
    for start in 1..=3 {
        let began = Instant::now();
        node.boot();
        node.wait(&format!("a check after start {start}"), || {
            targets.is_checked_since(0, began)
        });
        node.wait_state("web", "up");
        node.stop();
    }
}
