//! `/access/account`: lets a user sign in again, and on another device, without an administrator.
//!
//! A button redirects here with a cookie that asks for a new key or link. The page shows that once, and
//! removes the cookie, so that reloading it or going back reveals and repeats nothing.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use config::Token;
use maud::{Markup, html};
use service::access::keys;
use service::access::links::{self, Kind};

use super::{link, with_cookies};
use crate::caller;
use crate::caller::cookies::Scope;
use crate::caller::cookies::cookies;
use crate::ui::access::permissions;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

const PATH: &str = "/access/account";
const COOKIE: &str = "roundsman_show";
pub(super) const KEY: &str = "key";
const LINK: &str = "link";

/// The path of the page, and the cookie with which it shows a new `secret`.
pub(super) fn showing(
    viewer: &Viewer,
    headers: &HeaderMap,
    secret: &str,
) -> (&'static str, String) {
    let scope = Scope::of(&viewer.app.handle, headers);
    (PATH, scope.set(COOKIE, secret, Some(60)))
}

/// `POST /access/account`.
pub(crate) async fn request(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    let secret = if form.get("show") == KEY { KEY } else { LINK };
    let (path, cookie) = showing(&viewer, &headers, secret);
    with_cookies(vec![cookie], viewer.redirect(path))
}

/// `GET /access/account`.
pub(crate) async fn show(viewer: Viewer, headers: HeaderMap) -> Response {
    let Some(session) = &viewer.caller.session else {
        return viewer.redirect(&link(PATH));
    };
    let handle = &*viewer.app.handle;
    let token = &session.token;
    let shown = cookies(&headers).find(|it| it.0 == COOKIE).map(|it| it.1);

    let button = |secret: &str, label: &str| {
        let fields = html! {
            input type="hidden" name="show" value=(secret);
            p.buttons { button id={ "new-" (secret) } { (label) } }
        };
        viewer.form(PATH, &fields)
    };

    let content = html! {
        p { "You are signed in as " b { (token.name) } ", with the role " b { (token.role.name()) } ": " (permissions(token.role)) "." }
        @if session.is_sso() {
            p { "Use single sign-on to sign in again, or on another device." }
        } @else {
            section.way.own #key {
                h2 { "Sign in again" }
                @if shown == Some(KEY) { (key(&viewer, token)) } @else {
                    p { "This browser stays signed in while you use it. To sign in later, keep a key in your password manager." }
                    (button(KEY, "Get a sign-in key"))
                }
            }
            section.way.own #link {
                h2 { "Sign in on another device" }
                @if shown == Some(LINK) {
                    (parts::copyable("Copy link", &links::issue(handle, token, Kind::SignIn, caller::origin_of(handle, &headers).as_deref()).url))
                    p.quiet { "It works once, within an hour. The preview of a chat app may use it up." }
                } @else { (button(LINK, "Get a link")) }
            }
        }
    };

    let removal = shown.map(|_| Scope::of(handle, &headers).remove(COOKIE));
    let page = viewer.page(StatusCode::OK, "Your account", &content);
    with_cookies(Vec::from_iter(removal), page)
}

/// A new key in a sign-in form, because password managers offer to save what such a form submits.
fn key(viewer: &Viewer, token: &Token) -> Markup {
    let key = keys::issue(token);
    let fields = html! {
        div.field {
            label for="username" { "Name" }
            input #username name="username" type="text" value=(token.name) autocomplete="username" readonly;
        }
        div.field {
            label for="token" { "Sign-in key" }
            input #token name="token" type="password" value=(key) autocomplete="new-password";
        }
        p.buttons { button.primary #continue { "Save and continue" } }
    };
    html! {
        p { "Keep this key in your password manager, because it is shown only once. The sign-in page accepts it on any device, until your access is revoked." }
        (parts::copyable("Copy key", &key))
        (viewer.form("/sign-in", &fields))
    }
}
