//! The runs that a job has started and not finished.
//!
//! They are part of the record of the previous heartbeat, and do not change its rank. Their times
//! are on the job's logical clock ([`Job::clock`]). A record also names the runs that have finished
//! last, so that a merge can tell a finished run from one whose start the other writer had not
//! seen. If that stays open, the run has finished.

use std::ops::RangeInclusive;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::alerting::after;
use model::{Push, between};

use super::{Job, Now, Record, RunId};
use crate::timing::{CLOCK_TOLERANCE, EXTENSION_MAX, REPEATED_WITHIN, WRITTEN_EVERY};

/// The most starts in a record, which then fills half of the largest value. Later ones are not tracked.
const STARTS_MAX: usize = 1_000;
/// The most starts without an ID. The oldest has the first deadline, and the newest are only listed.
const UNNAMED_MAX: usize = 20;
/// The most finished runs that a record names.
const FINISHES_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) at: Wall,
    pub(super) run: RunId,
    /// A hash of the name of the node that received the start, and so probably receives the finish.
    pub(super) receiver: u64,
    /// The extended deadline, if the finish may have been lost.
    extended: Option<Wall>,
    /// The run has had time to finish while it was watched, so a node's fault is no excuse.
    pub(super) is_firm: bool,
}

impl Start {
    const fn key(&self) -> (Wall, RunId, u64) {
        (self.at, self.run, self.receiver)
    }

    fn extended(&self) -> Option<Wall> {
        self.extended.filter(|_| !self.is_firm)
    }

    pub(super) const fn may_be_extended(&self) -> bool {
        self.extended.is_none() && !self.is_firm
    }

    pub(super) const fn reject_extension(&mut self) {
        self.is_firm |= self.extended.is_some();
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
        if self.is_firm {
            w.field_number(3, 1);
        }
    }

    pub(super) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut start = Self {
            at: Wall(r.signed()?),
            receiver: r.number()?,
            run: None,
            extended: None,
            is_firm: false,
        };
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => start.run = Some(field.number()?),
                2 => start.extended = Some(Wall(field.signed()?)),
                3 => start.is_firm = true,
                _ => {}
            }
        }
        Ok(start)
    }
}

/// The last heartbeats of a job, as long as all of them had an ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Finishes {
    /// No run that started since then has ended, except those in `named`. Unused if that is empty.
    horizon: i64,
    /// The logical timestamp and the ID of each heartbeat, oldest first.
    named: Vec<(i64, u64)>,
}

impl Finishes {
    /// Keeps the last heartbeats after `horizon`, and moves that past any others.
    fn new(mut horizon: i64, mut named: Vec<(i64, u64)>) -> Self {
        named.sort_unstable();
        named.dedup();
        if let Some((dropped, _)) = named.iter().rev().nth(FINISHES_MAX) {
            horizon = horizon.max(*dropped);
        }
        named.retain(|(at, _)| *at > horizon);
        if named.is_empty() {
            return Self::default();
        }
        Self { horizon, named }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// When the run with this ID has last finished.
    pub(super) fn time_of(&self, run: u64) -> Option<Wall> {
        let found = self.named.iter().rfind(|(_, id)| *id == run);
        found.map(|(at, _)| Wall(*at))
    }

    pub(super) fn put(&self, w: &mut Writer) {
        w.signed(self.horizon);
        for (at, run) in &self.named {
            w.signed(*at);
            w.number(*run);
        }
    }

    pub(super) fn get(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let horizon = r.signed()?;
        let mut named = Vec::new();
        while !r.is_empty() {
            named.push((r.signed()?, r.number()?));
        }
        Ok(Self::new(horizon, named))
    }
}

impl Record {
    pub(super) fn add_start(&mut self, start: Start) {
        let starts = &mut self.starts;
        match starts.binary_search_by_key(&start.key(), Start::key) {
            Ok(at) => {
                starts[at].extended = starts[at].extended.max(start.extended);
                starts[at].is_firm |= start.is_firm;
            }
            Err(at) => starts.insert(at, start),
        }
        if start.run.is_none() {
            let unnamed = Vec::from_iter((0..starts.len()).filter(|at| starts[*at].run.is_none()));
            if unnamed.len() > UNNAMED_MAX {
                starts.remove(unnamed[1]);
            }
        }
        starts.truncate(STARTS_MAX);
    }

    /// A run that started before this time and is not in `starts` counts as finished.
    const fn horizon(&self) -> i64 {
        if self.finishes.is_empty() {
            self.order
        } else {
            self.finishes.horizon
        }
    }

    /// Notes that this record's heartbeat, which follows `previous`, is from `run` and has ended `ended`.
    pub(super) fn add_finish(&mut self, previous: &Self, run: RunId, ended: &[Start]) {
        let Some(run) = run else {
            return;
        };
        let others = ended.iter().filter(|it| it.run.is_some_and(|id| id != run));
        let horizon = others.fold(previous.horizon(), |horizon, it| {
            horizon.max(it.at.0.saturating_add(1))
        });
        let named = [&previous.finishes.named[..], &[(self.order, run)]].concat();
        self.finishes = Finishes::new(horizon, named);
    }

    /// Merges the starts of a record whose rank is not higher.
    pub(super) fn merge_starts(&mut self, other: &Self) {
        let are_both_new =
            self.last.is_none() && other.last.is_none() && self.replaces == other.replaces;
        let is_same_heartbeat = are_both_new || self.rank() == other.rank();
        // The logical clocks of two writers can differ by the tolerance.
        let is_certain = |it: &Start| {
            it.run.is_some()
                && !self.finishes.is_empty()
                && between(Wall(self.horizon()), it.at) > CLOCK_TOLERANCE
        };
        let mut added = other.starts.clone();
        added.retain(|it| {
            (is_same_heartbeat || is_certain(it)) && !self.has_finished(it, &other.finishes)
        });

        self.starts
            .retain(|it| !other.has_finished(it, &self.finishes));
        added.into_iter().for_each(|it| self.add_start(it));

        if self.last.is_some() && other.last.is_some() {
            let named = [&self.finishes.named[..], &other.finishes.named].concat();
            self.finishes = Finishes::new(self.horizon().max(other.horizon()), named);
        }
    }

