//! HTTP steps on a real node: the trace id is reported and captured values are not.

use serde_json::json;
use testkit::http::Server;
use testkit::webhook::Webhook;

use crate::support::node::Node;

#[test]
fn a_failure_shows_its_step_and_trace_id_but_no_captured_value() {
    let server = Server::start(|request| {
        let body = json!({ "key": "zqxw/kvjqz", "line": request.head.lines().next() });
        format!("HTTP/1.0 200 OK\r\n\r\n{body}")
    });
    let site = server.address;
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
targets:
  - name: shop
    interval: 1m
    timeout: 30s
    fall: 1
    http_steps:
      traceparent: true
      steps:
        - {{ name: log in, url: 'http://{site}/', capture: {{ key: {{ json: $.key }} }} }}
        - name: order
          url: http://{site}/((key))
          expect: {{ body: {{ json: {{ path: $.line, equals: ok }} }} }}
"
    ));
    let notifications = || json!(webhook.messages()).to_string();
    node.wait("a notification", || {
        notifications().contains("step 'order'")
    });
    let explain = node.cli(&["explain", "shop"]).out;
    for output in [notifications(), explain] {
        assert!(output.contains("step 'order': expected"), "{output}");
        assert!(output.contains("GET /*** HTTP"), "{output}");
        assert!(!output.contains("kvjqz"), "{output}");
        let id = &output.split_once("trace id ").unwrap().1[..32];
        let header = format!("traceparent: 00-{id}-");
        let requests = server.requests();
        assert!(
            requests.iter().any(|it| it.head.contains(&header)),
            "{output}"
        );
    }
    assert!(!node.log().contains("kvjqz"));
}
