//! The pages that create, edit, end and delete a maintenance window.
//!
//! A window's name is a parameter instead of a part of the path, because proxies rewrite slashes and dots.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::StoredItem;
use axum::http::StatusCode;
use axum::response::Response;
use base::Wall;
use config::replicated::Resolved;
use config_reader::yaml;
use config_reader::{Remedy, message};
use health::section::MAINTENANCE;
use maud::{Html, html};
use net::text::encode_segment;
use notify::MaintenanceWindow;
use serde_json::{Value, json};
use service::edits::windows::{self, window_of};
use service::items::WINDOWS;
use service::state::overview::Freshness;

use super::{PATH, schedule};
use crate::extract::Query;
use crate::problem::Problem;
use crate::ui::common::coverage::IfEmpty;
use crate::ui::common::document::{self, Document};
use crate::ui::common::form::Field;
use crate::ui::common::{assets, coverage, parts, picker, untouched};
use crate::ui::{Form, Viewer};

const NAME: Field = Field::new("name", "Name", "", "");
const TEXT: Field = Field::new(
    "text",
    "Public text",
    "Optional",
    "Part of the announcement, if you have ticked the box above. A short first line is its title.",
);
const ANNOUNCE: Field = Field::new(
    "announce",
    "Announce on status pages",
    "",
    "Pages that show a covered target list the window, and notify their subscribers.",
);
const YAML: Field = Field::new(
    "settings",
    "Other settings",
    "",
    "The keys that the fields above cannot hold, in YAML.",
);
/// The hidden field with the name of the window that is being edited.
const ORIGINAL: &str = "original";
/// Set once the user has been warned that no target matches.
const ANYWAY: Field = Field::new(
    "anyway",
    "Save anyway, for targets that will be added later",
    "",
    "",
);
const UNMATCHED: &str = "unmatched";

/// `GET /maintenance/new`. Each `target` is ticked, and `start=now` chooses a window that starts at once.
pub(in crate::ui) async fn new(viewer: Viewer, query: Query) -> Response {
    let handle = &*viewer.app.handle;
    let mut form = Form::default();
    let taken = WINDOWS.list(handle);
    let numbered = (2..).map(|n| format!("Maintenance {n}"));
    let mut names = ["Maintenance".to_owned()].into_iter().chain(numbered);
    let name = names.find(|name| taken.iter().all(|it| it.name != *name));
    form.set(NAME.name, name.unwrap_or_default());
    schedule::prefill(&mut form, handle.clock().wall());
    if query.get("start") == Some("now") {
        schedule::start_now(&mut form);
    }
    coverage::prefill(&mut form, query.all("target"));
    page(&viewer, &form, true)
}

/// `GET /maintenance/edit?name=NAME`.
pub(in crate::ui) async fn edit(viewer: Viewer, query: Query) -> Response {
    match filled(&viewer, query.get("name").unwrap_or_default()) {
        Ok(form) => page(&viewer, &form, false),
        Err(problem) => viewer.error(&problem),
    }
}

fn filled(viewer: &Viewer, name: &str) -> Result<Form, Problem> {
    let handle = &*viewer.app.handle;
    let item = editable(handle, name)?;
    let mut form = Form::default();
    let mut rest = item.settings.clone();

    form.set(ORIGINAL, name);
    form.set(NAME.name, name);
    schedule::prefill(&mut form, handle.clock().wall());
    coverage::prefill(&mut form, std::iter::empty());
    coverage::fill(&mut form, &mut rest);

    if let Some(window) = window_of(&item) {
        schedule::fill(&mut form, &mut rest, window, handle.clock().wall());
        rest.as_object_mut().and_then(|it| it.remove("announce"));
        if window.is_announced {
            form.set(ANNOUNCE.name, "on");
        }
        let fits = |text: &&str| !text.contains(|c: char| c.is_control() && c != '\n');
        let text = |_: &Value| window.text.as_deref().filter(fits).map(str::to_owned);
        form.set(
            TEXT.name,
            document::take(&mut rest, &["text"], text).unwrap_or_default(),
        );
    }

    form.set(YAML.name, yaml::write::block(&rest));
    form.set_revision(viewer.revision(&item.settings));
    Ok(form)
}

