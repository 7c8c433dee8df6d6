//! Runs five nodes with the same config and compares their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::Value;
use testkit::fixtures::TempFile;

use crate::network::{NODES, Network};
use crate::support::client::{Client, TOKEN};
use crate::support::node::Node;
use crate::support::process::key_file;
use crate::support::targets::{Mode, Targets};

pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// The time to detect a dead node, plus its successor's grace period.
pub(crate) const DETECTION: Duration = Duration::from_secs(8);
/// The same bound for bad links, where slow members are given more time.
pub(crate) const LOSSY_DETECTION: Duration = Duration::from_secs(25);
/// The deadline for all nodes to agree after the last fault.
pub(crate) const AGREEMENT: Duration = Duration::from_secs(5);
/// Of every hundred targets, three return errors, two never respond and one drops connections.
const FAILING: [(usize, Mode); 6] = [
    (3, Mode::Status503),
    (31, Mode::Status503),
    (62, Mode::Status503),
    (14, Mode::Silent),
    (77, Mode::Silent),
    (50, Mode::Reset),
];

/// Five nodes, their targets and their network.
pub(crate) struct Fleet {
    pub(crate) network: Network,
    pub(crate) targets: Targets,
    pub(crate) nodes: Vec<Node>,
    /// The program with which nodes are started.
    pub(crate) program: String,
    /// The number of targets in the config file.
    pub(crate) count: usize,
    _key: TempFile,
}

pub(crate) fn always_fails(nth: usize) -> bool {
    FAILING.iter().any(|(of, _)| *of == nth % 100)
}

impl Fleet {
    /// Starts five nodes, and waits until all agree on `count` targets; as many again can be made
    /// through the API.
    pub(crate) fn start(network: Network, count: usize) -> Self {
        Self::start_with(testkit::roundsman!(), "", network, count)
    }

    /// The same with another program, and with `extra` sections in the config.
    pub(crate) fn start_with(program: &str, extra: &str, network: Network, count: usize) -> Self {
        let targets = Targets::start_at(network.targets);
        for nth in 0..count {
            if let Some((_, mode)) = FAILING.iter().find(|(of, _)| *of == nth % 100) {
                targets.set(nth, *mode);
            }
        }
        let key = key_file();
        let nodes = (0..NODES).map(|nth| {
            let config = config(&network, &targets, nth, count, key.path()) + extra;
            node(nth, network.address(nth, 7717), &config)
        });
        let mut fleet = Self {
            nodes: nodes.collect(),
            program: program.to_owned(),
            network,
            targets,
            count,
            _key: key,
        };
        (0..NODES).for_each(|nth| fleet.start_one(nth));
        fleet.nodes.iter().for_each(Node::wait_ready);
        let from = Instant::now();
        fleet.wait_agreement(from);
        fleet
    }

    pub(crate) fn start_one(&mut self, nth: usize) {
        let command = self.network.command(nth, &self.program);
        self.nodes[nth].spawn_program(command);
    }

    /// Waits until all running nodes agree on every target, see each other alive and report nothing
    /// as stale. Returns the times from `from` until they agreed and until all of this held. No
    /// targets may be created meanwhile.
    pub(crate) fn wait_agreement(&self, from: Instant) -> (Duration, Duration) {
        let running: Vec<&Node> = self.nodes.iter().filter(|node| node.is_running()).collect();
        let first = *running.first().expect("a node runs");
        let mut took = from.elapsed();
        let mut equal = None;
        first.wait("all nodes agree", || {
            took = from.elapsed();
            let all: Vec<Option<Snapshot>> = std::thread::scope(|scope| {
                let spawn = |node| scope.spawn(move || snapshot(node));
                let threads: Vec<_> = running.iter().copied().map(spawn).collect();
                threads
                    .into_iter()
                    .map(|it| it.join().expect("no panic"))
                    .collect()
            });
            let mut differ = difference(&running, &all);
            if differ.is_some() {
                equal = None;
            } else {
                equal.get_or_insert(took);
                differ = unsettled(&running, &all);
            }
            if let Some(how) = &differ
                && from.elapsed() > Duration::from_secs(75)
            {
                panic!("no agreement after 75 s: {how}");
            }
            differ.is_none()
        });
        (equal.expect("they agree"), took)
    }

