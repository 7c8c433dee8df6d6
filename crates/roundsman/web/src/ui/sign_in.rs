//! `/sign-in` and `/sign-out`, and the start of a session.

pub(super) mod account;
pub(super) mod invitation;
pub(crate) mod kept;
pub(super) mod oidc;
mod password;

use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use config::Token;
use config_reader::Remedy;
use maud::{Html, html};
use net::text::encode_segment;
use service::access::keys;
use service::access::links::{Kind, Link};
use service::access::named::for_browsers;
use service::access::passwords::{self, devices};
use service::access::tokens::Tokens;

use super::access::permissions;
use super::common::form::Field;
use super::common::password::{self as password_fields, PASSWORD, USERNAME};
use super::common::{format, parts};
use super::{Form, Viewer};
use crate::caller::address::ClientAddress;
use crate::caller::cookies::{Scope, YEAR_SECONDS};
use crate::caller::session::{Proof, Session};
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

async fn redeem(viewer: &Viewer, headers: &HeaderMap, kind: Kind, code: &str) -> Response {
    let redeemed = async {
        let link = Link::verify(&viewer.app.handle, kind, code)?;
        let proof = proof_of(&link);
        link.redeem(&viewer.app).await.map(|token| (token, proof))
    };
    match redeemed.await {
        Ok((token, proof)) => start(viewer, headers, &token, proof, "/").await,
        Err(error) => unusable(viewer, kind, code, &error.into()),
    }
}

fn proof_of(link: &Link) -> Proof {
    if link.allows_password() {
        Proof::Link {
            id: link.id(),
            issued: link.issued_at(),
        }
    } else {
        Proof::Indirect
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
        event = "sign_in_failed",
        why,
        "sign-in with an unusable link"
    );

    let remedy = match (problem.status(), kind) {
        (StatusCode::GONE | StatusCode::BAD_REQUEST, Kind::SignIn) => {
            "; get a new one as shown below"
        }
        (StatusCode::GONE | StatusCode::BAD_REQUEST, Kind::Invitation) => {
            "; sign in with your password, or ask an administrator for a new invitation"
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
    let path = next.and_then(Uri::path_and_query);
    let path = path.map_or("", |path| path.as_str());
    if let Some(token) = &viewer.caller.token {
        return lacks_role(viewer, token, problem, path);
    }

    let mut form = Form::default();
    form.set("next", path);
    if next.is_none() {
        form.fail("", reason(viewer, problem));
    }
    let page = page(viewer, problem.status(), &form);
    (AppendHeaders(problem.header()), page).into_response()
}

fn lacks_role(viewer: &Viewer, token: &Token, problem: &Problem, next: &str) -> Response {
    let content = html! {
        p { "You are signed in as " b { (viewer.author()) } ", with the role " b { (token.role.name()) } ": " (permissions(token.role)) "." }
        p { a href="/" { "All targets" } " · " a href=(link(next)) { "Sign in as someone else" } }
    };
    let title = format::sentence(problem.detail());
    viewer.page(problem.status(), title.trim_end_matches('.'), &content)
}

/// Why a request was refused. The API's text for a missing token is about headers.
fn reason<'a>(viewer: &Viewer, problem: &'a Problem) -> &'a str {
    match viewer.caller.token {
        Some(_) => problem.detail(),
        None => "nothing was changed, because you are not signed in",
    }
}

/// `POST /sign-in`.
pub(super) async fn submit(
    viewer: Viewer,
    headers: HeaderMap,
    ClientAddress(address): ClientAddress,
    mut form: Form,
) -> Response {
    // A password manager fills a saved token or key into the field for the password.
    let is_password_form = form.get(TOKEN.name).is_empty() && form.has(PASSWORD);
    let given = form.get(if is_password_form {
        PASSWORD
    } else {
        TOKEN.name
    });

    let tokens = Tokens::of(&viewer.app.handle);
    let by_token = tokens.find_signer(given).map(|token| (token, Proof::Token));
    let by_key = || Some((keys::signer(&tokens, given)?, Proof::Person));
    if let Some((token, proof)) = by_token.or_else(by_key) {
        let token = for_browsers(&viewer.app.handle, token).await;
        return start(&viewer, &headers, &token, proof, next_path(&form)).await;
    }

    if is_password_form {
        return password::submit(&viewer, &headers, address, form).await;
    }

    tracing::info!(event = "sign_in_failed", "sign-in with an invalid token");
    form.fail(TOKEN.name, "this node has no such token");
    page(&viewer, form.status(), &form)
}

