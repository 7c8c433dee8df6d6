//! Builds the release artifacts: static binaries, archives, Debian packages, images, the Helm chart and a wheel.
//!
//! They are written to `target/dist` with checksums. Each image is then unpacked and
//! run. The other packaged files come from `packaging/`.

pub(crate) mod archive;
mod container;
mod debian;
mod notices;
mod product;
pub(crate) mod publish;
mod trial;
pub(crate) mod wheel;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::process::{cargo, metadata, read, root, run};
use crate::{python, tools};
use product::{Product, REBALANSER, ROUNDSMAN};

/// Options of `cargo xtask dist`.
#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Package this static roundsman binary instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Package this static rebalanser binary instead of building one
    #[arg(long, value_name = "FILE")]
    rebalanser: Option<PathBuf>,
    /// Only build the binaries, without packaging them
    #[arg(long, conflicts_with_all = ["program", "rebalanser"])]
    build_only: bool,
}

const PRODUCTS: [Product; 2] = [ROUNDSMAN, REBALANSER];

/// These features are off by default because the etcd client needs `protoc`, but releases include
/// all registries.
const FEATURES: &str = "rebalanser-cli/etcd,rebalanser-cli/zookeeper";

/// The compiler's flags, which the Dockerfile uses too.
const STATIC_CONFIG: &str = "packaging/static.toml";

/// Builds, tests and packages both programs.
pub(crate) fn dist(options: &Options) -> Result<()> {
    if options.build_only {
        return build().map(drop);
    }

    let dist = root().join("target/dist");
    remove(&dist)?;
    fs::create_dir_all(&dist)?;

    let given = [&options.program, &options.rebalanser];
    if given.iter().all(|program| program.is_none()) {
        let built = build()?;
        for Product { name, .. } in PRODUCTS {
            put(&built.join(name), &dist.join(name), 0o755)?;
        }
    }

    let version = Version::current()?;
    tools::install(tools::TOOLS.iter().filter(|tool| tool.name == "ip"));
    let trials = [trial::roundsman, trial::rebalanser];
    let mut results = Vec::new();
    for ((product, given), trial) in PRODUCTS.iter().zip(given).zip(trials) {
        let program = dist.join(product.name);
        if let Some(given) = given {
            put(given, &program, 0o755)?;
        }
        if program.exists() {
            let notices = notices::generate(product)?;
            let debian = debian::pack(product, &program, &notices, &version, &dist)?;
            let archive = archive::pack(product, &program, &notices, &version, &dist)?;
            let image = container::pack(product, &program, &notices, &version, &dist)?;
            for package in debian.iter().chain([&archive, &image]) {
                trial::has_notices(product, package, &notices)?;
            }
            results.push(trial(&program, &image)?);
            if product.name == ROUNDSMAN.name {
                archive::pack_chart(&version, &dist)?;
                results.push(trial::quick_start(&archive, &dist)?);
            }
        }
    }

    let rebalanser = dist.join(REBALANSER.name);
    if rebalanser.exists() {
        if wheel::install_tools() {
            pack_wheel(&rebalanser, &version, &dist)?;
        } else {
            results.push(format!("skipped the wheel, which {}", python::MISSING));
        }
    }

    write_checksums(&dist)?;
    println!("{}", results.join("\n"));
    println!("artifacts in {}:", dist.display());
    for file in files(&dist)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let bytes = fs::metadata(&file)?.len();
        println!("{:>7.1} MB  {name}", bytes as f64 / 1e6);
    }
    Ok(())
}

/// Builds the wheel outside `target/dist`, whose checksums would no longer match.
pub(crate) fn only_wheel(program: Option<PathBuf>) -> Result<()> {
    ensure!(wheel::install_tools(), "the wheel {}", python::MISSING);
    let program = match program {
        Some(program) => program,
        None => build_products(&[REBALANSER])?.join(REBALANSER.name),
    };
    let folder = root().join("target/wheel");
    remove(&folder)?;
    let wheel = pack_wheel(&program, &Version::current()?, &folder)?;
    println!("{}", wheel.display());
    Ok(())
}

/// Lays out the files of roundsman's image for the Dockerfile, which has no Git history.
pub(crate) fn only_image_context(program: &Path, folder: &Path) -> Result<()> {
    let notices = notices::generate(&ROUNDSMAN)?;
    container::lay_out(&ROUNDSMAN, program, &notices, folder)
}

