//! The last 30 or 90 days of each public service, read from history in batches and cached.

use std::collections::HashMap;

use agent::handle::NodeHandle;
use agent::storage::history::{Coverage, Uptime, slice};
use base::{Duration, Time, Wall, hash64};
use health::history::{Slice, TargetHistory};
use health::{Row, View};
use maud::{Markup, html};

use super::service::{Condition, Service, Services};
use crate::ui::common::timeline;

/// Targets per history query.
const BATCH: usize = 500;
/// A refresh starts no query after this time. The next one continues with the remaining services.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The cache lifetime per public target, which limits visitors to 200 history reads a second.
const MAX_AGE_PER_TARGET: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Months {
    /// How far the page looks back.
    span: Duration,
    /// Rendered uptime with the time when it was read, by [`fingerprint`].
    rows: HashMap<u64, (Time, Markup, Figure)>,
}

/// The uptime of a service, for its badge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figure {
    pub(super) percent: Option<f64>,
    pub(super) coverage: Coverage,
}

/// Changes with a service's targets and their transitions, so that the cache hides no outage.
fn fingerprint(service: &Service<'_>) -> u64 {
    let terms = service
        .rows
        .iter()
        .map(|row| hash64(row.name().as_bytes()).wrapping_mul(u64::from(row.transition()) * 2 + 1));
    terms.fold(0, u64::wrapping_add)
}

impl Months {
    /// Reads the history of the services that are not cached.
    pub(super) async fn refresh(
        &mut self,
        handle: &NodeHandle,
        view: &View,
        services: &Services<'_>,
        (days, wall): (u16, Wall),
    ) {
        let (now, span) = (
            handle.clock.now(),
            Duration::from_hours(24) * u32::from(days),
        );
        if std::mem::replace(&mut self.span, span) != span {
            self.rows.clear();
        }
        let targets: usize = services.values().map(|service| service.rows.len()).sum();
        let is_current =
            |(at, ..): &(Time, _, _)| now.since(*at) < MAX_AGE_PER_TARGET * targets as u32;
        let (mut old, mut due) = (std::mem::take(&mut self.rows), Vec::new());
        for service in services.values() {
            let key = fingerprint(service);
            match old.remove(&key).filter(is_current) {
                Some(cached) => drop(self.rows.insert(key, cached)),
                None => due.extend(service.rows.iter().map(|row| (service, *row))),
            }
        }
        // A service can span several batches.
        let (mut merged, mut count) = (TargetHistory::new(), 0);
        let (window, mut coverage) = (slice(span, wall), Coverage::default());
        for batch in due.chunks(BATCH) {
            if handle.clock.now().since(now) > TIMEOUT {
                return;
            }
            let rows: Vec<&Row> = batch.iter().map(|(_, row)| *row).collect();
            let history = handle.recall_uptime((view, &rows), vec![window]).await;
            for ((service, row), periods) in batch.iter().zip(&history.histories) {
                merge(&mut merged, periods, window);
                // The service's outages are those of all its targets, so the least observed one counts.
                coverage = coverage.worse(Coverage::of(Some(row), periods, window, wall));
                count += 1;
                if count == service.rows.len() {
                    // The start of an outage takes a moment to reach history.
                    let is_behind = service.condition == Condition::Down
                        && merged.values().all(|cell| cell.down_ms == 0);
                    if is_behind || merged.is_empty() && !history.silent.is_empty() {
                        coverage = Coverage::UNKNOWN;
                    }
                    let (markup, figure) = render(&merged, coverage, (span, wall));
                    self.rows
                        .insert(fingerprint(service), (now, markup, figure));
                    (merged, count, coverage) = Default::default();
                }
            }
        }
    }

    /// The bar and the percentage of a service.
    pub(super) fn show(&self, service: &Service<'_>, wall: Wall) -> Markup {
        match self.rows.get(&fingerprint(service)) {
            Some((_, markup, _)) => markup.clone(),
            None => render(&TargetHistory::new(), Coverage::UNKNOWN, (self.span, wall)).0,
        }
    }

    pub(super) fn figure(&self, service: &Service<'_>) -> Figure {
        let unread = Figure {
            percent: None,
            coverage: Coverage::UNKNOWN,
        };
        self.rows
            .get(&fingerprint(service))
            .map_or(unread, |it| it.2)
    }
}

/// Keeps the longest downtime of each period. History does not record whether outages overlapped.
fn merge(merged: &mut TargetHistory, periods: &TargetHistory, (ring, first, last): Slice) {
    for (period, cell) in periods.range((ring, first)..=(ring, last)) {
        let worst = merged.entry(*period).or_default();
        let seen = worst.seen_ms().max(cell.seen_ms()) as u32;
        worst.down_ms = worst.down_ms.max(cell.down_ms);
        worst.up_ms = seen.saturating_sub(worst.down_ms);
    }
}

fn render(
    periods: &TargetHistory,
    coverage: Coverage,
    (span, wall): (Duration, Wall),
) -> (Markup, Figure) {
    let mut uptime = Uptime::of(periods, span, wall);
    uptime.coverage = coverage;
    let figure = Figure {
        percent: uptime.percent(),
        coverage,
    };
    let markup = html! {
        (timeline::bar(periods, &uptime))
        span.quiet { (uptime.label()) }
    };
    (markup, figure)
}
