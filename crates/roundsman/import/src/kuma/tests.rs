//! Imports of small databases and backups.

mod verdicts;

use std::fs;
use std::path::Path;

use probes::target::target_to_json;
use rusqlite::Connection;
use serde_json::{Value, json};
use testkit::fixtures::TempFile;

use crate::tests::import_valid;
use crate::{Imported, Source, import};

fn import_path(path: &Path) -> Imported {
    let imported = import_valid(Source::Kuma, &[path.to_owned()]);
    imported.parsed();
    imported
}

fn import_json(tree: &Value) -> Imported {
    import_path(TempFile::new(tree.to_string()).path().as_ref())
}

/// Creates a table for each key, with the columns of its rows. Lists and mappings become text.
fn fill(database: &Connection, tables: &Value) {
    for (table, rows) in tables.as_object().unwrap() {
        let rows = rows.as_array().unwrap();
        let keys = rows.iter().flat_map(|row| row.as_object().unwrap().keys());
        let columns: std::collections::BTreeSet<&str> =
            keys.map(|it| &**it).chain(["id"]).collect();
        let columns = columns
            .iter()
            .map(|name| format!("value ->> '{name}' AS \"{name}\""));
        let columns = columns.collect::<Vec<_>>().join(", ");
        let create = format!("CREATE TABLE \"{table}\" AS SELECT {columns} FROM json_each(?1)");
        database
            .execute(&create, [json!(rows).to_string()])
            .unwrap();
    }
}

fn import_tables(mut tables: Value) -> Imported {
    let tree = tables.as_object_mut().unwrap();
    tree.entry("notification").or_insert(json!([]));
    tree.entry("maintenance").or_insert(json!([]));
    let file = TempFile::new("");
    fill(&Connection::open(file.path()).unwrap(), &tables);
    import_path(file.path().as_ref())
}

fn import_monitor(mut columns: Value) -> Imported {
    let row = columns.as_object_mut().unwrap();
    row.entry("name").or_insert(json!("it"));
    row.entry("url").or_insert(json!("http://a/"));
    import_tables(json!({ "monitor": [columns] }))
}

fn targets(imported: &Imported) -> Vec<Value> {
    let targets = imported.parsed().targets;
    targets.iter().map(|it| target_to_json(it)).collect()
}

fn site(id: u32, name: &str) -> Value {
    json!({ "id": id, "name": name, "type": "http", "url": "http://a/" })
}

#[test]
fn accounts_and_the_settings_of_other_types_cause_no_warning() {
    let warnings = |mut tables: Value, mut monitor: Value| {
        let row = monitor.as_object_mut().unwrap();
        row.extend(site(1, "shop").as_object().unwrap().clone());
        tables["monitor"] = json!([monitor]);
        tables["status_page"][0]["slug"] = json!("default");
        import_tables(tables).left_out
    };
    let plain = || json!({ "status_page": [{}] });
    let current = json!({
        "status_page": [{ "analytics_consent_required": 1, "show_domain_expiry": 1 }],
        "better_auth_user": [{ "id": 1 }],
        "better_auth_session": [{ "id": 1 }],
    });
    let columns = json!({ "ssh_auth_method": "password", "gamedig_guild_id": "1", "config": "{}" });
    let none = warnings(plain(), json!({}));

    assert_eq!(warnings(current, columns), none);
    let other = json!({ "config": { "systemServiceName": "a" } });
    assert_eq!(warnings(plain(), other), none);
    assert_ne!(warnings(plain(), json!({ "config": { "new": 1 } })), none);
}

