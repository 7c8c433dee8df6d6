//! Checksums of the specs and configurations that TLC last accepted.
//!
//! TLC is deterministic and reads only a configuration and its module, so CI checks a configuration
//! again only if one of the two has changed.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;

const FILE: &str = "checked.sha256";

/// Returns whether all `files` in `folder` have the checksums that [`record`] stored.
pub(super) fn is_current(folder: &Path, files: &[String]) -> Result<bool> {
    let recorded = fs::read_to_string(folder.join(FILE)).unwrap_or_default();
    let is_recorded = |line| recorded.lines().any(|known| known == line);
    Ok(checksums(folder, files)?.lines().all(is_recorded))
}

/// Replaces the stored checksums with those of `files`.
pub(super) fn record(folder: &Path, files: &[String]) -> Result<()> {
    let path = folder.join(FILE);
    fs::write(&path, checksums(folder, files)?).with_context(|| path.display().to_string())
}

fn checksums(folder: &Path, files: &[String]) -> Result<String> {
    let files: BTreeSet<&String> = files.iter().collect();
    process::read(Command::new("sha256sum").args(files).current_dir(folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_or_edited_file_is_checked_again() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let files = ["A.tla", "A_one.cfg", "A_two.cfg"].map(str::to_owned);
        for file in &files {
            fs::write(folder.join(file), "text").unwrap();
        }
        assert!(!is_current(folder, &files[..2]).unwrap());
        record(folder, &files[..2]).unwrap();
        assert!(is_current(folder, &files[..2]).unwrap());
        assert!(!is_current(folder, &files).unwrap());
        fs::write(folder.join("A.tla"), "edited").unwrap();
        assert!(!is_current(folder, &files[..2]).unwrap());
    }
}
