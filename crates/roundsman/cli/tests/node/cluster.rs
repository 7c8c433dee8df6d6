//! Real nodes on loopback share targets, report each other's results and fail over.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::Value;
use testkit::fixtures::TempFile;
use testkit::free_address;

use crate::support::assert_has;
use crate::support::client::{column, list};
use crate::support::node::{IN_OWN_DIRECTORY, Node};
use crate::support::process::key_file;
use crate::support::targets::{Mode, Targets};

const EVENTS: &str = "/v1/events?follow=false";

/// Nodes of one cluster with their cluster addresses.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Cluster {
    pub(crate) fn start(count: usize, config: &str) -> Self {
        Self::start_under(&[], &[], count, config)
    }

    /// Starts the nodes `n0`, `n1` and so on, and waits until they are ready.
    pub(crate) fn start_under(
        wrapper: &[&str],
        flags: &[&str],
        count: usize,
        config: &str,
    ) -> Self {
        let addresses: Vec<SocketAddr> = (0..count).map(|_| free_address()).collect();
        let prepare = |at| {
            member(
                wrapper,
                flags,
                &format!("n{at}"),
                addresses[at],
                &addresses,
                config,
            )
        };
        let nodes: Vec<Node> = (0..count).map(prepare).collect();
        Self::boot(nodes, addresses)
    }

    /// Starts nodes with these names and zones, and waits until they are ready. The config can refer
    /// to a node's zone as `${SITE}`.
    pub(crate) fn in_zones(members: &[(&str, &str)], config: &str) -> Self {
        let addresses = Vec::from_iter(members.iter().map(|_| free_address()));
        let join = Vec::from_iter(addresses.iter().map(ToString::to_string));
        let prepare = |((name, zone), listen): (&(&str, &str), &String)| {
            let flags = ["--cluster-listen", listen, "--join", &join.join(",")];
            let node = Node::prepare(&["env", &format!("SITE={zone}")], &flags, config);
            node.set_identity(&format!("name: {name}, zone: {zone}"));
            node
        };
        let nodes = Vec::from_iter(members.iter().zip(&join).map(prepare));
        Self::boot(nodes, addresses)
    }

    /// A new cluster is ready a moment before its first revision is on disk, and shows no targets until then.
    fn boot(mut nodes: Vec<Node>, addresses: Vec<SocketAddr>) -> Self {
        Node::boot_all(&mut nodes);
        for node in &nodes {
            let log = node.log();
            let count = log.split_once(" targets=").map(|it| it.1);
            if count.is_some_and(|it| !it.starts_with('0')) {
                node.wait("it has its targets", || {
                    !node.shows("/v1/targets?limit=1", r#""items":[]"#)
                });
            }
        }
        Self { nodes, addresses }
    }

    /// Also waits until the nodes agree.
    pub(crate) fn converged(count: usize, config: &str) -> Self {
        let cluster = Self::start(count, config);
        cluster.wait_agreement();
        cluster
    }

    /// All nodes agree on every target, and no status is stale.
    pub(crate) fn agrees(&self) -> bool {
        let all: Vec<_> = self.nodes.iter().map(statuses).collect();
        all.iter().all(|it| it.is_some() && *it == all[0])
    }

    pub(crate) fn alive(&self) -> bool {
        let sees_all = |node: &Node| node.members_in("alive").len() == self.nodes.len();
        self.nodes.iter().all(sees_all)
    }

    pub(crate) fn wait_until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.nodes[0].wait(what, || condition(self));
    }

    /// Waits until `condition` holds on all nodes at once.
    pub(crate) fn wait_all(&self, what: &str, condition: impl Fn(&Node) -> bool) {
        self.nodes[0].wait(what, || self.nodes.iter().all(&condition));
    }

    pub(crate) fn wait_agreement(&self) {
        self.wait_until("all nodes agree", Self::agrees);
    }

    pub(crate) fn wait_state(&self, name: &str, state: &str) {
        self.wait_all(&format!("{name} is {state}"), |node| {
            node.state(name) == state
        });
    }
}

/// A member that does not run yet.
pub(crate) fn member(
    wrapper: &[&str],
    flags: &[&str],
    name: &str,
    listen: SocketAddr,
    join: &[SocketAddr],
    config: &str,
) -> Node {
    let listen = listen.to_string();
    let join = Vec::from_iter(join.iter().map(ToString::to_string)).join(",");
    let own = ["--node", name, "--cluster-listen", &listen, "--join", &join];
    Node::prepare(wrapper, &[&own, flags].concat(), config)
}

