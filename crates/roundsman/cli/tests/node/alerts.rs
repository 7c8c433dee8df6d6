//! Tests alerts from real nodes, with a test webhook and Debian's Alertmanager.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;

use serde_json::Value;
use testkit::webhook::Webhook;
use testkit::{Process, free_address};

use crate::cluster::{Cluster, config};
use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::run;
use crate::support::targets::{Mode, Targets};

pub(crate) const PASSED: &str = "roundsman_checks_total{result=\"passed\"}";
/// The deliveries to the sink `hook` whose response is recorded.
pub(crate) const HEARD: &str = "roundsman_alerts_total{sink=\"hook\",result=\"heard\"}";

fn with_hook(targets: &Targets, count: usize, hook: SocketAddr) -> String {
    let sink = format!("alerts: [{{ name: hook, webhook: \"http://{hook}/\", timeout: 5s }}]\n");
    sink + &config(targets, count)
}

/// The number of the node that sends to the first sink.
fn sender(node: &Node) -> usize {
    let alerts = node.get("/v1/alerts");
    let name = alerts["sinks"][0]["sender"].as_str().expect("a sender");
    name[1..].parse().expect("n and a number")
}

#[test]
fn targets_that_no_node_can_check_make_one_message_for_their_team() {
    let (webhook, hook) = Webhook::start();
    let mut config = format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', match: {{ team: pay }} }}]\n\
         defaults: {{ interval: 1s, timeout: 1s }}\ntargets:\n"
    );
    for nth in 0..6 {
        // No node has `node.exec`.
        config += &format!("- {{ name: plugin{nth}, exec: /bin/true, labels: {{ team: pay }} }}\n");
    }
    let cluster = Cluster::start(3, &config);

    // The gaps must last for half a minute first.
    cluster.wait_until("the sink is notified", |_| !webhook.messages().is_empty());
    let message = &webhook.messages()[0];
    assert_eq!(message["count"], 6, "{message}");
    assert_eq!(message["state"], "unknown");
    assert_eq!(message["cause"], "All cannot be checked: unable to probe.");
}

#[test]
fn sigterm_while_connecting_to_a_sink_causes_no_recovery() {
    let (targets, (webhook, hook)) = (Targets::start(), Webhook::start());
    // It never completes a TLS handshake, so no request is sent.
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = mute.local_addr().expect("an address");
    let working = with_hook(&targets, 2, hook);
    let mut node =
        Node::start(&working.replace(&format!("http://{hook}"), &format!("https://{address}")));
    targets.set(0, Mode::Status503);
    let _connection = mute.accept().expect("the node connects");
    node.stop();

    targets.set(0, Mode::Up);
    // The sink starts to work only after the recovery, or it would rightly receive the outage.
    node.write_config(&working.replace(&hook.to_string(), "127.0.0.1:1"));
    node.boot();
    node.wait_state("t0", "up");
    node.write_config(&working);
    node.signal("HUP");
    // A recovery of t0 would be sent no later than that of t1.
    targets.set(1, Mode::Status503);
    node.wait("the outage of t1 is notified", || {
        webhook.outages("t1").0 > 0
    });
    targets.set(1, Mode::Up);
    node.wait("its recovery is notified", || webhook.outages("t1").1 > 0);
    assert_eq!(webhook.outages("t0"), (0, 0));
}

#[test]
fn a_sink_that_hangs_delays_no_check_and_no_other_sink() {
    let (targets, (webhook, hook)) = (Targets::start(), Webhook::start());
    // It accepts connections and never responds.
    let hangs = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = hangs.local_addr().expect("an address");
    let sinks = format!(
        "alerts:\n  - {{ name: hook, webhook: \"http://{hook}/\" }}\n  - {{ name: silent, webhook: \"http://{silent}/\", timeout: 1s }}\n"
    );
    let node = Node::start(&(sinks + &config(&targets, 3)));
    node.wait("all are up", || node.count("up") == 3);
    targets.set(1, Mode::Status503);
    node.wait("the webhook is notified", || webhook.outages("t1").0 == 1);
    let lost = "roundsman_alerts_total{sink=\"silent\",result=\"lost\"}";
    node.wait("the loss is counted", || node.metric(lost) >= 1.0);
    let failing = "roundsman_alert_sink_failing{sink=\"silent\"}";
    node.wait_metric(failing, 1.0);
    assert!(node.log().contains("alert not delivered"));
    node.wait_metric_above(PASSED, node.metric(PASSED) + 5.0);
    assert_eq!(webhook.outages("t1"), (1, 0));
}

