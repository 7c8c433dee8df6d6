//! Jobs that use the protocol of Healthchecks.

use std::process::Command;

use crate::cluster::Cluster;
use crate::support::client::request;
use crate::support::node::Node;

const JOBS: &str = "defaults: { interval: 200ms, timeout: 200ms, fall: 1, rise: 1 }\ntargets:\n\
                    - { name: job, push: { every: 1d, grace: 1s, token: s3c+r/et }, warn: { latency: 1s } }\n\
                    - { name: db, push: 1d }\n\
                    - { name: db/1, push: 1d }\n\
                    - { name: backup, push: { every: 1d, token: s3c+r/et } }\n";

/// The URL on the target's page.
fn offered(node: &Node, name: &str) -> String {
    let page = node.text(&format!("/targets/{name}"));
    let url = page
        .split(['<', '>', '"'])
        .find(|it| it.starts_with("http") && it.contains("/push/"));
    url.expect("a URL").replace("TOKEN", "s3c+r%2Fet")
}

#[test]
fn a_started_run_must_finish_and_its_time_is_measured_across_nodes() {
    let cluster = Cluster::start(2, JOBS);
    cluster.wait_state("job", "up");
    let (a, b) = (&cluster.nodes[0], &cluster.nodes[1]);
    // The requests of runitor.
    let call = |node, suffix| {
        let url = format!("{}/{suffix}?create=1&rid=7f", offered(node, "job"));
        assert_eq!(request("POST", &url, &[], "").text, "OK");
    };
    call(a, "start");
    b.wait_state("job", "down");
    assert_eq!(b.get("/v1/targets/job")["reason"], "run_not_finished");
    b.wait_shows("/targets/job", "Running since");
    call(b, "0");
    for node in [a, b] {
        node.wait_state("job", "up");
        node.wait("the run time causes a warning", || {
            let it = node.get("/v1/targets/job/explain");
            it["job"]["duration_ms"].as_u64() >= Some(1_000) && it["warnings"][0].is_object()
        });
        node.wait_shows("/targets/job", "<dt>Duration");
    }
}

#[test]
fn messages_outlive_the_recovery_and_a_restart_and_stay_private() {
    let mut node = Node::start(JOBS);
    node.wait_state("job", "up");
    let url = offered(&node, "job");
    request("POST", &format!("{url}/log"), &[], "zq-log s3c+r/et");
    request("POST", &format!("{url}/fail/"), &[], "zq-failed");
    node.wait_state("job", "down");
    assert_eq!(request("HEAD", &format!("{url}/"), &[], "").status, 200);
    node.wait_state("job", "up");
    assert!(!node.log().contains("s3c"));
    node.restart();
    for path in [
        "/targets/job",
        "/v1/targets/job/explain",
        "/v1/targets/job/history",
        "/v1/incidents",
    ] {
        node.wait_shows(path, "zq-failed");
        assert!(!node.visit(path).unwrap().text.contains("zq-"), "{path}");
    }
    node.wait_shows("/targets/job", "zq-log ***");
    assert!(node.cli(&["explain", "job"]).out.contains("zq-log ***"));
    assert!(node.cli(&["incidents"]).out.contains("zq-failed"));
}

#[test]
fn a_name_takes_precedence_over_a_suffix_and_no_error_quotes_the_token() {
    let node = Node::start(JOBS);
    node.wait_state("db", "up");
    for (path, status) in [
        ("db/1?msg=whole-name", 200),
        ("db/1/", 200),
        ("db/1//start", 200),
        ("db/256", 400),
        ("db/strat", 404),
        ("db%2Ffail", 404),
        ("db/token=s3c/strat", 400),
        ("job/start", 401),
        ("job/token=s3c/start", 401),
        ("job/token=s3c+r/et/strat", 401),
        ("job/token=s3c+r/et/log", 200),
        ("job/255?token=s3c%2Br/et", 200),
        ("gone/token=s3c/start?create=1", 404),
    ] {
        let response = node.visit(&format!("/v1/push/{path}")).unwrap();
        assert_eq!(response.status, status, "{path}");
        assert!(!response.text.contains("s3c"), "{path}");
    }
    node.wait_shows("/v1/targets/job", "exit status 255");
    node.wait_shows("/targets/db%2F1", "whole-name");
    node.wait_shows("/targets/db%2F1", "Running since");
    assert!(node.text("/v1/targets/db").contains("first heartbeat"));
}

#[test]
#[ignore = "needs borgmatic and Borg"]
fn borgmatic_reports_a_failed_backup_and_a_successful_one() {
    if Command::new("borgmatic").arg("--version").output().is_err() {
        return testkit::skip("needs the Debian package borgmatic");
    }
    let node = Node::start(JOBS);
    node.wait_state("backup", "up");
    let config = serde_json::json!({
        // Debian 12 has borgmatic 1.7, which requires these sections.
        "location": {
            "source_directories": [node.write("file", "content")],
            "repositories": [node.path("repository")],
        },
        "hooks": { "healthchecks": { "ping_url": offered(&node, "backup"), "send_logs": true } },
    });
    let config = node.write("borgmatic.yaml", config.to_string());
    let run = |arguments: &[&str]| {
        let mut command = Command::new("borgmatic");
        command.env("HOME", node.path("")).env("no_proxy", "*");
        command
            .args(["-c", &config])
            .args(arguments)
            .status()
            .unwrap()
            .success()
    };
    assert!(!run(&["create"]));
    node.wait_state("backup", "down");
    assert!(run(&["init", "--encryption", "none"]) && run(&["create"]));
    node.wait_state("backup", "up");
    let job = &node.get("/v1/targets/backup/explain")["job"];
    assert!(
        job["duration_ms"].as_u64() > Some(0) && job["running_ms"].is_null(),
        "{job}"
    );
    node.wait_shows("/v1/incidents", "Error running actions");
}
