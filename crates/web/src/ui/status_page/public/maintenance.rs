//! The maintenance windows that cover public services, reduced to times, public texts and public names.

use std::collections::{BTreeMap, BTreeSet};

use base::Wall;
use health::alerting::Quiet;
use maud::{Markup, html};

use super::notice::printable;
use super::service::Services;
use crate::ui::common::format::list;
use crate::ui::common::parts::time;
use crate::ui::common::period::Period;

/// How far ahead windows are announced.
const AHEAD_MS: i64 = 30 * 86_400_000;
const PERIODS_SHOWN: usize = 10;
const NAMES_SHOWN: usize = 10;

/// The affected services by start, end and text.
pub(super) type Periods<'a> = BTreeMap<(Wall, Wall, Option<&'a str>), BTreeSet<&'a str>>;

/// The current or next period of each window.
pub(super) fn periods<'a>(quiet: &'a Quiet, services: &Services<'a>, now: Wall) -> Periods<'a> {
    let is_soon = |period: &Period<'_>| period.from.0.saturating_sub(now.0) <= AHEAD_MS;
    let next = Vec::from_iter(Period::next(quiet, now).filter(is_soon));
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

/// `total` is the number of public services.
pub(super) fn section(periods: &Periods<'_>, total: usize, now: Wall) -> Markup {
    html! {
        @if !periods.is_empty() {
            section.maintenance {
                h2 { "Maintenance" }
                ul {
                    @for ((from, until, text), names) in periods.iter().take(PERIODS_SHOWN) {
                        li {
                            p {
                                b { @if *from <= now { "In progress" } @else { "Scheduled" } } " "
                                (time(*from)) " to " (time(*until))
                            }
                            @if let Some(text) = text { p.announcement dir="auto" { (printable(text)) } }
                            p.quiet {
                                "Affects "
                                @if names.len() == total && total > 1 { "all services" }
                                @else { (list(names.iter().copied(), NAMES_SHOWN)) }
                            }
                        }
                    }
                    @if periods.len() > PERIODS_SHOWN {
                        li.quiet { (periods.len() - PERIODS_SHOWN) " more not shown" }
                    }
                }
            }
        }
    }
}
