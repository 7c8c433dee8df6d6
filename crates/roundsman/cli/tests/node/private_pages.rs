//! With open reads, a visitor learns nothing about a status page that has a password.

use serde_json::json;

use crate::private::paths;
use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;

/// Everything that belongs to a protected page begins with `zq-`. Each text is shown to a token.
const MARKERS: [&str; 14] = [
    "zq-paused",
    "zq-announcement",
    "zq-covered",
    "zq-silenced",
    "zq-routed",
    "zq-title",
    "zq-label",
    "zq-group",
    "zq-filed",
    "zq-stored",
    "zq-host",
    "zq-service",
    "zq-default-notice",
    "zq-named-notice",
];
const CONFIG: &str = "metrics: { labels: [status_page] }
targets:
  - { name: shop, tcp: '127.0.0.1:9', interval: 500ms, fall: 1, labels: { status_page: zq-label, status_page_group: zq-group } }
  - { name: idle, tcp: '127.0.0.1:9', labels: { status_page_group: zq-paused } }
  - { name: api, push: { every: 1h, token: a-token }, labels: { status_page: zq-label } }
maintenance:
  - { name: nightly, cron: '* * * * *', for: 1h, text: zq-announcement, match: { status_page: [zq-label, zq-covered] } }
alerts:
  - { name: hook, webhook: { url: 'http://127.0.0.1:9/' }, match: { status_page_group: zq-routed } }
status_page: { title: zq-title, password: a-password }
status_pages:
  - { name: open, targets: [{ target: shop, name: Store }] }
  - { name: zq-filed, host: zq-host.example.org, password: a-password, targets: [{ target: shop, name: zq-service }] }";

/// Posts a notice about an outage, and returns its path in the API.
fn post(node: &Node, title: &str, pages: &[&str], services: &[&str]) -> String {
    let notice = json!({
        "title": title, "text": "Sorry", "impact": "outage", "pages": pages, "services": services,
    });
    let reply = node.send("POST", "/v1/notices", &notice.to_string());
    assert_eq!(reply.status, 201, "{}", reply.text);
    reply.header("location").to_owned()
}

#[test]
fn no_route_tells_a_visitor_of_a_page_with_a_password() {
    let node = Node::start_with_api(&format!("token: {TOKEN}, read: open"), CONFIG);
    let stored = json!({ "targets": ["shop"], "password": "a-password" }).to_string();
    let reply = node.send("PUT", "/v1/status-pages/zq-stored", &stored);
    assert_eq!(reply.status, 201);
    node.wait_state("shop", "down");
    node.wait_shows("/reports", "zq-stored");
    let hidden = [
        post(&node, "zq-default-notice", &["default"], &["zq-label"]),
        post(&node, "zq-named-notice", &["zq-filed"], &["zq-service"]),
    ];
    let shared = post(
        &node,
        "Shared",
        &["open", "zq-filed"],
        &["Store", "zq-service"],
    );

    let silence = json!({
        "matchers": [{ "name": "status_page", "value": "zq-silenced", "isRegex": false }],
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z", "createdBy": "ada", "comment": "A test",
    });
    let silence = node.send("POST", "/api/v2/silences", &silence.to_string());
    let silence = silence.json()["silenceID"].take();

    let pause = json!({ "labels": { "status_page_group": "zq-paused" } });
    assert!(node.post_json("/v1/pauses", &pause).unwrap().status < 300);

    let mut paths = paths();
    paths.retain(|path| !path.starts_with("/status") || path == "/status");
    paths.insert(format!("/api/v2/silence/{}", silence.as_str().unwrap()));
    paths.extend(hidden.iter().chain([&shared]).cloned());
    let others = [
        "/page?name=open",
        "/v1/maintenance/nightly",
        "/targets/idle",
        "/v1/targets/idle/explain",
        "/v1/report?page=none",
        "/v1/report?page=default&from=2020-01-01",
        "/v1/report?by=label:status_page&from=2020-01-01",
    ];
    paths.extend(others.map(String::from));
    let all = paths.iter().filter_map(|path| node.try_get(path));
    assert_has(&String::from_iter(all.map(|it| it.text)), &MARKERS);

    let visit = |path: &str| node.visit(path).expect("the node responds");
    let leaks = Vec::from_iter(paths.iter().filter_map(|path| {
        let text = visit(path).text;
        let rest = text.split_once("zq-")?.1.chars().take(30);
        Some(format!("{path}: zq-{}", String::from_iter(rest)))
    }));
    assert!(leaks.is_empty(), "{leaks:#?}");

    for path in ["/v1/status-pages/", "/page?name=", "/v1/report?page="] {
        let [known, unknown] = ["zq-filed", "zq-other"].map(|it| visit(&format!("{path}{it}")));
        assert_eq!([known.status, unknown.status], [404, 404], "{path}");
    }
    for query in ["q=zq-label", "label=status_page%3Dzq-label"] {
        let path = format!("/v1/targets?{query}");
        assert_has(&node.text(&path), &["shop"]);
        assert!(visit(&path).json()["items"][0].is_null(), "{query}");
    }
    let badge = "/v1/targets/api/badge.svg";
    assert_has(&node.text(badge), &["api: down"]);
    assert!(!visit(badge).text.contains("api: down"));

    let notice = visit(&shared).json();
    assert_eq!(notice["pages"], json!(["open"]));
    assert_eq!(notice["services"], json!(["Store"]));
    assert_has(&visit("/incidents").text, &["Shared", "/status/open"]);
    assert_has(&visit("/page").text, &["/page?name=open"]);
}