/// The members `a` and `b`, which do not run yet.
pub(crate) fn prepare_pair(wrapper: &[&str], config: &str) -> [Node; 2] {
    let [a, b] = [free_address(), free_address()];
    [("a", a, b), ("b", b, a)]
        .map(|(name, own, peer)| member(wrapper, &[], name, own, &[peer], config))
}

/// The nodes `a` and `b` without targets, each in its own directory with these files.
pub(crate) fn pair(files: &[(&str, &str)]) -> [Node; 2] {
    let mut nodes = prepare_pair(IN_OWN_DIRECTORY, "targets: []");
    for node in &nodes {
        for (name, text) in files {
            node.write(name, text);
        }
    }
    Node::boot_all(&mut nodes);
    // A ready node of a new cluster may still publish its file, which would replace an earlier reload.
    for node in &nodes {
        node.wait_log("config_revision_applied");
    }
    nodes
}

fn start(at: usize, addresses: &[SocketAddr], config: &str) -> Node {
    let name = format!("n{at}");
    let mut node = member(&[], &[], &name, addresses[at], addresses, config);
    node.spawn();
    node
}

/// A node's fresh statuses: name, state, transition and owner.
pub(crate) fn statuses(node: &Node) -> Option<Vec<Value>> {
    let items = node.targets();
    let is_fresh = items
        .iter()
        .all(|t| t["stale"] == false && t["state"] != "unknown");
    let short = |t: &Value| {
        let part = |key: &str| t[key].clone();
        Value::Array(["name", "state", "transition", "owner"].map(part).to_vec())
    };
    is_fresh.then(|| items.iter().map(short).collect())
}

pub(crate) fn config(targets: &Targets, count: usize) -> String {
    let target = |i: usize| {
        let url = targets.url(i);
        format!(
            "  - {{ name: t{i}, interval: 500ms, timeout: 400ms, confirm: 2, http: \"{url}\" }}\n"
        )
    };
    format!("targets:\n{}", (0..count).map(target).collect::<String>())
}

fn downs(node: &Node) -> usize {
    node.text(EVENTS).matches("\"to\":\"down\"").count()
}

