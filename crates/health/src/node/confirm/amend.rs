//! Keeps the votes of a stored status current: adds late votes and clears `contested`.
//!
//! An amendment rewrites the status with the same transition number, so it causes no event and
//! loses against any concurrent transition.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Slot, Wall};

use super::{Node, Role, age_of};
use crate::cluster::{VoteReply, VoteRound};
use crate::fleet::Votes;
use crate::outcome::Finding;
use crate::status_entry::StatusEntry;

/// The most ruled rounds that accept late votes; the oldest is dropped first. A voter queues no
/// more requests than this.
const INCOMPLETE_MAX: usize = 10_000;

/// The statuses that may need an amendment. Slots are reused, so each entry is verified against the
/// store before it is used.
#[derive(Debug, Default)]
pub(super) struct Amendments {
    /// Derived from the store on every node, so that it survives restarts and takeovers.
    contested: BTreeSet<Slot>,
    /// Rounds that were ruled with votes missing, by id, and the status that they belong to.
    incomplete: BTreeMap<u64, (Slot, (u32, Wall, u8))>,
    /// Late votes that wait for their status to reach the disk, and with it the store.
    parked: BTreeMap<Slot, BTreeMap<NodeId, VoteReply>>,
    unparked: Vec<(NodeId, VoteReply)>,
}

impl Amendments {
    /// Records that a target's stored status has changed.
    pub(super) fn track(&mut self, slot: Slot, entry: &StatusEntry) {
        self.unparked
            .extend(self.parked.remove(&slot).into_iter().flatten());
        if is_contested(entry) {
            self.contested.insert(slot);
        } else {
            self.contested.remove(&slot);
        }
    }
}

fn is_contested(entry: &StatusEntry) -> bool {
    entry.votes.as_ref().is_some_and(|votes| votes.contested)
}

impl Node {
    /// Drops the votes of a contested target whose check has passed: the owner agrees again.
    pub(super) fn clear_contested(&mut self, slot: Slot) {
        if !self.verdicts.amendments.contested.contains(&slot) || !self.owns(slot) {
            return;
        }
        if let Some(entry) = self.amendable(slot).filter(is_contested) {
            self.write_entry(slot, entry.status, None);
        }
    }

    /// Remembers a round that has just been ruled if some of its votes are missing.
    pub(super) fn expect_late_votes(&mut self, round: &VoteRound) {
        if round.voters.values().all(Option::is_some) {
            return;
        }
        let status = age_of(&self.newest(round.slot));
        let incomplete = &mut self.verdicts.amendments.incomplete;
        incomplete.insert(round.id, (round.slot, status));
        if incomplete.len() > INCOMPLETE_MAX {
            incomplete.pop_first();
        }
    }

    /// Stores the votes that have arrived after their round's ruling.
    pub(super) fn add_late_votes(&mut self) {
        let unparked = &mut self.verdicts.amendments.unparked;
        self.cluster.vote_rounds.received.append(unparked);
        while let Some((from, reply)) = self.cluster.vote_rounds.received.pop() {
            self.add_late_vote(from, &reply);
        }
    }

    fn add_late_vote(&mut self, from: NodeId, reply: &VoteReply) -> Option<()> {
        let passed = match reply.finding {
            Finding::Passed => true,
            Finding::Failed(_) => false,
            Finding::Inconclusive(_) => return None,
        };
        let (slot, status) = *self.verdicts.amendments.incomplete.get(&reply.vote_round)?;
        if self.verdicts.ahead.contains_key(&slot) {
            let parked = self.verdicts.amendments.parked.entry(slot).or_default();
            parked.insert(from, reply.clone());
        }
        let entry = self.amendable(slot)?;
        // The missing vote of a pair triggers a new round, which can also revoke the `down`.
        if age_of(&entry.status) != status || entry.sole_voter().is_some() {
            return None;
        }
        let mut votes = Votes::clone(entry.votes.as_ref()?);
        let voter = self.cluster.name_of(from);
        let mut missing = votes.votes.iter_mut().filter(|vote| vote.passed.is_none());
        missing.find(|vote| vote.node == voter)?.passed = Some(passed);
        self.write_entry(slot, entry.status, Some(votes));
        Some(())
    }

    /// The stored status, if this node may write it and has no other write of it under way.
    fn amendable(&self, slot: Slot) -> Option<StatusEntry> {
        let may_write = matches!(
            self.active[slot.index()].role,
            Role::Owner | Role::HandingOver
        );
        if !may_write || self.verdicts.ahead.contains_key(&slot) {
            return None;
        }
        self.held_status(self.row(slot).name()).0
    }
}
