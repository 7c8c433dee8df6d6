//! `/sign-in`, `/invitation` and `/sign-out`.

pub(super) mod account;
pub(crate) mod kept;
pub(super) mod oidc;

use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use config::Token;
use config_reader::Remedy;
use maud::{Markup, html};
use net::text::encode_segment;
use service::access::keys;
use service::access::links::{Kind, Link};
use service::access::named::for_browsers;
use service::access::tokens::Tokens;

use super::common::form::Field;
use super::common::parts;
use super::{Form, Viewer, access};
use crate::caller::session::{Lifetime, Session};
use crate::extract::Query;
use crate::problem::Problem;

const TOKEN: Field = Field::new(
    "token",
    "Token or sign-in key",
    "",
    "From your password manager, an administrator, or the node's token file.",
);

/// A link to the sign-in page, which then returns to the path `next`.
pub(super) fn link(next: &str) -> String {
    format!("/sign-in?next={}", encode_segment(next))
}

/// `GET /sign-in`, which is a sign-in link if it has a code.
pub(super) async fn show(
    viewer: Viewer,
    method: Method,
    headers: HeaderMap,
    query: Query,
) -> Response {
    // A link checker must not use the link up.
    if let Some(code) = query.get("code").filter(|_| method == Method::GET) {
        return redeem(&viewer, &headers, Kind::SignIn, code).await;
    }
    let mut form = Form::default();
    form.set("next", query.get("next").unwrap_or_default());
    page(&viewer, StatusCode::OK, &form)
}

/// `GET /invitation`.
pub(super) async fn invitation(viewer: Viewer, query: Query) -> Response {
    let code = query.get("code").unwrap_or_default();
    let token = match Link::verify(&viewer.app.handle, Kind::Invitation, code) {
        Ok(link) => link.token,
        Err(error) => return unusable(&viewer, Kind::Invitation, code, &error.into()),
    };
    let fields = html! {
        input type="hidden" name="code" value=(code);
        p.buttons { button.primary #accept { "Sign in as " (token.name) } }
    };
    let content = html! {
        p {
            "This invitation signs this browser in with the role " b { (token.role.name()) } ": "
            (access::permissions(token.role)) "."
        }
        @if let Some(session) = &viewer.caller.session {
            p.why.unknown {
                "You are signed in as " b { (session.token.name) } ". Accepting ends that session, and nobody else can use the invitation."
            }
        }
        (viewer.form("/invitation", &fields))
    };
    viewer.page(StatusCode::OK, "You are invited to roundsman", &content)
}

/// `POST /invitation`.
pub(super) async fn accept(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    redeem(&viewer, &headers, Kind::Invitation, form.get("code")).await
}

async fn redeem(viewer: &Viewer, headers: &HeaderMap, kind: Kind, code: &str) -> Response {
    let token = async {
        let link = Link::verify(&viewer.app.handle, kind, code)?;
        link.redeem(&viewer.app).await
    };
    match token.await {
        Ok(token) if kind == Kind::Invitation => {
            let (next, cookie) = account::showing(viewer, headers, account::KEY);
            let response = start(viewer, headers, &token, Lifetime::Month, next);
            with_cookies(vec![cookie], response)
        }
        Ok(token) => start(viewer, headers, &token, Lifetime::Month, "/"),
        Err(error) => unusable(viewer, kind, code, &error.into()),
    }
}

fn unusable(viewer: &Viewer, kind: Kind, code: &str, problem: &Problem) -> Response {
    let tokens = Tokens::of(&viewer.app.handle);
    // People open a link again to return to the site.
    let has_role = Link::signed(&tokens, kind, code).is_some_and(|it| viewer.may(it.token.role));
    if problem.status() == StatusCode::GONE && viewer.caller.session.is_some() && has_role {
        return viewer.redirect("/");
    }

    let why = problem.detail();
    tracing::info!(
        target: "roundsman_agent::web::ui::sign_in", event = "sign_in_failed",
        why,
        "sign-in with an unusable link"
    );

    let remedy = match (problem.status(), kind) {
        (StatusCode::GONE | StatusCode::BAD_REQUEST, Kind::SignIn) => {
            "; get a new one as shown below"
        }
        (StatusCode::GONE | StatusCode::BAD_REQUEST, Kind::Invitation) => {
            "; use your sign-in key, or ask an administrator for a new invitation"
        }
        // Using a link is a write, but signing in with a token is not.
        (StatusCode::SERVICE_UNAVAILABLE, Kind::SignIn) if !viewer.app.handle.is_catching_up() => {
            if tokens.settings.allows_generated_token() {
                "; paste the content of the file 'token' in the data directory"
            } else {
                "; paste a token instead"
            }
        }
        _ => "",
    };

    let mut form = Form::default();
    form.fail("", format!("{why}{remedy}"));
    page(viewer, problem.status(), &form)
}

/// The page for a request that lacks a role. After signing in, the user returns to `next`.
pub(crate) fn refused(viewer: &Viewer, problem: &Problem, next: Option<&Uri>) -> Response {
    let mut form = Form::default();
    let path = next.and_then(Uri::path_and_query);
    form.set("next", path.map_or("", |path| path.as_str()));
    if viewer.caller.token.is_some() || next.is_none() {
        form.fail("", reason(viewer, problem));
    }
    let page = page(viewer, problem.status(), &form);
    (AppendHeaders(problem.header()), page).into_response()
}

/// Why a request was refused. The API's text for a missing token is about headers.
fn reason<'a>(viewer: &Viewer, problem: &'a Problem) -> &'a str {
    match viewer.caller.token {
        Some(_) => problem.detail(),
        None => "nothing was changed, because you are not signed in",
    }
}

