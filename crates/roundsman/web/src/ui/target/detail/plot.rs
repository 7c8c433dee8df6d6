//! The data of a target's chart. `chart.js` draws it, and `plot/svg.rs` does without JavaScript.
//!
//! Times are in milliseconds since the epoch, and response times in milliseconds.

mod axis;
mod line;
mod series;
mod spans;
mod svg;

use std::sync::Arc;

use api::Incident;
use health::alerting::Silence;
use maud::{Html, html};
use serde::Serialize;

use super::source::Source;
use super::uptime::Window;
use axis::Axis;
use line::Line;
use series::Series;
use spans::Span;

/// The number of classes `line0` and so on in the stylesheet.
const COLOURS: usize = 6;
const WIDTH_MIN_MS: i64 = 30_000;
/// The class and the title of each kind of shade.
const SHADES: [(&str, &str); 3] = [
    ("failing", "Outage"),
    ("partial", "Outage in one zone"),
    ("planned", "Maintenance"),
];

#[derive(Serialize)]
pub(super) struct Plot {
    from: i64,
    until: i64,
    axis: Axis,
    lines: Vec<Line>,
    /// The uptime strip below the lines. Later spans cover earlier ones.
    strip: Vec<Span>,
    /// Outages and maintenance, behind the lines.
    shades: Vec<Span>,
}

impl Plot {
    /// Each of `drawn` gets a line. They are either `shown` alone, or its zones.
    pub(super) fn new(
        shown: &Source<'_>,
        drawn: &[Source<'_>],
        window: &Window,
        incidents: &[Incident],
        maintenance: &[Arc<Silence>],
    ) -> Self {
        let uptime = window.uptime();
        let until = uptime.until.0;

        let mut lines = Vec::new();
        for (index, source) in drawn.iter().enumerate() {
            let name = if drawn.len() > 1 { source.name } else { "" };
            let class = format!("line{}", index % COLOURS);
            lines.push(Line::new(name, class, &Series::of(source, uptime)));
        }

        let outages = spans::outages(incidents, shown.details.row.zone(), until);
        let strip = spans::strip(&Series::of(shown, uptime), &outages);

        let starts = lines.iter().filter_map(Line::begins);
        let first = starts.chain(strip.first().map(|span| span.from)).min();
        let from = if window.is_fitted {
            first.unwrap_or(until).min(until - WIDTH_MIN_MS)
        } else {
            uptime.from.0
        };

        let mut shades = spans::maintenance(shown, uptime, maintenance);
        shades.extend(outages);
        shades.retain(|span| span.until > from && span.from < until);

        Self {
            from,
            until,
            axis: Axis::of(&lines),
            lines,
            strip,
            shades,
        }
    }

    pub(super) fn render(&self) -> Html {
        html! {
            div #chart data-chart=(serde_json::to_string(self).unwrap_or_default()) {
                div #plot data-keep {}
                div.fallback { (svg::draw(self)) }
                (self.legend())
            }
        }
    }

    fn legend(&self) -> Html {
        let has_shade = |class| self.shades.iter().any(|span| span.class == class);
        html! {
            ul.key aria-label="Legend" {
                @for line in &self.lines {
                    li { i class=(line.class) {} "Median" @if !line.name.is_empty() { " in " (line.name) } }
                }
                li { i.band.line0[self.lines.len() == 1] {} "Slowest check" }
                @for (class, title) in SHADES {
                    @if has_shade(class) { li { i class={ "shade " (class) } {} (title) } }
                }
                @if self.axis.is_logarithmic { li { "Logarithmic scale" } }
            }
        }
    }
}
