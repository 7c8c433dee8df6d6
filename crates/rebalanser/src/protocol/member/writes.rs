//! Chooses the next write. A member sends one write at a time, and every write also updates its heartbeat.

use std::time::Duration;

use registry::{Change, Compare, Key, Revision};

use super::reconcile::PendingWrite;
use super::rejections::Rejection;
use super::{Member, Phase};
use crate::protocol::heartbeats::LastHeartbeat;
use crate::protocol::record::{
    self, GroupSettings, Lock, MemberRecord, Name, Ready, RecordId, Round, SessionId, StoredLock,
    StoredMemberRecord, Traits, VERSION, millis,
};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, Output, ResourceList, Silence};

/// Limits the number of keys and bytes in one write, so that every registry backend accepts it.
#[derive(Debug)]
pub(super) struct BatchBudget {
    limit: usize,
    keys: usize,
    bytes: usize,
}

impl BatchBudget {
    pub(super) const fn new(limit: usize) -> Self {
        Self {
            limit,
            keys: 0,
            bytes: 0,
        }
    }

    /// Counts one more key, and returns whether the write still has room for it.
    pub(super) fn try_add(&mut self, key: &Key) -> bool {
        self.keys += 1;
        // Estimate the size: a key occurs in up to two comparisons and one change.
        self.bytes += 3 * key.len() + 100;
        self.keys <= self.limit && self.bytes <= 300 * 1024
    }
}

/// Finds the next write of one kind.
type Source = fn(&mut Member) -> Option<WriteRequest>;

/// The kinds of writes that a joined member makes. They are tried round-robin, so none can starve another.
const SOURCES: [Source; 14] = [
    Member::leave,
    |member| member.releases(),
    |member| member.acquisitions(),
    |member| member.progress_report(),
    |member| member.eviction(),
    |member| member.silence_report(),
    Member::leadership,
    Member::housekeeping,
    Member::failure_report,
    Member::planning,
    Member::collection,
    Member::acknowledgements,
    Member::declaration,
    Member::loss_report,
];

impl Member {
    /// Sends the next write, unless the previous one is still awaited or has only just failed.
    pub(super) fn write(&mut self) {
        if !self.sequencer.is_free() || self.now.long < self.retry_at {
            return;
        }
        let Some(write) = self.next_write() else {
            return;
        };

        let ticket = self.ticket();
        let token = self.next_token(0);
        let op = self.sequencer.write(self.now.long, ticket, write, token);
        self.outputs.push_back(Output::Submit(ticket, op));
    }

    /// When the passing of time next requires a write.
    pub(super) fn write_due(&self) -> Option<Duration> {
        if !self.sequencer.is_free() || self.phase == Phase::Gone {
            return None;
        }
        let now = self.now.long;
        if self.retry_at > now {
            return Some(self.retry_at);
        }
        // A joining member that has not written a heartbeat yet, and has no failed write to retry, is
        // waiting for the response to a read. That needs no timer.
        if self.phase != Phase::Present && !self.sequencer.has_heartbeat() {
            return None;
        }

        // A task may be overdue only because its write is delayed after rejections. In that case, wake up when
        // the delay ends instead of immediately.
        let delay_ends = self.rejections.deadline(now);
        let declaration_due = self.declared.deadline().filter(|_| self.has_joined());
        let tasks = [self.lead_due(), declaration_due]
            .into_iter()
            .flatten()
            .filter(|due| *due > now || delay_ends.is_none());

        tasks.chain(delay_ends).chain([self.heartbeat_due()]).min()
    }

    fn next_write(&mut self) -> Option<WriteRequest> {
        match self.phase {
            Phase::Joining { after } => return self.joining_write(after),
            Phase::Present => {}
            Phase::Gone => return None,
        }

        // A plain heartbeat settles an unknown outcome. If it is applied, the earlier write no longer can
        // be. If the earlier write was applied, the heartbeat is refused, and the response shows that.
        if self.sequencer.has_unknown_outcome() {
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }
        if self.config.defect == Some(Defect::StopBlocksHeartbeats) && self.work.stops_something() {
            return None;
        }
        if self.work.batches_releases(self.now.long) {
            return None;
        }

        self.first_of(&SOURCES)
    }

