//! The excerpt of a failing response reaches the incident, and only callers with a token.

use serde_json::json;
use testkit::http::{Server, response};
use testkit::webhook::Webhook;

use crate::support::node::Node;

#[test]
fn only_a_caller_with_a_token_sees_the_excerpt() {
    let server = Server::start(|_| response(503, "text/plain", "database pool exhausted"));
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]
targets: [{{ name: shop, fall: 1, http: '{}', labels: {{ status_page: 'true' }} }}]
",
        server.url
    ));
    node.wait("the excerpt", || {
        node.text("/v1/incidents")
            .contains(r#""database pool exhausted""#)
    });
    node.wait("a notification", || !webhook.messages().is_empty());

    let mut outputs = vec![json!(webhook.messages()).to_string(), node.log()];
    outputs.push(node.cli(&["events"]).out);
    for path in "/ /incidents /targets/shop /status /metrics /v1/incidents /v1/targets \
                 /v1/targets/shop /v1/alerts"
        .split(' ')
    {
        outputs.push(node.visit(path).expect("a response").text);
    }
    for output in outputs {
        assert!(!output.contains("pool exhausted"), "{output}");
    }
}
