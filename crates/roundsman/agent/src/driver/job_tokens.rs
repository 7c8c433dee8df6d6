//! Names the jobs that have no token while reads require credentials, in the log and in their alerts.
//!
//! Such a job's heartbeats are refused unless they carry a reader's credentials. Nodes do not record which
//! heartbeats they refuse, because a stranger could otherwise make any job look affected.

use std::sync::Arc;
use std::thread::JoinHandle;

use base::{Duration, Time};
use health::alerting::{Kind, Message};
use health::{Placement, Push, Reason, Row, View};

use super::Driver;
use crate::handle::NodeHandle;

/// The shortest time between two scans, each of which visits every target.
const SCAN_EVERY: Duration = Duration::from_secs(5);

/// What the driver knows about the jobs without a token.
#[derive(Debug, Default)]
pub(super) struct JobTokens {
    /// The definitions that the latest scan has read.
    scanned: Option<Placement>,
    /// A scan runs on a thread, so that it delays no check.
    scan: Option<JoinHandle<Option<String>>>,
    next_scan_at: Time,
    pub(super) is_known: bool,
    /// The result of the latest scan.
    pub(super) warning: Option<String>,
}

impl Driver {
    /// Logs the jobs without a token once reads are known to be closed, and again when those jobs change.
    pub(super) fn report_job_tokens(&mut self) {
        if !self.handle.are_reads_closed() {
            self.job_tokens = JobTokens::default();
        } else if self.handle.is_ready() {
            self.job_tokens.finish_scan();
            self.job_tokens.start_scan_if_due(&self.handle);
        }
    }
}

impl JobTokens {
    fn finish_scan(&mut self) {
        let finished = self.scan.take_if(|scan| scan.is_finished());
        let Some(Ok(warning)) = finished.map(JoinHandle::join) else {
            return;
        };

        if warning != self.warning
            && let Some(warning) = &warning
        {
            tracing::warn!(event = "job_token_missing", "{warning}");
        }
        self.warning = warning;
        self.is_known = true;
    }

    fn start_scan_if_due(&mut self, handle: &NodeHandle) {
        let now = handle.clock().now();
        let view = handle.view_owned();
        let placement = view.placement().clone();
        let is_current = self
            .scanned
            .as_ref()
            .is_some_and(|it| it.is_same(&placement));
        if is_current || self.scan.is_some() || now < self.next_scan_at {
            return;
        }

        let thread = std::thread::Builder::new().name("job-tokens".into());
        self.scan = thread.spawn(move || warning(&view)).ok();
        self.scanned = self.scan.is_some().then_some(placement);
        self.next_scan_at = now + SCAN_EVERY;
    }
}

fn warning(view: &View) -> Option<String> {
    let jobs = view.rows(None).filter(|row| lacks_token(row));
    config::missing_tokens_warning(&Vec::from_iter(jobs.map(Row::title)))
}

fn lacks_token(row: &Row) -> bool {
    row.probe_tag() == Push::TAG && row.definition().probe.is_push_without_token()
}

/// Marks the alerts in `message` that a refused heartbeat may have caused.
pub(super) fn mark_alerts(handle: &NodeHandle, message: &mut Message) {
    if !handle.are_reads_closed() {
        return;
    }

    let view = handle.view();
    for item in message.items.iter_mut().chain(&mut message.others) {
        let is_open = item.kind == Kind::Outage && item.ended.is_none();
        let is_missed = is_open && item.subject.fails_with(Reason::Missed);
        if is_missed && view.get(&item.subject.name).is_some_and(lacks_token) {
            Arc::make_mut(&mut item.subject).lacks_token = true;
        }
    }
}
