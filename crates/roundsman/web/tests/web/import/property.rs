//! Imports generated setups into generated nodes.
//!
//! Names are drawn from small sets, so that they collide. A sink is therefore identified by its URL, and a
//! window by its length. The expected effects come from the generated values alone.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::NodeHandle;
use axum::Router;
use base::Rng;
use config::replicated::Resolved;
use config::status_page::StatusPage;
use health::alerting::{Kind, Patterns};
use serde_json::{Value, json};
use service::published::public_name;
use service::targets::routing::receives_outages;

use super::import;
use crate::schema::{call, put};
use crate::user::{User, node, private};

const TARGETS: [&str; 8] = ["a", "b", "c", "d", "e", "f.g", "fxg", "h"];
const SINKS: [&str; 3] = ["slack", "mattermost", "spare"];
const WINDOWS: [&str; 2] = ["maintenance", "patches"];
const GROUPS: [&str; 2] = ["web", "db"];

/// Where the outages of a target go, which windows cover it, and the titles of the pages that show it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Effects {
    urls: BTreeSet<String>,
    pub(super) hours: BTreeSet<u64>,
    pub(super) pages: BTreeSet<String>,
}

/// The effects of each target, as the node evaluates them.
pub(super) fn observe(handle: &NodeHandle) -> BTreeMap<String, Effects> {
    let items = handle.items();
    let patterns = Patterns(notify::pattern_matches);
    let mut all = BTreeMap::new();
    for row in handle.view().rows(None) {
        let target = row.definition();
        let mut effects = Effects::default();
        if public_name(&StatusPage::default(), row).is_some() {
            effects.pages.insert("by label".to_owned());
        }
        for (_, item) in ["alerts", "maintenance", "status_page", "status_pages"]
            .iter()
            .flat_map(|it| items.section(it))
        {
            match &item.resolved {
                Some(Ok(Resolved::Sink(it))) if receives_outages(&it.sink, &target) => {
                    let settings = config::items::sink::long_form(&item.settings);
                    effects
                        .urls
                        .extend(settings["slack"]["url"].as_str().map(str::to_owned));
                }
                Some(Ok(Resolved::Window(it)))
                    if it
                        .of
                        .iter()
                        .all(|it| it.selects(&target, Kind::Outage, patterns)) =>
                {
                    effects.hours.insert(it.duration.as_secs() / 3_600);
                }
                Some(Ok(Resolved::Page(it))) if public_name(it, row).is_some() => {
                    effects.pages.insert(it.title.to_string());
                }
                _ => {}
            }
        }
        all.insert(row.name().to_owned(), effects);
    }
    all
}

fn some<T>(rng: &mut Rng, all: impl IntoIterator<Item = T>) -> Vec<T> {
    all.into_iter().filter(|_| rng.chance(45)).collect()
}

fn url(rng: &mut Rng, sink: &str) -> String {
    format!("https://192.0.2.2/{sink}/{}", rng.below(2))
}

/// Fills a node, and returns what its filters give to a target of each group.
async fn populate(rng: &mut Rng, router: &Router) -> [Effects; 2] {
    let add = async |path: String, settings: Value| {
        let reply = put(router, &path, &settings).await;
        assert!(reply.status.is_success(), "{}", reply.text);
    };
    let mut by_group = <[Effects; 2]>::default();
    let mut deleted = Vec::new();
    let sinks = some(rng, SINKS);
    for name in &sinks {
        let url = url(rng, name);
        let (mut sink, groups) = match rng.below(4) {
            0 => (json!({}), 0..2),
            1 => (json!({ "match": { "group": GROUPS[0] } }), 0..1),
            _ => (json!({ "match": "none", "default": rng.chance(50) }), 0..0),
        };
        if groups.is_empty() && rng.chance(50) {
            deleted.push(name);
        }
        for effects in &mut by_group[groups] {
            effects.urls.insert(url.clone());
        }
        sink["slack"] = url.into();
        add(format!("/v1/sinks/{name}"), sink).await;
    }
    for name in some(rng, WINDOWS) {
        let hours = 1 + rng.below(3);
        by_group[1].hours.insert(hours);
        let window = json!({ "cron": "0 1 * * *", "for": format!("{hours}h"), "match": { "group": GROUPS[1] } });
        add(format!("/v1/maintenance/{name}"), window).await;
    }
    for name in some(rng, TARGETS) {
        let target = json!({
            "tcp": "192.0.2.1:1", "group": GROUPS[rng.below(2) as usize],
            "notify": some(rng, &sinks), "labels": { "status_page": rng.chance(15) },
        });
        add(format!("/v1/targets/{name}"), target).await;
    }
    for name in deleted {
        call(router, "DELETE", &format!("/v1/sinks/{name}"), "").await;
    }
    by_group
}

