//! `/incidents/{id}/note`: the form for the internal note of an incident.

use api::Incident;
use axum::response::Response;
use maud::html;
use net::text::encode_segment;
use service::incidents::notes;

use super::wording::{Subject, kind, label, wall};
use crate::extract::{Name, Query};
use crate::problem::Problem;
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

const TEXT: Field = Field::new(
    "text",
    "Note",
    "The cause, the fix, or a link to the ticket",
    "Only signed-in users see it. To remove the note, clear it.",
);
/// The name of the target whose page has led here.
pub(super) const TARGET: &str = "target";

/// With `is_on_target`, the form returns to the target's page instead of the list.
pub(super) fn link(it: &Incident, is_on_target: bool) -> String {
    form_link(it, "note", is_on_target)
}

pub(super) fn form_link(it: &Incident, form: &str, is_on_target: bool) -> String {
    let path = format!("/incidents/{}/{form}", it.id);
    if is_on_target {
        format!("{path}?{TARGET}={}", encode_segment(&it.target))
    } else {
        path
    }
}

fn revision(it: &Incident) -> &str {
    it.note.as_ref().map_or("", |note| &*note.at)
}

pub(super) fn back(form: &Form) -> String {
    match form.raw(TARGET) {
        "" => "/incidents".to_owned(),
        name => parts::target_path(name) + "#incidents",
    }
}

/// `GET /incidents/{id}/note`.
pub(in crate::ui) async fn edit(viewer: Viewer, Name(id): Name, query: Query) -> Response {
    let incident = match notes::incident(&viewer.app, &viewer.caller, &id).await {
        Ok(incident) => incident,
        Err(problem) => return viewer.error(&problem),
    };
    let mut form = Form::default();
    form.set(TEXT.name, incident.note.as_ref().map_or("", |it| &*it.text));
    form.set(TARGET, query.get(TARGET).unwrap_or_default());
    form.focus(TEXT.name);
    page(&viewer, &incident, &form)
}

/// `POST /incidents/{id}/note`.
pub(in crate::ui) async fn save(viewer: Viewer, Name(id): Name, form: Form) -> Response {
    let mut incident = match notes::incident(&viewer.app, &viewer.caller, &id).await {
        Ok(incident) => incident,
        Err(problem) => return viewer.error(&problem),
    };
    let editor = viewer.edit().await;
    incident.note = notes::get(&viewer.app.handle.items(), &incident);
    let write = async |form: &mut Form| {
        if let Some(note) = &incident.note
            && form.get("revision") != revision(&incident)
            && form.get(TEXT.name) != note.text
        {
            return Err(Problem::conflict(format!(
                "meanwhile, {} wrote “{}”; save again to replace it",
                note.by, note.text
            )));
        }
        editor.set_note(&incident, form.get(TEXT.name)).await?;
        Ok(Some(back(form)))
    };
    let page = |form: &Form| page(&viewer, &incident, form);
    viewer.submit(form, write, page).await
}

fn page(viewer: &Viewer, it: &Incident, form: &Form) -> Response {
    let fields = html! {
        (form.alert())
        p.quiet { (label(kind(it))) ", " (parts::moment(wall(&it.began_at))) }
        input type="hidden" name="revision" value=(revision(it));
        input type="hidden" name=(TARGET) value=(form.raw(TARGET));
        (form.textarea(TEXT, 6))
        p.buttons { button.primary #save { "Save" } a.button href=(back(form)) { "Cancel" } }
    };
    let title = format!("Internal note on {}", Subject::of_incident(viewer, it).name);
    viewer.page(
        form.status(),
        &title,
        &viewer.form(&link(it, false), &fields),
    )
}
