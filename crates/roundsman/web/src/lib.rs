//! The HTTP server: routing and middleware for the API and the web UI. Start reading at [`router`].

pub mod api;
mod auth;
mod badge;
mod caller;
mod compression;
mod extract;
mod loading;
mod markdown;
mod oidc;
mod once;
mod problem;
mod route;
mod server;
mod state;
mod ui;

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::body::Body;
use axum::extract::Request;
use axum::handler::Handler as _;
use axum::http::header::{self, HeaderValue};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};

use auth::Route;
use problem::{ErrorText, Problem};
use state::AppState;

pub use server::{serve, serve_public};

/// Builds the router for the API and the UI, with a limit of 512 event streams.
pub fn router(handle: Arc<NodeHandle>) -> Router {
    router_of(&ui::PublicPages::new(AppState::new(handle, 512)))
}

/// The paths of the API and the UI.
#[must_use]
pub fn paths() -> Vec<&'static str> {
    [api::paths(), route::paths(&ui::routes())].concat()
}

fn router_of(pages: &ui::PublicPages) -> Router {
    let app = Arc::clone(&pages.app);
    let admit = |route: Route| from_fn_with_state((Arc::clone(&app), route), auth::admit);
    let mut router = Router::new();
    for it in api::routes().into_iter().chain(ui::routes()) {
        let route = match it.operation {
            Some(_) => Route::Api(it.path, it.role),
            None => Route::Page(it.role),
        };
        router = router.route(it.path, it.handler.route_layer(admit(route)));
    }
    router
        .fallback(not_found.layer(admit(Route::Unknown)))
        .method_not_allowed_fallback(wrong_method.layer(admit(Route::Unknown)))
        .layer(Extension(pages.clone()))
        .layer(from_fn(alertmanager_errors))
        .layer(from_fn(compression::apply))
        .layer(map_response(harden))
        .with_state(app)
}

/// Whether the client is a browser.
fn accepts_html(request: &Request) -> bool {
    request
        .headers()
        .get(header::ACCEPT)
        .and_then(|accept| accept.to_str().ok())
        .is_some_and(|accept| accept.contains("text/html"))
}

async fn not_found(viewer: ui::Viewer, request: Request) -> Response {
    if accepts_html(&request) {
        return ui::not_found(&viewer, "This page does not exist.");
    }
    no_route(request.uri().path())
}

fn no_route(path: &str) -> Response {
    Problem::not_found(format!("no route matches '{path}'; see /openapi.json")).into_response()
}

async fn wrong_method(request: Request) -> Problem {
    Problem::new(
        axum::http::StatusCode::METHOD_NOT_ALLOWED,
        format!(
            "method {} is not allowed for '{}'; see the Allow header",
            request.method(),
            request.uri().path()
        ),
    )
}

/// Rewrites errors as JSON strings for Alertmanager clients, which accept only `application/json`.
async fn alertmanager_errors(request: Request, next: Next) -> Response {
    let is_its_path = request.uri().path().starts_with("/api/v2/");
    let accepted = request.headers().get(header::ACCEPT);
    let is_its_client = accepted.is_some_and(|accepted| accepted == "application/json");
    let mut response = next.run(request).await;
    let text = response.extensions_mut().remove::<ErrorText>();
    if let Some(ErrorText(text)) = text.filter(|_| is_its_path && is_its_client) {
        *response.body_mut() = Body::from(serde_json::Value::from(text).to_string());
        let kind = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// Disables content sniffing, and caching unless the handler has allowed it.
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