    /// The distinct state changes in all nodes' logs: target, number, from and to.
    pub(crate) fn changes(&self) -> BTreeSet<(String, u64, String, String)> {
        let mut all = BTreeSet::new();
        for fields in self.nodes.iter().flat_map(Node::logged_fields) {
            if fields["event"] != "target_state_changed" {
                continue;
            }
            let text = |key: &str| fields[key].as_str().unwrap_or_default().to_owned();
            let number = fields["number"].as_u64().unwrap_or_default();
            all.insert((text("name"), number, text("from"), text("to")));
        }
        all
    }
}

/// A node that does not run yet. Its client gives up soon, because the node may be stalled.
pub(crate) fn node(nth: usize, api: SocketAddr, config: &str) -> Node {
    let node = Node::new(Client::new(&format!("n{nth}"), api, Duration::from_secs(4)));
    node.replace_config(config);
    node
}

fn config(network: &Network, targets: &Targets, nth: usize, count: usize, key: &str) -> String {
    let join: Vec<String> = (0..NODES)
        .map(|other| format!("\"{}\"", network.address(other, 7718)))
        .collect();
    let mut text = format!(
        "node: {{ name: n{nth} }}\n\
         api: {{ listen: \"{}\", token: {TOKEN}, allow_targets: [\"{}\"] }}\n\
         cluster: {{ listen: \"{}\", join: [{}], key_file: \"{key}\", label: fleet }}\n\
         defaults: {{ interval: {}ms, timeout: 500ms }}\n\
         targets:\n",
        network.address(nth, 7717),
        network.allowed,
        network.address(nth, 7718),
        join.join(", "),
        INTERVAL.as_millis(),
    );
    for target in 0..count {
        text += &format!(
            "  - {{ name: t{target}, http: {{ url: \"{}\", headers: {{ X-By: \"${{NODE_NAME}}\" }} }} }}\n",
            targets.url(target)
        );
    }
    text
}

/// A node's status of each target, and the members that it sees alive.
#[derive(PartialEq, Eq)]
struct Snapshot {
    targets: BTreeMap<String, [Value; 4]>,
    alive: Vec<String>,
    uncertain: usize,
}

fn snapshot(node: &Node) -> Option<Snapshot> {
    let items = node.try_targets("")?;
    // A node always sees itself, so an empty list means that it did not respond.
    let alive = Some(node.members_in("alive")).filter(|it| !it.is_empty())?;
    let is_uncertain = |t: &&Value| t["stale"] == true || t["state"] == "unknown";
    Some(Snapshot {
        alive,
        uncertain: items.iter().filter(is_uncertain).count(),
        targets: items
            .iter()
            .map(|t| {
                let part = |key: &str| t[key].clone();
                let name = t["name"].as_str().expect("a name").to_owned();
                (name, ["state", "since", "transition", "owner"].map(part))
            })
            .collect(),
    })
}

/// Reports anything that has not settled yet.
fn unsettled(nodes: &[&Node], all: &[Option<Snapshot>]) -> Option<String> {
    let snapshots = nodes.iter().zip(all.iter().flatten());
    let unsettled = |(node, snapshot): (&&Node, &Snapshot)| {
        let name = &node.name;
        if snapshot.alive.len() != nodes.len() {
            return Some(format!("{name} sees {:?}", snapshot.alive));
        }
        let stale = snapshot.uncertain;
        (stale > 0).then(|| format!("{name} is uncertain of {stale} targets"))
    };
    snapshots.into_iter().find_map(unsettled)
}

/// The first thing in which they differ.
fn difference(nodes: &[&Node], all: &[Option<Snapshot>]) -> Option<String> {
    let first = all[0].as_ref();
    for (node, snapshot) in nodes.iter().zip(all) {
        let name = &node.name;
        let (Some(snapshot), Some(first)) = (snapshot, first) else {
            return Some(format!("{name} does not respond"));
        };
        if snapshot.targets != first.targets {
            let other = snapshot
                .targets
                .iter()
                .find(|(k, v)| first.targets.get(*k) != Some(v));
            let missing = first
                .targets
                .keys()
                .find(|k| !snapshot.targets.contains_key(*k));
            return Some(format!(
                "{name}: {other:?}, lacks {missing:?}; n0: {:?}",
                other.and_then(|(k, _)| first.targets.get(k))
            ));
        }
    }
    None
}
