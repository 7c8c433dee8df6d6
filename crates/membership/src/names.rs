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
    /// name. `joins` means that the update came in the newcomer's own join request.
    pub(crate) fn admit_name(&mut self, now: Time, newcomer: &Record, joins: bool) -> bool {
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
            if !is_senior || joins {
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
        let id = member.id;
        let address = member.address;
        let incarnation = member.incarnation;
        if address == self.config.me.address {
            // The other member's address now belongs to this node, so that member cannot be running.
            self.name_is_free(now, id, incarnation);
            return;
        }
        if is_senior || !self.is_settled {
            self.probe_name_holder(now, other);
        } else {
            self.counters.names_refused += 1;
            let mine = self.claim_on(now, self.config.me.id);
            self.send(
                now,
                address,
                Way::Datagram,
                &Message::Gossip,
                mine.as_slice(),
            );
        }
    }

    /// Decides which of two nodes with the same name exits, after the other one has answered a probe.
    ///
    /// A node that has verified that its name is unique (`settled`) wins against one that has not. In a tie,
    /// the node that started first wins. The loser stops answering, so at most one of the two exits.
    pub(crate) fn resolve_name_conflict(&mut self, now: Time, probe: &Probe, settled: bool) {
        let me = &self.config.me;

        let stays = if self.is_settled == settled {
            (self.born(), me.id) < (probe.born, probe.target)
        } else {
            self.is_settled
        };
        if stays || !self.phase.is_running() {
            return;
        }
        let name = me.name.clone();
        self.config.me.state = State::Left;
        self.announce(Incarnation(0));
        self.flush_gossip(now);
        self.phase = Phase::Refused;
        let holder = probe.target;
        let at = probe.address;
        self.outputs.push_back(Output::Refused { name, holder, at });
    }

    /// Takes over the name after its other holder failed to respond.
    pub(crate) fn name_is_free(&mut self, now: Time, id: NodeId, incarnation: Incarnation) {
        self.is_settled = true;
        self.tombstone_member(now, id, incarnation, 0);
        self.gossip.add(self.config.me.id, self.table.size());
    }

    /// Records that this node's name is unique, unless another node with that name is still being probed.
    pub(crate) fn settle(&mut self) {
        self.is_settled |= !self.is_resolving_name_conflict();
    }
}