#[test]
fn nodes_with_unreachable_addresses_are_full_members_and_show_their_links() {
    let targets = Targets::start();
    let (hub, config) = (free_address(), config(&targets, 9));
    let hidden = |name: &str| {
        let [listen, advertise] = [(); 2].map(|()| free_address().to_string());
        let section = format!("cluster: {{ advertise: \"{advertise}\", join: [\"{hub}\"] }}\n");
        Node::start_with(
            &["--node", name, "--cluster-listen", &listen],
            &(section + &config),
        )
    };
    let cluster = Cluster {
        nodes: vec![start(0, &[hub], &config), hidden("n1"), hidden("n2")],
        addresses: vec![hub],
    };
    cluster.nodes.iter().for_each(Node::wait_ready);
    let node = &cluster.nodes[1];
    cluster.wait_until("the links are shown", |cluster| {
        let members = node.get("/v1/members");
        let [direct, relayed] = [0, 2].map(|at| &members["items"][at]["link"]);
        let has = |path, text| node.shows(path, text);
        (direct["transport"] == "tcp" && direct["rtt_ms"].is_number() && relayed["via"] == "n0")
            && has(
                "/metrics",
                r#"link_info{peer="n2",transport="relay",via="n0"} 1"#,
            )
            && has("/metrics", r#"roundsman_link_rtt_seconds{peer="n2"}"#)
            && node.text("/nodes").matches("relay via n0").count() == 2
            && (members["items"][2]["version"].as_str())
                .is_some_and(|it| it.contains(env!("CARGO_PKG_VERSION")))
            && cluster.alive()
            && cluster.agrees()
    });
}

#[test]
fn a_write_is_readable_on_every_node_and_survives_killing_all() {
    let targets = Targets::start();
    let mut cluster = Cluster::start(3, &config(&targets, 3));
    let body = format!("{{\"http\":\"{}\",\"interval\":\"500ms\"}}", targets.url(9));
    // A target of this machine is denied to the API; the definition itself is what counts here.
    let version = cluster.nodes[0].create("made", &body);
    for node in &cluster.nodes {
        let read = node.get(&format!("/v1/targets/made?min_version={version}"));
        assert_eq!(read["source"], "api");
    }
    let never = format!("/v1/targets/made?min_version={version}9999&within=50ms");
    assert_eq!(cluster.nodes[1].status(&never), Some(504));

    cluster.nodes.iter_mut().for_each(Node::kill);
    Node::boot_all(&mut cluster.nodes);
    for node in &cluster.nodes {
        let read = node.get(&format!("/v1/targets/made?min_version={version}"));
        assert_eq!(read["name"], "made");
    }
    assert_eq!(cluster.nodes[2].delete("made"), Some(204));
    cluster.wait_all("it is gone", |node| {
        node.status("/v1/targets/made") == Some(404)
    });
}

#[test]
fn a_reload_that_only_moves_a_key_to_another_target_takes_effect() {
    let config = |blue: &str, green: &str| {
        format!("targets: [{{ name: blue, push: 1h{blue} }}, {{ name: green, push: 1h{green} }}]")
    };
    let cluster = Cluster::start(2, &config(", paused: true", ""));
    cluster.wait_state("blue", "paused");
    cluster.nodes[0].reload(&config("", ", paused: true"));
    cluster.wait_state("green", "paused");
}

#[test]
fn a_stopped_node_hands_over_first_and_a_drained_node_keeps_running() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(3, &config(&targets, 12));
    cluster.nodes[1].cli(&["drain"]).success();
    let is_drained = |member: &Value| member["name"] == "n1" && member["owned"] == 0;
    cluster.wait_until("n1 owns nothing", |cluster| {
        cluster.nodes[0].members().iter().any(is_drained)
    });
    cluster.nodes.pop().expect("three").stop();
    // n0 acknowledges the leave before it publishes its next view.
    cluster.wait_until("n0 shows that n2 has left", |cluster| {
        let items = cluster.nodes[0].members();
        let n2 = items.iter().find(|m| m["name"] == "n2").expect("n2");
        assert!(n2["state"] == "alive" || n2["state"] == "left", "{n2}");
        n2["state"] == "left"
    });
    cluster.nodes[0].wait_metric("roundsman_owned_targets", 12.0);
    for node in &cluster.nodes {
        assert_eq!(downs(node), 0);
    }
    assert_eq!(cluster.nodes[0].cli(&["forget", "nobody"]).code, 1);
}

#[test]
fn a_node_with_a_duplicate_name_exits_and_reports_both_addresses() {
    let cluster = Cluster::start(2, "targets: []\n");
    let listen = free_address().to_string();
    let join = cluster.addresses[0].to_string();
    let more = ["--node", "n1", "--cluster-listen", &listen, "--join", &join];
    let mut twin = Node::start_with(&more, "targets: []\n");
    twin.expect_exit(1);
    let first = cluster.addresses[1].to_string();
    assert_has(&twin.log(), &["'n1' is taken", &first, &listen]);
}

#[test]
fn nodes_with_another_key_or_label_are_rejected() {
    let (ours, theirs) = (key_file(), key_file());
    let addresses: Vec<SocketAddr> = (0..4).map(|_| free_address()).collect();
    let with = |at: usize, key: &TempFile, label: &str| {
        let section = format!("cluster: {{ key_file: {:?}, label: {label} }}", key.path());
        start(at, &addresses, &(section + "\ntargets: []\n"))
    };
    let peers = [with(0, &ours, "a"), with(1, &ours, "a")];
    let foreign = [with(2, &theirs, "a"), with(3, &ours, "b")];
    peers.iter().chain(&foreign).for_each(Node::wait_ready);
    let known = |node: &Node| node.members().len();
    peers[0].wait("peers find each other", || known(&peers[0]) == 2);
    peers[0].wait("foreign nodes are counted", || {
        let dropped = |reason| {
            peers[0].metric(&format!(
                "roundsman_streams_dropped_total{{reason=\"{reason}\"}}"
            ))
        };
        // Two random keys may have the same short id.
        dropped("key") + dropped("seal") > 0.0 && dropped("label") > 0.0
    });
    assert_eq!(known(&peers[1]), 2);
    assert!(foreign.iter().all(|node| known(node) == 1));
}

/// The number of outcomes that two lists share, compared by time and result.
fn shared(one: &Value, other: &Value) -> usize {
    let theirs = list(other);
    list(one).iter().filter(|o| theirs.contains(o)).count()
}

