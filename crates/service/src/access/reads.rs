//! What a node does about open reads: it waits until it knows whether they are, and warns if they are.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::telemetry::liveness::Liveness;
use base::Duration;
use tokio::time::Instant;

/// A member that finds no peer decides after 5 s. Prometheus waits 10 s by default.
const DECIDED_WITHIN: Duration = Duration::from_secs(6);
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// Delays an anonymous read while the node catches up, so that the clients of an open cluster see no error.
///
/// Returns whether the setting that the node then has applies. If the wait ends early, it does only for a
/// restarted node, which has one on its disk.
pub async fn wait(handle: &NodeHandle) -> bool {
    wait_while(handle, NodeHandle::are_reads_undecided).await
}

/// Like [`wait`], for any setting that may have yet to arrive while `is_undecided` holds.
pub async fn wait_while(handle: &NodeHandle, is_undecided: fn(&NodeHandle) -> bool) -> bool {
    let deadline = Instant::now() + DECIDED_WITHIN;
    loop {
        let is_loading = matches!(handle.liveness(), Liveness::Loading(..));
        if !is_undecided(handle) {
            return true;
        }
        if is_loading {
            return false;
        }
        if Instant::now() >= deadline {
            return !handle.is_syncing();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Logs a warning whenever reads have become open to other machines without `api.read: open`.
pub(super) async fn watch(handle: Arc<NodeHandle>) {
    let Some(warning) = config::open_reads_warning(handle.identity().address) else {
        return;
    };
    let mut was_open = false;
    loop {
        if !handle.are_reads_undecided() {
            let is_open = !handle.are_reads_closed() && !handle.settings().is_read_open;
            if is_open && !was_open {
                let page = format!("{}/access", handle.page());
                tracing::warn!(target: "roundsman_web::api::access::reads", event = "reads_open", page, "{warning}");
            }
            was_open = is_open;
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}
