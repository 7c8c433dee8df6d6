//! The campaign's tests of the released files on Debian with systemd and Docker Engine.
//!
//! [`guest`] builds and boots the machine. The scenarios are in `machine/trial`, and run inside it.

mod guest;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::process::{root, works};
use crate::{dist, tools};
use guest::Guest;

/// Options of `cargo xtask machine`.
#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Run only the scenarios whose names contain this text, such as `package.` or `crash`
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Instead of testing, record the API responses of Docker Engine and Podman in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with = "only")]
    record: Option<PathBuf>,
}

pub(crate) const NEEDS: &str = "root on x86-64 Debian, micromamba, debootstrap and QEMU";

/// Debian 12 has only Compose 1, and Compose 5 needs a newer engine than Debian 12 has.
const COMPOSE: &str = "docker-compose=2.40";

/// Installs the tools that are missing, and returns whether [`NEEDS`] is met.
pub(crate) fn is_available() -> bool {
    let has_conda = works(Command::new("micromamba").arg("--version"));
    if !(cfg!(target_arch = "x86_64") && tools::is_root() && has_conda) {
        return false;
    }
    tools::install(&tools::MACHINE);
    tools::MACHINE.iter().all(|tool| tool.path().is_some())
}

/// Tests the files in `target/dist`, or records responses.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(is_available(), "the virtual machine needs {NEEDS}");
    match &options.record {
        Some(folder) => record(folder),
        None => test(&options.only),
    }
}

fn test(only: &[String]) -> Result<()> {
    let packages = [released("roundsman_")?, released("rebalanser_")?];
    let images = [
        released("roundsman-container")?,
        released("rebalanser-container")?,
    ];
    let guest = guest_with_compose()?;
    guest.download(&packages)?;
    for file in packages.iter().chain(&images) {
        guest.add(file)?;
    }
    for folder in [
        "target/dist/container",
        "packaging/compose",
        "xtask/src/machine/trial",
    ] {
        guest.add(&root().join(folder))?;
    }
    let disk = guest.into_disk()?;
    let trial = |boot| format!("python3 -Bu /files/trial/main.py {boot} {}", only.join(" "));
    // The first boot ends with a power cut. After a failed scenario, the second is still of interest.
    let first = disk.boot(&trial("first"));
    first.and(disk.boot(&trial("second")))
}

fn record(folder: &Path) -> Result<()> {
    let packages = ["podman", "curl"];
    let guest = guest_with_compose()?;
    guest.download(&packages)?;
    guest.add(&root().join("xtask/src/machine/record.sh"))?;
    let disk = guest.into_disk()?;
    let install = format!("apt-get install -qqy {}", packages.join(" "));
    disk.boot(&format!("{install} && /files/record.sh /recorded"))?;
    fs::create_dir_all(folder)?;
    disk.extract("/recorded/docker", folder)?;
    disk.extract("/recorded/podman", folder)
}

fn guest_with_compose() -> Result<Guest> {
    let compose = tools::conda_environment("compose", &[COMPOSE])?.join("docker-compose");
    let guest = Guest::prepare()?;
    guest.add_docker_plugin(&compose)?;
    Ok(guest)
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
