//! Keeps names unique among live members.
//!
//! A node that finds its name in use probes the other holder of the name. If the holder does not answer, the
//! node removes the holder and keeps the name. If the holder answers, one of the two exits. A node that has
//! verified that its name is unique is *settled*, and wins against an unsettled node. Ties go to the lower
//! incarnation at startup, then to the lower id. A node exits only after the winner has answered it.

use base::{NodeId, Time, Way};

use crate::leave::Phase;
use crate::message::Message;
use crate::probe::Probe;
use crate::table::Record;
use crate::{Defect, Incarnation, Membership, Output, State};

impl Membership {
    /// Returns whether the live member `newcomer` may use its name, and if so removes other members with that
    /// name. `is_joining` means that the update came in the newcomer's own join request.
    pub(crate) fn admit_name(&mut self, now: Time, newcomer: &Record, is_joining: bool) -> bool {
        let member = &newcomer.member;
        if Defect::SharedNames.is_in(self.config.defect) {
            return true;
        }

        if let Some(holder) = self.living_named(&member.name, member.id) {
            let holder_id = holder.member.id;
            let incarnation = holder.member.incarnation;
            let is_senior = (newcomer.born, member.id) < (holder.born, holder_id);
            if holder_id == self.config.me.id {
                self.on_name_conflict(now, newcomer, is_senior);
                return false;
            }

            // A joining node never takes a live member's name, even if it seems to have started earlier.
            if !is_senior || is_joining {
                self.counters.names_refused += 1;
                return false;
            }
            self.tombstone_member(now, holder_id, incarnation, 0);
        }

        for (id, incarnation) in self.gone_named(member) {
            self.tombstone_member(now, id, incarnation, 0);
        }
        true
    }

    /// Handles another member that has this node's name. `is_senior` means that the other one started first.
    fn on_name_conflict(&mut self, now: Time, other: &Record, is_senior: bool) {
        let member = &other.member;
        if member.address == self.config.me.address {
            // The other member's address now belongs to this node, so that member cannot be running.
            self.take_over_name(now, member.id, member.incarnation);
            return;
        }

        let may_lose_name = is_senior || !self.is_name_verified;
        if may_lose_name {
            self.probe_name_holder(now, other);
            return;
        }

        // Send this node's record to the other one, so that it notices the conflict and probes this node.
        self.counters.names_refused += 1;
        let own_claim = self.claim_about(now, self.config.me.id);
        self.send(
            now,
            member.address,
            Way::Datagram,
            &Message::Gossip,
            own_claim.as_slice(),
        );
    }

    /// Decides which of two nodes with the same name exits, after the other one has answered a probe.
    ///
    /// A node that has verified that its name is unique (is *settled*) wins against one that has not. In a tie,
    /// the node that started first wins. The loser stops answering, so at most one of the two exits.
    pub(crate) fn resolve_name_conflict(
        &mut self,
        now: Time,
        probe: &Probe,
        is_other_verified: bool,
    ) {
        let me = &self.config.me;
        let keeps_name = if self.is_name_verified == is_other_verified {
            (self.born(), me.id) < (probe.born, probe.target)
        } else {
            self.is_name_verified
        };
        if keeps_name || !self.phase.is_running() {
            return;
        }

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
        self.tombstone_member(now, id, incarnation, 0);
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
