//! The page that imports a file of Uptime Kuma or Gatus, or a CSV file: upload, preview and save.
//!
//! Saving may reach another node, so the preview carries the converted items. They include secrets,
//! and are therefore encrypted with a key that is derived from the user's token.

pub(super) mod upload;

use api::{ImportItem, ImportOutcome, ImportRequest, ItemSettings};
use axum::Extension;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config_reader::{ConfigError, Position};
use import::{Cause, Items};
use maud::{Markup, html};
use service::access::sign;
use service::edits::import::Outcomes;
use service::edits::import::{JSON_MAX, Turn, import, turn};

use super::common::form::Field;
use super::common::format;
use super::kept::{self, Key};
use super::{Form, Viewer};
use crate::extract::Query;
use crate::problem::Problem;
use crate::state::submissions::Effect;
use upload::{FILE_MAX, Upload};

pub(super) const TITLE: &str = "Import from Uptime Kuma, Gatus or CSV";
const PATH: &str = "/new-targets/import";
/// The field with the encrypted items.
const ITEMS: &str = "items";
/// The most items and warnings that are shown, and the most names for one warning.
const ROWS_MAX: usize = 2_000;
const WARNINGS_MAX: usize = 200;
const NAMES_MAX: usize = 50;
const FILE: Field = Field::new(
    "file",
    "File",
    "",
    "The kuma.db or a JSON backup of Uptime Kuma, the YAML config of Gatus, or a CSV file such as \
     UptimeRobot's export. Stop Uptime Kuma before \
     you copy kuma.db from its data directory, or its latest changes will be missing.",
);

/// `GET /new-targets/import`: the form, or the result of saving.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let number = |key| query.get(key)?.parse().ok();
    let Some((added, existing)) = number("added").zip(number("existing")) else {
        return page(&viewer, &Form::default());
    };
    let content = html! { (summary([added, existing, 0], true)) (done()) };
    viewer.page(Form::default().status(), TITLE, &content)
}

/// `POST /new-targets/import`: shows the preview of a file, or saves the items of a preview.
pub(super) async fn submit(
    viewer: Viewer,
    upload: Option<Extension<Upload>>,
    mut form: Form,
) -> Response {
    let result = match upload {
        Some(Extension(it)) if it.get(ITEMS).is_empty() => preview(&viewer, it).await,
        Some(Extension(it)) => save(&viewer, &it.get(ITEMS), it.turn).await,
        None if form.get(ITEMS).is_empty() => Err(no_file()),
        None => match turn(&viewer.app).await {
            Ok(turn) => save(&viewer, form.get(ITEMS).as_bytes(), turn).await,
            Err(error) => Err(error.into()),
        },
    };
    result.unwrap_or_else(|problem| {
        form.reject(FILE.name, &problem);
        page(&viewer, &form)
    })
}

fn no_file() -> Problem {
    Problem::refused(vec!["choose a file that is not empty".to_owned()])
}

async fn preview(viewer: &Viewer, upload: Upload) -> Result<Response, Problem> {
    if upload.get(FILE.name).is_empty() {
        return Err(no_file());
    }
    let convert = move || (import::upload(&upload.get(FILE.name)), upload.turn);
    let converted = tokio::task::spawn_blocking(convert).await;
    let (converted, turn) = converted.expect("the importers do not panic");
    let Items {
        items,
        causes,
        columns,
        ..
    } = converted.map_err(|errors| unreadable(&errors))?;
    let items = Vec::from_iter(items.into_iter().map(|it| ImportItem {
        section: it.section.to_owned(),
        name: it.name,
        settings: ItemSettings(it.settings),
    }));
    let json = serde_json::to_string(&items).expect("all keys are strings");
    if json.len() > JSON_MAX {
        let message =
            "the file has too many settings; convert it to a config file with `roundsman import`";
        return Err(Problem::refused(vec![message.to_owned()]));
    }
    let request = ImportRequest {
        items,
        dry_run: true,
    };
    let outcomes = import(&viewer.app.service, turn, request, viewer.as_author()).await?;
    let counts = counts(&outcomes.items);
    let fields = html! {
        input type="hidden" name=(ITEMS) value=(kept::seal(&key(viewer), PATH, &json));
        p.buttons {
            @if counts[0] > 0 { button.primary #save { "Save " (format::count(counts[0], "item")) } }
            a.button href="/" { "Cancel" }
        }
    };
    let content = html! {
        (summary(counts, false))
        (warnings(&causes))
        (column_report(&columns))
        (table(viewer, &outcomes, false))
        (multipart_form(viewer, &fields))
    };
    Ok(viewer.page(Form::default().status(), TITLE, &content))
}

fn unreadable(errors: &[ConfigError]) -> Problem {
    let line = |error: &ConfigError| match error.line == Position::START.line {
        true => error.message.clone(),
        false => format!("line {}: {}", error.line, error.message),
    };
    Problem::refused(errors.iter().take(1).map(line).collect())
}

async fn save(viewer: &Viewer, sealed: &[u8], turn: Turn) -> Result<Response, Problem> {
    let json = str::from_utf8(sealed).ok();
    let json = json.and_then(|it| kept::open(&key(viewer), PATH, it));
    let items = json
        .and_then(|it| serde_json::from_str(&it).ok())
        .ok_or_else(|| {
            Problem::bad_request("the preview belongs to another user; choose the file again")
        })?;
    let request = ImportRequest {
        items,
        dry_run: false,
    };
    let outcomes = import(&viewer.app.service, turn, request, viewer.as_author()).await?;
    let counts @ [added, existing, failed] = counts(&outcomes.items);
    if failed == 0 {
        return Ok(viewer.redirect(&format!("{PATH}?added={added}&existing={existing}")));
    }
    let content = html! {
        (summary(counts, true))
        p { "Once you have removed the causes, import the file again to add the rest." }
        (table(viewer, &outcomes, true))
        (done())
    };
    Ok(Effect::Done.of(viewer.page(Form::default().status(), TITLE, &content)))
}

fn key(viewer: &Viewer) -> Key {
    let token = viewer.caller.token.as_ref();
    let token = token.expect("the route requires a role that only a token has");
    let bytes = URL_SAFE_NO_PAD.decode(sign(token, "import", "")).ok();
    let key = bytes.and_then(|it| it.try_into().ok());
    key.expect("a signature has 32 bytes")
}

/// The numbers of added, existing and failed items.
fn counts(outcomes: &[ImportOutcome]) -> [usize; 3] {
    [
        ImportOutcome::ADDED,
        ImportOutcome::EXISTS,
        ImportOutcome::FAILED,
    ]
    .map(|outcome| outcomes.iter().filter(|it| it.outcome == outcome).count())
}

fn summary([added, existing, failed]: [usize; 3], is_saved: bool) -> Markup {
    html! {
        p #summary role="status" {
            b { (format::count(added, "item")) @if is_saved { " added." } @else { " will be added." } }
            @if existing > 0 { " Skipped " (existing) " that already existed." }
            @if failed > 0 { " " span.invalid { (failed) " cannot be added." } }
        }
    }
}

