//! `run --progress-deadline`, with commands that hang.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;

use super::monitoring::metric;
use super::{TestGroup, assert_contains};
use crate::program;

/// Each resource reports progress in the way that its name says. `stuck` hangs on ann.
const PROCESS: &str = r#"
echo "$REBALANSER_RESOURCE $REBALANSER_MEMBER" >> "$TEST_DIR/starts"
file=$REBALANSER_PROGRESS_FILE
while :; do
    case $REBALANSER_RESOURCE-$REBALANSER_MEMBER in
        backdate-*) touch -d "@$((seconds += 1))" "$file";;
        replace-*) touch -r "$file" "$file.new"; mv "$file" "$file.$((count += 1))"; mv "$file.new" "$file";;
        stuck-ann) touch "$file"; exec sleep 300;;
        write-*) echo >> "$file";;
        *) touch "$file";;
    esac
    sleep 0.5
done"#;

/// Reports progress for each resource, but only once for `stuck` on ann. It ignores every `stop`.
const CHILD: &str = r#"
while read -r line; do
    case $line in *'"stop"'*) continue;; esac
    echo "$line" | sed "s/.*\"resource\":\"\([^\"]*\).*/\1 $REBALANSER_MEMBER/" >> "$TEST_DIR/starts"
    report=$(echo "$line" | sed 's/"start"/"progress"/')
    case $REBALANSER_MEMBER$line in
        ann*stuck*) echo "$report";;
        *) while echo "$report"; do sleep 0.5; done &
    esac
done"#;

/// Returns the number of starts of the healthy resources.
fn only_the_hanging_resource_moves(flags: &[&str], script: &str, healthy: &[&str]) -> usize {
    let mut all = [healthy, &["stuck"]].concat();
    all.sort_unstable();
    let group = TestGroup::with_resources(&all);
    let http = testkit::free_address().to_string();
    let flags = [flags, &["--progress-deadline", "3s"]].concat();
    // With this share, bob gets nothing for the sake of balance.
    let _ann = group.shell(
        "ann",
        &[&flags[..], &["--share", "100", "--http", &http]].concat(),
        script,
    );
    group.wait_for_members(1);
    let _bob = group.shell("bob", &flags, script);
    group.wait("it moves", || group.read("starts").contains("stuck bob"));
    group.wait_until_served(&all);
    let starts = group.read("starts");
    let restarts = starts.matches("stuck ann").count();
    assert!(
        restarts >= 3 && starts.matches("bob").count() == 1,
        "{starts}{}",
        group.logs()
    );
    let hangs = metric(&http, "work_hangs_total");
    assert!((3.0..=restarts as f64).contains(&hangs), "{}", group.logs());
    assert_eq!(
        metric(&http, "work_failures_total"),
        hangs,
        "{}",
        group.logs()
    );
    let status = group.status();
    for resource in status["resources"].as_array().expect("resources") {
        assert!(
            resource["name"] == "stuck" || resource["failing_on"] == json!([]),
            "{resource}"
        );
    }
    starts.lines().count() - starts.matches("stuck").count()
}

#[test]
fn a_hanging_process_is_restarted_and_then_moves() {
    let healthy = ["backdate", "replace", "touch", "write"];
    assert_eq!(
        only_the_hanging_resource_moves(&[], PROCESS, &healthy),
        healthy.len()
    );
}

/// Fails if the kill of the child counts as a failure of all its resources.
#[test]
fn a_resource_that_hangs_in_a_multiplex_child_moves_alone() {
    let flags = ["--multiplex", "--stop-timeout", "500ms"];
    let starts = only_the_hanging_resource_moves(&flags, CHILD, &["a", "z"]);
    assert!(starts > 2, "the child was never killed");
}

/// The batches are a second apart, so the last waits for about twice the deadline.
#[test]
fn suspects_that_wait_for_their_batch_are_unserved_but_do_not_hang() {
    let all = ["a", "b", "c", "d", "e", "f", "g"];
    let group = TestGroup::with_resources(&all);
    let http = testkit::free_address().to_string();
    let crash = r#"mkdir "$TEST_DIR/crashed" && { head -n 7 > /dev/null; exit 1; }"#;
    let flags = ["--multiplex", "--progress-deadline", "3s", "--http", &http];
    let _ann = group.shell("ann", &flags, &format!("{crash}{CHILD}"));
    group.wait("all are served", || {
        let served = group.served().len();
        assert!(served <= group.read("starts").lines().count());
        served == all.len()
    });
    assert_eq!(metric(&http, "work_hangs_total"), 0.0, "{}", group.logs());
}

#[test]
fn progress_files_are_private_and_are_removed_even_after_a_crash() {
    let group = TestGroup::with_resources(&["a", "b"]);
    let script =
        r#"echo "$REBALANSER_PROGRESS_FILE" >> "$TEST_DIR/$REBALANSER_MEMBER"; exec sleep 300"#;
    let start = |name| group.shell(name, &["--progress-deadline", "5m"], script);
    let file = |member, count| {
        group.wait_for_lines(member, count);
        PathBuf::from(group.read(member).lines().last().expect("a path"))
    };
    let directory = |member, count| {
        file(member, count)
            .parent()
            .expect("a directory")
            .to_owned()
    };
    let ann = start("ann");
    let first = directory("ann", 2);
    let mode = fs::metadata(&first)
        .expect("a directory")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o700);
    let mut bob = start("bob");
    let bobs = directory("bob", 1);
    let files = || {
        group
            .read("ann")
            .lines()
            .filter(|file| PathBuf::from(file).exists())
            .count()
    };
    group.wait("only the file of running work is left", || files() == 1);
    drop(ann);
    let _ann = start("ann");
    let second = directory("ann", 3);
    assert!(!first.exists() && bobs.exists());
    // As a job that cleans /tmp would.
    fs::remove_dir_all(second).expect("a directory");
    assert!(bob.terminate());
    assert!(!bobs.exists() && file("ann", 4).exists());
}

#[test]
fn a_container_with_a_read_only_tmp_keeps_progress_files_in_shared_memory() {
    let container = || {
        let mounts = "mount -t tmpfs none /dev/shm && mount --rbind /tmp /tmp && mount -o remount,bind,ro /tmp";
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c"]);
        command.args([&format!(r#"{mounts} && exec env -u TMPDIR "$@""#), "sh"]);
        command
    };
    if !testkit::succeeds(container().arg("true")) {
        return testkit::skip("needs mount namespaces and unshare");
    }
    let group = TestGroup::with_resources(&["a"]);
    let script = r#"touch "$REBALANSER_PROGRESS_FILE" && echo "touched $REBALANSER_PROGRESS_FILE" >&2; exec sleep 300"#;
    let mut member = container();
    member.arg(program().get_program());
    member.args(["run", "--group", "orders", "--registry", &group.registry]);
    member.args(["--progress-deadline", "5m", "--", "sh", "-c", script]);
    let _ann = group.spawn("ann", &mut member);
    group.wait_for_log("touched ");
    assert_contains(&group.logs(), "touched /dev/shm/");
}
