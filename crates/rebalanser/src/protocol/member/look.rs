//! Reads the other members' heartbeats.
//!
//! Three members, including the coordinator, watch the heartbeats. In a larger group the
//! coordinator rewrites its record every second, which all members receive. When that record is
//! late, all members read the heartbeats, so the TTLs of the three watchers start to run even if
//! they failed together. The first three members that are still alive then evict them.

use std::time::Duration;

use registry::{Op, Reply, Revision};

use super::pending::Pending;
use super::{Member, Phase};
use crate::protocol::record::Life;
use crate::protocol::{Answer, Defect, Output, Said, Ticket};

/// This many members watch, so that the failure of one costs no time.
pub(super) const WATCHERS: usize = 3;
/// How often the coordinator of a group with further members rewrites its record.
pub(super) const LEAD_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without that write the other members read the heartbeats.
const LEAD_LATE: Duration = Duration::from_millis(1_500);

#[derive(Clone, Debug, Default)]
pub(super) struct Look {
    pending: Pending<()>,
    /// When the last read was sent.
    last: Option<Duration>,
    /// The session that was last reported as holding this member's name.
    taken: Option<Life>,
    /// The revision of the coordinator's record, and when it was first seen.
    lead: Option<(Revision, Duration)>,
}

impl Look {
    pub(super) fn is_awaited(&self, ticket: Ticket) -> bool {
        self.pending.contains(ticket)
    }
}

impl Member {
    /// At least once a second, and five times per TTL.
    pub(super) fn look_every(&self) -> Duration {
        Duration::from_secs(1).min(self.config.ttl / 5)
    }

    /// The session that holds this member's name.
    pub(super) fn namesake(&self) -> Option<Life> {
        let life = self.view.cards.get(&self.name)?.value.life?;
        (life != self.life).then_some(life)
    }

    /// The members that come before this one in the order in which members watch and become coordinator.
    fn predecessors(&self) -> impl Iterator<Item = Life> {
        let lead = self.view.lead.as_ref().map(|lead| lead.value.life);
        let before = move |life: &Life| *life < self.life || Some(*life) == lead;
        let all = (lead != Some(self.life)).then(|| self.view.ranks().filter(before));
        all.into_iter().flatten()
    }

    pub(super) fn rank(&self) -> usize {
        self.predecessors().count()
    }

    /// The rank among the members that have not stalled, counted up to `limit`.
    fn live_rank(&self, limit: usize) -> usize {
        let alive = |life: &Life| !self.beats.has_stalled(*life);
        self.predecessors().filter(alive).take(limit).count()
    }

    /// Whether the coordinator's record has not changed for two TTLs.
    pub(super) fn is_leaderless(&self) -> bool {
        self.now.long >= self.leaderless_from()
    }

    pub(super) fn leaderless_from(&self) -> Duration {
        let still = self.look.lead.map(|(_, since)| since);
        still.map_or(Duration::ZERO, |since| since + self.config.ttl * 2)
    }

    /// Whether this member reads the heartbeats continuously, and evicts.
    pub(super) fn is_watcher(&self) -> bool {
        match self.phase {
            Phase::Entering { after } => self.now.long < after || self.namesake().is_some(),
            Phase::Present => self.live_rank(WATCHERS) < WATCHERS || self.is_leaderless(),
            Phase::Gone => false,
        }
    }

    fn next_look(&self) -> Option<Duration> {
        let last = self.look.last;
        if self.is_watcher() {
            return Some(last.map_or(Duration::ZERO, |last| last + self.look_every()));
        }
        if self.phase != Phase::Present {
            return None;
        }
        // A coordinator of the first release writes three times per TTL.
        let is_current = self.view.reads_floor(self.view.lead.as_ref()?.value.life);
        let late = self.look.lead?.1
            + if is_current {
                LEAD_LATE
            } else {
                self.config.ttl / 2
            };
        let Some(last) = last.filter(|last| *last >= late) else {
            return Some(late);
        };
        // Later ranks read less often, or a registry outage would end with n² entries read each second.
        let tier = u32::try_from(self.live_rank(100) / WATCHERS).expect("at most 100");
        let longest = self.beats.shortest_ttl().unwrap_or(self.config.ttl) / 2;
        Some(last + (self.look_every() * tier).min(longest))
    }

    pub(super) fn look(&mut self) {
        let now = self.now.long;
        let lead = self.view.lead.as_ref().map(|lead| lead.revision);
        if let Some(revision) = lead.filter(|at| self.look.lead.is_none_or(|(old, _)| old != *at)) {
            self.look.lead = Some((revision, now));
        }
        let timeout = self.look.pending.timeout();
        if timeout.is_some_and(|at| now < at) || self.next_look().is_none_or(|at| now < at) {
            return;
        }
        let ticket = self.ticket();
        self.look
            .pending
            .send(ticket, now + self.config.ttl / 5, ());
        self.look.last = Some(now);
        let prefix = self.keys.beats();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    pub(super) fn look_due(&self) -> Option<Duration> {
        let timeout = self.look.pending.timeout();
        let next = self.next_look()?.max(timeout.unwrap_or_default());
        // Silence is measured on the shorter clock, deadlines are on the longer one.
        let silent = self
            .beats
            .next(self.now.short)
            .filter(|_| self.is_watcher());
        let silent = silent.map(|at| self.now.long + (at - self.now.short));
        Some(silent.map_or(next, |silent| silent.min(next)))
    }

    pub(super) fn looked(&mut self, ticket: Ticket, answer: Answer) {
        let succeeded = matches!(answer, Answer::Reply(_));
        self.look.pending.finish(ticket, succeeded);
        let Answer::Reply(Reply::Entries { entries, .. }) = answer else {
            return;
        };
        let before = self
            .namesake()
            .and_then(|life| self.beats.get(life).cloned());
        self.beats.looked(&self.keys, self.now.short, &entries);
        if !self.is_heard() && self.config.defect != Some(Defect::EvictsAfterSilence) {
            self.beats.start_again(self.now.short);
        }
        let Some(life) = self.namesake() else {
            return;
        };
        let after = self.beats.get(life);
        let beats = before.is_some_and(|b| after.is_some_and(|a| a.revision != b.revision));
        if beats && self.look.taken != Some(life) {
            self.look.taken = Some(life);
            self.say(Said::NameTaken(self.name.clone(), life));
        }
        if self.beats.has_stalled(life) && self.waits_for(life) {
            let name = &self.name;
            self.complain(format!(
                "the name {name} belongs to an unresponsive member ({life}) with the silence policy `wait`, which may still be working; if its process is gone, run `rebalanser forget {name}`"
            ));
        }
    }

    /// Whether this member's own writes are applied. If they are not, the others' may not be either.
    fn is_heard(&self) -> bool {
        let since = self.now.long.saturating_sub(self.pen.renewed());
        since <= self.config.ttl / 2
    }
}
