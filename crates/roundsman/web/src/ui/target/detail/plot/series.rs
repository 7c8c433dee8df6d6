//! Divides the window of a chart into periods and single checks.
//!
//! The history has one value per period. In the window of an hour, the owner's recent checks replace
//! the last periods, so a new target has a chart after its first check.

use base::Wall;
use health::CheckRecord;
use health::text::whole_millis;
use history::Resolution;
use history::ledger::Span;
use service::reports::uptime::{Period, Uptime};

use crate::ui::target::detail::source::{KnownChecks, Source};

/// The periods of a source that have data, followed by single checks.
pub(super) struct Series {
    pub(super) periods: Vec<Period>,
    pub(super) checks: Vec<Check>,
    pub(super) known: KnownChecks,
    pub(super) resolution: Resolution,
    pub(super) now: Wall,
}

pub(super) struct Check {
    pub(super) record: CheckRecord,
    /// The time for which its result describes the target.
    pub(super) span: Span,
}

impl Series {
    pub(super) fn of(source: &Source<'_>, window: &Uptime) -> Self {
        let checks = if window.resolution == Resolution::Minutes {
            checks(source, window)
        } else {
            Vec::new()
        };

        let mut periods = periods(source, window);
        if let Some(first) = checks.first() {
            // A remainder that is shorter than the interval has no checks of its own.
            let interval = whole_millis(source.details.row.definition.interval).cast_signed();
            periods.retain_mut(|period| {
                period.span.until = period.span.until.min(first.span.from);
                period.span.length() > interval.min(Resolution::Minutes.period_ms() - 1)
            });
        }

        Self {
            periods,
            checks,
            known: source.known_checks(),
            resolution: window.resolution,
            now: window.until,
        }
    }
}

fn periods(source: &Source<'_>, window: &Uptime) -> Vec<Period> {
    let all = source.history.periods(window);
    let mut periods = Vec::from_iter(all.filter(|period| period.figures.observed > 0));

    // The data may begin in the middle of the first period. The time of a slowest check is rounded down to the second.
    if let Some(first) = periods.first_mut()
        && let Some(began) = source.history.first_record(Wall(first.span.from))
    {
        first.span.from = began.0 - began.0 % 1_000;
    }
    periods
}

fn checks(source: &Source<'_>, window: &Uptime) -> Vec<Check> {
    let definition = &source.details.row.definition;
    let validity = whole_millis(definition.interval * 2 + definition.timeout).cast_signed();
    let recent = &source.details.recent;
    let recent = &recent[recent.partition_point(|record| record.at < window.from)..];

    let mut checks = Vec::new();
    for (index, record) in recent.iter().enumerate() {
        // The owner's clock may be ahead of this node's.
        let next = recent.get(index + 1).map_or(window.until, |next| next.at);
        let span = Span {
            from: record.at.0,
            until: next.0.clamp(record.at.0, record.at.0 + validity),
        };
        checks.push(Check {
            record: *record,
            span,
        });
    }
    checks
}
