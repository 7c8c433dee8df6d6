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
/// The part size doubles while the receiver confirms a part at most this much slower than its fastest time.
const QUEUEING: Duration = Duration::from_millis(250);
/// The part size does not grow if a confirmation takes longer than this, which allows for a satellite link.
const SLOW: Duration = Duration::from_millis(1_200);
/// The part size halves if a confirmation takes longer than this.
const CONGESTED: Duration = Duration::from_millis(1_600);

#[derive(Clone, Debug)]
pub(super) struct Pace {
    size: usize,
    fastest: Duration,
    /// The bytes by which the parts in the current group of [`CONFIRM_EVERY`] have exceeded `size`.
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

    /// The bytes available to the next part. After an oversized entry, the rest of its group of
    /// [`CONFIRM_EVERY`] parts may be empty, so that the eight parts in flight never all hold such entries.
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

    /// Adjusts the part size after a part that was built with the limit `size` is confirmed after `latency`.
    pub(super) fn confirmed(&mut self, size: usize, latency: Duration) {
        self.fastest = self.fastest.min(latency);
        if latency > CONGESTED {
            self.size = self.size.min(size / 2).max(MIN);
        } else if latency <= SLOW.min(self.fastest + QUEUEING) {
            self.size = self.size.max(size * 2).min(MAX);
        }
    }
}
