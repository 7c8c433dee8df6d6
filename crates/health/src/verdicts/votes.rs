//! The owner's side of a vote round. An owner requests its peers' votes before it writes `down`.
//!
//! The voting rules are in `votes/rounds.rs`. If a majority sees the target pass, its status stays and is
//! shown as contested, since the problem is probably on the owner's side.

pub(crate) mod rounds;
pub(crate) mod voter;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, hash64};
use model::{CheckResult, Definition, Reason, State, definition};

use super::yields::Unable;
use super::{Effect, Verdicts, Why};
use crate::cluster::Members;
use crate::cluster::{Cluster, LogEvent, Section, Vote, VoteReply, VoteRequest, Votes};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Counters;
use crate::timing::{HEARTBEAT_VOTE, RETRY_AFTER};
use base::Rng;
use rounds::{Decision, Stage, VoteRound, VoteRounds, vote_timeout};

/// How often a missing quorum is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// How often unresponsive members are pinged while a vote round waits for a quorum.
const PING_EVERY: Duration = Duration::from_millis(200);
/// An owner that is outvoted this many times in a row yields the target to the next node.
const OUTVOTED_MAX: u8 = 3;

/// Identifies the definition that a vote is about. It omits the title, so that a rename disturbs no vote, and
/// so that releases without titles compute the same sum.
fn definition_sum(definition: &Definition) -> u64 {
    let untitled = definition.clone().with_title(&definition.name);
    hash64(&definition::encode(&untitled))
}

impl Verdicts {
    pub(super) fn needs_votes(&self, cx: &Context<'_>, slot: Slot) -> bool {
        cx.row(slot).definition().confirm > 0
            && cx.quorum_of(slot).others() > 0
            && !Defect::VotesIgnored.is_in(cx.defect)
    }

    pub(crate) fn drop_vote_round(&mut self, slot: Slot) {
        self.vote_rounds.drop(slot);
        self.outvoted.remove(&slot);
        self.unproven.remove(&slot);
    }

    /// Whether one node of a two-node cluster declared the target down without the other's vote.
    fn is_down_on_one_vote(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let row = cx.row(slot);
        row.state() == State::Down && row.entry().sole_voter().is_some()
    }

    /// Whether a `down` that one node declared alone can now be put to a vote, because a peer is alive again.
    pub(super) fn can_be_confirmed_now(&self, cx: &Context<'_>, slot: Slot) -> bool {
        self.is_down_on_one_vote(cx, slot) && cx.cluster.living_in(cx.zones_of(slot)) > 1
    }

    /// Opens a vote round and requests votes from the next nodes in the target's ownership order.
    pub(super) fn request_votes(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        (reason, detail): Why,
    ) {
        let now = cx.now;
        let definition = cx.row(slot).definition();
        let requests_once = Defect::RequestsVotesOnce.is_in(cx.defect);
        if requests_once && self.is_unconfirmed(cx, slot) {
            return;
        }
        let zones = cx.zones_of(slot).cloned();
        let electorate = zones
            .as_ref()
            .filter(|_| !Defect::OtherZonesVote.is_in(cx.defect));
        let cluster = &mut *cx.cluster;
        let open = self.vote_rounds.of(slot);
        if open.is_some_and(|vote_round| vote_round.stage != Stage::Overdue) {
            return;
        }
        // The quorum includes dead members, so losing voters does not lower the number of votes needed.
        let voters_wanted =
            usize::from(definition.confirm).min(cluster.members().quorum_in(electorate).others());
        let members = cluster.ownership.members();
        let members = members.filter(|member| member.is_eligible(electorate));
        let members: Vec<ownership::Member> = members.cloned().collect();
        let order = ownership::order(&definition.name, &members);
        let others = order
            .into_iter()
            .filter(|member| member.name != cluster.members().name);
        let mut voters: Vec<NodeId> = others
            .filter_map(|member| cluster.members().living(&member.name))
            .collect();
        // Move unresponsive members to the end. The sort is stable, so both groups stay in ownership order.
        voters.sort_by_key(|id| !may_answer(cluster.members(), *id, open));
        voters.truncate(voters_wanted);
        // The time of the streak's first failure is not stored, so estimate it from the `fall` rule.
        let intervals = u32::from(definition.rule.of.max(definition.rule.fall)) - 1;
        let since = now
            .0
            .saturating_sub(crate::timing::micros(definition.interval * intervals) + 1);
        let is_minority = members.len() * 2 <= cluster.members().quorum_in(electorate).members();
        let wait = match reason.is_missed() && !voters.is_empty() {
            true => HEARTBEAT_VOTE,
            false => vote_timeout(definition.timeout),
        };
        let vote_round = VoteRound {
            id: 0,
            slot,
            zones,
            since: Time(since),
            opened: now,
            until: now + wait,
            reason,
            detail,
            voters: voters.iter().map(|id| (*id, None)).collect(),
            voters_wanted,
            members: 0,
            is_minority,
            stage: Stage::Requested,
        };
        let Some(id) = self.vote_rounds.open(vote_round) else {
            return;
        };
        let request = VoteRequest {
            vote_round: id,
            target: Arc::clone(&definition.name),
            sum: definition_sum(&cx.targets.common_definition(slot)),
        };
        let vote_round = self.vote_rounds.of(slot).expect("it was opened above");
        // A reopened round keeps its recent votes, so only the missing ones are requested.
        let silent = vote_round.voters.iter().filter(|(_, vote)| vote.is_none());
        for voter in silent.map(|(id, _)| *id).collect::<Vec<_>>() {
            cluster.send_section(voter, &Section::VoteRequest(request.clone()));
        }
        let of = voters
            .iter()
            .map(|id| cluster.members().name_of(*id))
            .collect();
        self.effects
            .push_back(Effect::Event(LogEvent::VotesRequested {
                target: request.target,
                vote_round: id,
                of,
            }));
    }

