//! Whether the node lives, whether it is ready, and how far it is with loading.
//!
//! Does not know how a node starts.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use base::Duration;

use super::{AppState, Problem};
use crate::telemetry::liveness::Liveness;

/// How long a loop that seems to stand still may take to show that it was all of the process that
/// stood still, and goes on.
const GRACE: Duration = Duration::from_millis(500);

/// `GET /healthz`: the process answers, and its loop turns or loads.
pub(super) async fn healthz(State(app): State<Arc<AppState>>) -> Result<String, Problem> {
    match life(&app).await {
        Liveness::Running => Ok("ok\n".to_owned()),
        Liveness::Loading(..) => Ok(format!("{}\n", loading(app.handle.liveness()))),
        Liveness::Stalled(since) => Err(unavailable(still(since))),
    }
}

/// `GET /readyz`: checks are running, and the node has its share of the history.
pub(super) async fn readyz(State(app): State<Arc<AppState>>) -> Result<&'static str, Problem> {
    let detail = match life(&app).await {
        _ if *app.handle.stopping.borrow() => "the node is stopping".to_owned(),
        Liveness::Running if app.handle.is_ready() && !app.handle.history.is_ready() => {
            "the uptime history is being loaded or copied from other nodes".to_owned()
        }
        Liveness::Running if app.handle.is_ready() => return Ok("ok\n"),
        Liveness::Running => "checks have not begun, or the node hands over".to_owned(),
        Liveness::Stalled(since) => still(since),
        life @ Liveness::Loading(..) => loading(life),
    };
    Err(unavailable(detail))
}

async fn life(app: &AppState) -> Liveness {
    let life = app.handle.liveness();
    if !matches!(life, Liveness::Stalled(_)) {
        return life;
    }
    tokio::time::sleep(GRACE).await;
    app.handle.liveness()
}

fn still(since: Duration) -> String {
    let seconds = since.as_secs();
    format!("the node's loop has stood still for {seconds} s: nothing is checked")
}

/// "loading, 340,000 of 1,000,000 targets".
pub(crate) fn loading(life: Liveness) -> String {
    match life {
        Liveness::Loading(loaded, Some(of)) => {
            format!("loading, {} of {} targets", grouped(loaded), grouped(of))
        }
        Liveness::Loading(..) | Liveness::Running | Liveness::Stalled(_) => "loading".to_owned(),
    }
}

/// A count as people read it: "1,234".
fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let groups = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<_> = groups.map(String::from_utf8_lossy).collect();
    groups.join(",")
}

pub(crate) fn unavailable(detail: String) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail).with("retry-after", "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_far_it_is_reads_like_a_sentence() {
        let said = loading(Liveness::Loading(340_000, Some(1_000_000)));
        assert_eq!(said, "loading, 340,000 of 1,000,000 targets");
        assert_eq!(loading(Liveness::Loading(0, None)), "loading");
        assert_eq!([1, 999, 1_000].map(grouped), ["1", "999", "1,000"]);
    }
}
