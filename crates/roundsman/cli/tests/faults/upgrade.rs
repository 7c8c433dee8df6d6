//! A rolling upgrade from the real program of the last release during outages, and the way back from a backup.
//!
//! The test follows the procedure in the manual, and observes only the targets, a webhook and
//! the API. [`Scenario`] checks that no healthy target is reported as down, and that the targets that
//! it creates through the API before and during the upgrade survive.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use testkit::webhook::Webhook;

use crate::fleet::{DETECTION, Fleet, INTERVAL, always_fails};
use crate::loopback::GAP_MAX;
use crate::network::{NODES, Network};
use crate::scenario::{Outage, SHORT, Scenario};
use crate::support::client::{list, request};
use crate::support::node::Node;
use crate::support::process::{released, run};
use crate::support::targets::Mode;

/// The target that is silenced, and down during the whole upgrade.
const SILENCED: usize = SHORT.targets - 1;
/// The target whose outage is notified before the upgrade, and ends after it.
const OPEN: usize = SHORT.targets - 2;

#[test]
#[ignore = "builds the released program"]
fn from_the_last_release_and_back() {
    let mut upgrade = Upgrade::start();
    let api_sink = Webhook::default();
    let token = upgrade.create_items(&api_sink);
    let silence = upgrade.silence(SILENCED);
    upgrade.begin_a_lasting_outage(OPEN);
    let outage = upgrade.record_an_outage();
    upgrade.scenario.fail(SILENCED);
    let known = Known {
        items: upgrade.read_items(outage.target),
        token,
        silence,
        outage,
    };
    let backup = upgrade.scenario.fleet.nodes[0].backup();

    upgrade.replace_all(testkit::roundsman!(), "upgraded");

    known.assert_on(&upgrade.scenario.fleet);
    upgrade.restore(OPEN);
    let old = upgrade.old.clone();
    let mut fleet = upgrade.end();
    assert_eq!(api_sink.outages(&format!("t{OPEN}")), (1, 1));

    go_back(&mut fleet, old, &backup);

    known.assert_on(&fleet);
}

/// Follows "Going back to the previous release" in `docs/guides/backup.md`.
fn go_back(fleet: &mut Fleet, old: String, backup: &str) {
    for node in &mut fleet.nodes {
        node.stop();
        std::fs::remove_dir_all(node.data()).expect("a data directory");
    }
    let mut restore = Command::new(&old);
    restore.args(["restore", backup, "--data-dir"]);
    run(restore.arg(fleet.nodes[0].data())).success();

    fleet.program = old;
    (0..NODES).for_each(|nth| fleet.start_one(nth));
    fleet.nodes.iter().for_each(Node::wait_ready);
    fleet.wait_agreement(Instant::now());
}

/// What the released nodes knew before the upgrade.
struct Known {
    /// See [`Upgrade::read_items`].
    items: Vec<(String, String, Value)>,
    token: String,
    silence: Value,
    outage: RecordedOutage,
}

impl Known {
    fn assert_on(&self, fleet: &Fleet) {
        for node in &fleet.nodes {
            for (path, pointer, before) in &self.items {
                let after = node.get(path);
                assert_eq!(
                    after.pointer(pointer),
                    Some(before),
                    "{}: {path}#{pointer}",
                    node.name
                );
            }

            let headers = [("Authorization", &*format!("Bearer {}", self.token))];
            let response = request("GET", &node.url("/v1/tokens"), &headers, "");
            assert_eq!(response.status, 200, "{}: {response:?}", node.name);

            let silences = node.get("/api/v2/silences");
            let is_kept =
                |it: &Value| it["id"] == self.silence && it["status"]["state"] == "active";
            assert!(
                list(&silences).iter().any(is_kept),
                "{}: {silences}",
                node.name
            );

            self.outage.assert_on(node);
        }
    }
}

/// What the API reported about a finished outage.
struct RecordedOutage {
    target: usize,
    transitions: Vec<[Value; 3]>,
    down_ms: i64,
}

impl RecordedOutage {
    fn assert_on(&self, node: &Node) {
        let target = self.target;
        let history = node.get(&format!("/v1/targets/t{target}/history"));
        assert_eq!(transitions(&history), self.transitions, "{}", node.name);

        let uptime = node.get(&format!("/v1/targets/t{target}/uptime?over=24h"));
        let report = node.get(&format!("/v1/report?from=2020-01-01&target=t{target}"));
        for figures in [&uptime, &report["total"]["without_maintenance"]] {
            let down_ms = figures["down_ms"].as_i64().expect("a number");
            let context = format!("{}: {} ms, then {figures}", node.name, self.down_ms);
            assert!(down_ms.abs_diff(self.down_ms) <= 200, "{context}");
        }
    }
}

