//! The pages that add, test, edit and delete targets. They write through the API's own functions.

mod address;
mod draft;
mod fields;
mod input;
pub(in crate::ui) mod list;
mod page;
mod prefill;
mod restricted;
mod secrets;
mod ticks;
mod timing;
mod trial;

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use config_reader::message;
use health::{Definition, Source, check_name};
use maud::{Html, html};
use net::Guard;
use probes::target::target_with_secrets;
use serde_json::json;
use service::Parameters;
use service::edits::effects::{Edit, Offer, Review};
use service::edits::filters::Written;
use service::edits::{Editor, targets, titles};
use service::targets::containers::{self, Choice};

use crate::extract::{Query, TargetName};
use crate::problem::Problem;
use crate::ui::common::parts::target_path;
use crate::ui::common::review;
use crate::ui::{Form, Viewer};
use draft::Origin;
use fields::{ADDRESS, KIND, NAME, SETTINGS};

/// `GET /new-target`.
pub(in crate::ui) async fn new(viewer: Viewer, query: Query) -> Response {
    match start(&viewer, &query) {
        Ok((form, note)) => page::show(&viewer, None, &form, &note),
        Err(problem) => viewer.error(&problem),
    }
}

fn start(viewer: &Viewer, query: &Parameters) -> Result<(Form, Html), Problem> {
    query.allow(&["kind", "clone"], &[])?;
    let kind = query.parse(
        "kind",
        "a kind such as 'http' or 'push'",
        fields::known_kind,
    )?;
    let (mut form, note) = match query.get("clone") {
        Some(name) => prefill::clone(&viewer.app.handle, name)?,
        None => (prefill::defaults(&viewer.app.handle), html! {}),
    };
    if let Some(kind) = kind {
        form.set(KIND.name, kind);
    }
    form.focus(match fields::known_kind(form.get(KIND.name)) {
        Some(kind) if !address::is_needed(kind) => NAME.name,
        _ => ADDRESS.name,
    });
    Ok((form, note))
}

/// `POST /new-target`.
pub(in crate::ui) async fn create(viewer: Viewer, form: Form) -> Response {
    submit(&viewer, None, form).await
}

/// `GET /targets/{name}/edit` and `/rename`. With `add=token`, the form proposes a token for a job that has none.
pub(in crate::ui) async fn edit(
    viewer: Viewer,
    TargetName(name): TargetName,
    query: Query,
) -> Response {
    let mut form = match filled(&viewer, &name) {
        Ok(form) => form,
        Err(problem) => return viewer.error(&problem),
    };
    if query.get("add") == Some("token") {
        draft::propose_token(&mut form);
    }
    page::show(&viewer, Some(&name), &form, &html! {})
}

fn filled(viewer: &Viewer, name: &str) -> Result<Form, Problem> {
    let current = editable(viewer, name)?;
    let view = viewer.app.handle.view();
    let mut shown = Definition::clone(&current);
    // Saving must turn each title back into the same name.
    shown.replace_dependencies(|parent| {
        let title = view.title_of(parent);
        (view.name_of(title) == parent).then(|| title.into())
    });
    let mut form = draft::fill(&shown)?;
    form.set(NAME.name, current.title());
    form.set_revision(revision(viewer, &current));
    Ok(form)
}

/// `POST /targets/{name}/rename`: an edit that has only the name.
pub(in crate::ui) async fn rename(
    viewer: Viewer,
    TargetName(name): TargetName,
    sent: Form,
) -> Response {
    let mut form = match filled(&viewer, &name) {
        Ok(form) => form,
        Err(problem) => return viewer.error(&problem),
    };
    for field in [NAME.name, "revision"] {
        form.set(field, sent.get(field));
    }
    submit(&viewer, Some(&name), form).await
}

/// `POST /targets/{name}/edit`.
pub(in crate::ui) async fn update(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    submit(&viewer, Some(&name), form).await
}

/// `edited` is the name of the target that the form replaces.
async fn submit(viewer: &Viewer, mut edited: Option<&str>, mut form: Form) -> Response {
    // The script asks while the user types, so that it needs no copy of the rules.
    if form.get("action") == "infer" {
        let kind = address::kind(form.get(ADDRESS.name));
        let name = inferred_name(viewer, &form);
        return Json(json!({ "kind": kind, "name": name })).into_response();
    }
    if form.get("action") == "timing" {
        return Json(json!({ "summary": timing::summary(&form) })).into_response();
    }
    if form.get("action") == "containers" {
        return container_choices(viewer, &form).await;
    }

    let mut result = html! {};
    let current = edited
        .map(|name| unchanged(viewer, name, &form))
        .transpose();
    let outcome = match current {
        Ok(current) => act(viewer, current.as_deref(), &mut form, &mut result).await,
        Err(problem) => Err(problem),
    };
    match outcome {
        Ok(Some(name)) => return viewer.redirect(&target_path(&name)),
        Ok(None) => {}
        Err(problem) => edited = reject(viewer, edited, &mut form, &problem),
    }
    page::show(viewer, edited, &form, &result)
}