/// `POST /sign-in`.
pub(super) async fn submit(viewer: Viewer, headers: HeaderMap, mut form: Form) -> Response {
    let tokens = Tokens::of(&viewer.app.handle);
    let given = form.get("token");
    let by_token = tokens.find_signer(given).map(|it| (it, Lifetime::Day));
    let by_key = || Some((keys::signer(&tokens, given)?, Lifetime::Month));
    let Some((token, lifetime)) = by_token.or_else(by_key) else {
        tracing::info!(target: "roundsman_agent::web::ui::sign_in", event = "sign_in_failed", "sign-in with an invalid token");
        form.fail("token", "this node has no such token");
        return page(&viewer, form.status(), &form);
    };
    let token = for_browsers(&viewer.app.handle, token).await;
    let next = Some(form.get("next")).filter(|next| is_local(next));
    start(&viewer, &headers, &token, lifetime, next.unwrap_or("/"))
}

fn start(
    viewer: &Viewer,
    headers: &HeaderMap,
    token: &Token,
    lifetime: Lifetime,
    next: &str,
) -> Response {
    let cookie = Session::start(token, lifetime, &viewer.app.handle, headers);
    let name = &*token.name;
    tracing::info!(target: "roundsman_agent::web::ui::sign_in", event = "signed_in", name, "signed in to the web UI");
    enter(viewer, headers, cookie, next)
}

/// Replaces the browser's sessions with the one in `cookie`, and goes on to the path `next`.
fn enter(viewer: &Viewer, headers: &HeaderMap, cookie: String, next: &str) -> Response {
    let mut cookies = viewer.app.sessions.end(&viewer.app.handle, headers);
    cookies.push(cookie);
    with_cookies(cookies, viewer.redirect(next))
}

/// `POST /sign-out`.
pub(super) async fn sign_out(viewer: Viewer, headers: HeaderMap) -> Response {
    let cookies = viewer.app.sessions.end(&viewer.app.handle, &headers);
    with_cookies(cookies, viewer.redirect("/sign-in"))
}

fn with_cookies(cookies: Vec<String>, response: Response) -> Response {
    let headers = cookies.into_iter().map(|it| (header::SET_COOKIE, it));
    (AppendHeaders(headers), response).into_response()
}

/// Whether `path` stays on this site. Browsers treat `\` as `/` and skip tabs and line breaks.
fn is_local(path: &str) -> bool {
    let is_plain = path.bytes().all(|b| b.is_ascii_graphic() && b != b'\\');
    is_plain && path.starts_with('/') && !path.starts_with("//")
}

fn page(viewer: &Viewer, status: StatusCode, form: &Form) -> Response {
    let tokens = Tokens::of(&viewer.app.handle);
    let has_oidc = tokens.settings.oidc.is_some();
    let fields = html! {
        input type="hidden" name="next" value=(form.get("next"));
        (form.password(TOKEN))
        p.buttons { button.primary[!has_oidc] { "Sign in" } }
    };
    let with_token = viewer.form("/sign-in", &fields);

    let content = html! {
        (form.alert())
        @if has_oidc {
            section.way { (oidc::button(viewer, form.get("next"))) }
            section.way { h2 { "Or use a token" } (with_token) }
        } @else if tokens.signers().next().is_none() {
            p { "This node has no token. Set api.token_file in its config." (viewer.steps(Remedy::AddToFile)) }
        } @else if !tokens.settings.allows_generated_token() {
            section.way { (with_token) }
            section.way { h2 { "Or use a link" } (with_link("roundsman sign-in --token-file FILE")) }
        } @else {
            section.way { (with_link("roundsman sign-in")) }
            section.way { h2 { "Or use a token" } (with_token) }
        }
    };
    viewer.page(status, "Sign in", &content)
}

fn with_link(command: &str) -> Markup {
    html! {
        p { "Run this on the node's machine, and open the link that it prints:" }
        (parts::copyable("Copy", command))
        p.quiet {
            "For a container, begin with " code { "docker exec CONTAINER /roundsman" }
            ". A browser that is signed in can also get a link, on its account page. Otherwise, ask an administrator for an invitation."
        }
    }
}
