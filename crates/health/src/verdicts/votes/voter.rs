//! The voter's side of a vote round: probes made at another owner's request.
//!
//! These *confirmation probes* are limited to twice the node's own check rate, which suffices even if every
//! target fails. Near its concurrency limit, a node makes only 50 a second. Three rules avoid wasted probes:
//!
//! - A repeated request keeps its position and is answered for its newest round.
//! - Old requests for targets that are already down are dropped.
//! - Each node works in a different order, so one voter has often settled a round before the other
//!   gets to it.
//!
//! Drive it with [`Verdicts::vote_requested`] and [`Verdicts::make_confirmation_probes`].
//! `votes.rs` counts the votes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Ticket, Time, hash64};
use model::outcome::Probed;
use model::{Check, CheckResult, InconclusiveReason, State};

use super::definition_checksum;
use crate::cluster::{LogEvent, Section, VoteReply, VoteRequest};
use crate::context::Context;
use crate::targets::streak;
use crate::timing::VOTE_QUEUED;
use crate::verdicts::{Effect, Verdicts};

/// The maximum number of queued vote requests. Further requests are dropped.
const REQUESTS_MAX: usize = 10_000;
/// The rate limit for probes that peers request never falls below this many probes per second.
const PROBE_RATE_MIN: u64 = 50;
/// The queue of vote requests is served at least this many times per second.
const BATCHES_PER_SECOND: u64 = 50;

/// A vote request's queue position: (hash of this node's id and the target's name, requester, target's name).
type QueueKey = (u64, NodeId, Arc<str>);

/// The queued and running probes that peers have requested from this node, to get its votes.
#[derive(Debug, Default)]
pub(in crate::verdicts) struct ConfirmationProbes {
    /// Queued requests, each with the time at which it first arrived.
    waiting: BTreeMap<QueueKey, (VoteRequest, Time)>,
    /// The key of the request that was served last. The next request is the one after this key.
    last_taken: Option<QueueKey>,
    /// Running probes, with the requester and its vote round.
    running: BTreeMap<(Slot, Ticket), (NodeId, u64)>,
    last_ticket: u32,
    /// Tokens left in the rate limiter, which was last refilled at `refilled_at`.
    tokens: u64,
    refilled_at: Time,
}

impl ConfirmationProbes {
    /// When the rate limit allows the next queued request.
    pub(in crate::verdicts) fn deadline(&self) -> Option<Time> {
        let soon = self.refilled_at + Duration::from_millis(1_000 / BATCHES_PER_SECOND);
        (!self.waiting.is_empty()).then_some(soon)
    }

    fn enqueue(&mut self, now: Time, me: NodeId, from: NodeId, request: VoteRequest) {
        // The hash includes this node's id, so each voter serves its queue in a different order.
        let mut bytes = me.0.to_le_bytes().to_vec();
        bytes.extend_from_slice(request.target.as_bytes());
        let key = (hash64(&bytes), from, Arc::clone(&request.target));

        if let Some((queued, _)) = self.waiting.get_mut(&key) {
            *queued = request;
        } else if self.waiting.len() < REQUESTS_MAX {
            self.waiting.insert(key, (request, now));
        }
    }

    /// Removes and returns the request after `last_taken`. The search wraps around, so no request starves.
    fn take_next(&mut self) -> Option<(NodeId, VoteRequest, Time)> {
        let next = self.last_taken.take().and_then(|last| {
            let mut rest = self
                .waiting
                .range((Bound::Excluded(last), Bound::Unbounded));
            rest.next().map(|(key, _)| key.clone())
        });
        let key = next.or_else(|| self.waiting.keys().next().cloned())?;
        let (request, since) = self.waiting.remove(&key)?;
        let (_, from, _) = key;
        self.last_taken = Some(key);
        Some((from, request, since))
    }

    /// Adds the tokens that have accrued at `rate` per second, up to the supply for one second.
    fn refill(&mut self, now: Time, rate: u64) {
        let gained = crate::timing::micros(now.since(self.refilled_at)) * rate / 1_000_000;
        // Advance `refilled_at` only after a whole token is gained. Frequent calls would round every gain to
        // zero.
        if gained > 0 {
            self.tokens = (self.tokens + gained).min(rate);
            self.refilled_at = now;
        }
    }

    fn running_for(&self, slot: Slot) -> impl Iterator<Item = (&(Slot, Ticket), &(NodeId, u64))> {
        self.running
            .range((slot, Ticket(0))..=(slot, Ticket(u32::MAX)))
    }

    /// Forgets the running probes of a slot that is being freed.
    pub(in crate::verdicts) fn forget(&mut self, slot: Slot) {
        self.running.retain(|(of, _), _| *of != slot);
    }
}

