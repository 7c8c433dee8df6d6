//! Long test runs, for nightly builds and releases.

use anyhow::{Result, ensure};

use crate::process;
use crate::process::cargo;
use crate::specs;
use crate::tools::{self, CAMPAIGN_TOOLS, REGISTRIES, TOOLS};

/// Runs every crate's ignored tests in release mode, then all simulator tests with many seeds, then
/// the specs with their larger constants.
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
            // These tests mostly wait.
            "--test-threads=3",
        ]),
        false => Ok(()),
    };
    // CI runs these with the system's OpenSSL.
    let vendored_tls = release(&["--package", "roundsman-probes"]);
    let rabbitmq = rabbitmq();
    let seeded = release(&[
        "-p",
        "roundsman-sim",
        "-p",
        "roundsman-sim-protocols",
        "-p",
        "roundsman-membership",
    ]);
    // A seed of the labs costs a hundred times as much as one of the simulator.
    let mut labs = cargo(&[
        "test",
        "--release",
        "-p",
        "roundsman-maelstrom",
        "--test",
        "labs",
        "--test",
        "defects",
    ]);
    let seeded = seeded.and(process::run(labs.env("ROUNDSMAN_SEEDS", "20")));
    let specs = specs::run(&specs::Options::long()).map(|_| ());
    let advisories = crate::check::deny(&["advisories"], false);
    let tests = seeded
        .and(ignored)
        .and(faults)
        .and(vendored_tls)
        .and(rabbitmq);
    let tests = tests.and(crate::kubernetes::run());
    tests.and(specs).and(advisories).and(crate::check::docs())
}

/// Lints and tests the RabbitMQ example, which no other command builds.
fn rabbitmq() -> Result<()> {
    tools::install(&CAMPAIGN_TOOLS);
    let is_installed = CAMPAIGN_TOOLS.iter().all(|tool| tool.path().is_some());
    ensure!(
        is_installed,
        "the campaign needs the package rabbitmq-server"
    );
    let example = ["--package", "rebalanser-rabbitmq", "--features", "amqp"];
    let lints = ["--all-targets", "--", "-D", "warnings"];
    let linted = process::run(cargo(&["clippy"]).args(example).args(lints));
    let all = ["--", "--include-ignored", "--nocapture"];
    linted.and(process::run(cargo(&["test"]).args(example).args(all)))
}
