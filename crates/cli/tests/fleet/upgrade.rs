//! Rolling upgrades from the real binary of each release, on the same data directories.
//!
//! The tests follow the procedure in the cluster guide, and observe only the targets, a webhook and
//! the API. [`Course`] checks that no healthy target is reported as down, and that the targets that
//! it creates through the API before and during the upgrade survive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};

use crate::course::{Course, Outage, SHORT};
use crate::fleet::{DETECTION, Fleet, INTERVAL, is_ill};
use crate::ground::{Ground, NODES};
use crate::loopback::BEAT;
use crate::targets::Mood;
use crate::webhook::Inbox;

/// The target that is silenced, and down during the whole upgrade.
const SILENCED: usize = SHORT.targets - 1;

#[test]
#[ignore = "builds the released program"]
fn from_7853938_which_has_no_alerts() {
    let mut upgrade = Upgrade::start("7853938", false);
    let past = upgrade.record_an_outage();
    upgrade.replace_all();
    // New config keys can be used only after all nodes are upgraded.
    for node in &upgrade.course.fleet.nodes {
        node.extend_config(&upgrade.sink);
        node.signal("HUP");
    }
    upgrade.expect_alerts();
    upgrade.record_an_outage();
    upgrade.end(&past);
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

fn upgrade_with_alerts(commit: &str) {
    let mut upgrade = Upgrade::start(commit, true);
    upgrade.expect_alerts();
    let silence = upgrade.silence();
    let past = upgrade.record_an_outage();
    upgrade.course.fail(SILENCED);
    upgrade.replace_all();
    let lost = upgrade.on_each_node("/api/v2/silences", |silences| {
        let mut silences = silences.as_array().into_iter().flatten();
        silences.any(|it| it["id"] == silence && it["status"]["state"] == "active")
    });
    upgrade.course.report.none("lost silences", &lost);
    upgrade.end(&past);
}

/// What the API reported about a finished outage.
struct Past {
    target: usize,
    transitions: Vec<[Value; 3]>,
    /// `None` in a release without uptime history.
    down_ms: Option<i64>,
}

/// Sorts notifications into expected ones, duplicates and the rest.
#[derive(Default)]
struct Webhook {
    inbox: Inbox,
    /// The latest notification of each outage. Delivery is at least once, so it can be repeated if
    /// its sender is replaced at that moment.
    latest: BTreeMap<usize, String>,
    duplicates: Vec<String>,
    unexpected: Vec<String>,
}

impl Webhook {
    fn receive(&mut self) {
        self.unexpected.extend(self.inbox.take());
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
    course: Course,
    webhook: Webhook,
    /// The config section that sends alerts to the webhook.
    sink: String,
    /// Whether all nodes have the sink.
    has_alerts: bool,
}

impl Upgrade {
    fn start(commit: &str, has_alerts: bool) -> Self {
        let old = testkit::released(
            env!("CARGO_TARGET_TMPDIR"),
            commit,
            "roundsman",
            "roundsman",
        );
        let webhook = Webhook::default();
        let url = webhook.inbox.listen([127, 0, 0, 1].into());
        let sink = format!("alerts: [{{ name: hook, webhook: '{url}' }}]\n");
        let extra = if has_alerts { sink.as_str() } else { "" };
        let old = old.to_str().expect("the path is UTF-8");
        let fleet = Fleet::start_with(old, extra, Ground::loopback(), SHORT.targets, &[]);
        Self {
            course: Course::over(&format!("upgrade from {commit}"), fleet, SHORT),
            webhook,
            sink,
            has_alerts: false,
        }
    }

    /// Requires notifications from now on, starting with those for the targets that always fail.
    fn expect_alerts(&mut self) {
        self.has_alerts = true;
        for target in (0..SHORT.targets).filter(|target| is_ill(*target)) {
            self.notified(target, "down");
        }
    }

    /// Waits for one notification, and consumes it.
    fn notified(&mut self, target: usize, state: &str) {
        if !self.has_alerts {
            return;
        }
        let expected = format!("hook {state}: t{target} ");
        self.course.watch_processes();
        self.course.fleet.nodes[0].wait(&format!("the webhook receives `{expected}`"), || {
            self.webhook.consume(&expected)
        });
        // The other targets were notified long before any node is replaced.
        if !is_ill(target) {
            self.webhook.latest.insert(target, expected);
        }
    }

    /// Requires the notification of an outage, ends the outage, and requires its recovery.
    fn recover(&mut self, outage: Outage) {
        self.notified(outage.target, "down");
        self.course.fleet.targets.set(outage.target, Mood::Well);
        self.notified(outage.target, "up");
        for node in &self.course.fleet.nodes {
            node.wait("the target is up again", || {
                let response = node.door.get(&format!("/v1/targets/t{}", outage.target));
                response.is_some_and(|(_, target)| target["state"] == "up")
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
        let door = &self.course.fleet.nodes[0].door;
        let (status, created) = door.post("/api/v2/silences", &body).expect("it runs");
        assert_eq!(status, 200, "{created}");
        created["silenceID"].clone()
    }

    fn record_an_outage(&mut self) -> Past {
        let outage = self.course.outage(None);
        let all = Vec::from_iter(0..NODES);
        self.course.seen("all nodes run", outage, &all, DETECTION);
        self.course.rest(INTERVAL * 3);
        self.recover(outage);
        self.course.rest(INTERVAL * 2);
        let get = |part: &str| {
            let path = format!("/v1/targets/t{}/{part}", outage.target);
            self.course.fleet.nodes[0].door.get(&path).expect("it runs")
        };
        let past = Past {
            target: outage.target,
            transitions: transitions(&get("history").1),
            down_ms: get("uptime?over=24h").1["down_ms"].as_i64(),
        };
        assert_eq!(past.transitions.len(), 3, "up, down and up again");
        assert!(past.down_ms.map_or(!self.has_alerts, |ms| ms > 2_000));
        past
    }

    /// Replaces each node with today's program, just after one of its targets has started to fail.
    fn replace_all(&mut self) {
        self.course.fleet.program = testkit::roundsman!().to_owned();
        for nth in 0..NODES {
            let what = format!("n{nth} upgraded");
            let others: Vec<usize> = (0..NODES).filter(|other| *other != nth).collect();
            let from = Instant::now();
            let outage = self.course.outage(Some(nth));
            self.course.fleet.nodes[nth].leave();
            self.course.seen(&what, outage, &others, DETECTION);
            self.course.fleet.start_one(nth, &[]);
            self.course.watch_processes();
            self.course.fleet.nodes[nth].wait_ready();
            self.course.equal(&what, Instant::now());
            self.recover(outage);
            self.course.gap(&what, from, BEAT);
        }
    }

    /// Returns the responses to `path` that are not as expected.
    fn on_each_node(&self, path: &str, is_expected: impl Fn(&Value) -> bool) -> Vec<String> {
        let doors = self.course.fleet.nodes.iter().map(|node| &node.door);
        let responses = doors.map(|door| (&door.name, door.get(path).expect("it runs").1));
        responses
            .filter(|(_, response)| !is_expected(response))
            .map(|(name, response)| format!("{name}: {response}"))
            .collect()
    }

    fn end(mut self, past: &Past) {
        let target = format!("/v1/targets/t{}", past.target);
        let lost = self.on_each_node(&format!("{target}/history"), |history| {
            transitions(history) == past.transitions
        });
        self.course.report.none("changed state histories", &lost);
        if let Some(before) = past.down_ms {
            // The history is stored in tenths of a second.
            let lost = self.on_each_node(&format!("{target}/uptime?over=24h"), |uptime| {
                let after = uptime["down_ms"].as_i64();
                after.is_some_and(|after| (after - before).abs() <= 200)
            });
            let what = format!("downtimes other than {before} ms");
            self.course.report.none(&what, &lost);
        }
        // A notification can be held back for this long, to be grouped with others.
        self.course.rest(Duration::from_secs(15));
        self.webhook.receive();
        for duplicate in &self.webhook.duplicates {
            self.course.report.note(&format!("duplicate: {duplicate}"));
        }
        let what = "false, outdated or silenced alerts";
        self.course.report.none(what, &self.webhook.unexpected);
        self.course.end();
    }
}

fn transitions(history: &Value) -> Vec<[Value; 3]> {
    let transitions = history["transitions"].as_array().into_iter().flatten();
    transitions
        .map(|it| ["at", "from", "to"].map(|key| it[key].clone()))
        .collect()
}
