//! Packs and unpacks the archive of each program, and packs the Helm chart.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{PRODUCTS, Product, Version, notices, put, put_all, remove, verify_checksums, write};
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
    let name = name(product, version);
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

fn name(product: &Product, version: &Version) -> String {
    format!("{}-{}-linux-{ARCH}", product.name, version.number)
}

/// Verifies the files in `dist`, and replaces `folder` with the programs from its archives.
pub(crate) fn unpack_programs(dist: &Path, folder: &Path) -> Result<()> {
    verify_checksums(dist)?;
    remove(folder)?;
    fs::create_dir_all(folder)?;
    let version = Version::current()?;
    for product in &PRODUCTS {
        let name = name(product, &version);
        run(Command::new("tar")
            .args(["--extract", "--strip-components=1", "--file"])
            .arg(dist.join(format!("{name}.tar.gz")))
            .arg(format!("{name}/{}", product.name))
            .current_dir(folder))?;
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::write_checksums;

    #[test]
    fn the_programs_under_test_come_from_the_verified_archives() {
        let dist = tempfile::tempdir().unwrap();
        let dist = dist.path();
        let version = Version::current().unwrap();
        for product in &PRODUCTS {
            let program = dist.join(product.name);
            write(&program, "published").unwrap();
            pack(product, &program, "", &version, dist).unwrap();
            write(&program, "built later").unwrap();
        }
        write_checksums(dist).unwrap();

        let folder = dist.join("programs");
        unpack_programs(dist, &folder).unwrap();
        for name in ["roundsman", "rebalanser"] {
            assert_eq!(fs::read(folder.join(name)).unwrap(), b"published");
        }

        pack(&PRODUCTS[0], &dist.join("roundsman"), "", &version, dist).unwrap();
        assert!(unpack_programs(dist, &folder).is_err());
    }
}
