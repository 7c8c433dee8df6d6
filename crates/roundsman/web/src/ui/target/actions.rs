//! The controls on a target's page, and the handlers of their forms.
//!
//! Text fields are outside the regions that the script updates, so a refresh never affects input.

use api::Incident;
use axum::response::Response;
use base::{Duration, Wall};
use config::Role;
use health::alerting::AlertQuery;
use health::{OpenRow, Selector};
use maud::{Html, html};
use net::text::encode_segment;
use service::edits::{acknowledgements, pauses, silences};
use service::targets::alerts;

use super::{is_editable, origin};
use crate::extract::TargetName;
use crate::problem::Problem;
use crate::state::submissions::Effect;
use crate::ui::common::document::with_unit;
use crate::ui::common::form::Field;
use crate::ui::common::parts::target_path;
use crate::ui::incidents::acknowledge as forms;
use crate::ui::{Form, Viewer, sign_in};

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
const PAUSE_FOR: Field = Field {
    name: "pause_duration",
    label: "Duration",
    hint: "Such as 30m or 2d. Without one, the pause lasts until you resume the target.",
    example: "Until resumed",
};
const PAUSE_COMMENT: Field = Field {
    name: "pause_comment",
    ..SILENCE_COMMENT
};
const DURATIONS: [(&str, &str); 5] = [
    ("1h", "1 hour"),
    ("2h", "2 hours"),
    ("8h", "8 hours"),
    ("1d", "1 day"),
    ("7d", "1 week"),
];

pub(super) async fn show(viewer: &Viewer, row: &OpenRow, incidents: &[Incident]) -> Html {
    let acknowledge = acknowledge_button(viewer, row, incidents).await;
    let path = target_path(row.name());
    let name = encode_segment(row.name());

    html! {
        section.actions aria-label="Actions" {
            @if viewer.may(Role::Operate) {
                div data-live="outage" { (acknowledge) }
                (quiet_menu(viewer, row))
                div data-live="actions" {
                    @if let Some(why) = pauses::obstacle(row, viewer.caller.role()) {
                        p.quiet #stays-paused { "You cannot resume it here. It is " (&*why) "." }
                    } @else if row.is_paused() {
                        (viewer.form(&format!("{path}/resume"), &html! { button #resume { "Resume" } }))
                    }
                    @if viewer.may(Role::Admin) {
                        @if is_editable(row) { a.button #edit href={ (path) "/edit" } { "Edit" } }
                        details.menu #more name="action" {
                            summary.button { "More" }
                            div {
                                a #clone href={ "/new-target?clone=" (name) } { "Clone" }
                                @if is_editable(row) { a #delete href={ (path) "/delete" } { "Delete" } }
                            }
                        }
                        @if !is_editable(row) { span.quiet { "Read-only: this target is " (origin(&viewer.app.handle, row)) "." } }
                    }
                }
            } @else if viewer.caller.token.is_none() {
                (acknowledge)
                p.quiet { a href=(sign_in::link(&path)) { "Sign in" } " to silence, pause or edit this target." }
            }
        }
    }
}

/// The three ways to stop notifications, each with what it does to the checks and to the uptime.
fn quiet_menu(viewer: &Viewer, row: &OpenRow) -> Html {
    let name = row.name();
    let new_window = format!("/maintenance/new?target={}", encode_segment(name));
    html! {
        details.menu #quiet name="action" {
            summary.button { "Silence or pause" }
            div {
                details #silence name="quiet" {
                    summary { b { "Silence" } " " span { "No notifications. Checks continue, and downtime counts." } }
                    (silence_form(viewer, name, &Form::default()))
                }
                details #pause name="quiet" {
                    summary { b { "Pause" } " " span { "No checks. The time counts as neither up nor down." } }
                    (pause_form(viewer, name, &Form::default()))
                }
                a #maintain href={ (new_window) "&start=now" } {
                    b { "Start maintenance now" } " " span { "No notifications. Checks continue, but downtime does not count." }
                }
                a #schedule href=(new_window) {
                    b { "Schedule maintenance" } " " span { "The same at a later time, once or regularly." }
                }
            }
        }
    }
}

