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
        let me = &cx.members().name;
        if !row.is_outage() {
            return None;
        }
        let entry = row.entry();
        // A push target looks the same from every node, so a pass on any node ends its outage. Any pass also
        // ends an outage that one node of a two-node cluster declared without the other node's vote.
        if row.definition().probe.is_push() || entry.sole_voter().is_some() {
            return None;
        }
        let votes = entry.votes.as_ref().map_or(&[][..], |it| &it.votes);
        // Too few voters confirmed this outage, but none saw the target pass. Nothing then suggests that the
        // target fails from only some nodes, so a pass on this node proves the recovery.
        if row.state() != State::Down && !votes.iter().any(|it| it.passed == Some(true)) {
            return None;
        }
        let voters = votes.iter().filter(|it| it.passed == Some(false));
        let writer = (votes.is_empty() && !entry.is_chosen).then_some(&entry.by);
        let mut failed = Vec::from_iter(voters.map(|it| &it.node).chain(writer));
        if failed.contains(&me) {
            return None;
        }
        // Only the nodes that saw the failure (`failed`) may end the outage. Wait for those that can check
        // the target or may be restarting. If this node voted "passed" during the outage, another pass here
        // proves no recovery, so wait even for dead nodes.
        let has_passed = (votes.iter()).any(|it| it.node == *me && it.passed == Some(true));
        failed.retain(|name| {
            let mut members = cx.cluster.ownership.members();
            match members.find(|it| it.name == **name) {
                Some(member) => {
                    member.is_eligible(cx.zones_of(slot))
                        && !self.yields.has_yielded(name, row.name())
                }
                None => {
                    let absence = cx.now.since(cx.members().last_packet_or_start(name));
                    (has_passed || absence < REBOOT) && cx.members().is_known(name)
                }
            }
        });
        let names = Vec::from_iter(failed.into_iter().map(|name| &**name)).join(", ");
        (!names.is_empty()).then(|| format!("it passes here, but has failed from {names}").into())
    }
}
