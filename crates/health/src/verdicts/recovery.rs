//! Decides whether a pass on this node is evidence that an outage is over.
//!
//! A target may fail from some places only. A new owner that has never seen it fail would wrongly end the
//! outage, so that owner's passes are inconclusive, and it yields the target to a node that saw the failure.

use std::sync::Arc;

use base::{Duration, Slot};

use super::Verdicts;
use crate::context::Context;
use crate::status::State;

/// A node that has been absent for less than this may be restarting, together with its machine.
const RESTART_MAX: Duration = Duration::from_mins(2);

impl Verdicts {
    /// Why a pass on this node does not count, if only other nodes have seen the target's outage.
    pub(super) fn outage_elsewhere(&self, cx: &Context<'_>, slot: Slot) -> Option<Arc<str>> {
        let active = &cx.active[slot.index()];
        if active.counters.state == State::Up || active.has_failed || cx.is_alone {
            return None;
        }
        let (row, me) = (cx.row(slot), &cx.cluster.name);
        if !row.is_outage() {
            return None;
        }
        let entry = row.entry();
        // Push targets look the same from every node. If one node of a two-node cluster declared the target
        // down alone, the other's check must count.
        if row.definition().probe.is_push() || entry.sole_voter().is_some() {
            return None;
        }
        let votes = entry.votes.as_ref().map_or(&[][..], |it| &it.votes);
        // If the failure is unconfirmed for lack of votes, this pass is the missing vote.
        if row.state() != State::Down && !votes.iter().any(|it| it.passed == Some(true)) {
            return None;
        }
        let voters = votes.iter().filter(|it| it.passed == Some(false));
        let writer = (votes.is_empty() && !entry.is_chosen).then_some(&entry.by);
        let mut failed = Vec::from_iter(voters.map(|it| &it.node).chain(writer));
        if failed.contains(&me) {
            return None;
        }
        // If this node saw the target pass during the outage, another pass here proves no recovery, even if
        // the nodes that saw it fail have died.
        let has_passed = (votes.iter()).any(|it| it.node == *me && it.passed == Some(true));
        failed.retain(|name| {
            let mut members = cx.cluster.ownership.members();
            match members.find(|it| it.name == **name) {
                Some(member) => {
                    member.is_eligible(cx.zones_of(slot))
                        && !self.yields.has_yielded(name, row.name())
                }
                None => {
                    let absence = cx.now.since(cx.cluster.last_packet_or_start(name));
                    (has_passed || absence < RESTART_MAX) && cx.cluster.is_known(name)
                }
            }
        });
        let names = Vec::from_iter(failed.into_iter().map(|name| &**name)).join(", ");
        (!names.is_empty()).then(|| format!("it passes here, but has failed from {names}").into())
    }
}
