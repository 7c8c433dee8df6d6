//! Private text reaches callers with a token, and no visitor, on any route of any node.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::http::{Server, response};
use testkit::webhook::Webhook;

use crate::cluster::prepare_pair;
use crate::support::assert_has;
use crate::support::client::{TOKEN, request};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

/// Each source of private text has its own marker. No definition contains one.
const MARKERS: [&str; 11] = [
    "zq-value",
    "zq-location",
    "zq-job-failed",
    "zq-job-output",
    "zq-job-passed",
    "zq-plugin-failed",
    "zq-plugin-passed",
    "zq-excerpt",
    "zq-reply",
    "zq-sink",
    "zq-list",
];
/// A part of the warning about the sink `quiet`.
const WARNING: &str = "receives no notifications";
const REDIRECT: &str = "HTTP/1.1 302 Found\r\nLocation: /zq-location\r\nContent-Length: 0\r\n\r\n";
const NAMES: [&str; 11] = [
    "json",
    "moved",
    "job",
    "good-job",
    "plugin",
    "good-plugin",
    "shop",
    "api",
    "zoned",
    "hook",
    "quiet",
];

fn config(node: &Node, server: &Server) -> String {
    let (address, url) = (node.address, &server.url);
    let host = url.trim_start_matches("http://");
    format!(
        r#"api: {{ listen: "{address}", token: {TOKEN} }}
node: {{ exec: true }}
defaults: {{ interval: 1s, timeout: 1s, fall: 1 }}
alerts:
  - {{ name: hook, webhook: "{url}/hook" }}
  - {{ name: quiet, webhook: "{url}/hook", states: up }}
discover: [{{ name: list, file_sd: {{ files: [/zq-list/targets.json] }}, probe: tcp }}]
targets:
  - {{ name: job, labels: {{ status_page: Job }}, push: {{ every: 1h }} }}
  - {{ name: good-job, push: {{ every: 1h }} }}
  - {{ name: plugin, labels: {{ status_page: Plugin }}, exec: [sh, -c, "printf 'z%s-%s-%s' q plugin failed; exit 2"] }}
  - {{ name: good-plugin, exec: [sh, -c, "printf 'z%s-%s-%s' q plugin passed"] }}
  - {{ name: shop, http: "{url}/shop" }}
  - {{ name: json, http: {{ url: "{url}/json", expect: {{ body: {{ json: {{ path: $.db, equals: ok }} }} }} }} }}
  - {{ name: moved, http: "{url}/moved" }}
  - {{ name: api, tcp: {{ address: "{host}", dialogue: [{{ send: "GET /api HTTP/1.0\r\n\r\n" }}, {{ expect: welcome }}] }} }}
  - {{ name: zoned, from: {{ each: all }}, exec: [sh, -c, "printf 'z%s-%s-%s' q plugin failed; exit 2"] }}
"#
    )
}

/// Every path of the route tables, with each name, and the other forms of their responses.
pub(crate) fn paths() -> BTreeSet<String> {
    let today = &net::text::rfc3339(net::clock::Clock::start().wall())[..10];
    let mut all = BTreeSet::new();
    for path in web::paths() {
        if !path.starts_with("/v1/push/") && !["/v1/events", "/v1/backup"].contains(&path) {
            all.extend(NAMES.map(|name| path.replace("{name}", name).replace("{file}", name)));
        }
    }
    for format in ["json", "csv", "incidents-csv"] {
        all.insert(format!("/v1/report?format={format}&from={today}"));
    }
    all.insert(format!("/reports?from={today}"));
    all.extend(["/v1/events?follow=false", "/?fragment=1"].map(String::from));
    all
}

fn assert_private(node: &Node, expected: &[&str]) {
    let paths = paths();
    let mut missing = Vec::from(expected);
    node.wait("a token reads all private text", || {
        let all = paths.iter().filter_map(|path| node.try_get(path));
        let all = String::from_iter(all.map(|it| it.text));
        missing.retain(|marker| !all.contains(marker));
        missing.is_empty()
    });
    for path in &paths {
        let text = node.visit(path).expect("the node responds").text;
        for marker in MARKERS.iter().chain([&WARNING]) {
            assert!(!text.contains(marker), "{path} shows {marker}: {text}");
        }
    }
    let visit = |path| node.visit(path).expect("the node responds").json();
    assert_eq!(visit("/v1/targets/job")["error"], "failure reported");
    let search = "/v1/targets?q=zq-job-failed";
    assert_eq!(node.get(search)["items"][0]["name"], "job");
    assert!(visit(search)["items"][0].is_null());
}

