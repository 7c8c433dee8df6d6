//! Checks that the top-level modules of the larger crates are the listed ones, and import only lower ones.
//!
//! The check reads paths as text, in code that rustfmt has formatted. It does not see the call of a
//! method that a higher module adds to a type. Files of tests may import any module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::process::root;

const MODULES_MAX: usize = 15;
/// The crates whose layers are drawn in ARCHITECTURE.md.
const DRAWN: [&str; 3] = ["health", "service", "web"];
/// The crates whose layers are drawn in the comment of their root.
const DRAWN_IN_ROOT: [&str; 4] = ["cli", "config", "discovery", "notify"];
/// The layers that `agent/src/lib.rs` describes.
const AGENT: [&str; 6] = [
    "driver",
    "discover",
    "handle",
    "telemetry",
    "storage",
    "upgrade",
];
/// The names that the root of a crate can have.
const ROOTS: [&str; 2] = ["lib.rs", "main.rs"];
/// The inline modules of `health/src/lib.rs` that re-export a layer, each with that layer.
const FACADES: [(&str, &str); 2] = [("alerting", "alerts"), ("packet", "cluster")];

/// The text of each source file of a crate, by its path below `src`.
pub(super) type Files = BTreeMap<String, String>;

pub(crate) fn run() -> Result<()> {
    let architecture = fs::read_to_string(root().join("ARCHITECTURE.md"))?;
    for name in DRAWN {
        let layers = diagram(&architecture, name).context("in ARCHITECTURE.md")?;
        check(name, &layers, &files_of(name)?)?;
    }

    for name in DRAWN_IN_ROOT {
        let files = files_of(name)?;
        let comment = file_comment(root_of(&files));
        let layers = diagram(&comment, name).with_context(|| format!("in the root of {name}"))?;
        check(name, &layers, &files)?;
    }

    check("agent", &AGENT, &files_of("agent")?)
}

/// The modules in the diagram of a crate, highest first. Each line has a mark, a module and its description.
pub(super) fn diagram<'a>(markdown: &'a str, name: &str) -> Result<Vec<&'a str>> {
    let (_, rest) = markdown
        .split_once(&format!("```text\n{name}/src\n"))
        .with_context(|| format!("no diagram begins with '{name}/src'"))?;
    let lines = rest.lines().take_while(|line| *line != "```");
    Ok(lines
        .filter_map(|line| line.split_whitespace().nth(1))
        .collect())
}

/// The Markdown of the `//!` comment that begins a file.
pub(super) fn file_comment(source: &str) -> String {
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    Vec::from_iter(lines.map(str::trim)).join("\n")
}

pub(super) fn check(name: &str, layers: &[&str], files: &Files) -> Result<()> {
    let mut errors = errors(layers, files);
    // The root of `web` assembles the router, which its listeners use.
    if name != "web" {
        errors.extend(uses_of_root(files));
    }

    let subjects = subjects_of_api(files);
    if subjects > MODULES_MAX {
        errors.push(format!(
            "api/ has {subjects} subjects (limit: {MODULES_MAX}); add the route to an existing one"
        ));
    }
    ensure!(errors.is_empty(), "in {name}:\n  {}", errors.join("\n  "));
    Ok(())
}

fn subjects_of_api(files: &Files) -> usize {
    let below = files.keys().filter_map(|it| it.strip_prefix("api/"));
    below.filter(|it| !it.contains('/')).count()
}

pub(super) fn files_of(name: &str) -> Result<Files> {
    let folder = root().join(format!("crates/roundsman/{name}/src"));
    let mut files = Files::new();
    read(&folder, &folder, &mut files)?;
    Ok(files)
}

