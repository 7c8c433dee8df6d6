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
    /// Returns the write, if one is needed, that adds or deletes the record of one silent session.
    pub(super) fn silence_report(&self) -> Option<WriteRequest> {
        if !self.is_heartbeat_watcher() {
            return None;
        }
        self.unmark_silent_write()
            .or_else(|| self.mark_silent_write())
    }

    /// Returns the write that deletes one outdated [`Silent`] mark, if there is one. A mark is
    /// outdated once its session has resumed its heartbeats or has left the group.
    fn unmark_silent_write(&self) -> Option<WriteRequest> {
        let is_outdated = |session: SessionId, mark: &Silent| {
            let last_before_silence = Revision(mark.beat);
            let has_resumed = self
                .heartbeats
                .revision(session)
                .is_some_and(|revision| revision > last_before_silence);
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

    /// Returns the write that records one session as silent, if there is one that needs a record.
    /// The write is refused if that session has sent a heartbeat in the meantime.
    fn mark_silent_write(&self) -> Option<WriteRequest> {
        let is_other_member =
            |session: SessionId| session != self.session && self.view.has_session(session);
        let (session, last) = self
            .heartbeats
            .silent(self.now.short)
            .filter(|(session, last)| last.silence == Silence::Wait && is_other_member(*session))
            .find(|(session, _)| !self.view.silent.contains_key(session))?;

        let id = RecordId::Silent(session);
        let mark = Silent {
            beat: last.revision.0,
        };
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![
                Compare::Unchanged(self.keys.heartbeat(session), last.revision),
                self.absent(&id),
            ],
            changes: vec![Change::Put(self.keys.at(&id), record::write(&mark))],
        })
    }
}
