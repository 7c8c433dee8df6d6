//! Keeps a write that the registry rejects from blocking heartbeats and other writes.
//!
//! A member sends one write at a time, and only an applied write renews its lease. After a rejection, a
//! heartbeat therefore takes priority over other writes. A kind of write that is rejected repeatedly is
//! delayed. After an error, batches also shrink, in case the registry limits their size.

use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of resources or members in one write. Each needs up to two comparisons, and the
/// registry allows 128 per write.
const BATCH: usize = 60;
/// How many rejections in a row are retried without delay. Losing a race once or twice is normal.
const IMMEDIATE_RETRIES: u32 = 2;
/// The longest delay of a kind of write that keeps being rejected.
const LONGEST_DELAY: Duration = Duration::from_secs(1);

/// A kind of write, as an index into `SOURCES` in `writes.rs`.
pub(super) type Kind = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// A comparison did not hold.
    Conflict,
    /// The registry returned an error.
    Error,
}

/// The delay of a kind of write that was rejected.
#[derive(Clone, Copy, Debug)]
struct Backoff {
    /// The number of consecutive rejections.
    count: u32,
    retry_at: Duration,
}

/// A smaller batch size, which applies for a while after an error.
#[derive(Clone, Copy, Debug)]
struct ReducedBatch {
    size: usize,
    until: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// The kind of the last write sent, not counting plain heartbeats, until it is applied or
    /// rejected.
    sent_kind: Option<Kind>,
    /// The most recent rejection; cleared when a write is applied.
    last: Option<Rejection>,
    backoffs: BTreeMap<Kind, Backoff>,
    reduced_batch: Option<ReducedBatch>,
}

impl Rejections {
    pub(super) fn is_allowed(&self, kind: Kind, now: Duration) -> bool {
        self.backoffs
            .get(&kind)
            .is_none_or(|backoff| now >= backoff.retry_at)
    }

    pub(super) const fn record_sent(&mut self, kind: Kind) {
        self.sent_kind = Some(kind);
    }

    pub(super) const fn last(&self) -> Option<Rejection> {
        self.last
    }

    /// How many resources or members one write may cover.
    pub(super) fn batch_size(&self, now: Duration) -> usize {
        match self.reduced_batch {
            Some(reduced) if now < reduced.until => reduced.size,
            _ => BATCH,
        }
    }

    /// When the next delayed kind of write is allowed again.
    pub(super) fn deadline(&self, now: Duration) -> Option<Duration> {
        let ends = self.backoffs.values().map(|backoff| backoff.retry_at);
        ends.filter(|at| *at > now).min()
    }

    /// Records that a write other than a plain heartbeat was applied, which ends the backoff of its
    /// kind.
    pub(super) fn record_applied_write(&mut self) {
        if let Some(kind) = self.sent_kind.take() {
            self.backoffs.remove(&kind);
        }
        self.last = None;
    }

    /// Records that a plain heartbeat was applied. Returns whether it followed a write that timed
    /// out, of a kind that keeps being rejected.
    pub(super) fn record_applied_heartbeat(&mut self, now: Duration, ttl: Duration) -> bool {
        // If a write is still outstanding, it has timed out and can no longer be applied. Count
        // that as an error, because the write may be too large for the registry to apply in time.
        let timed_out_kind = self.sent_kind;
        if timed_out_kind.is_some() {
            self.record_rejection(Rejection::Error, now, ttl);
        }
        self.last = None;

        let backoff = timed_out_kind.and_then(|kind| self.backoffs.get(&kind));
        backoff.is_some_and(|backoff| backoff.count > IMMEDIATE_RETRIES)
    }

    /// Records that the last write was rejected, and delays its kind if that keeps happening. After
    /// an error, also shrinks the following batches.
    pub(super) fn record_rejection(&mut self, rejection: Rejection, now: Duration, ttl: Duration) {
        self.last = Some(rejection);
        let Some(kind) = self.sent_kind.take() else {
            // The rejected write was a plain heartbeat, which is never delayed.
            return;
        };

        if rejection == Rejection::Error {
            self.halve_batch_size(now, ttl);
        }
        self.extend_backoff(kind, now, ttl);
    }

    /// Halves the batch size for three TTLs, in case the registry limits the size of a write.
    fn halve_batch_size(&mut self, now: Duration, ttl: Duration) {
        self.reduced_batch = Some(ReducedBatch {
            size: (self.batch_size(now) / 2).max(1),
            until: now + ttl * 3,
        });
    }

    /// Counts one more rejection of this kind of write, and sets when the kind may be sent again.
    fn extend_backoff(&mut self, kind: Kind, now: Duration, ttl: Duration) {
        // Earlier rejections no longer count once their delay has been over for a TTL.
        let recent = self
            .backoffs
            .get(&kind)
            .filter(|backoff| now < backoff.retry_at + ttl);
        let count = recent.map_or(0, |backoff| backoff.count).saturating_add(1);

        let retry_at = now + retry_delay(count, ttl);
        self.backoffs.insert(kind, Backoff { count, retry_at });
    }
}

/// Returns the delay after `rejections` rejections in a row. After the immediate retries, it starts
/// at 0.2 % of the TTL and doubles with each rejection, up to a limit.
fn retry_delay(rejections: u32, ttl: Duration) -> Duration {
    if rejections <= IMMEDIATE_RETRIES {
        return Duration::ZERO;
    }
    let doublings = (rejections - IMMEDIATE_RETRIES).min(7);
    (ttl / 1_000 * (1 << doublings)).min(LONGEST_DELAY)
}
