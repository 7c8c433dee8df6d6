//! Restores the store, the history and the ledger of a stopped node from a backup.
//!
//! All new files are written and synced under other names first, so a full disk changes nothing. The renames that
//! follow lose nothing either, and a restore that was interrupted can be repeated.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use base::Origin;
use health::journal::Salvage;
use health::{ItemsAtRest, Key, Record};
use net::clock::Clock;
use redb::Database;
use thiserror::Error;

use super::amend::{self, Amendments, RestoredItems};
use super::file::{AT_ONCE, OpenError, RECORDS, Store, begin, open, path_in, remove_if_exists};
use super::reset::ResetTag;
use crate::storage::backup::{self, InvalidBackup, Pair};
use crate::storage::history::{RestoredHistory, StagedHistory, ledger};
use crate::storage::migrations;

#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// Whether to replace an existing store.
    pub is_forced: bool,
    /// Whether to rewrite the replicated entries under a new origin, and forget all others.
    pub resets_origins: bool,
    /// Chooses the items that must differ from those of the backup.
    pub amend: fn(RestoredItems) -> Amendments,
}

/// What a restore reads from the store that it replaces.
struct Replaced {
    journal: Salvage,
    items: ItemsAtRest,
}

#[derive(Debug)]
pub struct Restored {
    /// How many records of the store the backup held.
    pub records: u64,
    /// How many records of the journal were kept from the previous store; `None` if that was unreadable.
    pub journal: Option<usize>,
    pub history: RestoredHistory,
    /// How many of the backup's chunks the ledger lacked.
    pub chunks: usize,
    /// The tag of the reset of the origins, if one was requested.
    pub reset: Option<ResetTag>,
    /// The previous files, each with its new path.
    pub set_aside: Vec<(PathBuf, PathBuf)>,
}

/// Why a restore failed. The data directory still holds all that it held before.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error("{0}: {1}")]
    InvalidBackup(PathBuf, InvalidBackup),
    #[error("{0} is in use: stop its node first, or choose another directory with --data-dir")]
    InUse(PathBuf),
    /// The directory already contains data.
    #[error(
        "{path} already exists and contains {what}; use --force to replace it (the \
             current file is kept under another name)"
    )]
    Occupied {
        path: PathBuf,
        /// A description of its content.
        what: String,
    },
    #[error(transparent)]
    Directory(OpenError),
    #[error("cannot restore into {0}: {1}; nothing was changed")]
    Unwritable(PathBuf, String),
    /// The new files cannot be put in place.
    #[error("cannot replace the files in {0}: {1}; nothing was lost, so repeat the restore")]
    Unfinished(PathBuf, io::Error),
}

/// Restores the backup `from` into `directory`. An existing store is replaced only if that is forced,
/// and is then kept under another name. An existing history is merged with that of the backup.
///
/// # Errors
/// If the backup is invalid, a node uses the directory, or the directory already contains data.
pub fn restore(
    directory: &Path,
    from: &Path,
    options: RestoreOptions,
) -> Result<Restored, RestoreError> {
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
    let (held, replaced) = hold(directory, options.is_forced)?.unzip();
    let new = path.with_extension("redb.restored");
    let backup = read().map_err(invalid)?;
    let unwritable = |why: String| {
        drop(fs::remove_file(&new));
        RestoreError::Unwritable(directory.to_owned(), why)
    };
    let mut staged = StagedHistory::create(directory).map_err(|it| unwritable(it.to_string()))?;
    let filled = fill(&new, &staged, backup, replaced, options);
    let mut restored = filled.map_err(|it| unwritable(it.to_string()))?;
    let finished = staged.finish(Clock::start().wall());
    restored.history = finished.map_err(|it| unwritable(it.to_string()))?;

    // The store goes last, so that a restore that needed no `--force` can be repeated without it.
    let unfinished = |error| {
        drop(fs::remove_file(&new));
        RestoreError::Unfinished(directory.to_owned(), error)
    };
    migrations::repeat_at_next_start(directory).map_err(unfinished)?;
    restored.chunks = ledger::restore(directory, read().map_err(invalid)?).map_err(unfinished)?;
    if !matches!(restored.history, RestoredHistory::NotInBackup) {
        place_history(&staged, &mut restored.set_aside).map_err(unfinished)?;
    }
    // An unfinished rewrite of the old file does not apply to the new one.
    drop(fs::remove_file(path.with_added_extension("new")));
    let former = place(&new, &path, was_there).map_err(unfinished)?;
    restored.set_aside.extend(former);
    drop(held);
    Ok(restored)
}

