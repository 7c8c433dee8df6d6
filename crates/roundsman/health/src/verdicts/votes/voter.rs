//! The voter's side of a [`VoteRound`](super::rounds::VoteRound): probes at another node's request.
//!
//! In a mass outage, the requests could swamp a voter. They are therefore queued, and served at up
//! to twice the node's own check rate, which suffices even if every target fails. Drive it with
//! [`Verdicts::vote_requested`] and [`Verdicts::make_confirmation_probes`].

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

/// Who waits for the result of an extra probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Requester {
    node: NodeId,
    /// The id of that node's vote round.
    vote_round: u64,
}

/// The queued and running *extra probes*, which run outside the schedule and do not count as
/// checks. They serve a peer's vote request, or test this node's own network.
#[derive(Debug, Default)]
pub(in crate::verdicts) struct ConfirmationProbes {
    /// Queued requests, each with the time at which it first arrived.
    waiting: BTreeMap<QueueKey, (VoteRequest, Time)>,
    /// The key of the request that was served last. The next request is the one after this key.
    last_taken: Option<QueueKey>,
    /// The running extra probes, including those that this node makes for itself.
    running: BTreeMap<(Slot, Ticket), Requester>,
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

    /// Queues a request of the node `from`, unless the queue is full. A request that repeats a
    /// queued one replaces it, but keeps its arrival time.
    fn enqueue(&mut self, now: Time, me: NodeId, from: NodeId, request: VoteRequest) {
        // The hash includes this node's id, so each voter serves its queue in a different order.
        // One has then often settled a round before the other gets to it.
        let mut bytes = me.0.to_le_bytes().to_vec();
        bytes.extend_from_slice(request.target.as_bytes());
        let key = (hash64(&bytes), from, Arc::clone(&request.target));

        if let Some((queued, _)) = self.waiting.get_mut(&key) {
            *queued = request;
        } else if self.waiting.len() < REQUESTS_MAX {
            self.waiting.insert(key, (request, now));
        }
    }

    /// Removes the request after `last_taken`, and returns it with its sender and its arrival time.
    /// The search wraps around at the end of the queue. If it always started at the front, new
    /// requests could keep those at the back waiting for ever.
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

    /// Sets `tokens` to the number of requests that may be served now.
    ///
    /// A node probes for its peers at up to twice its `own_rate`, as far as its `spare` capacity
    /// allows. Even a saturated node serves [`PROBE_RATE_MIN`] requests per second.
    fn refill_for_batch(&mut self, now: Time, own_rate: u64, spare: u64) {
        let wanted_rate = own_rate * 2;
        // The queue is served in batches, and each batch may use the spare capacity.
        let affordable_rate = spare * BATCHES_PER_SECOND;
        let rate = wanted_rate.min(affordable_rate).max(PROBE_RATE_MIN);
        self.refill(now, rate);

        // Tokens pile up while no requests arrive, so limit the size of the batch too.
        let batch_max = spare.max(PROBE_RATE_MIN);
        self.tokens = self.tokens.min(batch_max);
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

    fn running_for(&self, slot: Slot) -> impl Iterator<Item = (&(Slot, Ticket), &Requester)> {
        self.running
            .range((slot, Ticket(0))..=(slot, Ticket(u32::MAX)))
    }

    /// Forgets the running probes of a slot that is being freed.
    pub(in crate::verdicts) fn forget(&mut self, slot: Slot) {
        self.running.retain(|(of, _), _| *of != slot);
    }
}

/// The slot of the target that a vote request is about, if this node can vote on that target.
///
/// The target must be known here, not paused, and allowed in this node's zone. Both nodes must also
/// have the same definition, or the vote would be about a different probe.
fn slot_to_probe(cx: &Context<'_>, request: &VoteRequest) -> Option<Slot> {
    cx.slot_of(&request.target).filter(|slot| {
        cx.may_probe(*slot)
            && definition_checksum(&cx.targets.common_definition(*slot)) == request.sum
    })
}

/// Sends a vote. `probed_slot` is `None` if this node abstains without having probed the
/// target.
fn send_vote(cx: &mut Context<'_>, to: Requester, probed_slot: Option<Slot>, result: CheckResult) {
    // Report how many members there are. A requester that has lost its disk knows too few, and
    // would otherwise mistake a few peers for a majority.
    let zones = probed_slot.and_then(|slot| cx.zones_of(slot));
    let members = cx.members().quorum_in(zones).members();

    let reply = Section::VoteReply(VoteReply {
        vote_round: to.vote_round,
        result,
        members: u16::try_from(members).expect("the member count fits"),
    });
    cx.cluster.send_section(to.node, &reply);
}

impl Verdicts {
    /// Queues a peer's request for a vote, unless it repeats a request whose probe is already running.
    pub(crate) fn vote_requested(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        request: VoteRequest,
    ) {
        let requester = Requester {
            node: from,
            vote_round: request.vote_round,
        };
        let is_running = cx.slot_of(&request.target).is_some_and(|slot| {
            let mut probes = self.confirmation_probes.running_for(slot);
            probes.any(|(_, other)| *other == requester)
        });

        if !is_running {
            let me = cx.members().me;
            self.confirmation_probes.enqueue(cx.now, me, from, request);
        }
    }

