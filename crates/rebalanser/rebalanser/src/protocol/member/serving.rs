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
const DEFERRAL_MAX: Duration = Duration::from_secs(1);
/// How long a job that has completed still counts as served while its next start is not acknowledged.
const RESTART_TIMEOUT: Duration = Duration::from_secs(3);
/// An input that is this late shows that the process was paused. Progress reports may then still be on their
/// way, so no work counts as hanging for [`CATCH_UP`].
const PAUSE_MIN: Duration = Duration::from_millis(500);
const CATCH_UP: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The application has not reported yet that the work has started.
    Unacknowledged,
    /// The resource has failed before, so it counts as served only once the work completes, or reports
    /// progress after this time. Work that hangs may still report progress as it starts.
    Unproven(Duration),
    /// The work is running, so the resource counts as served.
    Started,
    /// The work has missed its progress deadline, does not stop, or has given up.
    Hanging,
}

/// The latest run of the work on a resource that this member holds.
#[derive(Clone, Copy, Debug)]
struct Run {
    token: u64,
    state: State,
    since: Duration,
    /// When the work last reported progress, or was started.
    progress_at: Duration,
    /// When the progress deadline is checked next.
    timer_at: Duration,
}

/// Describes work that has missed its progress deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hang {
    /// The configured progress deadline: how long work may go without reporting progress.
    allowed_silence: Duration,
    /// The time from the start of the work to its last report of progress.
    progressed_for: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Serving {
    runs: BTreeMap<Name, Run>,
    /// The resources whose locks show another state than their runs have.
    outdated_locks: BTreeSet<Name>,
    /// Since when acknowledgements have been waiting for other writes.
    deferred_since: Option<Duration>,
    /// Until when progress reports may be delayed by a pause of this process.
    catching_up_until: Duration,
    pub(super) hangs: u64,
}

impl Serving {
    /// The number of per-resource entries in memory.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        self.runs.len() + self.outdated_locks.len()
    }

    pub(super) fn forget(&mut self, name: &Name) {
        self.runs.remove(name);
    }

    pub(super) fn is_hanging(&self, name: &str) -> bool {
        self.runs
            .get(name)
            .is_some_and(|run| run.state == State::Hanging)
    }

    pub(super) fn is_started(&self, name: &str) -> bool {
        self.runs
            .get(name)
            .is_some_and(|run| run.state == State::Started)
    }

    pub(super) fn mark_completed(&mut self, name: &Name) {
        if let Some(run) = self.runs.get_mut(name) {
            run.state = State::Started;
        }
    }

    fn run_with_token(&mut self, name: &Name, token: u64) -> Option<&mut Run> {
        self.runs.get_mut(name).filter(|run| run.token == token)
    }
}

impl Member {
    /// Begins to track work that is being started. It counts as served once the application has
    /// acknowledged the start.
    pub(super) fn begin_serving(&mut self, name: &Name, token: u64) {
        let run = Run {
            token,
            state: State::Unacknowledged,
            since: self.now.long,
            progress_at: self.now.long,
            timer_at: Duration::ZERO,
        };
        self.serving.runs.insert(name.clone(), run);
        // New work cannot be late yet, so this only sets the timer for its progress deadline.
        self.detect_hang_or_set_timer(name);

        // The lock may still say `started` from the last run. Set a timer to clear that flag in
        // case this run is not acknowledged in time.
        if self.view.is_started(name) {
            self.work
                .reconcile_at(self.now.long + RESTART_TIMEOUT, name);
        }

        // For an application that sends no acknowledgements, the start itself counts as one.
        if !self.options.acknowledges_starts || self.config.has_test_defect(Defect::ServedEarly) {
            self.handle_started(name, token);
        }
    }

    /// Handles the application's report that the work with this token has started.
    pub(super) fn handle_started(&mut self, name: &Name, token: u64) {
        let state = self.state_after_start(name);
        if let Some(run) = self.serving.run_with_token(name, token)
            && run.state == State::Unacknowledged
        {
            run.state = state;
            self.queue_started_flag_if_outdated(name);
        }
    }

