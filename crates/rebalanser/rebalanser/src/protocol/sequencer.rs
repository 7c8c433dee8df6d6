//! Sends a session's writes to the registry one at a time. Every write also serves as a heartbeat.
//!
//! Each write replaces the session's heartbeat record, on the condition that the record is unchanged since
//! the session last wrote it. A delayed write therefore cannot be applied after a later one. The condition
//! also fails if the member was evicted or the registry lost writes, so the member detects both at its next
//! write. The lease is measured from the time at which the last acknowledged write was *sent*.
//!
//! A write is *unsettled* while the sequencer does not know whether the registry has applied it.

use std::collections::VecDeque;
use std::time::Duration;

use registry::{Change, Compare, Entry, Key, Op, Reply, Revision};

use super::record::{
    Failing, Heartbeat, Keys, Name, SessionId, StoredHeartbeat, millis, read, write,
};
use super::{Config, Defect, Response, Ticket};

/// The purpose of a write, which determines how its outcome is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Join,
    Heartbeat,
    Acquire(Vec<Name>),
    Release(Vec<Name>),
    Ready,
    Stopped,
    Report(Vec<(Name, Option<Failing>)>),
    Evict(Vec<SessionId>),
    Collect,
    Lead,
    Plan,
    Housekeeping,
    AnnounceLeave,
    Leave,
}

/// The changes that a member wants to make, and the conditions under which the registry may apply
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteRequest {
    pub purpose: Purpose,
    pub compares: Vec<Compare>,
    pub changes: Vec<Change>,
}

impl WriteRequest {
    pub(crate) const fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            compares: Vec::new(),
            changes: Vec::new(),
        }
    }

    /// Adds a condition to the write, unless it already has that condition.
    pub(crate) fn require(&mut self, compare: Compare) {
        if !self.compares.contains(&compare) {
            self.compares.push(compare);
        }
    }
}

/// What a registry response means for the session's writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The response does not affect the session's writes, so the member has nothing to do.
    Nothing,
    /// The outcome is unknown. The registry may have applied the write, or may apply it later.
    Unknown,
    /// The write was applied at this revision.
    Applied(WriteRequest, Revision),
    /// The write was rejected because one of the request's own comparisons failed. The session is intact.
    Refused {
        request: WriteRequest,
        /// The registry's revision when it refused the write.
        revision: Revision,
        /// The current entry of each key that the request compared, or `None` if the key is absent.
        present: Vec<Option<Entry>>,
    },
    /// An earlier write with unknown outcome was in fact applied. That write was only a heartbeat, and the
    /// sequencer has already forgotten it, so there is no request to return.
    AppliedEarlier,
    /// The session has ended, because its heartbeat record is missing or was overwritten.
    SessionEnded(SessionEnd),
    /// The registry returned an error.
    Failed(Purpose, String),
}

/// Why a session ends although the member was not asked to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionEnd {
    /// The session's heartbeat record is gone.
    Evicted,
    /// The registry was wiped, was restored from a backup, or has failed over to a stale replica.
    RegistryLostWrites,
}

/// A write that was sent, and whose outcome is not known yet.
#[derive(Clone, Debug)]
struct SentWrite {
    ticket: Ticket,
    sent_at: Duration,
    /// The sequence number in the heartbeat of this write.
    count: u64,
    request: WriteRequest,
    /// The highest registry revision that the member had seen when it sent this write.
    highest_revision: Revision,
    /// Whether the member still waits for the response. A write that has timed out may still be applied.
    is_awaited: bool,
}

/// A heartbeat of this session that is known to be stored in the registry.
#[derive(Clone, Copy, Debug)]
struct ConfirmedHeartbeat {
    revision: Revision,
    count: u64,
}

/// The maximum number of writes that the sequencer remembers while their outcome is unknown.
const UNSETTLED_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct WriteSequencer {
    heartbeat_key: Key,
    name: Name,
    config: Config,
    /// How long to wait for the response to a write.
    timeout: Duration,
    /// The last heartbeat that is known to be stored. The next write requires it to be unchanged.
    confirmed: Option<ConfirmedHeartbeat>,
    /// The sequence number of the last heartbeat that was sent.
    count: u64,
    /// When the lease was last renewed, which is when the last acknowledged write was sent.
    renewed_at: Duration,
    /// The highest registry revision that the member has seen.
    highest_revision: Revision,
    /// The writes whose outcome is not known yet, oldest first.
    unsettled: VecDeque<SentWrite>,
}

impl WriteSequencer {
    /// Creates the sequencer for a session that has not written anything yet. `timeout` is how long
    /// to wait for the response to a write.
    pub(crate) fn new(
        keys: &Keys,
        session: SessionId,
        name: Name,
        config: Config,
        timeout: Duration,
        now: Duration,
    ) -> Self {
        Self {
            heartbeat_key: keys.heartbeat(session),
            name,
            config,
            timeout,
            confirmed: None,
            count: 0,
            renewed_at: now,
            highest_revision: Revision(0),
            unsettled: VecDeque::new(),
        }
    }

