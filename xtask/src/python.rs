//! Lints and tests the Python package, with tools from PyPI in a virtual environment.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::{root, run, works};
use crate::test_counts::TestCounts;
use crate::tools::{self, PYTHON_VENV, RABBITMQ, TOOLS};

pub(crate) const FLIT: &str = "flit_core==4.2.0";
const PYTEST: &str = "pytest==9.2.0";
const LINTERS: [&str; 2] = ["ruff==0.17.9", "mypy==2.5.0"];
/// The newest Python, which the tests use if `micromamba` can install it.
const PYTHON: &str = "3.15";
/// The tests of the installation build the package with Flit, without a network. Workers are tested on uvloop, in
/// both web servers and with PostgreSQL.
const TEST_TOOLS: [&str; 7] = [
    PYTEST,
    "pytest-xdist==3.9.0",
    FLIT,
    "uvloop==0.24.0",
    "gunicorn==27.0.1",
    "uvicorn==0.59.1",
    "psycopg[binary]==3.3.11",
];
/// Only the campaign's suite `consumers` needs these.
const CONSUMER_TOOLS: [&str; 6] = [
    "aio-pika==10.2.11",
    "APScheduler==3.11.4",
    "pika==1.5.2",
    "psycopg-pool==3.3.4",
    "debugpy==1.8.23",
    "PyYAML==6.0.5",
];
const CONSUMER: &str = "examples/rabbitmq-python/consumer.py";
const EXAMPLE: &str = "crates/rebalanser/rebalanser-cli/examples/multiplex.py";
const MACHINE_TRIAL: &str = "xtask/src/machine/trial";
pub(crate) const MISSING: &str = "needs Python 3.10 or later with venv, and access to PyPI";

/// Runs ruff and mypy. With `strict`, a missing tool is a failure.
pub(crate) fn check(strict: bool) -> Result<()> {
    if !install(&LINTERS) {
        ensure!(!strict, "linting the Python package {MISSING}");
        eprintln!("skipped: linting the Python package {MISSING}");
        return Ok(());
    }
    let format = run(&mut ruff(&["format", "--check"]));
    let lints = run(&mut ruff(&["check"]));
    let types = run(&mut mypy(&[EXAMPLE, MACHINE_TRIAL]));
    format.and(lints).and(types)
}

/// Formats the code and applies ruff's automatic fixes, if ruff is available.
pub(crate) fn fix() -> Result<()> {
    if install(&LINTERS) {
        run(&mut ruff(&["check", "--fix-only"]))?;
        run(&mut ruff(&["format"]))?;
    }
    Ok(())
}

/// Installs the package and tests it against the built program; without the tools, that is one skipped test.
pub(crate) fn test(totals: &mut TestCounts) -> Result<()> {
    if !install(&TEST_TOOLS) {
        return totals.skip(MISSING);
    }
    run(pip_install().args(["--force-reinstall", "--no-build-isolation", "./python"]))?;
    let Some(mut pytest) = pytest_with_postgres("python") else {
        return totals.skip("needs PostgreSQL");
    };
    // Most of the time is spent waiting, because a new group delays its work by a TTL.
    pytest.args(["--numprocesses=4", "--dist=worksteal"]);
    if std::env::var_os("ROUNDSMAN_TEST_REBALANSER").is_none() {
        // Cargo puts both programs in one folder, wherever the target directory is.
        let program = std::env::current_exe()?.with_file_name("rebalanser");
        pytest.env("ROUNDSMAN_TEST_REBALANSER", program);
    }
    totals.count(pytest)
}

/// Runs the manual's first example with only `wheel` installed.
pub(crate) fn test_wheel(wheel: &Path, totals: &mut TestCounts) -> Result<()> {
    ensure!(install(&[PYTEST]), "testing the wheel {MISSING}");
    let pytest = pytest_with_postgres("python/tests/packaged.py");
    let mut pytest =
        pytest.context("testing the wheel needs PostgreSQL: apt-get install postgresql")?;
    pytest.env("ROUNDSMAN_TEST_WHEEL", wheel);
    totals.count(pytest)
}

