//! Annotated Kubernetes objects become restricted targets, which survive an API server outage.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::cluster::Fleet;
use crate::server::Targets;
use crate::support::Node;

/// A mock that lists ingresses. Every watch ends at once, with status 410 if they have changed.
#[derive(Clone, Default)]
struct ApiServer {
    /// The resource version, and the objects unless the server is unavailable.
    state: Arc<Mutex<(u32, Option<Vec<Value>>)>>,
}

impl ApiServer {
    /// Starts the server and returns the settings of a source that reads it.
    fn start(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let server = self.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = server.response(&head);
                let length = body.len();
                let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n");
                let _ = stream.write_all((head + &body).as_bytes());
            }
        });
        format!("interval: 1s, kubernetes_sd: {{ role: ingress, api_server: 'http://{address}' }}")
    }

    fn response(&self, head: &str) -> (u16, String) {
        let (version, items) = self.state.lock().expect("no panic").clone();
        if items.is_none() {
            (503, String::new())
        } else if head.contains(&format!("resourceVersion={version}&")) {
            (200, String::new())
        } else if head.contains("watch=true") {
            (410, String::new())
        } else {
            let metadata = json!({ "resourceVersion": version.to_string() });
            let list = json!({ "kind": "IngressList", "metadata": metadata, "items": items });
            (200, list.to_string())
        }
    }

    /// Sets the name and annotation of each ingress.
    fn set(&self, ingresses: Option<&[(&str, &str)]>) {
        let ingress = |(name, annotation): &(&str, &str)| {
            let annotations = json!({ "roundsman/check": annotation });
            json!({
                "metadata": { "name": name, "namespace": "n", "annotations": annotations },
                "spec": { "rules": [{ "host": Targets::address(0) }] }
            })
        };
        let mut state = self.state.lock().expect("no panic");
        *state = (
            state.0 + 1,
            ingresses.map(|all| all.iter().map(ingress).collect()),
        );
    }
}

/// The names of the objects that have a target.
fn objects(node: &Node) -> String {
    let list = node.get("/v1/targets");
    let names = list["items"].as_array().into_iter().flatten();
    names
        .filter_map(|it| it["name"].as_str()?.split('/').nth(2))
        .collect()
}

#[test]
fn an_annotated_target_has_the_address_rules_of_the_api_and_outlasts_a_bad_edit() {
    let (targets, server) = (Targets::start(), ApiServer::default());
    let valid = &*format!("port: {}", targets.port);
    server.set(Some(&[("a", valid)]));
    let source = server.start();
    let node = Node::start(&format!(
        "discover: [{{ name: k, {source} }}, {{ name: open, allow_targets: [127.0.0.0/8], {source} }}]"
    ));
    node.wait("loopback is denied unless the source allows it", || {
        let list = node.get("/v1/targets");
        list["items"][0]["reason"] == "address_denied" && list["items"][1]["state"] == "up"
    });
    server.set(Some(&[("a", "colour: red"), ("b", valid)]));
    node.wait("the valid object is added", || {
        objects(&node).matches('b').count() == 2
    });
    assert_eq!(objects(&node), "abab");
    assert_eq!(node.metric("roundsman_discovery_invalid_targets{"), 1.0);
    node.wait("the error is logged", || {
        node.log()
            .contains("annotation of n/a: unknown key 'colour'")
    });
}

#[test]
fn an_outage_removes_no_target_across_a_takeover_and_a_restart() {
    let (targets, server) = (Targets::start(), ApiServer::default());
    let valid = &*format!("port: {}", targets.port);
    server.set(Some(&[("a", valid), ("b", valid)]));
    let mut fleet = Fleet::start(2, &format!("discover: [{{ name: k, {} }}]", server.start()));
    let all_have = |fleet: &Fleet, names| fleet.nodes.iter().all(|it| objects(it) == names);
    let all_fail = |fleet: &Fleet| {
        fleet.nodes.iter().all(|node| {
            let metrics = node.try_get("/metrics").unwrap_or_default().1;
            metrics.contains("roundsman_discovery_successful{list=\"k\"} 0")
                && node.log().contains("unexpected HTTP status 503")
        })
    };
    fleet.wait_until("the targets exist", |fleet| all_have(fleet, "ab"));
    server.set(None);
    fleet.wait_until("each node has tried the source", all_fail);
    fleet.nodes[0].kill();
    fleet.nodes[0].spawn();
    fleet.nodes[0].wait_ready();
    fleet.wait_until("the restarted node has tried the source", all_fail);
    assert!(all_have(&fleet, "ab"));
    server.set(Some(&[("b", valid), ("c", valid)]));
    fleet.wait_until("changes apply again", |fleet| all_have(fleet, "bc"));
}