#[test]
fn no_route_shows_private_text_to_a_visitor_even_if_it_is_replicated_or_stored() {
    let server =
        Server::start(
            |request| match request.line.split(' ').nth(1).unwrap_or_default() {
                "/api" => "zq-reply\r\n".to_owned(),
                "/json" => response(200, "application/json", r#"{"db": "zq-value"}"#),
                "/moved" | "/zq-location" => REDIRECT.to_owned(),
                "/shop" => response(500, "text/plain", "zq-excerpt"),
                _ => response(500, "text/plain", "zq-sink"),
            },
        );
    let mut nodes = prepare_pair(&[], "");
    for node in &nodes {
        node.replace_config(&config(node, &server));
    }
    Node::boot_all(&mut nodes);
    let report = |path, body| assert_eq!(nodes[0].send("POST", path, body).status, 200);
    nodes[0].wait_shows("/v1/targets", "good-job");
    report("/v1/push/job?exit=1&msg=zq-job-failed", "zq-job-output");
    report("/v1/push/good-job?msg=zq-job-passed", "");
    for node in &nodes {
        assert_private(node, &MARKERS[..10]);
    }
    assert_private(&nodes[0], &[WARNING]);
    assert!(
        nodes[0]
            .cli(&["explain", "job"])
            .success()
            .contains("zq-job-failed")
    );

    nodes.iter_mut().for_each(Node::kill);
    nodes[0].boot();
    assert_private(&nodes[0], &["zq-job-output", "zq-excerpt", "zq-list"]);
}

/// Starts a node whose addresses have logins, and whose token `zq-author` writes everything.
fn start_with_logins(targets: &Targets, hook: std::net::SocketAddr) -> Node {
    let api = format!(
        "url: 'https://zq-user:zq-proxy@checks.acme.test', \
         tokens: [{{ name: zq-author, role: admin, token: {TOKEN} }}]"
    );
    let shop = targets.url(0).replace("//", "//zq-user:zq-target@");
    let config = format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}
targets: [{{ name: shop, http: '{shop}' }}, {{ name: job, push: 1h }}]
alerts:
  - {{ name: hook, webhook: 'http://zq-user:zq-hook@{hook}/' }}
  - {{ name: customers, alerts: false, webhook: 'http://{hook}/' }}
status_page: {{ targets: [shop], notify: [customers] }}
status_pages: [{{ name: api, targets: [shop], url: 'https://zq-user:zq-filed@api.acme.test' }}]"
    );
    Node::start_with_api(&api, &config)
}

#[test]
fn no_route_or_message_gives_a_visitor_a_login_an_internal_note_or_its_author() {
    let targets = Targets::start();
    let (webhook, hook) = Webhook::start();
    let node = start_with_logins(&targets, hook);
    node.wait_state("shop", "up");
    targets.set(0, Mode::Status503);
    node.wait("the outage is notified", || !webhook.messages().is_empty());
    targets.set(0, Mode::Up);
    let incident = || node.get("/v1/incidents?target=shop")["items"][0].clone();
    node.wait("it has ended", || !incident()["ended_at"].is_null());

    let write = |method: &str, path: &str, body: Value| {
        let reply = node.send(method, path, &body.to_string());
        assert!(reply.status < 300, "{path}: {}", reply.text);
        reply.text
    };
    let path = format!(
        "/v1/incidents/{}",
        incident()["id"].as_str().expect("an ID")
    );
    write("PUT", &format!("{path}/note"), json!({ "text": "zq-note" }));
    write(
        "PUT",
        &format!("{path}/exclusion"),
        json!({ "reason": "zq-reason" }),
    );
    write(
        "PUT",
        "/v1/maintenance/quiet",
        json!({ "cron": "0 0 * * *", "for": "24h" }),
    );
    let page = json!({ "targets": ["shop"], "url": "https://zq-user:zq-stored@shop.acme.test" });
    write("PUT", "/v1/status-pages/shop", page);
    let notice = write(
        "POST",
        "/v1/notices",
        json!({ "title": "Checkout fails", "text": "Sorry" }),
    );
    let notice: Value = serde_json::from_str(&notice).expect("JSON");
    let id = notice["id"].as_str().expect("an ID");

    let messages = || Value::from(webhook.messages()).to_string();
    node.wait("subscribers are notified", || {
        messages().contains("Checkout fails")
    });
    node.wait_shows("/v1/report?from=2020-01-01", "zq-reason");
    node.wait_shows("/status/feed.atom", "https://checks.acme.test/status");
    assert_has(
        &node.text("/v1/incidents"),
        &["zq-note", "zq-reason", "zq-author"],
    );
    assert!(!messages().contains("zq-"), "{}", messages());

    let mut paths = paths();
    for format in ["json", "csv", "incidents-csv"] {
        paths.insert(format!(
            "/v1/report?page=default&from=2020-01-01&format={format}"
        ));
    }
    paths.insert("/reports?page=default&from=2020-01-01".to_owned());
    paths.insert(format!("/v1/notices/{id}"));
    for page in ["/status", "/status/api", "/status/shop"] {
        let parts = [
            "",
            "?updates",
            "?history",
            &format!("?incident={id}"),
            "/feed.atom",
        ];
        paths.extend(parts.map(|part| format!("{page}{part}")));
    }
    paths.extend(["/page?name=api", "/page?name=shop"].map(String::from));

    let leaks = Vec::from_iter(paths.iter().filter_map(|path| {
        let reply = request("GET", &node.url(path), &[], "");
        let text = format!("{} {}", reply.header("location"), reply.text);
        let (_, rest) = text.split_once("zq-")?;
        Some(format!(
            "{path}: zq-{}",
            String::from_iter(rest.chars().take(30))
        ))
    }));
    assert!(leaks.is_empty(), "{leaks:#?}");

    let warning = "the login in 'url' is not used in links";
    assert_has(&node.log(), &[warning]);
    assert!(!node.log().contains("zq-proxy"));
    let export = node.cli(&["export", "--secrets"]).success();
    assert_has(&export, &["https://zq-user:zq-proxy@checks.acme.test"]);
}
