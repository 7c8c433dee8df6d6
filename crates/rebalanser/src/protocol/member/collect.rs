//! The coordinator deletes the keys of removed resources and departed members.
//!
//! A lock holds its resource's last fencing token, and tokens must never decrease. A write that deletes locks
//! therefore saves their largest token as the group's *floor*, and a new lock starts above the floor.
//!
//! A member never creates a lock with an outdated floor, for this reason: a lock is deleted only while its
//! resource is absent, and adding the resource again writes a new resource record. A member can create the
//! lock only after it has seen that record, and by then it has also seen the new floor.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use registry::{Change, Compare};

use super::Member;
use super::writes::BatchBudget;
use crate::protocol::record::{self, Floor, Lock, RecordId};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, Versioned};

/// How long after a change the scan for unused keys starts. A scan visits all keys, so the delay lets one
/// scan cover many changes.
const SCAN_DELAY: Duration = Duration::from_secs(1);
/// A drained member stays drained while it is absent, for example during maintenance. At most this many drain
/// records of absent members are kept; the oldest are deleted.
const DRAINED_KEPT: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Collector {
    scan: Option<Duration>,
    /// The unused keys that the last scan found. Each is checked again before it is deleted.
    queue: VecDeque<RecordId>,
}

impl Collector {
    pub(super) fn schedule(&mut self, now: Duration) {
        self.scan.get_or_insert(now + SCAN_DELAY);
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.scan
    }
}

impl Member {
    pub(super) fn collection(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        let now = self.now.long;
        let collector = &mut self.coordinator.collector;
        if collector.queue.is_empty() && collector.scan.take_if(|at| *at <= now).is_some() {
            self.coordinator.collector.queue = self.garbage();
        }
        // A full batch allows two comparisons per key. Deleting a lock takes three, so shrink the batch.
        let mut budget = BatchBudget::new((self.rejections.batch(now) * 2 / 3).max(1));
        let mut write = WriteRequest::new(Purpose::Collect);
        let mut floor = 0;
        while let Some(id) = self.coordinator.collector.queue.pop_front() {
            if !self.is_garbage(&id) {
                continue;
            }
            if !budget.try_add(&self.keys.at(&id)) {
                self.coordinator.collector.queue.push_front(id);
                break;
            }
            floor = floor.max(self.delete(&id, &mut write));
        }
        if floor > self.view.floor() && self.config.defect != Some(Defect::FloorStays) {
            let seen = self.view.floor.as_ref().map(|seen| seen.revision);
            write.compare(self.unchanged(&RecordId::Floor, seen));
            let value = record::write(&Floor { token: floor });
            write
                .changes
                .push(Change::Put(self.keys.at(&RecordId::Floor), value));
        }
        if write.changes.is_empty() {
            return None;
        }
        // Schedule another scan, which finds these keys again if the write is not applied.
        self.coordinator.collector.schedule(now);
        Some(write)
    }

    fn garbage(&self) -> VecDeque<RecordId> {
        let view = &self.view;
        let failing = view.failing.iter().flat_map(|(name, marks)| {
            marks
                .keys()
                .map(|session| RecordId::Failing(*session, name.clone()))
        });
        let drained = view.drained_at.iter();
        let mut drained: Vec<_> = drained
            .filter(|(name, _)| !view.cards.contains_key(*name))
            .collect();
        drained.sort_by_key(|(_, revision)| Reverse(**revision));
        let drained = drained.into_iter().skip(DRAINED_KEPT);
        (view.locks.keys().cloned().map(RecordId::Lock))
            .chain(view.ready.keys().cloned().map(RecordId::Ready))
            .chain(view.stopped.keys().cloned().map(RecordId::Stopped))
            .chain(view.lost.keys().cloned().map(RecordId::Lost))
            .chain(failing)
            .chain(drained.map(|(name, _)| RecordId::Drain(name.clone())))
            .filter(|id| self.is_garbage(id))
            .collect()
    }

    fn is_garbage(&self, id: &RecordId) -> bool {
        let view = &self.view;
        match id {
            RecordId::Lock(name) => {
                let is_free = |lock: &Versioned<Lock>| {
                    lock.value
                        .holder
                        .is_none_or(|session| !view.has_session(session))
                };
                // Delete no lock while a member of version 0.1.0 is present. That version ignores the `Floor`
                // record of deleted tokens, so it could recreate a deleted lock with an old token.
                !view.resources.contains_key(name)
                    && view.locks.get(name).is_some_and(is_free)
                    && view.all_read_floor()
            }
            RecordId::Lost(name) => view.resources.contains_key(name) || view.is_list_agreed(),
            RecordId::Ready(name) => !view.resources.contains_key(name),
            RecordId::Stopped(name) | RecordId::Drain(name) => !view.cards.contains_key(name),
            RecordId::Failing(session, _) => !view.has_session(*session),
            _ => false,
        }
    }

    /// Adds the deletion of one key to `write`. Returns its fencing token if it is a lock, and 0 otherwise.
    fn delete(&self, id: &RecordId, write: &mut WriteRequest) -> u64 {
        write.changes.push(Change::Delete(self.keys.at(id)));
        match id {
            RecordId::Lock(name) => {
                let lock = &self.view.locks[name];
                write.compare(self.unchanged(id, Some(lock.revision)));
                write.compare(self.unchanged(&RecordId::Resource(name.clone()), None));
                if let Some(holder) = lock.value.holder {
                    write.compare(Compare::Absent(self.keys.heartbeat(holder)));
                }
                return lock.value.token;
            }
            RecordId::Stopped(name) | RecordId::Drain(name) => {
                write.compare(self.unchanged(&RecordId::Member(name.clone()), None));
            }
            RecordId::Failing(session, _) => {
                write.compare(Compare::Absent(self.keys.heartbeat(*session)))
            }
            _ => {}
        }
        0
    }
}
