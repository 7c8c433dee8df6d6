//! Refutes wrong claims about this node, and announces changes of its own state.

use crate::message::{Claim, Rank};
use crate::table::Record;
use crate::{Defect, Incarnation, Membership, Meta, State};

impl Membership {
    /// Refutes a wrong update about this node by announcing a higher incarnation than the update's.
    pub(crate) fn refute(&mut self, claim: &Claim) {
        if Defect::NoRefutation.is_in(self.config.defect) || !self.phase.is_running() {
            return;
        }
        let me = &self.config.me;
        let claimed: Rank = claim.rank();
        let same = matches!(claim, Claim::About { member, .. } if member == me);
        if same || claimed < (me.incarnation, State::Alive as u8) {
            // The claim is correct or outdated. An outdated accusation shows that the sender has missed this
            // node's refutation, so gossip this node's state again.
            if !same && claimed.1 != State::Alive as u8 {
                self.gossip.add(me.id, self.table.size());
            }
            return;
        }
        // Refuting this claim would need an incarnation above the maximum, which peers reject. Ignore it.
        if claimed.0.0 >= crate::message::MAX_INCARNATION {
            self.counters.malformed += 1;
            return;
        }
        if claimed.1 != State::Alive as u8 {
            self.counters.refutations += 1;
            // Being suspected suggests that this node is slow, so worsen its health score, as in Lifeguard.
            self.awareness.worse(1);
        }
        let higher = Incarnation(claimed.0.0 + 1);
        self.announce(higher);
    }

    /// This node's first incarnation since it started.
    pub(crate) fn born(&self) -> Incarnation {
        let me = &self.config.me;
        self.table.get(me.id).map_or(me.incarnation, |own| own.born)
    }

    /// Sets this node's incarnation to `incarnation` or the current one plus 1, whichever is higher, and
    /// gossips it.
    pub(crate) fn announce(&mut self, incarnation: Incarnation) {
        let me = &mut self.config.me;
        me.incarnation = incarnation.max(Incarnation(me.incarnation.0 + 1));
        let record = Record::new(me.clone(), self.born());
        // Gossip a refutation the full number of times, even while a large table sync is being merged.
        let in_bulk = std::mem::take(&mut self.gossip.in_bulk);
        self.update(record, true);
        self.gossip.in_bulk = in_bulk;
    }

    pub(crate) fn describe(&mut self, mut meta: Meta) {
        if meta.zone.len() > crate::message::MAX_ZONE {
            self.counters.wishes_refused += 1;
            return;
        }
        meta.weight = meta.weight.clamp(1, 1_000);
        if self.config.me.meta != meta {
            self.config.me.meta = meta;
            self.announce_next();
        }
    }

    pub(crate) fn move_to(&mut self, address: std::net::SocketAddr) {
        if self.config.me.address != address {
            self.config.me.address = address;
            self.announce_next();
        }
    }

    fn announce_next(&mut self) {
        if self.phase.is_running() {
            self.announce(self.config.me.incarnation);
        }
    }
}
