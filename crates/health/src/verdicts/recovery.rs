//! Decides whether a pass on this node is evidence that an outage is over.
//!
//! A target may fail from some nodes only. A new owner that has never seen it fail would wrongly end the
//! outage. Its passes are therefore inconclusive, and it yields the target to a node that saw the failure.

use std::sync::Arc;

use base::Slot;
use model::State;

use super::Verdicts;
use crate::context::Context;
use crate::timing::REBOOT;

impl Verdicts {
    /// If only other nodes have seen the target's outage, returns a message that explains why a pass here
    /// does not count. `None` means that the pass counts.
    pub(super) fn outage_elsewhere(&self, cx: &Context<'_>, slot: Slot) -> Option<Arc<str>> {
        let active = &cx.active[slot.index()];
        if active.counters.state == State::Up || active.has_failed || cx.is_alone {
            return None;
        }
        let row = cx.row(slot);
        if !row.is_outage() {
            return None;
        }

        let entry = row.entry();
        // A push target looks the same from every node, so a pass on any node ends its outage. Any pass also
        // ends an outage that one node of a two-node cluster declared without the other node's vote.
        if row.definition().probe.is_push() || entry.sole_voter().is_some() {
            return None;
        }

        let votes = entry.votes.as_ref().map_or(&[][..], |stored| &stored.votes);
        // Too few voters confirmed this outage, but none saw the target pass. Nothing then suggests that the
        // target fails from only some nodes, so a pass on this node proves the recovery.
        if row.state() != State::Down && !votes.iter().any(|vote| vote.passed == Some(true)) {
            return None;
        }

        // Without votes, the status's writer saw the failure, unless it only chose among concurrent writes.
        let me = &cx.members().name;
        let voters = votes.iter().filter(|vote| vote.passed == Some(false));
        let writer = (votes.is_empty() && !entry.is_chosen).then_some(&entry.by);
        let mut failed = Vec::from_iter(voters.map(|vote| &vote.node).chain(writer));
        if failed.contains(&me) {
            return None;
        }

        // Only the nodes that saw the failure (`failed`) may end the outage.
        let has_voted_pass = votes
            .iter()
            .any(|vote| vote.node == *me && vote.passed == Some(true));
        failed.retain(|name| self.is_worth_waiting_for(cx, slot, name, has_voted_pass));

        let names = Vec::from_iter(failed.into_iter().map(|name| &**name)).join(", ");
        (!names.is_empty()).then(|| format!("it passes here, but has failed from {names}").into())
    }

    /// Whether to leave the end of an outage to the named node, because it can check the target or may be
    /// restarting. If this node voted "passed" during the outage (`has_voted_pass`), another pass here proves
    /// no recovery, so it waits even for a dead node.
    fn is_worth_waiting_for(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        name: &Arc<str>,
        has_voted_pass: bool,
    ) -> bool {
        let mut members = cx.cluster.ownership.members();
        if let Some(member) = members.find(|member| member.name == *name) {
            return member.is_eligible(cx.zones_of(slot))
                && !self.yields.has_yielded(name, cx.row(slot).name());
        }

        let absence = cx.now.since(cx.members().last_packet_or_start(name));
        (has_voted_pass || absence < REBOOT) && cx.members().is_known(name)
    }
}
