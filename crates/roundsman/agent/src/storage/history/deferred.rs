//! Defers routine writes to the history file, to spare flash storage.
//!
//! Any write changes the file's modification time, for which a journaling file system writes about 12 kB. The
//! routine writes of five minutes are therefore made together. Meanwhile they are kept in a *log* in shared
//! memory, which outlives a crashed process, and the next process applies it. Without shared memory, nothing is
//! deferred.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use base::{Duration, hash64};
use history::{BLOCK, Broken, Pages};

pub(super) const SHARED_MEMORY: &str = "/dev/shm";
const DEFER_FOR: Duration = Duration::from_mins(5);
/// Writes are not deferred for this long after the start or an urgent write. They mostly share its journal
/// transaction, and a shutdown leaves no log behind.
const DIRECT_FOR: Duration = Duration::from_secs(4);
const BLOCKS_MAX: usize = 1_024;
/// A record of the log has a block's offset, the fingerprint of what it replaces, the block and a checksum.
const RECORD: usize = 8 + 8 + BLOCK + 8;

#[derive(Debug)]
struct Pending {
    /// The position of the block's record in the log.
    index: usize,
    replaces: u64,
    block: Vec<u8>,
}

/// The history file at `path`, with the blocks that have yet to be written to it.
#[derive(Debug)]
pub(super) struct Deferred<P> {
    file: P,
    path: PathBuf,
    log_directory: PathBuf,
    log: Option<File>,
    log_path: Option<PathBuf>,
    /// By offset.
    pending: BTreeMap<u64, Pending>,
    /// The time within which writes are deferred.
    from: Instant,
    until: Instant,
}

impl<P: Pages> Deferred<P> {
    /// Applies the log of a crashed process, unless the file has changed since.
    pub(super) fn open(file: P, path: &Path, log_directory: &Path) -> Self {
        let now = Instant::now();
        let mut this = Self {
            file,
            path: path.to_owned(),
            log_directory: log_directory.to_owned(),
            log: None,
            log_path: None,
            pending: BTreeMap::new(),
            from: now,
            until: now,
        };
        this.pending = this.read_log().unwrap_or_default();
        this.commit();
        this
    }

    /// The path of the log, and the owner of the history file.
    fn locate_log(&self) -> io::Result<(PathBuf, u32)> {
        let file = fs::metadata(&self.path)?;
        let name = format!("roundsman-history-{:x}-{:x}", file.dev(), file.ino());
        Ok((self.log_directory.join(name), file.uid()))
    }

    fn read_log(&mut self) -> Option<BTreeMap<u64, Pending>> {
        let (path, owner) = self.locate_log().ok()?;
        // Every user can create files in shared memory.
        let log = fs::symlink_metadata(&path).ok();
        log.filter(|it| it.is_file() && it.uid() == owner)?;
        let bytes = fs::read(self.log_path.insert(path)).ok()?;
        let records = bytes.as_chunks::<RECORD>().0.iter().enumerate();
        let decode = |(index, record): (usize, &[u8; RECORD])| {
            let at = u64::from_le_bytes(*record.first_chunk()?);
            let pending = Pending {
                index,
                replaces: self.fingerprint(at).ok()?,
                block: record[16..][..BLOCK].to_vec(),
            };
            (pending.encode(at) == record).then_some((at, pending))
        };
        records.map(decode).collect()
    }

    /// Identifies the file and its block at this offset. The inode does not suffice, because a restore
    /// may change the file, and a new file may get the same inode.
    fn fingerprint(&mut self, at: u64) -> Result<u64, Broken> {
        let mut bytes = vec![0; BLOCK];
        self.file.read(at, &mut bytes)?;
        bytes.extend(self.file.size().to_le_bytes());
        Ok(hash64(&bytes))
    }

    fn create_log(&mut self) -> io::Result<File> {
        let (path, owner) = self.locate_log()?;
        // A crashed node's file may have been deleted, and its inode reused for this one.
        if fs::symlink_metadata(&path).is_ok_and(|it| it.is_file() && it.uid() == owner) {
            fs::remove_file(&path)?;
        }
        let mut options = OpenOptions::new();
        let log = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        self.log_path = Some(path);
        Ok(log)
    }

    /// Returns `None` if the write cannot wait. A write that extends the file must reveal a full disk.
    fn defer(&mut self, now: Instant, at: u64, block: &[u8]) -> Option<()> {
        let is_overwrite = block.len() == BLOCK && at + BLOCK as u64 <= self.file.size();
        let has_room = self.pending.len() < BLOCKS_MAX;
        (is_overwrite && has_room && (self.from..self.until).contains(&now)).then_some(())?;
        if self.log.is_none() {
            self.log = self.create_log().ok();
        }
        let (index, replaces) = match self.pending.get(&at) {
            Some(known) => (known.index, known.replaces),
            None => (self.pending.len(), self.fingerprint(at).ok()?),
        };
        let pending = Pending {
            index,
            replaces,
            block: block.to_vec(),
        };
        let log = self.log.as_ref()?;
        let record = pending.encode(at);
        log.write_all_at(&record, (index * RECORD) as u64).ok()?;
        self.pending.insert(at, pending);
        Some(())
    }

