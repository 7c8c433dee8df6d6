//! The settings of the Access page on real nodes, `ROUNDSMAN_READ`, and a node without a config file.

use std::process::Command;

use testkit::free_address;

use crate::cluster::member;
use crate::support::client::{Client, TOKEN};
use crate::support::node::Node;
use crate::support::process::{roundsman, roundsman_with};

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
fn a_node_without_a_config_file_says_so() {
    if !testkit::enter_network() {
        return;
    }
    let mut node = Node::new(Client::at(([127, 0, 0, 1], 7717)));
    let mut command = Command::new(testkit::roundsman!());
    command.args(["run", "--listen", "0.0.0.0:7717"]);
    command.current_dir(node.directory.path());
    node.opens_reads = false;
    node.spawn_command(command);
    node.wait_ready();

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
}

#[test]
fn the_file_overrides_the_access_page_which_overrides_the_variable() {
    for (variable, by_default) in [("open", 200), ("tokens", 401), ("", 401)] {
        let setting = format!("ROUNDSMAN_READ={variable}");
        let mut node = Node::prepare(&["env", &setting], &[], TARGET);
        node.boot();
        let status = || node.status("/v1/targets").unwrap();
        assert_eq!(status(), by_default, "{setting}");

        for (read, opposite, expected) in [("open", "tokens", 200), ("tokens", "open", 401)] {
            let settings = format!(r#"{{"read": "{read}"}}"#);
            assert_eq!(node.send("PUT", "/v1/settings", &settings).status, 200);
            assert_eq!(status(), expected, "{setting}");

            node.write_api_config(&format!("token: {TOKEN}, read: {opposite}"), TARGET);
            node.cli(&["reload"]).success();
            assert_ne!(status(), expected, "{setting}");
            node.reload(TARGET);
        }
        assert_eq!(node.send("DELETE", "/v1/settings", "").status, 204);
        assert_eq!(status(), by_default, "{setting}");
    }
}

#[test]
fn a_misspelled_variable_is_an_error() {
    let exit = roundsman_with(&["run", "missing.yaml"], &[("ROUNDSMAN_READ", "yes")]);
    exit.assert_error(2, "open");
}
