//! The data of a target's chart. `target.js` draws it, and `plot/svg.rs` does without JavaScript.
//!
//! The history has one value per period. In the window of an hour, the owner's recent checks replace
//! the last periods, so a new target has a chart after its first check. Times are in milliseconds since
//! the epoch, and response times in milliseconds.

mod svg;

use std::sync::Arc;

use api::Incident;
use base::Wall;
use health::alerting::Silence;
use health::history::{Ring, ledger};
use health::text::{millis, whole_millis};
use health::{CheckRecord, CheckResult};
use maud::{Markup, html};
use net::text::parse_rfc3339;
use serde::Serialize;
use service::format::format_percent;
use service::reports::uptime::{History, Period};
use service::targets::detail::TargetDetails;
use service::targets::failure::failure;
use service::targets::zones::zone_title;

use super::uptime::Window;

/// The number of classes `line0` and so on in the stylesheet.
const COLOURS: usize = 6;
const WIDTH_MIN_MS: i64 = 30_000;
/// The most characters of an error in a tooltip.
const TEXT_MAX: usize = 120;

/// The results of a target, or of its checks from one zone.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) name: &'a str,
    pub(super) details: &'a TargetDetails,
    pub(super) history: &'a History,
}

#[derive(Serialize)]
pub(super) struct Plot {
    from: i64,
    until: i64,
    lines: Vec<Line>,
    /// The uptime strip below the lines. Later spans cover earlier ones.
    strip: Vec<Span>,
    /// Outages and maintenance, behind the lines.
    shades: Vec<Span>,
}

#[derive(Serialize)]
struct Line {
    name: String,
    class: String,
    /// A point without a value interrupts the line.
    points: Vec<(i64, Option<f64>)>,
    /// Single checks. They vary more than the figures of periods, so the line does not join them.
    dots: Vec<(i64, Option<f64>)>,
}

#[derive(Serialize)]
struct Span {
    from: i64,
    until: i64,
    class: &'static str,
    /// In the strip, the share of the height that is drawn as down.
    down: f64,
    text: String,
}

impl Span {
    const fn new((from, until): (i64, i64), class: &'static str, text: String) -> Self {
        Self {
            from,
            until,
            class,
            down: 0.0,
            text,
        }
    }
}

impl Plot {
    /// With `zones`, each of them gets a line instead of `shown`.
    pub(super) fn new(
        shown: &Source<'_>,
        zones: &[Source<'_>],
        window: &Window,
        incidents: &[Incident],
        maintenance: &[Arc<Silence>],
    ) -> Self {
        let own = Samples::of(shown, window);
        let until = window.uptime.until.0;
        let of_zones = Vec::from_iter(zones.iter().map(|it| (it.name, Samples::of(it, window))));

        let lines = if shown.details.row.definition.probe.is_push() {
            Vec::new()
        } else if !zones.is_empty() {
            Vec::from_iter(
                (0..)
                    .zip(&of_zones)
                    .map(|(at, (name, it))| it.line(name, format!("line{}", at % COLOURS), 50)),
            )
        } else if own.checks.is_empty() {
            vec![
                own.line("Median", "line0".into(), 50),
                own.line("95th percentile", "line0 faint".into(), 95),
            ]
        } else {
            vec![own.line("Response time", "line0".into(), 50)]
        };

        let outages = outages(incidents, shown.details.row.zone(), until);
        // Within an hour, the strip can show each outage at its exact time.
        let is_exact = |it: &&Span| it.class == "failing" && window.uptime.ring == Ring::Minutes;
        let strip = own.strip(until, &Vec::from_iter(outages.iter().filter(is_exact)));

        let points = lines
            .iter()
            .filter_map(|line| Some(line.points.first().or(line.dots.first())?.0));
        let first = points.chain(strip.first().map(|span| span.from)).min();
        let from = if window.is_fitted {
            first.unwrap_or(until).min(until - WIDTH_MIN_MS)
        } else {
            window.uptime.from.0
        };

        let planned = maintenance.iter().map(|it| {
            let text = format!("Maintenance: {}", it.title());
            Span::new((it.from.0, it.until.0), "planned", text)
        });
        let mut shades = Vec::from_iter(planned);
        shades.extend(excluded(shown, window, maintenance));
        shades.extend(outages);
        shades.retain(|span| span.until > from && span.from < until);

        Self {
            from,
            until,
            lines,
            strip,
            shades,
        }
    }

    pub(super) const fn begins(&self) -> Wall {
        Wall(self.from)
    }

    pub(super) const fn has_lines(&self) -> bool {
        !self.lines.is_empty()
    }

    pub(super) fn render(&self) -> Markup {
        let shades = [
            ("failing", "Outage"),
            ("partial", "Outage in one zone"),
            ("planned", "Maintenance"),
        ];
        html! {
            div #chart data-chart=(serde_json::to_string(self).unwrap_or_default()) {
                div #plot data-keep {}
                div.fallback { (svg::draw(self)) }
                ul.key aria-label="Legend" {
                    @for line in &self.lines { li { i class=(line.class) {} (line.name) } }
                    @if self.lines.iter().any(|line| !line.dots.is_empty()) { li { i.dot.line0 {} "Single check" } }
                    @for (class, name) in shades {
                        @if self.shades.iter().any(|span| span.class == class) {
                            li { i class={ "shade " (class) } {} (name) }
                        }
                    }
                }
            }
        }
    }
}

/// The periods of a source that have data, followed by single checks.
struct Samples<'a> {
    periods: Vec<Period>,
    checks: &'a [CheckRecord],
    /// For how long a check describes the target.
    validity: i64,
}

