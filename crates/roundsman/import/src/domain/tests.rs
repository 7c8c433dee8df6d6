//! Imports of domain expiry settings.

use model::alerting::{Kind, Matcher, Patterns};
use probes::target::target_to_json;
use serde_json::{Value, json};

use crate::Source;
use crate::tests::import_text;

/// For each `domain` target: its domain, its warning period, whether it is paused, and the
/// sinks that receive its warnings at once. Also returns the number of other targets.
fn domains(source: Source, text: &str) -> (Value, usize) {
    let imported = import_text(source, text).unwrap();
    let config = imported.parsed();
    let warnings = imported.left_out.concat();
    assert!(!warnings.contains("not imported"), "{warnings}");
    let plan = config.alerting.plan(base::Wall(0), true);
    let patterns = Patterns(|pattern, text| {
        let whole = regex::Regex::new(&format!("^(?:{pattern})$"));
        whole.unwrap().is_match(text)
    });
    let mut found = Vec::new();
    for target in &config.targets {
        let json = target_to_json(target);
        let selects = |it: &Matcher| it.selects(target, Kind::Domain, patterns);
        let sinks = plan.sinks.iter().filter(|it| it.subscriptions.warning);
        let sinks = sinks.filter(|it| it.after.is_zero() && it.is_routed(target.notify(), selects));
        let sinks = Vec::from_iter(sinks.map(|it| &*it.name));
        if let Some(domain) = json["domain"]["name"].as_str() {
            let period = &json["warn"]["domain_valid_for"];
            found.push(json!([domain, period, target.paused, sinks]));
        }
    }
    let others = config.targets.len() - found.len();
    (found.into(), others)
}

#[test]
fn gatus_conditions_become_one_target_for_each_domain_whose_sinks_get_warnings() {
    let text = r#"
alerting:
  slack: { webhook-url: "http://127.0.0.1:1/a" }
  discord: { webhook-url: "http://127.0.0.1:1/b" }
endpoints:
  - { name: a, url: "https://www.example.co.uk/x", alerts: [{ type: slack }],
      conditions: ["[STATUS] == 200", "[DOMAIN_EXPIRATION] > 720h"] }
  - { name: b, url: "tcp://db.example.co.uk:1", interval: 1h, alerts: [{ type: discord }],
      conditions: ["1440h <= [DOMAIN_EXPIRATION]"] }
  - { name: c, url: "https://example.org", enabled: false, conditions: ["[DOMAIN_EXPIRATION] > 720h"] }
"#;
    let expected = json!([
        ["example.co.uk", "60d", false, ["slack", "discord"]],
        ["example.org", null, true, []],
    ]);
    assert_eq!(domains(Source::Gatus, text), (expected, 1));
}

#[test]
fn a_higher_failure_threshold_does_not_delay_a_domains_warning() {
    let text = r#"
alerting:
  slack: { webhook-url: "http://127.0.0.1:1/a" }
  discord: { webhook-url: "http://127.0.0.1:1/b" }
endpoints:
  - { name: a, url: "https://example.org", conditions: ["[DOMAIN_EXPIRATION] > 720h"],
      alerts: [{ type: discord }, { type: slack, failure-threshold: 4 }] }
"#;
    let expected = json!([["example.org", null, false, ["discord", "slack"]]]);
    assert_eq!(domains(Source::Gatus, text), (expected, 0));
}

#[test]
fn kuma_notifications_become_one_target_for_each_domain() {
    let hook = |id: u32, name: &str| {
        let config = json!({ "type": "slack", "slackwebhookURL": "http://127.0.0.1:1/" });
        json!({ "id": id, "name": name, "config": config.to_string() })
    };
    let monitor = |id: u32, kind: &str, column: &str, host: &str, is_on: bool| {
        json!({
            "id": id, "name": format!("m{id}"), "type": kind, column: host,
            "domainExpiryNotification": is_on, "notificationIDList": { (1 + id % 2).to_string(): true },
        })
    };
    let backup = json!({
        "version": "2.1", "notificationList": [hook(1, "even"), hook(2, "odd")],
        "monitorList": [
            monitor(1, "http", "url", "https://www.example.org/", true),
            monitor(2, "ping", "hostname", "mail.example.org", true),
            monitor(3, "ping", "hostname", "example.net", true),
            monitor(4, "http", "url", "https://example.com/", false),
            monitor(5, "ping", "hostname", "192.0.2.1", true),
            monitor(6, "ping", "hostname", "nas.lan", true),
        ],
    });
    let expected = json!([
        ["example.net", "21d", false, ["odd"]],
        ["example.org", "21d", false, ["even", "odd"]],
    ]);
    assert_eq!(domains(Source::Kuma, &backup.to_string()), (expected, 6));
}

#[test]
fn a_variable_enables_a_domain_only_if_it_enables_all_of_its_endpoints() {
    let endpoint = |host: &str, enabled: &str| {
        format!(
            "  - {{ name: {host}, url: 'https://{host}', enabled: '{enabled}', conditions: ['[DOMAIN_EXPIRATION] > 720h'] }}\n"
        )
    };
    let endpoints = [
        ("a.example.com", "${ON}"),
        ("a.example.org", "${ON}"),
        ("b.example.org", "${OTHER}"),
    ];
    let text = format!(
        "endpoints:\n{}",
        endpoints.map(|(host, on)| endpoint(host, on)).concat()
    );
    let imported = import_text(Source::Gatus, &text).unwrap();
    let env = |name: &str| (name == "ON").then(|| "false".to_owned());
    let config = config::parse("imported", &imported.config, &env).unwrap();
    let paused = Vec::from_iter(config.targets.iter().map(|it| it.paused));
    assert_eq!(paused, [true, false]);
}
