use std::fs;

use crate::*;

/// Imports `files`, given as names and contents, and checks that the result is a valid config.
fn imported(source: Source, files: &[(&str, &str)]) -> Imported {
    let folder = tempfile::tempdir().unwrap();
    let paths = files.iter().map(|(name, text)| {
        let path = folder.path().join(name);
        fs::write(&path, text).unwrap();
        path
    });
    let paths: Vec<PathBuf> = paths.collect();
    let given = paths.iter().filter(|path| !path.ends_with("targets.json"));
    let given: Vec<PathBuf> = given.cloned().collect();
    let imported = import(source, &given).unwrap();
    let read = config::parse("config", &imported.config, &|_| None);
    read.unwrap_or_else(|errors| panic!("{errors:#?}\n{}", imported.config));
    imported
}

#[test]
fn kuma_monitors_are_read_from_a_backup_and_from_the_database() {
    let backup = r#"{"version": "1.23", "notificationList": [{"id": 1}], "monitorList": [
        {"id": 1, "name": "Home", "type": "group"},
        {"id": 2, "name": "Files", "type": "keyword", "url": "https://files.example", "keyword": "a.b", "parent": 1,
         "interval": 20, "maxretries": 3, "accepted_statuscodes": ["200-299", "401"], "headers": "{\"A\": \"b\"}",
         "tags": [{"name": "Infra", "value": ""}], "active": 1},
        {"id": 3, "name": "DB", "type": "port", "hostname": "db.example", "port": 5432, "url": "https://", "active": 0},
        {"id": 4, "name": "Router", "type": "ping", "hostname": "192.0.2.1"},
        {"id": 6, "name": "Job", "type": "push", "interval": 3600, "pushToken": "abc"},
        {"id": 5, "name": "Box", "type": "docker"}]}"#;
    let expected = r#"defaults: { interval: 60s, timeout: 48s, fall: 1, rise: 1 }

targets:
  - name: Files
    group: Home
    http:
      url: https://files.example
      headers: { A: b }
      expect:
        status: [200-299, 401]
        body: { matches: "a\\.b" }
    interval: 20s
    timeout: 16s
    fall: 4
    labels: { Infra: "true" }
  - name: DB
    tcp: db.example:5432
    paused: true
  - name: Router
    icmp: "192.0.2.1"
  # Job is a push target: send its heartbeats to /v1/push/Job?token=abc&status=up
  - name: Job
    push: { every: 3600s, token: abc }
  # Box (docker) is skipped because its type is not supported
"#;
    let found = imported(Source::Kuma, &[("backup.json", backup)]);
    let expected = expected.replace("[200-299, 401]", "[\"200-299\", 401]");
    assert_eq!(found.config, expected, "{}", found.config);
    let rows = r#"[{"id":2,"name":"Files","type":"http","url":"https://files.example","ignore_tls":1,
        "upside_down":0,"accepted_statuscodes_json":"[\"200-299\"]","interval":60,"active":1}]"#;
    let found = imported(Source::Kuma, &[("monitor.json", rows)]);
    assert!(
        found.config.contains("tls: { verify: false }"),
        "{}",
        found.config
    );
    assert!(!found.config.contains("status"), "{}", found.config);
}

#[test]
fn a_module_file_is_referenced_unchanged() {
    let found = imported(
        Source::Blackbox,
        &[("blackbox.yml", "modules: { web: { prober: http } }")],
    );
    assert!(
        found.config.contains("\nprobe_modules: "),
        "{}",
        found.config
    );
}

#[test]
fn an_error_names_the_file_with_the_wrong_format() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "a: 1").unwrap();
    for source in [
        Source::Gatus,
        Source::Kuma,
        Source::Blackbox,
        Source::Prometheus,
    ] {
        let errors = import(source, &[file.path().to_owned()]).unwrap_err();
        let name = file.path().display().to_string();
        assert_eq!(&*errors[0].file, name, "{source:?}: {errors:?}");
    }
}

