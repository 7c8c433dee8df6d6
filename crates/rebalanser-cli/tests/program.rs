//! The program as an operator uses it: a registry of its own, members that come, go and crash, and a command that
//! tells when two of it work on one resource.

#[path = "program/drain.rs"]
mod drain;
#[path = "program/isolation.rs"]
mod isolation;
#[path = "program/monitoring.rs"]
mod monitoring;
#[path = "program/multiplex.rs"]
mod multiplex;
mod process;

use std::fs;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;

use process::{Process, log, program};

/// Holds a file of the resource as long as any process of it lives, also the one that it leaves behind.
const COMMAND: &str = r#"
exec 9>"$PLACE/$1.held"
flock -n 9 || echo "$1" >> "$PLACE/doubles"
echo "$1 $REBALANSER_TOKEN $REBALANSER_MEMBER" >> "$PLACE/starts"
trap 'exit 0' TERM
sleep 1000 & wait
"#;

const WORKER: [&str; 5] = ["sh", "-c", COMMAND, "worker", "{resource}"];
const SLEEP: [&str; 2] = ["sleep", "300"];

/// One group on a registry of its own.
struct Place {
    folder: TempDir,
    registry: String,
    serve: Process,
}

/// Whether a process exists and is not a zombie.
fn is_alive(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

impl Place {
    /// A group that is open already, so that its first member does not wait for a TTL.
    fn new() -> Self {
        let place = Self::unopened();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let registry = registry::open(&place.registry).expect("a registry");
            let group = rebalanser::Group::new(registry, "orders");
            let mut config = group.config();
            config.wary = false;
            let member = group.join_with(config, |_| async {}).expect("a member");
            member.joined().await.expect("a group");
            member.leave().await;
        });
        place
    }

    fn with_resources(resources: &[&str]) -> Self {
        let place = Self::new();
        place.says(&[&["add"], resources].concat());
        place
    }

    /// A group that no member has joined yet.
    fn unopened() -> Self {
        let place = Self::start_registry(&testkit::free_address().to_string(), &[]);
        place.wait("the registry responds", || {
            place.ask(&["status"]).status.success()
        });
        place
    }

    /// Does not wait until the registry responds.
    fn start_registry(address: &str, flags: &[&str]) -> Self {
        let folder = TempDir::new().expect("a folder");
        let serve = program()
            .args(["serve", "--listen", address])
            .args(flags)
            .arg("--data")
            .arg(folder.path().join("registry"))
            .stderr(log(folder.path(), "serve"))
            .spawn();
        Self {
            registry: format!("log://{address}"),
            serve: Process(serve.expect("the program")),
            folder,
        }
    }

    /// Starts a process that logs to `NAME.log`, and finds the test's folder in `$PLACE`.
    fn spawn(&self, name: &str, command: &mut Command) -> Process {
        command.env("PLACE", self.folder.path());
        let child = command.stderr(log(self.folder.path(), name)).spawn();
        Process(child.expect("the process starts"))
    }

    fn member(&self, name: &str, arguments: &[&str], command: &[&str]) -> Process {
        let mut member = self.command(&["run", "--name", name]);
        member.args(arguments);
        if !arguments.contains(&"--ttl") {
            member.args(["--ttl", "4s"]);
        }
        self.spawn(name, member.arg("--").args(command))
    }

    /// A member whose command is a shell script.
    fn shell(&self, name: &str, arguments: &[&str], script: &str) -> Process {
        self.member(name, arguments, &["sh", "-c", script])
    }

    fn worker(&self, name: &str) -> Process {
        self.member(name, &[], &WORKER)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program();
        command.args(arguments);
        command.args(["--registry", &self.registry, "--group", "orders"]);
        command
    }

    fn ask(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("the program")
    }

    /// The error of a subcommand that must exit with 1.
    fn fails(&self, arguments: &[&str]) -> String {
        let output = self.ask(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    /// The output of a subcommand that must fail, with `--json`.
    fn fails_with_json(&self, arguments: &[&str]) -> Value {
        let output = self.ask(&[arguments, &["--json"]].concat());
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Adds the resources in `list` through standard input.
    fn add_list(&self, list: &str) {
        let path = self.folder.path().join("list");
        fs::write(&path, list).expect("a list");
        let list = fs::File::open(path).expect("the list");
        let added = self.command(&["add", "-"]).stdin(list).output();
        assert!(added.expect("the program").status.success());
    }

    fn wait_for_lines(&self, file: &str, count: usize) {
        let what = format!("{file} has {count} lines");
        self.wait(&what, || self.read(file).lines().count() == count);
    }

    fn wait_for_log(&self, text: &str) {
        self.wait(text, || self.logs().contains(text));
    }

    /// Waits until `member` is the first on which the resource at this index keeps failing.
    fn wait_until_failing(&self, resource: usize, member: &str) {
        let is_failing = || self.status()["resources"][resource]["failing_on"][0] == member;
        self.wait("the resource keeps failing", is_failing);
    }

    fn wait_for_members(&self, count: usize) {
        let members = || self.status()["members"].as_array().map(Vec::len);
        self.wait("the members have joined", || members() == Some(count));
    }

    /// The process id on the last line of a file.
    fn last_pid(&self, file: &str) -> Pid {
        let pid = self
            .read(file)
            .lines()
            .last()
            .and_then(|line| line.parse().ok());
        pid.and_then(Pid::from_raw).expect("a process id")
    }

    fn says(&self, arguments: &[&str]) -> String {
        let said = self.ask(arguments);
        let complaint = String::from_utf8_lossy(&said.stderr);
        assert!(said.status.success(), "{arguments:?}: {complaint}");
        String::from_utf8(said.stdout).expect("text")
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.says(&["status", "--json"])).expect("JSON")
    }

    /// How many resources each of these members holds.
    fn holds(&self, members: &[&str]) -> Vec<u64> {
        let status = self.status();
        let all = status["members"].as_array().expect("members");
        let held = |name: &&str| {
            let member = all.iter().find(|member| member["name"] == *name);
            member
                .and_then(|member| member["holds"].as_u64())
                .unwrap_or(0)
        };
        members.iter().map(held).collect()
    }

    fn wait(&self, what: &str, mut done: impl FnMut() -> bool) {
        let until = Instant::now() + Duration::from_secs(90);
        while !done() {
            assert!(
                Instant::now() < until,
                "not within 90 s: {what}\n{}",
                self.logs()
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap_or_default()
    }

    fn logs(&self) -> String {
        let files = fs::read_dir(self.folder.path())
            .expect("the folder")
            .flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
        logs.map(|file| fs::read_to_string(file.path()).unwrap_or_default())
            .collect()
    }

    fn assert_no_doubles(&self) {
        assert_eq!(self.read("doubles"), "", "{}", self.logs());
    }
}

#[test]
fn resources_move_from_who_crashes_and_from_who_leaves_and_never_work_twice() {
    let place = Place::unopened();
    assert_eq!(
        place.says(&["add", "a", "b", "c", "d", "e", "f"]),
        "added 6 of 6\n"
    );
    let alice = place.worker("alice");
    place.wait("alice has all", || place.holds(&["alice"]) == [6]);
    let mut bob = place.worker("bob");
    let carol = place.worker("carol");
    let members = ["alice", "bob", "carol"];
    place.wait("three share", || place.holds(&members) == [2, 2, 2]);
    // A crash: the guards end what alice has left.
    alice.signal(Signal::KILL);
    place.wait("two share", || place.holds(&members) == [0, 3, 3]);
    assert!(bob.terminate(), "{}", place.logs());
    place.wait("carol has all", || place.holds(&members) == [0, 0, 6]);
    place.assert_no_doubles();
    // Who starts later has the larger token.
    let starts = place.read("starts");
    for resource in ["a", "b", "c", "d", "e", "f"] {
        let token = |line: &str| {
            let token = line.strip_prefix(resource)?.split_whitespace().next();
            Some(token.and_then(|it| it.parse().ok()).expect("a token"))
        };
        let tokens: Vec<u64> = starts.lines().filter_map(token).collect();
        assert!(tokens.is_sorted_by(|a, b| a < b), "{resource}: {starts}");
    }
    carol.signal(Signal::TERM);
}

#[test]
fn a_command_that_does_not_stop_is_killed_before_others_take_over() {
    let place = Place::with_resources(&["a"]);
    // Ignores the word, and has a process in a session of its own.
    let stubborn = format!(
        "trap '' TERM; setsid sleep 1000 9>&- & {}",
        COMMAND.replace("exit 0", ":")
    );
    let stubborn = stubborn.replace("& wait", "& while :; do wait; done");
    let alice = place.member(
        "alice",
        &[],
        &["sh", "-c", &stubborn, "worker", "{resource}"],
    );
    place.wait("alice has it", || {
        place.holds(&["alice"]) == [1] && !place.read("starts").is_empty()
    });
    let _bob = place.worker("bob");
    place.wait_for_members(2);
    place.says(&["drain", "alice"]);
    place.wait("bob has it", || place.holds(&["alice", "bob"]) == [0, 1]);
    place.wait("bob works", || place.read("starts").contains("bob"));
    place.assert_no_doubles();
    drop(alice);
}

/// Broken by leaving processes of other sessions alone.
#[test]
fn nothing_of_a_command_outlives_its_killed_guard() {
    let place = Place::with_resources(&["q1"]);
    let command = "echo $PPID > $PLACE/guard; setsid sleep 1111 & echo $! >> $PLACE/left; wait";
    let _ann = place.shell("ann", &[], command);
    place.wait("it runs", || !place.read("left").is_empty());
    let left = place.last_pid("left");
    kill_process(place.last_pid("guard"), Signal::KILL).expect("a guard");
    place.wait("what it left has ended", || {
        test_kill_process(left).is_err()
    });
    place.wait_for_lines("left", 2);
}

#[test]
fn a_member_lives_as_it_was_started() {
    let names: Vec<String> = (0..40).map(|at| format!("r{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let place = Place::with_resources(&names);
    // Few files, and a terminal that may close, as after `nohup`.
    let script = "trap '' HUP; ulimit -Sn 64; exec \"$@\"";
    let command = "ulimit -Sn >> $PLACE/limits; exec sleep 1000";
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script, "sh"])
        .arg(program().get_program())
        .args(["run", "--name", "ann", "--ttl", "4s", "--group", "orders"])
        .args(["--registry", &place.registry, "--", "sh", "-c", command]);
    let member = place.spawn("ann", &mut shell);
    place.wait_for_lines("limits", 40);
    assert!(place.read("limits").lines().all(|limit| limit == "64"));
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        member.signal(signal);
    }
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(place.holds(&["ann"]), [40]);
}

/// Broken by giving work no longer to stop than others wait for a silent member.
#[test]
fn work_that_ends_slowly_is_waited_for() {
    let place = Place::with_resources(&["q1"]);
    let command = "trap 'sleep 6; echo saved >> $PLACE/saved; exit' TERM; sleep 1000 & wait";
    let slow = ["--stop-timeout", "20s"];
    let _ann = place.shell("ann", &slow, command);
    place.wait("it runs", || place.holds(&["ann"]) == [1]);
    place.says(&["remove", "q1"]);
    place.wait("it has ended in peace", || !place.read("saved").is_empty());
}

/// Broken by waiting until a dead member's time to live is over, though its process is known to be gone.
#[test]
fn a_member_that_crashes_and_starts_again_keeps_what_it_had() {
    let place = Place::with_resources(&["a", "b", "c", "d"]);
    let _bob = place.worker("bob");
    place.wait("bob works", || place.holds(&["bob"]) == [4]);
    // Longer than this test waits for anything.
    let patient = ["--ttl", "200s"];
    let alice = place.member("alice", &patient, &WORKER);
    let works = |count| place.read("starts").matches(" alice\n").count() == count;
    place.wait("they share", || works(2));
    alice.signal(Signal::KILL);
    drop(alice);
    let before = place.read("starts").len();
    let _alice = place.member("alice", &patient, &WORKER);
    place.wait("alice works again", || works(4));
    let after = place.read("starts");
    assert!(!after[before..].contains("bob"), "{after}");
    place.assert_no_doubles();
}

/// Broken by believing what stands in the registry.
#[test]
fn a_dead_member_is_not_shown_as_present() {
    let place = Place::with_resources(&["a"]);
    let waited = ["--silence", "wait"];
    let alice = place.member("alice", &waited, &WORKER);
    place.wait("alice has it", || place.holds(&["alice"]) == [1]);
    let status = place.says(&["status"]);
    assert!(!status.contains("silent") && !status.contains("unresponsive"));
    let _bob = place.worker("bob");
    place.wait("bob is there", || place.says(&["status"]).contains("bob"));
    alice.signal(Signal::KILL);
    place.wait("alice is missed", || {
        place
            .says(&["status"])
            .contains("alice is unresponsive, and its resources stay reserved")
    });
    assert!(place.says(&["status"]).contains("0 of them served"));
    place.says(&["forget", "alice"]);
    place.wait("bob has it", || place.holds(&["bob"]) == [1]);
    place.assert_no_doubles();
}

#[test]
fn operators_see_and_say_what_moves() {
    let place = Place::new();
    place.add_list("\u{feff}queue 1\r\nqueue 2\r\n");
    let _alice = place.worker("alice");
    place.wait("alice has both", || place.holds(&["alice"]) == [2]);
    let status = place.says(&["status"]);
    assert!(status.contains("queue 1"), "{status}");
    assert_eq!(place.says(&["plan"]), "nothing would move\n");
    place.says(&["pause"]);
    let _bob = place.worker("bob");
    place.wait_for_members(2);
    assert_eq!(place.status()["paused"], true);
    assert_eq!(place.holds(&["alice", "bob"]), [2, 0]);
    place.says(&["resume"]);
    place.wait("they share", || place.holds(&["alice", "bob"]) == [1, 1]);
    place.says(&["remove", "queue 1"]);
    let resources = || place.status()["resources"].as_array().map(Vec::len);
    place.wait("one is left", || resources() == Some(1));
    let error = place.fails(&["drain", "nobody"]);
    assert!(error.contains("has no member nobody"), "{error}");
    place.assert_no_doubles();
}

/// Broken by dropping what is answered after the question was given up.
#[test]
fn a_member_says_why_it_waits_for_its_registry() {
    let folder = TempDir::new().expect("a folder");
    let address = testkit::free_address().to_string();
    let member = program()
        .args(["run", "--group", "orders", "--registry"])
        .arg(format!("log://{address}"))
        .args(["--", "true"])
        .stderr(log(folder.path(), "ann"))
        .spawn();
    let _member = Process(member.expect("the program"));
    let until = Instant::now() + Duration::from_secs(60);
    let why = format!("is unreachable: {address}");
    loop {
        let said = fs::read_to_string(folder.path().join("ann.log")).unwrap_or_default();
        if said.contains(&why) {
            return;
        }
        assert!(Instant::now() < until, "{said}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn what_cannot_work_is_refused_with_the_way_out() {
    for (arguments, why) in [
        (
            &["--registry", "memory:", "--", "true"][..],
            "cannot be shared between processes",
        ),
        (
            &["--registry", "consul://a:1", "--", "true"],
            "expected log://HOST:PORT",
        ),
        (&["--ttl", "1s", "--", "true"], "--ttl 1s is too short"),
        (&["--grace", "5s", "--", "true"], "require a --name"),
        (&["--", "no-such-program"], "no such executable file"),
        (
            &["--multiplex", "--", "echo", "-{resource}"],
            "remove {resource}",
        ),
    ] {
        let refused = program()
            .args(["run", "--group", "orders"])
            .args(arguments)
            .output();
        let refused = refused.expect("the program");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{arguments:?}: {said}");
        assert!(said.contains(why), "{arguments:?}: {said}");
    }
}

/// Broken by killing what is left as soon as the wrapper has ended.
#[test]
fn work_behind_a_wrapper_script_has_its_time_to_stop_and_the_log_says_why() {
    let place = Place::with_resources(&["env", "setsid"]);
    let work =
        "trap 'sleep 0.3; echo >> $PLACE/saved; exit' TERM; sleep 1000 & echo >> $PLACE/up; wait";
    let wrapper = "$REBALANSER_RESOURCE sh -c \"$0\"; true";
    let mut ann = place.member("ann", &[], &["sh", "-c", wrapper, work]);
    place.wait("both run", || place.read("up").len() == 2);
    place.fails(&["drain", "ann"]);
    assert!(place.says(&["status"]).contains("capacity for 0 of 2"));
    assert!(ann.terminate());
    assert_eq!(place.read("saved").len(), 2, "{}", place.logs());
    let logs = place.logs();
    assert!(logs.contains("why=\"this member is leaving\""));
    assert!(logs.contains("event=\"work_stopping\""), "{logs}");
    for line in logs.lines().filter(|line| line.contains(" INFO ")) {
        assert!(line.contains(" event=\""), "{line}");
    }
    let undone = place.says(&["drain", "--undo", "ann", "--json"]);
    let undone: Value = serde_json::from_str(&undone).expect("JSON");
    assert_eq!(undone["drained"], false);
}

/// Broken by writing log lines where they arise.
#[test]
fn a_member_that_keeps_its_own_registry_works_though_nobody_reads_its_log() {
    use std::io::Write;
    let folder = TempDir::new().expect("a folder");
    let address = testkit::free_address().to_string();
    let (mut full, _unread) = std::os::unix::net::UnixStream::pair().expect("a socket");
    full.set_nonblocking(true).expect("a socket");
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).expect("a socket");
    let registry = format!("log://{address}");
    let ann = program()
        .args(["run", "--name", "ann", "--ttl", "4s", "--group", "orders"])
        .args(["--registry", &registry, "--serve", &address])
        .args(["--", "sleep", "1000"])
        .current_dir(folder.path())
        .stderr(std::os::fd::OwnedFd::from(full))
        .spawn();
    let serve = Process(ann.expect("the program"));
    let mut place = Place {
        folder,
        registry,
        serve,
    };
    place.wait("it answers", || place.ask(&["add", "a"]).status.success());
    place.wait("ann has it", || place.holds(&["ann"]) == [1]);
    let forgotten = place.ask(&["forget", "ann"]);
    assert!(String::from_utf8_lossy(&forgotten.stderr).contains("ann is alive"));
    assert!(place.serve.terminate());
}

#[test]
fn a_password_is_never_shown() {
    for verb in [&["status", "--help"][..], &["status", "--group", "orders"]] {
        let said = program()
            .args(verb)
            .env("REBALANSER_REGISTRY", "ectd://ann:secret@a:1")
            .output();
        let said = format!("{:?}", said.expect("the program"));
        assert!(!said.contains("secret"), "{said}");
    }
}

#[test]
fn host_names_load_no_nss_module() {
    if !testkit::enter_foreign_name_service() {
        return;
    }
    for name in ["in-hosts", "in-dns", "nss-only"] {
        let [address, http] =
            [(); 2].map(|()| format!("{name}:{}", testkit::free_address().port()));
        let mut place = Place::start_registry(&address, &["--http", &http]);
        place.wait("it responds", || place.ask(&["add", "a"]).status.success());
        // `run` reaps all children, including `getent`.
        let _ann = place.member("ann", &[], &SLEEP);
        place.wait_for_members(1);
        place.registry = "log://unknown:1".to_owned();
        assert!(place.fails(&["status"]).contains("name not found"));
    }
}
