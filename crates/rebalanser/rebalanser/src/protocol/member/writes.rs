//! Chooses the next write. A member sends one write at a time, and every write also updates its heartbeat.

use std::time::Duration;

use registry::{Compare, Key, Revision};

use super::rejections::Rejection;
use super::{Member, Phase};
use crate::protocol::record::RecordId;
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::{Defect, Output};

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

/// Returns the next write of one kind, if one is needed.
type Source = fn(&mut Member) -> Option<WriteRequest>;

/// One source for each kind of write that a joined member makes. They are tried round-robin, so
/// none can starve another.
const SOURCES: [Source; 14] = [
    Member::leave_write,
    |member| member.release_write(),
    |member| member.acquire_write(),
    |member| member.handover_report(),
    |member| member.eviction_write(),
    |member| member.silence_report(),
    Member::coordinator_role_write,
    Member::housekeeping_write,
    Member::failure_report,
    Member::plan_write,
    Member::collection_write,
    Member::started_flags_write,
    Member::take_declaration_write,
    Member::loss_report,
];

impl Member {
    /// Sends the next write, unless the previous one is still awaited or has only just failed.
    pub(super) fn send_next_write(&mut self) {
        if !self.sequencer.can_send() || self.now.long < self.retry_at {
            return;
        }
        let Some(write) = self.next_write() else {
            return;
        };

        let ticket = self.next_ticket();
        let token = self.next_token(0);
        let op = self.sequencer.write(self.now.long, ticket, write, token);
        self.outputs.push_back(Output::Submit(ticket, op));
    }

    /// Returns when the passing of time next requires a write, or `None` if the member waits for a
    /// response.
    pub(super) fn next_write_at(&self) -> Option<Duration> {
        if !self.sequencer.can_send() || self.phase == Phase::Gone {
            return None;
        }
        let now = self.now.long;
        // After an error or an unknown outcome, all writes pause until `retry_at`.
        if self.retry_at > now {
            return Some(self.retry_at);
        }
        // Until its first heartbeat is written, a joining member waits for the response to a read,
        // which needs no timer.
        let awaits_first_read = !self.has_joined() && !self.sequencer.has_heartbeat();
        if awaits_first_read {
            return None;
        }

        let heartbeat_due = self.heartbeat_due();
        let task_due = self.next_task_at();
        Some(task_due.map_or(heartbeat_due, |due| due.min(heartbeat_due)))
    }

    /// Returns when a timer next calls for a write other than a heartbeat: to coordinate, to
    /// compare the declared resources with the view, or to retry a rejected write after its
    /// backoff.
    fn next_task_at(&self) -> Option<Duration> {
        let now = self.now.long;
        let comparison_at = self
            .declared
            .next_comparison_at()
            .filter(|_| self.has_joined());
        let task_times = [self.coordination_due(), comparison_at];

        // During a backoff, skip overdue tasks. They may be unable to write, and a time in the past
        // would then cause a busy loop.
        let next_backoff_end = self.rejections.deadline(now);
        let is_overdue_during_backoff = |due: Duration| due <= now && next_backoff_end.is_some();
        task_times
            .into_iter()
            .flatten()
            .filter(|due| !is_overdue_during_backoff(*due))
            .chain(next_backoff_end)
            .min()
    }

    /// Chooses the write to send now, or returns `None` if none is due.
    fn next_write(&mut self) -> Option<WriteRequest> {
        match self.phase {
            Phase::Joining { not_before } => return self.next_write_while_joining(not_before),
            Phase::Present => {}
            Phase::Gone => return None,
        }

        // If it is unknown whether an earlier write was applied, send a plain heartbeat. The
        // response to the heartbeat settles the question.
        if self.sequencer.has_unknown_outcome() {
            return Some(WriteRequest::new(Purpose::Heartbeat));
        }
        if self.config.has_test_defect(Defect::StopBlocksHeartbeats) && self.work.is_stopping_any()
        {
            return None;
        }

        // Wait a few milliseconds for work that is still stopping, so that one write can release
        // several locks. This also holds up the heartbeat, so the wait must stay short.
        if self.work.delays_for_more_releases(self.now.long) {
            return None;
        }

        self.next_write_from(&SOURCES)
    }

    /// Returns the next write. In order of priority, that is a heartbeat that a rejection calls
    /// for, a write from `sources`, or a heartbeat that is due.
    ///
    /// `sources` has one entry for each kind of write. The kinds take turns, and one that is
    /// delayed after rejections is skipped.
    pub(super) fn next_write_from(&mut self, sources: &[Source]) -> Option<WriteRequest> {
        if let Some(heartbeat) = self.heartbeat_after_rejection() {
            return Some(heartbeat);
        }

        let first_kind = self.next_write_kind;
        for offset in 0..sources.len() {
            let kind = (first_kind + offset) % sources.len();
            if self.rejections.is_allowed(kind, self.now.long)
                && let Some(write) = sources[kind](self)
            {
                self.rejections.record_sent(kind);
                self.next_write_kind = kind + 1;
                return Some(write);
            }
        }

        self.due_heartbeat()
    }

    /// Returns the heartbeat, if any, that must go first because the last write was rejected and so
    /// did not renew the lease.
    fn heartbeat_after_rejection(&self) -> Option<WriteRequest> {
        match self.rejections.last()? {
            // The registry may be down. Send only heartbeats until one is applied, because each
            // error of another write would halve the batch size again.
            Rejection::Error => Some(WriteRequest::new(Purpose::Heartbeat)),
            Rejection::Conflict => self.due_heartbeat(),
        }
    }

    /// How many resources or members one write may cover now. The number shrinks for a while after
    /// an error, in case the registry limits the size of a write.
    pub(super) fn batch_size(&self) -> usize {
        self.rejections.batch_size(self.now.long)
    }

    fn heartbeat_due(&self) -> Duration {
        self.sequencer.renewed_at() + self.timing.heartbeat
    }

    pub(super) fn due_heartbeat(&self) -> Option<WriteRequest> {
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

    /// A comparison that holds if the key does not exist.
    pub(super) fn absent(&self, id: &RecordId) -> Compare {
        Compare::Absent(self.keys.at(id))
    }
}
