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
    ended_session: Option<EndedSession>,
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
        let ended_session = self.ended_session.get_or_insert(EndedSession {
            view,
            is_loss_certain: false,
        });
        ended_session.is_loss_certain |= cause == SessionEnd::RegistryLostWrites;
    }

    /// Checks whether a new snapshot lacks writes that this member has seen before, and if so,
    /// remembers what was lost.
    ///
    /// `current` is this session's view. It was complete up to `revision_at_request` when the
    /// snapshot was requested.
    pub(super) fn detect_lost_writes(
        &mut self,
        current: &View,
        revision_at_request: Revision,
        snapshot: &View,
    ) {
        if let Some(ended) = self.ended_session.take() {
            // This is the first snapshot since a session ended, so compare it with all locks in the
            // ended session's view.
            if ended.is_loss_certain || snapshot_has_lower_token(snapshot, &ended.view, None) {
                self.remember_lost(&ended.view, snapshot);
            }
            return;
        }

        // Locks that were written after the request may be missing from the snapshot without being
        // lost, so compare only the earlier locks.
        if snapshot_has_lower_token(snapshot, current, Some(revision_at_request)) {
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

/// Whether `snapshot` has a lower token than the `old` view for any lock. If `written_up_to` is
/// given, the locks that `old` has from later revisions do not count.
fn snapshot_has_lower_token(snapshot: &View, old: &View, written_up_to: Option<Revision>) -> bool {
    old.locks
        .iter()
        .filter(|(_, lock)| written_up_to.is_none_or(|limit| lock.revision <= limit))
        .any(|(name, old_lock)| {
            let token = match snapshot.locks.get(name) {
                Some(lock) => lock.value.token,
                // The floor is at least the token of every deleted lock.
                None => snapshot.floor(),
            };
            token < old_lock.value.token
        })
}

impl Member {
    /// Returns the write that records the next batch of resources that the registry has lost, if
    /// any. Skips those that were added again or are already recorded.
    pub(super) fn loss_report(&mut self) -> Option<WriteRequest> {
        // A member that declares a list adds the missing resources again, so it has nothing to
        // report.
        if self.options.resources.is_some() {
            self.loss.unwritten.clear();
        }

        let view = &self.view;
        let is_restored_or_recorded =
            |name| view.resources.contains_key(name) || view.lost.contains_key(name);

        let mut budget = BatchBudget::new(self.batch_size());
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        let mut settled = Vec::new();
        for (name, resource) in &self.loss.unwritten {
            if is_restored_or_recorded(name) {
                settled.push(name.clone());
                continue;
            }
            let key = self.keys.at(&RecordId::Lost(name.clone()));
            if !budget.try_add(&key) {
                break;
            }

            // The record is written only if the resource is still missing.
            write
                .compares
                .push(self.absent(&RecordId::Resource(name.clone())));
            write
                .changes
                .push(Change::Put(key, record::write(resource)));
        }

        // A resource leaves the queue only once the view shows it as restored or recorded, so that
        // a failed write is repeated.
        for name in settled {
            self.loss.unwritten.remove(&name);
        }
        (!write.changes.is_empty()).then_some(write)
    }
}
