//! The writes with which a member joins the group, leaves it, and evicts silent members.

use std::time::Duration;

use registry::{Change, Compare};

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::heartbeats::LastHeartbeat;
use crate::protocol::record::{
    self, GroupSettings, MemberRecord, Name, RecordId, SessionId, StoredMemberRecord, Traits,
    VERSION, millis,
};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, ResourceList, Silence};

impl Member {
    /// Builds this member's record from its settings and its current state.
    fn member_record(&self) -> StoredMemberRecord {
        // The stored format calls the session `life`, and the resource limit `most`.
        let record = MemberRecord {
            life: Some(self.session),
            share: self.config.share,
            most: self.config.max_resources(),
            leaving: self.is_leaving(),
            grace_ms: millis(self.config.grace),
            prepares: self.config.prepares,
            process: self.config.process.clone(),
        };
        let traits = Traits {
            // New locks get a fencing token above those of all deleted locks.
            respects_floor: true,
            // Locks show whether their work has started.
            acknowledges: true,
            list_digest: self.options.resources.as_ref().map(ResourceList::digest),
        };
        StoredMemberRecord { record, traits }
    }

    /// The write that brings this member's record up to date.
    pub(super) fn member_record_write(&self, purpose: Purpose) -> Option<WriteRequest> {
        let id = RecordId::Member(self.name.clone());
        let revision = self.view.member(&self.name)?.revision;
        let value = record::write(&self.member_record());
        Some(WriteRequest {
            purpose,
            compares: vec![self.unchanged(&id, Some(revision))],
            changes: vec![Change::Put(self.keys.at(&id), value)],
        })
    }

    /// Returns the next write of a session that has not joined yet, and may join from `not_before`
    /// on.
    ///
    /// Joining takes two writes: the first creates the heartbeat, and the second adds the member if
    /// that heartbeat is unchanged. This keeps a delayed join from being applied after its session
    /// has ended.
    pub(super) fn next_write_while_joining(
        &mut self,
        not_before: Duration,
    ) -> Option<WriteRequest> {
        self.inject_joins_again_defect(not_before);

        // A plain heartbeat finds out whether the previous write was applied.
        if self.sequencer.has_unknown_outcome() {
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }

        // A member that leaves before it has joined only needs to delete its heartbeat.
        let has_heartbeat = self.sequencer.has_heartbeat();
        if self.is_leaving() {
            return has_heartbeat.then(|| WriteRequest::new(Purpose::Leave));
        }

        let is_too_early = self.now.long < not_before;
        let has_read_group = self.sync.is_watching;
        if is_too_early || !has_read_group {
            return self.heartbeat_while_waiting_to_join(is_too_early);
        }

        if let Some(ending) = self.incompatibility() {
            self.end(ending);
            return None;
        }

        if !has_heartbeat && !self.config.has_test_defect(Defect::JoinsAtOnce) {
            // Create the heartbeat that the join will require to be unchanged.
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }

        if self.is_starting() {
            return self.due_heartbeat();
        }

        // Go through `next_write_from`, so that a rejected join is retried with a backoff.
        self.next_write_from(&[|member| member.join_write()])
    }

    /// A deliberate bug for tests: after a write with an unknown outcome, starts over under a new
    /// name. Does nothing unless a test has enabled the defect.
    fn inject_joins_again_defect(&mut self, not_before: Duration) {
        if self.config.has_test_defect(Defect::JoinsAgain) && self.sequencer.has_unknown_outcome() {
            self.renew_session_id();
            self.name = self.session.to_string().into();
            self.begin_session(not_before);
        }
    }

    /// Renews the heartbeat when it is due. Creates it only while it is too early to join: a member
    /// that merely waits to read the group's state makes its first write after that read.
    fn heartbeat_while_waiting_to_join(&self, is_too_early: bool) -> Option<WriteRequest> {
        if self.sequencer.has_heartbeat() {
            return self.due_heartbeat();
        }
        is_too_early.then(|| WriteRequest::new(Purpose::Heartbeat))
    }

