//! Distinguishes a new data directory from one that has lost its store file.
//!
//! The database initializes an empty or missing file without an error, so a marker file records
//! that the directory has had a valid store.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

fn marker(store: &Path) -> PathBuf {
    store.with_extension("created")
}

pub(super) fn mark_created(store: &Path) {
    // This can fail on a full disk. `detect` then reports an empty file instead of refusing it.
    let _ = fs::File::create_new(marker(store));
}

/// Returns "empty" or "missing" if the node may start but has to report a loss.
///
/// # Errors
/// When a store file that was initialized is now empty.
pub(super) fn detect(store: &Path) -> Result<Option<&'static str>, &'static str> {
    match fs::metadata(store).map(|file| file.len()) {
        Ok(0) if marker(store).exists() => {
            Err("the file is empty, although the data directory was already initialized")
        }
        // An interrupted first start also leaves an empty file, so this one is not refused.
        Ok(0) => Ok(Some("empty")),
        // Moving the file away is the documented way to start over.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let was_marked = fs::remove_file(marker(store)).is_ok();
            // Older releases wrote no marker.
            let was_used = was_marked || store.with_file_name("history").exists();
            Ok(was_used.then_some("missing"))
        }
        Ok(_) | Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::{OpenError, open, path_in};
    use super::*;

    #[test]
    fn a_lost_store_file_is_not_taken_for_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, store) = (directory.path(), path_in(directory.path()));
        assert_eq!(detect(&store).unwrap(), None);
        drop(open(directory).unwrap());
        assert_eq!(detect(&store).unwrap(), None);

        for length in [fs::read(&store).unwrap().len(), 4_096, 1, 0] {
            fs::write(&store, vec![0; length]).unwrap();
            assert!(matches!(open(directory), Err(OpenError::Corrupt { .. })));
            assert!(fs::read(&store).unwrap() == vec![0; length]);
        }
        fs::remove_file(&store).unwrap();
        assert_eq!(detect(&store).unwrap(), Some("missing"));

        // A directory of an older release.
        fs::write(directory.join("history"), "").unwrap();
        assert_eq!(detect(&store).unwrap(), Some("missing"));
        fs::write(&store, "").unwrap();
        assert_eq!(detect(&store).unwrap(), Some("empty"));
        assert!(open(directory).is_ok());
    }
}
