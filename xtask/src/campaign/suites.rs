//! The suites of the campaign, and how each one runs.
//!
//! Most suites use builds that `.ci/run all` also makes: the optimized simulations, or the development
//! build's test executables with the release build's programs.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::rotation::{Outcome, Turn};
use crate::process::{self, cargo, read, root, works};
use crate::test_counts::TestCounts;
use crate::tools::{self, BORGMATIC, RABBITMQ, TOOLS, on_workspace};
use crate::{check, dist, fuzz, kubernetes, machine, packaged, python, simulations, specs};

const UPGRADE: &str = "binary_id(=roundsman::faults) & test(/^upgrade::/)";
const UPGRADE_REBALANSER: &str = "binary_id(=rebalanser-cli::faults) & test(/^upgrade::/)";
const MYSQL: &str = "package(=roundsman-probes) & test(/^mysql::/)";
const FAULTS: &str = "binary_id(=rebalanser-cli::faults) - test(/^upgrade::/)";
/// Ignored tests that have a row of their own, or that only take screenshots or record data.
const ELSEWHERE: &str = "(binary_id(=roundsman::faults) & test(/^(upgrade|soak)::/)) \
    | binary_id(=rebalanser-cli::faults) | package(=rebalanser-rabbitmq) \
    | (binary_id(=rebalanser::group) & test(/^churn::/)) \
    | test(=stored::a_release_writes_its_data) | test(/^stored::record::/) \
    | test(post_quantum) | (binary_id(=roundsman-web::web) & test(screenshots_of))";
/// The time for each fuzz target.
const FUZZ_SECONDS: u64 = 30;

/// Every suite or group of suites, in the order of the first campaign.
fn table() -> Vec<(&'static str, Row)> {
    let tests = |build, ignored, filter: &str| Tests {
        build,
        ignored,
        filter: filter.to_owned(),
        package: String::new(),
    };
    let simulated = |ignored| Row::PerModule(tests(Build::Simulation, ignored, "all()"));
    let ignored = |filter| Row::One(Job::Tests(tests(Build::Development, true, filter)));
    let task = |task| Row::One(Job::Task(task));
    let simulations = simulations::filter();
    let others = format!("not ({ELSEWHERE} | ({MYSQL}) | {simulations})");
    let others = Row::PerModule(tests(Build::Development, true, &others));

    vec![
        ("simulation", simulated(false)),
        ("upgrade/roundsman", ignored(UPGRADE)),
        ("upgrade/rebalanser", ignored(UPGRADE_REBALANSER)),
        ("advisories", task(advisories)),
        ("vendored-tls", task(vendored_tls)),
        ("labs", task(labs)),
        ("churn", task(churn)),
        ("rabbitmq", task(rabbitmq)),
        ("mysql", task(mysql)),
        ("long-simulation", simulated(true)),
        ("kubernetes", task(kubernetes)),
        ("machine", task(machine)),
        ("fuzz", task(fuzz)),
        ("faults", ignored(FAULTS)),
        ("python", task(python)),
        ("consumers", task(consumers)),
        ("ignored", others),
        ("basic", task(basic)),
        ("ci", task(ci)),
        ("specs", task(specs)),
        ("soak", task(soak)),
    ]
}

enum Row {
    One(Job),
    /// One suite for each top-level module that has such tests, named `ROW/EXECUTABLE/MODULE`.
    PerModule(Tests),
}

enum Job {
    Tests(Tests),
    Task(fn() -> Result<Outcome>),
}

/// A selection of tests for nextest.
#[derive(Clone)]
struct Tests {
    build: Build,
    /// Whether to run the ignored tests instead of the others.
    ignored: bool,
    filter: String,
    /// The package of a single module, which determines the number of seeds.
    package: String,
}

#[derive(Clone, Copy)]
enum Build {
    Simulation,
    Development,
}

/// The unit of the rotation.
pub(super) struct Suite {
    pub(super) name: String,
    job: Job,
}

