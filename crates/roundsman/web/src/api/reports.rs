//! `/v1/report`.

mod spreadsheet;

use api::Report;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use service::reports::generate;
use service::reports::request::{DefaultMonth, Request};

use crate::caller::Caller;
use crate::extract::{App, Query};
use crate::problem::Problem;

/// `GET /v1/report`.
pub(super) async fn get(
    State(app): App,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Result<Response, Problem> {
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
    Ok(generate(&app, &caller, &query, DefaultMonth::Previous, render).await?)
}
