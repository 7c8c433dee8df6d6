//! Checks that every file named in backticks in a comment or a page exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::process::root;

/// The kinds of file that are scanned and that may be named.
const KINDS: [&str; 3] = ["rs", "md", "tla"];

/// Fails when a file is named that does not exist.
pub(crate) fn run() -> Result<()> {
    let mut files = Vec::new();
    collect(&root(), &mut files)?;
    let known = files.iter().filter_map(|file| file.file_name()?.to_str());
    let known: BTreeSet<&str> = known.collect();
    let mut lost = Vec::new();
    for file in &files {
        let text = fs::read_to_string(file).with_context(|| file.display().to_string())?;
        let unknown = named(&text).filter(|name| !known.contains(name));
        lost.extend(unknown.map(|name| format!("{name} ({})", file.display())));
    }
    if lost.is_empty() {
        return Ok(());
    }
    bail!(
        "comments or docs refer to files that do not exist: {}",
        lost.join(", ")
    )
}

pub(crate) fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_none_or(|name| name.starts_with('.')) || path == root().join("target") {
            continue;
        }
        if path.is_dir() {
            collect(&path, files)?;
        } else if is_read(&path) {
            files.push(path);
        }
    }
    Ok(())
}

fn is_read(path: &Path) -> bool {
    let kind = path.extension().and_then(|kind| kind.to_str());
    kind.is_some_and(|kind| KINDS.contains(&kind))
}

/// The file names of all paths in backticks. `NAME` is a wildcard.
fn named(text: &str) -> impl Iterator<Item = &str> {
    let quoted = text
        .lines()
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    let is_path = |c: char| c.is_ascii_alphanumeric() || "_-./ ".contains(c);
    let paths = quoted.filter(move |path| path.chars().all(is_path) && is_read(Path::new(path)));
    let names = paths.filter_map(|path| Path::new(path).file_name()?.to_str());
    names.filter(|name| !name.starts_with('.') && !name.contains("NAME"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_in_backticks_with_a_known_extension_are_file_names() {
        // Written without backticks, because this file is checked too.
        let text = "see 'a/b.rs', 'c d.rs' and 'x.md'\nnot 'fn main()', e.rs, 'b/NAME.rs'";
        let text = &text.replace('\'', "`");
        assert_eq!(named(text).collect::<Vec<_>>(), ["b.rs", "c d.rs", "x.md"]);
    }
}
