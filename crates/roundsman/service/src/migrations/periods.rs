//! Computes the totals of each period of one target. Pure; start reading at [`measure`].
//!
//! The history says how much of each period was up and down, without maintenance. The incidents say when the
//! outages were, which divides a period at a boundary of the range and recovers the downtime in maintenance.

use base::Wall;
use history::ledger::{Caveat, Caveats, Span, Spans};
use history::{Cell, TargetHistory};

use super::plan::{Plan, span_of};

/// The milliseconds by which rounding and takeovers make the history differ from the incidents.
pub(super) const SLACK: i64 = 5_000;

/// What is known about a target.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The result of a query for [`Plan::slices`], with only what older releases have recorded.
    pub history: &'a TargetHistory,
    /// The time in which they may have run. An incident stays open beyond it, but no total does.
    pub older: Span,
    /// The incidents, none of them empty. An ongoing one ends now.
    pub incidents: &'a [Span],
    /// The occurrences of the maintenance windows that cover the target.
    pub maintenance: &'a Spans,
    /// The time of the oldest transition in its status.
    pub checked_at: Option<Wall>,
    /// The milliseconds by which the history may lag behind the windows, because it follows the checks.
    pub lag_ms: i64,
}

/// The totals of the part of a period that is in the range.
#[derive(Debug)]
pub(super) struct Measured {
    pub(crate) span: Span,
    /// The time in each phase of the ledger.
    pub(crate) millis: [i64; 4],
    pub(crate) caveats: Caveats,
    pub(crate) has_exclusion: bool,
    /// Whether nothing was checked in the previous period, and in the next.
    pub(crate) borders_unchecked: [bool; 2],
}

/// A period that overlaps the range.
#[derive(Debug)]
struct Period {
    cell: Cell,
    /// Its part between the first check and the end of the older releases.
    span: Span,
    /// The part of `span` in the range.
    inside: Span,
    /// Whether its unobserved time may be a gap, rather than a pause.
    is_suspect: bool,
    /// The adjacent periods in which nothing was checked, as far as they were read.
    unchecked: [Option<Span>; 2],
}

/// Returns a target's periods in the plan's range, oldest first. `outages` is the union of its incidents.
pub(super) fn measure(
    plan: &Plan,
    evidence: &Evidence<'_>,
    outages: &Spans,
    now: Wall,
) -> Vec<Measured> {
    let life = Span {
        from: first_check(plan, evidence, now).unwrap_or(i64::MAX / 2),
        until: now.0,
    };
    let periods = periods(plan, evidence, life);
    let mut is_paused = false;
    Vec::from_iter(periods.iter().rev().map(|period| {
        is_paused = period.is_paused(is_paused, evidence);
        period.measure(outages, evidence, is_paused)
    }))
}

/// The earliest time at which the target is known to have been checked.
fn first_check(plan: &Plan, evidence: &Evidence<'_>, now: Wall) -> Option<i64> {
    let stopped = evidence.older.until.min(now.0);
    let observed = plan.periods.iter().find_map(|period| {
        let cell = evidence.history.get(period).filter(|it| !it.is_empty())?;
        Some(span_of(*period).until.min(stopped) - cell.seen_ms().cast_signed())
    });
    let failed = evidence.incidents.iter().map(|incident| incident.from);
    let changed = evidence.checked_at.map(|at| at.0);
    failed.chain(observed).chain(changed).min()
}

/// The periods in the range, newest first.
fn periods(plan: &Plan, evidence: &Evidence<'_>, life: Span) -> Vec<Period> {
    let history = evidence.history;
    let is_doubtful = plan.is_doubtful(history);
    let mut is_gap_open = false;
    let mut periods = Vec::new();

    let unchecked = |index: Option<usize>| {
        let period = plan.periods.get(index?)?;
        let cell = history.get(period).copied().unwrap_or_default();
        (cell.is_empty() && !cell.has_exclusion).then(|| span_of(*period).within(life))
    };

    for (index, period) in plan.periods.iter().enumerate().rev() {
        let cell = history.get(period).copied().unwrap_or_default();
        let span = span_of(*period).within(life).within(evidence.older);
        let inside = span.within(plan.range);
        if !inside.is_empty() {
            periods.push(Period {
                cell,
                span,
                inside,
                is_suspect: is_doubtful || is_gap_open,
                unchecked: [index.checked_sub(1), Some(index + 1)].map(unchecked),
            });
        }
        // Only the end of a gap is marked. The gap may reach back to the last period with observations.
        is_gap_open = cell.is_partial || is_gap_open && cell.is_empty();
    }
    periods
}

impl Period {
    /// Whether the target had no checks. A period that is all maintenance continues the one before it.
    fn is_paused(&self, was_paused: bool, evidence: &Evidence<'_>) -> bool {
        let expected = self.span.length() - evidence.maintenance.overlap(self.span);
        self.cell.is_empty()
            && !self.cell.has_exclusion
            && (was_paused || expected > evidence.lag_ms + SLACK)
    }

