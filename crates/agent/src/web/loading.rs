//! What everybody hears while the node loads.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::telemetry::liveness::Liveness;
use crate::web::api::AppState;
use crate::web::api::liveness::{loading, unavailable};
use crate::web::ui;

/// Whoever asks while the node loads is told so: an answer without targets would be taken for one
/// without trouble.
pub(super) async fn gate(
    State(app): State<Arc<AppState>>,
    request: Request,
    next: Next,
) -> Response {
    let life = app.handle.liveness();
    let path = request.uri().path();
    let is_open = matches!(path, "/healthz" | "/readyz" | "/openapi.json");
    if !matches!(life, Liveness::Loading(..)) || is_open || path.starts_with("/static/") {
        return next.run(request).await;
    }
    let mut answer = match super::accepts_html(&request) {
        // Everybody may read it: not even a count of targets belongs there.
        true if path == "/status" => unavailable("loading".to_owned()).into_response(),
        true => ui::loading(&app, &loading(life)),
        false => unavailable(loading(life)).into_response(),
    };
    let soon = HeaderValue::from_static("1");
    answer.headers_mut().insert(header::REFRESH, soon);
    answer
}
