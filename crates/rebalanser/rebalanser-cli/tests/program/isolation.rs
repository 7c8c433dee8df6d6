//! `run` leaks no password, and leaves no zombies and no process that outlives its lease.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use testkit::children;

use super::{TestGroup, WORKER, is_alive, program};

/// Records its guard, and leaves a process with an empty environment in a session of its own.
const ELUSIVE: &str = r#"
exec 9>"$TEST_DIR/held"
flock -n 9 || echo twice >> "$TEST_DIR/overlaps"
echo $PPID >> "$TEST_DIR/guards"
env -i setsid sh -c 'trap "" TERM; echo $$ >> "$0/left"; exec sleep 300' "$TEST_DIR" &
wait
"#;

#[test]
fn a_process_without_environment_does_not_outlive_its_guard() {
    let group = TestGroup::with_resources(&["a"]);
    let start = || group.shell("ann", &["--silence", "wait"], ELUSIVE);
    let runs = |count| group.wait_for_lines("left", count);
    let ann = start();
    runs(1);
    // `run` cleans up after a killed guard.
    kill_process(group.last_pid("guards"), Signal::KILL).expect("a guard");
    runs(2);
    // The successor cleans up if `run` is killed as well.
    let left = group.last_pid("left");
    ann.signal(Signal::STOP);
    kill_process(group.last_pid("guards"), Signal::KILL).expect("a guard");
    drop(ann);
    assert!(is_alive(left));
    let _ann = start();
    runs(3);
    assert!(!is_alive(left));
    group.assert_no_overlaps();
}

#[test]
fn a_suspended_guard_still_kills_its_command() {
    let group = TestGroup::with_resources(&["a"]);
    let _ann = group.shell("ann", &["--stop-timeout", "300ms"], ELUSIVE);
    group.wait("it runs", || !group.read("left").is_empty());
    kill_process(group.last_pid("guards"), Signal::STOP).expect("a guard");
    group.succeeds(&["remove", "a"]);
    group.wait("it is killed", || !is_alive(group.last_pid("left")));
}

#[test]
fn a_namesake_takes_over_once_the_first_process_dies_later() {
    let group = TestGroup::with_resources(&["a"]);
    let start = || group.member("ann", &["--silence", "wait"], &WORKER);
    let first = start();
    group.wait("it runs", || !group.read("starts").is_empty());
    let _second = start();
    group.wait_for_log("waiting for the local process");
    drop(first);
    group.wait_for_lines("starts", 2);
    group.assert_no_overlaps();
}

/// The program as PID 1 of new namespaces, or `None` after a recorded skip.
fn in_container() -> Option<Command> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--mount-proc", "--kill-child"]);
        command
    };
    if !testkit::succeeds(unshare().arg("true")) {
        testkit::skip("needs PID namespaces and unshare");
        return None;
    }
    Some(unshare())
}

#[test]
fn pid_1_reaps_orphans_and_still_gets_the_exit_codes_of_commands() {
    let group = TestGroup::with_resources(&["a"]);
    let address = testkit::free_address().to_string();
    let command = "[ -e failed ] && { touch up; exec sleep 300; }; touch failed; exit 3";
    let run = ["run", "--group", "orders", "--registry", &group.registry];
    let run = [&run[..], &["--", "sh", "-c", command]].concat();
    let children = |pid| children(pid).expect("a process");
    for (arguments, guards) in [
        (&run[..], 1),
        (&["serve", "--listen", &address, "--data", "data"], 0),
    ] {
        let Some(mut container) = in_container() else {
            return;
        };
        // These become children of the program, and exit once it runs.
        let orphans =
            r#"for i in 1 2 3; do (until [ -e go ]; do sleep 0.05; done) & done; exec "$@""#;
        container
            .args(["sh", "-c", orphans, "sh"])
            .arg(program().get_program())
            .args(arguments);
        let container = group.spawn("init", container.current_dir(group.folder.path()));
        let has_started = || group.folder.path().join(["data", "up"][guards]).exists();
        group.wait("it runs", has_started);
        let init = children(Pid::from_child(&container.0))[0];
        assert_eq!(children(init).len(), guards + 3);
        fs::write(group.folder.path().join("go"), "").expect("a file");
        group.wait("the orphans are reaped", || children(init).len() == guards);
        fs::remove_file(group.folder.path().join("go")).expect("a file");
    }
    assert!(
        group.read("init.log").contains("code=3"),
        "{}",
        group.logs()
    );
}

/// Process ids in another container prove nothing, even if the same id is free or belongs to a newer process there.
#[test]
fn a_namesake_in_another_container_is_not_a_successor() {
    let group = TestGroup::with_resources(&["a"]);
    let Some(mut container) = in_container() else {
        return;
    };
    let _ann = group.worker("ann");
    group.wait("it runs", || !group.read("starts").is_empty());
    let token = group.status()["resources"][0]["token"].clone();
    container
        .arg(program().get_program())
        .args(["run", "--name", "ann", "--group", "orders"]);
    container.args(["--registry", &group.registry, "--", "true"]);
    let _twin = group.spawn("twin", &mut container);
    group.wait("the twin waits", || {
        group.read("twin.log").contains("cannot be inspected")
    });
    assert_eq!(group.status()["resources"][0]["token"], token);
}

/// A log has no logins, so the password is in a variable that `--registry` overrides.
#[test]
fn neither_commands_nor_guards_inherit_the_password() {
    let group = TestGroup::with_resources(&["a"]);
    let command = "cat /proc/$$/environ /proc/$PPID/environ /proc/$PPID/cmdline > seen.tmp; mv seen.tmp seen; exec sleep 300";
    for flags in [&[][..], &["--multiplex"]] {
        let mut member = group.command(&[&["run"], flags].concat());
        member.args(["--stop-timeout", "200ms", "--", "sh", "-c", command]);
        member
            .env("REBALANSER_REGISTRY", "etcd://app:made-up@a:1")
            .current_dir(group.folder.path());
        let _member = group.spawn("ann", &mut member);
        group.wait("it runs", || !group.read("seen").is_empty());
        let seen = group.read("seen");
        assert_eq!(seen.matches("REBALANSER_REGISTRY=etcd://a:1\0").count(), 2);
        assert!(!seen.contains("made-up"));
        fs::remove_file(group.folder.path().join("seen")).expect("a file");
    }
}

#[test]
fn a_flag_passes_the_registry_to_commands() {
    let group = TestGroup::with_resources(&["a"]);
    let command = "echo $REBALANSER_REGISTRY > $TEST_DIR/seen; exec sleep 300";
    let _ann = group.shell("ann", &["--pass-registry-login"], command);
    group.wait("it runs", || !group.read("seen").is_empty());
    assert_eq!(group.read("seen").trim(), group.registry);
}