    /// Whether `session`, an earlier holder of this member's name, is known to have stopped all work.
    fn has_ended(&self, session: SessionId) -> bool {
        let is_own_and_stopped = self.past_sessions.contains(&session) && self.work.is_idle();
        is_own_and_stopped || self.config.replaces == Some(session)
    }

    /// Whether this member must wait for `session` to give up the name that both use. A session with the
    /// `Wait` policy keeps its name however long it is silent, because it may only be paused.
    pub(super) fn must_wait_for(&self, session: SessionId) -> bool {
        let silence = self.heartbeats.get(session).map(|last| last.silence);
        let ignores_policy = self.config.has_test_defect(Defect::TakesNameInUse);
        silence == Some(Silence::Wait) && !self.has_ended(session) && !ignores_policy
    }

    /// Returns the write that adds this member to the group, or `None` while another session may
    /// still be using its name, or a member that is too old may be running.
    fn join_write(&self) -> Option<WriteRequest> {
        if self.outdated_member().is_some() {
            return None;
        }
        let id = RecordId::Member(self.name.clone());
        let revision = self.view.member(&self.name).map(|stored| stored.revision);
        let value = record::write(&self.member_record());
        let mut write = WriteRequest {
            purpose: Purpose::Join,
            compares: vec![self.unchanged(&id, revision)],
            changes: vec![Change::Put(self.keys.at(&id), value)],
        };

        // If another session has this name, the same write evicts it.
        if let Some(holder) = self.rival_for_name() {
            let key = self.keys.heartbeat(holder);
            if let Some(last) = self.heartbeats.get(holder) {
                if !self.may_take_name_from(holder, last) {
                    return None;
                }
                write
                    .compares
                    .push(Compare::Unchanged(key.clone(), last.revision));
                write.changes.push(Change::Delete(key));
            } else {
                // No heartbeat of that session is known, so the registry must confirm that it has
                // none.
                write.compares.push(Compare::Absent(key));
            }
        }

        // The first member of a group also creates its settings.
        if let Some(creation) = self.settings_creation_write() {
            write.compares.extend(creation.compares);
            write.changes.extend(creation.changes);
        }
        Some(write)
    }

    fn may_take_name_from(&self, holder: SessionId, last: &LastHeartbeat) -> bool {
        let is_silent = self.now.short >= last.since + last.ttl;
        !self.must_wait_for(holder) && (is_silent || self.has_ended(holder))
    }

