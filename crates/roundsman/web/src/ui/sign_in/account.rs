//! `/access/account`: lets a user set a password, and sign in on another device.
//!
//! The button for a link redirects here with a cookie that asks for one. The page shows the link once, and
//! removes the cookie, so that reloading it or going back reveals and repeats nothing.

use axum::http::HeaderMap;
use axum::response::Response;
use config::Token;
use maud::{Html, html};
use service::access::links;
use service::access::passwords::{self, NewPassword, Permit};
use service::{Error, ErrorKind};

use super::{device_cookie, link, next_path, start, with_cookies};
use crate::caller;
use crate::caller::cookies::{Scope, YEAR_SECONDS, cookies};
use crate::caller::session::{Proof, Session};
use crate::extract::Query;
use crate::ui::access::permissions;
use crate::ui::common::banners::{DISMISS, DISMISSED_COOKIE};
use crate::ui::common::password::{self, OLD_PASSWORD, PASSWORD};
use crate::ui::common::{format, parts};
use crate::ui::{Form, Viewer};

const PATH: &str = "/access/account";
const SAVED_PATH: &str = "/access/account?saved=1";
const SHOW_COOKIE: &str = "roundsman_show";
const LINK: &str = "link";

/// What the page shows once, after a button was pressed.
enum Outcome {
    Nothing,
    PasswordSaved,
    Link(String),
}

/// `GET /access/account`.
pub(crate) async fn show(viewer: Viewer, headers: HeaderMap, query: Query) -> Response {
    let Some(session) = &viewer.caller.session else {
        return viewer.redirect(&link(PATH));
    };
    let handle = &*viewer.app.handle;
    let wants_link = cookies(&headers).any(|cookie| cookie == (SHOW_COOKIE, LINK));

    let outcome = if wants_link && !session.is_sso() {
        let origin = caller::origin_of(handle, &headers);
        let link = links::issue_to_session(handle, &session.token, origin.as_deref());
        Outcome::Link(link.url)
    } else if query.get("saved").is_some() {
        Outcome::PasswordSaved
    } else {
        Outcome::Nothing
    };

    let removal = wants_link.then(|| Scope::of(handle, &headers).remove(SHOW_COOKIE));
    let page = page(&viewer, session, &Form::default(), &outcome);
    with_cookies(Vec::from_iter(removal), page)
}

/// `POST /access/account`.
pub(crate) async fn submit(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    let Some(session) = &viewer.caller.session else {
        return viewer.redirect(&link(PATH));
    };
    let scope = Scope::of(&viewer.app.handle, &headers);

    if form.has(DISMISS) {
        let cookie = scope.set(DISMISSED_COOKIE, "1", Some(YEAR_SECONDS));
        with_cookies(vec![cookie], viewer.redirect("/"))
    } else if form.has(PASSWORD) {
        change_password(&viewer, session, &headers, form).await
    } else {
        let cookie = scope.set(SHOW_COOKIE, LINK, Some(60));
        with_cookies(vec![cookie], viewer.redirect(PATH))
    }
}

async fn change_password(
    viewer: &Viewer,
    session: &Session,
    headers: &HeaderMap,
    mut form: Form,
) -> Response {
    let token = match store(viewer, session, &form).await {
        Ok(token) => token,
        Err((field, error)) => {
            password::reject(&mut form, field, error);
            return page(viewer, session, &form, &Outcome::Nothing);
        }
    };

    if token == session.token {
        // This first password has ended no session, so the forms in other tabs stay valid too.
        let device = device_cookie(viewer, headers, &token);
        return with_cookies(Vec::from_iter(device), viewer.redirect(next_path(&form)));
    }

    let response = start(viewer, headers, &token, Proof::Indirect, next_path(&form)).await;
    with_cookies(session.removal(&viewer.app.handle, headers), response)
}

/// Returns the token that signs new sessions, or else the field that is at fault.
async fn store(
    viewer: &Viewer,
    session: &Session,
    form: &Form,
) -> Result<Token, (&'static str, Error)> {
    let app = &viewer.app;
    let token = &session.token;
    let identity = session.identity();
    let permit = match session.fresh_link(&app.handle) {
        Some(issued) => Permit::of_new_session(identity, issued),
        None => Permit::of_session(
            &app.handle,
            &app.passwords,
            (token, identity),
            form.raw(OLD_PASSWORD),
        )
        .await
        .map_err(|error| (OLD_PASSWORD, error))?,
    };

    let stored = async {
        let password = NewPassword::new(&app.handle, &app.passwords, token, form.raw(PASSWORD));
        password.await?.store(app, token, permit).await
    };
    stored.await.map_err(|error| (PASSWORD, error))
}

fn page(viewer: &Viewer, session: &Session, form: &Form, outcome: &Outcome) -> Response {
    let role = session.token.role;
    let content = html! {
        p { "You are signed in as " b { (viewer.author()) } ", with the role " b { (role.name()) } ": " (permissions(role)) "." }
        (form.alert())
        @if session.is_sso() {
            p { "Use single sign-on to sign in again, or on another device." }
        } @else {
            @if matches!(outcome, Outcome::PasswordSaved) {
                p.why.up role="status" {
                    "Your password is saved. Sign in with it and the name " b { (viewer.author()) } " from now on."
                }
            } @else {
                (password_section(viewer, session, form))
            }
            (link_section(viewer, outcome))
        }
    };
    viewer.page(form.status(), "Your account", &content)
}

fn password_section(viewer: &Viewer, session: &Session, form: &Form) -> Html {
    let content =
        match passwords::check_session(&viewer.app.handle, &session.token, session.identity()) {
            Ok(()) => password_form(viewer, session, form),
            Err(error) if error.kind() == ErrorKind::Forbidden => return html! {},
            Err(error) => html! { p { (format::sentence(error.detail())) } },
        };
    html! { section.way.own { h2 { "Password" } (content) } }
}

fn password_form(viewer: &Viewer, session: &Session, form: &Form) -> Html {
    let handle = &*viewer.app.handle;
    let is_change = passwords::is_set(handle, &session.token);
    let name = viewer.author();

    let fields = html! {
        input type="hidden" name="next" value=(SAVED_PATH);
        @if is_change && session.fresh_link(handle).is_none() { (password::old(form, name)) }
        (password::new(form, name, "New password"))
        p.buttons {
            button.primary #set-password { @if is_change { "Change password" } @else { "Set password" } }
        }
    };
    html! {
        p {
            "Sign in on any device with the name " b { (name) } " and a password."
            @if is_change { " Changing it signs you out everywhere else, and ends your sign-in keys, links and invitation." }
        }
        (viewer.form(PATH, &fields))
    }
}

fn link_section(viewer: &Viewer, outcome: &Outcome) -> Html {
    let button = html! {
        input type="hidden" name="show" value=(LINK);
        p.buttons { button #new-link { "Get a link" } }
    };
    html! {
        section.way.own #link {
            h2 { "Sign in on another device" }
            @if let Outcome::Link(url) = outcome {
                (parts::copyable("Copy link", url))
                p.quiet { "It works once, within an hour. The preview of a chat app may use it up." }
            } @else {
                (viewer.form(PATH, &button))
            }
        }
    }
}
