//! Limits the writes that a leader has accepted but not completed.
//!
//! A write that was proposed to the engine cannot be withdrawn. While the log makes no progress, new writes therefore
//! wait here, where they can still be dropped if they expire or their client disconnects.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::lock;
use crate::{Change, Op};

const MAX_WRITES: usize = 4096;
const MAX_BYTES: usize = 8 << 20;
/// No write is proposed while an earlier one has been in progress for this long.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Leaves a write time to complete, or its refusal time to arrive, before the client gives up after 4 s.
const MAX_WAIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    caught_up: Notify,
}

#[derive(Default)]
struct State {
    counts: Counts,
    /// When each write in progress was proposed, in order.
    proposed: BTreeMap<u64, Instant>,
    next: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) writes: usize,
    pub(super) bytes: usize,
    pub(super) refused: u64,
    pub(super) dropped: u64,
}

/// One write's place in the queue. Hold it until the engine has finished with the write.
pub(super) struct Slot {
    queue: Arc<Queue>,
    bytes: usize,
    /// The key in [`State::proposed`].
    number: Option<u64>,
}

/// The approximate size of a log entry.
pub(super) fn size(op: &Op) -> usize {
    const OVERHEAD: usize = 64;
    let Op::Write { compares, changes } = op else {
        return OVERHEAD;
    };
    let changed = changes.iter().map(|change| match change {
        Change::Put(key, value) => key.len() + value.len(),
        Change::Delete(key) => key.len(),
    });
    let compared = compares.iter().map(|compare| compare.key().len());
    OVERHEAD + changed.chain(compared).sum::<usize>()
}

impl State {
    fn lags(&self) -> bool {
        let oldest = self.proposed.first_key_value();
        oldest.is_some_and(|(_, at)| at.elapsed() >= MAX_LAG)
    }
}

impl Queue {
    /// Waits until `op` may be proposed. The error says why it must not be.
    pub(super) async fn enter(self: &Arc<Self>, op: &Op) -> Result<Slot, String> {
        const REMEDY: &str = "check rebalanser_log_fsync_duration_seconds on its servers";
        let mut slot = self
            .reserve(size(op))
            .map_err(|Counts { writes, bytes, .. }| {
                format!(
                    "the log is overloaded: {writes} writes with {bytes} bytes are queued \
                 (limits: {MAX_WRITES} and {MAX_BYTES}); {REMEDY}"
                )
            })?;
        slot.number = Some(timeout(MAX_WAIT, self.turn()).await.map_err(|_| {
            format!("the log is overloaded: the write was queued for {MAX_WAIT:?}; {REMEDY}")
        })?);
        Ok(slot)
    }

    pub(super) fn counts(&self) -> Counts {
        lock(&self.state).counts
    }

    /// Counts a write that was dropped before it entered the queue.
    pub(super) fn count_dropped(&self) {
        lock(&self.state).counts.dropped += 1;
    }

    fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Slot, Counts> {
        let counts = &mut lock(&self.state).counts;
        if counts.writes >= MAX_WRITES || counts.bytes + bytes > MAX_BYTES {
            counts.refused += 1;
            return Err(*counts);
        }
        counts.writes += 1;
        counts.bytes += bytes;
        Ok(Slot {
            queue: self.clone(),
            bytes,
            number: None,
        })
    }

    async fn turn(&self) -> u64 {
        loop {
            let caught_up = self.caught_up.notified();
            {
                let state = &mut *lock(&self.state);
                if !state.lags() {
                    state.next += 1;
                    state.proposed.insert(state.next, Instant::now());
                    return state.next;
                }
            }
            caught_up.await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.counts.writes -= 1;
        state.counts.bytes -= self.bytes;
        let Some(number) = self.number else {
            state.counts.dropped += 1;
            return;
        };
        state.proposed.remove(&number);
        if !state.lags() {
            self.queue.caught_up.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_number_of_small_writes_is_bounded() {
        let queue = Arc::<Queue>::default();
        let mut slots: Vec<_> = (0..MAX_WRITES).map(|_| queue.reserve(1).ok()).collect();
        assert!(slots.iter().all(Option::is_some) && queue.reserve(1).is_err());
        slots.pop();
        assert!(queue.reserve(1).is_ok());
    }
}
