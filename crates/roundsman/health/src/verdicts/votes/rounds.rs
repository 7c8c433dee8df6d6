//! The table of [`VoteRound`]s, and the rules that decide them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{NodeId, Slot, Time};
use model::{CheckResult, Reason, Zones};

use crate::cluster::VoteReply;

/// The maximum number of open rounds. At this limit, a target must wait for its next failure to open a round.
const VOTE_ROUNDS_MAX: usize = 100_000;

/// The member count that voters have reported, if none has or if their counts are to be ignored.
/// The quorum then rests on this node's own count.
pub(super) const NO_REPORTED_MEMBERS: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// A majority saw a failure, and a quorum of members responded.
    Down,
    /// A majority saw the target pass.
    Outvoted,
    /// The deadline passed without either majority.
    Unconfirmed,
    /// The owner decided alone, because the only other member is gone.
    Alone,
}

impl Decision {
    /// The name in logs.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Outvoted => "outvoted",
            Self::Unconfirmed => "unconfirmed",
            Self::Alone => "down, observed by one node",
        }
    }
}

/// A `down` that waits for votes. The failure may be the owner's own fault, so it asks a few peers,
/// the *voters*, to probe the target once. Their results are the *votes*, and an inconclusive one
/// *abstains*. If the target is restricted to zones, only their nodes take part: the *electorate*.
///
/// `Down` needs a strict majority of the voters and the owner, and a *quorum*: more than half of
/// all members have sent a packet since the first failure, so the owner is not on the small side of
/// a partition. With two voters, one failure vote thus suffices, and it takes two passes to outvote
/// the owner. A missing vote does not lower the majority.
///
/// A round is *running* until its deadline. Afterwards it is *overdue*, and stays open for late
/// votes until the target's next failure replaces it.
#[derive(Clone, Debug)]
pub(crate) struct VoteRound {
    pub(crate) id: u64,
    pub(crate) slot: Slot,
    /// The zones that vote and form the quorum; `None` for the whole cluster.
    pub(crate) zones: Option<Zones>,
    /// The time of the streak's first failure. Only later votes and packets count.
    pub(crate) failing_since: Time,
    pub(crate) opened: Time,
    /// The deadline, after which the round is unconfirmed.
    pub(crate) until: Time,
    pub(crate) reason: Reason,
    pub(crate) detail: Option<Arc<str>>,
    /// Maps each voter to its check result and the result's arrival time, or to `None` before it has voted.
    pub(crate) voters: BTreeMap<NodeId, Option<(CheckResult, Time)>>,
    /// The number of voters from which the majority is computed. It is not reduced if fewer are alive.
    pub(crate) voters_wanted: usize,
    /// The highest member count that a voter has reported. An owner that has lost its disk may know
    /// fewer members, and would otherwise mistake them for a quorum.
    pub(crate) reported_members: usize,
    /// Whether at least half of the members were dead when the voters were chosen. Such a round cannot decide
    /// `Down` even if those members return, because whatever revived them may also have fixed the target.
    pub(crate) is_minority: bool,
    /// How many overdue rounds in a row this one has replaced.
    pub(crate) repeats: u8,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Requested,
    /// The request was repeated to voters that had not responded.
    Reminded,
    /// The deadline has passed. Late votes still count, because in a mass outage the voters' checks can be
    /// queued for longer than the deadline.
    Overdue,
}

/// All open vote rounds. A mass outage opens thousands, so indexes find those that need attention.
#[derive(Debug, Default)]
pub(crate) struct VoteRounds {
    by_id: BTreeMap<u64, VoteRound>,
    id_of_slot: BTreeMap<Slot, u64>,
    /// The next reminder or expiry of each round that is not overdue.
    timers: BTreeSet<(Time, u64)>,
    /// The time of the first failure of each round that is not overdue, with the round's id.
    streak_starts: BTreeSet<(Time, u64)>,
    /// Rounds that were opened or got a vote since they were last evaluated.
    changed: BTreeSet<u64>,
    /// The rounds that have enough failure votes but no quorum yet, grouped by the zones that form the
    /// quorum. Each element is (time of the first failure, round id).
    awaiting_quorum: BTreeMap<Option<Zones>, BTreeSet<(Time, u64)>>,
    /// Votes received during the current input, including those for rounds that have ended.
    received: Vec<(NodeId, VoteReply)>,
    last_id: u64,
}

