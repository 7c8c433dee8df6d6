//! `run`, `reload`, `validate` and `diff` accept and reject the same files, with the same messages.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::node::Node;
use crate::support::process::run;

const TARGET: &str = "targets: [{ name: a, tcp: '127.0.0.1:1', paused: true }]\n";
const EMPTY: &str = "the file is empty";

/// File contents, and a part of their error.
const INVALID: [(&str, &str); 12] = [
    ("", EMPTY),
    (" \n\t\r\n", EMPTY),
    ("# Generated, do not edit.\n", EMPTY),
    ("\u{feff}", EMPTY),
    ("---\n", EMPTY),
    ("\u{feff}---\n# header\n...\n", EMPTY),
    ("null\n", EMPTY),
    ("{}\n", EMPTY),
    ("x-web: &web { interval: 5s }\nx-copy: *web\n", EMPTY),
    ("targets:\n", "must be a list"),
    ("targets: [{ name: b, tpc: 'b:1' }]\n", "did you mean 'tcp'"),
    ("cluster: { listen: '192.0.2.1:7718' }\n", "no cluster key"),
];

/// Asserts that all commands reject the node's config with the error of `validate`.
fn assert_rejected(node: &Node, expected: &str) {
    let path = node.config();
    let validate = node.cli(&["validate", &path]);
    validate.assert_error(2, expected);
    let errors = validate.err;
    // A node that accepted the file would fail too, but because the data directory is in use.
    let started = run(&mut node.command());
    assert_eq!((started.code, &started.err), (2, &errors));
    for (command, status) in [(&["reload"][..], 1), (&["diff", &path], 2)] {
        let exit = node.cli(command);
        let text = exit.text();
        assert_eq!(exit.code, status, "{command:?}: {text}");
        for error in errors.lines() {
            let error = error.trim_start_matches("roundsman: ");
            assert!(text.contains(error), "{command:?}: {text} lacks {error}");
        }
    }
    assert_eq!(node.count("total"), 1, "{expected}");
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("a writable directory");
}

#[test]
fn all_commands_reject_the_same_files() {
    let node = Node::start(TARGET);
    for (text, expected) in INVALID {
        node.replace_config(text);
        assert_rejected(&node, expected);
    }
    fs::remove_file(node.config()).unwrap();
    assert_rejected(&node, "cannot read the file");
}

#[test]
fn all_commands_reject_the_same_directories() {
    let mut node = Node::prepare(&[], &[], "");
    let (directory, settings) = (PathBuf::from(node.config()), node.read_config());
    fs::remove_file(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    let [first, second] = ["node.yaml", "targets.yaml"].map(|name| directory.join(name));
    write(&first, &settings);
    write(&second, TARGET);
    node.boot();
    for (text, expected) in INVALID {
        let is_disabled =
            expected == EMPTY && !text.trim_start_matches('\u{feff}').trim().is_empty();
        if !is_disabled {
            write(&second, text);
            assert_rejected(&node, expected);
        }
    }
    // A file that is commented out is valid, unless no other file has a section.
    let third = directory.join("unused.yaml");
    write(&second, TARGET);
    write(&third, "# targets: []\n");
    let path = directory.display().to_string();
    for command in [&["validate", &path][..], &["reload"]] {
        node.cli(command).success();
    }
    fs::remove_file(third).unwrap();
    write(&first, "# Generated, do not edit.\n");
    write(&second, "---\n");
    assert_rejected(&node, EMPTY);
    fs::remove_file(first).and(fs::remove_file(second)).unwrap();
    assert_rejected(&node, "has no .yaml or .yml file");
}

#[test]
fn a_restart_with_an_emptied_file_keeps_the_targets_and_an_empty_list_removes_them() {
    let mut node = Node::start("targets: [{ name: a, tcp: '127.0.0.1:1', fall: 1 }]\n");
    node.wait_state("a", "down");
    let since = node.get("/v1/targets/a")["since"].clone();
    let config = node.read_config();
    node.stop();
    node.replace_config("");
    node.spawn();
    node.wait_log(EMPTY);
    node.expect_exit(2);
    node.replace_config(&config);
    node.boot();
    assert_eq!(node.get("/v1/targets/a")["since"], since);
    node.kill();
    node.write_config("targets: []\n");
    node.boot();
    assert_eq!(node.count("total"), 0);
}

#[test]
fn all_commands_report_the_same_warnings() {
    let sink = "alerts: [{ name: db, exec: 'true', match: { team: db } }]\n";
    let node = Node::start(&format!("{sink}{TARGET}"));
    let printed = node.cli(&["validate", &node.config()]).out;
    let warnings: Vec<&str> = printed.lines().skip(1).collect();
    assert_eq!(warnings.len(), 2, "{printed}");
    let is_logged = |times| {
        let log = node.log();
        warnings.iter().all(|it| log.matches(it).count() == times)
    };
    node.wait("startup logs the warnings", || is_logged(1));
    let reload = node.cli(&["reload"]).err;
    let reported = reload.lines().filter_map(|it| it.strip_prefix("warning: "));
    assert_eq!(reported.collect::<Vec<_>>(), warnings);
    node.wait("the reload logs the warnings", || is_logged(2));
}

#[test]
fn a_restart_with_a_file_that_has_lost_its_targets_warns_and_keeps_their_history() {
    const FILE: &str = "targets: [{ name: a, tcp: '127.0.0.1:1', fall: 1 }]\n";
    let mut node = Node::start(FILE);
    node.wait_state("a", "down");
    let since = node.get("/v1/targets/a")["since"].clone();
    for is_removed in [false, true] {
        node.stop();
        node.write_config("");
        node.boot();
        node.wait_log("no `targets` key");
        for text in ["targets: []\n", FILE]
            .iter()
            .skip(usize::from(!is_removed))
        {
            node.reload(text);
        }
        let is_kept = node.get("/v1/targets/a")["since"] == since;
        assert_eq!(is_kept, !is_removed);
    }
}
