//! Removes the outages that an administrator has marked as "do not count".
//!
//! Such an outage counts like a maintenance window in which the target was up.

use std::sync::Arc;

use super::{Course, State, Stretch};
use crate::ledger::{Phase, Span, Spans, Summary};

/// An incident and its downtime differ by less than this many milliseconds.
const ROUNDING: i64 = 1_000;

impl Course {
    /// The course without the outages that overlap `excluded`. Each goes as a whole, because the times of an
    /// incident differ slightly from those in the ledger.
    #[must_use]
    pub fn without(mut self, excluded: &Spans) -> Self {
        let is_down = |it: &Stretch| matches!(it.state, State::Phase(phase) if phase.is_down());
        // An outage continues through unobserved time.
        let continues = |it: &Stretch| is_down(it) || matches!(it.state, State::Missing(_));
        for outage in self
            .stretches
            .chunk_by_mut(|a, b| continues(a) && continues(b))
        {
            let is_excluded = outage
                .iter()
                .any(|it| is_down(it) && excluded.overlap(it.span) > 0);
            for stretch in outage {
                if is_excluded && is_down(stretch) {
                    stretch.state = State::Phase(Phase::MaintenanceUp);
                } else if let State::Summary(whole, summary) = &mut stretch.state
                    && excluded.overlap(*whole) > 0
                {
                    subtract(Arc::make_mut(summary), *whole, excluded);
                }
            }
        }
        self
    }
}

/// A summary has no times of single outages, so it loses as much downtime as the exclusions are long.
fn subtract(summary: &mut Summary, whole: Span, excluded: &Spans) {
    let down = summary.millis[Phase::Down as usize];
    let count = excluded.within(whole).count() as u32;
    let overlap = excluded.overlap(whole);
    let is_all = count >= summary.unplanned && overlap + ROUNDING * i64::from(count) >= down;
    let moved = if is_all { down } else { overlap.min(down) };
    summary.millis[Phase::Down as usize] -= moved;
    summary.millis[Phase::MaintenanceUp as usize] += moved;
    summary.outages = summary.outages.saturating_sub(count);
    summary.unplanned = summary.unplanned.saturating_sub(count);
    summary.begins_down &= excluded.within(whole).all(|it| it.from > whole.from);
    summary.ends_down &= excluded.within(whole).all(|it| it.until < whole.until);
}
