//! The controls on a target's page, and the handlers of their forms.
//!
//! Text fields are outside the regions that the script updates, so a refresh never affects input.

use axum::response::Response;
use base::{Duration, Wall};
use config::Role;
use config_reader::text::encode_segment;
use health::OpenRow;
use maud::{Markup, html};

use super::form::Field;
use super::{Form, Viewer, sign_in};
use crate::web::api::{Name, Problem, alerts, silences};

const SILENCE_FOR: Field = Field {
    name: "duration",
    label: "Duration",
    hint: "",
    example: "",
};
const SILENCE_COMMENT: Field = Field {
    name: "comment",
    label: "Comment",
    hint: "",
    example: "Optional",
};
const DURATIONS: [(&str, &str); 5] = [
    ("1h", "1 hour"),
    ("2h", "2 hours"),
    ("8h", "8 hours"),
    ("1d", "1 day"),
    ("7d", "1 week"),
];

/// The path of a target's page.
pub(super) fn path(name: &str) -> String {
    format!("/targets/{}", encode_segment(name))
}

pub(super) fn show(viewer: &Viewer, row: &OpenRow) -> Markup {
    let path = path(row.name());
    html! {
        section.actions aria-label="Actions" {
            @if viewer.may(Role::Operate) {
                details #silence name="action" {
                    summary.button { "Silence" }
                    (silence_form(viewer, row.name(), &Form::default()))
                }
                div data-live="actions" {
                    @if row.is_outage() {
                        (viewer.form(&format!("{path}/acknowledge"), &html! {
                            button #acknowledge title="Stop notifications until this outage ends" { "Acknowledge" }
                        }))
                    }
                }
            } @else if viewer.caller.token.is_none() {
                p.quiet { a href=(sign_in::link(&path)) { "Sign in" } " to silence, pause or edit this target." }
            }
        }
    }
}

fn silence_form(viewer: &Viewer, name: &str, form: &Form) -> Markup {
    let fields = html! {
        (form.alert())
        (form.select(SILENCE_FOR, &DURATIONS))
        (form.input(SILENCE_COMMENT))
        p.buttons { button.primary { "Silence notifications" } }
    };
    viewer.form(&format!("{}/silence", path(name)), &fields)
}

/// The time at which the duration in `field` ends. Records an error if it is invalid.
fn end_of(form: &mut Form, field: Field, now: Wall) -> Option<Wall> {
    let span = config_reader::quantity::duration(form.get(field.name));
    let span = span.map_err(|why| form.fail(field.name, why)).ok()?;
    if span > Duration::from_hours(366 * 24) {
        form.fail(field.name, "the duration is too long (limit: 366d)");
        return None;
    }
    Some(Wall(now.0 + span.as_millis() as i64))
}

/// `POST /targets/{name}/silence`.
pub(super) async fn silence(viewer: Viewer, Name(name): Name, mut form: Form) -> Response {
    let handle = &*viewer.app.handle;
    if handle.view.load().get(&name).is_none() {
        return viewer.error(&Problem::no_target(&name));
    }
    if let Some(until) = end_of(&mut form, SILENCE_FOR, handle.clock.wall()) {
        let (by, why) = (viewer.author(), form.get(SILENCE_COMMENT.name));
        match silences::silence_target(handle, &name, until, by, why).await {
            Ok(()) => return viewer.redirect(&path(&name)),
            Err(problem) => form.reject("", &problem),
        }
    }
    let content = silence_form(&viewer, &name, &form);
    viewer.page(form.status(), &format!("Silence {name}"), &content)
}

/// `POST /targets/{name}/acknowledge`.
pub(super) async fn acknowledge(viewer: Viewer, Name(name): Name) -> Response {
    let result = alerts::acknowledge_outage(&viewer.app.handle, &name, viewer.author(), "").await;
    back(&viewer, &name, result.map(drop))
}

/// `POST /targets/{name}/end-silence`.
pub(super) async fn end_silence(viewer: Viewer, Name(name): Name, form: Form) -> Response {
    let result = silences::expire(&viewer.app.handle, form.get("id"), viewer.author()).await;
    back(&viewer, &name, result)
}

fn back(viewer: &Viewer, name: &str, result: Result<(), Problem>) -> Response {
    match result {
        Ok(()) => viewer.redirect(&path(name)),
        Err(problem) => viewer.error(&problem),
    }
}
