//! Works out when a job is late.

use base::{Duration, Time};

use super::{SECOND, Truth};
use crate::record::NodeRecord;
use crate::scenario::{Action, Target};
use crate::spans::{NEVER, Spans};

impl Truth<'_> {
    /// Returns the times when a job has gone a whole period without a received heartbeat, and no process or
    /// fault began or ended in that period. The job is then late or cannot be checked, so an alert is due
    /// either way, even during a fault.
    pub(crate) fn without_heartbeat(&self, job: usize, edition: &Target) -> Spans {
        if !edition.is_job() {
            return Spans::default();
        }
        let received = Spans::after(self.passes(job).chain(self.changes.clone()), SECOND);
        let resets = self.edits_of(job) | &self.spans(Action::Pause, job);
        (received | &resets)
            .complement()
            .held(edition.every + Target::GRACE)
    }

    /// Returns the times when a node may miss a heartbeat, or fail to pass it on.
    fn may_hide_heartbeats(&self) -> Spans {
        use Action::{Offline, Overload, SlowDisk, Starve};
        let of = |(node, it): (usize, &NodeRecord)| {
            let member = Spans::since(it.boots.first().map_or(NEVER, |it| it.from));
            let busy = [Overload, Starve, SlowDisk].map(|it| self.spans(it, node));
            (member - &self.runs[node])
                | &Spans::from_iter(busy)
                | &self.spans(Offline, self.env.nodes[node].1)
        };
        let links = self.united.complement() | &self.lossy | &self.broken_links();
        (links | &self.nodes().map(of).collect()).recently(SECOND * 3) | &self.reconnecting()
    }

    /// Returns two sets of times: when the job may be reported as down, and when it must be.
    pub(super) fn lateness(&self, job: usize) -> [Spans; 2] {
        let settings = self.env.original(job);
        let runs = &self.record.runs[job];
        let listings = self
            .nodes()
            .flat_map(|(_, it)| it.shows(job, |_| true).first());
        let created = listings.min().unwrap_or(NEVER);
        let first = if settings.cron {
            created - settings.every
        } else {
            created
        } - SECOND * 3;

        let successes = runs.iter().filter(|it| it.1).map(|it| it.0);
        let next =
            |all: &[Time], after| all.iter().copied().find(|at| *at > after).unwrap_or(NEVER);
        let all = Vec::from_iter(successes.clone());
        let next_success = |after| next(&all, after);
        let seen =
            Vec::from_iter((successes.clone()).filter(|at| !self.is_lost_unnoticed(job, *at)));

        let failures = runs
            .iter()
            .filter(|it| !it.1)
            .map(|it| (it.0, next(&seen, it.0 - Duration::from_micros(1))));
        // A heartbeat that arrives within the grace period does not make the job late.
        let allowed = settings.every + Target::GRACE - SECOND * 3;
        let overdue = (seen.iter().map(|at| (*at, *at)))
            .chain([(first, created)])
            .filter(|it| next(&seen, it.0).since(it.1) > allowed)
            .map(|it| (it.0 + settings.every, next(&seen, it.0)));
        let may_be_late = overdue
            .chain(failures.map(|it| (it.0, it.1 + Duration::from_millis(1))))
            .collect();

        // An edit, a pause or the loss of a disk resets the job's deadline, so a new period starts.
        let resets = self.edits_of(job) | &self.spans(Action::Pause, job) | &self.data_losses();
        let unreachable = self.may_hide_heartbeats();
        let late = |at: Time, is_run: bool| {
            let every = settings.every;
            let grace = Target::GRACE;
            let until = next_success(at);
            // After a run, a fault matters only if the next run is due during it, a whole number of periods
            // later. The first heartbeat, and the first after a reset, may come at any time.
            let reset = (resets.clone() & &Spans::since(at))
                .first()
                .unwrap_or(NEVER);
            let regular_until = if is_run { reset } else { at };
            let hides = |&(from, end): &(Time, Time)| {
                let runs = (from - grace)
                    .since(at)
                    .as_micros()
                    .div_ceil(every.as_micros());
                from <= at || end >= regular_until || at + every * runs.max(1) as u32 <= end
            };
            let blind = Spans::from_iter(unreachable.iter().filter(hides)) | &resets;
            // Such a heartbeat counts as missed only once a check has found it missing.
            let unnoticed = (settings.interval + SECOND) * u32::from(regular_until < until);
            let missed = (Spans::since(at) - &blind).held(every + grace + unnoticed);
            (missed.first().map_or(NEVER, |it| it - unnoticed), until)
        };

        let starts = successes.map(|at| (at, true)).chain([(created, false)]);
        let is_late: Spans = starts.map(|(at, is_run)| late(at, is_run)).collect();

        // Nodes that have lost their data, or the job's definition, forget that the job was late. They wait
        // for its first heartbeat again.
        let is_only_edited = settings.api && self.spans(Action::Delete, job).first().is_none();
        let removals = (!is_only_edited).then(|| self.removals_of(job));
        let losses = self.data_losses();
        let removals = removals.unwrap_or_default();
        let losses = losses.iter().filter(|it| !self.survives(it.0 - SECOND));
        let forgotten = losses
            .chain(removals.iter())
            .map(|it| (it.0, late(it.1, false).0.min(next_success(it.1))));
        [may_be_late, is_late - &forgotten.collect()]
    }
}
