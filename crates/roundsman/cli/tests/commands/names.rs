//! The arguments that a new user tries first: a bare address, the name of a target, and the Tab key.

use std::process::Command;

use serde_json::json;
use testkit::fixtures::TempFile;
use testkit::http::{Server, json};

use super::{cli, problem, target};
use crate::support::assert_has;
use crate::support::process::{roundsman, run};

const NAMES: [&str; 6] = [
    "shop",
    "my shop",
    "db:5432",
    "$(echo ran)",
    "it's \"new\"!",
    "a*",
];

/// A fake node with [`NAMES`], all of which are down.
fn node() -> Server {
    Server::start(|request| {
        let targets = NAMES.map(|name| target(name, "down", Some("refused")));
        if request.line.starts_with("GET /v1/targets?") {
            json(json!({ "version": "7", "items": targets }))
        } else if request.line.starts_with("GET /v1/targets/my%20shop") {
            json(&targets[1])
        } else {
            problem(
                404,
                json!({ "title": "Not Found", "status": 404, "detail": "no such target" }),
            )
        }
    })
}

/// What the script for Bash offers in place of `word`, at the end of `line`.
fn complete(api: &str, line: &str, word: &str) -> Vec<String> {
    let script = r#"source <("$0" completions bash)
        COMP_LINE=$1 COMP_POINT=${#1}
        read -ra COMP_WORDS <<<"$0 ${1#* }"
        COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        read -ra registered < <(complete -p roundsman | sed 's/.*-F //')
        "${registered[0]}" "$0" "$2" ""
        for reply in "${COMPREPLY[@]}"; do printf '%s\n' "$reply"; done"#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script, testkit::roundsman!(), line, word]);

    let exit = run(bash.env("ROUNDSMAN_API", api));
    assert_eq!(exit.err, "");
    exit.out.lines().map(str::to_owned).collect()
}

/// Like [`complete`], but presses Tab again after no result, because a busy machine can miss the deadline.
fn complete_some(api: &str, line: &str, word: &str) -> Vec<String> {
    let mut attempts = (0..10).map(|_| complete(api, line, word));
    attempts.find(|words| !words.is_empty()).unwrap_or_default()
}

#[test]
fn bash_completes_names_where_a_target_is_expected() {
    let node = node();
    let offered = |line, word| complete_some(&node.url, line, word);

    assert_eq!(offered("roundsman explain sh", "sh"), ["shop"]);
    assert_eq!(
        offered("roundsman silence --for 1h shop m", "m"),
        [r"my\ shop"]
    );
    assert_eq!(offered(r"roundsman status my\ s", r"my\ s"), [r"my\ shop"]);
    assert_eq!(offered("roundsman pause db:5", "5"), ["5432"]);
    assert_eq!(offered("roundsman status --js", "--js"), ["--json"]);
    assert_eq!(offered("roundsman expl", "expl"), ["explain"]);

    for line in ["roundsman pause shop --why sh", "roundsman forget sh"] {
        assert_eq!(complete(&node.url, line, "sh"), [""; 0]);
    }
}

#[test]
fn completed_names_reach_the_command_unchanged() {
    let node = node();
    for quote in ["", "'", "\""] {
        let line = format!("roundsman delete {quote}");
        let mut script = "printf '%s\\n'".to_owned();
        for word in complete_some(&node.url, &line, "") {
            script += &format!(" {quote}{word}{quote}");
        }

        let printed = run(Command::new("bash").args(["-c", &script])).success();
        let mut expected = NAMES;
        expected.sort_unstable();
        assert_eq!(Vec::from_iter(printed.lines()), expected);
    }
}

#[test]
fn completion_asks_the_node_on_the_line_and_is_silent_without_a_response() {
    let absent = format!("http://{}", testkit::free_address());
    let stalled = Server::start(|_| String::new());
    for api in [&absent, &stalled.url] {
        assert_eq!(complete(api, "roundsman explain sh", "sh"), [""; 0]);
    }

    let node = node();
    let line = format!("roundsman --api {} explain sh", node.url);
    assert_eq!(complete_some(&absent, &line, "sh"), ["shop"]);
}

#[test]
fn status_shows_only_the_named_targets() {
    let node = node();
    let table = cli(&node, &["status", "my shop"]).success();
    assert_has(&table, &["my shop", "refused", "1 target: "]);

    let exit = cli(&node, &["status", "my shop", "--json", "--fail-on", "down"]);
    assert_eq!(exit.code, 3);
    assert_eq!(
        exit.json()["items"],
        json!([target("my shop", "down", Some("refused"))])
    );
    assert_eq!(exit.json()["version"], "7");

    cli(&node, &["status", "shpo"]).assert_error(1, "no such target");
}

#[test]
fn list_and_start_are_other_names_of_status_and_run() {
    assert_has(&cli(&node(), &["list"]).success(), &["6 targets: "]);
    assert_has(&roundsman(&["start", "--help"]).success(), &["Run a node"]);
}

#[test]
fn check_completes_an_address_as_add_does() {
    let server = Server::accepting();
    let socket = server.address.to_string();
    let checked =
        |address: &str| roundsman(&["check", address, "--json", "--timeout", "300ms"]).json();

    let connected = checked(&socket);
    assert_eq!(connected["target"], format!("tcp://{socket}"));
    assert_eq!(connected["result"], "passed");

    for path in ["health", "health.json"] {
        let page = format!("{socket}/{path}");
        assert_eq!(checked(&page)["target"], format!("https://{page}"));
    }
}

#[test]
fn check_takes_no_file_or_name_of_a_target_for_an_address() {
    for given in [
        "missing.yaml",
        "missing.json",
        "missing.conf",
        "config.yml.bak",
        "conf.d/missing",
        "./missing",
        "/missing.d",
        "shop",
    ] {
        roundsman(&["check", given]).assert_error(2, "neither an address nor a config file");
    }

    let file = TempFile::new("targets: []");
    roundsman(&["check", file.path()]).assert_error(2, "no target specified");
}
