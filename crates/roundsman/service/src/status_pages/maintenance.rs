//! The maintenance windows that cover public services, reduced to times, public texts and public names.

use std::collections::{BTreeMap, BTreeSet};

use base::Wall;
use health::alerting::Quiet;
use health::bulletins::AHEAD_MS;

use super::period::Period;
use super::services::Services;

/// The most periods that a page describes.
pub const PERIODS_SHOWN: usize = 10;

/// The affected services by start, end and text.
pub type Periods<'a> = BTreeMap<(Wall, Wall, Option<&'a str>), BTreeSet<&'a str>>;

/// The current or next period of each announced window.
pub fn periods<'a>(quiet: &'a Quiet, services: &Services<'a>, now: Wall) -> Periods<'a> {
    let is_soon = |period: &Period<'_>| period.from.0.saturating_sub(now.0) <= AHEAD_MS;
    let next = Vec::from_iter(
        Period::next(quiet, now)
            .filter(Period::is_announced)
            .filter(is_soon),
    );
    let mut periods = Periods::new();
    if next.is_empty() {
        return periods;
    }
    for (name, service) in services {
        for row in &service.rows {
            let target = row.definition();
            for period in next.iter().filter(|period| period.covers(&target)) {
                let key = (period.from, period.until, period.text());
                periods.entry(key).or_default().insert(*name);
            }
        }
    }
    periods
}
