//! `run --multiplex`, with a child whose responses the test writes.

use std::fs::File;
use std::io::Write;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::Process;

use super::monitoring::metric;
use super::{SLEEP, TestGroup, assert_contains, is_alive};

/// Records its input and relays a FIFO to its output. It ignores SIGTERM and has a descendant that is hard to find.
const CHILD: &str = r#"
trap '' TERM
exec 9>"$TEST_DIR/child.held"
flock -n 9 || echo child >> "$TEST_DIR/overlaps"
env -i setsid sleep 300 > /dev/null & echo $! >> "$TEST_DIR/descendants"
cat "$TEST_DIR/responses" & echo $! > "$TEST_DIR/output"
exec > /dev/null
echo $$ >> "$TEST_DIR/children"
read -r hello
cat >> "$TEST_DIR/requests"
exec sleep 300
"#;

struct ScriptedChild<'a> {
    group: &'a TestGroup,
    responses: File,
    /// How many requests the test has consumed.
    consumed: usize,
}

impl<'a> ScriptedChild<'a> {
    fn new(group: &'a TestGroup) -> Self {
        let path = group.folder.path().join("responses");
        testkit::run(Command::new("mkfifo").arg(&path));
        let responses = File::options().read(true).write(true).open(path);
        Self {
            group,
            responses: responses.expect("a FIFO"),
            consumed: 0,
        }
    }

    fn member(&self, flags: &[&str]) -> Process {
        let flags = [&["--multiplex"], flags].concat();
        self.group.shell("ann", &flags, CHILD)
    }

    /// The next request, which must have this type.
    fn expect(&mut self, kind: &str) -> Value {
        let all = || self.group.read("requests");
        self.group
            .wait(kind, || all().matches('\n').count() > self.consumed);
        let request: Value =
            serde_json::from_str(all().lines().nth(self.consumed).expect("a line")).expect("JSON");
        self.consumed += 1;
        assert_eq!(request["type"], kind, "{request}\n{}", self.group.logs());
        request
    }

    fn stopped(&mut self, request: &Value) {
        self.respond("stopped", request);
    }

    fn respond(&mut self, kind: &str, request: &Value) {
        let response =
            json!({ "type": kind, "resource": request["resource"], "token": request["token"] });
        write!(self.responses, "{response}\r\n").expect("a FIFO");
    }
}

fn token(request: &Value) -> u64 {
    request["token"].as_u64().expect("a token")
}

#[test]
fn a_resource_is_released_only_by_stopped_with_its_token() {
    let group = TestGroup::new();
    let name = "a \"quoted\"\nnäme\u{2028}";
    group.succeeds(&["add", name]);
    let mut child = ScriptedChild::new(&group);
    let _ann = child.member(&["--stop-timeout", "60s"]);
    let first = child.expect("start");
    assert_eq!(first["resource"], name);
    // Without a request to stop, the work has failed.
    child.stopped(&first);
    let second = child.expect("start");
    assert!(token(&second) > token(&first));
    let _bob = group.member("bob", &[], &SLEEP);
    group.wait_for_members(2);
    group.succeeds(&["drain", "ann"]);
    let stop = child.expect("stop");
    assert_eq!(token(&stop), token(&second));
    assert!((1..4_000).contains(&stop["timeout_ms"].as_u64().expect("a timeout")));
    child.stopped(&first);
    writeln!(child.responses, "debug output\n{}", "x".repeat(200_000)).expect("a FIFO");
    group.wait("three lines are ignored", || {
        group.logs().matches("ignored a line").count() == 3
    });
    let hanging = group.fails(&["drain", "ann", "--wait=300ms"]);
    assert_contains(&hanging, "within 300ms");
    assert_contains(&hanging, "ann has not yet stopped");
    assert_eq!(group.holds(&["ann", "bob"]), [1, 0]);
    child.stopped(&stop);
    child.stopped(&stop);
    group.succeeds(&["drain", "ann", "--wait"]);
    assert_eq!(group.holds(&["ann", "bob"]), [0, 1]);
    assert_eq!(
        group.read("children").lines().count(),
        1,
        "{}",
        group.logs()
    );
}

