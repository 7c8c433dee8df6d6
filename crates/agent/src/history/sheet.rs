//! The history file: fixed places, read and written where they lie.
//!
//! Nothing of it waits for the disk but its own thread; it is synced now and then, because whatever a
//! crash takes away costs those minutes and nothing else. Does not know what lies where.

use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use health::history::{Broken, MAGIC, Pages};

/// What a file says that was opened for reading only.
const EBADF: i32 = 9;

/// The file, or nothing where it can't be used.
#[derive(Debug)]
pub(super) struct Sheet {
    path: PathBuf,
    file: Option<File>,
    is_failing: bool,
}

impl Sheet {
    /// Opens the file of a data directory. One of another format is put aside.
    pub(super) fn open(directory: &Path) -> Self {
        let path = directory.join("history");
        // What can only be read is still told.
        let readable = |_| File::open(&path);
        let opened = aside(&path).and_then(|()| open(&path).or_else(readable));
        if let Err(error) = &opened {
            tracing::error!(%error, path = %path.display(), "the history file can't be used: uptime is told of this life of the node only");
        }
        Self {
            path,
            file: opened.ok(),
            is_failing: false,
        }
    }

    /// The same file, for syncing.
    pub(super) fn handle(&self) -> Option<File> {
        self.file.as_ref()?.try_clone().ok()
    }

    fn told<T>(&mut self, outcome: std::io::Result<T>) -> Result<T, Broken> {
        match &outcome {
            Err(error) if !self.is_failing => {
                tracing::error!(%error, path = %self.path.display(), "the history file can't be read or written: uptime has a gap until it can; checks go on");
            }
            Ok(_) if self.is_failing => tracing::info!("the history file works again"),
            Ok(_) | Err(_) => {}
        }
        self.is_failing = outcome.is_err();
        outcome.map_err(|_| Broken)
    }
}

fn open(path: &Path) -> std::io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    options.mode(0o600).open(path)
}

/// Moves a file that is not ours out of the way: its bytes would read as cells.
fn aside(path: &Path) -> std::io::Result<()> {
    let mut magic = [0; MAGIC.len()];
    let is_ours = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(file) => match file.read_exact_at(&mut magic, 0) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => file.metadata()?.len() == 0,
            read => read.map(|()| magic == *MAGIC)?,
        },
    };
    if is_ours {
        return Ok(());
    }
    let other = path.with_extension("other");
    tracing::warn!(path = %path.display(), to = %other.display(), "the history file has another format; it is put aside, and a new one begun");
    std::fs::rename(path, other)
}

impl Pages for Sheet {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let file = self.file.as_ref().ok_or(Broken)?;
        let mut done = 0;
        let outcome = loop {
            match file.read_at(&mut into[done..], at + done as u64) {
                Ok(0) => break Ok(()),
                Ok(count) => done += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => break Err(error),
            }
            if done == into.len() {
                break Ok(());
            }
        };
        into[done..].fill(0);
        if outcome.is_ok() {
            // Reading works from memory while a full disk takes no writes: it is no sign of health.
            return Ok(());
        }
        self.told(outcome)
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        let file = self.file.as_ref().ok_or(Broken)?;
        let mut outcome = file.write_all_at(bytes, at);
        // A disk that was read-only at the start may not be any more.
        if outcome
            .as_ref()
            .is_err_and(|error| error.raw_os_error() == Some(EBADF))
            && let Ok(again) = open(&self.path)
        {
            outcome = again.write_all_at(bytes, at);
            self.file = Some(again);
        }
        self.told(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_never_written_reads_as_zeros_and_what_was_is_there_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut sheet = Sheet::open(directory.path());
        sheet.write(0, MAGIC).expect("written");
        sheet.write(5_000_000, b"cell").expect("written");
        let mut sheet = Sheet::open(directory.path());
        let mut bytes = [7; 8];
        sheet.read(5_000_000, &mut bytes).expect("read");
        assert_eq!(&bytes, b"cell\0\0\0\0");
        sheet.read(1 << 40, &mut bytes).expect("read");
        assert_eq!(bytes, [0; 8]);
    }

    #[test]
    fn a_file_of_another_format_is_put_aside_and_not_lost() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("history");
        std::fs::write(&path, b"roundsman hist 2, from tomorrow").expect("written");
        let mut sheet = Sheet::open(directory.path());
        let mut magic = [1; 16];
        sheet.read(0, &mut magic).expect("read");
        assert_eq!(magic, [0; 16]);
        let kept = std::fs::read(path.with_extension("other")).expect("kept");
        assert!(kept.ends_with(b"tomorrow"));
    }

    #[test]
    fn a_directory_that_takes_no_file_breaks_nothing() {
        let mut sheet = Sheet::open(Path::new("/proc/nowhere"));
        assert_eq!(sheet.write(0, b"x"), Err(Broken));
        assert_eq!(sheet.read(0, &mut [0]), Err(Broken));
    }
}
