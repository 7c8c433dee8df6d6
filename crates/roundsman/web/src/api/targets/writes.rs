//! The routes that create, replace and delete targets.

use agent::handle::NodeHandle;
use api::Written;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::Version;
use health::{Audience, Row};
use net::text::encode_target;
use service::edits::{self, targets::Defined};
use service::targets::{self, version};

use crate::extract::{App, Authorized, NoQuery, TargetName, read_body};
use crate::problem::Problem;

/// The header that carries a deletion's version, because that response has no body.
const VERSION: &str = "roundsman-version";

/// `PUT /v1/targets/{name}`.
pub(crate) async fn put(
    State(app): App,
    caller: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    let handle = &*app.handle;
    let body = read_body(body).await?;
    let (Defined { is_new, version }, warnings) =
        edits::targets::put(&app, caller.as_author(handle), &name, &body).await?;
    let status = if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let place = format!("/v1/targets/{}", encode_target(&name));
    let body = Json(written(handle, &name, version, warnings));
    Ok((status, [(header::LOCATION, place)], body).into_response())
}

/// The response to a write, which requires a token.
fn written(handle: &NodeHandle, name: &str, version: Version, warnings: Vec<String>) -> Written {
    let view = handle.view_owned();
    let row = view.get(name).map(Row::open);
    Written {
        version: version::token(handle, version).into(),
        target: row
            .map(|row| targets::of(handle, &row, handle.clock().now(), Audience::Authenticated)),
        warnings,
    }
}

/// `DELETE /v1/targets/{name}`.
pub(crate) async fn delete(
    State(app): App,
    caller: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
) -> Result<Response, Problem> {
    let author = caller.as_author(&app.handle);
    let version = edits::targets::delete(&app, author, &name).await?;
    let version = version::token(&app.handle, version);
    Ok((StatusCode::NO_CONTENT, [(VERSION, version)]).into_response())
}