    /// When a round must be decided or its request repeated, or silent members must be pinged.
    pub(crate) fn votes_deadline(&self) -> Option<Time> {
        let pings = (!self.vote_rounds.is_empty()).then_some(self.ping_at)?;
        Some(
            self.vote_rounds
                .deadline()
                .map_or(pings, |at| at.min(pings)),
        )
    }

    /// Pings the members whose packets a round still needs for its quorum.
    pub(crate) fn ping_silent_members(&mut self, cluster: &mut Cluster, now: Time) {
        let since = self.vote_rounds.quorum_needed_since();
        let Some(since) = since.filter(|_| now >= self.ping_at) else {
            return;
        };
        self.ping_at = now + PING_EVERY;
        let mut silent = BTreeSet::new();
        for zones in self.vote_rounds.electorates().chain([None]) {
            let quorum = cluster.members().quorum_in(zones);
            if !quorum.is_met(since, 0) {
                silent.extend(quorum.silent(since));
            }
        }
        for id in silent {
            cluster.send_section(id, &Section::Ping);
        }
    }

    /// Numbers the rounds from a random start, so that a vote from before a restart matches none.
    pub(crate) fn seed(&mut self, seed: u64) {
        self.vote_rounds = VoteRounds::beginning_at(Rng::new(seed ^ 0xca5e).word() >> 32);
    }

    pub(crate) fn vote_received(&mut self, now: Time, from: NodeId, reply: VoteReply) {
        self.vote_rounds.record(now, from, reply);
    }

    /// Acts on new votes and expired vote rounds.
    pub(crate) fn decide_votes(&mut self, cx: &mut Context<'_>) {
        self.decide_open_rounds(cx);
        self.add_late_votes(cx);
    }

    /// Ends the vote rounds that can be decided, and repeats unanswered requests.
    fn decide_open_rounds(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let cluster = &mut *cx.cluster;
        if self.vote_rounds.is_empty() && !self.vote_rounds.has_new_votes() {
            return;
        }
        let decided = self.vote_rounds.decide(now, |zones, since, members| {
            cluster.members().quorum_in(zones).is_met(since, members)
        });
        let reminded = self.vote_rounds.remind(now);
        for vote_round in reminded {
            self.repeat_request(cx, &vote_round);
        }
        for (vote_round, decision) in decided {
            // A vote may have been lost, and the next check may be minutes away, so ask again now.
            let interval = cx.active[vote_round.slot.index()].interval;
            if decision == Decision::Unconfirmed && interval > RETRY_AFTER {
                self.repeat_request(cx, &vote_round);
            }
            self.end_vote_round(cx, &vote_round, decision);
        }
    }

    fn repeat_request(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound) {
        let definition = cx.targets.common_definition(vote_round.slot);
        let request = VoteRequest {
            vote_round: vote_round.id,
            target: Arc::clone(&definition.name),
            sum: definition_sum(&definition),
        };
        let silent = vote_round.voters.iter().filter(|(_, vote)| vote.is_none());
        for (id, _) in silent {
            cx.cluster
                .send_section(*id, &Section::VoteRequest(request.clone()));
            // The vote may be stuck in a queue. Ping the voter too, because any response from the voter
            // counts towards the quorum.
            cx.cluster.send_section(*id, &Section::Ping);
        }
    }

