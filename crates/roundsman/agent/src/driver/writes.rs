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

/// A batch that was passed to the disk, and that the node does not know to be on disk.
pub(super) struct UnconfirmedBatch {
    pub(super) batch: Batch,
    pub(super) writes: usize,
}

impl Driver {
    /// Notes that the disk has `batch` and all before it. [`Self::confirm_writes`] informs the node.
    pub(super) fn mark_synced(&mut self, batch: Batch) {
        self.synced_batch = self.synced_batch.max(batch);
        let has_unsynced = self.synced_batch < self.last_batch;
        self.unsynced_since = has_unsynced.then(|| self.handle.clock().now());
    }

    /// Whether the disk has a batch that the node has not been informed of.
    pub(super) fn has_writes_to_confirm(&self) -> bool {
        self.unconfirmed
            .front()
            .is_some_and(|oldest| oldest.batch <= self.synced_batch)
    }

    /// Tells the node which batches of writes have reached the disk. Stops after about
    /// [`CONFIRMED_MAX`] writes, because the node needs time to apply each confirmed write.
    pub(super) fn confirm_writes(&mut self) {
        let mut last_batch = None;
        let mut writes = 0;
        while writes < CONFIRMED_MAX
            && let Some(confirmed) = self
                .unconfirmed
                .pop_front_if(|oldest| oldest.batch <= self.synced_batch)
        {
            last_batch = Some(confirmed.batch);
            writes += confirmed.writes;
        }

        // Confirming a batch also confirms all before it.
        if let Some(batch) = last_batch {
            self.feed(Input::Persisted(batch));
        }
    }

    /// Marks the disk as failing if it has confirmed no write for too long.
    pub(super) fn detect_hung_disk(&mut self) {
        let now = self.handle.clock().now();
        let previous_check = std::mem::replace(&mut self.disk_checked_at, now);
        let Some(unsynced_since) = self.unsynced_since else {
            return;
        };

        // After a stall of the driver, the disk's confirmation may still be in the driver's queue.
        // Restart the timeout rather than blame the disk.
        if now.since(previous_check) > DISK_TIMEOUT {
            self.unsynced_since = Some(now);
            return;
        }

        let waited = now.since(unsynced_since);
        if waited <= DISK_TIMEOUT {
            return;
        }
        if waited > DISK_TIMEOUT + self.extra_time_for_unsynced_writes() {
            self.disk.mark_hung();
            // Users see a change, such as an outage, only once it counts as written. Count the
            // pending writes as written, so that the hung disk hides no outage.
            self.mark_synced(self.last_batch);
        }
    }

    /// How much longer than [`DISK_TIMEOUT`] a healthy disk may take. The disk thread commits all
    /// waiting batches together, so each waiting write adds time.
    fn extra_time_for_unsynced_writes(&self) -> Duration {
        let unsynced_writes: usize = self
            .unconfirmed
            .iter()
            .filter(|queued| queued.batch > self.synced_batch)
            .map(|queued| queued.writes)
            .sum();
        DISK_TIMEOUT_PER_WRITE * u32::try_from(unsynced_writes).unwrap_or(u32::MAX)
    }
}