impl<'a> Samples<'a> {
    fn of(source: &Source<'a>, window: &Window) -> Self {
        let row = &source.details.row;
        let recent = &source.details.recent;
        let ring = window.uptime.ring;
        let interval = whole_millis(row.definition.interval);

        // The checks of a heartbeat only evaluate its deadline.
        let checks = if ring == Ring::Minutes && !row.definition.probe.is_push() {
            &recent[recent.partition_point(|it| it.at < window.uptime.from)..]
        } else {
            &[]
        };

        let end = checks.first().map_or(window.uptime.until, |it| it.at).0;
        let periods = source.history.periods(&window.uptime);
        let mut periods = Vec::from_iter(periods.filter(|it| it.figures.observed > 0));
        // The data may begin in the middle of the first period.
        if let Some(first) = periods.first_mut()
            && let Some(began) = source.history.first_record(Wall(first.span.from))
        {
            first.span.from = began.0;
        }
        let least = checks.first().map_or(0, |_| interval.cast_signed());
        periods.retain_mut(|period| {
            period.span.until = end.min(period.span.until);
            period.span.length() > least
        });

        Self {
            periods,
            checks,
            validity: 2 * interval.cast_signed()
                + whole_millis(row.definition.timeout).cast_signed(),
        }
    }

    fn line(&self, name: &str, class: String, rank: u64) -> Line {
        let mut points = Vec::new();
        let mut end = None;
        for Period { span, times, .. } in &self.periods {
            points.extend(end.filter(|end| *end < span.from).map(|end| (end, None)));
            let time = times.latency(rank);
            points.push((
                span.from.midpoint(span.until),
                time.map(|it| it as f64 / 1e3),
            ));
            end = Some(span.until);
        }
        let dots = self.checks.iter().map(|check| {
            let is_passed = check.result == CheckResult::Passed;
            (check.at.0, is_passed.then(|| millis(check.latency)))
        });
        let name = name.to_owned();
        Line {
            name,
            class,
            points,
            dots: dots.collect(),
        }
    }

    fn strip(&self, now: i64, outages: &[&Span]) -> Vec<Span> {
        let periods = self
            .periods
            .iter()
            .flat_map(|Period { span, figures, .. }| {
                let time = (span.from, span.until);
                let within = outages
                    .iter()
                    .map(|it| (it.from.max(time.0), it.until.min(time.1)));
                let within = within.filter(|(from, until)| from < until);
                let mut spans =
                    Vec::from_iter(within.map(|time| Span::new(time, "down", "Down".into())));
                let mut whole = Span::new(time, "up", "Up".into());
                // The last period also counts the time of the single checks.
                let end = if self.checks.first().is_some_and(|it| it.at.0 == time.1) {
                    now
                } else {
                    time.1
                };
                if figures.down > 0 && !outages.iter().any(|it| it.from < end && time.0 < it.until)
                {
                    // A short outage must be visible.
                    whole.down = (figures.down as f64 / figures.observed as f64).max(0.3);
                    whole.text = figures.percent().map_or_else(String::new, format_percent) + " up";
                }
                spans.insert(0, whole);
                spans
            });

        let checks = self.checks.iter().enumerate().map(|(at, check)| {
            let next = self.checks.get(at + 1).map_or(now, |next| next.at.0);
            let (class, text) = match check.result {
                CheckResult::Passed => ("up", "Passed".to_owned()),
                CheckResult::Failed(reason) => {
                    let error = failure(reason, None).unwrap_or_default();
                    ("down", format!("Failed: {error}"))
                }
                CheckResult::Inconclusive(why) => {
                    ("unknown", format!("Inconclusive: {}", why.description()))
                }
            };
            let until = next.min(check.at.0 + self.validity);
            Span::new((check.at.0, until), class, text)
        });
        periods.chain(checks).collect()
    }
}

/// The periods in which maintenance hid an outage, unless the exact time of the window is still known.
fn excluded(shown: &Source<'_>, window: &Window, known: &[Arc<Silence>]) -> Vec<Span> {
    let is_known = |span: ledger::Span| {
        known
            .iter()
            .any(|it| it.from.0 < span.until && span.from < it.until.0)
    };
    let periods = shown.history.periods(&window.uptime);
    let periods = periods.filter(|it| it.has_planned_outage && !is_known(it.span));
    let shade = |it: Period| {
        Span::new(
            (it.span.from, it.span.until),
            "planned",
            "Maintenance in this period".to_owned(),
        )
    };
    periods.map(shade).collect()
}

/// The outages of the target, or only those of its checks from `zone`.
fn outages(incidents: &[Incident], zone: Option<&str>, now: i64) -> Vec<Span> {
    let mut shown = Vec::from_iter(incidents.iter().filter(|it| it.kind == "outage"));
    if zone.is_some() {
        shown.extend(incidents.iter().flat_map(|it| &it.zones));
        shown.retain(|it| it.zone.as_deref() == zone);
    }
    let span = |it: &Incident| {
        let ended = it.ended_at.as_deref().and_then(parse_rfc3339);
        let time = (parse_rfc3339(&it.began_at)?.0, ended.map_or(now, |at| at.0));
        let error = String::from_iter(it.error.lines().next()?.chars().take(TEXT_MAX));
        Some(match it.zone.as_deref().filter(|_| zone.is_none()) {
            Some(zone) => Span::new(
                time,
                "partial",
                format!("Outage in {}: {error}", zone_title(zone)),
            ),
            None => Span::new(time, "failing", format!("Outage: {error}")),
        })
    };
    shown.into_iter().filter_map(span).collect()
}