struct Source {
    urls: [String; 2],
    hours: [u64; 2],
    checks: Vec<Check>,
}

/// Its numbers are indexes.
struct Check {
    name: &'static str,
    group: usize,
    sinks: Vec<usize>,
    windows: Vec<usize>,
}

impl Source {
    fn generate(rng: &mut Rng) -> Self {
        let is_global = rng.chance(50);
        let names = some(rng, TARGETS).into_iter().chain(["always"]);
        let checks = names.map(|name| Check {
            name,
            group: rng.below(2) as usize,
            sinks: some(rng, 0..2),
            windows: (0..2)
                .filter(|&at| is_global && at == 0 || rng.chance(40))
                .collect(),
        });
        Self {
            checks: checks.collect(),
            urls: [0, 1].map(|at| url(rng, SINKS[at])),
            hours: [(); 2].map(|()| 1 + rng.below(3)),
        }
    }

    fn gatus(&self) -> Value {
        let window =
            |at: usize| json!({ "start": "01:00", "duration": format!("{}h", self.hours[at]) });
        let global = self
            .checks
            .iter()
            .all(|it| it.windows.contains(&0))
            .then_some(0);
        let endpoints = self.checks.iter().map(|check| {
            let alerts = check.sinks.iter().map(|&at| json!({ "type": SINKS[at] }));
            let windows = check.windows.iter().copied().filter(|&at| Some(at) != global);
            json!({
                "name": check.name, "group": GROUPS[check.group],
                "url": "tcp://192.0.2.1:1", "conditions": ["[CONNECTED] == true"],
                "alerts": Value::from_iter(alerts), "maintenance-windows": Value::from_iter(windows.map(window)),
            })
        });
        let providers = [0, 1].map(|at| (SINKS[at], json!({ "webhook-url": self.urls[at] })));
        json!({ "alerting": Value::from_iter(providers), "maintenance": global.map(window), "endpoints": Value::from_iter(endpoints) })
    }

    fn kuma(&self) -> Value {
        let mut tables = BTreeMap::<&str, Vec<Value>>::new();
        let mut insert = |table, row| tables.entry(table).or_default().push(row);
        for id in [0, 1] {
            let config = json!({ "type": "slack", "slackwebhookURL": self.urls[id] });
            insert(
                "notification",
                json!({ "id": id, "name": SINKS[id], "is_default": id, "config": config }),
            );
            insert(
                "monitor",
                json!({ "id": id, "name": GROUPS[id], "type": "group" }),
            );
            insert(
                "maintenance",
                json!({ "id": id, "title": WINDOWS[id], "strategy": "cron", "cron": "0 1 * * *", "duration": self.hours[id] * 3_600 }),
            );
        }
        for (id, check) in (2..).zip(&self.checks) {
            insert(
                "monitor",
                json!({ "id": id, "name": check.name, "parent": check.group, "type": "port", "hostname": "192.0.2.1", "port": 1 }),
            );
            for sink in &check.sinks {
                insert(
                    "monitor_notification",
                    json!({ "monitor_id": id, "notification_id": sink }),
                );
            }
            for window in &check.windows {
                insert(
                    "monitor_maintenance",
                    json!({ "monitor_id": id, "maintenance_id": window }),
                );
            }
        }
        json!(tables)
    }
}

#[tokio::test]
async fn old_targets_keep_their_effects_and_new_ones_get_those_of_their_source() {
    for seed in 0..24 {
        let mut rng = Rng::new(seed);
        let (handle, router) = node(private);
        let user = User::sign_in(&router, "ada-token").await;
        let by_group = populate(&mut rng, &router).await;
        for _ in 0..2 {
            let source = Source::generate(&mut rng);
            let file = if rng.chance(40) {
                source.gatus()
            } else {
                source.kuma()
            }
            .to_string();
            let mut expected = observe(&handle);
            import(&user, file.as_bytes()).await;

            let actual = observe(&handle);
            for check in &source.checks {
                let mut effects = by_group[check.group].clone();
                effects
                    .urls
                    .extend(check.sinks.iter().map(|&at| source.urls[at].clone()));
                effects
                    .hours
                    .extend(check.windows.iter().map(|&at| source.hours[at]));
                // Whether a new target is published depends on whether its page exists.
                effects.pages.clone_from(&actual[check.name].pages);
                expected.entry(check.name.to_owned()).or_insert(effects);
            }
            assert_eq!(actual, expected, "seed {seed}: {file}");
            let repeat = super::upload(&user, file.as_bytes()).await;
            assert!(
                repeat.text.contains(">0 items will be added"),
                "seed {seed}: {file}"
            );
        }
    }
}
