//! What the service manager is told of a node, and when. How it is told is in `supervisor.rs`.

use std::sync::Arc;

use base::Duration;

use crate::handle::NodeHandle;
use crate::telemetry::liveness::Liveness;

/// How often a node that starts says so, and is looked at.
const WHILE_LOADING: Duration = Duration::from_millis(100);
/// How much longer a start may take, from each time on that it is said to go on.
const MORE_TIME: Duration = Duration::from_secs(30);
/// How long the start waits to meet peers that may hold history.
const MEET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the start waits for their history.
const COPY_TIMEOUT: Duration = Duration::from_mins(5);

/// Tells the supervisor how the node is, from its start on and for as long as it is asked to.
///
/// A node is ready once it checks and has the history of the peers that it has met. It needs no
/// peer, or a cluster's first node would never start.
///
/// A long start asks for more time. Signs of life
/// are those of the loop that checks, so that a node which checks nothing any more is restarted.
pub(super) async fn watch(handle: Arc<NodeHandle>) {
    let supervisor = &handle.supervisor;
    if !supervisor.listens() {
        return;
    }
    let (mut is_ready, mut said) = (false, String::new());
    let mut running_since = None;
    loop {
        let mut life = handle.liveness();
        if !is_ready && life == Liveness::Running && !handle.history.is_ready() {
            let (now, view) = (handle.clock.now(), handle.view.load());
            let has_peers = view.fleet().map(|fleet| fleet.seen_of_known().0 > 1);
            if now.since(*running_since.get_or_insert(now)) < history_timeout(has_peers) {
                life = Liveness::Loading(0, None);
            }
        }
        let status = status(&handle, life);
        let mut message = sign(life, is_ready);
        if status != said {
            message += &format!("STATUS={status}\n");
        }
        if message.is_empty() || supervisor.tell(&message) {
            is_ready |= life == Liveness::Running;
            said = status;
        }
        let pause = match is_ready {
            true => supervisor.pause(),
            false => WHILE_LOADING,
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

/// What a supervisor acts on; nothing from a node that checks nothing any more.
fn sign(life: Liveness, is_ready: bool) -> String {
    match life {
        Liveness::Loading(..) => format!("EXTEND_TIMEOUT_USEC={}\n", MORE_TIME.as_micros()),
        Liveness::Running if is_ready => "WATCHDOG=1\n".to_owned(),
        Liveness::Running => "READY=1\n".to_owned(),
        Liveness::Stalled(_) => String::new(),
    }
}

/// The node in a line.
fn status(handle: &NodeHandle, life: Liveness) -> String {
    if let Some(told) = handle.supervisor.told_to_stop() {
        return told.to_owned();
    }
    match life {
        Liveness::Loading(0, _) => return "loading".to_owned(),
        Liveness::Loading(loaded, _) => return format!("loading, {loaded} targets so far"),
        Liveness::Stalled(since) => {
            let seconds = since.as_secs();
            return format!("nothing is checked: the node's loop has stood still for {seconds} s");
        }
        Liveness::Running => {}
    }
    let view = handle.view.load();
    let counts = view.counts();
    let targets = match counts.total() {
        1 => "1 target".to_owned(),
        many => format!("{many} targets"),
    };
    let (down, unknown) = (counts.down, counts.unknown);
    let mut line = format!("{targets}, {down} down, {unknown} unknown");
    if let Some(fleet) = view.fleet() {
        let (seen, known) = fleet.seen_of_known();
        line += &format!("; {seen} of {known} nodes");
    }
    if handle.meters.reload_ok.get() == 0 {
        line += "; the config file has mistakes, the one before it stays in force";
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Broken by: signs of life that do not ask whether the loop turns.
    #[test]
    fn a_node_whose_loop_stands_still_gives_no_sign_of_life() {
        let still = Liveness::Stalled(Duration::from_secs(7));
        assert_eq!(sign(still, true), "");
        assert_eq!(sign(Liveness::Running, true), "WATCHDOG=1\n");
    }

    #[test]
    fn a_start_that_takes_long_asks_for_more_time_and_is_not_ready() {
        let sign = sign(Liveness::Loading(7, None), false);
        assert_eq!(sign, "EXTEND_TIMEOUT_USEC=30000000\n");
    }
}
