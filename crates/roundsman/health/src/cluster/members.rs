//! What this node knows about the [`Members`], itself included. Components only read it.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, NodeId, Time};
use membership::{Member, Membership, State};
use model::Zones;

use super::Quorum;
use super::peers::{Peers, StoredMember};
use super::view::Accusation;
use super::zones::ZoneTable;
use crate::defect::Defect;

/// In a two-node cluster, a node may choose a config file alone once the other has been away this long.
const PAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// The members, their zones and the quorum, as of the latest input. A *member* is a node of the cluster that
/// this node knows of, itself included. It is *live* while it is alive or only suspected of being dead, and
/// counts towards the quorum until it leaves, is replaced or is forgotten.
#[derive(Debug)]
pub(crate) struct Members {
    pub(crate) me: NodeId,
    pub(crate) name: Arc<str>,
    /// The node runs alone and its data directory has never been part of a cluster.
    pub(crate) is_sole: bool,
    pub(crate) last_packet: Time,
    pub(crate) membership: Membership,
    pub(crate) quorum: Quorum,
    pub(crate) zones: ZoneTable,
    /// Newest last.
    pub(crate) accusations: VecDeque<Accusation>,
    pub(super) peers: Peers,
    pub(super) now: Time,
    pub(super) began: Option<Time>,
    pub(super) is_ready: bool,
    pub(super) is_alone: bool,
    pub(super) is_draining: bool,
    /// The number of members, including dead ones but not join addresses that never responded.
    pub(super) total: usize,
    pub(super) defect: Option<Defect>,
}

pub(crate) const fn is_live(member: &Member) -> bool {
    matches!(member.state, State::Alive | State::Suspect)
}

impl Members {
    pub(crate) fn live(&self) -> impl Iterator<Item = &Member> {
        self.membership.members().filter(|member| is_live(member))
    }

    pub(crate) fn living(&self, name: &str) -> Option<NodeId> {
        self.peers.living(name)
    }

