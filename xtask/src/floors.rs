//! Checks the crate layering and the dependencies of the pure crates.
//!
//! ARCHITECTURE.md shows the same layers. Every new crate needs an entry here.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};

use crate::process::root;

/// The simulated world, which the tests of every crate above `base` may use.
const WORLD: &str = "roundsman-world";
/// Test support, which every crate may have as a dev-dependency.
const TESTKIT: &str = "roundsman-testkit";

const BASE: &str = "roundsman-base";
const HEALTH: &str = "roundsman-health";
const MODEL: &str = "roundsman-model";
const API: &str = "roundsman-api";
const LINKS: &str = "roundsman-links";
const READER: &str = "roundsman-config-reader";
const NET: &str = "roundsman-net";
const PROBES: &str = "roundsman-probes";
const NOTIFY: &str = "roundsman-notify";
const TRANSPORT: &str = "roundsman-transport";
const DISCOVERY: &str = "roundsman-discovery";
const CONFIG: &str = "roundsman-config";
const IMPORT: &str = "roundsman-import";

/// Each workspace package, with the workspace packages that it may import.
const ARROWS: [(&str, &[&str]); 31] = [
    (TESTKIT, &[]),
    (BASE, &[]),
    (WORLD, &[BASE]),
    ("roundsman-membership", &[BASE]),
    ("roundsman-store", &[BASE]),
    ("roundsman-ownership", &[BASE]),
    (LINKS, &[BASE]),
    (MODEL, &[BASE]),
    (
        HEALTH,
        &[
            MODEL,
            "roundsman-membership",
            "roundsman-store",
            "roundsman-ownership",
            BASE,
        ],
    ),
    (API, &[MODEL]),
    (READER, &[MODEL, BASE]),
    (NET, &[READER, MODEL, BASE]),
    (PROBES, &[NET, READER, MODEL, BASE]),
    (NOTIFY, &[NET, READER, MODEL, BASE]),
    (TRANSPORT, &[NET, READER, LINKS, BASE]),
    (DISCOVERY, &[PROBES, NET, READER, MODEL, BASE]),
    (
        CONFIG,
        &[
            API, DISCOVERY, PROBES, NOTIFY, TRANSPORT, NET, READER, MODEL, BASE,
        ],
    ),
    (
        IMPORT,
        &[CONFIG, DISCOVERY, PROBES, NET, READER, MODEL, BASE],
    ),
    (
        "roundsman-agent",
        &[
            API, CONFIG, DISCOVERY, PROBES, NOTIFY, TRANSPORT, NET, READER, HEALTH, BASE,
        ],
    ),
    ("roundsman-sim", &[HEALTH, LINKS, WORLD, BASE]),
    (
        "roundsman-sim-protocols",
        &[
            HEALTH,
            "roundsman-membership",
            "roundsman-store",
            WORLD,
            BASE,
            "rebalanser",
            "rebalanser-registry",
        ],
    ),
    (
        "roundsman",
        &[
            API,
            IMPORT,
            CONFIG,
            PROBES,
            TRANSPORT,
            NET,
            READER,
            "roundsman-agent",
            "roundsman-sim",
            "roundsman-sim-protocols",
            HEALTH,
            WORLD,
            BASE,
        ],
    ),
    (
        "roundsman-kv",
        &["roundsman-membership", "roundsman-store", BASE],
    ),
    (
        "roundsman-bench",
        &[
            TESTKIT,
            "roundsman-kv",
            "roundsman-agent",
            HEALTH,
            "roundsman-sim",
            "roundsman-sim-protocols",
            "roundsman-membership",
            "roundsman-store",
            "roundsman-ownership",
            "rebalanser",
            "rebalanser-registry",
            WORLD,
            BASE,
        ],
    ),
    (
        "roundsman-maelstrom",
        &[
            "roundsman-membership",
            "roundsman-store",
            "rebalanser-registry",
            BASE,
        ],
    ),
    (
        "roundsman-fuzz",
        &[
            CONFIG,
            PROBES,
            TRANSPORT,
            HEALTH,
            "roundsman-membership",
            "roundsman-store",
            WORLD,
            BASE,
        ],
    ),
    // Published separately, so it must not depend on roundsman's crates.
    ("rebalanser-registry", &[]),
    ("rebalanser", &["rebalanser-registry"]),
    ("rebalanser-cli", &["rebalanser", "rebalanser-registry"]),
    (
        "rebalanser-rabbitmq",
        &["rebalanser", "rebalanser-registry"],
    ),
    ("xtask", &[]),
];

/// The pure crates, which have restricted dependencies and a restrictive `clippy.toml`.
const CORES: [&str; 8] = [
    MODEL,
    LINKS,
    WORLD,
    BASE,
    "roundsman-membership",
    "roundsman-store",
    "roundsman-ownership",
    HEALTH,
];
const CORES_MAY_USE: [&str; 1] = ["thiserror"];

/// Directories that need identical `clippy.toml` files: clippy reads only the nearest one.
const PURE_FOLDERS: [&str; 10] = [
    "crates/base",
    "crates/world",
    "crates/membership",
    "crates/store",
    "crates/ownership",
    "crates/links",
    "crates/model",
    "crates/health",
    "crates/sim",
    "crates/sim-protocols",
];

