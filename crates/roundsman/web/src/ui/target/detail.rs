//! `/targets/{name}`: one target in full. This file gathers the data and arranges the cards.

mod checks;
mod failure;
mod head;
mod heartbeat;
mod lead;
mod more;
mod notes;
mod plot;
mod rules;
mod runs;
mod slowest;
mod source;
mod uptime;
mod zones;

use std::sync::Arc;

use agent::handle::{NodeHandle, latency};
use api::Incidents;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use base::Duration;
use health::journal::Selection;
use health::{Audience, Missing, Row, Transition};
use maud::{Html, html};
use net::text::encode_segment;
use service::change_log::TARGETS;
use service::incidents::{Part, find};
use service::reports::uptime::{Histories, ResponseTimes, Uptime, read};
use service::targets::detail::TargetDetails;
use service::targets::zones::{selected, zone_title};

use super::actions;
use crate::compression;
use crate::extract::{Query, TargetName};
use crate::problem::Problem;
use crate::ui::common::{assets, parts, undo};
use crate::ui::{Viewer, bad_request, incidents, not_found};
use plot::Plot;
use source::Source;
use uptime::Window;

/// The timeout for the owner's details. The driver waits half a second for the owner.
const DETAILS_TIMEOUT: Duration = Duration::from_millis(750);
const INCIDENTS_SHADED: usize = 500;
const INCIDENTS_LISTED: usize = 5;

/// `GET /targets/{name}`.
pub(in crate::ui) async fn show(
    viewer: Viewer,
    name: Result<TargetName, Problem>,
    query: Query,
    headers: HeaderMap,
) -> Response {
    let name = match name {
        Ok(TargetName(name)) => name,
        Err(why) => return bad_request(&viewer, "Invalid target name", &why),
    };
    let handle = &viewer.app.handle;
    let view = handle.view_owned();
    let Some(row) = view.get(&name) else {
        let content = html! { (parts::no_target(&view, &name, parts::target_path)) p { a href="/" { "All targets" } } };
        return viewer.page(StatusCode::NOT_FOUND, "Not found", &content);
    };

    let has_zones = view.zone_rows(row).count() > usize::from(view.cluster_view().is_none());
    let zone = match selected(&view, &name, &query) {
        // No link can select the only zone, or one without a name.
        Ok(shown) => (view.zone_rows(shown).map(|it| it.0))
            .find(|zone| zone.is_empty() || !has_zones)
            .or_else(|| shown.zone()),
        Err(why) => return bad_request(&viewer, "Invalid zone", &why),
    };

    // The longest window of each resolution holds the others.
    let windows = [0, 2, 4, 5].map(|at| Uptime::WINDOWS[at].1);
    let rows = [row];
    let probed = Vec::from_iter(view.zone_rows(row).map(|it| it.1));
    let selection = Selection {
        target: Some(row.shared_name()),
        limit: INCIDENTS_SHADED,
        ..Selection::default()
    };
    let (details, of_zones, (histories, _), (), found) = tokio::join!(
        read_details(handle, &rows, viewer.audience()),
        read_details(handle, &probed, viewer.audience()),
        read(handle, &view, &rows, &windows, ResponseTimes::Included),
        latency::refresh(handle, &view, &probed, latency::TIMEOUT),
        find(&viewer.app, &viewer.caller, selection, Part::All),
    );

    let Some(details) = details.first() else {
        return not_found(&viewer, &format!("There is no target “{name}”."));
    };
    let found = match found {
        Ok(found) => found,
        Err(why) => return viewer.error(&why),
    };

    let history = &histories[0];
    let target = Source {
        name: "",
        details,
        history: &history.own,
    };
    let zones = zone_sources(history, &of_zones);
    let chosen = zones.iter().find(|own| own.details.row.zone() == zone);
    let shown = chosen.unwrap_or(&target);
    let drawn = if chosen.is_some() || zones.is_empty() {
        std::slice::from_ref(shown)
    } else {
        &zones
    };

    let window = Window::choose(query.get("over"), shown);
    let figures = lead::show(handle, &target, &of_zones);
    let actions = actions::show(&viewer, &details.row, &found.items).await;
    let push = details.row.definition.probe.push();
    let is_fragment = query.get("fragment").is_some();

    // An open incident comes before the chart, so that its buttons are within reach on a phone.
    let latest = found.items.first();
    let is_incident_open = latest.is_some_and(|latest| incidents::needs_attention(&viewer, latest));
    let incidents_and_last_check = html! {
        div.columns {
            (incident_card(&viewer, details, &found))
            @if push.is_none() && !shown.details.row.is_overall() { (checks::card(shown.details)) }
        }
    };

    let content = html! {
        div data-live="head" {
            p.back { a href="/" data-back { "← All targets" } }
            (head::show(handle, details, &figures))
            @if row.source == health::Source::Api { (undo::changed_by(&viewer, TARGETS, &name)) }
            (notes::show(&viewer, details))
        }
        (actions)
        @if let Some(push) = &push {
            @let address = html! { @if !is_fragment { (heartbeat::address(&viewer, &details.row, push, &headers)) } };
            @let runs = html! {
                div data-live="runs" {
                    div.columns { (runs::card(details, &found.items)) (heartbeat::last_run(details, push)) }
                    @if is_incident_open { (incidents_and_last_check) }
                }
            };
            // A job that has never reported first needs its URL.
            @if row.awaits_first_heartbeat() && details.job.as_ref().is_none_or(|job| job.runs.is_empty()) { (address) (runs) } @else { (runs) (address) }
        }
        div data-live="target" {
            @if is_incident_open && push.is_none() { (incidents_and_last_check) }
            @if has_zones {
                (zones::card(handle, &history.zones, zone, Uptime::WINDOWS[window.index], details.wall, details.audience))
            }
            @if push.is_none() {
                @let maintenance = notes::windows(handle, &details.row, details.wall);
                @let plot = Plot::new(shown, drawn, &window, &found.items, &maintenance);
                (uptime::card(shown, drawn, &window, &plot))
            }
            @if !is_incident_open { (incidents_and_last_check) }
        }
        (more::card(handle, &details.row, shown, drawn, &window))
        link rel="stylesheet" href=(assets::CHART_STYLE.path());
        script type="module" src=(assets::TARGET.path()) {}
    };

    let mut response = viewer.live_page(row.title(), &content, is_fragment);
    if push.is_some() && !is_fragment {
        // The heartbeat URL has the token.
        compression::forbid(&mut response);
    }
    response
}