/// Sorts notifications into expected ones, duplicates and the rest.
#[derive(Default)]
struct Notifications {
    webhook: Webhook,
    /// The latest notification of each outage. Delivery is at least once, so it can be repeated if
    /// its sender is replaced at that moment.
    latest: BTreeMap<usize, String>,
    duplicates: Vec<String>,
    unexpected: Vec<String>,
}

impl Notifications {
    fn receive(&mut self) {
        self.unexpected.extend(self.webhook.take());
        let is_repeat = |it: &mut String| self.latest.values().any(|last| it.starts_with(last));
        self.duplicates
            .extend(self.unexpected.extract_if(.., is_repeat));
    }

    /// Removes one notification that starts with `expected`, if there is any.
    fn consume(&mut self, expected: &str) -> bool {
        self.receive();
        let at = self
            .unexpected
            .iter()
            .position(|it| it.starts_with(expected));
        at.map(|at| self.unexpected.remove(at)).is_some()
    }
}

struct Upgrade {
    scenario: Scenario,
    notifications: Notifications,
    /// The released program.
    old: String,
}

impl Upgrade {
    /// Starts the released nodes, and waits for the alerts of the targets that always fail.
    fn start() -> Self {
        let old = released(testkit::LAST_RELEASE);
        let notifications = Notifications::default();
        let hook = notifications.webhook.listen([127, 0, 0, 1].into());
        let sink = format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n");
        let old = old.to_str().expect("the path is UTF-8");
        let fleet = Fleet::start_with(old, &sink, Network::loopback(), SHORT.targets);
        let mut upgrade = Self {
            scenario: Scenario::observe("upgrade", fleet, SHORT),
            notifications,
            old: old.to_owned(),
        };
        for target in (0..SHORT.targets).filter(|target| always_fails(*target)) {
            upgrade.notified(target, "down");
        }
        upgrade
    }

    /// Waits for one notification, and consumes it.
    fn notified(&mut self, target: usize, state: &str) {
        let expected = format!("hook {state}: t{target} ");
        self.scenario.watch_processes();
        self.scenario.fleet.nodes[0].wait(&format!("the webhook receives `{expected}`"), || {
            self.notifications.consume(&expected)
        });
        // The other targets were notified long before any node is replaced.
        if !always_fails(target) {
            self.notifications.latest.insert(target, expected);
        }
    }

    fn begin_a_lasting_outage(&mut self, target: usize) {
        self.scenario.fail(target);
        self.notified(target, "down");
        // No node is replaced during this delivery, so a repeat is an error.
        self.notifications.latest.remove(&target);
    }

    /// Requires the notification of an outage, ends the outage, and requires its recovery.
    fn recover(&mut self, outage: Outage) {
        self.notified(outage.target, "down");
        self.restore(outage.target);
    }

    fn restore(&mut self, target: usize) {
        self.scenario.fleet.targets.set(target, Mode::Up);
        self.notified(target, "up");
        for node in &self.scenario.fleet.nodes {
            let path = format!("/v1/targets/t{target}");
            node.wait("the target is up again", || {
                node.get_or_null(&path)["state"] == "up"
            });
        }
    }

    /// Returns the silence's ID.
    fn silence(&self, target: usize) -> Value {
        let time = |offset| SystemTime::now() + Duration::from_secs(offset);
        let time = |offset| testkit::rfc3339::format(time(offset));
        let body = json!({
            "matchers": [{ "name": "target", "value": format!("t{target}"), "isRegex": false }],
            "startsAt": time(0),
            "endsAt": time(3_600),
            "createdBy": "test",
            "comment": "must survive the upgrade",
        });
        let node = &self.scenario.fleet.nodes[0];
        let created = node.post_json("/api/v2/silences", &body).expect("it runs");
        assert_eq!(created.status, 200, "{created:?}");
        created.json()["silenceID"].clone()
    }

