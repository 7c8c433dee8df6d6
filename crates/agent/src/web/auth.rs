//! The middleware that authorizes every request. The tables of routes give their roles.
//!
//! A bearer token is valid everywhere. A browser attaches Basic credentials and cookies by itself,
//! so the former authorize only reads, and the latter only reads and the web UI's own forms.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use config::Role;

use super::api::access::{Caller, bearer_token, is_cross_site, tokens};
use super::api::published::public_name;
use super::api::{AppState, Problem};
use super::ui::{self, Form, Viewer};
use super::{accepts_html, loading};
use crate::handle::{NodeHandle, Settings};

/// The route that a request has matched, with the role that it requires.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    Api(&'static str, Option<Role>),
    Page(Option<Role>),
    /// An unknown path or method.
    Unknown,
}

pub(super) async fn admit(
    State((app, route)): State<(Arc<AppState>, Route)>,
    mut request: Request,
    next: Next,
) -> Response {
    let settings = app.handle.settings.load_full();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let accepts_session = match route {
        Route::Page(_) => true,
        // Any link could start a probe.
        Route::Api("/probe", _) => false,
        Route::Api(_, role) => is_read && role <= Some(Role::Read),
        Route::Unknown => is_read,
    };
    let mut caller = Caller::of(&settings, request.headers());
    if accepts_session && caller.token.is_none() {
        caller = caller.with(app.sessions.find(&app.handle, request.headers()));
    }
    let viewer = Viewer { app, caller };
    let is_page = accepts_html(&request) && !matches!(route, Route::Api(..));
    let role = required(&viewer.app.handle, route, &request);
    if let Some(role) = role.filter(|role| !viewer.may(*role)) {
        let problem = refusal(&settings, &viewer.caller, role, request.headers());
        return match is_page {
            true => ui::refused(&viewer, &problem, is_read.then(|| request.uri())),
            false => problem.into_response(),
        };
    }
    if matches!(route, Route::Page(_)) && !is_read {
        request = match check_form(&viewer, role, request).await {
            Ok(request) => request,
            Err(problem) => return viewer.error(&problem),
        };
    }
    request.extensions_mut().insert(viewer.caller.clone());
    loading::gate(&viewer, request, next).await
}

fn required(handle: &NodeHandle, route: Route, request: &Request) -> Option<Role> {
    let (Route::Api(_, role) | Route::Page(role)) = route else {
        return Some(Role::Read);
    };
    let is_open = is_public_file(handle, request.uri().path());
    role.filter(|role| *role > Role::Read || !is_open)
}

/// Whether `path` is an asset or the badge of a public target.
pub(super) fn is_public_file(handle: &NodeHandle, path: &str) -> bool {
    let is_public_badge = badge_of(path).is_some_and(|name| {
        let view = handle.view.load();
        view.get(&name)
            .is_some_and(|row| public_name(&handle.status_page.load(), row).is_some())
    });
    is_public_badge || ui::is_asset(path)
}

fn badge_of(path: &str) -> Option<String> {
    let name = path
        .strip_prefix("/v1/targets/")?
        .strip_suffix("/badge.svg")?;
    let name = percent_encoding::percent_decode_str(name).decode_utf8();
    name.ok().map(std::borrow::Cow::into_owned)
}

/// Rejects a form that another site has submitted. This is done here so that no handler can omit it.
async fn check_form(
    viewer: &Viewer,
    role: Option<Role>,
    request: Request,
) -> Result<Request, Problem> {
    let forbidden = |detail| Err(Problem::new(StatusCode::FORBIDDEN, detail));
    if is_cross_site(&viewer.app.handle.settings.load(), request.headers()) {
        return forbidden(
            "the form was submitted from another site; if the node is behind a proxy, set api.url \
             to the address in your browser",
        );
    }
    let Some(session) = viewer.caller.session.as_ref().filter(|_| role.is_some()) else {
        return Ok(request);
    };
    let (parts, body) = request.into_parts();
    let text = Form::read_body(body).await?;
    if !session.is_form_token(Form::parse(&text).get(Form::TOKEN)) {
        return forbidden("the form does not belong to this session; reload the page and retry");
    }
    Ok(Request::from_parts(parts, Body::from(text)))
}

fn refusal(settings: &Settings, caller: &Caller, role: Role, headers: &HeaderMap) -> Problem {
    const BEARER: &str = "Bearer realm=\"roundsman\"";
    let forbidden = |detail: &str| Problem::new(StatusCode::FORBIDDEN, detail);
    let unauthorized = |detail: &str, challenge| {
        Problem::new(StatusCode::UNAUTHORIZED, detail).with("www-authenticate", challenge)
    };
    let has_basic = (settings.readers.as_ref()).is_some_and(|readers| readers.basic.is_some());
    match &caller.token {
        Some(token) => forbidden(&format!(
            "this request requires the role '{}', but the token '{}' has the role '{}'",
            role.name(),
            token.name,
            token.role.name()
        )),
        None if role == Role::Read && has_basic => unauthorized(
            "reads require basic authentication or a token",
            "Basic realm=\"roundsman\", charset=\"UTF-8\"",
        ),
        None if role == Role::Read => unauthorized(
            "reads require the header 'Authorization: Bearer TOKEN'",
            BEARER,
        ),
        None if tokens(settings).next().is_none() => forbidden(
            "writes are disabled because no token is configured; set api.token_file in the config",
        ),
        None if bearer_token(headers).is_some() => unauthorized("invalid token", BEARER),
        None => unauthorized(
            "writes require the node's token in the header 'Authorization: Bearer TOKEN'",
            BEARER,
        ),
    }
}
