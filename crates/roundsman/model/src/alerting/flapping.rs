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

/// An outage of this length ends the flapping, and is notified on its own.
pub(super) const LASTING: Duration = Duration::from_mins(2);

/// The outages since a target began to flap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flapping {
    /// The [floor](super::Incident::floor) of the outage that made the target flap.
    pub floor: Wall,
    /// When the last outage began or ended.
    pub changed_at: Wall,
    /// The total length of the outages that have ended, including those that led to the flapping.
    pub downtime: Duration,
}

impl Flapping {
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
        if lasted >= LASTING {
            return None;
        }
        self.downtime = self.downtime.saturating_add(lasted);
        Some(self)
    }

    fn begun(status: &Status, at: Wall) -> Option<Self> {
        if status.state != State::Down {
            return None;
        }
        let first_down = *flaps(&status.recent, at)?.first()?;
        let current = outage(status)?;
        let outages = RecentOutages::of(status);
        let lengths = outages.lengths(first_down, current.began);
        Some(Self {
            floor: current.floor,
            changed_at: current.began,
            downtime: lengths.fold(Duration::ZERO, Duration::saturating_add),
        })
    }
}
