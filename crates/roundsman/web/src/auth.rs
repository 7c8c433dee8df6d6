//! The middleware that authorizes every request. The tables of routes give their roles.
//!
//! A bearer token is valid everywhere. A browser attaches Basic credentials and cookies by itself,
//! so the former authorize only reads, and the latter only reads and the web UI's own forms.

mod hints;

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::access::Reads;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use config::Role;
use config::status_page::Access;
use config_reader::{Remedy, message};
use service::access::tokens::Tokens;
use service::published::public_name;

use super::ui::{self, Form, Viewer, kept};
use super::{accepts_html, loading, once};
use crate::caller::session::{Session, session_cookies};
use crate::caller::{BEARER, Caller, bearer_token, is_cross_site, lacks_role};
use crate::once::BodySize;
use crate::problem::{self, Problem};
use crate::state::AppState;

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
    // The order matters: a node that lacks no items has all its tokens and settings.
    let is_early = app.handle.may_lack_items();
    let is_undecided = app.handle.reads() == Reads::Undecided;
    let is_catching_up = app.handle.is_catching_up();
    let tokens = Tokens::of(&app.handle);
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let accepts_session = match route {
        Route::Page(_) => true,
        // Any link could start a probe.
        Route::Api("/probe", _) => false,
        Route::Api(_, role) => is_read && role <= Some(Role::Read),
        Route::Unknown => is_read,
    };
    let mut caller = Caller::of(&tokens, request.headers());
    // A session may have ended, or a token may have been revoked, while this node was down.
    if accepts_session && caller.token.is_none() && !is_early {
        caller = caller.with(Session::find(&app.handle, request.headers()));
    }
    let may_be_revoked = |token| is_catching_up && tokens.depends_on_peers(token);
    if caller.token.as_ref().is_some_and(may_be_revoked) {
        if !matches!(route, Route::Api("/healthz" | "/-/healthy" | "/readyz", _)) {
            return problem::retry();
        }
        caller = caller.with(None);
    }

    let viewer = Viewer::new(app, caller, request.method(), request.uri());
    let is_page = accepts_html(&request) && !matches!(route, Route::Api(..));
    let role = required(&viewer.app.handle, route, &request);
    let is_form = matches!(route, Route::Page(_)) && !is_read;
    let url = viewer.app.handle.url();
    let mut is_foreign = is_form && is_cross_site(url.as_deref(), request.headers());
    if is_foreign {
        let is_correction;
        (request, is_correction) = ui::corrects_address(&viewer, request).await;
        is_foreign = !is_correction;
    }

    let mut refused = None;
    if let Some(role) = role.filter(|role| !viewer.may(*role)) {
        let may_be_admitted = is_undecided && role == Role::Read
            || is_early && viewer.caller.token.is_none() && may_be_known_later(&tokens, &request);
        if may_be_admitted {
            return loading::undecided(&viewer, &request);
        }
        let problem = refusal(&tokens, &viewer.caller, role, is_page, request.headers());
        if !is_page {
            return hints::add(&viewer.app.handle, &viewer.caller, problem.into_response());
        }
        if !is_form || is_foreign {
            return ui::refused(&viewer, &problem, is_read.then(|| request.uri()));
        }
        refused = Some(problem);
    }

    if is_foreign {
        let detail = message!("the form was submitted from another site").with_advice(
            "if the node is behind a proxy, enter the address in your browser as the public \
             address on the Access page, or as api.url",
        );
        return viewer.error(Problem::new(StatusCode::FORBIDDEN, detail));
    }

    let mut body_size = BodySize::Unchecked;
    if is_form && role.is_some() {
        request = match check_form(&viewer, refused, request).await {
            Ok(request) => request,
            Err(page) => return *page,
        };
        body_size = BodySize::Checked;
    }

    request.extensions_mut().insert(viewer.caller.audience());
    request.extensions_mut().insert(viewer.caller.clone());
    if is_form {
        return once::run(viewer, body_size, request, next).await;
    }

    let session = viewer.caller.session.as_ref();
    let session = session.filter(|_| is_read && role.is_some());
    let renewal = session.and_then(|it| it.renewal(&viewer.app.handle, request.headers()));
    let response = loading::gate(&viewer, request, next).await;
    let response = hints::add(&viewer.app.handle, &viewer.caller, response);
    renew(response, renewal)
}

