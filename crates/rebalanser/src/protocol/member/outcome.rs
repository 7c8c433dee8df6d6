//! Handles the outcomes of a member's writes.

use registry::{Change, Compare, Entry, Revision};

use super::rejections::Rejection;
use super::{Member, Phase};
use crate::protocol::record::{Lock, Name, RecordId, read};
use crate::protocol::sequencer::{Outcome, Purpose, WriteRequest};
use crate::protocol::view::ReplanTrigger;
use crate::protocol::{Defect, Ending, LogEvent, Output};

impl Member {
    pub(super) fn handle_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Nothing => {}
            Outcome::Unknown => self.retry_at = self.now.long + self.timing.retry_delay,
            Outcome::Applied(write, revision) => self.handle_applied(write, revision),
            Outcome::Refused(write, revision, present) => {
                self.handle_conflict(&write, revision, present)
            }
            Outcome::AppliedEarlier => {
                self.applied(true);
                self.renewed();
            }
            Outcome::SessionEnded { .. } if self.leaving.is_some() && self.work.is_idle() => {
                self.end(Ending::Left);
            }
            Outcome::SessionEnded { went_back } => self.end_session(went_back),
            Outcome::Failed(purpose, why) => {
                self.retry_at = self.now.long + self.timing.retry_delay;
                // If the batch size is already 1, the failed write tried to acquire a single lock. Postpone
                // that lock for a TTL, so that it does not keep other locks from being acquired.
                if let Purpose::Acquire(names) = &purpose
                    && self.rejections.batch(self.now.long) == 1
                {
                    self.work
                        .hold_back(&names[0], self.now.long + self.config.ttl);
                    self.mark_dirty(&self.keys.lock(&names[0]));
                }
                self.rejections
                    .rejected(Rejection::Error, self.now.long, self.config.ttl);
                self.discard_plan(&purpose);
                self.log_error(why);
            }
        }
    }

    fn applied(&mut self, is_heartbeat: bool) {
        if self
            .rejections
            .applied(is_heartbeat, self.now.long, self.config.ttl)
        {
            self.log_error(
                "the registry confirms heartbeats, but larger writes keep timing out; \
                 reducing the batch size"
                    .to_owned(),
            );
        }
    }

    fn renewed(&mut self) {
        // Extend the deadline of running work only if this session has joined. Until then, any running work
        // belongs to an earlier session, and must stop by that session's deadline.
        if self.phase == Phase::Present && !self.work.is_idle() {
            self.outputs
                .push_back(Output::Until(self.sequencer.until()));
        }
    }

    fn joined(&mut self) {
        self.phase = Phase::Present;
        self.work.set_may_work(true);
        self.log(LogEvent::Joined(self.session));
        let settings = self.view.charter.as_ref();
        if settings.is_some_and(|settings| !settings.value.open) {
            self.log(LogEvent::Closed(self.config.ttl));
        }
        self.mark_all_dirty();
        self.schedule_plan(ReplanTrigger::Gain);
    }

    fn handle_applied(&mut self, write: WriteRequest, revision: Revision) {
        self.log_lock_changes(&write);
        self.applied(write.purpose == Purpose::Heartbeat);
        let count = write.changes.len();
        let mut trigger = ReplanTrigger::Nothing;
        // Update the view now, without waiting for the watch to deliver this write.
        for change in write.changes {
            if let Change::Put(key, value) = change {
                self.mark_dirty(&key);
                let entry = Entry {
                    key,
                    value,
                    revision,
                };
                self.expect_event(&entry);
                let caused =
                    self.view
                        .apply_response(&self.keys, &entry.key, Some(&entry), revision);
                trigger = trigger.max(caused);
            }
        }
        self.schedule_plan(trigger);
        self.renewed();
        match write.purpose {
            Purpose::Join => self.joined(),
            Purpose::Evict(sessions) => {
                for session in sessions {
                    let name = self.heartbeats.get(session).map(|last| last.name.clone());
                    self.heartbeats.forget(session);
                    self.log(LogEvent::Evicted(name.unwrap_or_default(), session));
                }
            }
            Purpose::Report(marks) => self.failures.written(&marks),
            Purpose::Lead => self.became_coordinator(),
            Purpose::Plan => self.planned(Some(count)),
            Purpose::Leave => self.end(Ending::Left),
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

    /// Logs the resources that a write acquired or released.
    fn log_lock_changes(&mut self, write: &WriteRequest) {
        let (Purpose::Acquire(names) | Purpose::Release(names)) = &write.purpose else {
            return;
        };
        for (name, change) in names.iter().zip(&write.changes) {
            let Change::Put(_, value) = change else {
                continue;
            };
            let Some(lock) = read::<Lock>(value) else {
                continue;
            };
            let log_event = if matches!(write.purpose, Purpose::Acquire(_)) {
                let from = self.view.locks.get(name).and_then(|seen| seen.value.holder);
                LogEvent::Took(name.clone(), lock.token, from)
            } else {
                LogEvent::Gave(name.clone(), lock.holder)
            };
            self.log(log_event);
        }
    }

    /// Handles a failed comparison: updates the view from the response and re-evaluates the
    /// affected resources.
    fn handle_conflict(
        &mut self,
        write: &WriteRequest,
        revision: Revision,
        present: Vec<Option<Entry>>,
    ) {
        let mut trigger = ReplanTrigger::Nothing;
        let mut holders_live = false;
        self.rejections
            .rejected(Rejection::Conflict, self.now.long, self.config.ttl);
        for (compare, entry) in write.compares.iter().zip(present) {
            let key = compare.key();
            self.mark_dirty(key);
            holders_live |= matches!(compare, Compare::Absent(_))
                && entry.is_some()
                && self.keys.session_of(key).is_some();
            // One write may evict several members, and is refused if any of their heartbeats has changed.
            // Forget only the changed heartbeats, so that the TTLs of the others keep running.
            if let (Compare::Unchanged(_, seen), Some(session)) =
                (compare, self.keys.session_of(key))
                && entry.as_ref().is_none_or(|entry| entry.revision != *seen)
            {
                self.heartbeats.forget(session);
            }
            entry.iter().for_each(|entry| self.expect_event(entry));
            let caused = self
                .view
                .apply_response(&self.keys, key, entry.as_ref(), revision);
            trigger = trigger.max(caused);
        }
        self.schedule_plan(trigger);
        self.discard_plan(&write.purpose);
        if let Purpose::Acquire(names) = &write.purpose {
            if self.config.defect == Some(Defect::RejectionEndsSession) {
                self.end_session(false);
                return;
            }
            self.reconsider(names, holders_live);
        }
    }

    /// Re-evaluates resources whose locks could not be acquired. `holders_live` means that the view is stale:
    /// it shows a lock's holder as gone, but the holder is alive. The retry is then delayed, so that the
    /// watch can update the view first.
    fn reconsider(&mut self, names: &[Name], holders_live: bool) {
        for name in names {
            if holders_live {
                self.work
                    .hold_back(name, self.now.long + self.config.ttl / 50);
            }
            self.mark_dirty(&self.keys.at(&RecordId::Lock(name.clone())));
        }
    }

    fn discard_plan(&mut self, purpose: &Purpose) {
        if *purpose == Purpose::Plan {
            self.planned(None);
        }
    }
}