#[test]
fn a_backup_keeps_its_monitors_tags_proxies_and_notifications() {
    let config = r#"{"type":"telegram","telegramBotToken":"t","telegramChatID":-17}"#;
    let found = import_json(&json!({
        "version": "1.23",
        "notificationList": [{"id": 1, "name": "My phone", "config": config, "userId": 1}],
        "proxyList": [{"id": 1, "protocol": "http", "host": "p.example", "port": 3128}],
        "monitorList": [
            {"id": 1, "name": "Home", "type": "group"},
            {"id": 2, "name": "Files", "type": "keyword", "url": "https://files.example",
             "keyword": "a.b", "parent": 1, "interval": 20, "maxretries": 3, "proxyId": 1,
             "accepted_statuscodes": ["200-299", "401"], "headers": "{\"Accept\": \"b\"}",
             "tags": [{"name": "Infra", "value": ""}], "notificationIDList": {"1": true},
             "ignoreTls": true},
            {"id": 3, "name": "DB", "type": "port", "hostname": "db.example", "port": 5432,
             "url": "https://", "active": 0},
            {"id": 6, "name": "my job", "type": "push", "interval": 3600, "pushToken": "abc"},
            {"id": 5, "name": "Box", "type": "radius"},
        ],
    }));
    for part in [
        "defaults: { interval: 60s, timeout: 48s, fall: 1, rise: 1 }",
        "  - name: My phone\n    telegram: { token: t, chat: \"-17\" }\n    match: none\n",
        r#"  - name: Files
    group: Home
    http:
      url: https://files.example
      headers: { Accept: b }
      max_body: 32MiB
      expect:
        status: ["200-299", 401]
        body: { matches: "a\\.b" }
      proxy: http://p.example:3128
      tls: { verify: false }
    interval: 20s
    timeout: 16s
    fall: 4
    warn: { cert_valid_for: off }
    labels: { Infra: "true" }
    notify: [My phone]
  - name: DB
    tcp: db.example:5432
    timeout: 5s
    paused: true
"#,
        "push: { every: 3600s, grace: 1s, token: abc }",
    ] {
        found.assert_contains(part);
    }
    found.assert_reports("with its token to /v1/push/my%20job");
    found.assert_reports("Box is skipped because its type (radius) is not supported");
    found.assert_reports("no maintenance");
    assert_eq!(found.left_out.len(), 4, "{:?}", found.left_out);
}

#[test]
fn the_monitor_table_alone_reports_that_no_alerts_are_sent() {
    import_json(&json!([site(1, "a")])).assert_reports("NO ALERT IS SENT");
}

#[test]
fn unknown_columns_tables_and_settings_are_reported() {
    let found = import_tables(json!({
        "monitor": [{"id": 1, "name": "a", "url": "http://a/", "planted_1": 0, "maxretries": "x"}],
        "notification": [{"id": 1, "name": "n", "planted_2": 1,
            "config": {"type": "slack", "slackwebhookURL": "http://s/", "planted_3": 1}}],
        "monitor_notification": [{"monitor_id": 1, "notification_id": 1, "planted_4": 1}],
        "setting": [{"key": "planted_5", "value": "hunter2"}, {"key": "jwtSecret", "value": "hunter2"}],
        "planted_6": [{"id": 1}],
        "empty_table": [],
        "heartbeat": [{"id": 1}],
    }));
    for number in 1..=6 {
        found.assert_reports(&format!("planted_{number}"));
    }
    found.assert_reports("maxretries");
    assert_eq!(found.left_out.len(), 7, "{:?}", found.left_out);
    assert!(!found.config.contains("hunter2"));
}

#[test]
fn rows_in_the_write_ahead_log_are_read_and_no_file_changes() {
    let files = |folder: &Path| {
        let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
        let files = paths.map(|path| (fs::read(&path).unwrap(), path));
        files.collect::<std::collections::BTreeSet<_>>()
    };
    let live = tempfile::tempdir().unwrap();
    let database = Connection::open(live.path().join("kuma.db")).unwrap();
    fill(
        &database,
        &json!({ "monitor": [site(1, "old")], "notification": [] }),
    );
    let update = "PRAGMA journal_mode = WAL; UPDATE monitor SET name = 'new'";
    database.execute_batch(update).unwrap();
    for (suffixes, name) in [
        (&["", "-wal", "-shm"][..], "new"),
        (&["", "-wal"], "new"),
        (&[""], "old"),
    ] {
        let copy = tempfile::Builder::new()
            .prefix("a ?#%41")
            .tempdir()
            .unwrap();
        for file in suffixes.iter().map(|suffix| format!("kuma.db{suffix}")) {
            fs::copy(live.path().join(&file), copy.path().join(&file)).unwrap();
        }
        let before = files(copy.path());
        import_path(copy.path()).assert_contains(&format!("name: {name}"));
        assert!(files(copy.path()) == before, "{suffixes:?}");
    }
    import_path(live.path()).assert_contains("name: new");
}

