//! The one record of whether this node was running and connected, from some time until now.
//!
//! What a node did not see proves nothing if it was not listening, and what it knows may be outdated after
//! an interruption. Every component reads that here, so that all agree on when the interruption ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::{Duration, Time, hash64};
use membership::State;

use super::Cluster;
use super::Members;
use crate::timing::{CATCH_UP, FLAPPING_FOR, REJOIN, SLEEP, STALL, UNSTEADY_FOR};

/// Why this node may have missed something since its previous turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// The process stalled, or ignores its peers' writes while its store is reset.
    Stall,
    /// The process stalled for so long that clients have given up, as when the machine sleeps.
    Sleep,
}

/// How steadily a member has been reachable.
#[derive(Debug)]
pub(crate) struct Presence {
    pub(crate) name: Arc<str>,
    /// The member has left gracefully, so it is not running behind a partition.
    pub(crate) has_left: bool,
    /// The start of its latest absence, unless it has since been present for [`UNSTEADY_FOR`].
    pub(crate) absent_since: Option<Time>,
    /// When it appeared or returned; `None` while it is suspected, dead or gone.
    returned: Option<Time>,
    /// Its absences in a row, each of which began soon after the return from the previous one.
    absences: u8,
}

impl Presence {
    /// Whether the member is absent, or comes and goes as over a lossy link.
    pub(crate) fn is_away(&self, now: Time) -> bool {
        self.returned.is_none() || self.is_flapping(now)
    }

    /// Notes that the member is absent. `counts` is whether that may be a sign of a lossy link.
    fn set_absent(&mut self, now: Time, counts: bool) {
        let soon = if self.absences > 1 {
            FLAPPING_FOR
        } else {
            REJOIN
        };
        if let Some(returned) = self.returned.take() {
            let earlier = self.absences * u8::from(now.since(returned) < soon);
            self.absences = earlier.saturating_add(1) * u8::from(counts);
            self.absent_since = Some(now);
        }
    }

