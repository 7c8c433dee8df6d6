//! `/healthz` and `/readyz`.

use agent::telemetry::liveness::Liveness;
use axum::extract::State;
use axum::http::StatusCode;
use base::Duration;
use config_reader::text::thousands;

use super::{App, AppState, Problem};

/// The time that a stalled loop gets to resume, in case the whole process was suspended.
const GRACE: Duration = Duration::from_millis(500);

/// `GET /healthz`: the node is loading or its event loop is running.
pub(super) async fn healthz(State(app): App) -> Result<String, Problem> {
    match liveness(&app).await {
        Liveness::Running => Ok("ok\n".to_owned()),
        Liveness::Loading(..) => Ok(format!("{}\n", loading(app.handle.liveness()))),
        Liveness::Stalled(since) => Err(unavailable(stalled(since))),
    }
}

/// `GET /readyz`: checks are running, and the node has its share of the history.
pub(super) async fn readyz(State(app): App) -> Result<&'static str, Problem> {
    let detail = match liveness(&app).await {
        _ if *app.handle.stopping.borrow() => "the node is stopping".to_owned(),
        Liveness::Running if app.handle.is_ready() && !app.handle.history.is_ready() => {
            "the uptime history is being loaded or copied from other nodes".to_owned()
        }
        Liveness::Running if app.handle.is_ready() => return Ok("ok\n"),
        Liveness::Running => {
            "checks have not started, or the node is handing over its targets".to_owned()
        }
        Liveness::Stalled(since) => stalled(since),
        liveness @ Liveness::Loading(..) => loading(liveness),
    };
    Err(unavailable(detail))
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

/// "loading, 340,000 of 1,000,000 targets".
pub(crate) fn loading(liveness: Liveness) -> String {
    match liveness {
        Liveness::Loading(loaded, Some(of)) => {
            format!(
                "loading, {} of {} targets",
                thousands(loaded),
                thousands(of)
            )
        }
        Liveness::Loading(..) | Liveness::Running | Liveness::Stalled(_) => "loading".to_owned(),
    }
}

pub(crate) fn unavailable(detail: String) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail).with("retry-after", "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_formatted_with_separators() {
        let text = loading(Liveness::Loading(340_000, Some(1_000_000)));
        assert_eq!(text, "loading, 340,000 of 1,000,000 targets");
        assert_eq!(loading(Liveness::Loading(0, None)), "loading");
        assert_eq!([1, 999, 1_000].map(thousands), ["1", "999", "1,000"]);
    }
}
