//! Sinks that are created through the API: replication, backups, restrictions and secrets.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use testkit::http::{Server, empty, response};
use testkit::webhook::Webhook;

use crate::cluster::Cluster;
use crate::support::client::{Response, TOKEN};
use crate::support::node::Node;

const SECRET: &str = "k3v9x2m7q1w8";
const LINE: &str = "allow_targets: [127.0.0.1/32]";
const JOB: &str = "targets: [{ name: job, push: 1d, fall: 1 }]";

/// Sets or removes `api.allow_targets`, and reloads.
fn allow_loopback(node: &Node, is_allowed: bool) {
    let (without, with) = ("api: { ", format!("api: {{ {LINE}, "));
    let config = node.read_config().replace(&with, without);
    node.replace_config(&config.replace(without, if is_allowed { &with } else { without }));
    node.cli(&["reload"]).success();
}

fn start(config: &str) -> Node {
    let node = Node::start(config);
    allow_loopback(&node, true);
    node
}

fn put(node: &Node, name: &str, settings: &Value) -> Response {
    node.send("PUT", &format!("/v1/sinks/{name}"), &settings.to_string())
}

#[track_caller]
fn create(node: &Node, name: &str, settings: &Value) {
    let response = put(node, name, settings);
    assert_eq!(response.status, 201, "{}", response.text);
}

fn test(node: &Node, name: &str) -> Response {
    node.send("POST", &format!("/v1/alerts/{name}/test"), "")
}

#[test]
fn another_node_delivers_after_the_one_that_took_the_sink_is_killed() {
    let (webhook, address) = Webhook::start();
    let mut cluster = Cluster::start(3, JOB);
    cluster.nodes.iter().for_each(|it| allow_loopback(it, true));
    let settings = json!({ "webhook": format!("http://{address}/{SECRET}") });
    // The write is refused until all nodes have announced their release.
    cluster.nodes[0].wait("the sink is created", || {
        put(&cluster.nodes[0], "hook", &settings).status == 201
    });
    cluster.nodes[0].kill();
    let survivor = &cluster.nodes[1];
    survivor.wait("the job fails", || {
        survivor.post("/v1/push/job?exit=3") == Some(200)
    });
    survivor.wait("the outage is notified", || webhook.outages("job").0 > 0);
    for node in &cluster.nodes[1..] {
        node.wait_shows("/notifications", "Last delivery");
    }
}

#[test]
fn the_metric_series_of_a_deleted_sink_disappear() {
    let (server, node) = (Server::start(|_| empty(200)), start(""));
    for name in ["kept", "deleted"] {
        create(&node, name, &json!({ "webhook": server.url }));
        assert_eq!(test(&node, name).status, 200);
    }
    node.send("DELETE", "/v1/sinks/deleted", "");
    let metrics = || node.send("GET", "/metrics", "").text;
    node.wait("the series are gone", || !metrics().contains("\"deleted\""));
    assert!(metrics().contains("{sink=\"kept\",result=\"heard\"} 1"));
}

#[test]
fn a_sink_works_at_once_and_after_a_restart_and_a_restore() {
    let (server, mut node) = (Server::start(|_| empty(200)), start(""));
    create(
        &node,
        "chat",
        &json!({ "slack": format!("{}/{SECRET}", server.url) }),
    );
    assert_eq!(test(&node, "chat").status, 200);
    let file = node.backup();

    node.kill_and_restart();
    assert_eq!(test(&node, "chat").status, 200);

    node.kill();
    node.recover(&file);
    assert_eq!(test(&node, "chat").status, 200);
    let lines = Vec::from_iter(server.requests().into_iter().map(|it| it.line));
    assert_eq!(lines, vec![format!("POST /{SECRET}"); 3]);

    assert_eq!(node.send("DELETE", "/v1/sinks/chat", "").status, 204);
    assert_eq!(test(&node, "chat").status, 404);
}

