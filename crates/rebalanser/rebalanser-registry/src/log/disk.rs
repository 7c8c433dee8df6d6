//! Stores a server's log, vote and last snapshot in a crash-safe file.

use std::fs;
use std::ops::Bound::Unbounded;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use openraft::AnyError;
use redb::backends::FileBackend;
use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::health::Fsyncs;
use super::{Entry, LogId, Vote, lock};

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const ABOUT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("about");
const FORMAT: u32 = 1;
/// redb's default of 1 GiB would keep the whole file in memory.
const CACHE_BYTES: usize = 8 << 20;

/// One member's disk. Clones are the same file.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    database: Arc<Database>,
    fsyncs: Arc<Mutex<Fsyncs>>,
}

/// One change in a batch.
pub(super) enum Edit {
    Append(Entry),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to and including this one.
    Purge(LogId),
    Vote(Vote),
    /// An encoded snapshot.
    Snapshot(Vec<u8>),
}

/// A storage error. The engine stops the server on any such error.
type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Disk {
    /// Opens or makes the file, and reads the member's id or draws one.
    pub(super) fn open(path: &Path) -> Result<(Self, u64), Failure> {
        let database = create(path)?;
        let disk = Self {
            database: Arc::new(database),
            fsyncs: Arc::default(),
        };
        disk.write(|write| {
            write.open_table(LOG)?;
            write.open_table(ABOUT)?;
            Ok(())
        })?;

        match disk.read::<u32>("format")? {
            None => disk.keep("format", &FORMAT)?,
            Some(FORMAT) => {}
            Some(newer) => {
                return Err(format!(
                    "the data was written by a newer version (format {newer}, expected \
                         {FORMAT})"
                )
                .into());
            }
        }

        if let Some(id) = disk.read("id")? {
            return Ok((disk, id));
        }

        let mut random = [0; 8];
        getrandom::fill(&mut random)?;
        let id = u64::from_le_bytes(random);
        disk.keep("id", &id)?;
        Ok((disk, id))
    }

    /// Reads the value stored under `name`.
    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Failure> {
        let table = self.database.begin_read()?.open_table(ABOUT)?;
        let bytes = table.get(name)?;
        bytes.map(|bytes| decode(bytes.value())).transpose()
    }

    /// Keeps a value; it is on the disk when this returns.
    pub(super) fn keep<T: Serialize>(&self, name: &str, value: &T) -> Result<(), Failure> {
        let bytes = postcard::to_vec(value)?;
        self.write(|write| {
            write.open_table(ABOUT)?.insert(name, bytes.as_slice())?;
            Ok(())
        })
    }

    /// Applies the edits atomically, with one fsync.
    pub(super) fn commit(&self, edits: Vec<Edit>) -> Result<(), Failure> {
        self.write(|write| {
            let mut log = write.open_table(LOG)?;
            let mut about = write.open_table(ABOUT)?;
            for edit in edits {
                match edit {
                    Edit::Append(entry) => {
                        log.insert(entry.log_id.index, &*postcard::to_vec(&entry)?)?;
                    }
                    Edit::Truncate(from) => log.retain_in(from.., |_, _| false)?,
                    Edit::Purge(upto) => {
                        log.retain_in(..=upto.index, |_, _| false)?;
                        about.insert("purged", &*postcard::to_vec(&upto)?)?;
                    }
                    Edit::Vote(vote) => {
                        about.insert("vote", &*postcard::to_vec(&vote)?)?;
                    }
                    Edit::Snapshot(encoded) => {
                        about.insert("snapshot", &*encoded)?;
                    }
                }
            }
            Ok(())
        })
    }

    pub(super) fn fsyncs(&self) -> MutexGuard<'_, Fsyncs> {
        lock(&self.fsyncs)
    }

    fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let write = self.database.begin_write()?;
        let began = self.fsyncs().begin();
        let written = change(&write).and_then(|()| Ok(write.commit()?));
        self.fsyncs().end(began);
        written
    }

    /// The id of the newest entry.
    pub(super) fn last(&self) -> Result<Option<LogId>, Failure> {
        let table = self.database.begin_read()?.open_table(LOG)?;
        let Some((_, bytes)) = table.last()? else {
            return Ok(None);
        };
        Ok(Some(decode::<Entry>(bytes.value())?.log_id))
    }

    /// Reads entries until `budget` bytes are exceeded, but at least one.
    pub(super) fn entries(
        &self,
        range: impl RangeBounds<u64>,
        mut budget: usize,
    ) -> Result<Vec<Entry>, Failure> {
        let table = self.database.begin_read()?.open_table(LOG)?;
        let mut entries = Vec::new();
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        for row in table.range(bounds)? {
            let bytes = row?.1;
            entries.push(decode(bytes.value())?);
            budget = budget.saturating_sub(bytes.value().len());
            if budget == 0 {
                break;
            }
        }
        Ok(entries)
    }
}

/// Decodes a stored record. The library's errors alone do not say what has failed.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    let decoded = postcard::from_bytes(bytes);
    decoded.map_err(|error| format!("cannot decode a record of the log ({error})").into())
}

/// Opens the file, waiting for a server that was just stopped to close it.
fn create(path: &Path) -> Result<Database, DatabaseError> {
    let until = Instant::now() + Duration::from_secs(10);
    loop {
        empty_if_unfinished(path)?;
        match Database::builder().set_cache_size(CACHE_BYTES).create(path) {
            Err(DatabaseError::DatabaseAlreadyOpen) if Instant::now() < until => {
                thread::sleep(Duration::from_millis(20));
            }
            other => return other,
        }
    }
}

/// Empties an unfinished file. The server then gets a new id, as with an empty directory.
fn empty_if_unfinished(path: &Path) -> Result<(), DatabaseError> {
    if is_unfinished(path) {
        let file = FileBackend::new(fs::File::options().read(true).write(true).open(path)?);
        // Another process may be creating the file, or may have finished since.
        let is_in_use = matches!(file.try_lock_range(Unbounded, Unbounded), Ok(false));
        if !is_in_use && is_unfinished(path) {
            tracing::warn!(event = "log_file_empty", path = %path.display(), "the log file has no data; creating it again");
            file.set_len(0)?;
        }
    }
    Ok(())
}

/// Whether the file's creation was interrupted. redb sizes a new file to at most about 1 MiB, writes its header page
/// and only then its magic number, and refuses a file without one.
fn is_unfinished(path: &Path) -> bool {
    let is_blank = |bytes: Vec<u8>| {
        let pages = bytes.get(4_096..);
        pages.is_some_and(|pages| bytes[0] == 0 && pages.iter().all(|it| *it == 0))
    };
    fs::metadata(path).is_ok_and(|it| it.len() <= 2 << 20) && fs::read(path).is_ok_and(is_blank)
}

/// Runs blocking disk I/O outside the async runtime.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, AnyError> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| AnyError::error(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_creation_is_repeated_but_a_damaged_log_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let id = Disk::open(&path).unwrap().1;
        let mut bytes = fs::read(&path).unwrap();
        bytes[..9].fill(0);
        fs::write(&path, &bytes).unwrap();
        assert!(Disk::open(&path).is_err());
        assert!(fs::read(&path).unwrap() == bytes);

        bytes.truncate(4_096);
        bytes.resize(1_056_768, 0);
        fs::write(&path, &bytes).unwrap();
        assert_ne!(Disk::open(&path).unwrap().1, id);
    }
}
