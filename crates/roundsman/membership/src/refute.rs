//! Refutes wrong claims about this node, and announces changes of its own state.
//!
//! A member that is wrongly suspected or declared dead recovers in four steps:
//!
//! 1. It receives the claim about itself. Besides gossip and table syncs, pings to it and most direct
//!    acks to its pings carry the claim ([`Membership::claim_to_refute`]). Dead members are still pinged
//!    ([`Membership::recontact`]), so the claim also reaches them.
//! 2. It raises its incarnation above that of the claim ([`Membership::refute`]). No other node may do that.
//! 3. It gossips that it is alive at the new incarnation ([`Membership::announce`]). If the claim came in a
//!    ping, the ack carries this refutation too ([`Membership::on_ping`]).
//! 4. Each peer replaces its record, because a higher incarnation outranks any state, and gossips the new
//!    record in turn ([`Membership::merge`]). The new record has no suspicion, so the pending timeout does
//!    nothing ([`Membership::suspicion_timed_out`]).
//!
//! An ack alone does not end a suspicion. At the same incarnation, "suspect" and "dead" outrank "alive".

use crate::message::{Claim, MAX_INCARNATION, MAX_ZONE};
use crate::table::Record;
use crate::{Defect, Incarnation, Membership, Meta};

impl Membership {
    /// Corrects a wrong claim about this node. For example, it answers "suspect at incarnation 4"
    /// by announcing "alive at incarnation 5".
    pub(crate) fn refute(&mut self, claim: &Claim) {
        if Defect::NoRefutation.is_in(self.config.defect) {
            return;
        }

        let me = &self.config.me;
        let is_correct = matches!(claim, Claim::About { member, .. } if member == me);
        if is_correct || !self.phase.is_running() {
            return;
        }

        let (claimed_incarnation, _state) = claim.rank();
        let is_current = claimed_incarnation >= me.incarnation;
        let is_accusation = !claim.says_alive();
        if is_current {
            self.outrank(claim);
        } else if is_accusation {
            // The sender has missed this node's newer incarnation, so gossip it again.
            self.gossip.add(me.id, self.table.living_count());
        }
    }

    /// Overrides a claim about this node by announcing a higher incarnation. The claim is either an
    /// accusation, or says that this node is alive but has a wrong detail, such as the address.
    fn outrank(&mut self, claim: &Claim) {
        let (claimed_incarnation, _state) = claim.rank();

        // Peers would reject an incarnation above the maximum.
        if claimed_incarnation.0 >= MAX_INCARNATION {
            self.counters.malformed += 1;
            return;
        }

        let is_accusation = !claim.says_alive();
        if is_accusation {
            self.counters.refutations += 1;
            // Being suspected suggests that this node is slow, as in Lifeguard.
            self.awareness.worsen(1);
        }

        self.announce(Incarnation(claimed_incarnation.0 + 1));
    }

    /// This node's first incarnation since it started.
    pub(crate) fn born(&self) -> Incarnation {
        let me = &self.config.me;
        self.table.get(me.id).map_or(me.incarnation, |own| own.born)
    }

    /// Raises this node's incarnation by 1, or to `at_least` if that is higher, and gossips this node's state.
    pub(crate) fn announce(&mut self, at_least: Incarnation) {
        let me = &mut self.config.me;
        let next = Incarnation(me.incarnation.0 + 1);
        me.incarnation = next.max(at_least);
        let record = Record::new(me.clone(), self.born());

        // Gossip a refutation the full number of times, even while a large table sync is being merged.
        let was_merging_large_sync =
            std::mem::replace(&mut self.gossip.is_merging_large_sync, false);
        self.store_and_gossip(record);
        self.gossip.is_merging_large_sync = was_merging_large_sync;
    }

    /// Raises this node's incarnation by 1, so that its changed state outranks what its peers have stored,
    /// and gossips that state.
    pub(crate) fn announce_change(&mut self) {
        self.announce(self.config.me.incarnation);
    }

    /// Changes this node's metadata, unless the zone is too long.
    pub(crate) fn describe(&mut self, mut meta: Meta) {
        if meta.zone.len() > MAX_ZONE {
            self.counters.wishes_refused += 1;
            return;
        }

        meta.weight = meta.weight.clamp(1, 1_000);
        if self.config.me.meta != meta {
            self.config.me.meta = meta;
            self.announce_change_if_running();
        }
    }

    pub(crate) fn move_to(&mut self, address: std::net::SocketAddr) {
        if self.config.me.address != address {
            self.config.me.address = address;
            self.announce_change_if_running();
        }
    }

    fn announce_change_if_running(&mut self) {
        if self.phase.is_running() {
            self.announce_change();
        }
    }
}
