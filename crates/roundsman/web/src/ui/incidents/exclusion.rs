//! `/incidents/{id}/exclusion`: the form that marks an outage as "do not count", or counts it again.

use api::Incident;
use axum::response::Response;
use maud::html;
use service::incidents::notes::incident;

use super::note::{TARGET, back, form_link};
use super::wording::{Subject, failure, wall};
use crate::extract::{Name, Query};
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

const REASON: Field = Field::new(
    "reason",
    "Reason",
    "The check had a mistyped URL",
    "Reports print it, including those for the customers of a status page.",
);

pub(super) fn link(it: &Incident, is_on_target: bool) -> String {
    form_link(it, "exclusion", is_on_target)
}

/// `GET /incidents/{id}/exclusion`.
pub(in crate::ui) async fn edit(viewer: Viewer, Name(id): Name, query: Query) -> Response {
    let incident = match incident(&viewer.app, &viewer.caller, &id).await {
        Ok(incident) => incident,
        Err(problem) => return viewer.error(&problem),
    };
    let mut form = Form::default();
    form.set(
        REASON.name,
        incident.exclusion.as_ref().map_or("", |it| &*it.reason),
    );
    form.set(TARGET, query.get(TARGET).unwrap_or_default());
    form.focus(REASON.name);
    page(&viewer, &incident, &form)
}

/// `POST /incidents/{id}/exclusion`.
pub(in crate::ui) async fn save(viewer: Viewer, Name(id): Name, form: Form) -> Response {
    let incident = match incident(&viewer.app, &viewer.caller, &id).await {
        Ok(incident) => incident,
        Err(problem) => return viewer.error(&problem),
    };
    let write = async |form: &mut Form| {
        let editor = viewer.edit().await;
        if form.has("count") {
            editor.count_again(&incident).await?;
        } else if let Err(error) = editor.exclude(&incident, form.get(REASON.name)).await {
            form.reject(REASON.name, error);
            return Ok(None);
        }
        Ok(Some(back(form)))
    };
    viewer
        .submit(form, write, |form| page(&viewer, &incident, form))
        .await
}

fn page(viewer: &Viewer, it: &Incident, form: &Form) -> Response {
    let fields = html! {
        (form.alert())
        p { (parts::moment(wall(&it.began_at))) ", for " (notify::length::text(it.duration_ms)) ": " (failure(&it.error)) }
        p.quiet {
            "The outage then counts like maintenance in which the target was up, on every page, badge and report. "
            "Reports list it, and also show the uptime as it was measured."
        }
        input type="hidden" name=(TARGET) value=(form.raw(TARGET));
        (form.input(REASON))
        p.buttons {
            button.primary #save { @if it.exclusion.is_some() { "Save" } @else { "Do not count" } }
            @if it.exclusion.is_some() { button #count name="count" value="true" { "Count it again" } }
            a.button href=(back(form)) { "Cancel" }
        }
    };
    let title = format!(
        "Do not count this outage of {}",
        Subject::of_incident(viewer, it).name
    );
    viewer.page(
        form.status(),
        &title,
        &viewer.form(&link(it, false), &fields),
    )
}