#[test]
fn silences_acknowledgements_and_tests_go_through_the_command_line() {
    let (targets, (webhook, hook)) = (Targets::start(), Webhook::start());
    let node = Node::start(&with_hook(&targets, 3, hook));
    node.wait("all are up", || node.count("up") == 3);
    let cli = |arguments: &[&str]| node.cli(arguments).success();
    assert!(cli(&["alert", "test", "hook"]).contains("delivered"));
    assert_eq!(webhook.outages("roundsman test").0, 1);
    assert_ne!(node.cli(&["alert", "test", "nobody"]).code, 0);
    cli(&["silence", "t1", "--for", "1h", "--why", "a new disk"]);
    assert!(cli(&["silence", "list"]).contains("a new disk"));
    targets.set(1, Mode::Status503);
    targets.set(2, Mode::Status503);
    node.wait("t2 is notified", || webhook.outages("t2").0 == 1);
    node.wait_state("t1", "down");
    let explained = cli(&["explain", "t1"]);
    assert!(explained.contains("notifications suppressed: in silence"));
    let muted = "hook: muted by the silence 'a new disk'";
    assert!(
        explained.contains(&format!("outage at {muted}")),
        "{explained}"
    );
    node.wait_shows("/incidents", "hook: muted by the silence");
    node.wait("t2 is shown as sent", || {
        cli(&["explain", "t2"]).contains("outage at hook: sent")
    });
    let for_visitor = node.visit("/v1/targets/t1/explain").expect("a response");
    assert_eq!(for_visitor.json()["routes"], Value::Null);
    assert_eq!(webhook.outages("t1"), (0, 0));
    let listed = node.get("/api/v2/silences");
    let id = listed[0]["id"].as_str().expect("an id");
    cli(&["silence", "end", id]);
    node.wait("t1 is notified after the silence", || {
        webhook.outages("t1").0 == 1
    });
    cli(&["ack", "t1", "--by", "eve"]);
    assert!(cli(&["explain", "t1"]).contains("acknowledged by eve"));
}

#[test]
fn a_group_is_acknowledged_at_once_and_listed_as_one_entry() {
    let targets = Targets::start();
    let (_webhook, hook) = Webhook::start();
    (0..3).for_each(|at| targets.set(at, Mode::Status503));
    let node = Node::start(&with_hook(&targets, 3, hook));
    node.wait_shows("/incidents", "<h3>3 targets");

    let output = node.cli(&["ack", "t0"]).success();
    assert!(output.contains("but not acknowledged: t1, t2;"), "{output}");
    assert_ne!(node.cli(&["ack", "t1", "misspelt"]).code, 0);
    let output = node.cli(&["ack", "t0", "--together"]).success();
    assert_eq!(output.matches("acknowledged t").count(), 3, "{output}");
    let incidents = node.get("/v1/incidents");
    let key = incidents["items"][0]["notifications"][0]["key"]
        .as_str()
        .expect("a key");
    assert_eq!(
        node.cli(&["ack", "--key", key]).success().trim(),
        "already acknowledged: 3"
    );
}

/// An Alertmanager without receivers.
struct Alertmanager {
    _process: Process,
    address: SocketAddr,
    _folder: tempfile::TempDir,
}

impl Alertmanager {
    fn start() -> Option<Self> {
        let program = testkit::program("ROUNDSMAN_TEST_ALERTMANAGER", "alertmanager")?;
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("am.yml");
        std::fs::write(
            &file,
            "route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n",
        )
        .expect("a config");
        let address = free_address();
        let process = Process::start(
            Command::new(program)
                .arg(format!("--config.file={}", file.display()))
                .arg(format!("--storage.path={}", folder.path().display()))
                .arg(format!("--web.listen-address={address}"))
                .arg("--cluster.listen-address="),
        );
        Some(Self {
            _process: process,
            address,
            _folder: folder,
        })
    }

    fn alerts(&self) -> Option<Vec<Value>> {
        let url = format!("http://{}/api/v2/alerts", self.address);
        ureq::get(url).call().ok()?.body_mut().read_json().ok()
    }
}

