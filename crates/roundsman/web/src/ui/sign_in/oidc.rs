//! `/sign-in/oidc` and its callback.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use config::Oidc;
use config_reader::secret::Redactor;
use maud::{Html, html};
use net::text::encode_segment;
use service::Parameters;

use super::{enter, is_local, page, with_cookies};
use crate::caller::session::Session;
use crate::caller::user::User;
use crate::extract::Query;
use crate::oidc::login::Login;
use crate::oidc::{Failure, START, redirect_uri};
use crate::ui::{Form, Viewer, not_found};

/// The most characters of a failure in the log or on the page. Parts of it come from the provider.
const FAILURE_MAX: usize = 600;
const DISABLED: &str = "Single sign-on is not configured on this node.";

pub(super) fn button(viewer: &Viewer, next: &str) -> Html {
    // The login's cookie must belong to the host of the callback, so the link is absolute. A form
    // would not do, because the content security policy forbids its redirect to the provider.
    let base = viewer.app.handle.page();
    let next = encode_segment(next);
    html! {
        p.buttons { a.button.primary #sso href={ (base) (START) "?next=" (next) } { "Sign in with single sign-on" } }
    }
}

/// `GET /sign-in/oidc`.
pub(crate) async fn start(viewer: Viewer, headers: HeaderMap, query: Query) -> Response {
    let handle = &*viewer.app.handle;
    let provider = &viewer.app.provider;
    let Some(oidc) = handle.settings().oidc.clone() else {
        return not_found(&viewer, DISABLED);
    };
    let next = query.get("next").filter(|next| is_local(next));
    let login = Login::new(next.unwrap_or("/"));
    let url = provider.authorization_url(&oidc, redirect_uri(handle), &login);
    match url.await {
        Ok(url) => {
            let redirect = Redirect::to(url.as_str()).into_response();
            with_cookies(login.store(&oidc, handle, &headers), redirect)
        }
        Err(failure) => failed(&viewer, &failure, &[], &login.next),
    }
}

/// `GET /sign-in/oidc/callback`.
pub(crate) async fn callback(viewer: Viewer, headers: HeaderMap, query: Query) -> Response {
    let handle = &*viewer.app.handle;
    let Some(oidc) = handle.settings().oidc.clone() else {
        return not_found(&viewer, DISABLED);
    };

    let state = query.get("state").unwrap_or_default();
    let Some(login) = Login::find(&oidc, handle, &headers, state) else {
        let message = "this sign-in has expired, or was not started in this browser; try again";
        let failure = Failure::new(StatusCode::BAD_REQUEST, message);
        return failed(&viewer, &failure, &[], "/");
    };

    let response = match confirm(&viewer, &oidc, &login, &query).await {
        Ok((user, subject)) => {
            // Only the subject is unique, and some providers let users edit their names.
            let name = user.author();
            tracing::info!(
                event = "signed_in",
                name,
                subject,
                "signed in to the web UI"
            );
            let cookie = Session::start_user(&oidc, &user, handle, &headers);
            enter(&viewer, &headers, cookie, &login.next).await
        }
        Err(failure) => {
            let code = query.get("code").unwrap_or_default();
            let secrets = [oidc.client_secret.expose(), code];
            failed(&viewer, &failure, &secrets, &login.next)
        }
    };
    with_cookies(vec![login.removal(handle, &headers)], response)
}

async fn confirm(
    viewer: &Viewer,
    oidc: &Arc<Oidc>,
    login: &Login,
    query: &Parameters,
) -> Result<(User, String), Failure> {
    let invalid = |message: &str| Failure::new(StatusCode::BAD_REQUEST, message);
    // RFC 9207. Not every provider sends the parameter.
    if query.get("iss").is_some_and(|it| !oidc.is_issuer(it)) {
        return Err(invalid("the response is from another identity provider"));
    }
    if let Some(error) = query.get("error") {
        let description = query.get("error_description").unwrap_or("no description");
        let message = format!("the identity provider refused the sign-in: {error} ({description})");
        return Err(Failure::new(StatusCode::FORBIDDEN, message));
    }
    let code = query.get("code");
    let code = code.ok_or_else(|| invalid("the identity provider sent no code; try again"))?;
    let uri = redirect_uri(&viewer.app.handle);
    viewer.app.provider.user(oidc, uri, login, code).await
}

/// Logs a failure without the `secrets`, which a provider may echo, and shows the sign-in page.
fn failed(viewer: &Viewer, failure: &Failure, secrets: &[&str], next: &str) -> Response {
    let mut redactor = Redactor::default();
    secrets.iter().for_each(|secret| redactor.add(secret));
    let bounded = |text: &str| String::from_iter(text.chars().take(FAILURE_MAX));
    let why = redactor.redact(&bounded(&failure.cause));
    match failure.status {
        StatusCode::BAD_GATEWAY => {
            tracing::warn!(event = "oidc_failed", why, "single sign-on failed");
        }
        _ => {
            tracing::info!(event = "sign_in_failed", why, "single sign-on was refused")
        }
    }
    let mut form = Form::default();
    form.set("next", next);
    form.fail("", bounded(&failure.message));
    page(viewer, failure.status, &form)
}
