//! What a node does about open reads: it waits until it knows whether they are, and warns if they are.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::telemetry::liveness::Liveness;
use axum::http::HeaderMap;
use base::Duration;

use super::bearer_token;
use crate::api::session::session_cookies;

/// A member that finds no peer decides after 5 s.
const DECIDED_WITHIN: Duration = Duration::from_secs(6);
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// Delays an anonymous read while the node catches up, so that the clients of an open cluster see no error.
pub(crate) async fn wait(handle: &NodeHandle, headers: &HeaderMap) {
    let has_credentials = bearer_token(headers).or(session_cookies(headers).next().map(|it| it.1));
    let must_wait =
        || handle.are_reads_undecided() && !matches!(handle.liveness(), Liveness::Loading(..));
    if has_credentials.is_some() || !must_wait() {
        return;
    }
    let decided = async {
        while must_wait() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let _ = tokio::time::timeout(DECIDED_WITHIN, decided).await;
}

/// Logs a warning whenever reads have become open to other machines without `api.read: open`.
pub(crate) async fn watch(handle: Arc<NodeHandle>) {
    let Some(warning) = config::open_reads_warning(handle.identity.address) else {
        return;
    };
    let mut was_open = false;
    loop {
        if !handle.are_reads_undecided() {
            let is_open = !handle.are_reads_closed() && !handle.settings.load().is_read_open;
            if is_open && !was_open {
                let page = format!("{}/access", handle.page());
                tracing::warn!(event = "reads_open", page, "{warning}");
            }
            was_open = is_open;
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}
