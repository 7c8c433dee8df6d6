mod endpoints;
mod reference;

use serde_json::Value;

use crate::tests::{import_text, import_valid, write};
use crate::{Counts, Imported, Source};

/// Imports a directory with `files`, and checks that the result is a valid config.
fn directory(files: &[(&str, &str)]) -> Imported {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), files);
    import_valid(Source::Gatus, &[folder.path().to_owned()])
}

fn imported(text: &str) -> Imported {
    directory(&[("config.yaml", text)])
}

/// Checks that the output contains each of `parts`, ignoring line breaks and indentation.
#[track_caller]
fn assert_contains(found: &Imported, parts: &[&str]) {
    let flat = Vec::from_iter(found.config.split_whitespace()).join(" ");
    for part in parts {
        assert!(flat.contains(part), "{part}\n{}", found.config);
    }
}

const RICH: &str = r#"
storage: { type: sqlite }
web: { port: 8080 }
ui: { dark-mode: true, header: Shop status }
maintenance: { start: "23:00", duration: 1h, timezone: Europe/Amsterdam, every: [Monday, Thursday] }
alerting:
  slack:
    webhook-url: https://hooks.example/all
    default-alert: { failure-threshold: 2, send-on-resolved: true, minimum-reminder-interval: 1h }
    overrides:
      - { group: pay, webhook-url: "https://hooks.example/pay" }
      - { group: unused, webhook-url: "https://hooks.example/unused" }
  email: { from: a@b.example, password: secret, host: mail.example, port: 465, to: x@b.example, client: { insecure: true } }
endpoints:
  - name: shop
    url: https://shop.example/
    interval: 30s
    client: { insecure: true, timeout: 5s, tls: { certificate-file: /no/cert, private-key-file: /no/key } }
    ui: { badge: { response-time: { thresholds: [1, 2, 3, 4, 5] } } }
    conditions: ["[STATUS] == any(200, 302)", "[BODY].state == up", "[RESPONSE_TIME] < 300", "[CERTIFICATE_EXPIRATION] > 48h"]
    alerts: [{ type: slack, description: Call Kim }, { type: email, failure-threshold: 6 }]
    maintenance-windows: [{ start: "01:30", duration: 30m }]
  - name: shop
    group: pay
    url: tcp://db.example:5432
    conditions: ["[CONNECTED] == true"]
    alerts: [{ type: slack }, { type: slack, provider-override: { webhook-url: "https://hooks.example/own" } }]
  - name: zone
    url: 192.0.2.53
    dns: { query-name: shop.example, query-type: A }
    conditions: ["[DNS_RCODE] == NXDOMAIN"]
  - { name: console, url: "ssh://a.example", ssh: { username: "" }, conditions: ["[CONNECTED] == true"] }
external-endpoints:
  - { name: backup, token: abc, heartbeat: { interval: 24h } }
"#;

#[test]
fn endpoints_keep_their_conditions_alerts_and_maintenance_windows() {
    let found = imported(RICH);
    assert_contains(
        &found,
        &[
            "defaults: { interval: 1m, timeout: 10s, fall: 1, rise: 1 }",
            "status_page: title: Shop status targets:",
            "- name: slack slack: { url: https://hooks.example/all } states: [down, unknown, up] remind: 1h match: none",
            "user: a@b.example password: secret tls: { verify: false } states: [down, unknown] after: 2m match: none",
            "rise: 2 notify: [slack, email]",
            "- name: slack 2 slack: { url: https://hooks.example/pay } states: [down, unknown, up] remind: 1h match: none",
            "notify: [slack 2, slack 3]",
            "- name: slack 3 slack: { url: https://hooks.example/own }",
            "cron: \"0 23 * * 1,4\" for: 1h zone: Europe/Amsterdam match: target: [shop, shop (pay), zone, console, backup] - name: maintenance 2 cron: \"30 1 * * *\" for: 30m match: { target: shop }",
            "headers: { User-Agent: Gatus/1.0 } tls: { verify: false, cert_file: \"/no/cert\", key_file: \"/no/key\" }",
            // The 302 would stop the probe from following the redirect.
            "status: 200 body: json: - path: \"$.state\" equals: up cert_valid_for: 48h latency: \"300ms\"",
            "interval: 30s timeout: 5s labels: { description: Call Kim } fall: 2 rise: 2",
            "tcp: db.example:5432",
            "expect: { code: NXDOMAIN } timeout: 2s",
            "address: a.example:22",
            "push: { every: 1d, token: abc }",
        ],
    );
    let expected = Counts {
        exact: 4,
        with_warnings: 1,
        weaker: 0,
        left_out: 0,
    };
    assert_eq!(
        (found.counts, found.left_out.len()),
        (expected, 1),
        "{:?}",
        found.left_out
    );
}

#[test]
fn an_unknown_key_is_reported_in_every_mapping() {
    fn mappings(value: &Value, pointer: String, all: &mut Vec<String>) {
        for (at, item) in value.as_array().into_iter().flatten().enumerate() {
            mappings(item, format!("{pointer}/{at}"), all);
        }
        for (key, item) in value.as_object().into_iter().flatten() {
            mappings(item, format!("{pointer}/{key}"), all);
        }
        all.extend(value.is_object().then_some(pointer));
    }
    let mut tree = crate::yaml("", RICH).unwrap().unwrap().into_value();
    let mut pointers = Vec::new();
    mappings(&tree, String::new(), &mut pointers);
    assert!(pointers.len() > 25, "{pointers:?}");
    for (at, pointer) in pointers.iter().enumerate() {
        tree.pointer_mut(pointer).unwrap()[format!("planted{at:02}")] = false.into();
    }
    let found = imported(&tree.to_string());
    for (at, pointer) in pointers.iter().enumerate() {
        let key = format!("planted{at:02}");
        let count = found.left_out.iter().filter(|it| it.contains(&key)).count();
        assert_eq!(count, 1, "{pointer}: {:?}", found.left_out);
    }
}