    /// Whether the ticket belongs to one of this session's writes.
    pub(crate) fn is_unsettled(&self, ticket: Ticket) -> bool {
        self.unsettled.iter().any(|sent| sent.ticket == ticket)
    }

    /// Whether the registry is known to have a heartbeat of this session.
    pub(crate) const fn has_heartbeat(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Records a registry revision that the member has seen. If the response to a later write has a lower
    /// revision, the registry has lost writes.
    pub(crate) fn observe_revision(&mut self, revision: Revision) {
        self.highest_revision = self.highest_revision.max(revision);
    }

    /// Whether the sequencer is free to send a write, because it is not waiting for a response.
    pub(crate) fn can_send(&self) -> bool {
        self.unsettled.back().is_none_or(|sent| !sent.is_awaited)
    }

    /// Whether an earlier write has an unknown outcome.
    pub(crate) fn has_unknown_outcome(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Returns whether a write with unknown outcome may have released this resource. A `Leave` write releases
    /// all resources, including those that were handed to this member after the write was sent.
    pub(crate) fn may_have_released(&self, name: &Name) -> bool {
        let mut sent = self.unsettled.iter().map(|sent| &sent.request.purpose);
        sent.any(|purpose| match purpose {
            Purpose::Release(names) => names.contains(name),
            Purpose::Leave => true,
            _ => false,
        })
    }

    /// Returns when the lease was last renewed, which is when the last acknowledged write was sent.
    pub(crate) const fn renewed_at(&self) -> Duration {
        self.renewed_at
    }

    /// Returns the time at which the lease expires and all work must have stopped. Each acknowledged write
    /// extends the lease.
    pub(crate) fn lease_end(&self) -> Duration {
        if self.config.has_test_defect(Defect::NoMargin) {
            return self.renewed_at + self.config.ttl;
        }
        // End the lease 1 % early, because the clocks of different machines run at different rates.
        self.renewed_at + self.config.ttl - self.config.ttl / 100
    }

    /// When the pending write times out.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let last = self.unsettled.back().filter(|sent| sent.is_awaited)?;
        Some(last.sent_at + self.timeout)
    }

    /// Stops waiting for a write that has timed out, so that the next one can be sent.
    pub(crate) fn tick(&mut self, now: Duration) {
        if self.deadline().is_some_and(|at| at <= now)
            && let Some(last) = self.unsettled.back_mut()
        {
            last.is_awaited = false;
        }
    }

    /// Builds the registry operation that applies `request` and renews the lease. Remembers the
    /// write until its outcome is known.
    ///
    /// `next_token` is the fencing token that the member would issue now. The heartbeat records
    /// that token for backups.
    pub(crate) fn write(
        &mut self,
        now: Duration,
        ticket: Ticket,
        request: WriteRequest,
        next_token: u64,
    ) -> Op {
        self.count += 1;

        // Require an unchanged heartbeat, so that an evicted session cannot write. This comparison
        // must be the first in the list.
        let mut compares = Vec::with_capacity(request.compares.len() + 1);
        if !self.config.has_test_defect(Defect::WritesUnguarded) {
            compares.push(self.heartbeat_unchanged());
        }
        compares.extend(request.compares.iter().cloned());

        // Every write replaces the heartbeat, except the last one of a session, which deletes it.
        let mut changes = Vec::with_capacity(request.changes.len() + 1);
        if request.purpose == Purpose::Leave {
            changes.push(Change::Delete(self.heartbeat_key.clone()));
        } else {
            changes.push(self.put_heartbeat(next_token));
        }
        changes.extend(request.changes.iter().cloned());

        self.remember(SentWrite {
            ticket,
            sent_at: now,
            count: self.count,
            request,
            highest_revision: self.highest_revision,
            is_awaited: true,
        });
        Op::Write { compares, changes }
    }

    /// The condition of every write: the heartbeat record is as this session last knew it.
    fn heartbeat_unchanged(&self) -> Compare {
        match self.confirmed {
            Some(confirmed) => Compare::Unchanged(self.heartbeat_key.clone(), confirmed.revision),
            None => Compare::Absent(self.heartbeat_key.clone()),
        }
    }

    fn put_heartbeat(&self, next_token: u64) -> Change {
        let stored = StoredHeartbeat {
            heartbeat: Heartbeat {
                name: self.name.clone(),
                count: self.count,
                ttl_ms: millis(self.config.ttl),
                silence: self.config.silence,
            },
            next_token: Some(next_token),
        };
        Change::Put(self.heartbeat_key.clone(), write(&stored))
    }

    fn remember(&mut self, sent: SentWrite) {
        if self.unsettled.len() >= UNSETTLED_MAX {
            // The list of writes with unknown outcome is full. Keep the oldest write, because only that one
            // can contain real changes: after an unknown outcome, the member sends only plain heartbeats.
            self.unsettled.remove(1);
        }
        self.unsettled.push_back(sent);
    }

    /// Interprets the response to a write, and renews the lease if it shows that a write was applied.
    pub(crate) fn handle_response(
        &mut self,
        now: Duration,
        ticket: Ticket,
        response: Response,
    ) -> Outcome {
        let Some(index) = self.unsettled.iter().position(|sent| sent.ticket == ticket) else {
            // The write is already settled or forgotten, or belongs to an earlier session.
            return Outcome::Nothing;
        };

        match response {
            Response::Reply(Reply::Written(revision)) => self.handle_applied(now, index, revision),
            Response::Reply(Reply::Refused { revision, present }) => {
                self.handle_refused(index, revision, present)
            }
            // Only a read is answered with entries.
            Response::Reply(Reply::Entries { .. }) => Outcome::Nothing,
            Response::Unknown => {
                // Keep the write in the list, because the registry may still apply it.
                self.unsettled[index].is_awaited = false;
                Outcome::Unknown
            }
            // The registry did not apply the write, which settles it.
            Response::Failed(why) => match self.unsettled.remove(index) {
                Some(sent) => Outcome::Failed(sent.request.purpose, why),
                None => Outcome::Nothing,
            },
        }
    }

    /// Renews the lease, because the write at `index` in `unsettled` was applied at `revision`.
    fn handle_applied(&mut self, now: Duration, index: usize, revision: Revision) -> Outcome {
        let Some(sent) = self.unsettled.remove(index) else {
            return Outcome::Nothing;
        };
        // Revisions decrease only if the registry has lost writes.
        if revision < sent.highest_revision {
            return Outcome::SessionEnded(SessionEnd::RegistryLostWrites);
        }

        self.confirmed = Some(ConfirmedHeartbeat {
            revision,
            count: sent.count,
        });
        self.observe_revision(revision);

        // Count the lease from when the write was sent. Other members may start to time the TTL
        // long before the response arrives here.
        let counts_from_response = self.config.has_test_defect(Defect::NoMargin);
        self.renewed_at = if counts_from_response {
            now
        } else {
            sent.sent_at
        };

        // All other unsettled writes require the old heartbeat, so the registry will refuse them.
        self.unsettled.clear();
        Outcome::Applied(sent.request, revision)
    }

    /// Finds out why the write at `index` in `unsettled` was refused. `present` holds the current
    /// entry of each key that the write compared, starting with the session's heartbeat.
    fn handle_refused(
        &mut self,
        index: usize,
        revision: Revision,
        present: Vec<Option<Entry>>,
    ) -> Outcome {
        let Some(sent) = self.unsettled.remove(index) else {
            return Outcome::Nothing;
        };
        if self.config.has_test_defect(Defect::WritesUnguarded) {
            return Outcome::Refused {
                request: sent.request,
                revision,
                present,
            };
        }

        self.observe_revision(revision);
        // Revisions decrease only if the registry has lost writes.
        if revision < sent.highest_revision {
            return Outcome::SessionEnded(SessionEnd::RegistryLostWrites);
        }

        let mut present = present.into_iter();
        let heartbeat = present.next().flatten();
        let stored_revision = heartbeat.as_ref().map(|entry| entry.revision);
        let expected_revision = self.confirmed.map(|confirmed| confirmed.revision);
        if stored_revision == expected_revision {
            // The heartbeat is intact, so one of the request's own comparisons failed.
            return Outcome::Refused {
                request: sent.request,
                revision,
                present: present.collect(),
            };
        }

        match heartbeat {
            Some(heartbeat) => self.handle_changed_heartbeat(&heartbeat),
            // The heartbeat was deleted, which is how other members evict this one.
            None => Outcome::SessionEnded(SessionEnd::Evicted),
        }
    }

    /// Finds out why the registry stores a different heartbeat than the last confirmed one.
    ///
    /// Only this session writes its heartbeat, and `count` rises with each write. A higher count
    /// therefore identifies a write that was applied without confirmation. Any other count means
    /// that the registry has lost writes.
    fn handle_changed_heartbeat(&mut self, stored: &Entry) -> Outcome {
        // Counts start at 1, so 0 stands for an unreadable or missing heartbeat.
        let count = read::<Heartbeat>(&stored.value).map_or(0, |heartbeat| heartbeat.count);
        let confirmed_count = self.confirmed.map_or(0, |confirmed| confirmed.count);
        if count <= confirmed_count {
            return Outcome::SessionEnded(SessionEnd::RegistryLostWrites);
        }

        // Take out the applied write. All other unsettled writes require the old heartbeat, so the
        // registry will refuse them.
        let index = self.unsettled.iter().position(|sent| sent.count == count);
        let applied = index.and_then(|index| self.unsettled.remove(index));
        self.unsettled.clear();
        self.confirmed = Some(ConfirmedHeartbeat {
            revision: stored.revision,
            count,
        });

        match applied {
            Some(sent) => {
                self.renewed_at = sent.sent_at;
                Outcome::Applied(sent.request, stored.revision)
            }
            // The applied write is no longer remembered. Without its `sent_at`, the lease cannot be
            // renewed.
            None => Outcome::AppliedEarlier,
        }
    }
}
