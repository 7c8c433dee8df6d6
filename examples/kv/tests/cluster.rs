//! Replication and durability, with three real processes on loopback sockets.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use kv::{Held, MemberRow, Reply};
use testkit::{Process, Signal, Wait};

/// Far longer than anything here takes; only a failing test waits for it.
const TIMEOUT: Duration = Duration::from_secs(120);

struct Node {
    name: &'static str,
    listen: String,
    client: String,
    data: std::path::PathBuf,
    process: Option<Process>,
}

impl Node {
    /// A node that is not started yet, on two ports that were free just now.
    fn new(name: &'static str, folder: &Path) -> Self {
        let free = || testkit::free_address().to_string();
        Self {
            name,
            listen: free(),
            client: free(),
            data: folder.join(name),
            process: None,
        }
    }

    fn start(&mut self, join: &[&str]) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kv"));
        command
            .args(["run", "--name", self.name])
            .args(["--listen", &self.listen, "--client", &self.client])
            .arg("--data")
            .arg(&self.data)
            .stderr(Stdio::null());
        if !join.is_empty() {
            command.args(["--join", &join.join(",")]);
        }
        self.process = Some(Process::spawn(&mut command));
        wait(|| self.request(&["members"]).is_some(), || self.name.into());
    }

    /// `kill -9`.
    fn kill(&mut self) {
        drop(self.process.take().expect("it was started"));
    }

    fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("it runs").signal(signal);
    }

    fn run(&self, arguments: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_kv"))
            .args(arguments)
            .args(["--at", &self.client])
            .output()
            .expect("the binary was built")
    }

    fn request(&self, arguments: &[&str]) -> Option<Reply> {
        let output = self.run(&[arguments, &["--json"]].concat());
        output
            .status
            .success()
            .then(|| serde_json::from_slice(&output.stdout).expect("an answer is one line of JSON"))
    }

    fn put(&self, key: &str, value: &str) -> Reply {
        let reply = self.request(&["put", key, value]);
        let reply = reply.expect("the node answers");
        assert!(matches!(reply, Reply::Written { .. }), "{reply:?}");
        reply
    }

    fn held(&self, arguments: &[&str]) -> Vec<Held> {
        match self.request(arguments) {
            Some(Reply::Held(held)) => held,
            other => panic!("{}: {arguments:?}: {other:?}", self.name),
        }
    }

    /// The values under `key`, in order.
    fn get(&self, key: &str) -> Vec<String> {
        let held = self.held(&["get", key]);
        let siblings = held.into_iter().flat_map(|held| held.siblings);
        // The node orders them by version, and origins are random.
        let mut values: Vec<String> = siblings.map(|sibling| sibling.value).collect();
        values.sort();
        values
    }

    fn list(&self) -> Vec<String> {
        let held = self.held(&["list"]);
        held.into_iter().map(|held| held.key).collect()
    }

    fn members(&self) -> Vec<MemberRow> {
        match self.request(&["members"]) {
            Some(Reply::Members(members)) => members,
            other => panic!("{}: {other:?}", self.name),
        }
    }

    fn wait_until_it_sees(&self, name: &str, state: &str) {
        wait(
            || self.sees(name, state),
            || format!("{:?}", self.members()),
        );
    }

    fn sees(&self, name: &str, state: &str) -> bool {
        let members = self.members();
        members.iter().any(|m| m.name == name && m.state == state)
    }
}

fn wait(done: impl Fn() -> bool, describe: impl Fn() -> String) {
    Wait::new(TIMEOUT).until("the nodes' state", done, describe);
}

/// Waits until every node holds just these values under `key`.
fn wait_for_values(nodes: &[Node], key: &str, values: &[&str]) {
    let seen = || nodes.iter().map(|node| node.get(key)).collect::<Vec<_>>();
    wait(
        || seen().iter().all(|held| held == values),
        || format!("{key} is {:?}, not {values:?} on all", seen()),
    );
}

/// Three nodes that see each other.
fn trio(folder: &Path) -> [Node; 3] {
    let mut nodes = ["alice", "bob", "carol"].map(|name| Node::new(name, folder));
    let first = nodes[0].listen.clone();
    for node in &mut nodes {
        node.start(&[&first]);
    }
    wait_for_each_other(&nodes);
    nodes
}

fn wait_for_each_other(nodes: &[Node]) {
    let all = || {
        let sees_all = |by: &Node| nodes.iter().all(|node| by.sees(node.name, "alive"));
        nodes.iter().all(sees_all)
    };
    wait(all, || format!("{:?}", nodes[0].members()));
}