#[test]
fn other_databases_are_errors() {
    let folder = tempfile::tempdir().unwrap();
    let error = || {
        import(Source::Kuma, &[folder.path().to_owned()])
            .unwrap_err()
            .remove(0)
            .message
    };
    let database = Connection::open(folder.path().join("kuma.db")).unwrap();
    fill(&database, &json!({ "monitor": [] }));
    assert!(
        error().contains("not an Uptime Kuma database"),
        "{}",
        error()
    );
    fs::write(
        folder.path().join("db-config.json"),
        r#"{"type": "mariadb"}"#,
    )
    .unwrap();
    assert!(error().contains("MariaDB"), "{}", error());
}

#[test]
fn monitors_keep_their_settings_without_a_warning() {
    let equals = |value: &str, join: &str| json!({"type": "expression", "andOr": join, "variable": "record", "operator": "equals", "value": value});
    for (columns, part) in [
        (
            json!({"type": "dns", "hostname": "a.example", "port": 5353, "dns_resolve_server": "::1",
                "dns_resolve_type": "MX", "conditions": [equals("a", "and"), equals("b", "or")]}),
            "server: \"[::1]:5353\"\n      expect: { matches: \" a\\\\.?$| b\\\\.?$\" }",
        ),
        (
            json!({"type": "dns", "hostname": "192.0.2.1", "dns_resolve_type": "PTR"}),
            "name: \"1.2.0.192.in-addr.arpa\"",
        ),
        (
            json!({"method": "POST", "body": "a=b", "http_body_encoding": "form"}),
            "Content-Type: application/x-www-form-urlencoded",
        ),
        // Kuma has no variables, so every `$` is literal.
        (
            json!({"basic_auth_user": "u", "basic_auth_pass": "a$$b${HOME}"}),
            "password: \"a$$$$b$${HOME}\"",
        ),
        (
            json!({"auth_method": "bearer", "bearer_token": "t"}),
            "bearer: { token: t }",
        ),
        (
            json!({"auth_method": "oauth2-cc", "oauth_token_url": "http://t/", "oauth_client_id": "i",
                "oauth_client_secret": "s", "oauth_scopes": "a b", "oauth_audience": "c"}),
            "scopes: [a, b]\n          endpoint_params: { audience: c }",
        ),
        (
            json!({"maxredirects": 0, "accepted_statuscodes_json": ["302"]}),
            "status: [302]",
        ),
        // A status that lists only redirects would stop the probe from following them.
        (
            json!({"accepted_statuscodes_json": ["300-399", "200-299"]}),
            "status: [\"200-399\"]",
        ),
        (json!({"ip_family": "ipv6"}), "ip: ipv6"),
        (
            json!({"type": "ping", "hostname": "a", "timeout": 48}),
            "max_loss: 99 }\n    timeout: 10s",
        ),
        (
            json!({"type": "port", "hostname": "a", "port": 1, "smtp_security": "secure", "expiry_notification": 0}),
            "tcp: a:1",
        ),
        (
            json!({"type": "smtp", "hostname": "a", "smtp_security": "starttls"}),
            "starttls: smtp",
        ),
        (
            json!({"type": "postgres", "database_connection_string": "postgres://u:p@a/d?ssl=true"}),
            "{ url: postgres://u:p@a/d, sslmode: verify-full }",
        ),
        (
            json!({"type": "mysql", "database_connection_string": "mysql://u:p@a/d"}),
            "mysql: { url: mysql://u:p@a/d, sslmode: disable }",
        ),
        (
            json!({"type": "redis", "database_connection_string": "redis://:p%40@a"}),
            r#"send: "*2\r\n$4\r\nAUTH\r\n$2\r\np@\r\n""#,
        ),
    ] {
        let found = import_monitor(columns);
        found.assert_contains(part);
        assert_eq!(found.left_out, [""; 0]);
    }
    let unused = import_monitor(json!({"auth_method": null, "basic_auth_user": "u"}));
    assert!(!unused.config.contains("auth"), "{}", unused.config);
}

