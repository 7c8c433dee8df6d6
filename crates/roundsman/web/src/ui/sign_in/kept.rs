//! Keeps the input of a form that was refused because of its session, so that it can be submitted again.
//!
//! Any field may be a secret, and the next request may reach another node. The page therefore
//! carries the input encrypted, with a key that is only in a cookie of that browser. The key also
//! takes the place of the form token, which the page cannot know before the user has signed in.

use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config_reader::message;
use maud::html;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use service::random::random;

use super::{reason, refused};
use crate::caller::cookies::Scope;
use crate::caller::cookies::cookies;
use crate::problem::Problem;
use crate::ui::common::format;
use crate::ui::common::password::{self, PASSWORD};
use crate::ui::{Form, Viewer};

const FIELD: &str = "kept_input";
const COOKIE: &str = "roundsman_input";

pub(crate) type Key = [u8; 32];

/// The page for a refused form. `body` is its input.
pub(crate) fn page(viewer: &Viewer, problem: &Problem, request: &Parts, body: &str) -> Response {
    let is_token = |pair: &str| matches!(pair.split('=').next(), Some("" | Form::TOKEN | Form::ID));
    if body.split('&').all(is_token) {
        // A button has no input to lose.
        return refused(viewer, problem, None);
    }

    if password::is_posted_to(request.uri.path()) && Form::parse(body).has(PASSWORD) {
        return without_password(viewer, problem);
    }

    // Other tabs may need the key that the browser already has.
    let key = key(&request.headers).unwrap_or_else(random);
    let action = action(request);
    let fields = html! {
        input type="hidden" name=(FIELD) value=(seal(&key, action, body));
        p.buttons { button.primary #again { "Submit again" } }
    };

    let content = html! {
        p.why.unknown role="alert" { (format::sentence(reason(viewer, problem))) }
        p {
            "This page keeps what you entered at " code { (request.uri.path()) } ". "
            @if viewer.caller.token.is_some() { "If you need another role, " a href="/sign-in" target="_blank" { "sign in" } }
            @else { a href="/sign-in" target="_blank" { "Sign in" } }
            " in a new tab, then return here."
        }
        (viewer.form(action, &fields))
    };

    let scope = Scope::of(&viewer.app.handle, &request.headers);
    let cookie = scope.set(COOKIE, &URL_SAFE_NO_PAD.encode(key), None);
    let page = viewer.page(problem.status(), "Your input is not saved yet", &content);
    let cookie = [(header::SET_COOKIE, cookie)];
    (AppendHeaders(problem.header()), cookie, page).into_response()
}

/// The page for a refused form with a person's password, which is never kept.
///
/// The second click of a double-click ends here if it reaches another node than the first.
fn without_password(viewer: &Viewer, problem: &Problem) -> Response {
    let mut form = Form::default();
    form.set("next", "/access/account");
    form.fail("", "the session of this form has ended; if you have just changed your password, sign in with the new one");

    let page = super::page(viewer, problem.status(), &form);
    (AppendHeaders(problem.header()), page).into_response()
}

/// The original input, if `form` comes from [`page`].
pub(crate) fn restore(request: &Parts, form: &Form) -> Result<Option<String>, Problem> {
    let sealed = form.get(FIELD);
    if sealed.is_empty() {
        return Ok(None);
    }
    let body = key(&request.headers).and_then(|key| open(&key, action(request), sealed));
    body.map(Some).ok_or_else(|| {
        let detail = message!("the input was kept for another browser")
            .with_advice("fill in the form again");
        Problem::new(StatusCode::FORBIDDEN, detail)
    })
}

fn action(request: &Parts) -> &str {
    request.uri.path_and_query().map_or("/", |it| it.as_str())
}

fn key(headers: &HeaderMap) -> Option<Key> {
    let (_, value) = cookies(headers).find(|(name, _)| *name == COOKIE)?;
    URL_SAFE_NO_PAD.decode(value).ok()?.try_into().ok()
}

fn cipher(key: &Key) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has 32 bytes"))
}

/// Encrypts `body` for a request to `action`.
pub(crate) fn seal(key: &Key, action: &str, body: &str) -> String {
    let nonce = random::<NONCE_LEN>();
    let mut bytes = body.as_bytes().to_vec();
    let unique = Nonce::assume_unique_for_key(nonce);
    let sealed = cipher(key).seal_in_place_append_tag(unique, Aad::from(action), &mut bytes);
    sealed.expect("a form is far below the cipher's limit");
    URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat())
}

pub(crate) fn open(key: &Key, action: &str, sealed: &str) -> Option<String> {
    let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let (nonce, rest) = bytes.split_first_chunk_mut()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let body = cipher(key).open_in_place(nonce, Aad::from(action), rest);
    String::from_utf8(body.ok()?.to_vec()).ok()
}