/// Whether the window is still as the form was opened with. If not, the form is prepared for saving again.
fn is_unchanged(viewer: &Viewer, name: &str, form: &mut Form) -> Result<bool, Problem> {
    match filled(viewer, name) {
        Ok(saved) if saved.revision() == form.revision() => return Ok(true),
        Ok(mut saved) => {
            schedule::keep_proposal(&mut saved, form);
            let fields = [NAME, ANNOUNCE, TEXT, YAML, coverage::SCOPE];
            form.merge(&saved, &[&fields[..], &schedule::FIELDS].concat());
        }
        Err(gone) if gone.status() == StatusCode::NOT_FOUND => {
            form.reject_deleted(StatusCode::CONFLICT, name);
            form.set(ORIGINAL, "");
        }
        Err(problem) => return Err(problem),
    }
    Ok(false)
}

fn editable(handle: &NodeHandle, name: &str) -> Result<Arc<StoredItem>, Problem> {
    let is_from_api = WINDOWS.get(handle, name)?.source == "api";
    let item = handle.items().get(MAINTENANCE, name).cloned();
    item.filter(|_| is_from_api).ok_or_else(|| {
        Problem::conflict(
            message!("this window is defined in the config file")
                .with_advice("change 'maintenance' there and reload"),
        )
        .with_remedy(Remedy::ChangeFile)
    })
}

