//! A history file in memory, which outlives its node and can fill up or be damaged.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Rng;
use history::{Broken, Pages};

#[derive(Clone, Debug, Default)]
pub(super) struct File(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    bytes: Vec<u8>,
    /// While the disk is full: writes beyond this offset fail.
    limit: Option<usize>,
}

impl File {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fills the disk. A copy-on-write file system then refuses overwrites too.
    pub(super) fn fill(&self, is_copy_on_write: bool) {
        let mut content = self.lock();
        content.limit = Some(if is_copy_on_write {
            0
        } else {
            content.bytes.len()
        });
    }

    pub(super) fn free_space(&self) {
        self.lock().limit = None;
    }

    /// Flips a bit, zeroes a page, overwrites the header or truncates the file.
    pub(super) fn damage(&self, rng: &mut Rng) {
        let bytes = &mut self.lock().bytes;
        let at = 4_096 + rng.below(bytes.len() as u64 - 4_096) as usize;
        match rng.below(4) {
            0 => bytes[at] ^= 1,
            1 => bytes[at & !4_095..]
                .iter_mut()
                .take(4_096)
                .for_each(|byte| *byte = 0),
            2 => bytes[..64].fill(0xaa),
            _ => bytes.truncate(at & !7),
        }
    }
}

impl Pages for File {
    fn read(&mut self, at: u64, into: &mut [u8]) -> Result<(), Broken> {
        let content = self.lock();
        let bytes = content.bytes.get(at as usize..).unwrap_or_default();
        let count = into.len().min(bytes.len());
        into[..count].copy_from_slice(&bytes[..count]);
        into[count..].fill(0);
        Ok(())
    }

    fn write(&mut self, at: u64, new: &[u8]) -> Result<(), Broken> {
        let (mut content, end) = (self.lock(), at as usize + new.len());
        if content.limit.is_some_and(|limit| end > limit) {
            return Err(Broken);
        }
        if content.bytes.len() < end {
            content.bytes.resize(end, 0);
        }
        content.bytes[at as usize..end].copy_from_slice(new);
        Ok(())
    }

    fn size(&self) -> u64 {
        self.lock().bytes.len() as u64
    }
}
