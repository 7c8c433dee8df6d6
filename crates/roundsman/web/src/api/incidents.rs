//! `/v1/incidents`: the stored incidents with their notes and exclusions.

use std::sync::Arc;

use api::{IncidentExclusionDraft, IncidentNoteDraft, Incidents};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use health::journal::Selection;
use net::text::parse_rfc3339;
use service::Parameters;
use service::incidents::notes::incident;
use service::incidents::{LIMIT_MAX, Part, find, parse_cursor, parse_kind};

use super::JsonResult;
use crate::caller::Caller;
use crate::extract::{App, Authorized, Name, NoQuery, Query, read_json};
use crate::problem::Problem;

const LIMIT: usize = 100;

/// `PUT /v1/incidents/{name}/note`.
pub(super) async fn put(
    State(app): App,
    Extension(caller): Extension<Caller>,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
    body: Body,
) -> Result<StatusCode, Problem> {
    let IncidentNoteDraft { text } = read_json(body, "note").await?;
    let incident = incident(&app, &caller, &id).await?;
    token.edit(&app).await.set_note(&incident, &text).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /v1/incidents/{name}/exclusion`.
pub(super) async fn exclude(
    State(app): App,
    Extension(caller): Extension<Caller>,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
    body: Body,
) -> Result<StatusCode, Problem> {
    let IncidentExclusionDraft { reason } = read_json(body, "exclusion").await?;
    let incident = incident(&app, &caller, &id).await?;
    token.edit(&app).await.exclude(&incident, &reason).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `DELETE /v1/incidents/{name}/exclusion`.
pub(super) async fn count_again(
    State(app): App,
    Extension(caller): Extension<Caller>,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    let incident = incident(&app, &caller, &id).await?;
    token.edit(&app).await.count_again(&incident).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /v1/incidents`.
pub(super) async fn list(
    State(app): App,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> JsonResult<Incidents> {
    query.allow(&["target", "kind", "since", "until", "after", "limit"], &[])?;
    Ok(Json(
        find(&app, &caller, selection(&query)?, Part::All).await?,
    ))
}

fn selection(query: &Parameters) -> Result<Selection, Problem> {
    let expected = "an RFC 3339 time such as 2026-01-31T12:00:00Z";
    let limit = |text: &str| text.parse().ok().filter(|n| (1..=LIMIT_MAX).contains(n));
    Ok(Selection {
        kind: parse_kind(query)?,
        target: query.get("target").map(Arc::from),
        since: query.parse("since", expected, parse_rfc3339)?,
        until: query.parse("until", expected, parse_rfc3339)?,
        after: query.parse("after", "the value of 'next' in a response", parse_cursor)?,
        has_ended: false,
        limit: (query.parse("limit", "a number from 1 to 1000", limit)?).unwrap_or(LIMIT),
    })
}
