//! `run --multiplex`, with a child whose responses the test writes.

use std::fs::File;
use std::io::Write;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Place, SLEEP, is_alive};
use crate::process::Process;

/// Records its input and relays a FIFO to its output. It ignores SIGTERM and has a descendant that is hard to find.
const CHILD: &str = r#"
trap '' TERM
exec 9>"$PLACE/child.held"
flock -n 9 || echo child >> "$PLACE/doubles"
env -i setsid sleep 300 > /dev/null & echo $! >> "$PLACE/descendants"
cat "$PLACE/responses" & echo $! > "$PLACE/output"
exec > /dev/null
echo $$ >> "$PLACE/children"
cat >> "$PLACE/requests"
exec sleep 300
"#;

struct Puppet<'a> {
    place: &'a Place,
    responses: File,
    /// How many requests the test has consumed.
    consumed: usize,
}

impl<'a> Puppet<'a> {
    fn new(place: &'a Place) -> Self {
        let path = place.folder.path().join("responses");
        let created = Command::new("mkfifo").arg(&path).status();
        assert!(created.expect("mkfifo").success());
        let responses = File::options().read(true).write(true).open(path);
        Self {
            place,
            responses: responses.expect("a FIFO"),
            consumed: 0,
        }
    }

    fn member(&self, flags: &[&str]) -> Process {
        let flags = [&["--multiplex"], flags].concat();
        self.place.shell("ann", &flags, CHILD)
    }

    /// The next request, which must have this type.
    fn expect(&mut self, kind: &str) -> Value {
        let all = || self.place.read("requests");
        self.place
            .wait(kind, || all().matches('\n').count() > self.consumed);
        let request: Value =
            serde_json::from_str(all().lines().nth(self.consumed).expect("a line")).expect("JSON");
        self.consumed += 1;
        assert_eq!(request["type"], kind, "{request}\n{}", self.place.logs());
        request
    }

    fn stopped(&mut self, request: &Value) {
        let response = json!({ "type": "stopped", "resource": request["resource"], "token": request["token"] });
        write!(self.responses, "{response}\r\n").expect("a FIFO");
    }
}

fn token(request: &Value) -> u64 {
    request["token"].as_u64().expect("a token")
}

#[test]
fn a_resource_is_released_only_by_stopped_with_its_token() {
    let place = Place::new();
    let name = "a \"quoted\"\nnäme\u{2028}";
    place.says(&["add", name]);
    let mut child = Puppet::new(&place);
    let _ann = child.member(&["--stop-timeout", "60s"]);
    let first = child.expect("start");
    assert_eq!(first["resource"], name);
    // Without a request to stop, the work has failed.
    child.stopped(&first);
    let second = child.expect("start");
    assert!(token(&second) > token(&first));
    let _bob = place.member("bob", &[], &SLEEP);
    place.wait_for_members(2);
    place.says(&["drain", "ann"]);
    let stop = child.expect("stop");
    assert_eq!(token(&stop), token(&second));
    assert!((1..4_000).contains(&stop["timeout_ms"].as_u64().expect("a timeout")));
    child.stopped(&first);
    writeln!(child.responses, "debug output\n{}", "x".repeat(200_000)).expect("a FIFO");
    place.wait("three lines are ignored", || {
        place.logs().matches("ignored a line").count() == 3
    });
    let hanging = place.fails(&["drain", "ann", "--wait=300ms"]);
    assert!(
        hanging.contains("within 300ms") && hanging.contains("ann has not yet stopped"),
        "{hanging}"
    );
    assert_eq!(place.holds(&["ann", "bob"]), [1, 0]);
    child.stopped(&stop);
    child.stopped(&stop);
    place.says(&["drain", "ann", "--wait"]);
    assert_eq!(place.holds(&["ann", "bob"]), [0, 1]);
    assert_eq!(
        place.read("children").lines().count(),
        1,
        "{}",
        place.logs()
    );
}

#[test]
fn a_child_that_misses_a_deadline_crashes_or_closes_its_output_is_replaced() {
    let place = Place::with_resources(&["kept"]);
    let mut child = Puppet::new(&place);
    let _ann = child.member(&["--stop-timeout", "500ms"]);
    let mut last = child.expect("start");
    place.says(&["add", "removed"]);
    child.expect("start");
    for fault in ["deadline", "children", "output"] {
        let descendant = place.last_pid("descendants");
        if fault == "deadline" {
            place.says(&["remove", "removed"]);
            assert_eq!(child.expect("stop")["resource"], "removed");
        } else {
            rustix::process::kill_process(place.last_pid(fault), Signal::KILL).expect("a process");
        }
        let next = child.expect("start");
        assert!(
            next["resource"] == "kept" && token(&next) > token(&last),
            "{fault}: {next}"
        );
        assert!(!is_alive(descendant), "{fault}");
        last = next;
    }
    let logs = place.logs();
    assert!(
        logs.contains("event=\"command_killed\" overdue=\"removed\""),
        "{logs}"
    );
    assert!(
        logs.contains("the command closed its standard output"),
        "{logs}"
    );
    place.assert_no_doubles();
}

