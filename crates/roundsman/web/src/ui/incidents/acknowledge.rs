//! The forms that acknowledge open alerts and undo that. A form covers only the alerts that it lists.

use std::collections::BTreeSet;

use axum::response::Response;
use health::alerting::{AlertId, AlertQuery, OpenAlert};
use maud::{Html, html};
use service::edits::acknowledgements::{self, acknowledge, find, label, parse_key};

use crate::problem::Problem;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer, sign_in};

/// The prefixes of the fields that list the alerts, and the dependents that those suppress.
const ALERT: &str = "alert:";
const DEPENDENT: &str = "dependent:";
/// The most bytes of names in a form, so that it fits a request even if each byte is escaped.
const NAMES_MAX: usize = 64 << 10;

fn address(key: Option<u64>) -> String {
    key.map_or_else(
        || "/incidents".to_owned(),
        |key| format!("/incidents?key={key:016x}"),
    )
}

/// The sign-in button of a visitor, who returns to the alert group with this key.
pub(super) fn sign_in_for(key: Option<u64>) -> Html {
    sign_in_button(&address(key))
}

pub(in crate::ui) fn sign_in_button(next: &str) -> Html {
    html! { a.button.primary href=(sign_in::link(next)) { "Sign in to acknowledge" } }
}

/// A card's **Acknowledge**, which becomes **Undo** once all its alerts are acknowledged.
pub(super) fn buttons(viewer: &Viewer, alerts: &[OpenAlert], key: Option<u64>) -> Html {
    let back = html! { @if let Some(key) = key { input type="hidden" name="key" value=(format!("{key:016x}")); } };
    let listed = unacknowledged(alerts);
    if listed.is_empty() {
        return undo_button(viewer, alerts, &back);
    }

    let content = html! {
        (fields(&listed))
        (back)
        button.primary.acknowledge title="Stop notifications until this incident ends" {
            "Acknowledge" @if listed.len() > 1 { " all " (listed.len()) }
        }
    };
    viewer.form("/incidents/acknowledge", &content)
}

fn undo_button(viewer: &Viewer, alerts: &[OpenAlert], back: &Html) -> Html {
    if alerts.is_empty() {
        return html! {};
    }

    let listed = fitting(alerts.iter());
    let ids = listed.iter().map(|alert| alert.id.clone()).collect();
    let stored = acknowledgements::stored(&viewer.app.handle, &ids);
    let latest = stored.iter().max_by_key(|silence| silence.from);
    let author = latest.map_or("", |silence| &silence.by);

    let content = html! {
        (fields(&listed))
        (back)
        span { "Acknowledged" @if !author.is_empty() { " by " b { (author) } } }
        // A warning can also be covered by the acknowledgement of another alert.
        @if latest.is_some() { button { "Undo" } }
    };
    html! { div.undo { (viewer.form("/incidents/unacknowledge", &content)) } }
}

/// The button on a target's page.
pub(in crate::ui) fn of_target(viewer: &Viewer, target: &str, alerts: &[OpenAlert]) -> Html {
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
    fitting(alerts.iter().filter(|alert| !alert.is_acknowledged))
}

/// As many alerts as fit into one form.
fn fitting<'a>(alerts: impl Iterator<Item = &'a OpenAlert>) -> Vec<&'a OpenAlert> {
    let mut size = 0;
    let fitting = alerts.take_while(|alert| {
        size += alert.id.name.len() + alert.cause.as_ref().map_or(0, |cause| cause.name.len());
        size <= NAMES_MAX
    });
    fitting.collect()
}

fn text(alert: &OpenAlert) -> String {
    label(alert.id.kind, alert.subject.title())
}

fn names(alerts: &[&OpenAlert]) -> Html {
    html! {
        ul.names tabindex="0" aria-label="Alerts to acknowledge" {
            @for alert in alerts {
                li { (text(alert)) @if alert.cause.is_some() { " " span.quiet { "(dependent)" } } }
            }
        }
    }
}

fn fields(alerts: &[&OpenAlert]) -> Html {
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

fn listed_alerts(form: &Form) -> BTreeSet<AlertId> {
    let listed = form.checked(ALERT).chain(form.checked(DEPENDENT));
    listed.filter_map(AlertId::parse).collect()
}

/// Acknowledges the alerts that a form has listed, as far as they are still open.
pub(in crate::ui) async fn apply(viewer: &Viewer, form: &Form) -> Result<(), Problem> {
    let listed = listed_alerts(form);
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

/// `POST /incidents/unacknowledge`.
pub(in crate::ui) async fn undo(viewer: Viewer, form: Form) -> Response {
    let listed = listed_alerts(&form);
    let result = acknowledgements::undo(&viewer.app.handle, &listed, viewer.author()).await;
    viewer.finish(result, &address(parse_key(form.get("key"))))
}
