//! Decides whether a pass on this node is evidence that an outage is over.
//!
//! A target may fail from some nodes only, such as a shop that is unreachable from Europe. If a
//! node in America becomes its *owner*, the node that checks it, the next check passes and would
//! wrongly end the outage. Such a pass is therefore *inconclusive*: it counts as neither a pass nor
//! a failure. The node then *yields* the target, which passes it on to the next node, until an
//! *observer* has it: a node that saw the failure.
//!
//! An *outage* is the state `down`, or `unknown` because too few nodes have confirmed a failure (an
//! *unconfirmed* outage). The *votes* in its status are the results of the nodes that were asked to
//! confirm it.

use std::sync::Arc;

use base::Slot;
use model::State;

use super::Verdicts;
use crate::cluster::Vote;
use crate::context::Context;
use crate::targets::{Row, StatusEntry};
use crate::timing::REBOOT;

fn votes_in(entry: &StatusEntry) -> &[Vote] {
    entry.votes.as_ref().map_or(&[], |stored| &stored.votes)
}

fn saw_pass(vote: &Vote) -> bool {
    vote.passed == Some(true)
}

/// The nodes that saw the failure behind a status: its voters, or its writer if there was no vote.
fn nodes_that_saw_failure(entry: &StatusEntry) -> Vec<&Arc<str>> {
    let votes = votes_in(entry);
    // `is_chosen` marks a status that was only rewritten to resolve concurrent writes. The node in
    // `by` may then have seen nothing itself.
    if votes.is_empty() && !entry.is_chosen {
        return vec![&entry.by];
    }
    let failures = votes.iter().filter(|vote| vote.passed == Some(false));
    failures.map(|vote| &vote.node).collect()
}

/// Whether a pass on any node ends the outage in `row`, because nothing suggests that the target
/// fails from only some nodes. `entry` is the row's stored status.
fn can_any_node_end_outage(row: &Row, entry: &StatusEntry) -> bool {
    // A push target looks the same from every node.
    if row.definition().probe.is_push() {
        return true;
    }

    // One node of a two-node cluster has declared the outage without the vote of the other, so no
    // vote shows that the two see the target differently.
    if entry.sole_voter().is_some() {
        return true;
    }

    // The outage is unconfirmed for lack of votes, and not because a voter has disagreed.
    let is_unconfirmed = row.state() != State::Down;
    is_unconfirmed && !votes_in(entry).iter().any(saw_pass)
}

impl Verdicts {
    /// Decides whether a pass on this node must be ignored, because only other nodes have seen the target's
    /// outage. If so, returns a message that names them. `None` means that the pass counts.
    pub(super) fn outage_elsewhere(&self, cx: &Context<'_>, slot: Slot) -> Option<Arc<str>> {
        // The pass counts if the target is up, if one of this node's own checks has seen the
        // failure, or if there are no other nodes. These tests need no stored status, and cover
        // most passes.
        let active = &cx.active[slot.index()];
        if active.counters.state == State::Up || active.has_failed || cx.is_alone {
            return None;
        }
        // A target that is not up need not have an outage. It may be new, for example.
        let row = cx.row(slot);
        if !row.is_outage() {
            return None;
        }

        let entry = row.entry();
        if can_any_node_end_outage(row, &entry) {
            return None;
        }

        // Otherwise only the nodes that saw the failure may end the outage. This node can be one of
        // them although `has_failed` is not set: as a voter, or from before its restart.
        let me = &cx.members().name;
        let mut observers = nodes_that_saw_failure(&entry);
        if observers.contains(&me) {
            return None;
        }

        // If none of them can be expected to check the target again, the pass counts after all. The
        // outage could otherwise never end. But if the target passed here even during the outage,
        // another pass proves little, so this node then waits longer for a dead observer.
        let votes = votes_in(&entry);
        let has_voted_pass = votes.iter().any(|vote| vote.node == *me && saw_pass(vote));
        observers.retain(|name| self.is_worth_waiting_for(cx, slot, name, has_voted_pass));
        let names = Vec::from_iter(observers.into_iter().map(|name| &**name)).join(", ");
        if names.is_empty() {
            return None;
        }
        Some(format!("it passes here, but has failed from {names}").into())
    }

    /// Whether to leave the end of an outage to the node `name`, which has seen the failure. `has_voted_pass`
    /// is whether this node saw the target pass when it voted on the outage.
    fn is_worth_waiting_for(
        &self,
        cx: &Context<'_>,
        slot: Slot,
        name: &Arc<str>,
        has_voted_pass: bool,
    ) -> bool {
        // Wait for a live node if it can check the target.
        let mut live_members = cx.cluster.ownership.members();
        if let Some(member) = live_members.find(|member| member.name == *name) {
            let is_in_target_zones = member.is_eligible(cx.zones_of(slot));
            return is_in_target_zones && !self.yields.has_yielded(name, cx.row(slot).name());
        }

        // Wait for a dead member while it may be rebooting. If the target passed here even during the outage,
        // another pass proves no recovery, so wait for as long as the node is a member.
        let absent_for = cx.now.since(cx.members().last_packet_or_start(name));
        let may_be_rebooting = absent_for < REBOOT;
        cx.members().is_known(name) && (may_be_rebooting || has_voted_pass)
    }
}