#[test]
fn every_node_returns_the_owners_history_and_explanation_of_a_target() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(3, &config(&targets, 9));
    targets.set(4, Mode::Status503);
    cluster.wait_state("t4", "down");
    for i in 0..9 {
        let of = |what: &str| format!("/v1/targets/t{i}/{what}");
        cluster.wait_until("the owner has five outcomes", |cluster| {
            !cluster.nodes[0].get(&of("history"))["outcomes"][4].is_null()
        });
        let owner = cluster.nodes[0].get(&of("explain"))["owner"].clone();
        let on_each = |what: &str| cluster.nodes.iter().map(|n| n.get(&of(what))).collect();
        let (histories, all_details): (Vec<Value>, Vec<Value>) =
            (on_each("history"), on_each("explain"));
        for (history, details) in histories.iter().zip(&all_details) {
            assert_eq!(history["partial"], false, "{history}");
            assert_eq!(details["partial"], false, "{details}");
            assert_eq!((&history["by"], &details["by"]), (&owner, &owner));
            assert!(
                details["last"]["phases_ms"]["connect"].is_number(),
                "{details}"
            );
            assert_eq!(history["transitions"], histories[0]["transitions"]);
            let (mine, first) = (&history["outcomes"], &histories[0]["outcomes"]);
            let count = mine.as_array().expect("outcomes").len();
            assert!(
                count > 4 && shared(mine, first) + 3 > count,
                "{mine} {first}"
            );
        }
    }
    let details = cluster.nodes[1].get("/v1/targets/t4/explain");
    assert_eq!(
        details["votes"].as_array().map(Vec::len),
        Some(3),
        "{details}"
    );
    assert_eq!(details["last"]["http_status"], 503, "{details}");
    let printed = cluster.nodes[2].cli(&["explain", "t4"]).out;
    let parts = ["status 503", "votes", "recent checks", "checked by"];
    assert_has(&printed, &parts);

    let owner = details["owner"].as_str().expect("an owner").to_owned();
    let at: usize = owner[1..].parse().expect("n and a number");
    let mut dead = cluster.nodes.remove(at);
    dead.kill();
    let history = cluster.nodes[0].get("/v1/targets/t4/history");
    assert_eq!(history["partial"], true, "{history}");
    let missing = history["missing"].as_str().expect("why");
    assert!(missing.contains(&owner), "{missing}");
    assert_eq!(history["outcomes"], Value::Array(Vec::new()));
    assert!(!history["transitions"].as_array().expect("known").is_empty());
    cluster.wait_all("the successor has the history", |node| {
        let history = node.get("/v1/targets/t4/history");
        let outcomes = history["outcomes"].as_array().map_or(0, Vec::len);
        history["partial"] == false && history["by"] != *owner && outcomes > 0
    });
    for node in &cluster.nodes {
        let accused = node.get("/v1/targets/t4/explain")["accused"].clone();
        let accused = accused.as_array().expect("accusations");
        assert!(accused.iter().any(|a| a["member"] == *owner), "{accused:?}");
    }
}

/// The changes that a node's stream holds, by target: their numbers and states, in their order.
fn changes(node: &Node, after: Option<&str>) -> (bool, BTreeMap<String, Vec<String>>) {
    let after = after.map_or_else(String::new, |id| format!("&after={id}"));
    let text = node.text(&format!("{EVENTS}{after}"));
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("data: ")) {
        let event: Value = serde_json::from_str(line).expect("JSON");
        if let Some(target) = event["target"].as_str() {
            let change = format!("{} {}", event["number"], event["to"]);
            all.entry(target.to_owned()).or_default().push(change);
        }
    }
    (text.contains("event: gap"), all)
}

