//! The members of each zone, and the quorum of a target that is restricted to zones.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{NodeId, Time};
use membership::{Member, State};

use super::{Cluster, Quorum, Section};
use crate::defect::Defect;
use crate::definition::{Locations, Zones};
use crate::uplink::Witness;

/// How many members one uplink test pings, in addition to those needed for a quorum.
const PINGED_MAX: usize = 3;

/// Every known zone with the members that count for its quorum: alive, suspect and dead ones. A zone whose
/// members have all left stays in the table, empty, until they are forgotten.
pub(crate) type ZoneTable = BTreeMap<Arc<str>, Vec<NodeId>>;

/// A member's zone; `None` if the member runs a release without the `from` (zones) setting of targets.
pub(super) fn zone_of(member: &Member) -> Option<&Arc<str>> {
    (member.meta.wire.1 >= Locations::WIRE).then_some(&member.meta.zone)
}

impl Cluster {
    /// Rebuilds the [`ZoneTable`] from the members that count for the quorum of the whole cluster.
    pub(super) fn count_zones(&mut self, counted: impl Iterator<Item = NodeId>) {
        let left = self.membership.members().filter(|m| m.state == State::Left);
        // Keep the zone of a member that left, unless the member has rejoined, perhaps in another zone.
        let left = left.filter(|member| self.peers.living(&member.name).is_none());
        let left = left.filter_map(zone_of).chain(self.peers.departed_zones());
        self.zones = left.map(|zone| (Arc::clone(zone), Vec::new())).collect();
        for id in counted {
            let member = self.membership.member(id);
            if let Some(zone) = member.map_or_else(|| self.peers.former_zone(id), zone_of) {
                self.zones.entry(Arc::clone(zone)).or_default().push(id);
            }
        }
    }

    /// The quorum among the members of `zones`, or of the whole cluster if `None`.
    pub(crate) fn quorum_in(&self, zones: Option<&Zones>) -> Cow<'_, Quorum> {
        let Some(zones) = zones.filter(|_| !Defect::QuorumIgnoresZones.is_in(self.defect)) else {
            return Cow::Borrowed(&self.quorum);
        };
        let members = zones.iter().filter_map(|zone| self.zones.get(zone));
        let mut quorum = Quorum::default();
        quorum.count(self.me, members.clone().flatten().copied(), 0);
        for &id in members.flatten() {
            if let Some(at) = self.peers.last_packet_from(id) {
                quorum.record(id, at);
            }
        }
        Cow::Owned(quorum)
    }

    /// Whether this node may check a target that is restricted to `zones`. `None` means no restriction.
    pub(crate) fn is_eligible(&self, zones: Option<&Zones>) -> bool {
        let mine = zone_of(self.membership.me());
        zones.is_none_or(|zones| mine.is_some_and(|mine| zones.contains(mine)))
    }

    /// How many members of `zones`, or of all zones if `None`, are alive or suspect, this node included.
    pub(crate) fn living_in(&self, zones: Option<&Zones>) -> usize {
        let members = self.ownership.members();
        members.filter(|member| member.is_eligible(zones)).count()
    }

    /// The members, including dead ones, whose responses count for this kind of [`Witness`].
    pub(crate) fn witnesses(&self, kind: &Witness) -> impl Iterator<Item = NodeId> {
        let (mine, is_any) = (&self.membership.me().meta.zone, *kind != Witness::OtherZone);
        let others = self
            .zones
            .iter()
            .filter(move |(zone, _)| !is_any && *zone != mine);
        let others = others.flat_map(|(_, members)| members).copied();
        others.chain(self.quorum.known().filter(move |_| is_any))
    }

    /// Whether enough peers have sent a packet since `since` to prove the uplink for this `kind` of witness.
    pub(crate) fn has_packet_from(&self, kind: &Witness, since: Time) -> bool {
        if *kind == Witness::Quorum {
            return self.quorum.is_met(since, 0);
        }
        let mut members = self.witnesses(kind);
        members.any(|id| self.peers.last_packet_from(id) >= Some(since))
    }

    /// Tests the uplink by pinging peers that count as this `kind` of witness, most recently heard first.
    pub(crate) fn call(&mut self, kind: &Witness) {
        let mut members: Vec<NodeId> = self.witnesses(kind).collect();
        members.sort_by_key(|id| Reverse(self.peers.last_packet_from(*id)));
        let more = usize::from(*kind == Witness::Quorum) * self.quorum.others() / 2;
        for id in members.into_iter().take(PINGED_MAX + more) {
            self.send_section(id, &Section::Ping);
        }
    }
}