    fn is_flapping(&self, now: Time) -> bool {
        self.absences > 1 && self.returned.is_none_or(|at| now.since(at) < FLAPPING_FOR)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Continuity {
    started: Time,
    last_turn: Time,
    stalled: Option<Time>,
    slept: Time,
    /// When messages last may have waited unread: in a stall, a reset of the store or a start, or while peers
    /// fell silent or returned.
    disturbed: Option<Time>,
    /// When this node last missed most writes: in a stall, a reset of the store or a start, or in a minority.
    behind: Time,
    reconnected: Option<Time>,
    living: usize,
    /// All members including this node, by the hash of their name.
    members: BTreeMap<u64, Presence>,
}

impl Continuity {
    /// Starts a turn, and returns the interruption since the previous one, if any. A running node has a turn
    /// at least once a second, so a longer wait than [`STALL`] means that the process has stalled.
    pub(crate) fn turn(&mut self, now: Time, cluster: &Cluster) -> Option<Interruption> {
        let since_last_turn = now.since(self.last_turn);
        self.last_turn = now;
        self.started = cluster.members.began();

        let has_stalled = since_last_turn > STALL;
        let has_slept = since_last_turn > SLEEP;
        if has_stalled {
            self.stalled = Some(now);
        }
        if has_slept {
            self.slept = now;
        }

        // During a reset of its store, the node ignores its peers' writes, so it misses them as in a stall.
        let is_interrupted = has_stalled || cluster.store.is_resetting();
        let is_starting = !cluster.members.is_ready();
        if is_interrupted || is_starting {
            // The node may lack its peers' latest writes.
            self.behind = now;

            // It also needs time to read their messages, unless it is merely starting and has no peers.
            let may_have_peers = !cluster.members.is_alone();
            let may_have_unread_messages = is_interrupted || may_have_peers;
            self.disturbed = may_have_unread_messages.then_some(now);
        }

        if has_slept {
            Some(Interruption::Sleep)
        } else if is_interrupted {
            Some(Interruption::Stall)
        } else {
            None
        }
    }

    /// Records when a network path last began to work again; `None` while the uplink is lost.
    pub(crate) const fn set_reconnected(&mut self, at: Option<Time>) {
        self.reconnected = at;
    }

    /// Records who is reachable. Call it once a second.
    pub(crate) fn review(&mut self, now: Time, members: &Members, suspects: &BTreeSet<Arc<str>>) {
        let living = members.membership.living();
        if living * 2 <= members.others() + 1 {
            self.behind = now;
        }
        let has_grown = (1..living).contains(&std::mem::replace(&mut self.living, living));
        if has_grown || living > 1 && now.since(members.last_packet) > STALL {
            self.disturbed = Some(now);
        }

        let listed = members.membership.members();
        let left = listed.filter(|it| it.state == State::Left);
        let missing = members.missing().map(|(name, _)| name).chain(suspects);
        // Of several members with one name, the last one here counts.
        let all = (left.map(|it| (&it.name, State::Left)))
            .chain(members.living_members().map(|it| (&it.name, State::Alive)))
            .chain(missing.map(|name| (name, State::Dead)));

        let mut before = std::mem::take(&mut self.members);
        for (name, state) in BTreeMap::from_iter(all) {
            let key = hash64(name.as_bytes());
            let mut it = before.remove(&key).unwrap_or_else(|| Presence {
                name: Arc::clone(name),
                has_left: false,
                absent_since: None,
                returned: Some(now),
                absences: 0,
            });

            it.has_left = state == State::Left;
            if state == State::Alive {
                if now.since(*it.returned.get_or_insert(now)) >= UNSTEADY_FOR {
                    (it.absent_since, it.absences) = (None, 0);
                }
            } else {
                // Every peer is missing when a node starts, which is no sign of a lossy link.
                it.set_absent(now, !it.has_left && now.since(self.started) >= STALL);
            }
            self.members.insert(key, it);
        }
    }

    /// Records a new suspicion. On a lossy link, most are refuted before the next review.
    pub(crate) fn suspect(&mut self, now: Time, name: &str) {
        if let Some(it) = self.members.get_mut(&hash64(name.as_bytes())) {
            it.set_absent(now, now.since(self.started) >= STALL);
        }
    }

    /// Whether this node may have missed what most of its peers did since `at`.
    pub(crate) fn was_behind_since(&self, at: Time) -> bool {
        self.behind > at
    }

    pub(crate) const fn last_turn(&self) -> Time {
        self.last_turn
    }

    /// When the latest stall ended.
    pub(crate) const fn stalled(&self) -> Option<Time> {
        self.stalled
    }

    pub(crate) fn running_for(&self, now: Time) -> Duration {
        now.since(self.stalled.unwrap_or(self.started))
    }

    /// The time of the start, or of the end of the latest sleep.
    pub(crate) fn woke_at(&self) -> Time {
        self.slept.max(self.started)
    }

    /// When a network path last began to work again; `None` if none has failed, or while the uplink is lost.
    pub(crate) const fn reconnected(&self) -> Option<Time> {
        self.reconnected
    }

    /// Whether this node has been awake, and has reached the member with this hash, since `from`.
    pub(crate) fn covers(&self, from: Time, member: u64) -> bool {
        let returned = self.members.get(&member).and_then(|it| it.returned);
        returned.is_some_and(|at| at.max(self.woke_at()) <= from)
    }

    /// Whether this node has had the time to read what was sent to it, or to a peer, before `now`.
    pub(crate) fn is_settled(&self, now: Time) -> bool {
        now >= self.settled().start
    }

    /// When [`Self::is_settled`] holds, for a reader outside the turns. It ends when the next turn is overdue.
    pub(crate) fn settled(&self) -> Range<Time> {
        let start = self.disturbed.map_or(Time::ZERO, |at| at + CATCH_UP);
        start..self.last_turn + STALL
    }

    /// Whether the writes of most peers arrive promptly, so that one that arrives now was just made.
    pub(crate) fn is_current(&self, now: Time) -> bool {
        now.since(self.last_turn) <= STALL && now > self.behind + CATCH_UP
    }

    pub(crate) fn member(&self, hash: u64) -> Option<&Presence> {
        self.members.get(&hash)
    }

    /// The members that are or recently were absent, except those that have left.
    pub(crate) fn unsteady(&self) -> impl Iterator<Item = &Presence> + Clone {
        (self.members.values())
            .filter(|it| (it.absences > 0 || it.returned.is_none()) && !it.has_left)
    }

    /// Whether a member comes and goes more often than a restart would explain.
    pub(crate) fn is_flapping(&self, now: Time, name: &str) -> bool {
        (self.member(hash64(name.as_bytes()))).is_some_and(|it| it.is_flapping(now))
    }
}
