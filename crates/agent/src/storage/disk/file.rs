//! The store file as a database: opened, checked, read whole, written anew.
//!
//! Does not know when anything is written.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use health::{Key, Record};
use redb::{Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition};
use thiserror::Error;

use super::backend::{Overlay, Syncs, Watched};
use super::loss;

pub(super) const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");
pub(super) const ABOUT: TableDefinition<'_, &str, u64> = TableDefinition::new("about");
/// The format of our records; a file with a higher number is left alone.
pub(super) const FORMAT: u64 = 1;
/// What the database may keep in memory.
const CACHE_BYTES: usize = 4 << 20;
/// Records that one transaction takes when the file is written anew: they wait in memory.
pub(super) const AT_ONCE: usize = 10_000;

/// Why the store file can't be used. The file was not replaced.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory can't be made.
    #[error("can't make the data directory {path}: {source}; choose another with --data-dir")]
    Directory {
        /// Which directory.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// Another process has it open.
    #[error("{0} is in use by another process; give each node a --data-dir of its own")]
    InUse(PathBuf),
    /// A newer version wrote it.
    #[error(
        "{path} has format {found}, this version reads up to {FORMAT}; it was left as it is. Upgrade roundsman, or start with another --data-dir"
    )]
    Newer {
        /// Which file.
        path: PathBuf,
        /// Its format.
        found: u64,
    },
    /// It is damaged, or not ours.
    #[error(
        "{path} is damaged or not a store file ({why}); it was not replaced. Restore it from a backup, or move it away to start with nothing"
    )]
    Corrupt {
        /// Which file.
        path: PathBuf,
        /// What the database said.
        why: String,
    },
    /// It can't be read or written.
    #[error("can't open {path}: {why}")]
    Unreadable {
        /// Which file.
        path: PathBuf,
        /// Why.
        why: String,
    },
}

/// The store file, open.
#[derive(Debug)]
pub struct Store {
    pub(super) path: PathBuf,
    /// None while it can't be written: a database that could not write must be opened anew.
    pub(super) database: Option<Database>,
    pub(super) syncs: Arc<Syncs>,
}

/// Opens `directory/store.redb`, makes it if it is not there, and reads all records.
///
/// A disk that can be read but not written, because it is full or was taken back to read-only, gives
/// what it holds: the node checks on, and the writer tries again.
///
/// # Errors
/// When the file can't be used. It was not replaced.
pub fn open(directory: &Path) -> Result<(Store, Vec<Record>), OpenError> {
    std::fs::create_dir_all(directory).map_err(|source| OpenError::Directory {
        path: directory.to_owned(),
        source,
    })?;
    let path = path_in(directory);
    if let Some(how) = loss::detect(&path)? {
        tracing::error!(
            path = %path.display(),
            "the store file is {how} in a data directory that has been used; creating a new one. Silences, statuses and targets created through the API are lost unless other nodes have them or a backup is restored"
        );
    }
    // The database asserts its invariants; on damaged bytes an assertion is a finding, not a bug.
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let opened = catch_unwind(AssertUnwindSafe(|| open_checked(&path)));
    std::panic::set_hook(quiet);
    opened.unwrap_or_else(|_| {
        Err(OpenError::Corrupt {
            path,
            why: "its structure contradicts itself".into(),
        })
    })
}

pub(super) fn path_in(directory: &Path) -> PathBuf {
    directory.join("store.redb")
}

fn builder() -> redb::Builder {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn open_checked(path: &Path) -> Result<(Store, Vec<Record>), OpenError> {
    let mut store = Store {
        path: path.to_owned(),
        database: None,
        syncs: Arc::default(),
    };
    // A process that ended while it wrote the file anew did not trust it.
    let is_doubtful = store.new_path().exists();
    store.syncs.has_failed.store(is_doubtful, Relaxed);
    let (database, records) = match store.open().and_then(checked) {
        Ok((database, records)) => (Some(database), records),
        Err(error) if is_unwritable(&error) => {
            let readable = store.open_aside().and_then(checked);
            let (_, records) = readable.map_err(|_| explain(path, &error))?;
            tracing::error!(%error, path = %path.display(), "the store file can't be written: the node starts with what it holds; API writes are refused, a restart would forget what comes");
            (None, records)
        }
        Err(error) => return Err(explain(path, &error)),
    };
    if let Some(database) = database {
        // API-made targets may hold passwords: the file is its owner's alone.
        let owner_only = std::fs::Permissions::from_mode(0o600);
        if let Err(error) = std::fs::set_permissions(path, owner_only) {
            tracing::warn!(%error, path = %path.display(), "can't make the store file private");
        }
        loss::mark_created(path);
        store.database = (!is_doubtful).then_some(database);
    }
    Ok((store, records))
}

/// Whether the disk takes no writes, while it may well be read.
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

/// The database with its records, if it is whole and of a format that this version reads.
fn checked(mut database: Database) -> Result<(Database, Vec<Record>), redb::Error> {
    if !database.check_integrity()? {
        tracing::warn!("the store file was repaired");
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
    fn open(&self) -> Result<Database, redb::Error> {
        self.open_at(&self.path)
    }

    /// Opens the file again after a failure; it may never have had room for its first page.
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
        let file = Watched::new(file.open(path)?, Arc::clone(&self.syncs))?;
        Ok(builder().create_with_backend(file)?)
    }

    /// Opens what the file holds without writing to it; what is written is lost.
    fn open_aside(&self) -> Result<Database, redb::Error> {
        let overlay = Overlay::new(File::open(&self.path)?)?;
        Ok(builder().create_with_backend(overlay)?)
    }

    /// Writes all that the file holds to a new one, which takes its place.
    ///
    /// After a sync that failed, the kernel may have dropped what it could not write, and calls the
    /// next sync a success. What was synced before is safe, and what came since is still held by the
    /// writer; only the file's own pages can't be trusted any more.
    pub(super) fn renew(&self) -> Result<Database, redb::Error> {
        let new_path = self.new_path();
        let old = self.open_aside()?;
        match std::fs::remove_file(&new_path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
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
        // The new name is on disk once its directory is.
        let directory = self.path.parent().expect("the store file lies in one");
        File::open(directory)?.sync_all()?;
        Ok(new)
    }

    pub(super) fn new_path(&self) -> PathBuf {
        self.path.with_extension("redb.new")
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
