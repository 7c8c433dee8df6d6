//! Tests startup and shutdown, and stalls in a node's log reader, config file and secret files.

use std::fs::OpenOptions;
use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cluster::{self, Fleet};
use crate::server::{Mode, Targets};
use crate::support::Node;

/// Fails if logging is synchronous, because the driver then stalls once the pipe is full.
#[test]
fn a_log_reader_that_stands_still_holds_up_no_check_and_no_stop() {
    let targets = Targets::start();
    let url = targets.url(0);
    let config = format!("targets: [{{ name: web, interval: 200ms, fall: 1, http: \"{url}\" }}]\n");
    let mut node = Node::prepare(&[], &[], &config);
    let (_reader, writer) = std::io::pipe().expect("a pipe");
    node.spawn_with_log(writer.into());
    node.wait_ready();
    // Every reload of this config logs a hundred lines.
    let wrong = "x".repeat(60);
    let wrong: String = (0..100).map(|n| format!("{wrong}{n}: 1\n")).collect();
    node.write_config(&wrong);
    node.wait("more was said than anybody holds", || {
        for _ in 0..20 {
            node.post("/-/reload");
        }
        node.metric("roundsman_log_lines_dropped_total") > 0.0
    });
    node.wait("it is up", || node.state("web") == "up");
    targets.set(0, Mode::Status503);
    node.wait("an outage is seen", || node.state("web") == "down");
    let health = node.try_get("/healthz").expect("it answers");
    assert_eq!(health, (200, "ok\n".to_owned()));
    node.signal("TERM");
    assert_eq!(node.wait_end(), Some(0));
}

/// Simulates a config on a stalled disk with a pipe that has no writer yet.
#[test]
fn signals_count_from_the_first_moment() {
    let mut node = Node::prepare(&[], &[], "");
    let with = |names: &str| {
        node.write_config(&format!("targets: [{names}]\n"));
        std::fs::read(node.config()).expect("a config")
    };
    let first = with("{ name: a, tcp: \"127.0.0.1:1\" }");
    let second = with("{ name: a, tcp: \"127.0.0.1:1\" }, { name: b, tcp: \"127.0.0.1:1\" }");
    let path = node.config();
    std::fs::remove_file(&path).expect("it was there");
    let made = Command::new("mkfifo").arg(&path).status();
    assert!(made.expect("mkfifo runs").success());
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
    node.wait("the reload is done", || {
        node.get("/v1/summary")["counts"]["total"] == 2
    });
    node.kill();

    node.spawn();
    let pipe = open().expect("a pipe");
    node.signal("TERM");
    assert_eq!(node.wait_end(), Some(0));
    drop(pipe);
}

#[test]
fn a_node_that_loads_says_how_far_it_is() {
    let item = |n| format!("  - {{ name: target-{n}, paused: true, tcp: \"127.0.0.1:1\" }}\n");
    let items: String = (0..40_000).map(item).collect();
    let node = Node::start_with(&[], &format!("targets:\n{items}"));
    let mut said = String::new();
    node.wait("it says that it loads", || {
        let Some((status, text)) = node.try_get("/healthz") else {
            return false;
        };
        assert_eq!(status, 200, "{text}");
        said = text;
        said.contains(" of 40,000 targets") || said == "ok\n"
    });
    assert!(said.starts_with("loading, "), "{said}");
    // A loading node must not look like a node without targets.
    let (status, text) = node.try_get("/v1/targets").expect("it answers");
    let is_whole = node
        .try_get("/readyz")
        .is_some_and(|(status, _)| status == 200);
    assert!(status == 503 || is_whole, "{status} {text}");
    node.wait_ready();
    assert_eq!(node.count("paused"), 40_000);
}

/// Fails if a node without successors waits for a handover anyway.
#[test]
fn nodes_that_are_all_told_to_end_at_once_do_not_wait_for_each_other() {
    let targets = Targets::start();
    let mut fleet = Fleet::start(3, &cluster::config(&targets, 10));
    fleet.wait_until("they know each other", Fleet::alive);
    let began = Instant::now();
    fleet.nodes.iter().for_each(|node| node.signal("TERM"));
    for node in &mut fleet.nodes {
        assert_eq!(node.wait_end(), Some(0), "{}", node.log());
    }
    // Containers are killed after 10 s.
    assert!(
        began.elapsed() < Duration::from_secs(8),
        "{:?}",
        began.elapsed()
    );
}

#[test]
fn a_restart_asks_at_once_what_is_asked_once_an_hour() {
    let targets = Targets::start();
    let url = targets.url(0);
    let config = format!("targets: [{{ name: web, interval: 1h, http: \"{url}\" }}]\n");
    let mut node = Node::prepare(&[], &[], &config);
    for life in 1..=3 {
        let began = Instant::now();
        node.spawn();
        node.wait_ready();
        node.wait(&format!("a check in life {life}"), || {
            targets.asked_since(began) == 1
        });
        node.wait("its outcome is known", || node.state("web") == "up");
        node.signal("TERM");
        assert_eq!(node.wait_end(), Some(0));
    }
}
