//! The owner's side of a [`VoteRound`]: chooses the voters, requests their votes and seeks a
//! quorum.
//!
//! `votes/rounds.rs` decides the rounds, `votes/outcome.rs` acts on the decisions, and
//! `votes/voter.rs` is the peers' side.

mod outcome;
pub(crate) mod rounds;
pub(crate) mod voter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Rng, Slot, Time, hash64};
use model::{Definition, Reason, State, Zones, definition};

use super::Why;
use crate::cluster::{Cluster, LogEvent, Members, Section, VoteReply, VoteRequest};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::Row;
use crate::timing::{HEARTBEAT_VOTE, TICK};
use rounds::{Decision, NO_REPORTED_MEMBERS, Stage, VoteRound, VoteRounds};

const LOG_EVERY: Duration = Duration::from_secs(60);
/// How often unresponsive members are pinged while a vote round waits for a quorum.
const PING_EVERY: Duration = Duration::from_millis(200);

pub(super) fn needs_votes(cx: &Context<'_>, slot: Slot) -> bool {
    cx.row(slot).definition().confirm > 0
        && cx.quorum_of(slot).others() > 0
        && !Defect::VotesIgnored.is_in(cx.defect)
}

/// Whether one node of a two-node cluster declared the target down without the other's vote.
pub(super) fn is_lone_down(row: &Row) -> bool {
    row.state() == State::Down && row.entry().sole_voter().is_some()
}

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
            definition.timeout + TICK
        }
    }
}

/// The owner's open [`VoteRound`]s, and how it has fared in the past ones.
#[derive(Debug, Default)]
pub(super) struct Voting {
    rounds: VoteRounds,
    /// For each target, how many rounds in a row this node has lost because peers saw it pass.
    outvoted: BTreeMap<Slot, u8>,
    /// When this node last lost a round because a target timed out here but passed on its peers.
    outvoted_at: Option<Time>,
    quorum_logged_at: Option<Time>,
    /// The earliest time at which the members that a round waits for are pinged again.
    ping_at: Time,
}

impl Voting {
    /// Numbers the rounds from a random start, so that a vote from before a restart matches none.
    pub(super) fn seed(&mut self, seed: u64) {
        self.rounds = VoteRounds::beginning_at(Rng::new(seed ^ 0xca5e).word() >> 32);
    }

