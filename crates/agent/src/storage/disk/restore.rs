//! Restores the store and the history of a stopped node from a backup.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use base::Origin;
use health::Key;
use redb::Database;
use thiserror::Error;

use super::file::{AT_ONCE, OpenError, RECORDS, Store, begin, open, path_in, remove_if_exists};
use crate::storage::backup::{self, InvalidBackup, Pair};
use crate::storage::history;

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// How many records the backup held.
    pub records: u64,
    /// The new path of the previous store file.
    pub former: Option<PathBuf>,
}

/// Why nothing was restored. The data directory holds what it held before.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The backup is invalid.
    #[error("{0}: {1}")]
    InvalidBackup(PathBuf, InvalidBackup),
    /// A running node uses the directory.
    #[error("{0} is in use: stop its node first, or choose another directory with --data-dir")]
    InUse(PathBuf),
    /// The directory already contains data.
    #[error(
        "{path} already exists and contains {what}; use --force to replace it (the \
             current file is kept under another name)"
    )]
    Occupied {
        /// The store file.
        path: PathBuf,
        /// A description of its content.
        what: String,
    },
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(OpenError),
    /// The new file cannot be written.
    #[error("cannot write {path}: {why}; nothing was changed")]
    Unwritable {
        /// The new file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
}

/// Restores the backup `from` into `directory`. An existing store is replaced only if `is_forced`,
/// and is then kept under another name.
///
/// # Errors
/// If the backup is invalid, a node uses the directory, or the directory already contains data.
pub fn restore(directory: &Path, from: &Path, is_forced: bool) -> Result<Restored, RestoreError> {
    // Verify the backup before changing anything, so that a wrong file is the first error reported.
    let invalid = |error| RestoreError::InvalidBackup(from.to_owned(), error);
    let read = || {
        File::open(from)
            .map(BufReader::new)
            .map_err(InvalidBackup::from)
    };
    let whole = read().and_then(|file| backup::read(file, |_| Ok::<_, InvalidBackup>(())));
    whole.map_err(invalid)?;

    let path = path_in(directory);
    let was_there = path.exists();
    // Hold the lock until the end, so that no node can start in the meantime.
    let held = hold(directory, is_forced)?;
    let new = path.with_extension("redb.restored");
    let unwritable = |why: String| RestoreError::Unwritable {
        path: new.clone(),
        why,
    };
    let history = directory.join(history::FILE);
    let new_history = history.with_extension("restored");
    let filled = fill(&new, &new_history, read().map_err(invalid)?);
    let records = filled.map_err(|error| {
        drop(fs::remove_file(&new));
        drop(fs::remove_file(&new_history));
        unwritable(error.to_string())
    })?;
    // A backup without history leaves the existing file alone.
    if new_history.exists() {
        let placed = place(&new_history, &history, history.exists(), history::MIGRATING);
        placed.map_err(|error| unwritable(error.to_string()))?;
    }
    let placed = place(&new, &path, was_there, "new");
    let former = placed.map_err(|error| unwritable(error.to_string()))?;
    drop(held);
    Ok(Restored { records, former })
}

/// Locks the directory by opening its store file.
fn hold(directory: &Path, is_forced: bool) -> Result<Option<Store>, RestoreError> {
    let path = path_in(directory);
    let occupied = |what: String| RestoreError::Occupied {
        path: path.clone(),
        what,
    };
    match open(directory) {
        Ok((store, records)) if records.is_empty() || is_forced => Ok(Some(store)),
        Ok((_, records)) => Err(occupied(format!("{} records", records.len()))),
        Err(OpenError::InUse(path)) => Err(RestoreError::InUse(path)),
        Err(OpenError::Corrupt { .. } | OpenError::Newer { .. }) if is_forced => Ok(None),
        Err(OpenError::Corrupt { .. }) => Err(occupied("damaged data".to_owned())),
        Err(OpenError::Newer { .. }) => Err(occupied("data from a newer version".to_owned())),
        Err(other) => Err(RestoreError::Directory(other)),
    }
}

/// Writes the backup to a new store file and, if it has history, a new history file.
fn fill(new: &Path, new_history: &Path, from: BufReader<File>) -> Result<u64, redb::Error> {
    remove_if_exists(new)?;
    remove_if_exists(new_history)?;
    let history = File::create(new_history)?;
    history.set_permissions(fs::Permissions::from_mode(0o600))?;
    let store = Store::closed(new);
    let database = store.open_at(new)?;
    fs::set_permissions(new, fs::Permissions::from_mode(0o600))?;
    begin(&database)?;
    let origin = Origin(getrandom::u64().map_err(io::Error::other)?);
    let mut waiting = vec![(Key::RESTORED.to_bytes(), Vec::new())];
    let count = backup::read(from, |pair| {
        if let Some(at) = backup::history_offset(&pair.0) {
            return Ok(history.write_all_at(&pair.1, at)?);
        }
        waiting.push(renumbered(pair, origin));
        match waiting.len() < AT_ONCE {
            true => Ok(()),
            false => insert(&database, &mut waiting),
        }
    })?;
    insert(&database, &mut waiting)?;
    match history.metadata()?.len() {
        0 => fs::remove_file(new_history)?,
        _ => history.sync_all()?,
    }
    Ok(count)
}

/// Switches to a new origin, so that versions issued since the backup are not reused.
fn renumbered((key, value): Pair, origin: Origin) -> Pair {
    if key != Key::Origin.to_bytes() {
        return (key, value);
    }
    let counted = health::count_on_under(origin, &value);
    (key, counted.unwrap_or(value))
}

impl From<InvalidBackup> for redb::Error {
    fn from(error: InvalidBackup) -> Self {
        io::Error::other(error).into()
    }
}

fn insert(database: &Database, pairs: &mut Vec<Pair>) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        let mut table = write.open_table(RECORDS)?;
        for (key, value) in pairs.drain(..) {
            table.insert(key.as_slice(), value.as_slice())?;
        }
    }
    write.commit()?;
    Ok(())
}

/// Replaces the old file with the new one and keeps the old one under another name.
fn place(
    new: &Path,
    path: &Path,
    was_there: bool,
    unfinished: &str,
) -> io::Result<Option<PathBuf>> {
    let directory = path.parent().expect("the file has a parent directory");
    // A restore often runs as root while the node does not, so use the directory's owner.
    let owner = fs::metadata(directory)?;
    if fs::metadata(new)?.uid() != owner.uid() {
        chown(new, Some(owner.uid()), Some(owner.gid()))?;
    }
    let former = path.with_added_extension("former");
    if was_there {
        drop(fs::remove_file(&former));
        // Link instead of renaming, so that `path` exists at all times.
        fs::hard_link(path, &former).or_else(|_| fs::copy(path, &former).map(drop))?;
    }
    // An unfinished rewrite of the old file does not apply to the new one.
    drop(fs::remove_file(path.with_added_extension(unfinished)));
    fs::rename(new, path)?;
    File::open(directory)?.sync_all()?;
    Ok(was_there.then_some(former))
}