    /// Starts the probes for as many queued vote requests as the rate limit allows. The limit
    /// depends on `own_rate`, this node's scheduled checks per second, and on `spare`, the number
    /// of further probes that may run at once.
    pub(crate) fn make_confirmation_probes(
        &mut self,
        cx: &mut Context<'_>,
        own_rate: u64,
        spare: u32,
    ) {
        if self.confirmation_probes.waiting.is_empty() {
            return;
        }
        self.confirmation_probes
            .refill_for_batch(cx.now, own_rate, u64::from(spare));

        while self.confirmation_probes.tokens > 0
            && let Some((from, request, arrived_at)) = self.confirmation_probes.take_next()
        {
            // Drop an old request if the other voters have meanwhile decided its round.
            let waited = cx.now.since(arrived_at);
            let is_down = || {
                let entry = cx.known(&request.target);
                entry.is_some_and(|entry| cx.row(entry.slot).state() == State::Down)
            };
            if waited > VOTE_QUEUED && is_down() {
                continue;
            }
            // A long wait is a sign that this node is overloaded.
            if waited > VOTE_QUEUED * 2 {
                self.effects.push_back(Effect::ProbeDelayed);
            }

            self.confirmation_probes.tokens -= 1;
            let requester = Requester {
                node: from,
                vote_round: request.vote_round,
            };
            if let Some(slot) = slot_to_probe(cx, &request) {
                self.start_extra_probe(cx, requester, slot);
            } else {
                let abstention = CheckResult::Inconclusive(InconclusiveReason::Unable);
                send_vote(cx, requester, None, abstention);
            }
        }
    }

    /// Probes a target once to test this node's own path. The probe belongs to no vote round.
    pub(in crate::verdicts) fn probe_for_self(&mut self, cx: &mut Context<'_>, slot: Slot) {
        // No vote is sent for this node's own probes, so the round is never read.
        let requester = Requester {
            node: cx.members().me,
            vote_round: 0,
        };
        self.start_extra_probe(cx, requester, slot);
    }

    fn start_extra_probe(&mut self, cx: &mut Context<'_>, requester: Requester, slot: Slot) {
        // The agent needs the target's definition first, unless it is already probing the target.
        let is_prepared = cx.is_checked_here(slot) || self.has_extra_probe(slot);
        if !is_prepared {
            let row = cx.row(slot);
            self.effects
                .push_back(Effect::Define(slot, row.definition(), row.source));
        }

        // The result will carry this ticket. The `VOTE` bit marks the probe as no regular check.
        let probes = &mut self.confirmation_probes;
        probes.last_ticket = probes.last_ticket.wrapping_add(1);
        let ticket = Ticket(Ticket::VOTE | probes.last_ticket);
        probes.running.insert((slot, ticket), requester);

        let due = cx.now;
        self.effects
            .push_back(Effect::Probe(Check { slot, ticket, due }));
    }

    pub(crate) fn has_extra_probe(&self, slot: Slot) -> bool {
        self.confirmation_probes.running_for(slot).next().is_some()
    }

    /// Records what an extra probe shows about this node's network, and sends a vote if a peer has
    /// requested it. Returns `false`, and does nothing, if `probed` is from a regular check.
    pub(crate) fn handle_extra_probe_result(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
    ) -> bool {
        let slot = probed.slot;
        let key = (slot, probed.ticket);
        let Some(requester) = self.confirmation_probes.running.remove(&key) else {
            return false;
        };

        let result = streak::evaluate(probed);
        let vote = self.judge_extra_probe(cx, probed, result);
        if requester.node != cx.members().me {
            send_vote(cx, requester, Some(slot), vote);
            // The target may have been deleted meanwhile.
            if let Some(row) = cx.targets.rows().get(slot) {
                self.effects.push_back(Effect::Event(LogEvent::VoteSent {
                    target: row.shared_name(),
                    vote_round: requester.vote_round,
                    to: cx.members().name_of(requester.node),
                    result: vote,
                }));
            }
        }

        // Let the agent drop the target's definition, unless regular checks or other votes still need it.
        let is_still_needed = cx.is_checked_here(slot) || self.has_extra_probe(slot);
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