/// Fails if a crate has a dependency that its layer does not allow.
pub(crate) fn run() -> Result<()> {
    let metadata = MetadataCommand::new()
        .current_dir(root())
        .no_deps()
        .exec()
        .context("cargo metadata")?;
    let mut faults: Vec<String> = imports(&metadata)
        .iter()
        .filter_map(Import::fault)
        .collect();
    for package in &metadata.packages {
        if arrows_of(&package.name).is_none() {
            faults.push(format!(
                "{} stands on no floor; add it to xtask/src/floors.rs",
                package.name
            ));
        }
    }
    faults.extend(differing(&root(), &PURE_FOLDERS));
    if faults.is_empty() {
        println!(
            "floors: {} crates, every arrow goes down",
            metadata.packages.len()
        );
        return Ok(());
    }
    bail!("{}", faults.join("\n  "))
}

/// One dependency of one of our packages.
struct Import {
    from: String,
    to: String,
    ours: bool,
    kind: DependencyKind,
}

impl Import {
    fn fault(&self) -> Option<String> {
        let Self { from, to, .. } = self;
        let kind = match self.kind {
            DependencyKind::Normal => "imports",
            DependencyKind::Development => "imports for its tests",
            DependencyKind::Build => "imports for its build",
            _ => "imports somehow",
        };
        if self.ours {
            let allowed = arrows_of(from).unwrap_or_default();
            let is_test_support = self.kind == DependencyKind::Development
                && (to == TESTKIT || to == WORLD && allowed.contains(&"roundsman-base"));
            return (!allowed.contains(&to.as_str()) && !is_test_support).then(|| {
                let may = if allowed.is_empty() {
                    "none of ours".to_owned()
                } else {
                    allowed.join(", ")
                };
                format!("{from} {kind} {to}; it may import {may}")
            });
        }
        let pure = CORES.contains(&from.as_str()) && self.kind != DependencyKind::Development;
        (pure && !CORES_MAY_USE.contains(&to.as_str())).then(|| {
            format!(
                "{from} {kind} {to}; a core may use {}",
                CORES_MAY_USE.join(", ")
            )
        })
    }
}

fn arrows_of(package: &str) -> Option<&'static [&'static str]> {
    ARROWS
        .iter()
        .find(|(name, _)| *name == package)
        .map(|(_, allowed)| *allowed)
}

fn imports(metadata: &Metadata) -> Vec<Import> {
    let ours = |name: &str| metadata.packages.iter().any(|p: &Package| *p.name == name);
    metadata
        .packages
        .iter()
        .flat_map(|package| {
            package.dependencies.iter().map(move |dependency| Import {
                from: package.name.to_string(),
                to: dependency.name.clone(),
                ours: ours(&dependency.name),
                kind: dependency.kind,
            })
        })
        .collect()
}

/// The folders whose `clippy.toml` is missing or differs from the first's.
fn differing(root: &Path, folders: &[&str]) -> Vec<String> {
    let read = |folder: &str| fs::read_to_string(root.join(folder).join("clippy.toml"));
    let Some((first, rest)) = folders.split_first() else {
        return Vec::new();
    };
    let Ok(model) = read(first) else {
        return vec![format!("{first}/clippy.toml is missing")];
    };
    rest.iter()
        .filter_map(|folder| match read(folder) {
            Ok(text) if text == model => None,
            Ok(_) => Some(format!(
                "{folder}/clippy.toml differs from {first}/clippy.toml"
            )),
            Err(_) => Some(format!("{folder}/clippy.toml is missing")),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(from: &str, to: &str, kind: DependencyKind) -> Import {
        Import {
            from: from.to_owned(),
            to: to.to_owned(),
            ours: arrows_of(to).is_some(),
            kind,
        }
    }

    #[test]
    fn an_arrow_upwards_is_a_fault_also_in_tests() {
        for kind in [DependencyKind::Normal, DependencyKind::Development] {
            let fault = import("roundsman-health", "roundsman-agent", kind).fault();
            let said = fault.expect("health must not know the agent");
            assert!(said.contains("it may import roundsman-model"), "{said}");
        }
    }

    #[test]
    fn arrows_of_the_design_are_fine() {
        for (from, allowed) in ARROWS {
            for to in allowed {
                assert_eq!(import(from, to, DependencyKind::Normal).fault(), None);
            }
        }
    }

    #[test]
    fn a_core_uses_thiserror_and_nothing_else_but_its_tests_may() {
        let with = |to, kind| import(BASE, to, kind).fault();
        assert_eq!(with("thiserror", DependencyKind::Normal), None);
        assert_eq!(with("proptest", DependencyKind::Development), None);
        assert!(with("tokio", DependencyKind::Normal).is_some());
        assert!(with("cc", DependencyKind::Build).is_some());
    }

    #[test]
    fn a_core_without_its_own_clippy_list_is_named() {
        let faults = differing(&root(), &["crates/base", "xtask"]);
        assert_eq!(faults, ["xtask/clippy.toml is missing"]);
    }
}
