//! Detects that the registry has lost writes, and limits the damage with what this member remembers.
//!
//! A resource's token never decreases: it stays in the lock, or in the floor once the lock is deleted. A
//! snapshot with a lower token therefore proves a wipe, a restore or a failover to a stale replica, whatever its
//! revision is. The member then issues only tokens above those that it has seen, and records the missing
//! resources in the registry, so that the warning outlasts its process.

use std::collections::BTreeMap;

use registry::{Change, Revision};

use super::writes::BatchBudget;
use super::{Member, SessionEnd};
use crate::protocol::View;
use crate::protocol::record::{self, Name, RecordId, Resource};
use crate::protocol::sequencer::{Purpose, WriteRequest};

#[derive(Debug)]
struct EndedSession {
    /// The session's last view.
    view: View,
    /// Whether the registry is already known to have lost writes.
    is_loss_certain: bool,
}

#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The first session that has ended since the last snapshot.
    previous: Option<EndedSession>,
    /// The missing resources that are not recorded yet.
    unwritten: BTreeMap<Name, Resource>,
    /// The largest token that this member had seen when it last detected a loss.
    largest_lost_token: u64,
}

impl Loss {
    pub(super) const fn largest_lost_token(&self) -> u64 {
        self.largest_lost_token
    }

    pub(super) fn session_ended(&mut self, view: View, cause: SessionEnd) {
        let previous = self.previous.get_or_insert(EndedSession {
            view,
            is_loss_certain: false,
        });
        previous.is_loss_certain |= cause == SessionEnd::RegistryLostWrites;
    }

    /// Compares a snapshot with the earlier view. `current` is the view of this session, of which the snapshot
    /// must include everything up to the revision `known`.
    pub(super) fn detect(&mut self, current: &View, known: Revision, snapshot: &View) {
        if let Some(ended) = self.previous.take() {
            // The snapshot was requested after that session had ended, so it must include all of its view.
            if ended.is_loss_certain || has_lower_token(&ended.view, Revision(u64::MAX), snapshot) {
                self.remember_lost(&ended.view, snapshot);
            }
        } else if has_lower_token(current, known, snapshot) {
            self.remember_lost(current, snapshot);
        }
    }

    /// Remembers the largest token of the `old` view, and those of its resources that `snapshot` lacks.
    fn remember_lost(&mut self, old: &View, snapshot: &View) {
        self.largest_lost_token = self.largest_lost_token.max(old.largest_token());

        for (name, seen) in old.lost.iter().chain(&old.resources) {
            if !snapshot.resources.contains_key(name) {
                self.unwritten.insert(name.clone(), seen.value.clone());
            }
        }
    }
}

/// Whether `snapshot` has a lower token than the `old` view for any lock that was written up to `known`.
fn has_lower_token(old: &View, known: Revision, snapshot: &View) -> bool {
    old.locks
        .iter()
        .filter(|(_, lock)| lock.revision <= known)
        .any(|(name, old_lock)| {
            let token = match snapshot.locks.get(name) {
                Some(lock) => lock.value.token,
                None => snapshot.floor(),
            };
            token < old_lock.value.token
        })
}

impl Member {
    /// Records the resources that the registry has lost, unless they were added again or are already recorded.
    pub(super) fn loss_report(&mut self) -> Option<WriteRequest> {
        // A declared list restores itself.
        if self.options.resources.is_some() {
            self.loss.unwritten.clear();
        }

        let view = &self.view;
        let is_known = |name| view.resources.contains_key(name) || view.lost.contains_key(name);

        let mut budget = BatchBudget::new(self.rejections.batch_size(self.now.long));
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        let mut done = Vec::new();
        for (name, resource) in &self.loss.unwritten {
            if is_known(name) {
                done.push(name.clone());
                continue;
            }
            let key = self.keys.at(&RecordId::Lost(name.clone()));
            if !budget.try_add(&key) {
                break;
            }
            write
                .compares
                .push(self.unchanged(&RecordId::Resource(name.clone()), None));
            write
                .changes
                .push(Change::Put(key, record::write(resource)));
        }

        for name in done {
            self.loss.unwritten.remove(&name);
        }
        (!write.changes.is_empty()).then_some(write)
    }
}
