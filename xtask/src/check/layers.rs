//! Checks the crate layering and the dependencies of the pure crates.
//!
//! ARCHITECTURE.md shows the same layers. Every new crate needs an entry here.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use cargo_metadata::{DependencyKind, Metadata, Package};

use crate::process::{metadata, root};

/// The simulated world, which the tests of every crate above `base` may use.
const WORLD: &str = "roundsman-world";
/// Test support, which every crate may have as a dev-dependency.
const TESTKIT: &str = "roundsman-testkit";

const BASE: &str = "roundsman-base";
const HEALTH: &str = "roundsman-health";
const HISTORY: &str = "roundsman-history";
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
const AGENT: &str = "roundsman-agent";
const SERVICE: &str = "roundsman-service";
const WEB: &str = "roundsman-web";

/// Each workspace package, with the workspace packages that it may import.
const ALLOWED: [(&str, &[&str]); 34] = [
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
    (HISTORY, &[HEALTH, MODEL, "roundsman-ownership", BASE]),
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
        &[API, CONFIG, DISCOVERY, PROBES, NET, READER, MODEL, BASE],
    ),
    (
        AGENT,
        &[
            API, CONFIG, DISCOVERY, PROBES, NOTIFY, TRANSPORT, NET, READER, HISTORY, HEALTH, BASE,
        ],
    ),
    (
        SERVICE,
        &[
            AGENT, API, CONFIG, DISCOVERY, PROBES, NOTIFY, NET, READER, HISTORY, HEALTH, BASE,
        ],
    ),
    (
        WEB,
        &[
            SERVICE, AGENT, API, IMPORT, CONFIG, DISCOVERY, PROBES, NOTIFY, TRANSPORT, NET, READER,
            HISTORY, HEALTH, BASE,
        ],
    ),
    ("roundsman-sim", &[HISTORY, HEALTH, LINKS, WORLD, BASE]),
    (
        "roundsman-sim-protocols",
        &[
            HISTORY,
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
            NOTIFY,
            TRANSPORT,
            NET,
            READER,
            AGENT,
            SERVICE,
            WEB,
            HISTORY,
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
            AGENT,
            HISTORY,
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
const CORES: [&str; 9] = [
    MODEL,
    LINKS,
    WORLD,
    BASE,
    "roundsman-membership",
    "roundsman-store",
    "roundsman-ownership",
    HEALTH,
    HISTORY,
];
const CORES_MAY_USE: [&str; 2] = ["jiff", "thiserror"];

/// Directories that need identical `clippy.toml` files: clippy reads only the nearest one.
const PURE_FOLDERS: [&str; 11] = [
    "crates/roundsman/base",
    "crates/testing/sim-world",
    "crates/roundsman/membership",
    "crates/roundsman/store",
    "crates/roundsman/ownership",
    "crates/roundsman/links",
    "crates/roundsman/model",
    "crates/roundsman/health",
    "crates/roundsman/history",
    "crates/testing/sim",
    "crates/testing/sim-protocols",
];

/// Fails if a crate has a dependency that its layer does not allow.
pub(crate) fn run() -> Result<()> {
    let metadata = metadata()?;
    let mut errors: Vec<String> = imports(&metadata)
        .iter()
        .filter_map(Import::error)
        .collect();
    for package in &metadata.packages {
        if allowed_imports(&package.name).is_none() {
            errors.push(format!(
                "{} has no layer; add it to xtask/src/check/layers.rs",
                package.name
            ));
        }
    }
    errors.extend(differing(&root(), &PURE_FOLDERS));
    if errors.is_empty() {
        println!(
            "layers: {} crates, all imports are allowed",
            metadata.packages.len()
        );
        super::modules::run()?;
        return super::alerts::run();
    }
    bail!("{}", errors.join("\n  "))
}

/// One dependency of one of our packages.
struct Import {
    from: String,
    to: String,
    ours: bool,
    kind: DependencyKind,
}

impl Import {
    fn error(&self) -> Option<String> {
        let Self { from, to, .. } = self;
        let kind = match self.kind {
            DependencyKind::Normal => "imports",
            DependencyKind::Development => "imports for its tests",
            DependencyKind::Build => "imports for its build",
            _ => "imports somehow",
        };

        if self.ours {
            let allowed = allowed_imports(from).unwrap_or_default();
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
                "{from} {kind} {to}; a pure crate may use {}",
                CORES_MAY_USE.join(", ")
            )
        })
    }
}

fn allowed_imports(package: &str) -> Option<&'static [&'static str]> {
    ALLOWED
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
    let Ok(expected) = read(first) else {
        return vec![format!("{first}/clippy.toml is missing")];
    };
    rest.iter()
        .filter_map(|folder| match read(folder) {
            Ok(text) if text == expected => None,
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
            ours: allowed_imports(to).is_some(),
            kind,
        }
    }

    #[test]
    fn an_import_from_a_higher_layer_is_an_error_also_in_tests() {
        for kind in [DependencyKind::Normal, DependencyKind::Development] {
            let error = import("roundsman-health", AGENT, kind).error();
            let error = error.expect("health must not know the agent");
            assert!(error.contains("it may import roundsman-model"), "{error}");
        }
    }

    #[test]
    fn listed_imports_are_allowed() {
        for (from, allowed) in ALLOWED {
            for to in allowed {
                assert_eq!(import(from, to, DependencyKind::Normal).error(), None);
            }
        }
    }

    #[test]
    fn a_pure_crate_may_use_only_the_listed_libraries_except_in_tests() {
        let with = |to, kind| import(BASE, to, kind).error();
        assert_eq!(with("thiserror", DependencyKind::Normal), None);
        assert_eq!(with("proptest", DependencyKind::Development), None);
        assert!(with("tokio", DependencyKind::Normal).is_some());
        assert!(with("cc", DependencyKind::Build).is_some());
    }

    #[test]
    fn a_missing_clippy_config_is_reported() {
        let errors = differing(&root(), &["crates/roundsman/base", "xtask"]);
        assert_eq!(errors, ["xtask/clippy.toml is missing"]);
    }
}
