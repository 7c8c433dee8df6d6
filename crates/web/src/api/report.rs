//! `/v1/report`: uptime, downtime and incidents for a month or a range of dates.
//!
//! Start reading at `generate`, which the web UI uses too. `plan.rs` chooses the periods of the history to
//! read, `tally.rs` computes the figures of one target, and `draft.rs` adds them up.

mod draft;
mod maintenance;
mod plan;
mod request;
mod spans;
mod spreadsheet;
mod tally;

use std::sync::Arc;

use api::Report;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::Duration;

use super::liveness::unavailable;
use super::{App, AppState, Problem, Query};
use draft::Draft;

pub use plan::Plan;
pub(crate) use request::Request;
pub use spans::{Span, Spans};
pub use tally::{Caveat, Evidence, Figures, Tally, tally};

/// The targets whose history is in memory at once.
const CHUNK: usize = 500;
/// How long a report waits for the ones before it.
const WAIT: Duration = Duration::from_secs(30);

/// `GET /v1/report`.
pub(super) async fn get(State(app): App, query: Query) -> Result<Response, Problem> {
    query.allow(
        &[&Request::ONCE[..], &["format"]].concat(),
        &Request::REPEATED,
    )?;
    let render: fn(&Report) -> Response = match query.get("format").unwrap_or("json") {
        "json" => |report| Json(report).into_response(),
        "csv" => spreadsheet::figures,
        "incidents-csv" => spreadsheet::incidents,
        other => {
            return Err(Problem::bad_request(format!(
                "'format' must be json, csv or incidents-csv, not '{other}'"
            )));
        }
    };
    generate(&app, &query, render).await
}

/// Computes and renders a report.
///
/// Reports run one at a time and compute outside the request threads. They therefore occupy at most one core,
/// one place in the history's queue of reads, and one of the permits for searches.
pub(crate) async fn generate<T: Send + 'static>(
    app: &AppState,
    query: &Query,
    render: fn(&Report) -> T,
) -> Result<T, Problem> {
    let handle = &app.handle;
    let request = Request::read(query, handle.clock.wall())?;
    // A selection that is too large is refused without waiting.
    request.select(handle, &handle.view.load())?;
    let turn = tokio::time::timeout(WAIT, Arc::clone(&app.reports).acquire_owned()).await;
    let busy = "the node is busy with other reports; try again later";
    let turn = turn.map_err(|_| unavailable(busy.to_owned()))?.ok();

    let search = Arc::clone(&app.searches).acquire_owned().await;
    let view = handle.view.load_full();
    let rows: Arc<[_]> = request.select(handle, &view)?.into();
    let inputs = (Arc::clone(handle), Arc::clone(&view), Arc::clone(&rows));
    let mut draft = blocking(move || {
        let (_search, (handle, view, rows)) = (search, inputs);
        Draft::new(request, (handle, view), &rows, turn)
    })
    .await?;
    for rows in rows.chunks(CHUNK) {
        let batch = Vec::from_iter(rows);
        let response = handle.recall((&view, &batch), draft.plan.slices()).await;
        let rows = rows.to_vec();
        draft = blocking(move || draft.add(&rows, response)).await?;
    }
    blocking(move || Ok(render(&draft.finish()))).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|why| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, why.to_string()))?
}
