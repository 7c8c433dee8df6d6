//! Adapts the size of an exchange's parts to the latency of their confirmations.
//!
//! The window is a fixed number of parts, so their size decides how much is queued in front of a
//! slow link. Does not know what a part contains.

use base::Duration;

use super::CONFIRM_EVERY;

/// The initial, minimum and maximum size of a part, in bytes.
const INITIAL: usize = 4 << 10;
const MIN: usize = 1 << 10;
const MAX: usize = 64 << 10;
/// The size doubles while a confirmation takes at most this much longer than the fastest one.
const QUEUEING: Duration = Duration::from_millis(250);
/// The size does not grow if a confirmation takes longer. This allows for a satellite link.
const SLOW: Duration = Duration::from_millis(1_200);
/// The size halves if a confirmation takes longer.
const CONGESTED: Duration = Duration::from_millis(1_600);

#[derive(Clone, Debug)]
pub(super) struct Pace {
    size: usize,
    fastest: Duration,
    /// The bytes by which the parts since the last confirmation point have exceeded the part size.
    excess: usize,
}

impl Pace {
    pub(super) const fn new() -> Self {
        Self {
            size: INITIAL,
            fastest: SLOW,
            excess: 0,
        }
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// The bytes available to the next part. After a large entry, the parts up to the next
    /// confirmation are empty, so that a window never holds eight such entries.
    pub(super) const fn budget(&self) -> usize {
        self.size.saturating_sub(self.excess)
    }

    /// Records that part `number` has taken `bytes`.
    pub(super) const fn filled(&mut self, number: u32, bytes: usize) {
        self.excess = match (number + 1).is_multiple_of(CONFIRM_EVERY) {
            true => 0,
            false => (self.excess + bytes).saturating_sub(self.size),
        };
    }

    /// Adapts to a part that was filled at `size` and confirmed after `latency`.
    pub(super) fn confirmed(&mut self, size: usize, latency: Duration) {
        self.fastest = self.fastest.min(latency);
        if latency > CONGESTED {
            self.size = self.size.min(size / 2).max(MIN);
        } else if latency <= SLOW.min(self.fastest + QUEUEING) {
            self.size = self.size.max(size * 2).min(MAX);
        }
    }
}
