//! Runs the tests, the doctests and the specs, and prints one summary line.
//!
//! A test that lacks a tool calls `testkit::skip`, which appends a line to the file named by
//! `ROUNDSMAN_TEST_SKIPS`. The test runner counts that test as passed; this module counts it as skipped.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, bail};

use crate::process::{cargo, root, run, run_and_read, works};
use crate::specs;
use crate::steps::Steps;
use crate::tools::{self, TOOLS, on_workspace};

/// The quick tests, which need no other program or process: unit tests, transcripts and the
/// simulator's invariants. The labs and the slow tests of the simulator itself are excluded.
const QUICK: &str = "(kind(lib) | kind(bin) | binary(transcripts) | \
    (package(/^roundsman-sim/) & test(/^(lone|fleet|membership|groups|store)::/))) \
    - package(roundsman-maelstrom) - test(the_same_seed) - test(unaware_of_its_own_stalls)";
/// The number of seeds for each invariant in a quick run.
const QUICK_SEEDS: &str = "20";

/// Runs the quick tests.
pub(crate) fn run_quick() -> Result<()> {
    if !works(&mut cargo(&["nextest", "--version"])) {
        bail!("--quick needs nextest: cargo install --locked cargo-nextest");
    }
    let mut tests = on_workspace(&["nextest", "run", "-E", QUICK]);
    run(tests.env("ROUNDSMAN_SEEDS", QUICK_SEEDS))
}

/// Installs the tools if permitted, then builds and runs all tests. With `strict`, a skip is a failure.
pub(crate) fn run_all(strict: bool) -> Result<()> {
    let skips = root().join("target").join("test-skips");
    fs::create_dir_all(root().join("target")).context("target/")?;
    fs::write(&skips, "").with_context(|| skips.display().to_string())?;
    let (mut steps, mut tally) = (Steps::default(), Tally::default());
    steps.run("protoc", || {
        tools::install(TOOLS.iter().filter(|tool| tool.name.starts_with("protoc")));
        if !tools::has("protoc") {
            skip(&mut tally, &skips, "needs protoc and its standard files")?;
        }
        Ok(())
    });
    let command = |arguments: &[&str]| {
        let mut command = on_workspace(arguments);
        command.env("ROUNDSMAN_TEST_SKIPS", &skips);
        command
    };
    // The build needs only protoc, so the other tools are installed while it runs.
    // It includes programs that no test runs, because CI builds with clippy as the compiler.
    let mut build = command(&["build", "--lib", "--bins", "--tests", "--examples"]);
    let is_built = steps.run("build and tools", || {
        thread::scope(|scope| {
            scope.spawn(|| tools::install(&TOOLS));
            run(&mut build)
        })
    });
    if !is_built {
        return steps.finish();
    }
    if works(&mut cargo(&["nextest", "--version"])) {
        steps.run("tests", || run_nextest(&mut tally, command));
    } else {
        steps.run("tests", || {
            tally.count(command(&["test", "--tests", "--no-fail-fast"]))
        });
    }
    steps.run("doctests", || {
        tally.count(command(&["test", "--doc", "--no-fail-fast"]))
    });
    steps.run("specs", || check_specs(&mut tally, &skips));

    let reasons = fs::read_to_string(&skips).with_context(|| skips.display().to_string())?;
    let skipped: Vec<&str> = reasons.lines().collect();
    println!();
    let finished = steps.finish();
    for tool in TOOLS.iter().filter(|tool| tool.path().is_none()) {
        println!("missing: {}", tool.name);
    }
    for (line, times) in counted(&skipped) {
        println!("skipped: {line} ({times})");
    }
    println!("{}", tally.line(skipped.len()));
    finished.and(tally.verify(&skipped, strict))
}

/// Runs the two profiles of `.config/nextest.toml` at the same time. Real-time tests mostly wait,
/// so the simulations use the idle CPU at the lowest priority.
fn run_nextest(tally: &mut Tally, command: impl Fn(&[&str]) -> Command) -> Result<()> {
    let [simulated, real] = ["simulated", "real-time"]
        .map(|profile| command(&["nextest", "run", "--tests", "--profile", profile]));
    let background = thread::spawn(move || {
        let (mut steps, mut tally) = (Steps::default(), Tally::default());
        steps.run("simulated tests", || {
            tally.count(at_lowest_priority(&simulated))
        });
        (steps, tally)
    });
    let real = tally.count(real);
    let (steps, more) = background.join().expect("counting does not panic");
    tally.add(&more);
    real.and(steps.finish())
}

fn at_lowest_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program());
    nice.args(command.get_args()).current_dir(root());
    for (key, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(key, value),
            None => nice.env_remove(key),
        };
    }
    nice
}

/// Counts a test that can't run here.
fn skip(tally: &mut Tally, skips: &Path, why: &str) -> Result<()> {
    let mut file = fs::OpenOptions::new().append(true).open(skips)?;
    writeln!(file, "{why}")?;
    tally.passed += 1;
    Ok(())
}