    /// When a round must be decided or its request repeated, or silent members must be pinged.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.rounds.deadline().map(|due| due.min(self.ping_at))
    }

    /// Opens a round, requests the votes, and returns the event to log. Does nothing if a round is
    /// already running for the target. An overdue round is replaced.
    fn open(&mut self, cx: &mut Context<'_>, slot: Slot, why: Why) -> Option<LogEvent> {
        let previous = self.rounds.get(slot);
        if previous.is_some_and(VoteRound::is_running) {
            return None;
        }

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
            reported_members: NO_REPORTED_MEMBERS,
            is_minority: panel.is_minority,
            repeats: 0,
            stage: Stage::Requested,
        };

        // Opening fails if too many rounds are open. The target's next failure then tries again.
        self.rounds.open(vote_round)?;

        // A reopened round keeps its recent votes, so only the missing ones are requested.
        let vote_round = self.rounds.get(slot).expect("it has just been opened");
        let request = request_for(cx, vote_round);
        for voter in vote_round.silent_voters() {
            cx.cluster
                .send_section(voter, &Section::VoteRequest(request.clone()));
        }

        let names = panel.voters.iter().map(|id| cx.members().name_of(*id));
        Some(LogEvent::VotesRequested {
            target: request.target,
            vote_round: request.vote_round,
            of: names.collect(),
        })
    }

    /// Pings silent members, so that their replies give the running rounds their quorum.
    pub(super) fn ping_silent_members(&mut self, cluster: &mut Cluster, now: Time) {
        // This is the first failure of the newest round. Later packets count for older rounds too.
        let Some(since) = self.rounds.quorum_needed_since() else {
            return;
        };
        if now < self.ping_at {
            return;
        }
        self.ping_at = now + PING_EVERY;

        // Always include the whole cluster, so that its quorum is ready when the votes arrive.
        let mut silent = BTreeSet::new();
        for zones in self.rounds.electorates_awaiting_quorum().chain([None]) {
            let quorum = cluster.members().quorum_in(zones);
            if !quorum.is_met(since, NO_REPORTED_MEMBERS) {
                silent.extend(quorum.silent(since));
            }
        }
        for id in silent {
            cluster.send_section(id, &Section::Ping);
        }
    }

    pub(super) fn record(&mut self, now: Time, from: NodeId, reply: VoteReply) {
        self.rounds.record(now, from, reply);
    }

    /// Returns the rounds that can be decided now, and reminds the silent voters of the others.
    fn decide(&mut self, cx: &mut Context<'_>) -> Vec<(VoteRound, Decision)> {
        if !self.rounds.has_running() && !self.rounds.has_new_votes() {
            return Vec::new();
        }

        let decided = self
            .rounds
            .decide(cx.now, |zones, since, reported_members| {
                cx.members()
                    .quorum_in(zones)
                    .is_met(since, reported_members)
            });
        for vote_round in self.rounds.take_rounds_due_for_reminder(cx.now) {
            repeat_request(cx, &vote_round);
        }
        decided
    }

    /// The targets of the open rounds whose only possible voter is gone.
    fn without_voter(&self, cx: &Context<'_>) -> Vec<Slot> {
        let rounds = self.rounds.all();
        let alone = rounds.filter(|round| lost_partner(cx, round).is_some());
        alone.map(|round| round.slot).collect()
    }

    /// Takes the votes that have arrived during this input, including those for closed rounds.
    fn take_received(&mut self) -> Vec<(NodeId, VoteReply)> {
        self.rounds.take_received()
    }

    pub(super) fn close(&mut self, slot: Slot) -> Option<VoteRound> {
        self.rounds.close(slot)
    }

    pub(super) fn times_outvoted(&self, slot: Slot) -> u8 {
        self.outvoted.get(&slot).copied().unwrap_or(0)
    }

    /// Counts a lost round, and returns how many this node has lost in a row.
    fn count_lost_round(&mut self, slot: Slot) -> u8 {
        let times = self.outvoted.entry(slot).or_default();
        *times = times.saturating_add(1);
        *times
    }

    pub(super) fn forget_lost_rounds(&mut self, slot: Slot) {
        self.outvoted.remove(&slot);
    }

    /// Records that peers have reached a target that timed out here.
    const fn record_outvoted_timeout(&mut self, now: Time) {
        self.outvoted_at = Some(now);
    }

    /// Whether a round is about a timeout that is probably the fault of this node's network: since
    /// the round opened, peers have reached another target that timed out here. The votes are then
    /// missing only because this node's many requests overload the voters.
    fn distrusts_own_timeout(&self, vote_round: &VoteRound) -> bool {
        vote_round.reason.is_timeout() && self.outvoted_at.is_some_and(|at| at > vote_round.opened)
    }

    /// If an unconfirmed round has lacked a quorum, returns an event that names the silent members,
    /// at most once per `LOG_EVERY`.
    fn report_missing_quorum(
        &mut self,
        cx: &Context<'_>,
        vote_round: &VoteRound,
    ) -> Option<LogEvent> {
        let was_just_logged = self
            .quorum_logged_at
            .is_some_and(|at| cx.now.since(at) < LOG_EVERY);
        let quorum = cx.members().quorum_in(vote_round.zones.as_ref());
        if was_just_logged || quorum.is_met(vote_round.failing_since, vote_round.reported_members) {
            return None;
        }

        let silent_ids = quorum.silent(vote_round.failing_since);
        let mut silent: Vec<Arc<str>> = silent_ids.map(|id| cx.members().name_of(id)).collect();
        silent.sort_unstable();

        self.quorum_logged_at = Some(cx.now);
        Some(LogEvent::QuorumMissing {
            members: quorum.members().max(vote_round.reported_members),
            silent,
            // A join address counts as a member even if no node has ever responded there.
            unmet: quorum.unmet(),
        })
    }
}

/// Sends the request of a round again to the voters that have not voted, in case it was lost.
fn repeat_request(cx: &mut Context<'_>, vote_round: &VoteRound) {
    let request = request_for(cx, vote_round);
    for voter in vote_round.silent_voters() {
        cx.cluster
            .send_section(voter, &Section::VoteRequest(request.clone()));
        // The vote may be stuck in a queue, and any response counts towards the quorum.
        cx.cluster.send_section(voter, &Section::Ping);
    }
}

/// The only other member that could vote in a round, if it is gone. A stalled process receives
/// nothing, so only a silence after the last stall counts.
fn lost_partner(cx: &Context<'_>, vote_round: &VoteRound) -> Option<Arc<str>> {
    cx.members()
        .lost_partner(vote_round.zones.as_ref(), cx.continuity.stalled())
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
