//! Chooses the size of the parts (messages) of a sync, based on how fast the receiver confirms them.
//!
//! A fixed number of parts may be unconfirmed, so the part size determines how many bytes queue up on a slow
//! link. This module does not know what a part contains.

use base::Duration;

use super::CONFIRM_EVERY;

/// The initial, minimum and maximum size of a part, in bytes.
const INITIAL: usize = 4 << 10;
const MIN: usize = 1 << 10;
const MAX: usize = 64 << 10;
/// The part size doubles if a confirmation takes at most this much longer than the fastest one so far.
const QUEUEING: Duration = Duration::from_millis(250);
/// Parts do not grow if a confirmation takes longer than this. The value allows for satellite links.
const SLOW: Duration = Duration::from_millis(1_200);
/// The part size halves if a confirmation takes longer than this.
const CONGESTED: Duration = Duration::from_millis(1_600);

#[derive(Clone, Debug)]
pub(super) struct Pace {
    size: usize,
    fastest: Duration,
    /// How many bytes over budget the current group of [`CONFIRM_EVERY`] parts is, at `size` bytes per part.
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

    /// The bytes available to the next part. An oversized entry uses up the budget of the following parts in
    /// its group of [`CONFIRM_EVERY`], which may then be empty. This keeps the eight parts in flight from all
    /// holding oversized entries.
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

    /// Adjusts the part size after a confirmation that took `latency`. `size` was the confirmed part's limit.
    pub(super) fn confirmed(&mut self, size: usize, latency: Duration) {
        self.fastest = self.fastest.min(latency);
        if latency > CONGESTED {
            self.size = self.size.min(size / 2).max(MIN);
        } else if latency <= SLOW.min(self.fastest + QUEUEING) {
            self.size = self.size.max(size * 2).min(MAX);
        }
    }
}
