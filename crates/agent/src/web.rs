//! API and page as one service: which path leads where, who is let in, and what every answer carries.
//!
//! Start reading at [`router`]. Does not know what is answered.

pub mod api;
mod auth;
mod loading;
mod server;
mod ui;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderValue};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::Response;

use crate::handle::NodeHandle;
use api::{AppState, ErrorText, Problem};

pub use server::serve;

/// API and page over `front`, with up to 512 streams of events.
pub fn router(handle: Arc<NodeHandle>) -> Router {
    router_with(handle, 512)
}

/// API and page over `front`, with so many streams of events at a time.
fn router_with(handle: Arc<NodeHandle>, streams: usize) -> Router {
    let app = Arc::new(AppState::new(handle, streams));
    let mut router = Router::new();
    for (path, methods) in api::routes().into_iter().chain(ui::routes()) {
        router = router.route(path, methods);
    }
    router
        .fallback(nothing_here)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(Arc::clone(&app), loading::gate))
        .layer(from_fn_with_state(Arc::clone(&app), auth::admit))
        .layer(from_fn(in_alertmanagers_words))
        .layer(map_response(harden))
        .with_state(app)
}

/// Whether a person asks, with a browser.
fn accepts_html(request: &Request) -> bool {
    request
        .headers()
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok())
        .is_some_and(|accept| accept.contains("text/html"))
}

async fn nothing_here(State(app): State<Arc<AppState>>, request: Request) -> Response {
    if accepts_html(&request) {
        return ui::not_found(&app, "There is no such page.");
    }
    Problem::not_found(format!(
        "nothing is served at '{}'; /openapi.json lists what is",
        request.uri().path()
    ))
    .into_answer()
}

async fn wrong_method(request: Request) -> Problem {
    Problem::new(
        axum::http::StatusCode::METHOD_NOT_ALLOWED,
        format!(
            "{} is not done at '{}'; see the Allow header",
            request.method(),
            request.uri().path()
        ),
    )
}

/// Alertmanager's clients read errors as texts in JSON, and nothing else; they say that they do.
async fn in_alertmanagers_words(request: Request, next: Next) -> Response {
    let is_its_path = request.uri().path().starts_with("/api/v2/");
    let accepted = request.headers().get(header::ACCEPT);
    let is_its_client = accepted.is_some_and(|accepted| accepted == "application/json");
    let mut response = next.run(request).await;
    let said = response.extensions_mut().remove::<ErrorText>();
    if let Some(ErrorText(said)) = said.filter(|_| is_its_path && is_its_client) {
        *response.body_mut() = Body::from(serde_json::Value::from(said).to_string());
        let kind = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// What every answer carries: browsers must not guess types, and nothing is cached unsaid.
async fn harden(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}
