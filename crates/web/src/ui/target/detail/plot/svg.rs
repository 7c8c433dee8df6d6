//! Draws a [`Plot`] without JavaScript, in UTC. Horizontal positions are percentages, so that the
//! picture fits any width without distorting its text.

use base::Wall;
use maud::{Markup, html};

use super::{Line, Plot, Span};
use crate::ui::common::format;

/// The possible distances between two ticks of the time axis, in seconds.
const STEPS: [i64; 14] = [
    10, 30, 60, 300, 600, 1_800, 3_600, 10_800, 21_600, 86_400, 172_800, 604_800, 2_419_200,
    7_862_400,
];
const TICKS_MAX: i64 = 5;
const STRIP: f64 = 14.0;

pub(super) fn draw(plot: &Plot) -> Markup {
    let height = if plot.has_lines() { 190.0 } else { 30.0 };
    let length = (plot.until - plot.from).max(1);
    let x = |at: i64| {
        (at.clamp(plot.from, plot.from + length) - plot.from) as f64 * 100.0 / length as f64
    };

    let values = plot
        .lines
        .iter()
        .flat_map(|line| line.points.iter().chain(&line.dots));
    let highest = values.filter_map(|point| point.1).fold(0.0, f64::max);
    let step = round_up(highest.max(0.4) / 4.0);
    let count = (highest / step).ceil().max(1.0);

    let rect = |span: &Span, class: &str, y: f64, height: f64| {
        let width = (x(span.until) - x(span.from)).max(0.15);
        html! {
            rect class=(class) x=(format!("{:.2}%", x(span.from))) width=(format!("{width:.2}%"))
                y=(format!("{y:.1}")) height=(format!("{height:.1}")) { title { (span.text) } }
        }
    };

    html! {
        svg height=(height + STRIP + 26.0) role="img" aria-label="Uptime and response time, in UTC" {
            @for span in &plot.shades { (rect(span, &format!("shade {}", span.class), 0.0, height)) }
            @if plot.has_lines() {
                @for tick in 0..=count as u32 {
                    @let y = format!("{:.1}", height * (1.0 - f64::from(tick) / count));
                    line x2="100%" y1=(y) y2=(y) {}
                    text.value x="-8" y=(y) { (milliseconds(step * f64::from(tick))) }
                }
            }
            svg height=(height) viewBox="0 0 100 100" preserveAspectRatio="none" {
                @for line in &plot.lines { path class=(line.class) d=(path(line, x, step * count)) {} }
            }
            @for line in &plot.lines {
                @for (at, value) in line.dots.iter().filter_map(|&(at, value)| Some((at, value?))) {
                    circle class=(line.class) r="2.5" cx=(format!("{:.2}%", x(at))) cy=(format!("{:.1}", height * (1.0 - value / (step * count)))) {}
                }
            }
            @for span in &plot.strip {
                (rect(span, span.class, height + 6.0, STRIP))
                @if span.down > 0.0 { (rect(span, "down", height + 6.0 + STRIP * (1.0 - span.down), STRIP * span.down)) }
            }
            @for (at, label) in ticks(plot.from, plot.until) {
                text x=(format!("{:.2}%", x(at))) y=(height + STRIP + 22.0) { (label) }
            }
            text.value x="-30" y=(height + STRIP + 18.0) { "UTC" }
        }
    }
}

/// The next number that is 1, 2 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|it| it * power >= value);
    factor.unwrap_or(10.0) * power
}

fn milliseconds(value: f64) -> String {
    let value = (value * 10.0).round() / 10.0;
    if value >= 1_000.0 {
        format!("{} s", value / 1_000.0)
    } else {
        format!("{value} ms")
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

fn path(line: &Line, x: impl Fn(i64) -> f64, top: f64) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    for (at, value) in &line.points {
        if let Some(value) = value {
            let point = format!("{:.2} {:.1}", x(*at), 100.0 - value / top * 100.0);
            // A segment without a length shows a single point as a dot.
            path += &if is_drawing {
                format!("L{point}")
            } else {
                format!("M{point}h0")
            };
        }
        is_drawing = value.is_some();
    }
    path
}
