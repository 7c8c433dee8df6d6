//! Opens, verifies, reads and rewrites the store file. Every open checks the whole file.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use health::{Key, Record, Write};
use redb::{Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition};
use thiserror::Error;

use super::backend::{Overlay, Syncs, Watched};
use super::{DEGRADED, loss};
use crate::storage::migrations::{self, MigrationError};

pub(super) const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");
pub(super) const ABOUT: TableDefinition<'_, &str, u64> = TableDefinition::new("about");
/// The format of our records; a file with a higher number is left alone.
pub(super) const FORMAT: u64 = 1;
/// The size of the database's page cache. Records are read only at startup, so it can be small.
const CACHE_BYTES: usize = 1 << 19;
/// The number of records per transaction in a rewrite, which bounds its memory use.
pub(super) const AT_ONCE: usize = 10_000;

/// Why the store file cannot be used. The file is never replaced.
#[derive(Debug, Error)]
pub enum OpenError {
    #[error("cannot create the data directory {path}: {source}; choose another with --data-dir")]
    Directory {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The data directory has a format that this version cannot use.
    #[error(transparent)]
    Format(#[from] MigrationError),
    #[error("{0} is in use by another process; give each node its own --data-dir")]
    InUse(PathBuf),
    #[error(
        "{path} has format {found}, but this version reads up to format {FORMAT}; the \
             file is unchanged. Upgrade roundsman or use another --data-dir"
    )]
    Newer {
        path: PathBuf,
        /// Its format.
        found: u64,
    },
    /// The file is damaged or is not a store file.
    #[error(
        "{path} is damaged or not a store file ({why}); it was not replaced. Restore it \
             from a backup, or move it away to start with an empty store"
    )]
    Corrupt {
        path: PathBuf,
        /// The database's error.
        why: String,
    },
    /// The file cannot be read or written.
    #[error("cannot open {path}: {why}")]
    Unreadable { path: PathBuf, why: String },
}

#[derive(Debug)]
pub struct Store {
    pub(super) path: PathBuf,
    /// `None` after a failed write, because the database must then be reopened.
    pub(super) database: Option<Database>,
    pub(super) syncs: Arc<Syncs>,
}

/// Opens or creates `directory/store.redb` and reads all records.
///
/// On a full or read-only disk, the records are still returned. The node then runs checks while the
/// writer retries.
///
/// # Errors
/// If the file cannot be used. It is never replaced.
pub fn open(directory: &Path) -> Result<(Store, Vec<Record>), OpenError> {
    std::fs::create_dir_all(directory).map_err(|source| OpenError::Directory {
        path: directory.to_owned(),
        source,
    })?;
    migrations::format_of(directory)?;
    let path = path_in(directory);
    let corrupt = |why: &str| OpenError::Corrupt {
        path: path.clone(),
        why: why.into(),
    };
    if let Some(how) = loss::detect(&path).map_err(corrupt)? {
        tracing::error!(event = "store_lost",
            path = %path.display(),
            "the store file is {how} in a data directory that was already initialized; creating a new one. Silences, statuses and targets created through the API are lost unless other nodes have them or a backup is restored"
        );
    }
    // The database may panic on a corrupt file. That is reported as an error, without a backtrace.
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let opened = catch_unwind(AssertUnwindSafe(|| open_checked(&path)));
    std::panic::set_hook(quiet);
    opened.unwrap_or_else(|_| Err(corrupt("inconsistent internal structure")))
}

pub fn path_in(directory: &Path) -> PathBuf {
    directory.join("store.redb")
}

fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn open_checked(path: &Path) -> Result<(Store, Vec<Record>), OpenError> {
    let mut store = Store::closed(path);
    // An unfinished rewrite means that the previous process did not trust the file.
    let is_suspect = store.new_path().exists();
    store.syncs.has_failed.store(is_suspect, Relaxed);

    let (database, records) = match store.open().and_then(checked) {
        Ok((database, records)) => (Some(database), records),
        Err(error) if is_unwritable(&error) => {
            let readable = store.open_read_only().and_then(checked);
            let (_, records) = readable.map_err(|_| explain(path, &error))?;
            tracing::error!(event = "store_write_failed", %error, path = %path.display(), "cannot write the store file; starting with its current content; {DEGRADED}");
            (None, records)
        }
        Err(error) => return Err(explain(path, &error)),
    };

    if let Some(database) = database {
        // Targets created through the API may contain passwords.
        let owner_only = std::fs::Permissions::from_mode(0o600);
        if let Err(error) = std::fs::set_permissions(path, owner_only) {
            tracing::warn!(event = "store_permissions_failed", %error, path = %path.display(), "cannot restrict the permissions of the store file");
        }
        loss::mark_created(path);
        store.database = (!is_suspect).then_some(database);
    }
    Ok((store, records))
}

/// Whether the error affects only writes.
fn is_unwritable(error: &redb::Error) -> bool {
    let redb::Error::Io(error) = error else {
        return false;
    };
    matches!(
        error.kind(),
        ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
            | ErrorKind::FileTooLarge
            | ErrorKind::ReadOnlyFilesystem
    )
}

/// Verifies the database's integrity and format, and reads its records.
fn checked(mut database: Database) -> Result<(Database, Vec<Record>), redb::Error> {
    if !database.check_integrity()? {
        tracing::warn!(event = "store_repaired", "the store file was repaired");
    }
    match format_of(&database)? {
        Some(found) if found > FORMAT => {
            return Err(redb::Error::UpgradeRequired(
                u8::try_from(found).unwrap_or(u8::MAX),
            ));
        }
        Some(_) => {}
        None => begin(&database)?,
    }
    let records = read_all(&database)?;
    Ok((database, records))
}

