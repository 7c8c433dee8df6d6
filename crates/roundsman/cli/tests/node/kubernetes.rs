//! Annotated Kubernetes objects become restricted targets, which survive an API server outage.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use testkit::http::{Server, empty, json};

use crate::cluster::Cluster;
use crate::support::node::Node;
use crate::support::targets::{FIRST, Targets};

/// A mock that lists ingresses. Every watch ends at once, with status 410 if they have changed.
#[derive(Clone, Default)]
struct ApiServer {
    /// The resource version, and the objects unless the server is unavailable.
    state: Arc<Mutex<(u32, Option<Vec<Value>>)>>,
}

impl ApiServer {
    /// Starts the server and returns the settings of a source that reads it.
    fn start(&self) -> String {
        let server = self.clone();
        let address = Server::start(move |request| server.respond(&request.line)).address;
        format!("interval: 1s, kubernetes_sd: {{ role: ingress, api_server: 'http://{address}' }}")
    }

    fn respond(&self, line: &str) -> String {
        let (version, items) = self.state.lock().expect("no panic").clone();
        if items.is_none() {
            empty(503)
        } else if line.contains(&format!("resourceVersion={version}&")) {
            empty(200)
        } else if line.contains("watch=true") {
            empty(410)
        } else {
            let metadata = json!({ "resourceVersion": version.to_string() });
            let list = json!({ "kind": "IngressList", "metadata": metadata, "items": items });
            json(list)
        }
    }

    /// Sets the name and annotation of each ingress.
    fn set(&self, ingresses: Option<&[(&str, &str)]>) {
        let ingress = |(name, annotation): &(&str, &str)| {
            let annotations = json!({ "roundsman/check": annotation });
            json!({
                "metadata": { "name": name, "namespace": "n", "annotations": annotations },
                "spec": { "rules": [{ "host": FIRST }] }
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
    node.targets()
        .iter()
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
    node.wait_log("annotation of n/a: unknown key 'colour'");
}

#[test]
fn an_outage_removes_no_target_across_a_takeover_and_a_restart() {
    let (targets, server) = (Targets::start(), ApiServer::default());
    let valid = &*format!("port: {}", targets.port);
    server.set(Some(&[("a", valid), ("b", valid)]));
    let mut cluster = Cluster::start(2, &format!("discover: [{{ name: k, {} }}]", server.start()));
    let all_have = |cluster: &Cluster, names| cluster.nodes.iter().all(|it| objects(it) == names);
    let all_fail = |cluster: &Cluster| {
        cluster.nodes.iter().all(|node| {
            node.shows("/metrics", "roundsman_discovery_successful{list=\"k\"} 0")
                && node.log().contains("unexpected HTTP status 503")
        })
    };
    cluster.wait_until("the targets exist", |cluster| all_have(cluster, "ab"));
    server.set(None);
    cluster.wait_until("each node has tried the source", all_fail);
    cluster.nodes[0].kill_and_restart();
    cluster.wait_until("the restarted node has tried the source", all_fail);
    assert!(all_have(&cluster, "ab"));
    server.set(Some(&[("b", valid), ("c", valid)]));
    cluster.wait_until("changes apply again", |cluster| all_have(cluster, "bc"));
}
