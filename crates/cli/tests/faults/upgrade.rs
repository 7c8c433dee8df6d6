//! A rolling upgrade from the real program of the last release, and a rollback, during outages.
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
use crate::support::process::{released, run};
use crate::support::targets::Mode;

/// The target that is silenced, and down during the whole upgrade.
const SILENCED: usize = SHORT.targets - 1;
/// The same for the rollback, with a silence from the new version.
const SILENCED_LATER: usize = SHORT.targets - 2;
/// The target whose outage is notified before the rollback, and ends after it.
const OPEN: usize = SHORT.targets - 3;
/// The same for the upgrade.
const OPEN_EARLIER: usize = SHORT.targets - 4;

#[test]
#[ignore = "builds the released program"]
fn from_the_last_release_and_back() {
    let mut upgrade = Upgrade::start();
    upgrade.silence(SILENCED);
    upgrade.begin_a_lasting_outage(OPEN_EARLIER);
    let recorded_by_old = upgrade.record_an_outage();
    upgrade.scenario.fail(SILENCED);

    upgrade.replace_all(testkit::roundsman!(), "upgraded");

    upgrade.expect_silences();
    upgrade.expect_history(&recorded_by_old);
    upgrade.restore(OPEN_EARLIER);

    let api_sink = Webhook::default();
    let token = upgrade.create_items(&api_sink);
    upgrade.silence(SILENCED_LATER);
    upgrade.scenario.fail(SILENCED_LATER);
    upgrade.begin_a_lasting_outage(OPEN);
    let recorded_by_new = upgrade.record_an_outage();
    let outages = [recorded_by_old.target, recorded_by_new.target, OPEN];
    let items = upgrade.read_items(outages);

    upgrade.roll_back();

    for (path, pointer, before) in &items {
        let lost = upgrade.on_each_node(path, |after| after.pointer(pointer) == Some(before));
        upgrade
            .scenario
            .report
            .none(&format!("changes of {path}#{pointer}"), &lost);
    }
    let bearer = format!("Bearer {token}");
    for node in &upgrade.scenario.fleet.nodes {
        let response = request(
            "GET",
            &node.url("/v1/tokens"),
            &[("Authorization", bearer.as_str())],
            "",
        );
        assert_eq!(response.status, 200, "{}: {response:?}", node.name);
    }
    upgrade.expect_silences();
    upgrade.expect_history(&recorded_by_old);
    upgrade.expect_history(&recorded_by_new);
    upgrade.restore(OPEN);
    upgrade.end();
    assert_eq!(api_sink.outages(&format!("t{OPEN}")), (1, 1));
}

/// What the API reported about a finished outage.
struct RecordedOutage {
    target: usize,
    transitions: Vec<[Value; 3]>,
    down_ms: i64,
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
    silence_ids: Vec<Value>,
}

impl Upgrade {
    /// Starts the released nodes, and waits for the alerts of the targets that always fail.
    fn start() -> Self {
        let old = released(testkit::LAST_RELEASE);
        let notifications = Notifications::default();
        let hook = notifications.webhook.listen([127, 0, 0, 1].into());
        let sink = format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n");
        let old = old.to_str().expect("the path is UTF-8");
        let fleet = Fleet::start_with(old, &sink, Network::loopback(), SHORT.targets, &[]);
        let mut upgrade = Self {
            scenario: Scenario::observe("upgrade", fleet, SHORT),
            notifications,
            old: old.to_owned(),
            silence_ids: Vec::new(),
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

    fn silence(&mut self, target: usize) {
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
        self.silence_ids.push(created.json()["silenceID"].clone());
    }

    fn expect_silences(&mut self) {
        let lost = self.on_each_node("/api/v2/silences", |silences| {
            let mut active = list(silences);
            active.retain(|it| it["status"]["state"] == "active");
            let is_active = |id: &Value| active.iter().any(|it| it["id"] == *id);
            self.silence_ids.iter().all(is_active)
        });
        self.scenario.report.none("lost silences", &lost);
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

    /// Returns the path, JSON pointer and value of fields of those items and of these targets'
    /// outages. Whole responses would differ, because a release adds fields.
    fn read_items(&self, outages: [usize; 3]) -> Vec<(String, String, Value)> {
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
        for target in outages {
            let path = format!("/v1/incidents?target=t{target}");
            read(&path, "/items/0", &["began_at", "ended_at", "reason"]);
        }
        items
    }

    /// Follows the downgrade steps in `docs/reference/compatibility.md`.
    fn roll_back(&mut self) {
        let old = self.old.clone();
        let validate = |file: String| {
            let mut command = Command::new(&old);
            run(command.arg("validate").arg(file).env("NODE_NAME", "n0")).success();
        };
        let nodes = &self.scenario.fleet.nodes;
        nodes[0].backup();
        validate(nodes[0].write("export.yaml", nodes[0].cli(&["export"]).success()));
        for node in nodes {
            validate(node.config());
            node.cli(&["reload"]).success();
        }
        self.replace_all(&old, "rolled back");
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
            self.scenario.fleet.start_one(nth, &[]);
            self.scenario.watch_processes();
            self.scenario.fleet.nodes[nth].wait_ready();
            self.scenario.expect_agreement(&what, Instant::now());
            self.recover(outage);
            self.scenario.expect_gaps(&what, from, GAP_MAX);
        }
    }

    /// Returns the responses to `path` that are not as expected.
    fn on_each_node(&self, path: &str, is_expected: impl Fn(&Value) -> bool) -> Vec<String> {
        let nodes = self.scenario.fleet.nodes.iter();
        let responses = nodes.map(|node| (&node.name, node.get(path)));
        responses
            .filter(|(_, response)| !is_expected(response))
            .map(|(name, response)| format!("{name}: {response}"))
            .collect()
    }

    fn expect_history(&mut self, recorded: &RecordedOutage) {
        let target = format!("/v1/targets/t{}", recorded.target);
        let lost = self.on_each_node(&format!("{target}/history"), |history| {
            transitions(history) == recorded.transitions
        });
        self.scenario.report.none("changed state histories", &lost);

        let before = recorded.down_ms;
        // The history is stored in tenths of a second.
        let lost = self.on_each_node(&format!("{target}/uptime?over=24h"), |uptime| {
            let after = uptime["down_ms"].as_i64();
            after.is_some_and(|after| (after - before).abs() <= 200)
        });
        let what = format!("downtimes other than {before} ms");
        self.scenario.report.none(&what, &lost);
        let report = format!("/v1/report?from=2020-01-01&target=t{}", recorded.target);
        let lost = self.on_each_node(&report, |report| {
            let after = report["total"]["without_maintenance"]["down_ms"].as_i64();
            after.is_some_and(|after| (after - before).abs() <= 200)
        });
        self.scenario
            .report
            .none(&format!("reported {what}"), &lost);
    }

    fn end(mut self) {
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
        self.scenario.end();
    }
}

fn transitions(history: &Value) -> Vec<[Value; 3]> {
    let transitions = history["transitions"].as_array().into_iter().flatten();
    transitions
        .map(|it| ["at", "from", "to"].map(|key| it[key].clone()))
        .collect()
}
