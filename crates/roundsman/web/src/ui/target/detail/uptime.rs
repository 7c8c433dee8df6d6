//! The card with a target's chart, and the choice of the period that it shows.

use base::{Duration, Wall};
use maud::{Html, html};
use net::text::encode_segment;
use service::reports::uptime::Uptime;

use super::plot::Plot;
use super::slowest;
use super::source::Source;
use crate::ui::common::format;

/// The titles of [`Uptime::WINDOWS`].
pub(super) const NAMES: [&str; 6] = ["Hour", "24 hours", "7 days", "30 days", "90 days", "Year"];
/// With less data, a chart of hours would have too few points.
const YOUNG: Duration = Duration::from_hours(2);

/// The time that the chart shows.
pub(super) struct Window {
    /// The index in [`Uptime::WINDOWS`].
    pub(super) index: usize,
    /// The figures of each of those windows.
    pub(super) all: [Uptime; 6],
    /// Whether the user has left the choice to the page. The chart then begins with the data.
    pub(super) is_fitted: bool,
    /// The window that the page would choose.
    default: usize,
}

impl Window {
    pub(super) fn choose(key: Option<&str>, shown: &Source<'_>) -> Self {
        let now = shown.details.wall;
        let all = Uptime::WINDOWS.map(|(_, over)| shown.history.uptime(over, now));
        let chosen = Uptime::WINDOWS
            .iter()
            .position(|(name, _)| Some(*name) == key);

        let seen = all.each_ref().map(|uptime| uptime.up() + uptime.down());
        let first = usize::from(seen.iter().any(|seen| *seen >= YOUNG));
        let with_data = (first..all.len()).find(|index| !seen[*index].is_zero());
        let default = with_data.unwrap_or(0);

        Self {
            index: chosen.unwrap_or(default),
            all,
            is_fitted: chosen.is_none(),
            default,
        }
    }

    /// The figures of the chosen window.
    pub(super) const fn uptime(&self) -> &Uptime {
        &self.all[self.index]
    }
}

/// The address of the page with the window `index`.
pub(super) fn link(shown: &Source<'_>, index: usize) -> String {
    let (key, _) = Uptime::WINDOWS[index];
    match shown.details.row.zone() {
        Some(zone) => format!("?over={key}&zone={}", encode_segment(zone)),
        None => format!("?over={key}"),
    }
}

/// `drawn` are the sources that have a line in `plot`.
pub(super) fn card(shown: &Source<'_>, drawn: &[Source<'_>], window: &Window, plot: &Plot) -> Html {
    html! {
        section.card #response aria-label="Response time" {
            header {
                h2 { "Response time" }
                ul aria-label="Period" { @for index in offered(shown, window) {
                    li { a href=(link(shown, index)) aria-current=[(index == window.index).then_some("true")] { (NAMES[index]) } }
                } }
            }
            (plot.render())
            (slowest::show(drawn, window.uptime()))
        }
    }
}

/// The windows up to the first one that holds the target's whole life. Longer ones would show nothing more.
fn offered(shown: &Source<'_>, window: &Window) -> std::ops::RangeInclusive<usize> {
    let now = shown.details.wall;
    let first_record = shown.history.first_record(Wall(0));
    let age = format::between(first_record.unwrap_or(now), now);

    let whole_life = Uptime::WINDOWS.iter().position(|(_, over)| *over >= age);
    let last = whole_life.unwrap_or(NAMES.len() - 1);
    0..=last.max(window.default).max(window.index)
}
