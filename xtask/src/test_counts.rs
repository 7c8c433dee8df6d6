//! Counts passed, failed and skipped tests.
//!
//! A test that lacks a tool calls `testkit::skip`, which appends a line to the file named by
//! `ROUNDSMAN_TEST_SKIPS`. The test runner counts that test as passed; this module counts it as skipped.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::process::{root, run_and_read};
use crate::steps::Steps;

/// Each process has its own file, because campaigns may run concurrently.
fn skips() -> PathBuf {
    root().join(format!("target/tmp/test-skips-{}", std::process::id()))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TestCounts {
    /// Includes the skipped tests.
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    /// Passed only after a retry.
    flaky: usize,
}

impl TestCounts {
    /// Starts counting, with an empty list of skipped tests.
    pub(crate) fn start() -> Result<Self> {
        fs::create_dir_all(root().join("target/tmp")).context("target/tmp")?;
        fs::write(skips(), "").with_context(|| skips().display().to_string())?;
        Ok(Self::default())
    }

    pub(crate) fn skip(&mut self, why: &str) -> Result<()> {
        let mut file = fs::OpenOptions::new().append(true).open(skips())?;
        writeln!(file, "{why}")?;
        self.passed += 1;
        Ok(())
    }

    /// The reason of each test that was skipped since [`Self::start`].
    pub(crate) fn skipped() -> Result<Vec<String>> {
        let reasons = fs::read_to_string(skips()).with_context(|| skips().display().to_string())?;
        Ok(reasons.lines().map(str::to_owned).collect())
    }

    /// Prints the durations and the summary, and saves the counts for `.ci/run`. With `strict`, a
    /// skip is a failure.
    pub(crate) fn finish(self, steps: Steps, strict: bool) -> Result<()> {
        let reasons = Self::skipped()?;
        let skipped: Vec<&str> = reasons.iter().map(String::as_str).collect();
        println!();
        let finished = steps.finish();
        for (line, times) in counted(&skipped) {
            println!("skipped: {line} ({times})");
        }
        println!("{}", self.line(skipped.len()));
        let passed = self.passed.saturating_sub(skipped.len());
        let counts = format!("{passed} {} {}\n", self.failed, skipped.len());
        fs::write(root().join("target/test-counts"), counts)?;
        finished.and(self.verify(&skipped, strict))
    }

    /// Runs a test command and adds its results.
    pub(crate) fn count(&mut self, mut command: Command) -> Result<()> {
        let (passed, lines) = run_and_read(command.env("ROUNDSMAN_TEST_SKIPS", skips()))?;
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
        if let Some(why) = skipped.first().filter(|_| strict) {
            bail!("a test was skipped ({why}); provide what it needs, or omit --strict");
        }
        Ok(())
    }

    /// Adds up every summary line, nextest's or libtest's.
    pub(crate) fn read(lines: &[String]) -> Self {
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
        let mut totals = Self::default();
        let words: Vec<&str> = counts.split([' ', ',', '(', ')']).collect();
        if let Some(at) = words.iter().position(|word| *word == "flaky") {
            totals.flaky = words[at - 1].parse().unwrap_or(0);
        }
        for part in counts.split([',', ';']) {
            let mut words = part.split_whitespace();
            let Some(Ok(number)) = words.next().map(str::parse::<usize>) else {
                continue;
            };
            match words.next() {
                Some("passed") => totals.passed += number,
                Some("failed" | "timed" | "exec") => totals.failed += number,
                _ => {}
            }
        }
        totals
    }

    pub(crate) fn add(&mut self, other: &Self) {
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

    fn read(lines: &[&str]) -> TestCounts {
        let lines: Vec<String> = lines.iter().map(|&line| line.to_owned()).collect();
        TestCounts::read(&lines)
    }

    #[test]
    fn nextest_and_libtest_are_both_understood() {
        let next = read(&[
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 43 filtered out",
            "        PASS [   0.004s] roundsman-base time::tests::x",
            "     Summary [   1.2s] 24 tests run: 20 passed (1 slow, 1 flaky), 3 failed, 1 timed out, 2 skipped",
        ]);
        let expected = TestCounts {
            passed: 20,
            failed: 4,
            flaky: 1,
        };
        assert_eq!(next, expected);
        let lib = read(&[
            "test result: ok. 7 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s",
            "test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s",
        ]);
        let expected = TestCounts {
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
        let totals = TestCounts {
            passed: 10,
            failed: 0,
            ..TestCounts::default()
        };
        assert_eq!(totals.line(3), "7 passed, 0 failed, 3 skipped");
    }

    #[test]
    fn a_retry_or_a_skip_fails_the_run() {
        let totals = TestCounts {
            passed: 10,
            ..TestCounts::default()
        };
        assert!(totals.verify(&[], true).is_ok());
        assert!(totals.verify(&["needs etcd"], false).is_ok());
        assert!(totals.verify(&["needs etcd"], true).is_err());
        assert!(
            TestCounts { flaky: 1, ..totals }
                .verify(&[], false)
                .is_err()
        );
        assert!(TestCounts::default().verify(&[], false).is_err());
    }
}
