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
use crate::protocol::Defect;
use crate::protocol::record::{self, Floor, Name, RecordId};
use crate::protocol::sequencer::{Purpose, WriteRequest};

/// How long after a change the scan for unused keys starts. A scan visits all keys, so the delay lets one
/// scan cover many changes.
const SCAN_DELAY: Duration = Duration::from_secs(1);
/// A drained member stays drained while it is absent, for example during maintenance. At most this many drain
/// records of absent members are kept; the oldest are deleted.
const DRAINED_KEPT: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Collector {
    /// When the next scan for unused keys is due.
    scan_at: Option<Duration>,
    /// The unused keys that the last scan found. Each is checked again before it is deleted.
    queue: VecDeque<RecordId>,
}

impl Collector {
    pub(super) fn schedule(&mut self, now: Duration) {
        self.scan_at.get_or_insert(now + SCAN_DELAY);
    }

    /// Returns whether a scan should start now, and unschedules it if so. A scan waits until the results of
    /// the previous one are used up.
    fn take_due_scan(&mut self, now: Duration) -> bool {
        self.queue.is_empty() && self.scan_at.take_if(|at| *at <= now).is_some()
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.scan_at
    }
}

impl Member {
    /// Returns the coordinator's write that deletes the next batch of unused keys, if there are
    /// any.
    pub(super) fn collection_write(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        let now = self.now.long;
        if self.coordinator.collector.take_due_scan(now) {
            self.coordinator.collector.queue = self.find_garbage();
        }

        // The batch size assumes two comparisons per key, but deleting a lock takes up to three.
        let mut budget = BatchBudget::new((self.batch_size() * 2 / 3).max(1));
        let mut write = WriteRequest::new(Purpose::Collect);
        let mut largest_token = 0;
        while let Some(id) = self.coordinator.collector.queue.pop_front() {
            // The key may be in use again since the scan.
            if !self.is_garbage(&id) {
                continue;
            }
            if !budget.try_add(&self.keys.at(&id)) {
                self.coordinator.collector.queue.push_front(id);
                break;
            }

            self.add_deletion(&id, &mut write);
            if let RecordId::Lock(name) = &id {
                largest_token = largest_token.max(self.view.locks[name].value.token);
            }
        }

        // Save the largest fencing token of the deleted locks, so that new locks start above it.
        self.raise_floor(largest_token, &mut write);
        if write.changes.is_empty() {
            return None;
        }

        // Schedule another scan, which finds these keys again if the write is not applied.
        self.coordinator.collector.schedule(now);
        Some(write)
    }

    /// Makes `write` save `token` as the group's floor, unless the floor is already that high.
    fn raise_floor(&self, token: u64, write: &mut WriteRequest) {
        if token <= self.view.floor() || self.config.has_test_defect(Defect::FloorStays) {
            return;
        }

        let revision = self.view.floor.as_ref().map(|stored| stored.revision);
        write.require(self.unchanged(&RecordId::Floor, revision));
        let key = self.keys.at(&RecordId::Floor);
        write
            .changes
            .push(Change::Put(key, record::write(&Floor { token })));
    }

    /// Scans the view for unused keys.
    fn find_garbage(&self) -> VecDeque<RecordId> {
        let view = &self.view;
        let locks = view.locks.keys().cloned().map(RecordId::Lock);
        let ready = view.ready.keys().cloned().map(RecordId::Ready);
        let stopped = view.stopped.keys().cloned().map(RecordId::Stopped);
        let lost = view.lost.keys().cloned().map(RecordId::Lost);
        let failing = view.failing.iter().flat_map(|(name, marks)| {
            marks
                .keys()
                .map(|session| RecordId::Failing(*session, name.clone()))
        });

        locks
            .chain(ready)
            .chain(stopped)
            .chain(lost)
            .chain(failing)
            .chain(self.surplus_drains())
            .filter(|id| self.is_garbage(id))
            .collect()
    }

    /// The drain records of absent members, except for the newest [`DRAINED_KEPT`].
    fn surplus_drains(&self) -> impl Iterator<Item = RecordId> {
        let mut absent: Vec<_> = self
            .view
            .drained_at
            .iter()
            .filter(|(name, _)| self.view.member(name).is_none())
            .collect();
        absent.sort_by_key(|(_, revision)| Reverse(**revision));
        absent
            .into_iter()
            .skip(DRAINED_KEPT)
            .map(|(name, _)| RecordId::Drain(name.clone()))
    }

    /// Whether the view shows that a record is no longer needed.
    fn is_garbage(&self, id: &RecordId) -> bool {
        let view = &self.view;
        match id {
            // A removed resource's free lock can go, because the floor preserves its token. A member that is
            // too old cannot be kept from joining, and would reuse that token.
            RecordId::Lock(name) => {
                !view.resources.contains_key(name)
                    && self.has_free_lock(name)
                    && view.outdated_sessions().next().is_none()
            }
            // This warning about a vanished resource is obsolete once the resource is back, or if
            // the members restore their resources from a list that they all declare.
            RecordId::Lost(name) => {
                view.resources.contains_key(name) || view.all_declare_same_list()
            }
            RecordId::Ready(name) => !view.resources.contains_key(name),
            RecordId::Stopped(name) | RecordId::Drain(name) => view.member(name).is_none(),
            RecordId::Failing(session, _) => !view.has_session(*session),
            // These records are never collected.
            RecordId::Member(_)
            | RecordId::Resource(_)
            | RecordId::Target(_)
            | RecordId::Silent(_)
            | RecordId::Floor
            | RecordId::Lead
            | RecordId::Settings
            | RecordId::Round => false,
        }
    }

    /// Whether the resource has a lock that no present member holds.
    fn has_free_lock(&self, name: &Name) -> bool {
        let Some(lock) = self.view.locks.get(name) else {
            return false;
        };
        lock.value
            .holder
            .is_none_or(|session| !self.view.has_session(session))
    }

    /// Adds the deletion of one unused key to `write`. For a lock, the caller must also call
    /// [`Self::raise_floor`], so that the lock's fencing token is never issued again.
    fn add_deletion(&self, id: &RecordId, write: &mut WriteRequest) {
        write.changes.push(Change::Delete(self.keys.at(id)));

        // The view may be stale, so the registry must confirm that the key is still unused.
        match id {
            RecordId::Lock(name) => {
                let lock = &self.view.locks[name];
                write.require(self.unchanged(id, Some(lock.revision)));
                write.require(self.absent(&RecordId::Resource(name.clone())));
                if let Some(holder) = lock.value.holder {
                    write.require(Compare::Absent(self.keys.heartbeat(holder)));
                }
            }
            RecordId::Stopped(name) | RecordId::Drain(name) => {
                write.require(self.absent(&RecordId::Member(name.clone())));
            }
            RecordId::Failing(session, _) => {
                write.require(Compare::Absent(self.keys.heartbeat(*session)))
            }
            // Deleting these by mistake does not endanger any work. The next owner writes a missing
            // `Ready` record again, and a `Lost` record is only a warning.
            RecordId::Ready(_) | RecordId::Lost(_) => {}
            // No other kind of record is ever collected.
            _ => {}
        }
    }
}
