//! Builds a wheel that contains the Python package and the `rebalanser` program.
//!
//! maturin is not used: it would compile the program again, and as the package's build backend it
//! would make `pip install ./python` require Rust.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{Version, files, notices, put, write};
use crate::process::{read, run};
use crate::python;

/// Installs the tools that [`pack`] needs, and returns whether they are present.
pub(super) fn install_tools() -> bool {
    python::install(&[python::FLIT, "wheel==0.48.0"])
}

/// Packs `program` with the Python package into `folder`, and returns the wheel's path.
pub(super) fn pack(
    program: &Path,
    notices: &str,
    version: &Version,
    folder: &Path,
) -> Result<PathBuf> {
    let scratch = tempfile::tempdir()?;
    let scratch = scratch.path();
    let tool = |module, arguments: &[&str]| {
        let mut command = python::module(module);
        // Makes the wheel reproducible.
        command.env("SOURCE_DATE_EPOCH", version.committed.to_string());
        command.args(arguments);
        command
    };

    run(tool("flit_core.wheel", &["python", "--outdir"]).arg(scratch))?;
    let pure = find(scratch)?;
    run(tool("wheel", &["unpack", "--dest"]).args([scratch, &pure]))?;

    let name = format!("rebalanser-{}", version.number);
    let tree = scratch.join(&name);
    // Installers put this directory's files on the PATH, so no interpreter wraps the program.
    let script = tree.join(format!("{name}.data/scripts/rebalanser"));
    put(program, &script, 0o755)?;
    let licences = tree.join(format!("{name}.dist-info/licenses"));
    write(&licences.join(notices::FILE), notices)?;

    let platforms = check(&script, version)
        .and_then(|()| platforms(&script))
        .with_context(|| format!("cannot put {} into a wheel", program.display()))?;
    run(tool("wheel", &["pack", "--dest-dir"]).args([scratch, &tree]))?;
    run(tool("wheel", &["tags", "--remove", "--platform-tag", &platforms]).arg(pure))?;

    let built = find(scratch)?;
    let wheel = folder.join(built.file_name().context("path has no file name")?);
    put(&built, &wheel, 0o644)?;
    Ok(wheel)
}

pub(crate) fn find(folder: &Path) -> Result<PathBuf> {
    let mut files = files(folder)?.into_iter();
    let wheel = files.find(|file| file.extension().is_some_and(|it| it == "whl"));
    wheel.with_context(|| format!("{} contains no wheel", folder.display()))
}

/// The wheel's name states this machine's architecture and the package's version.
fn check(program: &Path, version: &Version) -> Result<()> {
    let found = read(Command::new(program).arg("--version"))?;
    let found = found.lines().next().unwrap_or_default();
    let number = version.number.as_str();
    ensure!(
        found.split(' ').take(2).eq(["rebalanser", number]),
        "it is \"{found}\", expected rebalanser {number}; build it from this checkout"
    );
    Ok(())
}

/// The platform tags. Only a static program works with every C library.
fn platforms(program: &Path) -> Result<String> {
    let machine = read(Command::new("uname").arg("-m"))?;
    let machine = machine.trim();
    let headers = read(Command::new("readelf").arg("-l").arg(program))?;
    Ok(if headers.contains("INTERP") {
        format!("linux_{machine}")
    } else {
        ["manylinux2014", "manylinux_2_17", "musllinux_1_1"]
            .map(|system| format!("{system}_{machine}"))
            .join(".")
    })
}