    /// Whether any member has this name, alive or dead.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.peers.knows(name)
    }

    /// Whether a member has this id, or had it before its name or address changed.
    pub(crate) fn knows_id(&self, id: NodeId) -> bool {
        self.membership.member(id).is_some()
            || self.peers.remembered_as(id).is_some()
            || self.peers.is_former_id(id)
    }

    pub(crate) fn last_packet_at(&self, name: &str) -> Option<Time> {
        self.peers.last_packet_at(name)
    }

    pub(crate) fn last_packet_from(&self, id: NodeId) -> Option<Time> {
        self.peers.last_packet_from(id)
    }

    pub(crate) fn began(&self) -> Time {
        self.began.unwrap_or_default()
    }

    /// A node's name, or its id if the name is unknown.
    pub(crate) fn name_of(&self, id: NodeId) -> Arc<str> {
        let member = self.membership.member(id);
        let name = member.map(|member| Arc::clone(&member.name));
        let name = name.or_else(|| Some(Arc::clone(&self.peers.remembered_as(id)?.name)));
        name.unwrap_or_else(|| id.to_string().into())
    }

    /// In a cluster of exactly two members, the name of the other member if it has stopped sending packets.
    /// If `zones` is given, only the members in those zones count. Silence before `stalled` does not.
    pub(crate) fn lost_partner(
        &self,
        zones: Option<&Zones>,
        stalled: Option<Time>,
    ) -> Option<Arc<str>> {
        let other = self
            .quorum_in(zones)
            .lost(self.now, stalled.unwrap_or_default())?;
        Some(self.name_of(other))
    }

    pub(crate) const fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Whether this node may own targets.
    pub(crate) const fn is_ready(&self) -> bool {
        self.is_ready
    }

    pub(crate) const fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(crate) fn others(&self) -> usize {
        self.quorum.others()
    }

    pub(crate) fn remembered(&self) -> Vec<u8> {
        let home = StoredMember {
            name: Arc::clone(&self.name),
            address: self.membership.me().address,
            zone: None,
        };
        self.peers.encode(self.me, &home, self.membership.members())
    }

    pub(crate) fn own_wire(&self) -> u8 {
        self.membership.me().meta.wire.1
    }

    /// Whether no live member has an older wire version than this node.
    pub(crate) fn are_live_upgraded(&self) -> bool {
        self.living_members()
            .all(|it| it.meta.wire.1 >= self.own_wire())
    }

    pub(crate) fn living_members(&self) -> impl Iterator<Item = &Member> {
        let members = self.membership.members();
        members.filter(|m| self.living(&m.name) == Some(m.id))
    }

    /// Whether a member counts towards the quorum. A dead member that has returned under a new id does not.
    pub(super) fn counts(&self, member: &Member) -> bool {
        let is_over = member.state == State::Dead && self.peers.is_replaced(member);
        member.state != State::Left && !is_over
    }

    /// The name and zone of each member that is dead, or has not been seen since this node started.
    pub(crate) fn missing(&self) -> impl Iterator<Item = (&Arc<str>, Option<&Arc<str>>)> {
        let members = self.membership.members();
        let dead = members.filter(|m| m.state == State::Dead && self.counts(m));
        let dead = dead.map(|m| (&m.name, Some(&m.meta.zone)));
        let unseen = self
            .peers
            .remembered()
            .map(|(_, it)| (&it.name, it.zone.as_ref()));
        dead.chain(unseen)
            .filter(|(name, _)| self.living(name).is_none())
    }

    /// The members that are stored on disk, but have not been seen since this node started.
    pub(crate) fn unseen_members(&self) -> impl Iterator<Item = (NodeId, &Arc<str>)> {
        let members = self.peers.remembered().map(|(id, it)| (*id, &it.name));
        members.filter(|(_, name)| self.living(name).is_none())
    }

    /// Whether a member started more than 10 s before this node.
    pub(super) fn is_senior(&self, member: &Member) -> bool {
        // An incarnation number starts as the member's boot time, in wall-clock milliseconds.
        member.incarnation.0 + 10_000 < self.membership.me().incarnation.0
    }

    /// Whether a member has this name, even one that is dead or has left.
    pub(crate) fn is_known(&self, name: &str) -> bool {
        self.membership.members().any(|it| *it.name == *name)
            || self.peers.remembered().any(|(_, it)| *it.name == *name)
    }

    pub(crate) fn last_packet_or_start(&self, name: &str) -> Time {
        self.peers
            .last_packet_at(name)
            .unwrap_or_else(|| self.began())
    }

    /// Whether more than half of the members are alive, or the other of two has been away for a while.
    pub(crate) fn is_majority(&self) -> bool {
        let living = self.membership.living();
        let is_long_alone = || {
            let others = self.membership.members().filter(|member| !is_live(member));
            let last = others.filter_map(|member| self.peers.away_since(member.id));
            let last = last.max().unwrap_or_default().max(self.began());
            living == 1 && self.total == 2 && self.now.since(last) >= PAIR_TIMEOUT
        };
        living * 2 > self.total || is_long_alone()
    }

    pub(crate) fn former_ids(&self) -> impl Iterator<Item = &NodeId> {
        self.peers.former()
    }

    /// The peers that are not alive but may return, each with whether it has left, and how long it has been
    /// away. Those that this node has not seen since it started come last.
    pub(crate) fn away(&self) -> impl Iterator<Item = (NodeId, bool, Duration)> {
        let members = self.membership.members();
        let gone = members.filter(|it| !is_live(it) && !self.peers.is_replaced(it));
        let unseen = self.peers.unseen(&self.membership).into_iter();
        let gone = gone.map(|it| (it.id, it.state == State::Left));
        let all = gone.chain(unseen.map(|id| (id, false)));
        all.map(|(id, has_left)| {
            let since = self.peers.away_since(id).unwrap_or_else(|| self.began());
            (id, has_left, self.now.since(since))
        })
    }
}