    /// The times of the part in the range.
    fn measure(&self, outages: &Spans, evidence: &Evidence<'_>, is_paused: bool) -> Measured {
        let cell = self.cell;
        let span = self.span;
        let inside = self.inside;
        let seen = cell.seen_ms().cast_signed();
        let down = i64::from(cell.down_ms);
        let unseen = (span.length() - seen).max(0);
        let (down_inside, is_exact) = self.down_inside(outages, evidence);

        let (excluded, unproven) = self.downtime_in_maintenance(outages, evidence);
        // A window may be newer than the period, so it counts only as far as time was left out.
        let scheduled = evidence.maintenance.overlap(span);
        let planned = if is_paused {
            0
        } else {
            (scheduled - unproven).min(unseen)
        };

        let planned_inside = share(planned, evidence.maintenance.overlap(inside), scheduled);
        let excluded_inside = (outages.overlap(inside) - down_inside).clamp(0, excluded);
        let skipped = planned.max(excluded);
        let skipped_inside = planned_inside.max(excluded_inside);
        let rest = (span.length() - skipped - down).max(0);
        let rest_inside = (inside.length() - skipped_inside - down_inside).max(0);
        // If the range ends in this period, the older release has stopped, and the node may have stayed off.
        let up_inside = if inside.from == span.from {
            (seen - down).clamp(0, rest_inside)
        } else {
            share(seen - down, rest_inside, rest)
        };
        let seen_inside = up_inside + down_inside;

        let observed = (seen_inside + skipped_inside).min(inside.length().max(seen_inside));
        let planned_down = excluded_inside.min(observed - seen_inside);
        let planned_up = observed - seen_inside - planned_down;

        let mut caveats = Caveats::default();
        let has_gap = cell.is_partial || self.is_suspect && unseen - planned > SLACK;
        caveats.mark(Caveat::Unchecked, has_gap || unproven > SLACK && !is_paused);
        caveats.mark(Caveat::MissingIncidents, self.lacks_incidents(outages));
        let lacks_window = self.lacks_window(down_inside, outages, evidence);
        caveats.mark(Caveat::MissingWindow, lacks_window);
        caveats.mark(Caveat::Estimated, !is_exact);

        Measured {
            span: inside,
            millis: [up_inside.max(0), planned_up, planned_down, down_inside],
            caveats,
            has_exclusion: cell.has_exclusion,
            borders_unchecked: self.unchecked.map(|it| it.is_some_and(|it| !it.is_empty())),
        }
    }

    /// Returns the downtime that the history has left out, and the time of incidents in windows for which no
    /// result is known. An incident stays open while nothing checks its target, so it proves no downtime.
    fn downtime_in_maintenance(&self, outages: &Spans, evidence: &Evidence<'_>) -> (i64, i64) {
        let cell = self.cell;
        let span = self.span;
        let down = i64::from(cell.down_ms);
        let failing = outages.overlap(span);
        let unseen = (span.length() - cell.seen_ms().cast_signed()).max(0);
        let outside = unplanned(span, outages, evidence.maintenance);

        // The history's own flag also reveals the outages in windows that have since been deleted.
        let not_excluded = if cell.has_exclusion {
            down
        } else {
            down.max(outside)
        };
        let left_out = (failing - not_excluded).clamp(0, unseen);

        let slack = evidence.lag_ms + SLACK;
        let mut adjacent = self.unchecked.iter().flatten();
        let is_interrupted = !cell.has_exclusion
            || cell.is_partial
            || self.is_suspect && outside > down + slack
            || adjacent.any(|it| outages.overlap(*it) == it.length() && it.length() > slack);
        let proven = if is_interrupted {
            left_out.min(evidence.lag_ms * i64::from(cell.has_exclusion))
        } else {
            left_out
        };
        (proven, (left_out - proven).min(failing - outside))
    }

    /// Whether the history has left out downtime in the range that no window explains.
    fn lacks_window(&self, down_inside: i64, outages: &Spans, evidence: &Evidence<'_>) -> bool {
        let windows = evidence.maintenance;
        let is_near_window = windows.overlap(self.inside.widened(evidence.lag_ms)) > 0;
        let slack = SLACK + evidence.lag_ms * i64::from(is_near_window);
        self.cell.has_exclusion && unplanned(self.inside, outages, windows) > down_inside + slack
    }

    fn lacks_incidents(&self, outages: &Spans) -> bool {
        let down = i64::from(self.cell.down_ms);
        let has_outage = down > 0 || self.cell.has_exclusion;
        has_outage && outages.overlap(self.span.widened(SLACK)) == 0
            || down > outages.overlap(self.span) + SLACK
    }

    /// The recorded downtime that falls in the range, and whether that is known rather than prorated.
    fn down_inside(&self, outages: &Spans, evidence: &Evidence<'_>) -> (i64, bool) {
        let span = self.span;
        let inside = self.inside;
        let down = i64::from(self.cell.down_ms);
        if inside == span || down == 0 {
            return (down, true);
        }

        let part = outages.overlap(inside);
        let whole = outages.overlap(span);
        if whole == 0 || down > whole + SLACK {
            let unexplained = share(down - whole, inside.length(), span.length());
            return ((part + unexplained).min(inside.length()), false);
        }

        // Stored downtime is rounded up, whereas the incidents are exact.
        let down = down.min(whole);
        if whole <= down + SLACK || part == 0 || part == whole {
            return (share(down, part, whole), true);
        }

        // The history counts only some of the outages on the two sides. The windows may show which.
        let rest = unplanned(span, outages, evidence.maintenance);
        let is_exact = (rest - down).abs() <= evidence.lag_ms + SLACK;
        if is_exact && rest > 0 {
            (
                share(down, unplanned(inside, outages, evidence.maintenance), rest),
                true,
            )
        } else {
            (share(down, part, whole), is_exact)
        }
    }
}

/// The time of the outages in `span` that no window covers.
fn unplanned(span: Span, outages: &Spans, maintenance: &Spans) -> i64 {
    let parts = outages.parts().map(|outage| outage.within(span));
    let parts = parts.filter(|part| !part.is_empty());
    parts
        .map(|part| part.length() - maintenance.overlap(part))
        .sum()
}

/// `amount * part / whole`, rounded up so that no downtime disappears. All three are at most a week.
const fn share(amount: i64, part: i64, whole: i64) -> i64 {
    if part < whole {
        (amount * part + whole - 1) / whole
    } else {
        amount
    }
}
