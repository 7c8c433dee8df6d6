//! The uptime card: the uptime of each window, and the chart and the figures of the chosen one.

use base::{Duration, Wall};
use health::text;
use maud::{Markup, html};
use net::text::{encode_segment, encode_target};
use service::reports::uptime::Uptime;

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
    /// The window that the page would choose.
    default: usize,
}

impl Window {
    pub(super) fn choose(key: Option<&str>, shown: &Source<'_>) -> Self {
        let all = all(shown);
        let chosen = Uptime::WINDOWS.iter().position(|it| Some(it.0) == key);
        let seen = all.each_ref().map(|it| it.up() + it.down());
        let first = usize::from(seen.iter().any(|seen| *seen >= YOUNG));
        let with_data = (first..all.len()).find(|at| !seen[*at].is_zero());
        let default = with_data.unwrap_or(0);
        let index = chosen.unwrap_or(default);
        Self {
            index,
            uptime: all[index].clone(),
            is_fitted: chosen.is_none(),
            default,
        }
    }
}

fn all(shown: &Source<'_>) -> [Uptime; 6] {
    let now = shown.details.wall;
    Uptime::WINDOWS.map(|(_, over)| shown.history.uptime(over, now))
}

/// The time since the oldest data.
fn age(shown: &Source<'_>) -> Duration {
    let now = shown.details.wall;
    let first = shown.history.first_record(Wall(0));
    format::between(first.unwrap_or(now), now)
}

pub(super) fn card(shown: &Source<'_>, window: &Window, plot: &Plot) -> Markup {
    let row = &shown.details.row;
    let has_times = plot.has_lines();
    let all = all(shown);
    let age = age(shown);
    let uptime = &window.uptime;

    // Windows that are longer than the target's life all have the same figure. The first week of a year may be
    // only partly known.
    let is_lived = |at: usize| Uptime::WINDOWS[at].1 * 97 <= age * 100;
    let (lived, longer): (Vec<usize>, Vec<usize>) =
        (0..all.len()).partition(|at| *at <= window.default.max(window.index) || is_lived(*at));

    let windows = |indexes: &[usize]| {
        html! {
            @if !indexes.is_empty() {
                ul.windows { @for &at in indexes {
                    li {
                        a href={ "?over=" (Uptime::WINDOWS[at].0) @if let Some(zone) = row.zone() { "&zone=" (encode_segment(zone)) } }
                            aria-current=[(at == window.index).then_some("true")] {
                            span.name { (NAMES[at]) }
                            b { (all[at].label()) }
                        }
                    }
                } }
            }
        }
    };

    let unseen = (uptime.unseen()).saturating_sub(format::between(uptime.from, plot.begins()));
    html! {
        section.card.months aria-label="Uptime" {
            h2 { "Uptime" @if has_times { " and response time" } }
            (windows(&lived))
            (plot.render())
            dl.figures {
                div { dt { "down" } dd { (uptime.shown_down()) } }
                @if has_times { @for (name, rank) in [("median", 50), ("p95", 95), ("slowest", 100)] { (latency(uptime, name, rank)) } }
                @if unseen > Duration::from_mins(1) {
                    div title="Paused, in maintenance or inconclusive: counts as neither up nor down" {
                        dt { "no data" } dd { (format::span(unseen)) }
                    }
                }
            }
            details.folded #details {
                summary { "More figures" }
                (windows(&longer))
                @if has_times {
                    dl.figures {
                        (latency(uptime, "p99", 99))
                        div title="1 means that every check passed within warn.latency (default: 500ms)" {
                            dt { "Apdex" } dd { (uptime.apdex().map_or_else(|| "–".to_owned(), |a| format!("{a:.2}"))) }
                        }
                    }
                }
                (links(health::split_zone(row.name()).0))
            }
        }
    }
}

fn latency(uptime: &Uptime, name: &str, rank: u64) -> Markup {
    html! { div { dt { (name) } dd { (uptime.latency(rank).map_or_else(|| "–".to_owned(), text::latency)) } } }
}

fn links(name: &str) -> Markup {
    let api = format!("/v1/targets/{}", encode_target(name));
    html! {
        p.quiet {
            "In the API: " a href=(api) { "target" } " · " a href={ (api) "/explain" } { "explain" }
            " · " a href={ (api) "/history" } { "history" }
            " · " a href={ "/v1/incidents?target=" (encode_segment(name)) } { "incidents" }
            " · " a href={ (api) "/uptime?over=30d" } { "uptime" }
            " · " a href={ (api) "/badge.svg?show=uptime&over=30d" } { "badge" }
        }
    }
}
