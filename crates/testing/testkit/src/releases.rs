//! Builds the programs of released commits from the Git history, for upgrade tests.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The commit of the only release that must work together with this one.
pub const LAST_RELEASE: &str = "b0805461";

/// Returns `program` of `package` as it was at `commit`, and builds it under `cache` on first use.
///
/// The build is unoptimized and links the system's OpenSSL. All commits share one target directory,
/// so the dependencies that they have in common are compiled once.
///
/// # Panics
/// If the commit is not in the Git history, or does not build.
#[must_use]
pub fn released(cache: &str, commit: &str, package: &str, program: &str) -> PathBuf {
    let cache = Path::new(cache).join("releases");
    cached(&cache, commit, package, program).unwrap_or_else(|error| {
        panic!(
            "cannot build {program} of commit {commit}, which needs the full Git history: {error}"
        )
    })
}

fn cached(cache: &Path, commit: &str, package: &str, program: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(cache.join(commit))?;
    let lock = File::create(cache.join("lock"))?;
    lock.lock()?;
    let path = cache.join(commit).join(program);
    if !path.exists() {
        extract(commit, &cache.join("source"))?;
        build(cache, package)?;
        fs::rename(cache.join("target/debug").join(program), &path)?;
    }
    Ok(path)
}

fn extract(commit: &str, source: &Path) -> io::Result<()> {
    if source.exists() {
        fs::remove_dir_all(source)?;
    }
    fs::create_dir(source)?;
    let archive = source.with_extension("tar");
    run(Command::new("git")
        .args(["archive", commit])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
        .stdout(File::create(&archive)?))?;
    // With the commit's own timestamps, Cargo would reuse the crates of the previously built commit.
    run(Command::new("tar")
        .args(["--extract", "--touch", "--no-same-owner"])
        .current_dir(source)
        .stdin(File::open(&archive)?))?;
    // The profiles end the manifest. They differ between commits, which would prevent sharing.
    let manifest = source.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?;
    let head = text
        .split_once("\n[profile.")
        .map_or(&*text, |(head, _)| head);
    fs::write(manifest, head)
}

fn build(cache: &Path, package: &str) -> io::Result<()> {
    let mut cargo = Command::new("cargo");
    // Build scripts watch these, and they differ between the tests that call this.
    for (key, _) in std::env::vars_os() {
        let name = key.to_string_lossy();
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_PROFILE_"];
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            cargo.env_remove(&key);
        }
    }
    run(cargo
        .args(["build", "--locked", "--package", package, "--target-dir"])
        .arg(cache.join("target"))
        .env("OPENSSL_NO_VENDOR", "1")
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .current_dir(cache.join("source"))
        .stdin(Stdio::null()))
}

fn run(command: &mut Command) -> io::Result<()> {
    let status = command.status()?;
    if status.success() {
        return Ok(());
    }
    let program = command.get_program().display();
    Err(io::Error::other(format!("{program} failed ({status})")))
}
