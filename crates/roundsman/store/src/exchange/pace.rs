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
/// The acceptable queueing delay. If a confirmation is at most this much slower than the fastest confirmation
/// so far, the parts (sync messages) double in size.
const QUEUEING: Duration = Duration::from_millis(250);
/// Parts do not grow if a confirmation takes longer than this. The value allows for satellite links.
const SLOW: Duration = Duration::from_millis(1_200);
/// The part size halves if a confirmation takes longer than this.
const CONGESTED: Duration = Duration::from_millis(1_600);

#[derive(Clone, Debug)]
pub(super) struct Pace {
    size: usize,
    fastest: Duration,
    /// The bytes by which the parts in the current group of [`CONFIRM_EVERY`] have exceeded `size` so far.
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

    /// Returns the size limit for the next part. If a large entry made a part exceed its limit, the excess is
    /// deducted from the next parts in its group of [`CONFIRM_EVERY`], which may then be empty. This prevents
    /// all eight unconfirmed parts from being oversized at once.
    pub(super) const fn budget(&self) -> usize {
        self.size.saturating_sub(self.excess)
    }

    /// Records that part `number` was filled with `bytes` bytes, so that `budget` can deduct any excess.
    pub(super) const fn on_part_filled(&mut self, number: u32, bytes: usize) {
        let ends_group = (number + 1).is_multiple_of(CONFIRM_EVERY);
        self.excess = if ends_group {
            0
        } else {
            (self.excess + bytes).saturating_sub(self.size)
        };
    }

    /// Adjusts the part size after a part was confirmed in `latency`. `size` is the limit that this part had.
    pub(super) fn on_confirmed(&mut self, size: usize, latency: Duration) {
        self.fastest = self.fastest.min(latency);
        if latency > CONGESTED {
            self.size = self.size.min(size / 2).max(MIN);
        } else if latency <= SLOW.min(self.fastest + QUEUEING) {
            self.size = self.size.max(size * 2).min(MAX);
        }
    }
}