async fn acknowledge_button(viewer: &Viewer, row: &OpenRow, incidents: &[Incident]) -> Html {
    let handle = &viewer.app.handle;
    if viewer.may(Role::Operate) {
        let found =
            acknowledgements::find(handle, AlertQuery::Targets(vec![row.shared_name()])).await;
        return forms::of_target(viewer, row.name(), &found.unwrap_or_default().items);
    }
    // A visitor must not be able to keep the node busy with searches.
    let has_alert =
        incidents.iter().any(|it| it.ended_at.is_none()) || alerts::has_warning(handle, row);
    html! { @if has_alert { (forms::sign_in_button(&target_path(row.name()))) } }
}

fn silence_form(viewer: &Viewer, name: &str, form: &Form) -> Html {
    let fields = html! {
        (form.alert())
        (form.select(SILENCE_FOR, &DURATIONS))
        (form.input(SILENCE_COMMENT))
        p.buttons { button.primary { "Silence notifications" } }
    };
    viewer.form(&format!("{}/silence", target_path(name)), &fields)
}

fn pause_form(viewer: &Viewer, name: &str, form: &Form) -> Html {
    let fields = html! {
        (form.alert())
        (form.input(PAUSE_FOR))
        (form.input(PAUSE_COMMENT))
        p.buttons { button.primary { "Pause checks" } }
    };
    viewer.form(&format!("{}/pause", target_path(name)), &fields)
}

/// Records an error if the duration in `field` is invalid.
fn duration(form: &mut Form, field: Field) -> Option<Duration> {
    let parsed = pauses::duration(&with_unit(form.get(field.name)));
    parsed
        .map_err(|why| form.fail(field.name, why.detail()))
        .ok()
}

/// `POST /targets/{name}/silence`.
pub(in crate::ui) async fn silence(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    let handle = &*viewer.app.handle;
    if handle.view().get(&name).is_none() {
        return viewer.error(Problem::no_target(&name));
    }
    let write = async |form: &mut Form| {
        let Some(duration) = duration(form, SILENCE_FOR) else {
            return Ok(None);
        };
        let until = Wall(handle.clock().wall().0 + duration.as_millis() as i64);
        let by = viewer.author();
        let why = form.get(SILENCE_COMMENT.name);
        silences::silence_target(handle, &name, until, by, why).await?;
        Ok(Some(target_path(&name)))
    };
    let title = format!("Silence {}", handle.view().title_of(&name));
    let page =
        |form: &Form| viewer.page(form.status(), &title, &silence_form(&viewer, &name, form));
    viewer.submit(form, write, page).await
}

/// `POST /targets/{name}/acknowledge`.
pub(in crate::ui) async fn acknowledge(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    let result = if forms::lists_alerts(&form) {
        forms::apply(&viewer, &form).await
    } else {
        acknowledgements::acknowledge_target(&viewer.app.handle, &name, viewer.author(), "")
            .await
            .map(drop)
            .map_err(Problem::from)
    };
    viewer.finish(result, &target_path(&name))
}

/// `POST /targets/{name}/end-silence`.
pub(in crate::ui) async fn end_silence(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    let result = silences::expire(&viewer.app.handle, form.get("id"), viewer.author()).await;
    viewer.finish(result, &target_path(&name))
}

/// `POST /targets/{name}/pause`.
pub(in crate::ui) async fn pause(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    let write = async |form: &mut Form| {
        let duration = match form.get(PAUSE_FOR.name) {
            "" => None,
            _ => duration(form, PAUSE_FOR),
        };
        if !form.is_valid() {
            return Ok(None);
        }
        let target = vec![Selector::Name(name.as_str().into())];
        let by = viewer.author();
        let comment = form.get(PAUSE_COMMENT.name);
        pauses::pause(&viewer.app.handle, target, duration, by, comment).await?;
        Ok(Some(target_path(&name)))
    };
    let title = format!("Pause {}", viewer.app.handle.view().title_of(&name));
    let page = |form: &Form| viewer.page(form.status(), &title, &pause_form(&viewer, &name, form));
    Effect::Switched.of(viewer.submit(form, write, page).await)
}

/// `POST /targets/{name}/resume`.
pub(in crate::ui) async fn resume(viewer: Viewer, TargetName(name): TargetName) -> Response {
    let target = [Selector::Name(name.as_str().into())];
    let result = viewer
        .edit()
        .await
        .resume(&target, viewer.caller.role())
        .await;
    Effect::Switched.of(viewer.finish(result, &target_path(&name)))
}
