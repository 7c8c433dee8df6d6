//! The routes that correct and remove single updates of a notice.

use api::NoticeCorrection;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use service::edits::notices::corrections::{find_update, store, validate};
use service::edits::notices::find;

use super::{describe, refused};
use crate::api::JsonResult;
use crate::extract::{App, Authorized, Name, NoQuery, Query, read_json};
use crate::problem::Problem;

/// `POST /v1/notices/{id}/corrections`.
pub(crate) async fn post(
    State(app): App,
    caller: Authorized,
    Name(id): Name,
    _: NoQuery,
    body: Body,
) -> JsonResult<api::Notice> {
    let handle = &*app.handle;
    let correction: NoticeCorrection = read_json(body, "correction").await?;
    let notice = find(handle, &id)?;
    let old = (&notice, find_update(&notice, &correction.update)?);
    let new = validate(&correction, handle, old).map_err(refused)?;
    store(handle, old, Some(&new), &caller.author(handle, "")).await?;
    Ok(Json(describe(&find(handle, &id)?, true)))
}

/// `DELETE /v1/notices/{id}/updates?update=ID`.
pub(crate) async fn delete(
    State(app): App,
    caller: Authorized,
    Name(id): Name,
    query: Query,
) -> Result<StatusCode, Problem> {
    query.allow(&["update"], &[])?;
    let handle = &*app.handle;
    let update = query.get("update");
    let update = update.ok_or_else(|| Problem::bad_request("'update' is required"))?;
    let notice = find(handle, &id)?;
    let old = (&notice, find_update(&notice, update)?);
    store(handle, old, None, &caller.author(handle, "")).await?;
    Ok(StatusCode::NO_CONTENT)
}
