//! Runs the program as an operator would, with its own registry and members that join, leave and
//! crash.

mod declared;
mod deploy;
mod drain;
mod exposure;
mod isolation;
mod libpq;
mod monitoring;
mod multiplex;
mod operations;
mod progress;
mod slow_disk;
mod stored;
#[cfg(feature = "etcd")]
mod watch;

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;
use testkit::fixtures::block_on;
use testkit::{Process, Wait, log, run};

/// Locks a file for its resource, and records an overlap if the file is locked already. Its child
/// process inherits the lock. Perl is a prerequisite of the build, unlike the program `flock`.
const COMMAND: &str = r#"
exec 9>"$TEST_DIR/$1.held"
perl -e 'use Fcntl ":flock"; exit !flock(STDOUT, LOCK_EX | LOCK_NB)' >&9 || echo "$1" >> "$TEST_DIR/overlaps"
echo "$1 $REBALANSER_TOKEN $REBALANSER_MEMBER" >> "$TEST_DIR/starts"
trap 'exit 0' TERM
sleep 1000 & wait
"#;

const WORKER: [&str; 5] = ["sh", "-c", COMMAND, "worker", "{resource}"];
const SLEEP: [&str; 2] = ["sleep", "300"];

fn program() -> Command {
    testkit::command(testkit::rebalanser!())
}

/// One group with its own registry, and a folder for the files that its commands write.
struct TestGroup {
    folder: TempDir,
    registry: String,
    serve: Process,
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing in: {text}");
}

