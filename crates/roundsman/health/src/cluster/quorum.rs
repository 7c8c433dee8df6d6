//! Whether this node has been in contact with a [`Quorum`].

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Time};

use crate::timing::PEER_TIMEOUT;

/// A *quorum* is more than half of the members, including this node and dead ones. This tracks whether that
/// many have sent a packet since a given time. Beyond fifty members, only the fifty whose ids hash lowest
/// count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quorum {
    last_packet: BTreeMap<NodeId, Time>,
    /// The other members that count: alive, suspect and dead ones.
    known: BTreeSet<NodeId>,
    /// The number of join addresses that count as members although they never responded.
    unmet: usize,
}

const QUORUM_MEMBERS_MAX: usize = 50;

impl Quorum {
    pub(crate) fn record(&mut self, from: NodeId, now: Time) {
        if self.known.contains(&from) {
            self.last_packet.insert(from, now);
        }
    }

    pub(crate) fn count(&mut self, me: NodeId, all: impl Iterator<Item = NodeId>, unmet: usize) {
        self.unmet = unmet.min(QUORUM_MEMBERS_MAX - 1);
        let mut all: Vec<NodeId> = all.filter(|id| *id != me).collect();
        if all.len() >= QUORUM_MEMBERS_MAX {
            // Ordering by hash gives all nodes the same sample without coordination.
            all.sort_by_key(|id| base::hash64(&id.0.to_le_bytes()));
            all.truncate(QUORUM_MEMBERS_MAX - 1);
        }
        self.known = all.into_iter().collect();
        self.last_packet.retain(|id, _| self.known.contains(id));
    }

    pub(crate) const fn unmet(&self) -> usize {
        self.unmet
    }

    pub(crate) fn known(&self) -> impl Iterator<Item = NodeId> {
        self.known.iter().copied()
    }

    pub(crate) fn others(&self) -> usize {
        self.known.len() + self.unmet
    }

    pub(crate) fn members(&self) -> usize {
        self.others() + 1
    }

    /// Whether a majority has sent a packet after `since`. `members` is the cluster size that voters report.
    /// It can exceed this node's own count if this node has lost its disk.
    pub(crate) fn is_met(&self, since: Time, members: usize) -> bool {
        let last_packet = self.last_packet.values().filter(|at| **at > since).count();
        (last_packet + 1) * 2 > self.members().max(members.min(QUORUM_MEMBERS_MAX))
    }

    /// In a two-node cluster, the peer if it has been silent for [`PEER_TIMEOUT`].
    pub(crate) fn lost(&self, now: Time, stall_ended_at: Time) -> Option<NodeId> {
        let other = *self.known.first()?;
        let last_packet = self.last_packet.get(&other).copied().unwrap_or_default();
        // Silence during this node's own stall does not count.
        let is_gone = now.since(last_packet.max(stall_ended_at)) >= PEER_TIMEOUT;
        (self.others() == 1 && is_gone).then_some(other)
    }

    pub(crate) fn silent(&self, since: Time) -> impl Iterator<Item = NodeId> {
        let is_silent = move |id: &&NodeId| self.last_packet.get(id).is_none_or(|at| *at <= since);
        self.known.iter().filter(is_silent).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_needs_packets_from_a_majority_after_the_first_failure() {
        let mut quorum = Quorum::default();
        quorum.count(NodeId(0), (0..5).map(NodeId), 0);
        assert_eq!(quorum.others(), 4);
        quorum.record(NodeId(1), Time(10));
        assert!(!quorum.is_met(Time(5), 0));
        quorum.record(NodeId(2), Time(11));
        assert!(quorum.is_met(Time(5), 0));
        assert!(
            !quorum.is_met(Time(10), 0),
            "a packet as old as the failure"
        );
        assert_eq!(quorum.silent(Time(10)).count(), 3);
        quorum.record(NodeId(77), Time(20));
        quorum.record(NodeId(1), Time(20));
        assert!(quorum.is_met(Time(10), 0));
    }

    #[test]
    fn a_quorum_needs_every_node_in_a_cluster_of_one_or_two() {
        let mut quorum = Quorum::default();
        assert!(quorum.is_met(Time(0), 0));
        quorum.count(NodeId(0), [NodeId(1)].into_iter(), 0);
        assert!(!quorum.is_met(Time(0), 0));
        quorum.record(NodeId(1), Time(1));
        assert!(quorum.is_met(Time(0), 0));
    }

    #[test]
    fn two_nodes_of_a_large_cluster_sample_nearly_the_same_quorum_members() {
        let mut quorum = Quorum::default();
        quorum.count(NodeId(0), (0..1_000).map(NodeId), 0);
        assert_eq!(quorum.others(), 49);
        let chosen = quorum.known.clone();
        quorum.count(NodeId(500), (0..1_000).map(NodeId), 0);
        let same = quorum.known.intersection(&chosen).count();
        assert!(same >= 48, "{same}");
    }
}