/// The suggestions for the address of a container, and the hint below it.
async fn container_choices(viewer: &Viewer, form: &Form) -> Response {
    let handle = &viewer.app.handle;
    let listed = containers::choices(handle, form.get("from_node"), form.get("daemon")).await;
    let hint = match &listed {
        Ok(all) if all.is_empty() => "The daemon has no containers.".to_owned(),
        Ok(_) => format!(
            "Choose a container of {} in the field above.",
            handle.identity().name
        ),
        Err(why) => format!("The containers cannot be listed: {why}."),
    };
    let option = |it: Choice| {
        json!([
            it.name,
            if it.is_running {
                "running"
            } else {
                "not running"
            }
        ])
    };
    let options = Vec::from_iter(listed.unwrap_or_default().into_iter().map(option));
    Json(json!({ "options": options, "hint": hint })).into_response()
}

/// Records why nothing was saved. Returns the target that the form replaces from now on.
fn reject<'a>(
    viewer: &Viewer,
    edited: Option<&'a str>,
    form: &mut Form,
    problem: &Problem,
) -> Option<&'a str> {
    match edited.map(|name| (name, filled(viewer, name))) {
        Some((name, Err(gone))) if gone.status() == StatusCode::NOT_FOUND => {
            let title = Some(form.get(NAME.name)).filter(|it| !it.is_empty());
            let title = title.unwrap_or(name).to_owned();
            form.reject_deleted(gone.status(), &title);
            form.set(NAME.name, title);
            return None;
        }
        Some((_, Ok(saved))) if saved.revision() != form.revision() => {
            let inputs = fields::all().map(|it| it.field);
            form.merge(
                &saved,
                &Vec::from_iter(inputs.chain([ADDRESS, KIND, NAME, SETTINGS])),
            );
        }
        _ => {
            // The node's own objections have no position. They concern keys without a field of their own.
            let is_in_yaml = problem.status() == StatusCode::UNPROCESSABLE_ENTITY
                && !form.get(SETTINGS.name).is_empty();
            form.reject(if is_in_yaml { SETTINGS.name } else { "" }, problem);
        }
    }
    edited
}

/// Tests or saves a form. Returns the target's name if it was saved.
async fn act(
    viewer: &Viewer,
    current: Option<&Definition>,
    form: &mut Form,
    result: &mut Html,
) -> Result<Option<Arc<str>>, Problem> {
    let handle = &*viewer.app.handle;
    let Some(mut definition) = read(viewer, current, form) else {
        return Ok(None);
    };

    if form.get("action") == "test" {
        *result = trial::run(&viewer.app, definition).await?;
        return Ok(None);
    }

    titles::resolve_dependencies(&handle.view(), &mut definition);
    check_dependencies(viewer, &definition, current, form);
    let guard = Guard::opening(handle.settings().allow_targets.clone());
    restricted::check(form, &guard, &definition, current).await;
    // A job that has no token so far would be locked out by one.
    if !current.is_some_and(|it| it.probe.is_push_without_token()) {
        definition = draft::with_token(definition);
    }

    // Another form may have been saved during the lookups. The lock is held until the view shows this one.
    let editor = viewer.edit().await;
    let name = Arc::clone(&definition.name);
    match current {
        Some(_) => drop(unchanged(viewer, &name, form)?),
        None => check_new_name(viewer, &name, None, form),
    }
    if !form.is_valid() {
        return Ok(None);
    }

    let Some(current) = current else {
        editor.define_target(definition).await?;
        return Ok(Some(name));
    };

    let edit = Edit {
        old: Arc::new(current.clone()),
        new: Arc::new(definition),
    };
    let review = Review::of(handle, std::slice::from_ref(&edit), &[]).await;
    match review::confirm(form, review) {
        Ok(offers) => replace(&editor, &edit, &offers).await?,
        Err(question) => {
            *result = question;
            return Ok(None);
        }
    }
    Ok(Some(name))
}

/// Saves an edit together with the accepted updates of filters.
async fn replace(editor: &Editor, edit: &Edit, offers: &[Offer]) -> Result<(), service::Error> {
    editor.begin_updates(offers).await?;

    let defined = editor.define_target(Definition::clone(&edit.new)).await;
    let written = defined.as_ref().map_or(Written::None, |_| Written::All);

    editor.end_updates(offers, written).await?;
    defined.map(drop)
}

