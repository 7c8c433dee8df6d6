//! `/`: counts, groups, the wall, and the targets, worst first.

use axum::response::Response;
use health::Overview;
use maud::{Markup, html};

use super::found::Found;
use super::options::ListOptions;
use super::{Viewer, bad_request, groups, list, nodes, parts, sinks, wall};
use crate::handle::latency;
use crate::storage::history::slice;
use crate::web::api::{Freshness, Query};

/// `GET /`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let options = match ListOptions::read(query) {
        Ok(options) => options,
        Err(why) => return bad_request(&viewer, "Invalid query", &why),
    };
    let handle = &*viewer.app.handle;
    let overview = viewer.app.overview(Freshness::ThisView);
    let view = &*overview.view;
    let found = Found::of(handle, &overview, &options.filter);
    let shown = list::Shown::of(&found, options.page);
    latency::refresh(handle, view, &shown.rows, latency::TIMEOUT).await;
    let wall = handle.clock.wall();
    let slices = vec![slice(list::WINDOW, wall)];
    let rows = (view, &*shown.rows);
    let history = handle.recall(rows, slices).await;
    let content = html! {
        (tiles(&overview, &options))
        div.floor {
            (sinks::strip(&handle.board.load()))
            (super::warnings::strip(&handle.applied.config_warnings.load()))
            (nodes::strip(handle, &overview))
            (groups::strip(&overview, &options))
            (wall::show(view, &found, options.query.get("wall")))
            section.list aria-label="Targets" {
                @if !options.is_fragment { (search(&overview, &options)) }
                (list::show(handle, &shown, &history.histories, &options, view.is_empty()))
            }
        }
    };
    viewer.live_page("", &content, options.is_fragment)
}

fn tiles(overview: &Overview, options: &ListOptions) -> Markup {
    let counts = overview.counts;
    html! {
        nav.tiles data-live="tiles" aria-label="Targets by state" {
            @for state in health::State::ALL {
                @let name = state.name();
                @if state == health::State::Unknown && overview.unconfirmed > 0 {
                    (unconfirmed(overview.unconfirmed, counts.of(state), options))
                } @else {
                    (tile(name, counts.of(state), ("state", name), options))
                }
            }
            (tile("stale", overview.stale, ("stale", "true"), options))
        }
    }
}

/// A count that links to its targets, or clears the filter if it is already selected.
fn tile(name: &str, count: usize, chooses: (&str, &str), options: &ListOptions) -> Markup {
    let title = (name == "stale").then_some("The next check is overdue");
    let look = if count == 0 {
        [name, " none"]
    } else {
        [name, ""]
    };
    let word = html! { (parts::shape(name)) (name) };
    tile_of(&look.concat(), title, (count, &word), chooses, options)
}

/// The tile for unknown targets, styled as an outage because some of them are failing.
fn unconfirmed(failing: usize, count: usize, options: &ListOptions) -> Markup {
    let title = Some("Failing, but too few members respond to confirm it");
    let word = html! { (parts::shape("down")) "unknown, " (failing) " unconfirmed" };
    tile_of("down", title, (count, &word), ("state", "unknown"), options)
}

fn tile_of(
    look: &str,
    title: Option<&str>,
    (count, word): (usize, &Markup),
    (key, value): (&str, &str),
    options: &ListOptions,
) -> Markup {
    let is_chosen = options.given(key) == value;
    html! {
        a class={ "tile " (look) } href=(options.address(key, (!is_chosen).then_some(value)))
            aria-current=[is_chosen.then_some("true")] title=[title] {
            span.number { (count) } " "
            span.word { (word) }
        }
    }
}

fn search(overview: &Overview, options: &ListOptions) -> Markup {
    let groups: Vec<&str> = overview
        .groups
        .iter()
        .filter_map(|g| g.name.as_deref())
        .collect();
    html! {
        form #search role="search" method="get" action="/" {
            input #q type="search" name="q" value=(options.given("q")) autocomplete="off"
                spellcheck="false" maxlength="200" aria-label="Search targets" aria-keyshortcuts="/"
                placeholder="Search name, address, label, error";
            select name="state" aria-label="State" {
                option value="" { "any state" }
                @for state in health::State::ALL {
                    @let name = state.name();
                    option value=(name) selected[options.given("state") == name] { (name) }
                }
            }
            @if !groups.is_empty() {
                select name="group" aria-label="Group" {
                    option value="" { "any group" }
                    @for group in groups.iter().take(500) {
                        option value=(group) selected[options.given("group") == *group] { (group) }
                    }
                }
            }
            @for key in ["stale", "label"] {
                @for value in options.query.all(key) { input type="hidden" name=(key) value=(value); }
            }
            button type="submit" { "Search" }
        }
    }
}
