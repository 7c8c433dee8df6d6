//! The writes that hand resources over: releasing locks, acquiring them, and reporting readiness.
//!
//! `reconcile.rs` decides which of these writes each resource needs.

use registry::{Change, Compare, Revision};

use super::Member;
use super::reconcile::PendingWrite;
use super::writes::BatchBudget;
use crate::protocol::record::{self, Lock, Name, Ready, RecordId, Round, StoredLock};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::view::Versioned;
use crate::protocol::{Defect, Silence};

impl Member {
    /// As many of the pending writes that match `is_wanted` as fit into one write.
    fn pending_batch(
        &self,
        is_wanted: impl Fn(&PendingWrite) -> bool,
    ) -> Vec<(Name, PendingWrite)> {
        let mut budget = BatchBudget::new(self.batch_size());
        self.work
            .pending_writes
            .iter()
            .filter(|(_, needed)| is_wanted(needed))
            .take_while(|(name, _)| budget.try_add(&self.keys.at(&RecordId::Lock((*name).clone()))))
            .map(|(name, needed)| (name.clone(), *needed))
            .collect()
    }

    /// Returns a fencing token above `last`. To exceed tokens that the registry has lost, it is also above those
    /// that this member remembers, and at least the wall-clock time in microseconds.
    pub(super) fn next_token(&self, last: u64) -> u64 {
        (last.max(self.loss.largest_lost_token()) + 1).max(self.wall_micros())
    }

    pub(super) fn wall_micros(&self) -> u64 {
        let micros = u64::try_from(self.now.long.as_micros()).unwrap_or(u64::MAX);
        self.boot_info.wall_micros.saturating_add(micros)
    }

    /// Returns the write that gives up the next batch of locks whose work has stopped, if any.
    pub(super) fn release_write(&self) -> Option<WriteRequest> {
        let releases = self.pending_batch(|needed| matches!(needed, PendingWrite::Release(_)));
        let mut write = WriteRequest::new(Purpose::Release(names(&releases)));

        for (name, needed) in releases {
            // The lock exists: `reconcile` has just run, and keeps a release only for a held lock.
            let lock = self.view.locks.get(&name)?;

            let released = self.released_lock(&lock.value, needed);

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

    /// Returns the record that replaces `lock` when this member carries out `release`.
    ///
    /// The lock normally passes directly to the next owner, if there is one. With the `Wait` policy
    /// the lock is only freed: a dead next owner would never be evicted, and would keep it forever.
    fn released_lock(&self, lock: &Lock, release: PendingWrite) -> Lock {
        let passes_directly = self.config.silence != Silence::Wait;
        let next_holder = match release {
            PendingWrite::Release(next_owner) if passes_directly => next_owner,
            _ => None,
        };

        // Give the next holder a new token now, so that it can start without a write of its own.
        let token = match next_holder {
            Some(_) => self.next_token(lock.token),
            None => lock.token,
        };
        Lock {
            holder: next_holder,
            token,
            restarts: 0,
        }
    }

    /// Returns the write that takes the next batch of locks with new fencing tokens, if any. Each
    /// lock is new, free, left by a member that is gone, or already held by this member, which
    /// needs a new token to restart the work.
    pub(super) fn acquire_write(&self) -> Option<WriteRequest> {
        let acquisitions = self.pending_batch(|needed| *needed == PendingWrite::Acquire);
        let mut write = WriteRequest::new(Purpose::Acquire(names(&acquisitions)));

        for (name, _) in acquisitions {
            let id = RecordId::Lock(name.clone());
            let lock = self.view.locks.get(&name);

            self.require_lock_is_takeable(&mut write, &id, lock);

            if lock.is_none() {
                write.require(self.floor_guard(&name)?);
            }

            // A new lock continues from the floor, the largest token of any deleted lock.
            let last_token = lock.map_or(self.view.floor(), |lock| lock.value.token);
            let acquired = self.own_lock(&name, self.next_token(last_token));
            write
                .changes
                .push(Change::Put(self.keys.at(&id), record::write(&acquired)));
        }
        (!write.changes.is_empty()).then_some(write)
    }

    /// Returns a comparison that keeps a new lock from reusing a token of the resource's deleted
    /// lock. Returns `None` for a removed resource, which `reconcile` never queues for acquisition.
    ///
    /// The floor in the view may be too low if the resource was removed and added again without
    /// this member noticing, so the resource's record must be unchanged.
    fn floor_guard(&self, name: &Name) -> Option<Compare> {
        let revision = self.view.resources.get(name)?.revision;
        Some(self.unchanged(&RecordId::Resource(name.clone()), Some(revision)))
    }

    /// Adds the conditions under which this member may take the lock `id`, even if its view is
    /// stale. `lock` is that lock as the view shows it.
    fn require_lock_is_takeable(
        &self,
        write: &mut WriteRequest,
        id: &RecordId,
        lock: Option<&Versioned<Lock>>,
    ) {
        // Of several members that try to take the lock, only the first finds it unchanged.
        if !self.config.has_test_defect(Defect::TakesUnseen) {
            let revision = lock.map(|lock| lock.revision);
            write.compares.push(self.unchanged(id, revision));
        }

        // The registry must confirm that the last holder is gone.
        if let Some(holder) = lock.and_then(|lock| lock.value.holder)
            && holder != self.session
            && !self.config.has_test_defect(Defect::TakesFromLiving)
        {
            write.require(Compare::Absent(self.keys.heartbeat(holder)));
        }
    }

    fn own_lock(&self, name: &Name, token: u64) -> StoredLock {
        StoredLock {
            lock: Lock {
                holder: Some(self.session),
                token,
                restarts: self.work.unexpected_ends(name),
            },
            // A job that has completed stays served between its runs.
            started: self.last_run_completed(name) && self.serving.is_started(name),
        }
    }

    /// Returns the write, if one is needed, that reports that the member has stopped all work for a
    /// barrier, or has prepared for resources.
    pub(super) fn handover_report(&self) -> Option<WriteRequest> {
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

    /// Returns the write, if one is needed, that tells the holders of incoming resources that this
    /// member has prepared, so that they stop their work.
    fn ready_report(&self) -> Option<WriteRequest> {
        let mut write = WriteRequest::new(Purpose::Ready);
        for (name, _) in self.pending_batch(|needed| *needed == PendingWrite::ReportReady) {
            // The report names the assignment, so that it does not count for a later handover.
            let Revision(target) = self.view.assignment_revision(&name)?;
            let ready = Ready {
                life: self.session,
                target,
            };
            let key = self.keys.at(&RecordId::Ready(name));
            write.changes.push(Change::Put(key, record::write(&ready)));
        }
        (!write.changes.is_empty()).then_some(write)
    }
}

fn names(pending_batch: &[(Name, PendingWrite)]) -> Vec<Name> {
    pending_batch.iter().map(|(name, _)| name.clone()).collect()
}
