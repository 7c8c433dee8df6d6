//! The owner's side of a vote round. An owner requests its peers' votes before it writes `down`.
//!
//! Suppose that a shop fails on its *owner*, the node that checks it, for the `fall`-th time in a
//! row. The fault may be the owner's, so it asks a few peers, the *voters*, to probe the shop once.
//! Their results are the *votes*. The round ends in one of four [`Decision`]s (`votes/rounds.rs`):
//!
//! - `Down`: a majority saw a failure, and there is a *quorum*. That means that more than half of
//!   all members have sent a packet since the first failure, so the owner is not cut off.
//! - `Outvoted`: a majority saw a pass. The shop keeps its state, and its status is marked as
//!   *contested*. An owner that keeps losing *yields* the shop, which passes it to the next node.
//! - `Unconfirmed`: the deadline passed first. The shop becomes `unknown`, which counts as an
//!   outage. The round is no longer *running* but *overdue*, and stays open for late votes.
//! - `Alone`: the only other node of a two-node cluster is gone, so the owner writes `down` on its
//!   own vote. When the peer returns, another round reviews that `down`.
//!
//! If a target is restricted to some zones, only their nodes vote and count for the quorum. Those
//! zones are the round's *electorate*, and `None` stands for the whole cluster.
//!
//! A *streak* is a run of failures that has not changed the status yet. A *gap* is a time in which
//! no node can check a target. A *job* is a program that sends heartbeats, and fails by missing
//! one. The *uplink* tracks which of this node's network paths work. A [`Defect`] is a deliberate
//! bug that only tests turn on.

pub(crate) mod rounds;
pub(crate) mod voter;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, hash64};
use model::{CheckResult, Definition, Reason, State, Status, Zones, definition};

use super::yields::YieldReason;
use super::{Effect, Verdicts, Why};
use crate::cluster::Members;
use crate::cluster::{Cluster, LogEvent, Section, Vote, VoteReply, VoteRequest, Votes};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Counters;
use crate::timing::{HEARTBEAT_VOTE, RETRY_AFTER};
use base::Rng;
use rounds::{Decision, NO_REPORTED_MEMBERS, Stage, VoteRound, VoteRounds, vote_timeout};

/// How often a missing quorum is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);
/// How often unresponsive members are pinged while a vote round waits for a quorum.
const PING_EVERY: Duration = Duration::from_millis(200);
/// An owner that is outvoted this many times in a row yields the target to the next node.
const OUTVOTED_MAX: u8 = 3;
/// How often a round about a missed heartbeat is repeated if no voter responds.
const UNANSWERED_MAX: u8 = 3;

/// Identifies the definition that a vote is about. It omits the title and the retry interval, which
/// mean nothing to a voter, so that releases without them compute the same sum.
fn definition_checksum(definition: &Definition) -> u64 {
    let relevant = Definition {
        title: None,
        retry_interval: None,
        ..definition.clone()
    };
    hash64(&definition::encode(&relevant))
}

/// Estimates the time of a streak's first failure from the `fall` rule, because that time is not stored.
fn estimated_streak_start(now: Time, definition: &Definition) -> Time {
    let intervals = u32::from(definition.rule.of.max(definition.rule.fall)) - 1;
    let lasted = crate::timing::micros(definition.streak_interval() * intervals);
    // Only packets that arrive strictly after this time count, hence the extra microsecond.
    Time(now.0.saturating_sub(lasted + 1))
}

/// The request to send to the voters of a round.
fn request_for(cx: &Context<'_>, vote_round: &VoteRound) -> VoteRequest {
    // A voter abstains if its own definition of the target has another checksum. So use the
    // definition that all nodes have in common, even if this node has set it aside, for example for
    // lack of a secret.
    let definition = cx.targets.common_definition(vote_round.slot);
    VoteRequest {
        vote_round: vote_round.id,
        target: Arc::clone(&definition.name),
        sum: definition_checksum(&definition),
    }
}