impl Verdicts {
    /// Queues a peer's request for a vote, unless it repeats a request whose probe is already running.
    pub(crate) fn vote_requested(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        request: VoteRequest,
    ) {
        let is_running = cx.slot_of(&request.target).is_some_and(|slot| {
            let mut probes = self.confirmation_probes.running_for(slot);
            probes.any(|(_, requester)| *requester == (from, request.vote_round))
        });

        if !is_running {
            let me = cx.members().me;
            self.confirmation_probes.enqueue(cx.now, me, from, request);
        }
    }

    /// Starts the probes for as many queued vote requests as the rate limit allows. `own_rate` is this node's
    /// scheduled checks per second, and `spare` is how many more probes may run concurrently.
    pub(crate) fn make_confirmation_probes(
        &mut self,
        cx: &mut Context<'_>,
        own_rate: u64,
        spare: u32,
    ) {
        if self.confirmation_probes.waiting.is_empty() {
            return;
        }

        // Refill the token bucket, at twice the node's own rate. Each of the `BATCHES_PER_SECOND` calls per second may use
        // the spare capacity once, which limits both the rate and the size of a burst.
        let spare = u64::from(spare);
        let rate = (own_rate * 2)
            .min(spare * BATCHES_PER_SECOND)
            .max(PROBE_RATE_MIN);
        let burst = spare.max(PROBE_RATE_MIN);
        self.confirmation_probes.refill(cx.now, rate);
        self.confirmation_probes.tokens = self.confirmation_probes.tokens.min(burst);

        while self.confirmation_probes.tokens > 0
            && let Some((from, request, arrived_at)) = self.confirmation_probes.take_next()
        {
            // Drop an old request if the other voters have meanwhile decided its round.
            let waited = cx.now.since(arrived_at);
            if waited > VOTE_QUEUED && self.is_already_down(cx, &request.target) {
                continue;
            }
            // A long wait is a sign that this node is overloaded.
            if waited > VOTE_QUEUED * 2 {
                self.effects.push_back(Effect::ProbeDelayed);
            }

            self.confirmation_probes.tokens -= 1;
            self.serve_vote_request(cx, from, &request);
        }
    }

    /// Whether the target is already down, so that no further vote is needed.
    fn is_already_down(&self, cx: &Context<'_>, target: &str) -> bool {
        let entry = cx.known(target);
        entry.is_some_and(|entry| cx.row(entry.slot).state() == State::Down)
    }

    /// Starts the probe that a peer has requested, or abstains.
    fn serve_vote_request(&mut self, cx: &mut Context<'_>, from: NodeId, request: &VoteRequest) {
        let entry = cx.known(&request.target);
        let slot = entry.map(|entry| entry.slot).filter(|slot| {
            cx.may_probe(*slot)
                && definition_checksum(&cx.targets.common_definition(*slot)) == request.sum
        });
        let Some(slot) = slot else {
            // Abstain if the target is unknown, paused, defined differently here or meant for other zones.
            let result = CheckResult::Inconclusive(InconclusiveReason::Unable);
            return self.send_vote(cx, from, request.vote_round, None, result);
        };
        self.start_extra_probe(cx, from, request.vote_round, slot);
    }

    /// Probes a target once to test this node's own path. The probe belongs to no vote round.
    pub(in crate::verdicts) fn probe_for_self(&mut self, cx: &mut Context<'_>, slot: Slot) {
        self.start_extra_probe(cx, cx.members().me, 0, slot);
    }

    /// Starts one probe of a target outside the schedule, for the `vote_round` of the node `from`.
    /// [`Self::take_confirmation`] handles its result.
    fn start_extra_probe(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        vote_round: u64,
        slot: Slot,
    ) {
        // The agent needs the target's definition first, unless it is already probing the target.
        let is_prepared = cx.is_checked_here(slot) || self.is_probed_for_others(slot);
        if !is_prepared {
            let row = cx.row(slot);
            self.effects
                .push_back(Effect::Define(slot, row.definition(), row.source));
        }

        // The ticket matches the result to this probe. Its `VOTE` bit sets it apart from those of regular
        // checks.
        let probes = &mut self.confirmation_probes;
        probes.last_ticket = probes.last_ticket.wrapping_add(1);
        let ticket = Ticket(Ticket::VOTE | probes.last_ticket);
        probes.running.insert((slot, ticket), (from, vote_round));

        let due = cx.now;
        self.effects
            .push_back(Effect::Probe(Check { slot, ticket, due }));
    }

    pub(crate) fn is_probed_for_others(&self, slot: Slot) -> bool {
        self.confirmation_probes.running_for(slot).next().is_some()
    }

    /// Sends a vote to the node `to`. `slot` is `None` if this node abstains without having probed the
    /// target.
    ///
    /// The vote includes how many members this node counts in the target's zones, so that a requester that
    /// has lost its disk does not mistake a few peers for the whole cluster.
    fn send_vote(
        &mut self,
        cx: &mut Context<'_>,
        to: NodeId,
        vote_round: u64,
        slot: Option<Slot>,
        result: CheckResult,
    ) {
        let zones = slot.and_then(|slot| cx.zones_of(slot));
        let members = cx.members().quorum_in(zones).members();
        let reply = Section::VoteReply(VoteReply {
            vote_round,
            result,
            members: u16::try_from(members).expect("the member count fits"),
        });
        cx.cluster.send_section(to, &reply);
    }

