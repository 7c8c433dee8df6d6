//! The pages that add, test, edit and delete targets. They write through the API's own functions.

mod draft;
mod secrets;
mod trial;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use health::{Definition, Source};
use maud::{Markup, html};
use probes::target::target_with_secrets;

use super::actions::path;
use super::{Form, Viewer};
use crate::handle::found_by;
use crate::web::api::session::sign;
use crate::web::api::{Name, Problem, writes};

/// `GET /new-target`.
pub(super) async fn new(viewer: Viewer) -> Response {
    page(&viewer, None, &Form::default(), &html! {})
}

/// `POST /new-target`.
pub(super) async fn create(viewer: Viewer, form: Form) -> Response {
    submit(&viewer, None, form).await
}

/// `GET /targets/{name}/edit`.
pub(super) async fn edit(viewer: Viewer, Name(name): Name) -> Response {
    let filled = editable(&viewer, &name).and_then(|it| Ok((draft::fill(&it)?, it)));
    match filled {
        Ok((mut form, definition)) => {
            form.set("revision", revision(&viewer, &definition));
            page(&viewer, Some(&name), &form, &html! {})
        }
        Err(problem) => viewer.error(&problem),
    }
}

/// `POST /targets/{name}/edit`.
pub(super) async fn update(viewer: Viewer, Name(name): Name, form: Form) -> Response {
    submit(&viewer, Some(&name), form).await
}

/// Tests or saves a form. `edited` is the name of the target that it replaces.
async fn submit(viewer: &Viewer, edited: Option<&str>, mut form: Form) -> Response {
    let handle = &*viewer.app.handle;
    // Held from the comparison with the current definition until the view shows the new one.
    let lock = viewer.app.editing.lock().await;
    let Some(definition) = read(viewer, edited, &mut form) else {
        return page(viewer, edited, &form, &html! {});
    };
    let problem = if form.get("action") == "test" {
        drop(lock);
        match trial::run(&viewer.app, definition).await {
            Ok(result) => return page(viewer, edited, &form, &result),
            Err(problem) => problem,
        }
    } else {
        let next = path(&definition.name);
        match writes::define(handle, definition, viewer.author()).await {
            Ok(_) => return viewer.redirect(&next),
            Err(problem) => problem,
        }
    };
    // The node's own objections have no position. They concern keys without a field of their own.
    let is_in_settings = problem.status() == StatusCode::UNPROCESSABLE_ENTITY
        && !form.get(draft::SETTINGS.name).is_empty();
    let field = if is_in_settings {
        draft::SETTINGS.name
    } else {
        ""
    };
    form.reject(field, &problem);
    page(viewer, edited, &form, &html! {})
}

fn read(viewer: &Viewer, edited: Option<&str>, form: &mut Form) -> Option<Definition> {
    let Some(name) = edited else {
        let name = form.get(draft::NAME.name).to_owned();
        if viewer.app.handle.view.load().get(&name).is_some() {
            let taken = format!("a target named '{name}' already exists; choose another name");
            form.reject(draft::NAME.name, &Problem::conflict(taken));
        }
        if matches!(&*name, "." | "..") {
            form.fail(draft::NAME.name, "this name cannot be part of a URL");
        }
        return draft::read(form, &name, None);
    };
    let current = unchanged(viewer, name, form);
    let current = current.map_err(|problem| form.reject("", &problem)).ok()?;
    draft::read(form, name, Some(&current))
}

/// The definition of a target that was created through the API or the UI.
fn editable(viewer: &Viewer, name: &str) -> Result<Arc<Definition>, Problem> {
    let view = viewer.app.handle.view.load();
    let row = view.get(name).ok_or_else(|| Problem::no_target(name))?;
    writes::reject_discovered(&viewer.app.handle, name)?;
    match row.source {
        Source::File => Err(writes::from_file(name)),
        Source::Api => Ok(row.definition()),
    }
}

pub(super) fn is_editable(row: &health::OpenRow) -> bool {
    row.source == Source::Api && found_by(&row.definition).is_none()
}

/// Identifies a definition, including its secrets. It is keyed so that they cannot be guessed from it.
fn revision(viewer: &Viewer, definition: &Definition) -> String {
    let text = target_with_secrets(definition).to_string();
    let token = viewer.caller.token.as_ref();
    token.map_or_else(String::new, |token| sign(token, "revision", &text))
}

/// The current definition, if it is still the one that the form was opened with.
fn unchanged(viewer: &Viewer, name: &str, form: &Form) -> Result<Arc<Definition>, Problem> {
    let current = editable(viewer, name)?;
    if form.get("revision") != revision(viewer, &current) {
        return Err(Problem::conflict(format!(
            "'{name}' was changed after you opened this page, so nothing was saved; return to the \
             target and start again"
        )));
    }
    Ok(current)
}

fn page(viewer: &Viewer, edited: Option<&str>, form: &Form, result: &Markup) -> Response {
    let (title, action, back) = match edited {
        Some(name) => (format!("Edit {name}"), path(name) + "/edit", path(name)),
        None => (
            "Add a target".to_owned(),
            "/new-target".to_owned(),
            "/".to_owned(),
        ),
    };
    let fields = html! {
        (form.alert())
        (result)
        @if edited.is_some() { input type="hidden" name="revision" value=(form.get("revision")); }
        @else { (form.input(draft::NAME)) }
        (draft::fields(form))
        p.buttons {
            button.primary #save name="action" value="save" { "Save" }
            button #test name="action" value="test" title="Run the check once without saving" { "Test" }
            a.button href=(back) { "Cancel" }
        }
    };
    viewer.page(form.status(), &title, &viewer.form(&action, &fields))
}

/// `GET /targets/{name}/delete`.
pub(super) async fn confirm(viewer: Viewer, Name(name): Name) -> Response {
    let definition = match editable(&viewer, &name) {
        Ok(definition) => definition,
        Err(problem) => return viewer.error(&problem),
    };
    let fields = html! {
        input type="hidden" name="revision" value=(revision(&viewer, &definition));
        p { "This removes the target from all nodes and cannot be undone. To stop its checks for a while, pause it instead." }
        p.buttons {
            button.danger { "Delete" }
            a.button href=(path(&name)) { "Cancel" }
        }
    };
    let form = viewer.form(&(path(&name) + "/delete"), &fields);
    viewer.page(StatusCode::OK, &format!("Delete {name}?"), &form)
}

/// `POST /targets/{name}/delete`.
pub(super) async fn delete(viewer: Viewer, Name(name): Name, form: Form) -> Response {
    let _lock = viewer.app.editing.lock().await;
    if let Err(problem) = unchanged(&viewer, &name, &form) {
        return viewer.error(&problem);
    }
    let result = writes::remove(&viewer.app.handle, &name, viewer.author()).await;
    viewer.finish(result, "/")
}
