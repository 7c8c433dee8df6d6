//! On a node's machine, the CLI finds the token by itself, and sends it to no other program.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::Command;

use serde_json::json;
use testkit::http::{Server, response};

use crate::cluster::prepare_pair;
use crate::support::client::TOKEN;
use crate::support::node::{AS_USER, IN_OWN_DIRECTORY, Node};
use crate::support::process::{Exit, roundsman, roundsman_with, run};

const TARGETS: &str = "targets: [{ name: db, tcp: '127.0.0.1:1' }]";
const REMEDY: &str =
    "use --token-file or set ROUNDSMAN_TOKEN, with a token from the Access page of the web UI";

/// A node with the default for reads, which does not run yet.
fn prepare(wrapper: &[&str], api: &str) -> Node {
    let mut node = Node::prepare(wrapper, &[], "");
    node.opens_reads = false;
    node.write_api_config(api, TARGETS);
    node
}

/// Runs a subcommand without a token, outside the node's directory.
fn cli(node: &Node, arguments: &[&str]) -> Exit {
    roundsman_with(arguments, &[("ROUNDSMAN_API", &node.url(""))])
}

fn set_mode(path: &str, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("an own file");
}

#[test]
fn every_read_command_works_with_a_generated_token_and_with_a_token_file() {
    for api in ["", "token_file: relative-token"] {
        let mut node = prepare(IN_OWN_DIRECTORY, api);
        node.write("relative-token", TOKEN);
        node.boot();
        assert_eq!(node.status("/v1/summary"), Some(401));

        for line in [
            "status",
            "members",
            "events",
            "explain db",
            "uptime",
            "report",
            "incidents",
            "silences",
            "changes",
        ] {
            cli(&node, &Vec::from_iter(line.split(' '))).success();
        }
    }
}

#[test]
fn the_token_file_may_come_from_a_config_directory_and_a_variable() {
    let mut node = prepare(&[], "token_file: '${SECRETS}/token'");
    node.write("token", TOKEN);
    fs::create_dir(node.path("config")).unwrap();
    fs::rename(node.config(), node.path("config/api.yaml")).unwrap();

    let mut command = Command::new(testkit::roundsman!());
    command.args(["run", "config"]).env("SECRETS", ".");
    command.current_dir(&node.directory);
    node.spawn_command(command);
    node.wait_ready();
    cli(&node, &["status"]).success();
}

#[test]
fn the_cli_follows_a_reload_that_changes_the_token() {
    let mut node = prepare(IN_OWN_DIRECTORY, "");
    node.boot();

    // The generated token is valid until this reload.
    let file = node.write("token", "first");
    node.write_api_config("token_file: token", TARGETS);
    cli(&node, &["reload"]).success();
    cli(&node, &["status"]).success();

    node.write("token", "second");
    let error =
        format!("does not accept the token in {file}; if that file has changed, send SIGHUP");
    cli(&node, &["status"]).assert_error(1, &error);
    node.signal("HUP");
    node.wait("the token is rotated", || cli(&node, &["status"]).code == 0);

    node.write_config(TARGETS);
    cli(&node, &["reload"]).success();
    cli(&node, &["status"]).assert_error(1, &format!("this command requires a token; {REMEDY}"));
}

#[test]
fn after_a_dead_address_the_cli_uses_the_token_of_the_next_node() {
    let mut nodes = prepare_pair(&[], "");
    for node in &mut nodes {
        node.opens_reads = false;
        node.write_api_config("", TARGETS);
    }
    Node::boot_all(&mut nodes);
    let both = format!("{},{}", nodes[0].address, nodes[1].address);
    let members = || roundsman(&["members", "--api", &both]);
    for node in &nodes {
        node.wait("it accepts its token", || cli(node, &["members"]).code == 0);
    }

    members().success();
    nodes[0].kill();
    members().success();
}

#[test]
fn the_token_file_is_read_in_the_mounts_of_the_node() {
    if !testkit::enter_network() {
        return;
    }
    // The link is absolute, so outside the container it leads nowhere.
    let script = r#"mount -t tmpfs none /run && echo inside >/run/data && ln -s /run/data /run/token &&
        exec "$0" "$@""#;
    let container = ["unshare", "--mount", "sh", "-c", script];
    let mut node = prepare(&container, "token_file: /run/token");
    node.boot();
    cli(&node, &["status"]).success();
}

/// The Debian package's token belongs to root and to the node's group.
#[test]
fn another_user_sends_the_token_file_only_if_both_users_may_read_it() {
    if !rustix::process::geteuid().is_root() {
        return testkit::skip("needs root");
    }
    let ids = "IDS=--reuid=61234 --regid=61234 --groups=61235";
    let mut node = prepare(&["env", ids, "sh", "-c", AS_USER], "");
    let file = node.write("token", TOKEN);
    node.write_api_config(&format!("token_file: {file}"), TARGETS);
    chown(&node.directory, Some(61_234), None).unwrap();
    chown(&file, None, Some(61_234)).unwrap();
    set_mode(&node.config(), 0o644);
    set_mode(&node.path(""), 0o755);
    set_mode(&file, 0o640);
    node.boot();

    let status_as = |groups: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", AS_USER, testkit::roundsman!(), "status"]);
        shell.env("IDS", format!("--reuid=61236 --regid=61236 {groups}"));
        shell.env_remove("ROUNDSMAN_TOKEN");
        run(shell.env("ROUNDSMAN_API", node.url("")))
    };
    let unreadable = format!("cannot read the node's token file {file}");
    for group in [61_234, 61_235] {
        chown(&file, None, Some(group)).unwrap();
        cli(&node, &["status"]).success();
        status_as(&format!("--groups={group}")).success();
    }
    status_as("--clear-groups").assert_error(1, &format!("{unreadable}: permission denied"));

    // The node still accepts the token, so these commands would succeed if they sent it.
    chown(&file, Some(61_236), Some(61_236)).unwrap();
    for exit in [cli(&node, &["status"]), status_as("--clear-groups")] {
        exit.assert_error(1, &format!("{unreadable}: its permissions do not show"));
        exit.assert_error(1, REMEDY);
    }
}

#[test]
fn the_cli_sends_the_token_to_no_other_server() {
    let mut node = prepare(&[], "");
    node.boot();
    let refusal = json!({ "title": "Unauthorized", "detail": node.path("data/token") });
    let other = Server::start(move |_| response(401, "application/problem+json", &refusal));

    let mut command = Command::new(testkit::roundsman!());
    command.args(["reload", "--api", &other.url]);
    run(command.env_clear().current_dir(node.data())).assert_error(1, REMEDY);
    assert_eq!(other.requests()[0].header("authorization"), None);
}
