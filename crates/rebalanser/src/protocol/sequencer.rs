//! Sends a session's writes to the registry one at a time. Every write also serves as a heartbeat.
//!
//! Each write replaces the session's heartbeat record, on the condition that the record is unchanged since
//! the session last wrote it. A delayed write therefore cannot be applied after a later one. The condition
//! also fails if the member was evicted or the registry lost writes, so the member detects both at its next
//! write. The lease is measured from the time at which the last acknowledged write was *sent*.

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

    pub(crate) fn compare(&mut self, compare: Compare) {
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
    Applied(WriteRequest, Revision),
    /// The write was rejected because one of the request's own comparisons failed. The session is intact.
    Refused(WriteRequest, Revision, Vec<Option<Entry>>),
    /// An earlier write with unknown outcome was in fact applied. That write was only a heartbeat, and the
    /// sequencer has already forgotten it, so there is no request to return.
    AppliedEarlier,
    /// The session has ended, because its heartbeat record is missing or was overwritten. `went_back` is set
    /// if the registry has lost writes.
    SessionEnded {
        went_back: bool,
    },
    /// The registry returned an error.
    Failed(Purpose, String),
}

#[derive(Clone, Debug)]
struct Sent {
    ticket: Ticket,
    at: Duration,
    count: u64,
    request: WriteRequest,
    /// The highest registry revision that the member had seen when it sent this write.
    latest: Revision,
    awaited: bool,
}

/// The maximum number of writes that the sequencer remembers while their outcome is unknown.
const REMEMBERED: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct WriteSequencer {
    key: Key,
    name: Name,
    config: Config,
    /// How long to wait for the response to a write.
    timeout: Duration,
    /// The last heartbeat that is known to be stored: its registry revision, and its sequence number.
    base: Option<(Revision, u64)>,
    count: u64,
    /// When the lease was last renewed, which is when the last acknowledged write was sent.
    renewed: Duration,
    latest: Revision,
    sent: VecDeque<Sent>,
}

impl WriteSequencer {
    pub(crate) fn new(
        keys: &Keys,
        session: SessionId,
        name: Name,
        config: Config,
        timeout: Duration,
        now: Duration,
    ) -> Self {
        Self {
            key: keys.heartbeat(session),
            name,
            config,
            timeout,
            base: None,
            count: 0,
            renewed: now,
            latest: Revision(0),
            sent: VecDeque::new(),
        }
    }

    /// Whether the ticket belongs to one of this session's writes.
    pub(crate) fn knows(&self, ticket: Ticket) -> bool {
        self.sent.iter().any(|sent| sent.ticket == ticket)
    }

    /// Whether the registry is known to have a heartbeat of this session.
    pub(crate) const fn has_heartbeat(&self) -> bool {
        self.base.is_some()
    }

    /// Records a registry revision that the member has seen. If the response to a later write has a lower
    /// revision, the registry has lost writes.
    pub(crate) fn observe_revision(&mut self, revision: Revision) {
        self.latest = self.latest.max(revision);
    }

    /// Whether the sequencer is free to send a write, because it is not waiting for a response.
    pub(crate) fn is_free(&self) -> bool {
        self.sent.back().is_none_or(|sent| !sent.awaited)
    }

    /// Whether an earlier write has an unknown outcome.
    pub(crate) fn has_unknown_outcome(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Returns whether a write with unknown outcome may have released this resource. A `Leave` write releases
    /// all resources, including those that were handed to this member after the write was sent.
    pub(crate) fn may_have_released(&self, name: &Name) -> bool {
        let mut sent = self.sent.iter().map(|sent| &sent.request.purpose);
        sent.any(|purpose| match purpose {
            Purpose::Release(names) => names.contains(name),
            Purpose::Leave => true,
            _ => false,
        })
    }

    /// Returns when the lease was last renewed, which is when the last acknowledged write was sent.
    pub(crate) const fn renewed(&self) -> Duration {
        self.renewed
    }

    /// Returns the time at which the lease expires and all work must have stopped. Each acknowledged write
    /// extends the lease.
    pub(crate) fn until(&self) -> Duration {
        if self.config.defect == Some(Defect::NoMargin) {
            return self.renewed + self.config.ttl;
        }
        // End the lease 1 % early, because the clocks of different machines run at different rates.
        self.renewed + self.config.ttl - self.config.ttl / 100
    }

    /// When the pending write times out.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        let last = self.sent.back().filter(|sent| sent.awaited)?;
        Some(last.at + self.timeout)
    }

    pub(crate) fn tick(&mut self, now: Duration) {
        if self.deadline().is_some_and(|at| at <= now)
            && let Some(last) = self.sent.back_mut()
        {
            last.awaited = false;
        }
    }

