//! Takes out of the buckets what a release with a ledger has added to them. Pure.
//!
//! Such a release fills the buckets too, so the periods of an upgrade and of a rollback hold the time of both.

use base::Wall;
use history::ledger::{Course, Figures, Span, Spans};
use history::{Cell, TargetHistory};

use super::periods::SLACK;
use super::plan::span_of;

/// The milliseconds by which the coarsest buckets round downtime up.
const ROUNDING: i64 = 1_000;

/// What is known about a target's time under a release with a ledger.
#[derive(Debug)]
pub(super) struct Recorded<'a> {
    /// The time in which older releases may have run. The ledger accounts for everything outside it.
    pub(super) older: Span,
    /// The target's course in the ledger.
    pub(super) course: &'a Course,
    /// The latest time, which the buckets may have before the ledger.
    pub(super) unsettled: Span,
    /// The union of the target's incidents.
    pub(super) outages: &'a Spans,
    /// The time of the oldest transition in its status.
    pub(super) checked_at: Option<Wall>,
    /// The milliseconds by which the buckets may lag behind the ledger.
    pub(super) lag_ms: i64,
}

impl Recorded<'_> {
    /// The buckets as the older releases left them.
    pub(super) fn subtract_from(&self, history: &TargetHistory) -> TargetHistory {
        let mut remainder = history.clone();

        for (period, cell) in &mut remainder {
            let span = span_of(*period);
            let inside = span.within(self.older);
            if inside != span && !inside.is_empty() {
                self.subtract(span, cell);
            }
        }

        remainder
    }

    fn subtract(&self, period: Span, cell: &mut Cell) {
        let mut recorded = Figures::default();
        let mut unsettled = Figures::default();
        for part in Spans::from_iter([self.older]).outside(period) {
            let latest = part.within(self.unsettled);
            recorded.add(self.course.tally(part).without);
            unsettled.observed += latest.length();
            unsettled.down += self.outages.overlap(latest);
        }

        // The two records are not equally recent, so the incidents decide within the difference.
        let stored_down = i64::from(cell.down_ms);
        let added_down = recorded.down + unsettled.down;
        let least = stored_down - added_down - if added_down > 0 { ROUNDING } else { 0 };
        let most = stored_down - (recorded.down - self.lag_ms).max(0);
        let explained = self.outages.overlap(period.within(self.older));
        let down = explained.clamp(least, most).max(0);
        let up = (i64::from(cell.up_ms) - (recorded.observed - recorded.down)).max(0);

        // That difference must not give a past to a target that was added with the upgrade.
        let is_new = self
            .checked_at
            .is_none_or(|at| at.0 >= self.older.until - SLACK);
        let has_run = recorded.observed + unsettled.observed > 0;
        let is_noise = is_new && has_run && up + down <= unsettled.observed + ROUNDING;

        cell.down_ms = if is_noise { 0 } else { down as u32 };
        // A killed process may have written less uptime to the buckets than to the ledger, so none is subtracted.
        cell.up_ms = if is_noise { 0 } else { cell.up_ms };
    }
}
