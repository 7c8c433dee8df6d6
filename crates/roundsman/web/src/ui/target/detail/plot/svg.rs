//! Draws a [`Plot`] without JavaScript, in UTC. Horizontal positions are percentages, so that the
//! picture fits any width without distorting its text.

use base::Wall;
use maud::{Html, html};

use super::Plot;
use super::line::{Line, Point};
use super::spans::Span;
use crate::ui::common::format;

/// The possible distances between two ticks of the time axis, in seconds.
const STEPS: [i64; 14] = [
    10, 30, 60, 300, 600, 1_800, 3_600, 10_800, 21_600, 86_400, 172_800, 604_800, 2_419_200,
    7_862_400,
];
const TICKS_MAX: i64 = 5;
const HEIGHT: f64 = 190.0;
const STRIP: f64 = 8.0;
const STRIP_TOP: f64 = HEIGHT + 6.0;

pub(super) fn draw(plot: &Plot) -> Html {
    html! {
        svg height=(HEIGHT + STRIP + 26.0) role="img" aria-label="Response time and uptime, in UTC" {
            @for span in &plot.shades { (rect(plot, span, &format!("shade {}", span.class), 0.0, HEIGHT)) }
            @for &tick in &plot.axis.ticks {
                @let y = format!("{:.1}", HEIGHT * (1.0 - plot.axis.share(tick)));
                line x2="100%" y1=(y) y2=(y) {}
                text.value x="-8" y=(y) { (plot.axis.label(tick)) }
            }
            svg height=(HEIGHT) viewBox="0 0 100 100" preserveAspectRatio="none" {
                @for line in &plot.lines { (paths(plot, line)) }
            }
            @for span in &plot.strip {
                (rect(plot, span, span.class, STRIP_TOP, STRIP))
                @if span.down > 0.0 { (rect(plot, span, "down", STRIP_TOP + STRIP * (1.0 - span.down), STRIP * span.down)) }
            }
            @for (at, label) in ticks(plot.from, plot.until) {
                text x=(format!("{:.2}%", x(plot, at))) y=(HEIGHT + STRIP + 22.0) { (label) }
            }
            text.value x="-30" y=(HEIGHT + STRIP + 18.0) { "UTC" }
        }
    }
}

/// The horizontal position of a time, in percent.
fn x(plot: &Plot, at: i64) -> f64 {
    let length = (plot.until - plot.from).max(1);
    (at - plot.from).clamp(0, length) as f64 * 100.0 / length as f64
}

fn rect(plot: &Plot, span: &Span, class: &str, y: f64, height: f64) -> Html {
    let left = x(plot, span.from);
    let width = (x(plot, span.until) - left).max(0.15);
    html! {
        rect class=(class) x=(format!("{left:.2}%")) width=(format!("{width:.2}%"))
            y=(format!("{y:.1}")) height=(format!("{height:.1}")) { title { (span.text) } }
    }
}

/// The band of a line, and its median on top of that.
fn paths(plot: &Plot, line: &Line) -> Html {
    let position = |at, value| {
        let y = 100.0 * (1.0 - plot.axis.share(value));
        format!("{:.2} {y:.1}", x(plot, at))
    };
    let at_median = |point: &Point| position(point.at, point.median);
    let at_slowest = |point: &Point| position(point.at, point.slowest);

    let mut median = String::new();
    let mut band = String::new();
    for run in &line.runs {
        let lower = Vec::from_iter(run.iter().map(at_median)).join("L");
        let upper = Vec::from_iter(run.iter().rev().map(at_slowest)).join("L");
        median += &format!("M{lower}");
        band += &format!("M{lower}L{upper}Z");
    }

    html! {
        path class={ "band " (line.class) } d=(band) {}
        path class={ "median " (line.class) } d=(median) {}
    }
}

fn ticks(from: i64, until: i64) -> impl Iterator<Item = (i64, String)> {
    let fits = |step: &i64| (until - from) / (step * 1_000) < TICKS_MAX;
    let step = STEPS
        .into_iter()
        .find(fits)
        .unwrap_or(STEPS[STEPS.len() - 1]);
    let part = match step {
        ..60 => 11..19,
        60..86_400 => 11..16,
        _ => 5..10,
    };
    let step = step * 1_000;
    let all = (from / step + 1..=until / step).map(move |it| it * step);
    all.map(move |at| (at, format::moment(Wall(at))[part.clone()].to_owned()))
}