    /// Work normally counts as served as soon as it has started. If progress is monitored, work
    /// that has failed before must first report progress, unless its last run has completed.
    fn state_after_start(&self, name: &Name) -> State {
        let has_failed = self.failures.has_hung(name) || self.view.failing.contains_key(name);
        let needs_proof = has_failed && !self.last_run_completed(name);
        match self.options.progress_interval() {
            Some(interval) if needs_proof => State::Unproven(self.now.long + interval),
            _ => State::Started,
        }
    }

    /// Whether the last run of the work on this resource ended by itself, and did not fail.
    pub(super) fn last_run_completed(&self, name: &Name) -> bool {
        self.work.unexpected_ends(name) > 0 && !self.failures.has_streak(name)
    }

    pub(super) fn handle_progress(&mut self, name: &Name, token: u64) {
        let Some(run) = self.serving.run_with_token(name, token) else {
            return;
        };
        run.progress_at = self.now.long;
        if matches!(run.state, State::Unproven(until) if until <= run.progress_at) {
            run.state = State::Started;
            self.queue_started_flag_if_outdated(name);
        }
    }

    pub(super) fn handle_unserved(&mut self, name: &Name, token: u64) {
        if self.serving.run_with_token(name, token).is_some() {
            self.count_as_unserved(name);
        }
    }

    /// Advances the member's time to that of the next input.
    pub(super) fn set_time(&mut self, now: Now) {
        let is_late = |due: Duration| now.long > due + PAUSE_MIN;
        if self.options.progress_deadline.is_some() && self.deadline().is_some_and(is_late) {
            self.serving.catching_up_until = now.long + CATCH_UP;
        }
        self.now = now;
    }

    /// Makes the resource count as unserved, because its work does not continue or does not stop.
    pub(super) fn count_as_unserved(&mut self, name: &Name) {
        if let Some(run) = self.serving.runs.get_mut(name) {
            run.state = State::Hanging;
            self.queue_started_flag_if_outdated(name);
        }
    }

    /// Checks whether the work on a resource hangs, which means that it has reported no progress
    /// for too long. If the work does not hang yet, sets a timer to check again.
    pub(super) fn detect_hang_or_set_timer(&mut self, name: &Name) -> Option<Hang> {
        let allowed_silence = self.options.progress_deadline?;
        if self.config.has_test_defect(Defect::IgnoresHangs) {
            return None;
        }
        let run = self.serving.runs.get_mut(name)?;

        // Progress reports are rate-limited, so the last one may have been dropped. Allow one more
        // interval.
        let tolerated_silence = allowed_silence.saturating_add(self.options.progress_interval()?);
        let normally_due_at = run.progress_at.saturating_add(tolerated_silence);
        let due_at = postpone_after_pause(
            normally_due_at,
            self.serving.catching_up_until,
            self.config.ttl,
        );

        let now = self.now.long;
        if now >= due_at {
            let progressed_for = run.progress_at.saturating_sub(run.since);
            return Some(Hang {
                allowed_silence,
                progressed_for,
            });
        }

        // Keep one timer per run, however often the work reports progress.
        let has_timer = run.timer_at > now;
        // A huge progress deadline saturates at `Duration::MAX`, which needs no timer.
        let is_ever_due = due_at < Duration::MAX;
        if is_ever_due && !has_timer {
            run.timer_at = due_at;
            self.work.reconcile_at(due_at, name);
        }
        None
    }

    /// Handles work that has stopped reporting progress: counts a failure, delays the restart and
    /// reports the resource as unserved. The caller then stops the work.
    pub(super) fn handle_hang(&mut self, name: &Name, hang: Hang) {
        let Hang {
            allowed_silence,
            progressed_for,
        } = hang;

        self.serving.hangs += 1;
        self.log(LogEvent::Trouble(format!(
            "work on {name} has reported no progress for {allowed_silence:?}; restarting it"
        )));
        self.count_failure(name, progressed_for);
        // Another hang would take `allowed_silence` to show, so the next run must last that much
        // longer to count as healthy.
        self.failures.extend_probation(name, allowed_silence);

        // This failure may make the resource move, so give the coordinator time to plan before the
        // next start.
        let margin_for_writes = self.config.ttl / 10;
        let restart_at = self.now.long + self.config.debounce + margin_for_writes;
        self.work.hold_back(name, restart_at);
        self.count_as_unserved(name);
    }