    /// Builds the write that applies `request` and renews the lease.
    pub(crate) fn write(
        &mut self,
        now: Duration,
        ticket: Ticket,
        request: WriteRequest,
        next_token: u64,
    ) -> Op {
        self.count += 1;
        let heartbeat = Heartbeat {
            name: self.name.clone(),
            count: self.count,
            ttl_ms: millis(self.config.ttl),
            silence: self.config.silence,
        };
        let heartbeat = StoredHeartbeat {
            heartbeat,
            next_token: Some(next_token),
        };
        let mut compares = Vec::with_capacity(request.compares.len() + 1);
        if self.config.defect != Some(Defect::WritesUnguarded) {
            compares.push(match self.base {
                Some((revision, _)) => Compare::Unchanged(self.key.clone(), revision),
                None => Compare::Absent(self.key.clone()),
            });
        }
        compares.extend(request.compares.iter().cloned());
        let mut changes = Vec::with_capacity(request.changes.len() + 1);
        if request.purpose == Purpose::Leave {
            changes.push(Change::Delete(self.key.clone()));
        } else {
            changes.push(Change::Put(self.key.clone(), write(&heartbeat)));
        }
        changes.extend(request.changes.iter().cloned());
        if self.sent.len() >= REMEMBERED {
            // The list of writes with unknown outcome is full. Keep the oldest write, because only that one
            // can contain real changes: after an unknown outcome, the member sends only plain heartbeats.
            self.sent.remove(1);
        }
        self.sent.push_back(Sent {
            ticket,
            at: now,
            count: self.count,
            request,
            latest: self.latest,
            awaited: true,
        });
        Op::Write { compares, changes }
    }

    pub(crate) fn handle_response(
        &mut self,
        now: Duration,
        ticket: Ticket,
        response: Response,
    ) -> Outcome {
        let Some(at) = self.sent.iter().position(|sent| sent.ticket == ticket) else {
            return Outcome::Nothing;
        };
        match response {
            Response::Reply(Reply::Written(revision)) => self.applied(now, at, revision),
            Response::Reply(Reply::Refused { revision, present }) => {
                self.refused(at, revision, present)
            }
            Response::Reply(Reply::Entries { .. }) => Outcome::Nothing,
            Response::Unknown => {
                self.sent[at].awaited = false;
                Outcome::Unknown
            }
            Response::Failed(why) => {
                let sent = self.sent.remove(at);
                sent.map_or(Outcome::Nothing, |s| {
                    Outcome::Failed(s.request.purpose, why)
                })
            }
        }
    }

    fn applied(&mut self, now: Duration, at: usize, revision: Revision) -> Outcome {
        let Some(sent) = self.sent.remove(at) else {
            return Outcome::Nothing;
        };
        if revision < sent.latest {
            return Outcome::SessionEnded { went_back: true };
        }
        self.base = Some((revision, sent.count));
        self.latest = self.latest.max(revision);
        let counts_from_response = self.config.defect == Some(Defect::NoMargin);
        self.renewed = if counts_from_response { now } else { sent.at };
        // Forget the other pending writes. They can no longer be applied, because each is conditional on the
        // heartbeat record that this write has replaced.
        self.sent.clear();
        Outcome::Applied(sent.request, revision)
    }

    fn refused(&mut self, at: usize, now: Revision, present: Vec<Option<Entry>>) -> Outcome {
        let Some(sent) = self.sent.remove(at) else {
            return Outcome::Nothing;
        };
        if self.config.defect == Some(Defect::WritesUnguarded) {
            return Outcome::Refused(sent.request, now, present);
        }
        let mut present = present.into_iter();
        let own = present.next().flatten();
        let went_back = now < sent.latest;
        self.latest = self.latest.max(now);
        match (self.base, own) {
            (Some((base, _)), Some(own)) if own.revision == base && !went_back => {
                Outcome::Refused(sent.request, now, present.collect())
            }
            (None, None) if !went_back => Outcome::Refused(sent.request, now, present.collect()),
            (base, Some(own)) if !went_back => {
                let count = read::<Heartbeat>(&own.value).map_or(0, |heartbeat| heartbeat.count);
                if count <= base.map_or(0, |(_, count)| count) {
                    return Outcome::SessionEnded { went_back: true };
                }
                let applied = self.sent.iter().position(|sent| sent.count == count);
                let applied = applied.and_then(|at| self.sent.remove(at));
                self.base = Some((own.revision, count));
                self.sent.clear();
                match applied {
                    Some(sent) => {
                        self.renewed = sent.at;
                        Outcome::Applied(sent.request, own.revision)
                    }
                    None => Outcome::AppliedEarlier,
                }
            }
            _ => Outcome::SessionEnded { went_back },
        }
    }
}
