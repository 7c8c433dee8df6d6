//! `/incidents`: one card for each incident, the open ones first.
//!
//! `board.rs` gathers the parts of the cards, `card.rs` joins them, and `entry.rs` shows them.

pub(super) mod acknowledge;
mod board;
mod card;
mod entry;
pub(super) mod exclusion;
mod groups;
pub(super) mod note;
mod timeline;
mod wording;

use std::sync::Arc;

use axum::response::Response;
use base::Wall;
use config::Role;
use health::alerting::AlertQuery;
use health::journal::{IncidentKind, Selection};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use maud::{Html, html};
use net::text::encode_segment;
use service::Parameters;
use service::edits::acknowledgements::{self, parse_key};
use service::incidents::{Part, parse_cursor, parse_kind};
use url::form_urlencoded::Serializer;

use super::common::{format, parts};
use super::{Viewer, bad_request};
use crate::extract::Query;
use crate::problem::Problem;
use board::{Board, Scope, WARNINGS_SHOWN};
use entry::Place;
use groups::Page;

pub(super) use entry::{list, needs_attention};
pub(super) use wording::failure;

const PAGE: usize = 20;
/// The parameters of the filter. `tz` is the time zone of `from` and `to`.
const FILTER: [&str; 5] = ["target", "kind", "from", "to", "tz"];

/// `GET /incidents`.
pub(super) async fn index(viewer: Viewer, query: Query) -> Response {
    let (selection, only) = match read(&query) {
        Ok(read) => read,
        Err(why) => return bad_request(&viewer, "Invalid filter", &why),
    };

    let search = async |part: Part| {
        if only.is_none_or(|only| only == part) {
            Page::find(&viewer, selection.clone(), part).await
        } else {
            Ok(Page::default())
        }
    };
    // One after the other, so that this page leaves a permit for the searches of other pages.
    let (ongoing, past) = match (search(Part::Ongoing).await, search(Part::Past).await) {
        (Ok(ongoing), Ok(past)) => (ongoing, past),
        (Err(why), _) | (_, Err(why)) => return viewer.error(&why),
    };

    let key = query.get("key").and_then(parse_key);
    let scope = if only.is_none() && !is_filtered(&query) {
        Scope::EverythingOpen
    } else {
        Scope::IncidentsOnly
    };
    let board = match Board::gather(&viewer, [&ongoing, &past], scope, key).await {
        Ok(board) => board,
        Err(why) => return viewer.error(&why),
    };

    // Searching all alerts takes the node's time, so the updates of the page do not repeat it.
    let is_fragment = query.get("fragment").is_some();
    let others = if scope == Scope::EverythingOpen && !is_fragment {
        other_alerts(&viewer, &board, query.get("key")).await
    } else {
        html! {}
    };

    let place = Place::Incidents { key };
    let is_linked = query.get("key").is_some();
    let is_empty = board.open.is_empty() && board.past.is_empty() && past.next.is_none();
    let content = html! {
        (header(&viewer, is_linked || !ongoing.entries.is_empty(), key))
        @if is_linked { (others) }
        details.folded #filter open[is_filtered(&query)] { summary { "Filter" } (filter(&viewer, &query)) }
        div data-live="open" {
            @if only.is_some() { p.back { a href=(link(&query, &[])) { "← Newest incidents" } } }
            @if !board.open.is_empty() {
                section #ongoing aria-label="Open" {
                    h2 { "Open" }
                    (entry::show(&viewer, &board.open, place))
                    (older(&query, "ongoing", &ongoing))
                    @if board.has_more_warnings { p { a href="/?warning=true" { "All targets with a warning" } } }
                }
            }
        }
        @if !is_linked { (others) }
        div data-live="incidents" {
            @if !board.past.is_empty() || past.next.is_some() {
                section #past aria-label="Past" {
                    h2 { "Past" }
                    (entry::show(&viewer, &board.past, place))
                    (older(&query, "past", &past))
                }
            }
            @if is_empty { div.empty { (nothing(&viewer, &selection)) } }
        }
    };
    viewer.live_page("Incidents", &content, is_fragment)
}

fn header(viewer: &Viewer, has_alerts: bool, key: Option<u64>) -> Html {
    html! {
        header.page {
            h1 { "Incidents" }
            @if viewer.may(Role::Operate) {
                div.buttons { a.button #new-notice href="/notices" { "Post a notice" } }
            } @else if has_alerts && viewer.caller.token.is_none() {
                div.buttons { (acknowledge::sign_in_for(key)) }
            }
        }
    }
}

/// The link to the next page of one part of the list.
fn older(query: &Parameters, part: &str, page: &Page) -> Html {
    html! {
        @if let Some(next) = &page.next {
            p { a rel="next" href=(link(query, &[("only", part), ("after", next)])) { "Older " (part) " incidents" } }
        }
    }
}

/// The notified alerts that have no card on the board. With `linked`, the key in the link of a message, only those
/// of its group.
async fn other_alerts(viewer: &Viewer, board: &Board, linked: Option<&str>) -> Html {
    let content = if viewer.may(Role::Operate) {
        let cards = cards_of_other_alerts(viewer, board, linked).await;
        cards.unwrap_or_else(|why| html! { p { (format::sentence(why.detail())) } })
    } else if linked.is_some() && viewer.caller.token.is_some() {
        html! { p { "To acknowledge alerts, you need the role " code { "operate" } "." } }
    } else {
        html! {}
    };

    let content = content.into_string();
    html! {
        @if !content.is_empty() {
            section #other-alerts aria-label="Further alerts" {
                h2.unseen { "Further alerts" } (Html::from_already_escaped(content))
            }
        }
    }
}

