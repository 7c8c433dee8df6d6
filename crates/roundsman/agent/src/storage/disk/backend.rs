//! Storage backends for the database: the file with sync monitoring, and an in-memory overlay.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// After a failed sync, earlier writes may be lost even if later syncs succeed.
    pub(super) has_failed: AtomicBool,
    /// How many shall fail, for tests.
    #[cfg(test)]
    pub(super) to_fail: AtomicU64,
    /// Bytes written, in whole blocks, for tests.
    #[cfg(test)]
    pub(super) written: AtomicU64,
}

impl Syncs {
    fn sync(&self, file: &FileBackend) -> Result<(), BackendError> {
        #[cfg(test)]
        if self.to_fail.load(Relaxed) > 0 {
            self.to_fail.fetch_sub(1, Relaxed);
            self.has_failed.store(true, Relaxed);
            return Err(io::Error::other("a sync that fails for a test").into());
        }
        let synced = file.sync_data();
        self.has_failed.fetch_or(synced.is_err(), Relaxed);
        synced
    }
}

/// The store file; remembers when a sync has failed.
#[derive(Debug)]
pub(super) struct Watched {
    file: FileBackend,
    syncs: Arc<Syncs>,
}

impl Watched {
    pub(super) fn new(file: File, syncs: Arc<Syncs>) -> Self {
        let file = FileBackend::new(file);
        Self { file, syncs }
    }
}

impl StorageBackend for Watched {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.syncs.sync(&self.file)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        #[cfg(test)]
        self.syncs
            .written
            .fetch_add(data.len().next_multiple_of(BLOCK) as u64, Relaxed);
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

const BLOCK: usize = 4_096;
type Block = Box<[u8; BLOCK]>;

/// A read-only file whose writes are kept in memory.
///
/// The database writes while it opens a file, to repair it. The overlay lets it open a file that
/// cannot or must not be modified.
#[derive(Debug)]
pub(super) struct Overlay {
    file: File,
    /// The valid length of the file after truncations. Bytes beyond it read as zeros.
    from_file: AtomicU64,
    len: AtomicU64,
    written: Mutex<BTreeMap<u64, Block>>,
}

impl Overlay {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let len = file.metadata()?.len();
        Ok(Self {
            file,
            from_file: AtomicU64::new(len),
            len: AtomicU64::new(len),
            written: Mutex::default(),
        })
    }

    fn written(&self) -> MutexGuard<'_, BTreeMap<u64, Block>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file's own bytes from `offset` on; zeros where it has none.
    fn read_file(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let left = self.from_file.load(Relaxed).saturating_sub(offset);
        let there = usize::try_from(left).unwrap_or(usize::MAX).min(out.len());
        let (there, beyond) = out.split_at_mut(there);
        beyond.fill(0);
        self.file.read_exact_at(there, offset)
    }
}

/// Splits a byte range into parts of (block number, offset in the block, length).
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let end = offset + length as u64;
    let mut at = offset;
    std::iter::from_fn(move || {
        let within = usize::try_from(at % BLOCK as u64).expect("less than a block");
        let left = usize::try_from(end - at).expect("it was a length");
        let part = (at / BLOCK as u64, within, left.min(BLOCK - within));
        at += part.2 as u64;
        (part.2 > 0).then_some(part)
    })
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.len.load(Relaxed))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset + out.len() as u64 > self.len.load(Relaxed) {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.read_file(offset, out)?;
        let written = self.written();
        let mut done = 0;
        for (block, within, length) in parts(offset, out.len()) {
            if let Some(bytes) = written.get(&block) {
                out[done..done + length].copy_from_slice(&bytes[within..within + length]);
            }
            done += length;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let before = self.len.swap(len, Relaxed);
        if len < before {
            self.from_file.fetch_min(len, Relaxed);
            let mut written = self.written();
            written.split_off(&len.div_ceil(BLOCK as u64));
            let within = usize::try_from(len % BLOCK as u64).expect("less than a block");
            if let Some(last) = written.get_mut(&(len / BLOCK as u64)) {
                last[within..].fill(0);
            }
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut written = self.written();
        let mut done = 0;
        for (block, within, length) in parts(offset, data.len()) {
            let bytes = match written.entry(block) {
                Entry::Occupied(held) => held.into_mut(),
                Entry::Vacant(free) => {
                    let mut bytes = Box::new([0; BLOCK]);
                    self.read_file(block * BLOCK as u64, &mut bytes[..])?;
                    free.insert(bytes)
                }
            };
            bytes[within..within + length].copy_from_slice(&data[done..done + length]);
            done += length;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlay_reads_like_a_file_that_was_written_and_leaves_the_file_as_it_was() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut rng = base::Rng::new(7);
        let mut expected: Vec<u8> = (0..20_000).map(|n: u32| n.to_le_bytes()[0]).collect();
        let original = expected.clone();
        std::fs::write(&path, &original).unwrap();
        let overlay = Overlay::new(File::open(&path).unwrap()).unwrap();
        for round in 0..2_000 {
            let below =
                |rng: &mut base::Rng, n: usize| usize::try_from(rng.below(n as u64)).unwrap();
            if rng.chance(10) {
                let len = 1 + below(&mut rng, 40_000);
                expected.resize(len, 0);
                overlay.set_len(len as u64).unwrap();
            } else {
                let from = below(&mut rng, expected.len());
                let to = from + below(&mut rng, (expected.len() - from).min(9_000) + 1);
                let bytes = vec![round as u8; to - from];
                expected[from..to].copy_from_slice(&bytes);
                overlay.write(from as u64, &bytes).unwrap();
            }
            let mut read = vec![0; expected.len()];
            overlay.read(0, &mut read).unwrap();
            assert!(read == expected, "round {round}");
        }
        assert!(overlay.read(expected.len() as u64, &mut [0]).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), original);
    }
}