#[test]
fn mysql_monitors_keep_their_password_tls_query_and_conditions() {
    let import = |url: &str, conditions: &[(&str, &str)]| {
        let conditions = conditions.iter().map(|(operator, join)| {
            json!({"type": "expression", "andOr": join, "variable": "result", "operator": operator, "value": "a.b"})
        });
        import_monitor(json!({
            "type": "mysql", "database_connection_string": url, "radius_password": "n${E}w",
            "database_query": "SELECT a", "conditions": Vec::from_iter(conditions),
        }))
    };
    let found = import("mysql2://u:old@a:1/d?charset=utf8", &[("equals", "and")]);
    let expected = json!({
        "url": "mysql://***@a:1/d", "password": "***", "sslmode": "disable", "query": "SELECT a",
        "expect": {"value": "a.b", "rows": 1},
    });
    assert_eq!(targets(&found)[0]["mysql"], expected);
    found.assert_contains("mysql://u@a:1/d");
    found.assert_contains("n$${E}w");
    found.assert_reports("parameters other than 'ssl' are not imported");

    let found = import(
        "mysql://u@a",
        &[("starts_with", "and"), ("ends_with", "or")],
    );
    assert_eq!(
        targets(&found)[0]["mysql"]["expect"]["matches"],
        r"^a\.b|a\.b\z"
    );
    for conditions in [&[("not_equals", "and")][..], &[("contains", "and"); 2]] {
        let found = import("mysql://u@a", conditions);
        assert_eq!(targets(&found)[0]["mysql"]["expect"], json!({"rows": 1}));
        found.assert_reports("any value is accepted");
    }
    for (ssl, sslmode, is_paused) in [
        (r#"{"rejectUnauthorized":false}"#, "require", false),
        (r#"{"rejectUnauthorized":true}"#, "verify-full", false),
        (r#"{"ca":"PEM"}"#, "verify-full", true),
        ("Amazon RDS", "verify-full", true),
        ("false", "disable", false),
    ] {
        let found = import(&format!("mysql://u@a/d?ssl={ssl}"), &[]);
        let target = &targets(&found)[0];
        assert_eq!(target["mysql"]["sslmode"], sslmode, "{ssl}");
        assert_eq!(target["paused"] == true, is_paused, "{ssl}");
    }
}

#[test]
fn certificate_warnings_are_off_where_kuma_sends_none() {
    for (switch, ignore_tls, period) in [(1, 0, None), (0, 0, Some("off")), (1, 1, Some("off"))] {
        let found = import_monitor(
            json!({"url": "https://a/", "expiry_notification": switch, "ignore_tls": ignore_tls}),
        );
        assert_eq!(
            targets(&found)[0]["warn"]["cert_valid_for"].as_str(),
            period
        );
    }
}

#[test]
fn retries_ignore_a_failure_for_as_long_as_in_kuma() {
    for (retries, pause, fall, retry_interval) in [
        (2, 20, 3, Some("20s")),
        (2, 60, 3, None),
        (2, 0, 3, None),
        (2, 90, 4, None),
        (0, 20, 1, None),
    ] {
        let row = json!({ "interval": 60, "maxretries": retries, "retry_interval": pause });
        let backup = json!({ "version": "1.23", "notificationList": [], "monitorList": [{
            "id": 1, "name": "it", "type": "http", "url": "http://a/",
            "interval": 60, "maxretries": retries, "retryInterval": pause,
        }]});

        for found in [import_monitor(row), import_json(&backup)] {
            let target = &targets(&found)[0];
            assert_eq!(target["fall"], fall, "{retries} after {pause}s");
            assert_eq!(target["retry_interval"].as_str(), retry_interval);

            let is_reported = found.left_out.concat().contains("retries");
            assert_eq!(is_reported, pause > 60, "{retries} after {pause}s");
        }
    }
}

#[test]
fn the_retries_of_a_push_monitor_become_its_grace_time() {
    let row = json!({ "type": "push", "interval": 60, "maxretries": 2, "retry_interval": 20 });
    let target = &targets(&import_monitor(row))[0];
    assert_eq!(target["push"]["grace"], "41s");
    assert_eq!(target.get("retry_interval"), None);
}

#[test]
fn differences_are_reported() {
    for (columns, warning, is_paused) in [
        (json!({"auth_method": "mtls"}), "cert_file", true),
        (json!({"auth_method": "ntlm"}), "ntlm", true),
        (json!({"upside_down": 1}), "upside-down", true),
        (
            json!({"type": "push", "upside_down": 1}),
            "upside-down",
            true,
        ),
        (json!({"proxy_id": 7}), "proxy", true),
        (
            json!({"type": "port", "hostname": "a", "port": 1, "expected_tls_alert": "x"}),
            "TLS alert",
            true,
        ),
        (json!({"headers": "{"}), "headers", false),
        (json!({"cache_bust": 1}), "cache", false),
        (json!({"timeout": 90}), "timeout", false),
        (
            json!({"maxretries": 2, "retry_interval": 90}),
            "retries",
            false,
        ),
        (
            json!({"url": "https://a/", "expiry_notification": 0}),
            "certificate",
            false,
        ),
        (
            json!({"type": "json-query", "json_path": "$sum(a)"}),
            "MAY PASS",
            false,
        ),
        (
            json!({"type": "dns", "hostname": "a", "conditions": [{"type": "group"}]}),
            "MAY PASS",
            false,
        ),
        (
            json!({"type": "dns", "hostname": "a", "dns_resolve_server": "::1,::2"}),
            "first name",
            false,
        ),
        (
            json!({"type": "websocket-upgrade", "url": "ws://a/"}),
            "close code",
            false,
        ),
    ] {
        let found = import_monitor(columns);
        found.assert_reports(warning);
        assert_eq!(targets(&found)[0]["paused"] == true, is_paused, "{warning}");
    }
}

#[test]
fn the_earliest_domain_notification_becomes_the_warning_period() {
    let found = import_tables(json!({
        "monitor": [{ "id": 1, "name": "a", "url": "http://example.org/", "domain_expiry_notification": 1 }],
        "setting": [{ "key": "domainExpiryNotifyDays", "value": "[7,45]" }],
    }));
    assert_eq!(targets(&found)[1]["warn"]["domain_valid_for"], "45d");
}

#[test]
fn groups_pass_on_their_pause_notifications_and_status_page() {
    let child =
        |id: u32, parent: u32| json!({"id": id, "name": "a", "url": "http://a/", "parent": parent});
    let found = import_tables(json!({
        "monitor": [
            {"id": 1, "name": "Top", "type": "group", "active": 0, "resend_interval": 30, "parent": 2},
            {"id": 2, "name": "Inner", "type": "group", "parent": 1},
            site(4, "a"), child(3, 2), site(5, "b"),
        ],
        "notification": [
            {"id": 1, "name": "chat", "active": 0, "config": {"type": "slack", "slackwebhookURL": "http://s/"}},
            {"id": 2, "name": "sms", "config": {"type": "twilio"}},
        ],
        "monitor_notification": [
            {"monitor_id": 1, "notification_id": 1},
            {"monitor_id": 4, "notification_id": 1},
            {"monitor_id": 5, "notification_id": 2},
        ],
        "tag": [{"id": 1, "name": "status_page"}],
        "monitor_tag": [{"monitor_id": 5, "tag_id": 1, "value": "x"}],
        "status_page": [{"id": 1, "title": "Shop", "footer_text": "Acme Ltd"}, {"id": 2, "title": "Staff", "published": 0}],
        "group": [
            {"id": 1, "name": "Web", "public": 1, "status_page_id": 1},
            {"id": 2, "name": "Internal", "public": 1, "status_page_id": 2},
        ],
        "monitor_group": [{"monitor_id": 1, "group_id": 1}, {"monitor_id": 5, "group_id": 2}],
    }));
    let targets = targets(&found);
    let named = |name: &str| targets.iter().find(|it| it["name"] == name).unwrap();
    assert_eq!(named("a (Inner)")["paused"], true);
    assert_ne!(named("a")["paused"], true);
    let labels = json!({"status_page": "Top", "status_page_group": "Web"});
    assert_eq!(named("a (Inner)")["labels"], labels);
    assert_eq!(named("b")["labels"], json!({"tag_status_page": "x"}));
    found.assert_contains("title: Shop");
    found.assert_contains("footer: Acme Ltd");
    found.assert_contains("notify: [chat]\n  - name: a (Inner)\n");
    found.assert_contains("remind: 30m\n    match: none\n");
    found.assert_contains("notify: [chat (30m)]\n  - name: b\n");
    found.assert_reports("b: NO ALERT IS SENT to 'sms'");
}

#[test]
fn each_supported_service_becomes_a_valid_sink() {
    for (config, part) in [
        (
            json!({"type": "mattermost", "mattermostWebhookUrl": "http://m/"}),
            "slack: { url: http://m/ }",
        ),
        (
            json!({"type": "teams", "webhookUrl": "http://t/"}),
            "teams: { url: http://t/ }",
        ),
        (
            json!({"type": "discord", "discordWebhookUrl": "http://d/", "discordChannelType": "postToThread", "threadId": "7"}),
            "http://d/?thread_id=7",
        ),
        (
            json!({"type": "PagerDuty", "pagerdutyIntegrationKey": "k"}),
            "pagerduty: { key: k }",
        ),
        (
            json!({"type": "pushover", "pushoverapptoken": "t", "pushoveruserkey": "u"}),
            "token: t, user: u",
        ),
        (
            json!({"type": "gotify", "gotifyserverurl": "http://g/", "gotifyapplicationToken": "t"}),
            "token: t",
        ),
        (
            json!({"type": "ntfy", "ntfyserverurl": "http://n/", "ntfytopic": "a", "ntfyaccesstoken": "unused",
                "ntfyAuthenticationMethod": "usernamePassword", "ntfyusername": "u", "ntfypassword": "p@"}),
            "{ url: http://u:p%40@n/, topic: a }",
        ),
        (
            json!({"type": "smtp", "smtpHost": "m", "smtpPort": 2465, "smtpSecure": true,
                "smtpFrom": "a@x.example", "smtpTo": "b@x.example", "smtpCC": "c@x.example"}),
            "tls: tls\n      from: a@x.example\n      to: [b@x.example, c@x.example]",
        ),
        (
            json!({"type": "webhook", "webhookURL": "http://w/", "webhookAdditionalHeaders": "{\"A\": \"b\"}"}),
            "headers: { A: b }",
        ),
    ] {
        let found = import_tables(json!({
            "monitor": [site(1, "a")],
            "notification": [{"id": 1, "name": "n", "config": config}],
            "monitor_notification": [{"monitor_id": 1, "notification_id": 1}],
        }));
        found.assert_contains(part);
        assert!(
            !found.config.contains("skipped") && !found.config.contains("not imported"),
            "{}",
            found.config
        );
    }
}

#[test]
fn each_maintenance_strategy_is_converted_or_reported() {
    for (mut row, part) in [
        (
            json!({"strategy": "recurring-weekday", "weekdays": [1, 0]}),
            "cron: \"30 23 * * 1,0\"\n    for: 5400s\n    zone: Asia/Tokyo\n    match: { target: a }",
        ),
        (
            json!({"strategy": "recurring-day-of-month", "days_of_month": [5]}),
            "30 23 5 * *",
        ),
        (
            json!({"strategy": "recurring-day-of-month", "days_of_month": [5, "lastDay1"]}),
            "last day",
        ),
        (
            json!({"strategy": "recurring-interval", "interval_day": 1}),
            "30 23 * * *",
        ),
        (
            json!({"strategy": "recurring-interval", "interval_day": 3, "cron": "30 23 */3 * *"}),
            "30 23 */3 * *",
        ),
        (
            json!({"strategy": "recurring-interval", "interval_day": 3, "cron": "30 23  * * *"}),
            "every 3 days",
        ),
        (
            json!({"strategy": "cron", "cron": "0 1 2 * * *", "duration": 60, "timezone": "Europe/Oslo"}),
            "cron: \"1 2 * * *\"\n    for: 60s\n    zone: Europe/Oslo",
        ),
        (
            json!({"strategy": "recurring-interval", "end_date": "2001-01-01 00:00"}),
            "it has ended",
        ),
        (
            json!({"strategy": "recurring-interval", "end_date": "2999-01-01 00:00"}),
            "no end date",
        ),
        (
            json!({"strategy": "recurring-interval", "active": 0}),
            "it is paused",
        ),
        (json!({"strategy": "manual"}), "paused: true"),
        (
            json!({"strategy": "single", "start_date": "2999-01-01 09:00:00", "end_date": "2999-01-01T10:00"}),
            "start: \"2999-01-01T00:00:00Z\"\n    end: \"2999-01-01T01:00:00Z\"\n    zone: Asia/Tokyo\n    match: { target: a }",
        ),
    ] {
        (row["id"], row["start_time"], row["end_time"]) =
            (json!(1), json!("23:30"), json!("01:00"));
        let found = import_tables(json!({
            "monitor": [
                {"id": 1, "name": "Top", "type": "group"},
                {"id": 2, "name": "a", "url": "http://a/", "parent": 1},
                site(3, "b"),
            ],
            "setting": [{"key": "serverTimezone", "value": "\"Asia/Tokyo\""}],
            "maintenance": [row],
            "monitor_maintenance": [{"monitor_id": 1, "maintenance_id": 1}],
        }));
        found.assert_contains(part);
        assert!(!found.config.contains("invalid"), "{}", found.config);
    }
}

#[test]
fn docker_monitors_keep_their_hosts_apart_and_say_how_to_name_them() {
    let monitor = |name: &str, host: u32| json!({ "name": name, "type": "docker", "docker_container": "web", "docker_host": host });
    let host = |id: u32, name: &str, daemon: &str| json!({ "id": id, "user_id": 1, "name": name, "docker_daemon": daemon, "docker_type": "tcp" });
    let found = import_json(&json!({
        "monitor": [monitor("a", 1), monitor("b", 2), monitor("c", 3)],
        "docker_host": [
            host(1, "Local", "/var/run/docker.sock"),
            host(2, "My NAS", "tcp://nas.example:2375"),
            host(3, "Cloud", "https://cloud.example:2376"),
            host(4, "Unused", "/run/other.sock"),
        ],
        "notification": [],
        "maintenance": [],
    }));
    let config = config::parse("imported", &found.config, &|_| None).unwrap();
    let probes = config
        .targets
        .iter()
        .map(|it| target_to_json(it)["docker"].take());
    let expected = json!([
        { "container": "web" },
        { "container": "web", "daemon": "my-nas-2" },
        { "container": "web", "daemon": "cloud-3" },
    ]);
    assert_eq!(Value::from_iter(probes), expected);
    assert!(config.node.docker.is_empty());
    for part in [
        "docker=/var/run/docker.sock",
        "my-nas-2=tcp://nas.example:2375",
        "needs TLS",
    ] {
        found.assert_reports(part);
    }
    assert!(
        !found.config.contains("is not imported"),
        "{}",
        found.config
    );

    let backup = |hosts: [u32; 2]| {
        import_json(&json!({ "monitorList": [monitor("a", hosts[0]), monitor("b", hosts[1])] }))
    };
    assert!(!backup([1, 1]).config.contains("daemon:"));
    backup([1, 2]).assert_contains("daemon: host-2");
}
