//! Records in each lock whether its work is really running, and stops work that hangs.
//!
//! A lock can pass to a member that never learns of it, so holding a lock does not make a resource served. The
//! holder sets `started` in the lock once the application has acknowledged the start, and clears it if the work
//! misses its progress deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::Change;

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::record::{self, Name, RecordId, StoredLock};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, LogEvent, Now};

/// How long acknowledgements wait for acquisitions and releases, on which the start of other work depends.
const YIELDS_FOR: Duration = Duration::from_secs(1);
/// How long a job that has completed still counts as served while its next start is not acknowledged.
const RESTART_TIMEOUT: Duration = Duration::from_secs(3);
/// An input that is this late shows that the process was paused. Progress reports may then still be on their
/// way, so no work counts as hanging for [`CATCH_UP`].
const PAUSE_MIN: Duration = Duration::from_millis(500);
const CATCH_UP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unacknowledged,
    /// The resource has failed before, so it counts as served only once the work completes, or reports
    /// progress after this time. Work that hangs may still report progress as it starts.
    Unproven(Duration),
    Started,
    Hanging,
}

/// The latest run of the work on a resource that this member holds.
#[derive(Clone, Copy, Debug)]
struct Run {
    token: u64,
    state: State,
    since: Duration,
    /// When the work last reported progress, or was started.
    progress: Duration,
    /// When the progress deadline is checked next.
    timer: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Serving {
    runs: BTreeMap<Name, Run>,
    /// The resources whose locks show another state than their runs have.
    unwritten: BTreeSet<Name>,
    /// Since when acknowledgements have been waiting for other writes.
    yields_since: Option<Duration>,
    /// Until when progress reports may be delayed by a pause of this process.
    catches_up: Duration,
    pub(super) hangs: u64,
}

impl Serving {
    /// The number of per-resource entries in memory.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.runs.len() + self.unwritten.len()
    }

    pub(super) fn forget(&mut self, name: &Name) {
        self.runs.remove(name);
    }

    pub(super) fn is_hanging(&self, name: &str) -> bool {
        (self.runs.get(name)).is_some_and(|run| run.state == State::Hanging)
    }

    pub(super) fn is_started(&self, name: &str) -> bool {
        (self.runs.get(name)).is_some_and(|run| run.state == State::Started)
    }

    pub(super) fn completed(&mut self, name: &Name) {
        if let Some(run) = self.runs.get_mut(name) {
            run.state = State::Started;
        }
    }

    fn run(&mut self, name: &Name, token: u64) -> Option<&mut Run> {
        self.runs.get_mut(name).filter(|run| run.token == token)
    }
}

impl Member {
    pub(super) fn begin_serving(&mut self, name: &Name, token: u64) {
        let run = Run {
            token,
            state: State::Unacknowledged,
            since: self.now.long,
            progress: self.now.long,
            timer: Duration::ZERO,
        };
        self.serving.runs.insert(name.clone(), run);
        self.missed_deadline(name);
        if self.view.is_started(name) {
            self.work.wake_at(self.now.long + RESTART_TIMEOUT, name);
        }
        if !self.options.acknowledges_starts || self.config.defect == Some(Defect::ServedEarly) {
            self.acknowledged(name, token);
        }
    }

    pub(super) fn acknowledged(&mut self, name: &Name, token: u64) {
        let has_failed = self.failures.has_hung(name) || self.view.failing.contains_key(name);
        let state = match self.options.progress_interval() {
            Some(interval) if has_failed && !self.has_completed(name) => {
                State::Unproven(self.now.long + interval)
            }
            _ => State::Started,
        };
        let run = self.serving.run(name, token);
        if let Some(run) = run.filter(|run| run.state == State::Unacknowledged) {
            run.state = state;
            self.review_lock(name);
        }
    }

    /// Whether the last run of the work on this resource ended by itself, and did not fail.
    pub(super) fn has_completed(&self, name: &Name) -> bool {
        self.work.restarts(name) > 0 && !self.failures.has_streak(name)
    }

    pub(super) fn progressed(&mut self, name: &Name, token: u64) {
        let Some(run) = self.serving.run(name, token) else {
            return;
        };
        run.progress = self.now.long;
        if matches!(run.state, State::Unproven(until) if until <= run.progress) {
            run.state = State::Started;
            self.review_lock(name);
        }
    }

    pub(super) fn gave_up(&mut self, name: &Name, token: u64) {
        if self.serving.run(name, token).is_some() {
            self.hangs_on(name);
        }
    }

