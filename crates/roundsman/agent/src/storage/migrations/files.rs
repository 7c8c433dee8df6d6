//! Changes of files that either happen completely or not at all, and are durable once they return.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Replaces or creates `path`. `fill` writes the content to the empty file whose path it receives.
pub(super) fn replace(path: &Path, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new = path.with_added_extension("migrating");
    remove(&new)?;
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    #[cfg(test)]
    super::tests::may_crash();

    // A restore often runs as root while the node does not.
    let owner = fs::metadata(directory_of(path))?;
    if file.metadata()?.uid() == 0 && owner.uid() != 0 {
        // Root may lack this right in a container, where the node runs as the same user.
        let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
    }

    let filled = fill(&new).and_then(|()| file.sync_all());
    filled.inspect_err(|_| drop(fs::remove_file(&new)))?;
    #[cfg(test)]
    super::tests::may_crash();
    rename(&new, path)
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory_of(to)
}

/// Removes a file if it exists. Otherwise this succeeds even on a read-only disk.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        fs::remove_file(path)?;
        sync_directory_of(path)?;
    }
    Ok(())
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    #[cfg(test)]
    super::tests::may_crash();
    File::open(directory_of(path))?.sync_all()
}

fn directory_of(path: &Path) -> &Path {
    path.parent().expect("the file is in a data directory")
}
