use base::{Duration, Slot};

use super::Heartbeats;
use crate::context::Context;
use crate::explain::JobReport;

impl Heartbeats {
    /// `None` if the target is no job, or has no record.
    pub(crate) fn report(&self, cx: &Context<'_>, slot: Slot) -> Option<JobReport> {
        let push = self.push_of(cx, slot)?;
        let name = cx.row(slot).shared_name();
        let job = self.jobs.get(&name)?;
        Some(JobReport {
            running: job.running(self.clocks(cx)),
            took: job.record.took(),
            log: job.record.last_log.clone(),
            failure: job.record.last_failure.clone(),
            runs: job.runs(self.read_log(cx, &name), &push, self.clocks(cx)),
        })
    }

    pub(crate) fn run_time(&self, cx: &Context<'_>, slot: Slot) -> Option<Duration> {
        let row = cx.targets.rows().get(*self.slots.get(&slot)?)?;
        self.jobs.get(row.name())?.record.took()
    }
}
