//! Keeps names unique among live members.
//!
//! A node that finds its name in use probes the other holder of the name. If the holder does not
//! answer, the node removes the holder and keeps the name. If the holder answers, one of the two
//! exits. A node that has verified that its name is unique wins against one that has not. Otherwise
//! the *senior* node wins: the one with the lower incarnation at startup (`born`), and then the
//! lower id. A node exits only after the winner has answered it.

use std::net::SocketAddr;

use base::{NodeId, Time, Way};

use crate::leave::Phase;
use crate::merge::Source;
use crate::message::Message;
use crate::probe::{Ack, Probe};
use crate::table::Record;
use crate::{Defect, Incarnation, Membership, Output, State};

/// Whether a live member may be stored under its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Admitted,
    Refused,
}

/// Whether `record` wins a tie for a name against `other`, because its process started first.
fn is_senior_to(record: &Record, other: &Record) -> bool {
    (record.born, record.member.id) < (other.born, other.member.id)
}

impl Membership {
    /// Decides whether the live member `newcomer` may use its name, and if so removes all other
    /// members with that name. `sender` and `source` say how the update about the newcomer arrived.
    pub(crate) fn admit_name(
        &mut self,
        now: Time,
        newcomer: &Record,
        sender: NodeId,
        source: Source,
    ) -> Admission {
        let member = &newcomer.member;
        if Defect::SharedNames.is_in(self.config.defect) {
            return Admission::Admitted;
        }

        if let Some(holder) = self.other_living_named(&member.name, member.id) {
            // This node gives up its own name only after it has reached the newcomer itself.
            if holder.member.id == self.config.me.id {
                self.on_name_conflict(now, newcomer);
                return Admission::Refused;
            }

            // The member that started first gets the name, but a node cannot take a live member's
            // name through its own join request.
            let is_own_join_request = source == Source::Join && sender == member.id;
            let takes_name = is_senior_to(newcomer, holder) && !is_own_join_request;
            if !takes_name {
                self.counters.names_refused += 1;
                return Admission::Refused;
            }
            self.remove_member(now, holder.member.id, holder.member.incarnation);
        }

        // Members that have died or left stay in the table for a while. Remove those that had this
        // name, so that it refers only to the newcomer.
        for (id, incarnation) in self.dead_or_left_namesakes(member) {
            self.remove_member(now, id, incarnation);
        }
        Admission::Admitted
    }

    /// Handles another member that has this node's name. The node that may lose the name probes the
    /// other one, to find out whether that one is running.
    fn on_name_conflict(&mut self, now: Time, other: &Record) {
        let member = &other.member;
        if member.address == self.config.me.address {
            // The other member's address now belongs to this node, so that member cannot be running.
            self.take_over_name(now, member.id, member.incarnation);
            return;
        }

        let other_started_first = (other.born, member.id) < (self.born(), self.config.me.id);
        let may_lose_name = other_started_first || !self.is_name_verified;
        if may_lose_name {
            self.probe_name_holder(now, other);
        } else {
            self.defend_name(now, member.address);
        }
    }

    /// Sends this node's record to the node at `rival`, so that it notices that its name is taken.
    fn defend_name(&mut self, now: Time, rival: SocketAddr) {
        self.counters.names_refused += 1;
        let own_claim = self.claim_about(now, self.config.me.id);
        self.send(
            now,
            rival,
            Way::Datagram,
            &Message::Gossip,
            own_claim.as_slice(),
        );
    }

    /// Makes this node exit if it loses its name to the node that has just answered `probe`. The
    /// loser stops answering, so at most one of the two exits.
    pub(crate) fn resolve_name_conflict(&mut self, now: Time, probe: &Probe, ack: Ack) {
        if self.phase.is_running() && !self.wins_name(probe, ack) {
            self.give_up_name(now, probe);
        }
    }

    /// Whether this node keeps its name against the node that has answered `probe`. A node that has
    /// verified that its name is unique wins. If both or neither have, the first to start wins.
    fn wins_name(&self, probe: &Probe, ack: Ack) -> bool {
        let is_tie = self.is_name_verified == ack.is_name_verified;
        if is_tie {
            (self.born(), self.config.me.id) < (probe.born, probe.target)
        } else {
            self.is_name_verified
        }
    }

    /// Leaves the cluster, and reports that the target of `probe` holds this node's name.
    fn give_up_name(&mut self, now: Time, probe: &Probe) {
        // Gossip the leave before the phase changes, because a refused node no longer flushes its gossip.
        self.config.me.state = State::Left;
        self.announce_change();
        self.flush_gossip(now);

        self.phase = Phase::Refused;
        self.outputs.push_back(Output::Refused {
            name: self.config.me.name.clone(),
            holder: probe.target,
            at: probe.address,
        });
    }

    /// Takes over the name after its other holder failed to respond.
    pub(crate) fn take_over_name(&mut self, now: Time, id: NodeId, incarnation: Incarnation) {
        self.is_name_verified = true;
        self.remove_member(now, id, incarnation);
        self.gossip
            .add(self.config.me.id, self.table.living_count());
    }

    /// Records that this node's name is unique, unless another node with that name is still being probed.
    pub(crate) fn mark_name_verified(&mut self) {
        if !self.is_resolving_name_conflict() {
            self.is_name_verified = true;
        }
    }
}
