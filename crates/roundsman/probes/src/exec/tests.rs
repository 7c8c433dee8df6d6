//! Plugins: exit statuses, output and cleanup.

use std::time::{Duration, Instant};

use model::{CheckResult, InconclusiveReason, Outcome, Phase, Reason};
use net::guard::{Guard, Trust};

use super::Exec;
use crate::tests::servers::{assert_failed, define, prepared, run_prepared};
use crate::{Probe, Shared, prepare};

fn exec(command: &[&str]) -> Probe {
    Probe::Exec(Box::new(Exec {
        command: command.iter().map(|&part| part.into()).collect(),
        fail_on_warning: true,
    }))
}

fn run(probe: Probe, timeout: Duration) -> Outcome {
    let shared = Shared::new();
    shared.allow_programs(true);
    let prepared = prepared(probe, &shared).expect("the test's definition is good");
    run_prepared(&prepared, &shared, timeout)
}

fn shell(line: &str) -> Outcome {
    run(exec(&[line]), Duration::from_secs(10))
}

#[test]
fn status_0_passes_and_other_statuses_fail_or_are_inconclusive() {
    let well = shell("echo 'DISK OK - 3 GB free | /=3GB'");
    assert_eq!(well.result, CheckResult::Passed);
    assert_eq!(well.detail.as_deref(), Some("DISK OK - 3 GB free"));
    assert_failed(&shell("test -f /no/such"), Reason::Exit(1), "no output");
    assert_failed(&shell("echo full >&2; exit 2"), Reason::Exit(2), "full");
    assert_failed(&shell("kill -9 $$$$"), Reason::Exit(255), "signal");
    for unknown in ["echo 'no such disk'; exit 3", "no-such-plugin -w 1"] {
        let outcome = shell(unknown);
        assert_eq!(
            outcome.result,
            CheckResult::Inconclusive(InconclusiveReason::Unable),
            "{outcome:?}"
        );
    }
}

#[test]
fn a_warning_passes_only_if_the_stored_definition_says_so() {
    for setting in [true, false] {
        let probe = Probe::Exec(Box::new(Exec {
            command: ["echo 'DISK WARNING'; exit 1".into()].into(),
            fail_on_warning: setting,
        }));
        let outcome = run(probe, Duration::from_secs(10));

        if !setting {
            assert_eq!(outcome.result, CheckResult::Passed);
            assert_eq!(outcome.detail.as_deref(), Some("warning; DISK WARNING"));
        } else {
            assert_failed(&outcome, Reason::Exit(1), "DISK WARNING");
        }
    }
}

#[test]
fn the_detail_of_a_python_crash_is_its_exception() {
    for frames in [1, 500] {
        let script = format!(
            r#"echo connecting; exec >&2
            echo 'Traceback (most recent call last):'
            for frame in $(seq {frames}); do printf '  File "a.py", line 1, in f\n    f()\n'; done
            printf 'OSError: disk full\nSee the log.\n'; exit 1"#
        );
        let outcome = shell(&script);

        assert_eq!(outcome.result, CheckResult::Failed(Reason::Exit(1)));
        assert_eq!(outcome.detail.as_deref(), Some("OSError: disk full"));
    }
}

#[test]
fn a_list_is_a_program_with_its_arguments_and_no_shell() {
    let outcome = run(exec(&["/bin/echo", "a  b; $(c)"]), Duration::from_secs(10));
    assert_eq!(outcome.detail.as_deref(), Some("a  b; $(c)"));
    let missing = run(exec(&["/no/such", "x"]), Duration::from_secs(10));
    assert_eq!(
        missing.result,
        CheckResult::Inconclusive(InconclusiveReason::Unable)
    );
    assert!(missing.detail.unwrap().contains("cannot run '/no/such'"));
}

#[test]
fn a_timeout_kills_the_process_group() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("alive");
    let line = format!("(sleep 1; touch {}) & sleep 60", file.display());
    let outcome = run(exec(&[&line]), Duration::from_millis(300));
    assert_failed(&outcome, Reason::Timeout(Phase::Processing), "");
    std::thread::sleep(Duration::from_millis(1_500));
    assert!(!file.exists(), "its child lives on");
}

#[test]
fn a_background_process_does_not_delay_the_check() {
    let begin = Instant::now();
    let outcome = shell("echo fine; sleep 30 &");
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    assert!(begin.elapsed() < Duration::from_secs(10));
}

#[test]
fn endless_output_is_not_kept() {
    let outcome = run(exec(&["yes | head -c 50000000"]), Duration::from_secs(10));
    assert_eq!(outcome.detail.as_deref(), Some("y"));
}

#[test]
fn plugins_run_only_if_the_node_allows_them() {
    let shared = Shared::new();
    let prepared = prepared(exec(&["exit 0"]), &shared).unwrap();
    let outcome = run_prepared(&prepared, &shared, Duration::from_secs(10));
    assert_eq!(
        outcome.result,
        CheckResult::Inconclusive(InconclusiveReason::Unable)
    );
    shared.allow_programs(true);
    let through_the_api = Trust::Api(Guard::default().into());
    let refused = prepare(&define(exec(&["exit 0"])), through_the_api, &shared);
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("only for targets of the config file")
    );
}