/// The peers that are asked to vote in a round.
struct Panel {
    /// The voters, in the order in which they were chosen.
    voters: Vec<NodeId>,
    /// The number of voters from which the majority is computed, even if fewer are alive.
    voters_wanted: usize,
    /// Whether at least half of the electorate is dead, so that the round cannot decide `Down`.
    is_minority: bool,
}

impl Panel {
    /// Chooses the voters for a round: the first live peers in the order in which they would own
    /// the target, with unresponsive peers last. `electorate` is the zones that may vote, and
    /// `previous` is the overdue round that the new one replaces.
    fn choose(
        cluster: &Cluster,
        definition: &Definition,
        electorate: Option<&Zones>,
        previous: Option<&VoteRound>,
    ) -> Self {
        let members = cluster.members();

        // Ask for `confirm` voters, or for all peers if there are fewer. Dead peers count too, so
        // that losing voters does not lower the number of votes needed.
        let quorum = members.quorum_in(electorate);
        let (member_count, peer_count) = (quorum.members(), quorum.others());
        let voters_wanted = usize::from(definition.confirm).min(peer_count);

        // `ownership` lists only the live members.
        let live_members: Vec<ownership::Member> = cluster
            .ownership
            .members()
            .filter(|member| member.is_eligible(electorate))
            .cloned()
            .collect();
        let own_name = &members.name;
        let id_of = |name| members.living(name);
        let mut voters: Vec<NodeId> = ownership::order(&definition.name, &live_members)
            .into_iter()
            .filter(|member| member.name != *own_name)
            .filter_map(|member| id_of(&member.name))
            .collect();

        // Move unresponsive members to the end. The sort is stable, so both groups stay in ownership order.
        voters.sort_by_key(|id| !is_likely_to_answer(members, *id, previous));
        voters.truncate(voters_wanted);

        Self {
            voters,
            voters_wanted,
            is_minority: live_members.len() * 2 <= member_count,
        }
    }

    /// How long a round waits for this panel's votes on a failure with the given `reason`.
    ///
    /// A job may send its heartbeat to any node. A round about a missed heartbeat therefore waits
    /// until each voter has had time to answer or to be found missing.
    fn time_to_vote(&self, definition: &Definition, reason: Reason) -> Duration {
        if reason.is_missed() && !self.voters.is_empty() {
            HEARTBEAT_VOTE
        } else {
            vote_timeout(definition.timeout)
        }
    }
}

impl Verdicts {
    pub(super) fn needs_votes(&self, cx: &Context<'_>, slot: Slot) -> bool {
        cx.row(slot).definition().confirm > 0
            && cx.quorum_of(slot).others() > 0
            && !Defect::VotesIgnored.is_in(cx.defect)
    }

    /// Abandons any `down` that is in preparation for a target: closes its vote round, forgets the
    /// rounds that were lost, and drops a failure that waits for a test of its path.
    pub(crate) fn drop_vote_round(&mut self, slot: Slot) {
        self.vote_rounds.close(slot);
        self.outvoted.remove(&slot);
        self.unproven.remove(&slot);
    }

    /// Whether one node of a two-node cluster declared the target down without the other's vote.
    fn is_down_on_one_vote(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let row = cx.row(slot);
        row.state() == State::Down && row.entry().sole_voter().is_some()
    }

    /// Whether a `down` that one node declared alone can now be put to a vote, because a peer is alive again.
    pub(super) fn can_review_lone_down(&self, cx: &Context<'_>, slot: Slot) -> bool {
        self.is_down_on_one_vote(cx, slot) && cx.cluster.living_in(cx.zones_of(slot)) > 1
    }

