//! The workspace's test targets, and the arguments with which Cargo builds some of them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::process::metadata;

/// The packages that every build selects, because together they enable the workspace's features.
///
/// Cargo derives the features of dependencies from the selected packages, so `--package` alone
/// would compile many of them again for each crate. These packages have no library, so selecting
/// them with `--lib` builds nothing more.
const ALWAYS_SELECTED: [&str; 3] = ["roundsman", "rebalanser-cli", "xtask"];

/// The only feature that a target requires and that [`ALWAYS_SELECTED`] enables.
const ENABLED_FEATURE: &str = "conformance";

/// The source of one test executable.
#[derive(Clone, Debug)]
pub(super) struct Target {
    package: String,
    kind: Kind,
    pub(super) folder: PathBuf,
    /// The root source file.
    pub(super) source: PathBuf,
}

#[derive(Clone, Debug)]
enum Kind {
    Library,
    Program(String),
    Integration(String),
}

impl Target {
    /// The name that nextest uses for the executable.
    pub(super) fn id(&self) -> String {
        match &self.kind {
            Kind::Library => self.package.clone(),
            Kind::Program(name) => format!("{}::bin/{name}", self.package),
            Kind::Integration(name) => format!("{}::{name}", self.package),
        }
    }

    /// The name of the package's folder.
    pub(super) fn crate_name(&self) -> String {
        let name = self.folder.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    fn argument(&self) -> String {
        match &self.kind {
            Kind::Library => "--lib".to_owned(),
            Kind::Program(name) => format!("--bin={name}"),
            Kind::Integration(name) => format!("--test={name}"),
        }
    }
}

/// All targets that have tests.
pub(super) struct Workspace {
    targets: Vec<Target>,
}

impl Workspace {
    pub(super) fn load() -> Result<Self> {
        let mut targets = Vec::new();
        for package in metadata()?.packages {
            let folder = package.manifest_path.parent();
            let folder = folder.expect("a manifest is in a folder");
            for target in package.targets {
                let mut required = target.required_features.iter();
                if !target.test || required.any(|feature| feature != ENABLED_FEATURE) {
                    continue;
                }
                let kind = if target.is_bin() {
                    Kind::Program(target.name)
                } else if target.is_test() {
                    Kind::Integration(target.name)
                } else {
                    Kind::Library
                };
                targets.push(Target {
                    package: package.name.to_string(),
                    kind,
                    folder: folder.into(),
                    source: target.src_path.into(),
                });
            }
        }
        Ok(Self { targets })
    }

    pub(super) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Returns the targets of the crate with this package name or folder.
    pub(super) fn targets_of(&self, name: &str) -> Result<Vec<Target>> {
        let mut targets = self.targets.clone();
        targets.retain(|target| target.package == name || target.folder.ends_with(name));
        if targets.is_empty() {
            let known: BTreeSet<String> = self.targets.iter().map(Target::crate_name).collect();
            let known = Vec::from_iter(known).join(", ");
            bail!("no crate with tests is named '{name}'; expected one of: {known}");
        }
        Ok(targets)
    }
}

/// The arguments that make Cargo build `targets` with the features of the whole workspace.
pub(super) fn arguments(targets: &[Target]) -> Vec<String> {
    let kinds: BTreeSet<String> = targets.iter().map(Target::argument).collect();
    packages(targets).into_iter().chain(kinds).collect()
}

fn packages(targets: &[Target]) -> BTreeSet<String> {
    targets
        .iter()
        .map(|target| target.package.as_str())
        .chain(ALWAYS_SELECTED)
        .map(|package| format!("--package={package}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::{cargo, read};

    /// Each package that Cargo resolves for this selection, with its features.
    fn resolved(selection: impl IntoIterator<Item = String>) -> BTreeSet<String> {
        let mut tree = cargo(&["tree", "--prefix=none", "--format={p} [{f}]"]);
        let tree = read(tree.args(selection)).unwrap();
        tree.lines().map(|line| line.replace(" (*)", "")).collect()
    }

    #[test]
    fn no_crate_needs_a_dependency_with_other_features_than_the_workspace() {
        let whole = resolved(["--workspace".to_owned()]);
        let workspace = Workspace::load().unwrap();
        let selections: BTreeSet<_> = workspace.targets().chunks(1).map(packages).collect();
        for selection in selections {
            let own = resolved(selection.clone());
            let rebuilt = Vec::from_iter(own.difference(&whole));
            assert!(
                rebuilt.is_empty(),
                "{selection:?} would rebuild {rebuilt:?}; \
                 enable the missing features with a dev-dependency in xtask/Cargo.toml"
            );
        }
    }

    #[test]
    fn a_crate_is_named_by_its_folder_or_its_package() {
        let workspace = Workspace::load().unwrap();
        for name in ["web", "roundsman-web", "crates/roundsman/web/"] {
            let targets = workspace.targets_of(name).unwrap();
            let ids = Vec::from_iter(targets.iter().map(Target::id));
            assert_eq!(ids, ["roundsman-web", "roundsman-web::web"]);
        }
        let error = workspace.targets_of("helth").unwrap_err();
        assert!(error.to_string().contains(" health,"), "{error}");
    }
}
