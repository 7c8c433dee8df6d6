//! `/v1/changes`: who changed what.

use api::{ChangeLog, Restored};
use axum::extract::State;
use axum::{Extension, Json};
use service::edits::changes::find;
use service::edits::restore;

use super::JsonResult;
use crate::caller::Caller;
use crate::extract::{App, Authorized, Name, NoQuery, Query};

/// `GET /v1/changes`.
pub(super) async fn list(
    State(app): App,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> JsonResult<ChangeLog> {
    query.allow(&["search", "after", "limit"], &[])?;
    let limit = query.parse("limit", "a number from 1 to 1000", |text| {
        text.parse().ok().filter(|it| (1..=1_000).contains(it))
    })?;
    Ok(Json(
        find(&app, &caller, &query, limit.unwrap_or(100)).await?,
    ))
}

/// `POST /v1/changes/{id}/restore`.
pub(super) async fn post(
    State(app): App,
    Extension(caller): Extension<Caller>,
    author: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> JsonResult<Restored> {
    let editor = author.edit(&app).await;
    let (entry, warnings) = restore::one(&editor, &caller, &id).await?;
    let change = entry.changes.into_iter().next().unwrap_or_default();
    Ok(Json(Restored {
        section: change.section,
        name: change.name.unwrap_or_default(),
        warnings,
    }))
}
