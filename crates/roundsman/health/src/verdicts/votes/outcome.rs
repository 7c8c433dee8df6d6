//! Requests votes for a `down`, and writes the status that the round's [`Decision`] calls for.

use std::sync::Arc;

use base::{NodeId, Slot};
use model::{CheckResult, Reason, State};

use super::rounds::{Decision, VoteRound};
use super::{is_lone_down, lost_partner, repeat_request};
use crate::cluster::uplink;
use crate::cluster::{LogEvent, Vote, Votes};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Counters;
use crate::timing::RETRY_AFTER;
use crate::verdicts::yields::YieldReason;
use crate::verdicts::{Effect, Verdicts, Why};

/// An owner that is outvoted this many times in a row yields the target to the next node.
const OUTVOTED_MAX: u8 = 3;
/// How often a round about a missed heartbeat is repeated if no voter responds.
const UNANSWERED_MAX: u8 = 3;

impl Verdicts {
    pub(in crate::verdicts) fn request_votes(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        why: Why,
    ) {
        if Defect::RequestsVotesOnce.is_in(cx.defect) && self.is_unconfirmed(cx, slot) {
            return;
        }
        let opened = self.voting.open(cx, slot, why);
        self.effects.extend(opened.map(Effect::Event));
    }

    /// Abandons any `down` that is in preparation for a target.
    pub(crate) fn drop_vote_round(&mut self, slot: Slot) {
        self.voting.close(slot);
        self.voting.forget_lost_rounds(slot);
        self.evidence.forget(slot);
    }

    /// Acts on new votes and expired vote rounds.
    pub(crate) fn decide_votes(&mut self, cx: &mut Context<'_>) {
        for (vote_round, decision) in self.voting.decide(cx) {
            // Missing votes are normally requested again at the target's next failed check.
            let is_next_check_far_off = cx.active[vote_round.slot.index()].interval > RETRY_AFTER;
            if decision == Decision::Unconfirmed && is_next_check_far_off {
                repeat_request(cx, &vote_round);
            }
            self.act_on_decision(cx, &vote_round, decision);
        }

        let received = self.voting.take_received();
        self.add_late_votes(cx, received);
    }

    /// Decides `down` without a vote for each open round whose only possible voter is gone. The
    /// survivor of a two-node cluster has no majority, and would otherwise never write `down`.
    pub(crate) fn decide_alone(&mut self, cx: &mut Context<'_>) {
        for slot in self.voting.without_voter(cx) {
            if let Some(vote_round) = self.voting.close(slot) {
                self.act_on_decision(cx, &vote_round, Decision::Alone);
            }
        }
    }

    /// Logs a round's decision, and writes the status that it calls for together with the votes.
    fn act_on_decision(
        &mut self,
        cx: &mut Context<'_>,
        vote_round: &VoteRound,
        decision: Decision,
    ) {
        let slot = vote_round.slot;

        // Another owner may have confirmed the outage meanwhile. Do not replace that `down` with
        // `unknown`.
        let row = cx.row(slot);
        if decision == Decision::Unconfirmed
            && row.state() == State::Down
            && !is_lone_down(row)
            && !self.is_writing(slot)
        {
            self.drop_vote_round(slot);
            return;
        }

        let decision = self.apply_exceptions_to_majority(cx, vote_round, decision);

        // A timeout may be the fault of this node's own network, which the votes can reveal.
        if decision == Decision::Outvoted && vote_round.reason.is_timeout() {
            self.voting.record_outvoted_timeout(cx.now);

            // The uplink counts targets, so only a target's first lost round in a row is reported.
            if self.voting.times_outvoted(slot) == 0 {
                let path = cx.active[slot.index()].path;
                self.uplink.handle(cx.now, uplink::Input::Outvoted(path));
            }
        }
        if decision == Decision::Unconfirmed && self.voting.distrusts_own_timeout(vote_round) {
            // `unknown` would be a false alert, so let the next node check the target instead.
            // Nothing is decided, so only close the round, and keep the count of lost rounds.
            self.voting.close(slot);
            self.yields.yield_target(cx, slot, YieldReason::Outvoted);
            return;
        }

        if decision == Decision::Unconfirmed && may_have_lost_heartbeat(cx, vote_round) {
            // Set `failures` to the threshold, so that the next failed check requests votes again.
            let active = &mut cx.active[slot.index()];
            active.counters.failures = active.rule.fall;
            return;
        }

        let votes = votes_of(cx, vote_round, decision);
        let log_event = LogEvent::VotesDecided {
            target: cx.row(slot).shared_name(),
            vote_round: vote_round.id,
            decision: decision.name(),
            votes: votes.votes.clone(),
        };
        self.effects.push_back(Effect::Event(log_event));

        match decision {
            Decision::Down | Decision::Alone => self.declare_down(cx, vote_round, votes),
            Decision::Outvoted => self.handle_outvoted(cx, slot, votes),
            Decision::Unconfirmed => self.declare_unconfirmed(cx, vote_round, votes),
        }
        self.expect_late_votes(cx, vote_round);
    }

