//! Prepares the history file of a restore: the backup's history, merged with what the data directory holds.
//!
//! The existing files are only migrated and read. The caller replaces them once the new file is complete and synced.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base::Wall;
use history::{Broken, Merged, Pages, merge};

use super::file::{FILE, STAND_IN};
use crate::storage::migrations;

#[derive(Debug)]
pub enum RestoredHistory {
    /// The backup has none, so the data directory keeps its own, if it has any.
    NotInBackup,
    /// The data directory had none.
    Copied,
    /// The backup was merged with these files.
    Merged(Vec<PathBuf>, Merged),
}

/// The temporary files of a restore, which are deleted when this is dropped.
#[derive(Debug)]
pub(crate) struct StagedHistory {
    /// The history file of the data directory.
    pub(crate) path: PathBuf,
    /// The file that replaces it.
    pub(crate) new: PathBuf,
    /// The backup's history while it is being merged.
    backup: PathBuf,
    file: File,
}

fn create(path: &Path) -> io::Result<File> {
    // An interrupted restore may have left the file.
    let _ = fs::remove_file(path);
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create_new(true);
    options.mode(0o600).open(path)
}

impl StagedHistory {
    pub(crate) fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join(FILE);
        let new = path.with_extension("restored");
        Ok(Self {
            file: create(&new)?,
            backup: path.with_extension("backup-part"),
            new,
            path,
        })
    }

    /// Adds a piece of the backup's history.
    pub(crate) fn write(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, at)
    }

    /// The file that a node has written while it could not read its history file, if there is one.
    pub(crate) fn stand_in(&self) -> Option<PathBuf> {
        Some(self.path.with_extension(STAND_IN)).filter(|it| it.exists())
    }

    /// The existing files with history.
    fn sources(&self) -> Vec<PathBuf> {
        let has_content = |path: &PathBuf| fs::metadata(path).is_ok_and(|it| it.len() > 0);
        let main = self.path.exists().then(|| self.path.clone());
        main.into_iter()
            .chain(self.stand_in().filter(has_content))
            .collect()
    }

    /// Completes [`Self::new`] once all pieces are written.
    pub(crate) fn finish(&mut self, now: Wall) -> io::Result<RestoredHistory> {
        if self.file.metadata()?.len() == 0 {
            return Ok(RestoredHistory::NotInBackup);
        }
        migrations::history::upgrade(&self.path, now)?;
        migrations::history::upgrade_copy(&self.new, now)?;
        self.file = File::open(&self.new)?;

        let sources = self.sources();
        let restored = if sources.is_empty() {
            RestoredHistory::Copied
        } else {
            let merged = self.merge(&sources, now)?;
            RestoredHistory::Merged(sources, merged)
        };
        self.file.sync_all()?;
        Ok(restored)
    }

    fn merge(&mut self, sources: &[PathBuf], now: Wall) -> io::Result<Merged> {
        fs::rename(&self.new, &self.backup)?;
        let backup = std::mem::replace(&mut self.file, create(&self.new)?);
        let open = |path: &PathBuf| {
            let named = |why: io::Error| io::Error::other(format!("{}: {why}", path.display()));
            Ok(pages(File::open(path).map_err(named)?, None))
        };
        let existing = sources.iter().map(open).collect::<io::Result<_>>()?;
        let error = Arc::new(OnceLock::new());
        let new = pages(self.file.try_clone()?, Some(Arc::clone(&error)));
        merge(new, pages(backup, None), existing, now).map_err(|Broken| {
            let why = "the merged history is unreadable or has too many targets";
            io::Error::other(error.get().map_or(why, String::as_str).to_owned())
        })
    }
}

impl Drop for StagedHistory {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.new);
        let _ = fs::remove_file(&self.backup);
    }
}

#[derive(Debug)]
struct MergeFile {
    file: File,
    /// Takes the first error of a write. Without it, the file is a source, and refuses writes.
    write_error: Option<Arc<OnceLock<String>>>,
}

fn pages(file: File, write_error: Option<Arc<OnceLock<String>>>) -> Box<dyn Pages> {
    Box::new(MergeFile { file, write_error })
}

impl Pages for MergeFile {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let mut done = 0;
        while done < into.len() {
            match self.file.read_at(&mut into[done..], at + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return Err(Broken),
            }
        }
        into[done..].fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        let first_error = self.write_error.as_ref().ok_or(Broken)?;
        self.file.write_all_at(bytes, at).map_err(|error| {
            first_error.get_or_init(|| error.to_string());
            Broken
        })
    }

    fn size(&self) -> u64 {
        self.file.metadata().map_or(0, |it| it.len())
    }
}
