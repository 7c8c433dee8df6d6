//! Brings a data directory to the only format that the rest of the code knows.
//!
//! The file `format` holds the number of `STEPS` that are done. A directory without it is new, has just been
//! restored, or comes from release 0.5.0 or earlier.
//!
//! A step recognizes what it has to convert, so repeating it changes nothing. It writes and syncs a new file before
//! that replaces the old one, or commits one transaction. A crash therefore loses nothing. To add a step, append
//! it to the list.
//!
//! The decoders that the steps need are in `history::migrations` and `health/src/node/migrations.rs`.
//! `service::migrations` converts buckets to the ledger, which needs the peers.

mod files;
pub(crate) mod history;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use base::{Origin, Wall};
use health::{Key, Record};
use thiserror::Error;

use crate::storage::disk::Store;
use crate::storage::history::FILE as HISTORY;

const FORMAT_FILE: &str = "format";

type Step = fn(&mut Directory<'_>) -> io::Result<()>;

/// The steps, each with the format that it results in.
const STEPS: [(u32, Step); 3] = [
    (1, convert_history),
    (2, add_missing_history),
    (3, convert_standalone_records),
];

/// The format of this version's data directories.
const FORMAT: u32 = STEPS[STEPS.len() - 1].0;

/// Why a data directory cannot be used. Nothing in it is lost.
#[derive(Debug, Error)]
pub enum MigrationError {
    #[error(
        "{directory} has format {found}, but this version reads up to format {FORMAT}; the directory is \
         unchanged. Upgrade roundsman, or restore the backup from before the upgrade into an empty directory"
    )]
    Newer {
        directory: PathBuf,
        /// Its format.
        found: u32,
    },
    #[error(
        "cannot read the format of the data directory from {0}: {1}; repair the file, or delete it if \
         no newer version has used the directory"
    )]
    Unreadable(PathBuf, String),
    #[error(
        "cannot convert {directory} to format {format}: {source}; nothing was lost. Free up space or \
         repair the disk, and start the node again"
    )]
    Failed {
        directory: PathBuf,
        /// The step's format.
        format: u32,
        source: io::Error,
    },
}

/// A data directory whose store is open, which keeps other processes out.
#[derive(Debug)]
pub struct Directory<'a> {
    pub path: &'a Path,
    pub store: &'a Store,
    /// The store's records, which the steps keep up to date.
    pub records: &'a mut Vec<Record>,
    pub node: &'a Arc<str>,
    /// A new origin, for writes to the replicated store.
    pub origin: Origin,
    pub now: Wall,
}

/// Runs the steps that the directory lacks. Call this before anything else reads its files or records.
///
/// # Errors
/// If the directory has a newer format, or a step fails.
pub fn run(mut directory: Directory<'_>) -> Result<(), MigrationError> {
    let found = format_of(directory.path)?;
    for (format, step) in STEPS.into_iter().filter(|(format, _)| *format > found) {
        step(&mut directory).map_err(|source| MigrationError::Failed {
            directory: directory.path.to_owned(),
            format,
            source,
        })?;

        // An unreadable history may still need its conversion, so the next start repeats the steps.
        if !history::is_readable(&directory.path.join(HISTORY)) {
            continue;
        }

        // A node must start on a full disk, and the next start may repeat the step.
        let path = directory.path.join(FORMAT_FILE);
        if let Err(error) = files::replace(&path, |new| fs::write(new, format!("{format}\n"))) {
            tracing::warn!(event = "data_format_unwritten", %error, path = %path.display(), "cannot record the format of the data directory; check the disk");
        }
    }
    Ok(())
}

/// The format of a data directory, unless it is newer than this version's.
pub(crate) fn format_of(directory: &Path) -> Result<u32, MigrationError> {
    let path = directory.join(FORMAT_FILE);
    let unreadable =
        |why: &dyn fmt::Display| MigrationError::Unreadable(path.clone(), why.to_string());
    let found = match fs::read_to_string(&path) {
        Ok(text) => text.trim().parse().map_err(|why| unreadable(&why))?,
        Err(error) if error.kind() == ErrorKind::NotFound => 0,
        Err(error) => return Err(unreadable(&error)),
    };
    if found > FORMAT {
        let directory = directory.to_owned();
        return Err(MigrationError::Newer { directory, found });
    }
    Ok(found)
}

/// Call this before a restore replaces any file, because a backup may hold the records of any format.
pub(crate) fn repeat_at_next_start(directory: &Path) -> io::Result<()> {
    files::remove(&directory.join(FORMAT_FILE))
}

fn convert_history(directory: &mut Directory<'_>) -> io::Result<()> {
    history::upgrade(&directory.path.join(HISTORY), directory.now)
}

/// A backup of format 1 has no history, and neither had a node that stored no members. The node must not report
/// that file as lost.
fn add_missing_history(directory: &mut Directory<'_>) -> io::Result<()> {
    let path = directory.path.join(HISTORY);
    let has = |key: Key| directory.records.iter().any(|record| record.key == key);
    let never_had_one = has(Key::RESTORED) || has(Key::Origin) && !has(Key::Members);
    if never_had_one && !path.try_exists()? {
        history::create(&path, directory.now)?;
    }
    Ok(())
}

fn convert_standalone_records(directory: &mut Directory<'_>) -> io::Result<()> {
    let writes =
        health::convert_standalone_records(directory.records, directory.node, directory.origin);
    if !writes.is_empty() {
        *directory.records = directory.store.commit(writes).map_err(io::Error::other)?;
        tracing::info!(
            event = "store_migrated",
            "the records of the store file were converted"
        );
    }
    Ok(())
}
