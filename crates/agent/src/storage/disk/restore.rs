//! A backup becomes the store and the history of a stopped node: all of it, or nothing changes.
//!
//! Does not know how a backup is written.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::Origin;
use health::Key;
use redb::Database;
use thiserror::Error;

use super::file::{AT_ONCE, OpenError, RECORDS, Store, begin, open, path_in};
use crate::storage::backup::{self, InvalidBackup, Pair};
use crate::storage::history;

/// What came of it.
#[derive(Debug)]
pub struct Restored {
    /// How many records the backup held.
    pub records: u64,
    /// Where the file lies that was there before.
    pub former: Option<PathBuf>,
}

/// Why nothing was restored. The data directory holds what it held before.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The backup is no good.
    #[error("{0}: {1}")]
    InvalidBackup(PathBuf, InvalidBackup),
    /// A node runs there.
    #[error(
        "{0} is in use: stop its node first, or name the directory of another one with --data-dir"
    )]
    InUse(PathBuf),
    /// There is something to lose.
    #[error(
        "{path} is there already, with {what}; --force puts the backup in its place and keeps it under another name"
    )]
    Occupied {
        /// The store file.
        path: PathBuf,
        /// What it holds.
        what: String,
    },
    /// The directory can't be used.
    #[error(transparent)]
    Directory(OpenError),
    /// The new file can't be written.
    #[error("can't write {path}: {why}; nothing was changed")]
    Unwritable {
        /// Which file.
        path: PathBuf,
        /// Why.
        why: String,
    },
}

/// Makes the backup `from` the store file of `directory`. What is there already stays, unless
/// `is_forced`; then it is kept beside it.
///
/// # Errors
/// When the backup is not whole, a node uses the directory, or there is something to lose.
pub fn restore(directory: &Path, from: &Path, is_forced: bool) -> Result<Restored, RestoreError> {
    // Read once before anything is touched: whoever mistakes a file hears of that first.
    let unusable = |error| RestoreError::InvalidBackup(from.to_owned(), error);
    let read = || {
        File::open(from)
            .map(BufReader::new)
            .map_err(InvalidBackup::from)
    };
    let whole = read().and_then(|file| backup::read(file, |_| Ok::<_, InvalidBackup>(())));
    whole.map_err(unusable)?;

    let path = path_in(directory);
    let was_there = path.exists();
    // Held until the end: a node that starts meanwhile finds the directory in use.
    let held = hold(directory, is_forced)?;
    let new = path.with_extension("redb.restored");
    let unwritable = |why: String| RestoreError::Unwritable {
        path: new.clone(),
        why,
    };
    let history = directory.join(history::FILE);
    let new_history = history.with_extension("restored");
    let filled = fill(&new, &new_history, read().map_err(unusable)?);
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

/// The directory's store file, open, so that nobody else can open it.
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
        Err(OpenError::Corrupt { .. }) => Err(occupied("damage".to_owned())),
        Err(OpenError::Newer { .. }) => Err(occupied("what a newer version wrote".to_owned())),
        Err(other) => Err(RestoreError::Directory(other)),
    }
}

/// Writes the backup to a new store file and, if it has history, a new history file.
fn fill(new: &Path, new_history: &Path, from: BufReader<File>) -> Result<u64, redb::Error> {
    for path in [new, new_history] {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
    }
    let history = File::create(new_history)?;
    history.set_permissions(fs::Permissions::from_mode(0o600))?;
    let store = Store {
        path: new.to_owned(),
        database: None,
        syncs: Arc::default(),
    };
    let database = store.open_at(new)?;
    fs::set_permissions(new, fs::Permissions::from_mode(0o600))?;
    begin(&database)?;
    let origin = Origin(getrandom::u64().map_err(io::Error::other)?);
    let mut waiting = Vec::new();
    let count = backup::read(from, |pair| {
        if let Some(at) = backup::history_offset(&pair.0) {
            return history
                .write_all_at(&pair.1, at)
                .map_err(|error| Failed(error.into()));
        }
        waiting.push(renumbered(pair, origin));
        match waiting.len() < AT_ONCE {
            true => Ok(()),
            false => insert(&database, &mut waiting),
        }
    })
    .map_err(|Failed(error)| error)?;
    insert(&database, &mut waiting).map_err(|Failed(error)| error)?;
    match history.metadata()?.len() {
        0 => fs::remove_file(new_history)?,
        _ => history.sync_all()?,
    }
    Ok(count)
}

/// Numbers that readers have seen since the backup must not come again for something else.
fn renumbered((key, value): Pair, origin: Origin) -> Pair {
    if key != Key::Origin.to_bytes() {
        return (key, value);
    }
    let counted = health::count_on_under(origin, &value);
    (key, counted.unwrap_or(value))
}

/// The database's error, or the backup's as one.
struct Failed(redb::Error);

impl From<InvalidBackup> for Failed {
    fn from(error: InvalidBackup) -> Self {
        Self(io::Error::other(error).into())
    }
}

fn insert(database: &Database, pairs: &mut Vec<Pair>) -> Result<(), Failed> {
    let mut try_insert = || -> Result<(), redb::Error> {
        let write = database.begin_write()?;
        {
            let mut table = write.open_table(RECORDS)?;
            for (key, value) in pairs.drain(..) {
                table.insert(key.as_slice(), value.as_slice())?;
            }
        }
        write.commit()?;
        Ok(())
    };
    try_insert().map_err(Failed)
}

/// Puts the new file in the place of the old one, which keeps another name.
fn place(
    new: &Path,
    path: &Path,
    was_there: bool,
    unfinished: &str,
) -> io::Result<Option<PathBuf>> {
    let directory = path.parent().expect("the store file lies in one");
    // Who restores is often root, and the node is not: the file is the directory's owner's.
    let owner = fs::metadata(directory)?;
    if fs::metadata(new)?.uid() != owner.uid() {
        chown(new, Some(owner.uid()), Some(owner.gid()))?;
    }
    let former = path.with_added_extension("former");
    if was_there {
        drop(fs::remove_file(&former));
        // A second name, so that at no moment there is none under the first.
        fs::hard_link(path, &former).or_else(|_| fs::copy(path, &former).map(drop))?;
    }
    // What an unfinished renewal of the old file left says nothing of this one.
    drop(fs::remove_file(path.with_added_extension(unfinished)));
    fs::rename(new, path)?;
    File::open(directory)?.sync_all()?;
    Ok(was_there.then_some(former))
}
