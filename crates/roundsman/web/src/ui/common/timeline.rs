//! The uptime bar: one stroke per period, red in proportion to its downtime.
//!
//! A period without data is a gap, never green.

use maud::{Html, html};
use service::format::format_percent;
use service::reports::uptime::{Period, Uptime};

/// The width of a stroke including the gap after it.
const STEP: usize = 4;
const HEIGHT: f64 = 16.0;

/// Renders the periods of a window, with a text summary.
pub(crate) fn bar(periods: &[Period], uptime: &Uptime) -> Html {
    let width = periods.len() * STEP;
    let text = summary(uptime);
    html! {
        svg.beat viewBox={ "0 0 " (width) " 16" } preserveAspectRatio="none" role="img" aria-label=(text) {
            title { (text) }
            path.none d={ "M0 8h" (width) } {}
            @let seen = seen(periods);
            @if !seen.is_empty() { path.seen d=(seen) {} }
            @let down = down(periods);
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
        text += &format!(", down for {}", uptime.shown_down());
    }
    uptime.coverage.marked(text)
}

/// The path of the periods that have data. The stylesheet dashes it into strokes.
fn seen(periods: &[Period]) -> String {
    let is_seen = |period: &Period| period.figures.observed > 0;
    let mut path = String::new();
    let mut x = 0;
    for run in periods.chunk_by(|a, b| is_seen(a) == is_seen(b)) {
        let width = run.len() * STEP;
        if is_seen(&run[0]) {
            path += &format!("M{x} 8h{width}");
        }
        x += width;
    }
    path
}

/// The path of the downtime, with a minimum height so that short outages are visible.
fn down(periods: &[Period]) -> String {
    let mut path = String::new();
    for (at, period) in periods
        .iter()
        .enumerate()
        .filter(|(_, it)| it.figures.down > 0)
    {
        let share = period.figures.down as f64 / period.figures.observed as f64;
        let height = (share * HEIGHT).max(4.0);
        let x = at * STEP + 1;
        path += &format!("M{x}.5 16v-{height:.0}");
    }
    path
}

#[cfg(test)]
mod tests {
    use history::Sum;
    use history::ledger::{Figures, Span};

    use super::*;

    /// Periods with these seconds observed and down.
    fn periods(seconds: &[(i64, i64)]) -> Vec<Period> {
        let period = |&(observed, down): &(i64, i64)| Period {
            span: Span::ALWAYS,
            figures: Figures {
                observed: observed * 1_000,
                down: down * 1_000,
                incidents: 0,
            },
            has_planned_outage: false,
            times: Sum::default(),
            slowest: None,
        };
        seconds.iter().map(period).collect()
    }

    /// pangolin #3007: days without any data were green.
    #[test]
    fn periods_without_data_are_not_green() {
        assert_eq!(
            seen(&periods(&[(0, 0), (3_600, 0), (60, 0), (0, 0)])),
            "M4 8h8"
        );
        assert_eq!(seen(&periods(&[(0, 0), (0, 0)])), "");
    }

    /// uptime-kuma #7620: two minutes of an outage coloured a whole day.
    #[test]
    fn a_short_outage_colours_a_part_of_its_period_and_can_be_seen() {
        assert_eq!(
            down(&periods(&[(3_600, 10), (3_600, 3_600)])),
            "M1.5 16v-4M5.5 16v-16"
        );
    }
}
