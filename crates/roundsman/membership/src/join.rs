//! Joining and anti-entropy: a full table sync at first, later only the buckets that differ.
//!
//! A *seed* is an address through which to join. The member table is split into 64 hash *buckets*,
//! and the *mask* of a sync has one bit for each bucket that it covers.

use std::net::SocketAddr;

use base::{Duration, NodeId, Time, Way};

use crate::merge::Source;
use crate::message::{BUCKETS, Builder, Claim, Message, Rank};
use crate::probe::Probe;
use crate::table::bucket;
use crate::timers::Timer;
use crate::{Membership, Output, Sender};

/// The maximum number of seed addresses, and how many are tried per attempt.
const MAX_SEEDS: usize = 256;
const SEEDS_PER_ATTEMPT: usize = 3;
/// After this many failed join attempts, which take about a second, a node considers itself alone.
const ATTEMPTS_UNTIL_ALONE: u32 = 3;
/// The delay between join attempts stops growing after this many attempts.
const MAX_BACKOFF_EXPONENT: u32 = 5;
/// The mask that selects the whole member table. It marks a sync as a join request or its response.
const ALL_BUCKETS: u64 = u64::MAX;
/// The bytes to allow for a sync's header and for each claim's length prefix, when estimating its size.
const HEADER_BYTES: usize = 64;
const LENGTH_PREFIX_BYTES: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Seeds {
    unanswered: Vec<SocketAddr>,
    /// The index in `unanswered` at which the next join attempt starts. `None` means a random index.
    next_index: Option<usize>,
    attempts: u32,
    has_any_answered: bool,
    next_attempt_at: Option<Time>,
}

impl Seeds {
    pub(crate) fn mark_answered(&mut self, address: SocketAddr) {
        if let Some(index) = self
            .unanswered
            .iter()
            .position(|&unanswered| unanswered == address)
        {
            self.unanswered.swap_remove(index);
            self.has_any_answered = true;
        }
    }
}

/// The rank of each claim that a peer sent in a sync.
struct PeerRanks {
    sorted: Vec<(NodeId, Rank)>,
}

impl PeerRanks {
    fn of(claims: &[Claim]) -> Self {
        let mut sorted: Vec<_> = claims
            .iter()
            .map(|claim| (claim.id(), claim.rank()))
            .collect();
        sorted.sort_unstable();
        Self { sorted }
    }

    /// Whether the peer does not know the member of `claim`, or knows it only with a lower rank.
    fn lacks(&self, claim: &Claim) -> bool {
        let index = self.sorted.partition_point(|&(id, _)| id < claim.id());
        match self.sorted.get(index) {
            Some(&(id, rank)) if id == claim.id() => rank < claim.rank(),
            _ => true,
        }
    }
}

impl Membership {
    /// Adds `addresses` to the seeds, and starts the attempts to join anew.
    pub(crate) fn join(&mut self, now: Time, addresses: Vec<SocketAddr>) {
        // A node that has left becomes a member again.
        self.rejoin();

        for address in addresses {
            let is_listed = self.seeds.unanswered.contains(&address);
            if is_listed || address == self.config.me.address {
                continue;
            }
            if self.seeds.unanswered.len() >= MAX_SEEDS {
                // Evict the oldest address that never responded, so that the new one can be tried.
                self.counters.over_bounds += 1;
                self.seeds.unanswered.remove(0);
            }
            self.seeds.unanswered.push(address);
        }

        self.seeds.attempts = 0;
        self.seeds.has_any_answered = false;
        self.try_to_join(now);
    }

    pub(crate) fn on_join_timer(&mut self, now: Time) {
        if self.seeds.next_attempt_at.is_some_and(|due| due <= now) {
            self.try_to_join(now);
        }
    }

    /// Requests the member table from the next few seeds that have not responded, and schedules the next
    /// attempt.
    fn try_to_join(&mut self, now: Time) {
        self.seeds.next_attempt_at = None;
        if !self.phase.is_running() {
            return;
        }

        // Retry only the addresses at which no member is known.
        let is_retry = self.seeds.attempts > 0;
        if is_retry {
            self.drop_seeds_of_known_members();
        }
        if self.seeds.unanswered.is_empty() {
            return;
        }

        for address in self.next_seeds() {
            self.request_sync(now, address, ALL_BUCKETS);
        }

        let wait = self.join_backoff();
        self.seeds.attempts = self.seeds.attempts.saturating_add(1);
        let next_attempt_at = now + wait + self.jitter(wait / 2);
        self.seeds.next_attempt_at = Some(next_attempt_at);
        self.timers.set(next_attempt_at, Timer::Join);
    }

    fn drop_seeds_of_known_members(&mut self) {
        let known: Vec<SocketAddr> = self
            .table
            .records()
            .map(|record| record.member.address)
            .collect();
        self.seeds
            .unanswered
            .retain(|address| !known.contains(address));
    }

    /// Picks the seeds for one attempt, continuing where the last attempt stopped and wrapping
    /// around at the end of the list. There must be at least one seed.
    fn next_seeds(&mut self) -> Vec<SocketAddr> {
        // The first attempt starts at a random seed, so that joining nodes spread over the seeds.
        let total = self.seeds.unanswered.len();
        let random_start = usize::try_from(self.rng.below(total as u64)).expect("below a length");
        let first = self.seeds.next_index.unwrap_or(random_start);

        let count = self.seeds_per_attempt().min(total);
        let end = first + count;
        self.seeds.next_index = Some(end % total);

        (first..end)
            .map(|index| self.seeds.unanswered[index % total])
            .collect()
    }

