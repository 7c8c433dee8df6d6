//! Renames an API target. A name identifies a target everywhere, so this creates one target and deletes another.

use std::sync::Arc;

use axum::response::Response;
use health::{Definition, View, check_name};
use maud::html;

use super::{check_new_name, editable, revision, unchanged};
use crate::api::items::{PAGE, PAGES};
use crate::api::{Name, Problem, published, writes};
use crate::ui::common::form::Field;
use crate::ui::common::parts::target_path;
use crate::ui::{Form, Viewer};

const NAME: Field = Field::new("name", "New name", "", "");
const LISTED_MAX: usize = 20;

/// `GET /targets/{name}/rename`.
pub(in crate::ui) async fn show(viewer: Viewer, Name(name): Name) -> Response {
    let mut form = Form::default();
    match editable(&viewer, &name) {
        Ok(current) => form.set("revision", revision(&viewer, &current)),
        Err(problem) => return viewer.error(&problem),
    }
    form.set(NAME.name, &name);
    form.focus(NAME.name);
    page(&viewer, &name, &form).await
}

/// `POST /targets/{name}/rename`.
pub(in crate::ui) async fn submit(viewer: Viewer, Name(name): Name, mut form: Form) -> Response {
    match rename(&viewer, &name, &mut form).await {
        Ok(()) if form.is_valid() => return viewer.redirect(&target_path(form.get(NAME.name))),
        Ok(()) => {}
        Err(problem) => form.reject("", &problem),
    }
    page(&viewer, &name, &form).await
}

async fn rename(viewer: &Viewer, old: &str, form: &mut Form) -> Result<(), Problem> {
    let (handle, new) = (&*viewer.app.handle, form.get(NAME.name).to_owned());
    let _lock = viewer.app.editing.lock().await;
    let current = unchanged(viewer, old, form)?;
    if new == old {
        return Ok(());
    }
    match check_name(&new) {
        Ok(()) => check_new_name(viewer, &new, form),
        Err(why) => form.fail(NAME.name, why.to_string()),
    }
    if !form.is_valid() {
        return Ok(());
    }
    // In this order, a failure cannot lose the target or its secrets.
    let renamed = Definition {
        name: new.as_str().into(),
        ..Definition::clone(&current)
    };
    writes::define(handle, renamed, viewer.author()).await?;
    let removal = async {
        published::move_entry(handle, old, Some(&new), viewer.author()).await?;
        writes::remove(handle, old, viewer.author()).await
    };
    removal.await.map(drop).map_err(|why| {
        let detail = format!(
            "'{new}' was created, but '{old}' was not deleted: {}",
            why.detail()
        );
        Problem::new(why.status(), detail)
    })
}

/// The names of the targets that depend on `name`. This decodes every target.
fn dependents(view: &View, name: &str) -> Vec<Arc<str>> {
    let depends = |it: &Arc<Definition>| {
        it.alerting
            .iter()
            .flat_map(|it| &it.depends_on)
            .any(|it| **it == *name)
    };
    let found = view.rows(None).map(health::Row::definition).filter(depends);
    found
        .map(|it| Arc::clone(&it.name))
        .take(LISTED_MAX + 1)
        .collect()
}

async fn page(viewer: &Viewer, name: &str, form: &Form) -> Response {
    let (view, parent) = (viewer.app.handle.view.load_full(), name.to_owned());
    let is_push = view
        .get(name)
        .is_some_and(|row| row.definition().probe.is_push());
    let search = tokio::task::spawn_blocking(move || dependents(&view, &parent));
    let dependents = search.await.unwrap_or_default();
    let handle = &*viewer.app.handle;
    let is_listed_in_file = handle.status_page.load().targets.contains_key(name)
        && PAGES.reject_from_file(handle, PAGE).is_err();
    let fields = html! {
        (form.alert())
        input type="hidden" name="revision" value=(form.get("revision"));
        (form.input(NAME))
        p { "The target keeps its settings and secrets, but starts afresh under the new name:" }
        ul.consequences {
            li { "Its uptime history and incidents stay with the old name." }
            li { "Pauses, silences, maintenance windows and notifications that select the old name no longer apply." }
            @if is_listed_in_file { li { "It leaves the status page until you change " code { "status_page.targets" } " in the config file." } }
            @if is_push { li { "The heartbeat URL contains the name, so the old URL stops working. Give the job the new one." } }
            @if !dependents.is_empty() {
                li {
                    "These targets depend on the old name, and must be changed: "
                    @for (at, it) in dependents.iter().take(LISTED_MAX).enumerate() {
                        @if at > 0 { ", " }
                        a href=(target_path(it)) { (it) }
                    }
                    @if dependents.len() > LISTED_MAX { " and more" }
                    "."
                }
            }
        }
        p.buttons {
            button.primary #save { "Rename" }
            a.button href=(target_path(name)) { "Cancel" }
        }
    };
    let content = viewer.form(&(target_path(name) + "/rename"), &fields);
    viewer.page(form.status(), &format!("Rename {name}"), &content)
}
