//! Uptime over six windows, and response times with their axis over the one that is chosen.

use base::{Duration, Wall};
use config_reader::text::{self, rfc3339};
use health::history::{Cell, Ring, Sum, TargetHistory};
use maud::{Markup, html};

use crate::storage::history::{Uptime, cell_percent, format_percent};
use crate::web::ui::{format, timeline};

const NAMES: [&str; 6] = ["hour", "24 hours", "7 days", "30 days", "90 days", "year"];
/// The index of the default window.
const FIRST: usize = 1;
const HEIGHT: f64 = 100.0;

/// The index of the chosen window.
pub(super) fn window(chosen: Option<&str>) -> usize {
    let found = Uptime::WINDOWS
        .iter()
        .position(|(key, _)| Some(*key) == chosen);
    found.unwrap_or(FIRST)
}

/// The uptime of all windows, each linking to its chart.
pub(super) fn card(
    periods: &TargetHistory,
    chosen: Option<&str>,
    zone: Option<&str>,
    now: Wall,
) -> Markup {
    let at = window(chosen);
    let windows = Uptime::WINDOWS.map(|(_, over)| Uptime::of(periods, over, now));
    html! {
        section.card.wide.months aria-label="Uptime" {
            h2 { "Uptime " small { "and response times of the last" } }
            ul.windows {
                @for (index, uptime) in windows.iter().enumerate() {
                    @let is_chosen = index == at;
                    li {
                        a href={ "?over=" (Uptime::WINDOWS[index].0) @if let Some(zone) = zone { "&zone=" (text::encode_segment(zone)) } } aria-current=[is_chosen.then_some("true")] {
                            span.name { (NAMES[index]) }
                            b { (uptime.label()) }
                        }
                    }
                }
            }
            (timeline::bar(periods, &windows[at]))
            (chart(periods, &windows[at]))
            (statistics(&windows[at]))
        }
    }
}

fn statistics(uptime: &Uptime) -> Markup {
    let time = |rank| {
        uptime
            .latency(rank)
            .map_or_else(|| "–".to_owned(), text::latency)
    };
    html! {
        dl.figures {
            div { dt { "down" } dd { (format::span(uptime.down())) } }
            @for (name, rank) in [("median", 50), ("p95", 95), ("p99", 99), ("slowest", 100)] {
                div { dt { (name) } dd { (time(rank)) } }
            }
            div title="1 means that every check passed within warn.latency (default: 500 ms)" {
                dt { "Apdex" } dd { (uptime.apdex().map_or_else(|| "–".to_owned(), |a| format!("{a:.2}"))) }
            }
            @if uptime.unseen() > Duration::from_mins(1) {
                div title="Paused, in maintenance or inconclusive: counts as neither up nor down" {
                    dt { "no data" } dd { (format::span(uptime.unseen())) }
                }
            }
        }
    }
}

struct Point {
    period: u32,
    cell: Cell,
    /// The 5th, 50th and 95th percentile, in microseconds.
    times: Option<[f64; 3]>,
}

fn chart(periods: &TargetHistory, uptime: &Uptime) -> Markup {
    let (first, last) = uptime.periods;
    let cells = periods.range((uptime.ring, first)..=(uptime.ring, last));
    let points: Vec<Point> = cells
        .filter(|(_, cell)| !cell.is_empty())
        .map(|((_, period), cell)| point(*period, *cell))
        .collect();
    let times = points.iter().filter_map(|point| point.times);
    let top = times.map(|times| times[2]).fold(0.0, f64::max) * 1.05;
    if top <= 0.0 {
        return html! {};
    }
    let width = (last + 1 - first) * 10;
    let scale = |part: f64| text::latency(Duration::from_micros((top * part) as u64));
    html! {
        div.chart {
            p.scale aria-hidden="true" { span { (scale(1.0)) } span { (scale(0.5)) } span { "0" } }
            svg viewBox={ "0 0 " (width) " 100" } preserveAspectRatio="none" role="img"
                aria-label="Response times: median, and 5th to 95th percentile" {
                path.grid d={ "M0 0h" (width) "M0 50h" (width) "M0 100h" (width) } {}
                path.range d=(range(&points, first, top)) {}
                path.median d=(median(&points, first, top)) {}
                @for point in &points {
                    g {
                        title data-at=(rfc3339(uptime.ring.start(point.period))) { (tooltip(uptime.ring, point)) }
                        rect.hit x=((point.period - first) * 10) width="10" height="100" {}
                    }
                }
            }
            (axis(uptime))
        }
    }
}

fn point(period: u32, cell: Cell) -> Point {
    let sum = Sum::of([cell]);
    let time = |rank| sum.latency(rank).map(|micros| micros as f64);
    let times = (|| Some([time(5)?, time(50)?, time(95)?]))();
    Point {
        period,
        cell,
        times,
    }
}

