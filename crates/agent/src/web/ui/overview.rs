//! `/`: counts, groups, the wall, and the targets, worst first.

use std::sync::Arc;

use axum::response::Response;
use base::Time;
use health::{Row, View};
use maud::{Markup, html};

use super::list::Buckets;
use super::options::ListOptions;
use super::{Viewer, bad_request, groups, list, nodes, parts, sinks, wall};
use crate::handle::NodeHandle;
use crate::handle::latency;
use crate::storage::history::slice;
use crate::web::api::zones::zone_checks_by_node;
use crate::web::api::{Filter, Freshness, Overview, Query};

/// `GET /`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let options = match ListOptions::read(query) {
        Ok(options) => options,
        Err(why) => return bad_request(&viewer, "Invalid query", &why),
    };
    let handle = &*viewer.app.handle;
    let overview = viewer.app.overview(Freshness::ThisView);
    let view = Arc::clone(&overview.view);
    let now = handle.clock.now();
    let buckets = bucket(handle, &view, &options.filter, now);
    let shown = list::Shown::of(&buckets, options.page);
    latency::refresh(handle, &view, &shown.rows, latency::TIMEOUT).await;
    let wall = handle.clock.wall();
    let slices = vec![slice(list::WINDOW, wall)];
    let rows = (&*view, &*shown.rows);
    let history = handle.recall(rows, slices).await;
    let content = html! {
        (tiles(&overview, &options))
        div.floor {
            (sinks::strip(&handle.board.load()))
            (nodes::strip(handle, view.fleet().map(|fleet| &**fleet), &zone_checks_by_node(handle, &view)))
            (groups::strip(&overview, &options))
            (wall::show(&view, &buckets, handle, now, options.query.get("wall")))
            section.list aria-label="Targets" {
                @if !options.is_fragment { (search(&overview, &options)) }
                (list::show(handle, &shown, &history.pasts, &options, view.is_empty()))
            }
        }
    };
    viewer.live_page("", &content, options.is_fragment)
}

fn bucket<'a>(handle: &NodeHandle, view: &'a View, filter: &Filter, now: Time) -> Buckets<'a> {
    let mut buckets = Buckets::default();
    let all = filter.is_empty();
    for row in filter.candidates(view, None) {
        if all || filter.matches(handle, row, now) {
            buckets[rank(handle, row, now)].push(row);
        }
    }
    buckets
}

pub(super) fn rank(handle: &NodeHandle, row: &Row, now: Time) -> usize {
    match row.state() {
        health::State::Down => 0,
        health::State::Unknown if row.is_unconfirmed() => 0,
        health::State::Unknown => 1,
        health::State::Up if handle.state(row, now) == health::State::Up => 3,
        health::State::Up => 2,
        health::State::Paused => 4,
    }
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
