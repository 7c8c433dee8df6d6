//! `run --http`, and how a failing command is reported.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use testkit::fixtures::TempFile;

use super::{SLEEP, TestGroup, assert_contains};
use crate::program;

/// The status and the body. The status is 0 while nothing listens.
pub(super) fn get(address: &str, path: &str) -> (u16, String) {
    let response = match testkit::http::get(address.parse().expect("an address"), path) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return (0, String::new()),
        response => response.expect("a response"),
    };
    let (head, body) = response.split_once("\r\n\r\n").expect("a header");
    (head[9..12].parse().expect("a status"), body.to_owned())
}

pub(super) fn metric(address: &str, name: &str) -> f64 {
    let metrics = get(address, "/metrics").1;
    let prefix = format!("rebalanser_{name}{{group=\"orders\"}} ");
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix(&prefix)?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {metrics}"))
}

impl TestGroup {
    pub(super) fn wait_for_metric(&self, address: &str, name: &str, value: f64) {
        self.wait(name, || metric(address, name) == value);
    }
}

#[test]
fn a_member_without_its_registry_is_healthy_but_not_ready() {
    let group = TestGroup::with_resources(&["a", "b"]);
    group.serve.signal(Signal::STOP);
    let http = testkit::free_address().to_string();
    let _ann = group.member("ann", &["--http", &http], &SLEEP);
    group.wait("it listens", || {
        get(&http, "/readyz").1.contains("has not joined")
    });
    assert_eq!(
        (get(&http, "/healthz").0, get(&http, "/readyz").0),
        (200, 503)
    );
    assert_eq!(metric(&http, "ready"), 0.0);
    group.serve.signal(Signal::CONT);
    group.wait("both run", || metric(&http, "command_starts_total") >= 2.0);
    assert_eq!(get(&http, "/readyz").0, 200);
    for name in ["resources_running", "resources_assigned", "group_resources"] {
        assert_eq!(metric(&http, name), 2.0, "{name}");
    }
    let mut second = group.command(&["run", "--metrics-listen", &http]);
    let second = second.args(["--", "true"]).output().expect("the program");
    let error = String::from_utf8_lossy(&second.stderr);
    assert!(!second.status.success() && error.contains("cannot listen on"));
    group.serve.signal(Signal::STOP);
    group.wait_for_metric(&http, "resources_running", 0.0);
    let (status, reason) = get(&http, "/readyz");
    assert_eq!(status, 503, "{reason}");
    assert_contains(&reason, "lease has expired");
    assert_eq!(get(&http, "/healthz").0, 200);
    assert!(metric(&http, "lease_expirations_total") >= 1.0);
}

#[test]
fn promtool_accepts_the_metrics_and_the_manual_lists_them() {
    let Some(promtool) = testkit::program("PROMTOOL", "promtool") else {
        return;
    };
    let group = TestGroup::unopened();
    let http = testkit::free_address().to_string();
    let mut member = program();
    member
        .args(["run", "--group", "a\"b\\c\nü"])
        .args(["--registry", &group.registry, "--log", "off", "--", "true"])
        .env("REBALANSER_HTTP", &http);
    let _member = group.spawn("ann", &mut member);
    group.wait("it is ready", || get(&http, "/readyz").0 == 200);
    let (metrics, manual) = (get(&http, "/metrics").1, manual());
    let names = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    for name in names {
        assert_contains(&manual, &format!("`{name}`"));
    }
    let rules = manual
        .split("```yml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let rules = rules.expect("alert rules");
    let words = rules.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    for name in words.filter(|word| word.starts_with("rebalanser_")) {
        assert_contains(&metrics, &format!("\n{name}{{"));
    }
    assert_valid(&promtool, &["metrics"], &metrics);
    assert_valid(&promtool, &["rules", "/dev/stdin"], rules);
}

/// Requires that `promtool check` accepts `text` on its standard input.
pub(super) fn assert_valid(promtool: &Path, arguments: &[&str], text: &str) {
    let file = TempFile::new(text);
    let mut check = Command::new(promtool);
    check.stdin(fs::File::open(file.path()).expect("a file"));
    testkit::run(check.arg("check").args(arguments));
}

fn manual() -> String {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../docs/rebalanser/program.md"
    );
    fs::read_to_string(path).expect("the manual")
}

#[test]
fn a_command_that_keeps_failing_is_not_served_until_it_moves() {
    let group = TestGroup::with_resources(&["a"]);
    let http = testkit::free_address().to_string();
    let _ann = group.shell("ann", &["--http", &http], "exit 3");
    group.wait_until_failing(0, "ann");
    assert_eq!(group.status()["resources"][0]["served"], false);
    let status = group.succeeds(&["status"]);
    assert_contains(&status, "0 of them served");
    assert_contains(&status, "the command of a keeps failing on ann");
    group.wait_for_metric(&http, "group_resources_unserved", 1.0);
    assert_eq!(metric(&http, "resources_failing"), 1.0);
    let _bob = group.member("bob", &[], &SLEEP);
    group.wait("it moves", || group.holds(&["ann", "bob"]) == [0, 1]);
    group.wait_until_served(&["a"]);
}

/// Responds to each `start` with `stopped` and the fields in `$0`.
const JOB: &str = r#"read -r hello; while read -r line; do
    echo "$REBALANSER_MEMBER" >> "$TEST_DIR/runs"
    echo "$line" | sed "s/\"start\"/\"stopped\"$0/"
done"#;

#[test]
fn a_job_that_succeeds_at_once_is_served_and_never_moves() {
    let process = ["sh", "-c", "echo $REBALANSER_MEMBER >> $TEST_DIR/runs"];
    let multiplexed = ["sh", "-c", JOB, r#","completed":true"#];
    for (flags, command) in [(&[][..], &process[..]), (&["--multiplex"], &multiplexed)] {
        let group = TestGroup::with_resources(&["a"]);
        let http = testkit::free_address().to_string();
        let _ann = group.member("ann", &[flags, &["--http", &http]].concat(), command);
        group.wait("it runs", || !group.read("runs").is_empty());
        let _bob = group.member("bob", flags, command);
        group.wait_for_members(2);
        group.wait("it runs again", || group.read("runs").lines().count() >= 5);
        group.wait_for_status("1 of them served");
        assert!(!group.read("runs").contains("bob"), "{}", group.logs());
        assert_eq!(metric(&http, "work_failures_total"), 0.0);
    }
}

#[test]
fn an_unrequested_stopped_is_a_failure_unless_completed_is_true() {
    for fields in ["", r#","completed":false"#, r#","completed":12"#] {
        let group = TestGroup::with_resources(&["a"]);
        let _ann = group.member("ann", &["--multiplex"], &["sh", "-c", JOB, fields]);
        group.wait_until_failing(0, "ann");
    }
}