    fn declare_unconfirmed(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound, votes: Votes) {
        let slot = vote_round.slot;
        let missing_quorum = self.voting.report_missing_quorum(cx, vote_round);
        self.effects.extend(missing_quorum.map(Effect::RareEvent));

        if !self.is_unconfirmed(cx, slot) {
            let why = Why {
                reason: Reason::Unconfirmed,
                detail: Some(vote_round.reason.description().into()),
            };
            self.declare_with(cx, slot, State::Unknown, why, Some(votes));
        }

        // Set `failures` to the threshold, so that the next failed check requests votes again.
        let active = &mut cx.active[slot.index()];
        active.counters.failures = active.rule.fall;

        // `unknown` is a verdict too, so this node may now tell its peers that the status is fresh.
        self.advance_watermark(cx, slot);
    }

    /// Returns the decision to act on. That is the round's own `decision`, except in two cases in
    /// which a majority is not required. Closes the round if a few passes have decided it.
    fn apply_exceptions_to_majority(
        &mut self,
        cx: &mut Context<'_>,
        vote_round: &VoteRound,
        decision: Decision,
    ) -> Decision {
        let slot = vote_round.slot;
        if decision == Decision::Unconfirmed && Defect::SilenceAgrees.is_in(cx.defect) {
            return Decision::Down;
        }

        // In a two-node cluster, one node has declared the target down while its peer was gone.
        // That stands unless the peer has now seen a pass.
        if is_lone_down(cx.row(slot)) {
            return decision_on_lone_down(vote_round, decision);
        }

        // A few passes can be enough. For example, if one peer has received a job's heartbeat, the
        // job has not missed its run.
        if decision == Decision::Unconfirmed && is_refuted_without_majority(vote_round) {
            self.voting.close(slot);
            return Decision::Outvoted;
        }
        decision
    }

    fn declare_down(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound, votes: Votes) {
        let slot = vote_round.slot;
        self.voting.close(slot);
        self.voting.forget_lost_rounds(slot);

        // If one node has already declared the target down alone, the outage continues, and only
        // its votes change.
        let newest = self.newest_status(cx, slot);
        let is_already_down = is_lone_down(cx.row(slot)) && newest.state == State::Down;
        if is_already_down {
            if cx.row(slot).votes().as_deref() != Some(&votes) {
                self.write_entry(cx, slot, newest, Some(votes));
            }
        } else {
            let why = Why {
                reason: vote_round.reason,
                detail: vote_round.detail.clone(),
            };
            self.declare_with(cx, slot, State::Down, why, Some(votes));
        }
    }

