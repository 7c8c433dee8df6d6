//! `/notifications`: the sinks with their state, and the services that can be added.

pub(super) mod editor;
mod export;
mod filter;
mod message;
mod required;
mod services;
mod warnings;

use agent::handle::{NodeHandle, found_by};
use axum::response::Response;
use base::Wall;
use config::Role;
use config::items::sink::{filter_of, kind_of};
use config::replicated::ALERTS;
use config_reader::{Diagnostic, Remedy};
use health::alerting::{Matcher, Sink};
use health::{Audience, OpenRow};
use maud::{Html, html};
use net::Guard;
use net::text::encode_target;
use notify::config::listed_values;
use serde_json::Value;
use service::edits::sinks;
use service::items::SINKS;
use service::targets::routing::receives_outages;
use service::targets::survey::Survey;

use super::Viewer;
use super::common::{format, parts};
use crate::extract::{Name, Query};
use crate::problem::Problem;
use crate::state::submissions::Effect;
use services::{SERVICES, SWITCH};

const PATH: &str = "/notifications";
/// The most sinks that [`recipients`] names.
const NAMED_MAX: usize = 8;

/// A sink in effect, without its secrets.
struct Listed {
    kind: &'static str,
    filter: Sink,
    is_from_file: bool,
    /// Why no node can use the sink.
    error: Option<String>,
}

fn listed(handle: &NodeHandle, audience: Audience) -> Vec<Listed> {
    let describe = |item: api::Item| {
        let settings = Value::from(item.settings);
        let is_from_file = item.source == "file";
        let applied = handle.applied().get(ALERTS, &item.name);
        let is_usable = applied.is_some_and(|it| !it.nodes.is_empty());
        Listed {
            kind: kind_of(&settings),
            filter: filter_of(&item.name, &settings),
            error: item.error.filter(|_| !is_usable),
            is_from_file,
        }
    };
    let mut items = SINKS.list_for(handle, audience);
    items.sort_by_cached_key(|it| it.name.to_lowercase());
    items.into_iter().map(describe).collect()
}

/// The path of an action on a sink. The action comes last, so that no name collides with a page.
fn path(name: &str, action: &str) -> String {
    format!("{PATH}/{}/{action}", encode_target(name))
}

/// A sentence that says which sinks an outage of this target notifies.
pub(super) fn recipients(handle: &NodeHandle, row: &OpenRow) -> Html {
    let now = handle.clock().wall();
    let mut sinks = listed(handle, Audience::Visitor);
    let can_tick = row.source == health::Source::Api
        && found_by(&row.definition).is_none()
        && sinks
            .iter()
            .any(|it| it.kind != SWITCH && it.filter.subscriptions.down);

    sinks.retain(|sink| {
        sink.kind != SWITCH
            && sink.error.is_none()
            && receives_outages(&sink.filter, &row.definition)
    });
    sinks.sort_by_key(|sink| sink.filter.after);
    let (named, others) = sinks.split_at(sinks.len().min(NAMED_MAX));

    html! {
        @if sinks.is_empty() {
            span.recipients.nobody {
                b { "Nobody would be notified" } " of an outage. "
                @if can_tick { a href={ (parts::target_path(row.name())) "/edit#notify" } { "Choose notifications" } }
                @else { a href=(PATH) { "Add a notification" } }
            }
        } @else {
            span.recipients {
                "An outage notifies "
                @for (at, Listed { filter, .. }) in named.iter().enumerate() {
                    @if at + 1 == sinks.len() && at > 0 { " and " } @else if at > 0 { ", " }
                    a href=(PATH) { (filter.name) }
                    @if !filter.after.is_zero() { " (after " (format::exact(filter.after)) ")" }
                    @if let Some(at) = closed_until(filter, now) { " (outside its hours until " (parts::moment(at)) ")" }
                }
                @if !others.is_empty() { " and " (others.len()) " more" }
                "."
            }
        }
    }
}

fn closed_until(sink: &Sink, now: Wall) -> Option<Wall> {
    sink.hours.as_ref()?.closed_until(now)
}

