//! Runs tests in the unoptimized build, without installing anything.

use std::env;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::executable::{self, Executable};
use super::runner::{self, Outcome, Test};
use super::selection;
use super::targets::{self, Target};
use crate::process::{cargo, shell_line};
use crate::steps::Steps;
use crate::test_counts::TestCounts;
use crate::{parallel, tools};

/// The quick start's profile, adapted to editing and testing. The changes apply only to our own
/// crates, so the dependencies that the quick start has built are reused.
const PROFILE: [&str; 4] = [
    "--profile=quick",
    "--config=profile.quick.incremental=true",
    "--config=profile.quick.codegen-units=256",
    "--config=profile.quick.overflow-checks=true",
];

/// The variables of a basic test, unless the user has set them.
const BASIC_VARIABLES: [(&str, &str); 3] = [
    ("ROUNDSMAN_TEST_BASIC", "1"),
    ("ROUNDSMAN_SEEDS", "2"),
    ("PROPTEST_RNG_SEED", "1"),
];

/// The number of tests that share a core. Many of them wait for timers and sockets.
const TESTS_PER_CORE: usize = 3;
/// The limit on concurrent tests. More would mainly compete for the disk and for ports.
const MAX_AT_ONCE: usize = 16;
/// The time after which a test counts as hanging, and is killed.
const TIME_LIMIT: Duration = Duration::from_secs(15 * 60);

const WHAT_ALL_ADDS: &str = "`cargo xtask test --all` adds slow tests, more seeds, faults, and the \
    tests that need other programs, which it installs.";

/// Runs the tests of `targets` that match `filter`, or else their basic tests. A crate that has no
/// basic tests is tested in full.
pub(super) fn run(targets: &[Target], filter: Option<&str>) -> Result<()> {
    let basic_targets = selection::targets(targets);
    let is_basic = filter.is_none() && !basic_targets.is_empty();
    let mut totals = TestCounts::start()?;
    let mut steps = Steps::default();

    let mut tests = Vec::new();
    let is_built = steps.run("build", || {
        tests = if is_basic {
            basic_tests(&basic_targets)?
        } else {
            matching_tests(targets, filter.unwrap_or_default())?
        };
        Ok(())
    });
    if !is_built {
        return steps.finish();
    }

    steps.run("tests", || run_and_count(tests, &mut totals));
    let result = totals.finish(steps, false);
    if is_basic {
        println!("{WHAT_ALL_ADDS}");
    }
    result
}

fn build(targets: &[Target]) -> Result<Vec<Executable>> {
    let mut command = cargo(&["test", "--no-run"]);
    command.args(PROFILE).args(targets::arguments(targets));
    executable::build(&mut command, targets)
}

fn basic_tests(targets: &[Target]) -> Result<Vec<Test>> {
    let mut variables = BASIC_VARIABLES.to_vec();
    variables.retain(|(name, _)| env::var_os(name).is_none());

    let mut tests = Vec::new();
    for executable in build(targets)? {
        for name in selection::tests(&executable)? {
            tests.push(prepare(&executable, &name, &variables));
        }
    }
    Ok(tests)
}

fn matching_tests(targets: &[Target], filter: &str) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for executable in build(targets)? {
        for name in executable.tests()? {
            if name.contains(filter) {
                let mut test = prepare(&executable, &name, &[]);
                tools::set_paths(&mut test.command);
                tests.push(test);
            }
        }
    }
    ensure!(
        !tests.is_empty(),
        "no test of this crate has '{filter}' in its name, apart from any ignored tests"
    );
    Ok(tests)
}

fn prepare(executable: &Executable, name: &str, variables: &[(&str, &str)]) -> Test {
    let mut command = executable.command();
    command.args(["--exact", name, "--nocapture"]);
    command.envs(variables.iter().copied());
    remove_settings(&mut command);

    let mut replay = cargo(&["xtask", "test", &executable.target.crate_name(), name]);
    replay.envs(variables.iter().copied());
    Test {
        replay: shell_line(&replay),
        command,
    }
}

/// Hides the variables that would configure the programs under test. The README's examples export
/// some of them, and a proxy cannot reach the tests' servers.
fn remove_settings(command: &mut Command) {
    for (variable, _) in env::vars_os() {
        let name = variable.to_string_lossy().to_uppercase();
        let prefixes = ["ROUNDSMAN_API", "ROUNDSMAN_TOKEN", "REBALANSER_"];
        if name.ends_with("_PROXY") || prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            command.env_remove(variable);
        }
    }
}

fn run_and_count(tests: Vec<Test>, totals: &mut TestCounts) -> Result<()> {
    let at_once = MAX_AT_ONCE.min(parallel::cores() * TESTS_PER_CORE);
    println!("running the tests, {at_once} at a time");
    for outcome in runner::run(tests, at_once, TIME_LIMIT) {
        match outcome {
            Outcome::Passed => totals.passed += 1,
            Outcome::Skipped(reason) => totals.skip(&reason)?,
            Outcome::Failed(replay) => {
                totals.failed += 1;
                println!("failed: {replay}");
            }
        }
    }
    ensure!(totals.failed == 0, "the output of each failure is above");
    Ok(())
}