impl VoteRounds {
    /// Creates a table that numbers rounds from `last_id + 1`. `last_id` must differ between boots, or a late
    /// vote could match a new round about another target.
    pub(crate) fn beginning_at(last_id: u64) -> Self {
        Self {
            last_id,
            ..Self::default()
        }
    }

    /// Opens a round, assigns its id and returns that. If the target has an overdue round, the new
    /// one replaces it, and takes over its id and its recent votes. Returns `None` if the target
    /// already has a running round, or if too many are open.
    pub(crate) fn open(&mut self, mut vote_round: VoteRound) -> Option<u64> {
        match self.get(vote_round.slot) {
            Some(existing) if existing.is_running() => return None,
            Some(overdue) => {
                vote_round.inherit_from(overdue);
                self.close(vote_round.slot);
            }
            None if self.by_id.len() >= VOTE_ROUNDS_MAX => return None,
            None => {
                self.last_id += 1;
                vote_round.id = self.last_id;
            }
        }

        // The round counts as changed, because inherited votes may decide it at once.
        let id = vote_round.id;
        self.id_of_slot.insert(vote_round.slot, id);
        self.timers.insert((vote_round.next_timer(), id));
        self.streak_starts.insert((vote_round.failing_since, id));
        self.changed.insert(id);
        self.by_id.insert(id, vote_round);
        Some(id)
    }

    pub(crate) fn close(&mut self, slot: Slot) -> Option<VoteRound> {
        let id = self.id_of_slot.remove(&slot)?;
        let vote_round = self.by_id.remove(&id)?;
        self.timers.remove(&(vote_round.next_timer(), id));
        self.streak_starts.remove(&(vote_round.failing_since, id));
        self.stop_awaiting_quorum(&vote_round);
        self.changed.remove(&id);
        Some(vote_round)
    }

    fn stop_awaiting_quorum(&mut self, vote_round: &VoteRound) {
        if let Some(rounds) = self.awaiting_quorum.get_mut(&vote_round.zones) {
            rounds.remove(&(vote_round.failing_since, vote_round.id));
            if rounds.is_empty() {
                self.awaiting_quorum.remove(&vote_round.zones);
            }
        }
    }

