//! Tests the subcommands of the binary.

mod import;
mod import_mistakes;
mod names;
mod simulate;
#[path = "../support/mod.rs"]
mod support;

use std::process::{Command, Stdio};

use serde_json::{Value, json};
use testkit::fixtures::TempFile;
use testkit::http::{Request, Server, json, response};

use support::assert_has;
use support::process::{Exit, roundsman, roundsman_with, run};

fn problem(status: u16, body: Value) -> String {
    response(status, "application/problem+json", body)
}

/// Runs a subcommand against a fake node.
fn cli(node: &Server, arguments: &[&str]) -> Exit {
    roundsman(&[arguments, &["--api", &node.url]].concat())
}

const SUBCOMMANDS: [&str; 23] = [
    "backup",
    "restore",
    "uptime",
    "silence",
    "ack",
    "alert",
    "run",
    "validate",
    "import",
    "check",
    "status",
    "members",
    "owners",
    "events",
    "explain",
    "reload",
    "drain",
    "leave",
    "forget",
    "simulate",
    "keygen",
    "completions",
    "man",
];

fn target(name: &str, state: &str, error: Option<&str>) -> Value {
    json!({
        "name": name, "state": state, "since": "2026-01-02T03:04:05.678Z", "transition": 3,
        "reason": null, "owner": "n1", "checked_at": "2026-01-02T03:04:05Z", "age_ms": 12,
        "stale": false, "latency_ms": 1.25, "error": error, "probe": "http", "labels": {},
    })
}

#[test]
fn keygen_prints_one_new_valid_key() {
    let keys: Vec<String> = (0..2).map(|_| roundsman(&["keygen"]).out).collect();
    assert_ne!(keys[0], keys[1]);
    for key in &keys {
        assert_eq!(key.lines().count(), 1, "{key}");
        let bytes =
            base64::Engine::decode(&base64::engine::general_purpose::STANDARD, key.trim_end());
        assert_eq!(bytes.map(|b| b.len()), Ok(32), "{key}");
    }
    transport::Keyring::parse(&keys.concat()).expect("two keys");
    assert_eq!(roundsman(&["keygen", "more"]).code, 2);
}

#[test]
fn owners_are_the_same_from_arguments_and_from_a_list_and_in_any_order() {
    let by_name = roundsman(&["owners", "--members", "a,b=2,c@eu", "--json", "web", "db"]);
    assert_eq!(by_name.code, 0, "{by_name:?}");
    let document = by_name.json();
    assert_eq!(document[1]["target"], "db");
    assert_eq!(document[0]["owners"].as_array().map(Vec::len), Some(3));
    let other_order = roundsman(&["owners", "--members", "c@eu,b=2,a", "--json", "web", "db"]);
    assert_eq!(by_name.out, other_order.out);
    let listed = owners_from_list(&["a,b=2,c@eu", "--json"], "web\ndb\n");
    assert_eq!(listed.out, by_name.out);
}

#[test]
fn owners_of_a_restricted_target_are_in_its_zones() {
    let arguments = ["owners", "--members", "a@eu,b@us,c", "--json", "web"];
    let owners = |flag, zones| roundsman(&[&arguments[..], &[flag, zones]].concat());
    let expected = r#"[{"target":"web","owners":["b"]}]"#;
    assert_eq!(owners("--from", "us,ap").out.trim(), expected);
    assert_eq!(owners("--each", "us").out.trim(), expected);
    assert_eq!(owners("--from", "ap").code, 2);
}

/// `owners` with a list on its standard input.
fn owners_from_list(arguments: &[&str], list: &str) -> Exit {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, list).expect("it is writable");
    run(owners_command(arguments).stdin(file.reopen().expect("it exists")))
}

fn owners_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(testkit::roundsman!());
    command.args(["owners", "--members"]).args(arguments);
    command
}

