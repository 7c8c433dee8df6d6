//! Reloads on a real node, mostly with `--auto-reload`. The unit tests of `config_reader::watch` cover the kinds of change.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::process::Command;

use crate::support::assert_has;
use crate::support::node::{AS_USER, Node};
use crate::support::process::run;

const SUCCESSFUL: &str = "roundsman_config_last_reload_successful";

#[test]
fn a_failed_reload_keeps_the_config_and_is_retried_when_a_missing_secret_appears() {
    let mut node = Node::prepare(&[], &["--auto-reload"], "targets: []\n");
    node.boot();
    let secret = node.path("secret");
    node.write_config(&format!(
        "cluster: {{ label: new }}\n\
         targets: [{{ name: job, paused: true, http: {{ url: 'http://127.0.0.1:1/', \
         auth: {{ basic: {{ username: u, password_file: {secret:?} }} }} }} }}]\n"
    ));
    node.wait("the reload fails", || {
        node.log().contains("was not reloaded") && node.metric(SUCCESSFUL) == 0.0
    });
    assert_eq!(node.count("paused"), 0);
    assert_eq!(node.metric("roundsman_config_restart_required"), 0.0);
    fs::write(secret, "0123456789abcdef").unwrap();
    node.wait("the reload succeeds", || node.metric(SUCCESSFUL) == 1.0);
    node.wait("the target is added", || node.count("paused") == 1);
    assert_eq!(node.metric("roundsman_config_restart_required"), 1.0);
}

#[test]
fn a_truncated_file_removes_no_target_until_an_explicit_reload() {
    let first = "targets:\n- { name: a, tcp: '127.0.0.1:1', paused: true }\n";
    let both = format!("{first}- {{ name: b, tcp: '127.0.0.1:1', paused: true }}\n");
    let mut node = Node::prepare(&[], &["--auto-reload"], &both);
    node.boot();
    node.write_config(first);
    node.wait_log("last entry ('b' in targets)");
    assert_eq!((node.metric(SUCCESSFUL), node.count("paused")), (0.0, 2));
    assert_eq!(node.post("/-/reload"), Some(202));
    node.wait("the target is removed", || node.count("paused") == 1);
}

#[test]
fn a_reload_gets_an_error_while_the_node_cannot_start_a_thread() {
    if !rustix::process::geteuid().is_root() {
        return testkit::skip("needs root");
    }
    // The limit does not apply to root.
    let ids = ["--reuid=61240", "--regid=61240", "--clear-groups"];
    let wrapper = [
        "env",
        &format!("IDS={}", ids.join(" ")),
        "sh",
        "-c",
        AS_USER,
    ];
    let mut node = Node::prepare(&wrapper, &[], "targets: []\n");
    chown(&node.directory, Some(61_240), None).unwrap();
    fs::set_permissions(node.config(), fs::Permissions::from_mode(0o644)).unwrap();
    node.boot();
    let limit_threads = |count: u32| {
        let mut command = Command::new("setpriv");
        command
            .args(ids)
            .args(["prlimit", &format!("--pid={}", node.pid())]);
        run(command.arg(format!("--nproc={count}:"))).success();
    };

    limit_threads(1);
    let refused = node.send("POST", "/-/reload", "");
    assert!(refused.status >= 400, "{}", refused.text);
    assert_has(&refused.text, &["cannot start a thread"]);

    limit_threads(1_000);
    assert_eq!(node.post("/-/reload"), Some(202));
}
