//! Sends gossip: at once when an update is new, then in rounds, and piggybacked on every packet.

use std::net::SocketAddr;

use base::{Duration, NodeId, Time, Way};

use crate::gossip_queue::{self, GossipQueue, Offer};
use crate::message::{Builder, Claim, Message};
use crate::timers::Timer;
use crate::{Membership, Output};

/// The number of members that receive gossip in each round.
const FAN_OUT: usize = 3;
/// The maximum number of queued updates considered for one packet. A 1,200-byte packet holds fewer.
const MAX_CANDIDATES: usize = 48;

/// How many times to gossip an update that arrived in a large table sync. Periodic comparisons of member
/// tables spread the update further. Without this limit, 1,000 nodes that start together would each send
/// 1,000 updates 16 times.
const BULK_TRANSMISSIONS: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct GossipState {
    pub(crate) queue: GossipQueue,
    /// Whether an update was queued since the last [`Membership::flush_gossip`].
    has_new_update: bool,
    /// Whether a large table sync is being merged. Its updates are sent only [`BULK_TRANSMISSIONS`] times.
    pub(crate) is_merging_large_sync: bool,
    /// The time of the last round, or zero before the first.
    last_round_at: Time,
    next_round_at: Option<Time>,
}

impl GossipState {
    /// Queues an update about `id` for gossip.
    pub(crate) fn add(&mut self, id: NodeId, cluster_size: usize) {
        // An update from a large sync starts near its limit, so that only a few transmissions remain.
        let already_sent = if self.is_merging_large_sync {
            gossip_queue::limit(cluster_size).saturating_sub(BULK_TRANSMISSIONS)
        } else {
            0
        };
        self.queue.add(id, already_sent);
        self.has_new_update = true;
    }
}

impl Membership {
    /// The gossip interval: a tenth of the probe interval, 100 ms by default.
    fn gossip_interval(&self) -> Duration {
        self.config.probe_every / 10
    }

    /// Gossips at once if an update has been queued since the last call. If the last round was very
    /// recent, schedules an early round instead.
    pub(crate) fn flush_gossip(&mut self, now: Time) {
        if !self.gossip.has_new_update || self.phase.is_over() {
            return;
        }
        self.gossip.has_new_update = false;

        // Wait 20 ms (by default) after the last round, so that a burst of updates shares a round.
        let min_gap = self.gossip_interval() / 5;
        let is_first_round = self.gossip.last_round_at == Time::ZERO;
        let soonest = self.gossip.last_round_at + min_gap;
        if now >= soonest || is_first_round {
            self.run_gossip_round(now);
            return;
        }

        let is_already_scheduled = self.gossip.next_round_at.is_some_and(|due| due <= soonest);
        if !is_already_scheduled {
            self.schedule_gossip(soonest);
        }
    }

    pub(crate) fn on_gossip_timer(&mut self, now: Time) {
        if self.gossip.next_round_at.is_some_and(|due| due <= now) {
            self.gossip.next_round_at = None;
            self.run_gossip_round(now);
        }
    }

    fn schedule_gossip(&mut self, at: Time) {
        if let Some(old) = self.gossip.next_round_at.replace(at) {
            self.timers.unset(old, Timer::Gossip);
        }
        self.timers.set(at, Timer::Gossip);
    }

    /// Runs one gossip round: sends the least transmitted updates to a few random members, and
    /// schedules another round if updates remain.
    fn run_gossip_round(&mut self, now: Time) {
        self.gossip.last_round_at = now;
        let me = self.config.me.id;
        for id in self.table.random_peers(&mut self.rng, FAN_OUT, me) {
            if self.gossip.queue.is_empty() {
                break;
            }
            if let Some(record) = self.table.get(id) {
                let address = record.member.address;
                // The message is empty, and `send` fills its packet from the queue.
                self.send(now, address, Way::Datagram, &Message::Gossip, &[]);
            }
        }

        if !self.gossip.queue.is_empty() {
            self.schedule_gossip(now + self.gossip_interval());
        }
    }

    /// Sends `message` with the `required` updates, and fills the rest of the packet from the gossip queue.
    pub(crate) fn send(
        &mut self,
        now: Time,
        to: SocketAddr,
        way: Way,
        message: &Message,
        required: &[Claim],
    ) {
        let mut packet = Builder::new(self.config.me.id, message, self.config.packet_size);
        for claim in required {
            // At most two updates are required, and the length limits on names and zones ensure that two fit.
            assert!(packet.add(&claim.encode()), "a required claim does not fit");
        }

        self.piggyback(now, &mut packet, required);
        self.outputs
            .push_back(Output::Send(to, way, packet.finish()));
    }

    /// Fills the rest of `packet`, which already holds the `required` updates, from the gossip queue.
    fn piggyback(&mut self, now: Time, packet: &mut Builder, required: &[Claim]) {
        let limit = gossip_queue::limit(self.table.living_count());
        // The queue is moved out while it is read, because building a claim borrows `self`.
        let mut queue = std::mem::take(&mut self.gossip.queue);
        let mut expired = Vec::new();

        // The queue offers the members that have an update, and counts those that are sent.
        queue.transmit(limit, MAX_CANDIDATES, |id| {
            if packet.is_full() {
                return Offer::PacketFull;
            }
            let is_already_in_packet = required.iter().any(|claim| claim.id() == id);
            if is_already_in_packet {
                return Offer::Sent;
            }
            let Some(claim) = self.claim_about(now, id) else {
                expired.push(id);
                return Offer::Skipped;
            };
            let fits = packet.add(&claim.encode());
            if fits { Offer::Sent } else { Offer::Skipped }
        });

        // These members were dropped from the table after they were queued, so there is nothing to send.
        for id in expired {
            queue.remove(id);
        }
        self.gossip.queue = queue;
    }

    /// The update that describes this node's current view of member `id`, if it knows the member.
    pub(crate) fn claim_about(&self, now: Time, id: NodeId) -> Option<Claim> {
        if let Some(record) = self.table.get(id) {
            return Some(record.claim(self.age_s(now, record.expires_at)));
        }
        let tombstone = self.table.tombstone(id)?;
        let age_s = self.age_s(now, Some(tombstone.expires_at));
        Some(Claim::Forgotten {
            id,
            incarnation: tombstone.incarnation,
            age_s,
        })
    }

    /// How many seconds ago a member died or was removed, rounded up, given when its entry expires.
    /// A live member has no expiry, and its age is 0.
    pub(crate) fn age_s(&self, now: Time, expires_at: Option<Time>) -> u64 {
        let remaining = match expires_at {
            Some(expires_at) => expires_at.since(now),
            None => self.config.remember_dead,
        };
        let age = self.config.remember_dead.saturating_sub(remaining);
        u64::try_from(age.as_micros().div_ceil(1_000_000)).unwrap_or(u64::MAX)
    }

    /// When an entry of age `age_s` expires; `None` if it already has.
    pub(crate) fn expiry_of(&self, now: Time, age_s: u64) -> Option<Time> {
        let remaining = self
            .config
            .remember_dead
            .checked_sub(Duration::from_secs(age_s))?;
        (!remaining.is_zero()).then(|| now + remaining)
    }
}
