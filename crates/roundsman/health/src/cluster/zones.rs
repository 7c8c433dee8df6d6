//! The members of each zone, and the quorum of a target that is restricted to zones.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use base::NodeId;
use base::zone::sole_node;
use membership::State;
use model::Zones;

use super::{Members, Quorum};
use crate::defect::Defect;

/// Every known zone with the members that count for its quorum: alive, suspect and dead ones. A zone whose
/// members have all left stays in the table, empty, until they are forgotten.
pub(crate) type ZoneTable = BTreeMap<Arc<str>, Vec<NodeId>>;

impl Members {
    pub(super) fn count_zones(&mut self, counted: impl Iterator<Item = NodeId>) {
        let left = self.membership.members().filter(|m| m.state == State::Left);
        // Keep the zone of a member that left, unless the member has rejoined, perhaps in another zone.
        let left = left.filter(|member| self.peers.living(&member.name).is_none());
        let left = left
            .map(|it| &it.meta.zone)
            .chain(self.peers.departed_zones());
        self.zones = left.map(|zone| (Arc::clone(zone), Vec::new())).collect();
        for id in counted {
            let seen = self.membership.member(id).map(|it| &it.meta.zone);
            if let Some(zone) = seen.or_else(|| self.peers.remembered_as(id)?.zone.as_ref()) {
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
        // A node's own zone is not in the table, so that node is a quorum by itself.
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
        let mine = &self.membership.me().meta.zone;
        zones.is_none_or(|zones| match sole_node(zones) {
            Some(node) => *self.name == *node,
            None => zones.contains(mine),
        })
    }

    /// The other members with their addresses, live ones first.
    pub(crate) fn peer_addresses(&self) -> Vec<(NodeId, Arc<str>, IpAddr)> {
        let members = self
            .quorum
            .known()
            .filter_map(|id| self.membership.member(id));
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|it| it.state != State::Alive);
        let seen = members.into_iter().map(|it| (it.id, &it.name, it.address));
        let unseen = (self.peers.remembered()).map(|(id, it)| (*id, &it.name, it.address));
        let all = seen.chain(unseen);
        Vec::from_iter(all.map(|(id, name, address)| (id, Arc::clone(name), address.ip())))
    }
}
