//! `alerts`, `maintenance` and `discover` on real nodes whose files differ.

use std::net::TcpListener;

use serde_json::{Value, json};
use testkit::http::Server;
use testkit::webhook::Webhook;

use crate::cluster::pair;
use crate::support::node::Node;

fn item(node: &Node, name: &str) -> Value {
    let config = node.get("/v1/config");
    let mut items = config["items"].as_array().into_iter().flatten();
    items
        .find(|item| item["name"] == name)
        .cloned()
        .unwrap_or_default()
}

#[test]
fn a_reload_on_one_node_configures_all_and_literal_secrets_stay_there() {
    let ([a, b], (_webhook, hook)) = (pair(&[]), Webhook::start());
    let output = a.reload(&format!(
        "alerts:\n- {{ name: open, webhook: 'http://{hook}/' }}\n\
         - {{ name: secret, webhook: 'http://{hook}/MARKER' }}\n\
         maintenance: [{{ name: nightly, cron: '0 3 * * *', for: 1h }}]"
    ));
    assert!(
        output.contains("+ alerts: open\n+ alerts: secret\n+ maintenance: nightly"),
        "{output}"
    );
    a.wait("b leaves the sink to a", || {
        item(&a, "secret")["nodes"] == json!(["a"])
    });
    b.wait("b has the window", || {
        b.get("/v1/alerts")["windows"][0]["id"] == "nightly"
    });
    assert_eq!(b.post("/v1/alerts/open/test"), Some(200));
    assert_eq!(b.post("/v1/alerts/secret/test"), Some(502));
    for file in std::fs::read_dir(b.data()).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains("MARKER"));
    }
    a.signal("TERM");
    b.wait("the unserved sink is reported", || {
        b.log().contains("no live node can use")
            && b.get("/v1/alerts")["sinks"][1]["failure"].is_string()
    });
    assert!(b.reload("alerts: []").contains("- alerts: secret"));
    b.wait("the sinks are removed", || {
        b.get("/v1/alerts")["sinks"] == json!([])
    });
}

#[test]
fn the_node_with_the_file_follows_a_list_and_every_node_enforces_its_allow_list() {
    let [a, b] = pair(&[]);
    let outside = TcpListener::bind("127.0.0.1:0").unwrap();
    let denied = outside.local_addr().unwrap();
    let inside = Server::start_on([127, 0, 0, 2].into(), move |request| {
        let is_moved = request.line.starts_with("GET /moved");
        let status = if is_moved { 302 } else { 200 };
        format!("HTTP/1.1 {status} X\r\nlocation: http://{denied}/\r\ncontent-length: 0\r\n\r\n")
    });
    let allowed = inside.address;
    let by_name = format!("localhost:{}", denied.port());
    let list = json!([{ "targets": [allowed, denied, by_name, format!("{allowed}/moved")] }]);
    b.write("list.json", list.to_string());
    // Several names, so that each node is the first choice for one of them.
    let sources = ["k", "l", "m", "n"].map(|name| {
        json!({
            "name": name, "file_sd": { "files": "list.json" }, "probe": "http",
            "allow_targets": ["127.0.0.2"], "interval": "1s", "fall": 1,
        })
    });
    a.reload(&format!("discover: {}", json!(sources)));
    a.wait("all are checked", || {
        let all = a.targets();
        let denied = all.iter().filter(|it| it["reason"] == "address_denied");
        (a.count("up"), a.count("unknown"), denied.count()) == (4, 12, 12)
    });
    assert!(a.log().contains("leaves it to other nodes"));
    outside.set_nonblocking(true).unwrap();
    assert!(outside.accept().is_err(), "a denied address was contacted");
}
