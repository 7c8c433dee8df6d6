//! Interrupts the work on alerts after each large step, so that such steps do not add up to one
//! long delay of the checks.
//!
//! The state machine knows only when a step began, and the step may take longer than the rest. The
//! rest therefore begins with the first turn after the step.

use base::{Duration, Time};

use super::SLICE_EVERY;

/// A step is large if it handles this many alerts or writes, whatever the size of a slice.
const LARGE_STEP: usize = 1_000;
/// Several inputs may carry the same time. One that is this much later was read after the step.
const CLOCK_ADVANCE: Duration = Duration::from_millis(1);

/// The pause of all work on alerts that follows a large step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Rest {
    #[default]
    Over,
    /// The rest begins with the first turn at or after this time.
    BeginsAt(Time),
    EndsAt(Time),
}

impl Rest {
    /// Notes a step that has handled `size` alerts or writes, in the turn that began at `now`.
    pub(super) fn note_step(&mut self, size: usize, now: Time) {
        if size >= LARGE_STEP {
            *self = Self::BeginsAt(now + CLOCK_ADVANCE);
        }
    }

    /// Begins or ends the rest, if that is due.
    pub(super) fn advance(&mut self, now: Time) {
        match *self {
            Self::BeginsAt(at) if at <= now => *self = Self::EndsAt(now + SLICE_EVERY),
            Self::EndsAt(at) if at <= now => *self = Self::Over,
            _ => {}
        }
    }

    pub(super) const fn is_over(self) -> bool {
        matches!(self, Self::Over)
    }

    /// When [`Self::advance`] must be called next; `None` if the rest is over.
    pub(super) const fn deadline(self) -> Option<Time> {
        match self {
            Self::Over => None,
            Self::BeginsAt(at) | Self::EndsAt(at) => Some(at),
        }
    }
}