    /// How many seeds to try at once. After a failed attempt, most seeds may be dead, so a long
    /// list is covered faster: of 160 seeds, the first attempt tries 3 and each retry 10.
    fn seeds_per_attempt(&self) -> usize {
        let is_retry = self.seeds.attempts > 0;
        if is_retry {
            SEEDS_PER_ATTEMPT.max(self.seeds.unanswered.len() / 16)
        } else {
            SEEDS_PER_ATTEMPT
        }
    }

    /// The delay until the next join attempt. Until a seed responds, it doubles from 1/4 to 8 probe intervals.
    /// After that, the silent seeds are retried every 30 intervals, forever, because a node that knows no peers
    /// may start at such an address later.
    fn join_backoff(&self) -> Duration {
        let probe_every = self.config.probe_every;
        if self.seeds.has_any_answered {
            return probe_every * 30;
        }
        let exponent = self.seeds.attempts.min(MAX_BACKOFF_EXPONENT);
        probe_every * 2_u32.pow(exponent) / 4
    }

    /// Handles a ping meant for a node that used to have this address. If this node has failed to join, its
    /// seeds may be outdated, so it joins through the ping's sender. A node that already has peers ignores
    /// the ping, because the sender may belong to another cluster.
    pub(crate) fn on_misdirected_ping(&mut self, now: Time, from: SocketAddr, sender: NodeId) {
        let is_unknown = self.table.get(sender).is_none();
        let is_alone =
            self.table.living_count() == 1 && self.seeds.attempts >= ATTEMPTS_UNTIL_ALONE;
        let is_joining = self.phase.is_running() && !self.seeds.unanswered.is_empty();
        if is_unknown && is_alone && is_joining {
            self.request_sync(now, from, ALL_BUCKETS);
        }
    }

    /// Compares a peer's bucket hashes with the local ones, and sends it the members of the buckets that
    /// differ.
    pub(crate) fn on_compare(&mut self, now: Time, from: SocketAddr, theirs: &[u32; BUCKETS]) {
        let ours = self.table.buckets();
        let mut mask: u64 = 0;
        for bucket in 0..BUCKETS {
            if ours[bucket] != theirs[bucket] {
                mask |= 1 << bucket;
            }
        }

        if mask != 0 {
            self.request_sync(now, from, mask);
            self.pull_soon(now);
        }
    }

    /// Merges a peer's response to this node's request for a sync of the buckets in `mask`.
    pub(crate) fn on_sync_response(
        &mut self,
        now: Time,
        sender: NodeId,
        mask: u64,
        claims: Vec<Claim>,
    ) {
        self.merge(now, sender, claims, Source::Sync);

        // The response to a join request would have revealed any other member with this node's
        // name.
        let is_join = mask == ALL_BUCKETS;
        if is_join {
            self.mark_name_verified();
        }
    }

    /// Exchanges a part of the member table with a peer: merges the peer's `claims`, and sends back
    /// the updates that it lacks. `mask` selects the part, which for a join is the whole table.
    pub(crate) fn on_sync_request(
        &mut self,
        now: Time,
        sender: Sender,
        mask: u64,
        claims: Vec<Claim>,
    ) {
        let peer_ranks = PeerRanks::of(&claims);
        let is_join = mask == ALL_BUCKETS;
        let source = if is_join { Source::Join } else { Source::Sync };
        self.merge(now, sender.id, claims, source);

        let missing: Vec<Claim> = self
            .claims_in(now, mask)
            .filter(|claim| peer_ranks.lacks(claim))
            .collect();

        // The peer waits for the response to a join request, so that one is sent even if it is empty.
        if is_join || !missing.is_empty() {
            let response = Message::Sync { mask, reply: false };
            self.send_sync(sender.address, &response, &missing);
        }
    }

    /// Sends the entries of the hash buckets in `mask`, and asks for the updates that this node lacks.
    fn request_sync(&mut self, now: Time, to: SocketAddr, mask: u64) {
        let claims: Vec<Claim> = self.claims_in(now, mask).collect();
        let wants_reply = true;
        let request = Message::Sync {
            mask,
            reply: wants_reply,
        };
        self.send_sync(to, &request, &claims);
    }

    /// The records and tombstones of the hash buckets in `mask`, as claims.
    fn claims_in(&self, now: Time, mask: u64) -> impl Iterator<Item = Claim> {
        let members = self.table.records().map(|record| record.member.id);
        let removed = self.table.tombstones().map(|(id, _)| id);
        members
            .chain(removed)
            .filter(move |&id| mask & (1 << bucket(id)) != 0)
            .filter_map(move |id| self.claim_about(now, id))
    }

    /// Sends a sync with all of `claims`, by datagram if they fit. A join request and its response always go
    /// by stream.
    fn send_sync(&mut self, to: SocketAddr, sync: &Message, claims: &[Claim]) {
        let mut packet = Builder::new(self.config.me.id, sync, usize::MAX);
        let mut estimated_size = HEADER_BYTES;
        for claim in claims {
            let encoded = claim.encode();
            estimated_size += LENGTH_PREFIX_BYTES + encoded.len();
            packet.add(&encoded);
        }

        let is_join = matches!(sync, Message::Sync { mask, .. } if *mask == ALL_BUCKETS);
        let way = if is_join || estimated_size > self.config.packet_size {
            Way::Stream
        } else {
            Way::Datagram
        };
        self.outputs
            .push_back(Output::Send(to, way, packet.finish()));
    }

    /// Whether this node is probing another node that has the same name.
    pub(crate) fn is_resolving_name_conflict(&self) -> bool {
        self.probes.values().any(Probe::is_for_name_conflict)
    }
}
