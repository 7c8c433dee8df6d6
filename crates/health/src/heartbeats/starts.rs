//! The runs that a job has started and not finished.
//!
//! They are part of the record of the previous heartbeat, and do not change its rank. A 0.2.0 node therefore
//! sees no new heartbeat, and any heartbeat that it receives finishes them. Their times are on the job's
//! logical clock ([`Job::clock`]). If concurrent writes leave it open whether a run has finished, it has.

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::alerting::after;
use model::{Push, between};

use super::{Job, Now, Record, RunId};
use crate::timing::{EXTENSION_MAX, WRITTEN_EVERY};

/// The most starts in a record. The oldest is always kept, because it has the first deadline.
const STARTS_MAX: usize = 8;

/// The start of an unfinished run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    at: Wall,
    run: RunId,
    /// A hash of the name of the node that received the start, and so probably receives the finish.
    pub(super) receiver: u64,
    /// The extended deadline, if the finish may have been lost.
    extended: Option<Wall>,
}

impl Start {
    const fn key(&self) -> (Wall, RunId, u64) {
        (self.at, self.run, self.receiver)
    }

    pub(super) fn put(&self, w: &mut Writer) {
        w.signed(self.at.0);
        w.number(self.receiver);
        if let Some(run) = self.run {
            w.field_number(1, run);
        }
        if let Some(until) = self.extended {
            w.field(2, |w| w.signed(until.0));
        }
    }

    pub(super) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut start = Self {
            at: Wall(r.signed()?),
            receiver: r.number()?,
            run: None,
            extended: None,
        };
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => start.run = Some(field.number()?),
                2 => start.extended = Some(Wall(field.signed()?)),
                _ => {}
            }
        }
        Ok(start)
    }
}

impl Record {
    pub(super) fn add_start(&mut self, start: Start) {
        let starts = &mut self.starts;
        match starts.binary_search_by_key(&start.key(), Start::key) {
            Ok(at) => starts[at].extended = starts[at].extended.max(start.extended),
            Err(at) => starts.insert(at, start),
        }
        if starts.len() > STARTS_MAX {
            starts.remove(1);
        }
    }

    /// Merges the starts of a record whose rank is not higher.
    pub(super) fn merge_starts(&mut self, other: &Self) {
        self.starts.retain(|it| !other.has_finished(it));
        let are_both_new =
            self.last.is_none() && other.last.is_none() && self.replaces == other.replaces;
        if are_both_new || self.rank() == other.rank() {
            for start in &other.starts {
                if !self.has_finished(start) {
                    self.add_start(*start);
                }
            }
        }
    }

    fn has_finished(&self, start: &Start) -> bool {
        self.last.is_some()
            && start.at.0 < self.order
            && self.starts.iter().all(|it| it.key() != start.key())
    }
}

impl Job {
    /// The last heartbeat's logical timestamp plus its age. Nodes agree on it even if their wall clocks differ.
    fn clock(&self, now: Now) -> Wall {
        after(Wall(self.record.order), self.age(now))
    }

    /// The time since the start of the oldest unfinished run.
    pub(super) fn running(&self, now: Now) -> Option<Duration> {
        Some(between(self.record.starts.first()?.at, self.clock(now)))
    }

    /// Notes a start. Returns whether the record changed.
    pub(super) fn start(&mut self, run: RunId, receiver: u64, now: Now) -> bool {
        let at = self.clock(now);
        let is_same = |it: &Start| it.run == run && between(it.at, at) < WRITTEN_EVERY;
        let is_new = !self.record.starts.last().is_some_and(is_same);
        if is_new {
            self.record.add_start(Start {
                at,
                run,
                receiver,
                extended: None,
            });
        }
        is_new
    }

    /// The duration of a run that finishes now, and the runs that continue if it has succeeded.
    pub(super) fn finish(
        &self,
        run: RunId,
        push: &Push,
        now: Now,
    ) -> (Option<Duration>, Vec<Start>) {
        let starts = &self.record.starts;
        let age = |it: &Start| between(it.at, self.clock(now));
        let own = starts.iter().rposition(|it| run.is_none() || it.run == run);
        let later = starts[own.map_or(0, |at| at + 1)..].iter().copied();
        // A run that is already overdue must not keep a success from ending the outage.
        let open = later.filter(|it| it.run.is_some() && age(it) < push.grace);
        (own.map(|at| age(&starts[at])), open.collect())
    }

    /// Whether a run has not finished within the grace period.
    pub(super) fn has_overrun(&self, push: &Push, now: Now) -> bool {
        // The node that dated the start may have misjudged the last heartbeat's age after a restart.
        self.running(now) > Some(push.grace)
            && self
                .start_seen
                .is_none_or(|at| now.time.since(at) > push.grace)
    }

    /// Whether a run has overrun that neither a node's fault nor a pause that ended at `resumed` can explain.
    pub(super) fn is_hung(&self, push: &Push, resumed: Option<Wall>, now: Now) -> bool {
        let watched = resumed.map_or(Duration::MAX, |at| between(at, now.wall));
        let is_hung = |it: &Start| {
            it.extended.is_none()
                && (push.grace..watched).contains(&between(it.at, self.clock(now)))
        };
        self.has_overrun(push, now) && self.record.starts.iter().any(is_hung)
    }

    /// Whether the oldest run has an extended deadline that has not passed.
    pub(super) fn is_run_extended(&self, now: Now) -> bool {
        self.record
            .starts
            .first()
            .is_some_and(|it| it.extended > Some(self.clock(now)))
    }

    /// Extends the deadlines of the runs that started at least `ago`, because their finish may have been lost.
    /// Each is extended once, so a node that keeps restarting still reports it. Returns whether the record changed.
    pub(super) fn extend_runs(&mut self, push: &Push, now: Now, ago: Duration) -> bool {
        let clock = self.clock(now);
        let mut has_changed = false;
        for start in &mut self.record.starts {
            if start.extended.is_none() && between(start.at, clock) >= ago {
                let next = now.calendar.due_after(push, now.wall).unwrap_or_default();
                let wait = next.saturating_add(push.grace).min(EXTENSION_MAX);
                (start.extended, has_changed) = (Some(after(clock, wait)), true);
            }
        }
        has_changed
    }
}
