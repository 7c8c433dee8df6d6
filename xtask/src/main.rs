//! Development tasks: lints, tests, long simulation runs, benchmarks and packaging.
//!
//! [`Command`] lists them. `check` never modifies files; `fix` does.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool has to print"
)]

mod bench;
mod book;
mod campaign;
mod check;
mod dist;
mod fuzz;
mod kubernetes;
mod machine;
mod packaged;
mod parallel;
mod process;
mod python;
mod simulations;
mod specs;
mod steps;
mod test;
mod test_counts;
mod timeline;
mod tools;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Development tasks for this repository
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check formatting, clippy lints, crate layering, docs, the book and licences without modifying files
    Check {
        /// Fail if a check is skipped because a tool is missing
        #[arg(long)]
        strict: bool,
        /// Skip clippy and the docs
        #[arg(long)]
        quick: bool,
    },
    /// Automatically fix the problems found by `check`, where possible
    Fix,
    /// Check the layers of the crates and of `health`, and the dependencies of the pure crates
    #[command(visible_alias = "floors")]
    Layers,
    /// Build the manual with mdBook, in target/book
    Book(book::Options),
    /// Run the basic tests of both products, which need no other program. --all runs those of CI
    Test(test::Options),
    /// Run a representative set of tests against the packages in target/dist
    Packaged,
    /// Run the seeded tests in an optimized build, with fixed seeds, and the ledger's longest scenario
    Simulations,
    /// Rotate through the long test suites with fresh seeds, resuming where the last run stopped
    Campaign(campaign::Options),
    /// Run only the campaign's tests against a real Kubernetes API server from conda-forge
    Kubernetes,
    /// The part of `kubernetes` that runs in a private network namespace
    #[command(hide = true)]
    IsolatedChart { program: std::path::PathBuf },
    /// Test the files in target/dist on a virtual machine with systemd and Docker Engine
    Machine(machine::Options),
    /// Run the libFuzzer targets for the internal formats, one at a time
    Fuzz {
        /// Time to run each target, in seconds
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// Fuzz targets to run [default: all]
        targets: Vec<String>,
    },
    /// Model-check the TLA+ specs with TLC, including the configurations that are expected to fail
    Specs(specs::Options),
    /// Merge the logs of all nodes into one timeline, or find the first effect of an injected bug
    Timeline(timeline::Options),
    /// Build the archives, Debian packages, container images, Helm chart and wheel in target/dist
    Dist(dist::Options),
    /// Lay out the files of roundsman's image in a folder, for the Dockerfile
    #[command(hide = true)]
    ImageContext {
        program: std::path::PathBuf,
        folder: std::path::PathBuf,
    },
    /// Publish the results of `dist` as a GitHub release
    Publish(dist::publish::Options),
    /// Build only the Python wheel, which contains the rebalanser program, in target/wheel
    Wheel {
        /// Package this rebalanser binary instead of building one
        #[arg(long, value_name = "FILE")]
        program: Option<std::path::PathBuf>,
    },
    /// Build a benchmark in release mode and run it
    Bench {
        /// Benchmark to run
        #[arg(value_enum)]
        name: bench::Name,
        /// Arguments for the benchmark; see `cargo xtask bench NAME -- --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        rest: Vec<String>,
    },
}

fn main() -> ExitCode {
    match perform(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn perform(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Check { strict, quick } => check::check(strict, quick),
        Command::Fix => check::fix(),
        Command::Layers => check::layers::run(),
        Command::Book(options) => book::build(&options),
        Command::Test(options) => test::run(&options),
        Command::Packaged => packaged::run_selected(),
        Command::Simulations => simulations::run_all(),
        Command::Campaign(options) => campaign::run(&options),
        Command::Kubernetes => kubernetes::run(),
        Command::IsolatedChart { program } => kubernetes::chart::run_isolated(&program),
        Command::Machine(options) => machine::run(&options),
        Command::Fuzz { seconds, targets } => fuzz::run_all(seconds, &targets),
        Command::Specs(options) => specs::run(&options)
            .map(|checked| println!("{checked} checks gave the expected result")),
        Command::Timeline(options) => timeline::run(&options),
        Command::Dist(options) => dist::dist(&options),
        Command::ImageContext { program, folder } => dist::only_image_context(&program, &folder),
        Command::Publish(options) => dist::publish::publish(&options),
        Command::Wheel { program } => dist::only_wheel(program),
        Command::Bench { name, rest } => bench::run(name, &rest),
    }
}
