//! A consistent snapshot of the store file, for a backup while the node keeps writing.

use std::io;
use std::path::Path;

use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable};

use super::file::{OpenError, RECORDS, Store, open, path_in};
use crate::storage::backup::{self, LEDGER, Pair, Piece, history_record};

/// All records as of one commit. The file cannot reuse their pages until this is dropped.
pub struct Snapshot(ReadOnlyTable<&'static [u8], &'static [u8]>);

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Snapshot")
    }
}

impl Snapshot {
    pub(super) fn of(database: &Database) -> Result<Self, redb::Error> {
        Ok(Self(database.begin_read()?.open_table(RECORDS)?))
    }

    /// Writes the records, the history and the ledger as a backup, and returns its number of records.
    ///
    /// # Errors
    /// If reading the file or writing to `out` fails.
    pub fn write(
        &self,
        history: impl Iterator<Item = io::Result<Piece>>,
        ledger: impl Iterator<Item = io::Result<Vec<u8>>>,
        out: impl io::Write,
    ) -> io::Result<u64> {
        let rows = self.0.iter().map_err(io::Error::other)?;
        let pairs = rows.map(|row| -> io::Result<Pair> {
            let (key, value) = row.map_err(io::Error::other)?;
            Ok((key.value().to_vec(), value.value().to_vec()))
        });
        let history = history.map(|piece| piece.map(history_record));
        let ledger = ledger.map(|chunks| Ok((LEDGER.to_vec(), chunks?)));
        backup::write(pairs.chain(history).chain(ledger), out)
    }
}

/// Opens the store of a stopped node and takes a snapshot. Returns `None` if there is no store
/// file.
///
/// # Errors
/// If a node uses the file or it is damaged.
pub fn at_rest(directory: &Path) -> Result<Option<(Store, Snapshot)>, OpenError> {
    if !path_in(directory).exists() {
        return Ok(None);
    }
    let (store, _) = open(directory)?;
    let snapshot = match &store.database {
        Some(database) => Snapshot::of(database).map_err(|error| error.to_string()),
        None => Err("the file is not writable".to_owned()),
    };
    let snapshot = snapshot.map_err(|why| OpenError::Unreadable {
        path: path_in(directory),
        why,
    })?;
    Ok(Some((store, snapshot)))
}
