//! Joining and anti-entropy: a full table sync at first, later only the buckets that differ.

use std::net::SocketAddr;

use base::{NodeId, Time, Way};

use crate::Membership;
use crate::merge::Source;
use crate::message::{BUCKETS, Builder, Claim, Message};
use crate::table::bucket;
use crate::timers::Timer;

/// The maximum number of seed addresses, and how many are tried per attempt.
const MAX_SEEDS: usize = 256;
const SEEDS_PER_ATTEMPT: usize = 3;
/// After this many failed join attempts, which take about a second, a node considers itself alone.
const ATTEMPTS_UNTIL_ALONE: u32 = 3;
/// The delay between join attempts stops growing after this many attempts.
const MAX_BACKOFF_EXPONENT: u32 = 5;

/// The seed addresses to join through.
#[derive(Debug, Default)]
pub(crate) struct Seeds {
    unanswered: Vec<SocketAddr>,
    /// The index in `unanswered` at which the next join attempt starts. `None` means a random index.
    next: Option<usize>,
    attempts: u32,
    one_answered: bool,
    due: Option<Time>,
}

impl Seeds {
    /// Records that a packet arrived from `address`.
    pub(crate) fn answered(&mut self, address: SocketAddr) {
        if let Some(at) = self
            .unanswered
            .iter()
            .position(|&unanswered| unanswered == address)
        {
            self.unanswered.swap_remove(at);
            self.one_answered = true;
        }
    }
}

impl Membership {
    pub(crate) fn join(&mut self, now: Time, addresses: Vec<SocketAddr>) {
        self.rejoin();
        for address in addresses {
            let known = self.seeds.unanswered.contains(&address);
            if known || address == self.config.me.address {
                continue;
            }
            if self.seeds.unanswered.len() >= MAX_SEEDS {
                // Evict the oldest address that never responded, so that the new one can be tried.
                self.counters.over_bounds += 1;
                self.seeds.unanswered.remove(0);
            }
            self.seeds.unanswered.push(address);
        }
        (self.seeds.attempts, self.seeds.one_answered) = (0, false);
        self.try_to_join(now);
    }

    pub(crate) fn join_due(&mut self, now: Time) {
        if self.seeds.due.is_some_and(|due| due <= now) {
            self.try_to_join(now);
        }
    }

    /// Requests the member table from the next few seeds that have not responded. Until a seed responds, the
    /// delay between attempts doubles from 1/4 to 8 probe intervals. After that, the silent seeds are retried
    /// every 30 intervals, forever, because a node that knows no peers may start at such an address later.
    fn try_to_join(&mut self, now: Time) {
        self.seeds.due = None;
        if !self.phase.is_running() {
            return;
        }
        if self.seeds.attempts > 0 {
            let members = self.table.records().map(|record| record.member.address);
            let known: Vec<SocketAddr> = members.collect();
            self.seeds
                .unanswered
                .retain(|address| !known.contains(address));
        }
        let unanswered = self.seeds.unanswered.len();
        if unanswered == 0 {
            return;
        }
        let random_start =
            usize::try_from(self.rng.below(unanswered as u64)).expect("below a length");
        let first = self.seeds.next.unwrap_or(random_start);
        // If an attempt has failed, most seeds may be dead. Try a 16th of them per attempt to cover them all.
        let share = if self.seeds.attempts > 0 {
            unanswered / 16
        } else {
            0
        };
        let tried = unanswered.min(SEEDS_PER_ATTEMPT.max(share));
        self.seeds.next = Some((first + tried) % unanswered);
        for i in 0..tried {
            let address = self.seeds.unanswered[(first + i) % unanswered];
            self.send_table(now, address, u64::MAX, true, &|_| true);
        }
        let every = self.config.probe_every;
        let wait = if self.seeds.one_answered {
            every * 30
        } else {
            every * 2_u32.pow(self.seeds.attempts.min(MAX_BACKOFF_EXPONENT)) / 4
        };
        self.seeds.attempts = self.seeds.attempts.saturating_add(1);
        let due = now + wait + self.jitter(wait / 2);
        self.seeds.due = Some(due);
        self.timers.set(due, Timer::Join);
    }

