//! The routes that drain a node, or remove a member from the cluster.

use api::Accepted;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use service::edits::membership::{self, MembershipChange};

use crate::extract::{App, Authorized, Name, NoQuery};
use crate::problem::Problem;

/// `POST /v1/drain`.
pub(crate) async fn drain(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    Ok(accepted(membership::drain(&app.handle).await?))
}

/// `POST /v1/leave`.
pub(crate) async fn leave(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    Ok(accepted(membership::leave(&app.handle).await?))
}

/// `POST /v1/members/{name}/forget`.
pub(crate) async fn forget(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<Response, Problem> {
    Ok(accepted(membership::forget(&app.handle, &name).await?))
}

fn accepted(change: MembershipChange) -> Response {
    let status = change.name().into();
    (StatusCode::ACCEPTED, Json(Accepted { status })).into_response()
}
