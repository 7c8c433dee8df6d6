//! `/incidents`: open alerts, ongoing incidents, the notices of the status pages, then past incidents.
//! `incidents/entry.rs` shows each of them.

pub(super) mod acknowledge;
mod entry;
pub(super) mod exclusion;
mod groups;
pub(super) mod note;
pub(super) mod recent;

use std::sync::Arc;

use axum::response::Response;
use base::Wall;
use config::Role;
use health::journal::{IncidentKind, Selection};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use maud::{Markup, html};
use net::text::encode_segment;
use service::Parameters;
use service::incidents::{Part, parse_cursor, parse_kind};
use url::form_urlencoded::Serializer;

use super::common::parts;
use super::status_page::notices;
use super::{Viewer, bad_request};
use crate::extract::Query;
use crate::problem::Problem;
use groups::Page;

pub(super) use entry::list;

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

    let card = |id: &str, title: &str, found: &Page| {
        html! {
            @if !found.entries.is_empty() || found.next.is_some() {
                section.card id=(id) aria-label=(title) {
                    h2 { (title) }
                    (found.show(&viewer))
                    @if let Some(next) = &found.next {
                        p.more { a rel="next" href=(link(&query, &[("only", id), ("after", next)])) { "Older " (id) " incidents" } }
                    }
                }
            }
        }
    };

    let is_empty = ongoing.entries.is_empty() && past.entries.is_empty() && past.next.is_none();
    let is_fragment = query.get("fragment").is_some();
    let is_front = only.is_none() && !is_filtered(&query);
    let key = query.get("key");
    // Updates leave the forms alone, so that no alert joins one just before it is submitted.
    let alerts = if is_front && !is_fragment {
        acknowledge::card(&viewer, key).await
    } else {
        html! {}
    };
    let offers_sign_in =
        key.is_none() && viewer.caller.token.is_none() && !ongoing.entries.is_empty();

    let content = html! {
        header.page {
            h1 { "Incidents" }
            p.quiet { "Outages, gaps in the checks, and lost nodes, zones and uplinks, each with its cause and who was notified." }
            @if viewer.may(Role::Operate) { div.buttons { a.button #new-notice href="/notices" { "Post a notice" } } }
            @else if offers_sign_in { div.buttons { (acknowledge::sign_in_button("/incidents")) } }
        }
        (alerts)
        details.folded #filter open[is_filtered(&query)] { summary { "Filter" } (filter(&query)) }
        div data-live="incidents" {
            @if only.is_some() { p.back { a href=(link(&query, &[])) { "← Newest incidents" } } }
            (card("ongoing", "Ongoing", &ongoing))
            @if is_front { (notices::card(&viewer)) }
            (card("past", "Past", &past))
            @if is_empty { div.empty { (nothing(&viewer, &selection)) } }
        }
    };
    viewer.live_page("Incidents", &content, is_fragment)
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

fn filter(query: &Parameters) -> Markup {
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
                    @for kind in IncidentKind::ALL {
                        option value=(kind.name()) selected[query.get("kind") == Some(kind.name())] { (entry::label(kind)) }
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

fn nothing(viewer: &Viewer, selection: &Selection) -> Markup {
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
