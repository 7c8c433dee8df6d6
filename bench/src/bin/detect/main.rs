//! Measures the time from a target's failure to its notification, and the requests that it takes.
//!
//! `docs/figures.md` describes the method. Each [`case::Case`] is a row of the table, and is
//! measured by several trials. Start reading at [`trial::Trial::run`].
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool has to print"
)]

mod case;
mod checker;
mod report;
mod target;
mod trial;

use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};
use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Context, Result};
use clap::Parser;
use roundsman_bench::namespace;
use roundsman_bench::remote::sibling;

use case::{Case, Settings};
use report::Row;
use trial::{Outcome, Trial};

/// The pause between the starts of two trials, so that their programs do not all boot at once.
const STAGGER: Duration = Duration::from_millis(250);

/// Measures the time from a failure to its notification. Takes about seven intervals.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(flatten)]
    settings: Settings,
    /// The roundsman binary [default: the one that `cargo xtask dist` builds]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Set by the benchmark when it has entered its namespaces
    #[arg(long, hide = true)]
    here: bool,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    arguments.settings.check()?;

    let is_complete = if arguments.here {
        measure(&arguments)?
    } else {
        namespace::run_this_program()?
    };
    Ok(ExitCode::from(u8::from(!is_complete)))
}

/// Runs all trials and prints the tables. Returns whether every trial finished.
fn measure(arguments: &Arguments) -> Result<bool> {
    let binary = match &arguments.binary {
        Some(path) => path.canonicalize().context("--binary")?,
        None => sibling("roundsman")?,
    };
    let directory = tempfile::tempdir()?;
    exit_at_end_of_input(directory.path().to_owned());

    let settings = &arguments.settings;
    println!("## {settings}\n");
    let trials = plan(settings, &binary, directory.path());
    let outcomes = run_in_parallel(&trials);

    let is_complete = outcomes.iter().all(Option::is_some);
    let by_case = outcomes.chunks(settings.trials as usize);
    let rows: Vec<Row> = Case::all()
        .into_iter()
        .zip(by_case)
        .map(|(case, outcomes)| Row::new(case, outcomes))
        .collect();
    println!("{}", report::table(settings, &rows));
    println!("{}", report::goals(settings, &rows));
    Ok(is_complete)
}

/// The trials of all cases, in the order of [`Case::all`].
fn plan<'a>(settings: &'a Settings, binary: &'a Path, directory: &Path) -> Vec<Trial<'a>> {
    let mut trials = Vec::new();
    for case in Case::all() {
        for index in 0..settings.trials {
            let name = format!("trial-{}", trials.len());
            trials.push(Trial {
                settings,
                case,
                binary,
                failure_offset: settings.failure_offset(index),
                directory: directory.join(&name),
                name,
            });
        }
    }
    trials
}

/// Returns the outcome of each trial, or `None` after printing why it did not finish.
fn run_in_parallel(trials: &[Trial]) -> Vec<Option<Outcome>> {
    let run = |trial: &Trial| {
        let print = |error: &anyhow::Error| eprintln!("detect: {}: {error:#}", trial.case);
        trial.run().inspect_err(print).ok()
    };

    thread::scope(|scope| {
        let mut threads = Vec::new();
        for trial in trials {
            threads.push(scope.spawn(move || run(trial)));
            thread::sleep(STAGGER);
        }
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(Result::unwrap_or_default).collect()
    })
}

/// Ends the benchmark, and with it all processes of its namespace, when it is interrupted.
fn exit_at_end_of_input(directory: PathBuf) {
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = fs::remove_dir_all(directory);
        process::exit(1);
    });
}
