//! Reads and writes the history file, and migrates older formats.
//!
//! A file in format 1 keeps its name for a week beside its conversion, so that a rollback finds it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use base::{Duration, Wall};
use health::history::{Broken, Format, History, Pages};

use super::deferred::{Deferred, SHARED_MEMORY};
use crate::storage::backup::Piece;

pub(crate) const FILE: &str = "history";
/// The extension of a converted file until it is complete.
pub(super) const MIGRATING: &str = "new";
/// The extension of a complete conversion while the original is kept.
pub(super) const CONVERTED: &str = "converted";
/// The extension of the file with the checksum that the original had when it was converted.
pub(super) const ORIGINAL_SUM: &str = "original-sum";
const KEEP_ORIGINAL_FOR: Duration = Duration::from_hours(7 * 24);
const LOG_EVERY: Duration = Duration::from_mins(10);

/// Opens the history, and returns whether [`finish_migration`] is due once all of it is written.
pub(super) fn load(path: &Path, wall: Wall, seed: u64) -> (History, bool) {
    let path = &settle_conversion(path);
    let mut pages = HistoryFile::open(path);
    let open = |pages: HistoryFile| History::new(Box::new(pages), wall, seed);
    let beside = || HistoryFile::open(&path.with_extension(MIGRATING));

    let replacement = match Format::of(&mut pages) {
        // The first write follows the creation at once, so an empty file was truncated.
        Ok(Format::Current) if pages.file.is_some() && pages.size() == 0 => pages,
        Ok(Format::Current) => {
            let pages = Deferred::open(pages, path, Path::new(SHARED_MEMORY));
            return (History::new(Box::new(pages), wall, seed), false);
        }
        Ok(Format::One) => {
            let mut history = open(beside());
            let is_whole = history.import(&mut pages).is_ok();
            if !is_whole {
                tracing::error!(event = "history_migration_failed", path = %path.display(), "cannot convert all of the history file; check the disk and restart the node");
            }
            return (history, is_whole);
        }
        Ok(Format::Unknown) if fs::rename(path, path.with_extension("other")).is_ok() => {
            tracing::warn!(event = "history_format_unknown", path = %path.display(), "the history file has an unknown format and was renamed to history.other");
            HistoryFile::open(path)
        }
        // A file that cannot be read now must not be overwritten.
        Ok(Format::Unknown) | Err(Broken) => beside(),
    };

    let mut history = open(replacement);
    history.lost_file();
    (history, false)
}

fn checksum(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut sum = ring::digest::Context::new(&ring::digest::SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sum.finish().as_ref().to_vec()),
            count => sum.update(&buffer[..count]),
        }
    }
}

/// The conversion of `path`, unless an older release or a restore has written that since.
pub(super) fn conversion_of(path: &Path) -> Option<PathBuf> {
    let converted = Some(path.with_extension(CONVERTED)).filter(|it| it.exists())?;
    let before = fs::read(path.with_extension(ORIGINAL_SUM));
    let now = checksum(path);
    let is_outdated = matches!((before, now), (Ok(before), Ok(now)) if before != now);
    (!is_outdated).then_some(converted)
}

/// Returns the file to use. A conversion replaces its original after a week. After a rollback, the
/// original is imported into it again, which keeps what both releases have recorded.
fn settle_conversion(path: &Path) -> PathBuf {
    let sum = path.with_extension(ORIGINAL_SUM);
    if let Some(converted) = conversion_of(path) {
        let made = fs::metadata(&sum).and_then(|it| it.modified());
        let is_proven = made.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > KEEP_ORIGINAL_FOR));
        if !is_proven || fs::rename(&converted, path).is_err() {
            return converted;
        }
    }
    let converted = path.with_extension(CONVERTED);
    // Neither file usually exists.
    let _ = if converted.exists() && Format::of(&mut HistoryFile::open(path)) == Ok(Format::One) {
        fs::rename(converted, path.with_extension(MIGRATING))
    } else {
        fs::remove_file(converted)
    };
    let _ = fs::remove_file(sum);
    path.to_owned()
}

/// The file that a node writes once it has loaded `path`.
pub(super) fn in_use(path: &Path) -> PathBuf {
    let converted = Some(path.with_extension(CONVERTED)).filter(|it| it.exists());
    converted.unwrap_or_else(|| path.to_owned())
}

