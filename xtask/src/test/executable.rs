//! Builds test executables, and lists their tests.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use cargo_metadata::Message;

use super::targets::Target;
use crate::process::read;

#[derive(Debug)]
pub(super) struct Executable {
    pub(super) target: Target,
    path: PathBuf,
}

/// Runs a Cargo command that builds tests, and returns the executables of `targets`.
pub(super) fn build(cargo: &mut Command, targets: &[Target]) -> Result<Vec<Executable>> {
    let messages = read(cargo.arg("--message-format=json-render-diagnostics"))?;
    let mut artifacts = Vec::new();
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Message::CompilerArtifact(artifact) = message?
            && artifact.profile.test
        {
            artifacts.push(artifact);
        }
    }

    let find = |target: &Target| {
        let path = artifacts
            .iter()
            .find(|artifact| artifact.target.src_path == target.source)
            .and_then(|artifact| artifact.executable.clone())
            .with_context(|| format!("cargo did not build the tests of {}", target.id()))?;
        Ok(Executable {
            target: target.clone(),
            path: path.into(),
        })
    };
    targets.iter().map(find).collect()
}

impl Executable {
    /// A command that starts the executable in its package's folder, as Cargo does.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.target.folder);
        command.env("CARGO_MANIFEST_DIR", &self.target.folder);
        command
    }

    /// The names of the tests that are not ignored.
    pub(super) fn tests(&self) -> Result<Vec<String>> {
        let ignored = self.list(&["--ignored"])?;
        let mut tests = self.list(&[])?;
        tests.retain(|name| !ignored.contains(name));
        Ok(tests)
    }

    fn list(&self, flags: &[&str]) -> Result<Vec<String>> {
        let list = read(self.command().arg("--list").args(flags))?;
        let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
        Ok(names.map(str::to_owned).collect())
    }
}
