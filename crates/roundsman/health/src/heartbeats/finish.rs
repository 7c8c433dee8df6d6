//! Applies the result of a run to the job's record and to its log.

use std::sync::Arc;

use base::{Duration, Slot, Wall};
use model::alerting::after;
use model::{Push, State, between};

use super::job::span;
use super::log::{Entry, Log};
use super::runs::entry_id;
use super::starts::Start;
use super::{Heartbeat, Heartbeats, Job, JobMessage, Record, RunId};
use crate::context::Context;
use crate::defect::Defect;
use crate::explain::{JobRun, RunState};
use crate::timing::{OVERDUE, WRITTEN_EVERY};

/// A request's body is read for a minute at most, so an older result is not the one that it amends.
const AMENDED_WITHIN: Duration = Duration::from_mins(2);
/// A client may repeat a request for this long, as `curl -m 10 --retry 3` does.
const RETRIED_WITHIN: Duration = Duration::from_secs(50);
/// A heartbeat that is too frequent for the record replaces only a run of this age in the log. A burst is thus
/// listed in full, but the log is written no more often than the record in the long run.
const BURST_EVERY: Duration = Duration::from_secs(12);

#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) heartbeat: Heartbeat,
    pub(super) run: RunId,
    /// A hash of this node's name.
    pub(super) receiver: u64,
    /// It is the complete form of a result that this node has already received.
    pub(super) is_amendment: bool,
}

impl Arrival {
    /// The run in the log that this result amends, repeats, or finishes after the wait for it has ended.
    fn logged_run(&self, log: &Log, record: &Record, push: &Push, clock: Wall) -> Option<Entry> {
        let runs = log.runs();
        let mut namesakes = runs.into_iter().rev().filter(|it| it.run == self.run);
        if self.is_amendment {
            let own = namesakes.find(|it| it.receiver == Some(self.receiver));
            return own
                .filter(|it| between(it.shown.at, clock) < AMENDED_WITHIN)
                .cloned();
        }
        if record.starts.iter().any(|it| it.run == self.run) {
            return None;
        }

        let is_abandoned = |run: &JobRun| run.state == RunState::Abandoned;
        let is_repeated = |run: &JobRun| {
            // Later than this, it may be the next run of a job that reuses its ID. A schedule's period is a minute or more.
            let period = push
                .schedule
                .as_ref()
                .map_or(push.every, |_| Duration::from_mins(1));
            run.state == RunState::of_result(self.heartbeat.is_well)
                && run.text.for_node() == &*self.heartbeat.words
                && between(ended(run), clock) < RETRIED_WITHIN.min(period / 2)
        };
        let found = match self.run {
            Some(_) => {
                (namesakes.next()).filter(|it| is_abandoned(&it.shown) || is_repeated(&it.shown))
            }
            None => namesakes.find(|it| {
                is_abandoned(&it.shown) && between(it.shown.began(), clock) <= push.grace
            }),
        };
        found.cloned()
    }

    /// Removes this result's run from those that it ends.
    fn take_started_run(&self, ended: &mut Vec<Entry>) -> Option<Entry> {
        let own = ended.iter().rposition(|it| it.run == self.run);
        let may_be_own = |it: &Entry| it.run.is_none() || self.run.is_none();
        let index = own.or_else(|| ended.iter().rposition(may_be_own))?;
        Some(ended.remove(index))
    }

    /// The entry for this result at the time `at`. `own` is what was known about its run.
    fn entry(&self, own: Option<&Entry>, log: &Log, at: Wall, is_late: bool) -> Entry {
        let taken = Vec::from_iter(log.runs().iter().map(|it| it.id));
        let ids = (0..=u64::MAX).map(|n| entry_id(at, self.receiver.wrapping_add(n)));
        let mut ids = (own.map(|it| it.id).into_iter()).chain(ids.filter(|it| !taken.contains(it)));
        Entry {
            id: ids.next().expect("a log has few IDs"),
            run: self.run,
            receiver: Some(self.receiver),
            shown: JobRun {
                at,
                started: own.and_then(|it| it.shown.started),
                state: RunState::of_result(self.heartbeat.is_well),
                is_late: is_late || own.is_some_and(|it| it.shown.is_late),
                took: self.heartbeat.took,
                text: (*self.heartbeat.words).into(),
            },
        }
    }
}

