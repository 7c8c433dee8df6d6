//! The warnings that `import` prints.

use serde_json::json;
use testkit::fixtures::TempFile;
use testkit::http::{Server, response};

use crate::support::process::{Exit, roundsman};

#[test]
fn import_prints_each_cause_once_and_the_config_names_every_affected_target() {
    let endpoint = |at: u32| {
        json!({
            "name": format!("web-{at}"), "url": "tcp://a:1", "interval": format!("{}s", 1 + at % 7),
            "conditions": ["[CONNECTED] == true"],
        })
    };
    let endpoints = Vec::from_iter((0..40).map(endpoint));
    let file = TempFile::new(json!({ "endpoints": endpoints }).to_string());
    let exit = roundsman(&["import", "gatus", file.path()]);
    let expected = [
        "40 of 40 endpoints, 1 of 1 status page",
        "warning: the timeout is reduced from 10s to the interval, …",
        "  affects web-0 (1s), web-1 (2s), web-2 (3s), web-3 (4s), web-4 (5s) and 35 more, which \
         the comments in the config list",
        "checks: 0 carried over exactly, 40 with warnings, 0 left out",
    ];
    assert_eq!(Vec::from_iter(exit.err.lines()), expected);
    let config = exit.success();
    assert_eq!(config.matches("the timeout is reduced").count(), 1);
    for at in 0..40 {
        assert!(config.contains(&format!(" web-{at} ({}s)", 1 + at % 7)));
        assert!(config.contains(&format!("# See warning 1.\n  - name: web-{at}\n")));
    }
}

fn import(tool: &str, text: &str) -> Exit {
    let exit = roundsman(&["import", tool, TempFile::new(text).path()]);
    assert_eq!(exit.code, 0, "{}", exit.err);
    exit
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        rest = rest
            .split_once(part)
            .unwrap_or_else(|| panic!("no {part} in its place:\n{text}"))
            .1;
    }
}

#[test]
fn the_keywords_of_an_uptimerobot_export_decide_the_checks() {
    let server = Server::start(|_| response(200, "text/plain", "Pay  ${X} (net)"));
    let rows = [
        ("Not Exists", "Pay  ${X} (net)", 0),
        ("Not Exists", "P.y", 1),
        ("Exists", "pAY", 1),
        ("Exists", "Error", 0),
        ("", "Cart", 1),
    ];
    let mut text =
        "ID,Type,Status,Friendly Name,URL/IP,Keyword Type,Keyword Value,Port\n".to_owned();
    for (at, (rule, keyword, _)) in rows.iter().enumerate() {
        text += &format!("{at},Keyword,Up,t{at},{},{rule},{keyword},\n", server.url);
    }
    text += "7,Port,Paused,db,127.0.0.1,-,N/A,5432.0\n8,Ping,Down,gw,2001:db8::1,,,0\n";
    text += "9,Heartbeat,Up,job,https://beat.example/secret,,,\n";
    text += "10,Keyword,Up,bare,https://a.example,,,\n";
    let exit = import("list", &text);
    assert_in_order(
        &exit.err,
        &[
            "'URL/IP' becomes the address",
            "job is skipped",
            "bare: its keyword is missing",
            "7 carried over exactly",
        ],
    );
    assert_in_order(
        &exit.out,
        &[
            "tcp: \"127.0.0.1:5432\"\n    paused: true",
            "icmp: \"2001:db8::1\"",
        ],
    );
    assert!(!exit.text().contains("secret"));
    let config = TempFile::new(exit.out);
    for (at, row) in rows.iter().enumerate() {
        assert_eq!(
            roundsman(&["check", config.path(), &format!("t{at}")]).code,
            row.2,
            "{row:?}"
        );
    }
}

#[test]
fn columns_shape_the_request_and_other_values_are_reported_but_never_shown() {
    let server = Server::start(|_| response(418, "text/plain", ""));
    let exit = import(
        "list",
        &format!(
            "Name,IP,Port,Protocol,Path,Method,Expected status,Interval (min),Timeout,Env,label:Floor,Type,Password,Notes,Status page\n\
             a,127.0.0.1,{},HTTP,up,post,418,5,30,prod,two,secret,secret,secret,secret\n",
            server.address.port()
        ),
    );
    assert_in_order(
        &exit.err,
        &[
            "warning: ",
            "'Password'",
            "'Notes'",
            "'Status page'",
            "'Type' is not applied",
        ],
    );
    assert_in_order(
        &exit.out,
        &[
            "interval: 5m",
            "timeout: 30s",
            "labels: { env: prod, floor: two }",
        ],
    );
    assert!(!exit.text().contains("secret"));
    roundsman(&["check", TempFile::new(exit.out).path(), "a"]).success();
    assert!(server.last().line.starts_with("POST /up"));
}

