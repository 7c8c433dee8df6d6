//! Applies generated edits to generated setups, and compares the warnings with what really changes.
//!
//! The setups share one node, and the label `case` keeps them apart. The test finds out who is notified by letting
//! every target fail before and after the edits.

use std::collections::{BTreeMap, BTreeSet};

use base::Rng;
use serde_json::{Map, Value, json};
use testkit::webhook::Webhook;

use super::{job, put, start};
use crate::support::node::Node;

/// A node accepts 100 sinks.
const CASES: usize = 45;
const TARGETS: usize = 3;
const VALUES: [&str; 3] = ["a", "b.c", "d e"];

/// The pairs of a sink, page or suppression and the name of a target to which it applies.
type Pairs = BTreeSet<(String, String)>;

struct Fleet {
    node: Node,
    webhook: Webhook,
    rng: Rng,
    /// The present title of each target.
    titles: BTreeMap<String, String>,
    sinks: Vec<String>,
    /// The request that ends each window, silence and pause.
    suppressions: Vec<(&'static str, String, Value)>,
}

fn target_name(case: usize, index: usize) -> String {
    format!("t{case}x{index}x")
}

fn case_of(target: &str) -> &str {
    target[1..].split('x').next().expect("a case")
}

impl Fleet {
    fn value(&mut self) -> &'static str {
        VALUES[self.rng.below(3) as usize]
    }

    /// Draws a definition and stores it. Returns the warnings.
    fn define(&mut self, case: usize, index: usize) -> Vec<String> {
        let name = target_name(case, index);
        let title = format!("{name} {}", self.value());
        let labels = json!({ "case": case.to_string() });
        let mut keys = json!({ "title": title, "labels": labels, "notify": [], "interval": "1s" });
        if self.rng.chance(80) {
            keys["group"] = self.value().into();
        }
        if self.rng.chance(80) {
            keys["labels"]["team"] = self.value().into();
        }
        if self.rng.chance(25) {
            keys["notify"] = json!([format!("sink{case}a")]);
        }

        self.titles.insert(name.clone(), title);
        put(&self.node, &format!("/v1/targets/{name}"), &job(&keys))
    }

    /// Draws the values that a filter accepts for each of its labels.
    fn filter(&mut self, case: usize) -> Map<String, Value> {
        let mut filter = Map::from_iter([("case".to_owned(), json!([case.to_string()]))]);
        for _ in 0..=self.rng.below(2) {
            let label = ["group", "team", "team", "name"][self.rng.below(4) as usize];
            let values = [self.value(), self.value()];
            let titles = (0..TARGETS).flat_map(|index| {
                values.map(|value| format!("{} {value}", target_name(case, index)))
            });

            let accepted = if label == "name" {
                BTreeSet::from_iter(titles).into_iter().collect()
            } else {
                BTreeSet::from(values).into_iter().collect()
            };
            filter.insert(label.to_owned(), accepted);
        }
        filter
    }

    fn add_sinks_and_page(&mut self, case: usize, url: &str) {
        for suffix in ["a", "b"] {
            let name = format!("sink{case}{suffix}");
            let filter = if self.rng.chance(15) {
                json!("none")
            } else {
                self.filter(case).into()
            };
            let sink = json!({ "webhook": url, "match": filter });
            put(&self.node, &format!("/v1/sinks/{name}"), &sink);
            self.sinks.push(name);
        }

        let page = json!({ "match": self.filter(case) });
        put(&self.node, &format!("/v1/status-pages/page{case}"), &page);
    }

    /// Adds a window, a silence or a pause. A target shows only one suppression, so each case has one.
    fn add_suppression(&mut self, case: usize) {
        let filter = self.filter(case);
        let end = match self.rng.below(4) {
            0 => {
                let labels =
                    json!({ "labels": { "case": case.to_string(), "group": self.value() } });
                self.node.send("POST", "/v1/pauses", &labels.to_string());
                ("POST", "/v1/resume".to_owned(), labels)
            }
            1 => ("DELETE", self.add_silence(&filter), Value::Null),
            _ => {
                let path = format!("/v1/maintenance/window{case}");
                let window = json!({ "cron": "* * * * *", "for": "1h", "match": filter });
                put(&self.node, &path, &window);
                ("DELETE", path, Value::Null)
            }
        };
        self.suppressions.push(end);
    }

    /// Adds a silence, which may negate a label, and returns its path.
    fn add_silence(&mut self, filter: &Map<String, Value>) -> String {
        let matchers = Vec::from_iter(filter.iter().map(|(label, values)| {
            let values: Vec<String> = serde_json::from_value(values.clone()).expect("texts");
            let is_equal = label == "case" || self.rng.chance(70);
            json!({ "name": label, "value": values.join("|"), "isRegex": true, "isEqual": is_equal })
        }));
        let silence = json!({
            "matchers": matchers, "createdBy": "ada", "comment": "work",
            "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z",
        });

        let posted = self
            .node
            .send("POST", "/api/v2/silences", &silence.to_string());
        let id = posted.json()["silenceID"].clone();
        format!("/api/v2/silence/{}", id.as_str().expect("an ID"))
    }