#[test]
fn a_child_is_dead_before_others_take_over_from_a_paused_member() {
    let place = Place::with_resources(&["a"]);
    let mut child = Puppet::new(&place);
    let ann = child.member(&[]);
    child.expect("start");
    let check = r#"flock -n "$PLACE/child.held" true || echo bob >> "$PLACE/doubles"; echo >> "$PLACE/bob"; exec sleep 300"#;
    let _bob = place.shell("bob", &[], check);
    place.wait_for_members(2);
    ann.signal(Signal::STOP);
    place.wait("bob takes over", || !place.read("bob").is_empty());
    place.assert_no_doubles();
}

/// With `--silence wait`, only the proof that the first child is dead lets the second member start.
#[test]
fn a_restarted_member_waits_for_the_child_of_its_killed_predecessor() {
    let place = Place::with_resources(&["a"]);
    let mut child = Puppet::new(&place);
    let first = child.member(&["--silence", "wait"]);
    child.expect("start");
    let descendant = place.last_pid("descendants");
    // It is not reaped, so it stays a zombie.
    first.signal(Signal::KILL);
    let _second = child.member(&["--silence", "wait"]);
    child.expect("start");
    assert!(!is_alive(descendant));
    place.assert_no_doubles();
}

#[test]
fn only_the_resource_that_crashes_the_child_keeps_failing() {
    let place = Place::with_resources(&["a", "poison", "z"]);
    let script = "while read -r line; do case $line in *poison*) exit 1;; esac; done";
    let _ann = place.shell("ann", &["--multiplex"], script);
    place.wait_until_failing(1, "ann");
    for healthy in [0, 2] {
        assert_eq!(
            place.status()["resources"][healthy]["failing_on"],
            json!([])
        );
    }
}

#[test]
fn all_resources_keep_failing_if_the_child_always_crashes() {
    let cases = ["exit 1", "read -r line", "read -r line; sleep 1.5"].map(|script| {
        let place = Place::with_resources(&["a", "b", "c"]);
        (place.shell("ann", &["--multiplex"], script), place)
    });
    for (_, place) in &cases {
        place.wait("all keep failing", || {
            let status = place.status();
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
    let place = Place::with_resources(&["a"]);
    let source = source.replace("{resource", "{ resource");
    let command = [python.to_str().expect("a path"), "-c", &source];
    let _ann = place.member("ann", &["--multiplex"], &command);
    place.wait_for_log("CancelledError()");
}

fn add_many(place: &Place, count: usize, length: usize) {
    let names: String = (0..count).map(|at| format!("ü\"{at:0length$}\n")).collect();
    place.add_list(&names);
}

#[test]
#[ignore = "waits for a full pipe and a TTL"]
fn a_child_that_does_not_read_is_replaced_while_the_member_keeps_its_lease() {
    let place = Place::new();
    add_many(&place, 1_000, 500);
    let command = ["sh", "-c", "echo $$ >> $PLACE/children; exec sleep 300"];
    let _ann = place.member("ann", &["--multiplex"], &command);
    place.wait("it is replaced", || {
        place.read("children").lines().count() >= 2
    });
    let logs = place.logs();
    assert!(logs.contains("the command has not read its standard input"));
    assert!(!logs.contains("work must stop"), "the lease has lapsed");
}

fn python_example_shares(count: usize, ttl: &str) {
    let Some(python) = testkit::program("PYTHON", "python3") else {
        return;
    };
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/multiplex.py");
    let command = [python.to_str().expect("a path"), example];
    let place = Place::new();
    add_many(&place, count, 1);
    let flags = ["--multiplex", "--ttl", ttl, "--log", "warn"];
    let lines =
        |member: &str, start: &str| place.read(&format!("{member}.log")).matches(start).count();
    let mut ann = place.member("ann", &flags, &command);
    place.wait("ann works on all", || lines("ann", "working on") == count);
    let _bob = place.member("bob", &flags, &command);
    place.wait("bob works on half", || {
        lines("bob", "working on") == count / 2
    });
    assert_eq!(lines("ann", "finished"), count / 2);
    assert!(ann.terminate());
    assert_eq!(lines("ann", "finished"), count);
    place.wait("bob works on all", || lines("bob", "working on") == count);
    assert_eq!(
        lines("ann", "multiplex:") + lines("bob", "multiplex:"),
        0,
        "{}",
        place.logs()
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