pub(super) fn column_report(columns: &[String]) -> Markup {
    html! {
        @if !columns.is_empty() {
            h2.import { "Columns" }
            ul.import #columns { @for it in columns { li { (format::sentence(it)) } } }
        }
    }
}

pub(super) fn warnings(causes: &[Cause]) -> Markup {
    html! {
        @if !causes.is_empty() {
            h2.import { "Warnings" }
            ul.import #warnings {
                @for cause in causes.iter().take(WARNINGS_MAX) {
                    li {
                        // A warning may begin with a name, which must keep its case.
                        (cause.text)
                        @if !cause.items.is_empty() {
                            div.hint { "Affects " (format::list(cause.items.iter().map(String::as_str), NAMES_MAX)) }
                        }
                    }
                }
                @if causes.len() > WARNINGS_MAX { li { "And " (causes.len() - WARNINGS_MAX) " more." } }
            }
        }
    }
}

fn table(viewer: &Viewer, outcomes: &Outcomes, is_saved: bool) -> Markup {
    let mut rows = Vec::from_iter(&outcomes.items);
    // The many targets must not push failures and the other items out of sight.
    rows.sort_by_key(|it| (it.error.is_none(), it.section == "targets"));
    html! {
        @if !rows.is_empty() {
            h2.import { "Items" }
            div.listed.import #items tabindex="0" role="region" aria-label="The items of the file" {
                table {
                    thead { tr { th scope="col" { "Item" } th scope="col" { "Result" } } }
                    tbody { @for it in rows.iter().take(ROWS_MAX) { (row(it, is_saved)) } }
                }
            }
            @if rows.len() > ROWS_MAX { p.hint { "And " (rows.len() - ROWS_MAX) " more." } }
            @if let Some((at, remedy)) = outcomes.remedy {
                p.hint { (outcomes.items[at].name) " needs a change of the config file." (viewer.steps(remedy)) }
            }
        }
    }
}

fn row(item: &ImportOutcome, is_saved: bool) -> Markup {
    html! {
        tr {
            td { @if item.name.is_empty() { "/status" } @else { (item.name) } p.hint { (item.description) } }
            td {
                @if let Some(error) = &item.error { p { span.invalid { (format::sentence(error)) } } }
                @else if item.outcome == ImportOutcome::EXISTS { "Already exists" }
                @else if is_saved { "Added" } @else { "New" }
            }
        }
    }
}

fn done() -> Markup {
    html! { p.buttons { a.button.primary #done href="/" { "All targets" } } }
}

fn page(viewer: &Viewer, form: &Form) -> Response {
    viewer.page(form.status(), TITLE, &file_form(viewer, form))
}

pub(super) fn file_form(viewer: &Viewer, form: &Form) -> Markup {
    let fields = html! {
        div.field {
            label for=(FILE.name) { (FILE.label) " (up to " (FILE_MAX >> 20) " MiB)" }
            input id=(FILE.name) name=(FILE.name) type="file" required
                aria-describedby={ (FILE.name) "-notes" } aria-invalid=[form.invalid(FILE.name)];
            (form.notes(FILE))
        }
        p.buttons { button.primary[viewer.path == PATH] #upload { "Preview the import" } }
    };
    multipart_form(viewer, &fields)
}

fn multipart_form(viewer: &Viewer, content: &Markup) -> Markup {
    html! {
        form method="post" action=(PATH) enctype="multipart/form-data" {
            @if let Some(session) = &viewer.caller.session {
                input type="hidden" name=(Form::TOKEN) value=(session.form_token());
            }
            (content)
        }
    }
}
