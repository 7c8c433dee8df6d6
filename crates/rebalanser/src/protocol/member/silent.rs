//! Records in the registry which members with [`Silence::Wait`] have stopped sending heartbeats.
//!
//! Such a member is never evicted. The record stops the plan from assigning it new resources, and
//! lets all members count its resources as unserved. The silent member keeps its locks.

use registry::{Change, Compare, Revision};

use super::Member;
use crate::protocol::Silence;
use crate::protocol::record::{self, RecordId, SessionId, Silent};
use crate::protocol::sequencer::{Purpose, WriteRequest};

impl Member {
    pub(super) fn silence_report(&self) -> Option<WriteRequest> {
        if !self.is_heartbeat_watcher() {
            return None;
        }
        self.unmark_silent_write()
            .or_else(|| self.mark_silent_write())
    }

    /// Deletes the record of one session that has resumed its heartbeats or has left the group.
    fn unmark_silent_write(&self) -> Option<WriteRequest> {
        let is_outdated = |session: SessionId, mark: &Silent| {
            let has_resumed = self
                .heartbeats
                .revision(session)
                .is_some_and(|revision| revision > Revision(mark.beat));
            has_resumed || !self.view.has_session(session)
        };
        let (session, mark) = self
            .view
            .silent
            .iter()
            .find(|(session, mark)| is_outdated(**session, &mark.value))?;

        let id = RecordId::Silent(*session);
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&id, Some(mark.revision))],
            changes: vec![Change::Delete(self.keys.at(&id))],
        })
    }

    /// Records one session as silent, provided that its heartbeat is still unchanged.
    fn mark_silent_write(&self) -> Option<WriteRequest> {
        let (session, last) = self
            .heartbeats
            .silent(self.now.short)
            .find(|(session, last)| {
                let is_unmarked =
                    self.view.has_session(*session) && !self.view.silent.contains_key(session);
                last.silence == Silence::Wait && *session != self.session && is_unmarked
            })?;

        let id = RecordId::Silent(session);
        let Revision(beat) = last.revision;
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![
                Compare::Unchanged(self.keys.heartbeat(session), last.revision),
                self.unchanged(&id, None),
            ],
            changes: vec![Change::Put(
                self.keys.at(&id),
                record::write(&Silent { beat }),
            )],
        })
    }
}
