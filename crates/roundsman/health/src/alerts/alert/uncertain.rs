//! The schedule for a message that may have reached only some of its recipients.

use base::{Duration, Wall};
use model::alerting::{Act, after};

use super::Alert;

/// The seconds until the next attempt, by the number of earlier ones. The last value repeats.
const DELAYS: [u64; 9] = [20, 40, 60, 80, 100, 180, 300, 600, 900];
/// A recovery is abandoned after this many uncertain deliveries, which span 13 minutes.
const RECOVERIES_MAX: u8 = 8;
/// Takes the place of the level in the [`UncertainDelivery`] of a recovery.
const RECOVERY: u8 = u8::MAX;

/// The attempts of one message to which the sink's server has responded, but that may have missed
/// recipients who cannot be addressed singly.
///
/// Each repeat is a duplicate for the others, so the schedule is slow. It is part of the stored
/// record, so that neither a restart nor another node begins it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UncertainDelivery {
    /// The time of the last attempt.
    pub(crate) at: Wall,
    pub(crate) attempts: u8,
    /// The level of the alert, or [`RECOVERY`]. A different message is sent at once.
    pub(crate) level: u8,
}

impl UncertainDelivery {
    /// Whether a recovery with these attempts is abandoned.
    pub(in crate::alerts) const fn is_exhausted(self) -> bool {
        self.attempts >= RECOVERIES_MAX
    }

    /// When the next attempt is due, if that is later than `wall`.
    pub(in crate::alerts) fn wait_until(self, wall: Wall) -> Option<Wall> {
        let step = usize::from(self.attempts).clamp(1, DELAYS.len()) - 1;
        let delay = Duration::from_secs(DELAYS[step]);
        let due_at = after(self.at, delay);
        // A time far ahead comes from a wrong clock.
        let is_plausible = self.at <= after(wall, delay);
        (is_plausible && wall < due_at).then_some(due_at)
    }
}

impl Alert {
    const fn message_level(&self) -> u8 {
        match self.act {
            Act::Ends => RECOVERY,
            Act::Begins | Act::Repeats | Act::Acknowledges => self.record.level,
        }
    }

    /// The uncertain deliveries of this alert, by any node.
    pub(in crate::alerts) fn uncertain_delivery(&self) -> Option<UncertainDelivery> {
        self.record
            .uncertain_delivery
            .filter(|uncertain_delivery| uncertain_delivery.level == self.message_level())
    }

    /// [`Self::uncertain_delivery`] after one more attempt.
    pub(in crate::alerts) fn next_uncertain_delivery(&self, at: Wall) -> UncertainDelivery {
        UncertainDelivery {
            at,
            attempts: self.uncertain_delivery().map_or(1, |uncertain_delivery| {
                uncertain_delivery.attempts.saturating_add(1)
            }),
            level: self.message_level(),
        }
    }
}
