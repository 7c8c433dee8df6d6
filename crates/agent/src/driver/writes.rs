//! Tracks which of the node's writes are on disk, and detects a disk that hangs.

use base::Duration;
use health::{Batch, Input};

use super::Driver;

/// The node applies writes when they are on disk, so a turn confirms only about this many.
const CONFIRMED_MAX: usize = 1_000;
/// A disk that confirms no write for this long is treated as failing.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);
/// A joining node commits the whole store at once, which takes longer on a healthy disk.
const DISK_TIMEOUT_PER_WRITE: Duration = Duration::from_micros(50);

impl Driver {
    pub(super) fn persisted(&mut self, batch: Batch) {
        self.synced = self.synced.max(batch);
        let waits = self.synced < self.last_batch;
        self.unsynced_since = waits.then(|| self.handle.clock.now());
    }

    pub(super) fn confirm_writes(&mut self) {
        let mut last = None;
        let mut count = 0;
        while count < CONFIRMED_MAX
            && let Some((batch, writes)) = self.unconfirmed.pop_front_if(|it| it.0 <= self.synced)
        {
            (last, count) = (Some(batch), count + writes);
        }
        if let Some(batch) = last {
            self.feed(Input::Persisted(batch));
        }
    }

    /// Treats the writes of a hanging disk as done, so that it cannot hide outages from readers.
    pub(super) fn check_disk(&mut self) {
        let now = self.handle.clock.now();
        if now.since(std::mem::replace(&mut self.disk_checked_at, now)) > DISK_TIMEOUT {
            // This thread was busy, so the disk's confirmation may be waiting in its queue.
            self.unsynced_since = self.unsynced_since.and(Some(now));
        }
        let Some(waited) = self.unsynced_since.map(|since| now.since(since)) else {
            return;
        };
        if waited <= DISK_TIMEOUT {
            return;
        }
        // The disk thread commits all waiting batches together.
        let unsynced = self.unconfirmed.iter().filter(|it| it.0 > self.synced);
        let writes = u32::try_from(unsynced.map(|it| it.1).sum::<usize>()).unwrap_or(u32::MAX);
        if waited > DISK_TIMEOUT + DISK_TIMEOUT_PER_WRITE * writes {
            self.disk.mark_hung();
            self.persisted(self.last_batch);
        }
    }
}