    /// Queues a write of the resource's lock if its `started` flag does not show the state of the
    /// work. Otherwise takes the lock off the queue.
    pub(super) fn queue_started_flag_if_outdated(&mut self, name: &Name) {
        if self.is_lock_outdated(name) {
            self.serving.outdated_locks.insert(name.clone());
        } else {
            self.serving.outdated_locks.remove(name);
        }
    }

    /// Whether this member holds the resource's lock, and the lock's `started` flag disagrees with
    /// the state of the work that runs with the lock's token.
    fn is_lock_outdated(&self, name: &Name) -> bool {
        let Some(lock) = self.view.locks.get(name).map(|stored| &stored.value) else {
            return false;
        };
        if lock.holder != Some(self.session) {
            return false;
        }
        let Some(run) = self
            .serving
            .runs
            .get(name)
            .filter(|run| run.token == lock.token)
        else {
            return false;
        };

        let shows_started = self.view.is_started(name);
        match run.state {
            // Leave the flag as it is while the acknowledgement of a restart may still arrive.
            State::Unacknowledged if self.now.long < run.since + RESTART_TIMEOUT => false,
            State::Started => !shows_started,
            State::Unacknowledged | State::Unproven(_) | State::Hanging => shows_started,
        }
    }

    /// Returns the write that corrects the next batch of locks whose `started` flag is out of date.
    /// Returns `None` if there are no such locks, or while the write is deferred.
    ///
    /// The locks stay in `outdated_locks` until `reconcile` finds that they need no write any more.
    pub(super) fn started_flags_write(&mut self) -> Option<WriteRequest> {
        // Let acquisitions and releases go first for a while, because other work is waiting for
        // them.
        let is_deferred = self.begin_or_continue_deferral();
        if is_deferred {
            return None;
        }

        let mut budget = BatchBudget::new(self.batch_size());
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        for name in &self.serving.outdated_locks {
            // The lock may have left this member since it was queued.
            if !self.holds(name) {
                continue;
            }
            let id = RecordId::Lock(name.clone());
            let key = self.keys.at(&id);
            if !budget.try_add(&key) {
                break;
            }

            let stored = &self.view.locks[name];
            let updated = StoredLock {
                lock: stored.value.clone(),
                started: self.serving.is_started(name),
            };
            write
                .compares
                .push(self.unchanged(&id, Some(stored.revision)));
            write
                .changes
                .push(Change::Put(key, record::write(&updated)));
        }

        if write.changes.is_empty() {
            // The backlog is cleared. End the deferral, so that the next one starts afresh.
            self.serving.deferred_since = None;
            return None;
        }
        Some(write)
    }

    /// Returns whether the `started` flags must wait for the writes of a handover. The first such
    /// call begins the deferral, which lasts at most [`DEFERRAL_MAX`].
    fn begin_or_continue_deferral(&mut self) -> bool {
        if self.serving.outdated_locks.is_empty() || self.work.pending_writes.is_empty() {
            return false;
        }
        let deferred_since = *self.serving.deferred_since.get_or_insert(self.now.long);
        self.now.long < deferred_since + DEFERRAL_MAX
    }
}

/// Returns when work counts as hanging. That is `normally_due_at`, unless a pause of this process
/// may delay progress reports until the later time `catching_up_until`.
///
/// The postponement is at most a `ttl`: a longer pause ends the lease, and repeated pauses must not
/// hide a hang forever.
fn postpone_after_pause(
    normally_due_at: Duration,
    catching_up_until: Duration,
    ttl: Duration,
) -> Duration {
    let latest_due_at = normally_due_at.saturating_add(ttl);
    normally_due_at.max(catching_up_until).min(latest_due_at)
}
