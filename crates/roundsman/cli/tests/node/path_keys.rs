//! A key in the path of a URL is sent to its server, and shown nowhere.

use serde_json::json;
use testkit::http::{Server, response};
use testkit::webhook::Webhook;

use crate::private::paths;
use crate::support::assert_has;
use crate::support::client::{TOKEN, column};
use crate::support::node::Node;

const KEY: &str = "q7ZtLw2KpXv9RbN4mYc8HdSa";

/// Fails every request and quotes it, or redirects to a path with the key.
fn server() -> Server {
    Server::start(|request| {
        if request.line.contains("/loop") {
            format!("HTTP/1.1 302 Found\r\nLocation: /loop/{KEY}\r\nContent-Length: 0\r\n\r\n")
        } else {
            let text = format!("no route for {}, bad key {KEY}", request.line);
            response(502, "text/plain", text)
        }
    })
}

fn sent_paths(server: &Server) -> String {
    String::from_iter(server.requests().into_iter().map(|it| it.line))
}

#[test]
fn no_route_message_log_or_export_has_the_key_and_the_export_works_with_its_variable() {
    let server = server();
    let at = server.address;
    let (webhook, hook) = Webhook::start();
    let config = format!(
        "defaults: {{ interval: 500ms, timeout: 400ms, fall: 1 }}
alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
targets:
  - {{ name: api, http_steps: [{{ name: a, url: 'http://{at}/steps/{KEY}' }}] }}
  - {{ name: plugin, websocket: 'ws://{at}/socket/{KEY}' }}
  - {{ name: zoned, http: 'http://{at}/loop' }}
  - {{ name: job, domain: {{ name: example.org, server: 'http://{at}/rdap/{KEY}' }}, interval: 1h }}"
    );
    let api = format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]");
    let mut node = Node::start_with_api(&api, &config);
    let url = format!("http://{at}/bot1:{KEY}/getMe");
    node.create("shop", &json!({ "http": url }).to_string());
    let messages = || json!(webhook.messages()).to_string();
    for part in ["/***/getMe", "/steps/***", "/socket/***", "/loop/***"] {
        node.wait(part, || messages().contains(part));
    }
    node.wait_shows("/v1/incidents", "no route for GET /***/getMe");
    for path in ["/bot1:", "/steps/", "/socket/"] {
        assert_has(&sent_paths(&server), &[&format!("{path}{KEY}")]);
    }

    let copy = json!({ "http": format!("http://{at}/***/getMe") });
    assert_eq!(node.put("copy", &copy.to_string()).status, 422);
    let invalid = json!({ "http": format!("{at}/{KEY} /") });
    let export = node.cli(&["export"]).success();
    let mut outputs = vec![node.put("copy", &invalid.to_string()).text];
    outputs.extend([messages(), node.log(), export.clone()]);
    outputs.extend(paths().iter().filter_map(|it| Some(node.try_get(it)?.text)));
    for text in outputs {
        assert!(!text.contains(KEY), "{text}");
    }

    node.kill();
    std::fs::remove_dir_all(node.data()).expect("a data directory");
    let api = format!("\napi:\n  listen: \"{}\"\n  token: {TOKEN}\n", node.address);
    node.replace_config(&export.replacen("\napi:\n", &api, 1));
    let mut command = node.command();
    command.env("ROUNDSMAN_SECRET_SHOP_URL", url.replace("getMe", "again"));
    node.spawn_command(command);
    node.wait("the exported check", || {
        sent_paths(&server).contains(&format!("/bot1:{KEY}/again"))
    });
}

#[test]
fn discovered_urls_that_differ_only_in_their_keys_get_stable_names_without_them() {
    let server = server();
    let urls = [KEY, "Zk3vQ8mTx1wPq7LrB5nYc2Hd"].map(|key| format!("{}/{key}/ping", server.url));
    let mut node = Node::prepare(&[], &[], "");
    let list = |node: &Node, urls: &[String]| {
        node.write("list.json", json!([{ "targets": urls }]).to_string())
    };
    let file = list(&node, &urls);
    node.write_config(&format!(
        "defaults: {{ interval: 500ms, timeout: 400ms, fall: 1 }}
discover:
  - {{ name: bots, file_sd: {{ files: ['{file}'] }}, probe: http }}
  - {{ name: ports, file_sd: {{ files: ['{file}'] }}, probe: tcp }}"
    ));
    node.boot();
    node.wait("all are checked", || {
        [node.count("down"), node.count("up")] == [2, 2]
    });
    assert_has(&sent_paths(&server), &[KEY]);
    for text in [node.log(), node.text("/v1/targets"), node.text("/metrics")] {
        assert!(!text.contains(KEY), "{text}");
    }

    let before = column(&node.targets(), "name");
    list(&node, &urls[1..]);
    node.wait("one is left", || node.targets().len() == 2);
    let after = column(&node.targets(), "name");
    assert!(after.iter().all(|name| before.contains(name)), "{after:?}");
}

#[test]
fn the_output_of_a_job_is_redacted_and_is_not_logged() {
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
targets: [{{ name: job, push: {{ every: 1h, token: zq-token }} }}]"
    ));
    let output = format!("printed redis://me:zq-login@db password=zq-value zq-token /hook/{KEY}");
    let report = |path: &str, body: &str| assert_eq!(node.send("POST", path, body).status, 200);
    let messages = || json!(webhook.messages()).to_string();

    report("/v1/push/job?token=zq-token", &output);
    node.wait_state("job", "up");
    report("/v1/push/job/log?token=zq-token", &output);
    report("/v1/push/job/fail?token=zq-token", &output);
    let redacted = "printed redis://***@db password=*** *** /hook/***";
    node.wait("the alert", || messages().contains(redacted));
    let query = net::text::encode_segment(&output);
    report(&format!("/api/push/zq-token?status=up&msg={query}"), "");
    node.wait_state("job", "up");

    for text in [messages(), node.text("/v1/targets/job/explain")] {
        assert!(!text.contains("zq-") && !text.contains(KEY), "{text}");
    }
    let changes = || node.log().matches("target_state_changed").count();
    node.wait("the recovery is logged", || changes() >= 3);
    assert!(!node.log().contains("printed"), "{}", node.log());
}
