//! Tests heartbeat targets and plugins.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use crate::cluster::Fleet;
use crate::support::{Node, TOKEN};

const JOBS: &str = "defaults: { interval: 300ms, timeout: 300ms, fall: 1, rise: 1, confirm: 0 }\ntargets:\n\
                    - { name: backup, push: { every: 2s, grace: 1s } }\n\
                    - { name: nightly, push: { every: 1d, token: s3cret } }\n";

#[test]
fn a_job_is_up_while_its_heartbeats_come_whichever_node_takes_them() {
    let mut fleet = Fleet::start(3, JOBS);
    let states = |fleet: &Fleet, name: &str, state: &str| {
        fleet.nodes.iter().all(|node| node.state(name) == state)
    };
    fleet.wait_until("what is not due yet is well", |fleet| {
        states(fleet, "nightly", "up")
    });
    fleet.wait_until("it is up everywhere", |fleet| {
        let heard = fleet.nodes[2].post("/v1/push/backup?msg=12%20files&ping=70");
        heard == Some(200) && states(fleet, "backup", "up")
    });
    fleet.wait_until("whoever checks it knows what it said", |fleet| {
        let known = fleet.nodes[0].get("/v1/targets/backup/explain");
        known.to_string().contains("12 files")
    });
    // The job reports a failure, then stops sending heartbeats.
    assert_eq!(
        fleet.nodes[1].post("/v1/push/backup?exit=3&msg=disk%20full"),
        Some(200)
    );
    fleet.wait_until("it is down everywhere", |fleet| {
        states(fleet, "backup", "down")
    });
    let reason = fleet.nodes[2].get("/v1/targets/backup");
    assert_eq!(
        (&reason["reason"], &reason["error"]),
        (
            &"failure_reported".into(),
            &"failure reported: disk full (exit status 3)".into()
        )
    );
    fleet.wait_until("it is up again", |fleet| {
        fleet.nodes[0].post("/v1/push/backup") == Some(200) && states(fleet, "backup", "up")
    });
    fleet.wait_until("silence is noticed", |fleet| {
        states(fleet, "backup", "down")
    });
    assert_eq!(
        fleet.nodes[1].get("/v1/targets/backup")["reason"],
        "heartbeat_missed"
    );

    // Only the target's own token and the write token are accepted.
    let node = &fleet.nodes[0];
    let plain = |path: &str| {
        let url = format!("http://{}{path}", node.address);
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .build();
        ureq::Agent::from(agent)
            .get(url)
            .call()
            .expect("an answer")
            .status()
            .as_u16()
    };
    assert_eq!(plain("/v1/push/nightly"), 401);
    assert_eq!(plain("/v1/push/nightly?token=guess"), 401);
    assert_eq!(plain("/v1/push/nightly?token=s3cret"), 200);
    assert_eq!(plain("/v1/push/nobody"), 404);
    assert!(!TOKEN.is_empty() && node.post("/v1/push/nightly") == Some(200));
    fleet.wait_until("it is up", |fleet| states(fleet, "nightly", "up"));
    // The other nodes know the heartbeat after the node that received it is gone.
    fleet.nodes.remove(0).kill();
    std::thread::sleep(Duration::from_secs(2));
    assert!(states(&fleet, "nightly", "up"));
}

#[test]
fn a_job_that_has_never_reported_says_so_everywhere() {
    let node = Node::start(
        "targets: [{ name: job, push: 1d, interval: 1h, labels: { status_page: Job } }]",
    );
    node.wait("it is checked", || node.state("job") == "up");
    let paths = [
        "/",
        "/status",
        "/targets/job",
        "/v1/targets/job",
        "/v1/targets/job/badge.svg",
    ];
    let pages = paths.map(|path| node.try_get(path).expect("a response").1);
    let commands = [&["status"][..], &["explain", "job"]];
    let outputs = commands.map(|it| String::from_utf8(node.ask(it).stdout).expect("text"));
    for text in pages.into_iter().chain(outputs) {
        assert!(text.contains("waiting for its first heartbeat"), "{text}");
    }
    assert_eq!(node.post("/v1/push/job"), Some(200));
    node.wait("the wait ends before its next scheduled check", || {
        node.get("/v1/targets/job")["error"].is_null()
    });
}

