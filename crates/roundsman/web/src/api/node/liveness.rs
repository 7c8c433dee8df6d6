//! `/healthz` and `/readyz`.

use agent::telemetry::liveness::Liveness;
use axum::extract::State;
use base::Duration;

use crate::extract::App;
use crate::problem::{Problem, loading};
use crate::state::AppState;

/// The time that a stalled loop gets to resume, in case the whole process was suspended.
const GRACE: Duration = Duration::from_millis(500);

/// `GET /healthz`: the node is loading or its event loop is running.
pub(crate) async fn healthz(State(app): App) -> Result<String, Problem> {
    match liveness(&app).await {
        Liveness::Running => Ok("ok\n".to_owned()),
        Liveness::Loading(..) => Ok(format!("{}\n", loading(app.handle.liveness()))),
        Liveness::Stalled(since) => Err(Problem::unavailable(stalled(since))),
    }
}

/// `GET /readyz`: checks are running, and the node has its share of the history.
pub(crate) async fn readyz(State(app): App) -> Result<&'static str, Problem> {
    let detail = match liveness(&app).await {
        _ if app.handle.is_stopping() => "the node is stopping".to_owned(),
        Liveness::Running if app.handle.is_ready() && !app.handle.history().is_ready() => {
            "the uptime history is being loaded or copied from other nodes".to_owned()
        }
        Liveness::Running if app.handle.is_ready() => return Ok("ok\n"),
        Liveness::Running => {
            "checks have not started, or the node is handing over its targets".to_owned()
        }
        Liveness::Stalled(since) => stalled(since),
        liveness @ Liveness::Loading(..) => loading(liveness),
    };
    Err(Problem::unavailable(detail))
}

async fn liveness(app: &AppState) -> Liveness {
    let liveness = app.handle.liveness();
    if !matches!(liveness, Liveness::Stalled(_)) {
        return liveness;
    }
    tokio::time::sleep(GRACE).await;
    app.handle.liveness()
}

fn stalled(since: Duration) -> String {
    let seconds = since.as_secs();
    format!("no checks are running: the event loop has been stalled for {seconds} s")
}