fn read(top: &Path, folder: &Path, files: &mut Files) -> Result<()> {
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

fn root_of(files: &Files) -> &str {
    let text = ROOTS.iter().find_map(|name| files.get(*name));
    text.expect("a crate has a root")
}

/// `layers` begins with the highest module.
fn errors(layers: &[&str], files: &Files) -> Vec<String> {
    let root = code(root_of(files));
    let homes = homes(layers, &root);

    let mut errors = Vec::new();
    for (module, _) in homes.iter().filter(|(_, name)| *name == "*") {
        errors.push(format!(
            "the root imports '{module}::*', which hides the module of each name; list the names"
        ));
    }

    let mut found = BTreeSet::new();
    for (file, text) in module_files(files) {
        let module = words(file).next().unwrap_or_default();
        found.insert(module);
        let higher = Vec::from_iter(layers.iter().take_while(|layer| **layer != module));

        for name in names_from_root(file, text) {
            if name == "*" {
                errors.push(format!("{file} imports all names of the root; list them"));
                continue;
            }

            let above = homes
                .iter()
                .find(|(home, known)| *known == name && higher.contains(&home));
            if let Some((other, _)) = above {
                errors.push(format!(
                    "{file} imports '{other}', which is above '{module}'; \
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

/// An error for each use of an item that the root itself defines. The root imports the modules, so
/// such an item would close a cycle.
fn uses_of_root(files: &Files) -> Vec<String> {
    let root = code(root_of(files));
    let defined = defined_names(&root);

    let mut errors = Vec::new();
    for (file, text) in module_files(files) {
        for name in names_from_root(file, text) {
            if defined.contains(&name.as_str()) {
                errors.push(format!(
                    "{file} imports '{name}' from the root, which is above all modules; \
                     move the item down"
                ));
            }
        }
    }
    errors
}

/// The name and text of each file, except for the root and the files of tests.
fn module_files(files: &Files) -> impl Iterator<Item = (&String, &String)> {
    files.iter().filter(|(file, _)| {
        let is_test = file
            .split('/')
            .any(|part| matches!(part, "tests" | "tests.rs"));
        !is_test && !ROOTS.contains(&file.as_str())
    })
}

/// `source` without the lines that are comments.
fn code(source: &str) -> String {
    let lines = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    Vec::from_iter(lines).join("\n")
}

/// `line` without `pub`, `pub(crate)` or the like at its start.
fn without_visibility(line: &str) -> &str {
    match line.split_once(' ') {
        Some((first, rest)) if first == "pub" || first.starts_with("pub(") => rest,
        _ => line,
    }
}

/// Each layer with each name by which the root reaches it: its own name, and those that the root
/// imports from it. A private import counts too, because all modules can use it.
fn homes<'a>(layers: &[&'a str], root: &'a str) -> Vec<(&'a str, &'a str)> {
    let mut homes = Vec::from_iter(layers.iter().map(|layer| (*layer, *layer)));
    homes.extend(FACADES.map(|(facade, layer)| (layer, facade)));

    // An import begins at the start of a line, and may span several.
    let line_starts = root.match_indices('\n').map(|(at, _)| at + 1);
    for start in line_starts.chain([0]) {
        let Some(tree) = without_visibility(&root[start..]).strip_prefix("use ") else {
            continue;
        };
        let tree = tree.split(';').next().unwrap_or_default();
        let tree = tree
            .trim_start_matches("crate::")
            .trim_start_matches("self::");

        for branch in branches(tree) {
            let module = first_name(branch);
            if layers.contains(&module) {
                let names = branch.split(',').filter_map(last_name);
                homes.extend(names.map(|name| (module, name)));
            }
        }
    }

    homes.sort_unstable();
    homes.dedup();
    homes
}

/// The names of the functions, types and constants that the root itself defines.
fn defined_names(root: &str) -> Vec<&str> {
    const KEYWORDS: [&str; 8] = [
        "async", "const", "enum", "fn", "static", "struct", "trait", "type",
    ];

    let items = root.lines().map(without_visibility).filter(|line| {
        let first = line.split(' ').next().unwrap_or_default();
        KEYWORDS.contains(&first)
    });
    items
        .filter_map(|line| words(line).find(|word| !KEYWORDS.contains(word)))
        .collect()
}

/// The names that a file looks up in the crate's root, with `*` for a glob.
fn names_from_root(file: &str, source: &str) -> Vec<String> {
    let code = with_absolute_paths(file, &code(source));
    let paths = code.split("crate::").skip(1);
    let names = paths.flat_map(branches).map(first_name);
    names.map(str::to_owned).collect()
}

/// Replaces each relative path that reaches the crate's root with `crate::`.
fn with_absolute_paths(file: &str, code: &str) -> String {
    let file_depth = file.trim_end_matches("/mod.rs").split('/').count();
    // The indentation of each inline module that is open.
    let mut open_modules = Vec::new();
    let mut lines = Vec::new();

    for line in code.lines() {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if without_visibility(content).starts_with("mod ") && content.ends_with('{') {
            open_modules.push(indent);
        } else if content == "}" && open_modules.last() == Some(&indent) {
            open_modules.pop();
        }

        let to_root = "super::".repeat(file_depth + open_modules.len());
        lines.push(line.replace(&to_root, "crate::"));
    }
    lines.join("\n")
}

/// The entries of the group `{a::{b, c}, d}` that begins `path`, or else `path` itself.
fn branches(path: &str) -> Vec<&str> {
    let Some(group) = path.strip_prefix('{') else {
        return vec![path];
    };

    let mut branches = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (at, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' if depth == 0 => {
                branches.push(&group[start..at]);
                start = at + 1;
            }
            '}' => {
                branches.push(&group[start..at]);
                break;
            }
            _ => {}
        }
    }
    branches
}

/// The first segment of a path, which may be `*`.
fn first_name(path: &str) -> &str {
    if path.trim_start().starts_with('*') {
        return "*";
    }
    words(path).next().unwrap_or_default()
}

/// The name that an import such as `a::b`, `a::{self}`, `a::b as c` or `a::*` introduces.
fn last_name(path: &str) -> Option<&str> {
    if path.contains('*') {
        return Some("*");
    }
    words(path).filter(|word| *word != "self").last()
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

    /// The errors of a crate with the layers `high` and `low`, if the lower one has this text.
    fn errors_of(root: &str, low: &str) -> Vec<String> {
        errors_with([("lib.rs", root), ("low.rs", low)])
    }

    fn errors_with(given: [(&str, &str); 2]) -> Vec<String> {
        errors(&["high", "low"], &files_with(given))
    }

    fn files_with(given: [(&str, &str); 2]) -> Files {
        let files = [("high.rs", ""), ("low.rs", "")].into_iter().chain(given);
        let files = files.map(|(name, text)| (name.to_owned(), text.to_owned()));
        files.collect()
    }

    #[test]
    fn a_name_that_the_root_imports_belongs_to_its_module() {
        for root in [
            "pub use high::name;",
            "mod high;\n\nuse high::name;",
            "pub(crate) use crate::high::inner::{\n    LIMIT, name,\n};",
            "pub use high::other as name;",
            "pub use high::{name::{self, Type}, other};",
            "pub use self::{low::other, high::name};",
        ] {
            let errors = errors_of(root, "fn f() { crate::name(); }");
            assert_eq!(errors.len(), 1, "{root}");
            assert!(errors[0].contains("imports 'high'"), "{root}");
        }
        assert_eq!(
            errors_of("pub use high::LIMIT;", "use crate::LIMIT;").len(),
            1
        );
    }

    #[test]
    fn only_the_first_segment_of_a_path_is_a_name_of_the_root() {
        let root = "pub use high::name;\npub use low::high::Type;\npub use external::other;";
        let low = "use crate::{low::{high, name}, Type, other};";
        assert!(errors_of(root, low).is_empty());
        assert_eq!(errors_of(root, "use crate::{low::{a, b}, name};").len(), 1);
    }

    #[test]
    fn the_root_of_a_binary_is_not_a_module() {
        let root = ("main.rs", "use high::Type;\nfn main() {}");
        assert!(errors_with([root, ("low.rs", "")]).is_empty());
        assert_eq!(errors_with([root, ("low.rs", "use crate::Type;")]).len(), 1);
    }

    #[test]
    fn what_the_root_defines_is_above_all_modules() {
        for root in [
            "pub const fn name() {}",
            "async fn name() {}",
            "pub(crate) type name = high::Type;",
        ] {
            let files = files_with([("lib.rs", root), ("low.rs", "use crate::name;")]);
            let errors = uses_of_root(&files);
            assert!(errors[0].contains("'name' from the root"), "{root}");
        }
    }

    #[test]
    fn a_glob_that_could_hide_an_upward_import_is_an_error() {
        for low in [
            "use crate::*;",
            "use super::*;",
            "use crate::{low::a, *};",
            "use crate::high::*;",
        ] {
            assert_eq!(errors_of("", low).len(), 1, "{low}");
        }
        assert_eq!(errors_of("pub use high::*;", "").len(), 1);
        assert!(errors_of("pub use external::*;", "use crate::low::inner::*;").is_empty());
    }

    #[test]
    fn a_relative_path_starts_at_the_module_that_contains_it() {
        assert!(errors_of("", "mod inner {\n    use super::*;\n}").is_empty());
        assert_eq!(
            errors_of("", "mod inner {\n    use super::super::high;\n}").len(),
            1
        );
        assert_eq!(errors_of("", "mod inner {\n}\nuse super::high;").len(), 1);
        assert_eq!(
            errors_with([("lib.rs", ""), ("low/mod.rs", "use super::high;")]).len(),
            1
        );
    }

    #[test]
    fn files_of_tests_may_import_any_module() {
        for file in ["tests.rs", "tests/a.rs", "low/tests.rs", "low/tests/a.rs"] {
            let errors = errors_with([("lib.rs", ""), (file, "use crate::{high, *};")]);
            assert!(errors.is_empty(), "{file}");
        }
    }

    #[test]
    fn the_comment_of_a_root_can_hold_the_diagram() {
        let root = "//! A crate.\n//!\n//! ```text\n//! a/src\n//! |  high  First\n//! v  low   Last\n//! ```\n\nmod high;";
        let comment = file_comment(root);
        assert_eq!(diagram(&comment, "a").unwrap(), ["high", "low"]);
        assert!(diagram(&comment, "b").is_err());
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
