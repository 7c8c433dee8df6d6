//! Containers on real nodes, with a daemon that replays recorded responses. The campaign's suite
//! `machine` repeats these scenarios with a real engine.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use serde_json::json;
use testkit::docker::{Container, Daemon, Mode};
use testkit::webhook::Webhook;
use testkit::{Wait, free_address};

use crate::history::millis;
use crate::support::assert_has;
use crate::support::client::column;
use crate::support::node::Node;
use crate::support::process::{roundsman, roundsman_with};

const LABEL: &str = "roundsman.check";
const FAST: &str = "defaults: { interval: 200ms, fall: 2, rise: 1 }\n";

fn recorded(name: &str) -> Container {
    Container::recorded("docker", name).later(86_400)
}

fn config(hook: SocketAddr, grace: &str) -> String {
    format!(
        "{FAST}alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
discover: [{{ name: docker, docker_sd: {{ refresh: 1s, grace: {grace} }} }}]\n"
    )
}

fn start(name: &str, daemon: &Daemon, flags: &[&str], config: &str) -> Node {
    let mut node = Node::prepare(&[], flags, config);
    node.set_identity(&format!("name: {name}, docker: '{}'", daemon.socket()));
    node.spawn();
    node
}

fn wait_targets(node: &Node, expected: &[&str]) {
    let states = || {
        let targets = node.try_targets("").unwrap_or_default();
        let pairs = column(&targets, "name")
            .into_iter()
            .zip(column(&targets, "state"));
        Vec::from_iter(pairs.map(|(name, state)| format!("{name} {state}")))
    };
    let details = || format!("{:?}\n{}", states(), node.log());
    Wait::secs(60).until(&format!("{expected:?}"), || states() == expected, details);
}

/// Waits until the daemon has been asked about a container `count` more times.
fn wait_checks(node: &Node, daemon: &Daemon, name: &str, count: usize) {
    let path = format!("/containers/{name}/json");
    let checks = || {
        daemon
            .requests()
            .iter()
            .filter(|it| it.ends_with(&path))
            .count()
    };
    let before = checks();
    node.wait("it is checked", || checks() >= before + count);
}

#[test]
fn two_variables_monitor_a_host_and_the_targets_outlast_a_new_host_name() {
    let daemon = Daemon::start("docker");
    let running = recorded("running");
    daemon.set("web", running.clone());
    let socket = format!("ROUNDSMAN_DOCKER={}", daemon.socket());
    let mut node = Node::prepare(&["env", &socket, "ROUNDSMAN_DOCKER_SD=true"], &[], FAST);
    node.boot();
    node.create("own", r#"{"docker":"web","interval":"200ms","fall":1}"#);
    wait_targets(&node, &["docker/web up", "own up"]);

    // The same run ends. If it vanished without an event, the host would seem to have rebooted.
    node.stop();
    let mut killed = recorded("oom").with_id(running.details["Id"].as_str().unwrap());
    killed.details["State"]["StartedAt"] = running.details["State"]["StartedAt"].clone();
    daemon.set("web", killed);
    daemon.add_events("web", "oom");
    node.set_identity("name: 3f2a9c1b7d4e");
    node.boot();
    wait_targets(&node, &["docker/web down", "own down"]);
    assert_eq!(
        node.get("/v1/targets/own")["reason"],
        "container_out_of_memory"
    );
    node.wait("it follows the name", || {
        node.get("/v1/targets/own")["from_node"] == "3f2a9c1b7d4e"
    });
    node.stop();

    assert!(running.details.to_string().contains("hunter2"));
    let found = std::process::Command::new("grep")
        .args(["-r", "hunter2"])
        .arg(node.directory.path())
        .status();
    assert_eq!(found.unwrap().code(), Some(1));
    assert!(daemon.requests().iter().all(|it| it.starts_with("GET /")));
}

#[test]
fn a_replacement_and_a_finished_job_page_nobody_and_a_broken_replacement_does() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    daemon.set("web", recorded("healthy"));
    daemon.set("job", recorded("running"));
    daemon.set("tool", recorded("hostnet"));
    let node = start("a", &daemon, &[], &config(hook, "20s"));
    wait_targets(&node, &["docker/job up", "docker/tool up", "docker/web up"]);
    let since = node.get("/v1/targets/docker%2Fweb")["since"].clone();

    daemon.set("job", recorded("finished"));
    daemon.remove("tool");
    daemon.remove("web");
    wait_checks(&node, &daemon, "web", 5);
    for state in ["created", "starting", "unhealthy", "healthy"] {
        daemon.set("web", recorded(state).with_id("ab").aged(0));
        wait_checks(&node, &daemon, "web", 5);
        if state == "starting" {
            // A target without results would be stale by now.
            wait_checks(&node, &daemon, "web", 35);
            assert_eq!(node.state("docker%2Fweb"), "up");
        }
    }
    wait_targets(&node, &["docker/web up"]);
    assert_eq!(node.get("/v1/targets/docker%2Fweb")["since"], since);
    assert!(millis(&node, "docker%2Fweb", "up_ms") > 4_000);
    assert_eq!(webhook.take(), [""; 0]);

    daemon.set("web", recorded("created").with_id("cd").aged(19));
    node.wait("it pages", || webhook.outages("docker/web") == (1, 0));
    // A container that is only starting is no recovery.
    daemon.set("web", recorded("starting").with_id("cd").aged(0));
    wait_checks(&node, &daemon, "web", 5);
    wait_targets(&node, &["docker/web down"]);
    daemon.set("web", recorded("healthy").with_id("cd").aged(5));
    node.wait("it recovers", || webhook.outages("docker/web") == (1, 1));
}

