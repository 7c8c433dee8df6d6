//! Changes the votes or remarks of a stored status, while the target's state stays as it is.
//!
//! An *amendment* rewrites the status with the same transition number, so it causes no event and
//! loses against any concurrent transition. It adds the votes that arrive after their [`VoteRound`]
//! was decided, so that users see each voter's result, removes the mark `contested`, or sets
//! [`Resumed`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, Wall};
use model::{CheckResult, Reason, Resumed, State};

use super::status::{Recency, after_transition, may_write_status, recency_of};
use super::votes::rounds::VoteRound;
use super::{Effect, Verdicts};
use crate::cluster::{Vote, VoteReply, Votes};
use crate::context::Context;
use crate::targets::{AFTER_MAINTENANCE, Counters, StatusEntry};

/// How many vote rounds may keep accepting votes after their decision. Beyond this limit, the oldest round is
/// dropped. The value equals the number of requests that a voter can queue.
const INCOMPLETE_MAX: usize = 10_000;
/// At most this many late votes for `down` are stored per second. Each one rewrites the status, so storing
/// all of them would double the traffic of a mass outage.
const AGREEING_MAX: u32 = 10;

/// Tracks the stored statuses whose list of votes may need an update. A deleted target's slot is reused, so
/// each entry is compared with the store before it is used.
#[derive(Debug, Default)]
pub(super) struct Amendments {
    /// The targets whose owner was outvoted. The set is read from the store, so it survives restarts and
    /// changes of owner.
    contested: BTreeSet<Slot>,
    /// The vote rounds that were decided before all votes had arrived. Maps a round's id to its target and
    /// the sort key (`recency_of`) of the target's status after the decision.
    incomplete_rounds: BTreeMap<u64, (Slot, Recency)>,
    /// Late votes that wait until their target's status is on disk, and can be read from the store.
    parked: BTreeMap<Slot, BTreeMap<NodeId, VoteReply>>,
    /// Parked votes whose status has reached the disk, and which are due for another attempt.
    unparked: Vec<(NodeId, VoteReply)>,
    /// How many late votes for `down` have arrived in the second that ends at `agreeing_until`.
    agreeing: u32,
    agreeing_until: Time,
}

impl Amendments {
    /// Counts a late vote for `down`, and returns whether the rate limit allows storing it.
    fn admit_agreeing(&mut self, now: Time) -> bool {
        if now >= self.agreeing_until {
            self.agreeing_until = now + Duration::from_secs(1);
            self.agreeing = 0;
        }
        self.agreeing += 1;
        self.agreeing <= AGREEING_MAX
    }

    /// Records that a new status of a target is on disk: notes whether it is contested, and
    /// releases the late votes that were parked for it.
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

/// The votes of a status with the result of `voter` filled in; `None` unless that vote is listed as missing.
fn votes_with(entry: &StatusEntry, voter: Arc<str>, result: CheckResult) -> Option<Votes> {
    let mut votes = Votes::clone(entry.votes.as_ref()?);
    let mut missing = votes.votes.iter_mut().filter(|vote| vote.passed.is_none());
    let vote = missing.find(|vote| vote.node == voter)?;
    *vote = Vote::of(voter, Some(result));
    Some(votes)
}

/// Whether the status records that the owner saw a failure, but was outvoted.
fn is_contested(entry: &StatusEntry) -> bool {
    entry.votes.as_ref().is_some_and(|votes| votes.contested)
}

impl Verdicts {
    /// Removes the votes from a status on which the owner was outvoted, as the owner's check now passes too.
    pub(super) fn clear_contested(&mut self, cx: &mut Context<'_>, slot: Slot) {
        if !self.amendments.contested.contains(&slot) || !cx.owns(slot) {
            return;
        }
        if let Some(entry) = self.amendable_entry(cx, slot).filter(is_contested) {
            self.write_without_votes(cx, slot, entry.status);
        }
    }

    /// Sets [`model::Status::resumed`], unless another write of the status is pending.
    pub(crate) fn set_resumed(&mut self, cx: &mut Context<'_>, slot: Slot, resumed: Resumed) {
        let entry = self.amendable_entry(cx, slot);
        if let Some(mut entry) = entry.filter(|entry| entry.status.resumed != resumed) {
            entry.status.resumed = resumed;
            entry.by = Arc::clone(&cx.members().name);

            // Write directly, because `write_entry` would add the outage to the journal of
            // incidents again.
            self.writes.put(cx, slot, &entry);
        }
    }