    fn write_pending(&mut self, now: Instant) -> Result<(), Broken> {
        // Nothing is deferred after a failure, so that the caller learns of it with its next write.
        self.until = now;
        for (at, pending) in &self.pending {
            self.file.write(*at, &pending.block)?;
        }
        self.pending.clear();
        self.log = None;
        if let Some(path) = self.log_path.take() {
            // A log that remains no longer matches the file.
            let _ = fs::remove_file(path);
        }
        self.until = now + DEFER_FOR;
        Ok(())
    }

    fn write_at(&mut self, now: Instant, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        if self.defer(now, at, bytes).is_some() {
            return Ok(());
        }
        self.write_pending(now)?;
        self.file.write(at, bytes).inspect_err(|_| self.until = now)
    }
}

impl Pending {
    fn encode(&self, at: u64) -> Vec<u8> {
        let numbers = [at, self.replaces].map(u64::to_le_bytes);
        let mut record = [numbers.as_flattened(), &self.block].concat();
        record.extend(hash64(&record).to_le_bytes());
        record
    }
}

impl<P: Pages> Pages for Deferred<P> {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        match self.pending.get(&at).filter(|_| into.len() == BLOCK) {
            Some(pending) => into.copy_from_slice(&pending.block),
            None => self.file.read(at, into)?,
        }
        Ok(())
    }

    fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Broken> {
        self.write_at(Instant::now(), at, bytes)
    }

    fn size(&self) -> u64 {
        self.file.size()
    }

    fn commit(&mut self) {
        let now = Instant::now();
        self.from = now + DIRECT_FOR;
        // The next write repeats and reports a failure.
        let _ = self.write_pending(now);
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::HistoryFile;
    use super::*;

    const AT: u64 = 4_096;

    /// A history file with one block of zeros, and a directory that stands for shared memory.
    struct Site {
        directory: tempfile::TempDir,
        memory: tempfile::TempDir,
    }

    impl Site {
        fn new() -> Self {
            let [directory, memory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let site = Self { directory, memory };
            site.set(0);
            site
        }

        fn path(&self) -> PathBuf {
            self.directory.path().join("history")
        }

        fn open(&self) -> Deferred<HistoryFile> {
            let file = HistoryFile::open(&self.path());
            Deferred::open(file, &self.path(), self.memory.path())
        }

        fn set(&self, byte: u8) {
            let mut file = HistoryFile::open(&self.path());
            file.write(AT, &[byte; BLOCK]).unwrap();
        }

        fn stored(&self) -> u8 {
            fs::read(self.path()).unwrap()[AT as usize]
        }

        fn logs(&self) -> Vec<PathBuf> {
            let entries = fs::read_dir(self.memory.path()).unwrap();
            entries.map(|it| it.unwrap().path()).collect()
        }

        /// Opens the file, and defers a block of ones.
        fn with_pending_block(&self) -> Deferred<HistoryFile> {
            let mut pages = self.open();
            pages.write_at(pages.from, AT, &[1; BLOCK]).unwrap();
            assert_eq!(self.stored(), 0);
            pages
        }
    }

    #[test]
    fn a_write_each_second_reaches_the_file_every_five_minutes() {
        let site = Site::new();
        let mut pages = site.open();
        let start = pages.from;
        let mut changes = 0;
        let mut read = [0; BLOCK];
        for second in 0..3_600 {
            let before = site.stored();
            let block = [(second % 251 + 1) as u8; BLOCK];
            let now = start + Duration::from_secs(second);
            pages.write_at(now, AT, &block).unwrap();
            changes += usize::from(site.stored() != before);
            pages.read(AT, &mut read).unwrap();
            assert_eq!(read, block);
        }
        assert_eq!(changes, 12);
    }

    #[test]
    fn the_next_process_writes_what_a_crashed_one_had_deferred() {
        let site = Site::new();
        drop(site.with_pending_block());
        site.open();
        assert_eq!((site.stored(), site.logs().len()), (1, 0));
    }

    #[test]
    fn a_commit_or_a_write_that_extends_the_file_writes_everything() {
        let site = Site::new();
        site.with_pending_block().commit();
        assert_eq!((site.stored(), site.logs().len()), (1, 0));
        site.set(0);
        let mut pages = site.with_pending_block();
        pages.write_at(pages.from, AT * 2, &[2; BLOCK]).unwrap();
        assert_eq!((site.stored(), pages.size()), (1, AT * 2 + BLOCK as u64));
    }

    #[test]
    fn a_log_is_discarded_if_it_is_damaged_or_the_file_has_changed() {
        let site = Site::new();
        drop(site.with_pending_block());
        let log = OpenOptions::new().write(true).open(&site.logs()[0]);
        log.unwrap().write_all_at(&[9], 100).unwrap();
        drop(site.with_pending_block());
        site.set(7);
        site.open();
        assert_eq!((site.stored(), site.logs().len()), (7, 0));
    }

    #[test]
    fn nothing_is_deferred_if_the_log_cannot_be_created() {
        let site = Site::new();
        let (log, _) = site.open().locate_log().unwrap();
        let other = site.directory.path().join("other");
        std::os::unix::fs::symlink(&other, log).unwrap();
        let mut pages = site.open();
        pages.write_at(pages.from, AT, &[1; BLOCK]).unwrap();
        assert_eq!((site.stored(), other.exists()), (1, false));
    }
}
