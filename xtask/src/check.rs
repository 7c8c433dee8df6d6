//! Static checks.

mod alerts;
mod dependency_comments;
pub(crate) mod file_names;
pub(crate) mod layers;
#[cfg(test)]
mod log_events;
mod modules;

use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::process::{cargo, metadata, root, run};
use crate::steps::Steps;
use crate::tools::on_workspace;
use crate::{book, python, tools};

const CLIPPY: [&str; 2] = ["clippy", "--all-targets"];

/// Runs every static check. With `strict`, a check that cannot run is a failure. `quick`
/// leaves out clippy and rustdoc, which compile the workspace.
pub(crate) fn check(strict: bool, quick: bool) -> Result<()> {
    let mut steps = Steps::default();
    steps.run("format", || run(&mut cargo(&["fmt", "--all", "--check"])));
    steps.run("layers", layers::run);
    steps.run("dependency comments", dependency_comments::run);
    steps.run("file names", file_names::run);
    steps.run("scripts", || scripts(strict));
    steps.run("workflows", || workflows(strict));
    steps.run("python", || python::check(strict));
    steps.run("book", || book::check(strict));
    if !quick {
        steps.run("protoc", || {
            let has_protoc = tools::install_protoc();
            ensure!(has_protoc || !strict, "the etcd registry needs protoc");
            Ok(())
        });
        steps.run("clippy", || run(&mut clippy()));
        steps.run("docs", docs);
    }
    // Advisories need the internet and change without a commit, so the campaign and the release workflow check them.
    steps.run("deny", || deny(&["licenses", "bans", "sources"], strict));
    steps.finish()
}

fn clippy() -> Command {
    let mut clippy = on_workspace(&CLIPPY);
    clippy.args(["--", "-D", "warnings"]);
    clippy
}

/// Lints the JavaScript of the web UI and the book, without the vendored libraries.
fn scripts(strict: bool) -> Result<()> {
    let Some(biome) = tools::from_conda("biome") else {
        ensure!(
            !strict,
            "biome is missing; install it from conda-forge or npm"
        );
        eprintln!("skipped: biome is missing");
        return Ok(());
    };
    let files = std::fs::read_dir(root().join("crates/roundsman/web/src/ui/static"))?;
    let files = files.flatten().map(|entry| entry.path());
    let scripts = files.filter(|file| file.extension().is_some_and(|it| it == "js"));
    run(Command::new(biome)
        .args(["lint", "--error-on-warnings"])
        // The files are classic scripts, not modules, so they need the directive.
        .arg("--skip=suspicious/noRedundantUseStrict")
        .args(scripts)
        .arg("xtask/book/ranking.js")
        .current_dir(root()))
}

fn workflows(strict: bool) -> Result<()> {
    let Some(actionlint) = tools::from_conda("actionlint") else {
        ensure!(
            !strict,
            "actionlint is missing; install it from conda-forge"
        );
        eprintln!("skipped: actionlint is missing");
        return Ok(());
    };
    run(Command::new(actionlint).current_dir(root()))
}

/// Builds the API docs with warnings as errors.
fn docs() -> Result<()> {
    // With `--examples`, dev-dependencies count, so the dependencies have the features that clippy
    // has just checked. `--bins` would include programs whose pages overwrite those of libraries.
    let mut rustdoc = on_workspace(&["doc", "--no-deps", "--lib", "--examples"]);
    for package in metadata()?.packages {
        for target in package.targets {
            if target.is_bin() && target.doc && target.required_features.is_empty() {
                rustdoc.args(["--bin", &target.name]);
            }
        }
    }
    run(rustdoc.env("RUSTDOCFLAGS", "-Dwarnings"))
}

/// Runs these checks of cargo-deny.
pub(crate) fn deny(checks: &[&str], strict: bool) -> Result<()> {
    const MISSING: &str = "cargo-deny is missing; run `cargo install --locked cargo-deny`";
    match tools::from_conda("cargo-deny") {
        Some(program) => run(Command::new(program)
            .args([
                "--workspace",
                "--all-features",
                "--log-level=error",
                "check",
            ])
            .args(checks)
            .current_dir(root())),
        None if strict => bail!(MISSING),
        None => {
            eprintln!("skipped: {MISSING}");
            Ok(())
        }
    }
}

/// Formats the code and applies clippy's automatic fixes.
pub(crate) fn fix() -> Result<()> {
    run(on_workspace(&CLIPPY).args(["--fix", "--allow-dirty", "--allow-staged"]))?;
    run(&mut cargo(&["fmt", "--all"]))?;
    python::fix()
}