    /// The voters saw the target pass, so it keeps its state, and its status is marked as
    /// `contested`.
    fn handle_outvoted(&mut self, cx: &mut Context<'_>, slot: Slot, votes: Votes) {
        let active = &mut cx.active[slot.index()];
        // Reset the streak, so that the target must fail `fall` more times before the next vote round.
        active.counters = Counters::new(active.counters.state);
        self.effects.push_back(Effect::CountersReset(slot));

        // The voters have reached the target, so stop counting it as one that no node can check.
        let had_inconclusive_checks = self.yields.forget_inconclusive(slot);
        if had_inconclusive_checks {
            self.effects.push_back(Effect::GapChanged(slot));
        }

        let times = self.voting.count_lost_round(slot);
        // Yield an unconfirmed target at once, so that a node on which it passes can end its alert.
        let must_yield = times >= OUTVOTED_MAX || self.is_unconfirmed(cx, slot);

        // Rewrite the status with the new votes. This is not a transition, so it causes no event.
        let status = self.newest_status(cx, slot);
        self.write_entry(cx, slot, status, Some(votes));

        if must_yield {
            self.yields.yield_target(cx, slot, YieldReason::Outvoted);
        }
    }
}

/// The votes to store with a status: this node's own failure, followed by each voter's result.
/// A voter that has not responded is listed without a result.
fn votes_of(cx: &Context<'_>, vote_round: &VoteRound, decision: Decision) -> Votes {
    let failed = CheckResult::Failed(vote_round.reason);
    let mine = Vote::of(Arc::clone(&cx.members().name), Some(failed));
    let others = vote_round.voters.iter().map(|(id, vote)| {
        let result = vote.map(|(result, _arrived_at)| result);
        Vote::of(cx.members().name_of(*id), result)
    });
    let mut votes: Vec<Vote> = [mine].into_iter().chain(others).collect();

    if decision == Decision::Alone && vote_round.voters.is_empty() {
        // No voter was alive. List the only peer as not responding, so that readers see who is missing.
        let partner = lost_partner(cx, vote_round);
        votes.extend(partner.map(|node| Vote::of(node, None)));
    }

    let contested = decision == Decision::Outvoted;
    Votes { votes, contested }
}

/// The decision of a round that reviews a `down` which one node has declared alone. If the peer has
/// seen a pass, the target becomes `unknown`. If the peer has given no result, the `down` stands.
fn decision_on_lone_down(vote_round: &VoteRound, decision: Decision) -> Decision {
    // These two decisions are chosen for the state that they write. `Outvoted` would write none,
    // and so keep the disputed `down`.
    let write_unknown = Decision::Unconfirmed;
    let keep_down = Decision::Alone;
    match decision {
        Decision::Outvoted => write_unknown,
        Decision::Unconfirmed if vote_round.has_any_pass() => write_unknown,
        Decision::Unconfirmed => keep_down,
        Decision::Down | Decision::Alone => decision,
    }
}

/// Whether the passes in a round refute the owner's failure, although they are no majority.
fn is_refuted_without_majority(vote_round: &VoteRound) -> bool {
    // A pass proves that the target works, whereas a timeout proves only that one network path is broken.
    let is_refuted_timeout =
        vote_round.reason.is_timeout() && vote_round.passes() > vote_round.failures();
    // One pass means that a peer has received the job's heartbeat, which has not been replicated here yet.
    let is_refuted_miss = vote_round.reason.is_missed() && vote_round.has_any_pass();
    is_refuted_timeout || is_refuted_miss
}

/// Whether a round about a missed heartbeat must be repeated, because no voter has responded
/// although one is alive. The link that has lost the votes may have lost the heartbeat too.
fn may_have_lost_heartbeat(cx: &Context<'_>, vote_round: &VoteRound) -> bool {
    if !vote_round.reason.is_missed() || vote_round.repeats >= UNANSWERED_MAX {
        return false;
    }

    let members = cx.members();
    let is_alive = |id: &NodeId| members.living(&members.name_of(*id)) == Some(*id);
    let is_unanswered = vote_round.voters.values().all(Option::is_none);
    is_unanswered && vote_round.voters.keys().any(is_alive)
}
