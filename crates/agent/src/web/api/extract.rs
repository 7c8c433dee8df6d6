//! Extractors for the checks that most handlers share. They run in the order of the arguments.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;

use super::writes::authorize;
use super::{AppState, Problem, Query};

/// The state shared by all handlers.
pub(crate) type App = State<Arc<AppState>>;

/// Requires the write token.
pub(super) struct Authorized;

/// The decoded path parameter, which must be UTF-8.
pub(crate) struct Name(pub(crate) String);

/// Rejects any query parameter.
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