#[test]
fn a_type_never_weakens_a_check_unnoticed() {
    let exit = import(
        "list",
        "name,address,port,type,keyword,keyword type,keyword case,Notes,Slack channel
a,https://a.example/health,,SSL
b,https://b.example,,DNS
c,192.0.2.1,53,DNS
d,d.example,389,Domain
e,postgres://app@e.example:5432/shop,,TCP
f,192.0.2.2,,Port
g,g.example,,DNS
h,https://heartbeat.uptimerobot.com/secret,,5
i,https://i.example,,Keyword,Error,exists,CaseSensitive",
    );
    assert_in_order(
        &exit.out,
        &[
            "http: https://a.example/health",
            "http: https://b.example",
            "192.0.2.1:53",
            "tcp: d.example:389",
            "postgres://",
            "not_matches: Error",
        ],
    );
    assert_in_order(
        &exit.err,
        &[
            "NO ALERT",
            "h is skipped",
            "only pinged",
            "name resolves",
            "'Notes'",
            "2 may pass",
        ],
    );
    assert!(!exit.text().contains("secret"));
}

#[test]
fn a_line_can_name_its_address() {
    let exit = import(
        "list",
        "My shop = https://a.example/?x=1\nb.example/y=2\ndb=\"c.example:1\"\n",
    );
    assert_in_order(
        &exit.out,
        &[
            "name: My shop\n",
            "https://a.example/?x=1",
            "https://b.example/y=2",
            "name: db\n",
            "tcp: c.example:1",
        ],
    );
}

#[test]
fn warnings_are_ranked_by_harm_and_only_a_real_risk_is_marked() {
    let text = "ui: { logo: 'https://a.example/a.png' }
connectivity: { checker: { target: '192.0.2.1:53', interval: 1m } }
endpoints:
  - { name: a, url: 'icmp://a', interval: 1s, conditions: ['[CONNECTED] == true'] }
  - { name: b, url: 'http://a', conditions: ['[BODY] == ok', '[IP] == 192.0.2.1'] }
  - { name: lost, url: 'sctp://a:1', conditions: ['[CONNECTED] == true'] }
  - { name: d, url: 'http://a', conditions: ['[STATUS] == 200'], alerts: [{ type: slack }] }";
    let exit = import("gatus", text);
    assert_in_order(
        &exit.err,
        &["NO ALERT", "lost", "MAY PASS", "timeout", "logo"],
    );
    assert_eq!(exit.err.matches("MAY PASS").count(), 1);
    assert_in_order(&exit.out, &["\nnode:\n  uplink: [\"192.0.2.1:53\"]"]);
}

#[test]
fn a_domain_without_a_published_date_needs_a_manual_one() {
    for (domain, is_manual) in [
        ("example.de", true),
        ("example.com.au", true),
        ("example.uk.com", true),
        ("example.co.uk", false),
    ] {
        let gatus = json!({ "endpoints": [{ "name": "a", "url": format!("https://www.{domain}"), "conditions": ["[DOMAIN_EXPIRATION] > 720h"] }] });
        for exit in [
            import("gatus", &gatus.to_string()),
            import("list", &format!("domain://{domain}")),
        ] {
            assert_eq!(
                exit.err.contains("expires: YYYY-MM-DD"),
                is_manual,
                "{domain}"
            );
        }
    }
    let exit = import("list", "domain,type,expires\nexample.de,domain,2031-02-03");
    assert!(exit.out.contains("2031-02-03") && !exit.err.contains("warning:"));
}

#[test]
fn a_telegram_topic_is_kept() {
    let gatus = "alerting: { telegram: { token: t, id: '1', topic-id: '7' } }
endpoints: [{ name: a, url: 'http://a', conditions: ['[STATUS] == 200'], alerts: [{ type: telegram }] }]";
    let config = json!({ "type": "telegram", "telegramBotToken": "t", "telegramChatID": "1", "telegramMessageThreadID": "7" });
    let kuma = json!({
        "notificationList": [{ "id": 1, "name": "chat", "config": config.to_string() }],
        "monitorList": [{ "id": 1, "name": "a", "type": "http", "url": "http://a", "notificationIDList": { "1": true } }],
    });
    for exit in [import("gatus", gatus), import("kuma", &kuma.to_string())] {
        assert_in_order(&exit.out, &["alerts:\n  - name", "topic: \"7\""]);
    }
}
