//! Extractors for the checks that most handlers share. They run in the order of the arguments.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use base::Duration;

use super::access::authorize;
use super::{AppState, Problem, Query};

const BODY_MAX: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_secs(10);

pub(crate) type App = State<Arc<AppState>>;

/// Requires the write token.
pub(super) struct Authorized;

/// The decoded path parameter, which must be UTF-8.
pub(crate) struct Name(pub(crate) String);

pub(super) struct NoQuery;

impl FromRequestParts<Arc<AppState>> for Authorized {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, Problem> {
        authorize(&app.handle, &parts.headers).map(|()| Self)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::from_request_parts(parts, state).await;
        let Path(name) = path.map_err(|why| Problem::bad_request(why.body_text()))?;
        Ok(Self(name))
    }
}

impl<S: Sync> FromRequestParts<S> for NoQuery {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let query = Query::read(parts.uri.query().unwrap_or_default());
        query.allow(&[], &[]).map(|()| Self)
    }
}

pub(super) async fn read_body(body: Body) -> Result<String, Problem> {
    let too_slow = |_| {
        Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            "timed out after 10 s while reading the body",
        )
    };
    let bytes = tokio::time::timeout(BODY_WAIT, to_bytes(body, BODY_MAX))
        .await
        .map_err(too_slow)?
        .map_err(|why| {
            // axum names the limit only in the chain of sources.
            let is_length = std::error::Error::source(&why)
                .is_some_and(|s| s.to_string().contains("length limit"));
            if is_length {
                Problem::new(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    "the body is too large (limit: 64 KiB)",
                )
            } else {
                Problem::bad_request("the body ended early")
            }
        })?;
    String::from_utf8(bytes.into())
        .map_err(|_| Problem::bad_request("the body is not JSON: it is not UTF-8"))
}
