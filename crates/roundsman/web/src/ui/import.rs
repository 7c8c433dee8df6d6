//! The page that imports a file of Uptime Kuma or Gatus, or a CSV file: upload, preview and save.
//!
//! The preview carries the settings of the file, and each submission converts them with the user's choices.

mod choices;
mod sealed;
mod summary;
pub(super) mod upload;

use std::sync::Arc;

use api::ImportRequest;
use axum::Extension;
use axum::http::StatusCode;
use axum::response::Response;
use import::{Items, Refusal};
use maud::{Html, html};
use service::edits::import::spool::Spool;
use service::edits::import::{JSON_MAX, Origin, Outcomes, Turn, import, own_files, turn};

use super::common::form::Field;
use super::common::{assets, format};
use super::{Form, Viewer};
use crate::problem::Problem;
use crate::state::submissions::Effect;
use choices::{Choices, has_questions};
use summary::Stage;
pub(super) use summary::{column_report, warnings};
use upload::{FILE_MAX, Upload, blocking};

pub(super) const TITLE: &str = "Import from Uptime Kuma, Gatus or CSV";
const PATH: &str = "/new-targets/import";
/// The field with the sealed file.
const ITEMS: &str = "items";
/// The button that shows the preview again.
const UPDATE: &str = "update";
const FILE: Field = Field::new(
    "file",
    "File",
    "",
    "The kuma.db or a JSON backup of Uptime Kuma, the YAML config of Gatus, or a CSV file such as \
     UptimeRobot's export. Stop Uptime Kuma before \
     you copy kuma.db from its data directory, or its latest changes will be missing.",
);

/// `GET /new-targets/import`.
pub(super) async fn show(viewer: Viewer) -> Response {
    page(&viewer, &Form::default())
}

/// `POST /new-targets/import`: shows the preview of a file, or saves the items of a preview.
pub(super) async fn submit(
    viewer: Viewer,
    upload: Option<Extension<Upload>>,
    mut form: Form,
) -> Response {
    let parts = upload.map(|it| it.take()).unwrap_or_default();
    for (name, value) in parts.fields {
        form.set(&name, value);
    }
    respond(&viewer, &form, parts.file)
        .await
        .unwrap_or_else(|problem| {
            form.reject(FILE.name, &problem);
            page(&viewer, &form)
        })
}

struct Converted {
    content: Items,
    sealed: String,
    choices: Choices,
    turn: Turn,
}

async fn respond(viewer: &Viewer, form: &Form, file: Option<Spool>) -> Result<Response, Problem> {
    let converted = convert(viewer, form, file).await?;
    let report = &converted.content.report;
    if let Some(why) = report.why_empty.clone().filter(|_| !has_questions(report)) {
        return Err(Problem::refused(vec![why]));
    }

    let wants_save = !form.get(ITEMS).is_empty() && !form.has(UPDATE) && report.why_empty.is_none();
    if !wants_save || !converted.choices.are_previewed(form) {
        let outcomes = converted.run(viewer, Stage::Preview).await?;
        // A mistyped value must not lose an alert unseen.
        if !wants_save || !report.summary(&outcomes.result).not_imported.is_empty() {
            return Ok(converted.preview(viewer, &outcomes, wants_save));
        }
    }

    let outcomes = converted.run(viewer, Stage::Saved).await?;
    let content = html! { (summary::show(viewer, report, &outcomes, Stage::Saved)) (done()) };
    Ok(Effect::Done.of(viewer.page(StatusCode::OK, TITLE, &content)))
}

async fn convert(viewer: &Viewer, form: &Form, file: Option<Spool>) -> Result<Converted, Problem> {
    let turn = turn(&viewer.app).await?;
    let viewer = viewer.clone();
    let choices = Choices::of(form);
    let previewed = form.get(ITEMS).to_owned();
    blocking(move || {
        let file = match file {
            _ if !previewed.is_empty() => sealed::open(&viewer, &previewed)?,
            Some(file) if !file.is_empty() => read(&file)?,
            _ => {
                return Err(Problem::refused(vec![
                    "choose a file that is not empty".to_owned(),
                ]));
            }
        };
        let content = choices.convert(&file).map_err(|it| refused(&it))?;

        if serde_json::to_vec(&content.items)
            .expect("all keys are strings")
            .len()
            > JSON_MAX
        {
            return Err(too_many_settings());
        }

        let sealed = sealed::seal(&viewer, &file)?;
        Ok(Converted {
            content,
            sealed,
            choices,
            turn,
        })
    })
    .await
}

