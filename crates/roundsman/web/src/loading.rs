//! Responds with 503 while the node is loading.

use agent::telemetry::liveness::Liveness;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::problem::{Problem, loading, refreshing, retry};
use crate::ui::{self, Viewer};

/// Rejects requests during startup, because an empty target list would look like a healthy one.
pub(super) async fn gate(viewer: &Viewer, request: Request, next: Next) -> Response {
    let liveness = viewer.app.handle.liveness();
    let path = request.uri().path();
    let is_open = matches!(
        path,
        "/healthz" | "/-/healthy" | "/readyz" | "/openapi.json"
    );
    if !matches!(liveness, Liveness::Loading(..)) || is_open || path.starts_with("/static/") {
        return next.run(request).await;
    }
    // Public pages must not reveal the number of targets.
    if path.starts_with("/status") || !viewer.may(config::Role::Read) {
        retry()
    } else {
        progress(viewer, &request, loading(liveness))
    }
}

/// The response to a request that the node may admit once it has all its items. It reveals no more than `/healthz`.
pub(super) fn undecided(viewer: &Viewer, request: &Request) -> Response {
    let text = match viewer.app.handle.liveness() {
        liveness @ Liveness::Loading(..) => loading(liveness),
        Liveness::Running | Liveness::Stalled(_) => {
            "the node is catching up with its peers".to_owned()
        }
    };
    progress(viewer, request, text)
}

fn progress(viewer: &Viewer, request: &Request, text: String) -> Response {
    refreshing(if super::accepts_html(request) {
        ui::loading(viewer, &text)
    } else {
        Problem::unavailable(text).into_response()
    })
}
