//! Runs the seeded tests in an optimized build, with more seeds than `cargo xtask test --all`.

use std::process::Command;

use anyhow::Result;

use crate::process::{cargo, run};
use crate::steps::Steps;
use crate::test_counts::TestCounts;
use crate::{test, tools};

/// The packages with seeded tests, and the factor on each test's default number of seeds. Together
/// they should take about five minutes on two cores. A slice of the campaign uses the same factors.
pub(crate) const SCALES: [(&str, u64); 3] = [
    ("roundsman-sim", 8),
    ("roundsman-sim-protocols", 10),
    ("roundsman-membership", 5),
];

/// The nextest filter for the tests of [`run_all`].
pub(crate) fn filter() -> String {
    let packages = SCALES.map(|(package, _)| format!("package(={package})"));
    packages.join(" | ")
}

/// Runs the tests of every package, starting at seed 0.
pub(crate) fn run_all() -> Result<()> {
    tools::install_nextest()?;
    let (mut steps, mut totals) = (Steps::default(), TestCounts::start()?);
    if steps.run("build", || run(nextest("run").arg("--no-run"))) {
        for (package, _) in SCALES {
            let mut tests = seeded(package, 0);
            tests.args(["-E", &format!("package(={package})")]);
            steps.run(package, || totals.count(tests));
        }
    }
    steps.run("ledger", || totals.count(full_size_ledger()?));
    totals.finish(steps, true)
}

/// The command for the ledger's longest scenario. It uses the development build, which the stage
/// `test` has already made.
fn full_size_ledger() -> Result<Command> {
    let mut command = tools::with_tools(&["nextest", "run", "--profile", "long"]);
    command.args(test::crate_arguments("history")?);
    command.args(["--run-ignored", "only", "ledger::tests::years::"]);
    Ok(command)
}

/// A nextest command for the optimized build. It always builds all packages, because another
/// selection would have other features and be compiled again.
pub(crate) fn nextest(verb: &str) -> Command {
    let mut command = cargo(&["nextest", verb, "--tests"]);
    command.args(["--cargo-profile", "simulation", "--profile", "long"]);
    for (package, _) in SCALES {
        command.args(["-p", package]);
    }
    command
}

/// Runs tests with the number of seeds for `package`. The caller adds a filter.
pub(crate) fn seeded(package: &str, first_seed: u64) -> Command {
    let row = SCALES.iter().find(|(name, _)| *name == package);
    let scale = row.map_or(1, |(_, scale)| *scale);
    let mut command = nextest("run");
    command
        .env("ROUNDSMAN_FIRST_SEED", first_seed.to_string())
        .env("ROUNDSMAN_SEED_SCALE", scale.to_string())
        .env_remove("ROUNDSMAN_SEEDS");
    command
}