    /// Writes `down` without a vote for each open round if this node's only peer is gone.
    pub(crate) fn decide_alone(&mut self, cx: &mut Context<'_>) {
        let cluster = &mut *cx.cluster;
        let rounds = self.vote_rounds.all();
        let stalled = cx.continuity.stalled();
        let alone = rounds.filter(|round| {
            cluster
                .members()
                .lost_partner(round.zones.as_ref(), stalled)
                .is_some()
        });
        for slot in alone.map(|round| round.slot).collect::<Vec<_>>() {
            let Some(vote_round) = self.vote_rounds.drop(slot) else {
                continue;
            };
            self.end_vote_round(cx, &vote_round, Decision::Alone);
        }
    }

    fn end_vote_round(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound, decision: Decision) {
        let slot = vote_round.slot;
        let is_confirmed =
            cx.row(slot).state() == State::Down && !self.is_down_on_one_vote(cx, slot);
        if decision == Decision::Unconfirmed && is_confirmed && !self.ahead.contains_key(&slot) {
            // Another owner has confirmed the outage during this round.
            return self.drop_vote_round(slot);
        }
        let decision = self.adjusted(cx, vote_round, decision);
        let is_timeout = vote_round.reason.is_timeout();
        if is_timeout && decision == Decision::Outvoted {
            self.outvoted_at = Some(cx.now);
            if self.times_outvoted(slot) == 0 {
                let path = cx.active[slot.index()].path;
                self.uplink
                    .handle(cx.now, crate::uplink::Input::Outvoted(path));
            }
        }
        let is_contradicted = self.outvoted_at > Some(vote_round.opened);
        if is_timeout && is_contradicted && decision == Decision::Unconfirmed {
            // During this vote round, peers reached another target that timed out on this node. This node's
            // route is probably broken, and its many vote requests have overloaded the voters. Yield the
            // target instead of writing a status.
            self.vote_rounds.drop(slot);
            return self.yield_target(cx, slot, Unable::Outvoted);
        }
        let votes = self.votes_of(cx, vote_round, decision);
        let reason = vote_round.reason;
        let detail = vote_round.detail.clone();
        self.effects
            .push_back(Effect::Event(LogEvent::VotesDecided {
                target: cx.row(slot).shared_name(),
                vote_round: vote_round.id,
                decision: decision.name(),
                votes: votes.votes.clone(),
            }));
        match decision {
            Decision::Down | Decision::Alone => {
                self.declare_down(cx, slot, (reason, detail), votes)
            }
            Decision::Outvoted => self.outvoted(cx, slot, votes),
            Decision::Unconfirmed => {
                self.notify_missing_quorum(cx, vote_round);
                if !self.is_unconfirmed(cx, slot) {
                    let why = (Reason::Unconfirmed, Some(reason.description().into()));
                    self.declare_with(cx, slot, State::Unknown, why, Some(votes));
                }
                // The round stays open for late votes. Leave `failures` at the `fall` threshold, so that the
                // next failed check requests votes again.
                let active = &mut cx.active[slot.index()];
                active.counters.failures = active.rule.fall;
                self.advance_watermark(cx, slot);
            }
        }
        self.expect_late_votes(cx, vote_round);
    }

    /// Overrides a round's decision in special cases: if one node has already declared the target down alone,
    /// or if a peer's pass contradicts a timeout or a missed heartbeat.
    fn adjusted(
        &mut self,
        cx: &mut Context<'_>,
        vote_round: &VoteRound,
        decision: Decision,
    ) -> Decision {
        let slot = vote_round.slot;
        let is_down = self.is_down_on_one_vote(cx, slot);
        let is_timeout = vote_round.reason.is_timeout();
        let agrees = Defect::SilenceAgrees.is_in(cx.defect);
        match decision {
            Decision::Unconfirmed if agrees => Decision::Down,
            // One node has already declared the target down alone. No peer saw a pass, so the `down` stands.
            Decision::Unconfirmed if is_down && !vote_round.passes_elsewhere() => Decision::Alone,
            // The peer contradicts a `down` that one node declared alone, so the target must not stay down.
            Decision::Outvoted if is_down => Decision::Unconfirmed,
            // More voters saw a pass than a failure. A pass proves that the target works, whereas the timeout
            // here proves only that one network path is broken.
            Decision::Unconfirmed if !is_down && is_timeout && vote_round.rather_passes() => {
                self.vote_rounds.drop(slot);
                Decision::Outvoted
            }
            // A peer has received the push target's heartbeat, which has not been replicated here yet. The
            // heartbeat was therefore not missed, so treat this node as outvoted.
            Decision::Unconfirmed
                if !is_down && vote_round.reason.is_missed() && vote_round.passes_elsewhere() =>
            {
                self.vote_rounds.drop(slot);
                Decision::Outvoted
            }
            other => other,
        }
    }

