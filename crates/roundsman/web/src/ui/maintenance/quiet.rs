//! The lists of silences, acknowledgements and pauses, and the handlers of their buttons.

use std::collections::BTreeMap;

use axum::response::Response;
use config::Role;
use config_reader::message;
use health::alerting::{AlertKind, Quieting, Scope, Silence};
use health::{Pause, Selector};
use maud::{Html, html};
use service::edits::{acknowledgements, silences};
use service::published::readable::Labels;

use super::{PATH, card};
use crate::problem::Problem;
use crate::state::submissions::Effect;
use crate::ui::common::coverage;
use crate::ui::common::parts::{self, time};
use crate::ui::{Form, Viewer};

pub(super) fn silences(viewer: &Viewer) -> Html {
    let handle = &*viewer.app.handle;
    let alert_status = handle.alert_status();
    let now = handle.clock().wall();
    let mut all = Vec::from_iter(
        alert_status
            .quiet
            .silences
            .values()
            .filter(|it| it.until > now),
    );
    all.sort_by_key(|it| std::cmp::Reverse(it.updated));
    let current = all
        .into_iter()
        .filter(|it| !silences::has_recovered(handle, it));

    let row = |silence: &Silence| {
        let is_silence = silence.kind == Quieting::Silence;
        html! {
            li data-key=(silence.id) {
                div {
                    div.title {
                        h3 { (heading(viewer, silence)) }
                        span.badge { @if is_silence { "silenced" } @else { "acknowledged" } }
                    }
                    p.quiet {
                        @if !is_silence { "Until the incident ends" }
                        @else if silence.from > now { (time(silence.from)) " to " (time(silence.until)) }
                        @else { "Until " (time(silence.until)) }
                        (note(&silence.by, &silence.why))
                    }
                }
                (button(viewer, "end-silence", ("id", &silence.id), if is_silence { "End" } else { "Undo" }))
            }
        }
    };

    let empty = "No target is silenced. To silence one or acknowledge its outage, open its page.";
    card(
        "silences",
        "Silences and acknowledgements",
        current.map(|it| row(it)),
        empty,
    )
}

fn heading(viewer: &Viewer, silence: &Silence) -> Html {
    let handle = &*viewer.app.handle;
    let Some(Scope { alert, .. }) = Scope::of(silence) else {
        let labels = Labels::of(handle, viewer.audience());
        return coverage::describe(handle, &labels.matchers(&silence.of));
    };
    if !alert.kind.is_of_target() {
        return html! { (acknowledgements::label(alert.kind, &alert.name)) };
    }
    html! {
        (coverage::target(handle, &alert.name))
        @if alert.kind != AlertKind::Outage { " (" (alert.kind.name()) ")" }
    }
}

pub(super) fn pauses(viewer: &Viewer) -> Html {
    let handle = &*viewer.app.handle;
    let view = handle.view();
    let now = handle.clock().wall();

    let row = |selector: &Selector, pause: &Pause| {
        let (title, field, value) = match selector {
            Selector::Name(name) => (coverage::target(handle, name), "target", name.to_string()),
            Selector::Labels(labels) => {
                let pairs =
                    Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")));
                let labels = labels.iter().map(|(key, value)| (&**key, &**value));
                let json = serde_json::Value::from_iter(labels).to_string();
                (html! { (pairs.join(" and ")) }, "labels", json)
            }
        };
        html! {
            li data-key={ (field) ":" (value) } {
                div {
                    div.title { h3 { (title) } span.badge { "paused for " (parts::ago(pause.since, now)) } }
                    p.quiet {
                        "Until " @if let Some(until) = pause.until { (time(until)) } @else { "resumed" }
                        @if !pause.except.is_empty() { " · " (pause.except.len()) " resumed by name" }
                        (note(&pause.by, &pause.comment))
                    }
                }
                (button(viewer, "resume", (field, &value), "Resume"))
            }
        }
    };

    let shown = Labels::of(handle, viewer.audience());
    let rows = view
        .pauses()
        .iter()
        .map(|(selector, pause)| row(&shown.selector(selector), pause));
    card(
        "pauses",
        "Pauses",
        rows,
        "No target has been paused by an operator.",
    )
}

fn note(by: &str, comment: &str) -> Html {
    html! {
        @if !by.is_empty() { " · by " (by) }
        @if !comment.is_empty() { " · " (comment) }
    }
}

fn button(viewer: &Viewer, action: &str, (name, value): (&str, &str), label: &str) -> Html {
    let button = html! { button name=(name) value=(value) { (label) } };
    html! {
        @if viewer.may(Role::Operate) { div.buttons { (viewer.form(&format!("{PATH}/{action}"), &button)) } }
    }
}

/// `POST /maintenance/end-silence`.
pub(in crate::ui) async fn end_silence(viewer: Viewer, form: Form) -> Response {
    let result = silences::expire(&viewer.app.handle, form.get("id"), viewer.author()).await;
    viewer.finish(result, PATH)
}

/// `POST /maintenance/resume`.
pub(in crate::ui) async fn resume(viewer: Viewer, form: Form) -> Response {
    let selector = match serde_json::from_str::<BTreeMap<String, String>>(form.get("labels")) {
        Ok(labels) => Selector::Labels(
            labels
                .into_iter()
                .map(|(k, v)| (k.into(), v.into()))
                .collect(),
        ),
        Err(_) => Selector::Name(form.raw("target").into()),
    };
    if !selector.is_valid() {
        return viewer.error(Problem::bad_request(
            message!("no pause was chosen").with_advice("reload the list"),
        ));
    }
    let result = viewer
        .edit()
        .await
        .resume(&[selector], viewer.caller.role())
        .await;
    Effect::Switched.of(viewer.finish(result, PATH))
}