#[test]
fn variables_stay_variables_without_a_default() {
    let found = imported(
        r#"
# $IN_A_COMMENT
alerting: { slack: { webhook-url: ${HOOK} } }
endpoints:
  - name: ${APP}
    url: https://${PATH}:$port/${DIR:-health}
    interval: ${EVERY}
    headers: { Authorization: Bearer $TOKEN, Price: $$5 $$HOME }
    conditions: ["[STATUS] == ${CODE}", "[BODY].version == ${VERSION}", "[BODY] == pat(*$$)"]
    alerts: [{ type: slack, failure-threshold: ${FALL} }]
  - { name: db, url: "tcp://${DB}", conditions: ["[CONNECTED] == true"] }
"#,
    );
    assert_contains(
        &found,
        &[
            "are set: APP, CODE, DB, EVERY, FALL, HOOK, PATH, TOKEN, VERSION, port #",
            r#"url: "https://${PATH}:${port}/${DIR:-health}""#,
            r#"Authorization: "Bearer ${TOKEN}" Price: "$$5 $$HOME""#,
            r#"matches: "\\x24\\s*$""#,
            r#"equals: "${VERSION}""#,
            r#"interval: "${EVERY}" fall: "${FALL}""#,
            r#"tcp: "${DB}""#,
        ],
    );
    assert_eq!(found.counts.left_out, 0, "{}", found.config);
}

#[test]
fn a_directory_is_merged_as_gatus_merges_it() {
    let endpoint = |name: &str| {
        format!(
            "shared: &shared {{ url: 'tcp://a:1', conditions: ['[CONNECTED] == true'] }}\n\
             endpoints: [{{ name: {name}, <<: *shared, alerts: [{{ type: slack }}] }}]"
        )
    };
    let found = directory(&[
        ("a/deep/one.yml", &endpoint("one")),
        ("b.yaml", &endpoint("two")),
        ("..data/b.yaml", &endpoint("copy")),
        ("c.json", &endpoint("json")),
        ("empty.yaml", "# nothing"),
        (
            "hook.yaml",
            "alerting: { slack: { webhook-url: 'https://a.example/' } }",
        ),
        (
            "more.yaml",
            "alerting: { slack: { webhook-url: 'https://b.example/', default-alert: { failure-threshold: 7 } } }",
        ),
    ]);
    let config = found.parsed();
    let targets = Vec::from_iter(config.targets.iter().map(|it| (&*it.name, it.rule.fall)));
    assert_eq!(targets, [("one", 7), ("two", 7)]);
    assert_contains(
        &found,
        &["https://a.example/", "'alerting.slack.webhook-url' of"],
    );
    assert_eq!(found.left_out.len(), 1, "{:?}", found.left_out);
}

#[test]
fn a_custom_provider_keeps_its_body() {
    let found = imported(
        r#"
alerting:
  custom:
    url: https://hooks.example/
    method: POST
    body: '{"text": "[ALERT_TRIGGERED_OR_RESOLVED]: [ENDPOINT_GROUP] [ENDPOINT_NAME] [ENDPOINT_URL] [ALERT_DESCRIPTION] [RESULT_ERRORS] [RESULT_CONDITIONS]"}'
    placeholders: { ALERT_TRIGGERED_OR_RESOLVED: { TRIGGERED: firing } }
  googlechat: { webhook-url: "https://chat.example/" }
  discord: { webhook-url: "https://discord.example/" }
endpoints:
  - { name: a, url: "tcp://a:1", conditions: ["[CONNECTED] == true"], alerts: [{ type: custom }, { type: googlechat }] }
"#,
    );
    let config = found.parsed();
    assert_eq!(config.alerting.sinks.len(), 3, "{}", found.config);
    assert_contains(
        &found,
        &[
            "'RESOLVED' if event == 'recovery' else 'firing'",
            "notify: [custom, googlechat]",
        ],
    );
}

#[test]
fn an_output_that_is_invalid_only_as_a_whole_has_errors() {
    let endpoint = |at| {
        format!(
            "{{ name: n{at}, url: 'tcp://a:1', conditions: ['[CONNECTED] == true'], \
             alerts: [{{ type: slack, provider-override: {{ webhook-url: 'http://a/{at}' }} }}] }}"
        )
    };
    let endpoints = Vec::from_iter((0..101).map(endpoint)).join(", ");
    let text = format!("alerting: {{ slack: {{}} }}\nendpoints: [{endpoints}]");
    let found = import_text(Source::Gatus, &text).unwrap();
    assert!(
        found.errors[0].message.contains("too many sinks"),
        "{:?}",
        found.errors
    );
}

#[test]
fn a_duplicate_key_or_a_second_document_is_an_error() {
    for text in [
        "endpoints: []\nendpoints: []",
        "endpoints: []\n---\nendpoints: []",
    ] {
        for source in [Source::Gatus, Source::Prometheus] {
            let errors = import_text(source, text).unwrap_err();
            assert!(errors[0].line > 1, "{text}: {errors:?}");
        }
    }
}
