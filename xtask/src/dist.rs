//! What people install: a program that needs nothing of the machine, a Debian package, a container.
//!
//! All of it lands in `target/dist`, with checksums. The program is linked with a static C library,
//! so that it runs on any Linux of its architecture, and is tried in an empty root before it is
//! packed. What is packed beside it lies in `packaging/`.

mod container;
mod debian;
mod product;
mod trial;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::process::{cargo, read, root, run};
use crate::tools;
use product::{Product, REBALANSER, ROUNDSMAN};

/// What is packed.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Build nothing, and pack this statically linked roundsman
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Build nothing, and pack this statically linked rebalanser
    #[arg(long, value_name = "FILE")]
    rebalanser: Option<PathBuf>,
}

const PRODUCTS: [Product; 2] = [ROUNDSMAN, REBALANSER];

/// Off by default, because etcd's client needs `protoc`; the released program has every registry.
const FEATURES: &str = "rebalanser-cli/etcd,rebalanser-cli/zookeeper";

/// A C library of its own; and random bytes from the kernel itself, because a static program can't
/// look up whether its library has them, and an empty root has no /dev/urandom.
const FLAGS: [&str; 2] = [
    "'-Ctarget-feature=+crt-static'",
    "'--cfg=getrandom_backend=\"linux_getrandom\"'",
];

/// Builds, tries and packs.
pub(crate) fn dist(options: &Options) -> Result<()> {
    let dist = root().join("target/dist");
    remove(&dist)?;
    fs::create_dir_all(&dist)?;
    let given = [&options.program, &options.rebalanser];
    if given.iter().all(|program| program.is_none()) {
        build(&dist)?;
    }
    let version = Version::of_this()?;
    let trials = [trial::roundsman, trial::rebalanser];
    let mut results = Vec::new();
    for ((product, given), trial) in PRODUCTS.iter().zip(given).zip(trials) {
        let program = dist.join(product.name);
        if let Some(given) = given {
            put(given, &program, 0o755)?;
        }
        if program.exists() {
            results.push(trial(&program)?);
            debian::pack(product, &program, &version, &dist)?;
            container::pack(product, &program, &dist)?;
        }
    }
    sum_up(&dist)?;
    println!("{}", results.join("\n"));
    println!("packed into {}:", dist.display());
    for file in files(&dist)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let bytes = fs::metadata(&file)?.len();
        println!("{:>7.1} MB  {name}", bytes as f64 / 1e6);
    }
    Ok(())
}

/// What the packages say of their age.
#[derive(Clone, Debug)]
struct Version {
    /// As Cargo.toml has it.
    number: String,
    /// When the last commit was made, in seconds since the epoch.
    committed: u64,
}

impl Version {
    fn of_this() -> Result<Self> {
        let metadata = cargo_metadata::MetadataCommand::new()
            .current_dir(root())
            .no_deps()
            .exec()?;
        let mut packages = metadata.packages.iter();
        let ours = packages.find(|package| package.name.as_str() == "roundsman");
        let mut time = Command::new("git");
        time.args(["show", "-s", "--format=%ct"])
            .current_dir(root());
        Ok(Self {
            number: ours.context("the package roundsman")?.version.to_string(),
            committed: read(&mut time)?.trim().parse().context("a commit's time")?,
        })
    }
}

/// Builds the programs with a C library of their own.
fn build(dist: &Path) -> Result<()> {
    for tool in tools::TOOLS
        .iter()
        .filter(|tool| tool.name.starts_with("protoc"))
    {
        tools::install(std::slice::from_ref(tool));
    }
    if !tools::has("protoc") {
        bail!("etcd's client needs protoc: apt-get install protobuf-compiler libprotobuf-dev");
    }
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let about = read(Command::new(rustc).arg("-vV"))?;
    let host = about.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.context("`rustc -vV` names no host")?;
    // Named as a target, so that build scripts and macros, which are loaded, are built as always.
    let flags = format!("target.{host}.rustflags=[{}]", FLAGS.join(", "));
    // Symbols are for those who build; a panic names its line without them.
    let strip = "profile.release.strip=\"symbols\"";
    let mut build = cargo(&["build", "--release", "--locked", "--target", host]);
    build.args([
        "--config",
        &flags,
        "--config",
        strip,
        "--features",
        FEATURES,
    ]);
    for Product { package, .. } in PRODUCTS {
        build.args(["--package", package]);
    }
    run(&mut build)?;
    let built = target_directory()?.join(host).join("release");
    for Product { name, .. } in PRODUCTS {
        put(&built.join(name), &dist.join(name), 0o755)?;
    }
    Ok(())
}

fn target_directory() -> Result<PathBuf> {
    let mut metadata = cargo_metadata::MetadataCommand::new();
    let metadata = metadata.current_dir(root()).no_deps().exec()?;
    Ok(metadata.target_directory.into())
}

/// Writes the checksums of all that people download, for `sha256sum --check`.
fn sum_up(dist: &Path) -> Result<()> {
    let mut sum = Command::new("sha256sum");
    for file in files(dist)? {
        sum.arg(file.file_name().context("a name")?);
    }
    let sums = read(sum.current_dir(dist))?;
    Ok(fs::write(dist.join("SHA256SUMS"), sums)?)
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder)?.collect::<Result<Vec<_>, _>>()?;
    let mut files: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|path| path.is_file());
    files.sort();
    Ok(files)
}

/// Copies a file to where folders may be missing.
fn put(from: &Path, to: &Path, mode: u32) -> Result<()> {
    let copied = fs::copy(from, make_way(to)?);
    copied.with_context(|| format!("can't copy {} to {}", from.display(), to.display()))?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(mode))?)
}

/// Copies packaging files into their directories below `tree`.
fn put_all(product: &Product, files: &[(&str, &str)], tree: &Path) -> Result<()> {
    for (file, folder) in files {
        let from = product.source(file);
        let name = from.file_name().context("a file name")?;
        put(&from, &tree.join(folder).join(name), 0o644)?;
    }
    Ok(())
}

/// Writes a file that everybody may read to where folders may be missing.
fn write(to: &Path, text: impl AsRef<[u8]>) -> Result<()> {
    fs::write(make_way(to)?, text).with_context(|| to.display().to_string())?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(0o644))?)
}

fn make_way(to: &Path) -> Result<&Path> {
    let folder = to.parent().context("a folder")?;
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    Ok(to)
}

fn remove(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            bail!("can't empty {}: {error}", folder.display())
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
