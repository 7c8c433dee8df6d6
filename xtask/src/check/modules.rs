//! Checks that the top-level modules of the larger crates are the listed ones, and import only lower ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::process::root;

const MODULES_MAX: usize = 15;
/// The crates whose layers are drawn in ARCHITECTURE.md.
const DRAWN: [&str; 3] = ["health", "service", "web"];
/// The layers that `agent/src/lib.rs` describes.
const AGENT: [&str; 6] = [
    "driver",
    "discover",
    "handle",
    "telemetry",
    "storage",
    "compat",
];

pub(crate) fn run() -> Result<()> {
    let architecture = fs::read_to_string(root().join("ARCHITECTURE.md"))?;
    for name in DRAWN {
        check(name, &diagram(&architecture, name)?)?;
    }
    check("agent", &AGENT)
}

/// The modules in the diagram of a crate, highest first. Each line has a mark, a module and its description.
fn diagram<'a>(architecture: &'a str, name: &str) -> Result<Vec<&'a str>> {
    let (_, rest) = architecture
        .split_once(&format!("```text\n{name}/src\n"))
        .with_context(|| format!("ARCHITECTURE.md has no diagram that begins with '{name}/src'"))?;
    let lines = rest.lines().take_while(|it| *it != "```");
    Ok(lines
        .filter_map(|it| it.split_whitespace().nth(1))
        .collect())
}

fn check(name: &str, layers: &[&str]) -> Result<()> {
    let folder = root().join(format!("crates/{name}/src"));
    let mut files = BTreeMap::new();
    read(&folder, &folder, &mut files)?;

    let mut errors = errors(layers, &files);
    let subjects = subjects_of_api(&files);
    if subjects > MODULES_MAX {
        errors.push(format!(
            "api/ has {subjects} subjects (limit: {MODULES_MAX}); add the route to an existing one"
        ));
    }
    ensure!(errors.is_empty(), "in {name}:\n  {}", errors.join("\n  "));
    Ok(())
}

fn subjects_of_api(files: &BTreeMap<String, String>) -> usize {
    let below = files.keys().filter_map(|it| it.strip_prefix("api/"));
    below.filter(|it| !it.contains('/')).count()
}

fn read(top: &Path, folder: &Path, files: &mut BTreeMap<String, String>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            read(top, &path, files)?;
        } else if path.extension().is_some_and(|it| it == "rs") {
            let name = path.strip_prefix(top)?.display().to_string();
            files.insert(name, fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    words.filter(|it| !it.is_empty())
}

/// `layers` begins with the highest module.
fn errors(layers: &[&str], files: &BTreeMap<String, String>) -> Vec<String> {
    // An import of a name that the crate's root re-exports is an import of its module.
    let mut homes = BTreeMap::from_iter(layers.iter().map(|it| (*it, *it)));
    homes.extend([
        ("journal", "history"),
        ("notice", "view"),
        ("alerting", "alerts"),
    ]);
    for export in files["lib.rs"].split("\npub use ").skip(1) {
        let mut names = words(export.split(';').next().unwrap_or_default());
        let module = names.next().unwrap_or_default();
        homes.extend(
            names
                .filter(|it| it.contains(char::is_uppercase))
                .map(|it| (it, module)),
        );
    }

    let (mut errors, mut found) = (Vec::new(), BTreeSet::new());
    for (name, text) in files.iter().filter(|it| it.0 != "lib.rs") {
        let module = words(name).next().unwrap_or_default();
        found.insert(module);
        let higher = Vec::from_iter(layers.iter().take_while(|it| **it != module));

        let code = text.lines().filter(|it| !it.trim_start().starts_with("//"));
        let code = Vec::from_iter(code).join("\n");
        // With this many levels, a relative path reaches the crate's root.
        let code = code.replace(&"super::".repeat(name.split('/').count()), "crate::");

        for path in code.split("crate::").skip(1) {
            let count = if path.starts_with('{') { usize::MAX } else { 1 };
            let imported = words(path.split(';').next().unwrap_or_default()).take(count);
            for other in imported
                .filter_map(|it| homes.get(it))
                .filter(|it| higher.contains(it))
            {
                errors.push(format!(
                    "{name} imports '{other}', which is above '{module}'; \
                     pass the value in, or move the item down"
                ));
            }
        }
    }

    if found != BTreeSet::from_iter(layers.iter().copied()) || layers.len() > MODULES_MAX {
        errors.push(format!(
            "it has the modules {found:?}, but the layers {layers:?}; \
             they must be the same, and at most {MODULES_MAX}"
        ));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upward_imports_and_unlisted_modules_are_errors() {
        let count = |name: &str, text: &str| {
            let lib = "mod node;\npub use node::input::{Input, Output};";
            let files = [
                ("lib.rs", lib),
                ("node.rs", ""),
                ("view.rs", ""),
                (name, text),
            ];
            let files = BTreeMap::from(files.map(|it| (it.0.to_owned(), it.1.to_owned())));
            errors(&["node", "view"], &files).len()
        };
        assert_eq!(count("node/boot.rs", "use crate::view::View;"), 0);
        assert_eq!(
            count("view/a.rs", "// [`crate::Input`]\nuse super::Output;"),
            0
        );
        assert_eq!(count("view/a.rs", "use crate::node::Node;"), 1);
        assert_eq!(count("view/a.rs", "use crate::{Row,\n    Output};"), 1);
        assert_eq!(count("view/a.rs", "use super::super::node::Node;"), 1);
        assert_eq!(count("pause.rs", ""), 1);
    }

    #[test]
    fn the_ui_is_below_the_api_and_so_cannot_import_its_handlers() {
        let architecture = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
        let layers = diagram(&architecture, "web").unwrap();
        let files = [("lib.rs", ""), ("ui/nodes.rs", "use crate::api::node;")];
        let files = BTreeMap::from(files.map(|(name, text)| (name.to_owned(), text.to_owned())));
        assert!(errors(&layers, &files)[0].contains("imports 'api'"));
    }
}