/// `GET /notifications`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    if let Err(problem) = query.allow(&["fragment", "tested"], &[]) {
        return viewer.error(&problem);
    }

    let app = &viewer.app;
    let sinks = listed(&viewer.app.handle, viewer.audience());
    let filters = sinks.iter().map(|it| it.filter.clone()).collect();
    let survey = app.survey.get(&app.handle, filters).await;
    let is_tested = |it: &&Listed| query.get("tested") == Some(&*it.filter.name);
    let may_add = viewer.may(Role::Admin);

    let content = html! {
        header.page {
            h1 { "Notifications" }
            p.quiet { "Where outages, warnings and recoveries are sent." }
            div.buttons {
                @if may_add && !sinks.is_empty() { a.button.primary href="#add" { "Add a notification" } }
            }
        }
        div.sinks data-live="notifications" {
            @if let Some(sink) = sinks.iter().find(is_tested) {
                p.why.up role="status" { "The test notification was delivered to " b { (sink.filter.name) } "." }
            }
            @if !sinks.iter().any(|it| it.filter.subscriptions.has_alerts()) {
                p.why.unknown {
                    b { "Nobody is notified of outages yet." } " "
                    @if may_add { "Choose a service below. It applies to all targets unless you add a filter." }
                    @else { "An administrator can add a notification here." }
                }
            }
            @else if !sinks.iter().any(hears_about_nodes) {
                p.why.unknown #nodes-unheard {
                    b { "Nobody is notified if a node fails or its disk is full." }
                    " Those alerts go to the notifications that apply to all targets, or whose labels select them."
                }
            }
            @if !sinks.is_empty() {
                section.card aria-label="Configured notifications" {
                    ul.rows { @for sink in &sinks { (row(&viewer, sink, &survey)) } }
                }
            }
        }
        @if may_add { (offer()) }
    };
    viewer.live_page("Notifications", &content, query.get("fragment").is_some())
}

/// Whether a sink may receive alerts about nodes. These name no sinks, and have only built-in labels.
fn hears_about_nodes(sink: &Listed) -> bool {
    let is_built_in = |matcher: &Matcher| {
        ["alertname", "node", "zone"].contains(&&*matcher.name)
            || listed_values(matcher).contains(&String::new())
    };
    sink.kind != SWITCH
        && sink.filter.subscriptions.has_alerts()
        && sink.filter.is_routed(&[], is_built_in)
}

fn offer() -> Html {
    html! {
        section.card #add {
            h2 { "Add a notification" }
            ul.kinds {
                @for service in &SERVICES {
                    li {
                        a href={ (PATH) "/new?kind=" (service.kind) } {
                            b { (service.label) } " " span.quiet { (service.summary) }
                        }
                    }
                }
            }
        }
    }
}

fn row(viewer: &Viewer, sink: &Listed, survey: &Survey) -> Html {
    let handle = &*viewer.app.handle;
    let name = &*sink.filter.name;
    let has_token = viewer.caller.token.is_some();
    let (state, error) = state(handle, sink, survey, viewer.audience());
    // The advice for a sink from a file keeps the keys of the file.
    let form_kind = if sink.is_from_file { "" } else { sink.kind };
    let label = |action: &str| format!("{action} {name}");

    html! {
        li id={ "sink-" (encode_target(name)) } {
            div {
                p {
                    b { (name) } " " span.badge { (services::label(sink.kind)) }
                    @if sink.is_from_file { " " span.badge.file title="Read-only here" { "config file" } }
                }
                @if has_token { p.quiet { (scope(handle, sink, survey)) } }
            }
            div.delivery { (state) }
            div.buttons {
                @if viewer.may(Role::Operate) {
                    (viewer.form(&path(name, "test"), &html! { button aria-label=(label("Test")) { "Test" } }))
                }
                @if viewer.may(Role::Admin) && !sink.is_from_file {
                    a.button href=(path(name, "edit")) aria-label=(label("Edit")) { "Edit" }
                    a.button href=(path(name, "delete")) aria-label=(label("Delete")) { "Delete" }
                }
            }
            @if let Some(error) = error { (failure(viewer, &editor::reworded(form_kind, error.into()))) }
        }
    }
}

/// The targets and alerts that a sink receives.
fn scope(handle: &NodeHandle, sink: &Listed, survey: &Survey) -> Html {
    if sink.kind == SWITCH {
        return html! { "Called regularly, unless another notification is failing" };
    }

    let filter = &sink.filter;
    let wants = sink.filter.subscriptions;
    let pages = handle.pages();
    let pages = pages.iter().filter(|it| it.notify.contains(&filter.name));
    let pages = Vec::from_iter(pages.map(|it| it.id())).join(", ");
    let of_pages = html! { @if !pages.is_empty() { " · notified by the status page " (pages) } };
    if !wants.has_alerts() {
        return html! { "No alerts" (of_pages) };
    }

    let states = [
        ("down", wants.down),
        ("unknown", wants.unknown),
        ("warning", wants.warning),
        ("up", wants.up),
    ];
    let wanted = Vec::from_iter(states.iter().filter(|it| it.1).map(|it| it.0));
    html! {
        @match survey.count(filter) {
            None => { "All targets (" (handle.view().len()) ")" }
            Some(0) if survey.is_complete => span.unknown { "No target" },
            Some(count) => {
                @if !survey.is_complete { "At least " }
                (count) " target" @if count != 1 { "s" }
            }
        }
        @for (at, matcher) in filter.of.iter().enumerate() {
            @if at == 0 { " with " } @else { " and " }
            @let view = handle.view();
            @let values = listed_values(matcher);
            @let shown = values.iter().map(|it| if &*matcher.name == "target" { view.title_of(it) } else { it });
            code { (matcher.name) "=" (Vec::from_iter(shown).join("|")) }
        }
        @if filter.matches_none { " · only where ticked" } @else if !filter.of.is_empty() { ", or where ticked" }
        @if filter.is_default { " · ticked for new targets" }
        @if wanted.len() < states.len() { " · only " (wanted.join(", ")) }
        @if wants.down && !wants.unchecked { " · skips targets that cannot be checked" }
        @if !filter.after.is_zero() { " · after " (format::exact(filter.after)) }
        @if let Some(remind) = filter.remind { " · reminds every " (format::exact(remind)) }
        @if let Some(hours) = &filter.hours { " · " (hours) }
        (of_pages)
    }
}

