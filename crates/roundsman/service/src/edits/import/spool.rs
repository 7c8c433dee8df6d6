//! Holds an upload in the data directory while it is read. The system's temporary directory may be in memory.
//!
//! SQLite opens a database by its name, so the file has one. It is deleted when it is dropped, or after a
//! crash by the next boot.

use std::io::{self, Write as _};
use std::path::Path;

use agent::handle::NodeHandle;
use config_reader::message;
use tempfile::NamedTempFile;

use crate::error::{Error, ErrorKind};

const PREFIX: &str = ".upload-";
/// An upload leaves as much space free as it takes, within these bounds.
const RESERVE_MIN: u64 = 16 << 20;
const RESERVE_MAX: u64 = 512 << 20;
/// More unwritten data would delay the node's own commits.
const SYNC_EVERY: u64 = 32 << 20;

/// Deletes the uploads that a crash has left, and allows new ones. The node must have locked `data_dir`.
pub fn prepare(handle: &NodeHandle, data_dir: &Path) {
    for entry in std::fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
    handle.init_upload_dir(data_dir.to_owned());
}

/// A file that only the node's user can read. Its methods block.
#[derive(Debug)]
pub struct Spool {
    file: NamedTempFile,
    length: u64,
}

impl Spool {
    /// Fails at once if there is no room for the `announced` number of bytes.
    pub fn create(handle: &NodeHandle, announced: u64) -> Result<Self, Error> {
        let starting = || {
            Error::new(
                ErrorKind::Unavailable,
                message!("the node is starting").with_advice("try again"),
            )
        };
        let directory = handle.upload_dir().ok_or_else(starting)?;
        let file = NamedTempFile::with_prefix_in(PREFIX, directory).map_err(|it| failure(&it))?;
        let spool = Self { file, length: 0 };
        spool.require_room(announced).map_err(|it| failure(&it))?;
        Ok(spool)
    }

    /// Adds `bytes`, unless the disk would become too full for the node.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.write(bytes).map_err(|it| failure(&it))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let before = self.length;
        self.require_room(bytes.len() as u64)?;
        self.file.write_all(bytes)?;
        self.length += bytes.len() as u64;
        if before / SYNC_EVERY < self.length / SYNC_EVERY {
            self.file.as_file().sync_data()?;
        }
        Ok(())
    }

    fn require_room(&self, more: u64) -> io::Result<()> {
        let disk = rustix::fs::fstatvfs(self.file.as_file())?;
        let reserve = (self.length + more).clamp(RESERVE_MIN, RESERVE_MAX);
        // Some file systems report no size.
        if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < more + reserve {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

fn failure(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::new(
            ErrorKind::Full,
            message!("the node's disk has too little free space for this file").with_advice(
                "free some, or run `roundsman import kuma kuma.db --apply`, which sends only \
                 the settings",
            ),
        ),
        _ => Error::new(
            ErrorKind::Internal,
            format!("cannot store the upload in the data directory: {error}"),
        ),
    }
}