#[test]
fn owners_prints_a_line_per_target_with_its_name_whole() {
    let long = "a-name-that-is-much-longer-than-any-column-should-be.example.net";
    let listed = owners_from_list(&["a,b,c@eu"], &format!("web\n{long}\n"));
    let text = listed.out;
    let lines: Vec<Vec<&str>> = text
        .lines()
        .map(|l| l.split_whitespace().collect())
        .collect();
    assert_eq!(lines[0], ["TARGET", "OWNERS"]);
    assert_eq!((lines[1][0], lines[1].len()), ("web", 4));
    assert_eq!((lines[2][0], lines[2].len()), (long, 4));
    assert!(owners_from_list(&["a"], "").out.is_empty());
    assert_eq!(owners_from_list(&["a", "--json"], "").out, "[]\n");
}

#[test]
fn the_summary_shows_that_a_fifth_member_takes_targets_from_all_others() {
    let list: String = (1..=10_000).map(|n| format!("{n}\n")).collect();
    let owned = |members: &str| -> Vec<u32> {
        let text = owners_from_list(&[members, "--summary"], &list).out;
        let rows = text.lines().skip(1).map(|l| l.split_whitespace().nth(2));
        rows.map(|owned| owned.expect("a column").parse().expect("a count"))
            .collect()
    };
    let (four, five) = (owned("a,b,c,d"), owned("a,b,c,d,e"));
    assert_eq!((four.len(), four.iter().sum::<u32>()), (4, 10_000));
    assert_eq!((five.len(), five.iter().sum::<u32>()), (5, 10_000));
    assert!(
        four.iter().zip(&five).all(|(before, after)| after < before),
        "{four:?} {five:?}"
    );
}