    /// The next write from `sources`, round-robin, skipping kinds that are delayed after rejections. Falls
    /// back to a heartbeat if one is due.
    fn first_of(&mut self, sources: &[Source]) -> Option<WriteRequest> {
        // A rejected write does not renew the lease, so a heartbeat takes priority after one.
        let heartbeat = match self.rejections.last() {
            Some(Rejection::Error) => Some(WriteRequest::new(Purpose::Heartbeat)),
            Some(Rejection::Conflict) => self.due_heartbeat(),
            None => None,
        };
        if heartbeat.is_some() {
            return heartbeat;
        }

        let first = self.rejections.next_kind();
        for offset in 0..sources.len() {
            let kind = (first + offset) % sources.len();
            if self.rejections.allows(kind, self.now.long)
                && let Some(write) = sources[kind](self)
            {
                self.rejections.sent(kind);
                return Some(write);
            }
        }

        self.due_heartbeat()
    }

    fn heartbeat_due(&self) -> Duration {
        self.sequencer.renewed() + self.timing.heartbeat
    }

    fn due_heartbeat(&self) -> Option<WriteRequest> {
        (self.now.long >= self.heartbeat_due()).then(|| WriteRequest::new(Purpose::Heartbeat))
    }

    /// A comparison that holds if the key still has `revision`, or is still absent if `revision` is `None`.
    pub(super) fn unchanged(&self, id: &RecordId, revision: Option<Revision>) -> Compare {
        let key = self.keys.at(id);
        match revision {
            Some(revision) => Compare::Unchanged(key, revision),
            None => Compare::Absent(key),
        }
    }

    fn member_record(&self) -> StoredMemberRecord {
        let record = MemberRecord {
            life: Some(self.session),
            share: self.config.share,
            most: self.config.most,
            leaving: self.leaving.is_some(),
            grace_ms: millis(self.config.grace),
            prepares: self.config.prepares,
            process: self.config.process.clone(),
        };
        let traits = Traits {
            reads_floor: true,
            acknowledges: true,
            declares: self.options.resources.as_ref().map(ResourceList::digest),
        };
        StoredMemberRecord { record, traits }
    }

    /// The write that brings this member's record up to date.
    pub(super) fn record_update(&self, purpose: Purpose) -> Option<WriteRequest> {
        let id = RecordId::Member(self.name.clone());
        let revision = self.view.cards.get(&self.name)?.revision;
        let value = record::write(&self.member_record());
        Some(WriteRequest {
            purpose,
            compares: vec![self.unchanged(&id, Some(revision))],
            changes: vec![Change::Put(self.keys.at(&id), value)],
        })
    }

    /// The next write of a session that has not joined yet. The first write creates the heartbeat, and the
    /// join then requires that heartbeat to be unchanged. If the join only required the name and the
    /// heartbeat key to be free, a delayed join could be applied after its session had ended.
    fn joining_write(&mut self, after: Duration) -> Option<WriteRequest> {
        if self.config.defect == Some(Defect::JoinsAgain) && self.sequencer.has_unknown_outcome() {
            self.renew_session_id();
            self.name = self.session.to_string().into();
            self.begin_session(after);
        }
        if self.sequencer.has_unknown_outcome() {
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }

        // A member that leaves before it has joined only needs to delete its heartbeat.
        let has_heartbeat = self.sequencer.has_heartbeat();
        if self.leaving.is_some() {
            return has_heartbeat.then(|| WriteRequest::new(Purpose::Leave));
        }

        // Only send heartbeats until the member may join and has read the group's state.
        let must_wait = self.now.long < after;
        if must_wait || !self.sync.watching {
            if has_heartbeat {
                return self.due_heartbeat();
            }
            return must_wait.then(|| WriteRequest::new(Purpose::Heartbeat));
        }

        if let Some(ending) = self.incompatibility() {
            self.end(ending);
            return None;
        }
        if !has_heartbeat && self.config.defect != Some(Defect::JoinsAtOnce) {
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }
        self.first_of(&[|member| member.join()])
    }

