//! Records in the registry which members with [`Silence::Wait`] have stopped sending heartbeats.
//!
//! Such a member is never evicted. The record stops the plan from assigning it new resources, and
//! lets all members count its resources as unserved. The silent member keeps its locks.

use registry::{Change, Compare};

use super::Member;
use crate::protocol::Silence;
use crate::protocol::record::{self, RecordId, SessionId, Silent};
use crate::protocol::sequencer::{Purpose, WriteRequest};

impl Member {
    pub(super) fn silence_report(&self) -> Option<WriteRequest> {
        if !self.is_watcher() {
            return None;
        }
        let mut write = WriteRequest::new(Purpose::Housekeeping);
        let has_resumed = |session: SessionId, mark: &Silent| {
            let heartbeat = self.heartbeats.get(session);
            !self.view.has_session(session)
                || heartbeat.is_some_and(|heartbeat| heartbeat.revision.0 > mark.beat)
        };
        let mut marks = self.view.silent.iter();
        if let Some((session, mark)) =
            marks.find(|(session, mark)| has_resumed(**session, &mark.value))
        {
            let id = RecordId::Silent(*session);
            write.compare(self.unchanged(&id, Some(mark.revision)));
            write.changes.push(Change::Delete(self.keys.at(&id)));
            return Some(write);
        }
        let (session, last) = self
            .heartbeats
            .silent(self.now.short)
            .find(|(session, last)| {
                let is_new =
                    self.view.has_session(*session) && !self.view.silent.contains_key(session);
                last.silence == Silence::Wait && *session != self.session && is_new
            })?;
        let id = RecordId::Silent(session);
        let heartbeat = last.revision.0;
        write.compare(Compare::Unchanged(
            self.keys.heartbeat(session),
            last.revision,
        ));
        write.compare(self.unchanged(&id, None));
        let value = record::write(&Silent { beat: heartbeat });
        write.changes.push(Change::Put(self.keys.at(&id), value));
        Some(write)
    }
}