    pub(crate) fn electorates_awaiting_quorum(&self) -> impl Iterator<Item = Option<&Zones>> {
        self.awaiting_quorum.keys().map(Option::as_ref)
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&VoteRound> {
        self.by_id.get(self.id_of_slot.get(&slot)?)
    }

    /// Whether any round is running, as opposed to overdue. Only running rounds have a timer.
    pub(crate) fn has_running(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Whether a round, overdue or not, has a vote that has not been evaluated.
    pub(crate) fn has_new_votes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Records a vote in its round, and marks the round for evaluation. Only the first vote of each of the
    /// round's voters counts.
    pub(crate) fn record(&mut self, now: Time, from: NodeId, reply: VoteReply) {
        // Keep the vote even if its round has ended, so that it can be added to the stored status.
        self.received.push((from, reply.clone()));

        let Some(vote_round) = self.by_id.get_mut(&reply.vote_round) else {
            return;
        };
        let Some(vote) = vote_round.voters.get_mut(&from) else {
            return;
        };
        if vote.is_none() {
            *vote = Some((reply.result, now));
        }

        vote_round.raise_reported_members(&reply);

        self.changed.insert(reply.vote_round);
    }

    pub(crate) fn take_received(&mut self) -> Vec<(NodeId, VoteReply)> {
        std::mem::take(&mut self.received)
    }

    /// Returns the rounds that can be decided now, oldest first, each with its decision. A decided
    /// round is closed, except that an unconfirmed one stays open for late votes.
    ///
    /// `is_quorate(zones, since, members)` returns whether a majority in `zones` has sent a packet
    /// after `since`, given that voters have reported that many `members`.
    pub(crate) fn decide(
        &mut self,
        now: Time,
        is_quorate: impl Fn(Option<&Zones>, Time, usize) -> bool,
    ) -> Vec<(VoteRound, Decision)> {
        if self.by_id.is_empty() {
            return Vec::new();
        }

        let mut decided = Vec::new();
        for id in self.take_candidates(now, &is_quorate) {
            let Some(vote_round) = self.by_id.get_mut(&id) else {
                continue;
            };
            let slot = vote_round.slot;
            match vote_round.decision(now, &is_quorate) {
                Some(Decision::Unconfirmed) => {
                    let overdue = self.make_overdue(id);
                    decided.push((overdue, Decision::Unconfirmed));
                }
                Some(decision) => {
                    let closed = self.close(slot).expect("the round is open");
                    decided.push((closed, decision));
                }
                None => self.queue_if_only_quorum_is_missing(id),
            }
        }
        decided
    }

    /// Marks a round as overdue, and returns a copy of it. The round leaves the indexes of running
    /// rounds, but stays open for late votes.
    fn make_overdue(&mut self, id: u64) -> VoteRound {
        let vote_round = self.by_id.get_mut(&id).expect("the round is open");
        self.timers.remove(&(vote_round.next_timer(), id));
        self.streak_starts.remove(&(vote_round.failing_since, id));
        vote_round.stage = Stage::Overdue;

        let overdue = vote_round.clone();
        self.stop_awaiting_quorum(&overdue);
        overdue
    }

    /// Queues a running round that has enough failure votes, to be decided once there is a quorum.
    ///
    /// An overdue round needs a new vote instead. Its voters may have been cut off together with
    /// this node, and their old votes must not mark a healthy target as down when the partition
    /// heals.
    fn queue_if_only_quorum_is_missing(&mut self, id: u64) {
        let vote_round = &self.by_id[&id];
        if vote_round.is_running() && vote_round.has_enough_failures() {
            let rounds = self.awaiting_quorum.entry(vote_round.zones.clone());
            rounds.or_default().insert((vote_round.failing_since, id));
        }
    }

    /// Returns the ids of the rounds whose decision may have changed, and clears `changed`. Those
    /// rounds are new, have a new vote, have a timer that is due, or may have gained a quorum.
    fn take_candidates(
        &mut self,
        now: Time,
        is_quorate: &impl Fn(Option<&Zones>, Time, usize) -> bool,
    ) -> BTreeSet<u64> {
        let mut candidates = std::mem::take(&mut self.changed);

        let expired = self.timers.iter().take_while(|(due, _)| *due <= now);
        candidates.extend(expired.map(|(_, id)| *id));

        // The member counts that voters have reported can only raise the quorum. Ignoring them may
        // thus add too many rounds, but never too few.
        for (zones, rounds) in &self.awaiting_quorum {
            // The rounds are sorted by first failure. Once one lacks a quorum, all later ones do.
            let quorate = rounds.iter().take_while(|(failing_since, _)| {
                is_quorate(zones.as_ref(), *failing_since, NO_REPORTED_MEMBERS)
            });
            candidates.extend(quorate.map(|(_, id)| *id));
        }
        candidates
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &VoteRound> {
        self.by_id.values()
    }

    /// Returns the rounds whose vote requests the caller must repeat now. Each round is returned
    /// once, after a third of its time.
    pub(crate) fn take_rounds_due_for_reminder(&mut self, now: Time) -> Vec<VoteRound> {
        let fired_timers: Vec<(Time, u64)> = self
            .timers
            .iter()
            .copied()
            .take_while(|&(at, _)| at <= now)
            .collect();

        let mut reminded = Vec::new();
        for (at, id) in fired_timers {
            let vote_round = self
                .by_id
                .get_mut(&id)
                .expect("a round with a timer is open");
            // A round's first timer is its reminder, and its second is its deadline.
            let is_reminder = vote_round.stage == Stage::Requested;
            if !is_reminder {
                continue;
            }

            vote_round.stage = Stage::Reminded;
            let deadline = vote_round.next_timer();
            self.timers.remove(&(at, id));
            self.timers.insert((deadline, id));
            reminded.push(vote_round.clone());
        }
        reminded
    }

    /// The start of the newest failure streak among the rounds that are not overdue. To give all those rounds
    /// a quorum, a majority of the members must send packets after this time.
    pub(crate) fn quorum_needed_since(&self) -> Option<Time> {
        self.streak_starts.last().map(|(since, _)| *since)
    }

    /// The next reminder or expiry.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.timers.first().map(|(due, _)| *due)
    }
}

impl VoteRound {
    /// Whether the round has not been marked as overdue. Its deadline may have passed already.
    pub(super) fn is_running(&self) -> bool {
        self.stage != Stage::Overdue
    }

    pub(super) fn awaits_vote_of(&self, node: NodeId) -> bool {
        self.voters.get(&node).is_some_and(Option::is_none)
    }

    /// When to repeat the vote requests or, after that, when the round expires. The result is in whole
    /// microseconds like [`Time`], so that a tick at exactly this time finds the round due.
    const fn next_timer(&self) -> Time {
        match self.stage {
            Stage::Requested => {
                Time(self.opened.0 + self.until.0.saturating_sub(self.opened.0) / 3)
            }
            Stage::Reminded | Stage::Overdue => self.until,
        }
    }

    /// Raises the member count from which the quorum is computed to the count in a voter's `reply`.
    ///
    /// In a round that is restricted to zones, an abstaining voter's count is ignored. That voter
    /// may not know the zones and count the whole cluster, which could put the quorum out of reach.
    fn raise_reported_members(&mut self, reply: &VoteReply) {
        let abstains = matches!(reply.result, CheckResult::Inconclusive(_));
        if abstains && self.zones.is_some() {
            return;
        }
        self.reported_members = self.reported_members.max(usize::from(reply.members));
    }

    /// Takes over the id, the reported member count and the valid votes of the overdue round `old`.
    ///
    /// A vote is valid only if it arrived during the current streak of failures. A pass is also
    /// dropped if the target now fails in another way. For example, a pass that contradicted a
    /// timeout says nothing about a later error page.
    fn inherit_from(&mut self, old: &Self) {
        // Keep the id, so that votes still in transit match.
        self.id = old.id;
        self.repeats = old.repeats.saturating_add(1);
        self.reported_members = old.reported_members;

        let is_same_failure = old.reason == self.reason;
        for (voter, vote) in &mut self.voters {
            let earlier = old.voters.get(voter).copied().flatten();
            *vote = earlier.filter(|(result, arrived_at)| {
                let is_in_streak = *arrived_at > self.failing_since;
                let contradicts_other_failure = *result == CheckResult::Passed && !is_same_failure;
                is_in_streak && !contradicts_other_failure
            });
        }
    }

    pub(super) fn silent_voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters
            .iter()
            .filter(|(_, vote)| vote.is_none())
            .map(|(id, _)| *id)
    }

    fn results(&self) -> impl Iterator<Item = CheckResult> {
        self.voters.values().flatten().map(|(result, _)| *result)
    }

    pub(super) fn passes(&self) -> usize {
        self.results()
            .filter(|result| *result == CheckResult::Passed)
            .count()
    }

    pub(super) fn failures(&self) -> usize {
        self.results()
            .filter(|result| matches!(result, CheckResult::Failed(_)))
            .count()
    }

    /// Whether so many votes are a strict majority of the wanted voters and the owner.
    const fn is_majority(&self, votes: usize) -> bool {
        let voters_and_owner = self.voters_wanted + 1;
        votes * 2 > voters_and_owner
    }

    pub(crate) fn has_any_pass(&self) -> bool {
        self.passes() > 0
    }

    fn has_enough_failures(&self) -> bool {
        // The owner counts as one more voter that saw a failure.
        self.is_majority(self.failures() + 1)
    }

    /// The decision that the votes allow now; `None` if the round must keep waiting. An overdue
    /// round is not reported as unconfirmed again. `is_quorate` is as in [`VoteRounds::decide`].
    fn decision(
        &self,
        now: Time,
        is_quorate: &impl Fn(Option<&Zones>, Time, usize) -> bool,
    ) -> Option<Decision> {
        let has_quorum = || {
            !self.is_minority
                && is_quorate(
                    self.zones.as_ref(),
                    self.failing_since,
                    self.reported_members,
                )
        };

        if self.has_enough_failures() && has_quorum() {
            Some(Decision::Down)
        } else if self.is_majority(self.passes()) {
            Some(Decision::Outvoted)
        } else if self.is_running() && now >= self.until {
            Some(Decision::Unconfirmed)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: CheckResult = CheckResult::Failed(Reason::Refused);

    fn vote_round(voters: &[u64], voters_wanted: usize) -> VoteRound {
        VoteRound {
            id: 0,
            slot: Slot(1),
            zones: None,
            failing_since: Time(1),
            opened: Time(2),
            until: Time(1_000),
            reason: Reason::Refused,
            detail: None,
            voters: voters.iter().map(|&id| (NodeId(id), None)).collect(),
            voters_wanted,
            reported_members: 0,
            is_minority: false,
            repeats: 0,
            stage: Stage::Requested,
        }
    }

    fn rule(vote_rounds: &mut VoteRounds, now: u64, quorate: bool) -> Option<Decision> {
        let decided = vote_rounds.decide(Time(now), |_, _, _| quorate);
        decided.first().map(|(_, decision)| *decision)
    }

    /// Asserts that the round is unconfirmed at its deadline.
    #[track_caller]
    fn assert_expires(vote_rounds: &mut VoteRounds, quorate: bool) {
        let decision = rule(vote_rounds, 1_000, quorate);
        assert_eq!(decision, Some(Decision::Unconfirmed));
    }

    fn cast_vote(
        vote_rounds: &mut VoteRounds,
        now: u64,
        from: u64,
        vote_round: u64,
        result: CheckResult,
    ) {
        let reply = VoteReply {
            vote_round,
            result,
            members: 3,
        };
        vote_rounds.record(Time(now), NodeId(from), reply);
    }

    #[test]
    fn down_needs_both_a_quorum_and_a_strict_majority_of_failure_votes() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1, 2], 2)).unwrap();
        assert_eq!(rule(&mut vote_rounds, 10, true), None, "one of three");
        cast_vote(&mut vote_rounds, 5, 1, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 10, false), None, "no quorum");
        assert_eq!(rule(&mut vote_rounds, 10, true), Some(Decision::Down));
        assert!(!vote_rounds.has_running());
    }

    #[test]
    fn missing_and_inconclusive_votes_do_not_reduce_the_number_of_failures_needed_for_down() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1, 2], 2)).unwrap();
        let unable = CheckResult::Inconclusive(model::InconclusiveReason::Unable);
        cast_vote(&mut vote_rounds, 5, 1, id, unable);
        assert_eq!(rule(&mut vote_rounds, 999, true), None);
        assert_expires(&mut vote_rounds, true);
        // Two voters are expected, but none is available.
        vote_rounds.open(vote_round(&[], 2)).unwrap();
        assert_eq!(rule(&mut vote_rounds, 999, true), None);
        assert_expires(&mut vote_rounds, true);
    }

    #[test]
    fn a_reminder_is_due_at_the_time_that_the_deadline_method_returns() {
        for span in 1..100 {
            let mut vote_rounds = VoteRounds::default();
            let mut vote_round = vote_round(&[1], 1);
            vote_round.until = Time(vote_round.opened.0 + span);
            vote_rounds.open(vote_round);
            let due = vote_rounds.deadline().unwrap();
            assert_eq!(
                vote_rounds.take_rounds_due_for_reminder(due).len(),
                1,
                "{span} us"
            );
        }
    }

    #[test]
    fn an_overdue_round_is_decided_only_when_a_new_vote_arrives() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1, 2], 2)).unwrap();
        assert_expires(&mut vote_rounds, true);
        assert_eq!(
            rule(&mut vote_rounds, 1_001, true),
            None,
            "reported only once"
        );
        assert!(!vote_rounds.has_running() && vote_rounds.deadline().is_none());
        assert_eq!(vote_rounds.quorum_needed_since(), None);
        cast_vote(&mut vote_rounds, 2_000, 1, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 2_000, false), None, "no quorum");
        assert_eq!(
            rule(&mut vote_rounds, 2_001, true),
            None,
            "the quorum returned without a new vote"
        );
        cast_vote(&mut vote_rounds, 2_002, 2, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 2_002, true), Some(Decision::Down));
        assert!(vote_rounds.get(Slot(1)).is_none());
    }

    #[test]
    fn a_reopened_round_keeps_only_the_votes_received_since_the_current_streak_began() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1, 2, 3, 4], 4)).unwrap();
        cast_vote(&mut vote_rounds, 900, 1, id, FAILED);
        cast_vote(&mut vote_rounds, 990, 2, id, FAILED);
        assert_eq!(
            vote_rounds.open(vote_round(&[1], 1)),
            None,
            "the round is still running"
        );
        assert_expires(&mut vote_rounds, false);
        let mut reopened = vote_round(&[2, 3, 1, 4], 4);
        (reopened.failing_since, reopened.opened, reopened.until) =
            (Time(950), Time(1_500), Time(2_500));
        assert_eq!(vote_rounds.open(reopened), Some(id));
        let earlier = |id: u64| vote_rounds.get(Slot(1)).unwrap().voters[&NodeId(id)].is_some();
        assert_eq!([earlier(1), earlier(2), earlier(3)], [false, true, false]);
        cast_vote(&mut vote_rounds, 1_600, 4, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 1_600, true), Some(Decision::Down));
    }

    #[test]
    fn a_waiting_round_is_decided_once_a_quorum_has_responded_since_its_first_failure() {
        let mut vote_rounds = VoteRounds::default();
        for slot in 0..10_u32 {
            let mut vote_round = vote_round(&[1], 1);
            (vote_round.slot, vote_round.failing_since) = (Slot(slot), Time(u64::from(slot)));
            let id = vote_rounds.open(vote_round).unwrap();
            cast_vote(&mut vote_rounds, 5, 1, id, FAILED);
        }
        assert_eq!(rule(&mut vote_rounds, 6, false), None);
        let decided = vote_rounds.decide(Time(7), |_, since, _| since < Time(4));
        assert_eq!(decided.len(), 4);
        assert!(
            decided
                .iter()
                .all(|(_, decision)| *decision == Decision::Down)
        );
        assert_eq!(vote_rounds.decide(Time(8), |_, _, _| true).len(), 6);
    }

    #[test]
    fn two_passing_votes_outvote_the_owner() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1, 2], 2)).unwrap();
        cast_vote(&mut vote_rounds, 5, 1, id, CheckResult::Passed);
        cast_vote(&mut vote_rounds, 5, 1, id, FAILED);
        cast_vote(&mut vote_rounds, 5, 9, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 10, true), None);
        cast_vote(&mut vote_rounds, 5, 2, id, CheckResult::Passed);
        assert_eq!(rule(&mut vote_rounds, 10, true), Some(Decision::Outvoted));
    }

    #[test]
    fn a_slot_cannot_open_a_second_round_until_the_running_round_is_closed() {
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1], 1)).unwrap();
        assert_eq!(vote_rounds.open(vote_round(&[1], 1)), None);
        assert!(vote_rounds.close(Slot(1)).is_some());
        cast_vote(&mut vote_rounds, 5, 1, id, FAILED);
        assert_eq!(rule(&mut vote_rounds, 2_000, true), None);
        assert!(vote_rounds.open(vote_round(&[1], 1)).is_some());
    }

    #[test]
    fn members_that_this_node_has_never_seen_count_towards_the_cluster_size() {
        let mut quorum = crate::cluster::Quorum::default();
        quorum.count(NodeId(0), [NodeId(1)].into_iter(), 0);
        quorum.record(NodeId(1), Time(10));
        assert!(quorum.is_met(Time(5), 3), "two of three");
        assert!(!quorum.is_met(Time(5), 4), "two of four");
        assert!(!quorum.is_met(Time(5), usize::MAX), "two of fifty");
        let mut alone = crate::cluster::Quorum::default();
        alone.count(NodeId(0), std::iter::empty(), 2);
        assert_eq!(alone.others(), 2);
        assert!(!alone.is_met(Time(5), 0), "one of three");
        let mut vote_rounds = VoteRounds::default();
        let id = vote_rounds.open(vote_round(&[1], 1)).unwrap();
        cast_vote(&mut vote_rounds, 5, 1, id, FAILED);
        let decided = |members| move |_: Option<&Zones>, _, of| of <= members;
        assert!(vote_rounds.decide(Time(6), decided(2)).is_empty());
        assert_eq!(vote_rounds.decide(Time(7), decided(3)).len(), 1);
    }
}
