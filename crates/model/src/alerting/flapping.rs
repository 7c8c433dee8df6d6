//! Joins the outages of a flapping target, so that they have one alert.
//!
//! A status keeps only its last transitions, whereas a target may flap for days. Each transition therefore
//! passes a summary on to the next status.

use base::{Duration, Wall};

use super::course::RecentOutages;
use super::subject::outage;
use super::warning::{FLAPS_FOR, flaps};
use crate::between;
use crate::status::{State, Status};

/// No shorter outage ends the flapping, however short the earlier ones were.
const LASTING_MIN: Duration = Duration::from_mins(2);

/// The outages since a target began to flap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flapping {
    /// The [floor](super::Incident::floor) of the outage that made the target flap.
    pub floor: Wall,
    /// When the last outage began or ended.
    pub changed_at: Wall,
    /// The total length of the outages that have ended, including those that led to the flapping.
    pub downtime: Duration,
    /// The longest of those outages.
    pub longest: Duration,
}

impl Flapping {
    /// The length from which an outage no longer fits the pattern. It ends the flapping, and is notified on
    /// its own. A fixed length would be late for a fast crash loop, or ring at each turn of a slow one.
    pub(super) fn lasting(self) -> Duration {
        self.longest.saturating_mul(2).clamp(LASTING_MIN, FLAPS_FOR)
    }

    fn add(&mut self, outage: Duration) {
        self.downtime = self.downtime.saturating_add(outage);
        self.longest = self.longest.max(outage);
    }

    /// The summary after a transition from `before` to `next` at the time `at`.
    pub(crate) fn after(before: &Status, next: &Status, at: Wall) -> Option<Self> {
        if next.state == State::Paused {
            return None;
        }
        let continued = before
            .flapping
            .and_then(|it| it.continued(before, next, at));
        continued.or_else(|| Self::begun(next, at))
    }

    fn continued(mut self, before: &Status, next: &Status, at: Wall) -> Option<Self> {
        let lasted = between(self.changed_at, at);
        if before.state == State::Up && lasted >= FLAPS_FOR {
            return None;
        }
        if before.is_outage() == next.is_outage() {
            return Some(self);
        }
        self.changed_at = at;
        if next.is_outage() {
            return Some(self);
        }
        if lasted >= self.lasting() {
            return None;
        }
        self.add(lasted);
        Some(self)
    }

    fn begun(status: &Status, at: Wall) -> Option<Self> {
        if status.state != State::Down {
            return None;
        }
        let first_down = *flaps(&status.recent, at)?.first()?;
        let current = outage(status)?;
        let mut flapping = Self {
            floor: current.floor,
            changed_at: current.began,
            downtime: Duration::ZERO,
            longest: Duration::ZERO,
        };
        for length in RecentOutages::of(status).lengths(first_down, current.began) {
            flapping.add(length);
        }
        Some(flapping)
    }
}
