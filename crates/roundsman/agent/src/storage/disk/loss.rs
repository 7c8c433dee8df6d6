//! Distinguishes a new data directory from one that has lost its store file.
//!
//! The database initializes an empty or missing file without an error, so a marker file records
//! that the directory has had a valid store.

use std::fs;
use std::io::ErrorKind;
use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};

use redb::StorageBackend;
use redb::backends::FileBackend;

/// The size of the database's header page.
const HEADER_BYTES: usize = 4_096;
/// The database creates a file of at most about half this size.
const NEW_BYTES_MAX: u64 = 2 << 20;

fn marker(store: &Path) -> PathBuf {
    store.with_extension("created")
}

pub(super) fn mark_created(store: &Path) {
    // This can fail on a full disk. `detect` then reports an empty file instead of refusing it.
    let _ = fs::File::create_new(marker(store));
}

/// Whether the creation of the store file was interrupted. The database sizes a new file, writes its header
/// page and only then its magic number, and refuses a file without one. Such a file holds no records.
fn is_unfinished(store: &Path) -> bool {
    let is_blank = |bytes: Vec<u8>| {
        let rest = bytes.get(HEADER_BYTES..);
        rest.is_some_and(|rest| bytes[0] == 0 && rest.iter().all(|it| *it == 0))
    };
    !marker(store).exists()
        && fs::metadata(store).is_ok_and(|it| it.len() <= NEW_BYTES_MAX)
        && fs::read(store).is_ok_and(is_blank)
}

/// Empties an unfinished store file, so that the database creates it again.
pub(super) fn empty_if_unfinished(store: &Path) -> Result<(), redb::Error> {
    if is_unfinished(store) {
        let file = FileBackend::new(fs::File::options().read(true).write(true).open(store)?);
        // Another process may be creating the file, or may have finished since.
        let is_in_use = matches!(file.try_lock_range(Unbounded, Unbounded), Ok(false));
        if !is_in_use && is_unfinished(store) {
            file.set_len(0)?;
        }
    }
    Ok(())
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
        Ok(_) if is_unfinished(store) => Ok(Some("empty")),
        // Moving the file away is the documented way to start over.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let was_marked = fs::remove_file(marker(store)).is_ok();
            // The marker may be missing, but a history file shows the same.
            let was_used = was_marked || store.with_file_name("history").exists();
            Ok(was_used.then_some("missing"))
        }
        Ok(_) | Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::super::file::{OpenError, Store, open, path_in};
    use super::*;

    #[test]
    fn a_store_whose_creation_was_interrupted_is_created_again() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, path) = (directory.path(), path_in(directory.path()));
        let interrupted = Store::closed(&path);
        interrupted.syncs.to_fail.store(1, Relaxed);
        assert!(interrupted.open_at(&path).is_err());
        assert!(redb::Database::create(&path).is_err());
        let other = fs::File::options().read(true).write(true).open(&path);
        let other = FileBackend::new(other.unwrap());
        assert!(other.try_lock_range(Unbounded, Unbounded).unwrap());
        assert!(matches!(open(directory), Err(OpenError::InUse(_))));
        assert!(is_unfinished(&path));
        drop(other);
        let (store, _) = open(directory).unwrap();
        assert!(store.database.is_some());
        drop(store);

        // A damaged header in front of other pages is different, even without the marker.
        fs::remove_file(marker(&path)).unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes[..HEADER_BYTES].fill(0);
        fs::write(&path, &bytes).unwrap();
        assert!(matches!(open(directory), Err(OpenError::Corrupt { .. })));
        assert!(fs::read(&path).unwrap() == bytes);
    }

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

        // A directory without the marker.
        fs::write(directory.join("history"), "").unwrap();
        assert_eq!(detect(&store).unwrap(), Some("missing"));
        fs::write(&store, "").unwrap();
        assert_eq!(detect(&store).unwrap(), Some("empty"));
        assert!(open(directory).is_ok());
    }
}
