//! Decides what to report to the service manager, and when. `supervisor.rs` sends the messages.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::telemetry::liveness::Liveness;
use base::Duration;

const WHILE_LOADING: Duration = Duration::from_millis(100);
/// The extension of the start timeout that each report requests.
const MORE_TIME: Duration = Duration::from_secs(30);
/// How long the start waits to meet peers that may hold history.
const MEET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the start waits for their history.
const COPY_TIMEOUT: Duration = Duration::from_mins(5);

/// Reports the node's state to the service manager for as long as the node runs.
///
/// A node is ready once it checks and has the history of the peers that it has met. It needs no
/// peer, or a cluster's first node would never start.
///
/// A slow start extends its timeout. Watchdog pings depend on the event loop, so that a stalled
/// node is restarted.
pub(super) async fn watch(handle: Arc<NodeHandle>) {
    let supervisor = handle.supervisor();
    if !supervisor.is_connected() {
        return;
    }

    let mut is_ready = false;
    let mut last_status = String::new();
    let mut running_since = None;
    loop {
        let mut liveness = handle.liveness();
        if !is_ready && liveness == Liveness::Running && !handle.history().is_ready() {
            let now = handle.clock().now();
            let view = handle.view();
            let has_peers = view
                .cluster_view()
                .map(|cluster_view| cluster_view.seen_of_known().0 > 1);
            if now.since(*running_since.get_or_insert(now)) < history_timeout(has_peers) {
                liveness = Liveness::Loading(0, None);
            }
        }

        let status = status(&handle, liveness);
        let mut message = state_message(liveness, is_ready);
        if status != last_status {
            message += &format!("STATUS={status}\n");
        }
        if message.is_empty() || supervisor.send(&message) {
            is_ready |= liveness == Liveness::Running;
            last_status = status;
        }

        let pause = if is_ready {
            supervisor.pause()
        } else {
            WHILE_LOADING
        };
        tokio::time::sleep(pause).await;
    }
}

/// How long `READY=1` waits for the history, so that a rolling replacement does not outrun the copy.
/// `has_peers` is `None` without a cluster.
const fn history_timeout(has_peers: Option<bool>) -> Duration {
    match has_peers {
        None => Duration::ZERO,
        Some(false) => MEET_TIMEOUT,
        Some(true) => COPY_TIMEOUT,
    }
}

/// The state message for the service manager. A stalled node sends none.
fn state_message(liveness: Liveness, is_ready: bool) -> String {
    match liveness {
        Liveness::Loading(..) => format!("EXTEND_TIMEOUT_USEC={}\n", MORE_TIME.as_micros()),
        Liveness::Running if is_ready => "WATCHDOG=1\n".to_owned(),
        Liveness::Running => "READY=1\n".to_owned(),
        Liveness::Stalled(_) => String::new(),
    }
}

/// The one-line status that `systemctl status` shows.
fn status(handle: &NodeHandle, liveness: Liveness) -> String {
    if let Some(status) = handle.supervisor().stopping_status() {
        return status.to_owned();
    }
    match liveness {
        Liveness::Loading(0, _) => return "loading".to_owned(),
        Liveness::Loading(loaded, _) => return format!("loading, {loaded} targets so far"),
        Liveness::Stalled(since) => {
            let seconds = since.as_secs();
            return format!(
                "no checks are running: the event loop has been stalled for {seconds} s"
            );
        }
        Liveness::Running => {}
    }

    let view = handle.view();
    let counts = handle.overview().counts;
    let targets = match counts.total() {
        1 => "1 target".to_owned(),
        many => format!("{many} targets"),
    };
    let down = counts.down;
    let unknown = counts.unknown;
    let mut line = format!("{targets}, {down} down, {unknown} unknown");

    if let Some(cluster_view) = view.cluster_view() {
        let (seen, known) = cluster_view.seen_of_known();
        line += &format!("; {seen} of {known} nodes");
    }
    if handle.meters().reload_ok.get() == 0 {
        line += "; the config file has errors, so the previous config stays in effect";
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_node_sends_no_watchdog_ping() {
        let stalled = Liveness::Stalled(Duration::from_secs(7));
        assert_eq!(state_message(stalled, true), "");
        assert_eq!(state_message(Liveness::Running, true), "WATCHDOG=1\n");
    }

    #[test]
    fn a_slow_start_extends_its_timeout_and_is_not_ready() {
        let state_message = state_message(Liveness::Loading(7, None), false);
        assert_eq!(state_message, "EXTEND_TIMEOUT_USEC=30000000\n");
    }
}
