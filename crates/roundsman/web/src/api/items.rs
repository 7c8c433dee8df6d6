//! The routes of sinks, maintenance windows and status pages.

use api::{ItemSettings, Items};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use config::replicated::ALERTS;
use health::Audience;
use health::redact::HIDDEN;
use service::items::{PAGE, PAGES, Section};

use super::JsonResult;
use crate::caller::Caller;
use crate::extract::{App, Authorized, Name, NoQuery, read_json};
use crate::problem::Problem;
use crate::state::AppState;

/// Authors and the settings of sinks are shown only to callers with a token.
fn shown(section: Section, caller: &Caller, mut item: api::Item) -> api::Item {
    if section.key == ALERTS && caller.token.is_none() {
        let kind = config::items::sink::kind_of(&item.settings.into());
        item.settings = serde_json::Map::from_iter([(kind.into(), HIDDEN.into())]);
    }
    item.updated_by.take_if(|_| !caller.reads_internal_notes());
    item
}

/// `GET` of all sinks, windows or named pages.
pub(super) async fn list(
    State(app): App,
    Extension(section): Extension<Section>,
    Extension(caller): Extension<Caller>,
    _: NoQuery,
) -> Json<Items> {
    let items = section.list_for(&app.handle, caller.audience()).into_iter();
    let items = items.map(|item| shown(section, &caller, item)).collect();
    Json(Items { items })
}

/// `GET` of one item.
pub(super) async fn one(
    State(app): App,
    Extension(section): Extension<Section>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    _: NoQuery,
) -> JsonResult<api::Item> {
    Ok(Json(shown(
        section,
        &caller,
        section.get_for(&app.handle, &name, caller.audience())?,
    )))
}

pub(super) async fn put(
    State(app): App,
    Extension(section): Extension<Section>,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    write(&app, section, &name, &caller, body).await
}

pub(super) async fn delete(
    State(app): App,
    Extension(section): Extension<Section>,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    caller.edit(&app).await.delete_item(section, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /v1/status-page`.
pub(super) async fn page(
    app: App,
    caller: Extension<Caller>,
    query: NoQuery,
) -> JsonResult<api::Item> {
    one(app, Extension(PAGES), caller, Name(PAGE.into()), query).await
}

/// `PUT /v1/status-page`.
pub(super) async fn put_page(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    write(&app, PAGES, PAGE, &caller, body).await
}

/// `DELETE /v1/status-page`.
pub(super) async fn delete_page(
    app: App,
    caller: Authorized,
    query: NoQuery,
) -> Result<StatusCode, Problem> {
    delete(app, Extension(PAGES), caller, Name(PAGE.into()), query).await
}

async fn write(
    app: &AppState,
    section: Section,
    name: &str,
    caller: &Authorized,
    body: Body,
) -> Result<Response, Problem> {
    let ItemSettings(settings) = read_json(body, section.noun).await?;
    let editor = caller.edit(app).await;
    let saved = editor
        .put_item_with_effect(section, name, settings.into())
        .await?;
    let status = if saved.is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let mut item = section.get_for(&app.handle, name, Audience::Authenticated)?;
    item.warnings = saved.warnings;
    Ok((status, Json(item)).into_response())
}
