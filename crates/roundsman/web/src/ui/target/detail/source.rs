//! What a target's page has read about the checks of the target, or of one of its zones.

use base::{Duration, Wall};
use health::CheckResult;
use history::SlowestCheck;
use history::ledger::Span;
use service::reports::uptime::{History, Period, Uptime};
use service::targets::detail::TargetDetails;

/// How long the history keeps the time and the phases of each hour's slowest check.
const DETAILS_KEPT: Duration = Duration::from_hours(7 * 24);

/// The results of a target, or of its checks from one zone.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    /// The name of the zone. It is empty for the target as a whole.
    pub(super) name: &'a str,
    pub(super) details: &'a TargetDetails,
    pub(super) history: &'a History,
}

/// The response times of one period, or of a single check.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) span: Span,
    pub(super) median: Duration,
    pub(super) p95: Duration,
    pub(super) slowest: Duration,
    /// The time and the phases of the slowest check, if they are known.
    pub(super) check: Option<SlowestCheck>,
}

impl Sample {
    /// A sample that consists of `check` alone.
    pub(super) const fn of_check(check: SlowestCheck, span: Span) -> Self {
        Self {
            span,
            median: check.took,
            p95: check.took,
            slowest: check.took,
            check: Some(check),
        }
    }

    /// `None` if no check passed in the period.
    pub(super) fn of_period(period: &Period, known: &KnownChecks) -> Option<Self> {
        let span = period.span;
        let candidate = known.slowest_in(span);
        let percentile = |rank| period.times.latency(rank).map(Duration::from_micros);
        let Some(rounded) = percentile(100) else {
            // The owner has not saved the period yet.
            return Some(Self::of_check(candidate?, span));
        };

        // A period's maximum has a precision of 3 %. A check that is faster than that was not its slowest.
        let check = candidate.filter(|check| check.took.mul_f64(1.05) >= rounded);
        let slowest = check.map_or(rounded, |check| check.took);

        Some(Self {
            span,
            median: percentile(50)?.min(slowest),
            p95: percentile(95)?.min(slowest),
            slowest,
            check,
        })
    }
}

/// The passed checks whose exact time is known: the slowest of each hour, and the owner's recent ones.
pub(super) struct KnownChecks(Vec<SlowestCheck>);

impl KnownChecks {
    fn slowest_in(&self, span: Span) -> Option<SlowestCheck> {
        let within = self
            .0
            .iter()
            .filter(|check| (span.from..span.until).contains(&check.at.0));

        // A check may be listed twice. The copy with phases is rounded, so it needs a bonus to win.
        let rank = |check: &&SlowestCheck| match check.phases {
            Some(_) => check.took.mul_f64(1.01),
            None => check.took,
        };
        within.max_by_key(rank).copied()
    }

    /// The check at `at`, with its phases if the history has them.
    pub(super) fn with_phases(&self, at: Wall, took: Duration) -> SlowestCheck {
        let is_same = |check: &&SlowestCheck| {
            check.at.0.abs_diff(at.0) < 1_000 && check.took.abs_diff(took) <= took / 100
        };
        let phases = self.0.iter().filter(is_same).find_map(|check| check.phases);
        SlowestCheck { at, took, phases }
    }
}

impl Source<'_> {
    pub(super) fn known_checks(&self) -> KnownChecks {
        let week = self.history.uptime(DETAILS_KEPT, self.details.wall);
        let hourly = self.history.periods(&week).filter_map(|hour| hour.slowest);

        let reading = &self.details.reading;
        let recent = self.details.recent.iter();
        let passed = recent.filter(|record| record.result == CheckResult::Passed);
        let passed = passed.map(|record| SlowestCheck {
            at: record.at,
            took: record.latency,
            phases: (reading.last == Some(*record)).then_some(reading.phases),
        });

        KnownChecks(hourly.chain(passed).collect())
    }

    /// One sample for each period of `window` in which a check passed.
    pub(super) fn samples(&self, window: &Uptime) -> Vec<Sample> {
        let known = self.known_checks();
        let periods = self.history.periods(window);
        periods
            .filter_map(|period| Sample::of_period(&period, &known))
            .collect()
    }
}