fn renew(mut response: Response, cookie: Option<String>) -> Response {
    // A shared cache must not keep the cookie.
    let headers = response.headers_mut();
    let cookie = cookie.filter(|_| !headers.contains_key(header::CACHE_CONTROL));
    if let Some(Ok(cookie)) = cookie.map(HeaderValue::try_from) {
        headers.append(header::SET_COOKIE, cookie);
    }
    response
}

/// Whether the request may have a token that the node has yet to read from its disk or its peers.
fn may_be_known_later(tokens: &Tokens, request: &Request) -> bool {
    let headers = request.headers();
    let has_session = session_cookies(headers).next().is_some();
    has_session || bearer_token(headers).is_some() || tokens.all().next().is_none()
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
        let view = handle.view();
        view.resolve(&name)
            .is_some_and(|row| public_name(&handle.status_page(), row).is_some())
    });
    let is_open = || handle.status_page().access == Access::Open;
    is_public_badge && is_open() || ui::is_asset(path)
}

fn badge_of(path: &str) -> Option<String> {
    let name = path
        .strip_prefix("/v1/targets/")?
        .strip_suffix("/badge.svg")?;
    let name = percent_encoding::percent_decode_str(name).decode_utf8();
    name.ok().map(std::borrow::Cow::into_owned)
}

/// Checks the form token here, so that no handler can omit it. A form that fails the check, or that is
/// already `refused`, gets a page that keeps its input.
async fn check_form(
    viewer: &Viewer,
    refused: Option<Problem>,
    request: Request,
) -> Result<Request, Box<Response>> {
    let error = |problem| Box::new(viewer.error(&problem));
    let request = ui::unpack(viewer, refused.is_none(), request).await;
    let (parts, body) = request.map_err(error)?.into_parts();
    let text = Form::read_body(body).await.map_err(error)?;
    let form = Form::parse(&text);
    let restored = kept::restore(&parts, &form).map_err(error)?;
    let session = viewer.caller.session.as_ref();
    let is_own = session.is_none_or(|it| it.is_form_token(form.get(Form::TOKEN)));
    let outdated = (!is_own && restored.is_none()).then(|| {
        let detail = "nothing was changed, because the form belongs to an earlier session";
        Problem::new(StatusCode::FORBIDDEN, detail)
    });
    let text = restored.unwrap_or(text);
    let Some(problem) = refused.or(outdated) else {
        return Ok(Request::from_parts(parts, Body::from(text)));
    };

    let earlier = once::earlier_reply(viewer, &parts.uri, text.as_bytes()).await;
    let page = earlier.unwrap_or_else(|| kept::page(viewer, &problem, &parts, &text));
    Err(Box::new(page))
}

fn refusal(
    tokens: &Tokens,
    caller: &Caller,
    role: Role,
    is_page: bool,
    headers: &HeaderMap,
) -> Problem {
    let unauthorized = |detail: &str, challenge| {
        Problem::new(StatusCode::UNAUTHORIZED, detail).with("www-authenticate", challenge)
    };

    let has_basic = (tokens.settings.readers.as_ref()).is_some_and(|it| it.basic.is_some());
    // The browser's password dialog would hide the button for single sign-on.
    let asks_basic = has_basic && !(is_page && tokens.settings.oidc.is_some());
    match &caller.token {
        Some(_) if is_page => {
            let allowed = match role {
                Role::Admin => "administrators",
                Role::Read | Role::Operate => "operators and administrators",
            };
            Problem::new(StatusCode::FORBIDDEN, format!("only {allowed} can do this"))
        }
        Some(token) => lacks_role(token, role),
        None if role == Role::Read && asks_basic => unauthorized(
            "reads require basic authentication or a token",
            "Basic realm=\"roundsman\", charset=\"UTF-8\"",
        ),
        None if role == Role::Read && bearer_token(headers).is_none() => unauthorized(
            "reads require the header 'Authorization: Bearer TOKEN'; create a token with the role 'read' \
             on the Access page of the web UI",
            BEARER,
        ),
        None if role > Role::Read && tokens.all().next().is_none() => Problem::new(
            StatusCode::FORBIDDEN,
            "writes are disabled because the node has no token; set api.token_file in the config, \
             because another member has disabled the generated token",
        )
        .with_remedy(Remedy::AddToFile),
        None if bearer_token(headers).is_some() => unauthorized(
            "invalid token; create one on the Access page of the web UI",
            BEARER,
        ),
        None => unauthorized(
            "writes require the node's token in the header 'Authorization: Bearer TOKEN'",
            BEARER,
        ),
    }
}
