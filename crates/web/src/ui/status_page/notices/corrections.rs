//! `/notices/{id}/correct`: the page for correcting or removing one update.

use axum::response::Response;
use health::notice::{Notice, Update};
use maud::html;
use service::Error;
use service::Parameters;
use service::edits::notices::corrections::{find_update, sets_services, store, validate};
use service::edits::notices::find;

use super::{
    PATH, SERVICE, STATE, TEXT, TITLE, current, fail, filled, index_page, is_stale, notice_page,
    preview, services, states,
};
use crate::extract::{Name, Query};
use crate::problem::Problem;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

pub(super) fn path(notice: &Notice, update: &Update, action: &str) -> String {
    format!("{PATH}/{}/{action}?update={}", notice.id, update.id)
}

fn selected<'a>(notice: &'a Notice, query: &Parameters) -> Result<&'a Update, Error> {
    find_update(notice, query.get("update").unwrap_or("0"))
}

fn saved(viewer: &Viewer, update: &Update) -> Form {
    let title = update.title.as_deref().unwrap_or_default();
    let services = update.services.as_deref().unwrap_or_default();
    filled(viewer, (title, update.progress, services), &update.text)
}

/// `GET /notices/{id}/correct?update=ID`.
pub(in crate::ui) async fn show(viewer: Viewer, Name(id): Name, query: Query) -> Response {
    let response = find(&viewer.app.handle, &id).and_then(|notice| {
        let update = selected(&notice, &query)?;
        Ok(page(&viewer, (&notice, update), &saved(&viewer, update)))
    });
    response.unwrap_or_else(|problem| viewer.error(&problem))
}

fn page(viewer: &Viewer, (notice, update): (&Notice, &Update), form: &Form) -> Response {
    let fields = html! {
        (form.alert())
        (form.revision_fields())
        @if update.title.is_some() { (form.input(TITLE)) }
        (states(form))
        (form.textarea(TEXT, 8))
        (preview(form))
        @if sets_services(update) { (services(viewer, Some(notice), form)) }
        p.buttons {
            button.primary { "Save correction" }
            button name="preview" value="true" { "Preview" }
        }
    };
    let remove = html! {
        p { "The notice takes its state, title and services from the remaining updates." }
        p.buttons { button.danger { "Remove update" } }
    };
    let content = html! {
        p {
            "This update of " a href={ (PATH) "/" (&*notice.id) } { (notice.title()) }
            " keeps its time, " (parts::time(update.at)) ". Subscribers are not notified again."
        }
        (viewer.form(&path(notice, update, "correct"), &fields))
        @if update.id != Update::FIRST {
            details.delete {
                summary { "Remove this update" }
                (viewer.form(&path(notice, update, "remove"), &remove))
            }
        }
    };
    viewer.page(form.status(), "Correct an update", &content)
}

/// Returns the path of the notice, or `None` if the form is to be shown again.
async fn correct(
    viewer: &Viewer,
    (notice, old): (&Notice, &Update),
    form: &mut Form,
) -> Result<Option<String>, Problem> {
    let given = |name: &str| form.has(name).then(|| form.get(name).to_owned());
    let correction = api::NoticeCorrection {
        update: old.id.to_string(),
        text: given(TEXT.name),
        state: given(STATE.name).map(Into::into),
        title: given(TITLE.name),
        services: sets_services(old).then(|| form.checked(SERVICE).map(str::to_owned).collect()),
    };
    let handle = &*viewer.app.handle;
    let new = match validate(&correction, handle, (notice, old)) {
        Ok(new) => new,
        Err(errors) => {
            fail(form, errors);
            return Ok(None);
        }
    };
    if form.has("preview") {
        form.focus(TEXT.name);
        return Ok(None);
    }
    if new != *old && is_stale(form, &saved(viewer, old)) {
        return Ok(None);
    }
    store(handle, (notice, old), Some(&new), viewer.author()).await?;
    Ok(Some(format!("{PATH}/{}", notice.id)))
}

/// `POST /notices/{id}/correct?update=ID`. If the update is gone, the text is kept for a new one.
pub(in crate::ui) async fn save(
    viewer: Viewer,
    Name(id): Name,
    query: Query,
    mut form: Form,
) -> Response {
    let notice = match find(&viewer.app.handle, &id) {
        Ok(notice) => notice,
        Err(problem) => {
            form.reject("", &problem);
            return index_page(&viewer, &form);
        }
    };
    match selected(&notice, &query) {
        Ok(update) => {
            let write = async |form: &mut Form| correct(&viewer, (&notice, update), form).await;
            viewer
                .submit(form, write, |form| page(&viewer, (&notice, update), form))
                .await
        }
        Err(problem) => {
            let mut new = current(&viewer, &notice);
            new.set(TEXT.name, form.raw(TEXT.name));
            new.reject("", &problem);
            notice_page(&viewer, &notice, &new)
        }
    }
}

/// `POST /notices/{id}/remove?update=ID`.
pub(in crate::ui) async fn remove(viewer: Viewer, Name(id): Name, query: Query) -> Response {
    let result = async {
        let notice = find(&viewer.app.handle, &id)?;
        let old = (&notice, selected(&notice, &query)?);
        store(&viewer.app.handle, old, None, viewer.author()).await
    }
    .await;
    viewer.finish(result, &format!("{PATH}/{id}"))
}
