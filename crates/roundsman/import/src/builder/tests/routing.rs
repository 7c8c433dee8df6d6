use base::Rng;
use config::Config;
use model::alerting::{Kind, Matcher, Patterns};
use regex::Regex;
use serde_json::{Value, json};

use super::{endpoint, imported, parsed_with, pick};
use crate::{Imported, Source};

const SINKS: [&str; 3] = ["slack", "discord", "mattermost"];

fn gatus(endpoints: &[Value]) -> Imported {
    let hooks = SINKS.map(|name| (name, json!({ "webhook-url": "http://a/" })));
    let input = json!({ "alerting": Value::from_iter(hooks), "endpoints": endpoints });
    imported(Source::Gatus, &input)
}

fn selected<'c>(config: &'c Config, matchers: &[Matcher]) -> Vec<&'c str> {
    let patterns = Patterns(|pattern, text| {
        let whole = Regex::new(&format!("^(?:{pattern})$"));
        whole.unwrap().is_match(text)
    });
    let targets = config.targets.iter();
    let targets = targets.filter(|it| {
        matchers
            .iter()
            .all(|m| m.selects(it, Kind::Outage, patterns))
    });
    targets.map(|it| &*it.name).collect()
}

fn notified<'c>(config: &'c Config, name: &str) -> Vec<&'c str> {
    let mut sinks = config.alerting.sinks.iter().map(|it| &it.sink);
    let sink = sinks.find(|it| &*it.name == name);
    let targets = config.targets.iter().filter(|target| {
        sink.is_some_and(|sink| {
            sink.is_routed(target.notify(), |it| {
                it.selects(target, Kind::Outage, Patterns::default())
            })
        })
    });
    targets.map(|it| &*it.name).collect()
}

/// An endpoint with labels that are easily confused with each other or with built-in ones.
fn generated(rng: &mut Rng, name: &str) -> Value {
    let values = ["a", "b", "n0", "true", "", "${X}"];
    let mut keys = json!({ "extra-labels": {}, "group": pick(rng, &["a", "a", "b", "c", ""]) });
    if rng.chance(5) {
        keys["group"] = "${X}".into();
    }
    for _ in 0..rng.below(2) {
        let names = [
            "team",
            "a.b",
            "a_b",
            "group",
            "target",
            "name",
            "notify-slack",
        ];
        keys["extra-labels"][pick(rng, &names)] = pick(rng, &values).into();
    }
    let sinks = SINKS.into_iter().filter(|_| rng.chance(50));
    keys["alerts"] = sinks.map(|name| json!({ "type": name })).collect();
    if rng.chance(40) {
        keys["maintenance-windows"] = json!([{ "start": "01:00", "duration": "1h" }]);
    }
    endpoint(name, keys)
}

#[test]
fn each_sink_and_window_selects_exactly_the_targets_of_the_input() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let names = Vec::from_iter((0..2 + rng.below(4)).map(|at| format!("n{at}")));
        let endpoints = Vec::from_iter(names.iter().map(|name| generated(&mut rng, name)));
        let found = gatus(&endpoints);
        let (config, text) = (parsed_with(&found, Some("a")), &found.config);
        let expected = |has: &dyn Fn(&Value) -> bool| {
            let own = endpoints.iter().filter(|it| has(it));
            Vec::from_iter(own.map(|it| it["name"].as_str().unwrap()))
        };
        for sink in SINKS {
            let alert = json!({ "type": sink });
            let lists = |it: &Value| it["alerts"].as_array().unwrap().contains(&alert);
            assert_eq!(notified(&config, sink), expected(&lists), "{text}");
        }
        let windows = config.alerting.windows.iter();
        let covered = Vec::from_iter(windows.flat_map(|it| selected(&config, &it.of)));
        let has_window = |it: &Value| it["maintenance-windows"].is_array();
        assert_eq!(covered, expected(&has_window), "{text}");
    }
}

#[test]
fn a_target_that_is_added_to_the_file_notifies_the_default_of_kuma() {
    let config = json!({ "type": "slack", "slackwebhookURL": "http://a/" });
    let input = json!({
        "notification": [{ "id": 1, "name": "phone", "is_default": 1, "config": config }],
        "monitor": [{ "id": 1, "name": "printer", "url": "http://a/" }],
    });
    let mut found = imported(Source::Kuma, &input);
    found.config += "  - { name: later, tcp: 'a:1' }\n";
    assert_eq!(notified(&found.parsed(), "phone"), ["later"]);
}

#[test]
fn a_target_without_room_for_a_label_is_routed_by_name() {
    let labels = Value::from_iter((0..64).map(|at| (format!("l{at}"), "a")));
    let alerts = json!([{ "type": "slack", "enabled": "$X" }]);
    let found = gatus(&[
        endpoint("a", json!({ "alerts": alerts, "extra-labels": labels })),
        endpoint("b", json!({ "alerts": alerts })),
        endpoint("c", json!({})),
    ]);
    assert_eq!(notified(&found.parsed(), "slack"), ["a", "b"]);
}

#[test]
fn a_variable_switches_a_target_an_alert_and_a_window_when_the_config_is_loaded() {
    let input = json!({
        "alerting": {
            "slack": { "webhook-url": "http://a/", "default-alert": { "enabled": "$X" } },
            "discord": { "webhook-url": "http://a/", "default-alert": { "enabled": false } },
        },
        "maintenance": { "enabled": "${X}", "start": "01:00", "duration": "1h" },
        "endpoints": [
            endpoint("a", json!({ "enabled": "${X}" })),
            endpoint("b", json!({ "alerts": [{ "type": "slack" }, { "type": "discord", "enabled": "$X" }] })),
        ],
    });
    let found = imported(Source::Gatus, &input);
    assert_eq!(found.counts.exact, 2, "{}", found.config);
    for value in [None, Some(""), Some("true"), Some("false")] {
        let (config, is_on) = (parsed_with(&found, value), value != Some("false"));
        assert_eq!(config.targets[0].paused, !is_on);
        assert_eq!(notified(&config, "slack") == ["b"], is_on);
        assert_eq!(notified(&config, "discord") == ["b"], value == Some("true"));
        let covered = selected(&config, &config.alerting.windows[0].of);
        assert_eq!(covered.len(), if is_on { 2 } else { 0 });
    }
}