/// The coordinates of a point, centered in its period.
fn place(point: &Point, first: u32, time: f64, top: f64) -> (u32, f64) {
    let x = (point.period - first) * 10 + 5;
    (x, HEIGHT - time / top * HEIGHT)
}

/// Splits the points into consecutive runs, so that lines do not cross periods without data.
fn runs(points: &[Point]) -> impl Iterator<Item = &[Point]> {
    let runs =
        points.chunk_by(|a, b| a.period + 1 == b.period && b.times.is_some() && a.times.is_some());
    runs.filter(|run| run[0].times.is_some())
}

fn median(points: &[Point], first: u32, top: f64) -> String {
    let mut path = String::new();
    for run in runs(points) {
        for (at, point) in run.iter().enumerate() {
            let (x, y) = place(point, first, point.times.unwrap_or_default()[1], top);
            path += &format!("{}{x} {y:.1}", if at == 0 { 'M' } else { 'L' });
        }
        if run.len() == 1 {
            path += "h1";
        }
    }
    path
}

fn range(points: &[Point], first: u32, top: f64) -> String {
    let mut path = String::new();
    for run in runs(points) {
        let slow = run.iter().map(|point| (point, 2));
        let fast = run.iter().rev().map(|point| (point, 0));
        for (at, (point, which)) in slow.chain(fast).enumerate() {
            let (x, y) = place(point, first, point.times.unwrap_or_default()[which], top);
            path += &format!("{}{x} {y:.1}", if at == 0 { 'M' } else { 'L' });
        }
        path += "Z";
    }
    path
}

/// The script replaces the leading time with the reader's local time.
fn tooltip(ring: Ring, point: &Point) -> String {
    let at = &format::moment(ring.start(point.period))[..16];
    let percent = cell_percent(&point.cell).map_or_else(String::new, format_percent);
    let times = point
        .times
        .map(|times| times.map(|t| text::latency(Duration::from_micros(t as u64))));
    let times = times.map(|[_, median, slow]| format!(", median {median}, p95 {slow}"));
    format!("{at} UTC: {percent} up{}", times.unwrap_or_default())
}

/// Five evenly spaced instants, so that a daylight saving change moves no label.
fn axis(uptime: &Uptime) -> Markup {
    let (first, last) = uptime.periods;
    let (from, until) = (uptime.ring.start(first).0, uptime.ring.start(last + 1).0);
    let is_long = until - from > 3 * 86_400_000;
    html! {
        p.axis {
            @for at in 0..5 {
                @let at = Wall(from + (until - from) * at / 4);
                @let text = format::moment(at);
                @if is_long { time datetime=(rfc3339(at)) data-as="day" { (&text[5..10]) } }
                @else { time datetime=(rfc3339(at)) data-as="minute" { (&text[11..16]) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use health::history::Step;

    fn periods(hours: impl Iterator<Item = u32>) -> TargetHistory {
        let cell = Cell {
            up_ms: 3_600_000,
            steps: [1_000, 2_000, 9_000, 10_000, 11_000].map(Step::of),
            ..Cell::default()
        };
        hours.map(|hour| ((Ring::Hours, hour), cell)).collect()
    }

    /// uptime #62, phpservermon #1163: a chart in the server's time. The night of 25 October 2026 has
    /// twenty-five hours in Berlin: labels are moments, and moments are equally far apart.
    #[test]
    fn the_axis_names_moments_that_every_reader_can_put_into_local_time() {
        let now = Wall(1_792_972_800_000);
        let page = card(&periods(0..0), None, None, now).into_string();
        assert!(!page.contains("class=\"axis\""), "nothing to draw");
        let hour = Ring::Hours.period_at(now);
        let page = card(&periods(hour - 24..=hour), None, None, now).into_string();
        let moments: Vec<&str> = page
            .split("<time datetime=\"")
            .skip(1)
            .map(|rest| &rest[..24])
            .collect();
        assert_eq!(moments.len(), 5);
        let moments = moments
            .iter()
            .map(|text| humantime::parse_rfc3339(text).expect("a moment"));
        let moments: Vec<_> = moments.collect();
        let steps: Vec<_> = moments
            .windows(2)
            .map(|two| two[1].duration_since(two[0]).expect("later"))
            .collect();
        assert!(steps.windows(2).all(|two| two[0] == two[1]), "{steps:?}");
    }

    #[test]
    fn lines_do_not_cross_periods_without_data() {
        let points: Vec<Point> = periods((0..3).chain(7..9))
            .into_iter()
            .map(|((_, at), cell)| point(at, cell))
            .collect();
        assert_eq!(median(&points, 0, 10_000.0).matches('M').count(), 2);
        assert_eq!(range(&points, 0, 10_000.0).matches('Z').count(), 2);
    }
}