#[test]
fn a_removed_container_with_our_label_pages_and_a_removed_source_takes_its_targets() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    daemon.set("web", recorded("running").labelled(LABEL, "true"));
    let node = start("a", &daemon, &[], &config(hook, "1s"));
    wait_targets(&node, &["docker/web up"]);
    daemon.remove("web");
    node.wait("it pages", || webhook.outages("docker/web") == (1, 0));
    assert_has(&webhook.take().concat(), &["container not found"]);
    node.reload(FAST);
    wait_targets(&node, &[]);
}

#[test]
fn a_crash_under_rm_pages_and_stays_while_a_stopped_container_leaves() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    let mut tool = Container::temporary("docker").with_id("cd").aged(20);
    tool.details["HostConfig"]["PortBindings"] = json!({ "80/tcp": [{ "HostPort": "80" }] });
    daemon.set("web", Container::temporary("docker").with_id("ab"));
    daemon.set("tool", tool);
    let mut node = start("a", &daemon, &[], &config(hook, "3s"));
    wait_targets(&node, &["docker/tool up", "docker/web up"]);
    daemon.remove_after("web", "crashed");
    daemon.remove_after("tool", "stopped");
    node.wait("it pages", || webhook.outages("docker/web") == (1, 0));
    wait_targets(&node, &["docker/web down"]);
    node.stop();
    node.boot();
    wait_checks(&node, &daemon, "web", 40);
    assert_eq!(node.state("docker%2Fweb"), "down");
    assert_eq!(webhook.outages("docker/tool"), (0, 0));
}

#[test]
fn a_labelled_container_that_starts_after_the_node_pages_nobody() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    let web = recorded("running").labelled(LABEL, "true");
    daemon.set("web", web.clone());
    let mut node = start("a", &daemon, &[], &config(hook, "2m"));
    wait_targets(&node, &["docker/web up"]);
    node.stop();
    daemon.remove("web");
    node.boot();
    wait_checks(&node, &daemon, "web", 10);
    assert_eq!(node.state("docker%2Fweb"), "up");
    daemon.set("web", web);
    wait_checks(&node, &daemon, "web", 3);
    assert_eq!(webhook.outages("docker/web"), (0, 0));
}

/// The titles of the messages with this event.
fn titles(webhook: &Webhook, event: &str) -> Vec<String> {
    let mut messages = webhook.messages();
    messages.retain(|message| message["event"] == event);
    column(&messages, "title")
}

/// The recorded container that Docker has restarted once, as it was before and after that.
pub(crate) fn before_and_after(name: &str) -> [Container; 2] {
    let mut before = Container::recorded("docker", name).aged(86_400);
    before.details["RestartCount"] = 0.into();

    let mut after = Container::recorded("docker", name).later(10);
    after.details["Created"] = before.details["Created"].clone();
    [before, after]
}

#[test]
fn a_crash_is_one_warning_and_an_entry_in_the_history_even_while_the_node_is_stopped() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    let recordings = [("web", "restarted-oom"), ("db", "restarted-by-hand")];
    for (name, recording) in recordings {
        let [before, _] = before_and_after(recording);
        daemon.set(name, before);
    }
    let mut node = start("a", &daemon, &[], &config(hook, "2m"));
    wait_targets(&node, &["docker/db up", "docker/web up"]);
    let since = node.get("/v1/targets/docker%2Fweb")["since"].clone();

    node.stop();
    for (name, recording) in recordings {
        let [_, after] = before_and_after(recording);
        daemon.set(name, after);
        daemon.add_events(name, recording);
    }
    node.boot();
    node.wait("it warns", || !webhook.messages().is_empty());
    node.stop();
    node.boot();
    wait_checks(&node, &daemon, "web", 20);

    let warning = "docker/web crashed and was restarted: out of memory";
    assert_eq!(titles(&webhook, "problem"), [warning]);
    assert_eq!(webhook.messages().len(), 1);
    assert_eq!(node.get("/v1/targets/docker%2Fweb")["since"], since);
    let history = node.get("/v1/targets/docker%2Fweb/history")["transitions"].to_string();
    assert_eq!(history.matches("container_out_of_memory").count(), 1);
    assert_has(
        &node.text("/targets/docker%2Fweb"),
        &["Restarted after a crash", "container out of memory"],
    );
}