    /// Whether `session`, an earlier holder of this member's name, is known to have stopped all work.
    fn has_ended(&self, session: SessionId) -> bool {
        let own = self.past_sessions.contains(&session) && self.work.is_idle();
        own || self.config.replaces == Some(session)
    }

    /// Whether this member must wait for `session` to give up the name that both use. A session with the
    /// `Wait` policy keeps its name however long it is silent, because it may only be paused.
    pub(super) fn waits_for(&self, session: SessionId) -> bool {
        let silence = self.heartbeats.get(session).map(|last| last.silence);
        let broken = self.config.defect == Some(Defect::TakesNameInUse);
        silence == Some(Silence::Wait) && !self.has_ended(session) && !broken
    }

    /// Joins the group, if the name is free or its previous holder is silent.
    fn join(&self) -> Option<WriteRequest> {
        let id = RecordId::Member(self.name.clone());
        let revision = self.view.cards.get(&self.name).map(|seen| seen.revision);
        let value = record::write(&self.member_record());
        let mut write = WriteRequest {
            purpose: Purpose::Join,
            compares: vec![self.unchanged(&id, revision)],
            changes: vec![Change::Put(self.keys.at(&id), value)],
        };

        // If another session has this name, the same write evicts it.
        if let Some(holder) = self.name_holder() {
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
                write.compares.push(Compare::Absent(key));
            }
        }

