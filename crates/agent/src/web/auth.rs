//! Read authentication, which `api.read` enables.
//!
//! `/healthz`, `/readyz`, `/status` and the badges of public targets never require it.

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use config::ReadCredentials;

use crate::handle::NodeHandle;
use crate::web::api::access::may_read;
use crate::web::api::{App, Problem};
use crate::web::ui::{is_asset, public_name};

pub(super) async fn admit(State(app): App, request: Request, next: Next) -> Response {
    let settings = app.handle.settings.load_full();
    let reads =
        matches!(*request.method(), Method::GET | Method::HEAD) || request.uri().path() == "/probe";
    let is_open = is_open(&app.handle, request.uri().path());
    match &settings.readers {
        Some(readers) if reads && !is_open && !may_read(readers, &settings, request.headers()) => {
            refuse(readers).into_response()
        }
        _ => next.run(request).await,
    }
}

fn is_open(handle: &NodeHandle, path: &str) -> bool {
    match path {
        "/healthz" | "/readyz" | "/status" => true,
        // Heartbeats are authorized with their target's token.
        _ if path.starts_with("/v1/push/") => true,
        _ if is_asset(path) => true,
        _ => badge_of(path).is_some_and(|name| {
            let view = handle.view.load();
            view.get(&name)
                .is_some_and(|row| public_name(row).is_some())
        }),
    }
}

fn badge_of(path: &str) -> Option<String> {
    let name = path
        .strip_prefix("/v1/targets/")?
        .strip_suffix("/badge.svg")?;
    let name = percent_encoding::percent_decode_str(name).decode_utf8();
    name.ok().map(std::borrow::Cow::into_owned)
}

fn refuse(readers: &ReadCredentials) -> Problem {
    let (detail, challenge) = match readers.basic {
        Some(_) => (
            "reads require basic authentication or a token",
            "Basic realm=\"roundsman\", charset=\"UTF-8\"",
        ),
        None => (
            "reads require the header 'Authorization: Bearer TOKEN'",
            "Bearer realm=\"roundsman\"",
        ),
    };
    Problem::new(StatusCode::UNAUTHORIZED, detail).with("www-authenticate", challenge)
}
