//! `/maintenance`: the maintenance windows, followed by the silences and pauses.

pub(super) mod editor;
mod list;
pub(super) mod quiet;
mod schedule;

use agent::handle::NodeHandle;
use axum::response::Response;
use config::Role;
use health::OpenRow;
use maud::{Html, html};
use service::status_pages::period::Period;

use super::Viewer;
use super::common::parts::time;
use crate::extract::Query;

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
fn card(id: &str, heading: &str, mut rows: impl Iterator<Item = Html>, empty: &str) -> Html {
    let shown = Vec::from_iter(rows.by_ref().take(SHOWN));
    html! {
        section.card id=(id) data-key=(id) {
            h2 { (heading) }
            @if shown.is_empty() { p.quiet { (empty) } } @else { ul.rows { @for row in shown { (row) } } }
            @if rows.next().is_some() { p.quiet { "Only the first " (SHOWN) " are shown. The API lists all of them." } }
        }
    }
}

/// The next windows that cover a target and have not started yet, or nothing.
pub(super) fn upcoming(handle: &NodeHandle, row: &OpenRow) -> Html {
    let alert_status = handle.alert_status();
    let now = handle.clock().wall();
    let is_ahead = |period: &Period<'_>| period.from > now && period.covers(&row.definition);
    let mut periods = Vec::from_iter(Period::next(&alert_status.quiet, now).filter(is_ahead));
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
