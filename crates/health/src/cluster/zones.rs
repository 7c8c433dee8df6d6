//! The members of each zone, and the quorum of a target that is restricted to zones.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, Time};
use membership::{Member, State};

use super::{Cluster, Quorum};
use crate::defect::Defect;
use crate::definition::{Locations, Zones};

/// Every known zone with the members that count for its quorum: alive, suspect and dead ones. A
/// zone whose members have all left stays, without members, until they are forgotten.
pub(crate) type ZoneTable = BTreeMap<Arc<str>, Vec<NodeId>>;

/// A member's zone, unless its release cannot check restricted targets.
pub(super) fn zone_of(member: &Member) -> Option<&Arc<str>> {
    (member.meta.wire.1 >= Locations::WIRE).then_some(&member.meta.zone)
}

impl Cluster {
    /// Rebuilds the table from the members that count for the quorum of the whole cluster.
    pub(super) fn count_zones(&mut self, counted: impl Iterator<Item = NodeId>) {
        let left = self.membership.members().filter(|m| m.state == State::Left);
        // A node that has come back in another zone does not keep its former zone known.
        let left = left.filter(|member| self.peers.living(&member.name).is_none());
        let left = left.filter_map(zone_of);
        self.zones = left.map(|zone| (Arc::clone(zone), Vec::new())).collect();
        for id in counted {
            let member = self.membership.member(id);
            if let Some(zone) = member.map_or_else(|| self.peers.former_zone(id), zone_of) {
                self.zones.entry(Arc::clone(zone)).or_default().push(id);
            }
        }
    }

    /// The quorum for a target that is restricted to `zones`, or to none.
    pub(crate) fn quorum_in(&self, zones: Option<&Zones>) -> Cow<'_, Quorum> {
        let Some(zones) = zones.filter(|_| !Defect::QuorumIgnoresZones.is_in(self.defect)) else {
            return Cow::Borrowed(&self.quorum);
        };
        let members = zones.iter().filter_map(|zone| self.zones.get(zone));
        let mut quorum = Quorum::default();
        quorum.count(self.me, members.clone().flatten().copied(), 0);
        for &id in members.flatten() {
            if let Some(at) = self.peers.heard_from(id) {
                quorum.hear(id, at);
            }
        }
        Cow::Owned(quorum)
    }

    /// Whether this node may check a target that is restricted to `zones`, or to none.
    pub(crate) fn is_eligible(&self, zones: Option<&Zones>) -> bool {
        let mine = zone_of(self.membership.me());
        zones.is_none_or(|zones| mine.is_some_and(|mine| zones.contains(mine)))
    }

    /// How many eligible members are alive or suspect, this node included.
    pub(crate) fn living_in(&self, zones: Option<&Zones>) -> usize {
        let members = self.ownership.members();
        members.filter(|member| member.is_eligible(zones)).count()
    }

    /// The members of each zone that has any.
    pub(crate) fn populated_zones(&self) -> impl Iterator<Item = &Vec<NodeId>> + Clone {
        self.zones.values().filter(|members| !members.is_empty())
    }

    /// Whether other zones have members, and no packet has arrived from any of them since then.
    pub(crate) fn are_other_zones_silent(&self, since: Time) -> bool {
        let mine = &self.membership.me().meta.zone;
        let others = self.zones.iter().filter(|(zone, _)| *zone != mine);
        let mut others = others.flat_map(|(_, members)| members).peekable();
        others.peek().is_some() && others.all(|id| self.peers.heard_from(*id) < Some(since))
    }

    /// Whether there are two zones and this node's has more members. It can then confirm outages
    /// alone, and must keep doing so when the other zone is lost.
    pub(crate) fn is_larger_of_two_zones(&self) -> bool {
        let mine = self.zones.get(&self.membership.me().meta.zone);
        self.populated_zones().count() == 2 && mine.map_or(0, Vec::len) * 2 > self.total
    }

    /// Whether fewer than half of the members are alive, as on the small side of a partition.
    pub(crate) fn sees_few_nodes(&self) -> bool {
        self.membership.living() * 2 < self.total + self.quorum.unmet()
    }

    /// Whether this node is probably the one that is cut off. Zones count before nodes, because
    /// the largest site can be disconnected too.
    pub(crate) fn is_minority(&self) -> bool {
        let lives = |id: &NodeId| {
            let member = self.membership.member(*id);
            member.is_some_and(|it| matches!(it.state, State::Alive | State::Suspect))
        };
        let zones = self.populated_zones();
        let live = zones.clone().filter(|it| it.iter().any(lives)).count();
        match (live * 2).cmp(&zones.count()) {
            Ordering::Less => true,
            // A node that has not met its peers does not know their zones.
            Ordering::Greater if live > 1 => false,
            _ => self.sees_few_nodes(),
        }
    }
}