async fn cards_of_other_alerts(
    viewer: &Viewer,
    board: &Board,
    linked: Option<&str>,
) -> Result<Html, Problem> {
    let handle = &viewer.app.handle;
    let key = linked.and_then(parse_key);
    let query = key.map_or(AlertQuery::Notified, AlertQuery::Key);
    let found = acknowledgements::find(handle, query).await?;

    let is_outdated = linked.is_some() && (key.is_none() || found.items.is_empty());
    let mut cards = board.cards_of_others(viewer, found.items);
    let has_more = found.has_more || cards.len() > WARNINGS_SHOWN;
    cards.truncate(WARNINGS_SHOWN);

    Ok(html! {
        @if is_outdated { p { "No open alert has the key in this link. Its incidents have probably ended." } }
        (entry::show(viewer, &cards, Place::Incidents { key }))
        @if has_more { p.quiet { "Further alerts are listed once these are acknowledged." } }
    })
}

fn is_filtered(query: &Parameters) -> bool {
    FILTER[..4].iter().any(|key| query.get(key).is_some())
}

/// The selection, and the only part to show on a later page.
fn read(query: &Parameters) -> Result<(Selection, Option<Part>), Problem> {
    query.allow(
        &[&FILTER[..], &["only", "after", "fragment", "key"]].concat(),
        &[],
    )?;
    let expected = "a time zone such as Europe/Berlin";
    let zone = query.parse("tz", expected, |name| TimeZone::get(name).ok())?;
    let time = |key| {
        query.parse(key, "a time such as 2026-01-31T12:00", |text| {
            let zone = zone.clone().unwrap_or(TimeZone::UTC);
            let at = zone.to_timestamp(text.parse::<DateTime>().ok()?).ok()?;
            Some(Wall(at.as_millisecond()))
        })
    };

    let only = query.parse("only", "'ongoing' or 'past'", |text| match text {
        "ongoing" => Some(Part::Ongoing),
        "past" => Some(Part::Past),
        _ => None,
    })?;

    let selection = Selection {
        kind: parse_kind(query)?,
        target: query.get("target").map(|name| Arc::from(name.trim())),
        since: time("from")?,
        // The field has no seconds, so it includes its whole minute.
        until: time("to")?.map(|at| Wall(at.0 + 59_999)),
        after: query.parse("after", "taken from a link of this page", parse_cursor)?,
        has_ended: false,
        limit: PAGE,
    };
    Ok((selection, only))
}

/// A link that keeps the filter.
fn link(query: &Parameters, more: &[(&str, &str)]) -> String {
    let kept = FILTER.iter().filter_map(|key| Some((key, query.get(key)?)));
    let mut text = Serializer::new(String::new());
    text.extend_pairs(kept).extend_pairs(more);
    format!("/incidents?{}", text.finish())
}

fn filter(viewer: &Viewer, query: &Parameters) -> Html {
    let is_chosen = |kind: IncidentKind| query.get("kind") == Some(kind.name());
    let has_nodes = wording::has_several_nodes(viewer);
    let kinds = IncidentKind::ALL
        .into_iter()
        .filter(|kind| has_nodes || kind.is_of_target() || is_chosen(*kind));

    let field = |name: &str, label: &str, kind: &str| {
        html! {
            div.field {
                label for=(name) { (label) }
                input id=(name) name=(name) type=(kind) value=[query.get(name)]
                    placeholder=[(kind == "search").then_some("All targets")];
            }
        }
    };

    html! {
        form.period method="get" action="/incidents" role="search" aria-label="Filter incidents" {
            (field("target", "Target", "search"))
            div.field {
                label for="kind" { "Kind" }
                select #kind name="kind" {
                    option value="" { "All kinds" }
                    @for kind in kinds {
                        option value=(kind.name()) selected[is_chosen(kind)] { (wording::label(kind)) }
                    }
                }
            }
            (field("from", "From", "datetime-local"))
            (field("to", "To", "datetime-local"))
            input type="hidden" name="tz" value=[query.get("tz")] data-zone-name;
            p.buttons {
                button { "Filter" }
                @if is_filtered(query) { a.button href="/incidents" { "Clear" } }
            }
        }
    }
}

fn nothing(viewer: &Viewer, selection: &Selection) -> Html {
    let view = viewer.app.handle.view();
    let is_filtered = selection.since.or(selection.until).is_some()
        || selection.kind.is_some()
        || selection.after.is_some();
    match selection.target.as_deref() {
        Some(name) if view.resolve(name).is_none() => parts::no_target(&view, name, |near| {
            format!("/incidents?target={}", encode_segment(near))
        }),
        None if !is_filtered => {
            html! { p { "No incidents yet. Each outage will be recorded here." } }
        }
        _ => html! { p { "No incidents match this filter." } },
    }
}
