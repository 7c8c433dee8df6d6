//! Times a job's wait for its first run after a suppression, such as a maintenance window, has
//! ended. [`Holds`](crate::incidents::holds::Holds) decides which jobs wait.

use base::{Slot, Wall};
use model::alerting::after;
use model::{CheckResult, Push, State, Status, between};

use super::Heartbeats;
use crate::context::Context;
use crate::timing::{EXTENSION_MAX, NEXT_RUN_SOON};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Runs {
    /// When the last heartbeat arrived, or when the first became expected.
    pub(crate) last: Wall,
    /// The last heartbeat reported a failure.
    pub(crate) has_failed: bool,
    /// When the next heartbeat is or was due, without the grace period. A started run is due from its start.
    pub(crate) due: Wall,
}

/// Whether the wait from `end` to `deadline` still lasts. An `end` far in the future is from a wrong clock.
pub(crate) fn is_waiting(wall: Wall, end: Wall, deadline: Wall) -> bool {
    wall < deadline && between(wall, end) <= between(end, deadline)
}

impl Heartbeats {
    /// `None` if the target is no job, or has no record or no runs.
    pub(crate) fn runs(&self, cx: &Context<'_>, slot: Slot) -> Option<Runs> {
        let push = self.push_of(cx, slot)?;
        let job = self.jobs.get(cx.row(slot).name())?;
        let last = job.arrival(self.clocks(cx));
        let due = after(last, self.calendar.due_after(&push, last)?);
        let running = job
            .running(self.clocks(cx))
            .and_then(|it| i64::try_from(it.as_millis()).ok());
        Some(Runs {
            last,
            has_failed: job.record.last.as_ref().is_some_and(|it| !it.is_well),
            due: running.map_or(due, |ms| due.min(Wall(cx.wall().0.saturating_sub(ms)))),
        })
    }

    /// When a job's first run after `at` is due, if its schedule began then.
    fn run_after(&self, push: &Push, at: Wall) -> Option<Wall> {
        // `Calendar::due_after` would skip a run that is due soon, as if `at` were its early heartbeat.
        match &push.schedule {
            Some(schedule) => Some(self.calendar.0(schedule, Wall(at.0.saturating_sub(1)))?.1),
            None => Some(after(at, push.every)),
        }
    }

    /// Whether the job has reported a failure, and its next run is due within [`NEXT_RUN_SOON`] of `end`.
    pub(crate) fn retries_soon(&self, cx: &Context<'_>, slot: Slot, end: Wall) -> bool {
        let next_run = || {
            let push = self.push_of(cx, slot)?;
            let runs = self.runs(cx, slot).filter(|it| it.has_failed)?;
            let is_missed = after(runs.due, push.grace) < end;
            if is_missed {
                self.run_after(&push, end)
            } else {
                Some(runs.due)
            }
        };
        next_run().is_some_and(|due| due <= after(end, NEXT_RUN_SOON))
    }

    /// The end of the grace period of a job's first run after `end`. If this node has started since then, it
    /// may have missed that run, and extends the deadline to the next one.
    pub(crate) fn deadline_after(&self, cx: &Context<'_>, slot: Slot, end: Wall) -> Option<Wall> {
        let push = self.push_of(cx, slot)?;
        // A failure must not wait for a whole period if the run that was due soon stays away.
        let retries_soon = self.retries_soon(cx, slot, end);
        let due = |at: Wall| {
            let due = self.run_after(&push, at)?;
            Some(if retries_soon {
                due.min(after(at, NEXT_RUN_SOON))
            } else {
                due
            })
        };
        let running = i64::try_from(cx.now.since(cx.members().began()).as_millis()).ok()?;
        let started = Wall(cx.wall().0.saturating_sub(running));
        let first = due(end)?;
        let row = cx.row(slot);
        let deadline = after(first, push.grace);
        if row.is_outage() && row.since() >= deadline {
            // A node has seen the job miss that run.
            return Some(deadline);
        }
        let extended = due(started.max(end))?.min(after(first, EXTENSION_MAX));
        Some(after(extended, push.grace))
    }

    /// Whether `result` is about a run that a maintenance window has excused.
    pub(super) fn is_excused(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        status: &Status,
        result: CheckResult,
    ) -> bool {
        let is_unknown = status.state == State::Unknown && !status.is_outage();
        let waits_since = status.resumed.job_waits_since();
        waits_since.filter(|_| is_unknown).is_some_and(|end| {
            let is_open =
                |it: Runs| it.last <= end && (it.due <= end || result != CheckResult::Passed);
            let deadline = self.deadline_after(cx, slot, end);
            self.runs(cx, slot).is_some_and(is_open)
                && deadline.is_some_and(|it| is_waiting(cx.wall(), end, it))
        })
    }

    /// Keeps a failure that was reported during maintenance from causing an outage after a later success.
    pub(crate) fn discount_failure(&mut self, cx: &mut Context<'_>, slot: Slot) {
        let name = cx.row(slot).shared_name();
        if let Some(job) = self.jobs.get_mut(&name)
            && job.record.pending_failure().is_some()
        {
            job.record.settle_failure();
            self.store_job(cx, &name);
        }
    }
}
