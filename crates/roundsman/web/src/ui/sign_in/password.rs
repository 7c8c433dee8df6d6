//! Signing in with a name and a password.

use std::net::IpAddr;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use service::access::passwords::sign_in::{self, Client, Refusal};

use super::{next_path, page, start};
use crate::caller::cookies::cookies;
use crate::caller::session::Proof;
use crate::problem::Problem;
use crate::ui::common::password::{PASSWORD, USERNAME};
use crate::ui::{Form, Viewer};

/// Handles the first form of the sign-in page.
pub(super) async fn submit(
    viewer: &Viewer,
    headers: &HeaderMap,
    address: IpAddr,
    form: Form,
) -> Response {
    let client = Client {
        address,
        cookies: cookies(headers).collect(),
    };

    let app = &viewer.app;
    let name = form.get(USERNAME);
    let password = form.raw(PASSWORD);

    match sign_in::check(&app.handle, &app.passwords, &client, name, password).await {
        Ok(token) => start(viewer, headers, &token, Proof::Indirect, next_path(&form)).await,
        Err(refusal) => refused(viewer, address, form, refusal),
    }
}

fn refused(viewer: &Viewer, address: IpAddr, mut form: Form, refusal: Refusal) -> Response {
    let may_retry = !matches!(refusal, Refusal::Wrong);

    match refusal {
        Refusal::Wrong => {
            // The name is not logged, because people type their passwords into that field by mistake.
            tracing::info!(event = "sign_in_failed", %address, "sign-in with a wrong name or password");
            form.fail("", "the name or the password is wrong");
        }
        Refusal::TooManyAttempts => {
            let detail = "too many attempts to sign in are waiting; try again in a few seconds, or use a sign-in link";
            form.reject("", Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
        }
        Refusal::Unavailable(error) => form.reject("", error),
    }

    let header = may_retry.then_some((header::RETRY_AFTER, "2"));
    (AppendHeaders(header), page(viewer, form.status(), &form)).into_response()
}
