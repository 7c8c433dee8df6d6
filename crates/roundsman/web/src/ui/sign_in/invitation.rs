//! `/invitation`: signs an invited person in, who also chooses a password there.

use axum::http::HeaderMap;
use axum::response::Response;
use config::Token;
use maud::html;
use service::Error;
use service::access::links::{Kind, Link};
use service::access::passwords::{self, NewPassword};
use service::access::people;

use super::{proof_of, redeem, start, unusable};
use crate::extract::Query;
use crate::ui::access::permissions;
use crate::ui::common::password::{self, PASSWORD};
use crate::ui::{Form, Viewer};

/// `GET /invitation`.
pub(crate) async fn show(viewer: Viewer, query: Query) -> Response {
    let code = query.get("code").unwrap_or_default();
    match Link::verify(&viewer.app.handle, Kind::Invitation, code) {
        Ok(link) => page(&viewer, &link.token, code, &Form::default()),
        Err(error) => unusable(&viewer, Kind::Invitation, code, &error.into()),
    }
}

/// `POST /invitation`.
pub(crate) async fn accept(viewer: Viewer, headers: HeaderMap, mut form: Form) -> Response {
    let code = form.get("code").to_owned();
    if !form.has(PASSWORD) {
        return redeem(&viewer, &headers, Kind::Invitation, &code).await;
    }

    let link = match Link::verify(&viewer.app.handle, Kind::Invitation, &code) {
        Ok(link) => link,
        Err(error) => return unusable(&viewer, Kind::Invitation, &code, &error.into()),
    };

    let is_declined = form.raw(PASSWORD).is_empty();
    if is_declined && !people::is_personal(&viewer.app.handle, &link.token) {
        return redeem(&viewer, &headers, Kind::Invitation, &code).await;
    }

    // This comes first, so that a refused password does not use the invitation up.
    let app = &viewer.app;
    let hashed = NewPassword::new(&app.handle, &app.passwords, &link.token, form.raw(PASSWORD));
    let password = match hashed.await {
        Ok(password) => password,
        Err(error) => {
            password::reject(&mut form, PASSWORD, error);
            return page(&viewer, &link.token, &code, &form);
        }
    };

    let proof = proof_of(&link);
    match redeem_with(&viewer, link, password).await {
        Ok(token) => start(&viewer, &headers, &token, proof, "/").await,
        Err(error) => unusable(&viewer, Kind::Invitation, &code, &error.into()),
    }
}

async fn redeem_with(viewer: &Viewer, link: Link, password: NewPassword) -> Result<Token, Error> {
    let permit = link.permit();
    let token = link.redeem(&viewer.app).await?;
    password.store(&viewer.app, &token, permit).await
}

fn page(viewer: &Viewer, token: &Token, code: &str, form: &Form) -> Response {
    let handle = &*viewer.app.handle;
    let name = people::name_of(handle, token);
    let asks_password = passwords::check_allowed(handle, token).is_ok();
    // A new password would sign the other holders of a shared token out.
    let needs_password = asks_password && people::is_personal(handle, token);

    let fields = html! {
        (form.alert())
        input type="hidden" name="code" value=(code);
        @if needs_password {
            (password::new(form, &name, "Choose a password"))
        } @else if asks_password {
            (password::optional(form, &name))
        }
        p.buttons { button.primary #accept { "Sign in as " (name) } }
    };

    let content = html! {
        p {
            "This invitation signs this browser in with the role " b { (token.role.name()) } ": "
            (permissions(token.role)) "."
        }
        @if asks_password {
            p {
                @if !needs_password { "If others also sign in as " (name) ", leave the password empty. " }
                "On other devices, sign in with the name " b { (name) } " and your password."
                @if passwords::is_set(handle, token) { " A new password replaces the old one, and signs " (name) " out everywhere else." }
            }
        }
        @if viewer.caller.session.is_some() {
            p.why.unknown {
                "You are signed in as " b { (viewer.author()) } ". Accepting ends that session, and nobody else can use the invitation."
            }
        }
        (viewer.form("/invitation", &fields))
    };
    viewer.page(form.status(), "You are invited to roundsman", &content)
}
