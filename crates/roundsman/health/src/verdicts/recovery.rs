//! Decides whether a pass on this node is evidence that an outage is over.
//!
//! A shop may be unreachable from Europe only. If a node in America becomes its owner, the next
//! check passes and would wrongly end the outage. Such a pass is therefore inconclusive, and the
//! target is yielded until a node that saw the failure has it.

use std::sync::Arc;

use base::Slot;
use model::State;

use super::yields::Yields;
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

/// Returns why a pass on this node must not end the target's outage; `None` if the pass counts.
pub(super) fn outage_elsewhere(cx: &Context<'_>, yields: &Yields, slot: Slot) -> Option<Arc<str>> {
    // Most passes return here, before the stored status has to be read.
    let active = &cx.active[slot.index()];
    let is_up = active.counters.state == State::Up;
    if is_up || active.has_failed || cx.is_alone {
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

    let peers = peers_that_must_see_recovery(cx, yields, slot, &entry);
    if peers.is_empty() {
        return None;
    }
    let names = peers.join(", ");
    Some(format!("it passes here, but has failed from {names}").into())
}

/// Returns the peers to which this node leaves the end of an outage: the peers that saw the
/// failure and may check the target again.
///
/// The list is empty if this node saw the failure too, and so can judge the recovery itself.
fn peers_that_must_see_recovery<'a>(
    cx: &Context<'_>,
    yields: &Yields,
    slot: Slot,
    entry: &'a StatusEntry,
) -> Vec<&'a str> {
    let me = &cx.members().name;
    let observers = nodes_that_saw_failure(entry);
    if observers.contains(&me) {
        return Vec::new();
    }

    let votes = votes_in(entry);
    let has_voted_pass = votes.iter().any(|vote| vote.node == *me && saw_pass(vote));
    observers
        .into_iter()
        .filter(|name| is_worth_waiting_for(cx, yields, slot, name, has_voted_pass))
        .map(|name| &**name)
        .collect()
}

/// Whether to leave the end of an outage to the node `name`, which has seen the failure. `has_voted_pass`
/// is whether this node saw the target pass when it voted on the outage.
fn is_worth_waiting_for(
    cx: &Context<'_>,
    yields: &Yields,
    slot: Slot,
    name: &Arc<str>,
    has_voted_pass: bool,
) -> bool {
    let mut live_members = cx.cluster.ownership.members();
    if let Some(member) = live_members.find(|member| member.name == *name) {
        let is_in_target_zones = member.is_eligible(cx.zones_of(slot));
        return is_in_target_zones && !yields.has_yielded(name, cx.row(slot).name());
    }

    // Wait for a dead member while it may be rebooting. If this node has voted "pass", its
    // passes prove no recovery, so keep waiting until the member is removed.
    let absent_for = cx.now.since(cx.members().last_packet_or_start(name));
    let may_be_rebooting = absent_for < REBOOT;
    cx.members().is_known(name) && (may_be_rebooting || has_voted_pass)
}
