//! Collects the sections for each peer, and packs them into packets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{NodeId, Slot, Way};

use super::packet::{PAYLOAD_MAX, pack};
use super::{Cluster, Section, Streak};

#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    /// The nodes that send notifications, and those that would replace them.
    pub(crate) senders: BTreeSet<Arc<str>>,
    outbox: BTreeMap<SocketAddr, Vec<u8>>,
    sends: VecDeque<(SocketAddr, Way, Vec<u8>)>,
    /// The source address of the datagram that is being handled, and the address that its sender advertises.
    /// They differ if NAT has rewritten the source. A reply over TCP must go to the advertised address.
    pub(super) rewritten: Option<(SocketAddr, SocketAddr)>,
    /// The first address seen for each member. Used only when a test injects `Defect::FormerAddress`.
    pub(super) former: BTreeMap<Arc<str>, SocketAddr>,
}

impl Cluster {
    /// The next packet to send; drain until `None`, after the effects.
    pub(crate) fn send(&mut self) -> Option<(SocketAddr, Way, Vec<u8>)> {
        if let Some(first) = self.outgoing.sends.pop_front() {
            return Some(first);
        }
        let (to, sections) = self.outgoing.outbox.pop_first()?;
        Some((to, Way::Datagram, pack(self.members.me, &sections)))
    }

    pub(crate) fn send_section(&mut self, to: NodeId, section: &Section) {
        if let Some(address) = self.address_of(to) {
            self.put(address, Way::Datagram, section);
        }
    }

    /// Like [`Self::send_section`], but uses a stream if the section does not fit a datagram.
    pub(crate) fn send_any_size(&mut self, to: NodeId, section: &Section) {
        if let Some(address) = self.address_of(to) {
            let is_long = section.encode().len() > PAYLOAD_MAX;
            let way = if is_long { Way::Stream } else { Way::Datagram };
            self.put(address, way, section);
        }
    }

    pub(super) fn address_of(&self, id: NodeId) -> Option<SocketAddr> {
        let member = self.members.membership.member(id)?;
        let former = self.outgoing.former.get(&member.name);
        Some(former.copied().unwrap_or(member.address))
    }

    pub(super) fn put(&mut self, to: SocketAddr, way: Way, section: &Section) {
        self.put_encoded(to, way, section.encode());
    }

    pub(super) fn put_encoded(&mut self, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        if way == Way::Stream {
            self.outgoing
                .sends
                .push_back((to, way, pack(self.members.me, &bytes)));
            return;
        }
        // Sections for one peer are collected, so that they share a datagram.
        let waiting = self.outgoing.outbox.entry(to).or_default();
        if !waiting.is_empty() && waiting.len() + bytes.len() > PAYLOAD_MAX {
            let full = std::mem::take(waiting);
            self.outgoing
                .sends
                .push_back((to, way, pack(self.members.me, &full)));
        }
        self.outgoing.outbox.entry(to).or_default().extend(bytes);
    }

    /// Sends a target's streak to its owner and standbys, and with `to_senders` to the nodes that send
    /// alerts.
    pub(crate) fn send_streak(&mut self, slot: Slot, streak: &Streak, to_senders: bool) {
        let standbys = self.ownership.owners(slot).map(|it| &it.name);
        let others = standbys.chain(self.outgoing.senders.iter().filter(|_| to_senders));
        let others = others.filter(|name| **name != self.members.name);
        for id in BTreeSet::from_iter(others.filter_map(|name| self.members.living(name))) {
            self.send_section(id, &Section::Streak(streak.clone()));
        }
    }

    /// Sends a target's streak to the owner of its `dependency`, unless that node gets it as a standby.
    pub(crate) fn send_dependent_streak(&mut self, slot: Slot, streak: &Streak, dependency: Slot) {
        let Some(owner) = self.ownership.owners(dependency).next() else {
            return;
        };
        let has_it = owner.name == self.members.name
            || self.ownership.owners(slot).any(|it| it.name == owner.name);
        if !has_it && let Some(id) = self.members.living(&owner.name) {
            self.send_section(id, &Section::Streak(streak.clone()));
        }
    }

    pub(crate) fn repeat_streak(&mut self, slot: Slot, streak: Streak, to: NodeId) {
        let is_it = |it: &ownership::Member| self.members.living(&it.name) == Some(to);
        if self.ownership.owners(slot).any(is_it) {
            self.send_section(to, &Section::Streak(streak));
        }
    }
}