#[test]
fn every_node_streams_every_change_and_reports_a_gap_for_another_nodes_event_id() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(3, &config(&targets, 8));
    for _ in 0..2 {
        for (mode, state) in [(Mode::Status503, "down"), (Mode::Up, "up")] {
            (0..4).for_each(|i| targets.set(i, mode));
            (0..4).for_each(|i| cluster.wait_state(&format!("t{i}"), state));
        }
    }
    // If the machine stalls for seconds, a target really fails. That change counts too.
    let all_stream = |cluster: &Cluster| {
        let (_, first) = changes(&cluster.nodes[0], None);
        let others = &cluster.nodes[1..];
        others
            .iter()
            .all(|node| changes(node, None) == (false, first.clone()))
    };
    cluster.wait_until("every node streams the same", all_stream);
    let (_, first) = changes(&cluster.nodes[0], None);
    assert_eq!(first.len(), 8, "{first:?}");
    for (target, changes) in &first {
        let in_turn = |at: usize| format!("{} \"{}\"", at + 1, ["up", "down"][at % 2]);
        let whole: Vec<String> = (0..changes.len()).map(in_turn).collect();
        assert_eq!(*changes, whole, "{target}");
    }
    for flipped in ["t0", "t1", "t2", "t3"] {
        assert!(first[flipped].len() >= 5, "{first:?}");
    }
    cluster.wait_until("the command prints as many", |cluster| {
        let (_, first) = changes(&cluster.nodes[0], None);
        let count: usize = first.values().map(Vec::len).sum();
        let printed = |node: &Node| node.cli(&["events", "--json"]).out.lines().count();
        cluster.nodes.iter().all(|node| printed(node) == count)
    });
    // The last id of one node is resumed there without a gap, and with one elsewhere.
    cluster.wait_until("a stream is resumed on its own node", |cluster| {
        let text = cluster.nodes[0].text(EVENTS);
        let mut ids = text.lines().filter_map(|line| line.strip_prefix("id: "));
        let id = ids.next_back().expect("an id").to_owned();
        let (_, first) = changes(&cluster.nodes[0], None);
        let others = &cluster.nodes[1..];
        changes(&cluster.nodes[0], Some(&id)) == (false, BTreeMap::new())
            && others
                .iter()
                .all(|other| changes(other, Some(&id)) == (true, first.clone()))
    });
    // Stream positions survive a restart, so a client does not receive old events again.
    let text = cluster.nodes[0].text(EVENTS);
    let ids: Vec<&str> = text
        .lines()
        .filter_map(|l| l.strip_prefix("id: "))
        .collect();
    let position = ids[ids.len() - 3];
    cluster.nodes[0].kill_and_restart();
    let (is_gap, later) = changes(&cluster.nodes[0], Some(position));
    let count = later.values().map(Vec::len).sum::<usize>();
    assert!(!is_gap && (2..8).contains(&count), "{later:?}");
}

/// A forgotten member is removed on all nodes, and rejoins as a new member without data loss.
#[test]
fn a_forgotten_node_is_gone_everywhere_and_may_come_back() {
    let targets = Targets::start();
    let mut cluster = Cluster::converged(3, &config(&targets, 9));
    for node in &cluster.nodes {
        let allowing = "api: { allow_targets: [127.0.0.0/8],";
        node.replace_config(&node.read_config().replace("api: {", allowing));
        assert_eq!(node.cli(&["reload"]).code, 0);
    }
    let body = format!("{{\"http\":\"{}\",\"interval\":\"500ms\"}}", targets.url(9));
    cluster.nodes[2].create("made", &body);
    let mut lost = cluster.nodes.pop().expect("three");
    lost.kill();
    let names = |node: &Node| column(&node.members(), "name");
    let is_forgotten = || cluster.nodes[0].cli(&["forget", "n2"]).code == 0;
    cluster.nodes[0].wait("n2 is dead and may be forgotten", is_forgotten);
    cluster.wait_all("all have forgotten n2", |node| names(node) == ["n0", "n1"]);
    for node in &cluster.nodes {
        assert_eq!(node.get("/v1/targets/made")["source"], "api");
    }
    lost.boot();
    cluster.nodes.push(lost);
    cluster.wait_until("all three are alive", Cluster::alive);
    cluster.wait_agreement();
    cluster.nodes[2].create("again", &body);
    cluster.wait_all("its new write is everywhere", |node| {
        node.get_or_null("/v1/targets/again")["source"] == "api"
    });
}

#[test]
fn a_member_that_is_too_old_is_refused_with_advice_until_it_is_upgraded() {
    let addresses = [free_address(), free_address()];
    let flags = ["--announced-wire", "7"];
    let mut old = member(&[], &flags, "old", addresses[1], &addresses[..1], "");
    let new = start(0, &addresses[..1], "");
    new.wait_ready();
    old.spawn();
    new.wait_log("upgrade it to 0.5.0 first, or stop all nodes");
    new.wait("it counts as dead", || new.members_in("dead").len() == 1);

    old.kill();
    let mut upgraded = member(&[], &[], "old", addresses[1], &addresses[..1], "");
    upgraded.spawn();
    new.wait("both are alive", || new.members_in("alive").len() == 2);
}
