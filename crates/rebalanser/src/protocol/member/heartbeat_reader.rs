//! Reads the other members' heartbeats.
//!
//! Normally only three members, the *watchers*, read the heartbeats. The coordinator is one of them. All
//! three could fail together, so in a larger group the coordinator rewrites its record every second, and all
//! members receive that update. If the update is late, all members start to read the heartbeats and to time
//! their TTLs. The first three members that are still alive then evict the failed ones.

use std::time::Duration;

use registry::{Op, Reply, Revision};

use super::pending::Pending;
use super::{Member, Phase};
use crate::protocol::record::SessionId;
use crate::protocol::{Defect, LogEvent, Output, Response, Ticket};

/// The number of members that read heartbeats. There are several, so that if one fails, the others detect
/// that without extra delay.
pub(super) const WATCHERS: usize = 3;
/// How often the coordinator rewrites its record if the group has more than [`WATCHERS`] members.
pub(super) const LEAD_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without a write of the coordinator record, all members read the heartbeats.
const LEAD_LATE: Duration = Duration::from_millis(1_500);

#[derive(Clone, Debug, Default)]
pub(super) struct HeartbeatReader {
    pending: Pending<()>,
    /// When the last read was sent.
    last: Option<Duration>,
    /// The session in the last `NameTaken` log event, so that each name conflict is logged only once.
    taken: Option<SessionId>,
    /// The revision of the coordinator's record, and when it was first seen.
    lead: Option<(Revision, Duration)>,
}

impl HeartbeatReader {
    pub(super) fn is_awaited(&self, ticket: Ticket) -> bool {
        self.pending.contains(ticket)
    }
}

impl Member {
    /// The interval between reads: at most a second, and at most a fifth of the TTL.
    pub(super) fn read_interval(&self) -> Duration {
        Duration::from_secs(1).min(self.config.ttl / 5)
    }

    /// The other session that uses this member's name, if any.
    pub(super) fn name_holder(&self) -> Option<SessionId> {
        let session = self.view.cards.get(&self.name)?.value.life?;
        (session != self.session).then_some(session)
    }

    /// The members that rank before this one: the coordinator, and those with a lower session id. The rank
    /// decides who reads heartbeats and who becomes coordinator.
    fn predecessors(&self) -> impl Iterator<Item = SessionId> {
        let lead = self.view.lead.as_ref().map(|lead| lead.value.life);
        let before = move |session: &SessionId| *session < self.session || Some(*session) == lead;
        let all = (lead != Some(self.session)).then(|| self.view.ranks().filter(before));
        all.into_iter().flatten()
    }

    pub(super) fn rank(&self) -> usize {
        self.predecessors().count()
    }

    /// The number of [`Self::predecessors`] that have not missed a heartbeat, counted up to `limit`.
    fn live_rank(&self, limit: usize) -> usize {
        let alive = |session: &SessionId| !self.heartbeats.has_stalled(*session);
        self.predecessors().filter(alive).take(limit).count()
    }

    /// Whether the coordinator's record has not changed for two TTLs.
    pub(super) fn is_leaderless(&self) -> bool {
        self.now.long >= self.leaderless_from()
    }

    pub(super) fn leaderless_from(&self) -> Duration {
        let observed = self.reader.lead.map(|(_, since)| since);
        observed.map_or(Duration::ZERO, |since| since + self.config.ttl * 2)
    }

    /// Whether this member reads the others' heartbeats continuously, and evicts those that stop.
    pub(super) fn is_watcher(&self) -> bool {
        match self.phase {
            Phase::Joining { after } => self.now.long < after || self.name_holder().is_some(),
            Phase::Present => self.live_rank(WATCHERS) < WATCHERS || self.is_leaderless(),
            Phase::Gone => false,
        }
    }

