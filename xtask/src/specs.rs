//! Runs TLC on `specs/`: configurations that must hold, variants that must fail, and recorded
//! traces.
//!
//! The first line of each `.cfg` specifies the expected result: `\* must hold`, or `\* must fail:
//! NAME` with the property that must be violated. A variant that passes indicates a bug in its
//! spec. Configurations named `…_long.cfg` are for the campaign. Checks run in parallel, one per
//! core.

mod checked;
mod configuration;
mod tlc;
mod trace;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, bail};

use crate::parallel;
use crate::process::{self, root};
use crate::tools::on_workspace;
use configuration::{Configuration, HEAD, Row, write_table};
use tlc::{Check, Tlc};

pub(crate) use tlc::is_available;

/// Arguments of `cargo xtask specs`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Options {
    /// Also check the configurations with larger constants (slow)
    #[arg(long)]
    long: bool,
    /// Skip configurations that are unchanged since the last `--write`
    #[arg(long)]
    changed: bool,
    /// Update the table in specs/README.md and, unless `--only` is given, specs/checked.sha256
    #[arg(long)]
    write: bool,
    /// Check only the configurations whose names contain this text
    #[arg(long, default_value = "")]
    only: String,
    /// Check these recorded traces instead, and fail if a spec rejects one
    #[arg(long)]
    trace: Vec<PathBuf>,
}

impl Options {
    /// The recorded traces, and the configurations that have changed.
    pub(crate) fn changed() -> Self {
        Self {
            changed: true,
            ..Self::default()
        }
    }

    /// Everything, the larger constants included.
    pub(crate) fn long() -> Self {
        Self {
            long: true,
            ..Self::default()
        }
    }
}

/// The number of traces that are recorded and checked for each state machine.
const SEEDS: u64 = 4;
/// The same with the larger constants.
const SEEDS_LONG: u64 = 50;
/// The maximum number of parallel checks. Each uses up to 1 GB.
const AT_ONCE: usize = 4;

/// A configuration or a trace to check.
enum Task {
    Configuration(Configuration),
    /// A recorded trace, and whether its spec must allow it.
    Trace(PathBuf, bool),
}

/// Runs the checks that `options` select. Returns their number if all had the expected result.
pub(crate) fn run(options: &Options) -> Result<usize> {
    let tlc = Tlc::find_or_fetch()?;
    let tasks = tasks(options)?;
    if options.trace.is_empty() {
        println!("{HEAD}");
    }

    let at_once = parallel::cores().min(AT_ONCE);
    let ends = parallel::map(tasks.iter().collect(), at_once, |task| check(&tlc, task));
    let (mut rows, mut wrong) = (Vec::new(), Vec::new());
    for end in ends {
        match end {
            Ok(Some(row)) => rows.push(row),
            Ok(None) => {}
            Err(error) => wrong.push(format!("{error:#}")),
        }
    }

    let bad = rows.iter().filter(|row| !row.is_expected);
    wrong.extend(bad.map(|row| format!("{}: {}", row.name, row.actual)));
    if !wrong.is_empty() {
        bail!("unexpected results: {}", wrong.join("; "));
    }

    if options.write {
        let folder = root().join("specs");
        write_table(&folder.join("README.md"), &rows)?;
        if options.only.is_empty() && options.trace.is_empty() {
            let all = configuration::all(&folder, "", false)?;
            let files: Vec<String> = all.iter().flat_map(Configuration::files).collect();
            checked::record(&folder, &files)?;
        }
    }
    Ok(tasks.len())
}

/// Runs one check, and returns its table row if it has one.
fn check(tlc: &Tlc, task: &Task) -> Result<Option<Row>> {
    match task {
        Task::Configuration(configuration) => {
            let row = configuration.check(tlc)?;
            println!("{}", row.line());
            Ok(Some(row))
        }
        Task::Trace(file, must_be_good) => {
            check_trace(tlc, file, *must_be_good)?;
            Ok(None)
        }
    }
}

/// Lists the checks, slowest first.
fn tasks(options: &Options) -> Result<Vec<Task>> {
    if !options.trace.is_empty() {
        let good = |file: &PathBuf| Task::Trace(file.clone(), true);
        return Ok(options.trace.iter().map(good).collect());
    }
    let folder = root().join("specs");
    let all = configuration::all(&folder, &options.only, options.long)?;
    let mut tasks = Vec::new();
    for configuration in all {
        if !options.changed || !checked::is_current(&folder, &configuration.files())? {
            tasks.push(Task::Configuration(configuration));
        }
    }
    if options.only.is_empty() {
        let recorded = record(if options.long { SEEDS_LONG } else { SEEDS })?;
        for folder in [&folder.join("traces"), &recorded] {
            tasks.extend(traces(folder)?);
        }
    }
    Ok(tasks)
}

/// Runs the real state machines in the simulator with `seeds` seeds, and records their traces.
fn record(seeds: u64) -> Result<PathBuf> {
    let folder = root().join("target").join("specs").join("recorded");
    process::run(&mut on_workspace(&[
        "build",
        "--quiet",
        "--example",
        "spec_traces",
    ]))?;
    let built = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let mut recorder = Command::new(root().join(built).join("debug/examples/spec_traces"));
    process::run(recorder.arg(&folder).arg(seeds.to_string()))?;
    Ok(folder)
}

/// The traces in `folder`. Those named `good_…` must be accepted, and `bad_…` rejected.
fn traces(folder: &Path) -> Result<Vec<Task>> {
    let mut files: Vec<PathBuf> = fs::read_dir(folder)
        .with_context(|| folder.display().to_string())?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.sort();
    let task = |file: PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let must_be_good = name.starts_with("good_");
        Task::Trace(file, must_be_good)
    };
    Ok(files.into_iter().map(task).collect())
}

/// Checks that the spec accepts or rejects the trace in `file` as expected.
fn check_trace(tlc: &Tlc, file: &Path, must_be_good: bool) -> Result<()> {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let module = trace::module(&text).with_context(|| file.display().to_string())?;

    let folder = root()
        .join("target")
        .join("specs")
        .join("traces")
        .join(&*name);
    module.write(&folder, &root().join("specs"))?;
    let run = tlc.run(&Check {
        folder: &folder,
        module: trace::MODULE,
        config: trace::MODULE,
        name: &name,
        is_short: true,
    })?;

    let is_good = run.violated.as_deref() == Some("Unfinished");
    if !is_good && !run.holds {
        bail!("trace {name}: {}", run.first_error);
    }
    let steps = module.steps();
    let verdict = if is_good { "allowed" } else { "refused" };
    println!("trace {name}: {verdict} ({steps} steps, {} s)", run.seconds);

    if is_good != must_be_good {
        let next = run.consumed + 1;
        let line = module.line(next).unwrap_or("the end of the trace");
        bail!("trace {name} was unexpectedly {verdict}; step {next}: {line}");
    }
    Ok(())
}
