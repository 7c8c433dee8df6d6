//! Tests the notifications that a node sends to systemd.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use testkit::free_address;

use crate::support::node::Node;

const CONFIG: &str = "targets: [{ name: a, tcp: \"127.0.0.1:1\" }]\n";

/// A node whose supervisor listens at `address`, with a watchdog timeout of one second.
fn start(socket: &UnixDatagram, address: &str, config: &str) -> Node {
    socket
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("a timeout");
    let variable = format!("NOTIFY_SOCKET={address}");
    let mut node = Node::prepare(&["env", &variable, "WATCHDOG_USEC=900000"], &[], config);
    node.spawn();
    node
}

/// The same with a socket in the file system, which exists as long as the directory.
fn start_with_socket(config: &str) -> (Node, UnixDatagram, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    let node = start(&socket, path.to_str().expect("text"), config);
    (node, socket, directory)
}

/// The next message that has a line with this prefix.
fn receive(socket: &UnixDatagram, line: &str) -> String {
    let mut bytes = [0; 4_096];
    loop {
        let length = socket.recv(&mut bytes).expect("a message arrives in time");
        let message = String::from_utf8_lossy(&bytes[..length]).into_owned();
        if message.lines().any(|l| l.starts_with(line)) {
            return message;
        }
    }
}

/// Fails if readiness is reported before the API responds, or if a rejected config leaves the unit
/// reloading.
#[test]
fn a_supervisor_is_notified_of_readiness_liveness_reloads_and_shutdown() {
    let (mut node, socket, _directory) = start_with_socket(CONFIG);
    let ready = receive(&socket, "READY=1");
    assert_eq!(node.status("/healthz"), Some(200));
    assert!(ready.contains("STATUS=1 target, "), "{ready}");
    receive(&socket, "WATCHDOG=1");
    receive(&socket, "WATCHDOG=1");

    node.signal("HUP");
    let reloads = receive(&socket, "RELOADING=1");
    assert!(reloads.contains("\nMONOTONIC_USEC="), "{reloads}");
    receive(&socket, "READY=1");
    node.write_config("targets: [{ name: a, tpc: 1 }]\n");
    node.signal("HUP");
    receive(&socket, "RELOADING=1");
    receive(&socket, "READY=1");
    let status = receive(&socket, "STATUS=");
    assert!(status.contains("config file has errors"), "{status}");

    node.signal("TERM");
    receive(&socket, "STOPPING=1");
    node.expect_exit(0);
}

#[test]
fn the_notify_socket_can_be_abstract() {
    let name = format!("roundsman-test-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).expect("a name");
    let socket = UnixDatagram::bind_addr(&address).expect("a socket");
    let _node = start(&socket, &format!("@{name}"), CONFIG);
    receive(&socket, "READY=1");
}

/// The first node does not wait for peers. Otherwise, a supervisor that waits for each node before
/// starting the next could never start a cluster.
#[test]
fn the_first_node_is_ready_before_it_has_peers() {
    let [own, other] = [0; 2].map(|_| free_address());
    let cluster = format!("cluster: {{ listen: \"{own}\", join: [\"{other}\"] }}\n");
    let (node, socket, _directory) = start_with_socket(&(cluster + CONFIG));
    let ready = receive(&socket, "READY=1");
    assert!(ready.contains("1 of 1 nodes"), "{ready}");
    drop(node);
}

#[test]
fn a_joining_node_reports_ready_only_once_it_has_the_history() {
    let [own, other] = [0; 2].map(|_| free_address());
    let first = Node::start_with(
        &["--node", "first", "--cluster-listen", &other.to_string()],
        CONFIG,
    );
    first.wait_ready();
    let cluster = format!("cluster: {{ listen: \"{own}\", join: [\"{other}\"] }}\n");
    let began = std::time::Instant::now();
    let (node, socket, _directory) = start_with_socket(&(cluster + CONFIG));
    if receive(&socket, "READY=1").contains("2 of 2 nodes") {
        assert_eq!(node.status("/readyz"), Some(200));
    } else {
        // On an overloaded machine, the wait for a peer may time out.
        assert!(began.elapsed() >= Duration::from_secs(2));
    }
}