#[test]
fn a_removed_service_is_unknown_and_one_warning_whose_end_only_programs_receive() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    let (chat, slack) = Webhook::start();
    daemon.set("web", recorded("running"));
    let sinks = format!("alerts: [{{ name: chat, slack: 'http://{slack}/' }}, ");
    let config = config(hook, "1s").replace("alerts: [", &sinks);
    let mut node = start("a", &daemon, &[], &config);
    wait_targets(&node, &["docker/web up"]);

    daemon.remove_after("web", "stopped");
    node.wait("it warns", || {
        !chat.messages().is_empty() && !webhook.messages().is_empty()
    });
    wait_targets(&node, &["docker/web unknown"]);
    let uptime = millis(&node, "docker%2Fweb", "up_ms");
    node.stop();
    node.boot();
    wait_checks(&node, &daemon, "web", 20);
    assert_eq!(node.state("docker%2Fweb"), "unknown");
    assert!(millis(&node, "docker%2Fweb", "up_ms") < uptime + 1_000);

    daemon.set("web", recorded("running").with_id("ab").aged(0));
    wait_targets(&node, &["docker/web up"]);
    node.wait("it ends", || webhook.messages().len() == 2);
    wait_checks(&node, &daemon, "web", 20);

    let warning = "docker/web was removed, or has not run since a reboot";
    assert_eq!(titles(&webhook, "problem"), [warning]);
    assert_eq!(titles(&webhook, "recovery"), ["docker/web has returned"]);
    assert_eq!(chat.messages().len(), 1);
}

#[test]
fn a_service_that_exits_with_status_0_at_a_reboot_and_does_not_return_is_a_warning() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    // A run of less than a day would count as a finished job.
    let mut stopped = recorded("finished").aged(30 * 86_400);
    let mut running = stopped.clone();
    stopped.details["State"]["FinishedAt"] = stopped.ago(0);
    running.summary["State"] = "running".into();
    running.details["State"]["Status"] = "running".into();
    daemon.set("cache", running);
    let mut node = start("a", &daemon, &[], &config(hook, "5s"));
    wait_targets(&node, &["docker/cache up"]);

    node.stop();
    daemon.set("cache", stopped);
    daemon.restart();
    node.boot();

    node.wait("it warns", || !webhook.messages().is_empty());
    wait_checks(&node, &daemon, "cache", 20);
    assert_eq!(node.state("docker%2Fcache"), "unknown");

    let warning = "docker/cache was removed, or has not run since a reboot";
    assert_eq!(titles(&webhook, "problem"), [warning]);
    assert_eq!(webhook.messages().len(), 1);
}

#[test]
fn a_silent_daemon_is_one_alert_that_names_it_and_removes_nothing() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    for name in ["db", "web"] {
        daemon.set(name, recorded("running"));
    }
    let node = start("a", &daemon, &[], &config(hook, "1s"));
    wait_targets(&node, &["docker/db up", "docker/web up"]);
    daemon.set_mode(Mode::Proxy(503));
    Wait::secs(90).until(
        "it alerts",
        || !webhook.messages().is_empty(),
        || node.log(),
    );
    // A warning about the list would be due by now.
    assert!(
        !Wait::secs(45).holds(|| webhook.messages().len() > 1),
        "{:?}",
        webhook.take()
    );
    let title = webhook.messages()[0]["title"].to_string();
    assert_has(&title, &["2 targets cannot be checked", &daemon.socket()]);
    assert_eq!(node.targets().len(), 2);
    daemon.set_mode(Mode::Serving);
    wait_targets(&node, &["docker/db up", "docker/web up"]);
    node.wait("the alert ends", || webhook.outages("docker/web") == (1, 1));
}

#[test]
fn ports_that_fail_with_their_daemon_are_part_of_its_alert() {
    let daemon = Daemon::start("docker");
    let (webhook, hook) = Webhook::start();
    let address = free_address();
    let server = std::net::TcpListener::bind(address).unwrap();
    daemon.set("web", recorded("running"));
    let config = format!(
        "{}targets:
  - {{ name: port, tcp: '{address}', interval: 1s, from: {{ node: a }}, depends_on: [docker/web] }}\n",
        config(hook, "1s")
    );
    let node = start("a", &daemon, &[], &config);
    wait_targets(&node, &["docker/web up", "port up"]);
    daemon.set_mode(Mode::Proxy(503));
    wait_checks(&node, &daemon, "web", 2);
    drop(server);
    let has_alert = || !webhook.messages().is_empty();
    Wait::secs(90).until("it alerts", has_alert, || node.log());
    let title = webhook.messages()[0]["title"].to_string();
    assert_has(&title, &["cannot be checked", &daemon.socket()]);
    assert_eq!(node.state("port"), "unknown");

    // With the daemon back, the port's failure is its own.
    daemon.set_mode(Mode::Serving);
    wait_targets(&node, &["docker/web up", "port down"]);
}