/// Locks the directory by opening its store file, and reads that. Returns `None` if it is unreadable.
fn hold(directory: &Path, is_forced: bool) -> Result<Option<(Store, Replaced)>, RestoreError> {
    let path = path_in(directory);
    let occupied = |what: String| RestoreError::Occupied {
        path: path.clone(),
        what,
    };
    match open(directory) {
        Ok((store, records)) if records.is_empty() || is_forced => {
            let items = ItemsAtRest::new(records.iter().filter_map(ItemsAtRest::select));
            let journal = Salvage::of(records);
            Ok(Some((store, Replaced { journal, items })))
        }
        Ok((_, records)) => Err(occupied(format!("{} records", records.len()))),
        Err(OpenError::InUse(path)) => Err(RestoreError::InUse(path)),
        Err(OpenError::Corrupt { .. } | OpenError::Newer { .. }) if is_forced => Ok(None),
        Err(OpenError::Corrupt { .. }) => Err(occupied("damaged data".to_owned())),
        Err(OpenError::Newer { .. }) => Err(occupied("data from a newer version".to_owned())),
        Err(other) => Err(RestoreError::Directory(other)),
    }
}

/// Passes each record of the backup to its part, and writes the new store file.
fn fill(
    new: &Path,
    history: &StagedHistory,
    from: BufReader<File>,
    replaced: Option<Replaced>,
    options: RestoreOptions,
) -> Result<Restored, redb::Error> {
    let (mut salvage, replaced) = replaced.map(|it| (it.journal, it.items)).unzip();
    let replaced = replaced.unwrap_or_else(|| ItemsAtRest::new([]));
    remove_if_exists(new)?;
    let store = Store::closed(new);
    let database = store.open_at(new)?;
    fs::set_permissions(new, fs::Permissions::from_mode(0o600))?;
    begin(&database)?;
    let origin = fresh_origin()?;
    let mut waiting = vec![(Key::RESTORED.to_bytes(), Vec::new())];
    let mut replicated = Vec::new();
    let mut items = Vec::new();
    let mut records = 0;
    backup::read(from, |pair| {
        if let Some(at) = backup::history_offset(&pair.0) {
            return Ok(history.write(at, &pair.1)?);
        }
        if pair.0 == backup::LEDGER {
            return Ok(());
        }
        records += 1;
        if let Some(salvage) = &mut salvage {
            salvage.exclude(&pair.0, &pair.1);
        }
        match Key::from_bytes(&pair.0) {
            Some(key @ Key::Store(_)) => {
                let record = Record { key, value: pair.1 };
                items.extend(ItemsAtRest::select(&record));
                if options.resets_origins {
                    replicated.push(record);
                } else {
                    waiting.push((pair.0, record.value));
                }
            }
            _ => waiting.push(renumbered(pair, origin)),
        }
        if waiting.len() < AT_ONCE {
            Ok(())
        } else {
            insert(&database, &mut waiting)
        }
    })?;

    let items = ItemsAtRest::new(items);
    let amended = amend::records(&items, &replaced, options.amend, fresh_origin()?);
    if options.resets_origins {
        replicated.extend(amended);
    } else {
        waiting.extend(amended.into_iter().map(|it| (it.key.to_bytes(), it.value)));
    }

    let kept = salvage.map(Salvage::into_records);
    let journal = kept.as_ref().map(ExactSizeIterator::len);
    waiting.extend(kept.into_iter().flatten());
    insert(&database, &mut waiting)?;

    let reset = options
        .resets_origins
        .then(|| insert_rewritten(&database, replicated));
    Ok(Restored {
        reset: reset.transpose()?,
        records,
        journal,
        history: RestoredHistory::NotInBackup,
        chunks: 0,
        set_aside: Vec::new(),
    })
}

fn fresh_origin() -> io::Result<Origin> {
    getrandom::u64().map(Origin).map_err(io::Error::other)
}

/// Writes the records of the replicated store under a new origin. The tag replaces that of an earlier reset.
fn insert_rewritten(database: &Database, replicated: Vec<Record>) -> Result<ResetTag, redb::Error> {
    let origin = fresh_origin()?;
    let tag = ResetTag::new(origin);

    let mut waiting = vec![tag.record()];
    for Record { key, value } in health::reset_origins(replicated, origin) {
        waiting.push((key.to_bytes(), value));
        if waiting.len() >= AT_ONCE {
            insert(database, &mut waiting)?;
        }
    }
    insert(database, &mut waiting)?;
    Ok(tag)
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

pub(super) fn insert(database: &Database, pairs: &mut Vec<Pair>) -> Result<(), redb::Error> {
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

/// Replaces the history file. Its stand-in goes afterwards, when the new file holds that data.
fn place_history(
    staged: &StagedHistory,
    set_aside: &mut Vec<(PathBuf, PathBuf)>,
) -> io::Result<()> {
    set_aside.extend(place(&staged.new, &staged.path, staged.path.exists())?);
    if let Some(path) = staged.stand_in() {
        let former = path.with_added_extension("former");
        fs::rename(&path, &former)?;
        set_aside.push((path, former));
    }
    Ok(())
}

/// Replaces the old file with the new one. Returns the old path and the one under which that file is kept.
fn place(new: &Path, path: &Path, was_there: bool) -> io::Result<Option<(PathBuf, PathBuf)>> {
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
    fs::rename(new, path)?;
    File::open(directory)?.sync_all()?;
    Ok(was_there.then(|| (path.to_owned(), former)))
}
