//! The page: every target at a glance, and one target in full.
//!
//! Rendered here and usable without JavaScript; a small script keeps it live by fetching the
//! same address with `fragment=1` and changing only what differs. Nothing is inline, so that the
//! content security policy can forbid everything that is not ours. Start reading at `routes`.
//! Does not know JSON; what it shows it reads as the API does.

mod assets;
mod detail;
mod format;
mod groups;
mod layout;
mod list;
mod nodes;
mod overview;
mod parts;
mod public;
mod sinks;
mod timeline;
mod wall;

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use maud::{Markup, html};

use crate::handle::NodeHandle;
use crate::web::api::AppState;
use layout::Frame;

pub(crate) use assets::is_asset;
pub(crate) use public::public_name;

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'self'; \
    frame-ancestors 'none'";

/// The page's routes.
pub(crate) fn routes() -> Vec<(&'static str, MethodRouter<Arc<AppState>>)> {
    vec![
        ("/", get(overview::show)),
        ("/targets/{name}", get(detail::show)),
        (
            "/status",
            get(public::show).layer(Extension(public::PublicPage::default())),
        ),
        ("/static/{file}", get(assets::serve)),
    ]
}

/// An answer for people who asked for what is not there.
pub(crate) fn not_found(app: &AppState, why: &str) -> Response {
    trouble(app, StatusCode::NOT_FOUND, "Not found", why)
}

/// What people see while the node loads; the browser asks again by itself.
pub(crate) fn loading(app: &AppState, how_far: &str) -> Response {
    let content = html! {
        section.empty {
            h1 { "This node is starting" }
            p { (how_far) }
        }
    };
    let frame = Frame {
        app,
        title: "Loading".to_owned(),
        is_live: false,
    };
    (
        StatusCode::SERVICE_UNAVAILABLE,
        answer(&app.handle, frame.around(&content)),
    )
        .into_response()
}

/// A page that says what went wrong, and the way back.
fn trouble(app: &AppState, status: StatusCode, title: &str, why: &str) -> Response {
    let content = html! {
        section.empty {
            h1 { (title) }
            p { (why) }
            p { a href="/" { "All targets" } }
        }
    };
    let frame = Frame {
        app,
        title: title.to_owned(),
        is_live: false,
    };
    let markup = frame.around(&content);
    (status, answer(&app.handle, markup)).into_response()
}

/// `markup` as an answer that runs nothing but our own script, with its links as a proxy needs them.
fn answer(handle: &NodeHandle, markup: Markup) -> Response {
    html_response(with_prefix(handle, markup).into())
}

fn with_prefix(handle: &NodeHandle, markup: Markup) -> String {
    let mut text = markup.into_string();
    let prefix = handle.prefix();
    if !prefix.is_empty() {
        // Text of users can't look like these: its quotes are escaped.
        for attribute in ["href", "src", "action"] {
            text = text.replace(
                &format!("{attribute}=\"/"),
                &format!("{attribute}=\"{prefix}/"),
            );
        }
    }
    text
}

fn html_response(body: Body) -> Response {
    let policy = HeaderValue::from_static(POLICY);
    let headers = [
        (
            header::CONTENT_TYPE,
            HeaderValue::from_static("text/html; charset=utf-8"),
        ),
        (header::CONTENT_SECURITY_POLICY, policy),
        (
            header::REFERRER_POLICY,
            HeaderValue::from_static("same-origin"),
        ),
    ];
    (headers, body).into_response()
}
