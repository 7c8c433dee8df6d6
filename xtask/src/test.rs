//! `cargo xtask test`: the basic tests, all tests, or the tests of one crate.
//!
//! The basic tests need no other program, and use the unoptimized build of the quick start. `--all`
//! uses nextest and the development build, in which the simulator is optimized.

mod all;
mod basic;
mod executable;
mod runner;
mod selection;
mod targets;

use anyhow::Result;

use targets::Workspace;

/// Options of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Test only this crate, named by its folder or its package, such as `web`
    #[arg(value_name = "CRATE")]
    package: Option<String>,
    /// Run the crate's tests whose names contain this text, even if they are not basic tests
    filter: Option<String>,
    /// Run everything that CI tests, and install the programs that this needs
    #[arg(long)]
    all: bool,
    /// Run the basic tests, which is the default
    #[arg(long, conflicts_with_all = ["all", "strict", "no_simulations"])]
    quick: bool,
    /// Fail if a test is skipped because a tool or a permission is missing. Implies --all
    #[arg(long)]
    strict: bool,
    /// Omit the tests that `cargo xtask simulations` runs with more seeds. Implies --all
    #[arg(long, conflicts_with = "package")]
    no_simulations: bool,
}

/// The arguments that make Cargo build one crate's tests with the features of the whole workspace.
pub(crate) fn crate_arguments(name: &str) -> Result<Vec<String>> {
    let targets = Workspace::load()?.targets_of(name)?;
    Ok(targets::arguments(&targets))
}

/// Builds and runs the selected tests, and prints their count.
pub(crate) fn run(options: &Options) -> Result<()> {
    let workspace = Workspace::load()?;
    let targets = match &options.package {
        Some(name) => Some(workspace.targets_of(name)?),
        None => None,
    };
    let is_all = options.all || options.strict || options.no_simulations;
    match targets {
        Some(targets) if is_all => all::run_crate(&targets, options),
        None if is_all => all::run(&workspace, options),
        Some(targets) => basic::run(&targets, options.filter.as_deref()),
        None => basic::run(workspace.targets(), None),
    }
}
