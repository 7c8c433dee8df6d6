//! Reads and writes the history file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use base::{Duration, Wall};
use history::{Broken, History, Pages, is_history};

use super::deferred::{Deferred, SHARED_MEMORY};
use crate::storage::backup::Piece;
use crate::storage::migrations;

pub(crate) const FILE: &str = "history";
/// The extension of the file that is written while the history file cannot be read.
pub(crate) const STAND_IN: &str = "new";
const LOG_EVERY: Duration = Duration::from_mins(10);

pub(super) fn load(path: &Path, wall: Wall, seed: u64) -> History {
    let mut pages = HistoryFile::open(path);
    let replacement = match is_history(&mut pages) {
        // The first write follows the creation at once, so an empty file was truncated.
        Ok(true) if pages.file.is_some() && pages.size() == 0 => pages,
        Ok(true) => {
            let pages = Deferred::open(pages, path, Path::new(SHARED_MEMORY));
            return History::new(Box::new(pages), wall, seed);
        }
        Ok(false) if fs::rename(path, path.with_extension("other")).is_ok() => {
            tracing::warn!(event = "history_format_unknown", path = %path.display(), "the history file has an unknown format and was renamed to history.other");
            HistoryFile::open(path)
        }
        // A file that cannot be read now must not be overwritten.
        Ok(false) | Err(Broken) => HistoryFile::open(&path.with_extension(STAND_IN)),
    };

    let mut history = History::new(Box::new(replacement), wall, seed);
    history.lost_file();
    history
}

/// The history file of a stopped node, for a backup; empty if there is none.
///
/// # Errors
/// If the file exists and cannot be opened.
pub fn at_rest(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<Piece>>> {
    let file = match File::open(migrations::history::latest(&directory.join(FILE))?) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        opened => Some(opened?),
    };
    let size = 1 << 20;
    Ok((0..).map_while(move |piece| {
        let mut bytes = Vec::new();
        match file.as_ref()?.take(size).read_to_end(&mut bytes) {
            Ok(0) => None,
            read => Some(read.map(|_| (piece * size, bytes))),
        }
    }))
}

/// A file that is opened for writing by the first write that succeeds in doing so.
#[derive(Debug, Default)]
pub(crate) struct HistoryFile {
    path: PathBuf,
    file: Option<File>,
    is_writable: bool,
    logged_at: Option<Instant>,
}

impl HistoryFile {
    pub(crate) fn open(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            ..Self::default()
        }
    }

    fn file(&mut self, is_write: bool) -> io::Result<&File> {
        if self.file.is_none() || is_write && !self.is_writable {
            let mut options = OpenOptions::new();
            options
                .read(true)
                .write(is_write)
                .create(is_write)
                .truncate(false)
                .mode(0o600);
            (self.file, self.is_writable) = (Some(options.open(&self.path)?), is_write);
        }
        Ok(self.file.as_ref().expect("it was just opened"))
    }

    fn failed(&mut self, error: &io::Error) -> Broken {
        if self.logged_at.is_none_or(|at| at.elapsed() > LOG_EVERY) {
            self.logged_at = Some(Instant::now());
            tracing::error!(event = "history_io_failed", %error, path = %self.path.display(), "cannot read or write the history file; new history is kept in memory; check the disk");
        }
        Broken
    }
}

impl Pages for HistoryFile {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let mut done = 0;
        while done < into.len() {
            match self
                .file(false)
                .and_then(|file| file.read_at(&mut into[done..], at + done as u64))
            {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::NotFound => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failed(&error)),
            }
        }
        into[done..].fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        let written = self
            .file(true)
            .and_then(|file| file.write_all_at(bytes, at));
        written.map_err(|error| self.failed(&error))
    }

    fn size(&self) -> u64 {
        let open = self.file.as_ref().map(File::metadata);
        let metadata = open.unwrap_or_else(|| fs::metadata(&self.path));
        metadata.map_or(0, |metadata| metadata.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_bytes_survive_and_the_rest_reads_as_zeros() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        HistoryFile::open(&path).write(5_000_000, b"cell").unwrap();
        let mut bytes = [7; 8];
        HistoryFile::open(&path)
            .read(5_000_000, &mut bytes)
            .unwrap();
        assert_eq!(&bytes, b"cell\0\0\0\0");
    }

    #[test]
    fn an_empty_or_unknown_file_is_reported_and_the_unknown_one_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        assert_eq!(load(&path, Wall(1), 1).totals().damaged, 0);
        for content in ["", "roundsman hist 3, from tomorrow"] {
            fs::write(&path, content).unwrap();
            let totals = load(&path, Wall(1), 1).totals();
            assert!(totals.damaged > 0 && totals.has_gap);
        }
        assert!(
            fs::read(path.with_extension("other"))
                .unwrap()
                .ends_with(b"tomorrow")
        );
    }
}
