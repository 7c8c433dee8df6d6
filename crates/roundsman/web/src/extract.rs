//! Extractors for the checks that most handlers share. They run in the order of the arguments.

use std::error::Error as _;
use std::ops::Deref;
use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use base::Duration;
use config::Token;
use http_body_util::LengthLimitError;
use serde::de::DeserializeOwned;
use service::Parameters;
use service::access::author;
use service::access::tokens::Tokens;
use service::edits::{Author, Editor};

use crate::caller::Caller;
use crate::problem::Problem;
use crate::state::AppState;

const BODY_MAX: usize = 64 << 10;
const BODY_WAIT: Duration = Duration::from_secs(10);

pub(crate) type App = State<Arc<AppState>>;

/// A caller with a token. The middleware has already checked its role.
pub(crate) struct Authorized {
    token: Token,
    caller: Caller,
}

impl Authorized {
    /// The author to record for a write. `given` is the name in the request, and may be empty.
    pub(crate) fn author(&self, handle: &NodeHandle, given: &str) -> String {
        author(&Tokens::of(handle), &self.token, given)
    }

    pub(crate) fn role(&self) -> config::Role {
        self.caller.role()
    }

    pub(crate) fn as_author(&self, handle: &NodeHandle) -> Author {
        self.caller.as_author(self.author(handle, ""))
    }

    /// Waits for other edits to end.
    pub(crate) async fn edit(&self, app: &AppState) -> Editor {
        Editor::begin(app, self.as_author(&app.handle)).await
    }
}

/// The decoded path parameter, which must be UTF-8.
pub(crate) struct Name(pub(crate) String);

/// The permanent name of the target whose name or title is the path parameter, or else that parameter.
pub(crate) struct TargetName(pub(crate) String);

/// The parameters in the query string, with the audience of the request.
#[derive(Clone, Debug)]
pub(crate) struct Query(pub(crate) Parameters);

pub(crate) struct NoQuery;

impl Deref for Query {
    type Target = Parameters;

    fn deref(&self) -> &Parameters {
        &self.0
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        let audience = parts.extensions.get().copied().unwrap_or_default();
        let parameters = Parameters::read(parts.uri.query().unwrap_or_default());
        Ok(Self(parameters.by(audience)))
    }
}

impl FromRequestParts<Arc<AppState>> for Authorized {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<AppState>) -> Result<Self, Problem> {
        let caller: Caller = parts.extensions.get().cloned().unwrap_or_default();
        let missing = || Problem::new(StatusCode::FORBIDDEN, "this request requires a token");
        let token = caller.token.clone().ok_or_else(missing)?;
        Ok(Self { token, caller })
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

impl FromRequestParts<Arc<AppState>> for TargetName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, Problem> {
        let Name(text) = Name::from_request_parts(parts, app).await?;
        Ok(Self(app.handle.view().name_of(&text).to_owned()))
    }
}

impl<S: Sync> FromRequestParts<S> for NoQuery {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let query = Parameters::read(parts.uri.query().unwrap_or_default());
        query.allow(&[], &[])?;
        Ok(Self)
    }
}

pub(crate) async fn read_body(body: Body) -> Result<String, Problem> {
    read_limited(body, BODY_MAX).await
}

/// `what` names the body in the error.
pub(crate) async fn read_json<T: DeserializeOwned>(body: Body, what: &str) -> Result<T, Problem> {
    serde_json::from_str(&read_body(body).await?)
        .map_err(|why| Problem::bad_request(format!("invalid {what}: {why}")))
}

pub(crate) async fn read_limited(body: Body, limit: usize) -> Result<String, Problem> {
    read_large_body(body, limit, BODY_WAIT).await
}

/// Reads a body of up to `limit` bytes.
pub(crate) async fn read_large_body(
    body: Body,
    limit: usize,
    timeout: Duration,
) -> Result<String, Problem> {
    let too_slow = |_| {
        Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            format!(
                "timed out after {} s while reading the body",
                timeout.as_secs()
            ),
        )
    };

    let bytes = tokio::time::timeout(timeout, to_bytes(body, limit))
        .await
        .map_err(too_slow)?
        .map_err(|why| unreadable(&why, limit))?;
    String::from_utf8(bytes.into())
        .map_err(|_| Problem::bad_request("the body is not JSON: it is not UTF-8"))
}

/// Returns the problem for a body that could not be read within `limit` bytes.
fn unreadable(error: &axum::Error, limit: usize) -> Problem {
    let cause = error.source();
    if cause.is_some_and(|cause| cause.is::<LengthLimitError>()) {
        let detail = format!("the body is too large (limit: {} KiB)", limit >> 10);
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    } else {
        Problem::bad_request("the body ended early")
    }
}