#[test]
fn owners_exits_silently_on_a_broken_pipe() {
    let mut child = owners_command(&["a,b"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut input = child.stdin.take().expect("piped");
    drop(child.stdout.take());
    // The process may exit before it has read the whole list.
    let list: String = (1..=100_000).map(|n| format!("{n}\n")).collect();
    let _ = std::io::Write::write_all(&mut input, list.as_bytes());
    drop(input);
    let exit = child.wait_with_output().expect("it ends");
    assert_eq!(exit.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&exit.stderr), "");
}

#[test]
fn owners_names_what_is_wrong_with_the_members() {
    for wrong in ["a,a", "a=0", "a=many", "a@", ",", ""] {
        let exit = roundsman(&["owners", "--members", wrong, "web"]);
        exit.assert_error(2, "--members");
    }
    assert_eq!(roundsman(&["owners", "web"]).code, 2);
    assert_eq!(roundsman(&["owners", "--members", "a", ""]).code, 2);
    let listed = owners_from_list(&["a"], &format!("web\n{}\n", "x".repeat(70_000)));
    listed.assert_error(2, "line 2");
}

/// A node whose five targets come in three pages.
fn five_targets(request: &Request) -> String {
    let page = |items: &[Value], next: Option<&str>| {
        json(
            json!({ "version": "o-9", "coverage": { "targets": 5, "stale": 0 }, "items": items, "next": next }),
        )
    };
    let line = request.line.as_str();
    if line.contains("cursor=c%2F2") {
        page(&[target("e", "up", None)], None)
    } else if line.contains("cursor=c1") {
        let unknown = target("c", "unknown", Some("no file descriptor left"));
        page(&[unknown, target("d", "paused", None)], Some("c/2"))
    } else {
        let down = target("b", "down", Some("status 503 (expected 200-299)"));
        page(&[target("a", "up", None), down], Some("c1"))
    }
}

#[test]
fn status_lists_every_page_worst_first_and_counts() {
    let node = Server::start(five_targets);
    let exit = cli(&node, &["status"]);
    assert_eq!(exit.code, 0, "{exit:?}");
    let lines: Vec<&str> = exit.out.lines().collect();
    let names: Vec<&str> = lines[1..6]
        .iter()
        .map(|line| line.split_whitespace().nth(1).expect("a name"))
        .collect();
    assert_eq!(names, ["b", "c", "a", "e", "d"], "{}", exit.out);
    assert!(lines[1].starts_with("down ") && lines[1].ends_with("status 503 (expected 200-299)"));
    assert_eq!(
        lines[6], "5 targets: 1 down, 1 unknown, 2 up, 1 paused",
        "{}",
        exit.out
    );
    assert_eq!(exit.err, "");
}

#[test]
fn a_table_is_truncated_to_columns_and_complete_in_a_pipe() {
    let node = Server::start(|_| {
        let long = target(&"name".repeat(40), "down", Some(&"error ".repeat(40)));
        json(json!({ "version": "o-1", "coverage": {}, "items": [long], "next": null }))
    });
    let whole = cli(&node, &["status"]);
    assert!(whole.out.contains(&"name".repeat(40)), "{}", whole.out);
    assert!(!whole.out.contains('…'), "{}", whole.out);
    for width in [80, 120] {
        let columns = width.to_string();
        let exit = roundsman_with(&["status", "--api", &node.url], &[("COLUMNS", &columns)]);
        let widths: Vec<usize> = exit.out.lines().map(|l| l.chars().count()).collect();
        assert_eq!(widths.iter().max(), Some(&width), "{}", exit.out);
        assert_eq!(exit.out.matches('…').count(), 2, "{}", exit.out);
    }
}

#[test]
fn status_uses_no_colour_in_a_pipe() {
    let node = Server::start(five_targets);
    let exit = cli(&node, &["status"]);
    assert!(!exit.out.contains('\u{1b}'), "{}", exit.out);
}

#[test]
fn a_response_cannot_control_the_terminal() {
    let node = Server::start(|_| {
        let escapes = target("\u{1b}]0;x\u{7}", "down", Some("\u{1b}[2J\u{202e}"));
        json(json!({ "version": "o-1", "coverage": {}, "items": [escapes], "next": null }))
    });
    let exit = cli(&node, &["status"]);
    assert!(
        !exit.out.contains(['\u{1b}', '\u{7}', '\u{202e}']),
        "{exit:?}"
    );
}

#[test]
fn status_as_json_is_one_document_with_all_pages() {
    let node = Server::start(five_targets);
    let exit = cli(&node, &["status", "--json"]);
    let document = exit.json();
    assert_eq!(document["items"].as_array().map(Vec::len), Some(5));
    assert_eq!(document["version"], "o-9");
    assert_eq!(document["coverage"]["targets"], 5);
    assert_eq!(exit.out.lines().count(), 1);
}

#[test]
fn a_state_filter_does_not_hide_a_misspelled_group_from_fail_on() {
    let node = Server::start(|request| {
        let matches = request.line.contains("group=shop") && !request.line.contains("state=");
        json(json!({ "items": Vec::from_iter(matches.then(|| target("a", "up", None))) }))
    });
    for (group, code) in [("--group=shop", 0), ("--group=shpo", 2)] {
        let exit = cli(&node, &["status", "--state=down", "--fail-on=down", group]);
        assert_eq!(exit.code, code, "{exit:?}");
    }
}

#[test]
fn fail_on_exits_3_only_when_a_listed_target_is_in_such_a_state() {
    let node = Server::start(five_targets);
    let code = |states| cli(&node, &["status", "--fail-on", states]).code;
    assert_eq!(code("down,unknown"), 3);
    assert_eq!(code("paused"), 3);
    let node = Server::start(|_| json(json!({ "items": [target("a", "up", None)] })));
    let exit = cli(&node, &["status", "--fail-on", "down,unknown", "--json"]);
    assert_eq!(exit.code, 0);
    exit.json();
}

#[test]
fn filters_go_to_the_node() {
    let node = Server::start(five_targets);
    cli(
        &node,
        &[
            "status", "--state", "down,up", "--label", "team=a b", "--label", "k=v", "--group",
            "w&b",
        ],
    );
    let first = &node.requests()[0].line;
    assert_eq!(
        first,
        "GET /v1/targets?limit=1000&state=down%2Cup&group=w%26b&label=team%3Da%20b&label=k%3Dv"
    );
    assert_eq!(roundsman(&["status", "--state", "dead"]).code, 2);
    assert_eq!(roundsman(&["status", "--label", "team"]).code, 2);
}

#[test]
fn an_unreachable_node_is_exit_1_with_a_hint() {
    for subcommand in [
        &["status"][..],
        &["members"],
        &["events"],
        &["explain", "x"],
        &["uptime"],
        &["reload"],
    ] {
        let exit = roundsman(&[subcommand, &["--api", "http://127.0.0.1:1"]].concat());
        assert_eq!(exit.code, 1, "{exit:?}");
        assert_eq!(exit.out, "");
        assert_eq!(
            exit.err.trim_end(),
            "roundsman: cannot reach http://127.0.0.1:1: connection refused; start a node \
                 with `roundsman run`, or specify another node with --api URL"
        );
    }
}

#[test]
fn a_server_that_is_not_a_node_is_reported() {
    let node = Server::start(|_| response(200, "text/html", "<html>hello</html>"));
    let exit = cli(&node, &["members"]);
    exit.assert_error(1, "check that this is the address of a roundsman node");
}

#[test]
fn an_unknown_subcommand_is_exit_2_with_a_suggestion() {
    let exit = roundsman(&["statsu"]);
    exit.assert_error(2, "'status'");
}

#[test]
fn help_manual_and_completions_name_every_subcommand() {
    for text in [
        roundsman(&["--help"]).out,
        roundsman(&["man"]).out,
        roundsman(&["completions", "bash"]).out,
    ] {
        assert_has(&text, &SUBCOMMANDS);
    }
    let options = ["fail\\-on", "data\\-dir", "follow", "ROUNDSMAN_API"];
    assert_has(&roundsman(&["man"]).out, &options);
}

#[test]
fn the_help_has_each_subcommand_in_exactly_one_group() {
    let manual = roundsman(&["man"]).out.to_lowercase();
    let titles = manual
        .lines()
        .filter_map(|it| it.strip_prefix(".sh \"roundsman "));
    let mut expected = Vec::from_iter(titles.map(|it| it.trim_end_matches('"')).chain(["help"]));
    expected.sort_unstable();
    for help in ["--help", "-h", "help"].map(|it| roundsman(&[it]).success()) {
        let (_, groups) = help
            .split_once("\nGet started:\n")
            .expect("the first group");
        let (groups, _) = groups.split_once("\nOptions:\n").expect("the options");
        let lines = groups
            .lines()
            .filter_map(|it| it.strip_prefix("  ")?.split(' ').next());
        let mut listed = Vec::from_iter(lines.filter(|it| !it.is_empty()));
        listed.sort_unstable();
        assert_eq!(listed, expected);
    }
    assert!(!roundsman(&["notice", "--help"]).out.contains("  list "));
}

#[test]
fn help_and_manual_list_every_url_scheme_that_check_accepts() {
    // The error for an unsupported scheme lists the supported ones.
    let error = roundsman(&["check", "ldap://x"]).err;
    let schemes: Vec<&str> = error
        .split([' ', ',', '\n'])
        .filter(|word| word.ends_with("://"))
        .collect();
    assert!(schemes.len() >= 8, "{error}");
    for text in [roundsman(&["help", "check"]).out, roundsman(&["man"]).out] {
        for scheme in &schemes {
            assert!(text.contains(&format!(" {scheme}")), "{scheme}: {text}");
        }
    }
}

#[test]
fn explain_prints_every_detail_and_encodes_the_name() {
    let document = json!({
        "target": target("a/b c", "down", Some("status 503")),
        "owner": "n1", "order": ["n1", "n2"],
        "counters": { "failures": 3, "fall": 3, "of": 3, "successes": 1, "rise": 2 },
        "in_flight": false, "next_due_in_ms": 420,
        "last": {
            "at": "2026-01-02T03:04:05Z", "result": "failed", "reason": "status_503",
            "detail": "expected 200-299", "latency_ms": 1.5,
            "phases_ms": { "resolve": 0.0, "connect": 0.5, "processing": 1.0 },
            "address": "10.0.0.1", "http_status": 503, "cert_expires": null,
        },
        "recent": [{ "at": "T1", "result": "passed", "reason": null, "latency_ms": 2.0 }],
        "transitions": [{ "number": 3, "at": "T0", "from": "up", "to": "down", "reason": "status_503" }],
        "votes": [{ "node": "n1", "passed": false }, { "node": "n2", "passed": null }],
        "accused": [{ "member": "n3", "by": "n2", "at": "T2" }], "unable": ["n4"],
        "definition": { "http": { "url": "http://x/" }, "interval": "10s" }, "partial": false,
    });
    let sent = document.clone();
    let node = Server::start(move |_| json(&sent));
    let exit = cli(&node, &["explain", "a/b c"]);
    assert_eq!(node.requests()[0].line, "GET /v1/targets/a%2Fb%20c/explain");
    let parts = [
        "a/b c is down since 2026-01-02T03:04:05.678Z, for ",
        "1 of 2 successes in a row needed to mark it as up",
        "checked by n1, then n2",
        "next check in 420 ms",
        "failed: status 503",
        "expected 200-299",
        "connect",
        "#3  T0  up -> down  status 503",
        "http.url: http://x/",
        "n1 failed",
        "n2 did not respond",
        "T2  n3, reported by n2",
        "not checked by n4",
    ];
    assert_has(&exit.out, &parts);
    assert!(!exit.out.contains("mark it as down"), "{}", exit.out);
    assert_eq!(cli(&node, &["explain", "a/b c", "--json"]).json(), document);
}

#[test]
fn an_error_starts_with_the_problem() {
    let node = Server::start(|_| {
        problem(
            404,
            json!({ "type": "about:blank", "title": "Not Found", "status": 404, "detail": "there is no target 'x'" }),
        )
    });
    let exit = cli(&node, &["explain", "x"]);
    assert_eq!(exit.code, 1);
    assert_eq!(exit.err, "roundsman: there is no target 'x'\n");
}

#[test]
fn reload_sends_the_token_and_prints_what_changed() {
    let diff = json!({ "added": ["new"], "changed": ["shop"], "removed": [], "unchanged": 1200 });
    let node = Server::start(move |_| json(&diff));
    let file = TempFile::new("\u{feff}from-file\r\n");
    let environment = [("ROUNDSMAN_TOKEN", "from-env")];
    let exit = roundsman_with(&["reload", "--api", &node.url], &environment);
    assert_eq!(
        exit.out,
        "+ new\n~ shop\nreloaded: 1 added, 1 changed, 0 removed, 1,200 unchanged\n"
    );
    roundsman_with(
        &["reload", "--token-file", file.path(), "--api", &node.url],
        &environment,
    );
    let requests = node.requests();
    assert_eq!(requests[0].line, "POST /-/reload");
    assert_eq!(requests[0].header("authorization"), Some("Bearer from-env"));
    assert_eq!(
        requests[1].header("authorization"),
        Some("Bearer from-file")
    );
}

#[test]
fn a_reload_that_failed_lists_every_error() {
    let node = Server::start(|_| {
        let at = |line: u32| json!({ "file": "r.yaml", "line": line, "column": 5, "message": "unknown key" });
        problem(
            422,
            json!({ "title": "Unprocessable Content", "detail": "2 mistakes", "errors": [at(3), at(9)] }),
        )
    });
    let exit = cli(&node, &["reload"]);
    exit.assert_error(1, "r.yaml:3:5: unknown key\nr.yaml:9:5: unknown key");
}

#[test]
fn reading_sends_the_token_so_that_private_text_is_shown() {
    let node = Server::start(five_targets);
    roundsman_with(
        &["status", "--api", &node.url],
        &[("ROUNDSMAN_TOKEN", "secret")],
    );
    assert!(
        node.requests()
            .iter()
            .any(|request| request.header("authorization") == Some("Bearer secret"))
    );
}

#[test]
fn an_unreadable_token_file_is_bad_input() {
    let exit = roundsman(&["reload", "--token-file", "/does/not/exist"]);
    exit.assert_error(2, "/does/not/exist");
}

const EVENT: &str = "id: o-1\nevent: transition\ndata: {\"target\":\"web\",\"number\":1,\"at\":\"T\",\"from\":\"up\",\"to\":\"down\",\"reason\":\"refused\"}\n\n";

#[test]
fn events_without_follow_print_what_is_known_and_end() {
    let node = Server::start(|_| response(200, "text/event-stream", EVENT.repeat(2)));
    let exit = cli(&node, &["events"]);
    assert_eq!(
        (exit.code, exit.out.as_str()),
        (
            0,
            "T  web  up -> down: refused\nT  web  up -> down: refused\n"
        )
    );
    assert_eq!(node.requests()[0].line, "GET /v1/events?follow=false");
    let Exit { out, .. } = cli(&node, &["events", "--json"]);
    for line in out.lines() {
        let document: Value = serde_json::from_str(line).expect("one document per line");
        assert_eq!(
            (&document["target"], &document["id"]),
            (&json!("web"), &json!("o-1"))
        );
    }
}

#[test]
fn following_events_resumes_after_the_last_one_seen() {
    let node = Server::start(|request| match request.header("last-event-id") {
        None => response(200, "text/event-stream", EVENT),
        Some(_) => problem(400, json!({ "title": "Done", "detail": "enough" })),
    });
    let exit = cli(&node, &["events", "--follow"]);
    assert_eq!((exit.code, exit.err.as_str()), (1, "roundsman: enough\n"));
    let requests = node.requests();
    assert_eq!(requests[0].line, "GET /v1/events");
    assert_eq!(requests[1].header("last-event-id"), Some("o-1"));
}

#[test]
fn members_show_the_transport_and_round_trip_time_of_each_link() {
    let node = Server::start(|_| {
        json(json!({ "items": [
            { "name": "hub", "weight": 1, "owned": 2, "link": { "transport": "tcp", "via": null, "rtt_ms": 12.34 } },
            { "name": "shop", "weight": 1, "owned": 3, "link": { "transport": "relay", "via": "hub", "rtt_ms": null } },
        ] }))
    });
    let exit = cli(&node, &["members"]);
    let words: Vec<&str> = exit.out.split_whitespace().skip(7).collect();
    assert_eq!(
        words.join(" "),
        "LINK RTT hub 1 2 tcp 12.3ms shop 1 3 relay via hub"
    );
}

#[test]
fn members_are_a_table_or_one_document() {
    let document = json!({ "items": [{ "name": "n1", "address": "127.0.0.1:7717", "state": "alive", "incarnation": 1, "zone": "eu", "weight": 1, "owned": 12, "version": "0.6.0" }] });
    let sent = document.clone();
    let node = Server::start(move |_| json(&sent));
    let exit = cli(&node, &["members"]);
    let row: Vec<&str> = exit
        .out
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .collect();
    assert_eq!(
        row,
        ["n1", "alive", "127.0.0.1:7717", "eu", "1", "12", "0.6.0"]
    );
    assert_eq!(cli(&node, &["members", "--json"]).json(), document);
}

#[test]
fn a_check_of_a_url_exits_by_its_result_and_shows_its_phases() {
    let node = Server::start(|_| json("{}"));
    let address = node.url.replace("http://", "tcp://");
    let exit = roundsman(&["check", &address]);
    assert_eq!(exit.code, 0, "{exit:?}");
    let phases = ["resolve", "connect", "tls", "processing", "transfer"];
    assert_has(&exit.out, &phases);
    let exit = roundsman(&["check", "tcp://127.0.0.1:1", "--json"]);
    assert_eq!(exit.code, 1);
    let document = exit.json();
    assert_eq!(
        (&document["result"], &document["reason"]),
        (&json!("failed"), &json!("refused"))
    );
    assert!(document["phases_ms"]["connect"].is_number());
}

#[test]
fn a_check_with_bad_input_exits_2() {
    for (arguments, error) in [
        (&["check", "ldap://x"][..], "use http://, https://, tcp://"),
        (&["check", "tcp://x"], "tcp://HOST:PORT"),
        (&["check", "http://x/", "y"], "only one URL"),
        (
            &["check", "/does/not/exist.yaml", "x"],
            "/does/not/exist.yaml",
        ),
        (&["check"], "required"),
        (&["check", "http://x/", "--timeout", "soon"], "--timeout"),
    ] {
        let exit = roundsman(arguments);
        exit.assert_error(2, error);
        assert_eq!(exit.out, "");
    }
}

#[test]
fn invalid_log_options_are_bad_input() {
    assert_eq!(roundsman(&["--log", "a=b=c", "status"]).code, 2);
    assert_eq!(roundsman(&["--log-format", "xml", "status"]).code, 2);
}

#[test]
fn a_broken_pipe_is_no_error() {
    let script = "\"$0\" completions bash | head -n 1 >/dev/null; exit 0";
    let exit = run(Command::new("sh").args(["-c", script, testkit::roundsman!()]));
    assert_eq!(exit.err, "");
}
