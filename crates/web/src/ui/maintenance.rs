//! `/maintenance`: the maintenance windows, followed by the silences and pauses.

mod coverage;
pub(super) mod editor;
mod list;
pub(super) mod quiet;
mod schedule;

use agent::handle::NodeHandle;
use axum::response::Response;
use base::Wall;
use config::Role;
use health::alerting::{Kind, Patterns, Quiet, Silence};
use health::{Definition, OpenRow};
use maud::{Markup, html};
use notify::MaintenanceWindow;

use super::Viewer;
use super::public::notice::time;
use crate::api::Query;

const PATH: &str = "/maintenance";
/// The most entries in one list of the page.
const SHOWN: usize = 100;
/// The most windows that a target's page announces.
const UPCOMING_SHOWN: usize = 3;

/// `GET /maintenance`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let content = html! {
        header.page {
            h1 { "Maintenance" }
            p.quiet { "During a window, checks continue, but no notifications are sent and uptime is not affected." }
            @if viewer.may(Role::Operate) {
                div.buttons { a.button.primary #new-window href={ (PATH) "/new" } { "Schedule maintenance" } }
            }
        }
        div.schedule data-live="maintenance" {
            (list::windows(&viewer))
            (quiet::silences(&viewer))
            (quiet::pauses(&viewer))
        }
    };
    viewer.live_page("Maintenance", &content, query.get("fragment").is_some())
}

/// A card with the first rows, or with `empty` if there are none.
fn card(id: &str, heading: &str, mut rows: impl Iterator<Item = Markup>, empty: &str) -> Markup {
    let shown = Vec::from_iter(rows.by_ref().take(SHOWN));
    html! {
        section.card id=(id) data-key=(id) {
            h2 { (heading) }
            @if shown.is_empty() { p.quiet { (empty) } } @else { ul.rows { @for row in shown { (row) } } }
            @if rows.next().is_some() { p.quiet { "Only the first " (SHOWN) " are shown. The API lists all of them." } }
        }
    }
}

/// The current or next period of a window. Occurrences that touch are one period.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period<'a> {
    pub(super) from: Wall,
    pub(super) until: Wall,
    window: &'a Silence,
}

impl<'a> Period<'a> {
    /// One period for each window that has not ended.
    pub(super) fn next(quiet: &'a Quiet, now: Wall) -> impl Iterator<Item = Self> {
        // The occurrences of a window are adjacent and sorted.
        let windows = quiet
            .windows
            .chunk_by(|a, b| a.id == b.id && a.from < b.from);
        windows.filter_map(move |occurrences| {
            let mut rest = occurrences.iter().filter(|one| one.until > now);
            let window = &**rest.next()?;
            let until = rest.fold(window.until, |until, one| match one.from <= until {
                true => until.max(one.until),
                false => until,
            });
            Some(Self {
                from: window.from,
                until,
                window,
            })
        })
    }

    pub(super) fn covers(&self, target: &Definition) -> bool {
        let patterns = Patterns(notify::pattern_matches);
        let mut matchers = self.window.of.iter();
        matchers.all(|it| it.selects(target, Kind::Outage, patterns))
    }

    /// The window's public text.
    pub(super) fn text(&self) -> Option<&'a str> {
        Some(&*self.window.why).filter(|text| *text != MaintenanceWindow::NO_TEXT)
    }
}

/// The next windows that cover a target and have not started yet, or nothing.
pub(super) fn upcoming(handle: &NodeHandle, row: &OpenRow) -> Markup {
    let (board, now) = (handle.board.load(), handle.clock.wall());
    let is_ahead = |period: &Period<'_>| period.from > now && period.covers(&row.definition);
    let mut periods = Vec::from_iter(Period::next(&board.quiet, now).filter(is_ahead));
    periods.sort_by_key(|period| period.from);
    html! {
        @if !periods.is_empty() {
            ul.upcoming aria-label="Scheduled maintenance" {
                @for period in periods.iter().take(UPCOMING_SHOWN) {
                    li {
                        "Maintenance is scheduled from " (time(period.from)) " to " (time(period.until)) ": "
                        a href=(PATH) { (period.window.id) }
                    }
                }
            }
        }
    }
}
