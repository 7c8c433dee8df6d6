//! The uptime bar: one stroke per period, red in proportion to its downtime.
//!
//! A period without data is a gap, never green.

use agent::storage::history::{Uptime, format_percent};
use health::history::{Cell, Ring, TargetHistory};
use maud::{Markup, html};

use super::format;

/// The width of a stroke including the gap after it.
const STEP: u32 = 4;
const HEIGHT: f64 = 16.0;

/// Renders the periods of a window, with a text summary.
pub(crate) fn bar(periods: &TargetHistory, uptime: &Uptime) -> Markup {
    let (first, last) = uptime.periods;
    let width = (last + 1 - first) * STEP;
    let text = summary(uptime);
    html! {
        svg.beat viewBox={ "0 0 " (width) " 16" } preserveAspectRatio="none" role="img" aria-label=(text) {
            title { (text) }
            path.none d={ "M0 8h" (width) } {}
            @let seen = seen(periods, uptime);
            @if !seen.is_empty() { path.seen d=(seen) {} }
            @let down = down(periods, uptime);
            @if !down.is_empty() { path.down d=(down) {} }
        }
    }
}

/// "99.98 % up, down for 12m 5s".
pub(crate) fn summary(uptime: &Uptime) -> String {
    let Some(percent) = uptime.percent() else {
        return uptime.coverage.marked("no data yet".to_owned());
    };
    let mut text = format!("{} up", format_percent(percent));
    if !uptime.down().is_zero() {
        text += &format!(", down for {}", format::span(uptime.down()));
    }
    uptime.coverage.marked(text)
}

fn cell(periods: &TargetHistory, ring: Ring, period: u32) -> Cell {
    periods.get(&(ring, period)).copied().unwrap_or_default()
}

/// The path of the periods that have data. The stylesheet dashes it into strokes.
fn seen(periods: &TargetHistory, uptime: &Uptime) -> String {
    let (first, last) = uptime.periods;
    let mut path = String::new();
    let mut from = None;
    for period in first..=last + 1 {
        let is_seen = period <= last && !cell(periods, uptime.ring, period).is_empty();
        match (from, is_seen) {
            (None, true) => from = Some(period),
            (Some(begin), false) => {
                let x = (begin - first) * STEP;
                let width = (period - begin) * STEP;
                path += &format!("M{x} 8h{width}");
                from = None;
            }
            (None, false) | (Some(_), true) => {}
        }
    }
    path
}

/// The path of the downtime, with a minimum height so that short outages are visible.
fn down(periods: &TargetHistory, uptime: &Uptime) -> String {
    let (first, last) = uptime.periods;
    let mut path = String::new();
    for period in first..=last {
        let cell = cell(periods, uptime.ring, period);
        if cell.down_ms > 0 {
            let share = f64::from(cell.down_ms) / cell.seen_ms() as f64;
            let height = (share * HEIGHT).max(4.0);
            let x = (period - first) * STEP + 1;
            path += &format!("M{x}.5 16v-{height:.0}");
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Duration, Wall};

    const NOW: Wall = Wall(1_760_000_123_456);

    fn day(cells: &[(u32, u32, u32)]) -> String {
        let hour = Ring::Hours.period_at(NOW);
        let mut periods = TargetHistory::new();
        for (ago, up_s, down_s) in cells {
            let cell = Cell {
                up_ms: up_s * 1_000,
                down_ms: down_s * 1_000,
                ..Cell::default()
            };
            periods.insert((Ring::Hours, hour - ago), cell);
        }
        let uptime = Uptime::of(&periods, Duration::from_hours(24), NOW);
        bar(&periods, &uptime).into_string()
    }

    /// pangolin #3007: days without any data were green.
    #[test]
    fn periods_without_data_are_not_green() {
        let young = day(&[(0, 60, 0), (1, 3_600, 0)]);
        assert!(young.contains("class=\"seen\" d=\"M92 8h8\""), "{young}");
        assert!(!day(&[]).contains("class=\"seen\""));
        assert!(day(&[]).contains("no data yet"));
    }

    /// uptime-kuma #7620: two minutes of an outage coloured a whole day.
    #[test]
    fn a_short_outage_colours_a_part_of_its_period_and_can_be_seen() {
        let short = day(&[(0, 3_590, 10)]);
        assert!(
            short.contains("class=\"down\" d=\"M97.5 16v-4\""),
            "{short}"
        );
        assert!(short.contains("99.72 % up, down for 10s"), "{short}");
        assert!(day(&[(0, 0, 3_600)]).contains("16v-16"));
    }
}