fn read(file: &Spool) -> Result<import::Upload, Problem> {
    if let Some(explanation) = own_files::explain_file(file.path()) {
        return Err(Problem::refused(vec![explanation.to_owned()]));
    }
    import::Upload::read(file.path()).map_err(|refusal| refused(&refusal))
}

impl Converted {
    async fn run(&self, viewer: &Viewer, stage: Stage) -> Result<Outcomes, Problem> {
        let request = ImportRequest {
            items: self.content.items.clone(),
            dry_run: stage == Stage::Preview,
        };
        Ok(import(
            &viewer.app.service,
            Arc::clone(&self.turn),
            request,
            Origin::Conversion,
            viewer.as_author(),
        )
        .await?)
    }

    fn preview(&self, viewer: &Viewer, outcomes: &Outcomes, was_save: bool) -> Response {
        let report = &self.content.report;
        let has_changes = summary::added(outcomes) > 0 || outcomes.completed > 0;
        let can_save = has_changes && report.why_empty.is_none();
        let fields = html! {
            input type="hidden" name=(ITEMS) value=(self.sealed);
            (self.choices.fields(report))
            p.buttons {
                @if can_save { button.primary #save { "Import" } }
                @if has_questions(report) { button.primary[!can_save] #update name=(UPDATE) value="on" { "Update the preview" } }
                a.button href="/" { "Cancel" }
            }
        };
        let content = html! {
            @if let Some(why) = &report.why_empty { p.why.down role="alert" { (format::sentence(why)) } }
            @if was_save { p.why role="alert" { "Nothing is saved yet. Check what is still not imported, and choose Import again." } }
            (summary::show(viewer, report, outcomes, Stage::Preview))
            (multipart_form(viewer, &fields))
        };
        viewer.page(StatusCode::OK, TITLE, &content)
    }
}

fn refused(refusal: &Refusal) -> Problem {
    match refusal {
        Refusal::Invalid(_) => Problem::refused(vec![refusal.to_string()]),
        Refusal::TooMany(_) => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, refusal.to_string()),
    }
}

fn too_many_settings() -> Problem {
    let message =
        "the file has too many settings; convert it to a config file with `roundsman import`";
    Problem::refused(vec![message.to_owned()])
}

fn done() -> Html {
    html! { p.buttons { a.button.primary #done href="/" { "All targets" } } }
}

fn page(viewer: &Viewer, form: &Form) -> Response {
    viewer.page(form.status(), TITLE, &file_form(viewer, form))
}

pub(super) fn file_form(viewer: &Viewer, form: &Form) -> Html {
    let fields = html! {
        div.field {
            label for=(FILE.name) { (FILE.label) " (up to " (FILE_MAX >> 30) " GiB)" }
            input id=(FILE.name) name=(FILE.name) type="file" required data-limit=(FILE_MAX)
                aria-describedby={ (FILE.name) "-notes" } aria-invalid=[form.invalid(FILE.name)];
            (form.notes(FILE))
        }
        p #upload-progress hidden { progress aria-label="Upload" {} " " span role="status" {} }
        script defer src=(assets::IMPORT.path()) {}
        p.buttons { button.primary[viewer.path == PATH] #upload { "Preview the import" } }
    };
    multipart_form(viewer, &fields)
}

fn multipart_form(viewer: &Viewer, content: &Html) -> Html {
    html! {
        form method="post" action=(PATH) enctype="multipart/form-data" {
            @if let Some(session) = &viewer.caller.session {
                input type="hidden" name=(Form::TOKEN) value=(session.form_token());
            }
            (content)
        }
    }
}