/// Whether a process exists and is not a zombie.
fn is_alive(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

impl TestGroup {
    /// A group that is open already, so that its first member does not wait for a TTL.
    fn new() -> Self {
        let group = Self::unopened();
        block_on(async {
            let registry = registry::open(&group.registry).expect("a registry");
            let library = rebalanser::Group::new(registry, "orders");
            let mut config = library.config();
            config.wary = false;
            let member = library.join_with(config, |_| async {}).expect("a member");
            member.joined().await.expect("a group");
            member.leave().await;
        });
        group
    }

    fn with_resources(resources: &[&str]) -> Self {
        let group = Self::new();
        group.succeeds(&[&["add"], resources].concat());
        group
    }

    /// A group that no member has joined yet.
    fn unopened() -> Self {
        let group = Self::start_registry(&testkit::free_address().to_string(), &[]);
        group.wait_until_succeeds(&["status"]);
        group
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

    /// Restarts the only log server without its data.
    fn wipe_registry(&mut self) {
        self.serve.signal(Signal::KILL);
        self.serve.0.wait().expect("an exit");
        let (address, data) = (&self.registry["log://".len()..], self.path("empty"));
        let serve = ["serve", "--listen", address, "--data", &data];
        self.serve = self.spawn("serve", program().args(serve));
        self.wait_until_succeeds(&["status"]);
    }

    /// Starts a process that logs to `NAME.log`, and finds the test's folder in `$TEST_DIR`.
    fn spawn(&self, name: &str, command: &mut Command) -> Process {
        command.env("TEST_DIR", self.folder.path());
        command.env("TMPDIR", self.folder.path());
        Process::spawn(command.stderr(log(self.folder.path(), name)))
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

    fn output(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("the program")
    }

    /// The error of a subcommand that must exit with 1.
    fn fails(&self, arguments: &[&str]) -> String {
        let output = self.output(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    /// The output of a subcommand that must fail, with `--json`.
    fn fails_with_json(&self, arguments: &[&str]) -> Value {
        let output = self.output(&[arguments, &["--json"]].concat());
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Adds the resources in `list` through standard input.
    fn add_list(&self, list: &str) {
        let path = self.folder.path().join("list");
        fs::write(&path, list).expect("a list");
        let list = fs::File::open(path).expect("the list");
        run(self.command(&["add", "-"]).stdin(list));
    }

    fn wait_for_lines(&self, file: &str, count: usize) {
        let what = format!("{file} has {count} lines");
        self.wait(&what, || self.read(file).lines().count() == count);
    }

    fn wait_until_succeeds(&self, arguments: &[&str]) {
        let succeeds = || self.output(arguments).status.success();
        self.wait("the registry responds", succeeds);
    }

    fn wait_for_status(&self, text: &str) {
        self.wait(text, || self.succeeds(&["status"]).contains(text));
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

    fn succeeds(&self, arguments: &[&str]) -> String {
        run(&mut self.command(arguments))
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.succeeds(&["status", "--json"])).expect("JSON")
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

    /// The names of the resources that are served.
    fn served(&self) -> Vec<String> {
        let status = self.status();
        let all = status["resources"].as_array().expect("resources").iter();
        let served = all.filter(|resource| resource["served"] == true);
        served
            .map(|resource| resource["name"].as_str().expect("a name").to_owned())
            .collect()
    }

    fn wait_until_served(&self, resources: &[&str]) {
        self.wait(&format!("{resources:?} are served"), || {
            self.served() == resources
        });
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Writes a file in the test's folder, and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).expect("a file");
        self.path(name)
    }

    fn wait(&self, what: &str, done: impl FnMut() -> bool) {
        let wait = Wait::secs(90).every_ms(100);
        wait.until(what, done, || self.logs());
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

    fn assert_no_overlaps(&self) {
        assert_eq!(self.read("overlaps"), "", "{}", self.logs());
    }
}

#[test]
fn resources_move_after_a_crash_and_a_leave_and_never_have_two_owners() {
    let group = TestGroup::unopened();
    assert_eq!(
        group.succeeds(&["add", "a", "b", "c", "d", "e", "f"]),
        "added 6 of 6\n"
    );
    let alice = group.worker("alice");
    group.wait("alice has all", || group.holds(&["alice"]) == [6]);
    let mut bob = group.worker("bob");
    let carol = group.worker("carol");
    let members = ["alice", "bob", "carol"];
    group.wait("three share", || group.holds(&members) == [2, 2, 2]);
    // After a crash, the guards end alice's commands.
    alice.signal(Signal::KILL);
    group.wait("two share", || group.holds(&members) == [0, 3, 3]);
    assert!(bob.terminate(), "{}", group.logs());
    group.wait("carol has all", || group.holds(&members) == [0, 0, 6]);
    group.assert_no_overlaps();
    // Each start has a higher token than the previous one.
    let starts = group.read("starts");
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
    let group = TestGroup::with_resources(&["a"]);
    // This command ignores SIGTERM, and starts a process in a separate session.
    let stubborn = format!(
        "trap '' TERM; setsid sleep 1000 9>&- & {}",
        COMMAND.replace("exit 0", ":")
    );
    let stubborn = stubborn.replace("& wait", "& while :; do wait; done");
    let command = ["sh", "-c", &stubborn, "worker", "{resource}"];
    let alice = group.member("alice", &[], &command);
    group.wait("alice has it", || {
        group.holds(&["alice"]) == [1] && !group.read("starts").is_empty()
    });
    let _bob = group.worker("bob");
    group.wait_for_members(2);
    group.succeeds(&["drain", "alice"]);
    group.wait("bob has it", || group.holds(&["alice", "bob"]) == [0, 1]);
    group.wait("bob works", || group.read("starts").contains("bob"));
    group.assert_no_overlaps();
    drop(alice);
}

/// Fails if processes in other sessions are not killed.
#[test]
fn no_process_of_a_command_outlives_its_killed_guard() {
    let group = TestGroup::with_resources(&["q1"]);
    let command =
        "echo $PPID > $TEST_DIR/guard; setsid sleep 1111 & echo $! >> $TEST_DIR/left; wait";
    let _ann = group.shell("ann", &[], command);
    group.wait("it runs", || !group.read("left").is_empty());
    let left = group.last_pid("left");
    kill_process(group.last_pid("guard"), Signal::KILL).expect("a guard");
    group.wait("its orphan has exited", || test_kill_process(left).is_err());
    group.wait_for_lines("left", 2);
}

#[test]
fn commands_inherit_the_file_limit_and_a_member_survives_hup_and_user_signals() {
    let names: Vec<String> = (0..40).map(|at| format!("r{at}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let group = TestGroup::with_resources(&names);
    // A low file limit, and SIGHUP ignored as under `nohup`.
    let script = "trap '' HUP; ulimit -Sn 64; exec \"$@\"";
    let command = "ulimit -Sn >> $TEST_DIR/limits; exec sleep 1000";
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script, "sh"])
        .arg(program().get_program())
        .args(["run", "--name", "ann", "--ttl", "4s", "--group", "orders"])
        .args(["--registry", &group.registry, "--", "sh", "-c", command]);
    let member = group.spawn("ann", &mut shell);
    group.wait_for_lines("limits", 40);
    assert!(group.read("limits").lines().all(|limit| limit == "64"));
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        member.signal(signal);
    }
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(group.holds(&["ann"]), [40]);
}

/// Fails if the time to stop is limited to the TTL.
#[test]
fn a_command_may_take_longer_than_the_ttl_to_stop() {
    let group = TestGroup::with_resources(&["q1"]);
    let command = "trap 'sleep 6; echo saved >> $TEST_DIR/saved; exit' TERM; sleep 1000 & wait";
    let slow = ["--stop-timeout", "20s"];
    let _ann = group.shell("ann", &slow, command);
    group.wait("it runs", || group.holds(&["ann"]) == [1]);
    group.succeeds(&["remove", "q1"]);
    group.wait("it has saved its work", || !group.read("saved").is_empty());
}

/// Fails if the new process waits for the TTL although the old one is known to be gone.
#[test]
fn a_member_that_restarts_after_a_crash_keeps_its_resources() {
    let group = TestGroup::with_resources(&["a", "b", "c", "d"]);
    let _bob = group.worker("bob");
    group.wait("bob works", || group.holds(&["bob"]) == [4]);
    // Longer than this test waits for anything.
    let long_ttl = ["--ttl", "200s"];
    let alice = group.member("alice", &long_ttl, &WORKER);
    let works = |count| group.read("starts").matches(" alice\n").count() == count;
    group.wait("they share", || works(2));
    alice.signal(Signal::KILL);
    drop(alice);
    let before = group.read("starts").len();
    let _alice = group.member("alice", &long_ttl, &WORKER);
    group.wait("alice works again", || works(4));
    let after = group.read("starts");
    assert!(!after[before..].contains("bob"), "{after}");
    group.assert_no_overlaps();
}

/// Fails if `status` trusts the member record without checking the heartbeat.
#[test]
fn a_dead_member_is_not_shown_as_present() {
    let group = TestGroup::with_resources(&["a"]);
    let waited = ["--silence", "wait"];
    let alice = group.member("alice", &waited, &WORKER);
    group.wait("alice has it", || group.holds(&["alice"]) == [1]);
    let status = group.succeeds(&["status"]);
    assert!(!status.contains("silent") && !status.contains("unresponsive"));
    let _bob = group.worker("bob");
    group.wait_for_status("bob");
    alice.signal(Signal::KILL);
    group.wait_for_status("alice is unresponsive, and its resources stay reserved");
    assert_contains(&group.succeeds(&["status"]), "0 of them served");
    group.succeeds(&["forget", "alice"]);
    group.wait("bob has it", || group.holds(&["bob"]) == [1]);
    group.assert_no_overlaps();
}

#[test]
fn operators_can_add_list_pause_resume_and_remove() {
    let group = TestGroup::new();
    group.add_list("\u{feff}queue 1\r\nqueue 2\r\n");
    let _alice = group.worker("alice");
    group.wait("alice has both", || group.holds(&["alice"]) == [2]);
    let status = group.succeeds(&["status"]);
    assert_contains(&status, "queue 1");
    assert_eq!(group.succeeds(&["plan"]), "nothing would move\n");
    group.succeeds(&["pause"]);
    let _bob = group.worker("bob");
    group.wait_for_members(2);
    assert_eq!(group.status()["paused"], true);
    assert_eq!(group.holds(&["alice", "bob"]), [2, 0]);
    group.succeeds(&["resume"]);
    group.wait("they share", || group.holds(&["alice", "bob"]) == [1, 1]);
    group.succeeds(&["remove", "queue 1"]);
    let resources = || group.status()["resources"].as_array().map(Vec::len);
    group.wait("one is left", || resources() == Some(1));
    let error = group.fails(&["drain", "nobody"]);
    assert_contains(&error, "has no member nobody");
    group.assert_no_overlaps();
}

/// Fails if an error that arrives after its request has timed out is dropped.
#[test]
fn a_member_logs_why_it_waits_for_its_registry() {
    let folder = TempDir::new().expect("a folder");
    let address = testkit::free_address().to_string();
    let member = program()
        .args(["run", "--group", "orders", "--registry"])
        .arg(format!("log://{address}"))
        .args(["--", "true"])
        .stderr(log(folder.path(), "ann"))
        .spawn();
    let _member = Process(member.expect("the program"));
    let why = format!("is unreachable: {address}");
    let printed = || fs::read_to_string(folder.path().join("ann.log")).unwrap_or_default();
    Wait::secs(60).until(&why, || printed().contains(&why), printed);
}

#[test]
fn invalid_arguments_are_rejected_with_a_remedy() {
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
        (
            &["--progress-deadline", "1s", "--", "true"],
            "use a time from 2s",
        ),
        (
            &["--progress-deadline", "47000w", "--", "true"],
            "out of range",
        ),
        (
            &["--progress-deadline", "5s", "--", "true"],
            "set TMPDIR to a writable",
        ),
        (&["--", "no-such-program"], "no such executable file"),
        (
            &["--multiplex", "--", "echo", "-{resource}"],
            "remove {resource}",
        ),
    ] {
        let refused = program()
            .args(["run", "--group", "orders"])
            .args(arguments)
            .env("TMPDIR", "/no/such/directory")
            .output();
        let refused = refused.expect("the program");
        let printed = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{arguments:?}: {printed}");
        assert!(printed.contains(why), "{arguments:?}: {printed}");
    }
}

/// Fails if the remaining processes are killed as soon as the wrapper exits.
#[test]
fn a_command_behind_a_wrapper_script_has_time_to_stop_and_the_reason_is_logged() {
    let group = TestGroup::with_resources(&["env", "setsid"]);
    let work = "trap 'sleep 0.3; echo >> $TEST_DIR/saved; exit' TERM; sleep 1000 & echo >> $TEST_DIR/up; wait";
    let wrapper = "$REBALANSER_RESOURCE sh -c \"$0\"; true";
    let mut ann = group.member("ann", &[], &["sh", "-c", wrapper, work]);
    group.wait("both run", || group.read("up").len() == 2);
    group.fails(&["drain", "ann"]);
    assert_contains(&group.succeeds(&["status"]), "capacity for 0 of 2");
    assert!(ann.terminate());
    assert_eq!(group.read("saved").len(), 2, "{}", group.logs());
    let logs = group.logs();
    assert!(logs.contains("why=\"this member is leaving\""));
    assert_contains(&logs, "event=\"work_stopping\"");
    for line in logs.lines().filter(|line| line.contains(" INFO ")) {
        assert_contains(line, " event=\"");
    }
    let undone = group.succeeds(&["drain", "--undo", "ann", "--json"]);
    let undone: Value = serde_json::from_str(&undone).expect("JSON");
    assert_eq!(undone["drained"], false);
}

/// Fails if log lines are written synchronously.
#[test]
fn a_member_that_serves_its_own_registry_works_while_its_log_is_not_read() {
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
    let mut group = TestGroup {
        folder,
        registry,
        serve,
    };
    group.wait_until_succeeds(&["add", "a"]);
    group.wait("ann has it", || group.holds(&["ann"]) == [1]);
    let forgotten = group.output(&["forget", "ann"]);
    assert!(String::from_utf8_lossy(&forgotten.stderr).contains("ann is alive"));
    assert!(group.serve.terminate());
}

#[test]
fn a_password_is_never_shown() {
    for arguments in [&["status", "--help"][..], &["status", "--group", "orders"]] {
        let printed = program()
            .args(arguments)
            .env("REBALANSER_REGISTRY", "ectd://ann:secret@a:1")
            .output();
        let printed = format!("{:?}", printed.expect("the program"));
        assert!(!printed.contains("secret"), "{printed}");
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
        let mut group = TestGroup::start_registry(&address, &["--http", &http]);
        group.wait_until_succeeds(&["add", "a"]);
        // `run` reaps all children, including `getent`.
        let _ann = group.member("ann", &[], &SLEEP);
        group.wait_for_members(1);
        group.registry = "log://unknown:1".to_owned();
        assert!(group.fails(&["status"]).contains("name not found"));
    }
}