/// The command for the fault tests, if their tools can be installed.
pub(crate) fn faults() -> Option<Command> {
    let mut pytest = pytest_with_postgres("python/tests/faults.py")?;
    // A concurrent `cargo xtask test --all` would replace an installed package.
    pytest.env("PYTHONPATH", root().join("python/src"));
    pytest.arg("--numprocesses=6");
    install(&TEST_TOOLS).then_some(pytest)
}

/// The command for the tests with RabbitMQ, if their tools can be installed.
pub(crate) fn consumers() -> Option<Command> {
    tools::install(&[RABBITMQ]);
    let mut pytest = pytest_with_postgres("python/tests/consumers.py")?;
    pytest.arg("python/tests/debugging.py");
    pytest.env(RABBITMQ.variable, RABBITMQ.path()?);
    pytest.env("PYTHONPATH", root().join("python/src"));
    // Each process starts a broker of its own.
    pytest.args(["--numprocesses=4", "--dist=worksteal"]);
    let packages = [TEST_TOOLS.as_slice(), &LINTERS, &CONSUMER_TOOLS].concat();
    install(&packages).then_some(pytest)
}

/// Runs mypy on the RabbitMQ example, which needs the libraries that [`consumers`] installs.
pub(crate) fn check_consumer_types() -> Result<()> {
    run(&mut mypy(&[CONSUMER]))
}

fn pytest_with_postgres(path: &str) -> Option<Command> {
    let initdb = TOOLS.iter().find(|tool| tool.name == "initdb")?;
    tools::install([initdb]);
    let mut pytest = pytest(path);
    pytest.env(initdb.variable, initdb.path()?);
    Some(pytest)
}

fn pytest(path: &str) -> Command {
    let mut pytest = module("pytest");
    pytest.args(["--quiet", "-p", "no:cacheprovider", path]);
    pytest
}

/// Creates the environment if necessary, and returns whether it has these packages.
pub(crate) fn install(packages: &[&str]) -> bool {
    let create = || {
        let mut venv = Command::new(interpreter());
        works(venv.args(["-m", "venv", "--clear"]).arg(environment()))
    };
    if !works(module("pip").arg("--version")) && !create() {
        tools::install(&[PYTHON_VENV]);
        if !create() {
            return false;
        }
    }
    run(pip_install().args(packages))
        .inspect_err(|error| eprintln!("cannot install the Python tools: {error:#}"))
        .is_ok()
}

/// [`PYTHON`], or else the system's.
fn interpreter() -> PathBuf {
    let newest =
        tools::conda_environment(&format!("cpython-{PYTHON}"), &[&format!("python={PYTHON}")]);
    newest.map_or_else(
        |error| {
            eprintln!("using the system's Python, because {PYTHON} cannot be installed: {error:#}");
            "python3".into()
        },
        |programs| programs.join("python3"),
    )
}

fn environment() -> PathBuf {
    root().join("target/tools/python")
}

pub(crate) fn module(name: &str) -> Command {
    let mut python = Command::new(environment().join("bin/python"));
    python.args(["-B", "-m", name]).current_dir(root());
    python
}

fn pip_install() -> Command {
    let mut pip = module("pip");
    pip.args(["install", "--quiet", "--disable-pip-version-check"]);
    pip
}

fn mypy(programs: &[&str]) -> Command {
    let mut mypy = module("mypy");
    mypy.args(["--strict", "--cache-dir=target/tmp/mypy"]);
    mypy.arg("python/src").args(programs);
    mypy
}

fn ruff(arguments: &[&str]) -> Command {
    let mut ruff = module("ruff");
    ruff.args(arguments);
    ruff.args(["--no-cache", "--config=python/pyproject.toml"]);
    ruff.args(["python", EXAMPLE, CONSUMER, MACHINE_TRIAL]);
    ruff
}
