//! The store file as it was at one commit, for a backup while the node writes on.
//!
//! Does not know who wants it, or what a record means.

use std::io;
use std::path::Path;

use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable};

use super::file::{OpenError, RECORDS, Store, open, path_in};
use crate::storage::backup::{Pair, Piece, history_record};

/// All records as they were at one commit. As long as it lives, the file keeps what they take.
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

    /// Writes the records and the history as a backup, and returns its number of records.
    ///
    /// # Errors
    /// When the file can't be read any more, or `out` takes nothing.
    pub fn write(
        &self,
        history: impl Iterator<Item = io::Result<Piece>>,
        out: impl io::Write,
    ) -> io::Result<u64> {
        let rows = self.0.iter().map_err(io::Error::other)?;
        let pairs = rows.map(|row| -> io::Result<Pair> {
            let (key, value) = row.map_err(io::Error::other)?;
            Ok((key.value().to_vec(), value.value().to_vec()))
        });
        crate::storage::backup::write(
            pairs.chain(history.map(|piece| piece.map(history_record))),
            out,
        )
    }
}

/// What the data directory of a node that does not run holds, with the file that it is read from;
/// `None` when there is no store file.
///
/// # Errors
/// When a node uses it, or the file is damaged.
pub fn at_rest(directory: &Path) -> Result<Option<(Store, Snapshot)>, OpenError> {
    if !path_in(directory).exists() {
        return Ok(None);
    }
    let (store, _) = open(directory)?;
    let snapshot = match &store.database {
        Some(database) => Snapshot::of(database).map_err(|error| error.to_string()),
        None => Err("it can't be written".to_owned()),
    };
    let snapshot = snapshot.map_err(|why| OpenError::Unreadable {
        path: path_in(directory),
        why,
    })?;
    Ok(Some((store, snapshot)))
}
