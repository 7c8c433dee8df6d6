//! The default mode of `run`: one process for each resource.

use std::sync::Arc;

use rebalanser::{Event, Events, Work};
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::guarded::{KILLED, RENEW_INTERVAL, Report, Template};
use crate::observe::Counters;

/// Runs the command for each resource, until the member has ended.
pub(crate) async fn supervise(template: Template, mut events: Events, counters: Arc<Counters>) {
    let template = Arc::new(template);
    while let Some(event) = events.next().await {
        if let Event::Start(work) = event {
            tokio::spawn(run(template.clone(), work, counters.clone()));
        }
    }
}

/// Holds the resource for as long as any process of the command is alive.
async fn run(template: Arc<Template>, work: Work, counters: Arc<Counters>) {
    let (resource, token) = (work.resource(), work.token());
    // This process may have been paused since the work was granted.
    if work.is_stopped() {
        return;
    }
    let mut child = match template.start(resource, token).await {
        Ok(child) => child,
        Err(error) => {
            work.mark_failed();
            return error!(event = "command_start_failed", resource, %error, "cannot start the command");
        }
    };
    let mut is_stopping = false;
    let code = loop {
        child.set_deadline(work.ends_by()).await;
        let until_kill = Some(child.time_left()).filter(|left| !left.is_zero());
        tokio::select! {
            report = child.next() => match report {
                Report::Started(pid) => {
                    counters.started();
                    info!(event = "command_started", resource, token, pid, "started");
                }
                Report::Exited(code) => break code,
            },
            () = work.stopped(), if !is_stopping => {
                is_stopping = true;
                child.terminate().await;
            }
            () = sleep(until_kill.unwrap_or(RENEW_INTERVAL).min(RENEW_INTERVAL)) => {}
        }
    };
    // After a pause of this process, the guard's exit may be noticed before the lease's end.
    is_stopping |= work.is_stopped();
    child.finish(code).await;
    match code {
        _ if is_stopping => {}
        Some(0) => work.mark_completed(),
        _ => work.mark_failed(),
    }
    log_exit(&work, is_stopping, code, &counters);
}

fn log_exit(work: &Work, is_stopping: bool, code: Option<u8>, counters: &Counters) {
    let (resource, token) = (work.resource(), work.token());
    match (is_stopping, code) {
        (_, None) => {}
        (true, Some(KILLED)) => {
            counters.killed();
            warn!(
                event = "command_killed",
                resource, token, "the command did not stop in time and was killed"
            );
        }
        (true, Some(code)) => info!(event = "command_stopped", resource, token, code, "stopped"),
        (false, Some(0)) => info!(
            event = "command_exited",
            resource, token, "the command exited and will be restarted"
        ),
        (false, Some(code)) => {
            warn!(
                event = "command_failed",
                resource, token, code, "the command failed and will be restarted"
            );
        }
    }
}
