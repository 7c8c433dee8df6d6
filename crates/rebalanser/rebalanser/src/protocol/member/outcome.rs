//! Handles the outcomes of a member's writes.

use registry::{Change, Compare, Entry, Key, Revision};

use super::rejections::Rejection;
use super::{Member, Phase, SessionEnd};
use crate::protocol::record::{Lock, Name, SessionId, read};
use crate::protocol::sequencer::{Outcome, Purpose, WriteRequest};
use crate::protocol::view::ReplanTrigger;
use crate::protocol::{Defect, Ending, LogEvent, Output};

impl Member {
    /// Reacts to the outcome of a write that this member sent to the registry.
    pub(super) fn handle_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Nothing => {}
            // The write may or may not have been applied. Pause before writing again.
            Outcome::Unknown => self.retry_at = self.now.long + self.timing.retry_delay,
            Outcome::Applied(write, revision) => self.handle_applied(write, revision),
            Outcome::Refused {
                request,
                revision,
                present,
            } => self.handle_conflict(&request, revision, present),
            // An earlier heartbeat was applied, although its response never confirmed that.
            Outcome::AppliedEarlier => {
                self.record_success(&Purpose::Heartbeat);
                self.announce_lease();
            }
            // A member that is leaving and has stopped its work has no reason to join again.
            Outcome::SessionEnded(_) if self.is_leaving() && self.work.is_idle() => {
                self.end(Ending::Left);
            }
            Outcome::SessionEnded(cause) => self.end_session(cause),
            Outcome::Failed(purpose, why) => self.handle_error(&purpose, why),
        }
    }

    /// Handles a write that the registry answered with an error, and did not apply. Pauses all
    /// writes briefly, and adjusts what is sent next so that the error is less likely to recur.
    fn handle_error(&mut self, purpose: &Purpose, why: String) {
        let now = self.now.long;
        self.retry_at = now + self.timing.retry_delay;

        // If the batch cannot shrink any further, the resource itself may be causing the error.
        let is_smallest_batch = self.batch_size() == 1;
        if is_smallest_batch && let Purpose::Acquire(names) = purpose {
            self.skip_acquisition_for_ttl(&names[0]);
        }

        self.rejections
            .record_rejection(Rejection::Error, now, self.config.ttl);
        self.replan_if_plan_write(purpose);
        self.log_error(why);
    }

    /// Stops trying to acquire a resource's lock for one TTL, so that the locks queued behind it
    /// get their turn.
    fn skip_acquisition_for_ttl(&mut self, name: &Name) {
        self.work.hold_back(name, self.now.long + self.config.ttl);

        // Have the resource re-evaluated, which takes its acquisition off the queue.
        self.mark_dirty(&self.keys.lock(name));
    }

    /// Updates the backoff after an applied write, and warns if only heartbeats get through.
    fn record_success(&mut self, purpose: &Purpose) {
        if *purpose != Purpose::Heartbeat {
            self.rejections.record_applied_write();
            return;
        }

        let larger_writes_time_out = self
            .rejections
            .record_applied_heartbeat(self.now.long, self.config.ttl);
        if larger_writes_time_out {
            self.log_error(
                "the registry confirms heartbeats, but larger writes keep timing out; \
                 reducing the batch size"
                    .to_owned(),
            );
        }
    }

    /// Tells running work when the lease now ends.
    fn announce_lease(&mut self) {
        // Extend the deadline of running work only if this session has joined. Until then, any running work
        // belongs to an earlier session, and must stop by that session's deadline.
        if self.phase == Phase::Present && !self.work.is_idle() {
            self.outputs
                .push_back(Output::Until(self.sequencer.lease_end()));
        }
    }

    /// Makes the member present in the group, once its join was applied.
    fn handle_joined(&mut self) {
        self.phase = Phase::Present;
        self.work.is_permitted = true;
        self.log(LogEvent::Joined(self.session));

        let is_in_startup_delay = self.view.settings().is_some_and(|settings| !settings.open);
        if is_in_startup_delay {
            self.log(LogEvent::Closed(self.config.ttl));
        }

        self.mark_all_dirty();
        self.schedule_follow_up_tasks(ReplanTrigger::Debounced);
    }

    /// Handles a write that the registry has applied at `revision`: updates the view and the lease
    /// of running work, and then completes whatever the write was for.
    fn handle_applied(&mut self, write: WriteRequest, revision: Revision) {
        // Log first, while the view still shows the previous holders.
        self.log_lock_changes(&write);
        self.record_success(&write.purpose);

        let keys_written = write.changes.len();
        self.apply_own_changes(write.changes, revision);
        self.announce_lease();

        match write.purpose {
            Purpose::Join => self.handle_joined(),
            Purpose::Evict(sessions) => self.handle_evicted(sessions),
            Purpose::Report(records) => self.failures.confirm_written(&records),
            Purpose::Lead => self.handle_coordinator_record_written(),
            Purpose::Plan => self.plan_batch_written(keys_written),
            Purpose::Leave => self.end(Ending::Left),
            // For these, updating the view is enough.
            Purpose::Heartbeat
            | Purpose::Acquire(_)
            | Purpose::Release(_)
            | Purpose::Ready
            | Purpose::Stopped
            | Purpose::Housekeeping
            | Purpose::Collect
            | Purpose::AnnounceLeave => {}
        }
    }

    /// Puts the records of an applied write into the view, without waiting for the watch to deliver
    /// them. Schedules a new plan if they call for one.
    fn apply_own_changes(&mut self, changes: Vec<Change>, revision: Revision) {
        let mut most_urgent = ReplanTrigger::Nothing;
        for change in changes {
            // Deletions reach the view through the watch.
            let Change::Put(key, value) = change else {
                continue;
            };
            let entry = Entry {
                key,
                value,
                revision,
            };
            let trigger = self.learn_from_response(&entry.key, Some(&entry), revision);
            most_urgent = most_urgent.max(trigger);
        }
        self.schedule_follow_up_tasks(most_urgent);
    }

    /// Updates the view with the state of a key at `revision`, which the response to a write has
    /// revealed. `entry` is `None` if the key is absent. Returns how urgently a new plan is needed.
    fn learn_from_response(
        &mut self,
        key: &Key,
        entry: Option<&Entry>,
        revision: Revision,
    ) -> ReplanTrigger {
        // The resources that the key concerns may now need another step.
        self.mark_dirty(key);
        // The watch must deliver the same entry soon. If it does not, it has stalled.
        if let Some(entry) = entry {
            self.expect_event(entry);
        }
        self.view.apply_response(&self.keys, key, entry, revision)
    }

    fn handle_evicted(&mut self, sessions: Vec<SessionId>) {
        for session in sessions {
            let name = self.heartbeats.get(session).map(|last| last.name.clone());
            self.heartbeats.forget(session);
            self.log(LogEvent::Evicted(name.unwrap_or_default(), session));
        }
    }

    /// Logs the resources that a write acquired or released.
    fn log_lock_changes(&mut self, write: &WriteRequest) {
        let (Purpose::Acquire(names) | Purpose::Release(names)) = &write.purpose else {
            return;
        };

        // Both kinds of write store one lock record for each name, in the order of `names`.
        for (name, change) in names.iter().zip(&write.changes) {
            let Change::Put(_, value) = change else {
                continue;
            };
            let Some(lock) = read::<Lock>(value) else {
                continue;
            };

            let log_event = if matches!(write.purpose, Purpose::Acquire(_)) {
                let previous_holder = self.view.lock_holder(name);
                LogEvent::Took(name.clone(), lock.token, previous_holder)
            } else {
                let next_holder = lock.holder;
                LogEvent::Gave(name.clone(), next_holder)
            };
            self.log(log_event);
        }
    }

    /// Handles a write that was refused because one of its comparisons failed, which means that the
    /// view was stale. Updates the view from `current_entries`, which has one for each compared
    /// key, and re-evaluates the affected resources.
    fn handle_conflict(
        &mut self,
        write: &WriteRequest,
        revision: Revision,
        current_entries: Vec<Option<Entry>>,
    ) {
        self.rejections
            .record_rejection(Rejection::Conflict, self.now.long, self.config.ttl);

        let mut most_urgent = ReplanTrigger::Nothing;
        for (compare, entry) in write.compares.iter().zip(&current_entries) {
            // If an eviction was refused because of a new heartbeat, stop treating that heartbeat's
            // session as silent.
            if let Some(session) = self.keys.session_of(compare.key()) {
                self.forget_changed_heartbeat(session, compare, entry.as_ref());
            }
            let trigger = self.learn_from_response(compare.key(), entry.as_ref(), revision);
            most_urgent = most_urgent.max(trigger);
        }
        self.schedule_follow_up_tasks(most_urgent);
        self.replan_if_plan_write(&write.purpose);

        if let Purpose::Acquire(names) = &write.purpose {
            self.handle_refused_acquisition(names, &write.compares, &current_entries);
        }
    }

    /// Prepares another attempt to acquire the locks of `names`. `current_entries` has what the
    /// registry stores for each of the `compares` of the refused write.
    fn handle_refused_acquisition(
        &mut self,
        names: &[Name],
        compares: &[Compare],
        current_entries: &[Option<Entry>],
    ) {
        if self.config.has_test_defect(Defect::RejectionEndsSession) {
            self.end_session(SessionEnd::Evicted);
            return;
        }

        let has_live_holder = compares
            .iter()
            .zip(current_entries)
            .any(|(compare, entry)| self.shows_live_holder(compare, entry.as_ref()));
        if has_live_holder {
            // The view wrongly showed a lock's holder as gone. Wait for the view to catch up.
            self.postpone_acquisitions(names);
        }

        // Have each resource re-evaluated, which acquires its lock if that is still needed.
        for name in names {
            let lock_key = self.keys.lock(name);
            self.mark_dirty(&lock_key);
        }
    }

    /// Whether `compare` required a lock holder's heartbeat to be absent, but the heartbeat exists.
    fn shows_live_holder(&self, compare: &Compare, current_entry: Option<&Entry>) -> bool {
        let is_heartbeat = self.keys.session_of(compare.key()).is_some();
        let was_required_absent = matches!(compare, Compare::Absent(_));
        is_heartbeat && was_required_absent && current_entry.is_some()
    }

    /// Forgets a session's heartbeat if it has changed since this member read it.
    ///
    /// One write may evict several members, and is refused if any of their heartbeats has changed. Only the
    /// changed heartbeats are forgotten, so that the TTLs of the others keep running.
    fn forget_changed_heartbeat(
        &mut self,
        session: SessionId,
        compare: &Compare,
        stored: Option<&Entry>,
    ) {
        if let Compare::Unchanged(_, expected) = compare
            && stored.is_none_or(|entry| entry.revision != *expected)
        {
            self.heartbeats.forget(session);
        }
    }

    /// Delays the next attempt to acquire these resources, so that the watch can update the view
    /// first.
    fn postpone_acquisitions(&mut self, names: &[Name]) {
        let retry_at = self.now.long + self.acquisition_retry_delay();
        for name in names {
            self.work.hold_back(name, retry_at);
        }
    }

    /// If the rejected write was a batch of a plan, discards the rest of that plan and plans again.
    fn replan_if_plan_write(&mut self, purpose: &Purpose) {
        if *purpose == Purpose::Plan {
            self.plan_batch_rejected();
        }
    }
}