fn pack_wheel(program: &Path, version: &Version, folder: &Path) -> Result<PathBuf> {
    let notices = notices::generate(&REBALANSER)?;
    let wheel = wheel::pack(program, &notices, version, folder)?;
    trial::has_notices(&REBALANSER, &wheel, &notices)?;
    Ok(wheel)
}

#[derive(Clone, Debug)]
struct Version {
    /// The version in Cargo.toml.
    number: String,
    /// The time of the last commit, as a Unix timestamp.
    committed: u64,
}

impl Version {
    fn current() -> Result<Self> {
        let metadata = metadata()?;
        let mut packages = metadata.packages.iter();
        let ours = packages.find(|package| package.name.as_str() == "roundsman");
        let mut time = Command::new("git");
        time.args(["show", "-s", "--format=%ct"])
            .current_dir(root());
        Ok(Self {
            number: ours
                .context("the package roundsman is missing from the workspace")?
                .version
                .to_string(),
            committed: read(&mut time)?
                .trim()
                .parse()
                .context("cannot parse the commit time")?,
        })
    }
}

/// Builds the static binaries, and returns their directory.
pub(crate) fn build() -> Result<PathBuf> {
    build_products(&PRODUCTS)
}

fn build_products(products: &[Product]) -> Result<PathBuf> {
    if !tools::install_protoc() {
        bail!("the etcd client needs protoc: apt-get install protobuf-compiler libprotobuf-dev");
    }
    let host = host()?;
    let mut build = cargo(&["build", "--release", "--locked", "--target", &host]);
    build.args(["--config", STATIC_CONFIG]);
    build.args(["--features", FEATURES]);
    for Product { package, .. } in products {
        build.args(["--package", package]);
    }
    // Releases always contain the vendored OpenSSL.
    run(build.env_remove("OPENSSL_NO_VENDOR"))?;
    Ok(target_directory()?.join(host).join("release"))
}

fn rustc() -> Command {
    Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
}

fn host() -> Result<String> {
    Ok(read(rustc().arg("--print=host-tuple"))?.trim().to_owned())
}

fn target_directory() -> Result<PathBuf> {
    Ok(metadata()?.target_directory.into())
}

/// Writes the checksums of all artifacts, for `sha256sum --check`.
fn write_checksums(dist: &Path) -> Result<()> {
    let mut sum = Command::new("sha256sum");
    for file in files(dist)? {
        sum.arg(file.file_name().context("path has no file name")?);
    }
    let sums = read(sum.current_dir(dist))?;
    Ok(fs::write(dist.join("SHA256SUMS"), sums)?)
}

/// Fails if an artifact has changed since [`write_checksums`].
fn verify_checksums(dist: &Path) -> Result<()> {
    run(Command::new("sha256sum")
        .args(["--check", "--quiet", "SHA256SUMS"])
        .current_dir(dist))
}

pub(crate) fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder)?.collect::<Result<Vec<_>, _>>()?;
    let mut files: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|path| path.is_file());
    files.sort();
    Ok(files)
}

/// Copies a file, creating its parent directories.
fn put(from: &Path, to: &Path, mode: u32) -> Result<()> {
    let copied = fs::copy(from, create_parent(to)?);
    copied.with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(mode))?)
}

/// Copies packaging files into their directories below `tree`.
fn put_all(product: &Product, files: &[(&str, &str)], tree: &Path) -> Result<()> {
    for (file, folder) in files {
        let from = product.source(file);
        let name = from.file_name().context("path has no file name")?;
        put(&from, &tree.join(folder).join(name), 0o644)?;
    }
    Ok(())
}

/// Writes a world-readable file, creating its parent directories.
fn write(to: &Path, text: impl AsRef<[u8]>) -> Result<()> {
    fs::write(create_parent(to)?, text).with_context(|| to.display().to_string())?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(0o644))?)
}

fn create_parent(to: &Path) -> Result<&Path> {
    let folder = to.parent().context("path has no parent directory")?;
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    Ok(to)
}

pub(crate) fn remove(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            bail!("cannot remove {}: {error}", folder.display())
        }
        Ok(()) | Err(_) => Ok(()),
    }
}