    /// Writes `down`, or only updates the votes if one node has already declared the target down alone.
    fn declare_down(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why, votes: Votes) {
        self.vote_rounds.drop(slot);
        self.outvoted.remove(&slot);
        let newest = self.newest(cx, slot);
        if newest.state != State::Down || !self.is_down_on_one_vote(cx, slot) {
            self.declare_with(cx, slot, State::Down, why, Some(votes));
        } else if cx.row(slot).votes().as_deref() != Some(&votes) {
            self.write_entry(cx, slot, newest, Some(votes));
        }
    }

    /// Logs, at most once a minute, which members are missing from the quorum.
    fn notify_missing_quorum(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound) {
        let now = cx.now;
        let cluster = &*cx.cluster;
        let is_logged = self
            .quorum_logged_at
            .is_some_and(|at| now.since(at) < LOG_EVERY);
        let quorum = cluster.members().quorum_in(vote_round.zones.as_ref());
        if is_logged || quorum.is_met(vote_round.since, vote_round.members) {
            return;
        }
        let silent = quorum.silent(vote_round.since);
        let mut silent: Vec<Arc<str>> = silent.map(|id| cluster.members().name_of(id)).collect();
        silent.sort_unstable();
        let members = quorum.members().max(vote_round.members);
        let unmet = quorum.unmet();
        self.quorum_logged_at = Some(now);
        let log_event = LogEvent::QuorumMissing {
            members,
            silent,
            unmet,
        };
        self.effects.push_back(Effect::RareEvent(log_event));
    }

    fn votes_of(&self, cx: &Context<'_>, vote_round: &VoteRound, decision: Decision) -> Votes {
        let failed = CheckResult::Failed(vote_round.reason);
        let mine = Vote::of(Arc::clone(&cx.members().name), Some(failed));
        let others = (vote_round.voters.iter())
            .map(|(id, vote)| Vote::of(cx.members().name_of(*id), vote.as_ref().map(|it| it.0)));
        let mut votes: Vec<Vote> = [mine].into_iter().chain(others).collect();
        if decision == Decision::Alone && votes.len() == 1 {
            // No voter was alive. List the only peer as not responding, so that readers see who is missing.
            let partner = cx
                .members()
                .lost_partner(vote_round.zones.as_ref(), cx.continuity.stalled());
            votes.extend(partner.map(|node| Vote::of(node, None)));
        }
        let contested = decision == Decision::Outvoted;
        Votes { votes, contested }
    }

    /// Handles a lost vote round: keeps the target's state, and marks its status as `contested`.
    fn outvoted(&mut self, cx: &mut Context<'_>, slot: Slot, votes: Votes) {
        let active = &mut cx.active[slot.index()];
        // Reset the streak, so that the target must fail `fall` more times before the next vote round.
        active.counters = Counters::new(active.counters.state);
        self.effects.push_back(Effect::CountersReset(slot));
        // The voters can check the target, so earlier inconclusive checks are no gap.
        if self.yields.remove(slot) {
            self.effects.push_back(Effect::GapChanged(slot));
        }
        let times = self.outvoted.entry(slot).or_default();
        *times = times.saturating_add(1);
        // An unconfirmed outage has an open alert, which only a node that sees the target pass can end.
        let is_enough = *times >= OUTVOTED_MAX || self.is_unconfirmed(cx, slot);
        // Rewrite the status with the new votes. This is not a transition, so it causes no event.
        let status = self.newest(cx, slot);
        self.write_entry(cx, slot, status, Some(votes));
        if is_enough {
            self.yield_target(cx, slot, Unable::Outvoted);
        }
    }
}

/// Whether a member is likely to answer a vote request. The member must be alive and not suspected. If it
/// did not answer in the previous round (`last`), it must also have sent a packet since `last` began.
fn may_answer(members: &Members, id: NodeId, last: Option<&VoteRound>) -> bool {
    let member = members.membership.member(id);
    let silent = last.filter(|it| matches!(it.voters.get(&id), Some(None)));
    member.is_some_and(|member| member.state == membership::State::Alive)
        && silent.is_none_or(|it| members.last_packet_from(id) > Some(it.opened))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_without_titles_can_vote_on_a_renamed_target() {
        let target = Definition::new("shop", model::ProbeSpec::http_get("http://a"));
        let released = hash64(&definition::encode(&target));
        assert_eq!(definition_sum(&target.with_title("Store")), released);
    }
}