#[test]
fn alertmanager_has_one_alert_that_stays_over_a_takeover_and_is_resolved() {
    let Some(manager) = Alertmanager::start() else {
        return;
    };
    let targets = Targets::start();
    let sink = format!(
        "alerts: [{{ name: am, alertmanager: \"http://{}\" }}]\n",
        manager.address
    );
    let mut cluster = Cluster::converged(3, &(sink + &config(&targets, 6)));
    cluster.wait_until("it responds", |_| manager.alerts().is_some());
    targets.set(2, Mode::Status503);
    let count = || manager.alerts().map_or(0, |alerts| alerts.len());
    cluster.wait_until("the alert is there", |_| count() == 1);
    let before = manager.alerts().expect("it responds").remove(0);
    assert_eq!(before["labels"]["target"], "t2");
    let at = sender(&cluster.nodes[0]);
    cluster.nodes[at].kill();
    let survivor = &cluster.nodes[(at + 1) % 3];
    survivor.wait("its successor repeats it", || {
        let alerts = manager.alerts().unwrap_or_default();
        assert!(alerts.len() <= 1, "a second alert: {alerts:?}");
        let updated = alerts.first().map(|alert| alert["updatedAt"].clone());
        updated.is_some_and(|updated| updated != before["updatedAt"])
    });
    let after = manager.alerts().expect("it responds").remove(0);
    assert_eq!(after["fingerprint"], before["fingerprint"]);
    assert_eq!(after["startsAt"], before["startsAt"]);
    targets.set(2, Mode::Up);
    survivor.wait("it is resolved", || count() == 0);
}

#[test]
fn amtool_creates_lists_and_expires_a_silence() {
    let Some(amtool) = std::env::var_os("ROUNDSMAN_TEST_AMTOOL") else {
        return testkit::skip("needs amtool");
    };
    let targets = Targets::start();
    let node = Node::start(&config(&targets, 1));
    let http = node.write(
        "http.yml",
        format!("authorization: {{ credentials: {TOKEN} }}\n"),
    );
    let (url, http) = (
        format!("--alertmanager.url={}", node.url("")),
        format!("--http.config.file={http}"),
    );
    let amtool_with = |flags: &[&str], command: &str| {
        run(Command::new(&amtool).args(flags).args(command.split(' ')))
    };
    let amtool = |command: &str| amtool_with(&[&url, &http], command).success();
    let id = amtool("silence add target=~t.* --comment=disk --author=eve -d 1h");
    let id = id.trim();
    let listed = amtool("silence query");
    assert!(listed.contains(id) && listed.contains("eve"), "{listed}");
    let held = || node.get("/v1/targets/t0/explain")["quiet"]["id"] == *id;
    node.wait("it holds", held);
    assert_eq!(node.get("/v1/targets/t0")["quiet"]["kind"], "silence");
    // A request without the token gets an error that explains the cause.
    let expire = format!("silence expire {id}");
    let error = amtool_with(&[&url], &expire).err;
    assert!(
        error.contains("401") && !error.contains("consumer"),
        "{error}"
    );
    amtool(&expire);
    node.wait("it is over", || !held());
    assert!(!amtool("silence query").contains(id));
}

#[test]
fn down_includes_a_target_that_cannot_be_checked_unless_the_sink_opts_out() {
    let filters = [
        "states: [down, up]",
        "states: [unknown, up]",
        "states: [down, up], unchecked: false",
        "unchecked: false",
    ];
    let hooks = filters.map(|_| Webhook::start());
    let sinks = (0..)
        .zip(filters)
        .zip(&hooks)
        .map(|((n, filter), (_, address))| {
            format!("  - {{ name: s{n}, webhook: 'http://{address}/', {filter} }}\n")
        });
    let mut node = Node::prepare(&[], &[], "");
    // A plugin's exit status 3 makes a check inconclusive.
    let status = node.write("status", "3");
    node.replace_config(&format!(
        "api: {{ listen: '{}' }}\nnode: {{ exec: true }}\nalerts:\n{}\
         targets: [{{ name: db, interval: 1s, timeout: 1s, fall: 1, exec: [sh, -c, 'exit $(cat {status})'] }}]",
        node.address,
        String::from_iter(sinks)
    ));
    node.boot();
    let have = |counts| hooks[..2].iter().all(|it| it.0.outages("db") == counts);
    node.wait("the gap is notified", || have((1, 0)));
    node.write("status", "0");
    node.wait("its end is notified", || have((1, 1)));
    assert!(hooks[2..].iter().all(|it| it.0.messages().is_empty()));
}
