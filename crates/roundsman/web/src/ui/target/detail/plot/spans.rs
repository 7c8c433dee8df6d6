//! The coloured spans of a chart: outages and maintenance behind the lines, and the uptime strip below them.

use std::sync::Arc;

use api::Incident;
use health::CheckResult;
use health::alerting::Silence;
use history::{Resolution, ledger};
use net::text::parse_rfc3339;
use serde::Serialize;
use service::format::format_percent;
use service::reports::uptime::{Period, Uptime};
use service::targets::zones::zone_title;

use super::series::{Check, Series};
use crate::ui::target::detail::failure;
use crate::ui::target::detail::source::Source;

/// The most characters of an error in a tooltip.
const TEXT_MAX: usize = 120;

#[derive(Serialize)]
pub(super) struct Span {
    pub(super) from: i64,
    pub(super) until: i64,
    pub(super) class: &'static str,
    /// In the strip, the share of the height that is drawn as down.
    pub(super) down: f64,
    pub(super) text: String,
}

impl Span {
    const fn new(from: i64, until: i64, class: &'static str, text: String) -> Self {
        Self {
            from,
            until,
            class,
            down: 0.0,
            text,
        }
    }
}

/// The uptime strip. Later spans cover earlier ones.
pub(super) fn strip(series: &Series, outages: &[Span]) -> Vec<Span> {
    // Within an hour, the strip can show each outage at its exact time.
    let is_exact =
        |outage: &&Span| outage.class == "failing" && series.resolution == Resolution::Minutes;
    let exact = Vec::from_iter(outages.iter().filter(is_exact));
    let first_check = series.checks.first().map(|check| check.span.from);

    let mut strip = Vec::new();
    for period in &series.periods {
        let ledger::Span { from, until } = period.span;

        // The figures of the last period also count the time of the single checks.
        let counted_until = if first_check == Some(until) {
            series.now.0
        } else {
            until
        };
        let is_explained = exact
            .iter()
            .any(|outage| outage.from < counted_until && from < outage.until);
        if period.figures.down > 0 && !is_explained {
            strip.push(partly_down(period));
        } else {
            strip.push(Span::new(from, until, "up", "Up".into()));
        }

        for outage in &exact {
            let began = outage.from.max(from);
            let ended = outage.until.min(until);
            if began < ended {
                strip.push(Span::new(began, ended, "down", "Down".into()));
            }
        }
    }

    strip.extend(series.checks.iter().map(single_check));
    strip
}

fn partly_down(period: &Period) -> Span {
    let figures = &period.figures;
    let text = figures.percent().map_or_else(String::new, format_percent) + " up";
    Span {
        // A short outage must be visible.
        down: (figures.down as f64 / figures.observed as f64).max(0.5),
        ..Span::new(period.span.from, period.span.until, "up", text)
    }
}

fn single_check(check: &Check) -> Span {
    let span = |class, text| Span::new(check.span.from, check.span.until, class, text);
    match check.record.result {
        CheckResult::Passed => span("up", "Passed".to_owned()),
        CheckResult::Failed(reason) => {
            let error = failure::text(reason, None).unwrap_or_default();
            span("down", format!("Failed: {error}"))
        }
        CheckResult::Inconclusive(why) => {
            span("unknown", format!("Inconclusive: {}", why.description()))
        }
    }
}

/// The `known` occurrences of maintenance windows, and the periods in which an earlier one hid an outage.
pub(super) fn maintenance(
    shown: &Source<'_>,
    window: &Uptime,
    known: &[Arc<Silence>],
) -> Vec<Span> {
    let mut spans = Vec::new();
    for occurrence in known {
        let text = format!("Maintenance: {}", occurrence.title());
        let span = Span::new(occurrence.from.0, occurrence.until.0, "planned", text);
        spans.push(span);
    }

    for period in shown.history.periods(window) {
        let ledger::Span { from, until } = period.span;
        let is_known = known
            .iter()
            .any(|occurrence| occurrence.from.0 < until && from < occurrence.until.0);
        if period.has_planned_outage && !is_known {
            let text = "Maintenance in this period".to_owned();
            spans.push(Span::new(from, until, "planned", text));
        }
    }
    spans
}

/// The outages of the target, or only those of its checks from `zone`.
pub(super) fn outages(incidents: &[Incident], zone: Option<&str>, now: i64) -> Vec<Span> {
    let all = incidents.iter();
    let mut shown = Vec::from_iter(all.filter(|incident| incident.kind == "outage"));
    if zone.is_some() {
        shown.extend(incidents.iter().flat_map(|incident| &incident.zones));
        shown.retain(|incident| incident.zone.as_deref() == zone);
    }

    let span = |incident: &Incident| {
        let from = parse_rfc3339(&incident.began_at)?.0;
        let ended = incident.ended_at.as_deref().and_then(parse_rfc3339);
        let until = ended.map_or(now, |at| at.0);
        let error = String::from_iter(failure::joined(&incident.error).chars().take(TEXT_MAX));

        Some(match incident.zone.as_deref().filter(|_| zone.is_none()) {
            Some(zone) => {
                let text = format!("Outage in {}: {error}", zone_title(zone));
                Span::new(from, until, "partial", text)
            }
            None => Span::new(from, until, "failing", format!("Outage: {error}")),
        })
    };
    shown.into_iter().filter_map(span).collect()
}
