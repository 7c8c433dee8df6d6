//! `/v1/notices`: the notices of status pages.

pub(crate) mod corrections;

use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{NoticeDraft, NoticeUpdate, Notices};
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use health::Audience;
use health::notice::Notice;
use service::edits::notices::{FieldErrors, find, find_for, post, remove, validate};
use service::format::{strings, time};
use service::published::{pages_of, readable};

use super::JsonResult;
use crate::caller::Caller;
use crate::extract::{App, Authorized, Name, NoQuery, read_json};
use crate::problem::Problem;
use crate::state::AppState;

fn refused(errors: FieldErrors) -> Problem {
    Problem::refused(errors.into_iter().map(|(_, error)| error).collect())
}

fn describe(notice: &Notice, shows_authors: bool) -> api::Notice {
    let updates = notice.updates().iter().map(|update| NoticeUpdate {
        id: update.id.to_string(),
        at: time(update.at),
        corrected_at: update.corrected.map(time),
        title: update.title.as_deref().map(String::from),
        state: update.progress.name().into(),
        text: update.text.to_string(),
        by: shows_authors.then(|| update.by.to_string()),
    });
    api::Notice {
        id: notice.id.to_string(),
        title: notice.title().into(),
        state: notice.latest().progress.name().into(),
        services: strings(notice.services()),
        pages: pages_of(notice).into_iter().map(String::from).collect(),
        impact: notice.impact().name().into(),
        started_at: time(notice.started()),
        ended_at: notice.ended().map(time),
        created_at: time(notice.created()),
        updated_at: time(notice.updated()),
        resolved_at: notice.resolved().map(time),
        updates: updates.collect(),
    }
}

/// Like [`describe`], without the pages that `caller` may not know of, and their services.
fn describe_for(app: &AppState, caller: &Caller, notice: &Notice) -> api::Notice {
    let mut described = describe(notice, caller.reads_internal_notes());
    if caller.audience() == Audience::Visitor && notice.pages().len() > 1 {
        let linked = app
            .page_services
            .link(&app.handle, notice, Audience::Visitor);
        described.services = linked.services();
        described.pages = linked.page_names;
    }
    described
}

/// `GET /v1/notices`.
pub(super) async fn list(
    State(app): App,
    Extension(caller): Extension<Caller>,
    _: NoQuery,
) -> JsonResult<Notices> {
    let view = app.handle.view();
    let notices = readable::notices(&app.handle, &view.notices, caller.audience());
    let items = notices.map(|notice| describe_for(&app, &caller, notice));
    Ok(Json(Notices {
        items: items.collect(),
    }))
}

/// `GET /v1/notices/{id}`.
pub(super) async fn one(
    State(app): App,
    Extension(caller): Extension<Caller>,
    Name(id): Name,
    _: NoQuery,
) -> JsonResult<api::Notice> {
    let notice = find_for(&app.handle, &id, caller.audience())?;
    Ok(Json(describe_for(&app, &caller, &notice)))
}

/// `POST /v1/notices`.
pub(super) async fn create(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    submit(&app.handle, None, &caller.author(&app.handle, ""), body).await
}

/// `POST /v1/notices/{id}/updates`.
pub(super) async fn update(
    State(app): App,
    caller: Authorized,
    Name(id): Name,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    submit(
        &app.handle,
        Some(&id),
        &caller.author(&app.handle, ""),
        body,
    )
    .await
}

async fn submit(
    handle: &Arc<NodeHandle>,
    id: Option<&str>,
    by: &str,
    body: Body,
) -> Result<Response, Problem> {
    let draft: NoticeDraft = read_json(body, "notice").await?;
    let notice = id.map(|id| find(handle, id)).transpose()?;
    let update = validate(&draft, handle, notice.as_ref(), by).map_err(refused)?;
    let id = post(handle, notice.as_ref(), update).await?;
    let location = [(header::LOCATION, format!("/v1/notices/{id}"))];
    let body = Json(describe(&find(handle, &id)?, true));
    Ok((StatusCode::CREATED, location, body).into_response())
}

/// `DELETE /v1/notices/{id}`.
pub(super) async fn delete(
    State(app): App,
    caller: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    remove(&app.handle, &id, &caller.author(&app.handle, "")).await?;
    Ok(StatusCode::NO_CONTENT)
}