/// Pairs the history of each zone with its details.
fn zone_sources<'a>(history: &'a Histories<'_>, details: &'a [TargetDetails]) -> Vec<Source<'a>> {
    let sources = history.zones.iter().filter_map(|(zone, _, history)| {
        Some(Source {
            name: zone_title(zone),
            details: details.iter().find(|own| own.row.zone() == Some(zone))?,
            history,
        })
    });
    sources.collect()
}

/// Whether there are other nodes. Without any, the page does not mention nodes.
fn has_peers(handle: &NodeHandle) -> bool {
    let view = handle.view();
    view.cluster_view()
        .is_some_and(|cluster| cluster.members.len() > 1)
}

/// Asks the owners at the same time. After a timeout, a row is shown without its owner's details.
async fn read_details(
    handle: &Arc<NodeHandle>,
    rows: &[&Row],
    audience: Audience,
) -> Vec<TargetDetails> {
    let ask = |row: &&Row| {
        let handle = Arc::clone(handle);
        let name = row.shared_name();
        tokio::spawn(async move {
            let response = tokio::time::timeout(DETAILS_TIMEOUT, handle.owner_stats(&name)).await;
            let result = response.ok().and_then(Result::ok);
            TargetDetails::new(
                &handle,
                &name,
                result.unwrap_or(Err(Missing::TooMany)),
                audience,
            )
        })
    };

    let mut all = Vec::new();
    for task in Vec::from_iter(rows.iter().map(ask)) {
        all.extend(task.await.ok().flatten());
    }
    all
}

fn incident_card(viewer: &Viewer, details: &TargetDetails, found: &Incidents) -> Html {
    let name = details.row.name();
    let listed = &found.items[..found.items.len().min(INCIDENTS_LISTED)];
    html! {
        section.card #incidents aria-label="Incidents" {
            h2 { "Incidents" }
            @if listed.is_empty() { p.quiet { "No incidents have been recorded for this target." } }
            (incidents::list(viewer, listed, false))
            @if listed.len() < found.items.len() {
                p.more { a href={ "/incidents?target=" (encode_segment(name)) } { "All incidents of this target" } }
            }
            (crashes(details))
        }
    }
}

/// The latest crashes of a container that was restarted before its target went down.
fn crashes(details: &TargetDetails) -> Html {
    let transitions = details.changes.iter().rev().map(|change| change.transition);
    let crashes = transitions.filter(Transition::is_crash);
    let crashes = Vec::from_iter(crashes.take(INCIDENTS_LISTED));

    html! {
        @if !crashes.is_empty() {
            h3 { "Restarted after a crash" }
            dl #crashes {
                @for crash in crashes { dt { (parts::moment(crash.at)) } dd { (crash.reason.description()) } }
            }
        }
    }
}