#[test]
fn yaml_syntax_in_names_and_values_stays_text() {
    let name = "a: b # c\n- x: \"y\" 'z' {{ no }}";
    let monitor = serde_json::json!([{ "name": name, "type": "http", "url": "http://a.example/?q=#x",
        "headers": { "X-Odd": "yes", "X-Other": "1: 2" } }]);
    let found = imported(Source::Kuma, &[("a.json", &monitor.to_string())]);
    let config = config::parse("", &found.config, &|_| None).unwrap();
    assert_eq!(*config.targets[0].name, *name.replace('\n', " "));
}

/// The YAML generated for a single monitor or endpoint.
fn target_of(source: Source, text: &str) -> String {
    let text = match source {
        Source::Gatus => format!("endpoints: [{text}]"),
        _ => format!("[{text}]"),
    };
    let config = imported(source, &[("a.yaml", &text)]).config;
    let (_, targets) = config.split_once("targets:\n").expect("targets");
    targets.to_owned()
}

#[test]
fn kuma_monitors_keep_their_request_settings() {
    let one = |rest: &str| target_of(Source::Kuma, &format!(r#"{{"name": "my job", {rest}}}"#));
    for (rest, part) in [
        (
            r#""type": "dns", "hostname": "a.example", "port": 5353, "dns_resolve_server": "192.0.2.1, 192.0.2.2",
               "conditions": "[{\"variable\":\"record\",\"operator\":\"equals\",\"value\":\"192.0.2.9\"}]""#,
            "server: \"192.0.2.1:5353\"\n      expect: { matches: \"^192\\\\.0\\\\.2\\\\.9$\" }",
        ),
        (
            r#""type": "dns", "hostname": "192.0.2.1", "dns_resolve_type": "PTR""#,
            "name: \"1.2.0.192.in-addr.arpa\"",
        ),
        (
            r#""type": "http", "url": "http://a/", "auth_method": "mtls""#,
            "paused: true",
        ),
        (
            r#""type": "http", "url": "http://a/", "method": "POST", "body": "a=b", "httpBodyEncoding": "form""#,
            "Content-Type: application/x-www-form-urlencoded",
        ),
        // Kuma has no variables, so every `$` is literal.
        (
            r#""type": "http", "url": "http://a/", "basic_auth_user": "u", "basic_auth_pass": "a$$b${HOME}""#,
            "password: \"a$$$$b$${HOME}\"",
        ),
        (
            r#""type": "push", "push_token": "abc""#,
            "/v1/push/my%20job?token=abc&status=up",
        ),
        (
            r#""type": "json-query", "url": "http://a/", "jsonPath": "s", "jsonPathOperator": "contains", "expectedValue": "o.k""#,
            "matches: \"o\\\\.k\"",
        ),
    ] {
        let yaml = one(rest);
        assert!(yaml.contains(part), "{rest}\n{yaml}");
    }
    let backup = r#"{"proxyList": [{"id": 1, "protocol": "http", "host": "p.example", "port": 3128}],
        "monitorList": [{"name": "a", "type": "http", "url": "http://a/", "proxyId": 1}]}"#;
    let found = imported(Source::Kuma, &[("backup.json", backup)]).config;
    assert!(found.contains("proxy: http://p.example:3128"), "{found}");
}

#[test]
fn notification_routing_is_preserved() {
    let kuma = r#"{"notificationList": [{"id": 1, "name": "My phone",
          "config": "{\"type\":\"telegram\",\"telegramBotToken\":\"t\",\"telegramChatID\":-17}"}],
        "monitorList": [{"name": "a", "type": "http", "url": "http://a/", "notificationIDList": {"1": true}}]}"#;
    let found = imported(Source::Kuma, &[("backup.json", kuma)]).config;
    let expected = "alerts:\n  - name: My phone\n    telegram: { token: t, chat: \"-17\" }\n";
    assert!(found.contains(expected), "{found}");
}
