//! Tests a sink before it is saved.

use api::{Accepted, ItemSettings, SinkTested};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use service::edits::sinks::{admit, trial};

use crate::api::{JsonResult, alerts};
use crate::extract::{App, Name, NoQuery, read_json};

/// `POST /v1/sinks/{name}/test`.
pub(crate) async fn test(
    State(app): App,
    Name(name): Name,
    _: NoQuery,
    body: Body,
) -> JsonResult<SinkTested> {
    let ItemSettings(settings) = read_json(body, "sink").await?;
    let (sink, _) = admit(&app.handle, &name, &settings.into()).await?;
    let warnings = sink.warnings();
    trial(&app, sink).await?;

    let Json(Accepted { status }) = alerts::heard();
    Ok(Json(SinkTested { status, warnings }))
}