#[test]
fn a_daemon_that_never_responded_is_a_warning() {
    let daemon = Daemon::start("docker");
    daemon.set_mode(Mode::Proxy(403));
    let (webhook, hook) = Webhook::start();
    let node = start("a", &daemon, &[], &config(hook, "1s"));
    Wait::secs(120).until("it warns", || !webhook.messages().is_empty(), || node.log());
    assert_has(
        &webhook.take().concat(),
        &[&daemon.socket(), "CONTAINERS=1"],
    );
}

#[test]
fn a_socket_without_permission_gives_the_remedy() {
    let Some(unshare) = testkit::program("ROUNDSMAN_TEST_UNSHARE", "unshare") else {
        return;
    };
    let daemon = Daemon::start("docker");
    fs::set_permissions(daemon.socket(), fs::Permissions::from_mode(0o000)).unwrap();
    let node = Node::prepare(&[], &[], "targets: [{ name: web, docker: web }]");
    // In a user namespace, not even root may ignore the permissions.
    let mut check = std::process::Command::new(unshare);
    check.args([
        "--user",
        "--map-group",
        &fs::metadata(daemon.socket()).unwrap().gid().to_string(),
    ]);
    check.args([
        testkit::roundsman!(),
        "check",
        &node.config(),
        "web",
        "--docker",
        &daemon.socket(),
    ]);
    let output = crate::support::process::run(&mut check).text();
    assert_has(
        &output,
        &[
            "no permission",
            &daemon.socket(),
            "user to group",
            "group_add",
        ],
    );
}

#[test]
fn each_member_checks_only_its_own_containers_even_when_another_dies() {
    let daemons = [Daemon::start("docker"), Daemon::start("docker")];
    daemons[0].set("web", recorded("running"));
    daemons[1].set("web", recorded("crashed").labelled(LABEL, "true"));
    daemons[1].set("db", recorded("running"));
    let addresses = [(); 3].map(|()| free_address().to_string());
    let join = addresses.join(",");
    let flags = |at: usize| ["--cluster-listen", &addresses[at], "--join", &join];
    let config =
        format!("{FAST}discover: [{{ name: docker, docker_sd: {{ refresh: 1s, grace: 1s }} }}]");
    let a = start("a", &daemons[0], &flags(0), &config);
    let mut b = start("b", &daemons[1], &flags(1), &config);
    let without_daemon = Node::start_with(&flags(2), &config);
    wait_targets(
        &without_daemon,
        &["docker/db@b up", "docker/web@a up", "docker/web@b down"],
    );

    // A target belongs to the node that creates it, wherever it is edited.
    b.create("own", r#"{"docker":"db","interval":"200ms"}"#);
    a.wait_state("own", "up");
    assert_eq!(
        a.put("own", r#"{"docker":"db","interval":"300ms"}"#).status,
        200
    );
    assert_eq!(a.get("/v1/targets/own")["from_node"], "b");

    b.kill();
    wait_targets(
        &a,
        &[
            "docker/db@b unknown",
            "docker/web@a up",
            "docker/web@b unknown",
            "own unknown",
        ],
    );
    a.wait("b is dead", || a.members_in("dead") == ["b"]);
    wait_checks(&a, &daemons[0], "web", 10);
    assert!(!daemons[0].requests().iter().any(|it| it.contains("/db/")));
    assert_eq!(a.post("/v1/members/b/forget"), Some(202));
    wait_targets(&without_daemon, &["docker/web@a up", "own unknown"]);
}

#[test]
fn settings_that_cannot_work_are_refused_at_the_start() {
    let node = Node::prepare(&[], &[], "targets: [{ name: web, docker: web }]");
    let (config, data) = (node.config(), node.path("data"));
    let run = ["run", &config, "--data-dir", &data];
    let address = free_address().to_string();
    let member = roundsman(&[&run[..], &["--cluster-listen", &address]].concat());
    member.assert_error(2, "target 'web': a container exists on one machine");
    roundsman_with(&run, &[("ROUNDSMAN_DOCKER_SD", "1")]).assert_error(2, "requires a daemon");
    roundsman_with(&run, &[("ROUNDSMAN_DOCKER", "ssh://nas")])
        .assert_error(2, "invalid Docker daemon");
}
