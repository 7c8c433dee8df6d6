//! The slowest check of an hour.

use base::{Duration, Wall};
use model::Phases;

/// The slowest check of some time. Only the checks that have response times count: those that passed while the
/// target was up and not in maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowestCheck {
    /// When its result arrived, to the second.
    pub at: Wall,
    /// How long it took.
    pub took: Duration,
    /// How long each phase took; `None` if the probe does not measure phases.
    pub phases: Option<Phases>,
}
