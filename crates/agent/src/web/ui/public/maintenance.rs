//! The maintenance windows that cover public services, reduced to times and public names.

use std::collections::{BTreeMap, BTreeSet};

use base::Wall;
use health::alerting::{Kind, Matcher, Patterns};
use maud::{Markup, html};

use super::notice::time;
use super::service::Services;
use crate::handle::NodeHandle;

/// How far ahead windows are announced.
const AHEAD_MS: i64 = 30 * 86_400_000;
const PERIODS_SHOWN: usize = 10;
const NAMES_SHOWN: usize = 10;

/// The affected services by start and end.
pub(super) type Periods<'a> = BTreeMap<(Wall, Wall), BTreeSet<&'a str>>;

/// The current or next period of each window.
pub(super) fn periods<'a>(handle: &NodeHandle, services: &Services<'a>, now: Wall) -> Periods<'a> {
    let board = handle.board.load();
    let mut next: Vec<(Wall, Wall, &[Matcher])> = Vec::new();
    // The occurrences of a window are adjacent and sorted.
    let windows = board
        .quiet
        .windows
        .chunk_by(|a, b| a.id == b.id && a.from < b.from);
    for occurrences in windows {
        let mut rest = occurrences.iter().filter(|one| one.until > now);
        let is_soon = |at: Wall| at.0.saturating_sub(now.0) <= AHEAD_MS;
        if let Some(first) = rest.next().filter(|first| is_soon(first.from)) {
            let until = rest.fold(first.until, |until, one| match one.from <= until {
                true => until.max(one.until),
                false => until,
            });
            next.push((first.from, until, &first.of));
        }
    }
    let mut periods = Periods::new();
    if next.is_empty() {
        return periods;
    }
    let patterns = Patterns(notify::pattern_matches);
    for (name, service) in services {
        for row in &service.rows {
            let target = row.definition();
            for (from, until, of) in &next {
                if of
                    .iter()
                    .all(|m| m.selects(&target, Kind::Outage, patterns))
                {
                    periods.entry((*from, *until)).or_default().insert(*name);
                }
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
                    @for ((from, until), names) in periods.iter().take(PERIODS_SHOWN) {
                        li {
                            p {
                                b { @if *from <= now { "In progress" } @else { "Scheduled" } } " "
                                (time(*from)) " to " (time(*until))
                            }
                            p.quiet {
                                "Affects "
                                @if names.len() == total && total > 1 { "all services" }
                                @else { (super::list(names.iter().copied(), NAMES_SHOWN)) }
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
