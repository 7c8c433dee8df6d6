//! The campaign's tests of the released files on Debian with systemd and Docker Engine.
//!
//! [`guest`] builds and boots the machine. The scenarios are in `machine/trial`, and run inside it.

mod guest;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::process::root;
use crate::{dist, tools};
use guest::Guest;

/// Options of `cargo xtask machine`.
#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Run only the scenarios whose names contain this text, such as `package.` or `crash`
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Test this archive of roundsman's image, and skip the scenarios that need other files
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Instead of testing, record the API responses of Docker Engine and Podman in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["only", "image"])]
    record: Option<PathBuf>,
}

pub(crate) const NEEDS: &str = "root on x86-64 Debian, debootstrap and QEMU";

/// Installs the tools that are missing, and returns whether [`NEEDS`] is met.
pub(crate) fn is_available() -> bool {
    if !(cfg!(target_arch = "x86_64") && tools::is_root()) {
        return false;
    }
    tools::install(&tools::MACHINE);
    tools::MACHINE.iter().all(|tool| tool.path().is_some())
}

/// Tests the files in `target/dist` or an image, or records responses.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(is_available(), "the virtual machine needs {NEEDS}");
    match &options.record {
        Some(folder) => record(folder),
        None => test(options),
    }
}

fn test(options: &Options) -> Result<()> {
    let guest = match &options.image {
        Some(image) => guest_with_image(image)?,
        None => guest_with_release()?,
    };
    for path in [
        "compose.yaml",
        "packaging/compose",
        "xtask/src/machine/trial",
    ] {
        guest.add(&root().join(path))?;
    }

    let disk = guest.into_disk()?;
    let only = options.only.join(" ");
    let boot = |name| disk.boot(&format!("python3 -Bu /files/trial/main.py {name} {only}"));
    // After a failed scenario, the later boots are still of interest.
    let results = ["first", "second", "third"].map(boot);
    results.into_iter().collect()
}

fn guest_with_image(image: &Path) -> Result<Guest> {
    ensure!(
        image.is_file(),
        "{} is not a file; create it with `docker save --output FILE roundsman`",
        image.display()
    );
    let guest = Guest::prepare()?;
    guest.add_as(image, "roundsman-container.tar")?;
    Ok(guest)
}

fn guest_with_release() -> Result<Guest> {
    let packages = [released("roundsman_")?, released("rebalanser_")?];
    let images = [
        released("roundsman-container")?,
        released("rebalanser-container")?,
    ];

    let guest = Guest::prepare()?;
    guest.download(&packages)?;
    for file in packages.iter().chain(&images) {
        guest.add(file)?;
    }
    guest.add(&root().join("target/dist/container"))?;
    Ok(guest)
}

fn record(folder: &Path) -> Result<()> {
    // debugfs would skip an existing folder, and still succeed.
    for engine in ["docker", "podman"] {
        let earlier = folder.join(engine);
        ensure!(!earlier.exists(), "remove {} first", earlier.display());
    }

    let packages = ["podman", "nftables", "curl"];
    let guest = Guest::prepare()?;
    guest.download(&packages)?;
    guest.add(&root().join("xtask/src/machine/record.sh"))?;
    let disk = guest.into_disk()?;
    let install = format!("apt-get install -qqy {}", packages.join(" "));
    disk.boot(&format!("{install} && /files/record.sh /recorded"))?;
    fs::create_dir_all(folder)?;
    disk.extract("/recorded/docker", folder)?;
    disk.extract("/recorded/podman", folder)
}

/// The file in `target/dist` whose name has this prefix.
fn released(prefix: &str) -> Result<PathBuf> {
    let files = dist::files(&root().join("target/dist")).unwrap_or_default();
    let has_prefix = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with(prefix)
    };
    let file = files.into_iter().find(has_prefix);
    file.with_context(|| format!("target/dist has no {prefix}*; run `cargo xtask dist` first"))
}