/// Returns the suites that `only` selects, or all. Listing a row's modules builds its tests.
pub(super) fn find(only: &[String]) -> Result<Vec<Suite>> {
    let is_selected = |name: &str| only.is_empty() || only.iter().any(|it| is_below(name, it));
    let mut suites = Vec::new();
    for (name, row) in table() {
        match row {
            Row::One(job) => suites.push(Suite {
                name: name.to_owned(),
                job,
            }),
            Row::PerModule(tests) => {
                if is_selected(name) || only.iter().any(|it| is_below(it, name)) {
                    suites.extend(modules(name, &tests, &tests.list()?)?);
                }
            }
        }
    }

    suites.retain(|suite| is_selected(&suite.name));
    for name in only {
        ensure!(
            suites.iter().any(|suite| is_below(&suite.name, name)),
            "unknown suite {name}; `cargo xtask campaign --list` shows all"
        );
    }
    Ok(suites)
}

/// Whether `name` is `group`, or starts with it and a separator.
fn is_below(name: &str, group: &str) -> bool {
    let rest = name.strip_prefix(group);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ':']))
}

/// Splits `tests` by top-level module. `listing` is the JSON output of `cargo nextest list`.
fn modules(row: &str, tests: &Tests, listing: &Value) -> Result<Vec<Suite>> {
    let executables = listing["rust-suites"].as_object();
    let mut suites = Vec::new();
    for (id, executable) in executables.context("nextest listed no executables")? {
        let cases = executable["testcases"].as_object().into_iter().flatten();
        let modules: BTreeSet<Option<&str>> = cases
            .filter(|(_, case)| case["filter-match"]["status"] == "matches")
            .map(|(name, _)| name.split_once("::").map(|(module, _)| module))
            .collect();
        for module in modules {
            let (name, names) = match module {
                Some(module) => (format!("{row}/{id}/{module}"), format!("^{module}::")),
                None => (format!("{row}/{id}"), "^[^:]+$".to_owned()),
            };
            let package = executable["package-name"].as_str().unwrap_or_default();
            let job = Job::Tests(Tests {
                filter: format!("binary_id(={id}) & test(/{names}/) & ({})", tests.filter),
                package: package.to_owned(),
                ..tests.clone()
            });
            suites.push(Suite { name, job });
        }
    }

    ensure!(!suites.is_empty(), "found no tests for the suite {row}");
    Ok(suites)
}

impl Suite {
    /// Runs the suite once. Any error, such as a failed build, is a failure of this suite alone.
    pub(super) fn run(&self, first_seed: u64) -> Turn {
        let started = Instant::now();
        let mut replay = format!("cargo xtask campaign --only {}", self.name);
        let mut seeds = None;

        let result = match &self.job {
            Job::Task(task) => task(),
            Job::Tests(tests) => match tests.build {
                Build::Development => tests.run_packaged(),
                Build::Simulation => {
                    let mut command = simulations::seeded(&tests.package, first_seed);
                    tests.select(&mut command);
                    replay = process::shell_line(&command);
                    run_seeded(command, first_seed, &mut seeds)
                }
            },
        };

        let outcome = result.unwrap_or_else(|error| {
            eprintln!("{}: {error:#}", self.name);
            Outcome::Failed(replay)
        });
        Turn {
            outcome,
            seeds,
            took: started.elapsed(),
        }
    }
}

impl Tests {
    fn select(&self, command: &mut Command) {
        command.args(["-E", &self.filter]);
        if self.ignored {
            command.args(["--run-ignored", "only"]);
        }
    }

    fn list(&self) -> Result<Value> {
        let mut command = match self.build {
            Build::Simulation => simulations::nextest("list"),
            Build::Development => development("list"),
        };
        self.select(&mut command);
        let listing = read(command.args(["--message-format", "json"]))?;
        serde_json::from_str(&listing).context("cannot parse nextest's list of tests")
    }

    fn run_packaged(&self) -> Result<Outcome> {
        let mut command = development("run");
        self.select(&mut command);
        packaged::use_programs(&mut command, &dist::build()?);
        run_tests(command)
    }
}

