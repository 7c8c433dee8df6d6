//! The settings of the Access page on real nodes, the warning about open reads, and a node without a config file.

use std::process::Command;

use testkit::free_address;

use crate::cluster::member;
use crate::support::client::Client;
use crate::support::node::Node;
use crate::support::process::roundsman;

const CLOSED: &str = r#"{"read": "tokens"}"#;
const TARGET: &str = "targets: [{ name: payroll, push: 1h }]";

/// Starts the node, and reads without a token from its first moment until it is ready.
fn boot_closed(node: &mut Node) {
    node.spawn();
    node.wait("it is ready", || {
        let is_ready = node.status("/readyz") == Some(200);
        let status = node.status("/v1/targets");
        assert_ne!(status, Some(200));
        is_ready && status == Some(401)
    });
}

#[test]
fn reads_stay_closed_on_a_node_that_missed_the_setting_or_joins_or_is_restored() {
    let addresses = [(); 3].map(|()| free_address());
    let [mut a, mut b, mut c] = [("a", 0), ("b", 1), ("c", 2)]
        .map(|(name, at)| member(&[], &[], name, addresses[at], &addresses[..1], TARGET));
    a.boot();
    b.boot();
    a.wait("the releases are known", || {
        a.members_in("alive").len() == 2
            && a.send("PUT", "/v1/settings", r#"{"url": "http://ops.example"}"#)
                .status
                == 200
    });
    b.wait_shows("/v1/settings", "http://ops.example");
    assert_eq!(b.status("/v1/targets"), Some(200));
    b.kill();

    assert_eq!(a.send("PUT", "/v1/settings", CLOSED).status, 200);
    assert_eq!(a.status("/v1/targets"), Some(401));
    boot_closed(&mut b);
    boot_closed(&mut c);
    c.reload(TARGET);
    assert_eq!(c.status("/v1/targets"), Some(401));

    let mut restored = Node::prepare(&[], &[], TARGET);
    restored.restore(&a.backup(), &[]).success();
    boot_closed(&mut restored);
}

#[test]
fn a_node_without_a_config_file_says_so_and_warns_while_its_reads_are_open() {
    if !testkit::enter_network() {
        return;
    }
    let mut node = Node::new(Client::at(([127, 0, 0, 1], 7717)));
    let mut command = Command::new(testkit::roundsman!());
    command.args(["run", "--listen", "0.0.0.0:7717"]);
    command.current_dir(node.directory.path());
    node.spawn_command(command);
    node.wait_ready();
    node.wait_log("reads_open");

    let data = node
        .directory
        .path()
        .canonicalize()
        .unwrap()
        .join("roundsman-data");
    let restart = format!(
        "`roundsman run FILE --data-dir {} --listen 0.0.0.0:7717`",
        data.display()
    );
    node.signal("HUP");
    node.wait_log(&restart);
    let reload = roundsman(&["reload"]);
    assert!(
        reload.code == 0 && reload.err.contains(&restart),
        "{reload:?}"
    );
    roundsman(&["explain", "roundsman itslef"]).assert_error(1, "did you mean 'roundsman itself'?");
    let silenced = roundsman(&["silence", "roundsman itslef", "--for", "1h"]).success();
    assert!(silenced.contains("did you mean 'roundsman itself'?"));
    assert_eq!(
        roundsman(&["silences", "--json"]).json()["silences"],
        roundsman(&["silence", "list", "--json"]).json()["silences"]
    );
    assert_eq!(
        roundsman(&["notices", "--json"]).success(),
        roundsman(&["notice", "list", "--json"]).success()
    );
    assert_eq!(node.log().matches("reads_open").count(), 1);
    assert!(!node.visit("/").unwrap().text.contains("Config warning"));
}

#[test]
fn validate_warns_about_open_reads_beyond_loopback_without_failing() {
    let node = Node::new(Client::at(free_address()));
    for (api, warns) in [
        ("listen: '0.0.0.0:7717'", true),
        ("listen: '[::1]:7717'", false),
        ("listen: '0.0.0.0:7717', read: tokens", false),
        ("listen: '0.0.0.0:7717', read: open", false),
    ] {
        node.replace_config(&format!("api: {{ {api} }}"));
        let printed = roundsman(&["validate", "--strict", &node.config()]).success();
        assert_eq!(printed.contains("without signing in"), warns, "{api}");
    }
}
