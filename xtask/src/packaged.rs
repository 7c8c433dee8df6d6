//! Runs a representative set of tests against the archives and the wheel that a release publishes.
//!
//! Their programs differ from the development build: they are optimized, statically linked, contain
//! the vendored OpenSSL, and have no injected defects.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::dist::{archive, wheel};
use crate::process::{root, run};
use crate::python;
use crate::steps::Steps;
use crate::test_counts::TestCounts;
use crate::tools::{self, TOOLS, on_workspace};

/// Each test executable, and a regular expression for the names of its selected tests.
const SELECTED: [(&str, &str); 4] = [
    (
        "roundsman::node",
        "^(addresses|alerts|backup|cluster|crash|names|quickstart|sinks|tls)::",
    ),
    ("roundsman::faults", "^loopback::"),
    ("roundsman::packaged", "work_as_they_are"),
    ("rebalanser-cli::program", "^(resources_move|operators_see)"),
];

/// Runs the selected tests. A skipped test is a failure.
pub(crate) fn run_selected() -> Result<()> {
    let dist = root().join("target/dist");
    ensure!(
        dist.join("SHA256SUMS").is_file(),
        "the packages are missing from target/dist; run `cargo xtask dist` first"
    );
    let programs = root().join("target/packaged");
    archive::unpack_programs(&dist, &programs)?;
    tools::install_nextest()?;
    tools::install(&TOOLS);
    let (mut steps, mut totals) = (Steps::default(), TestCounts::start()?);
    if steps.run("build", || run(selected(&programs).arg("--no-run"))) {
        steps.run("control", || all_fail_without(&dist.join("missing")));
        steps.run("tests", || totals.count(selected(&programs)));
    }
    steps.run("wheel", || {
        python::test_wheel(&wheel::find(&dist)?, &mut totals)
    });
    totals.finish(steps, true)
}

/// Makes the tests that `command` runs use the programs in `folder`.
pub(crate) fn use_programs(command: &mut Command, folder: &Path) {
    command
        .env("ROUNDSMAN_TEST_BINARY", folder.join("roundsman"))
        .env("ROUNDSMAN_TEST_REBALANSER", folder.join("rebalanser"));
}

fn selected(folder: &Path) -> Command {
    let mut command = on_workspace(&["nextest", "run", "--profile", "real-time"]);
    for (executable, names) in SELECTED {
        let (_, target) = executable.split_once("::").expect("it names a test target");
        let filter = format!("binary_id(={executable}) & test(/{names}/)");
        command.args(["--test", target, "-E", &filter]);
    }
    use_programs(&mut command, folder);
    command
}

/// Proves that the tests use the given programs: none may pass if those do not exist.
fn all_fail_without(missing: &Path) -> Result<()> {
    let output = selected(missing).arg("--color=never").output()?;
    let report = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<String> = report.lines().map(str::to_owned).collect();
    let totals = TestCounts::read(&lines);
    let passed = report.lines().filter(|line| line.contains(" PASS ["));
    ensure!(
        totals.passed == 0,
        "these tests were skipped, or do not use the packaged programs:\n{}",
        passed.collect::<Vec<_>>().join("\n")
    );
    ensure!(totals.failed > 0, "no test ran:\n{report}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The control run misses a test that starts both the packaged and the development build.
    #[test]
    fn tests_locate_the_programs_only_through_testkit() {
        let mut files = Vec::new();
        for folder in [
            "crates/roundsman/cli/tests",
            "crates/rebalanser/rebalanser-cli/tests",
        ] {
            crate::check::file_names::collect(&root().join(folder), &mut files).unwrap();
        }
        files.retain(|file| {
            std::fs::read_to_string(file).is_ok_and(|text| text.contains("CARGO_BIN_EXE_"))
        });
        assert!(
            files.is_empty(),
            "use testkit::roundsman!() or testkit::rebalanser!() in {files:?}"
        );
    }
}
