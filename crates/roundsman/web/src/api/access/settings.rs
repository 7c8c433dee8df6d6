//! `/v1/settings`.

use agent::handle::NodeHandle;
use agent::handle::access::NAME;
use api::{AccessSettings, ItemSettings};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use service::edits::settings::{READ, URL, is_in_file};
use service::items::SETTINGS;

use crate::api::JsonResult;
use crate::extract::{App, Authorized, NoQuery, read_json};
use crate::problem::Problem;

fn in_effect(handle: &NodeHandle) -> api::Settings {
    let read = if handle.are_reads_closed() {
        "tokens"
    } else {
        "open"
    };
    let from_file = [READ, URL].into_iter().filter(|it| is_in_file(handle, it));
    api::Settings {
        settings: AccessSettings {
            read: read.to_owned(),
            url: handle.url().as_deref().map(String::from),
        },
        from_file: from_file.map(String::from).collect(),
    }
}

/// `GET /v1/settings`.
pub(crate) async fn get(State(app): App, _: NoQuery) -> Json<api::Settings> {
    Json(in_effect(&app.handle))
}

/// `PUT /v1/settings`.
pub(crate) async fn put(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<api::Settings> {
    let ItemSettings(settings) = read_json(body, "settings").await?;
    let editor = caller.edit(&app).await;
    editor.put_item(SETTINGS, NAME, settings.into()).await?;
    Ok(Json(in_effect(&app.handle)))
}

/// `DELETE /v1/settings`.
pub(crate) async fn delete(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    let editor = caller.edit(&app).await;
    editor.delete_item(SETTINGS, NAME).await?;
    Ok(StatusCode::NO_CONTENT)
}