/// Whether the sink works and when it last did, and its error.
fn state(
    handle: &NodeHandle,
    sink: &Listed,
    survey: &Survey,
    audience: Audience,
) -> (Html, Option<String>) {
    let name = &sink.filter.name;
    let alert_status = handle.alert_status();

    let own = handle.applied().deliveries().of(name);
    let records = handle.bulletin_records(name);
    let published = records.iter().filter_map(|it| it.delivered).max();
    let delivered = (own.delivered.max(published)).max(survey.notified.get(name).copied());

    let unpublished = records.iter().find_map(|it| it.failure());
    let unpublished = unpublished.map(|(since, why)| {
        let why = why.show_error(audience);
        (since, format!("a status page's last message failed: {why}"))
    });
    let standing = alert_status.sinks.iter().find(|it| it.name == *name);
    let pending = standing.and_then(|it| it.failure.as_ref().or(it.rejected.as_ref()));
    // The cluster forgets a failure once nothing is pending, although the sink may still be broken.
    let last = own.failure.filter(|it| Some(it.0) > delivered);
    let failing = match pending {
        Some(it) => Some((
            it.since,
            format!("delivery failed: {}", it.why.show_error(audience)),
        )),
        None => last.map(|(since, why)| {
            let why = why.show_error(audience);
            (since, format!("this node's last attempt failed: {why}"))
        }),
    };
    let failing = failing.or(unpublished);

    let now = handle.clock().wall();
    let ago = |at: Wall| html! { (parts::ago(at, now)) " ago" };
    let sign = |look: &str, text: Html| html! { p class={ "state " (look) } { (parts::shape(look)) span { (text) } } };
    let has_problem = sink.error.is_some() || failing.is_some();
    let state = html! {
        @if sink.error.is_some() { (sign("down", html! { "No node can use it" })) }
        @else if let Some((since, _)) = &failing { (sign("down", html! { "Failing since " (parts::moment(*since)) })) }
        @if let Some(at) = closed_until(&sink.filter, now) { p { "Outside its hours until " (parts::moment(at)) } }
        @match delivered {
            Some(at) if has_problem => p.quiet { "Last delivery " (ago(at)) },
            Some(at) => (sign("up", html! { "Last delivery " (ago(at)) })),
            None => p.quiet { "No delivery yet" },
        }
    };
    (state, sink.error.clone().or(failing.map(|it| it.1)))
}

/// An error. A config line at its end can be copied.
fn failure(viewer: &Viewer, error: &Diagnostic) -> Html {
    html! {
        div.why.down.failure {
            @match Guard::split_config_line(&error.message) {
                Some((text, line)) => {
                    p { (format::sentence(text).trim_end_matches(['.', ' '])) (viewer.steps(Remedy::AddToFile)) }
                    (parts::copyable("Copy", line))
                }
                None => p { (format::sentence(&error.message)) (viewer.steps(error.remedy)) },
            }
        }
    }
}

/// `POST /notifications/{name}/test`.
pub(super) async fn test(viewer: Viewer, Name(name): Name) -> Response {
    let handle = &*viewer.app.handle;
    let Err(problem) = sinks::test_sink(handle, &name).await else {
        let name = url::form_urlencoded::byte_serialize(name.as_bytes());
        let next = format!("{PATH}?tested={}", String::from_iter(name));
        return Effect::Tested.of(viewer.redirect(&next));
    };
    let problem = Problem::from(problem);
    let sink = SINKS
        .get(handle, &name)
        .ok()
        .filter(|it| it.source == "api");
    let is_editable = sink.is_some();
    let kind = sink.map_or("", |it| kind_of(&it.settings.into()));
    let content = html! {
        div role="alert" { (failure(&viewer, &editor::reworded(kind, problem.diagnostic()))) }
        p.buttons {
            @if is_editable && viewer.may(Role::Admin) { a.button.primary href=(path(&name, "edit")) { "Edit" } }
            a.button href=(PATH) { "All notifications" }
        }
    };
    viewer.page(editor::page_status(&problem), "The test failed", &content)
}

pub(in crate::ui) use services::label;
