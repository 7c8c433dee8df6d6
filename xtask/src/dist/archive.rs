//! Packs the archive of each program, and the Helm chart.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{Product, Version, notices, put, put_all, write};
use crate::process::{root, run};

/// Returns the archive, which unpacks to one directory of the same name.
pub(super) fn pack(
    product: &Product,
    program: &Path,
    notices: &str,
    version: &Version,
    dist: &Path,
) -> Result<PathBuf> {
    let scratch = tempfile::tempdir()?;
    let name = format!("{}-{}-linux-{ARCH}", product.name, version.number);
    let tree = scratch.path().join(&name);
    put(program, &tree.join(product.name), 0o755)?;
    put_all(product, product.archive_files, &tree)?;
    write(&tree.join(notices::FILE), notices)?;
    for file in [
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "LICENSE-APACHE",
        "LICENSE-MIT",
    ] {
        put(&root().join(file), &tree.join(file), 0o644)?;
    }
    run(Command::new("cp")
        .arg("-R")
        .arg(root().join("docs"))
        .arg(&tree))?;
    let archive = dist.join(format!("{name}.tar.gz"));
    compress(scratch.path(), &name, version, &archive)?;
    Ok(archive)
}

/// A chart without dependencies is only an archive of its directory, so Helm is not needed.
pub(super) fn pack_chart(version: &Version, dist: &Path) -> Result<()> {
    let chart = dist.join(format!("roundsman-{}.tgz", version.number));
    compress(&root().join("packaging/helm"), "roundsman", version, &chart)
}

/// The result depends only on the files' contents and the commit.
fn compress(folder: &Path, entry: &str, version: &Version, archive: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--mode=u=rwX,go=rX"]);
    tar.args(["--numeric-owner", "--owner=0", "--group=0"]);
    tar.arg(format!("--mtime=@{}", version.committed));
    run(tar
        .arg("--file")
        .arg(archive)
        .arg("-C")
        .arg(folder)
        .arg(entry))
}