    /// Returns the write that creates the group's settings, if it has none. That is the case in a
    /// new group, and in one that was deleted while this member joined.
    pub(super) fn settings_creation_write(&self) -> Option<WriteRequest> {
        let settings = GroupSettings {
            version: VERSION,
            strategy: self.config.strategy,
            open: !self.config.startup_delay(),
            paused: false,
        };
        let id = RecordId::Settings;
        self.view.settings().is_none().then(|| WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.absent(&id)],
            changes: vec![Change::Put(self.keys.at(&id), record::write(&settings))],
        })
    }

    /// Returns the next write of a member that was asked to leave. Once the member has handed over
    /// all its resources, the write removes it from the group. Before that, one write announces the
    /// departure, so that the coordinator can plan the handover.
    pub(super) fn leave_write(&mut self) -> Option<WriteRequest> {
        if !self.is_leaving() {
            return None;
        }
        let record = self.view.member(&self.name)?;

        let leaves_early = self.config.has_test_defect(Defect::LeavesBeforeStopping);
        if self.has_handed_over_everything() || leaves_early {
            let id = RecordId::Member(self.name.clone());
            return Some(WriteRequest {
                purpose: Purpose::Leave,
                compares: vec![self.unchanged(&id, Some(record.revision))],
                changes: self.departure_changes(&self.name, &record.value),
            });
        }

        let is_announced = record.value.leaving;
        if is_announced {
            return None;
        }
        self.member_record_write(Purpose::AnnounceLeave)
    }

    /// Whether a leaving member runs no work, holds no lock, and need not wait for a new plan.
    fn has_handed_over_everything(&self) -> bool {
        let holds_locks = self.view.holds_any_lock(self.session);
        let is_assigned = self.view.share_of(&self.name).next().is_some();
        self.work.is_idle() && !holds_locks && (!is_assigned || self.must_release_everything())
    }

    /// The changes that remove a departed member's record, or keep it for the grace period.
    fn departure_changes(&self, name: &Name, record: &MemberRecord) -> Vec<Change> {
        let key = self.keys.at(&RecordId::Member(name.clone()));
        if record.grace_ms > 0 {
            // A record without a session (the field `life`) marks the member as absent, and
            // reserves its resources.
            let absent = MemberRecord {
                life: None,
                leaving: false,
                ..record.clone()
            };
            return vec![Change::Put(key, record::write(&absent))];
        }

        let mut changes = vec![Change::Delete(key)];
        // A member without a fixed name is named after its random session id. Such a name is never
        // used again, so delete its drain record too.
        let has_generated_name = record
            .session()
            .is_some_and(|session| session.to_string() == **name);
        if has_generated_name && self.view.drained.contains(name) {
            changes.push(Change::Delete(self.keys.at(&RecordId::Drain(name.clone()))));
        }
        changes
    }

    /// Returns the write that removes the next batch of members that have been silent for their
    /// whole TTL, if there are any. Only the members that watch the heartbeats evict others.
    pub(super) fn eviction_write(&self) -> Option<WriteRequest> {
        if !self.is_heartbeat_watcher() {
            return None;
        }

        // The batch size assumes two operations per member, but an eviction takes up to three.
        let mut budget = BatchBudget::new((self.batch_size() / 2).max(1));
        // The list of evicted sessions is filled in below, once it is known.
        let mut write = WriteRequest::new(Purpose::Evict(Vec::new()));
        let mut evicted = Vec::new();

        // Silence is timed on the clock that never runs fast, because evicting early is unsafe.
        for (session, last_heartbeat) in self.heartbeats.silent(self.now.short) {
            if !self.may_evict(session, last_heartbeat) {
                continue;
            }
            // The budget also limits the bytes of the write, which it estimates from this key.
            let member_key = self.keys.at(&RecordId::Member(last_heartbeat.name.clone()));
            if !budget.try_add(&member_key) {
                break;
            }
            self.add_eviction(&mut write, session, last_heartbeat);
            evicted.push(session);
        }

        write.purpose = Purpose::Evict(evicted);
        (!write.changes.is_empty()).then_some(write)
    }

    /// Whether this member may evict a silent `session`.
    ///
    /// A session with the `Wait` policy is spared while it is in the group, because it may still be
    /// working. Outside the group, a session does no work, and only its heartbeat is left.
    fn may_evict(&self, session: SessionId, last_heartbeat: &LastHeartbeat) -> bool {
        let is_spared = last_heartbeat.silence == Silence::Wait && self.view.has_session(session);
        session != self.session && !is_spared
    }

    /// Adds the eviction of one session to `write`. Without its heartbeat, all further writes of that session
    /// are refused, and other members may acquire its locks.
    fn add_eviction(&self, write: &mut WriteRequest, session: SessionId, last: &LastHeartbeat) {
        // The eviction is refused if the session has renewed its lease after all.
        let key = self.keys.heartbeat(session);
        if !self.config.has_test_defect(Defect::EvictsUnseen) {
            write.require(Compare::Unchanged(key.clone(), last.revision));
        }
        write.changes.push(Change::Delete(key));

        // Require the member record to be as the view shows it. Otherwise, a stale view could miss
        // that the session has joined, and leave its record behind.
        let id = RecordId::Member(last.name.clone());
        let record = self.view.member(&last.name);
        write.require(self.unchanged(&id, record.map(|record| record.revision)));

        // Remove the record only if it belongs to this session, and not to another with the same
        // name.
        if let Some(record) = record
            && record.value.session() == Some(session)
        {
            write
                .changes
                .extend(self.departure_changes(&last.name, &record.value));
        }
    }
}