        if let Some(creation) = self.settings_creation() {
            write.compares.extend(creation.compares);
            write.changes.extend(creation.changes);
        }
        Some(write)
    }

    fn may_take_name_from(&self, holder: SessionId, last: &LastHeartbeat) -> bool {
        let is_silent = self.now.short >= last.since + last.ttl;
        !self.waits_for(holder) && (is_silent || self.has_ended(holder))
    }

    /// Creates the settings of a new group, or of one that was deleted while this member joined.
    pub(super) fn settings_creation(&self) -> Option<WriteRequest> {
        let settings = GroupSettings {
            version: VERSION,
            strategy: self.config.strategy,
            open: !self.config.wary,
            paused: false,
        };
        let id = RecordId::Settings;
        self.view.charter.is_none().then(|| WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&id, None)],
            changes: vec![Change::Put(self.keys.at(&id), record::write(&settings))],
        })
    }

    /// Leaves the group once all resources are released. Until then, announces that this member is leaving,
    /// so that the coordinator can plan their handover.
    fn leave(&mut self) -> Option<WriteRequest> {
        self.leaving?;
        let record = self.view.cards.get(&self.name)?;

        let leaves_early = self.config.defect == Some(Defect::LeavesBeforeStopping);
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
        self.record_update(Purpose::AnnounceLeave)
    }

    /// Whether a leaving member runs no work, holds no lock, and need not wait for a new plan.
    fn has_handed_over_everything(&self) -> bool {
        let holds_locks = self.view.held_by(self.session).next().is_some();
        let is_assigned = self.view.share_of(&self.name).next().is_some();
        self.work.is_idle() && !holds_locks && (!is_assigned || self.is_emptying())
    }

    /// The changes that remove a departed member's record, or keep it for the grace period.
    fn departure_changes(&self, name: &Name, record: &MemberRecord) -> Vec<Change> {
        let key = self.keys.at(&RecordId::Member(name.clone()));
        if record.grace_ms > 0 {
            // A record without a session marks the member as absent, and reserves its resources.
            let absent = MemberRecord {
                life: None,
                leaving: false,
                ..record.clone()
            };
            return vec![Change::Put(key, record::write(&absent))];
        }

        let mut changes = vec![Change::Delete(key)];
        // A randomly generated name is never used again, so delete its drain record too.
        let is_generated = record
            .life
            .is_some_and(|session| session.to_string() == **name);
        if is_generated && self.view.drained.contains(name) {
            changes.push(Change::Delete(self.keys.at(&RecordId::Drain(name.clone()))));
        }
        changes
    }

    /// As many of the pending writes that match `is_wanted` as fit into one write.
    fn pending_batch(
        &self,
        is_wanted: impl Fn(&PendingWrite) -> bool,
    ) -> Vec<(Name, PendingWrite)> {
        let mut budget = BatchBudget::new(self.rejections.batch(self.now.long));
        self.work
            .pending
            .iter()
            .filter(|(_, needed)| is_wanted(needed))
            .take_while(|(name, _)| budget.try_add(&self.keys.at(&RecordId::Lock((*name).clone()))))
            .map(|(name, needed)| (name.clone(), *needed))
            .collect()
    }

    /// Returns a fencing token above `last`. To exceed tokens that the registry has lost, it is also above those
    /// that this member remembers, and at least the wall-clock time in microseconds.
    pub(super) fn next_token(&self, last: u64) -> u64 {
        (last.max(self.loss.token()) + 1).max(self.wall_micros())
    }

    pub(super) fn wall_micros(&self) -> u64 {
        let micros = u64::try_from(self.now.long.as_micros()).unwrap_or(u64::MAX);
        self.boot_info.wall_micros.saturating_add(micros)
    }

    /// Gives up the locks of resources that must leave this member, and whose work has stopped.
    fn releases(&self) -> Option<WriteRequest> {
        let releases = self.pending_batch(|needed| matches!(needed, PendingWrite::Release(_)));
        let mut write = WriteRequest::new(Purpose::Release(names(&releases)));

        for (name, needed) in releases {
            let lock = self.view.locks.get(&name)?;
            let next_holder = match needed {
                // Normally the lock passes directly to the next owner. With the `Wait` policy, release it to
                // nobody instead: if the next owner is already dead, it would keep the lock forever.
                PendingWrite::Release(to) if self.config.silence != Silence::Wait => to,
                _ => None,
            };
            // Give the next owner a new token now, so that it can start without a write of its own.
            let token = match next_holder {
                Some(_) => self.next_token(lock.value.token),
                None => lock.value.token,
            };
            let released = Lock {
                holder: next_holder,
                token,
                restarts: 0,
            };

            let id = RecordId::Lock(name);
            write
                .compares
                .push(self.unchanged(&id, Some(lock.revision)));
            write
                .changes
                .push(Change::Put(self.keys.at(&id), record::write(&released)));
        }
        (!write.changes.is_empty()).then_some(write)
    }

    /// Takes locks with new fencing tokens. Each lock is new, free, left by a member that is gone, or already
    /// held by this member, which needs a new token to restart the work.
    fn acquisitions(&self) -> Option<WriteRequest> {
        let acquisitions = self.pending_batch(|needed| *needed == PendingWrite::Acquire);
        let mut write = WriteRequest::new(Purpose::Acquire(names(&acquisitions)));

        for (name, _) in acquisitions {
            let id = RecordId::Lock(name.clone());
            let lock = self.view.locks.get(&name);
            if self.config.defect != Some(Defect::TakesUnseen) {
                let revision = lock.map(|lock| lock.revision);
                write.compares.push(self.unchanged(&id, revision));
            }

            // The view may be stale, so the registry must confirm that the last holder is gone.
            if let Some(holder) = lock.and_then(|lock| lock.value.holder)
                && holder != self.session
                && self.config.defect != Some(Defect::TakesFromLiving)
            {
                write.compare(Compare::Absent(self.keys.heartbeat(holder)));
            }

            // A new lock starts above the floor. The floor in the view is recent enough only if the resource
            // has not been removed and added again since; see `collect.rs`.
            if lock.is_none() {
                let revision = self.view.resources.get(&name)?.revision;
                write.compare(self.unchanged(&RecordId::Resource(name.clone()), Some(revision)));
            }

            let last_token = lock.map_or(self.view.floor(), |lock| lock.value.token);
            let acquired = self.own_lock(&name, self.next_token(last_token));
            write
                .changes
                .push(Change::Put(self.keys.at(&id), record::write(&acquired)));
        }
        (!write.changes.is_empty()).then_some(write)
    }

    fn own_lock(&self, name: &Name, token: u64) -> StoredLock {
        StoredLock {
            lock: Lock {
                holder: Some(self.session),
                token,
                restarts: self.work.restarts(name),
            },
            // A job that has completed stays served between its runs.
            started: self.has_completed(name) && self.serving.is_started(name),
        }
    }

    /// Reports that the member has prepared for resources, or has stopped all work for a barrier.
    fn progress_report(&self) -> Option<WriteRequest> {
        if self.must_report_stopped() {
            Some(self.stopped_report())
        } else {
            self.ready_report()
        }
    }

    fn stopped_report(&self) -> WriteRequest {
        let key = self.keys.at(&RecordId::Stopped(self.name.clone()));
        let round = Round {
            number: self.round(),
        };

        let mut write = WriteRequest::new(Purpose::Stopped);
        write.changes.push(Change::Put(key, record::write(&round)));
        write
    }

    /// Tells the holders of incoming resources that this member has prepared, so that they stop their work.
    fn ready_report(&self) -> Option<WriteRequest> {
        let mut write = WriteRequest::new(Purpose::Ready);
        for (name, _) in self.pending_batch(|needed| *needed == PendingWrite::ReportReady) {
            // The report names the assignment, so that it does not count for a later handover.
            let Revision(target) = self.view.targets.get(&name)?.revision;
            let ready = Ready {
                life: self.session,
                target,
            };
            let key = self.keys.at(&RecordId::Ready(name));
            write.changes.push(Change::Put(key, record::write(&ready)));
        }
        (!write.changes.is_empty()).then_some(write)
    }

    /// Removes the members that have been silent for their whole TTL.
    fn eviction(&self) -> Option<WriteRequest> {
        if !self.is_watcher() {
            return None;
        }

        // The normal batch size allows two operations per member. An eviction needs up to three, so halve it.
        let mut budget = BatchBudget::new((self.rejections.batch(self.now.long) / 2).max(1));
        let mut write = WriteRequest::new(Purpose::Heartbeat);
        let mut sessions = Vec::new();
        for (session, last) in self.heartbeats.silent(self.now.short) {
            // Evict a session with the `Wait` policy only if it has no member record. Such a session does no
            // work: it never joined, or its first heartbeat was applied after it had left.
            let is_waited_for = last.silence == Silence::Wait && self.view.has_session(session);
            if session == self.session || is_waited_for {
                continue;
            }
            if !budget.try_add(&self.keys.at(&RecordId::Member(last.name.clone()))) {
                break;
            }
            self.add_eviction(&mut write, session, last);
            sessions.push(session);
        }

        write.purpose = Purpose::Evict(sessions);
        (!write.changes.is_empty()).then_some(write)
    }

    /// Adds the eviction of one session to `write`. Without its heartbeat, all further writes of that session
    /// are refused, and other members may acquire its locks.
    fn add_eviction(&self, write: &mut WriteRequest, session: SessionId, last: &LastHeartbeat) {
        // The eviction is refused if the session has renewed its lease after all.
        let key = self.keys.heartbeat(session);
        if self.config.defect != Some(Defect::EvictsUnseen) {
            write.compare(Compare::Unchanged(key.clone(), last.revision));
        }
        write.changes.push(Change::Delete(key));

        // Remove the member record only if it belongs to this session, and not to another with the same name.
        let id = RecordId::Member(last.name.clone());
        let record = self.view.cards.get(&last.name);
        write.compare(self.unchanged(&id, record.map(|record| record.revision)));
        if let Some(record) = record
            && record.value.life == Some(session)
        {
            write
                .changes
                .extend(self.departure_changes(&last.name, &record.value));
        }
    }
}

fn names(pending_batch: &[(Name, PendingWrite)]) -> Vec<Name> {
    pending_batch.iter().map(|(name, _)| name.clone()).collect()
}