    /// Advances the member's time to that of the next input.
    pub(super) fn set_time(&mut self, now: Now) {
        let is_late = |due: Duration| now.long > due + PAUSE_MIN;
        if self.options.progress_deadline.is_some() && self.deadline().is_some_and(is_late) {
            self.serving.catches_up = now.long + CATCH_UP;
        }
        self.now = now;
    }

    /// Makes the resource count as unserved, because its work does not continue or does not stop.
    pub(super) fn hangs_on(&mut self, name: &Name) {
        if let Some(run) = self.serving.runs.get_mut(name) {
            run.state = State::Hanging;
            self.review_lock(name);
        }
    }

    /// If the work has missed its progress deadline, returns that deadline and for how long the work had made
    /// progress. Otherwise sets a timer.
    pub(super) fn missed_deadline(&mut self, name: &Name) -> Option<(Duration, Duration)> {
        let deadline = self.options.progress_deadline;
        let deadline = deadline.filter(|_| self.config.defect != Some(Defect::IgnoresHangs))?;
        let now = self.now.long;
        let run = self.serving.runs.get_mut(name)?;
        let allowed = deadline.saturating_add(self.options.progress_interval()?);
        let due = run.progress.saturating_add(allowed);
        // A longer pause ends the lease. Without this limit, repeated pauses would hide a hang forever.
        let due = (self.serving.catches_up).clamp(due, due.saturating_add(self.config.ttl));
        // Keep one timer per run, however often the work reports progress.
        if now < due && run.timer <= now && due < Duration::MAX {
            run.timer = due;
            self.work.wake_at(due, name);
        }
        (now >= due).then(|| (deadline, run.progress.saturating_sub(run.since)))
    }

    /// Returns whether running work has missed its progress deadline, and counts that as a failure.
    pub(super) fn review_progress(&mut self, name: &Name) -> bool {
        let Some((deadline, ran)) = self.missed_deadline(name) else {
            return false;
        };
        self.serving.hangs += 1;
        self.log(LogEvent::Trouble(format!(
            "work on {name} has reported no progress for {deadline:?}; restarting it"
        )));
        self.failed(name, ran);
        self.failures.hung(name, deadline);
        // If the resource must move now, give the coordinator time to plan that before the next start.
        (self.work).hold_back(
            name,
            self.now.long + self.config.debounce + self.config.ttl / 10,
        );
        self.hangs_on(name);
        true
    }

    /// Checks whether the resource's lock shows the state of its work.
    pub(super) fn review_lock(&mut self, name: &Name) {
        let lock = self.view.locks.get(name).map(|seen| &seen.value);
        let token = lock.filter(|it| it.holder == Some(self.session));
        let run = token.and_then(|lock| self.serving.run(name, lock.token));
        let is_outdated = run.is_some_and(|run| match run.state {
            State::Unacknowledged if self.now.long < run.since + RESTART_TIMEOUT => false,
            State::Started => !self.view.is_started(name),
            State::Unacknowledged | State::Unproven(_) | State::Hanging => {
                self.view.is_started(name)
            }
        });
        if is_outdated {
            self.serving.unwritten.insert(name.clone());
        } else {
            self.serving.unwritten.remove(name);
        }
    }

    pub(super) fn acknowledgements(&mut self) -> Option<WriteRequest> {
        let now = self.now.long;
        if !self.serving.unwritten.is_empty()
            && !self.work.pending.is_empty()
            && now < *self.serving.yields_since.get_or_insert(now) + YIELDS_FOR
        {
            return None;
        }
        let mut budget = BatchBudget::new(self.rejections.batch(now));
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        for name in &self.serving.unwritten {
            let id = RecordId::Lock(name.clone());
            let key = self.keys.at(&id);
            // The view may have lost the lock since the resource was last reviewed.
            let seen = self.view.locks.get(name);
            let Some(seen) = seen.filter(|it| it.value.holder == Some(self.session)) else {
                continue;
            };
            if !budget.try_add(&key) {
                break;
            }
            let lock = StoredLock {
                lock: seen.value.clone(),
                started: self.serving.is_started(name),
            };
            write
                .compares
                .push(self.unchanged(&id, Some(seen.revision)));
            write.changes.push(Change::Put(key, record::write(&lock)));
        }
        if write.changes.is_empty() {
            self.serving.yields_since = None;
            return None;
        }
        Some(write)
    }
}
