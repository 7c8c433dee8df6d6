//! One line of a chart: the median response time, with a band up to the slowest check.
//!
//! The line is interrupted only where the target had no response time: in an outage, or without data.

use health::CheckResult;
use health::text::millis;
use history::ledger::Span;
use serde::Serialize;

use super::series::Series;
use crate::ui::target::detail::slowest::{cause, rounded};
use crate::ui::target::detail::source::Sample;

/// The longest time without data that the line crosses.
const HOLE_MAX_MS: i64 = 1_000;

#[derive(Serialize)]
pub(super) struct Line {
    /// The name of the zone, if the chart shows several.
    pub(super) name: String,
    pub(super) class: String,
    /// The uninterrupted parts of the line.
    pub(super) runs: Vec<Vec<Point>>,
    tips: Vec<Tip>,
}

#[derive(Clone, Copy, Serialize)]
pub(super) struct Point {
    pub(super) at: i64,
    pub(super) median: f64,
    pub(super) slowest: f64,
}

/// What the tooltip says about a period or a single check.
#[derive(Serialize)]
struct Tip {
    from: i64,
    until: i64,
    /// `None` for a single check.
    median: Option<String>,
    slowest: String,
    slowest_ms: f64,
    /// The time of the slowest check.
    at: Option<i64>,
    cause: Option<String>,
}

impl Line {
    pub(super) fn new(name: &str, class: String, series: &Series) -> Self {
        let mut builder = Builder::default();
        builder.add_periods(series);
        builder.add_checks(series);
        builder.end_run();

        Self {
            name: name.to_owned(),
            class,
            runs: builder.runs,
            tips: builder.tips,
        }
    }

    pub(super) fn begins(&self) -> Option<i64> {
        Some(self.runs.first()?.first()?.at)
    }
}

#[derive(Default)]
struct Builder {
    runs: Vec<Vec<Point>>,
    tips: Vec<Tip>,
    /// The points of the unfinished run.
    points: Vec<Point>,
    /// The time that the unfinished run has reached.
    until: i64,
}

impl Builder {
    fn add_periods(&mut self, series: &Series) {
        for period in &series.periods {
            let span = period.span;
            match Sample::of_period(period, &series.known) {
                Some(sample) => {
                    // With a single point in its middle, a spike would reach far into the adjacent periods.
                    let margin = span.length() / 8;
                    self.add(&sample, span.from + margin);
                    self.add(&sample, span.until - margin);
                    self.tips.push(tip(&sample, Some(rounded(sample.median))));
                }
                // The interval is longer than a period.
                None if period.figures.down == 0 => self.extend(span),
                None => {}
            }
        }
    }

    fn add_checks(&mut self, series: &Series) {
        // The series drops a short remainder of the period before its first check.
        if let Some(first) = series.checks.first()
            && first.span.from - self.until <= series.resolution.period_ms()
            && series.periods.last().map(|last| last.span.until) == Some(self.until)
        {
            self.until = first.span.from;
        }

        for (index, check) in series.checks.iter().enumerate() {
            let record = check.record;
            let next = series.checks.get(index + 1);
            if record.result == CheckResult::Passed {
                let known = series.known.with_phases(record.at, record.latency);
                let sample = Sample::of_check(known, check.span);
                self.add(&sample, record.at.0);
                self.tips.push(tip(&sample, None));
            } else if next.is_some_and(|next| next.record.result == CheckResult::Passed) {
                // A single failure is no outage. The strip below the line shows it.
                self.extend(check.span);
            }
        }
    }

    fn add(&mut self, sample: &Sample, at: i64) {
        if sample.span.from > self.until + HOLE_MAX_MS {
            self.end_run();
        }

        let point = Point {
            at,
            median: millis(sample.median),
            slowest: millis(sample.slowest),
        };
        // A run covers the whole time of its samples, so that even a single one is a line.
        if self.points.is_empty() && sample.span.from < at {
            self.points.push(Point {
                at: sample.span.from,
                ..point
            });
        }
        self.points.push(point);
        self.until = sample.span.until;
    }

    /// Lets the unfinished run cross `span`, if it reaches its start.
    fn extend(&mut self, span: Span) {
        if span.from <= self.until + HOLE_MAX_MS {
            self.until = span.until;
        }
    }

    fn end_run(&mut self) {
        let Some(&last) = self.points.last() else {
            return;
        };
        self.points.push(Point {
            at: self.until.max(last.at + 1),
            ..last
        });
        self.runs.push(std::mem::take(&mut self.points));
    }
}

fn tip(sample: &Sample, median: Option<String>) -> Tip {
    Tip {
        from: sample.span.from,
        until: sample.span.until,
        median,
        slowest: rounded(sample.slowest),
        slowest_ms: millis(sample.slowest),
        at: sample.check.map(|check| check.at.0),
        cause: cause(sample),
    }
}