fn read(viewer: &Viewer, current: Option<&Definition>, form: &mut Form) -> Option<Definition> {
    if let Some(current) = current {
        let title = match form.get(NAME.name) {
            // A field loses the spaces around its text.
            same if same.is_empty() || same == current.title().trim() => current.title().to_owned(),
            new => new.to_owned(),
        };
        match check_name(&title) {
            Ok(()) if title == current.title() => {}
            Ok(()) => check_new_name(viewer, &title, Some(&current.name), form),
            Err(why) => form.fail(NAME.name, why.to_string()),
        }
        let definition = draft::read(form, &current.name, Origin::Target(current));
        return definition.map(|it| it.with_title(&title));
    }

    let name = match form.get(NAME.name) {
        "" => inferred_name(viewer, form),
        name => name.to_owned(),
    };
    check_new_name(viewer, &name, None, form);
    draft::read(
        form,
        &name,
        Origin::Defaults(&prefill::defaults(&viewer.app.handle)),
    )
}

fn inferred_name(viewer: &Viewer, form: &Form) -> String {
    address::name(
        &viewer.app.handle.view(),
        form.get(KIND.name),
        form.get(ADDRESS.name),
    )
}

/// `own` is the permanent name of the target that is being renamed.
fn check_new_name(viewer: &Viewer, name: &str, own: Option<&str>, form: &mut Form) {
    if let Err(taken) = titles::reject_taken(&viewer.app.handle.view(), name, own) {
        form.reject(NAME.name, &taken);
    }
    if matches!(name, "." | "..") {
        form.fail(NAME.name, "this name cannot be part of a URL");
    }
}

/// Rejects an added dependency on a target that does not exist, which would have no effect.
fn check_dependencies(
    viewer: &Viewer,
    new: &Definition,
    current: Option<&Definition>,
    form: &mut Form,
) {
    let parents = |it: &Definition| it.alerting.as_ref().map(|it| it.depends_on.clone());
    let view = viewer.app.handle.view();
    let known = current.and_then(parents).unwrap_or_default();
    for parent in parents(new).unwrap_or_default() {
        if !known.contains(&parent) && (parent == new.name || view.get(&parent).is_none()) {
            form.fail(
                "depends_on",
                format!("no other target is named '{parent}'; add it first, or correct the name"),
            );
        }
    }
}

/// The definition of a target that was created through the API or the UI.
fn editable(viewer: &Viewer, name: &str) -> Result<Arc<Definition>, Problem> {
    let view = viewer.app.handle.view();
    let row = view.get(name).ok_or_else(|| Problem::no_target(name))?;
    targets::reject_discovered(&viewer.app.handle, name)?;
    match row.source {
        Source::File => Err(targets::from_file(name).into()),
        Source::Api => Ok(row.definition()),
    }
}

/// Identifies a definition, including its secrets.
fn revision(viewer: &Viewer, definition: &Definition) -> String {
    viewer.revision(&target_with_secrets(definition))
}

/// The current definition, if it is still the one that the form was opened with.
fn unchanged(viewer: &Viewer, name: &str, form: &Form) -> Result<Arc<Definition>, Problem> {
    let current = editable(viewer, name)?;
    if form.revision() != revision(viewer, &current) {
        return Err(Problem::conflict(
            message!(
                "'{}' was changed after you opened this page",
                current.title()
            )
            .with_advice("check the target and try again"),
        ));
    }
    Ok(current)
}

/// `GET /targets/{name}/delete`.
pub(in crate::ui) async fn confirm(viewer: Viewer, TargetName(name): TargetName) -> Response {
    let definition = match editable(&viewer, &name) {
        Ok(definition) => definition,
        Err(problem) => return viewer.error(&problem),
    };
    let fields = html! {
        input type="hidden" name="revision" value=(revision(&viewer, &definition));
        p { "This removes the target from all nodes. You can restore it under Changes. To stop its checks for a while, pause it instead." }
        p.buttons {
            button.danger { "Delete" }
            a.button href=(target_path(&name)) { "Cancel" }
        }
    };
    let form = viewer.form(&(target_path(&name) + "/delete"), &fields);
    viewer.page(
        StatusCode::OK,
        &format!("Delete {}?", definition.title()),
        &form,
    )
}

/// `POST /targets/{name}/delete`.
pub(in crate::ui) async fn delete(
    viewer: Viewer,
    TargetName(name): TargetName,
    form: Form,
) -> Response {
    let editor = viewer.edit().await;
    if let Err(problem) = unchanged(&viewer, &name, &form) {
        return viewer.error(&problem);
    }
    let result = editor.remove_target(&name).await;
    viewer.finish(result, "/")
}
