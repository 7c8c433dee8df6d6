//! Tests alerts from real nodes, with a test webhook and Debian's Alertmanager.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::cluster::{Fleet, config};
use crate::server::{Mode, Targets};
use crate::support::{Node, TOKEN, free_address};

/// A webhook's record of how often each incident started and ended, by key.
#[derive(Clone, Default)]
pub(crate) struct Judge {
    pub(crate) heard: Arc<Mutex<BTreeMap<String, (u32, u32)>>>,
    pub(crate) messages: Arc<Mutex<Vec<Value>>>,
}

impl Judge {
    pub(crate) fn start() -> (Self, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let judge = Self::default();
        let own = judge.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let judge = own.clone();
                std::thread::spawn(move || judge.hear(BufReader::new(stream)));
            }
        });
        (judge, address)
    }

    /// Ignores an incomplete request, because the sender may have been killed.
    fn hear(&self, mut stream: BufReader<std::net::TcpStream>) -> Option<()> {
        let mut length = 0;
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).ok()?;
            let line = line.trim().to_lowercase();
            if let Some(n) = line.strip_prefix("content-length: ") {
                length = n.parse().ok()?;
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).ok()?;
        let message: Value = serde_json::from_slice(&body).expect("a message is JSON");
        let mut heard = self.heard.lock().expect("nobody panics here");
        for item in message["items"].as_array().expect("items") {
            let key = item["key"].as_str().expect("a key");
            let counts = heard.entry(key.to_owned()).or_default();
            match message["event"] == "problem" {
                true => counts.0 += 1,
                false => counts.1 += 1,
            }
        }
        drop(heard);
        self.messages
            .lock()
            .expect("nobody panics here")
            .push(message);
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
        stream.get_mut().write_all(answer).ok()
    }

    /// How often this webhook was notified of the start and end of a target's outages.
    pub(crate) fn of(&self, target: &str) -> (u32, u32) {
        let heard = self.heard.lock().expect("nobody panics here");
        let prefix = format!("target/{target}/outage/");
        let own = heard.iter().filter(|(key, _)| key.starts_with(&prefix));
        own.fold((0, 0), |sum, (_, counts)| {
            (sum.0 + counts.0, sum.1 + counts.1)
        })
    }
}

pub(crate) fn with_hook(targets: &Targets, count: u32, hook: SocketAddr) -> String {
    let sink = format!("alerts: [{{ name: judge, webhook: \"http://{hook}/\", timeout: 5s }}]\n");
    sink + &config(targets, count)
}

