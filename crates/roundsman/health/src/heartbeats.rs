//! Stores the heartbeats of `push` targets and evaluates their checks
//! (docs/reference/heartbeats.md).
//!
//! Any node may write a heartbeat to the [`Job`]'s [`Record`]. Owners and voters all evaluate that
//! record, so the deadline is the same on every node and across restarts. Start reading at
//! [`Heartbeats::check`], and drain [`Heartbeats::poll`] after every call.

mod check;
mod contact;
mod finish;
mod job;
mod log;
mod record;
mod replication;
mod report;
mod runs;
mod starts;
mod waits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time, Version};
use model::{Calendar, Definition, Push, Status};

use crate::cluster::PendingWrites;
use crate::cluster::keys::alerts::Key;
use crate::context::Context;
use crate::explain::JobMessage;
use job::{Job, Now};
use record::Record;
pub(crate) use waits::{Runs, is_waiting};

/// The result of one run, as a job reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub is_well: bool,
    pub took: Option<Duration>,
    /// The text of the report: a one-line summary and, for a failure, the last lines of the job's output.
    pub words: Box<str>,
}

/// A hash of the ID that a job has given to a run, if any.
pub type RunId = Option<u64>;

/// What a job sends. A *run* is one execution of the job. It ends with a heartbeat, and may
/// announce its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Signal {
    Start(RunId),
    /// A message that has no effect on the state.
    Log(Box<str>),
    Finish(Heartbeat, RunId),
    /// The complete form of a `Finish` that was submitted while its request was still arriving.
    Amend(Heartbeat, RunId),
}

#[derive(Debug)]
pub(crate) enum Effect {
    /// Check the target at once, if this node owns it.
    CheckNow(Slot),
    /// Check the target again at the given time, or up to one second later.
    Retry(Slot, Time),
    TestUplink(crate::cluster::uplink::Input),
    /// Set the target to `unknown`, with this detail.
    Unknown(Slot, Option<Arc<str>>),
    /// Write this status, which differs from the current one only in its detail text.
    Amend(Slot, Status),
    /// The heartbeat record or the log of the target with this name has changed. The target may no longer exist.
    RecordChanged(Arc<str>),
}

/// The state of all jobs, and what is needed to tell whether a heartbeat may have been lost.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    calendar: Calendar,
    jobs: BTreeMap<Arc<str>, Job>,
    /// The slots of `push` targets. This set identifies a `push` target without decoding any definition.
    slots: BTreeSet<Slot>,
    /// Jobs whose timestamps have not been compared with this node's clock yet.
    unstamped: BTreeSet<Arc<str>>,
    /// The jobs that were loaded at startup, for [`Self::allow_for_restart`].
    restored: Vec<Arc<str>>,
    /// The node started from a backup, which lacks the heartbeats that arrived after it was made.
    is_from_backup: bool,
    /// When a due heartbeat last triggered an uplink test.
    tested_at: Time,
    pending: PendingWrites<Arc<str>>,
    /// The targets that have a log in the store.
    logged: BTreeSet<Arc<str>>,
    /// This node's writes to logs, which the store does not return until they are on disk.
    staged_runs: BTreeMap<Key, (Version, Option<Vec<u8>>)>,
    effects: VecDeque<Effect>,
}

impl Heartbeats {
    pub(crate) fn new(calendar: Calendar) -> Self {
        Self {
            calendar,
            ..Self::default()
        }
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Notes a slot's new definition, or its removal.
    pub(crate) fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let Some(definition) = definition.filter(|d| d.probe.is_push()) else {
            self.slots.remove(&slot);
            return;
        };
        self.slots.insert(slot);
        if let Some(job) = self.jobs.get_mut(&definition.name) {
            job.reschedule();
        }
    }

    /// The keys of a target's record and log, as far as they exist.
    pub(crate) fn keys_of(&self, cx: &Context<'_>, target: &Arc<str>) -> Vec<Key> {
        let places = self.used_places(cx, target).into_iter();
        let mut keys = Vec::from_iter(places.map(|place| Key::Run(Arc::clone(target), place)));
        if self.jobs.contains_key(target) {
            keys.push(Key::Heartbeat(Arc::clone(target)));
        }
        keys
    }

    /// The time since a target's last heartbeat, if there was one.
    pub(crate) fn heartbeat_age(&self, cx: &Context<'_>, target: &str) -> Option<Duration> {
        let job = self.jobs.get(target).filter(|it| it.record.last.is_some());
        job.map(|job| job.age(self.clocks(cx)))
    }

    pub(crate) fn is_push(&self, slot: Slot) -> bool {
        self.slots.contains(&slot)
    }

    pub(crate) fn notified(&mut self, target: &str) {
        if let Some(job) = self.jobs.get_mut(target) {
            job.is_notified = true;
        }
    }

    fn push_of(&self, cx: &Context<'_>, slot: Slot) -> Option<Push> {
        if !self.is_push(slot) {
            return None;
        }
        cx.targets.rows().get(slot)?.definition().probe.push()
    }

    fn clocks(&self, cx: &Context<'_>) -> Now {
        Now {
            time: cx.now,
            wall: cx.wall(),
            calendar: self.calendar,
        }
    }
}