impl Store {
    pub(super) fn closed(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            database: None,
            syncs: Arc::default(),
        }
    }

    /// Commits `writes` together, before the writer thread runs, and returns all records.
    pub(crate) fn commit(&self, writes: Vec<Write>) -> Result<Vec<Record>, redb::Error> {
        let database = match &self.database {
            Some(database) => database,
            None => &self.reopen()?,
        };
        commit(
            database,
            &writes.into_iter().map(Write::into_bytes).collect(),
        )?;
        read_all(database)
    }

    fn open(&self) -> Result<Database, redb::Error> {
        loss::empty_if_unfinished(&self.path)?;
        self.open_at(&self.path)
    }

    /// Reopens the file after a failure, and initializes it if the disk was too full for that.
    pub(super) fn reopen(&self) -> Result<Database, redb::Error> {
        let database = self.open()?;
        if format_of(&database)?.is_none() {
            begin(&database)?;
        }
        Ok(database)
    }

    pub(super) fn open_at(&self, path: &Path) -> Result<Database, redb::Error> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false);
        let file = Watched::new(file.open(path)?, Arc::clone(&self.syncs));
        Ok(builder().create_with_backend(file)?)
    }

    /// Opens the file without modifying it. Writes stay in memory.
    fn open_read_only(&self) -> Result<Database, redb::Error> {
        let overlay = Overlay::new(File::open(&self.path)?)?;
        Ok(builder().create_with_backend(overlay)?)
    }

    /// Copies all records to a new file, which replaces the old one.
    ///
    /// After a failed sync, the kernel may drop the dirty pages and report the next sync as
    /// successful. Earlier commits are safe and the writer still holds the later writes, but the
    /// file's cached pages can no longer be trusted.
    pub(super) fn rewrite(&self) -> Result<Database, redb::Error> {
        let new_path = self.new_path();
        let old = self.open_read_only()?;
        remove_if_exists(&new_path)?;
        self.syncs.has_failed.store(false, Relaxed);
        let renewed = self.copy(&old, &new_path);
        if renewed.is_err() {
            self.syncs.has_failed.store(true, Relaxed);
        }
        renewed
    }

    fn copy(&self, old: &Database, new_path: &Path) -> Result<Database, redb::Error> {
        let new = self.open_at(new_path)?;
        let owner_only = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(new_path, owner_only)?;
        begin(&new)?;

        let from = old.begin_read()?.open_table(RECORDS)?;
        let mut rows = from.iter()?.peekable();
        while rows.peek().is_some() {
            let write = new.begin_write()?;
            {
                let mut table = write.open_table(RECORDS)?;
                for row in rows.by_ref().take(AT_ONCE) {
                    let (key, value) = row?;
                    table.insert(key.value(), value.value())?;
                }
            }
            write.commit()?;
        }

        std::fs::rename(new_path, &self.path)?;
        // A rename is durable only after the directory is synced.
        let directory = self
            .path
            .parent()
            .expect("the store file has a parent directory");
        File::open(directory)?.sync_all()?;
        Ok(new)
    }

    pub(super) fn new_path(&self) -> PathBuf {
        self.path.with_extension("redb.new")
    }
}

pub(super) fn remove_if_exists(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn explain(path: &Path, error: &redb::Error) -> OpenError {
    let path = path.to_owned();
    let why = error.to_string();
    match error {
        redb::Error::DatabaseAlreadyOpen => OpenError::InUse(path),
        redb::Error::UpgradeRequired(found) => OpenError::Newer {
            path,
            found: u64::from(*found),
        },
        redb::Error::Io(io)
            if !matches!(io.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            OpenError::Unreadable { path, why }
        }
        _ => OpenError::Corrupt { path, why },
    }
}

fn format_of(database: &Database) -> Result<Option<u64>, redb::Error> {
    let read = database.begin_read()?;
    match read.open_table(ABOUT) {
        Ok(about) => Ok(about.get("format")?.map(|format| format.value())),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn begin(database: &Database) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    write.open_table(ABOUT)?.insert("format", FORMAT)?;
    write.open_table(RECORDS)?;
    write.commit()?;
    Ok(())
}

/// Commits the latest value of each key. `None` deletes a record.
pub(super) fn commit(
    database: &Database,
    writes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>,
) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    // With one phase, damage to the last commit looks like a torn write after a crash, and the
    // database silently rolls back acknowledged writes.
    write.set_two_phase_commit(true);
    {
        let mut table = write.open_table(RECORDS)?;
        for (key, value) in writes {
            match value {
                Some(value) => drop(table.insert(key.as_slice(), value.as_slice())?),
                None => drop(table.remove(key.as_slice())?),
            }
        }
    }
    Ok(write.commit()?)
}

fn read_all(database: &Database) -> Result<Vec<Record>, redb::Error> {
    let table = database.begin_read()?.open_table(RECORDS)?;
    let mut records = Vec::with_capacity(usize::try_from(table.len()?).unwrap_or(0));
    for row in table.iter()? {
        let (key, value) = row?;
        if let Some(key) = Key::from_bytes(key.value()) {
            records.push(Record {
                key,
                value: value.value().to_vec(),
            });
        }
    }
    Ok(records)
}
