//! Rolling upgrades from the real binary of each release, on the same data directories.
//!
//! The tests follow the procedure in the cluster guide, and observe only the targets, a webhook and
//! the API. [`Scenario`] checks that no healthy target is reported as down, and that the targets that
//! it creates through the API before and during the upgrade survive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use testkit::webhook::Webhook;

use crate::fleet::{DETECTION, Fleet, INTERVAL, always_fails};
use crate::loopback::GAP_MAX;
use crate::network::{NODES, Network};
use crate::scenario::{Outage, SHORT, Scenario};
use crate::support::process::released;
use crate::support::targets::Mode;

/// The target that is silenced, and down during the whole upgrade.
const SILENCED: usize = SHORT.targets - 1;

#[test]
#[ignore = "builds the released program"]
fn from_7853938_which_has_no_alerts() {
    let mut upgrade = Upgrade::start("7853938", false);
    let recorded = upgrade.record_an_outage();
    upgrade.replace_all();
    // New config keys can be used only after all nodes are upgraded.
    for node in &upgrade.scenario.fleet.nodes {
        node.replace_config(&(node.read_config() + &upgrade.sink));
        node.signal("HUP");
    }
    upgrade.expect_alerts();
    upgrade.record_an_outage();
    upgrade.end(&recorded);
}

#[test]
#[ignore = "builds the released program"]
fn from_bc4e453() {
    upgrade_with_alerts("bc4e453");
}

#[test]
#[ignore = "builds the released program"]
fn from_f063056() {
    upgrade_with_alerts("f063056");
}

#[test]
#[ignore = "builds the released program"]
fn from_ce347832() {
    upgrade_with_alerts("ce347832");
}

fn upgrade_with_alerts(commit: &str) {
    let mut upgrade = Upgrade::start(commit, true);
    upgrade.expect_alerts();
    let silence = upgrade.silence();
    let recorded = upgrade.record_an_outage();
    upgrade.scenario.fail(SILENCED);
    upgrade.replace_all();
    let lost = upgrade.on_each_node("/api/v2/silences", |silences| {
        let mut silences = silences.as_array().into_iter().flatten();
        silences.any(|it| it["id"] == silence && it["status"]["state"] == "active")
    });
    upgrade.scenario.report.none("lost silences", &lost);
    upgrade.end(&recorded);
}

/// What the API reported about a finished outage.
struct RecordedOutage {
    target: usize,
    transitions: Vec<[Value; 3]>,
    /// `None` in a release without uptime history.
    down_ms: Option<i64>,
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
    /// The config section that sends alerts to the webhook.
    sink: String,
    /// Whether all nodes have the sink.
    has_alerts: bool,
}

impl Upgrade {
    fn start(commit: &str, has_alerts: bool) -> Self {
        let old = released(commit);
        let notifications = Notifications::default();
        let hook = notifications.webhook.listen([127, 0, 0, 1].into());
        let sink = format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]\n");
        let extra = if has_alerts { sink.as_str() } else { "" };
        let old = old.to_str().expect("the path is UTF-8");
        let fleet = Fleet::start_with(old, extra, Network::loopback(), SHORT.targets, &[]);
        Self {
            scenario: Scenario::observe(&format!("upgrade from {commit}"), fleet, SHORT),
            notifications,
            sink,
            has_alerts: false,
        }
    }

    /// Requires notifications from now on, starting with those for the targets that always fail.
    fn expect_alerts(&mut self) {
        self.has_alerts = true;
        for target in (0..SHORT.targets).filter(|target| always_fails(*target)) {
            self.notified(target, "down");
        }
    }

    /// Waits for one notification, and consumes it.
    fn notified(&mut self, target: usize, state: &str) {
        if !self.has_alerts {
            return;
        }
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

    /// Requires the notification of an outage, ends the outage, and requires its recovery.
    fn recover(&mut self, outage: Outage) {
        self.notified(outage.target, "down");
        self.scenario.fleet.targets.set(outage.target, Mode::Up);
        self.notified(outage.target, "up");
        for node in &self.scenario.fleet.nodes {
            let path = format!("/v1/targets/t{}", outage.target);
            node.wait("the target is up again", || {
                node.get_or_null(&path)["state"] == "up"
            });
        }
    }

    fn silence(&self) -> Value {
        let time = |offset| SystemTime::now() + Duration::from_secs(offset);
        let time = |offset| humantime::format_rfc3339_seconds(time(offset)).to_string();
        let body = json!({
            "matchers": [{ "name": "target", "value": format!("t{SILENCED}"), "isRegex": false }],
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
            down_ms: get("uptime?over=24h")["down_ms"].as_i64(),
        };
        assert_eq!(recorded.transitions.len(), 3, "up, down and up again");
        assert!(recorded.down_ms.map_or(!self.has_alerts, |ms| ms > 2_000));
        recorded
    }

    /// Replaces each node with today's program, just after one of its targets has started to fail.
    fn replace_all(&mut self) {
        self.scenario.fleet.program = testkit::roundsman!().to_owned();
        for nth in 0..NODES {
            let what = format!("n{nth} upgraded");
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

    fn end(mut self, recorded: &RecordedOutage) {
        let target = format!("/v1/targets/t{}", recorded.target);
        let lost = self.on_each_node(&format!("{target}/history"), |history| {
            transitions(history) == recorded.transitions
        });
        self.scenario.report.none("changed state histories", &lost);
        if let Some(before) = recorded.down_ms {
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
                // Without incidents, the downtime in the five minutes of the upgrade can only be prorated.
                let reasons = ["missing_incidents", "estimated"];
                let is_marked = reasons.iter().all(|it| report["reasons"][it].is_string());
                after.is_some_and(|after| (after - before).abs() <= 200 || is_marked && after > 0)
            });
            self.scenario
                .report
                .none(&format!("reported {what}"), &lost);
        }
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
