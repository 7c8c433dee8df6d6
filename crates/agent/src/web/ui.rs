//! The web UI. Start reading at `routes`.
//!
//! Pages are rendered on the server and work without JavaScript. A small script keeps them current
//! by fetching the same URL with `fragment=1` and patching the differences. Nothing is inline,
//! which allows a strict content security policy.

mod assets;
mod detail;
mod format;
mod groups;
mod layout;
mod list;
mod nodes;
mod options;
mod overview;
mod parts;
mod public;
mod sinks;
mod timeline;
mod wall;

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use maud::{Markup, html};

use crate::handle::NodeHandle;
use crate::web::api::{AppState, Problem};
use layout::Frame;

pub(crate) use assets::is_asset;
pub(crate) use public::public_name;

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'self'; \
    frame-ancestors 'none'";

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

/// The 404 page.
pub(crate) fn not_found(app: &AppState, why: &str) -> Response {
    error_page(app, StatusCode::NOT_FOUND, "Not found", why)
}

fn bad_request(app: &AppState, title: &str, why: &Problem) -> Response {
    error_page(app, StatusCode::BAD_REQUEST, title, why.detail())
}

/// The page shown during startup. The browser reloads it automatically.
pub(crate) fn loading(app: &AppState, progress: &str) -> Response {
    let content = html! { h1 { "This node is starting" } p { (progress) } };
    message_page(app, StatusCode::SERVICE_UNAVAILABLE, "Loading", &content)
}

fn error_page(app: &AppState, status: StatusCode, title: &str, why: &str) -> Response {
    let content = html! { h1 { (title) } p { (why) } p { a href="/" { "All targets" } } };
    message_page(app, status, title, &content)
}

/// A page that the script keeps up to date.
fn live_page(app: &AppState, title: &str, content: &Markup, is_fragment: bool) -> Response {
    let frame = Frame {
        app,
        title,
        is_live: true,
    };
    respond(&app.handle, frame.render(content, is_fragment))
}

fn message_page(app: &AppState, status: StatusCode, title: &str, content: &Markup) -> Response {
    let frame = Frame {
        app,
        title,
        is_live: false,
    };
    let markup = frame.render(&html! { section.empty { (content) } }, false);
    (status, respond(&app.handle, markup)).into_response()
}

/// Builds an HTML response with the security headers and the external path prefix.
fn respond(handle: &NodeHandle, markup: Markup) -> Response {
    html_response(with_prefix(handle, markup).into())
}

fn with_prefix(handle: &NodeHandle, markup: Markup) -> String {
    let mut text = markup.into_string();
    let prefix = handle.prefix();
    if !prefix.is_empty() {
        // User text cannot match these patterns, because its quotes are escaped.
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
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}
