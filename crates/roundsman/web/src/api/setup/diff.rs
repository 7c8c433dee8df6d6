//! `POST /v1/config/diff`: compares a config with the running one, without changing anything.

use std::sync::Arc;

use agent::handle::NodeHandle;
use api::DiffRequest;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::Duration;
use service::edits::diff::against_running;
use tokio::sync::Semaphore;

use crate::extract::{App, Authorized, NoQuery, read_large_body};
use crate::problem::Problem;

const BODY_MAX: usize = 256 << 20;
const BODY_TIMEOUT: Duration = Duration::from_mins(2);

/// A comparison needs as much memory as a reload, so requests take turns.
static TURN: Semaphore = Semaphore::const_new(1);

pub(crate) async fn diff(
    State(app): App,
    _: Authorized,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    let turn = TURN.acquire().await.expect("the semaphore is never closed");
    let body = read_large_body(body, BODY_MAX, BODY_TIMEOUT).await?;

    let handle = Arc::clone(&app.handle);
    let work = tokio::task::spawn_blocking(move || {
        // The work keeps the turn, because it continues if the client disconnects.
        let _turn = turn;
        respond(&handle, body)
    });

    work.await.unwrap_or_else(|_| {
        let detail = "internal error while reading the config; please report this";
        Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, detail))
    })
}

/// Parses the body and renders the comparison. This blocks, because both can be large.
fn respond(handle: &NodeHandle, body: String) -> Result<Response, Problem> {
    let Ok(DiffRequest { files }) = serde_json::from_str(&body) else {
        let expected = r#"the body must be {"files": [{"name": NAME, "text": YAML}]}"#;
        return Err(Problem::bad_request(expected));
    };
    drop(body);

    let files = Vec::from_iter(files.into_iter().map(|file| (file.name, file.text)));
    let diff = against_running(handle, &files)?;
    Ok(Json(diff).into_response())
}