    /// Opens a vote round, and requests votes from the next nodes in the target's ownership order.
    /// Does nothing if a round is already running for the target. An overdue round is replaced.
    pub(super) fn request_votes(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why) {
        if Defect::RequestsVotesOnce.is_in(cx.defect) && self.is_unconfirmed(cx, slot) {
            return;
        }
        let previous = self.vote_rounds.get(slot);
        if previous.is_some_and(VoteRound::is_running) {
            return;
        }

        // If the target is restricted to zones, only the nodes in those zones vote.
        let definition = cx.row(slot).definition();
        let zones = cx.zones_of(slot).cloned();
        let electorate = if Defect::OtherZonesVote.is_in(cx.defect) {
            None
        } else {
            zones.as_ref()
        };
        let panel = Panel::choose(cx.cluster, &definition, electorate, previous);

        let wait = panel.time_to_vote(&definition, why.reason);
        let vote_round = VoteRound {
            // `VoteRounds::open` assigns the id.
            id: 0,
            slot,
            zones,
            failing_since: estimated_streak_start(cx.now, &definition),
            opened: cx.now,
            until: cx.now + wait,
            reason: why.reason,
            detail: why.detail,
            voters: panel.voters.iter().map(|id| (*id, None)).collect(),
            voters_wanted: panel.voters_wanted,
            // Each vote will report how many members its voter knows.
            reported_members: NO_REPORTED_MEMBERS,
            is_minority: panel.is_minority,
            repeats: 0,
            stage: Stage::Requested,
        };

        // Opening fails if too many rounds are open. The target's next failure then tries again.
        let is_opened = self.vote_rounds.open(vote_round).is_some();
        if is_opened {
            self.send_requests(cx, slot, &panel.voters);
        }
    }

    /// Requests the missing votes of the round that has just been opened for a target, and logs the
    /// round with `all_voters`.
    fn send_requests(&mut self, cx: &mut Context<'_>, slot: Slot, all_voters: &[NodeId]) {
        let vote_round = self
            .vote_rounds
            .get(slot)
            .expect("the caller has opened it");
        let request = request_for(cx, vote_round);

        // A reopened round keeps its recent votes, so only the missing ones are requested.
        for voter in vote_round.silent_voters() {
            cx.cluster
                .send_section(voter, &Section::VoteRequest(request.clone()));
        }

        let log_event = LogEvent::VotesRequested {
            target: request.target,
            vote_round: request.vote_round,
            of: all_voters
                .iter()
                .map(|id| cx.members().name_of(*id))
                .collect(),
        };
        self.effects.push_back(Effect::Event(log_event));
    }

    /// When a round must be decided or its request repeated, or silent members must be pinged.
    pub(crate) fn votes_deadline(&self) -> Option<Time> {
        if !self.vote_rounds.has_running() {
            return None;
        }
        let next_round = self.vote_rounds.deadline();
        Some(next_round.map_or(self.ping_at, |due| due.min(self.ping_at)))
    }

    /// Pings silent members, so that their replies prove that this node is not cut off. A vote
    /// round needs that proof: a packet from a majority since the target's first failure.
    ///
    /// Pings at most once per `PING_EVERY`.
    pub(crate) fn ping_silent_members(&mut self, cluster: &mut Cluster, now: Time) {
        // This is the first failure of the newest round. Later packets count for older rounds too.
        let Some(since) = self.vote_rounds.quorum_needed_since() else {
            return;
        };
        if now < self.ping_at {
            return;
        }
        self.ping_at = now + PING_EVERY;

        for id in self.members_missing_for_quorum(cluster.members(), since) {
            cluster.send_section(id, &Section::Ping);
        }
    }