    fn report(&self, name: &str, exit: u8) {
        let path = format!("/v1/push/{name}?token=k3v9x2m7q1w8&exit={exit}");
        assert_eq!(self.node.post(&path), Some(200), "{name}");
    }

    /// Sends a heartbeat of every generated target, and waits until all have `state`.
    fn report_all(&self, exit: u8, state: &str) {
        let names = Vec::from_iter(self.titles.keys());
        std::thread::scope(|scope| {
            for part in names.chunks(10) {
                scope.spawn(move || part.iter().for_each(|name| self.report(name, exit)));
            }
        });

        for name in names {
            self.node.wait_state(name, state);
        }
    }

    /// The alerts or recoveries in the messages after the first `skipped`.
    fn received(&self, skipped: usize, is_problem: bool) -> Pairs {
        let mut pairs = Pairs::new();
        for message in &self.webhook.messages()[skipped..] {
            let items = message["items"].as_array().expect("items");
            let items = items
                .iter()
                .filter(|_| (message["event"] == "problem") == is_problem);
            for item in items {
                let [sink, name] = [&message["sink"], &item["name"]].map(Value::as_str);
                pairs.insert((sink.expect("text").into(), name.expect("text").into()));
            }
        }
        pairs
    }

    /// Lets every target fail and recover, and returns who was notified of which.
    fn notified(&self) -> Pairs {
        let skipped = self.webhook.messages().len();
        self.report_all(1, "down");

        // Every sink receives this later outage, and its earlier alerts before that.
        self.report("last", 1);
        self.node.wait("every sink has the last alert", || {
            let received = self.received(skipped, true);
            let of_last = received.iter().filter(|(_, target)| target == "last");
            of_last.count() == self.sinks.len()
        });
        let mut alerts = self.received(skipped, true);

        self.report("last", 0);
        self.node.wait_state("last", "up");
        self.report_all(0, "up");
        self.node.wait("all alerts have ended", || {
            self.received(skipped, false) == alerts
        });

        alerts.retain(|(_, target)| target != "last");
        alerts
    }

    /// The targets that are in a window, silenced, paused or published.
    fn suppressed_and_published(&self) -> Pairs {
        let mut pairs = Pairs::new();
        for (name, title) in &self.titles {
            let target = self.node.get(&format!("/v1/targets/{name}"));
            if !target["quiet"].is_null() || !target["pause"].is_null() {
                pairs.insert(("suppression".to_owned(), name.clone()));
            }

            let page = format!("page{}", case_of(name));
            if self.node.text(&format!("/status/{page}")).contains(title) {
                pairs.insert((page, name.clone()));
            }
        }
        pairs
    }
}

/// The sink, page or suppression that a warning is about, and whether it gains the target.
fn read_warning(warning: &str) -> Option<(String, bool)> {
    let is_named =
        warning.starts_with("the notification") || warning.starts_with("the status page");
    let owner = if is_named {
        warning.split('\'').nth(1)?
    } else {
        "suppression"
    };

    let is_gained = warning.contains(" now ");
    (is_gained || warning.contains(" no longer ")).then(|| (owner.to_owned(), is_gained))
}

#[test]
fn the_warnings_of_generated_edits_equal_the_real_difference() {
    let first_seed = std::env::var("ROUNDSMAN_FIRST_SEED").unwrap_or_default();
    let (webhook, address) = Webhook::start();
    let mut fleet = Fleet {
        node: start("targets: []"),
        webhook,
        rng: Rng::new(first_seed.parse().unwrap_or(1)),
        titles: BTreeMap::new(),
        sinks: Vec::new(),
        suppressions: Vec::new(),
    };
    let targets = || (0..CASES).flat_map(|case| (0..TARGETS).map(move |index| (case, index)));

    (0..CASES).for_each(|case| fleet.add_sinks_and_page(case, &format!("http://{address}/")));
    targets().for_each(|(case, index)| drop(fleet.define(case, index)));
    let last = job(&json!({ "notify": fleet.sinks, "interval": "1s" }));
    put(&fleet.node, "/v1/targets/last", &last);

    let mut before = fleet.notified();
    (0..CASES).for_each(|case| fleet.add_suppression(case));
    before.extend(fleet.suppressed_and_published());

    let [mut lost, mut gained] = [Pairs::new(), Pairs::new()];
    for (case, index) in targets() {
        let warnings = fleet.define(case, index);
        for (owner, is_gained) in warnings.iter().filter_map(|it| read_warning(it)) {
            let pairs = if is_gained { &mut gained } else { &mut lost };
            pairs.insert((owner, target_name(case, index)));
        }
    }

    let mut after = fleet.suppressed_and_published();
    for (method, path, body) in &fleet.suppressions {
        fleet.node.send(method, path, &body.to_string());
    }
    after.extend(fleet.notified());

    assert_eq!(lost, &before - &after);
    assert_eq!(gained, &after - &before);
    for kind in ["sink", "page", "suppression"] {
        let has_kind = |pairs: &Pairs| pairs.iter().any(|(owner, _)| owner.starts_with(kind));
        assert!(has_kind(&lost) && has_kind(&gained), "{kind}");
    }
}
