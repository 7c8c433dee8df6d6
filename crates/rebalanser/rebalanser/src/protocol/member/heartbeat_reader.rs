//! Reads the other members' heartbeats.
//!
//! Normally only three members, the *watchers*, read the heartbeats. The coordinator is one of them. All
//! three could fail together, so in a larger group the coordinator rewrites its record every second, and all
//! members receive that update. If the update is late, all members start to read the heartbeats and to time
//! their TTLs. The first three members that are still alive then evict the failed ones.

use std::time::Duration;

use registry::{Op, Reply, Revision};

use super::pending::PendingRead;
use super::{FirstSeen, Member, Phase};
use crate::protocol::record::{Name, SessionId};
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
    pending: PendingRead<()>,
    /// When the last read was sent.
    last_sent_at: Option<Duration>,
    /// Whether any read has succeeded.
    has_read: bool,
    /// The session in the last `NameTaken` log event, so that each name conflict is logged only once.
    logged_rival: Option<SessionId>,
    /// The revision of the coordinator's record, and when it was first seen.
    coordinator_record: Option<FirstSeen>,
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
    pub(super) fn rival_for_name(&self) -> Option<SessionId> {
        let session = self.view.session_of(&self.name)?;
        (session != self.session).then_some(session)
    }

    /// A member that is too old to share the group and may still be running. A crashed one is evicted after the join.
    pub(super) fn outdated_member(&self) -> Option<&Name> {
        let may_run = |session| match self.heartbeats.get(session) {
            Some(_) => self
                .heartbeats
                .silent(self.now.short)
                .all(|it| it.0 != session),
            None => !self.reader.has_read,
        };
        let mut outdated = self.view.outdated_sessions();
        outdated.find_map(|(session, name)| may_run(session).then_some(name))
    }

    /// The members that rank before this one: the coordinator, and those with a lower session id. The rank
    /// decides who reads heartbeats and who becomes coordinator.
    fn predecessors(&self) -> impl Iterator<Item = SessionId> {
        let coordinator = self.view.coordinator();
        let ranks_before =
            move |session: &SessionId| *session < self.session || Some(*session) == coordinator;

        // Nobody ranks before the coordinator.
        let is_follower = coordinator != Some(self.session);
        let predecessors = is_follower.then(|| self.view.session_ids().filter(ranks_before));
        predecessors.into_iter().flatten()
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
    pub(super) fn is_coordinator_silent(&self) -> bool {
        self.now.long >= self.coordinator_silent_at()
    }

    pub(super) fn coordinator_silent_at(&self) -> Duration {
        self.reader
            .coordinator_record
            .map_or(Duration::ZERO, |lead| lead.since + self.config.ttl * 2)
    }

    /// Whether this member reads the others' heartbeats continuously, and evicts those that stop.
    pub(super) fn is_heartbeat_watcher(&self) -> bool {
        match self.phase {
            Phase::Joining { not_before } => {
                self.now.long < not_before
                    || self.rival_for_name().is_some()
                    || self.view.outdated_sessions().next().is_some()
            }
            Phase::Present => self.live_rank(WATCHERS) < WATCHERS || self.is_coordinator_silent(),
            Phase::Gone => false,
        }
    }

    /// Returns when this member should next read all heartbeats, if at all. A few members, the
    /// *watchers*, read them regularly. The rest read only as a fallback.
    fn next_read_at(&self) -> Option<Duration> {
        let last_read = self.reader.last_sent_at;
        if self.is_heartbeat_watcher() {
            // The first read is due at once.
            return Some(last_read.map_or(Duration::ZERO, |last| last + self.read_interval()));
        }
        if !self.has_joined() {
            return None;
        }

        // The coordinator is a watcher. If it is late in renewing its record, all watchers may have
        // failed, so begin to read.
        let late_at = self.coordinator_late_at()?;
        match last_read {
            Some(last_read) if last_read >= late_at => {
                Some(last_read + self.fallback_read_interval())
            }
            _ => Some(late_at),
        }
    }

    /// The interval between the reads of a member that is not a watcher, while the coordinator's
    /// record is late.
    ///
    /// The more live members rank before this one, the less often it reads, but at least twice per
    /// TTL. Without that rule, each of n members would read n heartbeats every second after a
    /// registry outage.
    fn fallback_read_interval(&self) -> Duration {
        let tier = u32::try_from(self.live_rank(100) / WATCHERS).expect("at most 100");
        let shortest_ttl = self.heartbeats.shortest_ttl().unwrap_or(self.config.ttl);
        (self.read_interval() * tier).min(shortest_ttl / 2)
    }

    /// When the coordinator's record counts as late, unless it is rewritten first.
    fn coordinator_late_at(&self) -> Option<Duration> {
        self.view.coordinator()?;
        Some(self.reader.coordinator_record?.since + LEAD_LATE)
    }

    /// Notes when the coordinator's record last changed. A record that stops changing makes more
    /// members read the heartbeats.
    pub(super) fn track_coordinator_record(&mut self) {
        if let Some(lead) = &self.view.lead {
            self.reader.coordinator_record = Some(FirstSeen::observe(
                self.reader.coordinator_record,
                lead.revision,
                self.now.long,
            ));
        }
    }

    /// Sends a read of all heartbeats if one is due.
    pub(super) fn read_heartbeats(&mut self) {
        let now = self.now.long;

        let awaits_response = self.reader.pending.timeout().is_some_and(|at| now < at);
        if awaits_response {
            return;
        }
        let is_due = self.next_read_at().is_some_and(|due| due <= now);
        if !is_due {
            return;
        }

        let ticket = self.next_ticket();
        let timeout = now + self.config.ttl / 5;
        self.reader.pending.send(ticket, timeout, ());
        self.reader.last_sent_at = Some(now);
        let prefix = self.keys.heartbeats();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    /// When the next read is due or, on a watcher, when another member's TTL runs out, if that is earlier.
    pub(super) fn heartbeat_read_due(&self) -> Option<Duration> {
        // A read in flight postpones the next one until it times out.
        let timeout = self.reader.pending.timeout().unwrap_or_default();
        let read_due = self.next_read_at()?.max(timeout);

        if let Some(expiry) = self.heartbeats.next_expiry(self.now.short)
            && self.is_heartbeat_watcher()
        {
            // Heartbeat timeouts are measured on `now.short`, so convert them to `now.long`, which deadlines use.
            let expiry = self.now.long + (expiry - self.now.short);
            return Some(expiry.min(read_due));
        }
        Some(read_due)
    }

    /// Handles the response to a read of all heartbeats.
    pub(super) fn handle_read(&mut self, ticket: Ticket, response: Response) {
        self.reader.pending.finish(ticket, &response);
        let Response::Reply(Reply::Entries { entries, .. }) = response else {
            return;
        };

        // A rival is another session with this member's name. Note the revision of its heartbeat,
        // to see whether this read changes it.
        let rival = self.rival_for_name();
        let rival_revision_before = rival.and_then(|session| self.heartbeats.revision(session));

        self.heartbeats
            .handle_read(&self.keys, self.now.short, &entries);
        self.reader.has_read = true;

        // If this member cannot write, the registry may be refusing everyone's heartbeats. Restart
        // all TTLs, so that no member is evicted for that.
        if !self.own_writes_succeed() && !self.config.has_test_defect(Defect::EvictsAfterSilence) {
            self.heartbeats.restart_ttls(self.now.short);
        }

        if let Some(rival) = rival {
            self.log_name_conflict(rival, rival_revision_before);
        }
        if let Some(name) = self.outdated_member().filter(|_| !self.has_joined()) {
            self.log_error(format!(
                "not joining while the member {name} is running, because its release is too old; upgrade all members to 0.5.0 first, or stop them all"
            ));
        }
    }

    /// Logs why this member cannot take its name from `holder`, in two cases:
    ///
    /// - The holder is alive. This is logged once per holder.
    /// - The holder is unresponsive, but its policy is `Wait`. This is repeated, at the limited
    ///   rate of `log_error`.
    ///
    /// Otherwise logs nothing. `before` is the revision of the holder's heartbeat before the last
    /// read.
    fn log_name_conflict(&mut self, holder: SessionId, before: Option<Revision>) {
        let after = self.heartbeats.revision(holder);
        let has_heartbeat_advanced = before.is_some() && after.is_some() && before != after;
        let is_logged = self.reader.logged_rival == Some(holder);
        if has_heartbeat_advanced && !is_logged {
            self.reader.logged_rival = Some(holder);
            self.log(LogEvent::NameTaken(self.name.clone(), holder));
        }

        if self.heartbeats.has_stalled(holder) && self.must_wait_for(holder) {
            let name = &self.name;
            self.log_error(format!(
                "the name {name} belongs to an unresponsive member ({holder}) with the silence policy `wait`, which may still be working; if its process is gone, run `rebalanser forget {name}`"
            ));
        }
    }

    /// Whether this member has had a write applied recently. If not, the registry may be failing for all
    /// members, so a missing heartbeat proves nothing.
    fn own_writes_succeed(&self) -> bool {
        let since = self.now.long.saturating_sub(self.sequencer.renewed_at());
        since <= self.config.ttl / 2
    }
}