/// The path to which a form leads after it has succeeded.
fn next_path(form: &Form) -> &str {
    let next = form.get("next");
    if is_local(next) { next } else { "/" }
}

async fn start(
    viewer: &Viewer,
    headers: &HeaderMap,
    token: &Token,
    proof: Proof,
    next: &str,
) -> Response {
    let cookie = Session::start(token, proof, &viewer.app.handle, headers);
    let name = &*token.name;
    tracing::info!(event = "signed_in", name, "signed in to the web UI");

    let response = enter(viewer, headers, cookie, next).await;
    let device = device_cookie(viewer, headers, token);
    with_cookies(Vec::from_iter(device), response)
}

/// The `Set-Cookie` value that marks a browser as known to the holder of `token`. It outlasts the session.
fn device_cookie(viewer: &Viewer, headers: &HeaderMap, token: &Token) -> Option<String> {
    let handle = &*viewer.app.handle;
    let cookie = devices::issue(&Tokens::of(handle), token)?;
    let scope = Scope::of(handle, headers);
    Some(scope.set(&cookie.name, &cookie.value, Some(YEAR_SECONDS)))
}

/// Replaces the browser's sessions with the one in `cookie`, and goes on to the path `next`.
async fn enter(viewer: &Viewer, headers: &HeaderMap, cookie: String, next: &str) -> Response {
    // A full disk must not keep anyone from signing in.
    let (mut cookies, _) = end_sessions(viewer, headers).await;
    cookies.push(cookie);
    with_cookies(cookies, viewer.redirect(next))
}

/// `POST /sign-out`.
pub(super) async fn sign_out(viewer: Viewer, headers: HeaderMap) -> Response {
    let (cookies, failure) = end_sessions(&viewer, &headers).await;
    let Some(error) = failure else {
        return with_cookies(cookies, viewer.redirect("/sign-in"));
    };

    let text = format!(
        "This browser is signed out, but a copy of its cookie may still work. {}",
        format::sentence(error.detail())
    );
    let status = Problem::from(error).status();
    let page = viewer.message(status, "The sign-out could not be stored", &text);
    with_cookies(cookies, page)
}

/// Ends the browser's sessions. Returns the `Set-Cookie` values that remove them, and why one is still valid.
async fn end_sessions(
    viewer: &Viewer,
    headers: &HeaderMap,
) -> (Vec<String>, Option<service::Error>) {
    let handle = &viewer.app.handle;
    let mut cookies = Vec::new();
    let mut failure = None;
    for session in Session::all(handle, headers) {
        cookies.extend(session.removal(handle, headers));
        failure = session.end(handle).await.err().or(failure);
    }
    (cookies, failure)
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
    let next = html! { input type="hidden" name="next" value=(form.get("next")); };

    let with_password = html! {
        (next)
        (password_fields::current(form))
        p.buttons { button.primary[!has_oidc] #sign-in { "Sign in" } }
    };
    let with_token = html! {
        (next)
        (form.password(TOKEN))
        p.buttons { button #use-token { "Sign in with the token" } }
    };
    let finds_token =
        tokens.settings.allows_generated_token() || viewer.app.handle.token_file().is_some();
    let command = if finds_token {
        "roundsman sign-in"
    } else {
        "roundsman sign-in --token-file FILE"
    };
    // Until someone has a password, the other ways are the only ones.
    let shows_all = !has_oidc && !passwords::is_any_set(&tokens);

    let content = html! {
        (form.alert())
        @if !has_oidc && tokens.signers().next().is_none() {
            p { "This node has no token. Set api.token_file in its config." (viewer.steps(Remedy::AddToFile)) }
        } @else {
            section.way { (viewer.form("/sign-in", &with_password)) }
            @if has_oidc { section.way { (oidc::button(viewer, form.get("next"))) } }
            @if !has_oidc {
                details.way #with-link open[shows_all || form.get(USERNAME).is_empty() && !form.is_valid()] {
                    summary { "No password, or forgot it?" }
                    (with_link(command))
                }
            }
            details.way #with-token open[shows_all || form.invalid(TOKEN.name).is_some()] {
                summary { "Use a token instead" }
                (viewer.form("/sign-in", &with_token))
            }
        }
    };
    viewer.page(status, "Sign in", &content)
}

fn with_link(command: &str) -> Html {
    html! {
        p { "Ask an administrator for an invitation. Or run this on the node's machine, and open the link that it prints:" }
        (parts::copyable("Copy", command))
        p.quiet {
            "For a container, begin with " code { "docker exec CONTAINER /roundsman" }
            ". A browser that is signed in can also get a link, on its account page."
        }
    }
}
