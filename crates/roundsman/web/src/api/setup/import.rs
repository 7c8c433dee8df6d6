//! `/v1/import`.

use api::ImportResult;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use base::Duration;
use service::edits::import::{JSON_MAX, Origin, import, own_files, turn};

use crate::api::JsonResult;
use crate::extract::{App, Authorized, NoQuery, read_large_body};
use crate::problem::Problem;

const BODY_WAIT: Duration = Duration::from_secs(60);

/// `POST /v1/import`.
pub(crate) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    headers: HeaderMap,
    body: Body,
) -> JsonResult<ImportResult> {
    let turn = turn(&app).await?;
    let body = read_large_body(body, JSON_MAX, BODY_WAIT).await?;
    let request =
        serde_json::from_str(&body).map_err(|why| match own_files::explain(body.as_bytes()) {
            Some(explanation) => Problem::bad_request(explanation),
            None => Problem::bad_request(format!("invalid import: {why}")),
        })?;

    let author = caller.as_author(&app.handle);
    let outcomes = import(&app.service, turn, request, origin(&headers), author).await?;
    let mut result = outcomes.result;

    if let Some((at, remedy)) = outcomes.remedy
        && let Some(advice) = app.handle.config_source().advice(remedy, true)
        && let Some(error) = &mut result.items[at].error
    {
        *error = format!("{error}; {advice}");
    }
    Ok(Json(result))
}

/// The CLI sends what it has converted. Its released versions differ from a script only in this header.
fn origin(headers: &HeaderMap) -> Origin {
    match headers.get(header::USER_AGENT) {
        Some(agent) if agent.as_bytes().starts_with(b"roundsman/") => Origin::Conversion,
        _ => Origin::Caller,
    }
}