    /// Creates a paused target, a sink, a notice and a token, and returns the token's value.
    fn create_items(&self, sink: &Webhook) -> String {
        let send = |method: &str, path: &str, body: Value| {
            let response = self.scenario.fleet.nodes[0].send(method, path, &body.to_string());
            assert!(matches!(response.status, 200 | 201), "{path}: {response:?}");
            response.json()
        };
        let url = self.scenario.fleet.targets.url(SHORT.targets);
        send("PUT", "/v1/targets/kept", json!({ "http": url }));
        send("POST", "/v1/pauses", json!({ "targets": ["kept"] }));
        let url = format!("http://{}/", sink.listen([127, 0, 0, 1].into()));
        send("PUT", "/v1/sinks/kept", json!({ "webhook": url }));
        let notice = json!({ "title": "kept", "text": "Looking" });
        send("POST", "/v1/notices", notice);
        let token = json!({ "name": "kept", "role": "admin" });
        let created = send("POST", "/v1/tokens", token);
        created["token"].as_str().expect("a value").to_owned()
    }

    /// Returns the path, JSON pointer and value of fields of those items and of this target's
    /// outage. Whole responses would differ, because a release adds fields.
    fn read_items(&self, target: usize) -> Vec<(String, String, Value)> {
        let mut items = Vec::new();
        let mut read = |path: &str, parent: &str, keys: &[&str]| {
            let response = self.scenario.fleet.nodes[0].get(path);
            for key in keys {
                let pointer = format!("{parent}/{key}");
                let Some(value) = response.pointer(&pointer) else {
                    panic!("{path} lacks {pointer}: {response}");
                };
                items.push((path.to_owned(), pointer, value.clone()));
            }
        };
        read("/v1/targets/kept", "", &["address", "state"]);
        read("/v1/pauses", "/items/0", &["target", "since", "until"]);
        read("/v1/sinks/kept", "", &["settings"]);
        read("/v1/notices", "/items/0", &["title", "updates/0/text"]);
        let path = format!("/v1/incidents?target=t{target}");
        read(&path, "/items/0", &["began_at", "ended_at", "reason"]);
        items
    }

    fn record_an_outage(&mut self) -> RecordedOutage {
        let outage = self.scenario.outage(None);
        let all = Vec::from_iter(0..NODES);
        self.scenario
            .expect_down("all nodes run", outage, &all, DETECTION);
        self.scenario.sleep(INTERVAL * 3);
        self.recover(outage);
        self.scenario.sleep(INTERVAL * 2);
        let get = |part: &str| {
            let path = format!("/v1/targets/t{}/{part}", outage.target);
            self.scenario.fleet.nodes[0]
                .try_get(&path)
                .expect("it runs")
                .json()
        };
        let recorded = RecordedOutage {
            target: outage.target,
            transitions: transitions(&get("history")),
            down_ms: get("uptime?over=24h")["down_ms"]
                .as_i64()
                .expect("a number"),
        };
        assert_eq!(recorded.transitions.len(), 3, "up, down and up again");
        assert!(recorded.down_ms > 2_000);
        recorded
    }

    /// Replaces each node with `program`, just after one of its targets has started to fail.
    fn replace_all(&mut self, program: &str, change: &str) {
        program.clone_into(&mut self.scenario.fleet.program);
        for nth in 0..NODES {
            let what = format!("n{nth} {change}");
            let others: Vec<usize> = (0..NODES).filter(|other| *other != nth).collect();
            let from = Instant::now();
            let outage = self.scenario.outage(Some(nth));
            self.scenario.fleet.nodes[nth].stop();
            self.scenario.expect_down(&what, outage, &others, DETECTION);
            self.scenario.fleet.start_one(nth);
            self.scenario.watch_processes();
            self.scenario.fleet.nodes[nth].wait_ready();
            self.scenario.expect_agreement(&what, Instant::now());
            self.recover(outage);
            self.scenario.expect_gaps(&what, from, GAP_MAX);
        }
    }

    fn end(mut self) -> Fleet {
        // A notification can be held back for this long, to be grouped with others.
        self.scenario.sleep(Duration::from_secs(15));
        self.notifications.receive();
        for duplicate in &self.notifications.duplicates {
            self.scenario
                .report
                .note(&format!("duplicate: {duplicate}"));
        }
        let what = "false, outdated or silenced alerts";
        self.scenario
            .report
            .none(what, &self.notifications.unexpected);
        self.scenario.end()
    }
}

fn transitions(history: &Value) -> Vec<[Value; 3]> {
    let transitions = history["transitions"].as_array().into_iter().flatten();
    transitions
        .map(|it| ["at", "from", "to"].map(|key| it[key].clone()))
        .collect()
}
