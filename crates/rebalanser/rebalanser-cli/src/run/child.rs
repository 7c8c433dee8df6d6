//! The default mode of `run`: one process for each resource.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rebalanser::{Event, Events, Monitor, Work};
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::guarded::{Guarded, KILLED, RENEW_INTERVAL, Report, Template};
use super::observe::Counters;
use super::progress::{ProgressFile, ProgressFiles};

/// Runs the command for each resource, until the member has ended.
pub(crate) async fn supervise(
    template: Template,
    mut events: Events,
    monitor: Monitor,
    counters: Arc<Counters>,
    progress: Option<ProgressFiles>,
) {
    let supervisor = Arc::new(Supervisor {
        template,
        monitor,
        counters,
        progress,
    });
    while let Some(event) = events.next().await {
        if let Event::Start(work) = event {
            tokio::spawn(supervisor.clone().run(work));
        }
    }
}

struct Supervisor {
    template: Template,
    monitor: Monitor,
    counters: Arc<Counters>,
    /// `None` without a progress deadline.
    progress: Option<ProgressFiles>,
}

impl Supervisor {
    /// Holds the resource for as long as any process of the command is alive.
    async fn run(self: Arc<Self>, work: Work) {
        // This process may have been paused since the work was granted.
        if work.is_stopped() {
            return;
        }
        let (child, file) = match self.start(&work).await {
            Ok(started) => started,
            Err(error) => {
                work.mark_failed();
                return error!(event = "command_start_failed", resource = work.resource(), %error, "cannot start the command");
            }
        };
        let Some(file) = file else {
            return self.follow(child, &work, None).await;
        };
        tokio::select! {
            () = self.follow(child, &work, Some(&file)) => {}
            never = file.follow(&work) => match never {},
        }
        // A slow disk must not delay the handover.
        drop(work);
        file.remove().await;
    }

    async fn start(&self, work: &Work) -> io::Result<(Guarded, Option<ProgressFile>)> {
        let spawn = async |file: Option<&Path>| {
            self.template
                .start(work.resource(), work.token(), file)
                .await
        };
        let Some(progress) = &self.progress else {
            return Ok((spawn(None).await?, None));
        };
        let mut start = std::pin::pin!(async {
            let file = progress.create().await?;
            Ok((spawn(Some(file.path())).await?, Some(file)))
        });
        loop {
            // Commands start one at a time. One that waits behind thousands of others does not hang.
            work.report_progress();
            if let Ok(started) = tokio::time::timeout(RENEW_INTERVAL, &mut start).await {
                return started;
            }
        }
    }

    /// A stop is planned unless the lease is running out or the command hangs.
    async fn stop(&self, child: &mut Guarded, progress: Option<&ProgressFile>) {
        let has_lease = self.monitor.statistics().ready;
        if has_lease && !progress.is_some_and(ProgressFile::is_overdue) {
            child.stop_as_planned().await;
        } else {
            child.terminate().await;
        }
    }

    /// Passes deadlines and the stop request on to the command's guard, and records how the command ended.
    async fn follow(&self, mut child: Guarded, work: &Work, progress: Option<&ProgressFile>) {
        let resource = work.resource();
        let token = work.token();
        let mut is_stopping = false;

        let code = loop {
            child.set_deadline(work.ends_by()).await;
            let until_kill = Some(child.time_left()).filter(|left| !left.is_zero());
            tokio::select! {
                report = child.next() => match report {
                    Report::Started(pid) => {
                        work.mark_started();
                        work.report_progress();
                        self.counters.started();
                        info!(event = "command_started", resource, token, pid, "started");
                    }
                    Report::Read(_) => {}
                    Report::Exited(code) => break code,
                },
                () = work.stopped(), if !is_stopping => {
                    is_stopping = true;
                    self.stop(&mut child, progress).await;
                }
                () = sleep(until_kill.unwrap_or(RENEW_INTERVAL).min(RENEW_INTERVAL)) => {}
            }
        };

        // After a pause of this process, the guard's exit may be noticed before the lease's end.
        is_stopping |= work.is_stopped();
        child.finish(code).await;

        match code {
            _ if is_stopping => {}
            Some(0) => {
                // The exit of a short job can be noticed before its start.
                work.mark_started();
                work.mark_completed();
            }
            _ => work.mark_failed(),
        }
        log_exit(work, is_stopping, code, &self.counters);
    }
}

fn log_exit(work: &Work, is_stopping: bool, code: Option<u8>, counters: &Counters) {
    let resource = work.resource();
    let token = work.token();
    match (is_stopping, code) {
        (_, None) => {}
        (true, Some(KILLED)) => {
            counters.killed();
            warn!(
                event = "command_killed",
                resource, token, "the command did not stop in time and was killed"
            );
        }
        (true, Some(code)) => {
            info!(event = "command_stopped", resource, token, code, "stopped")
        }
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
