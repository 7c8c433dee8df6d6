//! Forgets dead members that the join list no longer resolves to (`cluster.forget_unlisted_after`).
//!
//! A removed node and a partitioned node are both silent. An orchestrator's DNS name in the join list tells
//! them apart, because it stops resolving to a removed node. The rules are in docs/internals/votes.md.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Time};
use membership::State;

use super::{Cluster, Effect, LogEvent};

#[derive(Debug, Default)]
pub(super) struct UnlistedMembers {
    /// How long a dead member must be missing from the join list to be forgotten. `None` means never.
    after: Option<Duration>,
    since: BTreeMap<NodeId, Time>,
    /// Members that were seen alive but were never in the join list. Their absence does not prove a removal.
    external: BTreeSet<NodeId>,
}

impl UnlistedMembers {
    pub(super) fn new(after: Option<Duration>) -> Self {
        Self {
            after,
            ..Self::default()
        }
    }
}

struct Counted {
    id: NodeId,
    name: Arc<str>,
    address: SocketAddr,
    state: State,
    is_in_own_zone: bool,
}

impl Cluster {
    /// Handles a DNS lookup of the join list: the other nodes' addresses, or `None` if it was incomplete.
    pub(crate) fn listed(&mut self, now: Time, listed: Option<Vec<SocketAddr>>) {
        self.members.now = now;
        let before = std::mem::take(&mut self.search.unlisted.since);
        let (Some(after), Some(listed)) = (self.search.unlisted.after, listed) else {
            return;
        };

        let mut vacant: BTreeSet<SocketAddr> = listed.into_iter().collect();
        vacant.remove(&self.members.membership.me().address);
        let counted = self.counted();
        let ids: BTreeSet<NodeId> = counted.iter().map(|member| member.id).collect();
        self.search.unlisted.external.retain(|id| ids.contains(id));

        let mut listed_once = BTreeSet::new();
        let mut gone = Vec::new();
        for member in counted {
            if vacant.remove(&member.address) {
                self.search.unlisted.external.remove(&member.id);
                listed_once.insert(member.address);
                continue;
            }

            let since = before.get(&member.id).copied().unwrap_or(now);
            self.search.unlisted.since.insert(member.id, since);
            let is_due = now.since(since) >= after;
            let is_dead = member.state == State::Dead;

            // Only a member that was once listed may be forgotten. One that died before this node started is
            // assumed to have been listed if it is in this node's zone.
            let is_sibling =
                member.is_in_own_zone && !self.search.unlisted.external.contains(&member.id);
            if self.members.peers.was_met_at(member.address) || is_dead && is_sibling {
                listed_once.insert(member.address);
                gone.extend(is_dead.then_some((member, is_due)));
            } else if is_due && member.state == State::Alive {
                self.search.unlisted.external.insert(member.id);
            }
        }

        if self.members.peers.replace_met(listed_once) {
            self.effects.push_back(Effect::Members);
        }

        // A listed address without a known member may be a replacement node on the other side of a partition.
        // Keep one dead member per such address, so that a minority cannot become a quorum.
        for (member, is_due) in gone.into_iter().skip(vacant.len()) {
            if is_due {
                self.forget_unlisted(member);
            }
        }

        self.drain();
    }

    /// The peers that count towards the quorum. Live peers come first, because one may have reused a dead
    /// peer's address. Dead peers follow by id, so that all nodes agree on their order. Peers that this node
    /// knows only from its disk come last.
    fn counted(&self) -> Vec<Counted> {
        let zone = &self.members.membership.me().meta.zone;
        let members = self.members.membership.members();
        let members = members.filter(|m| m.id != self.members.me && self.members.counts(m));
        let mut counted: Vec<Counted> = members
            .map(|m| Counted {
                id: m.id,
                name: Arc::clone(&m.name),
                address: m.address,
                state: m.state,
                is_in_own_zone: m.meta.zone == *zone,
            })
            .collect();
        counted.sort_by_key(|member| (member.state == State::Dead, member.id));

        for id in self.members.peers.unseen(&self.members.membership) {
            counted.extend(self.members.peers.remembered_as(id).map(|other| Counted {
                id,
                name: Arc::clone(&other.name),
                address: other.address,
                state: State::Dead,
                is_in_own_zone: false,
            }));
        }

        counted
    }

    fn forget_unlisted(&mut self, member: Counted) {
        let Counted {
            id, name, address, ..
        } = member;
        if self.members.membership.member(id).is_some() {
            self.members
                .membership
                .handle(self.members.now, membership::Input::Forget(id));
        } else {
            self.members.peers.forget(&name);
            self.needs_recount = true;
            self.effects.push_back(Effect::Members);
            self.effects
                .push_back(Effect::Forgotten(id, Arc::clone(&name)));
        }
        if !self.search.resolved.contains(&address) {
            self.search.join.retain(|other| *other != address);
        }
        let log_event = LogEvent::Unlisted { name, address };
        self.effects.push_back(Effect::Log(log_event));
    }
}
