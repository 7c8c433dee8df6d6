//! Fuzzes every decoder with libFuzzer on the pinned toolchain, without cargo-fuzz.
//!
//! The instrumentation is cargo-fuzz's, without a sanitizer. The pure crates forbid unsafe code, so
//! the goal is to find panics, infinite loops and excessive memory use, which libFuzzer detects.
//! The corpus is kept in `target/fuzz/corpus`, and failing inputs in `target/fuzz/broken`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::process::{cargo, root, run};

/// Edge counters and comparison tracing to guide libFuzzer, plus the checks of a debug build.
const INSTRUMENTED: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Cdebug-assertions=on -Coverflow-checks=on \
    -Ccodegen-units=1 --cfg fuzzing";

/// Builds the guided binary and runs `chosen` targets, or all, for `seconds` each.
pub(crate) fn run_all(seconds: u64, chosen: &[String]) -> Result<()> {
    let target = root().join("target/fuzz");
    let machine = machine()?;
    // With an explicit target, build scripts and macros are not instrumented.
    run(
        cargo(&["build", "--release", "--package", "roundsman-fuzz"])
            .args(["--features", "libfuzzer", "--bin", "guided"])
            .args(["--target", &machine, "--target-dir"])
            .arg(&target)
            .env("RUSTFLAGS", INSTRUMENTED),
    )?;
    let guided = target.join(machine).join("release/guided");

    let corpus = target.join("corpus");
    let names = cargo(&[
        "run",
        "--quiet",
        "--package",
        "roundsman-fuzz",
        "--bin",
        "names",
        "--",
    ])
    .arg(&corpus)
    .output()
    .context("names")?;
    ensure!(names.status.success(), "cannot write the corpus");

    let names = String::from_utf8(names.stdout).context("names")?;
    let all: Vec<&str> = names.lines().collect();
    for name in chosen {
        ensure!(
            all.contains(&name.as_str()),
            "unknown fuzz target {name}; expected one of {}",
            all.join(", ")
        );
    }

    let mut broken = Vec::new();
    for name in all {
        if !chosen.is_empty() && !chosen.iter().any(|c| c == name) {
            continue;
        }
        let crashes = target.join("broken").join(name);
        fs::create_dir_all(&crashes).with_context(|| crashes.display().to_string())?;
        println!("fuzz {name}: {seconds} s");
        let ran = run(Command::new(&guided)
            .arg(corpus.join(name))
            .arg(format!("-max_total_time={seconds}"))
            .arg(format!("-artifact_prefix={}/", crashes.display()))
            .args(["-max_len=4096", "-timeout=5", "-rss_limit_mb=1024"])
            .args(["-print_final_stats=1", "-verbosity=0"])
            .env("ROUNDSMAN_FUZZ_TARGET", name));
        if ran.is_err() {
            broken.push(name);
        }
    }

    if broken.is_empty() {
        return Ok(());
    }
    bail!(
        "{} failed; the failing inputs are in target/fuzz/broken",
        broken.join(", ")
    )
}

/// The default target triple of rustc.
fn machine() -> Result<String> {
    let version = Command::new("rustc").arg("-vV").output().context("rustc")?;
    let text = String::from_utf8_lossy(&version.stdout).into_owned();
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host
        .context("cannot find the host triple in rustc's output")?
        .to_owned())
}