fn sender(node: &Node) -> String {
    let board = node.get("/v1/alerts");
    board["sinks"][0]["sender"]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

#[test]
fn targets_that_no_node_can_check_make_one_message_for_their_team() {
    let (judge, hook) = Judge::start();
    let mut config = format!(
        "alerts: [{{ name: judge, webhook: 'http://{hook}/', match: {{ team: pay }} }}]\n\
         defaults: {{ interval: 1s, timeout: 1s }}\ntargets:\n"
    );
    for nth in 0..6 {
        // No node has `node.exec`.
        config += &format!("- {{ name: plugin{nth}, exec: /bin/true, labels: {{ team: pay }} }}\n");
    }
    let fleet = Fleet::start(3, &config);
    let messages = || judge.messages.lock().expect("nobody panics here").clone();
    // The gaps must last for half a minute first.
    std::thread::sleep(std::time::Duration::from_secs(25));
    fleet.wait_until("the sink is notified", |_| !messages().is_empty());
    let message = &messages()[0];
    assert_eq!(message["count"], 6, "{message}");
    assert_eq!(message["state"], "unknown");
    assert_eq!(message["cause"], "All cannot be checked: unable to probe.");
}

#[test]
fn sigterm_while_connecting_to_a_sink_causes_no_recovery() {
    let (targets, (judge, hook)) = (Targets::start(), Judge::start());
    // It never completes a TLS handshake, so no request is sent.
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = mute.local_addr().expect("an address");
    let working = with_hook(&targets, 2, hook);
    let mut node =
        Node::start(&working.replace(&format!("http://{hook}"), &format!("https://{address}")));
    targets.set(0, Mode::Status503);
    let _connection = mute.accept().expect("the node connects");
    node.signal("TERM");
    assert_eq!(node.wait_end(), Some(0));

    targets.set(0, Mode::Up);
    // The sink starts to work only after the recovery, or it would rightly receive the outage.
    node.write_config(&working.replace(&hook.to_string(), "127.0.0.1:1"));
    node.spawn();
    node.wait_ready();
    node.wait("t0 is up", || node.state("t0") == "up");
    node.write_config(&working);
    node.signal("HUP");
    // A recovery of t0 would be sent no later than that of t1.
    targets.set(1, Mode::Status503);
    node.wait("the outage of t1 is notified", || judge.of("t1").0 > 0);
    targets.set(1, Mode::Up);
    node.wait("its recovery is notified", || judge.of("t1").1 > 0);
    assert_eq!(judge.of("t0"), (0, 0));
}

#[test]
fn every_outage_and_its_end_are_told_though_each_sender_is_killed() {
    let (targets, (judge, hook)) = (Targets::start(), Judge::start());
    let mut fleet = Fleet::start(3, &with_hook(&targets, 12, hook));
    fleet.wait_until("all answer alike", |fleet| fleet.agrees());
    for round in 0..4_u32 {
        let (first, second) = (round * 3, round * 3 + 1);
        targets.set(first, Mode::Status503);
        let name = format!("t{first}");
        fleet.wait_until("its outage is told", |_| judge.of(&name).0 > 0);
        // The sender is killed, so its successor must send the next alerts and recoveries.
        let who = sender(&fleet.nodes[0]);
        let at: usize = who
            .strip_prefix('n')
            .and_then(|n| n.parse().ok())
            .expect("a sender");
        fleet.nodes[at].kill();
        targets.set(first, Mode::Up);
        targets.set(second, Mode::Status503);
        let other = format!("t{second}");
        let lives = (at + 1) % 3;
        fleet.nodes[lives].wait("the successor tells", || {
            judge.of(&name).1 > 0 && judge.of(&other).0 > 0
        });
        fleet.nodes[at].spawn();
        fleet.nodes[at].wait_ready();
        targets.set(second, Mode::Up);
        fleet.wait_until("its end is told", |_| judge.of(&other).1 > 0);
    }
    let heard = judge.heard.lock().expect("nobody panics here").clone();
    let doubled = heard
        .values()
        .filter(|(begins, ends)| *begins > 1 || *ends > 1);
    // Each kill may duplicate one message that was delivered but not recorded.
    assert!(doubled.count() <= 4, "{heard:?}");
    let unpaired = heard.iter().filter(|(key, _)| key.starts_with("target/"));
    let mut unpaired = unpaired.filter(|(_, (begins, ends))| *begins == 0 || *ends == 0);
    assert_eq!(unpaired.next(), None);
}

#[test]
fn pain_7_a_sink_that_hangs_holds_up_no_check_and_no_other_sink() {
    let (targets, (judge, hook)) = (Targets::start(), Judge::start());
    // It accepts connections and never responds.
    let hangs = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = hangs.local_addr().expect("an address");
    let sinks = format!(
        "alerts:\n  - {{ name: judge, webhook: \"http://{hook}/\" }}\n  - {{ name: silent, webhook: \"http://{silent}/\", timeout: 1s }}\n"
    );
    let node = Node::start(&(sinks + &config(&targets, 3)));
    node.wait("all are up", || node.count("up") == 3);
    targets.set(1, Mode::Status503);
    node.wait("the judge hears", || judge.of("t1").0 == 1);
    let lost = "roundsman_alerts_total{sink=\"silent\",result=\"lost\"}";
    node.wait("the loss is counted", || node.metric(lost) >= 1.0);
    let failing = "roundsman_alert_sink_failing{sink=\"silent\"}";
    node.wait("it is said", || node.metric(failing) == 1.0);
    assert!(node.log().contains("alert not delivered"));
    let checks = node.metric("roundsman_checks_total{result=\"passed\"}");
    node.wait("checks go on", || {
        node.metric("roundsman_checks_total{result=\"passed\"}") > checks + 5.0
    });
    assert_eq!(judge.of("t1"), (1, 0));
}

#[test]
fn silences_acknowledgements_and_tests_go_through_the_command_line() {
    let (targets, (judge, hook)) = (Targets::start(), Judge::start());
    let node = Node::start(&with_hook(&targets, 3, hook));
    node.wait("all are up", || node.count("up") == 3);
    let ask = |words: &[&str]| {
        let output = node.ask(words);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let wrong = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {wrong}");
        text
    };
    assert!(ask(&["alert", "test", "judge"]).contains("delivered"));
    assert_eq!(judge.of("roundsman test").0, 1);
    assert!(!node.ask(&["alert", "test", "nobody"]).status.success());
    ask(&["silence", "t1", "--for", "1h", "--why", "a new disk"]);
    assert!(ask(&["silence", "list"]).contains("a new disk"));
    targets.set(1, Mode::Status503);
    targets.set(2, Mode::Status503);
    node.wait("t2 is told", || judge.of("t2").0 == 1);
    node.wait("t1 is down", || node.state("t1") == "down");
    assert!(ask(&["explain", "t1"]).contains("notifications suppressed: in silence"));
    assert_eq!(judge.of("t1"), (0, 0));
    let listed = node.get("/api/v2/silences");
    let id = listed[0]["id"].as_str().expect("an id");
    ask(&["silence", "end", id]);
    node.wait("t1 is told after the silence", || judge.of("t1").0 == 1);
    ask(&["ack", "t1", "--by", "eve"]);
    assert!(ask(&["explain", "t1"]).contains("acknowledged by eve"));
}

/// An Alertmanager without receivers.
struct Manager {
    child: Child,
    address: SocketAddr,
    _folder: tempfile::TempDir,
}

impl Manager {
    fn start() -> Option<Self> {
        let Some(program) = std::env::var_os("ROUNDSMAN_TEST_ALERTMANAGER") else {
            testkit::skip("needs alertmanager");
            return None;
        };
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("am.yml");
        std::fs::write(
            &file,
            "route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n",
        )
        .expect("a config");
        let address = free_address();
        let child = Command::new(program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.path={}", folder.path().display()))
            .arg(format!("--web.listen-address={address}"))
            .arg("--cluster.listen-address=")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("it starts");
        Some(Self {
            child,
            address,
            _folder: folder,
        })
    }

    fn alerts(&self) -> Option<Vec<Value>> {
        let url = format!("http://{}/api/v2/alerts", self.address);
        let text = ureq::get(url)
            .call()
            .ok()?
            .body_mut()
            .read_to_string()
            .ok()?;
        serde_json::from_str(&text).ok()
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn alertmanager_has_one_alert_that_stays_over_a_takeover_and_is_resolved() {
    let Some(manager) = Manager::start() else {
        return;
    };
    let targets = Targets::start();
    let sink = format!(
        "alerts: [{{ name: am, alertmanager: \"http://{}\" }}]\n",
        manager.address
    );
    let mut fleet = Fleet::start(3, &(sink + &config(&targets, 6)));
    fleet.wait_until("all answer alike", |fleet| fleet.agrees());
    fleet.wait_until("it answers", |_| manager.alerts().is_some());
    targets.set(2, Mode::Status503);
    let count = || manager.alerts().map_or(0, |alerts| alerts.len());
    fleet.wait_until("the alert is there", |_| count() == 1);
    let before = manager.alerts().expect("it answers").remove(0);
    assert_eq!(before["labels"]["target"], "t2");
    let who = sender(&fleet.nodes[0]);
    let at: usize = who
        .strip_prefix('n')
        .and_then(|n| n.parse().ok())
        .expect("a sender");
    fleet.nodes[at].kill();
    let lives = &fleet.nodes[(at + 1) % 3];
    lives.wait("its successor repeats it", || {
        let alerts = manager.alerts().unwrap_or_default();
        assert!(alerts.len() <= 1, "a second alert: {alerts:?}");
        let updated = alerts.first().map(|alert| alert["updatedAt"].clone());
        updated.is_some_and(|updated| updated != before["updatedAt"])
    });
    let after = manager.alerts().expect("it answers").remove(0);
    assert_eq!(after["fingerprint"], before["fingerprint"]);
    assert_eq!(after["startsAt"], before["startsAt"]);
    targets.set(2, Mode::Up);
    lives.wait("it is resolved", || count() == 0);
}

#[test]
fn amtool_silences_a_node_and_lists_what_it_did() {
    let Some(amtool) = std::env::var_os("ROUNDSMAN_TEST_AMTOOL") else {
        return testkit::skip("needs amtool");
    };
    let targets = Targets::start();
    let node = Node::start(&config(&targets, 1));
    let http = node.directory.path().join("http.yml");
    let authorization = format!("authorization: {{ credentials: {TOKEN} }}\n");
    std::fs::write(&http, authorization).expect("a file");
    let ask = |words: &[&str]| {
        let output = Command::new(&amtool)
            .arg(format!("--alertmanager.url=http://{}", node.address))
            .arg(format!("--http.config.file={}", http.display()))
            .args(words)
            .output()
            .expect("it runs");
        let wrong = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {wrong}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let id = ask(&[
        "silence",
        "add",
        "target=~t.*",
        "--comment=disk",
        "--author=eve",
        "-d",
        "1h",
    ]);
    let id = id.trim();
    let listed = ask(&["silence", "query"]);
    assert!(listed.contains(id) && listed.contains("eve"), "{listed}");
    let held = || node.get("/v1/targets/t0/explain")["quiet"]["id"] == *id;
    node.wait("it holds", held);
    assert_eq!(node.get("/v1/targets/t0")["quiet"]["kind"], "silence");
    // A request without the token gets an error that explains the cause.
    let output = Command::new(&amtool)
        .arg(format!("--alertmanager.url=http://{}", node.address))
        .args(["silence", "expire", id])
        .output()
        .expect("it runs");
    let wrong = String::from_utf8_lossy(&output.stderr);
    assert!(
        wrong.contains("401") && !wrong.contains("consumer"),
        "{wrong}"
    );
    ask(&["silence", "expire", id]);
    node.wait("it is over", || !held());
    assert!(!ask(&["silence", "query"]).contains(id));
}
