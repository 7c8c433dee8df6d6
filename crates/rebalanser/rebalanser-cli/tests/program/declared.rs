//! `run --resources`, and a registry that loses the list of resources.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use testkit::Process;

use super::monitoring::{get, metric};
use super::{SLEEP, TestGroup, WORKER, assert_contains, program};

impl TestGroup {
    /// A worker with its own address for monitoring.
    fn monitored(&self, name: &str, flags: &[&str]) -> (Process, String) {
        let http = testkit::free_address().to_string();
        let member = self.member(name, &[flags, &["--http", &http]].concat(), &WORKER);
        self.wait("it is ready", || get(&http, "/readyz").0 == 200);
        (member, http)
    }
}

#[test]
fn a_missing_empty_or_invalid_file_is_an_error_at_startup() {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text, why) in [
        ("missing", None, "cannot read missing"),
        ("empty", Some("# none yet\n\n"), "empty lists no resources"),
        ("table.csv", Some("name,weight\nq1,1\nq2,3\n"), "CSV"),
    ] {
        if let Some(text) = text {
            fs::write(folder.path().join(name), text).expect("a file");
        }
        let mut run = program();
        run.args([
            "run",
            "--group",
            "orders",
            "--registry",
            "log://127.0.0.1:1",
            "--",
            "true",
        ]);
        let output = run
            .env("REBALANSER_RESOURCES", name)
            .current_dir(&folder)
            .output();
        let output = output.expect("the program");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert_contains(&String::from_utf8_lossy(&output.stderr), why);
    }
}

#[test]
fn the_group_follows_the_file_and_keeps_its_list_while_the_file_is_invalid() {
    let group = TestGroup::new();
    let path = group.path("current");
    // As Kubernetes updates a ConfigMap.
    let publish = |version: &str, text: &str| {
        symlink(group.write(version, text), group.path("next")).expect("a link");
        fs::rename(group.path("next"), &path).expect("a link");
    };
    publish("first", "\u{feff}# queues\r\na\r\n\r\nb\r\n");
    let (_ann, http) = group.monitored("ann", &["--resources", &path]);
    group.wait_until_served(&["a", "b"]);
    let warnings = metric(&http, "warnings");
    publish("second", "");
    group.wait_for_metric(&http, "warnings", warnings + 1.0);
    group.wait_for_log("lists no resources");
    fs::remove_file(&path).expect("a link");
    group.wait_for_log("cannot read");
    assert_eq!(group.served(), ["a", "b"]);
    publish("third", "b weight=3\nc\n");
    group.wait_until_served(&["b", "c"]);
    assert_eq!(group.status()["resources"][0]["weight"], 3);
    group.wait_for_metric(&http, "warnings", warnings);
    group.wait_for_lines("starts", 3);
}

#[test]
fn a_pipe_is_read_once() {
    let group = TestGroup::new();
    let mut run = group.command(&["run", "--resources", "/dev/stdin"]);
    let mut ann = group.spawn("ann", run.arg("--").args(SLEEP).stdin(Stdio::piped()));
    let mut pipe = ann.0.stdin.take().expect("a pipe");
    pipe.write_all(b"a\nb\n").expect("a pipe");
    drop(pipe);
    group.wait_until_served(&["a", "b"]);
    // Longer than two polls.
    sleep(Duration::from_millis(2_500));
    assert_eq!(group.served(), ["a", "b"]);
    assert!(!group.logs().contains("resource_file"), "{}", group.logs());
}

#[test]
fn a_rollout_or_rollback_removes_resources_only_once_all_members_agree() {
    let group = TestGroup::new();
    let (old, new) = (
        group.write("old", "kept\nold\n"),
        group.write("new", "kept\nnew\n"),
    );
    let start = |name, list: &str| group.monitored(name, &["--resources", list]);
    let (mut ann, http) = start("ann", &old);
    group.wait_until_served(&["kept", "old"]);
    let warnings = metric(&http, "warnings");
    let (mut bob, _) = start("bob", &new);
    group.wait_for_metric(&http, "warnings", warnings + 1.0);
    group.wait_until_served(&["kept", "new", "old"]);
    group.wait_for_log("different lists");
    group.wait_for_status("different lists");
    // The rollout is rolled back.
    assert!(bob.terminate());
    group.wait_until_served(&["kept", "old"]);
    group.wait_for_metric(&http, "warnings", warnings);
    // The second attempt completes.
    let (_bob, http) = start("bob", &new);
    group.wait_until_served(&["kept", "new", "old"]);
    assert!(ann.terminate());
    group.wait_until_served(&["kept", "new"]);
    group.wait_for_metric(&http, "warnings", warnings);
    group.assert_no_overlaps();
}

#[test]
fn a_declared_list_is_restored_when_the_log_returns_empty() {
    let mut group = TestGroup::new();
    let list = group.write("list", "a\nb weight=2\n");
    let members = ["ann", "bob"].map(|name| group.monitored(name, &["--resources", &list]));
    group.wait_until_served(&["a", "b"]);
    let warnings = metric(&members[0].1, "warnings");
    group.wipe_registry();
    group.wait_until_served(&["a", "b"]);
    assert_eq!(group.status()["resources"][1]["weight"], 2);
    for (_, http) in &members {
        group.wait_for_metric(http, "group_resources_lost", 0.0);
        group.wait_for_metric(http, "warnings", warnings);
    }
    group.assert_no_overlaps();
}

#[test]
fn the_loss_of_an_undeclared_list_is_reported_even_after_all_members_have_restarted() {
    let mut group = TestGroup::with_resources(&["a", "b"]);
    let mut members = ["ann", "bob"].map(|name| (name, group.monitored(name, &[])));
    group.wait_until_served(&["a", "b"]);
    let warnings = metric(&members[0].1.1, "warnings");
    group.wipe_registry();
    let reports = |http: &str, lost: f64| {
        group.wait_for_metric(http, "group_resources_lost", lost);
        group.wait_for_metric(http, "warnings", warnings + lost.min(1.0));
    };
    for (name, member) in &mut members {
        reports(&member.1, 2.0);
        assert!(member.0.terminate());
        *member = group.monitored(name, &[]);
        reports(&member.1, 2.0);
    }
    group.wait_for_log("has lost resources");
    group.wait_for_status("has lost resources");
    group.succeeds(&["add", "a"]);
    reports(&members[0].1.1, 1.0);
    group.succeeds(&["remove", "b"]);
    reports(&members[0].1.1, 0.0);
    group.wait_until_served(&["a"]);
}