#[test]
fn a_resource_whose_work_has_ended_stays_until_the_child_exits() {
    let group = TestGroup::with_resources(&["a"]);
    let mut child = ScriptedChild::new(&group);
    let _ann = child.member(&["--stop-timeout", "60s"]);
    let first = child.expect("start");
    child.respond("ended", &first);
    let second = child.expect("start");
    assert!(token(&second) > token(&first));

    // The next start is withheld, so the child never sees its token.
    writeln!(child.responses, r#"{{"type":"restart"}}"#).expect("a FIFO");
    child.respond("ended", &second);
    group.wait("the work is due again", || {
        group.status()["resources"][0]["token"].as_u64() > Some(token(&second))
    });
    let _bob = group.member("bob", &[], &SLEEP);
    group.wait_for_members(2);
    group.fails(&["drain", "ann", "--wait=500ms"]);
    assert_eq!(child.expect("stop")["resource"], "a");
    assert_eq!(group.holds(&["ann", "bob"]), [1, 0]);

    rustix::process::kill_process(group.last_pid("children"), Signal::KILL).expect("a process");
    group.succeeds(&["drain", "ann", "--wait"]);
    assert!(!group.logs().contains("command_failed"));
}

#[test]
fn a_resource_is_served_only_once_the_child_has_read_its_start() {
    let group = TestGroup::with_resources(&["a"]);
    // The shell reads no further than the end of a line.
    let script = r#"read -r hello; for gate in first second third; do
        until [ -e "$TEST_DIR/$gate" ]; do sleep 0.1; done
        read -r line
    done"#;
    let _ann = group.shell("ann", &["--multiplex"], script);
    group.wait_for_log("command_started");
    group.wait("ann has one", || group.holds(&["ann"]) == [1]);
    group.succeeds(&["add", "b"]);
    group.wait("ann has both", || group.holds(&["ann"]) == [2]);
    assert!(group.served().is_empty());
    group.write("first", "");
    group.wait_until_served(&["a"]);
    assert_eq!(group.served(), ["a"]);
    group.write("second", "");
    group.wait_until_served(&["a", "b"]);
}

#[test]
fn with_a_progress_deadline_a_resource_is_served_from_its_first_report() {
    let group = TestGroup::with_resources(&["a", "b"]);
    let mut child = ScriptedChild::new(&group);
    let _ann = child.member(&["--progress-deadline", "5m"]);
    let starts = [child.expect("start"), child.expect("start")];
    assert_eq!(starts[0]["progress_ms"], 300_000);
    child.respond(
        "progress",
        &json!({ "resource": starts[0]["resource"], "token": 1 }),
    );
    child.respond("progress", &starts[1]);
    group.wait_until_served(&[starts[1]["resource"].as_str().expect("a name")]);
    child.respond("progress", &starts[0]);
    group.wait_until_served(&["a", "b"]);
}

#[test]
fn a_report_without_a_deadline_or_after_stopped_is_valid() {
    for (flags, progress_ms) in [
        (&[][..], None),
        (&["--progress-deadline", "1m"], Some(json!(60_000))),
    ] {
        let group = TestGroup::with_resources(&["a"]);
        let http = testkit::free_address().to_string();
        let mut child = ScriptedChild::new(&group);
        let _ann = child.member(&[flags, &["--http", &http]].concat());
        let start = child.expect("start");
        assert_eq!(start.get("progress_ms"), progress_ms.as_ref());
        for kind in ["progress", "stopped", "progress"] {
            child.respond(kind, &start);
        }
        let next = child.expect("start");
        child.stopped(&next);
        child.expect("start");
        assert_eq!(metric(&http, "command_invalid_lines_total"), 0.0);
    }
}

#[test]
fn a_child_that_misses_a_deadline_crashes_or_closes_its_output_is_replaced() {
    let group = TestGroup::with_resources(&["kept"]);
    let mut child = ScriptedChild::new(&group);
    let _ann = child.member(&["--stop-timeout", "500ms"]);
    let mut last = child.expect("start");
    group.succeeds(&["add", "removed"]);
    child.expect("start");
    for fault in ["deadline", "children", "output"] {
        let descendant = group.last_pid("descendants");
        if fault == "deadline" {
            group.succeeds(&["remove", "removed"]);
            assert_eq!(child.expect("stop")["resource"], "removed");
        } else {
            rustix::process::kill_process(group.last_pid(fault), Signal::KILL).expect("a process");
        }
        let next = child.expect("start");
        assert!(
            next["resource"] == "kept" && token(&next) > token(&last),
            "{fault}: {next}"
        );
        assert!(!is_alive(descendant), "{fault}");
        last = next;
    }
    let logs = group.logs();
    assert_contains(&logs, "event=\"command_killed\" overdue=\"removed\"");
    assert_contains(&logs, "the command closed its standard output");
    group.assert_no_overlaps();
}

#[test]
fn a_child_is_dead_before_others_take_over_from_a_paused_member() {
    let group = TestGroup::with_resources(&["a"]);
    let mut child = ScriptedChild::new(&group);
    let ann = child.member(&[]);
    child.expect("start");
    let check = r#"flock -n "$TEST_DIR/child.held" true || echo bob >> "$TEST_DIR/overlaps"; echo >> "$TEST_DIR/bob"; exec sleep 300"#;
    let _bob = group.shell("bob", &[], check);
    group.wait_for_members(2);
    ann.signal(Signal::STOP);
    group.wait("bob takes over", || !group.read("bob").is_empty());
    group.assert_no_overlaps();
}

/// With `--silence wait`, only the proof that the first child is dead lets the second get work.
#[test]
fn a_restarted_member_waits_for_the_child_of_its_killed_predecessor() {
    let group = TestGroup::with_resources(&["a"]);
    let mut child = ScriptedChild::new(&group);
    let first = child.member(&["--silence", "wait"]);
    child.expect("start");
    let descendant = group.last_pid("descendants");
    // It is not reaped, so it stays a zombie.
    first.signal(Signal::KILL);
    let _second = child.member(&["--silence", "wait"]);
    child.expect("start");
    assert!(!is_alive(descendant));
}

#[test]
fn only_the_resource_that_crashes_the_child_keeps_failing() {
    let group = TestGroup::with_resources(&["a", "poison", "z"]);
    let script = "while read -r line; do case $line in *poison*) exit 1;; esac; done";
    let _ann = group.shell("ann", &["--multiplex"], script);
    group.wait_until_failing(1, "ann");
    for healthy in [0, 2] {
        assert_eq!(
            group.status()["resources"][healthy]["failing_on"],
            json!([])
        );
    }
}

#[test]
fn all_resources_keep_failing_if_the_child_always_crashes() {
    let once =
        r#"[ -e "$TEST_DIR/read" ] || { read -r hello; sleep 1; }; touch "$TEST_DIR/read"; exit 1"#;
    let cases = [
        once,
        "read -r hello; read -r line",
        "read -r hello; read -r line; sleep 1.5",
    ]
    .map(|script| {
        let group = TestGroup::with_resources(&["a", "b", "c"]);
        (group.shell("ann", &["--multiplex"], script), group)
    });
    for (_, group) in &cases {
        group.wait("all keep failing", || {
            let status = group.status();
            (0..3).all(|at| status["resources"][at]["failing_on"][0] == "ann")
        });
    }
}

#[test]
fn the_python_example_reports_cancelled_work() {
    let Some(python) = testkit::program("PYTHON", "python3") else {
        return;
    };
    let source = include_str!("../../examples/multiplex.py")
        .replace("await asyncio.sleep(1)", "raise asyncio.CancelledError");
    let group = TestGroup::with_resources(&["a"]);
    let source = source.replace("{resource", "{ resource");
    let command = [python.to_str().expect("a path"), "-c", &source];
    let _ann = group.member("ann", &["--multiplex"], &command);
    group.wait_for_log("CancelledError()");
}

fn add_many(group: &TestGroup, count: usize, length: usize) {
    let names: String = (0..count).map(|at| format!("ü\"{at:0length$}\n")).collect();
    group.add_list(&names);
}

#[test]
#[ignore = "waits for a full pipe and a TTL"]
fn a_child_that_does_not_read_is_replaced_while_the_member_keeps_its_lease() {
    let group = TestGroup::new();
    add_many(&group, 1_000, 500);
    let command = [
        "sh",
        "-c",
        "echo $$ >> $TEST_DIR/children; read -r hello; exec sleep 300",
    ];
    let _ann = group.member("ann", &["--multiplex"], &command);
    group.wait("it is replaced", || {
        group.read("children").lines().count() >= 2
    });
    let logs = group.logs();
    assert!(logs.contains("the command has not read its standard input"));
    assert!(!logs.contains("work must stop"), "the lease has lapsed");
}

fn python_example_shares(count: usize, ttl: &str) {
    let Some(python) = testkit::program("PYTHON", "python3") else {
        return;
    };
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/multiplex.py");
    let command = [python.to_str().expect("a path"), example];
    let group = TestGroup::new();
    add_many(&group, count, 1);
    let flags = ["--multiplex", "--ttl", ttl, "--log", "warn"];
    let lines =
        |member: &str, start: &str| group.read(&format!("{member}.log")).matches(start).count();
    let mut ann = group.member("ann", &flags, &command);
    group.wait("ann works on all", || lines("ann", "working on") == count);
    let _bob = group.member("bob", &flags, &command);
    group.wait("bob works on half", || {
        lines("bob", "working on") == count / 2
    });
    assert_eq!(lines("ann", "finished"), count / 2);
    assert!(ann.terminate());
    assert_eq!(lines("ann", "finished"), count);
    group.wait("bob works on all", || lines("bob", "working on") == count);
    assert_eq!(
        lines("ann", "multiplex:") + lines("bob", "multiplex:"),
        0,
        "{}",
        group.logs()
    );
}

#[test]
fn the_python_example_hands_resources_over() {
    python_example_shares(20, "4s");
}

#[test]
#[ignore = "keeps two cores busy"]
fn the_python_example_hands_ten_thousand_resources_over() {
    python_example_shares(10_000, "30s");
}
