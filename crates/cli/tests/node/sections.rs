//! `alerts`, `maintenance` and `discover` on real nodes whose files differ.

use std::io::{Read, Write};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::alerts::Judge;
use crate::support::{Node, free_address};

/// Two nodes without targets, each with its own working directory.
pub(crate) fn pair() -> [Node; 2] {
    let addresses = [free_address(), free_address()].map(|address| address.to_string());
    let in_own_directory = ["sh", "-c", "cd \"${2%/*}\" && exec \"$0\" \"$@\""];
    let nodes = [("a", 0), ("b", 1)].map(|(name, at)| {
        let more = [
            "--node",
            name,
            "--cluster-listen",
            &addresses[at],
            "--join",
            &addresses[1 - at],
        ];
        let mut node = Node::prepare(&in_own_directory, &more, "targets: []");
        node.spawn();
        node
    });
    nodes.iter().for_each(Node::wait_ready);
    nodes
}

fn reload(node: &Node, config: &str) -> String {
    node.write_config(config);
    let output = node.ask(&["reload"]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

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
    let ([a, b], (_judge, hook)) = (pair(), Judge::start());
    let output = reload(
        &a,
        &format!(
            "alerts:\n- {{ name: open, webhook: 'http://{hook}/' }}\n\
         - {{ name: secret, webhook: 'http://{hook}/MARKER' }}\n\
         maintenance: [{{ name: nightly, cron: '0 3 * * *', for: 1h }}]"
        ),
    );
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
    assert!(reload(&b, "alerts: []").contains("- alerts: secret"));
    b.wait("the sinks are removed", || {
        b.get("/v1/alerts")["sinks"] == json!([])
    });
}

#[test]
fn the_node_with_the_file_follows_a_list_and_every_node_enforces_its_allow_list() {
    let [a, b] = pair();
    let outside = TcpListener::bind("127.0.0.1:0").unwrap();
    let inside = TcpListener::bind("127.0.0.2:0").unwrap();
    let (denied, allowed) = (outside.local_addr().unwrap(), inside.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in inside.incoming().flatten() {
            let mut request = [0; 1_024];
            let _ = stream.read(&mut request);
            let status = if request.starts_with(b"GET /moved") {
                302
            } else {
                200
            };
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nlocation: http://{denied}/\r\ncontent-length: 0\r\n\r\n"
            );
        }
    });
    let by_name = format!("localhost:{}", denied.port());
    let list = json!([{ "targets": [allowed, denied, by_name, format!("{allowed}/moved")] }]);
    std::fs::write(b.directory.path().join("list.json"), list.to_string()).unwrap();
    // Several names, so that each node is the first choice for one of them.
    let sources = ["k", "l", "m", "n"].map(|name| {
        json!({
            "name": name, "file_sd": { "files": "list.json" }, "probe": "http",
            "allow_targets": ["127.0.0.2"], "interval": "1s", "fall": 1,
        })
    });
    reload(&a, &format!("discover: {}", json!(sources)));
    a.wait("all are checked", || {
        (a.count("up"), a.count("down")) == (4, 12)
    });
    assert!(a.log().contains("leaves it to other nodes"));
    outside.set_nonblocking(true).unwrap();
    assert!(outside.accept().is_err(), "a denied address was contacted");
}