    /// Shows a job as `unknown` until its first run after the maintenance window that closed at
    /// `end`. Forgets the job's failures, so that those during the window cause no alert later.
    pub(crate) fn discount_job_failure(&mut self, cx: &mut Context<'_>, slot: Slot, end: Wall) {
        // Failures that were counted, or are being voted on, must not make the job `down` later.
        self.drop_vote_round(slot);
        cx.active[slot.index()].counters = Counters::new(State::Unknown);
        self.effects.push_back(Effect::CountersReset(slot));

        // An unconfirmed outage has the state `unknown` too, but still needs a transition to end.
        let mut status = self.newest_status(cx, slot);
        if status.state != State::Unknown || status.is_outage() {
            status = after_transition(&status, State::Unknown, cx.wall(), Reason::None);
        }

        status.detail = Some(AFTER_MAINTENANCE.into());
        status.resumed = Resumed::job_wait(end);
        self.write_without_votes(cx, slot, status);
    }

    /// Remembers a decided vote round if some of its votes are missing, so that they can be added later.
    pub(super) fn expect_late_votes(&mut self, cx: &mut Context<'_>, round: &VoteRound) {
        if round.voters.values().all(Option::is_some) {
            return;
        }
        let decided_status = recency_of(&self.newest_status(cx, round.slot));
        let incomplete = &mut self.amendments.incomplete_rounds;
        incomplete.insert(round.id, (round.slot, decided_status));
        if incomplete.len() > INCOMPLETE_MAX {
            incomplete.pop_first();
        }
    }

    pub(super) fn add_late_votes(
        &mut self,
        cx: &mut Context<'_>,
        mut votes: Vec<(NodeId, VoteReply)>,
    ) {
        votes.append(&mut self.amendments.unparked);
        while let Some((from, reply)) = votes.pop() {
            self.add_late_vote(cx, from, &reply);
        }
    }

    /// Adds a late vote to the votes in the target's stored status. If that status is not on disk
    /// yet, parks the vote for a later attempt.
    ///
    /// The vote is dropped if the voter abstains, if it no longer fits the status, or if it exceeds
    /// the rate limit. That changes no verdict: the status only keeps listing the vote as missing.
    fn add_late_vote(&mut self, cx: &mut Context<'_>, from: NodeId, reply: &VoteReply) {
        let saw_failure = match reply.result {
            CheckResult::Passed => false,
            CheckResult::Failed(_) => true,
            CheckResult::Inconclusive(_) => return,
        };
        let Some(&(slot, decided_status)) =
            self.amendments.incomplete_rounds.get(&reply.vote_round)
        else {
            return;
        };

        // A status that is not on disk yet cannot be amended, so keep the vote for a later attempt.
        if self.is_writing(slot) {
            let parked = self.amendments.parked.entry(slot).or_default();
            parked.insert(from, reply.clone());
            return;
        }
        let Some(entry) = self.amendable_entry(cx, slot) else {
            return;
        };

        // The vote says nothing about a status that is newer than the one its round decided.
        if recency_of(&entry.status) != decided_status {
            return;
        }

        // A `down` that one node declared alone is reviewed in a new vote round instead.
        if entry.sole_voter().is_some() {
            return;
        }

        let Some(votes) = votes_with(&entry, cx.members().name_of(from), reply.result) else {
            return;
        };

        // A vote that merely agrees with `down` adds little, so such votes are rate-limited.
        let agrees_with_down = saw_failure && entry.status.state == State::Down;
        if agrees_with_down && !self.amendments.admit_agreeing(cx.now) {
            return;
        }
        self.write_entry(cx, slot, entry.status, Some(votes));
    }

    /// A target's stored status, if this node may rewrite it and has no pending write of it.
    fn amendable_entry(&self, cx: &Context<'_>, slot: Slot) -> Option<StatusEntry> {
        if !may_write_status(cx, slot) || self.is_writing(slot) {
            return None;
        }
        let (entry, _siblings) = cx.cluster.held_status(cx.row(slot).name());
        entry
    }
}
