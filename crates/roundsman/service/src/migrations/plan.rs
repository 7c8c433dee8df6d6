//! Chooses the periods of the history that are converted.

use base::Wall;
use history::ledger::Span;
use history::{Resolution, Slice, TargetHistory};

/// Consecutive periods from just before a range until now.
///
/// The range has the finest periods that are still kept. The period before it shows whether the target
/// already existed. Those after it are as coarse as possible, and are needed because the history marks a gap
/// only in the period in which the gap ends.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) range: Span,
    pub(crate) periods: Vec<(Resolution, u32)>,
}

impl Plan {
    /// Plans a range that begins no later than `now`.
    #[must_use]
    pub fn new(range: Span, now: Wall) -> Self {
        let first = span_of(finest(range.from, now));
        let mut at = (first.from - 1).max(kept_from(now));
        let mut periods = Vec::new();
        while at <= now.0 {
            let period = if at < range.until {
                finest(at, now)
            } else {
                coarsest(at)
            };
            periods.push(period);
            at = span_of(period).until;
        }
        Self { range, periods }
    }

    /// The slices to query, of which there are at most seven.
    ///
    /// A query that may lack data marks the last period of each slice. Each slice therefore has one spare
    /// period, which keeps these marks apart from those of gaps.
    #[must_use]
    pub fn slices(&self) -> Vec<Slice> {
        let runs = self.periods.chunk_by(|a, b| a.0 == b.0);
        let slice = |run: &[(Resolution, u32)]| (run[0].0, run[0].1, run[run.len() - 1].1 + 1);
        runs.map(slice).collect()
    }

    /// Whether the query that returned `history` may lack data of any period.
    pub(crate) fn is_doubtful(&self, history: &TargetHistory) -> bool {
        let spare = self
            .periods
            .last()
            .map(|&(resolution, last)| (resolution, last + 1));
        let cell = spare.and_then(|spare| history.get(&spare));
        cell.is_some_and(|cell| cell.is_partial)
    }

    /// The range, extended to whole periods.
    pub(crate) fn extent(&self) -> Span {
        let spans = self.periods.iter().map(|period| span_of(*period));
        let spans = spans.filter(|span| !span.within(self.range).is_empty());
        spans.fold(self.range, |all, span| Span {
            from: all.from.min(span.from),
            until: all.until.max(span.until),
        })
    }
}

pub(super) fn span_of((resolution, period): (Resolution, u32)) -> Span {
    Span {
        from: resolution.start(period).0,
        until: resolution.start(period + 1).0,
    }
}

/// The start of the oldest period that is kept.
pub(super) fn kept_from(now: Wall) -> i64 {
    oldest(Resolution::Weeks, now)
}

fn oldest(resolution: Resolution, now: Wall) -> i64 {
    let period = resolution
        .period_at(now)
        .saturating_sub(resolution.count() - 1);
    resolution.start(period).0
}

/// The period at `at` in the finest resolution that still has all parts of the next coarser period.
fn finest(at: i64, now: Wall) -> (Resolution, u32) {
    let mut pairs = Resolution::ALL
        .into_iter()
        .zip(Resolution::ALL.into_iter().skip(1));
    let is_kept = |&(resolution, coarser): &(Resolution, Resolution)| {
        coarser.start(coarser.period_at(Wall(at))).0 >= oldest(resolution, now)
    };
    let resolution = pairs
        .find(is_kept)
        .map_or(Resolution::Weeks, |(resolution, _)| resolution);
    (resolution, resolution.period_at(Wall(at)))
}

/// The longest period that begins at `at`.
fn coarsest(at: i64) -> (Resolution, u32) {
    let resolution = Resolution::ALL
        .into_iter()
        .rfind(|it| at % it.period_ms() == 0);
    let resolution = resolution.unwrap_or(Resolution::Minutes);
    (resolution, resolution.period_at(Wall(at)))
}
