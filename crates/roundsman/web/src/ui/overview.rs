//! `/`: the counts, the open incidents, the latest changes, the search, the list of targets and the wall.

pub(super) mod bulk;
pub(super) mod changes;
pub(super) mod first_steps;
mod found;
mod list;
mod open;
mod options;
mod sections;
mod wall;

use agent::handle::{NodeHandle, latency};
use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Response;
use config::Role;
use health::{Row, State};
use maud::{Html, html};
use service::published::readable::Labels;
use service::reports::uptime::{self, ResponseTimes};
use service::targets::filter::Filter;
use service::targets::inventory::term;

use super::common::{banners, parts};
use super::{Viewer, bad_request};
use crate::extract::Query;
use found::{Fleet, Found};
use list::Shown;
use options::{Column, ListOptions, Order};

/// The most targets whose latencies are requested from other nodes in order to sort them.
const LATENCIES_MAX: usize = 1_000;
/// The most groups that the search offers.
const GROUPS_MAX: usize = 500;

/// `GET /`.
pub(super) async fn show(
    viewer: Viewer,
    Extension(cache): Extension<changes::Cache>,
    query: Query,
    headers: HeaderMap,
) -> Response {
    let mut options = match ListOptions::read(query.0) {
        Ok(options) => options,
        Err(why) => return bad_request(&viewer, "Invalid query", &why),
    };

    let handle = &*viewer.app.handle;
    let fleet = Fleet::of(&viewer.app).await;
    let view = &*fleet.overview.view;
    let is_unsortable = options.order.column == Column::Latency
        && !fetch_latencies(handle, &fleet, &options.filter).await;
    if is_unsortable {
        options.order = Order::default();
    }

    let order = options.order;
    let page = options.page;
    let seen = options.given("wall").to_owned();
    let read = move |found: &Found<'_>| (Shown::of(found, order, page), wall::show(found, &seen));
    let reads_all = order != Order::default() || page > 1;
    let (shown, wall) = fleet.find(&options.filter, reads_all, read).await;

    let rows: Vec<&Row> = shown.rows.iter().collect();
    let ((), (histories, _)) = tokio::join!(
        latency::refresh(handle, view, &rows, latency::TIMEOUT),
        uptime::read(
            &viewer.app.handle,
            &fleet.overview.view,
            &rows,
            &[list::WINDOW],
            ResponseTimes::Omitted
        )
    );

    let table = html! {
        div data-live="list" {
            @if is_unsortable {
                p.why.unknown { "A cluster can sort at most " (LATENCIES_MAX) " targets by latency. Narrow the search." }
            }
            @if !view.is_empty() { (list::show(&viewer, &shown, &histories, &options)) }
        }
    };
    let content = html! {
        header.page.overview {
            h1 { "Targets" }
            @if viewer.may(Role::Admin) { div.buttons { a #add.button.primary href="/new-target" { "Add target" } } }
        }
        (bulk::done(options.given("done")))
        (banners::password_saved(&viewer, options.given("done")))
        (first_steps::show(&viewer, view, &headers))
        (tiles(&fleet, &options))
        div.happening data-live="happening" { (open::show(&viewer, &fleet)) (changes::show(&viewer, &cache)) }
        div.floor {
            section.list aria-label="Targets" {
                @if !options.is_fragment { (search(&viewer, &fleet, &options)) }
                @if viewer.may(Role::Operate) { (viewer.form("/selection/pause", &table)) } @else { (table) }
                p.keys {
                    kbd { "/" } " search " kbd { "j" } kbd { "k" } " next and previous " kbd { "Enter" } " open "
                    @if viewer.may(Role::Operate) { kbd { "x" } " select " }
                    kbd { "Esc" } " back"
                }
            }
            (wall)
        }
    };
    viewer.live_page("", &content, options.is_fragment)
}

/// Requests the latencies of all matching targets. Returns `false` if there are too many.
async fn fetch_latencies(handle: &NodeHandle, fleet: &Fleet, filter: &Filter) -> bool {
    let view = &fleet.overview.view;
    if view.cluster_view().is_some() {
        let Ok(rows) = fleet.all(filter, LATENCIES_MAX).await else {
            return false;
        };
        latency::refresh(handle, view, &Vec::from_iter(&rows), latency::TIMEOUT).await;
    }
    true
}

fn tiles(fleet: &Fleet, options: &ListOptions) -> Html {
    let overview = &fleet.overview;
    let counts = fleet.overview.counts;
    let by_state = |it: State| {
        let word = (it.name(), it.name(), None);
        tile(word, counts.of(it), ("state", it.name()), options)
    };

    let unconfirmed = format!("no result, {} unconfirmed", overview.unconfirmed);
    // Stale targets count as unknown, unless they are down.
    let unknown = match overview.unconfirmed {
        0 => (
            "unknown",
            "no result",
            Some("Not checked yet, overdue or inconclusive"),
        ),
        _ => (
            "down",
            &*unconfirmed,
            Some("Failing, but too few members respond to confirm it"),
        ),
    };
    let warning = "Slow, flapping, down from some zones, or the certificate or domain expires soon";

    html! {
        nav.tiles data-live="tiles" aria-label="Targets by state" {
            (by_state(State::Down))
            (tile(unknown, counts.unknown, ("state", "unknown"), options))
            (tile(("warning", "warning", Some(warning)), fleet.inventory.warned.len(), ("warning", "true"), options))
            (by_state(State::Up))
            (by_state(State::Paused))
        }
    }
}

/// A count that links to its targets. A selected tile clears the filter, so it stays even at zero.
fn tile(
    (look, word, title): (&str, &str, Option<&str>),
    count: usize,
    (key, value): (&str, &str),
    options: &ListOptions,
) -> Html {
    let is_chosen = options.given(key) == value;
    // One tile at a time, so that a tile's count is that of its list.
    let changes =
        ["state", "warning", "stale"].map(|it| (it, (it == key && !is_chosen).then_some(value)));
    html! {
        @if count > 0 || is_chosen {
            a class={ "tile " (look) @if count == 0 { " none" } } href=(options.address(&changes))
                aria-current=[is_chosen.then_some("true")] title=[title] {
                span.number { (count) } " "
                span.word { (parts::shape(look)) (word) }
            }
        }
    }
}

fn search(viewer: &Viewer, fleet: &Fleet, options: &ListOptions) -> Html {
    let labels = Labels::of(&viewer.app.handle, viewer.audience());
    let is_shown = |term: &str| {
        term.split_once('=')
            .is_none_or(|(key, _)| labels.shows(key))
    };
    let groups = fleet.overview.groups.iter();
    let groups = groups.filter_map(|it| it.name.as_deref()).take(GROUPS_MAX);
    html! {
        form #search role="search" method="get" action="/" {
            input #q type="search" name="q" value=(options.given("q")) list="terms" autocomplete="off"
                autocapitalize="none" spellcheck="false" maxlength="200" aria-label="Search targets"
                aria-keyshortcuts="/" placeholder="Search, such as: shop team=pay kind:http";
            datalist #terms {
                @for term in fleet.inventory.terms.iter().filter(|it| is_shown(it)) { option value=(term) {} }
                @for state in State::ALL.map(State::name).iter().chain(&["warning", "stale"]) {
                    option value=(term("state:", state)) {}
                }
                @for group in groups { option value=(term("group:", group)) {} }
            }
            @for key in ["state", "stale", "warning", "group", "label", "sort"] {
                @for value in options.query.all(key) { input type="hidden" name=(key) value=(value); }
            }
            button type="submit" { "Search" }
        }
    }
}