    /// Whether this record has ended a run that another one still has. If the other knows of a finish (`known`),
    /// its start belongs to a later run with the same ID.
    fn has_finished(&self, start: &Start, known: &Finishes) -> bool {
        let is_open = self.starts.binary_search_by_key(&start.key(), Start::key);
        if self.last.is_none() || is_open.is_ok() {
            return false;
        }
        let Some(run) = start.run else {
            return start.at.0 < self.order;
        };
        let ends_it = |&(at, id): &(i64, u64)| {
            id == run
                && between(Wall(at), start.at) < REPEATED_WITHIN
                && !known.named.contains(&(at, id))
        };
        start.at.0 < self.horizon() || self.finishes.named.iter().any(ends_it)
    }
}

impl Job {
    /// The last heartbeat's logical timestamp plus its age. Nodes agree on it even if their wall clocks differ.
    pub(super) fn clock(&self, now: Now) -> Wall {
        after(Wall(self.record.order), self.age(now))
    }

    /// The time since the start of the oldest unfinished run.
    pub(super) fn running(&self, now: Now) -> Option<Duration> {
        Some(between(self.record.starts.first()?.at, self.clock(now)))
    }

    /// Notes a start. Returns whether the record changed.
    pub(super) fn start(&mut self, run: RunId, receiver: u64, push: &Push, now: Now) -> bool {
        let at = self.clock(now);
        let repeats_within = run.map_or(WRITTEN_EVERY, |_| push.grace);
        let is_same = |it: &Start| it.run == run && between(it.at, at) < repeats_within;
        let is_new = !self.record.starts.iter().any(is_same);
        if is_new {
            self.record.add_start(Start {
                at,
                run,
                receiver,
                extended: None,
                is_firm: false,
            });
        }
        is_new
    }

    /// Splits the starts into those that a heartbeat of `run` ends, and those that continue. `is_usual_known` is
    /// whether the job's log shows how long its runs take.
    pub(super) fn split_starts(
        &self,
        run: RunId,
        is_success: bool,
        is_usual_known: bool,
        push: &Push,
        now: Now,
    ) -> (Vec<Start>, Vec<Start>) {
        self.record.starts.iter().partition(|it| {
            let is_own = run.is_none() || it.run.is_none() || it.run == run;
            // A success ends the outage of an overdue run, and the wait for a finish that was probably lost.
            let is_overdue = between(it.at, self.clock(now)) > push.grace;
            let is_lost = it.extended().is_some() && is_usual_known;
            is_own || is_success && (is_overdue || is_lost)
        })
    }

    /// Whether a node's fault may have lost a run's finish, or the job has not reported since a pause that
    /// interrupted the run and ended at `resumed`.
    fn is_excused(&self, start: &Start, resumed: Option<Wall>, now: Now) -> bool {
        let watched = resumed.map_or(Duration::MAX, |at| between(at, now.wall));
        let unreported = between(start.at, self.clock(now)).min(self.age(now));
        start.extended().is_some() || unreported >= watched
    }

    /// Whether this run has overrun, and has no excuse.
    pub(super) fn is_run_hung(
        &self,
        start: &Start,
        push: &Push,
        resumed: Option<Wall>,
        now: Now,
    ) -> bool {
        self.has_overrun(push, now)
            && between(start.at, self.clock(now)) >= push.grace
            && !self.is_excused(start, resumed, now)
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
        let mut starts = self.record.starts.iter();
        starts.any(|it| self.is_run_hung(it, push, resumed, now))
    }

    /// Whether the oldest run has an extended deadline that has not passed.
    pub(super) fn is_run_extended(&self, now: Now) -> bool {
        self.record
            .starts
            .first()
            .is_some_and(|it| it.extended() > Some(self.clock(now)))
    }

    /// Extends the deadlines of the runs that started at least `ago`, because their finish may have been lost.
    /// Each is extended once, so a node that keeps restarting still reports it. One with an ID must be old enough
    /// to have finished in the `usual` time. Returns whether the record changed.
    pub(super) fn extend_runs(
        &mut self,
        push: &Push,
        usual: Option<&RangeInclusive<Duration>>,
        now: Now,
        ago: Duration,
    ) -> bool {
        let clock = self.clock(now);
        let mut has_changed = false;
        for start in self
            .record
            .starts
            .iter_mut()
            .filter(|it| it.may_be_extended())
        {
            let soonest = start.run.and(usual).map_or(ago, |it| ago.max(*it.start()));
            if between(start.at, clock) >= soonest {
                let next = now.calendar.due_after(push, now.wall).unwrap_or_default();
                let wait = next.saturating_add(push.grace).min(EXTENSION_MAX);
                (start.extended, has_changed) = (Some(after(clock, wait)), true);
            }
        }
        has_changed
    }

    /// The runs with an ID that are older than `longest`, and whose deadlines may still be extended.
    pub(super) fn long_runs(
        &mut self,
        longest: Duration,
        now: Now,
    ) -> impl Iterator<Item = &mut Start> {
        let clock = self.clock(now);
        let open = self
            .record
            .starts
            .iter_mut()
            .filter(|it| it.may_be_extended());
        open.filter(move |it| it.run.is_some() && between(it.at, clock) > longest)
    }
}