    fn next_read(&self) -> Option<Duration> {
        let last = self.reader.last;
        if self.is_watcher() {
            return Some(last.map_or(Duration::ZERO, |last| last + self.read_interval()));
        }
        if self.phase != Phase::Present {
            return None;
        }
        // A coordinator of version 0.1.0 rewrites its record only three times per TTL, so wait longer before
        // treating its record as late. That version is recognized by not setting `reads_floor`.
        let is_current = self.view.reads_floor(self.view.lead.as_ref()?.value.life);
        let late = self.reader.lead?.1
            + if is_current {
                LEAD_LATE
            } else {
                self.config.ttl / 2
            };
        let Some(last) = last.filter(|last| *last >= late) else {
            return Some(late);
        };
        // The coordinator has not rewritten its record in time, so all members read the heartbeats. The more
        // live members rank before this one, the less often it reads. Without that rule, each of n members
        // would read n heartbeats every second after a registry outage.
        let tier = u32::try_from(self.live_rank(100) / WATCHERS).expect("at most 100");
        let longest = self.heartbeats.shortest_ttl().unwrap_or(self.config.ttl) / 2;
        Some(last + (self.read_interval() * tier).min(longest))
    }

    pub(super) fn read_heartbeats(&mut self) {
        let now = self.now.long;
        let lead = self.view.lead.as_ref().map(|lead| lead.revision);
        if let Some(revision) = lead.filter(|at| self.reader.lead.is_none_or(|(old, _)| old != *at))
        {
            self.reader.lead = Some((revision, now));
        }
        let timeout = self.reader.pending.timeout();
        if timeout.is_some_and(|at| now < at) || self.next_read().is_none_or(|at| now < at) {
            return;
        }
        let ticket = self.ticket();
        self.reader
            .pending
            .send(ticket, now + self.config.ttl / 5, ());
        self.reader.last = Some(now);
        let prefix = self.keys.heartbeats();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    pub(super) fn heartbeat_read_due(&self) -> Option<Duration> {
        let timeout = self.reader.pending.timeout();
        let next = self.next_read()?.max(timeout.unwrap_or_default());
        // Heartbeat timeouts are measured on `now.short`, so convert them to `now.long`, which deadlines use.
        let silent = self
            .heartbeats
            .next(self.now.short)
            .filter(|_| self.is_watcher());
        let silent = silent.map(|at| self.now.long + (at - self.now.short));
        Some(silent.map_or(next, |silent| silent.min(next)))
    }

    pub(super) fn handle_read(&mut self, ticket: Ticket, response: Response) {
        let succeeded = matches!(response, Response::Reply(_));
        self.reader.pending.finish(ticket, succeeded);
        let Response::Reply(Reply::Entries { entries, .. }) = response else {
            return;
        };
        let before = self
            .name_holder()
            .and_then(|session| self.heartbeats.get(session).cloned());
        self.heartbeats
            .handle_read(&self.keys, self.now.short, &entries);
        if !self.own_writes_succeed() && self.config.defect != Some(Defect::EvictsAfterSilence) {
            self.heartbeats.restart_ttls(self.now.short);
        }
        let Some(session) = self.name_holder() else {
            return;
        };
        let after = self.heartbeats.get(session);
        let heartbeats = before.is_some_and(|b| after.is_some_and(|a| a.revision != b.revision));
        if heartbeats && self.reader.taken != Some(session) {
            self.reader.taken = Some(session);
            self.log(LogEvent::NameTaken(self.name.clone(), session));
        }
        if self.heartbeats.has_stalled(session) && self.waits_for(session) {
            let name = &self.name;
            self.log_error(format!(
                "the name {name} belongs to an unresponsive member ({session}) with the silence policy `wait`, which may still be working; if its process is gone, run `rebalanser forget {name}`"
            ));
        }
    }

    /// Whether this member has had a write applied recently. If not, the registry may be failing for all
    /// members, so a missing heartbeat proves nothing.
    fn own_writes_succeed(&self) -> bool {
        let since = self.now.long.saturating_sub(self.sequencer.renewed());
        since <= self.config.ttl / 2
    }
}