#[test]
fn heartbeats_outlive_a_restart() {
    let mut node = Node::start(JOBS);
    assert_eq!(node.post("/v1/push/nightly"), Some(200));
    node.wait("it is up", || node.state("nightly") == "up");
    node.kill();
    node.spawn();
    node.wait_ready();
    let explained = || node.get("/v1/targets/nightly/explain").to_string();
    node.wait("it was looked at", || explained().contains("passed"));
    assert_eq!(node.state("nightly"), "up");
}

#[test]
fn a_heartbeat_counts_although_its_body_stalls_or_its_client_disconnects() {
    let node = Node::start(JOBS);
    let send = |query: &str, rest: &str| {
        let mut stream = TcpStream::connect(node.address).expect("a connection");
        let head = format!("POST /v1/push/nightly?token=s3cret&{query} HTTP/1.1\r\nHost: a\r\n");
        stream
            .write_all((head + rest).as_bytes())
            .expect("a request");
        stream
    };
    let shows = |text: &str| {
        node.wait(text, || {
            node.get("/v1/targets/nightly/explain")
                .to_string()
                .contains(text)
        });
    };
    let mut stalled = send("", "Transfer-Encoding: chunked\r\n\r\nb\r\nmsg=copying\r\n");
    shows("copying");
    stalled
        .write_all(b"7\r\n&exit=2\r\n0\r\n\r\n")
        .expect("the rest");
    shows("copying (exit status 2)");
    drop(send("exit=3", "\r\n"));
    shows("exit status 3");
    drop(send("exit=4", "Content-Length: 900000\r\n\r\ncut off"));
    shows("cut off (exit status 4)");
}

#[test]
fn heartbeats_count_while_the_disk_is_full() {
    // A file size limit acts as a full disk; its signal would end the process.
    let node = Node::start_under(&["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"], JOBS);
    let limited = std::process::Command::new("prlimit")
        .args(["--pid", &node.pid().to_string(), "--fsize=1:unlimited"])
        .status();
    assert!(limited.expect("prlimit runs").success());
    node.wait("the disk fails", || {
        node.post("/v1/push/nightly") == Some(503)
    });
    for (exit, state) in [(1, "down"), (0, "up")] {
        node.post(&format!("/v1/push/nightly?exit={exit}"));
        node.wait(state, || node.state("nightly") == state);
    }
}

#[test]
fn a_node_runs_programs_only_if_its_config_lets_it() {
    let targets = "defaults: { interval: 300ms, fall: 1, rise: 1 }\ntargets:\n\
                   - { name: disk, exec: \"echo DISK $ROUNDSMAN_TARGET full; exit 2\" }\n\
                   - { name: load, exec: [/bin/echo, fine] }\n";
    let node = Node::start(targets);
    node.wait("it says why it can't tell", || {
        let why = node.get("/v1/targets/load/explain").to_string();
        why.contains("exec probes are disabled")
    });
    assert_eq!(node.state("disk"), "unknown");
    let config = std::fs::read_to_string(node.config()).expect("a config");
    let config = config.replace("node: { name: test }", "node: { name: test, exec: true }");
    std::fs::write(node.config(), config).expect("a config");
    assert_eq!(node.post("/-/reload"), Some(202));
    node.wait("both are judged", || {
        node.state("disk") == "down" && node.state("load") == "up"
    });
    let disk = node.get("/v1/targets/disk");
    assert_eq!(
        (&disk["reason"], &disk["error"]),
        (&"exit_2".into(), &"exit status 2: DISK disk full".into())
    );
    let made = node
        .put("evil", "{\"exec\": \"exit 0\"}")
        .expect("an answer");
    assert_eq!(made.0, 422, "{}", made.1);
}
