//! `/notices/{id}/correct`: the page for correcting or removing one update.

use axum::response::Response;
use base::Wall;
use health::notice::{Notice, Progress, Update};
use maud::html;
use service::Error;
use service::Parameters;
use service::edits::notices::corrections::{
    decides_end, decides_start, find_update, sets_impact, sets_services, store, validate,
};
use service::edits::notices::find;

use super::{
    IMPACT, PATH, SERVICE, STATE, TEXT, TITLE, current, fail, filled, impacts, index_page,
    is_stale, notice_page, preview, services, states, times,
};
use crate::extract::{Name, Query};
use crate::problem::Problem;
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

pub(super) fn path(notice: &Notice, update: &Update, action: &str) -> String {
    format!("{PATH}/{}/{action}?update={}", notice.id, update.id)
}

fn selected<'a>(notice: &'a Notice, query: &Parameters) -> Result<&'a Update, Error> {
    find_update(notice, query.get("update").unwrap_or("0"))
}

/// The fields for the times of the notice that this update decides, each with its saved value.
fn time_fields(notice: &Notice, update: &Update) -> Vec<(Field, Option<Wall>)> {
    let has_end = update.progress == Progress::Resolved && decides_end(notice, update);
    let start = decides_start(notice, update).then_some((times::STARTED, Some(notice.started())));
    start
        .into_iter()
        .chain(has_end.then_some((times::ENDED, notice.ended())))
        .collect()
}

fn saved(viewer: &Viewer, notice: &Notice, update: &Update) -> Form {
    let mut form = filled(viewer, notice, update);
    for (field, at) in time_fields(notice, update) {
        times::fill(&mut form, field, at);
    }
    form
}

/// `GET /notices/{id}/correct?update=ID`.
pub(in crate::ui) async fn show(viewer: Viewer, Name(id): Name, query: Query) -> Response {
    let response = find(&viewer.app.handle, &id).and_then(|notice| {
        let update = selected(&notice, &query)?;
        Ok(page(
            &viewer,
            (&notice, update),
            &saved(&viewer, &notice, update),
        ))
    });
    response.unwrap_or_else(|problem| viewer.error(&problem))
}

fn page(viewer: &Viewer, (notice, update): (&Notice, &Update), form: &Form) -> Response {
    let fields = html! {
        (form.alert())
        (form.revision_fields())
        @if update.title.is_some() { (form.input(TITLE)) }
        (states(form))
        @if sets_impact(update) { (impacts(form)) }
        (form.textarea(TEXT, 8))
        (preview(form))
        @if sets_services(update) { (services(viewer, Some(notice), form)) }
        (times::show(form, &Vec::from_iter(time_fields(notice, update).into_iter().map(|(field, _)| field)), ""))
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
        impact: given(IMPACT.name).map(Into::into),
        started_at: times::read(form, times::STARTED, Some(notice.started())),
        ended_at: times::read(form, times::ENDED, notice.ended()),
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
    if new != *old && is_stale(form, &saved(viewer, notice, old)) {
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