#[test]
fn a_sink_runs_no_program_and_reads_no_file_or_variable() {
    let server = Server::start(|_| empty(200));
    let node = Node::start_under(&["env", &format!("PRIVATE={SECRET}")], "");
    allow_loopback(&node, true);
    let (url, file, touched) = (
        &server.url,
        node.write("private", SECRET),
        node.path("touched"),
    );
    let hook = |key: &str, value: Value| json!({ "webhook": { "url": url, key: value } });
    let tls = |key: &str| json!({ "slack": url, "tls": { key: file } });
    let mail = json!({ "server": server.address.to_string(), "user": "u", "password_file": file });
    for (settings, expected) in [
        (
            json!({ "exec": ["touch", touched] }),
            "cannot run a program",
        ),
        (
            json!({ "gotify": { "url": url, "token_file": file } }),
            "cannot read files",
        ),
        (
            json!({ "pagerduty": { "url": url, "key_file": file } }),
            "cannot read files",
        ),
        (
            json!({ "pushover": { "url": url, "token": "t", "user_file": file } }),
            "cannot read files",
        ),
        (json!({ "mail": mail }), "cannot read files"),
        (tls("ca_file"), "cannot read files"),
        (tls("cert_file"), "cannot read files"),
        (tls("key_file"), "cannot read files"),
        (
            json!({ "slack": format!("{url}/${{PRIVATE}}") }),
            "environment variables",
        ),
        (
            hook("headers", json!({ "a": "${PRIVATE:-x}" })),
            "environment variables",
        ),
        (
            hook("body", format!("{{% include '{file}' %}}").into()),
            "template error",
        ),
        (hook("body", "{{ env.PRIVATE }}".into()), "template error"),
    ] {
        let tested = node.send("POST", "/v1/sinks/s/test", &settings.to_string());
        for Response { status, text, .. } in [tested, put(&node, "s", &settings)] {
            assert!(
                status == 422 && text.contains(expected),
                "{settings}: {text}"
            );
            assert!(!text.contains(SECRET), "{text}");
        }
    }
    assert!(server.requests().is_empty() && !std::fs::exists(touched).unwrap());
}

#[test]
fn the_address_rules_apply_on_saving_and_to_every_delivery() {
    let allowed = Server::start_on(Ipv4Addr::new(127, 0, 0, 2), |_| empty(200));
    let server = Server::start(|_| empty(200));
    let (url, port) = (&server.url, server.address.port());
    let node = Node::start(&format!(
        "alerts: [{{ name: file, slack: '{}' }}]",
        allowed.url
    ));
    let mail = json!({ "server": server.address.to_string(), "from": "a@example.org", "to": "b@example.org" });
    let all = [
        json!({ "slack": url }),
        json!({ "slack": format!("http://localhost:{port}/") }),
        json!({ "alertmanager": [url] }),
        json!({ "mail": mail }),
        json!({ "slack": url, "proxy": url }),
    ];
    for settings in &all {
        let tested = node.send("POST", "/v1/sinks/s/test", &settings.to_string());
        for Response { status, text, .. } in [tested, put(&node, "s", settings)] {
            assert!(
                status == 422 && text.contains(&format!("api: {{ {LINE} }}")),
                "{settings}: {text}"
            );
        }
    }

    allow_loopback(&node, true);
    let through = put(&node, "s", &json!({ "slack": url, "proxy": allowed.url }));
    assert!(
        through.status == 422 && through.text.contains("127.0.0.2/32"),
        "{through:?}"
    );
    for (n, settings) in all.iter().enumerate() {
        create(&node, &format!("s{n}"), settings);
    }
    allow_loopback(&node, false);
    for n in 0..all.len() {
        let Response { status, text, .. } = test(&node, &format!("s{n}"));
        assert!(status == 502 && text.contains(LINE), "{n}: {text}");
    }
    assert!(server.requests().is_empty());
    assert!(node.shows("/notifications", "Failing since") && node.shows("/notifications", LINE));
    assert_eq!(test(&node, "file").status, 200, "a file's sink is exempt");
}

