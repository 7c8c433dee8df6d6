//! The forms that acknowledge open alerts. A form covers only the alerts that it lists.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use config::Role;
use health::alerting::{AlertId, AlertQuery, OpenAlert};
use maud::{Markup, html};
use service::edits::acknowledgements::{acknowledge, find, label, parse_key};

use crate::problem::Problem;
use crate::ui::common::{format, parts};
use crate::ui::{Form, Viewer, sign_in};

/// The prefixes of the fields that list the alerts, and the dependents that those suppress.
const ALERT: &str = "alert:";
const DEPENDENT: &str = "dependent:";
const GROUPS_SHOWN: usize = 20;
/// The most bytes of names in a form, so that it fits a request even if each byte is escaped.
const NAMES_MAX: usize = 64 << 10;

fn address(key: Option<u64>) -> String {
    key.map_or_else(
        || "/incidents".to_owned(),
        |key| format!("/incidents?key={key:016x}"),
    )
}

/// The group that a message links to, or else all notified groups.
pub(super) async fn card(viewer: &Viewer, key: Option<&str>) -> Markup {
    let content = if viewer.may(Role::Operate) {
        let found = groups(viewer, key).await;
        found.unwrap_or_else(|why| html! { p { (format::sentence(why.detail())) } })
    } else if key.is_none() {
        html! {}
    } else if viewer.caller.token.is_none() {
        html! { p.buttons { (sign_in_button(&address(key.and_then(parse_key)))) } }
    } else {
        html! { p { "To acknowledge alerts, you need the role " code { "operate" } "." } }
    };
    html! {
        @if !content.0.is_empty() {
            section.card #open-alerts aria-label="Open alerts" { h2 { "Open alerts" } (content) }
        }
    }
}

pub(in crate::ui) fn sign_in_button(next: &str) -> Markup {
    html! { a.button.primary href=(sign_in::link(next)) { "Sign in to acknowledge" } }
}

async fn groups(viewer: &Viewer, given: Option<&str>) -> Result<Markup, Problem> {
    let handle = &viewer.app.handle;
    if let Some(key) = given.and_then(parse_key) {
        let found = find(handle, AlertQuery::Key(key)).await?;
        if !found.items.is_empty() {
            return Ok(
                html! { (group(viewer, &found.items, Some(key))) @if found.has_more { (more()) } },
            );
        }
    }
    let found = find(handle, AlertQuery::Notified).await?;
    let groups = by_key(found.items);
    Ok(html! {
        @if given.is_some() {
            p {
                "No open alert has the key in this link. Its incidents have probably ended."
                @if !groups.is_empty() { " These other alerts are open:" }
            }
        }
        @for alerts in groups.iter().take(GROUPS_SHOWN) { (group(viewer, alerts, None)) }
        @if found.has_more || groups.len() > GROUPS_SHOWN { (more()) }
    })
}

fn more() -> Markup {
    html! { p.quiet { "Further alerts are listed once these are acknowledged." } }
}

/// The groups, each with its dependents. Unacknowledged outages come first.
fn by_key(alerts: Vec<OpenAlert>) -> Vec<Vec<OpenAlert>> {
    let keys: BTreeMap<_, _> = alerts
        .iter()
        .filter_map(|it| Some((it.id.clone(), *it.keys.first()?)))
        .collect();
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alert in alerts {
        let key = keys.get(alert.cause.as_ref().unwrap_or(&alert.id));
        groups.entry(key).or_default().push(alert);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_cached_key(|all| (all.iter().all(|it| it.is_acknowledged), all[0].id.clone()));
    groups
}

fn group(viewer: &Viewer, alerts: &[OpenAlert], key: Option<u64>) -> Markup {
    let listed = unacknowledged(alerts);
    let done: Vec<_> = alerts
        .iter()
        .filter(|it| it.is_acknowledged)
        .map(text)
        .collect();
    let content = html! {
        (names(&listed))
        (fields(&listed))
        @if let Some(key) = key { input type="hidden" name="key" value=(format!("{key:016x}")); }
        button.primary { "Acknowledge" @if listed.len() > 1 { " all " (listed.len()) } }
    };
    html! {
        div.alert-group {
            @if !listed.is_empty() { (viewer.form("/incidents/acknowledge", &content)) }
            @if !done.is_empty() { p { b { "Acknowledged: " } (format::list(done.iter().map(String::as_str), 10)) } }
        }
    }
}

/// The button on a target's page.
pub(in crate::ui) fn of_target(viewer: &Viewer, target: &str, alerts: &[OpenAlert]) -> Markup {
    let listed = unacknowledged(alerts);
    let content = html! {
        (fields(&listed))
        button.primary #acknowledge title="Stop notifications until this incident ends" { "Acknowledge" }
        @if listed.len() > 1 || listed.iter().any(|it| it.cause.is_some()) { (names(&listed)) }
    };
    html! {
        @if !listed.is_empty() { (viewer.form(&format!("{}/acknowledge", parts::target_path(target)), &content)) }
    }
}

fn unacknowledged(alerts: &[OpenAlert]) -> Vec<&OpenAlert> {
    let mut size = 0;
    let fitting = alerts
        .iter()
        .filter(|it| !it.is_acknowledged)
        .take_while(|it| {
            size += it.id.name.len() + it.cause.as_ref().map_or(0, |cause| cause.name.len());
            size <= NAMES_MAX
        });
    fitting.collect()
}

fn text(alert: &OpenAlert) -> String {
    label(alert.id.kind, alert.subject.title())
}

fn names(alerts: &[&OpenAlert]) -> Markup {
    html! {
        ul.names tabindex="0" aria-label="Alerts to acknowledge" {
            @for alert in alerts {
                li { (text(alert)) @if alert.cause.is_some() { " " span.quiet { "(dependent)" } } }
            }
        }
    }
}

fn fields(alerts: &[&OpenAlert]) -> Markup {
    html! {
        @for alert in alerts {
            @match &alert.cause {
                Some(cause) => { input type="hidden" name={ (DEPENDENT) (alert.id) } value=(cause); }
                None => { input type="hidden" name={ (ALERT) (alert.id) } value="on"; }
            }
        }
    }
}

pub(in crate::ui) fn lists_alerts(form: &Form) -> bool {
    form.checked(ALERT)
        .chain(form.checked(DEPENDENT))
        .next()
        .is_some()
}

/// Acknowledges the alerts that a form has listed, as far as they are still open.
pub(in crate::ui) async fn apply(viewer: &Viewer, form: &Form) -> Result<(), Problem> {
    let listed = form.checked(ALERT).chain(form.checked(DEPENDENT));
    let listed: BTreeSet<_> = listed.filter_map(AlertId::parse).collect();
    // Dependents are found through their causes, which ties their acknowledgements to those.
    let causes = form
        .checked(DEPENDENT)
        .map(|id| form.raw(&format!("{DEPENDENT}{id}")));
    let wanted: BTreeSet<_> = form
        .checked(ALERT)
        .chain(causes)
        .filter_map(AlertId::parse)
        .collect();

    let handle = &viewer.app.handle;
    let mut alerts = find(handle, AlertQuery::Ids(wanted.into_iter().collect()))
        .await?
        .items;
    alerts.retain(|it| !it.is_acknowledged && listed.contains(&it.id));
    acknowledge(handle, &alerts, viewer.author(), "").await?;
    Ok(())
}

/// `POST /incidents/acknowledge`.
pub(in crate::ui) async fn submit(viewer: Viewer, form: Form) -> Response {
    viewer.finish(
        apply(&viewer, &form).await,
        &address(parse_key(form.get("key"))),
    )
}
