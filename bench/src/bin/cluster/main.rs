//! Measures clusters of real nodes through a start, a reload, a mass outage, a join and a crash.
//!
//! `docs/figures.md` describes the method. Start reading at [`measure`]: a [`scenario::Scenario`]
//! is run phase by phase, and each phase yields a [`report::Measurement`].
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool has to print"
)]

mod api;
mod baseline;
mod cluster;
mod gaps;
mod log;
mod monitor;
mod node;
mod phases;
mod report;
mod scenario;
mod stall;
mod summary;
mod webhook;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, value_parser};
use roundsman_bench::namespace;
use roundsman_bench::remote::sibling;
use testkit::account;

use cluster::{Cluster, Setup};
use report::Run;
use scenario::{Phase, Scenario, Selection};
use webhook::Webhook;

/// Measures clusters of real nodes. Without --targets, runs all presets (about an hour).
#[derive(Debug, Parser)]
struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// The roundsman binary [default: the one that `cargo xtask dist` builds]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Also run each scenario with this roundsman binary, and compare the two
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// Length of the steady phase; use a multiple of 60, because history is saved every minute
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..))]
    steady: u32,
    /// Deadline of each phase [default: four intervals and 120 s]
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// End a run when its nodes together use more [default: 3/4 of the available memory]
    #[arg(long, value_name = "MIB")]
    memory_limit: Option<u32>,
    /// Keep the nodes' logs, without the lines about single targets, in this directory
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Set by the benchmark when it has entered its namespaces
    #[arg(long, hide = true)]
    here: bool,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let is_complete = if arguments.here {
        measure(&arguments)?
    } else {
        namespace::run_this_program()?
    };
    Ok(ExitCode::from(u8::from(!is_complete)))
}

/// Runs all scenarios and prints the tables. Returns whether every phase finished.
fn measure(arguments: &Arguments) -> Result<bool> {
    monitor::interrupt_at_end_of_input();
    let binary = match &arguments.binary {
        Some(path) => path.canonicalize().context("--binary")?,
        None => sibling("roundsman")?,
    };
    let baseline = arguments.baseline.as_deref().map(Path::canonicalize);
    let setup = Setup {
        binary,
        baseline: baseline.transpose().context("--baseline")?,
        steady_s: arguments.steady,
        timeout_s: arguments.timeout,
        memory_limit_kib: match arguments.memory_limit {
            Some(mib) => u64::from(mib) * 1_024,
            None => account::available_kib()? / 4 * 3,
        },
        logs: arguments.logs.clone(),
        webhook: Webhook::start(),
    };

    let mut scenarios = arguments.selection.scenarios();
    if setup.baseline.is_some() {
        scenarios = baseline::interleave(scenarios);
    }
    let runs: Vec<Run> = scenarios
        .into_iter()
        .take_while(|_| !monitor::is_interrupted())
        .map(|scenario| run(&setup, scenario))
        .collect();

    println!("## Summary\n\n{}", summary::table(&runs));
    if setup.baseline.is_some() {
        println!(
            "## Compared with the baseline\n\n{}",
            baseline::table(&runs)
        );
    }
    Ok(runs.iter().all(Run::is_complete))
}

/// Runs one scenario, and prints each phase as soon as it has ended.
fn run(setup: &Setup, scenario: Scenario) -> Run {
    println!("## {scenario}\n\n{}", report::HEADER);
    let mut measurements = Vec::new();
    let result = Cluster::new(setup, &scenario).and_then(|mut cluster| {
        for &phase in &scenario.phases {
            let measurement = phases::measure(&mut cluster, phase)?;
            println!("{measurement}");
            let has_no_cluster = phase == Phase::Cold && !measurement.is_finished;
            measurements.push(measurement);
            if has_no_cluster {
                break;
            }
        }
        Ok(())
    });
    if let Err(error) = result {
        eprintln!("cluster: {error:#}");
    }
    println!();
    Run {
        scenario,
        measurements,
    }
}