    /// The members that have sent no packet after `since`, and whose silence prevents a quorum in
    /// the whole cluster or in the zones of a waiting round.
    fn members_missing_for_quorum(&self, members: &Members, since: Time) -> BTreeSet<NodeId> {
        let awaited_zones = self.vote_rounds.electorates_awaiting_quorum();
        // Always include the whole cluster, so that its quorum is ready when the votes arrive.
        let whole_cluster = None;

        let mut silent = BTreeSet::new();
        for zones in awaited_zones.chain([whole_cluster]) {
            let quorum = members.quorum_in(zones);
            if !quorum.is_met(since, NO_REPORTED_MEMBERS) {
                silent.extend(quorum.silent(since));
            }
        }
        silent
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

    /// Acts on the vote rounds that can be decided now, and repeats unanswered requests.
    fn decide_open_rounds(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let cluster = &mut *cx.cluster;
        let has_work = self.vote_rounds.has_running() || self.vote_rounds.has_new_votes();
        if !has_work {
            return;
        }

        let has_quorum = |zones: Option<&Zones>, failing_since, reported_member_count| {
            let quorum = cluster.members().quorum_in(zones);
            quorum.is_met(failing_since, reported_member_count)
        };
        let decided = self.vote_rounds.decide(now, has_quorum);

        // Only the rounds that are still undecided get a reminder.
        self.send_due_reminders(cx);

        for (vote_round, decision) in decided {
            // Missing votes are normally requested again at the target's next failed check. If that
            // check is far off, request them now.
            let is_next_check_far_off = cx.active[vote_round.slot.index()].interval > RETRY_AFTER;
            if decision == Decision::Unconfirmed && is_next_check_far_off {
                self.repeat_request(cx, &vote_round);
            }
            self.act_on_decision(cx, &vote_round, decision);
        }
    }

    /// Repeats the request of each undecided round once before its deadline, in case it was lost.
    fn send_due_reminders(&mut self, cx: &mut Context<'_>) {
        for vote_round in self.vote_rounds.take_rounds_due_for_reminder(cx.now) {
            self.repeat_request(cx, &vote_round);
        }
    }

    /// Sends the request of a round again to the voters that have not voted.
    fn repeat_request(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound) {
        let request = request_for(cx, vote_round);
        for voter in vote_round.silent_voters() {
            cx.cluster
                .send_section(voter, &Section::VoteRequest(request.clone()));
            // The vote may be stuck in a queue. Ping the voter too, because any response from the voter
            // counts towards the quorum.
            cx.cluster.send_section(voter, &Section::Ping);
        }
    }

    /// Decides `down` without a vote for each open round whose only possible voter is gone. The survivor of a
    /// two-node cluster has no majority, and would otherwise never write `down`.
    pub(crate) fn decide_alone(&mut self, cx: &mut Context<'_>) {
        // A stalled process receives nothing, so only a peer's silence after the last stall counts.
        let stall_ended_at = cx.continuity.stalled();
        let has_lost_only_peer = |round: &&VoteRound| {
            let lost_peer = cx
                .members()
                .lost_partner(round.zones.as_ref(), stall_ended_at);
            lost_peer.is_some()
        };
        let slots: Vec<Slot> = self
            .vote_rounds
            .all()
            .filter(has_lost_only_peer)
            .map(|round| round.slot)
            .collect();

        for slot in slots {
            if let Some(vote_round) = self.vote_rounds.close(slot) {
                self.act_on_decision(cx, &vote_round, Decision::Alone);
            }
        }
    }

    /// Acts on the decision of a vote round: logs it, and writes the status that it calls for
    /// together with the votes. Votes that arrive later are added to that status.
    fn act_on_decision(
        &mut self,
        cx: &mut Context<'_>,
        vote_round: &VoteRound,
        decision: Decision,
    ) {
        let slot = vote_round.slot;

        // Another owner may have confirmed the outage meanwhile. Do not replace that `down` with
        // `unknown`.
        if decision == Decision::Unconfirmed && self.has_confirmed_down(cx, slot) {
            self.drop_vote_round(slot);
            return;
        }

        let decision = self.apply_exceptions_to_majority(cx, vote_round, decision);

        // A timeout may be the fault of this node's own network, which the votes can reveal.
        if decision == Decision::Outvoted && vote_round.reason.is_timeout() {
            self.record_outvoted_timeout(cx, slot);
        }
        if decision == Decision::Unconfirmed && self.distrusts_own_timeout(vote_round) {
            // `unknown` would be a false alert, so let the next node check the target instead.
            // Nothing is decided, so only close the round, and keep the count of lost rounds.
            self.vote_rounds.close(slot);
            self.yield_target(cx, slot, YieldReason::Outvoted);
            return;
        }

        if decision == Decision::Unconfirmed && may_have_lost_heartbeat(cx, vote_round) {
            // Set `failures` to the threshold, so that the next failed check requests votes again.
            let active = &mut cx.active[slot.index()];
            active.counters.failures = active.rule.fall;
            return;
        }

        let votes = self.votes_of(cx, vote_round, decision);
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

    /// Whether a target's stored status is a `down` that needs no further votes, and this node is not
    /// replacing it.
    fn has_confirmed_down(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let is_confirmed =
            cx.row(slot).state() == State::Down && !self.is_down_on_one_vote(cx, slot);
        is_confirmed && !self.is_writing(slot)
    }

    /// Whether a round is about a timeout that is probably the fault of this node's network: since
    /// the round opened, peers have reached another target that timed out here. The votes are then
    /// missing only because this node's many requests overload the voters.
    fn distrusts_own_timeout(&self, vote_round: &VoteRound) -> bool {
        vote_round.reason.is_timeout() && self.was_any_timeout_outvoted_since(vote_round.opened)
    }

    /// Whether this node has lost a vote round about any target's timeout after `since`.
    fn was_any_timeout_outvoted_since(&self, since: Time) -> bool {
        self.outvoted_at.is_some_and(|at| at > since)
    }

    /// Records that peers have reached a target that timed out here, which casts doubt on this node's path.
    fn record_outvoted_timeout(&mut self, cx: &Context<'_>, slot: Slot) {
        self.outvoted_at = Some(cx.now);

        // The uplink counts how many targets contradict this node. So it is told only of a target's
        // first lost round in a row.
        if self.times_outvoted(slot) == 0 {
            let path = cx.active[slot.index()].path;
            self.uplink
                .handle(cx.now, crate::uplink::Input::Outvoted(path));
        }
    }

    /// Marks a target as `unknown` with the reason `unconfirmed`, because the voters have not
    /// confirmed its failure. Also logs if a quorum was missing.
    fn declare_unconfirmed(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound, votes: Votes) {
        let slot = vote_round.slot;
        self.log_missing_quorum(cx, vote_round);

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
        if injected_bug_forces_down(cx, decision) {
            return Decision::Down;
        }

        // In a two-node cluster, one node has declared the target down while its peer was gone.
        // That stands unless the peer has now seen a pass.
        if self.is_down_on_one_vote(cx, slot) {
            return decision_on_lone_down(vote_round, decision);
        }

        // A few passes can be enough. For example, if one peer has received a job's heartbeat, the
        // job has not missed its run.
        if decision == Decision::Unconfirmed && is_refuted_without_majority(vote_round) {
            self.vote_rounds.close(slot);
            return Decision::Outvoted;
        }
        decision
    }

    /// Closes a round that has decided `down`, and writes that state with the votes.
    fn declare_down(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound, votes: Votes) {
        let slot = vote_round.slot;
        self.vote_rounds.close(slot);
        self.outvoted.remove(&slot);

        // If one node has already declared the target down alone, the outage continues, and only
        // its votes change.
        let newest = self.newest_status(cx, slot);
        let is_already_down = self.is_down_on_one_vote(cx, slot) && newest.state == State::Down;
        if is_already_down {
            self.update_votes(cx, slot, newest, votes);
        } else {
            let why = Why {
                reason: vote_round.reason,
                detail: vote_round.detail.clone(),
            };
            self.declare_with(cx, slot, State::Down, why, Some(votes));
        }
    }

    /// Writes `status` with these `votes`, unless they are on disk already.
    fn update_votes(&mut self, cx: &mut Context<'_>, slot: Slot, status: Status, votes: Votes) {
        let has_new_votes = cx.row(slot).votes().as_deref() != Some(&votes);
        if has_new_votes {
            self.write_entry(cx, slot, status, Some(votes));
        }
    }

    /// If an unconfirmed round has lacked a quorum, logs which members were silent. Logs at most once a
    /// minute.
    fn log_missing_quorum(&mut self, cx: &mut Context<'_>, vote_round: &VoteRound) {
        let was_just_logged = self
            .quorum_logged_at
            .is_some_and(|at| cx.now.since(at) < LOG_EVERY);
        let quorum = cx.members().quorum_in(vote_round.zones.as_ref());
        if was_just_logged || quorum.is_met(vote_round.failing_since, vote_round.reported_members) {
            return;
        }

        let silent_ids = quorum.silent(vote_round.failing_since);
        let mut silent: Vec<Arc<str>> = silent_ids.map(|id| cx.members().name_of(id)).collect();
        silent.sort_unstable();

        // A join address counts as a member even if no node has ever responded there.
        let unanswered_join_addresses = quorum.unmet();
        let log_event = LogEvent::QuorumMissing {
            members: quorum.members().max(vote_round.reported_members),
            silent,
            unmet: unanswered_join_addresses,
        };
        self.quorum_logged_at = Some(cx.now);
        self.effects.push_back(Effect::RareEvent(log_event));
    }

    /// The votes to store with a status: this node's own failure, followed by each voter's result.
    /// A voter that has not responded is listed without a result.
    fn votes_of(&self, cx: &Context<'_>, vote_round: &VoteRound, decision: Decision) -> Votes {
        let failed = CheckResult::Failed(vote_round.reason);
        let mine = Vote::of(Arc::clone(&cx.members().name), Some(failed));
        let others = vote_round.voters.iter().map(|(id, vote)| {
            let result = vote.map(|(result, _arrived_at)| result);
            Vote::of(cx.members().name_of(*id), result)
        });
        let mut votes: Vec<Vote> = [mine].into_iter().chain(others).collect();

        if decision == Decision::Alone && vote_round.voters.is_empty() {
            // No voter was alive. List the only peer as not responding, so that readers see who is missing.
            let partner = cx
                .members()
                .lost_partner(vote_round.zones.as_ref(), cx.continuity.stalled());
            votes.extend(partner.map(|node| Vote::of(node, None)));
        }

        let contested = decision == Decision::Outvoted;
        Votes { votes, contested }
    }

    /// Handles a round in which the voters saw the target pass. The target keeps its state, and its
    /// status is marked as `contested`. If this node keeps being outvoted, it yields the target, so
    /// that the next node checks it.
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

        let times = self.outvoted.entry(slot).or_default();
        *times = times.saturating_add(1);
        // Yield an unconfirmed target at once, so that a node on which it passes can end its alert.
        let must_yield = *times >= OUTVOTED_MAX || self.is_unconfirmed(cx, slot);

        // Rewrite the status with the new votes. This is not a transition, so it causes no event.
        let status = self.newest_status(cx, slot);
        self.write_entry(cx, slot, status, Some(votes));

        if must_yield {
            self.yield_target(cx, slot, YieldReason::Outvoted);
        }
    }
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
        vote_round.reason.is_timeout() && vote_round.has_more_passes_than_failures();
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

/// Implements the injected bug `SilenceAgrees`, which counts missing votes as failures.
fn injected_bug_forces_down(cx: &Context<'_>, decision: Decision) -> bool {
    decision == Decision::Unconfirmed && Defect::SilenceAgrees.is_in(cx.defect)
}

/// Whether a member is likely to answer a vote request. The member must be alive and not suspected. If it
/// did not answer in the `previous` round, it must also have sent a packet since that round began.
fn is_likely_to_answer(members: &Members, id: NodeId, previous: Option<&VoteRound>) -> bool {
    let member = members.membership.member(id);
    let is_alive = member.is_some_and(|member| member.state == membership::State::Alive);
    if !is_alive {
        return false;
    }

    match previous {
        Some(round) if round.awaits_vote_of(id) => members
            .last_packet_from(id)
            .is_some_and(|at| at > round.opened),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_without_titles_can_vote_on_a_renamed_target() {
        let target = Definition::new("shop", model::ProbeSpec::http_get("http://a"));
        let released = hash64(&definition::encode(&target));
        assert_eq!(definition_checksum(&target.with_title("Store")), released);
    }

    #[test]
    fn a_release_without_retries_can_vote_on_a_retried_target() {
        let target = Definition::new("shop", model::ProbeSpec::http_get("http://a"));
        let released = hash64(&definition::encode(&target));
        let retried = Definition {
            retry_interval: Some(Duration::from_secs(5)),
            ..target
        };
        assert_eq!(definition_checksum(&retried), released);
    }
}
