//! What `run` owes the machine: no leaked password, no zombies, and no process that outlives its lease.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use super::{Place, WORKER, is_alive};
use crate::process::{children, program};

/// Records its guard, and leaves a process with an empty environment in a session of its own.
const ELUSIVE: &str = r#"
exec 9>"$PLACE/held"
flock -n 9 || echo twice >> "$PLACE/doubles"
echo $PPID >> "$PLACE/guards"
env -i setsid sh -c 'trap "" TERM; echo $$ >> "$0/left"; exec sleep 300' "$PLACE" &
wait
"#;

#[test]
fn a_process_without_environment_does_not_outlive_its_guard() {
    let place = Place::with_resources(&["a"]);
    let start = || place.shell("ann", &["--silence", "wait"], ELUSIVE);
    let runs = |count| place.wait_for_lines("left", count);
    let ann = start();
    runs(1);
    // `run` cleans up after a killed guard.
    kill_process(place.last_pid("guards"), Signal::KILL).expect("a guard");
    runs(2);
    // The successor cleans up if `run` is killed as well.
    let left = place.last_pid("left");
    ann.signal(Signal::STOP);
    kill_process(place.last_pid("guards"), Signal::KILL).expect("a guard");
    drop(ann);
    assert!(is_alive(left));
    let _ann = start();
    runs(3);
    assert!(!is_alive(left));
    place.assert_no_doubles();
}

#[test]
fn a_suspended_guard_still_kills_its_command() {
    let place = Place::with_resources(&["a"]);
    let _ann = place.shell("ann", &["--stop-timeout", "300ms"], ELUSIVE);
    place.wait("it runs", || !place.read("left").is_empty());
    kill_process(place.last_pid("guards"), Signal::STOP).expect("a guard");
    place.says(&["remove", "a"]);
    place.wait("it is killed", || !is_alive(place.last_pid("left")));
}

#[test]
fn a_namesake_takes_over_once_the_first_process_dies_later() {
    let place = Place::with_resources(&["a"]);
    let start = || place.member("ann", &["--silence", "wait"], &WORKER);
    let first = start();
    place.wait("it runs", || !place.read("starts").is_empty());
    let _second = start();
    place.wait_for_log("waiting for the local process");
    drop(first);
    place.wait_for_lines("starts", 2);
    place.assert_no_doubles();
}

/// The program as PID 1 of new namespaces, or `None` after a recorded skip.
fn in_container() -> Option<Command> {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--mount-proc", "--kill-child"]);
        command
    };
    if !unshare()
        .arg("true")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        testkit::skip("needs PID namespaces and unshare");
        return None;
    }
    Some(unshare())
}

#[test]
fn pid_1_reaps_orphans_and_still_gets_the_exit_codes_of_commands() {
    let place = Place::with_resources(&["a"]);
    let address = testkit::free_address().to_string();
    let command = "[ -e failed ] && { touch up; exec sleep 300; }; touch failed; exit 3";
    let run = ["run", "--group", "orders", "--registry", &place.registry];
    let run = [&run[..], &["--", "sh", "-c", command]].concat();
    let children = |pid| children(pid).expect("a process");
    for (arguments, guards) in [
        (&run[..], 1),
        (&["serve", "--listen", &address, "--data-dir", "data"], 0),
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
        let container = place.spawn("init", container.current_dir(place.folder.path()));
        let has_started = || place.folder.path().join(["data", "up"][guards]).exists();
        place.wait("it runs", has_started);
        let init = children(Pid::from_child(&container.0))[0];
        assert_eq!(children(init).len(), guards + 3);
        fs::write(place.folder.path().join("go"), "").expect("a file");
        place.wait("the orphans are reaped", || children(init).len() == guards);
        fs::remove_file(place.folder.path().join("go")).expect("a file");
    }
    assert!(
        place.read("init.log").contains("code=3"),
        "{}",
        place.logs()
    );
}

/// Process ids in another container prove nothing, even if the same id is free or belongs to a newer process there.
#[test]
fn a_namesake_in_another_container_is_not_a_successor() {
    let place = Place::with_resources(&["a"]);
    let Some(mut container) = in_container() else {
        return;
    };
    let _ann = place.worker("ann");
    place.wait("it runs", || !place.read("starts").is_empty());
    let token = place.status()["resources"][0]["token"].clone();
    container
        .arg(program().get_program())
        .args(["run", "--name", "ann", "--group", "orders"]);
    container.args(["--registry", &place.registry, "--", "true"]);
    let _twin = place.spawn("twin", &mut container);
    place.wait("the twin waits", || {
        place.read("twin.log").contains("cannot be inspected")
    });
    assert_eq!(place.status()["resources"][0]["token"], token);
}

/// A log has no logins, so the password is in a variable that `--registry` overrides.
#[test]
fn neither_commands_nor_guards_inherit_the_password() {
    let place = Place::with_resources(&["a"]);
    let command = "cat /proc/$$/environ /proc/$PPID/environ /proc/$PPID/cmdline > seen.tmp; mv seen.tmp seen; exec sleep 300";
    for flags in [&[][..], &["--multiplex"]] {
        let mut member = place.command(&[&["run"], flags].concat());
        member.args(["--stop-timeout", "200ms", "--", "sh", "-c", command]);
        member
            .env("REBALANSER_REGISTRY", "etcd://app:made-up@a:1")
            .current_dir(place.folder.path());
        let _member = place.spawn("ann", &mut member);
        place.wait("it runs", || !place.read("seen").is_empty());
        let seen = place.read("seen");
        assert_eq!(seen.matches("REBALANSER_REGISTRY=etcd://a:1\0").count(), 2);
        assert!(!seen.contains("made-up"));
        fs::remove_file(place.folder.path().join("seen")).expect("a file");
    }
}

#[test]
fn a_flag_passes_the_registry_to_commands() {
    let place = Place::with_resources(&["a"]);
    let command = "echo $REBALANSER_REGISTRY > $PLACE/seen; exec sleep 300";
    let _ann = place.shell("ann", &["--pass-registry-login"], command);
    place.wait("it runs", || !place.read("seen").is_empty());
    assert_eq!(place.read("seen").trim(), place.registry);
}
