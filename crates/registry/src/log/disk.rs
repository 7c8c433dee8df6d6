//! Stores a server's log, vote and last snapshot in a crash-safe file.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    AnyError, Entry, LogId, LogState, OptionalSend, RaftLogReader, StorageError, StorageIOError,
    Vote,
};
use redb::{
    Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Types;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const ABOUT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("about");
const FORMAT: u32 = 1;
/// The target size of one append request, which must arrive within its timeout on a slow link.
const APPEND_BYTES: usize = 256 << 10;
/// redb's default of 1 GiB would keep the whole file in memory.
const CACHE_BYTES: usize = 8 << 20;

/// One member's disk. Clones are the same file.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    database: Arc<Database>,
}

/// A storage error. The engine stops the server on any such error.
type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Disk {
    /// Opens or makes the file, and reads the member's id or draws one.
    pub(super) fn open(path: &Path) -> Result<(Self, u64), Failure> {
        let database = create(path)?;
        let disk = Self {
            database: Arc::new(database),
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
        Ok(bytes
            .map(|bytes| postcard::from_bytes(bytes.value()))
            .transpose()?)
    }

    /// Keeps a value; it is on the disk when this returns.
    pub(super) fn keep<T: Serialize>(&self, name: &str, value: &T) -> Result<(), Failure> {
        let bytes = postcard::to_stdvec(value)?;
        self.write(|write| {
            write.open_table(ABOUT)?.insert(name, bytes.as_slice())?;
            Ok(())
        })
    }

    fn write(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let write = self.database.begin_write()?;
        change(&write)?;
        Ok(write.commit()?)
    }

    /// The id of the newest entry, even if that entry was purged.
    pub(super) fn last_or_purged(&self) -> Result<Option<LogId<u64>>, Failure> {
        Ok(self.last()?.max(self.read("purged")?))
    }

    fn last(&self) -> Result<Option<LogId<u64>>, Failure> {
        let table = self.database.begin_read()?.open_table(LOG)?;
        let Some((_, bytes)) = table.last()? else {
            return Ok(None);
        };
        Ok(Some(
            postcard::from_bytes::<Entry<Types>>(bytes.value())?.log_id,
        ))
    }

    /// Reads entries until `budget` bytes are exceeded, but at least one.
    fn entries(
        &self,
        range: impl RangeBounds<u64>,
        mut budget: usize,
    ) -> Result<Vec<Entry<Types>>, Failure> {
        let table = self.database.begin_read()?.open_table(LOG)?;
        let mut entries = Vec::new();
        for row in table.range(range)? {
            let bytes = row?.1;
            entries.push(postcard::from_bytes(bytes.value())?);
            budget = budget.saturating_sub(bytes.value().len());
            if budget == 0 {
                break;
            }
        }
        Ok(entries)
    }
}

/// Opens the file, waiting for a server that was just stopped to close it.
fn create(path: &Path) -> Result<Database, DatabaseError> {
    let until = Instant::now() + Duration::from_secs(10);
    loop {
        match Database::builder().set_cache_size(CACHE_BYTES).create(path) {
            Err(DatabaseError::DatabaseAlreadyOpen) if Instant::now() < until => {
                thread::sleep(Duration::from_millis(20));
            }
            other => return other,
        }
    }
}

/// Runs blocking disk I/O outside the async runtime.
pub(super) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, AnyError> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| AnyError::error(error.to_string()))
}

impl RaftLogReader<Types> for Disk {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry<Types>>, StorageError<u64>> {
        let disk = self.clone();
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        let read = aside(move || disk.entries(range, usize::MAX)).await;
        Ok(read.map_err(StorageIOError::read_logs)?)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry<Types>>, StorageError<u64>> {
        let disk = self.clone();
        let read = aside(move || disk.entries(start..end, APPEND_BYTES)).await;
        Ok(read.map_err(StorageIOError::read_logs)?)
    }
}

impl RaftLogStorage<Types> for Disk {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<u64>> {
        let disk = self.clone();
        let read = aside(move || Ok((disk.read("purged")?, disk.last()?))).await;
        let (purged, last) = read.map_err(StorageIOError::read_logs)?;
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: last.or(purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), StorageError<u64>> {
        let (disk, vote) = (self.clone(), *vote);
        let kept = aside(move || disk.keep("vote", &vote)).await;
        Ok(kept.map_err(StorageIOError::write_vote)?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, StorageError<u64>> {
        let disk = self.clone();
        let read = aside(move || disk.read("vote")).await;
        Ok(read.map_err(StorageIOError::read_vote)?)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let disk = self.clone();
        let entries: Vec<_> = entries.into_iter().collect();
        let append = move |write: &WriteTransaction| {
            let mut table = write.open_table(LOG)?;
            for entry in &entries {
                table.insert(entry.log_id.index, postcard::to_stdvec(entry)?.as_slice())?;
            }
            Ok(())
        };
        match aside(move || disk.write(append)).await {
            Ok(()) => callback.log_io_completed(Ok(())),
            Err(error) => {
                callback.log_io_completed(Err(io::Error::other(error.to_string())));
                Err(StorageIOError::write_logs(error))?;
            }
        }
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> Result<(), StorageError<u64>> {
        let disk = self.clone();
        let remove = move |write: &WriteTransaction| {
            write
                .open_table(LOG)?
                .retain_in(from.index.., |_, _| false)?;
            Ok(())
        };
        let removed = aside(move || disk.write(remove)).await;
        Ok(removed.map_err(StorageIOError::write_logs)?)
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Result<(), StorageError<u64>> {
        let disk = self.clone();
        let remove = move |write: &WriteTransaction| {
            write
                .open_table(LOG)?
                .retain_in(..=upto.index, |_, _| false)?;
            let bytes = postcard::to_stdvec(&upto)?;
            write
                .open_table(ABOUT)?
                .insert("purged", bytes.as_slice())?;
            Ok(())
        };
        let removed = aside(move || disk.write(remove)).await;
        Ok(removed.map_err(StorageIOError::write_logs)?)
    }
}