#[test]
fn a_write_or_delete_on_one_node_reaches_all() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = trio(folder.path());
    let [alice, bob, carol] = &nodes;
    assert!(matches!(
        alice.put("color", "red"),
        Reply::Written { disks: 2, .. }
    ));
    wait_for_values(&nodes, "color", &["red"]);
    carol.put("color", "blue");
    bob.put("shape", "round");
    wait_for_values(&nodes, "color", &["blue"]);
    wait_for_values(&nodes, "shape", &["round"]);
    assert_eq!(alice.list(), ["color", "shape"]);
    let shown = bob.run(&["get", "color"]);
    assert_eq!(String::from_utf8_lossy(&shown.stdout), "blue\n");

    bob.request(&["delete", "color"]).expect("bob answers");
    wait_for_values(&nodes, "color", &[]);
    assert_eq!(bob.list(), ["shape"]);
    assert!(!bob.run(&["get", "color"]).status.success());
}

#[test]
fn a_killed_node_keeps_its_data_and_catches_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = trio(folder.path());
    for nth in 0..20 {
        nodes[0].put(&format!("before-{nth}"), "kept");
    }
    nodes[0].kill();
    nodes[1].put("meanwhile", "heard");
    // With the others gone too, what it shows can only come from its own disk.
    nodes[1].kill();
    nodes[2].kill();
    nodes[0].start(&[]);
    for nth in 0..20 {
        assert_eq!(nodes[0].get(&format!("before-{nth}")), ["kept"]);
    }
    assert!(nodes[0].get("meanwhile").is_empty());
    let join = nodes[0].listen.clone();
    nodes[1].start(&[&join]);
    nodes[2].start(&[&join]);
    wait_for_each_other(&nodes);
    wait_for_values(&nodes, "meanwhile", &["heard"]);
    wait_for_values(&nodes, "before-19", &["kept"]);
    nodes[0].put("afterwards", "too");
    wait_for_values(&nodes, "afterwards", &["too"]);
}

#[test]
fn a_stalled_node_is_declared_dead_and_rejoins_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = trio(folder.path());
    nodes[2].signal(Signal::STOP);
    nodes[0].wait_until_it_sees("carol", "dead");
    nodes[0].put("meanwhile", "heard");
    nodes[2].signal(Signal::CONT);
    wait_for_each_other(&nodes);
    wait_for_values(&nodes, "meanwhile", &["heard"]);
}

#[test]
fn a_new_node_receives_values_that_exceed_a_datagram() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = ["alice", "bob"].map(|name| Node::new(name, folder.path()));
    nodes[0].start(&[]);
    let long = "x".repeat(4_000);
    let keys: Vec<String> = (0..200).map(|nth| format!("key-{nth:03}")).collect();
    for key in &keys {
        nodes[0].put(key, &long);
    }
    let join = nodes[0].listen.clone();
    nodes[1].start(&[&join]);
    let has_all = || nodes[1].list() == keys;
    wait(has_all, || {
        format!("bob has {} keys", nodes[1].list().len())
    });
    assert_eq!(nodes[1].get("key-199"), [long]);
    assert!(!nodes[0].run(&["put", "", "no key"]).status.success());
}

#[test]
fn concurrent_writes_are_siblings_until_the_next_put() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = ["alice", "bob"].map(|name| Node::new(name, folder.path()));
    for node in &mut nodes {
        node.start(&[]);
    }
    assert!(matches!(
        nodes[0].put("color", "red"),
        Reply::Written { disks: 1, .. }
    ));
    nodes[1].put("color", "blue");
    assert_eq!(nodes[0].get("color"), ["red"]);

    nodes[1].kill();
    let join = nodes[0].listen.clone();
    nodes[1].start(&[&join]);
    wait_for_values(&nodes, "color", &["blue", "red"]);
    let shown = nodes[0].run(&["get", "color"]);
    assert!(String::from_utf8_lossy(&shown.stdout).contains("2 siblings"));

    nodes[1].put("color", "violet");
    wait_for_values(&nodes, "color", &["violet"]);
}

#[test]
fn after_sigterm_a_node_is_listed_as_left_and_not_as_dead() {
    let folder = tempfile::tempdir().unwrap();
    let mut nodes = trio(folder.path());
    nodes[2].signal(Signal::TERM);
    let mut carol = nodes[2].process.take().expect("it was started");
    assert!(carol.0.wait().expect("it is ours").success());
    nodes[0].wait_until_it_sees("carol", "left");
}
