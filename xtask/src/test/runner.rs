//! Runs tests without nextest.
//!
//! As under nextest, each test has its own process, and tests of different executables overlap.
//! `cargo test` would wait for the slowest test of each executable before it starts the next.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::parallel;
use crate::process::wait;

/// The number of tests between two lines of progress.
const PROGRESS_EVERY: usize = 200;

pub(super) struct Test {
    /// The shell command that runs this test again.
    pub(super) replay: String,
    pub(super) command: Command,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// The test called `testkit::skip` with this reason.
    Skipped(String),
    /// The test failed, and this command runs it again.
    Failed(String),
}

/// Runs `at_once` tests at a time, and prints the output of those that fail or exceed `limit`.
pub(super) fn run(tests: Vec<Test>, at_once: usize, limit: Duration) -> Vec<Outcome> {
    let total = tests.len();
    let finished = AtomicUsize::new(0);
    parallel::map(tests, at_once, |mut test| {
        let outcome = run_one(&mut test.command, limit).unwrap_or_else(|error| {
            println!("FAILED {}: {error:#}", test.replay);
            Outcome::Failed(test.replay)
        });
        let finished = finished.fetch_add(1, Ordering::Relaxed) + 1;
        if finished.is_multiple_of(PROGRESS_EVERY) {
            println!("ran {finished} of {total} tests");
        }
        outcome
    })
}

fn run_one(command: &mut Command, limit: Duration) -> Result<Outcome> {
    // A pipe would stay open for as long as any process that the test leaves behind.
    let log = tempfile::NamedTempFile::new()?;
    let skips = tempfile::NamedTempFile::new()?;
    let mut child = command
        .env("ROUNDSMAN_TEST_SKIPS", skips.path())
        .stdin(Stdio::null())
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?)
        .spawn()
        .context("cannot start the test")?;
    let status = wait(&mut child, limit)?;

    let output = fs::read(&log)?;
    let output = String::from_utf8_lossy(&output);
    let status = status.with_context(|| format!("timed out after {limit:?}\n{output}"))?;
    // A test that ends its process early can also exit with 0.
    let has_passed = status.success() && output.contains("test result: ok. 1 passed;");
    ensure!(has_passed, "{status}\n{output}");
    match fs::read_to_string(&skips)?.lines().next() {
        Some(reason) => Ok(Outcome::Skipped(reason.to_owned())),
        None => Ok(Outcome::Passed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: &str = "echo 'test result: ok. 1 passed; 0 failed'";
    const SKIP: &str = "echo 'needs etcd' >>\"$ROUNDSMAN_TEST_SKIPS\"";
    const LIMIT: Duration = Duration::from_secs(60);

    fn script(name: &str, text: &str) -> Test {
        let mut command = Command::new("sh");
        command.args(["-c", text]);
        Test {
            replay: name.to_owned(),
            command,
        }
    }

    #[test]
    fn only_a_test_that_ran_to_its_end_passes_and_a_failure_stops_no_other() {
        let tests = vec![
            script("crashes", &format!("{PASS}; kill -9 $$")),
            script("exits early", "true"),
            script("skips", &format!("{SKIP}; {PASS}")),
            script("passes", &format!("echo 'SKIPPED: only text'; {PASS}")),
        ];
        let expected = [
            Outcome::Failed("crashes".to_owned()),
            Outcome::Failed("exits early".to_owned()),
            Outcome::Skipped("needs etcd".to_owned()),
            Outcome::Passed,
        ];
        assert_eq!(run(tests, 1, LIMIT), expected);
    }

    #[test]
    fn a_test_that_hangs_fails() {
        let hangs = script("hangs", &format!("{PASS}; exec sleep 60"));
        let outcomes = run(vec![hangs], 1, Duration::from_millis(100));
        assert_eq!(outcomes, [Outcome::Failed("hangs".to_owned())]);
    }

    #[test]
    fn a_test_starts_while_another_waits() {
        let folder = tempfile::tempdir().unwrap();
        let mut tests = vec![
            script(
                "waits",
                &format!("until [ -e file ]; do sleep 0.1; done; {PASS}"),
            ),
            script("writes", &format!(": >file; {PASS}")),
        ];
        for test in &mut tests {
            test.command.current_dir(&folder);
        }
        assert_eq!(run(tests, 2, LIMIT), [Outcome::Passed, Outcome::Passed]);
    }
}
