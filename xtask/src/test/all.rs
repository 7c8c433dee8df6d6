//! Installs the tools and runs everything that CI tests: the Rust and Python tests, the doctests
//! and the specs.

use std::process::Command;
use std::thread;

use anyhow::Result;

use super::targets::{self, Target, Workspace};
use super::{Options, executable, selection};
use crate::process;
use crate::steps::Steps;
use crate::test_counts::TestCounts;
use crate::tools::{self, TOOLS, on_workspace, with_tools};
use crate::{python, simulations, specs};

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

pub(super) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let mut totals = TestCounts::start()?;
    let mut steps = Steps::default();
    install_build_tools(&mut totals)?;

    let mut basic = Vec::new();
    let is_built = steps.run("build and tools", || {
        // This builds only the programs that tests start. Clippy checks the benchmarks.
        let mut build = on_workspace(&["build", "--tests", "--examples"]);
        let targets = selection::targets(workspace.targets());
        basic = while_installing_tools(|| executable::build(&mut build, &targets))?;
        Ok(())
    });
    if !is_built {
        return steps.finish();
    }
    // CI does not run the basic command, which a renamed test would break.
    steps.run("list of basic tests", || {
        let verify = |executable| selection::tests(executable).map(drop);
        basic.iter().try_for_each(verify)
    });

    thread::scope(|scope| {
        let background = scope.spawn(|| run_in_idle_time(options));
        steps.run("real-time tests", || totals.count(nextest("real-time")));
        steps.run("python", || python::test(&mut totals));
        let (other_steps, other_totals) = background.join().expect("counting does not panic");
        steps.add(other_steps);
        totals.add(&other_totals);
    });

    tools::report_missing();
    totals.finish(steps, options.strict)
}

/// Runs the tests of one crate in the same build as [`run`].
pub(super) fn run_crate(targets: &[Target], options: &Options) -> Result<()> {
    let mut totals = TestCounts::start()?;
    let mut steps = Steps::default();
    install_build_tools(&mut totals)?;

    let tests = || {
        let mut command = with_tools(&["nextest", "run"]);
        command.args(targets::arguments(targets));
        for target in targets {
            command.args(["-E", &format!("binary_id(={})", target.id())]);
        }
        command.args(&options.filter);
        command
    };
    let build = || process::run(tests().arg("--no-run"));
    if !steps.run("build and tools", || while_installing_tools(build)) {
        return steps.finish();
    }
    steps.run("tests", || totals.count(tests()));
    totals.finish(steps, options.strict)
}

fn install_build_tools(totals: &mut TestCounts) -> Result<()> {
    tools::install_nextest()?;
    if !tools::install_protoc() {
        totals.skip("needs protoc and its standard files")?;
    }
    Ok(())
}

/// Runs `build`, and meanwhile installs the tools that only running tests need.
fn while_installing_tools<T>(build: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        scope.spawn(|| {
            tools::install(&TOOLS);
            tools::install_npm_packages();
        });
        build()
    })
}

/// Runs the tests that have no real-time deadlines, in the CPU time that the others leave.
fn run_in_idle_time(options: &Options) -> (Steps, TestCounts) {
    // On Linux, this affects only the current thread and the processes that it starts.
    if let Err(error) = rustix::process::setpriority_process(None, LOWEST_PRIORITY) {
        eprintln!("cannot lower the priority of the simulations: {error}");
    }
    let mut totals = TestCounts::default();
    let mut steps = Steps::default();

    let mut simulated = nextest("simulated");
    if options.no_simulations {
        simulated.args(["-E", &format!("not ({})", simulations::filter())]);
    }
    steps.run("simulated tests", || totals.count(simulated));
    steps.run("doctests", || {
        totals.count(on_workspace(&["test", "--doc", "--no-fail-fast"]))
    });
    steps.run("specs", || check_specs(&mut totals));
    (steps, totals)
}

/// The command for one profile of `.config/nextest.toml`.
fn nextest(profile: &str) -> Command {
    on_workspace(&["nextest", "run", "--tests", "--profile", profile])
}

/// Checks the recorded traces and the changed specs; without TLC they are one skipped test.
fn check_specs(totals: &mut TestCounts) -> Result<()> {
    if !specs::is_available() {
        return totals.skip("needs TLC");
    }
    let checked = specs::run(&specs::Options::changed()).inspect_err(|_| totals.failed += 1)?;
    totals.passed += checked;
    Ok(())
}
