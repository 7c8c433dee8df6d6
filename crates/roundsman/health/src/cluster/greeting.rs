//! Keeps separate clusters from merging by accident, by means of a [`Greeting`].
//!
//! At a join address where no member has ever responded, any cluster is accepted, so that nodes that started
//! separately can merge. At a former member's address, which may have been reused, only the same cluster is.
//! A node that is alone and has no established config accepts any cluster.

use std::net::SocketAddr;

use base::{Duration, NodeId};

use super::{Cluster, Effect, Greeting, LogEvent, Section};

/// If a node once had peers but is alone this long after boot, it is willing to join any cluster.
const LONG_ALONE: Duration = Duration::from_secs(10);
const GREETED_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of addresses of other clusters that are remembered, so that each is logged once.
const FOREIGN_MAX: usize = 64;
const OWN_MAX: usize = 16;

impl Cluster {
    /// The section that tells the node at `to` this cluster's id; `None` if a live member is known at `to`.
    pub(super) fn greeting(&self, to: SocketAddr) -> Option<Section> {
        let greeting = Greeting {
            cluster: self.revision.cluster_id,
            is_open: self.is_open_to(to),
            to,
        };
        (!self.search.live_addresses.contains_key(&to)).then_some(Section::Greeting(greeting))
    }

    fn is_open_to(&self, address: SocketAddr) -> bool {
        let is_alone = self.members.membership.living() == 1;
        let has_nothing = self.revision.cluster_size == 0;
        let is_long_alone = self.members.now.since(self.members.began()) >= LONG_ALONE;
        let has_lost_all = self.members.peers.has_had_peers() && is_long_alone;
        is_alone && (has_nothing || has_lost_all) || self.search.unmet.contains(&address)
    }

    /// Whether to process a packet, or drop it as coming from another cluster.
    pub(super) fn accepts_packet(
        &mut self,
        sender: NodeId,
        from: SocketAddr,
        sections: &[Section],
    ) -> bool {
        if self.members.membership.member(sender).is_some() {
            return true;
        }

        let greetings = sections.iter().find_map(|section| match section {
            Section::Greeting(greeting) => Some(*greeting),
            _ => None,
        });
        let (ours, Some(greeting)) = (self.revision.cluster_id, greetings) else {
            return true;
        };
        if ours == 0 || greeting.cluster == 0 || greeting.is_open {
            return true;
        }

        if greeting.cluster == ours {
            self.rejoin_through(from);
            return true;
        }
        if self.is_open_to(from) {
            return true;
        }

        if self.search.foreign_addresses.len() < FOREIGN_MAX
            && self.search.foreign_addresses.insert(from)
        {
            let log_event = LogEvent::Apart { at: from };
            self.effects.push_back(Effect::Log(log_event));
        }
        false
    }

    fn rejoin_through(&mut self, from: SocketAddr) {
        if self.members.now.since(self.search.greeted_at) >= GREETED_EVERY && !self.is_leaving {
            self.search.greeted_at = self.members.now;
            let join = membership::Input::Join(vec![from]);
            self.members.membership.handle(self.members.now, join);
        }
    }

    pub(super) fn handle_own_packet(&mut self, sections: &[Section]) {
        for section in sections {
            if let Section::Greeting(greeting) = section {
                self.search.join.retain(|address| *address != greeting.to);
                self.needs_recount |= self.search.unmet.remove(&greeting.to);
                if !self.search.own_addresses.contains(&greeting.to) {
                    if self.search.own_addresses.len() == OWN_MAX {
                        self.search.own_addresses.remove(0);
                    }
                    self.search.own_addresses.push(greeting.to);
                    self.effects.push_back(Effect::Members);
                }
            }
        }
        self.drain();
    }

    pub(super) fn update_live_address(&mut self, member: &membership::Member, is_live: bool) {
        if member.id == self.members.me {
            return;
        }
        if is_live {
            self.search.live_addresses.insert(member.address, member.id);
            if self.search.unmet.remove(&member.address) {
                self.members.peers.met_at(member.address);
            }
        } else if self.search.live_addresses.get(&member.address) == Some(&member.id) {
            self.search.live_addresses.remove(&member.address);
        }
    }
}