/// Marks the conversion of a format 1 file as complete. After a failure, the next start tries again.
pub(super) fn finish_migration(path: &Path) {
    let new = path.with_extension(MIGRATING);
    let sum = path.with_extension(ORIGINAL_SUM);
    match checksum(path)
        .and_then(|bytes| fs::write(&sum, bytes))
        .and_then(|()| {
            [&sum, &new]
                .into_iter()
                .try_for_each(|it| File::open(it)?.sync_all())
        })
        .and_then(|()| fs::rename(&new, path.with_extension(CONVERTED)))
    {
        Ok(()) => {
            tracing::info!(event = "history_migrated", path = %path.display(), "the history file was converted to format 2")
        }
        Err(error) => {
            tracing::error!(event = "history_migration_failed", %error, path = %path.display(), "cannot complete the converted history file")
        }
    }
}

/// The history file of a stopped node, for a backup; empty if there is none.
///
/// # Errors
/// If the file exists and cannot be opened.
pub fn at_rest(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<Piece>>> {
    let path = directory.join(FILE);
    let file = match File::open(conversion_of(&path).unwrap_or(path)) {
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
pub(super) struct HistoryFile {
    path: PathBuf,
    file: Option<File>,
    is_writable: bool,
    logged_at: Option<Instant>,
}

impl HistoryFile {
    pub(super) fn open(path: &Path) -> Self {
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
        // A conversion is renamed while it is open.
        let open = self.file.as_ref().map(File::metadata);
        let metadata = open.unwrap_or_else(|| fs::metadata(&self.path));
        metadata.map_or(0, |metadata| metadata.len())
    }
}

#[cfg(test)]
mod tests {
    use health::history::Input;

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
        assert_eq!(load(&path, Wall(1), 1).0.totals().damaged, 0);
        for content in ["", "roundsman hist 3, from tomorrow"] {
            fs::write(&path, content).unwrap();
            let totals = load(&path, Wall(1), 1).0.totals();
            assert!(totals.damaged > 0 && totals.has_gap);
        }
        assert!(
            fs::read(path.with_extension("other"))
                .unwrap()
                .ends_with(b"tomorrow")
        );
    }

    #[test]
    fn a_second_upgrade_keeps_what_was_recorded_before_the_rollback() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, "roundsman hist 1").unwrap();
        let (mut history, _) = load(&path, Wall(1), 1);
        finish_migration(&path);
        history.handle(base::Time::ZERO, Wall(1), Input::Running(true));
        history.handle(base::Time::ZERO, Wall(1), Input::Checkpoint);
        assert!(load(&path, Wall(2), 1).0.totals().last_run.is_some());
        fs::write(&path, "roundsman hist 1\0").unwrap();
        let (history, is_migrating) = load(&path, Wall(2), 1);
        assert!(is_migrating && history.totals().last_run.is_some());
    }

    #[test]
    fn a_format_1_file_stays_for_a_week_beside_its_conversion() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, "roundsman hist 1").unwrap();
        let (history, is_migrating) = load(&path, Wall(1), 1);
        assert!(is_migrating && history.totals().unwritten == 0);
        assert_eq!(fs::read(&path).unwrap(), b"roundsman hist 1");
        finish_migration(&path);
        let backed_up = at_rest(directory.path()).unwrap().next().unwrap().unwrap();
        assert!(backed_up.1.starts_with(b"roundsman hist 2"));
        assert!(!load(&path, Wall(1), 1).1, "a restart uses the conversion");
        assert_eq!(fs::read(&path).unwrap(), b"roundsman hist 1");

        fs::write(&path, "roundsman hist 1").unwrap();
        assert!(!load(&path, Wall(1), 1).1, "a copy is no change");
        fs::write(&path, "roundsman hist 1\0").unwrap();
        assert!(load(&path, Wall(1), 1).1, "a rollback has written it");
        finish_migration(&path);
        let long_ago = std::time::SystemTime::now() - Duration::from_hours(8 * 24);
        let sum = File::open(path.with_extension(ORIGINAL_SUM)).unwrap();
        sum.set_modified(long_ago).unwrap();
        assert!(!load(&path, Wall(1), 1).1);
        assert!(fs::read(&path).unwrap().starts_with(b"roundsman hist 2"));
    }
}
