//! `/v1/import`.

use api::ImportResult;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use base::Duration;
use service::edits::import::{JSON_MAX, import, turn};

use crate::api::JsonResult;
use crate::extract::{App, Authorized, NoQuery, read_large_body};
use crate::problem::Problem;

const BODY_WAIT: Duration = Duration::from_secs(60);

/// `POST /v1/import`.
pub(crate) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<ImportResult> {
    let turn = turn(&app).await?;
    let body = read_large_body(body, JSON_MAX, BODY_WAIT).await?;
    let request = serde_json::from_str(&body)
        .map_err(|why| Problem::bad_request(format!("invalid import: {why}")))?;
    let outcomes = import(&app.service, turn, request, caller.as_author(&app.handle)).await?;
    let mut result = outcomes.result;
    if let Some((at, remedy)) = outcomes.remedy
        && let Some(advice) = app.handle.config_source.advice(remedy, true)
        && let Some(error) = &mut result.items[at].error
    {
        *error = format!("{error}; {advice}");
    }
    Ok(Json(result))
}