fn development(verb: &str) -> Command {
    tools::install(TOOLS.iter().chain(&[BORGMATIC]));
    on_workspace(&["nextest", verb, "--tests", "--profile", "long"])
}

/// Runs a test command, and sets `seeds` to the largest range that its tests drew.
fn run_seeded(mut command: Command, first: u64, seeds: &mut Option<Range<u64>>) -> Result<Outcome> {
    let log = tempfile::NamedTempFile::new()?;
    command.env("ROUNDSMAN_SEED_LOG", log.path());
    let result = run_tests(command);
    let ends = fs::read_to_string(&log)?;
    let end = ends.lines().filter_map(|end| end.parse().ok()).max();
    *seeds = end.map(|end| first..end);
    result
}

fn run_tests(command: Command) -> Result<Outcome> {
    let mut totals = TestCounts::start()?;
    totals.count(command)?;
    ensure!(totals.passed > 0, "no test ran");
    let skipped = TestCounts::skipped()?;
    if skipped.is_empty() {
        return Ok(Outcome::Passed);
    }
    let count = format!("{} of {} tests skipped", skipped.len(), totals.passed);
    let reasons = Vec::from_iter(BTreeSet::from_iter(skipped)).join(", ");
    Ok(Outcome::NotRun(format!("{count}: {reasons}")))
}

/// Runs `task` if its requirement is met.
fn given(is_met: bool, needs: &str, task: impl FnOnce() -> Result<()>) -> Result<Outcome> {
    if !is_met {
        return Ok(Outcome::NotRun(format!("needs {needs}")));
    }
    task().map(|()| Outcome::Passed)
}

fn is_installed(program: &str) -> bool {
    works(Command::new(program).arg("--version"))
}

/// The README's first test command. CI runs the same tests, but in another build.
fn basic() -> Result<Outcome> {
    process::run(&mut cargo(&["xtask", "test"]))?;
    Ok(Outcome::Passed)
}

/// All stages of CI, including those that an ordinary run omits.
fn ci() -> Result<Outcome> {
    given(tools::is_root(), "root", || {
        process::run(Command::new(root().join(".ci/run")).arg("all"))
    })
}

fn advisories() -> Result<Outcome> {
    let has_database = tools::from_conda("cargo-deny")
        .is_some_and(|deny| works(Command::new(deny).args(["fetch", "db"]).current_dir(root())));
    let needs = "cargo-deny and the advisory database from the internet";
    given(has_database, needs, || check::deny(&["advisories"], true))
}

/// CI runs the probes' tests with the system's OpenSSL, which lacks some cipher suites.
fn vendored_tls() -> Result<Outcome> {
    if std::env::var_os("OPENSSL_NO_VENDOR").is_some() {
        return Ok(Outcome::NotRun("OPENSSL_NO_VENDOR is set".to_owned()));
    }
    let mut command = development("run");
    command.args(["-E", "package(=roundsman-probes) | package(=roundsman-net)"]);
    let outcome = run_tests(command)?;
    if !matches!(outcome, Outcome::Passed) {
        return Ok(outcome);
    }

    let mut command = development("run");
    command.args(["--run-ignored", "only", "-E", "test(post_quantum)"]);
    run_tests(command)
}

fn labs() -> Result<Outcome> {
    let mut command = cargo(&["test", "--profile", "simulation", "--no-fail-fast"]);
    command.args(["--package", "roundsman-maelstrom"]);
    command.args(["--test", "labs", "--test", "defects"]);
    command.env("ROUNDSMAN_SEEDS", "20");
    run_tests(command)
}

/// A million resources are too many for the development build.
fn churn() -> Result<Outcome> {
    let mut command = cargo(&["test", "--release", "--package", "rebalanser"]);
    command.args(["--test", "group", "--", "--ignored", "churn::"]);
    run_tests(command)
}

