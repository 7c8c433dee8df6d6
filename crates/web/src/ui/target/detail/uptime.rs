//! The uptime card: the uptime of six windows, and the chart and the figures of the chosen one.

use agent::storage::history::Uptime;
use base::{Duration, Wall};
use config_reader::text;
use maud::{Markup, html};

use super::plot::{Plot, Source};
use crate::ui::common::format;

const NAMES: [&str; 6] = ["Hour", "24 hours", "7 days", "30 days", "90 days", "Year"];
/// With less data, a chart of hours would have too few points.
const YOUNG: Duration = Duration::from_hours(2);

/// The time that the chart shows.
pub(super) struct Window {
    /// The index in [`Uptime::WINDOWS`].
    pub(super) index: usize,
    pub(super) uptime: Uptime,
    /// Whether the user has left the choice to the page. The chart then begins with the data.
    pub(super) is_fitted: bool,
}

impl Window {
    pub(super) fn choose(key: Option<&str>, shown: &Source<'_>) -> Self {
        let all = all(shown);
        let chosen = Uptime::WINDOWS.iter().position(|it| Some(it.0) == key);
        let seen = all.each_ref().map(|it| it.up() + it.down());
        let first = usize::from(seen.iter().any(|seen| *seen >= YOUNG));
        let with_data = (first..all.len()).find(|at| !seen[*at].is_zero());
        let index = chosen.or(with_data).unwrap_or(0);
        Self {
            index,
            uptime: all[index].clone(),
            is_fitted: chosen.is_none(),
        }
    }
}

fn all(shown: &Source<'_>) -> [Uptime; 6] {
    let (row, now) = (shown.details.row.row(), shown.details.wall);
    Uptime::WINDOWS.map(|(_, over)| Uptime::of_target(row, shown.periods, over, now))
}

pub(super) fn card(shown: &Source<'_>, window: &Window, plot: &Plot) -> Markup {
    let (zone, has_times) = (shown.details.row.zone(), plot.has_lines());
    html! {
        section.card.months aria-label="Uptime" {
            h2 { "Uptime" @if has_times { " and response time" } }
            ul.windows {
                @for (index, uptime) in all(shown).iter().enumerate() {
                    li {
                        a href={ "?over=" (Uptime::WINDOWS[index].0) @if let Some(zone) = zone { "&zone=" (text::encode_segment(zone)) } }
                            aria-current=[(index == window.index).then_some("true")] {
                            span.name { (NAMES[index]) }
                            b { (uptime.label()) }
                        }
                    }
                }
            }
            (plot.render())
            (figures(&window.uptime, plot.begins(), has_times))
        }
    }
}

fn figures(uptime: &Uptime, begins: Wall, has_times: bool) -> Markup {
    let time = |rank| {
        uptime
            .latency(rank)
            .map_or_else(|| "–".to_owned(), text::latency)
    };
    let unseen = (uptime.unseen()).saturating_sub(format::between(uptime.from, begins));
    html! {
        dl.figures {
            div { dt { "down" } dd { (format::span(uptime.down())) } }
            @if has_times {
                @for (name, rank) in [("median", 50), ("p95", 95), ("p99", 99), ("slowest", 100)] {
                    div { dt { (name) } dd { (time(rank)) } }
                }
                div title="1 means that every check passed within warn.latency (default: 500 ms)" {
                    dt { "Apdex" } dd { (uptime.apdex().map_or_else(|| "–".to_owned(), |a| format!("{a:.2}"))) }
                }
            }
            @if unseen > Duration::from_mins(1) {
                div title="Paused, in maintenance or inconclusive: counts as neither up nor down" {
                    dt { "no data" } dd { (format::span(unseen)) }
                }
            }
        }
    }
}