impl Heartbeats {
    /// Applies the result of a run, and writes it to the log. Returns whether the record changed.
    pub(super) fn finish(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        push: &Push,
        mut arrival: Arrival,
    ) -> bool {
        let target = cx.row(slot).shared_name();
        let now = self.clocks(cx);
        let mut log = self.read_log(cx, &target);
        let job = self.job_or_new(cx, &target);
        let clock = job.clock(now);
        job.record.copy_runs_to(&mut log);

        let logged = arrival.logged_run(&log, &job.record, push, clock);
        let is_revision = logged
            .as_ref()
            .is_some_and(|it| it.shown.state.has_result());
        if is_revision && !arrival.is_amendment {
            // A repeated result must not undo those of other runs since.
            return false;
        }

        let is_success = arrival.heartbeat.is_well;
        let is_usual_known = log.usual_duration().is_some();
        let (ended, mut open) = if is_revision {
            (Vec::new(), job.record.starts.clone())
        } else {
            job.split_starts(arrival.run, is_success, is_usual_known, push, now)
        };
        if is_success && !is_revision {
            // Nothing suggests that these runs ended during a fault.
            open.iter_mut().for_each(Start::reject_extension);
        }

        let mut others = job.started_runs(&ended, push, now);
        let own = logged.or_else(|| arrival.take_started_run(&mut others));
        let measured = own.as_ref().and_then(|it| {
            let since_start = it.shown.started.map(|at| between(at, clock));
            if is_revision {
                it.shown.took
            } else {
                since_start
            }
        });
        let is_redundant = is_redundant(cx, job, &arrival, job.age(now));
        arrival.heartbeat.took = arrival.heartbeat.took.or(measured);

        if is_redundant {
            let (_, oldest) = log.next_place();
            if own.is_some() || oldest.is_none_or(|at| between(at, clock) >= BURST_EVERY) {
                let newest = log
                    .runs()
                    .last()
                    .map(|it| Wall(it.shown.at.0.saturating_add(1)));
                let revised = own.as_ref().filter(|_| is_revision).map(|it| it.shown.at);
                let at = revised.unwrap_or_else(|| clock.max(newest.unwrap_or(clock)));
                log.put(arrival.entry(own.as_ref(), &log, at, false));
            }
            self.store_log(cx, &target, &log);
            return false;
        }

        let took = arrival.heartbeat.took.unwrap_or_default();
        let has_overrun = !is_revision && measured > Some(push.grace);
        let is_late = has_overrun || job.is_from_missed_run(push, took, now);
        let mut record = self.next_record(cx, slot, push, &arrival, &ended);
        record.starts = open;

        let at = Wall(record.order);
        for mut entry in others.split_off(others.len().saturating_sub(JobRun::KEPT)) {
            (entry.shown.at, entry.shown.state) = (at, RunState::Abandoned);
            entry.shown.took = None;
            log.put(entry);
        }
        log.put(arrival.entry(own.as_ref(), &log, at, is_late));

        self.store_log(cx, &target, &log);
        self.set_job(cx, &target, record, true);
        true
    }

