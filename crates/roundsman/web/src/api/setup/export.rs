//! `/v1/export`.

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use service::edits::export::generate;

use crate::extract::{App, Authorized, Query};
use crate::problem::Problem;

/// `GET /v1/export`.
pub(crate) async fn get(
    State(app): App,
    caller: Authorized,
    query: Query,
) -> Result<Response, Problem> {
    query.allow(&["secrets"], &[])?;
    let secrets = query.flag("secrets", false)?;
    let by = caller.author(&app.handle, "");
    let text = generate(&app, secrets, &by).await;
    Ok(([(header::CONTENT_TYPE, "application/yaml")], text).into_response())
}