/// This takes longer than nextest's profile allows.
fn soak() -> Result<Outcome> {
    let mut command = on_workspace(&["test", "--test", "faults"]);
    command.args(["--", "--ignored", "--nocapture", "soak::"]);
    packaged::use_programs(&mut command, &dist::build()?);
    run_tests(command)
}

/// Lints and tests the RabbitMQ example, which no other command builds.
fn rabbitmq() -> Result<Outcome> {
    tools::install(&[RABBITMQ]);
    if RABBITMQ.path().is_none() {
        return Ok(Outcome::NotRun("needs rabbitmq-server".to_owned()));
    }
    let example = ["--package", "rebalanser-rabbitmq", "--features", "amqp"];
    let lints = ["--all-targets", "--", "-D", "warnings"];
    let linted = process::run(cargo(&["clippy"]).args(example).args(lints));
    let mut tests = cargo(&["test"]);
    tests.args(example).args(["--", "--include-ignored"]);
    linted.and(run_tests(tests))
}

/// CI tests the `mysql` probe against MariaDB. Debian has no package of MySQL.
fn mysql() -> Result<Outcome> {
    if !is_installed("micromamba") {
        return Ok(Outcome::NotRun("needs micromamba".to_owned()));
    }
    let programs = tools::conda_environment("mysql", &["mysql-server"])?;
    let mut command = development("run");
    command.args(["-E", MYSQL, "--run-ignored", "only"]);
    command.env("ROUNDSMAN_TEST_MYSQLD", programs.join("mysqld"));
    run_tests(command)
}

fn python() -> Result<Outcome> {
    let Some(mut command) = python::faults() else {
        let needs = format!("{}, as well as PostgreSQL", python::MISSING);
        return Ok(Outcome::NotRun(needs));
    };
    packaged::use_programs(&mut command, &dist::build()?);
    run_tests(command)
}

/// Python programs on real client libraries, including the manual's RabbitMQ example.
fn consumers() -> Result<Outcome> {
    let Some(mut command) = python::consumers() else {
        let needs = "needs RabbitMQ, PostgreSQL, Python 3.11 or later, and access to PyPI";
        return Ok(Outcome::NotRun(needs.to_owned()));
    };
    let types = python::check_consumer_types();
    packaged::use_programs(&mut command, &dist::build()?);
    types.and(run_tests(command))
}

fn kubernetes() -> Result<Outcome> {
    let is_met = tools::is_root() && is_installed("micromamba");
    given(is_met, "root and micromamba", kubernetes::run)
}

fn machine() -> Result<Outcome> {
    given(machine::is_available(), machine::NEEDS, || {
        dist::dist(&dist::Options::default())?;
        machine::run(&machine::Options::default())
    })
}

fn fuzz() -> Result<Outcome> {
    given(is_installed("g++"), "g++", || {
        fuzz::run_all(FUZZ_SECONDS, &[])
    })
}

fn specs() -> Result<Outcome> {
    tools::install(&TOOLS);
    given(specs::is_available(), "TLC", || {
        specs::run(&specs::Options::long()).map(|_| ())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_top_level_module_with_selected_tests_is_one_suite() {
        let case = |status| json!({ "filter-match": { "status": status } });
        let listing = json!({ "rust-suites": { "sim::all": { "testcases": {
            "fleet::a": case("matches"),
            "fleet::deep::b": case("matches"),
            "slow::c": case("mismatch"),
            "plain": case("matches"),
        }}}});
        let (row, Row::PerModule(tests)) = table().remove(0) else {
            panic!("the simulations come first");
        };
        let suites = modules(row, &tests, &listing).unwrap();
        let names: Vec<&str> = suites.iter().map(|suite| suite.name.as_str()).collect();
        assert_eq!(names, ["simulation/sim::all", "simulation/sim::all/fleet"]);
    }

    #[test]
    fn only_selects_whole_names_and_groups() {
        let found = |name: &str| find(&[name.to_owned()]).map(|suites| suites.len());
        assert_eq!(found("upgrade").unwrap(), 2);
        assert_eq!(found("upgrade/roundsman").unwrap(), 1);
        assert!(found("upgr").is_err());
    }
}