/// `is_fresh` lets the script replace the prefilled times and zone.
fn page(viewer: &Viewer, form: &Form, is_fresh: bool) -> Response {
    let (title, action) = match form.raw(ORIGINAL) {
        "" => ("Schedule maintenance", "new"),
        _ => ("Edit maintenance", "edit"),
    };

    let fields = html! {
        (form.alert())
        input type="hidden" name=(ORIGINAL) value=(form.raw(ORIGINAL)) data-fresh[is_fresh];
        (form.revision_fields())
        (form.input(NAME))
        (schedule::show(form))
        (coverage::show(form, &viewer.app.overview(Freshness::ThisView), ""))
        @if !form.get(UNMATCHED).is_empty() { (form.checkbox(ANYWAY)) }
        (form.checkbox(ANNOUNCE))
        (form.textarea(TEXT, 2))
        @if !form.get(YAML.name).is_empty() { (form.textarea(YAML, 4)) }
        p.buttons { button.primary #save { "Save" } a.button href=(PATH) { "Cancel" } }
    };
    let content = html! {
        div.window { (viewer.form(&format!("{PATH}/{action}"), &fields)) }
        @if let Ok(item) = WINDOWS.get(&viewer.app.handle, form.raw(ORIGINAL)) { (as_yaml(&item)) }
        script defer src=(assets::MAINTENANCE.path()) {}
    };
    viewer.page(form.status(), title, &content)
}

fn as_yaml(item: &api::Item) -> Html {
    let mut settings = serde_json::Map::new();
    settings.insert("name".to_owned(), picker::value(&item.name));
    settings.extend(item.settings.clone());
    parts::as_yaml(&json!({ MAINTENANCE: [Value::Object(settings)] }))
}

/// `POST /maintenance/new` and `POST /maintenance/edit`.
pub(in crate::ui) async fn save(viewer: Viewer, mut form: Form) -> Response {
    schedule::join_units(&mut form);
    if picker::is_search(&form) {
        return page(&viewer, &form, false);
    }
    let write = async |form: &mut Form| write(&viewer, form).await;
    let page = |form: &Form| {
        let address = match form.raw(ORIGINAL) {
            "" => format!("{PATH}/new"),
            name => format!("{PATH}/edit?name={}", encode_segment(name)),
        };
        page(&viewer.at(address), form, false)
    };
    viewer.submit(form, write, page).await
}

async fn write(viewer: &Viewer, form: &mut Form) -> Result<Option<String>, Problem> {
    let handle = &*viewer.app.handle;
    let original = form.raw(ORIGINAL).to_owned();
    let name = if form.raw(NAME.name) == original {
        original.clone()
    } else {
        form.get(NAME.name).to_owned()
    };
    let now = handle.clock().wall();
    let Some((mut settings, window)) = read(form, &name, now) else {
        return Ok(None);
    };
    if let Err(problem) = windows::admit(&window, now) {
        form.reject(schedule::last_field(form, &window), &problem);
    }

    let previous = editable(handle, &original).ok();
    let previous = previous.as_ref().map(|it| &it.settings);
    if let Some(stored) = previous
        && let Ok(mut opened) = filled(viewer, &original)
        && let Some((opened, _)) = read(&mut opened, &name, now)
    {
        untouched::restore(&mut settings, &opened, stored, &schedule::KEYS);
    }

    let is_coverage_new = previous.is_none_or(|it| it.get("match") != settings.get("match"));
    if is_coverage_new && form.get(ANYWAY.name).is_empty() {
        let overview = viewer.app.overview(Freshness::ThisView);
        let search =
            tokio::task::spawn_blocking(move || coverage::unmatched(&overview, &window.of));
        if let Ok(Some(why)) = search.await {
            form.fail(coverage::SCOPE.name, why);
            form.set(UNMATCHED, "true");
        }
    }

    let editor = viewer.edit().await;
    if !original.is_empty() && !is_unchanged(viewer, &original, form)? {
        return Ok(None);
    }
    if name != original && WINDOWS.get(handle, &name).is_ok() {
        form.fail(
            NAME.name,
            "another window has this name; choose a different one",
        );
    }
    if !form.is_valid() {
        return Ok(None);
    }

    if name != original || previous != Some(&settings) {
        editor.put_item(WINDOWS, &name, settings).await?;
    }
    // The write may have deleted the original already, if that had ended.
    if name != original && editable(handle, &original).is_ok() {
        editor.delete_item(WINDOWS, &original).await?;
    }
    Ok(Some(PATH.to_owned()))
}

/// Returns the settings and what they mean, or records the errors in `form`.
fn read(form: &mut Form, name: &str, now: Wall) -> Option<(Value, Box<MaintenanceWindow>)> {
    let mut document = Document::of(form, YAML)?;
    if name.is_empty() {
        form.fail(NAME.name, "this field is required");
    }

    document.labels.name(TEXT, &["text"]);
    schedule::read(form, &mut document, now);
    coverage::read(form, &mut document, IfEmpty::Refuse);
    if form.get(ANNOUNCE.name).is_empty() {
        document.set(form, ANNOUNCE, &["announce"], &false.into());
    }
    if !form.get(TEXT.name).is_empty() {
        let text = document::text(form.get(TEXT.name));
        document.set(form, TEXT, &["text"], &text);
    }

    if !form.is_valid() {
        return None;
    }
    match config::items::parse(MAINTENANCE, name, document.root.clone()) {
        Ok(Resolved::Window(window)) => Some((document.root.into_value(), window)),
        other => {
            document.fail_all(form, &other.err().unwrap_or_default());
            None
        }
    }
}

/// `POST /maintenance/end`.
pub(in crate::ui) async fn end(viewer: Viewer, form: Form) -> Response {
    let editor = viewer.edit().await;
    let result = editor.end_window(form.raw("name")).await;
    viewer.finish(result, PATH)
}

/// `GET /maintenance/delete?name=NAME`.
pub(in crate::ui) async fn confirm(viewer: Viewer, query: Query) -> Response {
    let name = query.get("name").unwrap_or_default();
    if let Err(problem) = editable(&viewer.app.handle, name) {
        return viewer.error(&problem);
    }
    let fields = html! {
        p { "The window is removed on all nodes. If it is in progress, notifications resume at once." }
        p.buttons {
            button.danger name="name" value=(name) { "Delete window" }
            a.button href=(PATH) { "Cancel" }
        }
    };
    let content = viewer.form(&format!("{PATH}/delete"), &fields);
    viewer.page(StatusCode::OK, &format!("Delete {name}?"), &content)
}

/// `POST /maintenance/delete`.
pub(in crate::ui) async fn delete(viewer: Viewer, form: Form) -> Response {
    let result = viewer
        .edit()
        .await
        .delete_item(WINDOWS, form.raw("name"))
        .await;
    viewer.finish(result, PATH)
}
