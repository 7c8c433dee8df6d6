//! The cluster and its changes. Everything that is created has a new name, and is removed soon afterwards.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use testkit::fixtures::TempFile;
use testkit::http::{empty, serve};

use crate::support::client::{Client, TOKEN};
use crate::support::node::Node;
use crate::support::process::key_file;

/// How many rounds a target, sink, silence, window or token exists.
const LIFETIME: u32 = 8;
/// One of this many rounds also has an outage, a window and a token.
const RARE: u32 = 4;

pub(super) struct Churn {
    /// The first two run throughout.
    nodes: Vec<Node>,
    seeds: [SocketAddr; 2],
    key: TempFile,
    /// Stands for all targets and sinks. It fails at the path `/down`.
    server: SocketAddr,
    /// The paths to delete, each with its round.
    created: Vec<(u32, String)>,
}

impl Churn {
    pub(super) fn start() -> Self {
        let mut churn = Self {
            nodes: Vec::new(),
            seeds: [(); 2].map(|()| testkit::free_address()),
            key: key_file(),
            server: serve(Ipv4Addr::LOCALHOST, |request| {
                empty(if request.line.ends_with("/down") {
                    503
                } else {
                    200
                })
            }),
            created: Vec::new(),
        };
        let [first, second] = churn.seeds;
        let nodes = [("m", first), ("n", second), ("x", testkit::free_address())];
        churn.nodes = nodes.map(|(name, at)| churn.node(name, at)).into();
        Node::boot_all(&mut churn.nodes);
        churn
    }

    pub(super) fn lasting(&self) -> &[Node] {
        &self.nodes[..2]
    }

    /// The target `broken` is always down, so that every sink gets a delivery record.
    fn node(&self, name: &str, address: SocketAddr) -> Node {
        let api = testkit::free_address();
        let node = Node::new(Client::new(name, api, Duration::from_secs(60)));
        let ([first, second], key, server) = (self.seeds, self.key.path(), self.server);
        let steady =
            (0..20).map(|nth| format!("  - {{ name: t{nth}, http: 'http://{server}/' }}\n"));
        node.write_api_config(
            &format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]"),
            &format!(
                "node: {{ name: '{name}' }}\n\
                 cluster: {{ listen: '{address}', join: ['{first}', '{second}'], key_file: '{key}' }}\n\
                 defaults: {{ interval: 20s }}\n\
                 targets:\n  - {{ name: broken, http: 'http://{server}/down', fall: 1 }}\n{}",
                String::from_iter(steady)
            ),
        );
        node
    }

    /// Repeats a write that is refused because a new member has not announced its release yet.
    fn write(&self, round: u32, method: &str, path: &str, body: &str) -> Value {
        let (node, mut result) = (&self.nodes[round as usize % 2], Value::Null);
        node.wait(&format!("{method} {path} is accepted"), || {
            let response = node.send(method, path, body);
            let is_refused = matches!(response.status, 409 | 503);
            assert!(response.status < 300 || is_refused, "{path}: {response:?}");
            result = response.json();
            !is_refused
        });
        result
    }

    fn put(&mut self, round: u32, path: String, body: &Value) {
        self.write(round, "PUT", &path, &body.to_string());
        self.created.push((round, path));
    }

    pub(super) fn round(&mut self, round: u32) {
        let is_rare = round.is_multiple_of(RARE);
        let url = format!("http://{}/", self.server);
        let path = if is_rare { "down" } else { "" };
        let target = json!({
            "http": format!("{url}{path}"), "interval": "20s", "fall": 1,
            "group": format!("g{round}"), "labels": { "round": round.to_string() },
        });
        self.put(round, format!("/v1/targets/t-{round}"), &target);
        let sink = json!({ "webhook": url });
        self.put(round, format!("/v1/sinks/s-{round}"), &sink);

        let [now, later] = [0, 1].map(|hours| {
            let at = SystemTime::now() + Duration::from_hours(hours);
            testkit::rfc3339::format(at)
        });
        let silence = json!({
            "matchers": [{ "name": "target", "value": format!("[xy]+{round}"), "isRegex": true }],
            "startsAt": now, "endsAt": later, "createdBy": "soak", "comment": "churn",
        });
        let silence = self.write(round, "POST", "/api/v2/silences", &silence.to_string());
        let id = silence["silenceID"].as_str().expect("an ID");
        self.created.push((round, format!("/api/v2/silence/{id}")));
        if is_rare {
            let window = json!({ "start": now, "end": later, "match": { "target": "t0" } });
            self.put(round, format!("/v1/maintenance/w-{round}"), &window);
            let token = json!({ "name": format!("k-{round}"), "role": "read" });
            self.write(round, "POST", "/v1/tokens", &token.to_string());
            self.created.push((round, format!("/v1/tokens/k-{round}")));
        }
        let old = self.created.extract_if(.., |it| it.0 + LIFETIME <= round);
        for (created, path) in Vec::from_iter(old) {
            self.write(created, "DELETE", &path, "");
        }
    }

    /// In turn, restarts the third node after a crash, or replaces it after a shutdown or a crash.
    pub(super) fn replace_node(&mut self, turn: u32) {
        let mut old = self.nodes.pop().expect("three nodes");
        match turn % 3 {
            0 => {
                old.kill_and_restart();
                return self.nodes.push(old);
            }
            1 => old.stop(),
            _ => old.kill(),
        }
        // The node whose name sorts first has extra duties, so the new names sort on both sides.
        let name = format!("{}{turn}", ["a", "x"][turn as usize % 2]);
        let mut new = self.node(&name, testkit::free_address());
        let first = &self.nodes[0];
        first.wait("the old node is forgotten", || {
            first.cli(&["forget", &old.name]).code == 0
        });
        new.boot();
        self.nodes.push(new);
    }
}