    /// The record after a result that ends the runs `ended`, without the runs that continue.
    fn next_record(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        push: &Push,
        arrival: &Arrival,
        ended: &[Start],
    ) -> Record {
        let now = self.clocks(cx);
        let job = &self.jobs[cx.row(slot).name()];
        let mut record = job.next(arrival.heartbeat.clone(), now);
        record.add_finish(&job.record, arrival.run, ended);

        let is_whole = cx.members().missing().next().is_none();
        record.received_by(arrival.receiver, Some(&job.record), is_whole);

        let is_hung =
            |it: &Start| it.run.is_some() && job.is_run_hung(it, push, resumed(cx, slot), now);
        if !arrival.heartbeat.is_well {
            let previous = record.last_failure.as_ref();
            let words = &arrival.heartbeat.words;
            record.last_failure = Some(JobMessage::after(previous, words, now.wall));
        } else if ended.iter().any(is_hung) && self.must_report_overrun(cx, slot, push) {
            let grace = span(push.grace);
            record.add_overrun(format!("a run did not finish in time (grace: {grace})").into());
        }

        if cx.row(slot).is_paused() || Defect::SuccessHidesFailure.is_in(cx.defect) {
            record.settle_failure();
        }
        record
    }

    /// Whether this node would know of an overdue run's finish, and the outage may not have been notified yet.
    fn must_report_overrun(&self, cx: &Context<'_>, slot: Slot, push: &Push) -> bool {
        let row = cx.row(slot);
        // A node that has started during the run may misjudge its age.
        let has_watched = cx.now.since(cx.members().began()) > push.grace;
        let is_informed = self.is_settled(cx) && self.obstacle(cx, row.name()).is_none();
        let is_notified = row.is_outage() && between(row.since(), cx.wall()) > OVERDUE;
        has_watched && is_informed && !is_notified
    }

    /// Whether a start that arrives now belongs to a run whose result has already arrived.
    pub(super) fn is_overtaken(&self, cx: &Context<'_>, target: &Arc<str>, run: RunId) -> bool {
        let (Some(id), Some(job)) = (run, self.jobs.get(target)) else {
            return false;
        };
        let log = self.read_log(cx, target);
        let named = log.runs().into_iter().filter(|it| it.run.is_some());
        let (namesakes, others): (Vec<_>, Vec<_>) = named.partition(|it| it.run == run);
        let finished = match namesakes[..] {
            // The record may reach this node before the log.
            [] => job.record.finishes.time_of(id),
            [only] if only.shown.started.is_none() => Some(only.shown.at),
            // The job gives each run its own ID, and has no reason to run this one again.
            [only] if !others.is_empty() && only.shown.state == RunState::Succeeded => {
                Some(ended(&only.shown))
            }
            _ => None,
        };
        finished.is_some_and(|at| between(at, job.clock(self.clocks(cx))) < RETRIED_WITHIN)
    }
}

/// When a run ended. The entry's own time moves if the result is amended.
fn ended(run: &JobRun) -> Wall {
    let measured = run.started.zip(run.took);
    measured.map_or(run.at, |(at, took)| after(at, took))
}

/// When the target's last pause or maintenance window ended.
fn resumed(cx: &Context<'_>, slot: Slot) -> Option<Wall> {
    let status = cx.row(slot).status();
    let unpaused = status.recent.iter().rfind(|it| it.from == State::Paused);
    // After a silence, the job is not `unknown`. That has interrupted no run.
    let follows_window = status.state == State::Unknown && !status.is_outage();
    let window_ended = status.resumed.job_waits_since().filter(|_| follows_window);
    unpaused.map(|it| it.at).max(window_ended)
}

/// Whether a result adds nothing to a record of this age.
fn is_redundant(cx: &Context<'_>, job: &Job, arrival: &Arrival, age: Duration) -> bool {
    let record = &job.record;
    let heartbeat = &arrival.heartbeat;
    // A job with an ID or a run time may have sent a start, which has not been replicated here yet.
    let may_end_run = |last: &Heartbeat| {
        arrival.run.is_some() || !cx.is_alone && last.took.is_some() && heartbeat.took.is_none()
    };
    let is_same = |last: &Heartbeat| last.is_well && heartbeat.is_well || last == heartbeat;
    age < WRITTEN_EVERY
        && !record.is_missed
        && record.starts.is_empty()
        && (record.last.as_ref()).is_some_and(|last| is_same(last) && !may_end_run(last))
}
