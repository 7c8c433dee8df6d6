//! Tests heartbeat targets and plugins.

mod durations;
mod healthchecks;
mod tokens;

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::support::node::{IN_OWN_DIRECTORY, Node};

const JOBS: &str = "defaults: { interval: 300ms, timeout: 300ms, fall: 1, rise: 1, confirm: 0 }\ntargets:\n\
                    - { name: backup, push: { every: 2s, grace: 1s } }\n\
                    - { name: nightly, push: { every: 1d, token: s3cret } }\n";

#[test]
fn a_job_is_up_while_its_heartbeats_come_whichever_node_takes_them() {
    let mut cluster = Cluster::start(3, JOBS);
    let states = |cluster: &Cluster, name: &str, state: &str| {
        cluster.nodes.iter().all(|node| node.state(name) == state)
    };
    cluster.wait_state("nightly", "up");
    cluster.wait_until("it is up everywhere", |cluster| {
        let status = cluster.nodes[2].post("/v1/push/backup?msg=12%20files&ping=70");
        status == Some(200) && states(cluster, "backup", "up")
    });
    cluster.nodes[0].wait_shows("/v1/targets/backup/explain", "12 files");
    // The job reports a failure, then stops sending heartbeats.
    assert_eq!(
        cluster.nodes[1].post("/v1/push/backup?exit=3&msg=disk%20full"),
        Some(200)
    );
    cluster.wait_state("backup", "down");
    let reason = cluster.nodes[2].get("/v1/targets/backup");
    assert_eq!(reason["reason"], "failure_reported");
    assert_eq!(
        reason["error"],
        "failure reported: disk full (exit status 3)"
    );
    cluster.wait_until("it is up again", |cluster| {
        cluster.nodes[0].post("/v1/push/backup") == Some(200) && states(cluster, "backup", "up")
    });
    cluster.wait_state("backup", "down");
    assert_eq!(
        cluster.nodes[1].get("/v1/targets/backup")["reason"],
        "heartbeat_missed"
    );

    // Only the target's own token and the write token are accepted.
    let node = &cluster.nodes[0];

    assert_eq!(node.status("/v1/push/nightly"), Some(401));
    assert_eq!(node.status("/v1/push/nightly?token=guess"), Some(401));
    assert_eq!(node.status("/v1/push/nightly?token=s3cret"), Some(200));
    assert_eq!(node.status("/v1/push/nobody"), Some(404));
    assert_eq!(node.post("/v1/push/nightly"), Some(200));
    cluster.wait_state("nightly", "up");
    // The other nodes know the heartbeat after the node that received it is gone.
    cluster.nodes.remove(0).kill();
    std::thread::sleep(Duration::from_secs(2));
    assert!(states(&cluster, "nightly", "up"));
}

#[test]
fn a_jobs_recent_runs_are_listed_and_survive_a_restart() {
    let mut node = Node::start("targets: [{ name: job, push: 1d }]");
    node.wait_state("job", "up");
    for query in ["msg=12%20files&ping=70", "exit=3&msg=disk%20full", ""] {
        assert_eq!(node.post(&format!("/v1/push/job?{query}")), Some(200));
    }

    node.restart();
    node.wait_shows("/v1/targets/job/explain", "12 files");
    let explanation = node.get("/v1/targets/job/explain");
    let runs = explanation["job"]["runs"].as_array().expect("runs");

    let results = Vec::from_iter(runs.iter().map(|run| run["success"] == true));
    assert_eq!(results, [true, false, true]);
    assert_eq!(runs[0]["duration_ms"], 70);
    assert_eq!(runs[1]["message"], "disk full (exit status 3)");
    assert!(runs[2]["message"].is_null());
}

#[test]
fn a_job_without_a_first_heartbeat_is_marked_everywhere() {
    let node = Node::start(
        "targets: [{ name: job, push: 1d, interval: 1h, labels: { status_page: Job } }]",
    );
    node.wait_state("job", "up");
    let paths = [
        "/",
        "/targets/job",
        "/v1/targets/job",
        "/v1/targets/job/badge.svg",
    ];
    let pages = paths.map(|path| node.text(path));
    let commands = [&["status"][..], &["explain", "job"]];
    let outputs = commands.map(|it| node.cli(it).out);
    for text in pages.into_iter().chain(outputs) {
        assert!(text.contains("waiting for its first heartbeat"), "{text}");
    }
    let public = node.text("/status");
    assert!(public.contains("\">No data</span></a>"), "{public}");
    assert_eq!(node.post("/v1/push/job"), Some(200));
    node.wait("the wait ends before its next scheduled check", || {
        node.get("/v1/targets/job")["error"].is_null()
    });
}

#[test]
fn heartbeats_outlive_a_restart() {
    let mut node = Node::start(JOBS);
    assert_eq!(node.post("/v1/push/nightly"), Some(200));
    node.wait_state("nightly", "up");
    node.kill_and_restart();
    node.wait_shows("/v1/targets/nightly/explain", "passed");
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
    let shows = |text: &str| node.wait_shows("/v1/targets/nightly/explain", text);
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
    let node = Node::start_under(IN_OWN_DIRECTORY, JOBS);
    node.limit_file_size("1");
    node.wait("the disk fails", || {
        node.post("/v1/push/nightly") == Some(503)
    });
    for (exit, state) in [(1, "down"), (0, "up")] {
        node.post(&format!("/v1/push/nightly?exit={exit}"));
        node.wait_state("nightly", state);
    }
}

#[test]
fn a_node_runs_programs_only_if_its_config_lets_it() {
    let targets = "defaults: { interval: 300ms, fall: 1, rise: 1 }\ntargets:\n\
                   - { name: disk, exec: \"echo DISK $ROUNDSMAN_TARGET full; exit 2\" }\n\
                   - { name: load, exec: [/bin/echo, fine] }\n";
    let node = Node::start(targets);
    node.wait_shows("/v1/targets/load/explain", "exec probes are disabled");
    assert_eq!(node.state("disk"), "unknown");
    node.set_identity("name: test, exec: true");
    assert_eq!(node.post("/-/reload"), Some(202));
    node.wait("both have a verdict", || {
        node.state("disk") == "down" && node.state("load") == "up"
    });
    let disk = node.get("/v1/targets/disk");
    assert_eq!(disk["reason"], "exit_2");
    assert_eq!(disk["error"], "exit status 2: DISK disk full");
    assert_eq!(node.put("program", r#"{"exec": "exit 0"}"#).status, 422);
}

#[test]
fn a_path_that_runitor_encodes_twice_reaches_the_job_and_its_token_is_masked() {
    let node = Node::start(
        "defaults: { interval: 200ms, timeout: 200ms }\n\
         targets: [{ name: my job, push: { every: 1d, token: 's3c +~*=' } }]\n",
    );
    node.wait_shows("/v1/targets/my%20job", "first heartbeat");
    let log = |token: &str| {
        let token = token.replace('%', "%25");
        let path = format!("/v1/push/my%2520job/token={token}/log?msg=called+{token}");
        node.visit(&path).unwrap().status
    };
    assert_eq!(log("s3c%20"), 401);
    assert_eq!(log("s3c%20%2B~%2A%3D"), 200);
    node.wait_shows("/v1/targets/my%20job/explain", "called ***");
}
