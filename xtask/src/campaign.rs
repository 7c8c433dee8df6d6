//! The long runs, for nights and before a release.

use anyhow::Result;

use crate::process;
use crate::process::cargo;
use crate::specs;
use crate::tools::{self, REGISTRIES, TOOLS};

/// Runs the ignored tests of every room in release, then all of the simulator's with many
/// seeds, then the specs with their larger constants.
pub(crate) fn run(seeds: u64) -> Result<()> {
    tools::install(&TOOLS);
    let release = |arguments: &[&str]| {
        let mut command = cargo(&["test", "--release", "--no-fail-fast"]);
        command
            .args(arguments)
            .env("ROUNDSMAN_SEEDS", seeds.to_string());
        for tool in &TOOLS {
            if let Some(path) = tool.path() {
                command.env(tool.variable, path);
            }
        }
        process::run(&mut command)
    };
    let ignored = release(&["--workspace", "--all-targets", "--", "--ignored"]);
    // Built with every registry, which the rest of the workspace is not. `ROUNDSMAN_FAULTS` sets how many faults.
    let faults = match tools::has("protoc") {
        true => release(&[
            "--workspace",
            "--features",
            REGISTRIES,
            "--test",
            "faults",
            "--",
            "--ignored",
            "--nocapture",
        ]),
        false => Ok(()),
    };
    let seeded = release(&["--package", "roundsman-sim"]);
    // A seed of the labs costs a hundred times as much as one of the simulator.
    let mut labs = cargo(&[
        "test",
        "--release",
        "-p",
        "roundsman-maelstrom",
        "--test",
        "labs",
    ]);
    let seeded = seeded.and(process::run(labs.env("ROUNDSMAN_SEEDS", "20")));
    let specs = specs::run(&specs::Options::long()).map(|_| ());
    let advisories = crate::check::deny(&["advisories"], false);
    seeded.and(ignored).and(faults).and(specs).and(advisories)
}