    /// Sends the result of a probe as a vote to the node `from`, which has requested it, and logs the vote.
    fn send_and_log_vote(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        vote_round: u64,
        slot: Slot,
        result: CheckResult,
    ) {
        self.send_vote(cx, from, vote_round, Some(slot), result);

        let to = cx.members().name_of(from);
        if let Some(row) = cx.targets.rows().get(slot) {
            let target = row.shared_name();
            self.effects.push_back(Effect::Event(LogEvent::VoteSent {
                target,
                vote_round,
                to,
                result,
            }));
        }
    }

    /// Handles the result of a probe that [`Self::start_extra_probe`] has started, and sends it as a vote if a peer
    /// has requested it. Returns `false`, and does nothing, if `probed` is the result of any other probe.
    pub(crate) fn take_confirmation(&mut self, cx: &mut Context<'_>, probed: &Probed) -> bool {
        let slot = probed.slot;
        let key = (slot, probed.ticket);
        let Some((requester, vote_round)) = self.confirmation_probes.running.remove(&key) else {
            return false;
        };

        // This node is the requester itself if the probe only tests its uplink.
        let vote = self.judge_extra_probe(cx, probed, streak::evaluate(probed));
        if requester != cx.members().me {
            self.send_and_log_vote(cx, requester, vote_round, slot, vote);
        }

        // Let the agent drop the target's definition, unless regular checks or other votes still need it.
        let is_still_needed = cx.is_checked_here(slot) || self.is_probed_for_others(slot);
        if cx.is_live(slot) && !is_still_needed {
            self.effects.push_back(Effect::Undefine(slot));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(
        confirmation_probes: &mut ConfirmationProbes,
        now: u64,
        from: u64,
        target: &str,
        vote_round: u64,
    ) {
        let target = target.into();
        let request = VoteRequest {
            vote_round,
            target,
            sum: 0,
        };
        confirmation_probes.enqueue(Time(now), NodeId(9), NodeId(from), request);
    }

    fn taken(confirmation_probes: &mut ConfirmationProbes) -> Vec<(u64, u64)> {
        let each = std::iter::from_fn(|| confirmation_probes.take_next());
        each.map(|(from, request, _)| (from.0, request.vote_round))
            .collect()
    }

    #[test]
    fn a_repeated_vote_request_replaces_the_queued_one_but_keeps_its_arrival_time() {
        let mut confirmation_probes = ConfirmationProbes::default();
        for vote_round in 0..10 {
            request(&mut confirmation_probes, vote_round, 1, "a", vote_round);
        }
        request(&mut confirmation_probes, 1, 2, "a", 77);
        assert_eq!(
            confirmation_probes.waiting.len(),
            2,
            "another node's question is its own"
        );
        let (_, _, since) = confirmation_probes.take_next().expect("one waits");
        assert_eq!(since, Time(0));
        request(&mut confirmation_probes, 1, 1, "a", 10);
        let mut rest = taken(&mut confirmation_probes);
        rest.sort_unstable();
        assert_eq!(rest, [(1, 10), (2, 77)]);
    }

    #[test]
    fn the_queue_is_bounded_and_serves_every_request_in_turn() {
        let mut confirmation_probes = ConfirmationProbes::default();
        let names: Vec<String> = (0..100).map(|i| format!("t{i}")).collect();
        let mut came: BTreeMap<u64, u32> = BTreeMap::new();
        for _ in 0..300 {
            for (vote_round, name) in names.iter().enumerate() {
                request(&mut confirmation_probes, 0, 1, name, vote_round as u64);
            }
            let (_, request, _) = confirmation_probes.take_next().expect("they wait");
            *came.entry(request.vote_round).or_default() += 1;
        }
        assert!(came.values().all(|times| *times == 3), "{came:?}");
        for vote_round in 0..20_000 {
            request(
                &mut confirmation_probes,
                0,
                2,
                &format!("t{vote_round}"),
                vote_round,
            );
        }
        assert_eq!(confirmation_probes.waiting.len(), REQUESTS_MAX);
    }

    #[test]
    fn two_nodes_serve_the_same_requests_in_different_orders() {
        let orders = [8, 9].map(|me| {
            let mut confirmation_probes = ConfirmationProbes::default();
            for vote_round in 0..50 {
                let target = format!("t{vote_round}").into();
                let sum = 0;
                let request = VoteRequest {
                    vote_round,
                    target,
                    sum,
                };
                confirmation_probes.enqueue(Time(0), NodeId(me), NodeId(1), request);
            }
            taken(&mut confirmation_probes)
        });
        assert_ne!(orders[0], orders[1]);
    }
}