#[test]
fn the_nodes_proxy_neither_evades_the_rules_nor_reveals_its_password() {
    let proxy = Server::start_on(Ipv4Addr::new(127, 0, 0, 2), |request| {
        let login = request.header("proxy-authorization").unwrap_or_default();
        response(403, "text/plain", format!("denied: {login} {SECRET}"))
    });
    let variable = format!("HTTP_PROXY=http://ops:{SECRET}@{}", proxy.address);
    let node = Node::start_under(&["env", "-u", "NO_PROXY", "-u", "no_proxy", &variable], "");
    allow_loopback(&node, true);
    // Unlike 127.0.0.1, this form of the address does not bypass the proxy.
    let port = Server::start(|_| empty(200)).address.port();
    create(
        &node,
        "s",
        &json!({ "slack": format!("http://[::ffff:127.0.0.1]:{port}/") }),
    );
    let text = test(&node, "s").text;
    assert!(
        text.contains("denied: Basic ***") && !text.contains(SECRET),
        "{text}"
    );

    allow_loopback(&node, false);
    assert!(test(&node, "s").text.contains(LINE));
    assert_eq!(proxy.requests().len(), 1);
}

#[test]
fn no_response_or_log_has_a_secret_that_the_service_echoes() {
    let server = Server::start(|it| {
        response(
            401,
            "text/plain",
            format!("{} {:?}", it.line, it.header("x-key")),
        )
    });
    let node = start(JOB);
    let url = format!("{}/{SECRET}?key={SECRET}", server.url);
    let settings = json!({ "webhook": { "url": url, "headers": { "X-Key": SECRET } } });
    let mut seen = vec![
        node.send("POST", "/v1/sinks/hook/test", &settings.to_string())
            .text,
        put(&node, "hook", &settings).text,
        test(&node, "hook").text,
    ];
    node.post("/v1/push/job?exit=3");
    node.wait_shows("/v1/alerts", "status 401");
    let paths = "/ /notifications /notifications/hook/edit /targets/job /v1/sinks /v1/sinks/hook /v1/alerts \
        /v1/config /v1/incidents /v1/events?follow=false /metrics";
    for path in paths.split_whitespace() {
        let response = node.send("GET", path, "");
        assert_eq!(response.status, 200, "{path}");
        seen.push(response.text);
    }
    assert!(seen[0].contains("status 401: POST /***"), "{}", seen[0]);
    for text in seen.into_iter().chain([node.log()]) {
        assert!(!text.contains(SECRET) && !text.contains(TOKEN), "{text}");
    }
}

#[test]
fn a_file_overrides_the_sink_until_it_is_removed_there() {
    let (server, node) = (Server::start(|_| empty(200)), start(""));
    let (config, settings) = (
        node.read_config(),
        json!({ "slack": format!("{}/api", server.url) }),
    );
    create(&node, "chat", &settings);
    node.replace_config(&format!(
        "{config}alerts: [{{ name: chat, slack: '{}/file' }}]",
        server.url
    ));
    node.cli(&["reload"]).success();
    node.wait_shows("/v1/sinks/chat", "\"file\"");
    assert_eq!(
        (
            test(&node, "chat").status,
            put(&node, "chat", &settings).status
        ),
        (200, 409)
    );
    let page = node.send("GET", "/notifications", "").text;
    assert!(page.contains("config file") && !page.contains("/chat/edit"));

    node.replace_config(&format!("{config}alerts: []"));
    node.cli(&["reload"]).success();
    node.wait_shows("/v1/sinks/chat", "\"api\"");
    assert_eq!(test(&node, "chat").status, 200);
    let lines = Vec::from_iter(server.requests().into_iter().map(|it| it.line));
    assert_eq!(lines, ["POST /file", "POST /api"]);
}

#[test]
fn a_targets_page_counts_a_sink_that_only_another_node_can_use() {
    let (server, cluster) = (Server::start(|_| empty(200)), Cluster::start(2, JOB));
    let [a, b] = [&cluster.nodes[0], &cluster.nodes[1]];
    a.reload(&format!(
        "{JOB}\nalerts: [{{ name: chat, slack: '{}/{SECRET}', after: 5m }}]",
        server.url
    ));
    b.wait_log("leaves it to other nodes");
    b.wait_shows("/targets/job", "chat</a> (after 5m)");
}