/// Checks the recorded traces and the changed specs; without TLC they are one skipped test.
fn check_specs(tally: &mut Tally, skips: &Path) -> Result<()> {
    if !specs::is_to_be_had() {
        return skip(tally, skips, "needs TLC");
    }
    let checked = specs::run(&specs::Options::changed()).inspect_err(|_| tally.failed += 1)?;
    tally.passed += checked;
    Ok(())
}

/// The test counts that the runner reported.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    passed: usize,
    failed: usize,
    /// Passed only after a retry.
    flaky: usize,
}

impl Tally {
    /// Runs a test command and adds its results.
    fn count(&mut self, mut command: Command) -> Result<()> {
        let (passed, lines) = run_and_read(&mut command)?;
        self.add(&Self::read(&lines));
        if !passed {
            bail!("tests failed");
        }
        Ok(())
    }

    /// Rejects a run that the test runner accepts although it proves too little.
    fn verify(&self, skipped: &[&str], strict: bool) -> Result<()> {
        if self.passed <= skipped.len() {
            bail!("no test ran");
        }
        if self.flaky > 0 {
            bail!(
                "{} tests passed only on a retry; turn retries off and fix them",
                self.flaky
            );
        }
        // The shared cases are not part of the repository.
        let unexpected = skipped
            .iter()
            .find(|why| !why.starts_with("needs ../shared"));
        if let Some(why) = unexpected.filter(|_| strict) {
            bail!("a test was skipped ({why}); provide what it needs, or omit --strict");
        }
        Ok(())
    }

    /// Adds up every summary line, nextest's or libtest's.
    fn read(lines: &[String]) -> Self {
        let mut sum = Self::default();
        for line in lines {
            let counts = if line.trim_start().starts_with("Summary [") {
                line.split_once("tests run:")
                    .or_else(|| line.split_once("test run:"))
            } else {
                // nextest indents the output of a failed test.
                line.strip_prefix("test result:")
                    .and_then(|rest| rest.split_once('.'))
            };
            if let Some((_, counts)) = counts {
                sum.add(&Self::of_counts(counts));
            }
        }
        sum
    }

    /// Reads "18 passed (1 slow), 1 failed, 2 timed out, 3 skipped".
    fn of_counts(counts: &str) -> Self {
        let mut tally = Self::default();
        let words: Vec<&str> = counts.split([' ', ',', '(', ')']).collect();
        if let Some(at) = words.iter().position(|word| *word == "flaky") {
            tally.flaky = words[at - 1].parse().unwrap_or(0);
        }
        for part in counts.split([',', ';']) {
            let mut words = part.split_whitespace();
            let Some(Ok(number)) = words.next().map(str::parse::<usize>) else {
                continue;
            };
            match words.next() {
                Some("passed") => tally.passed += number,
                Some("failed" | "timed" | "exec") => tally.failed += number,
                _ => {}
            }
        }
        tally
    }

    fn add(&mut self, other: &Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.flaky += other.flaky;
    }

    /// The last line: a skipped test does not count as passed.
    fn line(&self, skipped: usize) -> String {
        let passed = self.passed.saturating_sub(skipped);
        format!("{passed} passed, {} failed, {skipped} skipped", self.failed)
    }
}

/// Merges identical lines and counts them.
fn counted<'a>(lines: &[&'a str]) -> BTreeMap<&'a str, usize> {
    let mut times = BTreeMap::new();
    for line in lines {
        *times.entry(*line).or_default() += 1;
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Tally {
        let lines: Vec<String> = lines.iter().map(|&line| line.to_owned()).collect();
        Tally::read(&lines)
    }

    #[test]
    fn nextest_and_libtest_are_both_understood() {
        let next = read(&[
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 43 filtered out",
            "        PASS [   0.004s] roundsman-base time::tests::x",
            "     Summary [   1.2s] 24 tests run: 20 passed (1 slow, 1 flaky), 3 failed, 1 timed out, 2 skipped",
        ]);
        let expected = Tally {
            passed: 20,
            failed: 4,
            flaky: 1,
        };
        assert_eq!(next, expected);
        let lib = read(&[
            "test result: ok. 7 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s",
            "test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s",
        ]);
        let expected = Tally {
            passed: 10,
            failed: 2,
            flaky: 0,
        };
        assert_eq!(lib, expected);
        assert_eq!(
            read(&["     Summary [ 0.1s] 1 test run: 1 passed, 0 skipped"]).passed,
            1
        );
    }

    #[test]
    fn a_skipped_test_does_not_count_as_passed() {
        let tally = Tally {
            passed: 10,
            failed: 0,
            ..Tally::default()
        };
        assert_eq!(tally.line(3), "7 passed, 0 failed, 3 skipped");
    }

    #[test]
    fn a_retry_or_an_unexpected_skip_fails_the_run() {
        let tally = Tally {
            passed: 10,
            ..Tally::default()
        };
        assert!(tally.verify(&[], true).is_ok());
        assert!(tally.verify(&["needs ../shared"], true).is_ok());
        assert!(tally.verify(&["needs etcd"], false).is_ok());
        assert!(tally.verify(&["needs etcd"], true).is_err());
        assert!(Tally { flaky: 1, ..tally }.verify(&[], false).is_err());
        assert!(Tally::default().verify(&[], false).is_err());
    }
}