    /// Handles a ping meant for a node that used to have this address. If this node has failed to join, its
    /// seeds may be outdated, so it joins through the ping's sender. A node that already has peers ignores
    /// the ping, because the sender may belong to another cluster.
    pub(crate) fn on_misdirected_ping(&mut self, now: Time, from: SocketAddr, sender: NodeId) {
        let is_unknown = self.table.get(sender).is_none();
        let is_alone = self.table.size() == 1 && self.seeds.attempts >= ATTEMPTS_UNTIL_ALONE;
        if is_unknown && is_alone && self.phase.is_running() && !self.seeds.unanswered.is_empty() {
            self.send_table(now, from, u64::MAX, true, &|_| true);
        }
    }

    /// Compares a peer's bucket hashes with the local ones, and sends it the members of the buckets that
    /// differ.
    pub(crate) fn on_compare(&mut self, now: Time, from: SocketAddr, theirs: &[u32; BUCKETS]) {
        let ours = self.table.buckets();
        let mut mask = 0;
        for bucket in 0..BUCKETS {
            mask |= u64::from(ours[bucket] != theirs[bucket]) << bucket;
        }
        if mask != 0 {
            self.send_table(now, from, mask, true, &|_| true);
            self.pull_soon(now);
        }
    }

    /// Merges the part of a peer's member table that `mask` selects, one bit per hash bucket. If
    /// `reply` is set, sends back the updates that the peer lacks.
    pub(crate) fn on_sync(
        &mut self,
        now: Time,
        from: SocketAddr,
        sender: NodeId,
        (mask, reply): (u64, bool),
        claims: Vec<Claim>,
    ) {
        let mut theirs: Vec<(NodeId, (crate::Incarnation, u8))> = claims
            .iter()
            .map(|claim| (claim.id(), claim.rank()))
            .collect();
        theirs.sort_unstable();
        let joins = reply && mask == u64::MAX;
        self.merge(
            now,
            sender,
            claims,
            if joins { Source::Join } else { Source::Sync },
        );
        if !reply {
            if mask == u64::MAX {
                // This is the response to a join request. It would have revealed any other member with this
                // node's name, so the name can now be marked as unique.
                self.settle();
            }
            return;
        }
        let lacks = |claim: &Claim| {
            let at = theirs.partition_point(|&(id, _)| id < claim.id());
            theirs
                .get(at)
                .is_none_or(|&(id, rank)| id != claim.id() || rank < claim.rank())
        };
        self.send_table(now, from, mask, false, &lacks);
    }

    /// Sends the `wanted` entries of the member table from the hash buckets in `mask`, by datagram
    /// if they fit.
    ///
    /// A join request and its response select all buckets. They always go by stream, even without entries.
    fn send_table(
        &mut self,
        now: Time,
        to: SocketAddr,
        mask: u64,
        reply: bool,
        wanted: &dyn Fn(&Claim) -> bool,
    ) {
        let ids = self.table.records().map(|record| record.member.id);
        let ids = ids.chain(self.table.tombstones().map(|(id, _)| id));
        let claims: Vec<Vec<u8>> = ids
            .filter(|&id| mask >> bucket(id) & 1 == 1)
            .filter_map(|id| self.claim_on(now, id))
            .filter(wanted)
            .map(|claim| claim.encode())
            .collect();
        let joins = mask == u64::MAX;
        if claims.is_empty() && !reply && !joins {
            return;
        }
        let message = Message::Sync { mask, reply };
        let bytes: usize = claims.iter().map(|claim| claim.len() + 2).sum();
        let way = if joins || bytes + 64 > self.config.packet_size {
            Way::Stream
        } else {
            Way::Datagram
        };
        let mut packet = Builder::new(self.config.me.id, &message, usize::MAX);
        for claim in claims {
            packet.add(&claim);
        }
        self.outputs
            .push_back(crate::Output::Send(to, way, packet.finish()));
    }

    /// Whether this node is probing another node that has the same name.
    pub(crate) fn is_resolving_name_conflict(&self) -> bool {
        self.probes
            .values()
            .any(crate::probe::Probe::is_for_name_conflict)
    }
}
